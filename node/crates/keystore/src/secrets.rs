//! The region's secrets, and the form in which its database stores them.
//!
//! All secrets are sealed together, so that a writer of the database cannot remove one of them. Each
//! data key is random and encrypts once, so the nonce can be zero. The key store wraps it. The region's
//! name and the number of the generation are authenticated.

use std::{collections::BTreeMap, fmt};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use exequatur_core::region::RegionId;
use exequatur_platform::entropy::{Entropy, EntropyError, draw};
use exequatur_verify::jose::{base64url, from_base64url, sha256};
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

use crate::KeyStoreError;

/// The size in bytes of the buffer for all secrets. They take about 4 KiB with every version.
const BUFFER_BYTES: usize = 16 * 1_024;

/// A key that never leaves its key store, and encrypts other keys. Both methods may block.
pub trait SecretWrapper: Send + Sync {
    /// Encrypts a secret. Creates the wrapping key if there is none.
    ///
    /// # Errors
    /// The key store fails, or the wrapping key could leave it.
    fn wrap_secret(&self, secret: &Secret32) -> Result<Vec<u8>, KeyStoreError>;

    /// Decrypts a result of [`Self::wrap_secret`]. Returns `None` if it was changed, or if this key
    /// store lacks its wrapping key. This method never creates a key.
    ///
    /// # Errors
    /// The key store fails, or the wrapping key could leave it.
    fn unwrap_secret(&self, wrapped: &[u8]) -> Result<Option<Secret32>, KeyStoreError>;
}

/// A secret of 256 bits. It is wiped when dropped and never printed.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Secret32([u8; 32]);

impl Secret32 {
    /// Creates a secret from bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Creates a secret from a slice. Returns `None` unless it has 32 bytes.
    pub(crate) fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    pub(crate) fn from_base64url(text: &str) -> Option<Self> {
        Self::from_slice(&Zeroizing::new(from_base64url(text)?))
    }

    /// Generates a secret.
    ///
    /// # Errors
    /// The source of randomness fails.
    pub fn generate(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        draw(entropy).map(Self)
    }

    pub(crate) fn aes_key(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.0).ok().map(LessSafeKey::new)
    }

    /// Returns the bytes. Do not copy them.
    #[must_use]
    pub const fn expose(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for Secret32 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret32(redacted)")
    }
}

/// The secrets of a region by name.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    values: BTreeMap<String, Secret32>,
    /// The wrapped data key with which they were opened.
    wrapped: Option<Vec<u8>>,
}

/// The sealed form, as JSON. All values are base64url.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    /// A hash of each secret, by which a backup is recognised after the key store is lost.
    fingerprints: BTreeMap<String, String>,
    /// The wrapped data key.
    key: String,
    /// The secrets, encrypted with AES-256-GCM.
    secrets: String,
}

/// The result of [`Secrets::compare`].
#[derive(Debug, Default)]
pub struct Differences {
    /// The name of a secret that has two values.
    pub conflict: Option<String>,
    /// The names of the secrets that only the sealed ones have.
    pub missing: Vec<String>,
}

