//! Finds the tiles that prove a period, and hands their files to the writer of a bundle.
//!
//! Nothing that is read here has been verified, and the times in the database's columns only say where
//! to look first. A wrong choice cannot make a false claim: the export checks its bundle by the rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use exequatur_archive::{CHECKPOINT, FilePart, LogPath, Tile};
use exequatur_audit::{
    EventKind, Heartbeat, LogTile, ORDER_MARGIN, Pruning, RecordFacts, RegionLog, TILE_WIDTH,
};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_ledger::FinalHead;
use exequatur_store::{LogId, LogReader, StoreError};
use rangemap::RangeSet;

use crate::{
    archives::TileReader,
    auditing::{AuditError, Failure},
};

/// The end of a period that reaches to the checkpoints.
pub(super) const OPEN_END: UnixTime = UnixTime::from_seconds(u64::MAX);
/// The time in which a running node writes a heartbeat.
const HEARTBEAT_WITHIN: Ttl = Ttl::from_seconds(300);
/// How far the search for a recent heartbeat or deletion goes back from the end of a log, in time and
/// in tiles. A node deletes once an hour, and only in full tiles.
const RECENT: Ttl = Ttl::from_seconds(7_200);
const RECENT_TILES: usize = 4;

/// Takes the path and the content of a file.
pub type Sink<'a> = &'a mut dyn FnMut(&str, &[u8]) -> Result<(), AuditError>;

/// The reason why the files of a bundle are not whole.
#[derive(Debug)]
pub enum SelectionError {
    /// The rows of a log do not match its checkpoint, as the clause says. A bundle without it may succeed.
    Mismatch {
        /// The log to leave out.
        log: LogId,
        /// The clause for the operator.
        how: String,
    },
    /// A failure that leaving out a log would not avoid.
    Other(AuditError),
}

/// The files of a bundle so far, under checkpoints that the caller chooses. They are not verified:
/// [`BundleExport`](super::BundleExport) also checks the result.
pub struct Selection<'a> {
    reader: &'a dyn LogReader,
    sink: Sink<'a>,
    period: Range<UnixTime>,
    has_records: bool,
    logs: BTreeMap<LogId, SelectedLog>,
    /// The tiles that were read, by log and index.
    read: BTreeSet<(LogId, u64)>,
    /// The `records_pruned` in those tiles, each with its log and the index of its tile.
    prunings: Vec<(LogId, u64, Pruning)>,
    /// The time for which the region keeps requests, in seconds, by the first of those records.
    kept_for: Option<u64>,
    /// The latest heartbeat in the bundle, if it is late enough for the period.
    roster: Option<Heartbeat>,
    /// Where the search for `records_pruned` continues, once it has begun.
    cursors: Option<Vec<Cursor>>,
}

struct SelectedLog {
    path: LogPath,
    size: u64,
    /// The indexes of the tiles around the period.
    run: Range<u64>,
    /// The time of the first record that the first of them has kept, and of the last record in the last.
    first_at: Option<UnixTime>,
    last_at: Option<UnixTime>,
    /// The records that these tiles lack, and that no record in the bundle names.
    unexplained: RangeSet<u64>,
    /// The indexes of all tiles whose records are in the bundle.
    added: BTreeSet<u64>,
    written: BTreeSet<Tile>,
}

/// What a tile has.
#[derive(Default)]
struct TileFacts {
    first_at: Option<UnixTime>,
    last_at: Option<UnixTime>,
    lacking: RangeSet<u64>,
    /// Its heartbeat with the latest `known_at`.
    heartbeat: Option<Heartbeat>,
}

/// A search through a log in one direction.
struct Cursor {
    log: LogId,
    /// The indexes of the tiles that are left.
    tiles: Range<u64>,
    is_backwards: bool,
    /// The time of the tile that was read last.
    at: Option<UnixTime>,
}

impl<'a> Selection<'a> {
    /// Begins a bundle. Without `has_records` it gets only checkpoints and hashes.
    pub fn new(
        reader: &'a dyn LogReader,
        sink: Sink<'a>,
        period: Range<UnixTime>,
        has_records: bool,
    ) -> Self {
        Self {
            reader,
            sink,
            period,
            has_records,
            logs: BTreeMap::new(),
            read: BTreeSet::new(),
            prunings: Vec::new(),
            kept_for: None,
            roster: None,
            cursors: None,
        }
    }

