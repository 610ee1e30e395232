//! Recomputes a log from its records, some tiles at a time, and compares it with all that is stored of it.
//!
//! A change is reported by the records of its row, because each row has the tip of the tree after it.
//! If the tips were replaced too, the tree narrows down its position. If the tree was replaced as
//! well, the head that the federation knows reveals it.

use std::{ops::Range, sync::Arc};

use exequatur_audit::{DeletionFault, Frontier, LeafError, TILE_HEIGHT, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_ledger::TreeHead;
use rangemap::RangeSet;
use serde::{Deserialize, Serialize};

use super::{
    CheckpointKeys, Column, DatabaseLogs, LogId, LogReader, LogRecord, LogSpan, PersonalState,
    Signatures, SpanHead, SpanRow, Store, StoreError, error::name_records, format::Hashes, tip,
};

/// The number of tiles that one step reads at most: about 8 MiB with 2 KiB a record.
pub const SPAN_TILES_MAX: u64 = 16;
/// The number of checkpoints whose signatures are verified before other tasks get a turn: a few milliseconds.
const SIGNED_PER_TURN: usize = 8;

/// The Merkle tree of an audit log at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The number of records.
    pub size: u64,
    /// The Merkle tree hash (RFC 6962 section 2.1).
    pub root: [u8; 32],
}

impl From<&Frontier> for Head {
    fn from(frontier: &Frontier) -> Self {
        Self { size: frontier.size(), root: frontier.root() }
    }
}

impl From<TreeHead> for Head {
    fn from(head: TreeHead) -> Self {
        Self { size: head.size, root: head.root.0 }
    }
}

/// The result of a successful verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLog {
    /// The tree on which records and database agree.
    pub head: Head,
    /// The number of records without a personal part, because it was erased or never existed.
    pub without_personal: u64,
    /// The records of which only hashes remain. The caller must find the records that permit this.
    pub deleted: RangeSet<u64>,
}

/// The first error that was found in a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum VerifyError {
    #[error(transparent)]
    Store(StoreError),
    #[error("{}: missing, unreadable or stored twice", name_records(records))]
    Unreadable { records: Range<u64> },
    #[error("record {seq} was changed")]
    Changed { seq: u64, source: LeafError },
    /// The records do not match the tree.
    #[error("{}: not what the tree contains", name_records(among))]
    Replaced { among: Range<u64> },
    #[error("the row of record {seq} has another tree before it than the records give")]
    Base { seq: u64 },
    #[error(
        "the column `{}` in the row of record {seq} contradicts its records, and can hide them",
        column.name()
    )]
    Column { seq: u64, column: Column },
    #[error("the saved checkpoint of size {size} is not one of these records")]
    FinalHead { size: u64 },
    #[error("its row in `audit_log` is missing or malformed")]
    NoTail,
    #[error("the first {size} records do not match the root that the federation knows")]
    Anchor { size: u64 },
    #[error("the hashes that give the root of the first {size} records were deleted")]
    AnchorDeleted { size: u64 },
    #[error("the database has records from {seq} on, which are not in the tree")]
    Added { seq: u64 },
    #[error(transparent)]
    Deletion(#[from] DeletionFault),
    #[error(
        "records {} to {} were deleted, and no record `records_pruned` names them{}",
        records.start,
        records.end - 1,
        unverified.map(|log| format!(", unless one of log {log} does, which cannot be verified")).unwrap_or_default()
    )]
    Unrecorded { records: Range<u64>, unverified: Option<LogId> },
}

impl From<StoreError> for VerifyError {
    fn from(error: StoreError) -> Self {
        if let StoreError::Altered { records } = error {
            return Self::Unreadable { records };
        }
        Self::Store(error)
    }
}

/// The position of a verification within a log, and what it has found so far. It can be saved between
/// two steps. It begins at the start of the log, or at any tile whose base the caller has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogWalk {
    log: u64,
    #[serde(with = "frontier_bytes")]
    tree: Frontier,
    /// The size of the log at the first step. A log that grows faster than it is read has an end too.
    until: Option<u64>,
    /// The time of the last record, unless that is deleted.
    last_at: Option<UnixTime>,
    /// True if the last step has found a fault, and has not advanced.
    is_in_doubt: bool,
    pub(crate) faults: Faults,
    /// The size of the greatest head that the log matches.
    pub(crate) matched: u64,
    pub(crate) without_personal: u64,
    /// The number of records that had a personal part, and have none.
    pub(crate) erased: u64,
    /// The runs of records of which only hashes remain, each with the time of the record before it.
    pub(crate) lacking: Vec<(Range<u64>, Option<UnixTime>)>,
    /// The keys for the next step. Without them, no signature of a saved checkpoint is checked.
    #[serde(skip)]
    pub(crate) keys: Option<Arc<CheckpointKeys>>,
    /// The number of saved checkpoints whose signatures were not checked.
    #[serde(default)]
    pub(crate) unchecked_heads: u64,
    /// The sizes of the first and the last saved checkpoint with a wrong signature.
    #[serde(default)]
    pub(crate) spoiled_heads: Option<(u64, u64)>,
}

