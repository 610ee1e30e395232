//! The secrets that encrypt token trailers and key the digests. The key store names them `digest1`,
//! `trailer1`, each with its version at the end. The newest
//! version encrypts and creates digests. All versions decrypt and compare.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_exchange::seal::{DigestKey, KeyVersion, ReaderKey, SealKeys, Versions};
use exequatur_keystore::{KeyStore, KeyStoreError, Secret32};
use exequatur_store::RowKey;

use crate::key_plan::RegionKeysError;

/// The name of the secret from which users' pseudonyms are derived.
pub const PAIRWISE: &str = "pairwise";
/// The name of the keys for digests, without the version.
pub const DIGEST: &str = "digest";
/// The name of the keys that encrypt the region's own data, without the version.
pub const TRAILER: &str = "trailer";
const FIRST_DIGEST: &str = "digest1";
const FIRST_TRAILER: &str = "trailer1";
/// The secrets that `init` creates and that a node needs to start.
pub const SECRETS: [&str; 3] = [PAIRWISE, FIRST_DIGEST, FIRST_TRAILER];

/// The maximum version of a secret. Keys of this kind are replaced at most once a year.
const VERSIONS_MAX: u16 = 32;

/// Returns the keys of the region for token data, without those that it shares with others.
pub fn seal_keys(store: &dyn KeyStore, region: RegionNumber) -> Result<SealKeys, RegionKeysError> {
    let missing = RegionKeysError::SecretMissing { name: FIRST_DIGEST };
    let digest = Versions::new(all_versions(store, DIGEST, DigestKey::new)?).ok_or(missing)?;
    Ok(SealKeys {
        region,
        digest,
        own: own_keys(store)?,
        to: BTreeMap::new(),
        from: BTreeMap::new(),
    })
}

/// Returns the keys that encrypt the region's own data.
pub fn own_keys(store: &dyn KeyStore) -> Result<Versions<ReaderKey>, RegionKeysError> {
    let missing = RegionKeysError::SecretMissing { name: FIRST_TRAILER };
    Versions::new(all_versions(store, TRAILER, ReaderKey::new)?).ok_or(missing)
}

/// Returns the key that authenticates rows of the database. It comes from the first version of its
/// secret, which every node has, also one that was not restarted since a newer one was made.
pub fn row_key(store: &dyn KeyStore) -> Result<RowKey, RegionKeysError> {
    let secret = store.secret(FIRST_TRAILER)?;
    Ok(RowKey::new(secret.ok_or(RegionKeysError::SecretMissing { name: FIRST_TRAILER })?.expose()))
}

/// Returns the key that encrypts revisions of the configuration: the first version of its secret,
/// which every node has.
pub fn revision_key(store: &dyn KeyStore) -> Result<Versions<ReaderKey>, RegionKeysError> {
    let first = KeyVersion::new(1).zip(store.secret(FIRST_TRAILER)?);
    let first = first.map(|(version, secret)| (version, ReaderKey::new(secret.expose())));
    Versions::new(first.into_iter().collect())
        .ok_or(RegionKeysError::SecretMissing { name: FIRST_TRAILER })
}

/// Returns the newest version of a secret, with its value.
fn newest_version(
    store: &dyn KeyStore,
    name: &str,
) -> Result<Option<(KeyVersion, Secret32)>, KeyStoreError> {
    for version in (1..=VERSIONS_MAX).rev().filter_map(KeyVersion::new) {
        if let Some(secret) = store.secret(&format!("{name}{version}"))? {
            return Ok(Some((version, secret)));
        }
    }
    Ok(None)
}

/// Returns the next version of a secret, with the full name of the secret.
///
/// # Errors
/// The key store does not respond, or the secret has reached the maximum version.
pub fn next_version(
    store: &dyn KeyStore,
    name: &str,
) -> Result<(KeyVersion, String), KeyStoreError> {
    let newest = newest_version(store, name)?.map_or(0, |(version, _)| version.number());
    let next = KeyVersion::new(newest.saturating_add(1)).filter(|v| v.number() <= VERSIONS_MAX);
    let version =
        next.ok_or_else(|| KeyStoreError::AlreadyExists { key: format!("{name}{newest}") })?;
    Ok((version, format!("{name}{version}")))
}

/// Returns all versions of a secret, each converted by `key`.
pub fn all_versions<K>(
    store: &dyn KeyStore,
    name: &str,
    key: fn(&[u8; 32]) -> K,
) -> Result<BTreeMap<KeyVersion, K>, KeyStoreError> {
    let mut found = BTreeMap::new();
    for version in (1..=VERSIONS_MAX).filter_map(KeyVersion::new) {
        if let Some(secret) = store.secret(&format!("{name}{version}"))? {
            found.insert(version, key(secret.expose()));
        }
    }
    Ok(found)
}
