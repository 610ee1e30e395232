//! The symmetric key that wraps the region's secrets.
//!
//! A wrapped secret is the id of the key, a colon, and KMS's ciphertext. The id tells a key whose alias
//! is not listed from one that is lost. It also keeps the ciphertext of another key from KMS, whose
//! refusal of that can look like a missing permission.

use exequatur_platform::sync::lock;

use super::{
    KmsError, KmsKeyStore,
    aliases::Listing,
    api::{Age, Alias},
    key::{KeyMetadata, KeyType},
    lifecycle::{CHECK_SETTINGS, warn_of_unused_key},
};
use crate::{KeyStoreError, Secret32, SecretWrapper};

/// The maximum size of a ciphertext of KMS, in bytes.
const CIPHERTEXT_BYTES_MAX: usize = 6_144;

impl KmsKeyStore {
    /// Returns the wrapping key with its age, or `None` if the listing has none. One that could exist
    /// elsewhere, or that is not enabled, is an error.
    pub(super) fn wrapping_key(
        &self,
        listing: &Listing,
    ) -> Result<Option<(KeyMetadata, Age)>, KeyStoreError> {
        let alias = self.names.wrapping();
        let now = self.signing.clock.monotonic();
        let created = lock(&self.new_wrapping_key).clone();
        let new = created.filter(|(_, until)| now < *until).map(|(key_id, _)| key_id);
        let Some(key_id) = listing.target(&alias).or(new.as_deref()) else { return Ok(None) };
        let age = if new.as_deref() == Some(key_id) { Age::New } else { Age::Listed };
        let metadata = self.api.describe(key_id, age)?;
        let remedy = format!(
            "run `aws kms delete-alias --alias-name {alias}`, and then `exequatur init` in a new region, \
             or else `exequatur recover FILE --shares FIRST SECOND`"
        );
        self.accept(&alias, &metadata, KeyType::WRAPPING, &remedy)?;
        Ok(Some((metadata, age)))
    }

    /// Creates the wrapping key, or returns the one that another machine has created first.
    fn create_wrapping_key(&self) -> Result<(KeyMetadata, Age), KeyStoreError> {
        let name = self.names.wrapping();
        let metadata = self.api.create_key(&name, KeyType::WRAPPING)?;
        let alias = Alias { name, key_id: metadata.key_id.clone() };
        let discard = || {
            if let Err(error) = self.api.end_key(&alias.key_id) {
                warn_of_unused_key(&alias.key_id, &error);
            }
        };
        self.accept(&alias.name, &metadata, KeyType::WRAPPING, CHECK_SETTINGS)
            .inspect_err(|_| discard())?;
        // After an error the key stays: the alias may exist, and another machine may rely on it.
        let Some(listing) = self.claim(&alias)? else {
            *lock(&self.new_wrapping_key) = Some((alias.key_id.clone(), self.new_until()));
            return Ok((metadata, Age::New));
        };
        discard();
        self.wrapping_key(&listing)?.ok_or_else(|| self.absent(&alias.name))
    }

    /// Returns whether an enabled key was made as the region's wrapping key.
    fn is_wrapping_key(&self, key_id: &str) -> Result<bool, KmsError> {
        match self.api.describe(key_id, Age::Listed) {
            Ok(key) => Ok(key.is_enabled()
                && key.breach(&self.config.aws_region).is_none()
                && key.description == Some(self.names.wrapping())),
            // The policy denies the keys of another prefix.
            Err(error) if error.is_not_found() || error.is_denied() => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl SecretWrapper for KmsKeyStore {
    fn wrap_secret(&self, secret: &Secret32) -> Result<Vec<u8>, KeyStoreError> {
        let (key, age) = match self.wrapping_key(&self.list()?)? {
            Some(found) => found,
            None => self.create_wrapping_key()?,
        };
        let ciphertext = self.api.encrypt(&key.arn, secret, age)?;
        Ok([key.key_id.as_bytes(), b":".as_slice(), ciphertext.as_slice()].concat())
    }

    fn unwrap_secret(&self, wrapped: &[u8]) -> Result<Option<Secret32>, KeyStoreError> {
        let Some((key_id, ciphertext)) = split(wrapped) else { return Ok(None) };
        let find = || self.wrapping_key(&self.list()?);
        let mut found = find()?;
        // Callers treat `None` as the loss of the secrets. If the key itself exists, only its alias
        // is missing, or the listing lags.
        if found.is_none() && self.is_wrapping_key(key_id)? {
            found = self.api.repeat(Age::Listed, find, |found| matches!(found, Ok(None)))?;
            if found.is_none() {
                let alias = self.names.wrapping();
                return Err(KmsError::Unlisted { alias, key_id: key_id.to_owned() }.into());
            }
        }
        match found {
            Some((key, age)) if key.key_id == key_id => {
                Ok(self.api.decrypt(&key.arn, ciphertext, age)?)
            }
            _ => Ok(None),
        }
    }
}

/// Returns the id of the key and the ciphertext, or `None` if this key store cannot have made `wrapped`.
fn split(wrapped: &[u8]) -> Option<(&str, &[u8])> {
    let (key_id, rest) =
        wrapped.split_at_checked(wrapped.iter().position(|byte| *byte == b':')?)?;
    let ciphertext = rest.strip_prefix(b":")?;
    // The id is a UUID. Transit's ciphertexts begin with `vault:`.
    let is_id = key_id.len() == 36 && key_id.iter().all(|b| b.is_ascii_hexdigit() || *b == b'-');
    let fits = (1..=CIPHERTEXT_BYTES_MAX).contains(&ciphertext.len());
    (is_id && fits).then_some((str::from_utf8(key_id).ok()?, ciphertext))
}
