//! Authenticates notes, and protects them against rollback. The node remembers the latest revision
//! of each note, and writes it again if the row in the database is forged, older or missing. After
//! a failover, and at a start with a restored database, an older or a missing note raises no alarm.
//!
//! [`NoteKind`] has the rules of each note. A note of an unknown kind, which a later release may write,
//! has a copy in memory and may not lag.

use std::{cmp::Ordering, collections::BTreeMap};

use exequatur_platform::sync::lock;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::{AuthenticatedStore, alarm::NOTES};
use crate::{
    HoldsNote, NoteKind, NoteQuery, NoteRow, NoteStore, SealedSecrets, StoreError,
    notes::{IfForged, IfOlder, LocalCopy},
};

/// The timelines of the database server, as far as the node knows them.
#[derive(Clone, Copy, Default)]
pub(super) struct Timelines {
    /// The one that the writer of the audit log has seen last.
    pub(super) latest: Option<i64>,
    /// The last one on which the node has read all notes that may not lag.
    pub(super) of_notes: Option<i64>,
}

/// Rows of notes, and what the node knew before it read them.
struct Reading {
    known: BTreeMap<Vec<u8>, NoteRow>,
    timelines: Timelines,
    rows: Vec<NoteRow>,
    /// True in the last read of a start that has found a restored database.
    is_restored: bool,
}

/// What the row of a note is, compared with what the node knows.
enum Finding {
    /// The row is authentic and not older, or rightly missing.
    Current(NoteRow),
    /// The row is this other authentic note of the same revision. A running node keeps its own until the
    /// next revision, because two nodes would replace each other's notes endlessly.
    Forked(NoteRow),
    /// The row is forged, older or missing, and this note belongs in its place.
    Wrong(NoteRow),
    /// The row is a later revision that has lost a part of the known one. This note has both.
    Incomplete(NoteRow),
    /// The row of a kind with [`IfForged::Fail`] is forged, and the node has never seen an authentic one
    /// or its absence.
    Unknown(NoteKind),
}

/// Returns the kinds without which the node reads no note.
fn required_kinds() -> impl Iterator<Item = NoteKind> {
    NoteKind::all().filter(|kind| kind.rules().if_forged == IfForged::Fail)
}

fn has_copy(name: &[u8]) -> bool {
    NoteKind::of(name).is_none_or(|kind| kind.rules().copy != LocalCopy::None)
}

impl AuthenticatedStore {
    /// Postpones the alarm for older, missing and forked notes until [`Self::end_start`]. A restored database
    /// has such notes, and only the audit log shows whether it was restored.
    pub fn begin_start(&self) {
        self.alarm.begin_start();
    }

    /// Repairs the notes, and raises the postponed alarm unless `is_restored`. That must be true only
    /// if the audit log reports its own loss, or if this node has never used the database.
    pub async fn end_start(&self, is_restored: bool) {
        let read = async {
            let reading = self.read_rows(&NoteQuery::All).await?;
            self.reconcile(&NoteQuery::All, Reading { is_restored, ..reading }).await
        };
        if let Err(error) = read.await {
            // The node starts without its notes, and the parts that need them report it.
            tracing::debug!(%error, "cannot read the notes of the database");
        }
        self.alarm.end_start(is_restored);
    }

    fn examine(&self, name: &[u8], row: Option<&NoteRow>, known: Option<&NoteRow>) -> Finding {
        let absent = || NoteRow::absent(name);
        let read = row.map_or_else(|| Some(absent()), |row| self.macs.0.open_note(row));
        match (read, known) {
            (Some(read), None) => Finding::Current(read),
            (Some(read), Some(known)) => match read.revision.cmp(&known.revision) {
                Ordering::Less => Finding::Wrong(known.clone()),
                Ordering::Equal if read != *known => Finding::Forked(read),
                Ordering::Equal => Finding::Current(read),
                Ordering::Greater => HoldsNote::restore_lost(known, &read)
                    .map_or(Finding::Current(read), Finding::Incomplete),
            },
            (None, Some(known)) => Finding::Wrong(known.clone()),
            (None, None) => required_kinds()
                .find(|kind| kind.name() == name)
                .map_or_else(|| Finding::Wrong(absent()), Finding::Unknown),
        }
    }

