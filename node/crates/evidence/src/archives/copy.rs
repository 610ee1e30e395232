//! Copies one log to one archive.
//!
//! Tiles are written first, then `edges/SIZE` and `heads/SIZE`, and the position in the database last. So
//! a copy that was interrupted is repeated. Every file is proven before it is written.
//!
//! An archive that another region has not approved gets only the leaves of the records of that
//! region's users, in the files for deleted records. So it verifies, and has the region's own
//! records. After the approval it gets the complete files in addition.

use std::{collections::BTreeMap, ops::Range};

use exequatur_archive::{
    BEGUN, CHECKPOINT, CONTENT, ContentChange, EDGES, Edge, HEADS, KEYS, LogPath, Tile, Verifier,
    day_of_keys, head_of,
};
use exequatur_audit::{Deletions, RecordFacts, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_policy::config::{ArchiveContent, AuditArchive};
use exequatur_store::{DatabaseLogs, Head, LogId, Store, prove_records};
use futures_util::future::try_join_all;
use rangemap::RangeSet;

use super::{
    ArchiveError, DAY_SECONDS, STEP_RECORDS, TileReader,
    destination::{Destination, DestinationError},
    heads::{Prover, SignedHead},
    progress::Progress,
};

/// The text of a file below [`CONTENT`]. Only its name counts.
const CONTENT_TEXT: &str = "The archive has this content from this record on.\n";

/// The copying of one log to one archive.
pub(super) struct LogCopy<'a> {
    pub(super) store: &'a dyn Store,
    pub(super) prover: &'a Prover<'a>,
    pub(super) archive: &'a AuditArchive,
    pub(super) to: &'a Destination,
    /// True for a bucket, in which a file that is replaced may stay as a version.
    pub(super) keeps_versions: bool,
    pub(super) log: LogId,
    pub(super) path: LogPath,
    pub(super) now: UnixTime,
    /// The part of the log in which the archive may lack records that were withheld.
    pub(super) gaps: Range<u64>,
}

/// What an archive has at a path.
#[derive(PartialEq, Eq)]
pub(super) enum Found {
    File(Vec<u8>),
    /// The file exists, but is in cold storage.
    Cold,
    Nothing,
}

/// Files by their paths.
type Files = BTreeMap<String, Vec<u8>>;

/// Proven files of a log.
#[derive(Default)]
struct ProvenTiles {
    tiles: BTreeMap<Tile, Vec<u8>>,
    /// The records of which the database had less than the archive is to get.
    lacking: RangeSet<u64>,
}

