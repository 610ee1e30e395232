//! Copies a region's audit logs to a folder or a bucket, in the format of bundles. No request waits
//! for an archive.
//!
//! Lifecycle rules delete an archive's files, so the database says how far each log was copied. Where it
//! cannot, the archive's newest head and the files before it do. If neither can, the node reports that and
//! sends nothing: the records may have expired, and must not come back.

mod bucket_reader;
mod copy;
mod destination;
#[cfg(test)]
mod fake_bucket;
mod heads;
mod probe;
mod progress;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use exequatur_archive::{BEGUN, CHECKPOINT, FilePart, KEYS, KeyList, LogPath, Tile, VerifyError};
use exequatur_audit::{Entry, LogTile, RecordFacts, SealedRecord, TILE_WIDTH, TileContent};
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_platform::{
    clock::Clock, error_chain::with_causes, sync::lock, telemetry::health::HealthCheck,
};
use exequatur_policy::config::{ArchiveTarget, AuditArchive, Bucket, ProxySettings};
use exequatur_providers::Egress;
use exequatur_store::{LogId, LogReader, ProofError, Store, StoreError, TrustedHeads};
use exequatur_verify::jose::sha256;
use futures_util::future::{BoxFuture, join_all};
use rangemap::RangeSet;

pub use self::{
    bucket_reader::{BucketReadError, BucketReader},
    probe::BucketProbes,
};
use self::{
    copy::{Found, LogCopy, create, look},
    destination::{Destination, DestinationError},
    heads::Prover,
    progress::Progress,
};

/// The time without a record after which any node archives the log of another one.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(300);
/// A turn is overdue when it has taken a whole interval, but not before this time: a busy machine may need
/// longer than a very short interval.
const OVERDUE_MIN: Duration = Duration::from_secs(10);
/// The number of records that are verified and written together. Verifying them occupies a CPU core
/// for milliseconds.
const STEP_RECORDS: u64 = 1_024;
const DAY_SECONDS: u64 = 86_400;
/// The content of the file [`BEGUN`].
const BEGUN_TEXT: &str = "While this file exists, no file of this region has expired.\n";

/// Returns the public keys that the region knows from authenticated sources, or why it cannot.
pub type KeySource = Box<dyn Fn() -> BoxFuture<'static, Result<KeyList, String>> + Send + Sync>;

/// The parts of a node that its archives use.
pub struct Archiver {
    /// The archives.
    pub archives: Vec<AuditArchive>,
    /// The database.
    pub store: Arc<dyn Store>,
    /// The region.
    pub region: RegionId,
    /// The folder that contains the folders of archives.
    pub directory: PathBuf,
    /// The folder with the credentials of buckets.
    pub secrets: PathBuf,
    /// The public files of the revision by name, among them each `s3.ca_file`.
    pub public_files: BTreeMap<String, String>,
    /// The proxy of the region's file.
    pub proxy: Option<ProxySettings>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The heads against which those in the database are proven.
    pub heads: Arc<dyn TrustedHeads>,
    /// The keys that verify heads, and that each archive gets.
    pub keys: KeySource,
}

/// What a node has finished in an archive since it began to write there. It is only a cache that
/// avoids requests.
#[derive(Default)]
struct Finished {
    /// The path of the list of keys that was written last.
    keys: Option<String>,
    /// The note of each log for which nothing is left to do, and the position at that time.
    notes: BTreeMap<LogId, (String, u64)>,
}

