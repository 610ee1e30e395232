//! The region's sealed secrets. They are read and written without opening a log, also while nodes run
//! and before the region has begun.

/// All secrets of a region, which only its key store can open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedSecrets {
    /// A number that grows with each change, from 1.
    pub generation: u64,
    /// The ciphertext.
    pub sealed: Vec<u8>,
}

pub(crate) const SELECT: &str =
    "SELECT generation, sealed FROM sealed_secrets ORDER BY generation DESC LIMIT 1";
pub(crate) const INSERT: &str =
    "INSERT INTO sealed_secrets (generation, sealed) VALUES ($1, $2) ON CONFLICT DO NOTHING";

impl SealedSecrets {
    pub(crate) fn from_row((generation, sealed): (i64, Vec<u8>)) -> Self {
        Self { generation: generation.cast_unsigned(), sealed }
    }
}
