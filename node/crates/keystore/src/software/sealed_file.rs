//! The file of the software key store: its keys, encrypted with a passphrase.
//!
//! ```text
//! "EXQKEYS" version(1) salt(32) AES-256-GCM(JSON) tag(16)
//! ```
//!
//! The passphrase has 256 random bits, so a single HKDF-SHA-256 (RFC 5869) derives the key. A slow
//! key derivation would add no protection. Every write uses a new random salt, so each key encrypts
//! only once and the nonce can be zero. The header and the region's name are authenticated, so that
//! a file with an older header or of another region is refused.

use std::path::{Path, PathBuf};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Salt},
};
use exequatur_core::{region::RegionId, time::UnixTime, user_text};
use exequatur_platform::{
    entropy::{Entropy, draw},
    private_file::{self, PrivateFileError, Replacement},
};
use exequatur_verify::jose::{Algorithm, base64url};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use super::super::{KeyStoreError, Purpose, Secret32};

/// The minimum length of a passphrase in bytes. 256 random bits need 32 bytes, or more as text.
const PASSPHRASE_BYTES_MIN: usize = 32;
/// The maximum size of a passphrase file in bytes. It is much larger than any encoding of 256 bits.
const PASSPHRASE_BYTES_MAX: usize = 1_024;
/// The maximum size of a key file in bytes. An RSA key takes 1.7 KiB, so about 150 of the largest
/// keys fit.
const FILE_BYTES_MAX: usize = 256 * 1_024;

const MAGIC: &[u8; 7] = b"EXQKEYS";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + 1 + SALT_BYTES;
const KEY_INFO: &[u8] = b"exequatur software key store";

type Passphrase = Zeroizing<Vec<u8>>;

/// The paths of the key file and its passphrase file, and the region that owns them.
#[derive(Clone, Debug)]
pub(super) struct SealedFile {
    pub(super) path: PathBuf,
    pub(super) passphrase_path: PathBuf,
    pub(super) region: RegionId,
}

/// The decrypted content of the file.
#[derive(Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(deny_unknown_fields)]
pub(super) struct Content {
    pub(super) keys: Vec<StoredKey>,
    /// The AES-256 key that protects the region's secrets, as base64url.
    pub(super) wrapping_key: String,
}

/// A private key in PKCS#8 format (RFC 5958), as base64url.
#[derive(Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredKey {
    #[zeroize(skip)]
    pub(super) purpose: Purpose,
    #[zeroize(skip)]
    pub(super) algorithm: Algorithm,
    /// The creation time. Old files do not contain it, and their keys count as the oldest.
    #[serde(default)]
    #[zeroize(skip)]
    pub(super) made_at: UnixTime,
    pub(super) pkcs8: String,
}

impl SealedFile {
    /// Creates an empty key file and, if there is none, the passphrase file.
    pub(super) fn initialise(&self, entropy: &dyn Entropy) -> Result<(), KeyStoreError> {
        if self.path.exists() {
            return Err(PrivateFileError::AlreadyExists { path: self.path.clone() }.into());
        }
        if !self.passphrase_path.exists() {
            let bits = Zeroizing::new(draw::<32>(entropy)?);
            let text = Zeroizing::new(base64url(&*bits) + "\n");
            Replacement::begin(&self.passphrase_path)?.commit(text.as_bytes())?;
        }
        let [passphrase, _] = self.passphrases()?;
        self.check_length(&passphrase)?;
        let wrapping_key = base64url(Secret32::generate(entropy)?.expose());
        self.save(
            Replacement::begin(&self.path)?,
            &Content { keys: Vec::new(), wrapping_key },
            &passphrase,
            entropy,
        )
    }

    /// Reads and decrypts the file.
    pub(super) fn load(&self) -> Result<Content, KeyStoreError> {
        self.load_salted().map(|(content, _)| content)
    }

    /// Returns the content with the salt of the file, which is new after each change.
    pub(super) fn load_salted(&self) -> Result<(Content, Vec<u8>), KeyStoreError> {
        self.open().map(|(content, salt, _)| (content, salt))
    }

    /// Returns the content, the salt, and the reading of the passphrase that has opened the file.
    fn open(&self) -> Result<(Content, Vec<u8>, Passphrase), KeyStoreError> {
        let passphrases = self.passphrases()?;
        let sealed =
            private_file::read(&self.path, HEADER_BYTES, FILE_BYTES_MAX).map_err(unread)?;
        let malformed = || KeyStoreError::Sealed { path: self.path.clone() };
        let (header, body) = sealed.split_at_checked(HEADER_BYTES).ok_or_else(malformed)?;
        let salt = header_salt(header).ok_or_else(malformed)?;
        for passphrase in passphrases {
            let key = key(&passphrase, salt).ok_or_else(malformed)?;
            // A failed attempt overwrites its input.
            let mut body = Zeroizing::new(body.to_vec());
            let header = Aad::from(self.authenticated(header));
            if let Ok(json) = key.open_in_place(nonce(), header, &mut body) {
                let content = serde_json::from_slice(json).map_err(|_| malformed())?;
                return Ok((content, salt.to_vec(), passphrase));
            }
        }
        Err(malformed())
    }