    /// Adds a log from where the database expects the period, up to a record that is after the period.
    pub async fn add_log(
        &mut self,
        id: LogId,
        path: LogPath,
        head: &FinalHead,
    ) -> Result<(), SelectionError> {
        (self.sink)(&format!("{path}/{CHECKPOINT}"), head.note.as_bytes())?;
        let after = self.period.end.plus(ORDER_MARGIN);
        let expected = self
            .reader
            .records_between(id, self.period.start.minus(ORDER_MARGIN)..after)
            .await
            .map_err(unread(id))?;
        let tiles = head.size.div_ceil(TILE_WIDTH);
        let first = expected.start.min(head.size).saturating_sub(1) / TILE_WIDTH;
        let end = expected.end.div_ceil(TILE_WIDTH).max(first + 1).min(tiles);
        let mut log = SelectedLog {
            path,
            size: head.size,
            run: first..end,
            first_at: None,
            last_at: None,
            unexplained: RangeSet::new(),
            added: BTreeSet::new(),
            written: BTreeSet::new(),
        };
        if !self.has_records {
            log.added.extend(first..end);
            self.logs.insert(id, log);
            return Ok(());
        }
        self.logs.insert(id, log);
        for index in first..tiles {
            let facts = self.add_tile(id, index).await?;
            let Some(log) = self.logs.get_mut(&id) else { break };
            if index == first {
                log.first_at = facts.first_at;
            }
            log.last_at = facts.last_at;
            log.run.end = index + 1;
            log.unexplained.extend(facts.lacking);
            if index + 1 >= end && facts.last_at >= Some(after) {
                break;
            }
        }
        Ok(())
    }

    /// Adds the records before the period that the rule needs, and those that name the deleted ones.
    pub async fn add_beginnings(&mut self) -> Result<(), SelectionError> {
        loop {
            self.explain_deletions().await?;
            let next = self.logs.iter().find(|(_, log)| !self.begins_early_enough(log));
            let Some((id, index)) = next.map(|(id, log)| (*id, log.run.start - 1)) else {
                return Ok(());
            };
            let facts = self.add_tile(id, index).await?;
            if let Some(log) = self.logs.get_mut(&id) {
                log.run.start = index;
                log.first_at = facts.first_at;
                log.unexplained.extend(facts.lacking);
            }
        }
    }

    /// Adds a heartbeat from after the period. The first one names no log that began later. The newest
    /// one knows of more logs that have ended, and serves if no heartbeat closely follows the period.
    pub async fn add_roster(&mut self) -> Result<(), SelectionError> {
        let after = self.period.end.plus(ORDER_MARGIN);
        for (id, tiles) in self.later_tiles() {
            let mut at = self.logs.get(&id).and_then(|log| log.last_at);
            for index in tiles {
                if self.roster.is_some() || at > Some(after.plus(HEARTBEAT_WITHIN)) {
                    break;
                }
                let (_, facts) = self.read_tile(id, index).await?;
                at = facts.last_at.or(at);
                if facts.heartbeat.is_some_and(|heartbeat| heartbeat.known_at >= after) {
                    self.add_tile(id, index).await?;
                }
            }
        }
        let is_finished = |named: &RegionLog| {
            let mut logs = self.logs.values();
            named.ended.is_some()
                || logs.any(|log| log.path.log == named.log && log.last_at >= Some(after))
        };
        if self.roster.as_ref().is_some_and(|roster| roster.logs.iter().all(is_finished)) {
            return Ok(());
        }
        let mut newest = None;
        for (id, tiles) in self.later_tiles() {
            let found = self.find_recent(id, tiles, |_, facts| facts.heartbeat.is_some()).await?;
            let known =
                |(index, facts): (u64, TileFacts)| Some((facts.heartbeat?.known_at, id, index));
            newest = newest.max(found.and_then(known));
        }
        if let Some((_, id, index)) = newest.filter(|(known_at, ..)| *known_at >= after) {
            self.add_tile(id, index).await?;
        }
        Ok(())
    }

