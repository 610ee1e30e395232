//! An index of persons for tests that search for nobody.

use exequatur_audit::{PersonDigest, PersonalPart};
use exequatur_store::PersonIndex;
use zeroize::Zeroizing;

/// Finds no name in any personal part.
pub(crate) struct NoNames;

impl PersonIndex for NoNames {
    fn names(&self, _: &[u8; 32], _: &PersonalPart) -> Option<Vec<PersonDigest>> {
        Some(Vec::new())
    }

    fn index_key(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new([3; 32])
    }
}
