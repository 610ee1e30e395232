//! Media types in `Content-Type` and `Accept` (RFC 9110 sections 8.3.1 and 12.5.1).

/// Returns whether a field value names this type and subtype, such as `application/json`. Letter
/// case, white space and parameters do not matter.
#[must_use]
pub fn is_media_type(value: &str, expected: &str) -> bool {
    // Type and subtype are tokens, so the first semicolon begins the parameters.
    let essence = value.split(';').next().unwrap_or_default();
    essence.trim_ascii().eq_ignore_ascii_case(expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_and_letter_case_do_not_matter() {
        for value in [
            "application/json",
            "Application/JSON",
            "application/json;charset=utf-8",
            "application/json ; charset=\"UTF-8\"",
            "application/json;\tprofile=\"a;b, c/d\"",
            "application/json; charset=utf-8;",
            "application/json;",
        ] {
            assert!(is_media_type(value, "application/json"), "{value}");
        }
    }

    #[test]
    fn different_media_type_does_not_match() {
        for value in [
            "",
            ";",
            "json",
            "text/json",
            "application/json2",
            "application/*",
            "application/json, text/html",
            "text/html; a=application/json",
        ] {
            assert!(!is_media_type(value, "application/json"), "{value}");
        }
    }
}
