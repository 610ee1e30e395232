//! Authenticates notes, and protects them against rollback. The node remembers the latest revision
//! of each note, and writes it again if the row in the database is forged, older or missing. After
//! a failover, and at a start with a restored database, an older or a missing note raises no alarm.
//!
//! [`ERASURE_MARK_NOTE`] is only authenticated. It describes the rows of its own database, so it must go
//! back with them.

use std::{cmp::Ordering, collections::BTreeMap};

use exequatur_platform::sync::lock;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{AuthenticatedStore, alarm::NOTES};
use crate::{
    BACKUP_NOTE, CHECK_NOTE_PREFIX, ERASURE_MARK_NOTE, ERASURES_NOTE, EVIDENCE_KEYS_NOTE,
    HEAD_NOTE, LOG_LIST_NOTE, Note, NoteStore, STREAMS_NOTE, SealedSecrets, StoreError,
    notes::is_small,
};

/// The timelines of the database server, as far as the node knows them.
#[derive(Default)]
pub(super) struct Timelines {
    /// The one that the writer of the audit log has seen last.
    pub(super) latest: Option<i64>,
    /// The last one on which the node has read all notes.
    pub(super) of_notes: Option<i64>,
}

/// The notes that a read covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    All,
    /// Those of [`NoteStore::small_notes`].
    Small,
}

/// What the row of a note is, compared with what the node knows.
enum Finding {
    /// The row is authentic and not older, or rightly missing.
    Current(Note),
    /// The row is another authentic note of the same revision. Each node keeps its own until the
    /// next revision, because two nodes would replace each other's notes endlessly.
    Forked,
    /// The row is forged, older or missing, and this note belongs in its place.
    Wrong(Note),
    /// The row of the revision in force is forged, and the node has never seen an authentic one or
    /// its absence.
    Unknown,
}

impl AuthenticatedStore {
    /// Postpones the alarm for older and missing notes until [`Self::end_start`]. A restored database
    /// has such notes, and only the audit log shows whether it was restored.
    pub fn begin_start(&self) {
        self.alarm.begin_start();
    }

    /// Repairs the notes, and raises the postponed alarm unless `is_restored`. That must be true only
    /// if the audit log reports its own loss, or if this node has never used the database.
    pub async fn end_start(&self, is_restored: bool) {
        if let Err(error) = self.notes().await {
            // The node starts without its notes, and the parts that need them report it.
            tracing::debug!(%error, "cannot read the notes of the database");
        }
        self.alarm.end_start(is_restored);
    }

    fn examine(&self, name: &[u8], row: Option<&Note>, known: Option<&Note>) -> Finding {
        let absent = || Note { name: name.to_vec(), revision: 0, value: Vec::new() };
        let read = row.map_or_else(|| Some(absent()), |row| self.macs.0.open_note(row));
        match (read, known) {
            (Some(read), None) => Finding::Current(read),
            (Some(read), Some(known)) => match read.revision.cmp(&known.revision) {
                Ordering::Less => Finding::Wrong(known.clone()),
                Ordering::Equal if read != *known => Finding::Forked,
                Ordering::Equal | Ordering::Greater => Finding::Current(read),
            },
            (None, Some(known)) => Finding::Wrong(known.clone()),
            // Treating this note as absent would let the node make its own files the first
            // revision.
            (None, None) if name == HEAD_NOTE => Finding::Unknown,
            // The node of an authentic note writes it again.
            (None, None) => Finding::Wrong(absent()),
        }
    }

    /// Returns whether a row that is missing or true may differ from the known note without an alarm.
    /// The keys of audit logs grow without an operator, so every restored backup has fewer, and nodes
    /// add again what the row lacks. The note of the last backup changes daily, and the list of logs
    /// hourly, so the same goes for them, and for the note of the streams, which grows with each new log.
    /// The note of a background pass changes within minutes, and an older one only makes the pass overdue.
    /// The orders of erasures change when the ledger gets one, and nodes add again those that the row lacks.
    fn may_lag(&self, name: &[u8], row: Option<&Note>) -> bool {
        let changes_often = name.starts_with(CHECK_NOTE_PREFIX.as_bytes())
            || name == ERASURES_NOTE
            || [EVIDENCE_KEYS_NOTE, BACKUP_NOTE, LOG_LIST_NOTE, STREAMS_NOTE].contains(&name);
        changes_often && row.is_none_or(|row| self.macs.0.open_note(row).is_some())
    }