/// The first fault of each kind that does not end a walk. A changed record makes later trees differ too,
/// and is the better explanation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Faults {
    /// The size of a head that the log does not have.
    pub(crate) anchor: Option<u64>,
    /// The size of a head within a tile of which only the root remains.
    pub(crate) deleted_anchor: Option<u64>,
    pub(crate) final_head: Option<u64>,
    base: Option<u64>,
    column: Option<(u64, Column)>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to read.
    Advanced,
    /// The rows have a fault. The next step reads them again, and its result is final. A caller
    /// that has time can wait first: after a failover, a writer needs some seconds to save its
    /// records again.
    Doubted,
    /// There is nothing more to read.
    Ended,
}

/// The comparison of one span with the tree before it. It does no I/O.
struct SpanCheck<'a> {
    tree: Frontier,
    faults: Faults,
    matched: u64,
    anchors: &'a [Head],
    /// The final checkpoints that the tree has not reached.
    final_heads: &'a [SpanHead],
}

impl Faults {
    /// Returns the fault of a row. No loss explains it.
    pub(crate) fn of_rows(&self) -> Option<VerifyError> {
        let column = self.column.map(|(seq, column)| VerifyError::Column { seq, column });
        self.base.map(|seq| VerifyError::Base { seq }).or(column)
    }
}

impl LogWalk {
    /// Begins after the records of `base`, whose size is a multiple of 256.
    #[must_use]
    pub fn new(log: LogId, base: Frontier) -> Self {
        Self {
            log: log.0,
            tree: base,
            until: None,
            last_at: None,
            is_in_doubt: false,
            faults: Faults::default(),
            matched: 0,
            without_personal: 0,
            erased: 0,
            lacking: Vec::new(),
            keys: None,
            unchecked_heads: 0,
            spoiled_heads: None,
        }
    }

    /// Returns the log.
    #[must_use]
    pub const fn log(&self) -> LogId {
        LogId(self.log)
    }

    /// Returns the tree of the records that were read.
    #[must_use]
    pub const fn tree(&self) -> &Frontier {
        &self.tree
    }

    /// Checks the next tiles, at most `tiles` and [`SPAN_TILES_MAX`], and shows their records to `read`.
    /// `anchors` are heads that the log had before this call. They may grow from step to step.
    ///
    /// # Errors
    /// The database fails, and the step can be repeated. Or the rows give no tree, twice in a row.
    pub async fn step(
        &mut self,
        logs: &dyn LogReader,
        anchors: &[Head],
        tiles: u64,
        read: impl FnMut(&LogRecord),
    ) -> Result<Step, VerifyError> {
        let first = self.tree.size() / TILE_WIDTH;
        let tiles = first..first + tiles.clamp(1, SPAN_TILES_MAX);
        let span = logs.span(self.log(), tiles).await.map_err(VerifyError::Store)?;
        let size = span.tail.as_ref().map_or(0, Frontier::size);
        let until = self.until.unwrap_or(size);
        let mut check = SpanCheck {
            tree: self.tree.clone(),
            faults: self.faults,
            matched: self.matched,
            anchors,
            final_heads: &span.heads,
        };
        let checked = check.run(&span, until);
        if (checked.is_err() || check.faults != self.faults) && !self.is_in_doubt {
            self.is_in_doubt = true;
            return Ok(Step::Doubted);
        }
        self.is_in_doubt = false;
        let step = checked?;
        self.check_signatures(&span.heads, check.tree.size()).await;
        self.count(&span.rows, check.tree.size(), read);
        self.tree = check.tree;
        self.faults = check.faults;
        self.matched = check.matched;
        self.until = Some(until);
        Ok(step)
    }

