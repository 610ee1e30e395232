//! Copies the events of the audit log to files and to standard output, for log collectors.
//!
//! The log in the database is the queue: a stream reads committed records, writes them, and then
//! saves its position. So a record is copied at least once, and twice if the node is stopped in
//! between. No request waits for a stream.

mod destination;
mod report;
#[cfg(test)]
mod stream_test;

use std::{
    convert::Infallible,
    io,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use exequatur_audit::{ExportedEvent, PublicRecord};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_platform::{
    blocking::{self, BlockingExecutor, JobError},
    clock::Clock,
    error_chain::with_causes,
    sync::lock,
    telemetry::metrics::{Metrics, StreamMeters},
};
use exequatur_policy::config::{AuditStream, StreamFormat};
use exequatur_store::{PAGE_RECORDS_MAX, Store, StoreError, StreamPosition};
use tokio::time::{sleep, timeout};

use super::AuditLog;
use destination::Destination;

pub use report::StreamReport;

/// The interval at which new records are copied and the position is saved.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two pages, so that a stream with a backlog leaves the database to requests. It
/// still copies 10,000 records a second.
const PAGE_PAUSE: Duration = Duration::from_millis(50);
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
    };
    let copiers: Vec<StreamCopier> = streams.iter().map(copier).collect();
    let progress = copiers.iter().map(|copier| Arc::clone(&copier.progress)).collect();
    (copiers, StreamReport::new(progress, parts))
}

impl StreamCopier {
    /// Copies new records as long as the node runs. Never returns.
    pub async fn run(mut self) -> Infallible {
        loop {
            let copied = self.copy().await;
            self.progress.note(copied.as_ref().err());
            match copied {
                Ok(()) => self.wait().await,
                // The next attempt reads the position again.
                Err(StreamError::Moved) => {}
                Err(StreamError::BrokeOff(_) | StreamError::Store(_) | StreamError::Write(_)) => {
                    sleep(RETRY).await;
                }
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
                self.copy_from(replaced).await?;
                self.begin().await?
            }
            None => self.begin().await?,
        };
        self.progress.next.store(from.next, Ordering::Relaxed);
        let position = self.copy_from(from).await?;
        self.position = Some(position);
        let (now, log) = (self.parts.clock.monotonic(), position.log);
        if now < self.alive_at {
            return Ok(());
        }
        let at = self.parts.clock.now();
        let before = at.minus(ABANDONED_AFTER);
        for other in self.parts.store.abandoned_streams(&self.settings.name, before).await? {
            self.copy_from(other).await?;
        }
        let alive = ExportedEvent::stream_alive(&self.parts.region, log.0, position.next, at);
        self.write(self.line(&alive).into_bytes()).await?;
        self.alive_at = now + ALIVE_EVERY;
        Ok(())
    }

    /// Returns the position in this node's log.
    async fn begin(&self) -> Result<StreamPosition, StreamError> {
        let StreamParts { store, .. } = &self.parts;
        let (stream, log) = (&self.settings.name, store.log());
        if let Some(position) = store.stream_position(stream, log).await? {
            return Ok(position);
        }
        let first = if log == self.first.log { self.first } else { StreamPosition::new(log, 0) };
        match store.move_stream(stream, None, first).await? {
            true => Ok(first),
            false => Err(StreamError::Moved),
        }
    }

    /// Copies the records of a log from a position to the end. Returns the new position.
    async fn copy_from(&self, from: StreamPosition) -> Result<StreamPosition, StreamError> {
        let StreamParts { store, log, clock, .. } = &self.parts;
        let (mut saved, mut at) = (from, from);
        let mut save_at = clock.monotonic() + INTERVAL;
        loop {
            while log.is_busy() {
                sleep(PAGE_PAUSE).await;
            }
            let is_last = self.copy_page(&mut at).await?;
            if at != saved && (is_last || clock.monotonic() >= save_at) {
                if !store.move_stream(&self.settings.name, Some(saved.next), at).await? {
                    return Err(StreamError::Moved);
                }
                (saved, save_at) = (at, clock.monotonic() + INTERVAL);
                if at.log == store.log() {
                    self.progress.next.store(at.next, Ordering::Relaxed);
                }
            }
            if is_last {
                return Ok(at);
            }
            sleep(PAGE_PAUSE).await;
        }
    }

    /// Copies a page of records, and moves the position behind it. Returns true if the page is not
    /// full. Records that cannot be read are skipped, so that they do not hold back all later ones.
    async fn copy_page(&self, at: &mut StreamPosition) -> Result<bool, StreamError> {
        let records = match self.parts.store.public_records(*at).await {
            Err(StoreError::Altered { records }) => {
                tracing::error!(log = %at.log, from = records.start, count = records.end - records.start,
                    "audit records cannot be read and are not copied: run `exequatur audit verify`");
                self.parts.store.report_row("audit_segment");
                at.next = records.end;
                return Ok(true);
            }
            // Only a stream that was removed for a time, or whose position was lost, is so far behind.
            Err(StoreError::Deleted { records }) => {
                tracing::warn!(log = %at.log, from = records.start, count = records.end - records.start,
                    "audit records were deleted and are not copied");
                at.next = records.end;
                return Ok(false);
            }
            records => records?,
        };
        if let Some(last) = records.last() {
            at.next = last.seq.saturating_add(1);
            self.write(self.lines(&records)).await?;
        }
        Ok(records.len() < PAGE_RECORDS_MAX as usize)
    }

    /// Returns the lines for the selected events among these records.
    fn lines(&self, records: &[PublicRecord]) -> Vec<u8> {
        let mut lines = Vec::new();
        for record in records {
            match ExportedEvent::from_record(&self.parts.region, record) {
                Ok(event) if self.selects(&event) => {
                    lines.extend_from_slice(self.line(&event).as_bytes());
                }
                Ok(_) => {}
                Err(_) => tracing::error!(
                    log = format!("{:016x}", record.log),
                    record = record.seq,
                    "an audit record was changed and is not copied: run `exequatur audit verify`"
                ),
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
