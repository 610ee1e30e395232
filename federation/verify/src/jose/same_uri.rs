//! Compares the address in a proof of possession with that of the request (RFC 9449 section 4.3).

/// Returns whether two HTTP URIs name the same resource. Query and fragment do not count, and
/// neither does what clients write differently (RFC 3986 section 6.2): the letter case of scheme and
/// host, the default port, and percent-encoding.
pub(super) fn is_same_uri(one: &str, other: &str) -> bool {
    let one = normal(one);
    one.is_some() && one == normal(other)
}

/// Returns scheme and host, and the bytes of the path.
fn normal(uri: &str) -> Option<(String, Vec<u8>)> {
    let uri = uri.split(['?', '#']).next()?;
    let (scheme, rest) = uri.split_once("://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (scheme, host) = (scheme.to_ascii_lowercase(), host.to_ascii_lowercase());
    let default_port = match scheme.as_str() {
        "https" => ":443",
        "http" => ":80",
        _ => return None,
    };
    let host = host.strip_suffix(default_port).unwrap_or(&host);
    Some((format!("{scheme}://{host}"), percent_decode(path)))
}

fn percent_decode(path: &str) -> Vec<u8> {
    let hex = |byte: Option<u8>| char::from(byte?).to_digit(16);
    let mut bytes = path.bytes();
    let mut decoded = Vec::with_capacity(path.len());
    while let Some(byte) = bytes.next() {
        let mut ahead = bytes.clone();
        let pair = if byte == b'%' { (hex(ahead.next()), hex(ahead.next())) } else { (None, None) };
        if let (Some(high), Some(low)) = pair {
            decoded.push(u8::try_from(16 * high + low).unwrap_or_default());
            bytes = ahead;
        } else {
            decoded.push(byte);
        }
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_uris_compare_equal() {
        let address = "https://shop.example/caf%C3%A9/~ada";
        for (other, expected) in [
            ("HTTPS://Shop.example:443/caf%c3%a9/%7Eada?page=2#top", true),
            ("https://shop.example/café/~ada", true),
            ("https://shop.example/caf%C3/~ada", false),
            ("https://shop.example/caf%C3%A9/~ada/", false),
            ("https://shop.example:80/caf%C3%A9/~ada", false),
            ("http://shop.example/caf%C3%A9/~ada", false),
            ("/caf%C3%A9/~ada", false),
            ("", false),
        ] {
            assert_eq!(is_same_uri(address, other), expected, "{other}");
        }
        assert!(is_same_uri("https://shop.example", "https://shop.example/"));
        assert!(!is_same_uri("/orders", "/orders"), "an address has a host");
    }
}
