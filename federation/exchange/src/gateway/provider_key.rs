//! Ties an exchanged token to the provider's key that has signed its global token.
//!
//! A provider withdraws a key when it is stolen. The gateway's cache must then stop answering for the global
//! tokens under that key, as an exchange does. A routine rotation must not end the tokens of all other users.

use exequatur_verify::jose::{JwkSet, PublicKey, sha256};

use crate::authorization::{Authorization, Origin};

/// A short digest of a provider and of one of its keys. An attacker cannot choose the keys that a
/// provider publishes, so a collision among its few keys is a matter of chance, and four bytes are enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProviderKey([u8; 4]);

impl ProviderKey {
    /// Returns the key that has signed the global token for which a token was issued. Returns `None` if the
    /// provider was asked about that token instead.
    #[must_use]
    pub fn of_exchange(issued: &Authorization) -> Option<Self> {
        let Origin::Exchange(exchanged) = &issued.origin else { return None };
        let token = &exchanged.subject_token;
        Some(Self::new(token.issuer(), token.signing_key()?))
    }

    /// Returns the keys that an issuer publishes.
    #[must_use]
    pub fn published(issuer: &str, keys: &JwkSet) -> Vec<Self> {
        keys.keys().iter().map(|jwk| Self::new(issuer, &jwk.key)).collect()
    }

    fn new(issuer: &str, key: &PublicKey) -> Self {
        // A thumbprint has a fixed length.
        let digest = sha256([key.thumbprint().as_str(), issuer].concat().as_bytes());
        Self(digest.first_chunk().copied().unwrap_or_default())
    }
}
