//! Compares the address in a proof of possession with that of the request (RFC 9449 section 4.3).

/// The characters whose percent-encoded form has another meaning in a path: the reserved ones (RFC 3986
/// section 2.2) that can occur there or end it, `%` itself, and `\`, which some servers read as `/`.
const DELIMITERS: &[u8] = b"/?#:@!$&'()*+,;=%\\";

/// Returns whether two HTTP URIs name the same resource. Query and fragment do not count, and
/// neither does what clients write differently (RFC 3986 section 6.2): the letter case of scheme and
/// host, the default port, and the percent-encoding of characters other than delimiters. A router
/// takes `/orders/1` and `/orders%2F1` to different resources.
pub(super) fn is_same_uri(one: &str, other: &str) -> bool {
    let one = normal(one);
    // Two texts that are no HTTP URIs must not count as equal.
    one.is_some() && one == normal(other)
}

/// Returns scheme and host, and the bytes of the path.
fn normal(uri: &str) -> Option<(String, Vec<u8>)> {
    let uri = uri.split(['?', '#']).next()?;
    let (scheme, rest) = uri.split_once("://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let scheme = scheme.to_ascii_lowercase();
    let host = host.to_ascii_lowercase();
    let default_port = match scheme.as_str() {
        "https" => ":443",
        "http" => ":80",
        _ => return None,
    };
    let host = host.strip_suffix(default_port).unwrap_or(&host);
    Some((format!("{scheme}://{host}"), normal_path(path)))
}

/// Decodes all but the delimiters, whose digits become upper case (RFC 3986 section 6.2.2).
fn normal_path(path: &str) -> Vec<u8> {
    let hex = |byte: Option<u8>| char::from(byte?).to_digit(16);
    let mut bytes = path.bytes();
    let mut normal = Vec::with_capacity(path.len());
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            normal.push(byte);
            continue;
        }
        let mut ahead = bytes.clone();
        // A `%` without digits stands for itself. It is encoded, so that it cannot begin an encoding
        // together with decoded characters, as in `%%32F`.
        let mut decoded = b'%';
        if let (Some(high), Some(low)) = (hex(ahead.next()), hex(ahead.next())) {
            decoded = u8::try_from(16 * high + low).unwrap_or_default();
            bytes = ahead;
        }
        if DELIMITERS.contains(&decoded) {
            normal.extend(format!("%{decoded:02X}").bytes());
        } else {
            normal.push(decoded);
        }
    }
    normal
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

    #[test]
    fn an_encoded_delimiter_differs_from_the_delimiter() {
        for (one, other, expected) in [
            ("orders/1", "orders%2F1", false),
            ("orders;all", "orders%3Ball", false),
            ("orders:cancel", "orders%3Acancel", false),
            ("orders\\1", "orders%5C1", false),
            ("orders%2F1", "orders%252F1", false),
            ("orders%2F1", "orders%%32F1", false),
            ("orders%2F1", "orders%2f1", true),
            ("100%", "100%25", true),
        ] {
            let [one, other] = [one, other].map(|path| format!("https://shop.example/{path}"));
            assert_eq!(is_same_uri(&one, &other), expected, "{one} {other}");
        }
    }
}