    /// Returns whether a failover explains that a row is older than the note that the node knows.
    /// `before` is [`Timelines::of_notes`] from before the row was read.
    async fn has_failed_over(&self, before: Option<i64>) -> Result<bool, StoreError> {
        if before.is_none() {
            return Ok(false);
        }
        Ok(self.database.log_state().await?.server.timeline != before)
    }

    fn known_notes(&self, which: &NoteQuery) -> BTreeMap<Vec<u8>, NoteRow> {
        let known = lock(&self.known);
        let wanted = known.values().filter(|note| which.covers(&note.name));
        wanted.map(|note| (note.name.clone(), note.clone())).collect()
    }

    fn knows_required_notes(&self) -> bool {
        let known = lock(&self.known);
        required_kinds().all(|kind| known.contains_key(kind.name()))
    }

    /// Reads notes, and repairs their rows.
    async fn read_notes(&self, which: &NoteQuery) -> Result<Vec<NoteRow>, StoreError> {
        // Every node runs `watch_notes`, so the alarm needs no task of its own.
        self.alarm.expire(Instant::now());
        let reading = self.read_rows(which).await?;
        self.reconcile(which, reading).await
    }

    async fn read_rows(&self, which: &NoteQuery) -> Result<Reading, StoreError> {
        // INVARIANT: copy what is known before the rows are read. The rows may lack a note that
        // this node saves meanwhile, or that another reader repairs after a failover.
        let known = self.known_notes(which);
        let timelines = *lock(&self.timelines);
        let rows = self.database.notes(which.clone()).await?;
        Ok(Reading { known, timelines, rows, is_restored: false })
    }

    /// Updates the copies, repairs the rows, and returns the notes in force.
    async fn reconcile(
        &self,
        which: &NoteQuery,
        reading: Reading,
    ) -> Result<Vec<NoteRow>, StoreError> {
        let Reading { known, timelines, rows, is_restored } = reading;
        let mut names: Vec<&[u8]> =
            required_kinds().map(NoteKind::name).filter(|name| which.covers(name)).collect();
        names.extend(known.keys().map(Vec::as_slice));
        let mut all: BTreeMap<&[u8], Option<&NoteRow>> =
            names.into_iter().map(|name| (name, None)).collect();
        all.extend(rows.iter().map(|row| (row.name.as_slice(), Some(row))));
        let mut without_copy = Vec::new();
        for (name, row) in all {
            let tolerates_older =
                NoteKind::of(name).is_some_and(|kind| kind.rules().if_older == IfOlder::Tolerate);
            match self.examine(name, row, known.get(name)) {
                Finding::Current(note) if !has_copy(name) => without_copy.push(note),
                Finding::Current(note) => self.remember(note).await,
                Finding::Forked(_) if tolerates_older => {}
                // The agreements change with each statement of another region, so an ordinary recovery can
                // fork them. A fork of another note has lost an operator's order, and must be reported.
                Finding::Forked(note) if is_restored && name == NoteKind::Agreements.name() => {
                    self.adopt(note).await;
                }
                Finding::Forked(_) => self.alarm.raise_for_older_note(),
                Finding::Wrong(note) => {
                    if row.is_some_and(|row| self.macs.0.open_note(row).is_none()) {
                        self.alarm.raise(NOTES);
                    } else if !tolerates_older && !self.has_failed_over(timelines.of_notes).await? {
                        self.alarm.raise_for_older_note();
                    }
                    self.repair(note, row.map_or(0, |row| row.revision)).await?;
                }
                Finding::Incomplete(note) => {
                    tracing::warn!("the database lacks legal holds that no operator has ended");
                    self.alarm.raise(NOTES);
                    // If the row has changed again, the known revision stays until the next read.
                    // Nothing is erased or deleted meanwhile, because that demands the row's revision.
                    let sealed = self.macs.0.seal_note(note.clone());
                    let found = row.map_or(0, |row| row.revision);
                    if self.database.replace_note(sealed, found).await? {
                        self.remember(note).await;
                    }
                }
                Finding::Unknown(kind) => {
                    self.alarm.raise(NOTES);
                    self.alarm.set_lacks_head(true);
                    return Err(kind.forgery_error());
                }
            }
        }
        // One row says nothing about the others, which the same failover may have taken back.
        if !matches!(which, NoteQuery::Named(_)) {
            self.alarm.set_lacks_head(false);
            lock(&self.timelines).of_notes = timelines.latest;
        }
        let mut notes = self.known_notes(which);
        notes.extend(without_copy.into_iter().map(|note| (note.name.clone(), note)));
        Ok(notes.into_values().filter(|note| note.revision > 0).collect())
    }