    /// Adds the hashes that connect the tiles with the checkpoints. Returns the numbers of the records
    /// around the period in each log.
    pub async fn finish(self) -> Result<BTreeMap<LogPath, Range<u64>>, SelectionError> {
        let mut runs = BTreeMap::new();
        for (id, mut log) in self.logs {
            let mut reader = TileReader::new(self.reader, id);
            let added: RangeSet<u64> = log.added.iter().map(|index| log.records(*index)).collect();
            for records in added {
                for tile in Tile::proving(records, log.size, false) {
                    if log.written.insert(tile)
                        && let Some((tile, file)) = reader.file(tile).await.map_err(unread(id))?
                    {
                        (self.sink)(&format!("{}/{tile}", log.path), &file)?;
                    }
                }
            }
            let end = log.size.min(log.run.end * TILE_WIDTH);
            runs.insert(log.path, log.run.start * TILE_WIDTH..end);
        }
        Ok(runs)
    }

    /// Returns the indexes of each log's tiles after those of the period.
    fn later_tiles(&self) -> Vec<(LogId, Range<u64>)> {
        self.logs.iter().map(|(id, log)| (*id, log.run.end..log.tiles())).collect()
    }

    /// Returns whether the first tile of a log shows that no record of the period precedes it.
    fn begins_early_enough(&self, log: &SelectedLog) -> bool {
        let first = log.run.start * TILE_WIDTH;
        let cutoffs = self.prunings.iter().map(|(.., pruning)| pruning).filter(|pruning| {
            pruning.of_log == log.path.log
                && pruning.records.iter().any(|records| records.contains(&first))
        });
        first == 0
            || log.first_at.is_some_and(|at| at.plus(ORDER_MARGIN) < self.period.start)
            // The period cannot be proven anyway, and a removed log need not be read to its beginning.
            || log.unexplained.contains(&first)
            || log.first_at.is_none()
                && cutoffs
                    .map(Pruning::cutoff)
                    .max()
                    .is_some_and(|cutoff| cutoff.plus(ORDER_MARGIN) <= self.period.start)
    }

    /// Adds the tiles with the records that name the lacking ones. It gives up only after it has read
    /// all logs.
    async fn explain_deletions(&mut self) -> Result<(), SelectionError> {
        let mut compared = 0;
        while self.logs.values().any(|log| !log.unexplained.is_empty()) {
            let Some((id, index, pruning)) = self.prunings.get(compared) else {
                if self.search_next_tile().await? {
                    continue;
                }
                break;
            };
            compared += 1;
            let mut is_needed = false;
            for log in self.logs.values_mut().filter(|log| log.path.log == pruning.of_log) {
                for records in &pruning.records {
                    is_needed |= log.unexplained.overlaps(records);
                    log.unexplained.remove(records.clone());
                }
            }
            if is_needed && self.logs.get(id).is_some_and(|log| !log.added.contains(index)) {
                self.add_tile(*id, *index).await?;
            }
        }
        Ok(())
    }

    /// Reads one more tile. Returns false if none is left.
    ///
    /// A record is deleted soon after the time for which it is kept. So the search begins that much after
    /// the period, in all logs, and continues with whatever is next to that time.
    async fn search_next_tile(&mut self) -> Result<bool, SelectionError> {
        let Some(mut cursors) = self.cursors.take() else {
            self.cursors = Some(self.begin_search().await?);
            return Ok(true);
        };
        let Range { start, end } = self.time_of_deletion();
        let distance = |at: UnixTime| start.since(at).max(at.since(end));
        let left = cursors.iter_mut().filter(|cursor| !cursor.tiles.is_empty());
        let nearest = left.min_by_key(|cursor| cursor.at.map_or(0, distance));
        let has_next = nearest.is_some();
        if let Some(cursor) = nearest
            && let Some(index) =
                if cursor.is_backwards { cursor.tiles.next_back() } else { cursor.tiles.next() }
            && !self.read.contains(&(cursor.log, index))
        {
            cursor.at = self.read_tile(cursor.log, index).await?.1.last_at.or(cursor.at);
        }
        self.cursors = Some(cursors);
        Ok(has_next)
    }

    async fn begin_search(&mut self) -> Result<Vec<Cursor>, SelectionError> {
        for (id, tiles) in self.later_tiles() {
            if self.kept_for.is_none() {
                self.find_recent(id, tiles, |selection, _| selection.kept_for.is_some()).await?;
            }
        }
        let from = self.time_of_deletion().start;
        let mut cursors = Vec::new();
        for (&id, log) in &self.logs {
            let expected =
                self.reader.records_between(id, from..OPEN_END).await.map_err(unread(id))?;
            let middle = expected.start.min(log.size) / TILE_WIDTH;
            for (tiles, is_backwards) in [(middle..log.tiles(), false), (0..middle, true)] {
                cursors.push(Cursor { log: id, tiles, is_backwards, at: None });
            }
        }
        Ok(cursors)
    }

