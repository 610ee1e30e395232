//! Parses the OAuth request body, `application/x-www-form-urlencoded`, strictly.
//!
//! If two programs parse one form differently, an attacker can exploit the difference. So this
//! parser rejects what browsers accept: bad percent escapes, text that is not UTF-8, NUL bytes, and
//! repeated parameters. A parameter without a value counts as omitted (RFC 6749 section 3.1).

use exequatur_core::refusal::{self, Refusal, RefusalId};
use exequatur_platform::net::is_media_type;
use hex::FromHex;
use http::{
    HeaderMap,
    header::{CONTENT_ENCODING, CONTENT_TYPE},
};
use memchr::{memchr_iter, memchr3};

/// The maximum number of parameters in a request. RFC 8693 and client authentication together
/// define 15.
const PARAMETERS_MAX: usize = 64;
/// The maximum length of a parameter name.
const NAME_BYTES_MAX: usize = 64;
/// The media type of a form. It has no parameters (WHATWG URL section 5), so a `charset` that a
/// client adds has no meaning: names and values are always percent-encoded UTF-8.
const FORM: &str = "application/x-www-form-urlencoded";

/// The parameters of one request, in the order in which they were sent.
#[derive(Default)]
pub struct Form {
    parameters: Vec<(String, String)>,
}

impl Form {
    /// Checks the headers and reads the body.
    ///
    /// # Errors
    /// Returns the refusal if the headers or the body are not acceptable.
    pub fn parse(headers: &HeaderMap, body: &[u8]) -> Result<Self, RefusalId> {
        if !is_form(headers) || headers.contains_key(CONTENT_ENCODING) {
            return Err(refusal::CONTENT_TYPE_UNSUPPORTED);
        }
        Self::read(body)
    }

    /// Reads the parameters of a body or of a URL's query, which have the same encoding.
    ///
    /// # Errors
    /// Returns [`refusal::REQUEST_MALFORMED`].
    pub(crate) fn read(text: &[u8]) -> Result<Self, RefusalId> {
        let mut parameters = Vec::new();
        for pair in pairs(text) {
            if parameters.len() == PARAMETERS_MAX {
                return Err(refusal::REQUEST_MALFORMED);
            }
            let at = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
            let (name, value) = pair.split_at(at);
            let value = value.strip_prefix(b"=").unwrap_or(value);
            let name = decode(name).ok_or(refusal::REQUEST_MALFORMED)?;
            let value = decode(value).ok_or(refusal::REQUEST_MALFORMED)?;
            if name.len() > NAME_BYTES_MAX {
                return Err(refusal::REQUEST_MALFORMED);
            }
            parameters.push((name, value));
        }
        Ok(Self { parameters })
    }

    /// Returns whether every parameter has a value and one of these names.
    pub(crate) fn has_only(&self, names: &[&str]) -> bool {
        self.parameters
            .iter()
            .all(|(name, value)| !value.is_empty() && names.contains(&name.as_str()))
    }

    /// Returns the value of a parameter that may occur once.
    ///
    /// # Errors
    /// Returns [`refusal::PARAMETER_REPEATED`] if the parameter occurs more than once.
    pub fn optional<'f>(&'f self, name: &'f str) -> Result<Option<&'f str>, Refusal> {
        let mut values = self.all(name);
        match (values.next(), values.next()) {
            (first, None) => Ok(first),
            (_, Some(_)) => Err(refusal::PARAMETER_REPEATED.for_parameter(name)),
        }
    }

    /// Returns the value of a parameter that must occur once.
    ///
    /// # Errors
    /// Returns [`refusal::PARAMETER_MISSING`] or [`refusal::PARAMETER_REPEATED`].
    pub fn required<'f>(&'f self, name: &'f str) -> Result<&'f str, Refusal> {
        self.optional(name)?.ok_or_else(|| refusal::PARAMETER_MISSING.for_parameter(name))
    }

    /// Returns all values of a parameter that may occur several times.
    pub fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        let values = self.parameters.iter().filter(move |(n, _)| n == name);
        values.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for Form {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(parameters: I) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Self { parameters: parameters.into_iter().map(owned).collect() }
    }
}

/// Returns the parts between ampersands that are not empty.
fn pairs(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = memchr_iter(b'&', text).chain([text.len()]);
    let parts = ends.scan(0, |start, end| text.get(std::mem::replace(start, end + 1)..end));
    parts.filter(|part| !part.is_empty())
}

/// Returns whether the request declares a form. It needs exactly one `Content-Type`, because
/// programs disagree about which of several counts.
fn is_form(headers: &HeaderMap) -> bool {
    let mut types = headers.get_all(CONTENT_TYPE).iter();
    let (Some(only), None) = (types.next(), types.next()) else { return false };
    only.to_str().is_ok_and(|value| is_media_type(value, FORM))
}

