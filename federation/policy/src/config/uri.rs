//! Reads URLs and URIs in a configuration. They are stored byte for byte.

use super::{diagnostic::Report, key::At};
use crate::url::{RemoteUrl, UrlError, normal_origin};

/// Reads a URL without query (RFC 8414 section 2), and reports an unacceptable one.
pub(super) fn url(text: &At<String>, report: &mut Report<'_>) -> Option<RemoteUrl> {
    checked(text, RemoteUrl::issuer(&text.value), report)
}

/// Reads the URL of a document or an endpoint, which may have a query.
pub(super) fn endpoint(text: &At<String>, report: &mut Report<'_>) -> Option<RemoteUrl> {
    checked(text, RemoteUrl::configured(&text.value), report)
}

/// Reads an origin, which may have plain HTTP on any host, and returns its [normal form](normal_origin).
pub(super) fn origin(text: &At<String>, report: &mut Report<'_>) -> Option<String> {
    let origin = normal_origin(&text.value);
    if origin.is_none() {
        // A URL may contain a password, so the message does not repeat it.
        let message = "this is not an origin: http or https, a host, and an optional port";
        let hint = "write, for example, https://app.example or http://127.0.0.1:8080, without a path \
                    or a wildcard";
        report.error(&text.location, message, Some(hint.to_owned()));
    }
    origin
}

/// Returns whether a relative path needs no escapes in a URL, and has no empty or dot segments.
pub(super) fn is_plain_path(path: &str) -> bool {
    path.split('/').all(|segment| {
        segment.starts_with(|c: char| c.is_ascii_alphanumeric())
            && segment.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
    })
}

fn checked(
    text: &At<String>,
    parsed: Result<RemoteUrl, UrlError>,
    report: &mut Report<'_>,
) -> Option<RemoteUrl> {
    let message = match parsed {
        Ok(url) => return Some(url),
        Err(UrlError::PlainHttp { url }) => format!(
            "`{url}` is not acceptable: it is neither an https URL nor an http URL on loopback"
        ),
        Err(error) => error.to_string(),
    };
    report.error(&text.location, message, None);
    None
}

/// Returns whether a text is an absolute URI without fragment (RFC 8707 section 2).
pub(super) fn is_resource_uri(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once(':') else { return false };
    let scheme_ok = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    scheme_ok && !rest.is_empty() && rest.bytes().all(|b| b.is_ascii_graphic() && b != b'#')
}

/// Returns whether a text can be `aud` of a token: a URI, or a name without a colon (RFC 7519 section 2).
/// A name has no slash either, because such a text is probably a URL without its scheme.
pub(super) fn is_resource_id(text: &str) -> bool {
    let is_name = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._@".contains(&b));
    is_name || is_resource_uri(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_is_an_absolute_uri_without_fragment() {
        assert!(is_resource_uri("https://api.example/orders?x=1"));
        assert!(is_resource_uri("urn:example:orders"));
        for text in ["orders", "https://a.example/#x", "/orders", ":x", "a b:c", "x:"] {
            assert!(!is_resource_uri(text), "{text}");
        }
    }
}
