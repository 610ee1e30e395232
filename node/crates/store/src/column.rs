//! Converts numbers and digests to and from SQL columns: signed 64-bit integers and byte strings.
//!
//! Unreadable content of a row with a `mac` is no error, because one forged row must not hide the
//! others. It becomes a value that fails authentication.

use exequatur_audit::Frontier;
use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_ledger::{FinalHead, Mode, Revoke, Target};

use super::{
    LogId, OutboxKey, OutboxState, RecordId, StatusList, StoreError, StoredEdge, StoredLog,
    StoredRow,
};
use crate::RowMac;

/// Converts a time to a column. Times that exceed the column's range become its maximum.
pub(super) fn from_time(time: UnixTime) -> i64 {
    i64::try_from(time.seconds()).unwrap_or(i64::MAX)
}

pub(super) fn to_time(column: i64) -> Result<UnixTime, StoreError> {
    u64::try_from(column)
        .map(UnixTime::from_seconds)
        .map_err(|_| StoreError::damaged("a time lies before 1970"))
}

/// Converts a record's number or a log's size to a column.
pub(super) fn from_seq(seq: u64) -> i64 {
    i64::try_from(seq).unwrap_or(i64::MAX)
}

/// Converts a column to a record's number.
pub(super) fn to_seq(column: i64) -> Result<u64, StoreError> {
    u64::try_from(column).map_err(|_| StoreError::damaged("a record's number is negative"))
}

/// Converts a column to a digest or a salt.
pub(super) fn to_digest(column: &[u8]) -> Result<[u8; 32], StoreError> {
    column.try_into().map_err(|_| StoreError::damaged("a digest is not 32 bytes long"))
}

/// Converts (`list_id`, `drawn_at`, `used_at`, `decoy_seed`, `mac`, `log`) to a status list.
pub(super) fn to_status_list(
    row: (i64, i64, i64, Vec<u8>, Vec<u8>, i64),
) -> Result<StatusList, StoreError> {
    let (list_id, drawn_at, used_at, seed, mac, log) = row;
    Ok(StatusList {
        list_id: list_id.cast_unsigned(),
        log: LogId(log.cast_unsigned()),
        drawn_at: to_time(drawn_at).unwrap_or_default(),
        used_at: to_time(used_at)?,
        decoy_seed: to_digest(&seed).ok(),
        mac: RowMac::from_column(&mac),
    })
}

/// Converts the seed of a list's decoys to a column, which is empty if there is no seed.
pub(super) fn from_seed(seed: Option<[u8; 32]>) -> Vec<u8> {
    seed.map(Vec::from).unwrap_or_default()
}

/// The columns of an outbox row: `receipt`, `position`, `revocation`, `mac`, `state`, `decided_at`,
/// `lease_holder`.
pub(super) type OutboxColumns = (Vec<u8>, i64, Vec<u8>, Vec<u8>, i64, Option<i64>, i64);

/// The columns of an outbox row after the number of its last change.
pub(super) type ChangedColumns = (i64, Vec<u8>, i64, Vec<u8>, Vec<u8>, i64, Option<i64>, i64);

/// Stands for a revocation that cannot be read. It has expired, so it covers nothing.
const UNREADABLE_REVOCATION: Revoke = Revoke {
    owner: RegionNumber::FIRST,
    target: Target::Client(0),
    mode: Mode::Cutoff,
    expires_at: UnixTime::from_seconds(0),
};

pub(super) fn to_outbox(row: OutboxColumns) -> Result<StoredRow, StoreError> {
    let (receipt, position, revocation, mac, state, decided_at, holder) = row;
    let receipt = receipt.try_into();
    let receipt = receipt.map_err(|_| StoreError::damaged("a receipt is not 16 bytes long"))?;
    let position = u32::try_from(position)
        .map_err(|_| StoreError::damaged("a position in the outbox exceeds 32 bits"))?;
    let decided = decided_at.and_then(|index| u64::try_from(index).ok());
    let state = match (state, decided) {
        (0, None) => Some(OutboxState::Pending),
        (1, Some(index)) => Some(OutboxState::Committed { index }),
        (2, Some(index)) => Some(OutboxState::Rejected { index }),
        _ => None,
    };
    let read = Revoke::from_bytes(&revocation).zip(state);
    let (revoke, state) = read.unwrap_or((UNREADABLE_REVOCATION, OutboxState::Pending));
    let mac = RowMac::from_column(&mac);
    let holder = holder.cast_unsigned();
    Ok(StoredRow { key: OutboxKey { receipt, position }, revoke, mac, state, holder })
}

