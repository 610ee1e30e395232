//! Recomputes a log from its records and compares it with the stored tree, page by page.
//!
//! A change is reported by the records of its row, because each row has the tip of the tree after it.
//! If the tips were replaced too, the tree narrows down its position. If the tree was replaced as
//! well, the head that the federation knows reveals it.

use std::ops::Range;

use exequatur_audit::{Frontier, LeafError, TILE_WIDTH};
use rangemap::RangeSet;

use super::{
    DatabaseLogs, LogId, LogReader, LogRecord, PAGE_RECORDS_MAX, PersonalState, Store, StoreError,
    advance, error::name_records, tip,
};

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
    #[error("the first {size} records do not match the root that the federation knows")]
    Anchor { size: u64 },
    #[error("the hashes that give the root of the first {size} records were deleted")]
    AnchorDeleted { size: u64 },
    #[error("the database has records from {seq} on, which are not in the tree")]
    Added { seq: u64 },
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

/// Verifies this node's log up to its current size; it may grow during the verification. If the federation
/// knows a head, the first records are also compared with that head.
///
/// # Errors
/// The first error that is found.
pub async fn verify(store: &dyn Store, anchor: Option<&Head>) -> Result<VerifiedLog, VerifyError> {
    verify_each(&DatabaseLogs(store), store.log(), anchor, |_| {}).await
}

/// Does the same as [`verify`] for any log, and shows each record to `read`. What it has read counts only if the
/// verification succeeds.
///
/// # Errors
/// The first error that is found.
pub async fn verify_each(
    logs: &dyn LogReader,
    log: LogId,
    anchor: Option<&Head>,
    mut read: impl FnMut(&LogRecord),
) -> Result<VerifiedLog, VerifyError> {
    let stored = logs.tail(log).await?;
    let mut computed = Frontier::empty();
    let (mut without_personal, mut row_start, mut deleted) = (0, 0, RangeSet::new());
    let check_anchor = |tree: &Frontier| match anchor {
        Some(&Head { size, root }) if size == tree.size() && root != tree.root() => {
            Err(VerifyError::Anchor { size })
        }
        _ => Ok(()),
    };
    let mut wrong_base = None;
    while computed.size() < stored.size() {
        let left = stored.size() - computed.size();
        let limit = u32::try_from(left).unwrap_or(PAGE_RECORDS_MAX);
        let page = match logs.page(log, computed.size(), limit).await {
            Err(StoreError::Altered { records }) => {
                return Err(extend_damage(logs, log, records, stored.size()).await);
            }
            Err(StoreError::Deleted { records }) => {
                check_base(logs, log, &computed, &mut wrong_base).await?;
                let within = anchor.map(|it| it.size).filter(|it| *it > records.start);
                let size = within.map_or(records.end, |size| size.min(records.end));
                match advance(logs, log, &mut computed, size).await {
                    Err(StoreError::Deleted { .. }) if within == Some(size) => {
                        return Err(VerifyError::AnchorDeleted { size });
                    }
                    advanced => advanced?,
                }
                deleted.insert(records.start..size);
                check_anchor(&computed)?;
                continue;
            }
            page => page?,
        };
        if page.is_empty() {
            return Err(VerifyError::Unreadable { records: computed.size()..stored.size() });
        }
        for record in page {
            let seq = record.seq;
            record.verify().map_err(|source| VerifyError::Changed { seq, source })?;
            without_personal += u64::from(record.personal == PersonalState::Absent);
            check_base(logs, log, &computed, &mut wrong_base).await?;
            computed.push(record.sealed.leaf);
            read(&record);
            if let Some(expected) = record.tip {
                if tip(&computed) != expected {
                    return Err(VerifyError::Replaced { among: row_start..computed.size() });
                }
                row_start = computed.size();
            }
            check_anchor(&computed)?;
        }
    }
    if let Some(among) = stored.first_difference(&computed) {
        return Err(VerifyError::Replaced { among });
    }
    if let Some(anchor) = anchor.filter(|anchor| anchor.size > computed.size()) {
        return Err(VerifyError::Anchor { size: anchor.size });
    }
    check_no_extra_records(logs, log, stored.size()).await?;
    // A changed record makes the later trees differ too, so this comes last.
    if let Some(seq) = wrong_base {
        return Err(VerifyError::Base { seq });
    }
    Ok(VerifiedLog { head: Head::from(&computed), without_personal, deleted })
}

/// Compares a tree with the one that the next tile has before it, from which proofs are made. `wrong` is
/// the first record of the first tile that differs.
async fn check_base(
    logs: &dyn LogReader,
    log: LogId,
    tree: &Frontier,
    wrong: &mut Option<u64>,
) -> Result<(), StoreError> {
    if wrong.is_none() && tree.size().is_multiple_of(TILE_WIDTH) {
        match logs.tile_base(log, tree.size() / TILE_WIDTH).await {
            Ok(base) if base == *tree => {}
            Ok(_) | Err(StoreError::Altered { .. }) => *wrong = Some(tree.size()),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the error for unreadable records, with those that follow them in later pages.
async fn extend_damage(
    logs: &dyn LogReader,
    log: LogId,
    mut records: Range<u64>,
    size: u64,
) -> VerifyError {
    while records.end < size
        && let Err(StoreError::Altered { records: more }) =
            logs.page(log, records.end, PAGE_RECORDS_MAX).await
    {
        records.end = more.end;
    }
    VerifyError::Unreadable { records }
}

/// Checks that no record follows the last one of the tree. A record after it is allowed only if it
/// was added since the tree was read.
async fn check_no_extra_records(
    logs: &dyn LogReader,
    log: LogId,
    size: u64,
) -> Result<(), VerifyError> {
    let is_end = match logs.page(log, size, 1).await {
        Ok(page) => page.is_empty(),
        Err(StoreError::Altered { .. } | StoreError::Deleted { .. }) => false,
        Err(error) => return Err(error.into()),
    };
    if is_end || size < logs.tail(log).await?.size() {
        return Ok(());
    }
    Err(VerifyError::Added { seq: size })
}
