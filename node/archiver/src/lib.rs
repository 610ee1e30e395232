//! Copies a region's audit logs to a folder or a bucket, in the format of bundles. No request waits
//! for an archive.
//!
//! The archive's own `checkpoint` says how far a log was copied. Tiles are written first, then
//! `heads/SIZE`, and `checkpoint` last, so a copy that was interrupted is repeated. Only `checkpoint`
//! is ever replaced. A tile is compared with the final head before it is written, because a bucket
//! with object lock keeps a wrong one for years.

mod destination;

use std::{collections::BTreeMap, convert::Infallible, path::PathBuf, sync::Arc, time::Duration};

use exequatur_archive::{CHECKPOINT, FilePart, HEADS, LogPath, Tile, Verifier, VerifyError};
use exequatur_audit::LogTile;
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_ledger::{FinalHead, read_checkpoint};
use exequatur_platform::{
    clock::Clock, error_chain::with_causes, sync::lock, telemetry::health::Condition,
};
use exequatur_policy::config::{ArchiveContent, AuditArchive, ProxySettings};
use exequatur_providers::Egress;
use exequatur_store::{DatabaseLogs, LogId, LogReader, Store, StoreError};
use futures_util::future::{join_all, try_join_all};

use self::destination::{Destination, DestinationError};

/// The time without a record after which any node archives the log of another one.
const ABANDONED_AFTER: Ttl = Ttl::from_seconds(300);
/// The number of records that are verified and written together. It keeps the core for milliseconds.
const STEP_RECORDS: u64 = 1_024;

/// The parts of a node that its archives use.
pub struct Archiver {
    /// The archives.
    pub archives: Vec<AuditArchive>,
    /// The database.
    pub store: Arc<dyn Store>,
    /// The region.
    pub region: RegionId,
    /// The directory at which relative paths begin.
    pub directory: PathBuf,
    /// The proxy of the region's file.
    pub proxy: Option<ProxySettings>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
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
        "the database does not know the checkpoint `{0}`: verify the archive, and name another place in `to`"
    )]
    Unknown(String),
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
    source: ArchiveError,
}

/// Makes the files of a log from its records.
pub struct TileReader<'a> {
    logs: &'a dyn LogReader,
    log: LogId,
    /// The tile that was read last, by its index. So records and their leaves are of the same moment.
    last: Option<(u64, LogTile)>,
}

/// One log on its way into an archive.
struct LogCopy<'a> {
    store: &'a dyn Store,
    to: &'a Destination,
    log: LogId,
    path: LogPath,
    has_records: bool,
}

impl Archiver {
    /// Archives the logs as long as the node runs. An archive that fails degrades the node, and keeps
    /// it in rotation. Never returns.
    pub async fn run(self, condition: Condition) -> Infallible {
        let faults = std::sync::Mutex::new(BTreeMap::new());
        condition.ready();
        let keep = async |archive: &AuditArchive| loop {
            let name = archive.name.clone();
            let fault = self.archive(archive).await.err().map(|error| with_causes(&error));
            {
                let mut faults = lock(&faults);
                if let Some(error) = fault {
                    let reason = format!("the audit archive `{name}` is behind: {error}");
                    if faults.insert(name, reason).is_none() {
                        tracing::warn!(
                            archive = archive.name,
                            error,
                            "cannot archive the audit log: the node tries again"
                        );
                    }
                } else if faults.remove(&name).is_some() {
                    tracing::info!(archive = name, "archives the audit log again");
                }
                match faults.values().cloned().reduce(|all, next| format!("{all}; {next}")) {
                    Some(reasons) => condition.degraded(reasons),
                    None => condition.ready(),
                }
            }
            tokio::time::sleep(Duration::from_secs(archive.every.seconds().into())).await;
        };
        let _never: Vec<Infallible> = join_all(self.archives.iter().map(keep)).await;
        std::future::pending().await
    }

    /// Returns the number of records at the beginning of a log that every archive has.
    ///
    /// # Errors
    /// An archive or the database cannot be read.
    pub async fn archived(&self, log: LogId) -> Result<u64, UnreadArchive> {
        let mut least = u64::MAX;
        for archive in &self.archives {
            let unread = |source| UnreadArchive { name: archive.name.clone(), source };
            least = least.min(self.archived_in(archive, log).await.map_err(unread)?);
        }
        Ok(least)
    }

    async fn archived_in(&self, archive: &AuditArchive, log: LogId) -> Result<u64, ArchiveError> {
        let path = format!("{}/{log}/{CHECKPOINT}", self.region);
        let Some(note) = self.open(archive)?.read(&path).await? else { return Ok(0) };
        let archived = read_checkpoint(&String::from_utf8_lossy(&note));
        let size = archived.map_or(0, |(_, head)| head.size);
        // Only a checkpoint that the database knows shows that the archive has this very log.
        let known = self.store.final_head(log, Some(size.saturating_sub(1))).await?;
        // A failover may have lost the last heads of a log that has no writer.
        let is_ahead = archived.is_some() && log != self.store.log();
        let is_known = known.map_or(is_ahead, |head| read_checkpoint(&head.note) == archived);
        if is_known { Ok(size) } else { Err(ArchiveError::Unknown(path)) }
    }

