//! The response about an active token, in a form that is small enough to keep for every user.

use std::{fmt, ops::Range};

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Map, Value};

use crate::binding::{KeyBinding, token_type};

/// The members of the introspection response about an active token (RFC 7662 section 2.2).
///
/// Parsed JSON takes ten times the memory of its text, and a copy of it takes dozens of allocations. So
/// this is the text, with the positions of the few members that decisions read. A member that is missing
/// or is no string reads as an empty text.
#[derive(PartialEq, Eq)]
pub struct ActiveClaims {
    /// The JSON object, followed by the values that it does not contain literally.
    text: Box<str>,
    json: Span,
    issuer: Span,
    audience: Span,
    subject: Span,
    client_id: Span,
    scope: Span,
    roles: Span,
    /// `None` for a bearer token.
    binding: Option<Box<KeyBinding>>,
}

/// A range of bytes in [`ActiveClaims::text`].
type Span = Range<u32>;

impl ActiveClaims {
    /// Adds `active` and `token_type` to the members of a token.
    pub(crate) fn new(mut members: Map<String, Value>) -> Self {
        let binding = KeyBinding::from_claims(&members);
        members.insert("active".to_owned(), Value::Bool(true));
        members.insert("token_type".to_owned(), token_type(binding.to()).into());
        let members = Value::Object(members);
        let mut text = members.to_string();
        let json = span(0, &text);
        let [issuer, audience, subject, client_id, scope] =
            ["iss", "aud", "sub", "client_id", "scope"].map(|name| {
                locate(&mut text, members.get(name).and_then(Value::as_str).unwrap_or_default())
            });
        let roles: Vec<String> = roles(&members).map(percent_encode_name).collect();
        let roles = locate(&mut text, &roles.join(","));
        let binding = (binding != KeyBinding::No).then(|| Box::new(binding));
        // A copy, because an allocator may leave the spare capacity with a string that is shrunk.
        let text = text.as_str().into();
        Self { text, json, issuer, audience, subject, client_id, scope, roles, binding }
    }

    /// Returns all members, as the text of a JSON object.
    #[must_use]
    pub fn json(&self) -> &str {
        self.at(&self.json)
    }

    /// Returns `iss`.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.at(&self.issuer)
    }

    /// Returns `aud`.
    #[must_use]
    pub fn audience(&self) -> &str {
        self.at(&self.audience)
    }

    /// Returns `sub`.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.at(&self.subject)
    }

    /// Returns `client_id`.
    #[must_use]
    pub fn client_id(&self) -> &str {
        self.at(&self.client_id)
    }

    /// Returns `scope`: names, separated by spaces.
    #[must_use]
    pub fn scope(&self) -> &str {
        self.at(&self.scope)
    }

    /// Returns the roles of the subject, [percent-encoded](percent_encode_name) and separated by commas.
    /// They are the claim `roles` (RFC 9068 section 2.2.3.1), or else `realm_access.roles` of a token in
    /// Keycloak's shape.
    #[must_use]
    pub fn encoded_roles(&self) -> &str {
        self.at(&self.roles)
    }

    /// Returns whether the subject has a role. The result is false for an empty name.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        let role = percent_encode_name(role);
        !role.is_empty() && self.encoded_roles().split(',').any(|has| has == role)
    }

    /// Returns the key that a user of the token must prove (`cnf`).
    #[must_use]
    pub fn binding(&self) -> &KeyBinding {
        self.binding.as_deref().unwrap_or(&KeyBinding::No)
    }

    /// Returns the memory that the value takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.text.len()
    }

    fn at(&self, span: &Span) -> &str {
        self.text.get(span.start as usize..span.end as usize).unwrap_or_default()
    }
}

impl fmt::Debug for ActiveClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ActiveClaims(redacted)")
    }
}

/// Percent-encodes a name, so that a header and a list with commas can contain it.
#[must_use]
pub fn percent_encode_name(name: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%').add(b',');
    utf8_percent_encode(name, ESCAPED).collect()
}

fn roles(members: &Value) -> impl Iterator<Item = &str> {
    let roles = members.get("roles").or_else(|| members.get("realm_access")?.get("roles"));
    let many = roles.and_then(Value::as_array).into_iter().flatten();
    roles.into_iter().chain(many).filter_map(Value::as_str)
}

/// Returns a place in `text` that has the bytes of `value`, and appends them if there is none. It need
/// not be the place of the member: equal bytes are the same value.
fn locate(text: &mut String, value: &str) -> Span {
    let start = text.find(value).unwrap_or_else(|| {
        text.push_str(value);
        text.len() - value.len()
    });
    span(start, value)
}

fn span(start: usize, value: &str) -> Span {
    // A token is far shorter than 4 GiB.
    let [start, end] = [start, start + value.len()].map(|at| at.try_into().unwrap_or(u32::MAX));
    start..end
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn claims(members: &Value) -> ActiveClaims {
        ActiveClaims::new(members.as_object().unwrap().clone())
    }

    proptest! {
        #[test]
        fn every_member_reads_as_it_was_written(
            texts in prop::array::uniform5("[a\"\\\\,% é\\n]{0,4}"),
            roles in prop::collection::vec("[ab,%2C ]{1,3}", 0..4),
            asked in "[ab,%2C ]{0,3}",
        ) {
            let [iss, aud, sub, client_id, scope] = &texts;
            let mut members = json!({
                "iss": iss, "aud": aud, "sub": sub, "client_id": client_id, "scope": scope, "roles": roles,
            });
            let made = claims(&members);
            let read = [made.issuer(), made.audience(), made.subject(), made.client_id(), made.scope()];
            prop_assert_eq!(read, texts.each_ref().map(String::as_str));
            prop_assert_eq!(made.has_role(&asked), roles.contains(&asked));
            prop_assert!(roles.iter().all(|role| made.has_role(role)));
            members["active"] = json!(true);
            members["token_type"] = json!("Bearer");
            prop_assert_eq!(serde_json::from_str::<Value>(made.json()).unwrap(), members);
        }
    }

    #[test]
    fn a_member_of_another_type_is_empty_and_an_unknown_binding_remains_one() {
        let made = claims(&json!({ "aud": ["a"], "cnf": { "other": "k" } }));
        assert_eq!((made.audience(), made.subject()), ("", ""));
        assert_eq!(made.binding(), &KeyBinding::Otherwise);
    }
}