    /// Reads the file, changes its content with `change`, and replaces it atomically.
    pub(super) fn update<T>(
        &self,
        entropy: &dyn Entropy,
        change: impl FnOnce(&mut Content) -> Result<T, KeyStoreError>,
    ) -> Result<T, KeyStoreError> {
        // The replacement begins before the read, so that a concurrent change is not overwritten.
        let replacement = Replacement::begin(&self.path)?;
        let (mut content, _, passphrase) = self.open()?;
        let result = change(&mut content)?;
        self.save(replacement, &content, &passphrase, entropy)?;
        Ok(result)
    }

    fn save(
        &self,
        replacement: Replacement,
        content: &Content,
        passphrase: &[u8],
        entropy: &dyn Entropy,
    ) -> Result<(), KeyStoreError> {
        let unsealable = || KeyStoreError::Sealed { path: self.path.clone() };
        let salt = draw::<SALT_BYTES>(entropy)?;
        let header = [MAGIC.as_slice(), &[VERSION], &salt].concat();
        let key = key(passphrase, &salt).ok_or_else(unsealable)?;
        // The buffer has its final size from the start, because a growing buffer would leave copies
        // in memory.
        let mut body = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX));
        serde_json::to_writer(&mut *body, content).map_err(|_| unsealable())?;
        key.seal_in_place_append_tag(nonce(), Aad::from(self.authenticated(&header)), &mut *body)
            .map_err(|_| unsealable())?;
        let bytes = [header.as_slice(), &body].concat();
        // `load` refuses a larger file, so writing it would make all keys unreadable.
        if bytes.len() > FILE_BYTES_MAX {
            return Err(KeyStoreError::File(PrivateFileError::WrongLength {
                path: self.path.clone(),
                got: bytes.len(),
                min: HEADER_BYTES,
                max: FILE_BYTES_MAX,
            }));
        }
        Ok(replacement.commit(&bytes)?)
    }

    /// Returns the two readings of the passphrase's file: its text, and its bytes. The bytes open a file of
    /// 0.4.0 whose passphrase has a byte order mark. A passphrase that is no text has only them.
    fn passphrases(&self) -> Result<[Passphrase; 2], KeyStoreError> {
        let path: &Path = &self.passphrase_path;
        let read = private_file::read(path, PASSPHRASE_BYTES_MIN, PASSPHRASE_BYTES_MAX);
        if let Err(PrivateFileError::Missing { .. }) = read
            && self.path.exists()
        {
            return Err(KeyStoreError::PassphraseLost {
                passphrase: path.to_owned(),
                sealed: self.path.clone(),
            });
        }
        let file = read.map_err(unread)?;
        // Editors and `echo` end a file with a newline that does not belong to the passphrase.
        let bytes = Zeroizing::new(file.trim_ascii_end().to_vec());
        self.check_length(&bytes)?;
        let text = user_text::value(&file).map(|text| Zeroizing::new(text.as_bytes().to_vec()));
        Ok([text.unwrap_or_else(|_| bytes.clone()), bytes])
    }

    fn check_length(&self, passphrase: &[u8]) -> Result<(), PrivateFileError> {
        if passphrase.len() >= PASSPHRASE_BYTES_MIN {
            return Ok(());
        }
        Err(PrivateFileError::WrongLength {
            path: self.passphrase_path.clone(),
            got: passphrase.len(),
            min: PASSPHRASE_BYTES_MIN,
            max: PASSPHRASE_BYTES_MAX,
        })
    }

    fn authenticated(&self, header: &[u8]) -> Vec<u8> {
        [header, self.region.as_str().as_bytes()].concat()
    }
}

/// Returns the error for a file that `init` creates.
fn unread(error: PrivateFileError) -> KeyStoreError {
    if let PrivateFileError::Missing { path } = error {
        KeyStoreError::Missing { path }
    } else {
        error.into()
    }
}

fn header_salt(header: &[u8]) -> Option<&[u8]> {
    header.strip_prefix(MAGIC)?.strip_prefix(&[VERSION])
}

fn key(passphrase: &[u8], salt: &[u8]) -> Option<LessSafeKey> {
    let prk = Salt::new(HKDF_SHA256, salt).extract(passphrase);
    let okm = prk.expand(&[KEY_INFO], &AES_256_GCM).ok()?;
    Some(LessSafeKey::new(UnboundKey::from(okm)))
}

/// Each key encrypts only one content, so all keys can use the same nonce.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    #[test]
    fn a_file_that_was_sealed_with_the_bytes_of_a_passphrase_stays_so() {
        let text = "a".repeat(32);
        let marked = format!("\u{feff}{text} \r\n");
        let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.into_bytes(), wide, format!(" {text}").into_bytes(), vec![0x80; 32]] {
            let directory = tempfile::tempdir().unwrap();
            let file = SealedFile {
                path: directory.path().join("keys"),
                passphrase_path: directory.path().join("passphrase"),
                region: RegionId::new("eu").unwrap(),
            };
            private_file::write_new(&file.passphrase_path, &bytes).unwrap();
            let content = Content { keys: Vec::new(), wrapping_key: String::new() };
            let entropy = SystemEntropy::default();
            let earlier = bytes.trim_ascii_end();
            file.save(Replacement::begin(&file.path).unwrap(), &content, earlier, &entropy)
                .unwrap();
            file.update(&entropy, |_| Ok(())).unwrap();
            assert_eq!(file.open().unwrap().2.as_slice(), earlier);
        }
    }
}
