//! One trailer, sealed for one reader.
//!
//! ```text
//! version u8 | reader u16 | key u16 | check value, 4 bytes | AES-256-GCM(trailer, 184 bytes) | tag, 16 bytes
//! ```
//!
//! Each token has its own key, which is used once, so the nonce is zero. The key is derived by
//! HKDF-SHA-256 (RFC 5869) from the reader's key, with the [digest of the token's claims](ClaimsDigest) as
//! salt. The nine bytes before the ciphertext are authenticated. A block therefore opens only in a token
//! with exactly the claims that it was made for.
//!
//! The check value identifies the reader's key. The version alone does not: after a recovery, another key
//! can have the same one. Sound tokens under the former key would then look forged.

use std::fmt;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    constant_time::verify_slices_are_equal,
    hkdf::{HKDF_SHA256, Salt},
    hmac,
};
use exequatur_core::region::RegionNumber;
use exequatur_ledger::trailer::{TRAILER_BYTES, Trailer};
use zeroize::Zeroizing;

use super::{ClaimsDigest, UnsealError};

/// Length of a block in bytes: 279 characters of base64url.
pub const BLOCK_BYTES: usize = HEAD_BYTES + TRAILER_BYTES + TAG_BYTES;

pub(super) const VERSION: u8 = 2;
pub(super) const HEAD_BYTES: usize = 9;
pub(super) const TAG_BYTES: usize = 16;
/// The `info` of the key derivation. Actors and stored data have other ones.
const PURPOSE: &[u8] = b"trailer";

/// The version of a key among those of its purpose, counted from 1. The newest key seals, and all
/// keys open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyVersion(u16);

/// A key that seals trailers for one reader. It is wiped when dropped, and never printed.
#[derive(Clone)]
pub struct ReaderKey {
    pub(super) secret: Zeroizing<[u8; 32]>,
    /// A public value that tells this key from others.
    pub(super) check_value: [u8; 4],
}

/// The plaintext header of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHeader {
    /// The reader; `None` for the number 0, which no region has.
    pub(super) reader: Option<RegionNumber>,
    /// The version of the reader's key.
    pub(super) key: KeyVersion,
    /// The check value of that key.
    pub(super) check_value: [u8; 4],
}

impl KeyVersion {
    /// The first version.
    pub const FIRST: Self = Self(1);

    /// Creates a version from its number; `None` for 0.
    #[must_use]
    pub const fn new(number: u16) -> Option<Self> {
        if number == 0 { None } else { Some(Self(number)) }
    }

    /// Returns the number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for KeyVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ReaderKey {
    /// Creates the key from 32 secret bytes.
    #[must_use]
    pub fn new(bytes: &[u8; 32]) -> Self {
        let mac =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, bytes), b"exequatur key check value");
        let check_value = mac.as_ref().first_chunk().copied().unwrap_or_default();
        Self { secret: Zeroizing::new(*bytes), check_value }
    }

    /// Seals a trailer for one token. Two trailers under the same key and claims would reveal
    /// each other. Each token has a random `jti`, so its claims are never repeated.
    ///
    /// Returns `None` if the cryptographic library fails, which no external input can cause.
    pub(super) fn seal(
        &self,
        head: BlockHeader,
        claims: ClaimsDigest,
        trailer: &Trailer,
    ) -> Option<[u8; BLOCK_BYTES]> {
        let head = head.to_bytes();
        let mut body = Zeroizing::new(trailer.to_bytes());
        let key = self.derive(&claims.0, PURPOSE)?;
        let tag = key.seal_in_place_separate_tag(nonce(), Aad::from(head), &mut *body).ok()?;
        let mut block = [0; BLOCK_BYTES];
        *block.first_chunk_mut()? = head;
        *block.get_mut(HEAD_BYTES..)?.first_chunk_mut()? = *body;
        *block.last_chunk_mut::<TAG_BYTES>()? = tag.as_ref().try_into().ok()?;
        Some(block)
    }

    /// Opens the block of a token.
    pub(super) fn open(
        &self,
        claims: ClaimsDigest,
        block: &[u8; BLOCK_BYTES],
    ) -> Result<Trailer, UnsealError> {
        let (head, sealed) =
            block.split_first_chunk::<HEAD_BYTES>().ok_or(UnsealError::Malformed)?;
        let key = self.derive(&claims.0, PURPOSE).ok_or(UnsealError::Refused)?;
        let mut sealed = Zeroizing::new(sealed.to_vec());
        let body = key
            .open_in_place(nonce(), Aad::from(head), &mut sealed)
            .map_err(|_| UnsealError::Refused)?;
        let body = body.first_chunk().filter(|_| body.len() == TRAILER_BYTES);
        body.and_then(Trailer::from_bytes).ok_or(UnsealError::Content)
    }

    /// Derives a single-use key by HKDF-SHA-256.
    pub(super) fn derive(&self, salt: &[u8], info: &[u8]) -> Option<LessSafeKey> {
        let prk = Salt::new(HKDF_SHA256, salt).extract(&*self.secret);
        let info = [info];
        let key = prk.expand(&info, &AES_256_GCM).ok()?;
        Some(LessSafeKey::new(UnboundKey::from(key)))
    }
}

impl PartialEq for ReaderKey {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(self.secret.as_slice(), other.secret.as_slice()).is_ok()
    }
}

impl Eq for ReaderKey {}

impl fmt::Debug for ReaderKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReaderKey(redacted)")
    }
}

impl BlockHeader {
    pub(super) fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let [r0, r1] = self.reader.map_or(0, RegionNumber::number).to_be_bytes();
        let [k0, k1] = self.key.0.to_be_bytes();
        let [c0, c1, c2, c3] = self.check_value;
        [VERSION, r0, r1, k0, k1, c0, c1, c2, c3]
    }

    /// Checks the format version. Blocks of another release may have another length.
    pub(super) const fn check_version(got: u8) -> Result<(), UnsealError> {
        if got == VERSION { Ok(()) } else { Err(UnsealError::Version { got }) }
    }

    /// Reads the header of a block.
    pub(super) fn from_block(block: &[u8; BLOCK_BYTES]) -> Result<Self, UnsealError> {
        Self::from_bytes(*block.first_chunk().ok_or(UnsealError::Malformed)?)
    }

    /// Reads a header, and checks its version.
    pub(super) fn from_bytes(bytes: [u8; HEAD_BYTES]) -> Result<Self, UnsealError> {
        let [version, r0, r1, k0, k1, check_value @ ..] = bytes;
        Self::check_version(version)?;
        let key = KeyVersion::new(u16::from_be_bytes([k0, k1])).ok_or(UnsealError::Malformed)?;
        Ok(Self { reader: RegionNumber::new(u16::from_be_bytes([r0, r1])), key, check_value })
    }
}

/// Returns the zero nonce. Each key is used only once, so the nonce need not be unique.
pub(super) fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}
