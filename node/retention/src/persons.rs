//! Reads the personal parts of records.

use exequatur_audit::{PersonDigest, PersonName, PersonalData, SealedRecord};
use exequatur_exchange::seal::DigestKey;
use exequatur_issuance::audit::PersonalKeys;
use exequatur_store::{PersonIndex, RecordId};

/// The keys that open the personal parts of records and the stored data of tokens.
#[derive(Clone)]
pub struct PersonalReader {
    pub(crate) keys: PersonalKeys,
    tags: DigestKey,
}

impl PersonalReader {
    /// Takes the region's own keys.
    #[must_use]
    pub fn new(keys: PersonalKeys) -> Self {
        Self { tags: keys.tag_key(), keys }
    }

    /// Returns the digest by which this region finds the data under a name.
    #[must_use]
    pub fn digest(&self, name: &PersonName) -> PersonDigest {
        self.tags.person(name)
    }

    pub(crate) fn open(&self, record: &SealedRecord) -> Option<PersonalData> {
        let json = self.keys.open_stored(&record.salt, &record.personal.as_ref()?.bytes).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

impl PersonIndex for PersonalReader {
    fn names(&self, record: &SealedRecord) -> Option<Vec<PersonName>> {
        Some(self.open(record)?.names().map(|(name, _)| name).collect())
    }

    fn tag(&self, name: &PersonName, tile: RecordId) -> [u8; 4] {
        self.tags.tile_tag(name, tile.log.0, tile.seq)
    }
}
