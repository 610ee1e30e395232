//! The host that a request addresses (RFC 9112 section 3.2, RFC 9113 section 8.3.1).
//!
//! A request with no host or with two hosts is refused before it is processed, because an attacker
//! could exploit nodes and proxies that disagree on the host.

use http::request::Parts;
use http::uri::Authority;
use http::{Request, Version, header};

/// Returns the host that the request addresses, with the port if there is one. The authority of an
/// absolute target or of `:authority` takes precedence over `Host`.
///
/// Returns `None` only for HTTP/1.0. The server loop refuses other requests without a host.
#[must_use]
pub fn authority(parts: &Parts) -> Option<Authority> {
    if let Some(authority) = parts.uri.authority() {
        return Some(authority.clone());
    }
    let host = parts.headers.get(header::HOST)?;
    Authority::try_from(host.as_bytes()).ok()
}

/// Returns whether the request names exactly one host.
pub(crate) fn names_one_addressee<B>(request: &Request<B>) -> bool {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host = hosts.next();
    let second = hosts.next();
    if second.is_some() || host.is_some_and(|host| !is_authority(host.as_bytes())) {
        return false;
    }
    match request.version() {
        // `Host` must not differ from `:authority` (RFC 9113 section 8.3.1).
        Version::HTTP_2 => match (request.uri().authority(), host) {
            (Some(authority), Some(host)) => {
                authority.as_str().as_bytes().eq_ignore_ascii_case(host.as_bytes())
            }
            (authority, host) => authority.is_some() || host.is_some(),
        },
        Version::HTTP_11 => host.is_some(),
        // HTTP/1.0 does not require `Host`.
        _ => true,
    }
}

/// Returns whether a text has the form `uri-host [ ":" port ]`. `Authority` would also accept user
/// information and an empty text.
fn is_authority(host: &[u8]) -> bool {
    !host.contains(&b'@') && Authority::try_from(host).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(version: Version, uri: &str, hosts: &[&str]) -> Request<()> {
        let mut builder = Request::get(uri).version(version);
        for host in hosts {
            builder = builder.header(header::HOST, *host);
        }
        builder.body(()).unwrap()
    }

    #[test]
    fn http11_names_exactly_one_host() {
        let names_one =
            |hosts: &[&str]| names_one_addressee(&request(Version::HTTP_11, "/token", hosts));
        assert!(names_one(&["eu.example"]));
        assert!(names_one(&["[::1]:8443"]));
        for hosts in [
            &[][..],
            &[""],
            &["eu.example", "eu.example"],
            &["eu.example", "us.example"],
            &["eu.example/x"],
            &["a@eu.example"],
            &["eu.example, us.example"],
        ] {
            assert!(!names_one(hosts), "{hosts:?}");
        }
    }

    #[test]
    fn http2_may_repeat_its_authority_but_not_contradict_it() {
        let names_one =
            |uri, hosts: &[&str]| names_one_addressee(&request(Version::HTTP_2, uri, hosts));
        assert!(names_one("https://eu.example/token", &[]));
        assert!(names_one("https://eu.example/token", &["EU.example"]));
        assert!(names_one("/token", &["eu.example"]));
        assert!(!names_one("https://eu.example/token", &["us.example"]));
        assert!(!names_one("/token", &[]));
    }

    #[test]
    fn an_absolute_target_wins_over_host() {
        let request = request(Version::HTTP_11, "http://eu.example/token", &["us.example"]);
        assert_eq!(authority(&request.into_parts().0).unwrap().as_str(), "eu.example");
    }
}
