//! Copies the events of the audit log to files and to standard output, for log collectors.
//!
//! The log in the database is the queue: a stream reads committed records, writes them, and then
//! saves its position. So a record is copied at least once, and twice if the node is stopped in
//! between. No request waits for a stream.
//!
//! A stream sends only what it has proven against a trusted head, so a writer of the database can neither
//! make up an event nor hide one. The position stays before a record that cannot be proven, until its row
//! is put back. Later tiles are copied meanwhile, so that one false row does not silence the stream.

mod destination;
mod position;
mod report;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_audit::{ExportedEvent, PublicRecord, RecordFacts, SealedRecord, TILE_WIDTH};
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::{
    blocking::{self, BlockingExecutor, JobError},
    clock::Clock,
    error_chain::with_causes,
    sync::lock,
    telemetry::metrics::{Metrics, StreamMeters},
};
use exequatur_policy::config::{AuditStream, StreamFormat};
use exequatur_store::{
    DatabaseLogs, Head, LogId, ProofError, RecordedDeletions, Store, StoreError, StreamPosition,
    TrustedHeads, provable_head, provable_heads, prove_records,
};
use rangemap::RangeSet;
use tokio::time::{sleep, timeout};

use self::{destination::Destination, position::note_beginning};

pub use position::{Beginnings, stream_position};
pub use report::StreamReport;

/// The interval at which new records are copied and the position is saved.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of records that share one proof. A proof reads a dozen more tiles if the stream has a long
/// backlog, and none if the page ends at the head.
const PAGE_RECORDS: u64 = 8 * TILE_WIDTH;
/// The pause between two pages, so that a stream with a backlog leaves the database to requests. It
/// still copies 10,000 records a second.
const PAGE_PAUSE: Duration = Duration::from_millis(200);
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// The interval of `stream_alive` events. A receiver can raise an alarm if they stop.
const ALIVE_EVERY: Duration = Duration::from_secs(60);
/// The time after which this node copies the records of a node that no longer does.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(300);

/// The parts of a node that its audit streams use.
#[derive(Clone)]
pub struct StreamParts {
    /// The database with the records.
    pub store: Arc<dyn Store>,
    /// The log, whose head says when there are new records.
    pub log: AuditLog,
    /// The heads against which records are proven.
    pub heads: Arc<dyn TrustedHeads>,
    /// The region, which every event names.
    pub region: RegionId,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Runs writes, which may block.
    pub blocking: Arc<dyn BlockingExecutor>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
}

/// Copies the audit log to one destination.
pub struct StreamCopier {
    settings: AuditStream,
    parts: StreamParts,
    destination: Arc<Mutex<Destination>>,
    progress: Arc<Progress>,
    /// The position at which a new stream begins. In a later log, it begins at the first record.
    first: StreamPosition,
    /// The position in this node's log, or `None` if it must be read from the database.
    position: Option<StreamPosition>,
    /// The time of the next `stream_alive` event.
    alive_at: Duration,
    /// The records that this process has copied or rightly left out, also those after a fault.
    copied: BTreeMap<LogId, RangeSet<u64>>,
    /// The first records of each log that the last attempt could not prove.
    unproven: BTreeMap<LogId, Range<u64>>,
    deletions: RecordedDeletions,
}

/// One attempt to copy a log to its end.
struct Pass {
    log: LogId,
    /// The number of the first record that was not tried yet.
    next: u64,
    /// The number of records of a page. After a mismatch it is that of one tile.
    page_records: u64,
    /// The first records that could not be proven.
    unproven: Option<Range<u64>>,
}

/// The progress of a stream, as the report shows it.
#[derive(Debug)]
struct Progress {
    stream: String,
    /// The number of the first record of this node's log that is not copied.
    next: AtomicU64,
    /// The reason why nothing is copied now.
    fault: Mutex<Option<Fault>>,
    meters: StreamMeters,
}

/// The reason why a stream stands still.
#[derive(Debug)]
struct Fault {
    /// The error with its causes.
    text: String,
    /// The error of the destination, if a write has failed.
    write: Option<io::ErrorKind>,
    /// True if records cannot be proven.
    is_unproven: bool,
}

