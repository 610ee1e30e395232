//! Times in JSON: `NumericDate` of RFC 7519 section 2.

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};
use serde_json::Value;

/// The time by which a region dates `iat` back in what it signs for services and other servers. Many
/// libraries refuse an `iat` in the future without any leeway, and a token reaches its service within
/// milliseconds. It equals the default by which a provider's clock may be ahead of the region's.
pub const BACKDATING: Ttl = Ttl::from_seconds(5);

/// Reads a time in seconds since 1970. The notation of the number does not matter: `1`, `1.0` and
/// `1e0` are the same time.
///
/// A fraction of a second is dropped, as by issuers that write whole seconds. So a token never
/// lives longer, a login never looks newer than it is, and a token can be used in the second of its
/// issue.
///
/// Returns `None` for a negative number, a number beyond 64 bits, and any other type.
#[must_use]
pub fn numeric_date(value: &Value) -> Option<UnixTime> {
    let seconds = match value.as_u64() {
        Some(seconds) => seconds,
        None => Duration::try_from_secs_f64(value.as_f64()?).ok()?.as_secs(),
    };
    Some(UnixTime::from_seconds(seconds))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::jose::parse_object;

    fn read(number: &str) -> Option<u64> {
        let object = parse_object(format!("{{\"exp\":{number}}}").as_bytes()).unwrap();
        numeric_date(&object["exp"]).map(UnixTime::seconds)
    }

    #[test]
    fn numeric_date_parses_in_every_notation() {
        for (number, seconds) in [
            ("1797886100", 1_797_886_100),
            ("1797886100.0", 1_797_886_100),
            ("1.7978861e+09", 1_797_886_100),
            ("17978861E2", 1_797_886_100),
            ("1797886100.000001", 1_797_886_100),
            ("1797886100.999999", 1_797_886_100),
            ("0.5", 0),
            ("-0.0", 0),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(read(number), Some(seconds), "{number}");
        }
    }

    #[test]
    fn invalid_numeric_date_is_refused() {
        for number in
            ["-1", "-0.5", "-1e300", "18446744073709551616", "1e20", "1e308", "\"1\"", "[1]", "{}"]
        {
            assert_eq!(read(number), None, "{number}");
        }
        assert_eq!(numeric_date(&json!(null)), None);
        assert_eq!(numeric_date(&json!(true)), None);
    }
}
