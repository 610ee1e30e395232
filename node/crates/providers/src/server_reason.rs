//! The reason that a provider gives for an error response.

use std::fmt;

use exequatur_core::refusal::RefusalId;
use exequatur_verify::jose::parse_object;
use serde_json::Value;

/// The maximum length of a code. The longest ones of providers have about 40 characters.
const CODE_CHARS_MAX: usize = 48;

/// The places of a code in a JSON body: OAuth (RFC 6749 section 5.2), Microsoft Graph, Google, Okta,
/// SCIM (RFC 7644 section 3.12) and Kubernetes.
const CODES: [&str; 6] =
    ["/error", "/error/code", "/error/status", "/errorCode", "/scimType", "/reason"];

/// The error code of a response, such as `invalid_client`, if it has one.
///
/// Descriptions are not kept, because they may quote a token or name a user. The value is displayed as
/// an addition to the status: ` (invalid_client)`, or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerReason {
    code: Option<Box<str>>,
    /// The first of Microsoft Entra's `error_codes`, which tells an expired secret from a wrong one.
    number: Option<u32>,
    /// The `error_id` of another region.
    pub(super) error_id: Option<RefusalId>,
}

impl ServerReason {
    /// Reads the body of an error response, or else its `WWW-Authenticate` header (RFC 6750 section
    /// 3).
    pub(super) fn read(body: &[u8], challenge: &str) -> Self {
        let body = Value::Object(parse_object(body).unwrap_or_default());
        let in_body = CODES.iter().filter_map(|place| body.pointer(place)?.as_str());
        let in_header =
            challenge.split_once("error=\"").and_then(|(_, rest)| rest.split('"').next());
        Self {
            code: in_body.chain(in_header).find(|code| is_code(code)).map(Box::from),
            error_id: RefusalId::catalogue()
                .find(|id| body.get("error_id").is_some_and(|said| said == id.as_str())),
            number: body
                .pointer("/error_codes/0")
                .and_then(|number| u32::try_from(number.as_u64()?).ok()),
        }
    }

    /// Returns true if the code is about the client's credentials (RFC 6749 section 5.2).
    pub(super) fn blames_client(&self) -> bool {
        matches!(self.code.as_deref(), Some("invalid_client" | "unauthorized_client"))
    }
}

/// Returns true for one short word. Some servers put sentences where a code belongs.
fn is_code(text: &str) -> bool {
    (1..=CODE_CHARS_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

impl fmt::Display for ServerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.code, self.number) {
            (Some(code), Some(number)) => write!(f, " ({code}, {number})"),
            (Some(code), None) => write!(f, " ({code})"),
            (None, Some(number)) => write!(f, " ({number})"),
            (None, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_shown_and_free_text_is_not() {
        let long = format!(r#"{{"error":"{}"}}"#, "a".repeat(CODE_CHARS_MAX + 1));
        for (body, challenge, shown) in [
            (r#"{"error":"invalid_scope","error_description":"ada"}"#, "", " (invalid_scope)"),
            (r#"{"error":"invalid_client","error_codes":[7]}"#, "", " (invalid_client, 7)"),
            (r#"{"error":{"code":"Request_Denied","message":"ada"}}"#, "", " (Request_Denied)"),
            (r#"{"error":{"code":403,"status":"PERMISSION_DENIED"}}"#, "", " (PERMISSION_DENIED)"),
            ("<html>", r#"Bearer realm="a", error="invalid_token""#, " (invalid_token)"),
            (r#"{"error":"no user ada@example.com"}"#, "", ""),
            (r#"{"error":"one\ntwo"}"#, "", ""),
            (long.as_str(), "", ""),
        ] {
            assert_eq!(ServerReason::read(body.as_bytes(), challenge).to_string(), shown, "{body}");
        }
    }
}