/// Converts columns to a row of the outbox, and the position of the row in the order of changes.
pub(super) fn to_changed(row: ChangedColumns) -> Result<(StoredRow, ChangeCursor), StoreError> {
    let (changed, receipt, position, revocation, mac, state, decided_at, holder) = row;
    let cursor = (changed, receipt.clone(), position);
    let stored = to_outbox((receipt, position, revocation, mac, state, decided_at, holder))?;
    Ok((stored, cursor))
}

/// A position in the order of changes: `changed`, `receipt`, `position`.
pub(super) type ChangeCursor = (i64, Vec<u8>, i64);

/// Returns the start of a page of changes: before the rows of the change `first`, or after the
/// given row.
pub(super) fn from_change_cursor(after: Option<ChangeCursor>, first: i64) -> ChangeCursor {
    after.unwrap_or((first, Vec::new(), -1))
}

/// Returns the start of a page of the outbox: before the first row, or after the given row.
pub(super) fn from_outbox_cursor(after: Option<OutboxKey>) -> (Vec<u8>, i64) {
    after.map_or((Vec::new(), -1), |key| (key.receipt.to_vec(), i64::from(key.position)))
}

/// The columns `log`, `predecessor`, `size`, `frontier`, `end_mac`, `mac`, `timeline`, `claims`,
/// `loss_log`, `loss_seq`, the time of the last record, and `writer_epoch`.
pub(super) type LogColumns = (
    i64,
    NullableInteger,
    i64,
    Vec<u8>,
    Option<Vec<u8>>,
    Option<Vec<u8>>,
    NullableInteger,
    i64,
    NullableInteger,
    NullableInteger,
    NullableInteger,
    i64,
);
type NullableInteger = Option<i64>;

/// Converts the columns to a log and the epoch of its writer.
pub(super) fn to_log(row: LogColumns) -> Result<(StoredLog, i64), StoreError> {
    let (log, predecessor, size, frontier, end_mac, mac, timeline, claims, by, seq, last, epoch) =
        row;
    let id = |column: i64| LogId(column.cast_unsigned());
    let stored = StoredLog {
        log: id(log),
        predecessor: predecessor.map(id),
        edge: to_frontier(size, &frontier)?,
        end_mac: end_mac.as_deref().map(RowMac::from_column),
        is_authentic: false,
        mac: RowMac::from_column(&mac.unwrap_or_default()),
        timeline,
        claims: claims.cast_unsigned(),
        loss: by.zip(seq).map(|(by, seq)| RecordId { log: id(by), seq: seq.cast_unsigned() }),
        last_recorded_at: last.and_then(|last| to_time(last).ok()).unwrap_or_default(),
    };
    Ok((stored, epoch))
}

/// Converts (`log`, `size`, `frontier`, `mac`) to a right edge.
pub(super) fn to_edge(row: (i64, i64, Vec<u8>, Vec<u8>)) -> StoredEdge {
    let (log, size, frontier, mac) = row;
    let log = LogId(log.cast_unsigned());
    match to_frontier(size, &frontier) {
        Ok(edge) => StoredEdge { log, edge, mac: RowMac::from_column(&mac) },
        Err(_) => StoredEdge::new(log, Frontier::empty()),
    }
}

/// Converts (`size`, `anchored_at`, `note`) to a final checkpoint.
pub(super) fn to_final_head(row: (i64, i64, Vec<u8>)) -> Result<FinalHead, StoreError> {
    let (size, anchored_at, note) = row;
    Ok(FinalHead {
        size: u64::try_from(size).map_err(|_| StoreError::damaged("a head's size is negative"))?,
        // No verifier can check this time, so a false one must not keep the note from its readers.
        anchored_at: to_time(anchored_at).unwrap_or_default(),
        // Readers refuse an empty note as they do any unsigned one, and go on with the other logs.
        note: String::from_utf8(note).unwrap_or_default(),
    })
}

/// Converts the two columns of a log's right edge, which must agree on its size.
pub(super) fn to_frontier(size: i64, bytes: &[u8]) -> Result<Frontier, StoreError> {
    // No node starts on such a row, so the steps must work without one.
    let frontier = Frontier::from_bytes(bytes).map_err(|_| {
        StoreError::damaged(
            "a row of `audit_log` has a malformed `frontier`, and `exequatur audit verify` names its \
             log. Keep a copy of the database. Then set `size` and `frontier` to those of that log's \
             greatest row in `audit_edge`, and delete its rows of `audit_segment` whose `first_seq` is \
             not below the new `size`",
        )
    })?;
    if u64::try_from(size) != Ok(frontier.size()) {
        return Err(StoreError::damaged(
            "a row of `audit_log` has another `size` than its tree, and `exequatur audit verify` names \
             its log. Keep a copy of the database. Then set `size` to the number in the first 8 bytes \
             of `frontier` (big-endian), and delete that log's rows of `audit_segment` whose \
             `first_seq` is not below the new `size`",
        ));
    }
    Ok(frontier)
}