    /// Writes a note in place of the revision `found`.
    ///
    /// After a failover all machines repair the row, and the first may have an older copy than this one.
    /// That copy is replaced here, because the failover no longer excuses it at the next read. The next
    /// read examines any other change of the row.
    async fn repair(&self, note: NoteRow, mut found: u64) -> Result<(), StoreError> {
        let sealed = self.macs.0.seal_note(note);
        while !self.database.replace_note(sealed.clone(), found).await? {
            let row = self.database.notes(NoteQuery::Named(sealed.name.clone())).await?.pop();
            match row.and_then(|row| self.macs.0.open_note(&row)) {
                // The revision grows with each round, so no writer can keep this loop running.
                Some(other) if found < other.revision && other.revision < sealed.revision => {
                    found = other.revision;
                }
                Some(_) | None => break,
            }
        }
        Ok(())
    }

    /// Replaces the node's copy of the agreements by the other note of that revision, which a restored database has.
    ///
    /// A machine with an older copy has started first, and counted up to this revision. The row wins, as it
    /// would after one more change: it may have what an operator was promised since. It cannot be saved as
    /// the next revision instead, because the value of a note can be bound to its revision.
    async fn adopt(&self, note: NoteRow) {
        tracing::warn!("the restored database has other agreements than this machine");
        lock(&self.known).insert(note.name.clone(), note.clone());
        self.files.replace(&note).await;
    }

    async fn remember(&self, note: NoteRow) {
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

    fn notes(&self, which: NoteQuery) -> BoxFuture<'_, Result<Vec<NoteRow>, StoreError>> {
        Box::pin(async move {
            // A node that finds a forged `head` and has no copy of it cannot tell what else was deleted.
            if matches!(which, NoteQuery::Named(_)) && !self.knows_required_notes() {
                self.read_notes(&NoteQuery::Small).await?;
            }
            self.read_notes(&which).await
        })
    }

    fn replace_note(&self, note: NoteRow, before: u64) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let sealed = self.macs.0.seal_note(note.clone());
            let is_saved = self.database.replace_note(sealed, before).await?;
            if is_saved && has_copy(&note.name) {
                self.remember(note).await;
            }
            Ok(is_saved)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_core::region::RegionId;
    use exequatur_platform::{blocking::BlockingPool, telemetry::health::Health};
    use tempfile::TempDir;

    use super::*;
    use crate::{Binding, Location, LogId, NoteFiles, OpenMode, RowKey, create, open};

    struct Node {
        store: AuthenticatedStore,
        health: Health,
        directory: TempDir,
    }

    fn holds(revision: u64) -> NoteRow {
        NoteRow { name: NoteKind::Holds.name().into(), revision, value: b"{}".into() }
    }

