//! Secrets that an HSM cannot use but must protect: encrypted with a key that never leaves it, and
//! stored in a file in the directory of the configuration.
//!
//! Each secret is encrypted with AES-256-GCM under a random IV. The region and the secret's name
//! are authenticated, so that a value of another region or another secret is rejected. The key in
//! the slot ([`StoreKey`]) is created together with the first secret, or before the first key pair
//! if the library needs an object that is never destroyed.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use exequatur_core::region::RegionId;
use exequatur_platform::{
    entropy::{Entropy, draw},
    private_file::{self, PrivateFileError, Replacement},
};
use exequatur_verify::jose::{base64url, from_base64url};
use serde::{Deserialize, Serialize};

use super::{
    super::{KeyStoreError, Secret32},
    context::{Access, EnteredSession, LiveSession},
    device::DeviceError,
    keys,
    slot::OpenSlot,
    store_key::StoreKey,
};

/// The maximum size of the file in bytes. An encrypted secret has about 150 bytes, so the file can
/// contain about 400 secrets.
const FILE_BYTES_MAX: usize = 64 * 1_024;
const VERSION: u8 = 1;
/// The length of an IV in bytes. GCM uses an IV of this length without hashing it.
const IV_BYTES: usize = 12;

/// The encrypted secrets of a region.
pub(super) struct SealedSecrets {
    pub(super) slot: Arc<OpenSlot>,
    pub(super) region: RegionId,
    pub(super) path: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SecretsFile {
    version: u8,
    secrets: BTreeMap<String, SealedSecret>,
}

/// An encrypted secret. Both members are in base64url.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SealedSecret {
    iv: String,
    sealed: String,
}

impl SealedSecrets {
    /// Returns the secret with this name, or `None` if there is none.
    pub(super) fn open(&self, name: &str) -> Result<Option<Secret32>, KeyStoreError> {
        let file = self.load()?;
        let Some(sealed) = file.secrets.get(name) else { return Ok(None) };
        let live = self.session(Access::Read)?;
        let session = live.enter().map_err(|error| self.failed(error))?;
        let key = self.store_key(&session)?.ok_or_else(|| self.wrong_slot_error())?;
        self.unseal(&session, &key, name, sealed).map(Some)
    }

    pub(super) fn names(&self) -> Result<Vec<String>, KeyStoreError> {
        Ok(self.load()?.secrets.into_keys().collect())
    }

    /// Renames the file if the slot does not contain the key that decrypts it. Returns the new
    /// path.
    pub(super) fn move_aside_if_lost(&self) -> Result<Option<PathBuf>, KeyStoreError> {
        let replacement = Replacement::begin(&self.path)?;
        let live = self.session(Access::Read)?;
        let session = live.enter().map_err(|error| self.failed(error))?;
        if self.load()?.secrets.is_empty() || self.store_key(&session)?.is_some() {
            return Ok(None);
        }
        replacement.move_aside().map(Some).map_err(Into::into)
    }

    /// Creates the key in the slot before the first secret, if there is neither.
    pub(super) fn prepare(&self, session: &EnteredSession<'_>) -> Result<(), KeyStoreError> {
        if self.store_key(session)?.is_none() && self.load()?.secrets.is_empty() {
            self.create_store_key(session)?;
        }
        Ok(())
    }

    /// Encrypts and stores a secret.
    pub(super) fn keep(
        &self,
        name: &str,
        secret: &Secret32,
        entropy: &dyn Entropy,
    ) -> Result<(), KeyStoreError> {
        let replacement = Replacement::begin(&self.path)?;
        let mut file = self.load()?;
        if file.secrets.contains_key(name) {
            return Err(KeyStoreError::AlreadyExists { key: name.to_owned() });
        }
        let live = self.session(Access::Write)?;
        let session = live.enter().map_err(|error| self.failed(error))?;
        let key = match self.store_key(&session)? {
            Some(key) => key,
            None if file.secrets.is_empty() => self.create_store_key(&session)?,
            // The key of the secrets in the file is missing. A new key would hide the loss.
            None => return Err(self.wrong_slot_error()),
        };
        let sealed = self.seal(&session, &key, name, secret, draw(entropy)?)?;
        // Check that the secret can be decrypted before relying on it.
        let opened = self.unseal(&session, &key, name, &sealed)?;
        if opened.expose() != secret.expose() {
            return Err(self.unreadable());
        }
        file.secrets.insert(name.to_owned(), sealed);
        let bytes = serde_json::to_vec_pretty(&file).map_err(|_| self.unreadable())?;
        replacement.commit(&bytes)?;
        Ok(())
    }

