//! The leaf of one audit record: a salted commitment that reveals nothing and survives the
//! erasure of personal data.
//!
//! A leaf is the RFC 6962 leaf hash over `salt || personal_digest || record`. Salt and digest have
//! a fixed length, so the boundaries between the parts are unambiguous. The personal part has its
//! own salt, which is erased with it. Guesses about the person cannot be tested against the
//! remaining digest, and the leaf still verifies. This module does not interpret records.

use std::fmt;

use exequatur_verify::jose::sha256;
use tlog_tiles::record_hash;

/// Length of a salt in bytes. It equals the hash length, so that guesses at a record cannot be
/// tested.
const SALT_BYTES: usize = 32;

/// The two salts of one record; 64 unpredictable bytes, never used for another record.
#[derive(Clone, PartialEq, Eq)]
pub struct Salts {
    /// Salt of the leaf.
    pub record: [u8; SALT_BYTES],
    /// Salt of the personal part.
    pub personal: [u8; SALT_BYTES],
}

/// A record with its leaf hash.
#[derive(Clone, PartialEq, Eq)]
pub struct SealedRecord {
    /// The public part as JSON, which may be shown to an auditor.
    pub record: Vec<u8>,
    /// The personal part; `None` if it was erased or never existed.
    pub personal: Option<PersonalPart>,
    /// Salt of the leaf.
    pub salt: [u8; SALT_BYTES],
    /// SHA-256 over the personal part's salt and bytes; zeros if there never was a personal part.
    pub personal_digest: [u8; 32],
    /// RFC 6962 leaf hash.
    pub leaf: [u8; 32],
}

/// The personal part of a record. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct PersonalPart {
    /// The salt of the personal digest, erased together with the bytes.
    pub salt: [u8; SALT_BYTES],
    /// The personal data as JSON.
    pub bytes: Vec<u8>,
}

/// The error for a stored record that differs from the sealed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeafError {
    /// The public part, its salt, the digest or the leaf changed.
    #[error("the record does not match its leaf")]
    Record,
    /// The personal part or its salt changed.
    #[error("the personal part does not match its digest")]
    Personal,
}

/// Seals a record, so that later changes to its bytes are detected.
#[must_use]
pub fn seal(record: Vec<u8>, personal: Option<Vec<u8>>, salts: &Salts) -> SealedRecord {
    let personal = personal.map(|bytes| PersonalPart { salt: salts.personal, bytes });
    let personal_digest = personal.as_ref().map_or([0; 32], PersonalPart::digest);
    let leaf = leaf(&salts.record, &personal_digest, &record);
    SealedRecord { record, personal, salt: salts.record, personal_digest, leaf }
}

impl SealedRecord {
    /// Checks that nothing changed since [`seal`], with or without the personal part.
    ///
    /// # Errors
    /// The public or the personal part has changed.
    pub fn verify(&self) -> Result<(), LeafError> {
        if leaf(&self.salt, &self.personal_digest, &self.record) != self.leaf {
            return Err(LeafError::Record);
        }
        match &self.personal {
            Some(personal) if personal.digest() != self.personal_digest => Err(LeafError::Personal),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the entry of the log: the bytes that the leaf is the hash of. It has no personal part.
    #[must_use]
    pub fn to_entry(&self) -> Vec<u8> {
        [self.salt.as_slice(), &self.personal_digest, &self.record].concat()
    }

    /// Reads an [entry](Self::to_entry) and computes its leaf. Returns `None` if it is too short.
    #[must_use]
    pub fn from_entry(entry: &[u8]) -> Option<Self> {
        let (&salt, rest) = entry.split_first_chunk()?;
        let (&personal_digest, record) = rest.split_first_chunk()?;
        let record = record.to_vec();
        let leaf = record_hash(entry).0;
        Some(Self { record, personal: None, salt, personal_digest, leaf })
    }

    /// Erases the personal part and its salt. The leaf does not change.
    pub fn erase_personal(&mut self) {
        self.personal = None;
    }
}

impl PersonalPart {
    /// Returns the SHA-256 of the salt and the bytes, which a record has as its `personal_digest`.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        // The salt has a fixed length, so the two parts cannot be confused.
        sha256(&[self.salt.as_slice(), &self.bytes].concat())
    }
}

impl fmt::Debug for Salts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Salts(..)")
    }
}

