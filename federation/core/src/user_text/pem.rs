//! Files of certificates and keys (RFC 7468).
//!
//! A parser of PEM takes every line that it does not recognise for a comment. So a byte order mark, an
//! indent or a missing line end before `-----BEGIN` would remove a certificate without a word.

use encoding_rs::UTF_8;
use zeroize::Zeroizing;

const DASHES: &str = "-----";
/// The endings of the labels that may stand beside `CERTIFICATE`. None of them gives trust.
const OTHER_LABELS: [&str; 5] =
    ["PRIVATE KEY", "PUBLIC KEY", "PARAMETERS", "X509 CRL", "CERTIFICATE REQUEST"];

/// Why a file is not read as PEM. It quotes nothing, because the file may have a private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The file is binary, or was joined from files in different encodings.
    #[error(
        "it is not text in one encoding: save all of it as UTF-8, or convert a binary certificate with \
         `openssl x509 -inform der -in FILE`"
    )]
    Encoding,
    /// The block with this number, from 1, lacks its first or its last line.
    #[error(
        "PEM block {0} is damaged: its `-----BEGIN …-----` and `-----END …-----` must each be a line. \
         Copy it again"
    )]
    Damaged(usize),
    /// The block with this number, from 1, is of a kind that the parser would skip.
    #[error(
        "PEM block {0} is neither a plain `CERTIFICATE` nor a key: remove it, or convert it with \
         `openssl x509 -in FILE` or `openssl pkcs7 -print_certs -in FILE`"
    )]
    Label(usize),
}

/// The blocks of a PEM file, in a form of which a parser skips none. Lines that begin with `#` are comments.
///
/// # Errors
///
/// If a block cannot be brought into that form.
pub fn pem(bytes: &[u8]) -> Result<Zeroizing<String>, PemError> {
    // The text between the blocks may be in any encoding, and the blocks are ASCII.
    let (text, encoding, _) = UTF_8.decode(bytes);
    let text = Zeroizing::new(text.into_owned());
    // UTF-8 that was appended to UTF-16 decodes without an error, to other characters.
    let is_mixed = encoding != UTF_8 && bytes.windows(DASHES.len()).any(|five| five == b"-----");
    if is_mixed || text.contains('\0') {
        return Err(PemError::Encoding);
    }
    // `cat` joins a file without a last line end to the next one.
    let text = Zeroizing::new(text.replace("----------BEGIN ", "-----\n-----BEGIN "));
    let lines = text.split(['\r', '\n', '\u{feff}']).map(str::trim);
    let mut blocks = Zeroizing::new(String::with_capacity(text.len() + 1));
    let mut number = 1;
    let mut open = None;
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let label = |marker: &str| line.strip_prefix(marker)?.strip_suffix(DASHES);
        if let Some(label) = label("-----BEGIN ").filter(|label| !label.contains(DASHES)) {
            if open.replace(label).is_some() {
                return Err(PemError::Damaged(number));
            }
            if label != "CERTIFICATE" && !OTHER_LABELS.iter().any(|end| label.ends_with(end)) {
                return Err(PemError::Label(number));
            }
        } else if open.is_some() && label("-----END ") == open {
            open = None;
            number += 1;
        } else if line.contains("-BEGIN ") || line.contains("-END ") {
            return Err(PemError::Damaged(number));
        } else if open.is_none() {
            continue;
        }
        blocks.push_str(line);
        blocks.push('\n');
    }
    if open.is_some() { Err(PemError::Damaged(number)) } else { Ok(blocks) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";

    #[test]
    fn a_certificate_that_was_disabled_does_not_return() {
        let commented: String = BLOCK.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(pem(format!("{commented}{BLOCK}").as_bytes()).unwrap().as_str(), BLOCK);
        for prefix in ["#", "old "] {
            let text = format!("{BLOCK}{prefix}{BLOCK}");
            assert_eq!(pem(text.as_bytes()), Err(PemError::Damaged(2)));
        }
    }

    #[test]
    fn a_block_on_one_line_is_refused() {
        for end in [" ", "\\n"] {
            assert_eq!(pem(BLOCK.replace('\n', end).as_bytes()), Err(PemError::Damaged(1)));
        }
    }
}