    /// Returns when the requests of the period have probably been deleted.
    fn time_of_deletion(&self) -> Range<UnixTime> {
        let kept_for = self.kept_for.unwrap_or(0);
        let later = |at: UnixTime| UnixTime::from_seconds(at.seconds().saturating_add(kept_for));
        later(self.period.start)..later(self.period.end)
    }

    /// Returns the last of these tiles that is wanted, if it is [recent](RECENT).
    async fn find_recent(
        &mut self,
        id: LogId,
        tiles: Range<u64>,
        is_wanted: impl Fn(&Self, &TileFacts) -> bool,
    ) -> Result<Option<(u64, TileFacts)>, SelectionError> {
        let mut newest = None;
        for (count, index) in (1..).zip(tiles.rev()) {
            let (_, facts) = self.read_tile(id, index).await?;
            if is_wanted(self, &facts) {
                return Ok(Some((index, facts)));
            }
            newest = newest.max(facts.last_at);
            if count >= RECENT_TILES
                && facts.first_at.is_none_or(|at| Some(at.plus(RECENT)) < newest)
            {
                break;
            }
        }
        Ok(None)
    }

    /// Writes the records and the leaves of a tile, unless the bundle has them.
    async fn add_tile(&mut self, id: LogId, index: u64) -> Result<TileFacts, SelectionError> {
        let (source, mut facts) = self.read_tile(id, index).await?;
        let known_at = self.roster.as_ref().map(|roster| roster.known_at);
        let needed = known_at.unwrap_or_else(|| self.period.end.plus(ORDER_MARGIN));
        if let Some(heartbeat) = facts.heartbeat.take_if(|heartbeat| heartbeat.known_at >= needed) {
            self.roster = Some(heartbeat);
        }
        let Some(log) = self.logs.get_mut(&id) else { return Ok(facts) };
        log.added.insert(index);
        // The first two files are those of the records and of their leaves.
        for tile in Tile::proving(log.records(index), log.size, true).take(2) {
            if log.written.insert(tile) {
                let altered = || unread(id)(StoreError::Altered { records: tile.records() });
                if let FilePart::Bytes(tile, file) = tile.part(&source).ok_or_else(altered)? {
                    (self.sink)(&format!("{}/{tile}", log.path), &tile.uncompressed(file))?;
                }
            }
        }
        Ok(facts)
    }

    /// Reads a tile as far as the checkpoint covers it, and notes its `records_pruned`.
    async fn read_tile(
        &mut self,
        id: LogId,
        index: u64,
    ) -> Result<(LogTile, TileFacts), SelectionError> {
        let source = self.reader.tile(id, index).await.map_err(unread(id))?;
        let is_new = self.read.insert((id, index));
        let mut facts = TileFacts::default();
        let mut entries = source.content.entries().unwrap_or_default().iter();
        for seq in self.logs.get(&id).map(|log| log.records(index)).unwrap_or_default() {
            let Some(sealed) = entries.next().and_then(|entry| entry.record()) else {
                facts.lacking.insert(seq..seq + 1);
                continue;
            };
            let json = sealed.record.as_slice();
            let at = RecordFacts::read(json, UnixTime::default()).at;
            facts.first_at = facts.first_at.or(Some(at));
            facts.last_at = Some(at);
            if EventKind::Heartbeat.may_be(json) {
                let both = facts.heartbeat.take().into_iter().chain(Heartbeat::read(json));
                facts.heartbeat = both.max_by_key(|heartbeat| heartbeat.known_at);
            }
            if is_new
                && EventKind::RecordsPruned.may_be(json)
                && let Some(pruning) = Pruning::read(json)
            {
                // The first value is kept, because the search orders its tiles by it.
                self.kept_for = self.kept_for.or(Some(at.since(pruning.requests_before)));
                self.prunings.push((id, index, pruning));
            }
        }
        Ok((source, facts))
    }
}

impl SelectedLog {
    const fn tiles(&self) -> u64 {
        self.size.div_ceil(TILE_WIDTH)
    }

    /// Returns the numbers of the records in a tile.
    fn records(&self, index: u64) -> Range<u64> {
        index * TILE_WIDTH..self.size.min((index + 1) * TILE_WIDTH)
    }
}