/// Decodes one name or value of a form (WHATWG URL section 5.1), but rejects malformed input.
pub(crate) fn decode(text: &[u8]) -> Option<String> {
    // Tokens are long, and contain none of these bytes.
    let bytes = match memchr3(b'%', b'+', 0, text) {
        None => text.to_vec(),
        Some(_) => unescape(text).filter(|bytes| !bytes.contains(&0))?,
    };
    String::from_utf8(bytes).ok()
}

fn unescape(text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.iter();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => u8::from_be_bytes(FromHex::from_hex([*rest.next()?, *rest.next()?]).ok()?),
            other => *other,
        });
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(content_type: &str) -> HeaderMap {
        HeaderMap::from_iter([(CONTENT_TYPE, content_type.parse().unwrap())])
    }

    fn parsed(body: &[u8]) -> Result<Form, RefusalId> {
        Form::parse(&headers(FORM), body)
    }

    #[test]
    fn reads_names_values_plus_signs_and_escapes() {
        let form = parsed(b"scope=a+b%20c&resource=x&resource=y&empty=&flag").unwrap();
        assert_eq!(form.optional("scope"), Ok(Some("a b c")));
        assert_eq!(form.all("resource").collect::<Vec<_>>(), ["x", "y"]);
        assert_eq!(form.optional("empty"), Ok(None));
        assert_eq!(form.optional("flag"), Ok(None));
        let missing = refusal::PARAMETER_MISSING.for_parameter("token");
        assert_eq!(form.required("token"), Err(missing));
        let repeated = refusal::PARAMETER_REPEATED.for_parameter("resource");
        assert_eq!(form.optional("resource"), Err(repeated));
    }

    #[test]
    fn a_parameter_without_a_value_or_with_another_name_is_noticed() {
        let has_only = |text: &str| Form::read(text.as_bytes()).unwrap().has_only(&["a", "b"]);
        for complete in ["", "a=1", "a=1&b=2&a=3", "&a=1&"] {
            assert!(has_only(complete), "{complete}");
        }
        for other in ["a", "a=", "a=1&b=", "a=1&c=2", "A=1", "=1"] {
            assert!(!has_only(other), "{other}");
        }
    }

    #[test]
    fn refuses_ambiguous_form_encodings() {
        for body in [
            &b"a=%"[..],
            b"a=%4",
            b"a=%zz",
            b"a=%+1",
            b"a=%u0041",
            b"a=%00",
            b"a=\0",
            b"a=%ff",
            b"a=%c0%af",
            b"a=%ed%a0%80",
            b"a=\xff",
            b"%00=a",
        ] {
            assert_eq!(parsed(body).err(), Some(refusal::REQUEST_MALFORMED), "{body:?}");
        }
        let many = "a=1&".repeat(PARAMETERS_MAX + 1);
        assert_eq!(parsed(many.as_bytes()).err(), Some(refusal::REQUEST_MALFORMED));
        let long = format!("{}=1", "n".repeat(NAME_BYTES_MAX + 1));
        assert_eq!(parsed(long.as_bytes()).err(), Some(refusal::REQUEST_MALFORMED));
    }

    #[test]
    fn takes_one_content_type_only() {
        for parameters in [
            "",
            ";",
            "; charset=UTF-8",
            ";charset=\"utf-8\"",
            "; charset=utf8",
            "; charset=UTF-8;",
            " ; charset=ISO-8859-1",
            "; charset=US-ASCII",
            "; boundary=x; charset=utf-8",
        ] {
            for media in [FORM, "Application/X-WWW-Form-Urlencoded"] {
                let headers = headers(&format!("{media}{parameters}"));
                let form = Form::parse(&headers, b"a=%C3%A9").unwrap();
                assert_eq!(form.optional("a"), Ok(Some("\u{e9}")), "{media}{parameters}");
                // The same letter in ISO-8859-1.
                let latin = Form::parse(&headers, b"a=%E9").err();
                assert_eq!(latin, Some(refusal::REQUEST_MALFORMED), "{media}{parameters}");
            }
        }
        for refused in [
            "",
            "application/json",
            "application/*",
            "multipart/form-data; boundary=x",
            "x-www-form-urlencoded",
            "application/x-www-form-urlencoded2",
            "application/x-www-form-urlencoded, application/json",
            "text/plain; charset=application/x-www-form-urlencoded",
        ] {
            let result = Form::parse(&headers(refused), b"a=1");
            assert_eq!(result.err(), Some(refusal::CONTENT_TYPE_UNSUPPORTED), "{refused}");
        }
        assert!(Form::parse(&HeaderMap::new(), b"a=1").is_err());
        let mut compressed = headers(FORM);
        compressed.insert(CONTENT_ENCODING, "gzip".parse().unwrap());
        assert!(Form::parse(&compressed, b"a=1").is_err());
    }
}
