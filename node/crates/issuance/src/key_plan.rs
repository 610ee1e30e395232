//! The signing keys that a region needs, by purpose and algorithm.

use exequatur_keystore::{KeyStore, KeyStoreError, Purpose};
use exequatur_policy::config::NodeSettings;
use exequatur_verify::jose::Algorithm;

use crate::keyring::HeldKeys;

/// The reason why the keys and secrets of the region cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RegionKeysError {
    #[error("the key store has no {algorithm} key for `{purpose}`: run `exequatur init`")]
    KeyMissing { purpose: Purpose, algorithm: &'static str },
    // `init` reads the machine's own file, but the algorithm may come from another machine's file.
    #[error(
        "the key store has no {algorithm} key for `{purpose}`: run `exequatur init` on every machine, with \
         the new file. It creates the key only if the machine's own file has `algorithm = \"{algorithm}\"` \
         in a `[[resource]]`"
    )]
    KeyOfServicesMissing { purpose: Purpose, algorithm: &'static str },
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    #[error(transparent)]
    Pkcs11(#[from] exequatur_keystore::pkcs11::Pkcs11OpenError),
    #[error("the region has no secret `{name}`: run `exequatur init`")]
    SecretMissing { name: &'static str },
}

impl RegionKeysError {
    /// Returns whether the key store is away, so that a later attempt may succeed with the same settings
    /// and credentials.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::KeyStore(error) => error.is_transient(),
            Self::Pkcs11(error) => error.is_transient(),
            Self::KeyMissing { .. }
            | Self::KeyOfServicesMissing { .. }
            | Self::SecretMissing { .. } => false,
        }
    }

    /// Returns whether the library of an HSM has not reached its slot. The HSM is probably away if the
    /// machine has used that slot before.
    #[must_use]
    pub const fn is_slot_unreached(&self) -> bool {
        matches!(self, Self::Pkcs11(error) if error.is_slot_unreached())
    }
}

/// The algorithm of a region's identity key, which every HSM supports.
pub const IDENTITY_ALGORITHM: Algorithm = Algorithm::Es256;

/// The algorithm of signed introspection responses.
pub const RESPONSE_ALGORITHM: Algorithm = Algorithm::Es256;

/// Returns the keys that sign tokens and introspection responses.
#[must_use]
pub fn token_keys(settings: &NodeSettings) -> [(Purpose, Algorithm); 2] {
    [(Purpose::AccessToken, settings.keys.algorithm), (Purpose::Response, RESPONSE_ALGORITHM)]
}

/// The key that signs status lists.
pub const STATUS_LIST_KEY: (Purpose, Algorithm) = (Purpose::StatusList, Algorithm::Es256);

/// The keys that sign heads of the region's audit logs, and cosign those of other regions. If the
/// key store lacks the algorithm, they have [another one](Purpose::fallback).
const HEAD_KEYS: [(Purpose, Algorithm); 2] =
    [(Purpose::Audit, Algorithm::EdDsa), (Purpose::Witness, Algorithm::EdDsa)];

/// The key that signs border grants.
const BORDER_GRANT_KEY: (Purpose, Algorithm) = (Purpose::BorderGrant, Algorithm::Es256);

/// Returns all keys that a node signs with, and the preferred algorithm of each.
#[must_use]
pub fn key_plan(settings: &NodeSettings) -> Vec<(Purpose, Algorithm)> {
    let federation = [(Purpose::Identity, IDENTITY_ALGORITHM), BORDER_GRANT_KEY];
    let federation = federation.into_iter().chain(HEAD_KEYS);
    let asked = settings.keys.of_resources.iter();
    let asked = asked.map(|algorithm| (Purpose::for_tokens(*algorithm), *algorithm));
    let every = token_keys(settings).into_iter().chain([STATUS_LIST_KEY]);
    every.chain(asked).chain(federation).collect()
}

/// Returns all keys that a running node signs with, including the key in memory.
#[must_use]
pub fn running_plan(settings: &NodeSettings) -> Vec<(Purpose, Algorithm)> {
    let delegated = (Purpose::AccessTokenDelegated, settings.keys.algorithm);
    let delegated = settings.keys.delegated.then_some(delegated);
    key_plan(settings).into_iter().chain(delegated).collect()
}

/// Loads the region's keys. Returns an error if a purpose has no key.
pub fn held_keys(
    keys: &dyn KeyStore,
    settings: &NodeSettings,
) -> Result<HeldKeys, RegionKeysError> {
    let plan = running_plan(settings);
    let held = HeldKeys::read(keys, plan.iter().map(|(purpose, _)| *purpose))?;
    let missing = |(purpose, _): &&(Purpose, Algorithm)| {
        purpose.in_ledger().is_some_and(|published| !held.has(published))
    };
    match plan.iter().find(missing) {
        Some((purpose, algorithm)) if Purpose::OF_SERVICES.contains(purpose) => {
            let algorithm = algorithm.as_str();
            Err(RegionKeysError::KeyOfServicesMissing { purpose: *purpose, algorithm })
        }
        Some((purpose, algorithm)) => {
            Err(RegionKeysError::KeyMissing { purpose: *purpose, algorithm: algorithm.as_str() })
        }
        None => Ok(held),
    }
}
