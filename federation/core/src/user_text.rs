//! The one reader of text that a person has saved: configuration, certificates, secrets, ids and tokens.
//!
//! Editors on Windows write a byte order mark, and `>` of Windows PowerShell writes UTF-16.

mod pem;
mod stream;

use encoding_rs::{Encoding, UTF_8};
use zeroize::Zeroizing;

pub use self::{
    pem::{PemError, pem},
    stream::DecodedStream,
};

/// Why bytes are no text. It quotes nothing, because they may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8")]
pub struct NotText;

/// The text of a file, without its byte order mark. Lines keep their ends, so that places in it stay true.
///
/// # Errors
///
/// If the bytes are malformed, or contain a NUL, as UTF-16 without a mark does.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let content = bytes.get(mark..).unwrap_or_default();
    encoding
        .decode_without_bom_handling_and_without_replacement(content)
        .filter(|text| !text.contains('\0'))
        .map(String::from)
        .ok_or(NotText)
}

/// The one value of a file, such as a secret or a PIN, without the white space around it.
///
/// # Errors
///
/// As [`decode`].
pub fn value(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let text = Zeroizing::new(decode(bytes)?);
    Ok(Zeroizing::new(text.trim().to_owned()))
}

/// A token as people copy it: from a header, with `Bearer`, or from JSON, in quotation marks.
///
/// # Errors
///
/// As [`decode`].
pub fn token(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let text = value(bytes)?;
    let mut rest = unquoted(&text);
    for prefix in ["Authorization:", "Bearer ", "DPoP "] {
        if let Some((start, after)) = rest.split_at_checked(prefix.len())
            && start.eq_ignore_ascii_case(prefix)
        {
            rest = unquoted(after);
        }
    }
    Ok(Zeroizing::new(rest.to_owned()))
}

/// No token contains a quotation mark (RFC 6750, section 2.1).
fn unquoted(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '"' | '\''))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        let marked = "\u{feff}pässword\r\n";
        for bytes in [
            marked.as_bytes().to_vec(),
            utf16(marked, u16::to_le_bytes),
            utf16(marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok("pässword\r\n"));
            assert_eq!(value(&bytes).unwrap().as_str(), "pässword");
        }
    }

    #[test]
    fn no_other_encoding_is_guessed() {
        assert_eq!(decode(b"p\xe4ssword"), Err(NotText));
        assert_eq!(decode(&utf16("1234", u16::to_le_bytes)), Err(NotText));
    }

    #[test]
    fn a_token_is_read_as_people_copy_it() {
        for copied in [
            "a.b.c\r\n",
            "\u{feff}\"a.b.c\"\n",
            "bearer  a.b.c",
            "'Authorization: Bearer a.b.c'",
            "Bearer \"a.b.c\"",
        ] {
            assert_eq!(token(copied.as_bytes()).unwrap().as_str(), "a.b.c");
        }
    }
}