/// The reason why records were not copied.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error(transparent)]
    BrokeOff(#[from] JobError),
    #[error("another process copies the same log")]
    Moved,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "has not copied record {} of log {log}: the database lacks one of the records {} to {}, or the \
         rows that prove them do not match the log's tree. Run `exequatur audit verify --log {log}`",
        records.start,
        // A proof is about whole tiles, so the false row may be one that was copied before.
        records.start - records.start % TILE_WIDTH,
        records.end.next_multiple_of(TILE_WIDTH).saturating_sub(1)
    )]
    Unproven { log: LogId, records: Range<u64> },
    #[error("cannot write to its destination")]
    Write(#[source] io::Error),
}

/// Creates the copiers of all streams, and the report about them. New streams begin with the next
/// record. Relative paths begin at `directory`.
#[must_use]
pub fn audit_streams(
    streams: &[AuditStream],
    directory: &Path,
    parts: &StreamParts,
) -> (Vec<StreamCopier>, StreamReport) {
    let first = parts.log.end();
    let copier = |settings: &AuditStream| StreamCopier {
        settings: settings.clone(),
        parts: parts.clone(),
        destination: Arc::new(Mutex::new(Destination::new(&settings.to, directory))),
        progress: Arc::new(Progress {
            stream: settings.name.clone(),
            next: AtomicU64::new(first.next),
            fault: Mutex::default(),
            meters: parts.metrics.audit_stream(&settings.name),
        }),
        first,
        position: None,
        alive_at: parts.clock.monotonic(),
        copied: BTreeMap::new(),
        unproven: BTreeMap::new(),
        deletions: RecordedDeletions::default(),
    };
    let copiers: Vec<StreamCopier> = streams.iter().map(copier).collect();
    let progress = copiers.iter().map(|copier| Arc::clone(&copier.progress)).collect();
    (copiers, StreamReport::new(progress, parts))
}

impl StreamCopier {
    /// Copies new records as long as the node runs. Never returns.
    pub async fn run(mut self) -> Infallible {
        loop {
            if self.copy_once().await {
                self.wait().await;
            } else {
                sleep(RETRY).await;
            }
        }
    }

    /// Copies what is new now. Returns false after a fault, which the [`StreamReport`] then shows.
    pub async fn copy_once(&mut self) -> bool {
        loop {
            let copied = self.copy().await;
            self.progress.note(copied.as_ref().err());
            // After `Moved`, another process has changed the position. The next attempt reads it
            // again.
            if !matches!(copied, Err(StreamError::Moved)) {
                return copied.is_ok();
            }
        }
    }

    /// Waits until there are new records, or until the next `stream_alive` event is due.
    async fn wait(&self) {
        sleep(INTERVAL).await;
        let mut log = self.parts.log.clone();
        let next = self.progress.next.load(Ordering::Relaxed);
        let copied = self.position.map(|position| position.log);
        let grown = async {
            while log.head().size <= next && copied == Some(log.history().log) {
                if !log.changed().await {
                    // The node stops.
                    std::future::pending::<()>().await;
                }
            }
        };
        let alive_in = self.alive_at.saturating_sub(self.parts.clock.monotonic());
        let _ = timeout(alive_in, grown).await;
    }

