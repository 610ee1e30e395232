//! In-memory keys that sign access tokens when the key store is too slow for the load.
//!
//! These keys exist for hours at most, and are lost when the process ends. The region's identity
//! key, which never leaves the HSM, signs the command that adds them to the ledger. All other keys
//! stay in the key store.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering},
};

use exequatur_core::time::UnixTime;
use exequatur_platform::sync::lock;
use exequatur_verify::jose::{Algorithm, KeyId};

use super::{
    Custody, HeldKey, KeyStore, KeyStoreError, KeyStoreHealth, Purpose, RemoteStore, Revision,
    SecretWrapper, Signer, software,
};

/// A key store with additional keys in memory.
pub struct DelegatingKeyStore {
    inner: Arc<dyn KeyStore>,
    /// The keys in memory, oldest first.
    keys: Mutex<Vec<HeldKey>>,
    rejected: Arc<AtomicU64>,
}

impl DelegatingKeyStore {
    /// Creates a key store without keys in memory.
    #[must_use]
    pub fn new(inner: Arc<dyn KeyStore>) -> Self {
        Self { inner, keys: Mutex::default(), rejected: Arc::default() }
    }
}

impl KeyStore for DelegatingKeyStore {
    fn held(&self, purpose: Purpose) -> Result<Vec<HeldKey>, KeyStoreError> {
        if purpose != Purpose::AccessTokenDelegated {
            return self.inner.held(purpose);
        }
        Ok(lock(&self.keys).clone())
    }

    fn revision(&self) -> Result<Option<Revision>, KeyStoreError> {
        let Some(Revision(mut names)) = self.inner.revision()? else { return Ok(None) };
        let ids = lock(&self.keys);
        names.extend(ids.iter().map(|key| key.signer.key_id().as_str().as_bytes().to_vec()));
        Ok(Some(Revision(names)))
    }

    fn create(
        &self,
        purpose: Purpose,
        algorithm: Algorithm,
        now: UnixTime,
    ) -> Result<Arc<dyn Signer>, KeyStoreError> {
        if purpose != Purpose::AccessTokenDelegated {
            return self.inner.create(purpose, algorithm, now);
        }
        let signer = software::in_memory(algorithm, &self.rejected)?;
        let mut keys = lock(&self.keys);
        let made_at = HeldKey::next_creation_time(&keys, now);
        keys.push(HeldKey { signer: Arc::clone(&signer), made_at });
        Ok(signer)
    }

    fn destroy(&self, key: &KeyId) -> Result<(), KeyStoreError> {
        let mut keys = lock(&self.keys);
        let before = keys.len();
        keys.retain(|held| held.signer.key_id() != key);
        if keys.len() < before { Ok(()) } else { self.inner.destroy(key) }
    }

    fn wrapper(&self) -> &dyn SecretWrapper {
        self.inner.wrapper()
    }

    fn check(&self) -> Result<(), KeyStoreError> {
        self.inner.check()
    }

    fn health(&self) -> KeyStoreHealth {
        let health = self.inner.health();
        let rejected = self.rejected.load(Ordering::Relaxed);
        let signatures_rejected = health.signatures_rejected.saturating_add(rejected);
        KeyStoreHealth { signatures_rejected, ..health }
    }

    fn custody(&self) -> Custody {
        self.inner.custody()
    }

    fn remote(&self) -> Option<&dyn RemoteStore> {
        self.inner.remote()
    }
}
