//! Proves rows of an audit log against a head that does not come from the database.
//!
//! A writer of the database can change a row, and put it back before the log is verified. So a
//! node signs, sends and deletes nothing on the strength of a row, unless it has proven the very bytes
//! that it has read. A proof reads about `2 log(size)` tiles (RFC 6962 section 2.1.1).

use std::{collections::BTreeMap, ops::Range};

use exequatur_audit::{
    Entry, Frontier, LogTile, SealedRecord, TILE_HEIGHT, TILE_WIDTH, TileContent,
};

use crate::{Head, LogId, LogReader, StoreError, advance, error::name_records};

/// The heads of a region's logs that a node knows without its database.
pub trait TrustedHeads: Send + Sync {
    /// Returns the heads that the ledger has anchored, as far as this node has applied it.
    fn anchored(&self) -> BTreeMap<LogId, Head>;

    /// Returns the newest head of a log: that of this node's writer, or else the anchored one.
    fn newest(&self, log: LogId) -> Option<Head> {
        self.anchored().remove(&log)
    }
}

impl TrustedHeads for BTreeMap<LogId, Head> {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        self.clone()
    }
}

/// The reason why rows are not proven.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The database fails. This says nothing about the rows.
    #[error(transparent)]
    Store(StoreError),
    /// The rows, or those that connect them with the head, are missing or are not what the node wrote.
    #[error(
        "{} of the audit log {log} cannot be proven against its tree: run `exequatur audit verify`",
        name_records(records)
    )]
    Mismatch {
        /// The log.
        log: LogId,
        /// The numbers of the records that were to be proven.
        records: Range<u64>,
    },
}

/// Returns the public parts of the records within a range, with their numbers. Deleted records and those
/// after `head` are left out.
///
/// # Errors
/// As for [`prove_tiles`].
pub async fn prove_records(
    logs: &dyn LogReader,
    log: LogId,
    records: Range<u64>,
    head: &Head,
) -> Result<Vec<(u64, SealedRecord)>, ProofError> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let indexes = records.start / TILE_WIDTH..records.end.div_ceil(TILE_WIDTH);
    let mut proven = Vec::new();
    for LogTile { base, content } in prove_tiles(logs, log, indexes, head).await? {
        let TileContent::Entries(entries) = content else { continue };
        for (seq, entry) in (base.size()..).zip(entries) {
            if let Entry::Record(record) = entry
                && records.contains(&seq)
            {
                proven.push((seq, record));
            }
        }
    }
    Ok(proven)
}

/// Returns consecutive tiles, by their indexes, up to the last record of `head`. All are in memory at
/// once, and share one proof.
///
/// A hash proves as well as the record that it replaces. So the result does not show that a deletion
/// was permitted.
///
/// # Errors
/// The database fails, or the tiles do not lead to the root of `head`.
pub async fn prove_tiles(
    logs: &dyn LogReader,
    log: LogId,
    indexes: Range<u64>,
    head: &Head,
) -> Result<Vec<LogTile>, ProofError> {
    let indexes = indexes.start..indexes.end.min(head.size.div_ceil(TILE_WIDTH));
    if indexes.is_empty() {
        return Ok(Vec::new());
    }
    let records = indexes.start * TILE_WIDTH..(indexes.end * TILE_WIDTH).min(head.size);
    let proving = async {
        let mut tiles = Vec::new();
        let mut tree: Option<Frontier> = None;
        for index in indexes {
            let mut tile = logs.tile(log, index).await?;
            let tree = tree.get_or_insert_with(|| tile.base.clone());
            let is_next = *tree == tile.base && tree.size() == index * TILE_WIDTH;
            if !is_next || !append(tree, &mut tile.content, head.size) {
                return Ok(None);
            }
            tiles.push(tile);
        }
        let is_proven = leads_to(logs, log, tree.unwrap_or_default(), head).await?;
        Ok(is_proven.then_some(tiles))
    };
    conclude(proving.await, log, records)
}

/// Checks that a tree is the beginning of the tree of `head`.
///
/// # Errors
/// The database fails, or its hashes do not lead from `edge` to the root of `head`.
pub async fn prove_edge(
    logs: &dyn LogReader,
    log: LogId,
    edge: &Frontier,
    head: &Head,
) -> Result<(), ProofError> {
    let is_proven = leads_to(logs, log, edge.clone(), head).await;
    conclude(is_proven.map(|is_proven| is_proven.then_some(())), log, 0..edge.size())
}

/// Adds the entries of a tile to the tree before it, and drops those from record `size` on. Returns false
/// if one is missing, or does not match its leaf.
fn append(tree: &mut Frontier, content: &mut TileContent, size: u64) -> bool {
    let end = size.min(tree.size() + TILE_WIDTH);
    match content {
        TileContent::Root(root) => tree.push_subtree(*root, TILE_HEIGHT),
        TileContent::Entries(entries) => {
            entries.truncate(usize::try_from(end - tree.size()).unwrap_or(usize::MAX));
            if entries.iter().filter_map(Entry::record).any(|record| record.verify().is_err()) {
                return false;
            }
            entries.iter().for_each(|entry| tree.push(entry.leaf()));
        }
    }
    tree.size() == end
}

async fn leads_to(
    logs: &dyn LogReader,
    log: LogId,
    mut tree: Frontier,
    head: &Head,
) -> Result<bool, StoreError> {
    advance(logs, log, &mut tree, head.size).await?;
    Ok(Head::from(&tree) == *head)
}

/// Separates a database that fails from one that lacks rows.
fn conclude<T>(
    proven: Result<Option<T>, StoreError>,
    log: LogId,
    records: Range<u64>,
) -> Result<T, ProofError> {
    match proven {
        Ok(Some(proven)) => Ok(proven),
        Ok(None) | Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => {
            Err(ProofError::Mismatch { log, records })
        }
        Err(error) => Err(ProofError::Store(error)),
    }
}