/// Separates the faults of one log's rows from a database that fails.
pub(super) fn unread(log: LogId) -> impl Fn(StoreError) -> SelectionError {
    move |error| {
        // The numbers in the error are those of a whole tile, and would blame true records.
        if matches!(error, StoreError::Altered { .. } | StoreError::Damaged { .. }) {
            return SelectionError::Mismatch { log, how: "its rows cannot all be read".to_owned() };
        }
        SelectionError::Other(error.into())
    }
}

impl From<AuditError> for SelectionError {
    fn from(error: AuditError) -> Self {
        Self::Other(error)
    }
}

impl From<SelectionError> for AuditError {
    fn from(error: SelectionError) -> Self {
        match error {
            SelectionError::Mismatch { log, how } => Self::new(
                Failure::Refused,
                format_args!(
                    "log {log} cannot be exported: {how}. Run `exequatur audit verify --log {log}`"
                ),
            ),
            SelectionError::Other(error) => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use exequatur_archive::{PeriodCheck, PeriodVerdict, Verifier};
    use exequatur_audit::{Entry, Frontier, Salts, TileContent, seal};
    use exequatur_store::{FoundLog, LogRecord, LogSpan, LogSummary};
    use exequatur_verify::jose::base64_padded;
    use futures_util::future::{BoxFuture, FutureExt as _, ready};
    use serde_json::{Value, json};

    use super::*;

    /// The logs 0 and 1 have 40 tiles, with a record every 10 seconds from the time 0.
    const SIZE: u64 = 40 * TILE_WIDTH;

    struct Logs {
        tiles: Vec<Vec<LogTile>>,
        heads: Vec<FinalHead>,
        /// What the columns claim of every period, if they were changed.
        claim: Option<Range<u64>>,
        /// The tiles that were read, by log and index.
        read: Mutex<BTreeSet<(u64, u64)>>,
    }

    impl Logs {
        /// `special` returns a record without its time. `deleted` are records of log 0.
        fn new(special: impl Fn(u64, u64) -> Option<Value>, deleted: &Range<u64>) -> Self {
            let salts = Salts { record: [1; 32], personal: [2; 32] };
            let mut logs =
                Self { tiles: vec![], heads: vec![], claim: None, read: Mutex::default() };
            for log in 0..2 {
                let mut tree = Frontier::empty();
                let mut tiles = Vec::new();
                while tree.size() < SIZE {
                    let base = tree.clone();
                    let mut entries = Vec::new();
                    for seq in base.size()..base.size() + TILE_WIDTH {
                        let mut record =
                            special(log, seq).unwrap_or_else(|| json!({ "event": "e" }));
                        record["at"] = json!(seq * 10);
                        let sealed = seal(record.to_string().into_bytes(), None, &salts);
                        tree.push(sealed.leaf);
                        entries.push(if log == 0 && deleted.contains(&seq) {
                            Entry::Deleted(sealed.leaf)
                        } else {
                            Entry::Record(sealed)
                        });
                    }
                    tiles.push(LogTile { base, content: TileContent::Entries(entries) });
                }
                let root = base64_padded(&tree.root());
                let note = format!("exequatur/0/1/{log}\n{SIZE}\n{root}\n\n— unchecked AAAAAAAA\n");
                logs.heads.push(FinalHead { size: SIZE, anchored_at: UnixTime::default(), note });
                logs.tiles.push(tiles);
            }
            logs
        }

        /// Returns the verdict on the bundle of a period, and the number of its files of records.
        async fn export(&self, period: Range<u64>) -> (PeriodVerdict, usize) {
            let period = UnixTime::from_seconds(period.start)..UnixTime::from_seconds(period.end);
            let mut files = BTreeMap::<String, Vec<u8>>::new();
            let mut sink = |path: &str, file: &[u8]| -> Result<(), AuditError> {
                assert!(files.insert(path.to_owned(), file.to_vec()).is_none(), "{path}");
                Ok(())
            };
            let mut selection = Selection::new(self, &mut sink, period.clone(), true);
            for (id, head) in (0..).map(LogId).zip(&self.heads) {
                let path = LogPath { region: "eu".to_owned(), log: id.to_string() };
                selection.add_log(id, path, head).await.unwrap();
            }
            selection.add_beginnings().await.unwrap();
            selection.add_roster().await.unwrap();
            // The hashes of level 1 are made from all tiles, which is no part of the search.
            let searched = self.read.lock().unwrap().clone();
            selection.finish().await.unwrap();
            *self.read.lock().unwrap() = searched;
            let mut check = PeriodCheck::new(period);
            let found = Verifier::default().verify(&files, &mut |record| check.note(record));
            let count = files.keys().filter(|path| path.contains("/entries/")).count();
            (check.decide(&found.unwrap(), None).verdict, count)
        }
    }

    impl LogReader for Logs {
        fn logs(&self) -> BoxFuture<'_, Result<Vec<LogSummary>, StoreError>> {
            unreachable!()
        }

        fn tail(&self, _: LogId) -> BoxFuture<'_, Result<Frontier, StoreError>> {
            unreachable!()
        }

        fn page(
            &self,
            _: LogId,
            _: u64,
            _: u32,
        ) -> BoxFuture<'_, Result<Vec<LogRecord>, StoreError>> {
            unreachable!()
        }