impl LogCopy<'_> {
    /// Copies what is new up to the head in `note`, of a log with `rows` records. Returns false if
    /// `checkpoint` must wait for another day.
    pub(super) async fn run(&self, note: &str, rows: u64) -> Result<bool, ArchiveError> {
        let signed = self.prover.prove(self.log, note).await?;
        let size = signed.head.size;
        let progress = Progress::records(self.store, &self.archive.to);
        let mut from = progress.read(self.log).await?;
        let mut last = Found::Nothing;
        if (1..=size).contains(&from) {
            last = look(self.to, &self.head_path(from)).await?;
            if last == Found::Nothing && self.cannot_have_expired(from - 1, &signed.head).await? {
                return Err(ArchiveError::Missing(self.head_path(from)));
            }
        }
        // The position may be too small. While its head is there, nothing later has expired, and a second
        // copy only compares files. Otherwise it could bring expired records back.
        if from < size
            && last == Found::Nothing
            && !self.cannot_have_expired(from, &signed.head).await?
        {
            (from, last) = Box::pin(self.take_over(from, &signed)).await?;
            progress.raise(self.log, from).await?;
        }
        if from > size {
            // A failover may lose final checkpoints. A log that has lost records too is no longer
            // written.
            let is_explained = from <= rows || self.log != self.store.log();
            let conflict = ArchiveError::Conflict(self.head_path(from));
            return if is_explained { Ok(true) } else { Err(conflict) };
        }
        let earlier = match last {
            Found::File(note) => Some(String::from_utf8_lossy(&note).into_owned()),
            Found::Cold | Found::Nothing => None,
        };
        if from < size {
            Box::pin(self.declare_content(from)).await?;
            // The gap is noted before the tiles are written, so that a crash cannot leave withheld
            // records that `fill_gaps` does not know of.
            if !self.archive.withheld.is_empty() {
                Progress::withheld(self.store, &self.archive.to).raise(self.log, size).await?;
            }
            let edge = self.write_tiles(from, &signed, earlier).await?;
            self.write_head(&signed, &edge).await?;
            progress.raise(self.log, size).await?;
        } else if let Some(kept) = earlier {
            self.add_cosignatures(&signed, &kept).await?;
        } else {
            // The log has expired or is in cold storage, and is left alone.
            return Ok(true);
        }
        Box::pin(self.fill_gaps(&signed)).await?;
        self.renew_checkpoint(&signed).await
    }

    /// Writes the records that were withheld, once all regions have approved the archive.
    async fn fill_gaps(&self, signed: &SignedHead) -> Result<(), ArchiveError> {
        if self.gaps.is_empty() || !self.archive.withheld.is_empty() {
            return Ok(());
        }
        // Files that have expired must not come back.
        let unexpired = self.first_unexpired(signed.head.size, &signed.head).await?;
        self.write_tiles(unexpired.max(self.gaps.start), signed, None).await?;
        let supplied = Progress::supplied(self.store, &self.archive.to);
        Ok(supplied.raise(self.log, self.gaps.end).await?)
    }

    fn head_path(&self, size: u64) -> String {
        format!("{}/{HEADS}{size}", self.path)
    }

    /// Notes in the archive whether it gets the records from `from` on, unless it says so already. Verifiers
    /// use the note only while nothing has expired, so it is not written after that.
    async fn declare_content(&self, from: u64) -> Result<(), ArchiveError> {
        let is_hashes = self.archive.content != ArchiveContent::Records;
        let paths = self.to.list(&format!("{}/{CONTENT}", self.path)).await?;
        let last =
            paths.iter().filter_map(|path| ContentChange::parse(LogPath::split(path)?.1)).max();
        if last.is_none_or(|last| last.is_hashes) == is_hashes
            || look(self.to, &format!("{}/{BEGUN}", self.path.region)).await? == Found::Nothing
        {
            return Ok(());
        }
        // A position that was put back lies before the last change, which would otherwise still count.
        let change =
            ContentChange { from: last.map_or(from, |last| last.from.max(from)), is_hashes };
        create(self.to, format!("{}/{change}", self.path), CONTENT_TEXT.as_bytes(), |_| true).await
    }

    /// Returns true if the archive must still have a record, provided that it has ever got it.
    async fn cannot_have_expired(&self, seq: u64, head: &Head) -> Result<bool, ArchiveError> {
        let logs = DatabaseLogs(self.store);
        let record = prove_records(&logs, self.log, seq..seq + 1, head).await?.pop();
        let facts =
            record.map(|(_, record)| RecordFacts::read(&record.record, UnixTime::default()));
        let at = facts.map_or(0, |facts| facts.at.seconds());
        // No lifecycle rule is shorter than a day.
        if at.saturating_add(DAY_SECONDS) > self.now.seconds() {
            return Ok(true);
        }
        let region = &self.path.region;
        if look(self.to, &format!("{region}/{BEGUN}")).await? != Found::Nothing {
            return Ok(true);
        }
        // Each day has a list of keys. Files of the day after the oldest one may expire together with it.
        let lists = self.to.list(&format!("{region}/{KEYS}")).await?;
        let oldest = lists.iter().filter_map(|path| day_of_keys(path.split_once('/')?.1)).min();
        Ok(oldest.is_some_and(|day| day.saturating_add(2) <= at / DAY_SECONDS))
    }

    /// Returns the size and the file of the archive's newest head, which must be after `from`.
    ///
    /// Every witness has genuine heads, so a head alone shows nothing: a writer of the archive could
    /// make the node skip records, and then delete them. So the archive must have the records before it.
    async fn take_over(
        &self,
        from: u64,
        signed: &SignedHead,
    ) -> Result<(u64, Found), ArchiveError> {
        let head = &signed.head;
        let paths = self.to.list(&format!("{}/{HEADS}", self.path)).await?;
        let heads = paths.iter().filter_map(|path| head_of(LogPath::split(path)?.1));
        let sizes: Vec<u64> = heads.filter(|(_, copy)| *copy == 0).map(|(size, _)| size).collect();
        let newest = sizes.iter().copied().max();
        let newest = newest.filter(|size| *size > from);
        let size = newest.ok_or(ArchiveError::Undecided { log: self.log, from })?;
        let unknown = || ArchiveError::Unknown(self.head_path(size));
        let found = look(self.to, &self.head_path(size)).await?;
        let theirs = match &found {
            Found::File(note) => self.prover.signed(self.log, &String::from_utf8_lossy(note)),
            // Only its name can be read, which must be that of a head in the database.
            Found::Cold => {
                let known = self.store.final_head(self.log, Some(size - 1)).await?;
                known.and_then(|known| self.prover.signed(self.log, &known.note))
            }
            Found::Nothing => None,
        };
        let theirs = theirs.filter(|theirs| theirs.head.size == size).ok_or_else(unknown)?;
        let leaves = Tile::proving(size - 1..size, size, false).next().ok_or_else(unknown)?;
        let kept = look(self.to, &format!("{}/{leaves}", self.path)).await?;
        let logs = DatabaseLogs(self.store);
        // A database that was restored may lack these leaves, and so does one that has deleted them.
        let mut ours = None;
        if size <= head.size {
            ours = TileReader::new(&logs, self.log).file(leaves).await?;
        }
        let is_comparable = ours.is_some();
        let is_genuine = match ours {
            Some((_, ours)) => {
                self.prover.check_prefix(self.log, &theirs.head, head).await?;
                kept == Found::Cold || kept == Found::File(ours)
            }
            None => theirs.has_valid_key && kept != Found::Nothing,
        };
        if !is_genuine {
            return Err(unknown());
        }
        // Only without a position may earlier records count as expired.
        let mut start = from;
        if from == 0 {
            let oldest = sizes.iter().copied().fold(size - 1, u64::min);
            start = self.first_unexpired(oldest.min(head.size), head).await?;
        }
        if is_comparable {
            self.compare_tiles(start..size, &theirs).await?;
        } else {
            let full = size.min(head.size) / TILE_WIDTH * TILE_WIDTH;
            self.compare_tiles(start..full, signed).await?;
            if size > head.size {
                self.find_tiles(start.max(full)..size).await?;
            }
        }
        tracing::info!(
            archive = self.archive.name,
            log = self.path.log,
            records = size,
            "continues after the newest tree head in the archive"
        );
        Ok((size, found))
    }

    /// Returns the first record that cannot have expired, or `end` if that is earlier.
    async fn first_unexpired(&self, mut end: u64, head: &Head) -> Result<u64, ArchiveError> {
        let mut start: u64 = 0;
        while start < end {
            let middle = start.midpoint(end);
            if self.cannot_have_expired(middle, head).await? {
                end = middle;
            } else {
                start = middle + 1;
            }
        }
        Ok(start)
    }

    /// Checks that the archive has the leaves and records that the database has of a range. It writes
    /// nothing, and begins with the oldest files, so that it stays ahead of a lifecycle rule.
    async fn compare_tiles(
        &self,
        records: Range<u64>,
        signed: &SignedHead,
    ) -> Result<(), ArchiveError> {
        let mut from = records.start;
        let mut deletions = None;
        let mut step = ProvenTiles::default();
        while from < records.end {
            let end = (from + 1).next_multiple_of(STEP_RECORDS).min(records.end);
            step = self.read_tiles(from..end, signed, step, None).await?;
            self.explain(&step.lacking, signed.head.size, &mut deletions).await?;
            let mut comparisons = Vec::new();
            for (tile, file) in &step.tiles {
                if !tile.is_above_leaves() && (from + 1..=end).contains(&tile.records().end) {
                    comparisons.push(self.compare_tile(*tile, file));
                }
            }
            try_join_all(comparisons).await?;
            from = end;
        }
        Ok(())
    }

    async fn compare_tile(&self, tile: Tile, file: &[u8]) -> Result<(), ArchiveError> {
        for kept in tile.covering() {
            let path = format!("{}/{kept}", self.path);
            match look(self.to, &path).await? {
                Found::File(theirs) if !kept.covers(&theirs, tile, file) => {
                    return Err(ArchiveError::Conflict(path));
                }
                Found::File(_) | Found::Cold => return Ok(()),
                Found::Nothing => {}
            }
        }
        Err(ArchiveError::Skipped(format!("{}/{tile}", self.path)))
    }

    /// Checks that the archive has files for its last records, which no head in the database covers.
    async fn find_tiles(&self, records: Range<u64>) -> Result<(), ArchiveError> {
        let has_records = self.archive.content == ArchiveContent::Records;
        let size = records.end;
        let wanted: Vec<Tile> = Tile::proving(records, size, has_records).collect();
        for tile in wanted {
            let path = format!("{}/{tile}", self.path);
            if !tile.is_above_leaves() && look(self.to, &path).await? == Found::Nothing {
                return Err(ArchiveError::Skipped(path));
            }
        }
        Ok(())
    }

    /// Writes the tiles of the records from `from` on, and returns the hashes of the edge. The log must
    /// continue the `earlier` note.
    async fn write_tiles(
        &self,
        mut from: u64,
        signed: &SignedHead,
        mut earlier: Option<String>,
    ) -> Result<Vec<u8>, ArchiveError> {
        let size = signed.head.size;
        let mut deletions = None;
        let mut step = ProvenTiles::default();
        while from < size {
            let end = (from + 1).next_multiple_of(STEP_RECORDS).min(size);
            step = self.read_tiles(from..end, signed, step, earlier.take()).await?;
            self.explain(&step.lacking, size, &mut deletions).await?;
            // A tile is written with its last record, so that it does not expire before those below it.
            let mut writes = Vec::new();
            for (tile, file) in &step.tiles {
                if (from + 1..=end).contains(&tile.records().end) {
                    writes.push(self.write_tile(*tile, file));
                }
            }
            try_join_all(writes).await?;
            from = end;
        }
        Ok(Edge::tiles(size).filter_map(|tile| step.tiles.remove(&tile)).flatten().collect())
    }

    /// Reads and verifies the tiles that prove some records. Those of upper levels are the same for many
    /// steps, and are taken from `before`.
    async fn read_tiles(
        &self,
        records: Range<u64>,
        signed: &SignedHead,
        mut before: ProvenTiles,
        earlier: Option<String>,
    ) -> Result<ProvenTiles, ArchiveError> {
        let has_records = self.archive.content == ArchiveContent::Records;
        let logs = DatabaseLogs(self.store);
        let mut reader = TileReader::new(&logs, self.log);
        reader.withholds.clone_from(&self.archive.withheld);
        let mut read = ProvenTiles::default();
        let wanted: Vec<Tile> =
            Tile::proving(records.clone(), signed.head.size, has_records).collect();
        for tile in wanted {
            if let Some(file) = before.tiles.remove(&tile) {
                read.tiles.insert(tile, file);
            } else if let Some((tile, file)) = reader.file(tile).await? {
                read.tiles.insert(tile, file);
            } else {
                read.lacking.insert(tile.records());
            }
        }
        let named =
            |(tile, file): (&Tile, &Vec<u8>)| (format!("{}/{tile}", self.path), file.clone());
        let mut files: Files = read.tiles.iter().map(named).collect();
        files.insert(format!("{}/{CHECKPOINT}", self.path), signed.note.clone().into_bytes());
        let mut proven = RangeSet::new();
        Verifier { earlier: earlier.as_slice(), ..Verifier::default() }
            .verify(&files, &mut |record| proven.insert(record.seq..record.seq + 1))?;
        if has_records {
            // A tile is written whole, also with the records that an earlier partial tile has.
            let written = records.start - records.start % TILE_WIDTH..records.end;
            read.lacking.extend(proven.gaps(&written));
        }
        for run in reader.withheld.iter() {
            read.lacking.remove(run.clone());
        }
        // Only a full tile can lack records. The others of the last tile follow when it is full.
        let partial = signed.head.size - signed.head.size % TILE_WIDTH..signed.head.size;
        if !partial.is_empty() && reader.withheld.overlaps(&partial) {
            read.lacking.remove(partial);
        }
        Ok(read)
    }

    /// Checks that the region has deleted the records that the database lacks. A proof is equally
    /// valid with a leaf hash in place of its record, so a writer of the database could hide a
    /// record just while it is archived.
    async fn explain(
        &self,
        lacking: &RangeSet<u64>,
        size: u64,
        deletions: &mut Option<Deletions>,
    ) -> Result<(), ArchiveError> {
        if lacking.is_empty() {
            return Ok(());
        }
        let deletions = match deletions {
            Some(known) => known,
            None => deletions.insert(self.prover.deletions().await?),
        };
        for run in lacking.iter() {
            let unnamed = deletions.unnamed(&self.path.log, size, run.clone(), None);
            if let Some(records) = unnamed.unwrap_or_else(|_| vec![run.clone()]).first() {
                return Err(ArchiveError::Unexplained { log: self.log, record: records.start });
            }
        }
        Ok(())
    }

    async fn write_tile(&self, tile: Tile, file: &[u8]) -> Result<(), ArchiveError> {
        // No file is replaced, so one that lacks withheld records stays if the tile still is not whole.
        let may_have_less = tile.is_thinned() && !self.gaps.is_empty();
        let is_same = |kept: &[u8]| {
            tile.is_same(kept, file) || may_have_less && tile.covers(file, tile, kept)
        };
        create(self.to, format!("{}/{tile}", self.path), file, is_same).await
    }

    async fn write_head(&self, signed: &SignedHead, hashes: &[u8]) -> Result<(), ArchiveError> {
        let size = signed.head.size;
        let edge = Edge { written_at: self.now, hashes }.to_bytes();
        let is_same = |kept: &[u8]| Edge::read(kept).is_some_and(|kept| kept.hashes == hashes);
        create(self.to, format!("{}/{EDGES}{size}", self.path), &edge, is_same).await?;
        self.write_note(self.head_path(size), signed).await
    }

    async fn write_note(&self, path: String, signed: &SignedHead) -> Result<(), ArchiveError> {
        // Another copy of the head may have other cosignatures.
        let is_same = |kept: &[u8]| {
            let kept = self.prover.signed(self.log, &String::from_utf8_lossy(kept));
            kept.is_some_and(|kept| kept.head == signed.head)
        };
        create(self.to, path, signed.note.as_bytes(), is_same).await
    }

    /// Writes a head again if it has gained cosignatures: a log that has ended gets no later one.
    async fn add_cosignatures(&self, signed: &SignedHead, kept: &str) -> Result<(), ArchiveError> {
        let path = self.head_path(signed.head.size);
        match self.prover.signed(self.log, kept).filter(|kept| kept.head == signed.head) {
            None => Err(ArchiveError::Conflict(path)),
            Some(kept) if kept.signatures >= signed.signatures => Ok(()),
            Some(_) => self.write_note(format!("{path}.{}", signed.signatures), signed).await,
        }
    }

    /// Replaces `checkpoint`, which standard clients read. A locked bucket keeps every version,
    /// so it gets one a day. Returns false if it must wait for the next day.
    async fn renew_checkpoint(&self, signed: &SignedHead) -> Result<bool, ArchiveError> {
        let renewals = Progress::renewals(self.store, &self.archive.to);
        let today = self.now.seconds() / DAY_SECONDS;
        let is_due = renewals.read(self.log).await? < today;
        if !is_due && self.keeps_versions {
            return Ok(false);
        }
        let path = format!("{}/{CHECKPOINT}", self.path);
        let rank = |head: &SignedHead| (head.head.size, head.signatures);
        if let Found::File(kept) = look(self.to, &path).await?
            && let Some(kept) = self.prover.signed(self.log, &String::from_utf8_lossy(&kept))
            && rank(&kept) >= rank(signed)
        {
            return Ok(true);
        }
        if is_due {
            // Standard clients know no edges. They need the partial tiles, which must not expire.
            let edge = self.read_tiles(0..0, signed, ProvenTiles::default(), None).await?;
            for (tile, file) in edge.tiles {
                if tile.is_above_leaves() {
                    self.to.replace(&format!("{}/{tile}", self.path), file).await?;
                }
            }
        }
        self.to.replace(&path, signed.note.clone().into_bytes()).await?;
        renewals.raise(self.log, today).await?;
        Ok(true)
    }
}

/// Reads a file. A file in cold storage cannot be read, but is no error of the archive.
pub(super) async fn look(to: &Destination, path: &str) -> Result<Found, DestinationError> {
    match to.read(path).await {
        Ok(file) => Ok(file.map_or(Found::Nothing, Found::File)),
        Err(error) if is_cold(&error) => Ok(Found::Cold),
        Err(error) => Err(error),
    }
}

/// Writes a file unless it exists. One that exists must be the same, if it can still be read.
pub(super) async fn create(
    to: &Destination,
    path: String,
    file: &[u8],
    is_same: impl Fn(&[u8]) -> bool,
) -> Result<(), ArchiveError> {
    match to.create(&path, file).await {
        Ok(kept) if is_same(&kept) => Ok(()),
        Ok(_) => Err(ArchiveError::Conflict(path)),
        Err(error) if is_cold(&error) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn is_cold(error: &DestinationError) -> bool {
    matches!(error, DestinationError::Refused { code: Some(code), .. } if code == "InvalidObjectState")
}
