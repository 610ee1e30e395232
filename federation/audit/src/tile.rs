//! Tiles of a log, and the entry bundles in which their records are written (C2SP `tlog-tiles`,
//! section "Log entries"): each entry after its length in two bytes, most significant first.

use crate::{Frontier, SealedRecord};

/// The number of records in a full tile.
pub const TILE_WIDTH: u64 = 256;
/// The height of the tree of a full tile.
pub const TILE_HEIGHT: u32 = TILE_WIDTH.ilog2();

/// Up to 256 records of a log, from a multiple of 256 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogTile {
    /// The tree before the first record.
    pub base: Frontier,
    /// What remains of the records.
    pub content: TileContent,
}

/// What remains of the records of a tile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TileContent {
    /// Each record, or its leaf.
    Entries(Vec<Entry>),
    /// The root of a full tile whose records and leaves were all deleted.
    Root([u8; 32]),
}

/// A record, or the leaf that remains of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A record.
    Record(SealedRecord),
    /// The leaf of a record that was deleted.
    Deleted([u8; 32]),
}

impl Entry {
    /// Returns the leaf hash.
    #[must_use]
    pub const fn leaf(&self) -> [u8; 32] {
        match self {
            Self::Record(SealedRecord { leaf, .. }) | Self::Deleted(leaf) => *leaf,
        }
    }

    /// Returns the record, unless it was deleted.
    #[must_use]
    pub const fn record(&self) -> Option<&SealedRecord> {
        if let Self::Record(record) = self { Some(record) } else { None }
    }
}

impl TileContent {
    /// Returns the entries, or `None` if only the root remains.
    #[must_use]
    pub fn entries(&self) -> Option<&[Entry]> {
        if let Self::Entries(entries) = self { Some(entries) } else { None }
    }

    /// Returns the root of the tile, or `None` if it is not full.
    #[must_use]
    pub fn root(&self) -> Option<[u8; 32]> {
        match self {
            Self::Root(root) => Some(*root),
            Self::Entries(entries) => {
                let mut tree = Frontier::empty();
                entries.iter().for_each(|entry| tree.push(entry.leaf()));
                (tree.size() == TILE_WIDTH).then(|| tree.root())
            }
        }
    }
}

impl LogTile {
    /// Creates a tile of which no record was deleted.
    #[must_use]
    pub fn new(base: Frontier, records: impl IntoIterator<Item = SealedRecord>) -> Self {
        Self {
            base,
            content: TileContent::Entries(records.into_iter().map(Entry::Record).collect()),
        }
    }

    /// Returns the root of the subtree that ends with this tile and has this height, which is at least
    /// [`TILE_HEIGHT`]. Returns `None` if there is no such subtree.
    #[must_use]
    pub fn subtree(&self, height: u32) -> Option<[u8; 32]> {
        self.base.completed_subtree(self.content.root()?, TILE_HEIGHT..height)
    }
}

/// Writes a bundle. Returns `None` if an entry has more than 65,535 bytes, or if there are more
/// than [`TILE_WIDTH`] entries.
#[must_use]
pub fn write_bundle<E: AsRef<[u8]>>(entries: impl IntoIterator<Item = E>) -> Option<Vec<u8>> {
    let mut bundle = Vec::new();
    for (number, entry) in (0..).zip(entries) {
        let length = u16::try_from(entry.as_ref().len()).ok().filter(|_| number < TILE_WIDTH)?;
        bundle.extend_from_slice(&length.to_be_bytes());
        bundle.extend_from_slice(entry.as_ref());
    }
    Some(bundle)
}

/// Returns the entries of a bundle, or `None` if [`write_bundle`] cannot have written it.
#[must_use]
pub fn read_bundle(mut bundle: &[u8]) -> Option<Vec<&[u8]>> {
    let mut entries = Vec::new();
    while !bundle.is_empty() && (entries.len() as u64) < TILE_WIDTH {
        let (length, rest) = bundle.split_first_chunk()?;
        let (entry, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        entries.push(entry);
        bundle = rest;
    }
    bundle.is_empty().then_some(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_follows_its_length() {
        let entries: [&[u8]; 3] = [b"ab", b"", b"c"];
        let bundle = write_bundle(entries).unwrap();
        assert_eq!(bundle, b"\0\x02ab\0\0\0\x01c");
        assert_eq!(read_bundle(&bundle).unwrap(), entries);
        for cut in [1, 3, 5, 7, 8] {
            assert_eq!(read_bundle(&bundle[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn a_bundle_has_at_most_256_entries_of_65535_bytes() {
        assert!(write_bundle([vec![0; 65_535]]).is_some());
        assert_eq!(write_bundle([vec![0; 65_536]]), None);
        assert_eq!(read_bundle(&write_bundle([b""; 256]).unwrap()).unwrap().len(), 256);
        assert_eq!(write_bundle([b""; 257]), None);
        assert_eq!(read_bundle(&[0; 2 * 257]), None);
    }
}
