//! JOSE: a strict reader for signed tokens and public keys, and the input for signers.
//!
//! The reader is stricter than RFC 7515, because tokens are compared, hashed and revoked by their
//! text. It refuses text that is not the canonical base64url of its bytes, duplicate JSON members
//! and all critical headers. The header's `alg` selects among the algorithms that the caller
//! accepts and that fit the key. The headers `jku`, `x5u` and `x5c` are never followed, and `jwk`
//! is used only in proofs of possession. This module neither fetches keys nor reads a clock.

mod algorithm;
mod certificate;
mod curve;
mod json;
mod jwk;
mod jwk_set;
#[cfg(test)]
mod jwk_test;
mod jws;
mod numeric_date;
mod proof;
mod same_uri;
#[cfg(test)]
mod vectors_test;

pub use algorithm::{Algorithm, VerifiableAlgorithm};
pub use json::{JSON_DEPTH_MAX, JSON_VALUES_MAX, JsonError, parse_object};
pub use jwk::{JwkError, KeyId, PublicKey};
pub use jwk_set::{IgnoredKey, JWK_SET_KEYS_MAX, Jwk, JwkSet, JwkSetError, VerificationError};
pub use jws::{JwsError, SignedToken, SigningInput, TOKEN_BYTES_MAX, UnverifiedJws};
pub use numeric_date::{BACKDATING, numeric_date};
pub use proof::{Proof, ProofError, ProofRequest};

use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};

/// Encodes bytes as base64url without padding (RFC 7515 section 2).
#[must_use]
pub fn base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Encodes bytes as standard base64 with padding (RFC 4648 section 4), which JOSE uses only for
/// certificates.
#[must_use]
pub fn base64_padded(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes what [`base64_padded`] has encoded, and nothing else.
#[must_use]
pub fn from_base64_padded(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Decodes base64url without padding. Returns `None` for text that is not canonical: padding, other
/// alphabets, white space or non-zero trailing bits.
#[must_use]
pub fn from_base64url(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// Returns the SHA-256 digest of the bytes.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes);
    let mut out = [0; 32];
    out.copy_from_slice(digest.as_ref());
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_canonical_text_is_refused() {
        assert_eq!(from_base64url("AQ"), Some(vec![1]));
        for text in ["AQ==", "AR", "A", "A Q", "AQ\n", "+/8", "Ａ"] {
            assert_eq!(from_base64url(text), None, "{text:?}");
        }
    }
}
