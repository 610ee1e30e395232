//! Names of claims: those that rules must not write, those that must not be released unchanged, and
//! those that stand for a member of an object.
//!
//! A name such as `/realm_access/roles` is one name for rules, conditions, borders, border grants and
//! records. It becomes an object only in the token that a service reads. So no object is ever released as
//! a whole, and each of its members has its own rule, class and approval.

use serde_json::{Map, Value};

use crate::claims::Pointer;

/// The maximum number of members in the name of a nested claim.
pub(crate) const NESTING_MAX: usize = 4;

/// The prefix of private claims, which only regions can read.
pub const PRIVATE_PREFIX: &str = "exq";

/// Claims that the protocol writes, so rules must not write them. Sources: RFC 7519 section 4.1,
/// RFC 7662 section 2.2, RFC 8693 section 4, RFC 8705 section 3.1, RFC 9068 section 2.2, RFC 9396
/// section 9, RFC 9701 section 5, OpenID Connect Core section 2, Token Status List section 6.
const PROTOCOL: [&str; 36] = [
    "_claim_names",
    "_claim_sources",
    "acr",
    "act",
    "active",
    "amr",
    "as_of",
    "at_hash",
    "aud",
    "auth_time",
    "authorization_details",
    "azp",
    "c_hash",
    "client_id",
    "cnf",
    "events",
    "exp",
    "iat",
    "iss",
    "jti",
    "may_act",
    "nbf",
    "nonce",
    "resource",
    "s_hash",
    "scope",
    "sid",
    "status",
    "sub",
    "sub_id",
    "token_introspection",
    "token_type",
    "token_use",
    "toe",
    "txn",
    "typ",
];

/// Claims whose value is the same in every token of a person, session, device or token, so that two
/// services could use it to join their records: identifiers of subject, session and token, hashes
/// of tokens, key confirmations, and exact times of a login.
const LINKING: [&str; 36] = [
    "aio",
    "at_hash",
    "auth_time",
    "c_hash",
    "cnf",
    "device_id",
    "device_key",
    "deviceid",
    "event_id",
    "exp",
    "iat",
    "identities",
    "jkt",
    "jti",
    "nbf",
    "nonce",
    "oid",
    "onprem_sid",
    "origin_jti",
    "pairwise_id",
    "puid",
    "rh",
    "s_hash",
    "session_id",
    "session_state",
    "sid",
    "sub",
    "sub_id",
    "txn",
    "uid",
    "user_id",
    "userid",
    "uti",
    "x5t#s256",
    "xms_ssm",
    "xms_st",
];

/// Returns the name of a nested claim as a pointer, or `None` for another name. The outermost member has
/// no escape, so that it is a part of the text.
pub(crate) fn nested_pointer(name: &str) -> Option<Pointer> {
    let (outermost, _) = name.strip_prefix('/')?.split_once('/')?;
    let pointer = Pointer::new(name).ok()?;
    (pointer.members().len() <= NESTING_MAX && !outermost.contains('~')).then_some(pointer)
}

/// Returns the members under which a token has the claim with this name, outermost first. That is one
/// member, unless the name is a JSON Pointer such as `/realm_access/roles`.
#[must_use]
pub fn claim_path(name: &str) -> Vec<String> {
    nested_pointer(name).map_or_else(|| vec![name.to_owned()], |pointer| pointer.members().to_vec())
}

/// Returns the first member of [`claim_path`].
#[must_use]
pub fn outermost_member(name: &str) -> &str {
    nested_pointer(name).and_then(|_| name.split('/').nth(1)).unwrap_or(name)
}

/// Returns claims as a service reads them: each at its [path](claim_path). A file in which one claim would
/// be inside another does not compile.
#[must_use]
pub fn nest<'c>(claims: impl IntoIterator<Item = (&'c String, &'c Value)>) -> Map<String, Value> {
    let mut nested = Map::new();
    for (name, value) in claims {
        let mut path = claim_path(name);
        let Some(last) = path.pop() else { continue };
        let object = path.into_iter().try_fold(&mut nested, |object, member| {
            object.entry(member).or_insert_with(|| Map::new().into()).as_object_mut()
        });
        if let Some(object) = object {
            object.insert(last, value.clone());
        }
    }
    nested
}

/// Returns whether only the protocol may write a claim with this name, or the object that it is in.
#[must_use]
pub fn is_protocol_claim(name: &str) -> bool {
    let name = outermost_member(name);
    PROTOCOL.contains(&name) || name.starts_with(PRIVATE_PREFIX)
}

/// Returns whether the value of a claim with this name must not be released unchanged. The
/// comparison ignores case.
#[must_use]
pub fn is_linking_claim(name: &str) -> bool {
    LINKING.contains(&name.to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_token_and_directory_ids_are_linking_claims() {
        for name in ["sid", "jti", "uti", "oid", "origin_jti", "session_state", "nonce", "SID"] {
            assert!(is_linking_claim(name), "{name}");
        }
        for name in ["email", "roles", "side", "birthdate"] {
            assert!(!is_linking_claim(name), "{name}");
        }
    }

    #[test]
    fn protocol_claims_cannot_be_rule_targets() {
        for name in ["iss", "sub", "scope", "cnf", "status", "active", "exq", "exq_home"] {
            assert!(is_protocol_claim(name), "{name}");
        }
        for name in ["/cnf/jkt", "/act/sub", "/exq/a"] {
            assert!(is_protocol_claim(name), "{name}");
        }
        assert!(!is_protocol_claim("roles") && !is_protocol_claim("/realm_access/sub"));
    }

    #[test]
    fn pointers_become_objects_and_other_names_stay() {
        let flat = serde_json::json!({
            "/access/a~1b/roles": ["x"],
            "/access/c/roles": ["y"],
            "https://app.example/roles": ["z"],
        });
        let expected = serde_json::json!({
            "access": { "a/b": { "roles": ["x"] }, "c": { "roles": ["y"] } },
            "https://app.example/roles": ["z"],
        });
        assert_eq!(Value::Object(nest(flat.as_object().unwrap())), expected);
    }
}