impl fmt::Debug for SealedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedRecord")
            .field("record_bytes", &self.record.len())
            .field("personal", &self.personal)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for PersonalPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PersonalPart(..)")
    }
}

fn leaf(salt: &[u8; SALT_BYTES], personal_digest: &[u8; 32], record: &[u8]) -> [u8; 32] {
    let mut salted = Vec::with_capacity(SALT_BYTES + personal_digest.len() + record.len());
    salted.extend_from_slice(salt);
    salted.extend_from_slice(personal_digest);
    salted.extend_from_slice(record);
    record_hash(&salted).0
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    fn salts(byte: u8) -> Salts {
        Salts { record: [byte; 32], personal: [byte ^ 0xff; 32] }
    }

    fn sealed() -> SealedRecord {
        seal(br#"{"kind":"issued"}"#.to_vec(), Some(b"alice".to_vec()), &salts(7))
    }

    #[test]
    fn verifies_with_and_without_the_personal_part() {
        let mut record = sealed();
        assert_eq!(record.verify(), Ok(()));
        record.erase_personal();
        assert_eq!(record.verify(), Ok(()));
        assert_eq!(record.leaf, sealed().leaf);
        assert_eq!(seal(b"{}".to_vec(), None, &salts(1)).verify(), Ok(()));
    }

    #[test]
    fn detects_a_change_in_any_part() {
        let change = |edit: fn(&mut SealedRecord)| {
            let mut record = sealed();
            edit(&mut record);
            record.verify()
        };
        assert_eq!(change(|r| r.record[3] ^= 1), Err(LeafError::Record));
        assert_eq!(change(|r| r.salt[0] ^= 1), Err(LeafError::Record));
        assert_eq!(change(|r| r.personal_digest[31] ^= 1), Err(LeafError::Record));
        assert_eq!(change(|r| r.leaf[9] ^= 1), Err(LeafError::Record));
        assert_eq!(
            change(|r| r.personal.as_mut().unwrap().bytes[0] ^= 1),
            Err(LeafError::Personal)
        );
        assert_eq!(change(|r| r.personal.as_mut().unwrap().salt[0] ^= 1), Err(LeafError::Personal));
    }

    #[test]
    fn different_salts_give_unrelated_leaves() {
        let leaf = |byte| seal(b"{}".to_vec(), Some(b"alice".to_vec()), &salts(byte)).leaf;
        assert_ne!(leaf(1), leaf(2));
    }

    #[test]
    fn an_empty_personal_part_differs_from_none() {
        let none = seal(b"{}".to_vec(), None, &salts(1));
        let empty = seal(b"{}".to_vec(), Some(Vec::new()), &salts(1));
        assert_ne!(none.leaf, empty.leaf);
    }

    #[test]
    fn the_leaf_is_the_documented_hash() {
        // Computed independently: printf '\0' | cat - <32 x 01> <32 x 00> <(printf '{}') |
        // sha256sum
        let plain = seal(b"{}".to_vec(), None, &salts(1));
        assert_eq!(FixedBytes(plain.leaf).to_string(), EXPECTED_PLAIN);
        // ... with the digest of <32 x fe> || "alice" in place of the zeros.
        let personal = seal(b"{}".to_vec(), Some(b"alice".to_vec()), &salts(1));
        assert_eq!(FixedBytes(personal.leaf).to_string(), EXPECTED_PERSONAL);
    }

    const EXPECTED_PLAIN: &str = "f095225298df930ef387bc411e483e91b84e5e015016cb577d3005bd4a331681";
    const EXPECTED_PERSONAL: &str =
        "ce48dc1cb4ff9cb83250aa3dafe07bd017cdf9dc7b7f6bde9d3977b753cc0dcf";

    #[test]
    fn debug_output_holds_neither_person_nor_salt() {
        let text = format!("{:?} {:?}", sealed(), salts(7));
        assert!(!text.contains("alice") && !text.contains("issued") && !text.contains("7, 7"));
    }
}