/// The reason why a log was not archived.
#[derive(Debug, thiserror::Error)]
enum ArchiveError {
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "`{0}` exists with other content: find out who has written it, and name another place in `to`"
    )]
    Conflict(String),
    #[error(
        "`{0}` is no tree head of this log, or its tiles are not there: verify the archive, and name another \
         place in `to`"
    )]
    Unknown(String),
    #[error(
        "`{0}` is missing, although it cannot have expired yet: find out who has removed it. Put it back, \
         or name another place in `to`"
    )]
    Missing(String),
    #[error(
        "the archive has a later tree head than the database knows of, but lacks `{0}`, so the node does not \
         continue after that tree head. Unless a lifecycle rule is deleting files just now, verify the archive, \
         and name another place in `to`"
    )]
    Skipped(String),
    #[error(
        "neither the database nor the archive shows whether it has had log {log} from record {from} on. \
         These records may have expired there, so the node does not send them: to archive all that the \
         database has, name another place in `to`"
    )]
    Undecided { log: LogId, from: u64 },
    #[error(
        "no valid key of the region has signed the newest checkpoint of log {0} in the database: run \
         `exequatur audit verify`, and find out who has written to the table `final_head`"
    )]
    Unsigned(LogId),
    #[error(
        "the database lacks record {record} of log {log}, and no proven record names it as deleted: run \
         `exequatur audit verify`"
    )]
    Unexplained { log: LogId, record: u64 },
    #[error(transparent)]
    Proof(#[from] ProofError),
    #[error("cannot read the region's public keys: {0}")]
    Keys(String),
    #[error(
        "the database, its checkpoint and that of the archive do not match: run `exequatur audit \
         verify`, and verify the archive"
    )]
    Mismatch(#[from] VerifyError),
}

/// The error for an archive that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot tell what the archive `{name}` has")]
pub struct UnreadArchive {
    name: String,
    source: Box<ArchiveError>,
}

/// Makes the files of a log from its records.
pub struct TileReader<'a> {
    logs: &'a dyn LogReader,
    log: LogId,
    /// The tile that was read last, by its index. So records and their leaves are of the same moment.
    last: Option<(u64, LogTile)>,
    /// The regions whose users' records are left out, as if they were deleted.
    withholds: BTreeSet<String>,
    /// The records that were left out so far.
    withheld: RangeSet<u64>,
}

