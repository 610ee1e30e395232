//! The secrets that encrypt token trailers and key the digests. The key store names them `digest1`,
//! `trailer1`, `border1_2_1`, `standin1_digest1`, each with its version at the end. The newest
//! version encrypts and creates digests. All versions decrypt and compare.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_exchange::seal::{DigestKey, KeyVersion, ReaderKey, SealKeys, Versions};
use exequatur_keystore::{KeyStore, KeyStoreError, Secret32};
use exequatur_policy::{region_policy::RegionPolicy, subject::PairwiseKey};
use exequatur_store::RowKey;

use crate::key_plan::RegionKeysError;

/// The name of the secret from which users' pseudonyms are derived.
pub const PAIRWISE: &str = "pairwise";
/// The name of the keys for digests, without the version.
pub const DIGEST: &str = "digest";
/// The name of the keys that encrypt the region's own data, without the version.
pub const TRAILER: &str = "trailer";
/// The name of the private key for which other regions encrypt the keys that they share.
pub const OFFERED: &str = "hpke1";

const FIRST_DIGEST: &str = "digest1";
const FIRST_TRAILER: &str = "trailer1";
/// The secrets that `init` creates and that a node needs to start.
pub const SECRETS: [&str; 3] = [PAIRWISE, FIRST_DIGEST, FIRST_TRAILER];

/// The maximum version of a secret. Keys of this kind are replaced at most once a year.
const VERSIONS_MAX: u16 = 32;

/// Returns the name, without its version, of the key with which region `source` encrypts data for
/// region `reader`.
#[must_use]
pub fn border(source: RegionNumber, reader: RegionNumber) -> String {
    format!("border{source}_{reader}_")
}

/// Returns the name, without its version, of the key for pseudonyms of a region that this one
/// stands in for.
#[must_use]
pub fn stand_in_pairwise(home: RegionNumber) -> String {
    format!("standin{home}_pairwise")
}

/// Returns the name, without its version, of the key for digests of a region that this one stands
/// in for.
#[must_use]
pub fn stand_in_digest(home: RegionNumber) -> String {
    format!("standin{home}_digest")
}

/// Returns the keys to serve users of a region that this one stands in for. Pseudonyms and digests
/// use that region's keys, and encryption uses this region's keys.
pub fn stand_in_keys(
    store: &dyn KeyStore,
    here: &SealKeys,
    home: &RegionPolicy,
) -> Result<(PairwiseKey, SealKeys), RegionKeysError> {
    let missing = || RegionKeysError::StandInKeysMissing { home: home.region.clone() };
    let number = home.region_number;
    let pairwise = newest_version(store, &stand_in_pairwise(number))?.ok_or_else(missing)?;
    let digest = versions(store, &stand_in_digest(number), DigestKey::new)?.ok_or_else(missing)?;
    let (to, from) = (BTreeMap::new(), BTreeMap::new());
    let keys = SealKeys { region: here.region, digest, own: here.own.clone(), to, from };
    Ok((PairwiseKey::new(pairwise.1.expose()), keys))
}

/// Reads all keys in the key store that encrypt and decrypt token data. Returns an error if a key
/// that the policy requires is missing.
pub fn seal_keys(store: &dyn KeyStore, policy: &RegionPolicy) -> Result<SealKeys, RegionKeysError> {
    let missing = |name| RegionKeysError::SecretMissing { name };
    let digest = versions(store, DIGEST, DigestKey::new)?.ok_or(missing(FIRST_DIGEST))?;
    let own = own_keys(store)?;
    let (here, to, from) = (policy.region_number, BTreeMap::new(), BTreeMap::new());
    let mut keys = SealKeys { region: here, digest, own, to, from };
    for other in policy.region_numbers.values().filter(|number| **number != here) {
        if let Some(found) = versions(store, &border(here, *other), ReaderKey::new)? {
            keys.to.insert(*other, found);
        }
        if let Some(found) = versions(store, &border(*other, here), ReaderKey::new)? {
            keys.from.insert(*other, found);
        }
    }
    match policy.foreign_readers().into_iter().find(|(number, _)| !keys.to.contains_key(number)) {
        Some((_, reader)) => Err(RegionKeysError::BorderKeyMissing { reader }),
        None => Ok(keys),
    }
}

/// Returns the keys that encrypt the region's own data.
pub fn own_keys(store: &dyn KeyStore) -> Result<Versions<ReaderKey>, RegionKeysError> {
    let missing = RegionKeysError::SecretMissing { name: FIRST_TRAILER };
    versions(store, TRAILER, ReaderKey::new)?.ok_or(missing)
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
pub fn newest_version(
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

fn versions<K>(
    store: &dyn KeyStore,
    name: &str,
    key: fn(&[u8; 32]) -> K,
) -> Result<Option<Versions<K>>, KeyStoreError> {
    let mut found = BTreeMap::new();
    for version in (1..=VERSIONS_MAX).filter_map(KeyVersion::new) {
        let secret: Option<Secret32> = store.secret(&format!("{name}{version}"))?;
        if let Some(secret) = secret {
            found.insert(version, key(secret.expose()));
        }
    }
    Ok(Versions::new(found))
}