    /// Checks that every secret can be decrypted.
    pub(super) fn check(&self) -> Result<(), KeyStoreError> {
        self.load()?.secrets.keys().try_for_each(|name| self.open(name).map(drop))
    }

    fn wrong_slot_error(&self) -> KeyStoreError {
        let (key, slot) = (self.label(), self.slot.label().to_owned());
        KeyStoreError::SecretsOfAnotherSlot { path: self.path.clone(), key, slot }
    }

    fn load(&self) -> Result<SecretsFile, KeyStoreError> {
        let bytes = match private_file::read(&self.path, 1, FILE_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(PrivateFileError::Missing { .. }) => {
                return Ok(SecretsFile { version: VERSION, secrets: BTreeMap::new() });
            }
            Err(error) => return Err(error.into()),
        };
        let file: SecretsFile = serde_json::from_slice(&bytes).map_err(|_| self.unreadable())?;
        if file.version == VERSION { Ok(file) } else { Err(self.unreadable()) }
    }

    fn seal(
        &self,
        session: &EnteredSession<'_>,
        key: &StoreKey,
        name: &str,
        secret: &Secret32,
        iv: [u8; IV_BYTES],
    ) -> Result<SealedSecret, KeyStoreError> {
        let sealed = key.seal(session, &self.authenticated(name), iv, secret);
        let sealed = sealed.map_err(|error| self.failed(error))?;
        Ok(SealedSecret { iv: base64url(&iv), sealed: base64url(&sealed) })
    }

    fn unseal(
        &self,
        session: &EnteredSession<'_>,
        key: &StoreKey,
        name: &str,
        sealed: &SealedSecret,
    ) -> Result<Secret32, KeyStoreError> {
        let iv = from_base64url(&sealed.iv).and_then(|iv| <[u8; IV_BYTES]>::try_from(iv).ok());
        let iv = iv.ok_or_else(|| self.unreadable())?;
        let body = from_base64url(&sealed.sealed).ok_or_else(|| self.unreadable())?;
        let opened = key.unseal(session, &self.authenticated(name), iv, &body);
        let opened = opened.map_err(|error| self.failed(error))?;
        let opened = opened.ok_or_else(|| self.unreadable())?;
        let bytes = <[u8; 32]>::try_from(opened.as_slice()).map_err(|_| self.unreadable())?;
        Ok(Secret32::from_bytes(bytes))
    }

    fn store_key(&self, session: &EnteredSession<'_>) -> Result<Option<StoreKey>, KeyStoreError> {
        let (slot, label) = (self.slot.label(), self.label());
        let Some(key) = StoreKey::find(session, slot, &label)? else { return Ok(None) };
        let listed = self.slot.mechanisms().map_err(|error| self.failed(error))?;
        if !key.is_supported(&listed) {
            return Err(KeyStoreError::NoAesGcm { key: label, slot: slot.to_owned() });
        }
        Ok(Some(key))
    }

    fn create_store_key(&self, session: &EnteredSession<'_>) -> Result<StoreKey, KeyStoreError> {
        let listed = self.slot.mechanisms();
        let made = listed.and_then(|listed| StoreKey::create(session, &listed, &self.label()));
        made.map_err(|error| self.failed(error))
    }

    fn session(&self, access: Access) -> Result<LiveSession, KeyStoreError> {
        self.slot.session(access).map_err(|error| self.failed(error))
    }

    fn failed(&self, error: impl Into<DeviceError>) -> KeyStoreError {
        error.into().into_key_store_error(&self.label(), self.slot.label())
    }

    fn label(&self) -> String {
        keys::store_label(&self.region)
    }

    fn authenticated(&self, name: &str) -> Vec<u8> {
        format!("{} {name}", self.label()).into_bytes()
    }

    fn unreadable(&self) -> KeyStoreError {
        KeyStoreError::Sealed { path: self.path.clone() }
    }
}