impl Archiver {
    /// Archives the logs as long as the node runs. An archive that fails or is overdue degrades the
    /// node, and keeps it in rotation. Never returns.
    pub async fn run(self, health_check: HealthCheck) -> Infallible {
        let faults = std::sync::Mutex::new(BTreeMap::<String, String>::new());
        health_check.ready();
        let report = |name: &str, fault: Option<String>| {
            let mut faults = lock(&faults);
            if let Some(error) = fault {
                let reason = format!("the audit archive `{name}` is behind: {error}");
                if faults.insert(name.to_owned(), reason).is_none() {
                    tracing::warn!(
                        archive = name,
                        error,
                        "cannot archive the audit log: the node tries again"
                    );
                }
            } else if faults.remove(name).is_some() {
                tracing::info!(archive = name, "archives the audit log again");
            }
            match faults.values().cloned().reduce(|all, next| format!("{all}; {next}")) {
                Some(reasons) => health_check.degraded(reasons),
                None => health_check.ready(),
            }
        };
        let keep = async |archive: &AuditArchive, mut finished: Finished| loop {
            let every = Duration::from_secs(archive.every.seconds().into());
            let limit = every.max(OVERDUE_MIN);
            let mut turn = Box::pin(self.archive(archive, &mut finished));
            // An overdue turn goes on, because it may only have much to copy.
            let outcome = match tokio::time::timeout(limit, &mut turn).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    // A fault of the previous turn is more informative, so it is not replaced.
                    let has_fault = lock(&faults).contains_key(archive.name.as_str());
                    if !has_fault {
                        report(&archive.name, Some(describe_overdue(limit)));
                    }
                    turn.as_mut().await
                }
            };
            drop(turn);
            report(&archive.name, outcome.err().map(|error| with_causes(&error)));
            tokio::time::sleep(every).await;
        };
        let mut keeping = Vec::new();
        for archive in &self.archives {
            keeping.push(keep(archive, Finished::default()));
        }
        let _: Vec<Infallible> = join_all(keeping).await;
        std::future::pending().await
    }

    /// Gives an archive what it lacks now, as each interval of [`Self::run`] does.
    ///
    /// # Errors
    /// The first fault with its causes, as the health check would show it.
    pub async fn archive_once(&self, archive: &AuditArchive) -> Result<(), String> {
        self.archive(archive, &mut Finished::default()).await.map_err(|error| with_causes(&error))
    }

    /// Returns the number of records at the beginning of a log that every archive has got. Only
    /// the authenticated position counts, so it does not matter which files have expired since.
    ///
    /// # Errors
    /// An archive cannot be opened, or the database cannot be read.
    pub async fn archived(&self, log: LogId) -> Result<u64, UnreadArchive> {
        let mut least = u64::MAX;
        for archive in &self.archives {
            let unread =
                |source| UnreadArchive { name: archive.name.clone(), source: Box::new(source) };
            least = least.min(self.archived_in(archive, log).await.map_err(unread)?);
        }
        Ok(least)
    }

    async fn archived_in(&self, archive: &AuditArchive, log: LogId) -> Result<u64, ArchiveError> {
        // A folder that is not mounted, or credentials that are gone, need an operator before anything is
        // deleted.
        self.open(archive)?;
        Ok(Progress::records(&*self.store, &archive.to).read(log).await?)
    }

    fn open(&self, archive: &AuditArchive) -> Result<Destination, DestinationError> {
        match &archive.to {
            ArchiveTarget::Bucket(bucket) => Destination::open(bucket, self.egress(bucket)),
            ArchiveTarget::Folder(name) => Destination::open_folder(self.directory.join(name)),
        }
    }

    /// Returns the route to a bucket. Its authorities are those of the revision, never a file of the machine.
    fn egress<'a>(&'a self, bucket: &'a Bucket) -> Egress<'a> {
        let pem = |name: &String| self.public_files.get(name).map_or("", String::as_str);
        Egress {
            directory: &self.secrets,
            proxy: self.proxy.as_ref(),
            ca_file: bucket.ca_file.as_ref().map(AsRef::as_ref),
            ca_pem: bucket.ca_file.as_ref().map(pem),
            bearer_token: None,
        }
    }

    /// Archives this node's log, and those that no node writes. A log that fails holds back no other.
    async fn archive(
        &self,
        archive: &AuditArchive,
        finished: &mut Finished,
    ) -> Result<(), ArchiveError> {
        let to = self.open(archive)?;
        let store = &*self.store;
        let now = self.clock.now();
        let mut due = Vec::new();
        for stored in store.audit_logs().await? {
            let Some(head) = store.final_head(stored.log, None).await? else { continue };
            let before = now.minus(ABANDONED_AFTER);
            if stored.log == store.log()
                || stored.last_recorded_at < before
                || self.head_predates(stored.log, head.size, before).await
            {
                due.push((stored.log, stored.edge.size(), head.note));
            }
        }
        // The keys are read after the heads, so that they include the key of each head.
        let keys = (self.keys)().await.map_err(ArchiveError::Keys)?;
        if keys.keys.is_empty() && due.is_empty() {
            return Ok(());
        }
        if finished.keys.is_none() {
            self.mark_beginning(archive, &to).await?;
        }
        let mut outcome = self.write_keys(&to, &keys, finished).await;
        let prover = Prover::new(store, &*self.heads, self.region.as_str(), &keys);
        let progress = Progress::records(store, &archive.to);
        let keeps_versions = matches!(archive.to, ArchiveTarget::Bucket(_));
        for (log, rows, note) in due {
            let state = (note, progress.read(log).await?);
            if finished.notes.get(&log) == Some(&state) {
                continue;
            }
            let path = LogPath { region: self.region.to_string(), log: log.to_string() };
            let withheld = Progress::withheld(store, &archive.to).read(log).await?;
            let supplied = Progress::supplied(store, &archive.to).read(log).await?;
            let copy = LogCopy {
                gaps: supplied..withheld,
                store,
                prover: &prover,
                archive,
                to: &to,
                keeps_versions,
                log,
                path,
                now,
            };
            let copied = Box::pin(copy.run(&state.0, rows)).await;
            // A position that has moved is looked at once more: the head may have been there already, with
            // fewer cosignatures.
            if matches!(copied, Ok(true)) && progress.read(log).await? == state.1 {
                finished.notes.insert(log, state);
            }
            outcome = outcome.and(copied.map(drop));
        }
        outcome
    }

    /// Returns whether the last record under a head is from before a time, or cannot be read. Records behind
    /// the anchor must not decide alone: a writer of the database could add some to make the log look busy.
    async fn head_predates(&self, log: LogId, size: u64, before: UnixTime) -> bool {
        let page = self.store.audit_page_of(log, size.saturating_sub(1), 1).await;
        page.unwrap_or_default().first().is_none_or(|last| last.recorded_at < before)
    }

    /// Marks a place that the region has never used. Old records can go there, since none can have expired.
    async fn mark_beginning(
        &self,
        archive: &AuditArchive,
        to: &Destination,
    ) -> Result<(), ArchiveError> {
        let region = &self.region;
        let progress = Progress::records(&*self.store, &archive.to);
        for stored in self.store.audit_logs().await? {
            let checkpoint = format!("{region}/{}/{CHECKPOINT}", stored.log);
            if progress.read(stored.log).await? > 0
                || look(to, &checkpoint).await? != Found::Nothing
            {
                return Ok(());
            }
        }
        if to.list(&format!("{region}/{KEYS}")).await?.is_empty() {
            create(to, format!("{region}/{BEGUN}"), BEGUN_TEXT.as_bytes(), |_| true).await?;
        }
        Ok(())
    }

    /// Writes the keys when they change, and each day, so that they expire with the last head.
    async fn write_keys(
        &self,
        to: &Destination,
        keys: &KeyList,
        finished: &mut Finished,
    ) -> Result<(), ArchiveError> {
        let file =
            serde_json::to_vec(keys).map_err(|error| ArchiveError::Keys(error.to_string()))?;
        let digest: String =
            sha256(&file).iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        let day = self.clock.now().seconds() / DAY_SECONDS;
        // No list of keys is ever replaced, so a list that changes during a day needs another name.
        let path = format!("{}/{KEYS}{day}-{digest}.json", self.region);
        if finished.keys.as_ref() != Some(&path) {
            create(to, path.clone(), &file, |kept| kept == file.as_slice()).await?;
            finished.keys = Some(path);
        }
        Ok(())
    }
}

