//! The keys that seal and open trailers, and the claim `exq` that contains the trailers.
//!
//! `exq` is an array of base64url strings, one block each: the first for the issuing region itself,
//! then one for each region that may check the token, in ascending order of region number.

use std::collections::BTreeMap;

use exequatur_core::region::RegionNumber;
use exequatur_ledger::trailer::Trailer;
use exequatur_policy::region_policy::FOREIGN_READERS_MAX;
use exequatur_verify::jose::{base64url, from_base64url};
use serde_json::{Map, Value};

use super::{
    BLOCK_BYTES, DigestKey, KeyVersion, ReaderKey, SEALED_ACTORS_CLAIM, TokenName, UnsealError,
    actors, block::BlockHeader,
};

/// The claim that carries sealed trailers.
pub const SEALED_CLAIM: &str = "exq";
/// Length that one reader's block adds to a token: the block as base64url in quotes and with a
/// comma, encoded as base64url again.
pub const SEALED_READER_BYTES: usize = ((BLOCK_BYTES * 4).div_ceil(3) + 3) * 4 / 3 + 1;

/// Keys of one purpose by their version, at least one.
#[derive(Clone, Debug)]
pub struct Versions<K> {
    newest: (KeyVersion, K),
    older: BTreeMap<KeyVersion, K>,
}

/// The keys of a region.
#[derive(Clone, Debug)]
pub struct SealKeys {
    /// The region's number.
    pub region: RegionNumber,
    /// The region's digest keys.
    pub digest: Versions<DigestKey>,
    /// The keys for trailers that the region seals for itself.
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
        Some(Self { newest, older: keys })
    }

    /// Creates a set with a single key.
    #[must_use]
    pub const fn only(key: K) -> Self {
        Self { newest: (KeyVersion::FIRST, key), older: BTreeMap::new() }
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
        std::iter::once(&self.newest.1).chain(self.older.values().rev())
    }

    /// Returns the keys that a node of the region may use for new data: the newest, and the one
    /// before it until every node was restarted.
    pub fn in_use(&self) -> impl Iterator<Item = &K> {
        self.all().take(2)
    }
}

impl SealKeys {
    /// Seals the trailers of a token: `own` for this region, each of `others` for its reader, whose
    /// key must be there. Returns the claim `exq`.
    ///
    /// # Errors
    /// A key is missing, or the cryptographic library failed.
    pub fn seal(
        &self,
        token: TokenName<'_>,
        own: &Trailer,
        others: &BTreeMap<RegionNumber, Trailer>,
    ) -> Result<Value, SealError> {
        let mut blocks = vec![seal_trailer(self.region, &self.own, token, own)?];
        for (reader, trailer) in others {
            let keys = self.to.get(reader).ok_or(SealError::KeyMissing { reader: *reader })?;
            blocks.push(seal_trailer(*reader, keys, token, trailer)?);
        }
        Ok(Value::Array(blocks))
    }

    /// Opens this region's trailer in the claim `exq` of a token that this region issued.
    pub fn open(
        &self,
        token: TokenName<'_>,
        claim: Option<&Value>,
    ) -> Result<Trailer, UnsealError> {
        open_trailer(self.region, Some(&self.own), token, claim)
    }

    /// Opens this region's trailer in the claim `exq` of a token that region `source` issued.
    pub fn open_from(
        &self,
        source: RegionNumber,
        token: TokenName<'_>,
        claim: Option<&Value>,
    ) -> Result<Trailer, UnsealError> {
        open_trailer(self.region, self.from.get(&source), token, claim)
    }

    /// Opens this region's trailer in the payload of a token, with its actors. `source` is the region
    /// that issued the token, or `None` for this one.
    pub(crate) fn open_payload(
        &self,
        source: Option<RegionNumber>,
        token: TokenName<'_>,
        payload: &Map<String, Value>,
    ) -> Result<Trailer, UnsealError> {
        let claim = payload.get(SEALED_CLAIM);
        let (trailer, keys) = match source {
            None => (self.open(token, claim)?, Some(&self.own)),
            Some(source) => (self.open_from(source, token, claim)?, self.from.get(&source)),
        };
        let actors = actors::open(self.region, keys, token, payload.get(SEALED_ACTORS_CLAIM))?;
        Ok(Trailer { actors, ..trailer })
    }
}

fn seal_trailer(
    reader: RegionNumber,
    keys: &Versions<ReaderKey>,
    token: TokenName<'_>,
    trailer: &Trailer,
) -> Result<Value, SealError> {
    let (version, key) = keys.newest();
    let head = BlockHeader { reader: Some(reader), key: version };
    let block = key.seal(head, token, trailer).ok_or(SealError::Failed)?;
    Ok(Value::String(base64url(&block)))
}

fn open_trailer(
    reader: RegionNumber,
    keys: Option<&Versions<ReaderKey>>,
    token: TokenName<'_>,
    claim: Option<&Value>,
) -> Result<Trailer, UnsealError> {
    let blocks = claim.ok_or(UnsealError::Missing)?.as_array().ok_or(UnsealError::Malformed)?;
    if blocks.len() > 1 + FOREIGN_READERS_MAX {
        return Err(UnsealError::Malformed);
    }
    for block in blocks {
        let bytes = block.as_str().and_then(from_base64url).ok_or(UnsealError::Malformed)?;
        let version = *bytes.first().ok_or(UnsealError::Malformed)?;
        // The version comes before the length, so that a block of a later release is reported as
        // such and not as malformed.
        BlockHeader::check_version(version)?;
        let block = <[u8; BLOCK_BYTES]>::try_from(bytes).map_err(|_| UnsealError::Malformed)?;
        let head = BlockHeader::from_block(&block)?;
        if head.reader == Some(reader) {
            let key = keys.and_then(|keys| keys.find(head.key));
            let key = key.ok_or(UnsealError::KeyUnknown { version: head.key })?;
            return key.open(token, &block);
        }
    }
    Err(UnsealError::NotForThisRegion)
}