        fn final_head(
            &self,
            _: LogId,
            _: Option<u64>,
        ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
            unreachable!()
        }

        fn span(&self, _: LogId, _: Range<u64>) -> BoxFuture<'_, Result<LogSpan, StoreError>> {
            unreachable!()
        }

        fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
            unreachable!()
        }

        fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
            self.read.lock().unwrap().insert((log.0, index));
            let tiles = &self.tiles[usize::try_from(log.0).unwrap()];
            ready(Ok(tiles[usize::try_from(index).unwrap()].clone())).boxed()
        }

        fn records_between(
            &self,
            _: LogId,
            period: Range<UnixTime>,
        ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
            let seq = |at: UnixTime| SIZE.min(at.seconds() / 10);
            ready(Ok(self.claim.clone().unwrap_or(seq(period.start)..seq(period.end)))).boxed()
        }
    }

    fn heartbeat(seq: u64) -> Value {
        let logs = [0, 1].map(|log| json!({ "log": LogId(log).to_string() }));
        json!({ "event": "heartbeat", "known_at": seq * 10, "logs": logs })
    }

    /// Returns the record `seq`, which deletes the records of log 0 from 5,000 to 6,000 records ago.
    fn pruning(seq: u64) -> Value {
        json!({
            "event": "records_pruned", "of_log": LogId(0).to_string(),
            "records": [{ "start": seq - 6_000, "end": seq - 5_000 }],
            "requests_before": (seq - 5_000) * 10, "changes_before": 0,
        })
    }

    #[tokio::test]
    async fn the_borders_are_found_whatever_the_columns_say() {
        let special = |_, seq: u64| seq.is_multiple_of(24).then(|| heartbeat(seq));
        let mut logs = Logs::new(special, &(0..0));
        assert_eq!(logs.export(26_000..27_000).await, (PeriodVerdict::Complete, 2));
        for claim in [0..0, SIZE..SIZE, 2_650..2_651] {
            logs.claim = Some(claim);
            assert_eq!(logs.export(20_000..40_000).await.0, PeriodVerdict::Complete);
        }
    }

    #[tokio::test]
    async fn a_period_from_before_the_first_heartbeat_gets_the_newest_one() {
        let special = |log, seq| (log == 1 && seq == SIZE - 300).then(|| heartbeat(seq));
        let logs = Logs::new(special, &(0..0));
        assert_eq!(logs.export(26_000..27_000).await, (PeriodVerdict::Complete, 3));
    }

    #[tokio::test]
    async fn deletions_are_found_in_another_log_without_reading_all_of_it() {
        let special = |log, seq: u64| match (log, seq % 1_000) {
            (1, 0) if seq >= 6_000 => Some(pruning(seq)),
            _ => (seq % 24 == 1).then(|| heartbeat(seq)),
        };
        let logs = Logs::new(special, &(0..5_000));
        assert_eq!(logs.export(26_000..27_000).await.0, PeriodVerdict::PartlyDeleted);
        // The period is in tile 10, and was deleted in tile 31.
        let read = logs.read.lock().unwrap().clone();
        assert!(
            read.contains(&(1, 31)) && !read.contains(&(1, 15)) && !read.contains(&(1, 3)),
            "{read:?}"
        );
        // No record names these.
        let removed = Logs::new(special, &(0..5_300));
        assert_eq!(removed.export(51_000..52_000).await.0, PeriodVerdict::NotProven);
    }
}