fn describe_overdue(limit: Duration) -> String {
    format!(
        "its turn has not ended within {} s. Unless the archive is catching up, check that its server or \
         folder answers, and the database",
        limit.as_secs()
    )
}

impl<'a> TileReader<'a> {
    /// Creates a reader of a log.
    #[must_use]
    pub fn new(logs: &'a dyn LogReader, log: LogId) -> Self {
        Self { logs, log, last: None, withholds: BTreeSet::new(), withheld: RangeSet::new() }
    }

    /// Reads a tile, with only the leaf of each record that is withheld.
    async fn source(&mut self, index: u64) -> Result<LogTile, StoreError> {
        let mut source = self.logs.tile(self.log, index).await?;
        if !self.withholds.is_empty()
            && let TileContent::Entries(entries) = &mut source.content
        {
            for (seq, entry) in (index * TILE_WIDTH..).zip(entries) {
                let Some(record) = entry.record() else { continue };
                let facts = RecordFacts::from_sealed(record, UnixTime::default());
                if !facts.user.may_be_among(&self.withholds) {
                    continue;
                }
                // The proof covers only the leaf. Without this check, a writer of the database could keep
                // any record from the archive by writing another region's name into it.
                let computed = SealedRecord::from_entry(&record.to_entry());
                if computed.is_none_or(|computed| computed.leaf != record.leaf) {
                    return Err(StoreError::Altered { records: seq..seq + 1 });
                }
                *entry = Entry::Deleted(entry.leaf());
                self.withheld.insert(seq..seq + 1);
            }
        }
        Ok(source)
    }

    /// Returns the file of a tile, which is not verified, or `None` if its content was deleted. The file
    /// is of another tile if only some of its records were.
    ///
    /// # Errors
    /// The database fails, or records are missing or unreadable.
    pub async fn file(&mut self, mut tile: Tile) -> Result<Option<(Tile, Vec<u8>)>, StoreError> {
        let mut file = Vec::new();
        for index in tile.sources() {
            let source = match self.last.take().filter(|(last, _)| *last == index) {
                Some((_, source)) => source,
                None => self.source(index).await?,
            };
            let part = tile.part(&source).ok_or(StoreError::Altered { records: tile.records() })?;
            self.last = Some((index, source));
            let FilePart::Bytes(of, bytes) = part else { return Ok(None) };
            tile = of;
            file.extend(bytes);
        }
        Ok(Some((tile, file)))
    }
}