    /// Returns whether a failover explains that a row is older than the note that the node knows.
    async fn has_failed_over(&self) -> Result<bool, StoreError> {
        let before = lock(&self.timelines).of_notes;
        if before.is_none() {
            return Ok(false);
        }
        Ok(self.database.log_state().await?.server.timeline != before)
    }

    fn known_notes(&self, extent: Extent) -> BTreeMap<Vec<u8>, Note> {
        let known = lock(&self.known);
        let wanted = known.values().filter(|note| extent == Extent::All || is_small(&note.name));
        wanted.map(|note| (note.name.clone(), note.clone())).collect()
    }

    /// Reads notes, and repairs their rows.
    async fn read_notes(&self, extent: Extent) -> Result<Vec<Note>, StoreError> {
        // Every node reads the notes periodically, so the alarm needs no task of its own.
        self.alarm.expire(Instant::now());
        // INVARIANT: copy what is known before the rows are read. The rows may lack a note that
        // this node saves meanwhile.
        let known = self.known_notes(extent);
        let timeline = lock(&self.timelines).latest;
        let rows = match extent {
            Extent::All => self.database.notes().await?,
            Extent::Small => self.database.small_notes().await?,
        };
        let names = known.keys().map(Vec::as_slice).chain([HEAD_NOTE]);
        let mut all: BTreeMap<&[u8], Option<&Note>> = names.map(|name| (name, None)).collect();
        all.extend(rows.iter().map(|row| (row.name.as_slice(), Some(row))));
        let mut mark = None;
        for (name, row) in all {
            match self.examine(name, row, known.get(name)) {
                Finding::Current(note) if name == ERASURE_MARK_NOTE => mark = Some(note),
                Finding::Current(note) => self.remember(note).await,
                Finding::Forked if self.may_lag(name, row) => {}
                Finding::Forked => self.alarm.raise(NOTES),
                Finding::Wrong(note) => {
                    if row.is_some_and(|row| self.macs.0.open_note(row).is_none()) {
                        self.alarm.raise(NOTES);
                    } else if !self.may_lag(name, row) && !self.has_failed_over().await? {
                        self.alarm.raise_for_older_note();
                    }
                    let found = row.map_or(0, |row| row.revision);
                    // If the row has changed again, the next read examines it.
                    self.database.replace_note(self.macs.0.seal_note(note), found).await?;
                }
                Finding::Unknown => {
                    self.alarm.raise(NOTES);
                    self.alarm.set_lacks_head(true);
                    return Err(StoreError::damaged("the note `head` is not authentic"));
                }
            }
        }
        self.alarm.set_lacks_head(false);
        lock(&self.timelines).of_notes = timeline;
        let mut notes = self.known_notes(extent);
        notes.extend(mark.map(|mark| (mark.name.clone(), mark)));
        Ok(notes.into_values().filter(|note| note.revision > 0).collect())
    }

    async fn remember(&self, note: Note) {
        {
            let mut known = lock(&self.known);
            if known.get(&note.name).is_none_or(|known| known.revision < note.revision) {
                known.insert(note.name.clone(), note.clone());
            }
        }
        self.files.keep(&note).await;
    }
}

impl NoteStore for AuthenticatedStore {
    fn sealed_secrets(&self) -> BoxFuture<'_, Result<Option<SealedSecrets>, StoreError>> {
        self.database.sealed_secrets()
    }

    fn outbox_epoch(&self) -> BoxFuture<'_, Result<u32, StoreError>> {
        self.database.outbox_epoch()
    }

    fn object(&self, digest: [u8; 32]) -> BoxFuture<'_, Result<Option<Vec<u8>>, StoreError>> {
        self.database.object(digest)
    }

    fn keep_object(
        &self,
        digest: [u8; 32],
        sealed: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.database.keep_object(digest, sealed)
    }

    fn notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>> {
        Box::pin(self.read_notes(Extent::All))
    }

    fn small_notes(&self) -> BoxFuture<'_, Result<Vec<Note>, StoreError>> {
        Box::pin(self.read_notes(Extent::Small))
    }

    fn replace_note(&self, note: Note, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let sealed = self.macs.0.seal_note(note.clone());
            let is_saved = self.database.replace_note(sealed, before).await?;
            if is_saved && note.name != ERASURE_MARK_NOTE {
                self.remember(note).await;
            }
            Ok(is_saved)
        })
    }
}