    fn open(&self, archive: &AuditArchive) -> Result<Destination, DestinationError> {
        let (directory, proxy) = (&*self.directory, self.proxy.as_ref());
        let egress = Egress { directory, proxy, ca_file: None, ca_pem: None, bearer_token: None };
        Destination::open(&archive.to, egress)
    }

    /// Archives this node's log, and those that no node writes. A log that fails holds back no other.
    async fn archive(&self, archive: &AuditArchive) -> Result<(), ArchiveError> {
        let (to, store) = (self.open(archive)?, &*self.store);
        let (abandoned, mut outcome) = (self.clock.now().minus(ABANDONED_AFTER), Ok(()));
        for stored in store.audit_logs().await? {
            if stored.log == store.log() || stored.last_recorded_at < abandoned {
                let path = LogPath { region: self.region.to_string(), log: stored.log.to_string() };
                let has_records = archive.content == ArchiveContent::Records;
                let copy = LogCopy { store, to: &to, log: stored.log, path, has_records };
                outcome = outcome.and(copy.run(stored.edge.size()).await);
            }
        }
        outcome
    }
}

impl LogCopy<'_> {
    /// Copies what is new of a log with `size` records.
    async fn run(&self, size: u64) -> Result<(), ArchiveError> {
        let checkpoint = format!("{}/{CHECKPOINT}", self.path);
        let earlier = self.to.read(&checkpoint).await?;
        let earlier = earlier.map(|note| String::from_utf8_lossy(&note).into_owned());
        let conflict = || ArchiveError::Conflict(checkpoint.clone());
        let archived = earlier.as_ref().map(|it| read_checkpoint(it).ok_or_else(conflict));
        let archived = archived.transpose()?;
        let from = archived.map_or(0, |(_, head)| head.size);
        let Some(head) = self.store.final_head(self.log, None).await? else { return Ok(()) };
        // A failover may lose final heads. A log that has lost records too is no longer written.
        let is_ahead = from > head.size && (from <= size || self.log != self.store.log());
        if is_ahead || archived == read_checkpoint(&head.note) {
            return Ok(());
        }
        if from >= head.size {
            return Err(conflict());
        }
        self.write_tiles(from, &head, earlier).await?;
        let path = format!("{}/{HEADS}{}", self.path, head.size);
        let kept = self.to.create(&path, head.note.as_bytes()).await?;
        // Another copy of the head may have fewer cosignatures.
        if read_checkpoint(&String::from_utf8_lossy(&kept)) != read_checkpoint(&head.note) {
            return Err(ArchiveError::Conflict(path));
        }
        Ok(self.to.replace(&checkpoint, head.note.into_bytes()).await?)
    }

    /// Writes the tiles of the records after an earlier checkpoint, which has `from` records.
    async fn write_tiles(
        &self,
        mut from: u64,
        head: &FinalHead,
        mut earlier: Option<String>,
    ) -> Result<(), ArchiveError> {
        let checkpoint = (format!("{}/{CHECKPOINT}", self.path), head.note.clone().into_bytes());
        let logs = DatabaseLogs(self.store);
        let mut reader = TileReader::new(&logs, self.log);
        let mut files = BTreeMap::new();
        while from < head.size {
            let end = (from + 1).next_multiple_of(STEP_RECORDS).min(head.size);
            // The tiles of higher levels are the same for many steps.
            let mut known = std::mem::replace(&mut files, BTreeMap::from([checkpoint.clone()]));
            let mut new = Vec::new();
            for tile in Tile::proving(from..end, head.size, self.has_records) {
                let path = format!("{}/{tile}", self.path);
                if let Some(file) = known.remove(&path) {
                    files.insert(path, file);
                } else if let Some((tile, file)) = reader.file(tile).await? {
                    let path = format!("{}/{tile}", self.path);
                    new.push((tile, path.clone(), file.clone()));
                    files.insert(path, file);
                }
            }
            let earlier = earlier.take();
            Verifier { earlier: earlier.as_slice(), ..Verifier::default() }
                .verify(&files, &mut |_| {})?;
            try_join_all(new.into_iter().map(|(tile, path, file)| self.write(tile, path, file)))
                .await?;
            from = end;
        }
        Ok(())
    }

    async fn write(&self, tile: Tile, path: String, file: Vec<u8>) -> Result<(), ArchiveError> {
        let kept = self.to.create(&path, &file).await?;
        if tile.is_same(&kept, &file) { Ok(()) } else { Err(ArchiveError::Conflict(path)) }
    }
}

impl<'a> TileReader<'a> {
    /// Creates a reader of a log.
    #[must_use]
    pub const fn new(logs: &'a dyn LogReader, log: LogId) -> Self {
        Self { logs, log, last: None }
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
                None => self.logs.tile(self.log, index).await?,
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
