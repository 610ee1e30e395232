//! Names of claims that rules must not write, and of claims that must not be released unchanged.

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

/// Returns whether only the protocol may write a claim with this name.
#[must_use]
pub fn is_protocol_claim(name: &str) -> bool {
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
        assert!(!is_protocol_claim("roles"));
    }
}