impl Secrets {
    /// Returns the secret with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Secret32> {
        self.values.get(name)
    }

    /// Returns all secrets, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Secret32)> {
        self.values.iter().map(|(name, secret)| (name.as_str(), secret))
    }

    /// Adds a secret. An existing one with this name stays unchanged.
    pub fn add(&mut self, name: &str, secret: Secret32) {
        self.values.entry(name.to_owned()).or_insert(secret);
    }

    /// Encrypts the secrets, and checks that the result can be opened.
    ///
    /// # Errors
    /// The key store fails.
    pub fn seal(
        &self,
        wrapper: &dyn SecretWrapper,
        region: &RegionId,
        generation: u64,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>, KeyStoreError> {
        let failed = || KeyStoreError::Unavailable {
            detail: "it cannot open secrets that it has just sealed".to_owned(),
        };
        let key = Secret32::generate(entropy)?;
        let wrapped = wrapper.wrap_secret(&key)?;
        let body = self.encrypt(&key, &context(region, generation)).ok_or_else(failed)?;
        let envelope = Envelope {
            fingerprints: self.fingerprints(),
            key: base64url(&wrapped),
            secrets: base64url(&body),
        };
        let sealed = serde_json::to_vec(&envelope).map_err(|_| failed())?;
        Self::open(wrapper, region, generation, &sealed)?.ok_or_else(failed)?;
        Ok(sealed)
    }

    /// Decrypts a result of [`Self::seal`]. Returns `None` if it was changed, or was sealed by
    /// another key store, for another region or as another generation.
    ///
    /// # Errors
    /// The key store fails.
    pub fn open(
        wrapper: &dyn SecretWrapper,
        region: &RegionId,
        generation: u64,
        sealed: &[u8],
    ) -> Result<Option<Self>, KeyStoreError> {
        let parts = serde_json::from_slice(sealed).ok().and_then(|envelope: Envelope| {
            Some((
                envelope.fingerprints,
                from_base64url(&envelope.key)?,
                from_base64url(&envelope.secrets)?,
            ))
        });
        let Some((fingerprints, wrapped, body)) = parts else { return Ok(None) };
        let Some(key) = wrapper.unwrap_secret(&wrapped)? else { return Ok(None) };
        let opened = Self::decrypt(&key, &context(region, generation), &body);
        // The fingerprints are outside the ciphertext, so only this comparison detects a change.
        let opened = opened.filter(|opened| opened.fingerprints() == fingerprints);
        Ok(opened.map(|opened| Self { wrapped: Some(wrapped), ..opened }))
    }

    /// Compares these secrets with sealed ones, without a key store. That guards against mistakes only,
    /// because nothing authenticates `sealed`. A damaged value has no differences.
    #[must_use]
    pub fn compare(&self, sealed: &[u8]) -> Differences {
        let own = self.fingerprints();
        let mut differences = Differences::default();
        let theirs = serde_json::from_slice(sealed).map(|envelope: Envelope| envelope.fingerprints);
        for (name, fingerprint) in theirs.unwrap_or_default() {
            match own.get(&name) {
                // The name is not authenticated, so control characters in it are escaped.
                None => differences.missing.push(name.escape_debug().to_string()),
                Some(own) if *own != fingerprint => differences.conflict = Some(name),
                Some(_) => {}
            }
        }
        differences
    }

    fn fingerprints(&self) -> BTreeMap<String, String> {
        let fingerprint = |secret: &Secret32| {
            base64url(&sha256(&Zeroizing::new(
                [b"exequatur fingerprint".as_slice(), secret.expose()].concat(),
            )))
        };
        self.iter().map(|(name, secret)| (name.to_owned(), fingerprint(secret))).collect()
    }

    /// Checks that the key store could open these secrets again.
    ///
    /// # Errors
    /// The wrapping key is gone or could leave the key store, or the key store fails.
    pub fn check(&self, wrapper: &dyn SecretWrapper) -> Result<(), KeyStoreError> {
        let Some(wrapped) = &self.wrapped else { return Ok(()) };
        wrapper.unwrap_secret(wrapped)?.map(drop).ok_or(KeyStoreError::WrappingKeyLost)
    }

    /// Encrypts the secrets with a key that encrypts nothing else.
    pub(crate) fn encrypt(&self, key: &Secret32, context: &str) -> Option<Vec<u8>> {
        let texts =
            self.iter().map(|(name, secret)| (name, Zeroizing::new(base64url(secret.expose()))));
        let texts: Vec<_> = texts.collect();
        let plain: BTreeMap<_, _> =
            texts.iter().map(|(name, text)| (name, text.as_str())).collect();
        // A growing buffer would leave copies in memory.
        let mut body = Zeroizing::new(Vec::with_capacity(BUFFER_BYTES));
        serde_json::to_writer(&mut *body, &plain).ok()?;
        key.aes_key()?.seal_in_place_append_tag(nonce(), Aad::from(context), &mut *body).ok()?;
        Some(body.to_vec())
    }

    fn decrypt(key: &Secret32, context: &str, body: &[u8]) -> Option<Self> {
        let mut body = Zeroizing::new(body.to_vec());
        let plain = key.aes_key()?.open_in_place(nonce(), Aad::from(context), &mut body).ok()?;
        let texts: BTreeMap<String, &str> = serde_json::from_slice(plain).ok()?;
        let secret = |(name, text)| Some((name, Secret32::from_base64url(text)?));
        Some(Self { values: texts.into_iter().map(secret).collect::<Option<_>>()?, wrapped: None })
    }
}

fn context(region: &RegionId, generation: u64) -> String {
    format!("exequatur secrets 1 {region} {generation}")
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_printed() {
        let secret = Secret32::from_bytes([0xa5; 32]);
        assert_eq!(format!("{secret:?}"), "Secret32(redacted)");
    }
}
