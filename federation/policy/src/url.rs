//! URLs of other services: `https`, or `http` if the host is this machine. A [`RemoteUrl`] has
//! already been checked.

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

use exequatur_core::remote_text::sanitise;
use http::{
    Uri,
    uri::{Authority, Scheme},
};

/// The maximum length of a URL. Real ones are shorter than 200 bytes, and the issuer's URL is part
/// of every token.
const URL_BYTES_MAX: usize = 1_024;

/// An absolute URL, kept byte for byte as it was written, because issuers are compared without
/// normalisation (RFC 8414 section 3.3).
#[derive(Clone, PartialEq, Eq)]
pub struct RemoteUrl {
    text: String,
    uri: Uri,
}

/// The reason why a URL is invalid. `url` is shortened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum UrlError {
    /// The URL contains user information. The error does not show it, because it may contain a
    /// password.
    #[error("the URL on host `{host}` contains a user name or password: remove it")]
    Credentials { host: String },
    #[error("`{url}` is not an absolute https URL without fragment")]
    Malformed { url: String },
    #[error("`{url}` is plain http to another machine: use https")]
    PlainHttp { url: String },
    #[error("`{url}` has a query, which is not allowed here")]
    Query { url: String },
    #[error("`{url}` is plain http, but the document that names it came over https: use https")]
    Downgrade { url: String },
}

impl RemoteUrl {
    /// Parses a URL that an operator wrote: `https`, or `http` to a loopback host (127.0.0.0/8,
    /// `::1`, `localhost`) for development. The scheme and the host may have upper-case letters
    /// (RFC 3986 section 6.2.2.1).
    pub fn configured(text: &str) -> Result<Self, UrlError> {
        let malformed = || UrlError::Malformed { url: sanitise(text) };
        // Programs interpret these characters in different ways. RFC 3986 allows them in encoded
        // form only, except for `#`, which begins a fragment.
        let clean = |b: u8| b.is_ascii_graphic() && !b"#\\\"<>^`{|}".contains(&b);
        if text.len() > URL_BYTES_MAX || !text.bytes().all(clean) {
            return Err(malformed());
        }
        let uri: Uri = text.parse().map_err(|_| malformed())?;
        let authority = uri.authority().filter(|a| !a.host().is_empty()).ok_or_else(malformed)?;
        // A password would appear wherever the URL does, and `a@b` can be misread as the host `a`
        // (RFC 3986 section 7.6).
        if authority.as_str().contains('@') {
            return Err(UrlError::Credentials { host: sanitise(authority.host()) });
        }
        let port = authority.as_str().strip_prefix(authority.host()).unwrap_or_default();
        let is_port = |port: &str| port.parse::<u16>().is_ok();
        if !port.is_empty() && !port.strip_prefix(':').is_some_and(is_port) {
            return Err(malformed());
        }
        match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTPS => {}
            Some(scheme) if *scheme == Scheme::HTTP => {
                if !is_loopback(authority.host()) {
                    return Err(UrlError::PlainHttp { url: sanitise(text) });
                }
            }
            _ => return Err(malformed()),
        }
        Ok(Self { text: text.to_owned(), uri })
    }

    /// Parses a URL that an operator wrote and that must not have a query, such as an issuer
    /// identifier (RFC 8414 section 2).
    pub fn issuer(text: &str) -> Result<Self, UrlError> {
        let url = Self::configured(text)?;
        if url.uri.query().is_some() {
            return Err(UrlError::Query { url: sanitise(text) });
        }
        Ok(url)
    }

    /// Parses a URL from a document that was fetched from `source`. Plain `http` is accepted only
    /// if the document itself was fetched over plain `http`, because a remote issuer must not make
    /// a node send requests to its own loopback.
    pub fn named_by(source: &Self, text: &str) -> Result<Self, UrlError> {
        let url = Self::configured(text)?;
        if !source.is_plain() && url.is_plain() {
            return Err(UrlError::Downgrade { url: sanitise(text) });
        }
        Ok(url)
    }

    /// Returns the URL as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the parsed URL.
    #[must_use]
    pub const fn uri(&self) -> &Uri {
        &self.uri
    }

    /// Returns host and port in the form of the `Host` header.
    #[must_use]
    pub fn authority(&self) -> &str {
        self.uri.authority().map_or("", Authority::as_str)
    }

    /// Returns the URL for a message. A query may contain a secret, so it is replaced.
    #[must_use]
    pub fn without_query(&self) -> String {
        self.text.split_once('?').map_or_else(|| self.text.clone(), |(url, _)| format!("{url}?…"))
    }

    /// Returns whether both URLs have the same scheme, host and port (RFC 6454 section 4).
    #[must_use]
    pub fn has_origin_of(&self, other: &Self) -> bool {
        let origin = |url: &Self| {
            let port = url.uri.port_u16().unwrap_or(if url.is_plain() { 80 } else { 443 });
            (url.is_plain(), url.uri.host().map(str::to_ascii_lowercase), port)
        };
        origin(self) == origin(other)
    }

    /// Returns the text of the same URL with another port.
    pub(crate) fn at_port(&self, port: u16) -> String {
        let host = self.uri.host().unwrap_or_default();
        self.text.replacen(&format!("//{}", self.authority()), &format!("//{host}:{port}"), 1)
    }

    /// Returns true if the scheme is `http`.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.uri.scheme() == Some(&Scheme::HTTP)
    }
}

