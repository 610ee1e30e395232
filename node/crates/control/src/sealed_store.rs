//! Data in the region's database that only its nodes can read or forge. An object is encrypted, and is
//! found by the SHA-256 of its plaintext.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::identity::sign_for_ledger;
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::{
    key_plan::{IDENTITY_ALGORITHM, RegionKeysError},
    secrets::revision_key,
};
use exequatur_keystore::{KeyStore, KeyStoreExt as _, Purpose, Secrets, Signer};
use exequatur_ledger::{IdentityKey, Signature};
use exequatur_platform::{
    clock::within,
    entropy::{Entropy, draw},
    error_chain::with_causes,
};
use exequatur_policy::revision::Fingerprint;
use exequatur_store::{Store, StoreError};
use zeroize::Zeroizing;

/// The time limit for a request to the database or the key store.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(10);

/// The reason why data cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum SealedError {
    #[error("the database lacks it, or has an altered copy")]
    Missing,
    #[error("the region's identity key has not signed it")]
    Unsigned,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Local(String),
}

/// The keys that encrypt, sign and verify.
#[derive(Clone)]
pub struct SealingKeys {
    seal: Versions<ReaderKey>,
    identity: Option<Arc<dyn Signer>>,
}

/// The region's database with these keys.
#[derive(Clone)]
pub struct SealedStore {
    pub(super) store: Arc<dyn Store>,
    entropy: Arc<dyn Entropy>,
    keys: SealingKeys,
}

impl SealingKeys {
    /// Takes the keys from the region's key store and secrets.
    ///
    /// # Errors
    /// The key store does not answer, or a secret is missing.
    pub fn read(keys: &dyn KeyStore, secrets: &Secrets) -> Result<Self, RegionKeysError> {
        let identity = keys.find(Purpose::Identity, IDENTITY_ALGORITHM)?;
        Ok(Self { seal: revision_key(secrets)?, identity })
    }

    /// Takes the keys that decrypt from the secrets, for a region whose key store may be lost.
    pub(crate) fn for_reading(secrets: &Secrets) -> Result<Self, RegionKeysError> {
        Ok(Self { seal: revision_key(secrets)?, identity: None })
    }
}

/// Limits the time of a database request.
pub(super) async fn with_deadline<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = || StoreError::Unavailable { code: "no answer in time".to_owned() };
    within(limit, request).await.unwrap_or_else(|_| Err(late()))
}

pub(super) fn local(error: impl std::error::Error + 'static) -> SealedError {
    SealedError::Local(with_causes(&error))
}

impl SealedStore {
    /// Creates the store. Nonces come from `entropy`.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, entropy: Arc<dyn Entropy>, keys: SealingKeys) -> Self {
        Self { store, entropy, keys }
    }

    /// Encrypts data, so that it opens only under this id.
    pub(super) fn seal(&self, id: Fingerprint, bytes: &[u8]) -> Result<Vec<u8>, SealedError> {
        let nonce = draw(self.entropy.as_ref()).map_err(local)?;
        self.keys.seal.seal_stored(&id.0, nonce, bytes).map_err(local)
    }

    pub(super) fn open(&self, id: Fingerprint, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.keys.seal.open_stored(&id.0, sealed).ok()
    }

    pub(super) async fn read(
        &self,
        digest: Fingerprint,
    ) -> Result<Zeroizing<Vec<u8>>, SealedError> {
        let sealed = with_deadline(ANSWER_MAX, self.store.object(digest.0)).await?;
        let opened = sealed.and_then(|sealed| self.open(digest, &sealed));
        // An altered object counts as missing, so that a machine with a copy writes it again.
        opened.filter(|bytes| Fingerprint::new(bytes) == digest).ok_or(SealedError::Missing)
    }

    pub(super) async fn write(&self, bytes: &[u8]) -> Result<Fingerprint, SealedError> {
        let digest = Fingerprint::new(bytes);
        with_deadline(ANSWER_MAX, self.store.keep_object(digest.0, self.seal(digest, bytes)?))
            .await?;
        Ok(digest)
    }

    /// Returns the region's identity key.
    pub(super) fn identity(&self) -> Option<IdentityKey> {
        IdentityKey::from_public(self.keys.identity.as_ref()?.public_key())
    }

    /// Signs with that key.
    pub(super) async fn sign(&self, message: &[u8]) -> Result<Signature, SealedError> {
        let signer = self.keys.identity.as_deref().ok_or(SealedError::Unsigned)?;
        let silent = |_| SealedError::Local("the key store does not answer".to_owned());
        within(ANSWER_MAX, sign_for_ledger(signer, message)).await.map_err(silent)?.map_err(local)
    }
}
