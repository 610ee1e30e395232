//! Reads the personal parts of records.

use exequatur_audit::{
    PersonDigest, PersonName, PersonRole, PersonalData, PersonalPart, SealedRecord,
};
use exequatur_exchange::seal::DigestKey;
use exequatur_issuance::audit::PersonalKeys;
use exequatur_store::PersonIndex;
use zeroize::Zeroizing;

/// The keys that open the personal parts of records and the stored data of tokens.
#[derive(Clone)]
pub struct PersonalReader {
    pub(crate) keys: PersonalKeys,
    person_key: DigestKey,
}

impl PersonalReader {
    /// Takes the region's own keys.
    #[must_use]
    pub fn new(keys: PersonalKeys) -> Self {
        Self { person_key: keys.person_key(), keys }
    }

    /// Returns the digest by which this region finds the data under a name.
    #[must_use]
    pub fn digest(&self, name: &PersonName) -> PersonDigest {
        self.person_key.person(name)
    }

    pub(crate) fn open(&self, record: &SealedRecord) -> Option<PersonalData> {
        self.open_part(&record.salt, record.personal.as_ref()?)
    }

    fn open_part(&self, salt: &[u8; 32], part: &PersonalPart) -> Option<PersonalData> {
        serde_json::from_slice(&self.keys.open_stored(salt, &part.bytes).ok()?).ok()
    }
}

/// Returns the names under which a search finds a record: those of its persons, and the `sub` of its token.
pub(crate) fn names_in(personal: &PersonalData) -> impl Iterator<Item = (PersonName, PersonRole)> {
    let pseudonym = PersonName::of_pseudonym(&personal.regional_subject);
    personal.names().chain([(pseudonym, PersonRole::Subject)])
}

impl PersonIndex for PersonalReader {
    fn names(&self, salt: &[u8; 32], part: &PersonalPart) -> Option<Vec<PersonDigest>> {
        let personal = self.open_part(salt, part)?;
        Some(names_in(&personal).map(|(name, _)| self.digest(&name)).collect())
    }

    fn index_key(&self) -> Zeroizing<[u8; 32]> {
        self.person_key.index_key()
    }
}
