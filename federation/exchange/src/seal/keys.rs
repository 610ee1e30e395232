//! The keys that seal and open trailers, and the claim `exq` that contains the trailers.
//!
//! `exq` is an array of base64url strings, one block each: the first for the region of the issuer
//! and its stand-ins, then one for each region that may check the token, in ascending order of region number.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_ledger::trailer::Trailer;
use exequatur_policy::region_policy::FOREIGN_READERS_MAX;
use exequatur_verify::jose::{base64url, from_base64url};
use serde_json::{Map, Value};

use super::{
    BLOCK_BYTES, ClaimsDigest, DigestKey, KeyVersion, ReaderKey, SEALED_ACTORS_CLAIM, UnsealError,
    actors, block::BlockHeader,
};

/// The claim that carries sealed trailers.
pub const SEALED_CLAIM: &str = "exq";
/// Length that one reader's block adds to a token: the block as base64url in quotes and with a
/// comma, encoded as base64url again.
pub const SEALED_READER_BYTES: usize = ((BLOCK_BYTES * 4).div_ceil(3) + 3) * 4 / 3 + 1;

/// Keys of one purpose by their version, at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versions<K> {
    newest: (KeyVersion, K),
    older: BTreeMap<KeyVersion, K>,
    /// Keys of an earlier series, whose versions mean nothing in this one.
    retired: Vec<K>,
}

/// The keys of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealKeys {
    /// The region's number.
    pub region: RegionNumber,
    /// The region whose users are served: the same one, unless it stands in for another.
    pub home: RegionNumber,
    /// The digest keys of `home`. The keys of the first trailer are derived from them.
    pub digest: Versions<DigestKey>,
    /// The keys for data that the region stores. No other region has them.
    pub own: Versions<ReaderKey>,
    /// The keys for trailers that the region seals for others, by reader.
    pub to: BTreeMap<RegionNumber, Versions<ReaderKey>>,
    /// The keys for trailers that others seal for the region, by source.
    pub from: BTreeMap<RegionNumber, Versions<ReaderKey>>,
}

/// The reason why a trailer was not sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// There is no key for a reader.
    #[error("there is no key to seal trailers for region {reader}: see `exequatur approve`")]
    KeyMissing {
        /// The reader.
        reader: RegionNumber,
    },
    /// The cryptographic library failed.
    #[error("a trailer could not be sealed")]
    Failed,
}

impl<K> Versions<K> {
    /// Creates the set from keys by version; `None` if there is no key.
    #[must_use]
    pub fn new(mut keys: BTreeMap<KeyVersion, K>) -> Option<Self> {
        let newest = keys.pop_last()?;
        Some(Self { newest, older: keys, retired: Vec::new() })
    }

    /// Creates a set with a single key.
    #[must_use]
    pub const fn only(key: K) -> Self {
        Self { newest: (KeyVersion::FIRST, key), older: BTreeMap::new(), retired: Vec::new() }
    }

    /// Adds keys of an earlier series, which only [`Self::all`] returns. They still open trailers, because a
    /// block names its key by a check value.
    #[must_use]
    pub fn with_retired(self, retired: Vec<K>) -> Self {
        Self { retired, ..self }
    }

    /// Returns the newest key, which is used for all new data.
    #[must_use]
    pub const fn newest(&self) -> (KeyVersion, &K) {
        (self.newest.0, &self.newest.1)
    }

    /// Returns the key of a version.
    #[must_use]
    pub fn find(&self, version: KeyVersion) -> Option<&K> {
        if version == self.newest.0 { Some(&self.newest.1) } else { self.older.get(&version) }
    }

    /// Returns all keys, the newest first. Digests made with older keys are still in force.
    pub fn all(&self) -> impl Iterator<Item = &K> {
        std::iter::once(&self.newest.1).chain(self.older.values().rev()).chain(&self.retired)
    }

    /// Returns the keys that a node of the region may use for new data: the newest, and the one
    /// before it until every node was restarted.
    pub fn in_use(&self) -> impl Iterator<Item = &K> {
        self.all().take(2)
    }
}

