//! Checks the name of an issuer, and fills in its tenant.

use super::{diagnostic::Report, key::At};
use crate::url::{RemoteUrl, UrlError};

/// The placeholder for the tenant in an issuer and in `jwks_uri`.
pub(super) const TENANT: &str = "{tenant}";

/// The maximum length of an issuer in bytes. Every audit record of an exchange contains it.
const ISSUER_BYTES_MAX: usize = 1_024;

pub(super) fn fill_tenant(text: &At<String>, tenant: Option<&str>) -> At<String> {
    text.with(text.replace(TENANT, tenant.unwrap_or_default()))
}

pub(super) fn name(text: At<String>, report: &mut Report<'_>) -> Option<At<String>> {
    if let Err(error @ UrlError::Credentials { .. }) = RemoteUrl::configured(&text) {
        report.error(&text.location, error.to_string(), None);
        return None;
    }
    if text.len() > ISSUER_BYTES_MAX || text.trim() != text.value || text.contains(['{', '}']) {
        let message = format!("`{}` is not an issuer", text.value);
        let hint = format!(
            "write `iss` of the tokens: at most {ISSUER_BYTES_MAX} bytes, without spaces at its \
             ends. The only placeholder is `{TENANT}`"
        );
        report.error(&text.location, message, Some(hint));
        return None;
    }
    Some(text)
}
