//! Encrypts the column `live`. Its trailers have lasting digests of persons and sessions, by which a
//! reader of the database or of a backup could sort tokens by their user.
//!
//! ```text
//! 2 u8 | nonce, 12 bytes | AES-256-GCM-SIV(the column in one of the plain formats) | tag, 16 bytes
//! ```
//!
//! The nonce is the status list entry of the first token, so this module needs no randomness. A node
//! that saves lost records again may use a nonce for other content, which GCM-SIV tolerates (RFC 8452).

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::IssuedToken;

/// The format byte, after those of [plain columns](crate::format).
const SEALED: u8 = 2;

/// The key with which the nodes of a region encrypt their live tokens. It is never printed.
#[derive(Clone)]
pub struct LiveTokenKey(Arc<LessSafeKey>);

impl LiveTokenKey {
    /// Takes 32 secret bytes. Returns `None` for another length.
    pub(crate) fn new(bytes: &[u8]) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM_SIV, bytes).ok()?;
        Some(Self(Arc::new(LessSafeKey::new(key))))
    }

    /// Encrypts a plain column whose first token is `first`. Returns `None` if the cryptographic
    /// library fails.
    #[must_use]
    pub fn seal(&self, first: &IssuedToken, mut column: Vec<u8>) -> Option<Vec<u8>> {
        let entry = [first.list_id.to_be_bytes().as_slice(), &first.index.to_be_bytes()].concat();
        let nonce = Nonce::try_assume_unique_for_key(&entry).ok()?;
        self.0.seal_in_place_append_tag(nonce, Aad::empty(), &mut column).ok()?;
        Some([&[SEALED], entry.as_slice(), &column].concat())
    }
}

impl std::fmt::Debug for LiveTokenKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LiveTokenKey(redacted)")
    }
}

/// Decrypts a column. Returns `None` if `key` does not open it.
pub(super) fn open(key: Option<&LiveTokenKey>, column: &[u8]) -> Option<Vec<u8>> {
    let rest = column.strip_prefix(&[SEALED])?;
    let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>()?;
    let mut plain = sealed.to_vec();
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let length = key?.0.open_in_place(nonce, Aad::empty(), &mut plain).ok()?.len();
    plain.truncate(length);
    Some(plain)
}
