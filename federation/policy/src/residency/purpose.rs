//! The purpose of a border crossing, as an authorization detail (RFC 9396) of type [`PURPOSE_TYPE`] in
//! requests and tokens. The purpose and its legal basis stay together, and no region on the way can
//! change them.

use serde_json::{Map, Value, json};

use super::LegalBasisCode;

/// The `type` of the authorization detail that only regions may write.
pub const PURPOSE_TYPE: &str = "exequatur_purpose";

/// The purpose of a border crossing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BorderPurpose {
    /// The name of the purpose, as listed in the rule.
    pub name: String,
    /// The legal basis of the transfer.
    pub legal_basis: LegalBasisCode,
}

/// The error for an unsupported value of `authorization_details`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected an array of at most one object, with only `type` (`{PURPOSE_TYPE}`) and its purpose"
)]
pub struct UnknownDetails;

impl BorderPurpose {
    /// Returns the authorization detail for tokens and responses.
    #[must_use]
    pub fn to_detail(&self) -> Value {
        json!({
            "type": PURPOSE_TYPE,
            "purpose": self.name,
            "legal_basis": self.legal_basis.as_str(),
        })
    }

    /// Reads the `authorization_details` of a border grant. Returns `None` if they have another
    /// form.
    #[must_use]
    pub fn from_details(details: &Value) -> Option<Self> {
        let members = only(details)?;
        let text = |name: &str| members.get(name)?.as_str();
        let code = text("legal_basis")?;
        let legal_basis = LegalBasisCode::ALL.into_iter().find(|known| known.as_str() == code)?;
        let known = members.len() == 3 && text("type")? == PURPOSE_TYPE;
        known.then_some(Self { name: text("purpose")?.to_owned(), legal_basis })
    }
}

/// Returns the parameter `authorization_details` that requests a purpose.
#[must_use]
pub fn purpose_parameter(purpose: &str) -> String {
    json!([{ "type": PURPOSE_TYPE, "purpose": purpose }]).to_string()
}

/// Returns the purpose that the parameter `authorization_details` requests, or `None` if it
/// requests none.
///
/// # Errors
/// The parameter is malformed, or contains an unknown type or member (RFC 9396 section 5).
pub fn requested_purpose(parameter: Option<&str>) -> Result<Option<String>, UnknownDetails> {
    let Some(text) = parameter else { return Ok(None) };
    let details: Value = serde_json::from_str(text).map_err(|_| UnknownDetails)?;
    if details.as_array().is_some_and(Vec::is_empty) {
        return Ok(None);
    }
    let members = only(&details).ok_or(UnknownDetails)?;
    let text = |name: &str| members.get(name).and_then(Value::as_str);
    match (text("type"), text("purpose"), members.len()) {
        (Some(PURPOSE_TYPE), Some(purpose), 2) => Ok(Some(purpose.to_owned())),
        _ => Err(UnknownDetails),
    }
}

/// Returns the members of the detail, if there is exactly one.
fn only(details: &Value) -> Option<&Map<String, Value>> {
    match details.as_array()?.as_slice() {
        [one] => one.as_object(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purpose_round_trips_through_a_token() {
        for legal_basis in LegalBasisCode::ALL {
            let purpose = BorderPurpose { name: "support".to_owned(), legal_basis };
            assert_eq!(BorderPurpose::from_details(&json!([purpose.to_detail()])), Some(purpose));
        }
    }

    #[test]
    fn request_accepts_at_most_one_purpose() {
        let detail = r#"{"type":"exequatur_purpose","purpose":"support"}"#;
        assert_eq!(requested_purpose(None), Ok(None));
        assert_eq!(requested_purpose(Some("[]")), Ok(None));
        assert_eq!(requested_purpose(Some(&format!("[{detail}]"))), Ok(Some("support".to_owned())));
        for text in [
            "",
            "{}",
            detail,
            "null",
            &format!("[{detail},{detail}]"),
            r#"[{"type":"exequatur_purpose"}]"#,
            r#"[{"type":"exequatur_purpose","purpose":1}]"#,
            r#"[{"type":"payment_initiation","purpose":"support"}]"#,
            r#"[{"type":"exequatur_purpose","purpose":"support","legal_basis":"consent"}]"#,
        ] {
            assert_eq!(requested_purpose(Some(text)), Err(UnknownDetails), "{text}");
        }
    }
}