impl SealKeys {
    /// Seals the trailers of a token: `own` for the home region, each of `others` for its reader, whose
    /// key must be there. Returns the claim `exq`.
    ///
    /// # Errors
    /// A key is missing, or the cryptographic library failed.
    pub fn seal(
        &self,
        claims: ClaimsDigest,
        own: &Trailer,
        others: &BTreeMap<RegionNumber, Trailer>,
    ) -> Result<Value, SealError> {
        let mut blocks = vec![seal_trailer(self.home, self.first_key(), claims, own)?];
        for (reader, trailer) in others {
            let keys = self.to.get(reader).ok_or(SealError::KeyMissing { reader: *reader })?;
            blocks.push(seal_trailer(*reader, keys.newest(), claims, trailer)?);
        }
        Ok(Value::Array(blocks))
    }

    /// Returns the key that seals the first block of a new token.
    pub(super) const fn first_key(&self) -> (KeyVersion, &ReaderKey) {
        let (version, key) = self.digest.newest();
        (version, key.trailer_key())
    }

    /// Opens this region's trailer in the payload of a token, with its actors. `source` is the region
    /// that issued the token, or `None` for a token with the issuer of [`Self::home`].
    ///
    /// # Errors
    /// See [`UnsealError`]. Any claim that differs from the issued one gives [`UnsealError::Refused`].
    pub fn open(
        &self,
        source: Option<RegionNumber>,
        payload: &Map<String, Value>,
    ) -> Result<Trailer, UnsealError> {
        // The first block is the issuer's own, whichever number the region had then.
        let (head, block) = find_block(source.map(|_| self.region), payload.get(SEALED_CLAIM))?;
        let is_named = |key: &&ReaderKey| key.check_value == head.check_value;
        let (reader, key) = match source {
            None => (self.home, self.digest.all().map(DigestKey::trailer_key).find(is_named)),
            Some(source) => {
                (self.region, self.from.get(&source).and_then(|keys| keys.all().find(is_named)))
            }
        };
        let key = key.ok_or(UnsealError::KeyUnknown { version: head.key })?;
        let claims = ClaimsDigest::of_payload(payload).map_err(|_| UnsealError::Content)?;
        let trailer = key.open(claims, &block)?;
        if head.reader != Some(reader) {
            return Err(UnsealError::NotForThisRegion);
        }
        let Some(actors) = payload.get(SEALED_ACTORS_CLAIM) else { return Ok(trailer) };
        Ok(Trailer { actors: actors::open(head, key, claims, actors)?, ..trailer })
    }
}

fn seal_trailer(
    reader: RegionNumber,
    (version, key): (KeyVersion, &ReaderKey),
    claims: ClaimsDigest,
    trailer: &Trailer,
) -> Result<Value, SealError> {
    let head = BlockHeader { reader: Some(reader), key: version, check_value: key.check_value };
    let block = key.seal(head, claims, trailer).ok_or(SealError::Failed)?;
    Ok(Value::String(base64url(&block)))
}

/// Returns the block of `reader` in the claim `exq`, or without a reader the first one.
fn find_block(
    reader: Option<RegionNumber>,
    claim: Option<&Value>,
) -> Result<(BlockHeader, [u8; BLOCK_BYTES]), UnsealError> {
    let blocks = claim.ok_or(UnsealError::Missing)?.as_array().ok_or(UnsealError::Malformed)?;
    if blocks.is_empty() {
        return Err(UnsealError::Missing);
    }
    if blocks.len() > 1 + FOREIGN_READERS_MAX {
        return Err(UnsealError::Malformed);
    }
    for block in blocks {
        let bytes = block.as_str().and_then(from_base64url).ok_or(UnsealError::Malformed)?;
        let version = *bytes.first().ok_or(UnsealError::Malformed)?;
        // The version comes before the length, so that a block of another release is reported as
        // such and not as malformed.
        BlockHeader::check_version(version)?;
        let block = <[u8; BLOCK_BYTES]>::try_from(bytes).map_err(|_| UnsealError::Malformed)?;
        let head = BlockHeader::from_block(&block)?;
        if reader.is_none() || head.reader == reader {
            return Ok((head, block));
        }
    }
    Err(UnsealError::NotForThisRegion)
}