impl fmt::Display for RemoteUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for RemoteUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteUrl").field(&self.text).finish()
    }
}

/// Returns whether two identifiers name the same resource. For HTTP URLs, the case of scheme and host,
/// the default port, and the slash of an empty path do not count (RFC 3986 sections 6.2.2.1 and
/// 6.2.3): client libraries change them. A slash after a path counts.
#[must_use]
pub fn is_same_resource(one: &str, other: &str) -> bool {
    one == other || normal_resource(one).is_some_and(|one| Some(one) == normal_resource(other))
}

/// Returns the origin and the rest of an http or https URI, which are equal for all of its notations.
pub(crate) fn normal_resource(uri: &str) -> Option<(String, &str)> {
    let (scheme, rest) = uri.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let scheme = scheme.to_ascii_lowercase();
    let (_, port) =
        [("https", ":443"), ("http", ":80")].into_iter().find(|default| default.0 == scheme)?;
    let host = authority.strip_suffix(port).unwrap_or(authority).to_ascii_lowercase();
    Some((format!("{scheme}://{host}"), rest.strip_prefix('/').unwrap_or(rest)))
}

/// Returns `scheme://host[:port]` in lower case and without a default port (RFC 6454 section 6.2). Returns
/// `None` if the scheme is not http or https, or if more than a `/` follows. The result needs no escapes in
/// the file of a gateway.
#[must_use]
pub fn normal_origin(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once("://")?;
    let (scheme, default_port) = [("https", 443), ("http", 80)]
        .into_iter()
        .find(|(known, _)| scheme.eq_ignore_ascii_case(known))?;
    let host = crate::gateway::HostName::parse(rest.strip_suffix('/').unwrap_or(rest))?;
    Some(if host.port() == Some(default_port) {
        format!("{scheme}://{}", host.name())
    } else {
        format!("{scheme}://{host}")
    })
}