    impl Node {
        /// Returns a node that knows revision 3 of a note, while the new primary has revision 1.
        async fn after_failover() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let location = Location::Sqlite { path: directory.path().join("region.db") };
            let binding = Binding::for_node(RegionId::new("eu-central").unwrap(), LogId(1));
            create(&location, &binding).await.unwrap();
            let database = open(&location, &binding, OpenMode::Write).await.unwrap();
            let files = NoteFiles::open(directory.path(), &(Arc::new(BlockingPool) as _)).unwrap();
            let health = Health::new();
            let key = RowKey::new(&[1; 32]);
            let store = AuthenticatedStore::new(database, key, files, health.add_check("rows"));
            assert_eq!(store.replace_note(holds(3), 0).await, Ok(true));
            // SQLite has no timeline, so it differs from this one.
            lock(&store.timelines).of_notes = Some(1);
            let node = Self { store, health, directory };
            node.replace_row(3, 1).await;
            node
        }

        async fn replace_row(&self, before: u64, revision: u64) {
            let row = self.store.macs.0.seal_note(holds(revision));
            assert_eq!(self.store.database.replace_note(row, before).await, Ok(true));
        }

        async fn has_alarm_after_read(&self) -> bool {
            assert_eq!(self.store.notes(NoteQuery::Small).await, Ok(vec![holds(3)]));
            self.has_alarm()
        }

        fn has_alarm(&self) -> bool {
            self.health.readiness().checks.remove(0).reason.is_some()
        }
    }

    #[tokio::test]
    async fn a_failover_excuses_all_readers_that_began_before_the_repair() {
        let node = Node::after_failover().await;
        let slow = node.store.read_rows(&NoteQuery::All).await.unwrap();
        assert!(!node.has_alarm_after_read().await);
        node.store.reconcile(&NoteQuery::All, slow).await.unwrap();
        assert!(!node.has_alarm_after_read().await);

        node.replace_row(3, 1).await;
        assert!(node.has_alarm_after_read().await, "the excuse has ended");
    }

    #[tokio::test]
    async fn a_machine_with_an_older_copy_may_repair_a_row_first() {
        let node = Node::after_failover().await;
        let reading = node.store.read_rows(&NoteQuery::Small).await.unwrap();
        node.replace_row(1, 2).await;
        node.store.reconcile(&NoteQuery::Small, reading).await.unwrap();
        assert!(!node.has_alarm_after_read().await);
    }

    #[tokio::test]
    async fn a_start_ends_a_fork_only_of_the_agreements_in_a_restored_database() {
        for (kind, is_restored, is_adopted) in [
            (NoteKind::Agreements, true, true),
            (NoteKind::Agreements, false, false),
            (NoteKind::RevokedKeys, true, false),
        ] {
            let node = Node::after_failover().await;
            assert!(!node.has_alarm_after_read().await);
            let own = NoteRow { name: kind.name().into(), revision: 4, value: b"own".into() };
            assert_eq!(node.store.replace_note(own.clone(), 0).await, Ok(true));
            let theirs = NoteRow { value: b"theirs".into(), ..own.clone() };
            let row = node.store.macs.0.seal_note(theirs.clone());
            assert_eq!(node.store.database.replace_note(row, 4).await, Ok(true));

            let read = || node.store.notes(NoteQuery::Named(own.name.clone()));
            node.store.begin_start();
            assert_eq!(read().await, Ok(vec![own.clone()]));
            node.store.end_start(is_restored).await;
            let expected = if is_adopted { theirs } else { own.clone() };
            assert_eq!(read().await, Ok(vec![expected.clone()]));
            assert_eq!(node.has_alarm(), !is_adopted);
            let files = NoteFiles::open(node.directory.path(), &(Arc::new(BlockingPool) as _));
            assert_eq!(files.unwrap().copy_of(kind), Some(&expected));
        }
    }
}
