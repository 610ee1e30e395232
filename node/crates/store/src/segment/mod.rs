//! The rows that hold audit records. A batch is saved as one row of `audit_segment`, together with
//! its issued tokens. A segment never crosses a multiple of 256, so such a batch has several. When
//! the tokens have expired, the segments of 256 records become one row of `audit_tile`.
//!
//! Leaves are computed from the records, and stored only for those that were deleted. Each row has the [tip] of the tree
//! after its last record, which shows where a log was changed.

mod find;
pub mod format;
mod index;
mod inspect;
mod pack;
mod read;
mod rewrite;

use exequatur_audit::{Frontier, PersonalPart, SealedRecord, TILE_WIDTH};
use exequatur_core::time::UnixTime;

pub(crate) use self::{
    find::find_person,
    index::{Change, index_step, indexed_logs},
    inspect::{find_logs, read_span},
    pack::{DELETE_SEGMENTS, INSERT_TILE, PackedTile, pack},
    read::{Parts, read_page, read_tile, records_between},
    rewrite::{DUE_TILES, Rewriter},
};
#[cfg(test)]
pub(crate) use self::{pack::DUE, read::select_page, rewrite::select_due};
use crate::{
    AppendItem, IssuedToken, LiveTokenKey, LogId, StoreError,
    backend::{
        Value::{self, Bytes, Number, Optional, OptionalBytes},
        log,
    },
    column,
};

/// Returns the first eight bytes of a tree's root. They reveal a database that has gone back in
/// time, and damage. They are no proof: a writer of the database can compute them too.
#[must_use]
pub fn tip(tree: &Frontier) -> i64 {
    i64::from_be_bytes(tree.root().first_chunk().copied().unwrap_or_default())
}

/// The columns that segments and tiles share. The migrations describe them.
pub(crate) struct RecordRow {
    pub(crate) first_seq: i64,
    pub(crate) records: i64,
    pub(crate) base: Option<Vec<u8>>,
    pub(crate) tip: i64,
    pub(crate) newest: i64,
    pub(crate) personal_since: Option<i64>,
    pub(crate) entries: Vec<u8>,
    pub(crate) times: Vec<u8>,
    pub(crate) personal: Option<Vec<u8>>,
}

/// A row of `audit_segment`.
pub(crate) struct Segment {
    pub(crate) row: RecordRow,
    pub(crate) live_until: Option<i64>,
    pub(crate) live: Option<Vec<u8>>,
}

impl RecordRow {
    /// Creates the row of records that follow `tree`, and adds them to it.
    fn new(tree: &mut Frontier, records: &[(UnixTime, &SealedRecord)]) -> Result<Self, StoreError> {
        let first_seq = tree.size();
        let base = first_seq.is_multiple_of(TILE_WIDTH).then(|| tree.to_bytes());
        let (times, sealed): (Vec<UnixTime>, Vec<&SealedRecord>) = records.iter().copied().unzip();
        sealed.iter().for_each(|record| tree.push(record.leaf));
        let parts: Vec<_> = sealed.iter().map(|record| record.personal.as_ref()).collect();
        let (personal_since, personal) = personal_columns(&times, &parts)?.unzip();
        Ok(Self {
            first_seq: column::from_seq(first_seq),
            records: column::from_seq(tree.size() - first_seq),
            base,
            tip: tip(tree),
            newest: times.iter().copied().max().map_or(0, column::from_time),
            personal_since,
            entries: format::write_entries(&sealed).ok_or_else(too_long)?,
            times: format::write_times(&times),
            personal,
        })
    }

    /// Returns the log and the fields, in their order.
    pub(crate) fn into_values(self, of: LogId) -> Vec<Value> {
        vec![
            log(of),
            Number(self.first_seq),
            Number(self.records),
            OptionalBytes(self.base),
            Number(self.tip),
            Number(self.newest),
            Optional(self.personal_since),
            Bytes(self.entries),
            Bytes(self.times),
            OptionalBytes(self.personal),
        ]
    }
}

impl Segment {
    /// Returns the segments of items whose records follow `base`.
    ///
    /// # Errors
    /// Returns [`StoreError::Refused`] for a record that is too long, a token without a record, or
    /// a token without a `key`.
    pub(crate) fn cut(
        base: &Frontier,
        items: &[&AppendItem],
        key: Option<&LiveTokenKey>,
    ) -> Result<Vec<Self>, StoreError> {
        if items.iter().any(|item| item.issued.is_some() && item.record.is_none()) {
            return Err(StoreError::Refused { code: "a token has no record".to_owned() });
        }
        let recorded = items.iter().filter_map(|item| Some((*item, item.record.as_ref()?)));
        let mut recorded = recorded.peekable();
        let mut tree = base.clone();
        let mut segments = Vec::new();
        while recorded.peek().is_some() {
            let mut records = Vec::new();
            let mut tokens = Vec::<&IssuedToken>::new();
            for _ in tree.size() % TILE_WIDTH..TILE_WIDTH {
                // A bundle has as many entries as a tile has records, and actors take some of them.
                let fits = |(item, _): &(&AppendItem, _)| {
                    records.is_empty() || ((tokens.len() + item.acting.len()) as u64) < TILE_WIDTH
                };
                let Some((item, record)) = recorded.next_if(fits) else { break };
                records.push((item.recorded_at, record));
                tokens.extend(item.issued.iter().chain(&item.acting));
            }
            let live_until = tokens.iter().map(|token| column::from_time(token.expires_at)).max();
            let live = tokens.first().map(|first| {
                let plain = format::write_tokens(&tokens).ok_or_else(too_long)?;
                key.and_then(|key| key.seal(first, plain)).ok_or_else(|| StoreError::Refused {
                    code: "live tokens cannot be encrypted".to_owned(),
                })
            });
            let row = RecordRow::new(&mut tree, &records)?;
            let live = live.transpose()?;
            segments.push(Self { row, live_until, live });
        }
        Ok(segments)
    }
}

/// Returns the columns `personal_since` and `personal`, or `None` if no record has a personal part.
fn personal_columns(
    times: &[UnixTime],
    parts: &[Option<&PersonalPart>],
) -> Result<Option<(i64, Vec<u8>)>, StoreError> {
    let with_part = times.iter().zip(parts).filter(|(_, part)| part.is_some());
    let Some(since) = with_part.map(|(time, _)| *time).min() else { return Ok(None) };
    Ok(Some((column::from_time(since), format::write_personal(parts).ok_or_else(too_long)?)))
}

fn too_long() -> StoreError {
    StoreError::Refused { code: "a record is too long for a segment".to_owned() }
}
