//! The hashes of a log, read from its tiles. No hash is returned before it has led to the root.

use std::collections::BTreeMap;

use exequatur_audit::{Frontier, TILE_WIDTH};
use exequatur_ledger::TreeHead;

use crate::{
    Fault, LogPath, Repository,
    layout::{LEVELS, Tile},
    verify::read_file,
};

type Hashes = Vec<[u8; 32]>;

pub(crate) struct Tree<'a> {
    files: &'a dyn Repository,
    log: &'a LogPath,
    size: u64,
    /// The partial tile of each level, and the full one that was used last.
    known: BTreeMap<(u32, bool), (u64, Hashes)>,
}

impl<'a> Tree<'a> {
    /// Reads the partial tiles, and checks that they give the root of the head.
    pub(crate) fn open(
        files: &'a dyn Repository,
        log: &'a LogPath,
        head: &TreeHead,
    ) -> Result<Self, Fault> {
        let mut tree = Self { files, log, size: head.size, known: BTreeMap::new() };
        for level in LEVELS {
            if let Some(tile) = Tile::partial(level, head.size) {
                let hashes = tree.read(tile)?;
                tree.known.insert((level, true), (tile.index, hashes));
            }
        }
        if tree.has_head(head)? { Ok(tree) } else { Err(Fault::Root) }
    }

    /// Returns whether the log had this head.
    pub(crate) fn has_head(&mut self, head: &TreeHead) -> Result<bool, Fault> {
        let mut root = None;
        for level in LEVELS {
            if let Some(Tile { index, width, .. }) = Tile::partial(level, head.size) {
                let first = self.hashes(level, index)?.into_iter().zip(0..width);
                root = Some(tree_hash(first.map(|(hash, _)| hash).chain(root)));
            }
        }
        Ok(root == Some(head.root.0))
    }

    /// Returns the hashes of a tile that the log has.
    pub(crate) fn hashes(&mut self, level: u32, index: u64) -> Result<Hashes, Fault> {
        let tile = Tile::new(Some(level), index, self.size).ok_or(Fault::Root)?;
        let place = (level, tile.width < TILE_WIDTH);
        if let Some((_, hashes)) = self.known.get(&place).filter(|(known, _)| *known == index) {
            return Ok(hashes.clone());
        }
        let hashes = self.read(tile)?;
        // The recursion ends at a partial tile, which `open` has checked against the signed root.
        let mut above = (0..).zip(self.hashes(level + 1, index / TILE_WIDTH)?);
        let expected = above.find(|(at, _)| *at == index % TILE_WIDTH).map(|(_, hash)| hash);
        if expected != Some(tree_hash(hashes.iter().copied())) {
            return Err(Fault::Changed { file: tile.to_string() });
        }
        self.known.insert(place, (index, hashes.clone()));
        Ok(hashes)
    }

    fn read(&self, tile: Tile) -> Result<Hashes, Fault> {
        let file = tile.to_string();
        tile.read_hashes(&read_file(self.files, self.log, &file)?).ok_or(Fault::Malformed { file })
    }
}

/// Returns the Merkle tree hash of leaf hashes (RFC 6962 section 2.1).
fn tree_hash(leaves: impl Iterator<Item = [u8; 32]>) -> [u8; 32] {
    let mut tree = Frontier::empty();
    leaves.for_each(|leaf| tree.push(leaf));
    tree.root()
}