    /// Copies all new records, and says that the stream is alive.
    async fn copy(&mut self) -> Result<(), StreamError> {
        let from = match self.position.take() {
            Some(position) if position.log == self.parts.store.log() => position,
            Some(replaced) => {
                // The node has begun a new log. The rest of the old one is copied first, so that
                // events keep their order.
                self.copy_from(replaced).await?;
                self.begin().await?
            }
            None => self.begin().await?,
        };
        self.progress.next.store(from.next, Ordering::Relaxed);
        let position = self.copy_from(from).await?;
        self.position = Some(position);
        let now = self.parts.clock.monotonic();
        if now >= self.alive_at {
            let at = self.parts.clock.now();
            self.copy_abandoned(position.log, at.minus(ABANDONED_AFTER)).await?;
            let region = &self.parts.region;
            let alive = ExportedEvent::stream_alive(region, position.log.0, position.next, at);
            self.write(self.line(&alive).into_bytes()).await?;
            self.alive_at = now + ALIVE_EVERY;
        }
        match self.unproven.first_key_value() {
            Some((&log, records)) => Err(StreamError::Unproven { log, records: records.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the position in this node's log.
    async fn begin(&self) -> Result<StreamPosition, StreamError> {
        let store = self.parts.store.as_ref();
        let stream = &self.settings.name;
        let log = store.log();
        let saved = stream_position(store, stream, log).await?;
        let first = if log == self.first.log { self.first } else { StreamPosition::new(log, 0) };
        let position = saved.unwrap_or(first);
        // A stream with a position notes it too, because a restored database may lack the note.
        note_beginning(store, stream, position).await?;
        if saved.is_none() && !store.move_stream(stream, None, first).await? {
            return Err(StreamError::Moved);
        }
        Ok(position)
    }

    /// Copies the rest of each other log in which the stream's next record is from before a time. Nothing
    /// else copies such a log any longer.
    async fn copy_abandoned(&mut self, own: LogId, before: UnixTime) -> Result<(), StreamError> {
        let store = Arc::clone(&self.parts.store);
        let mut heads = provable_heads(store.as_ref(), self.parts.heads.as_ref()).await?;
        heads.remove(&own);
        self.unproven.retain(|log, _| *log == own);
        for (log, head) in heads {
            let position = stream_position(store.as_ref(), &self.settings.name, log).await?;
            let Some(position) = position.filter(|position| position.next < head.size) else {
                continue;
            };
            // The time is the record's own: a false column could make the log look busy indefinitely.
            let next = position.next..position.next + 1;
            let proven = self.prove(log, next, &head).await?.unwrap_or_default();
            let is_recent = proven.first().is_some_and(|(_, sealed)| {
                RecordFacts::read(&sealed.record, UnixTime::default()).at >= before
            });
            if !is_recent {
                self.copy_from(position).await?;
            }
        }
        Ok(())
    }

    /// Copies the records of a log from a position to its head. Returns the new position, which is before
    /// the first record that could not be proven.
    async fn copy_from(&mut self, from: StreamPosition) -> Result<StreamPosition, StreamError> {
        let StreamParts { store, log, clock, .. } = self.parts.clone();
        let mut pass =
            Pass { log: from.log, next: from.next, page_records: PAGE_RECORDS, unproven: None };
        let mut saved = from;
        let mut save_at = clock.monotonic() + INTERVAL;
        loop {
            // Requests come first: the stream pauses while many records wait for the database.
            while log.is_busy() {
                sleep(PAGE_PAUSE).await;
            }
            let is_last = self.copy_page(&mut pass).await?;
            // The position moves only over records that were copied without a gap, so a restart
            // tries an unproven record again.
            let run = self.copied.get(&from.log).and_then(|copied| copied.get(&saved.next));
            let at = run.map(|run| StreamPosition::new(from.log, run.end));
            if let Some(at) = at.filter(|_| is_last || clock.monotonic() >= save_at) {
                if !store.move_stream(&self.settings.name, Some(saved.next), at).await? {
                    return Err(StreamError::Moved);
                }
                saved = at;
                save_at = clock.monotonic() + INTERVAL;
                if at.log == store.log() {
                    self.progress.next.store(at.next, Ordering::Relaxed);
                }
            }
            if is_last {
                break;
            }
            sleep(PAGE_PAUSE).await;
        }
        self.unproven.remove(&from.log);
        if let Some(records) = pass.unproven {
            // A proof reads both tables of records, and cannot tell which one has the false row.
            store.report_row("audit_segment");
            self.unproven.insert(from.log, records);
        }
        Ok(saved)
    }

    /// Proves and copies the next page of records that were not copied yet. Returns true if the pass has
    /// reached the head.
    async fn copy_page(&mut self, pass: &mut Pass) -> Result<bool, StreamError> {
        let store = Arc::clone(&self.parts.store);
        let heads = Arc::clone(&self.parts.heads);
        let log = pass.log;
        let head = provable_head(store.as_ref(), log, heads.newest(log)).await?;
        let Some(head) = head.filter(|head| pass.next < head.size) else { return Ok(true) };
        let rest = pass.next..head.size;
        let Some(gap) = self.copied.entry(log).or_default().gaps(&rest).next() else {
            return Ok(true);
        };
        // Pages end at multiples of their size, because a proof is about whole tiles.
        let page = gap.start..gap.end.min((gap.start + 1).next_multiple_of(pass.page_records));
        match self.prove(log, page.clone(), &head).await? {
            // A second attempt holds back as few records as possible. It also takes the head anew: the
            // database may have failed over in between, which is no forgery.
            None if pass.page_records > TILE_WIDTH => {
                pass.page_records = TILE_WIDTH;
                return Ok(false);
            }
            None => {
                pass.unproven.get_or_insert_with(|| page.clone());
            }
            Some(proven) => {
                // Records are deleted before they are copied only if the stream was removed for a time,
                // or has lost its position.
                let hidden = self
                    .deletions
                    .hidden(store.as_ref(), heads.as_ref(), log, page.clone(), &proven)
                    .await?;
                let lacking = page.end - page.start - proven.len() as u64;
                if lacking > 0 && hidden.is_empty() {
                    tracing::warn!(%log, from = page.start, count = lacking,
                        "audit records were deleted after their period and are not copied");
                }
                // The records count as copied only after the write. A crash in between repeats
                // them, but loses none.
                self.write(self.lines(log, proven)).await?;
                self.copied.entry(log).or_default().extend(hidden.gaps(&page));
                pass.unproven = pass.unproven.take().or_else(|| hidden.iter().next().cloned());
            }
        }
        pass.next = page.end;
        Ok(page.end == head.size)
    }

    /// Returns the records of a range that the database has, or `None` if its rows do not match the head.
    async fn prove(
        &self,
        log: LogId,
        records: Range<u64>,
        head: &Head,
    ) -> Result<Option<Vec<(u64, SealedRecord)>>, StoreError> {
        match prove_records(&DatabaseLogs(self.parts.store.as_ref()), log, records, head).await {
            Ok(proven) => Ok(Some(proven)),
            Err(ProofError::Mismatch { .. }) => Ok(None),
            Err(ProofError::Store(error)) => Err(error),
        }
    }

    /// Returns the lines for the selected events among these records.
    fn lines(&self, log: LogId, records: Vec<(u64, SealedRecord)>) -> Vec<u8> {
        let mut lines = Vec::new();
        let withheld = &self.settings.withheld;
        for (seq, sealed) in records {
            // A record is left out as soon as its user may be among the withheld ones.
            let user = || RecordFacts::from_sealed(&sealed, UnixTime::default()).user;
            if !withheld.is_empty() && user().may_be_among(withheld) {
                continue;
            }
            let record = PublicRecord { log: log.0, seq, leaf: sealed.leaf, json: sealed.record };
            match ExportedEvent::from_record(&self.parts.region, &record) {
                Ok(event) if self.selects(&event) => {
                    lines.extend_from_slice(self.line(&event).as_bytes());
                }
                Ok(_) => {}
                Err(_) => tracing::error!(%log, record = seq,
                    "an audit record is not a JSON object and is not copied"),
            }
        }
        lines
    }

    fn selects(&self, event: &ExportedEvent) -> bool {
        let wanted = self.settings.events.as_ref();
        wanted.is_none_or(|events| event.kind().is_some_and(|kind| events.contains(&kind)))
    }

    fn line(&self, event: &ExportedEvent) -> String {
        let line = match self.settings.format {
            StreamFormat::Json => event.to_json(),
            StreamFormat::Ocsf => event.to_ocsf(),
        };
        line + "\n"
    }

    async fn write(&self, lines: Vec<u8>) -> Result<(), StreamError> {
        if lines.is_empty() {
            return Ok(());
        }
        let destination = Arc::clone(&self.destination);
        let written = blocking::run(Arc::clone(&self.parts.blocking), move || {
            lock(&destination).write(&lines)
        });
        written.await?.map_err(StreamError::Write)
    }
}

impl Progress {
    /// Remembers a fault for the report, and logs when it begins and when it ends.
    fn note(&self, error: Option<&StreamError>) {
        let error = error.filter(|error| !matches!(error, StreamError::Moved));
        let now = error.map(|error| Fault {
            text: with_causes(error),
            write: if let StreamError::Write(cause) = error { Some(cause.kind()) } else { None },
            is_unproven: matches!(error, StreamError::Unproven { .. }),
        });
        let mut fault = lock(&self.fault);
        let stream = &self.stream;
        match (&now, fault.is_some()) {
            (Some(Fault { text, .. }), false) => {
                let error = text.as_str();
                tracing::warn!(stream, error, "cannot copy the audit log: the node tries again");
            }
            (None, true) => tracing::info!(stream, "copies the audit log again"),
            (Some(_), true) | (None, false) => {}
        }
        *fault = now;
    }
}