/// Returns true for `localhost` and for loopback addresses. An IPv6 address has brackets.
pub(crate) fn is_loopback(host: &str) -> bool {
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    match bare {
        Some(v6) => v6.parse().is_ok_and(|a: Ipv6Addr| a.is_loopback()),
        None => {
            host.eq_ignore_ascii_case("localhost")
                || host.parse().is_ok_and(|a: Ipv4Addr| a.is_loopback())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_https_and_loopback_http() {
        for (text, is_plain) in [
            ("https://login.example.com/realms/global", false),
            ("https://login.example.com:8443/", false),
            ("https://[2001:db8::1]/x?policy=a", false),
            ("HTTPS://id.example", false),
            ("http://127.0.0.1:8080/issuer", true),
            ("http://127.255.0.9", true),
            ("http://[::1]:8080/", true),
            ("http://localhost:3000", true),
            ("HTTP://LOCALHOST", true),
        ] {
            let url = RemoteUrl::configured(text).unwrap();
            assert_eq!((url.as_str(), url.is_plain()), (text, is_plain));
        }
    }

    #[test]
    fn changing_the_port_keeps_the_rest() {
        for (url, expected) in [
            ("https://id.example", "https://id.example:9443"),
            ("https://id.example:8443/eu", "https://id.example:9443/eu"),
            ("https://[::1]:1/a/b", "https://[::1]:9443/a/b"),
        ] {
            assert_eq!(RemoteUrl::issuer(url).unwrap().at_port(9443), expected);
        }
    }

    #[test]
    fn http_to_another_machine_is_refused_however_it_is_spelt() {
        for text in [
            "http://login.example.com/",
            "http://169.254.169.254/latest/meta-data",
            "http://10.0.0.1/",
            "http://0.0.0.0/",
            "http://2130706433/",
            "http://0x7f.1/",
            "http://[::ffff:10.0.0.1]/",
            "http://localhost.example.com/",
            "http://127.0.0.1.example.com/",
        ] {
            let found = RemoteUrl::configured(text);
            assert!(matches!(found, Err(UrlError::PlainHttp { .. })), "{text}: {found:?}");
        }
    }

    #[test]
    fn refuses_invalid_or_relative_urls() {
        let long = format!("https://login.example.com/{}", "a".repeat(URL_BYTES_MAX));
        for text in [
            "",
            "login.example.com",
            "//login.example.com/",
            "/realms/global",
            "https://",
            "https:///path",
            "https://:443",
            "https://a:b",
            "https://[::1]a:443",
            "ftp://login.example.com/",
            "file:///etc/passwd",
            "https://login.example.com/#part",
            "https://login example.com/",
            "https://id.example\\x",
            "https://id.exämple",
            "https://id.example/{tenant}",
            &long,
        ] {
            let found = RemoteUrl::configured(text);
            assert!(matches!(found, Err(UrlError::Malformed { .. })), "{text}: {found:?}");
        }
    }

    #[test]
    fn an_issuer_has_no_query() {
        let text = "https://login.example.com/a?tenant=b";
        assert!(matches!(RemoteUrl::issuer(text), Err(UrlError::Query { .. })));
        assert!(RemoteUrl::issuer("https://login.example.com/a").is_ok());
    }

    #[test]
    fn a_password_in_an_address_is_refused_and_not_shown() {
        let error = RemoteUrl::configured("https://user:hunter2@login.example.com/").unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
        assert!(error.to_string().contains("login.example.com"), "{error}");
        // The host is what follows the `@`, not what stands before it.
        assert!(RemoteUrl::configured("http://127.0.0.1@login.example.com/").is_err());
    }

    #[test]
    fn document_fetched_over_https_cannot_point_to_loopback() {
        let remote = RemoteUrl::configured("https://login.example.com/").unwrap();
        let local = RemoteUrl::configured("http://127.0.0.1:1/").unwrap();
        let keys = "http://127.0.0.1:9090/jwks";
        assert!(matches!(RemoteUrl::named_by(&remote, keys), Err(UrlError::Downgrade { .. })));
        assert!(RemoteUrl::named_by(&local, keys).is_ok());
        assert!(RemoteUrl::named_by(&local, "https://keys.example.com/jwks").is_ok());
        assert!(RemoteUrl::named_by(&local, "http://10.0.0.1/jwks").is_err());
    }

    #[test]
    fn only_the_notation_of_a_resource_may_differ() {
        for (one, other, is_same) in [
            ("https://mcp.example", "https://mcp.example/", true),
            ("https://mcp.example?a", "HTTPS://MCP.example:443/?a", true),
            ("https://mcp.example/a", "https://mcp.example/a/", false),
            ("https://mcp.example/a", "https://mcp.example/A", false),
            ("https://mcp.example", "https://mcp.example//", false),
            ("https://mcp.example", "https://mcp.example:80", false),
            ("https://mcp.example", "http://mcp.example", false),
            ("https://mcp.example", "https://mcp.example/#a", false),
            ("api://orders", "api://orders/", false),
        ] {
            assert_eq!(is_same_resource(one, other), is_same, "{one} {other}");
        }
    }
}