    /// Returns the result of a walk that has ended.
    ///
    /// # Errors
    /// The first of the faults that did not end it.
    pub fn finish(self) -> Result<VerifiedLog, VerifyError> {
        let Faults { anchor, deleted_anchor, final_head, .. } = self.faults;
        let fault = (anchor.map(|size| VerifyError::Anchor { size }))
            .or_else(|| self.faults.of_rows())
            .or(final_head.map(|size| VerifyError::FinalHead { size }))
            .or(deleted_anchor.map(|size| VerifyError::AnchorDeleted { size }));
        if let Some(fault) = fault {
            return Err(fault);
        }
        Ok(VerifiedLog {
            head: Head::from(&self.tree),
            without_personal: self.without_personal,
            deleted: self.lacking.into_iter().map(|(run, _)| run).collect(),
        })
    }

    /// Judges the saved checkpoints after the present tree, up to the size `end`.
    async fn check_signatures(&mut self, heads: &[SpanHead], end: u64) {
        // Two spans share the checkpoint at their border.
        let sizes = self.tree.size() + 1..=end;
        for turn in heads.chunks(SIGNED_PER_TURN) {
            for SpanHead { size, note, .. } in turn.iter().filter(|head| sizes.contains(&head.size))
            {
                match self.keys.as_ref().map(|keys| keys.judge(LogId(self.log), *size, note)) {
                    Some(Signatures::Valid) => {}
                    Some(Signatures::Unchecked) | None => self.unchecked_heads += 1,
                    Some(Signatures::Wrong) => {
                        let first = self.spoiled_heads.map_or(*size, |(first, _)| first);
                        self.spoiled_heads = Some((first, *size));
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }

    /// Counts the erased and deleted records of checked rows, which end before record `end`, and
    /// passes each remaining record to `read`.
    fn count(&mut self, rows: &[SpanRow], end: u64, mut read: impl FnMut(&LogRecord)) {
        let mut next = self.tree.size();
        for record in rows.iter().flat_map(|row| &row.content).flat_map(|row| &row.records) {
            self.note_lacking(next..record.seq);
            if record.personal == PersonalState::Absent {
                self.without_personal += 1;
                self.erased += u64::from(record.sealed.personal_digest != [0; 32]);
            }
            self.last_at = Some(record.recorded_at);
            next = record.seq + 1;
            read(record);
        }
        self.note_lacking(next..end);
    }

    fn note_lacking(&mut self, run: Range<u64>) {
        match self.lacking.last_mut() {
            _ if run.is_empty() => {}
            Some((last, _)) if last.end == run.start => last.end = run.end,
            Some(_) | None => self.lacking.push((run, self.last_at.take())),
        }
    }
}

impl SpanCheck<'_> {
    fn run(&mut self, span: &LogSpan, until: u64) -> Result<Step, VerifyError> {
        let empty = Frontier::empty();
        let tail = match &span.tail {
            Some(tail) => tail,
            // The database lacks the whole log. Its anchor shows whether it had records.
            None if span.last_row.is_none() => &empty,
            None => return Err(VerifyError::NoTail),
        };
        self.compare_heads();
        for row in &span.rows {
            let next = self.tree.size();
            if row.records.start >= tail.size() && next >= tail.size() {
                return Err(VerifyError::Added { seq: tail.size() });
            }
            if row.records.start > next {
                let records = next..row.records.start.min(tail.size());
                return Err(VerifyError::Unreadable { records });
            }
            self.add_row(row)?;
        }
        let size = self.tree.size();
        let missing = size..span.end.min(tail.size());
        if !missing.is_empty() {
            return Err(VerifyError::Unreadable { records: missing });
        }
        let ahead = self.anchors.iter().map(|head| head.size).filter(|ahead| *ahead > size).min();
        // The walk continues beyond `until` while an anchor is ahead. Ending here would report that
        // anchor as one that the log lacks.
        if size < tail.size() && (size < until || ahead.is_some()) {
            return Ok(Step::Advanced);
        }
        if size >= tail.size()
            && let Some(among) = tail.first_difference(&self.tree)
        {
            return Err(VerifyError::Replaced { among });
        }
        if span.last_row.is_some_and(|first_seq| first_seq >= tail.size()) {
            return Err(VerifyError::Added { seq: tail.size() });
        }
        self.faults.anchor = self.faults.anchor.or(ahead);
        if span.last_head > tail.size() {
            self.faults.final_head.get_or_insert(span.last_head);
        }
        Ok(Step::Ended)
    }

    fn add_row(&mut self, row: &SpanRow) -> Result<(), VerifyError> {
        let start = self.tree.size();
        let unreadable = || VerifyError::Unreadable { records: row.records.clone() };
        let content = row.content.as_ref().filter(|_| row.records.start == start);
        let content = content.ok_or_else(unreadable)?;
        // Proofs are made from the tree before a tile.
        let begins_tile = start.is_multiple_of(TILE_WIDTH);
        if row.base != begins_tile.then(|| self.tree.to_bytes()) {
            self.faults.base.get_or_insert(start);
        }
        if let Some(column) = content.wrong_column {
            self.faults.column.get_or_insert((start, column));
        }
        let mut records = content.records.iter();
        match &content.hashes {
            Hashes::Root(root) if begins_tile => self.add_root(*root),
            Hashes::Root(_) => return Err(unreadable()),
            Hashes::Leaves(leaves) => {
                for seq in row.records.clone() {
                    let [.., position] = seq.to_be_bytes();
                    let leaf = match leaves.get(&position) {
                        Some(leaf) => *leaf,
                        None => {
                            let record = records.next().filter(|record| record.seq == seq);
                            intact_leaf(record.ok_or_else(unreadable)?)?
                        }
                    };
                    self.tree.push(leaf);
                    self.compare_heads();
                }
            }
        }
        if records.next().is_some() || self.tree.size() != row.records.end {
            return Err(unreadable());
        }
        if tip(&self.tree) != row.tip {
            return Err(VerifyError::Replaced { among: row.records.clone() });
        }
        Ok(())
    }

    fn add_root(&mut self, root: [u8; 32]) {
        let within = self.tree.size() + 1..self.tree.size() + TILE_WIDTH;
        let hidden = self.anchors.iter().map(|head| head.size).find(|size| within.contains(size));
        self.faults.deleted_anchor = self.faults.deleted_anchor.or(hidden);
        self.tree.push_subtree(root, TILE_HEIGHT);
        self.compare_heads();
    }

    /// Compares the tree with the heads of its size. A final checkpoint that it has jumped over is
    /// false too, because a deletion keeps the leaves of a tile in which one ends.
    fn compare_heads(&mut self) {
        let size = self.tree.size();
        for anchor in self.anchors.iter().filter(|anchor| anchor.size == size) {
            if anchor.root == self.tree.root() {
                self.matched = self.matched.max(size);
            } else {
                self.faults.anchor.get_or_insert(size);
            }
        }
        while let Some((saved, later)) = self.final_heads.split_first()
            && saved.size <= size
        {
            if saved.size != size || saved.head != Some(Head::from(&self.tree)) {
                self.faults.final_head.get_or_insert(saved.size);
            }
            self.final_heads = later;
        }
    }
}

const fn intact_leaf(record: &LogRecord) -> Result<[u8; 32], VerifyError> {
    match record.personal {
        PersonalState::Changed => {
            Err(VerifyError::Changed { seq: record.seq, source: LeafError::Personal })
        }
        PersonalState::Absent | PersonalState::Intact => Ok(record.sealed.leaf),
    }
}

/// Serialises a tree as the bytes that the database has of it.
pub(crate) mod frontier_bytes {
    use exequatur_audit::Frontier;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(tree: &Frontier, to: S) -> Result<S::Ok, S::Error> {
        tree.to_bytes().serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Frontier, D::Error> {
        Frontier::from_bytes(&Vec::<u8>::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Verifies this node's log up to its current size at least; it may grow during the verification. If the
/// federation knows a head, the first records are also compared with that head.
///
/// # Errors
/// The first error that is found.
pub async fn verify(store: &dyn Store, anchor: Option<&Head>) -> Result<VerifiedLog, VerifyError> {
    walk_to_end(&DatabaseLogs(store), store.log(), anchor, |_| {}).await?.finish()
}

/// Does the same as [`verify`] for any log, and shows each record to `read`. What it has read counts only if the
/// verification succeeds.
///
/// It does not judge saved checkpoints. A log that has lost its end may have one of the lost records, and
/// the remaining ones can be proven all the same.
///
/// # Errors
/// The first error that is found.
pub async fn verify_each(
    logs: &dyn LogReader,
    log: LogId,
    anchor: Option<&Head>,
    read: impl FnMut(&LogRecord),
) -> Result<VerifiedLog, VerifyError> {
    let mut walk = walk_to_end(logs, log, anchor, read).await?;
    walk.faults.final_head = None;
    walk.finish()
}

async fn walk_to_end(
    logs: &dyn LogReader,
    log: LogId,
    anchor: Option<&Head>,
    mut read: impl FnMut(&LogRecord),
) -> Result<LogWalk, VerifyError> {
    let anchor = anchor.copied();
    let mut walk = LogWalk::new(log, Frontier::empty());
    while walk.step(logs, anchor.as_slice(), SPAN_TILES_MAX, &mut read).await? != Step::Ended {}
    Ok(walk)
}
