//! The secrets that encrypt token trailers and key the digests. Their names are `digest1`,
//! `trailer1`, each with its version at the end. The newest
//! version encrypts and creates digests. All versions decrypt and compare.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_exchange::seal::{DigestKey, KeyVersion, ReaderKey, SealKeys, Versions};
use exequatur_keystore::{Secret32, Secrets};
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
/// The end of the name that [marks a version as lost](mark_lost).
const LOST: &str = "-lost";
/// The secrets that `init` creates and that a node needs to start.
pub const SECRETS: [&str; 3] = [PAIRWISE, FIRST_DIGEST, FIRST_TRAILER];

/// The maximum version of a secret. Keys of this kind are replaced at most once a year.
pub const VERSIONS_MAX: u16 = 32;

/// Returns the keys of the region for token data, without those that it shares with others.
pub fn seal_keys(secrets: &Secrets, region: RegionNumber) -> Result<SealKeys, RegionKeysError> {
    let missing = RegionKeysError::SecretMissing { name: FIRST_DIGEST };
    let digest = Versions::new(all_versions(secrets, DIGEST, DigestKey::new)).ok_or(missing)?;
    Ok(SealKeys {
        region,
        home: region,
        digest,
        own: own_keys(secrets)?,
        to: BTreeMap::new(),
        from: BTreeMap::new(),
    })
}

/// Returns the keys that encrypt the region's own data.
pub fn own_keys(secrets: &Secrets) -> Result<Versions<ReaderKey>, RegionKeysError> {
    let missing = RegionKeysError::SecretMissing { name: FIRST_TRAILER };
    Versions::new(all_versions(secrets, TRAILER, ReaderKey::new)).ok_or(missing)
}

/// Returns the key that authenticates rows of the database. It comes from the first version of its
/// secret, which every node has, also one that was not restarted since a newer one was made.
pub fn row_key(secrets: &Secrets) -> Result<RowKey, RegionKeysError> {
    let secret = secrets.get(FIRST_TRAILER);
    Ok(RowKey::new(secret.ok_or(RegionKeysError::SecretMissing { name: FIRST_TRAILER })?.expose()))
}

/// Returns the key that encrypts revisions of the configuration: the first version of its secret,
/// which every node has.
pub fn revision_key(secrets: &Secrets) -> Result<Versions<ReaderKey>, RegionKeysError> {
    let first = KeyVersion::new(1).zip(secrets.get(FIRST_TRAILER));
    let first = first.map(|(version, secret)| (version, ReaderKey::new(secret.expose())));
    Versions::new(first.into_iter().collect())
        .ok_or(RegionKeysError::SecretMissing { name: FIRST_TRAILER })
}

/// Returns the full name of the next version of a secret, or `None` if it has the maximum version.
#[must_use]
pub fn next_version(secrets: &Secrets, name: &str) -> Option<String> {
    let is_used = |version: &u16| {
        ["", LOST].iter().any(|end| secrets.get(&format!("{name}{version}{end}")).is_some())
    };
    // The next version follows the highest one, and never fills a gap: tokens or stand-ins may
    // still refer to a missing version.
    let next = (1..=VERSIONS_MAX).rfind(is_used).map_or(1, |version| version.saturating_add(1));
    (next <= VERSIONS_MAX).then(|| format!("{name}{next}"))
}

/// Marks a version such as `digest2` as lost, so that no other secret gets its name. Stand-ins, tokens and later
/// backups may still have the lost one. The mark is kept among the secrets, so that every backup has it, and
/// its value is no key.
pub fn mark_lost(secrets: &mut Secrets, version: &str) {
    let name = version.strip_suffix(LOST).unwrap_or(version);
    secrets.add(&format!("{name}{LOST}"), Secret32::from_bytes([0; 32]));
}

/// Returns all versions of a secret, each converted by `key`.
pub fn all_versions<K>(
    secrets: &Secrets,
    name: &str,
    key: fn(&[u8; 32]) -> K,
) -> BTreeMap<KeyVersion, K> {
    let find = |version| Some((version, key(secrets.get(&format!("{name}{version}"))?.expose())));
    (1..=VERSIONS_MAX).filter_map(KeyVersion::new).filter_map(find).collect()
}
