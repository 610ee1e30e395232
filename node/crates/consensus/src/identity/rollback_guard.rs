//! Stores a node's rollback guard: in a file outside of its directory and, with an HSM, also in a
//! record in the slot.
//!
//! The file is updated whenever a value in the rollback guard changes. Writes wear out a slot's
//! memory, so its record is written only at a start and for a vote. A start waits for the write. A
//! vote does not, because an HSM may fail or hang while the federation elects a leader; the slot
//! may then lack the last votes.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, mpsc},
    thread,
    time::Duration,
};

use exequatur_core::fixed::Digest;
use exequatur_keystore::{KeyStoreError, Records};
use exequatur_ledger::{
    EnvelopeError,
    membership::{NodeId, RollbackGuard},
};
use exequatur_platform::{
    error_chain::with_causes,
    failpoint,
    private_file::{self, PrivateFileError, Replacement},
    sync::lock,
};

use super::rejoin::{DirectoryFacts, DirectoryState, Rejoin, examine};

/// The maximum size of a rollback guard. Its values have a fixed size of about 150 bytes in total.
const GUARD_BYTES_MAX: usize = 512;
const MODE_OWNER_ONLY: u32 = 0o700;
/// The time limit for writing a vote to a slot before the next vote is written.
const VOTE_WRITE_MAX: Duration = Duration::from_secs(10);
/// The maximum number of vote writes that may hang in the HSM at the same time. Each one takes a
/// thread and a session.
const VOTES_HUNG_MAX: usize = 4;

/// A storage location of a rollback guard. Both methods may block.
pub trait RollbackGuardStore: Send + Sync {
    /// Returns the stored rollback guard, or `None` if there is none.
    ///
    /// # Errors
    /// The rollback guard cannot be read, or is invalid.
    fn read(&self) -> Result<Option<RollbackGuard>, RollbackGuardError>;

    /// Replaces the rollback guard durably. After a crash, the storage contains either the old or
    /// the new rollback guard.
    ///
    /// # Errors
    /// The rollback guard cannot be written.
    fn write(&self, guard: &RollbackGuard) -> Result<(), RollbackGuardError>;

    /// Returns the location in words, for messages.
    fn place(&self) -> String;

    /// Returns true if writes wear out the storage.
    fn wears_storage(&self) -> bool;
}

/// Errors of reading or writing a rollback guard.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RollbackGuardError {
    #[error("{place} does not contain a valid rollback guard: {fault}")]
    Damaged { place: String, fault: EnvelopeError },
    #[error(transparent)]
    File(#[from] PrivateFileError),
    #[error(
        "the rollback guard `{}` is in the cluster's directory, so both would be lost or restored \
         together: set `cluster.rollback_guard` to a file elsewhere",
        path.display()
    )]
    Inside { path: PathBuf },
    #[error("the directory of the rollback guard `{}` cannot be created", path.display())]
    Parent { path: PathBuf, source: io::Error },
    #[error("the rollback guard in slot `{slot}`")]
    Slot { slot: String, source: KeyStoreError },
    /// The path is a symbolic link, which could lead into the directory or to another node's
    /// rollback guard.
    #[error(
        "the rollback guard `{}` is a symbolic link: set `cluster.rollback_guard` to the file itself",
        path.display()
    )]
    Symlink { path: PathBuf },
}

/// The rollback guard in a file.
#[derive(Clone, Debug)]
pub struct FileRollbackGuard {
    path: PathBuf,
}

/// The rollback guard in the slot of an HSM.
#[derive(Clone)]
pub struct SlotRollbackGuard {
    records: Arc<dyn Records>,
    label: String,
}

/// All storage locations of this node's rollback guard.
pub struct RollbackGuards {
    stores: Vec<Arc<dyn RollbackGuardStore>>,
    /// For a directory that succeeds another one: the genesis that the previous directory had
    /// pinned, and the new genesis.
    genesis_change: Option<(Digest, Digest)>,
    /// Sends votes to the thread that writes them to storage that wears out.
    votes: OnceLock<mpsc::Sender<RollbackGuard>>,
    /// The reason why the last vote is missing in such storage.
    behind: Arc<Mutex<Option<String>>>,
}

/// The reason for a change of the rollback guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackGuardChange {
    /// The node was started, or has pinned a federation. All storage is written before the node
    /// continues.
    Promise,
    /// The node has voted. Storage that wears out is updated later, and may miss votes.
    Vote,
    /// More entries are durable.
    Progress,
}

/// The reason why a node must not start.
#[derive(Debug, thiserror::Error)]
pub enum StartRefusal {
    /// A rollback guard cannot be read or written.
    #[error(transparent)]
    RollbackGuard(#[from] RollbackGuardError),
    /// The directory does not match a rollback guard.
    #[error("{rejoin}\n(rollback guard: {place})")]
    Rejoin {
        /// The location of the rollback guard.
        place: String,
        /// The mismatch between directory and rollback guard.
        rejoin: Rejoin,
    },
}

impl FileRollbackGuard {
    /// Creates a handle for the rollback guard at `path`, which must not be in `directory`, even
    /// through symbolic links.
    ///
    /// # Errors
    /// The path is in the directory.
    pub fn new(path: PathBuf, directory: &Path) -> Result<Self, RollbackGuardError> {
        let parent = path.parent().unwrap_or(Path::new(""));
        // If a directory does not exist yet, no symbolic link can change its location, and the
        // check of the configuration has already compared the paths as text.
        if let (Ok(parent), Ok(directory)) = (real(parent), real(directory))
            && parent.starts_with(directory)
        {
            return Err(RollbackGuardError::Inside { path });
        }
        Ok(Self { path })
    }
}

/// Creates the missing parent directory of a file durably, with access only for its owner.
fn make_parent(path: &Path) -> io::Result<()> {
    let named =
        |path: &'_ Path| path.parent().filter(|p| !p.as_os_str().is_empty()).map(Path::to_owned);
    let Some(parent) = named(path).filter(|parent| !parent.exists()) else { return Ok(()) };
    DirBuilder::new().recursive(true).mode(MODE_OWNER_ONLY).create(&parent)?;
    File::open(named(&parent).as_deref().unwrap_or(Path::new(".")))?.sync_all()
}

fn real(path: &Path) -> io::Result<PathBuf> {
    fs::canonicalize(if path.as_os_str().is_empty() { Path::new(".") } else { path })
}

impl RollbackGuardStore for FileRollbackGuard {
    fn read(&self) -> Result<Option<RollbackGuard>, RollbackGuardError> {
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.is_symlink()) {
            return Err(RollbackGuardError::Symlink { path: self.path.clone() });
        }
        match private_file::read(&self.path, 1, GUARD_BYTES_MAX) {
            Ok(frame) => decode_rollback_guard(&frame, self.place()).map(Some),
            Err(PrivateFileError::Missing { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn write(&self, guard: &RollbackGuard) -> Result<(), RollbackGuardError> {
        make_parent(&self.path)
            .map_err(|source| RollbackGuardError::Parent { path: self.path.clone(), source })?;
        // A node with a full disk must still be able to vote for another leader.
        Ok(Replacement::begin(&self.path)?.commit_with_spare(&guard.seal())?)
    }

    fn place(&self) -> String {
        format!("`{}`", self.path.display())
    }

    fn wears_storage(&self) -> bool {
        false
    }
}

impl SlotRollbackGuard {
    /// Creates a handle for the rollback guard of `node` in an HSM slot.
    #[must_use]
    pub fn new(records: Arc<dyn Records>, node: NodeId) -> Self {
        Self { records, label: format!("exequatur-guard-{node}") }
    }

    fn failed(&self, source: KeyStoreError) -> RollbackGuardError {
        RollbackGuardError::Slot { slot: self.records.slot().to_owned(), source }
    }
}

impl RollbackGuardStore for SlotRollbackGuard {
    fn read(&self) -> Result<Option<RollbackGuard>, RollbackGuardError> {
        let records = self.records.read(&self.label).map_err(|error| self.failed(error))?;
        let guards: Result<Vec<RollbackGuard>, RollbackGuardError> =
            records.iter().map(|frame| decode_rollback_guard(frame, self.place())).collect();
        // After a crash during an update, the slot may contain the old and the new rollback guard.
        Ok(guards?.into_iter().max_by_key(|a| (a.starts, a.vote, a.genesis, a.flushed)))
    }

    fn write(&self, guard: &RollbackGuard) -> Result<(), RollbackGuardError> {
        self.records.write(&self.label, &guard.seal()).map_err(|error| self.failed(error))
    }

    fn place(&self) -> String {
        format!("`{}` in slot `{}`", self.label, self.records.slot())
    }

    fn wears_storage(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for RollbackGuards {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.stores.iter().map(|store| store.place())).finish()
    }
}

impl RollbackGuards {
    /// Creates the set of a node's rollback guards.
    #[must_use]
    pub fn new(stores: Vec<Box<dyn RollbackGuardStore>>) -> Self {
        let stores = stores.into_iter().map(Arc::from).collect();
        Self { stores, genesis_change: None, votes: OnceLock::new(), behind: Arc::default() }
    }

    /// For a directory that has pinned `after` and succeeds one that had pinned `before`. Rollback
    /// guards that still contain `before` are treated as behind, as after a crash between two
    /// writes, and not as belonging to another federation. Their votes and entries belong to an
    /// epoch in which the node no longer takes part.
    #[must_use]
    pub fn succeeding(mut self, before: Digest, after: Digest) -> Self {
        self.genesis_change = Some((before, after));
        self
    }

    /// Returns the storage locations that contain no rollback guard.
    ///
    /// # Errors
    /// A storage location cannot be read.
    pub fn missing(&self) -> Result<Vec<&dyn RollbackGuardStore>, RollbackGuardError> {
        let mut missing = Vec::new();
        for store in &self.stores {
            if store.read()?.is_none() {
                missing.push(store.as_ref());
            }
        }
        Ok(missing)
    }

    /// Compares the directory with all rollback guards.
    ///
    /// # Errors
    /// The node must not start in this directory.
    pub fn examine(&self, directory: &DirectoryState) -> Result<(), StartRefusal> {
        for store in &self.stores {
            let mut guard = store.read()?;
            if let (Some(guard), Some((before, after))) = (&mut guard, self.genesis_change)
                && guard.genesis == Some(before)
            {
                *guard =
                    RollbackGuard { genesis: Some(after), vote: None, flushed: None, ..*guard };
            }
            examine(directory, guard.as_ref())
                .map_err(|rejoin| StartRefusal::Rejoin { place: store.place(), rejoin })?;
        }
        Ok(())
    }

    /// Saves the facts about the directory in the rollback guards, after the directory was written.
    ///
    /// # Errors
    /// A rollback guard cannot be written. The node must stop, because the rollback guard could no
    /// longer reveal a directory that was restored from a backup.
    pub fn remember(
        &self,
        facts: &DirectoryFacts,
        change: RollbackGuardChange,
    ) -> Result<(), RollbackGuardError> {
        let DirectoryFacts { node, starts, genesis, vote, last } = *facts;
        let guard = RollbackGuard { node, starts, genesis, vote, flushed: last };
        // Storage that wears out is not updated when entries are cut from the log, so its record
        // contains no entry. The number of starts reveals an older directory.
        let without_entry = RollbackGuard { flushed: None, ..guard };
        for store in &self.stores {
            match (store.wears_storage(), change) {
                (false, _) => store.write(&guard)?,
                (true, RollbackGuardChange::Promise) => store.write(&without_entry)?,
                (true, RollbackGuardChange::Vote | RollbackGuardChange::Progress) => {}
            }
        }
        if change == RollbackGuardChange::Vote
            && self.stores.iter().any(|store| store.wears_storage())
        {
            failpoint!("vote-needs-slot", {
                let mut slots = self.stores.iter().filter(|store| store.wears_storage());
                slots.try_for_each(|slot| slot.write(&without_entry))
            });
            self.write_beside(without_entry);
        }
        Ok(())
    }

    /// Returns the rollback guard that lacks the last vote, and the reason.
    pub fn lagging_rollback_guard(&self) -> Option<String> {
        lock(&self.behind).clone()
    }

    /// Queues a vote for the background thread that writes to HSM slots, so that a slow HSM cannot
    /// delay an election.
    fn write_beside(&self, vote: RollbackGuard) {
        let votes = self.votes.get_or_init(|| {
            let (sender, votes) = mpsc::channel();
            let stores: Vec<_> =
                self.stores.iter().filter(|s| s.wears_storage()).cloned().collect();
            let behind = Arc::clone(&self.behind);
            let writer = thread::Builder::new().name("guard".to_owned());
            if let Err(error) = writer.spawn(move || write_votes(&stores, &votes, &behind)) {
                tracing::error!(%error, "cannot start the thread for votes in the HSM slot");
            }
            sender
        });
        // If the thread could not start, an error was logged and the vote is not written.
        let _ = votes.send(vote);
    }
}

/// Writes votes in order until the [`RollbackGuards`] are dropped. If several votes wait, only the
/// newest is written.
fn write_votes(
    stores: &[Arc<dyn RollbackGuardStore>],
    votes: &mpsc::Receiver<RollbackGuard>,
    behind: &Mutex<Option<String>>,
) {
    while let Ok(vote) = votes.recv() {
        let vote = votes.try_iter().last().unwrap_or(vote);
        let mut missing = None;
        for store in stores {
            if let Err(error) = write_in_time(store, vote) {
                let place = store.place();
                missing = Some(format!("{place}: {error}"));
                tracing::warn!(place, error, "failed to write the last vote to a rollback guard");
            }
        }
        *lock(behind) = missing;
    }
}

/// Writes a vote with a time limit. A call into an HSM cannot be cancelled, so the write runs on
/// its own thread, which is abandoned if it hangs.
fn write_in_time(store: &Arc<dyn RollbackGuardStore>, vote: RollbackGuard) -> Result<(), String> {
    // The list of rollback guards and the writing thread have a reference each. All others belong
    // to writes that hang.
    if Arc::strong_count(store) >= 2 + VOTES_HUNG_MAX {
        return Err(format!("{VOTES_HUNG_MAX} earlier writes have not returned"));
    }
    let (done, written) = mpsc::channel();
    let own = Arc::clone(store);
    let write = move || {
        // A late result has no receiver.
        let _ = done.send(own.write(&vote));
    };
    let writer = thread::Builder::new().name("guard-write".to_owned());
    writer.spawn(write).map_err(|error| error.to_string())?;
    match written.recv_timeout(VOTE_WRITE_MAX) {
        Ok(outcome) => outcome.map_err(|error| with_causes(&error)),
        Err(_) => Err(format!("no answer within {} s", VOTE_WRITE_MAX.as_secs())),
    }
}

fn decode_rollback_guard(frame: &[u8], place: String) -> Result<RollbackGuard, RollbackGuardError> {
    RollbackGuard::open(frame).map_err(|fault| RollbackGuardError::Damaged { place, fault })
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::fs::{PermissionsExt as _, symlink},
        sync::atomic::{AtomicBool, Ordering},
    };

    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::{LogId, Vote};

    use super::*;

    fn facts(starts: u64) -> DirectoryFacts {
        let node = NodeId::new(7).unwrap();
        DirectoryFacts {
            node,
            starts,
            genesis: Some(FixedBytes([3; 32])),
            vote: Some(Vote { term: 2, node, committed: false }),
            last: Some(LogId { term: 2, leader: node, index: 9 }),
        }
    }

    #[test]
    fn rollback_guard_of_the_previous_epoch_counts_as_behind() {
        let lab = tempfile::tempdir().unwrap();
        let file =
            FileRollbackGuard::new(lab.path().join("node"), &lab.path().join("cluster")).unwrap();
        let guards = || RollbackGuards::new(vec![Box::new(file.clone())]);
        guards().remember(&facts(3), RollbackGuardChange::Promise).unwrap();
        let [before, after, other] = [3, 4, 5].map(|byte| FixedBytes([byte; 32]));
        let next = DirectoryState::Present(DirectoryFacts { genesis: Some(after), ..facts(3) });
        assert!(guards().examine(&next).is_err());
        assert!(guards().succeeding(other, after).examine(&next).is_err());
        guards().succeeding(before, after).examine(&next).unwrap();
        let follower = DirectoryFacts { genesis: Some(after), vote: None, last: None, ..facts(3) };
        guards().succeeding(before, after).examine(&DirectoryState::Present(follower)).unwrap();
        let rolled_back = DirectoryFacts { genesis: Some(after), ..facts(2) };
        let rolled_back = DirectoryState::Present(rolled_back);
        assert!(guards().succeeding(before, after).examine(&rolled_back).is_err());
    }

    #[test]
    fn a_rollback_guard_file_is_private_and_read_back_as_it_was_written() {
        let lab = tempfile::tempdir().unwrap();
        let path = lab.path().join("guard/node");
        let file = FileRollbackGuard::new(path.clone(), &lab.path().join("cluster")).unwrap();
        assert_eq!(file.read().unwrap(), None);
        let guards = RollbackGuards::new(vec![Box::new(file.clone())]);
        assert_eq!(guards.missing().unwrap().len(), 1);
        for starts in [1, 2] {
            guards.remember(&facts(starts), RollbackGuardChange::Progress).unwrap();
            assert_eq!(file.read().unwrap().unwrap().starts, starts);
            guards.examine(&DirectoryState::Present(facts(starts))).unwrap();
        }
        assert!(guards.missing().unwrap().is_empty());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let refused = guards.examine(&DirectoryState::Present(facts(1))).unwrap_err().to_string();
        assert!(
            refused.starts_with("rolled back: ") && refused.contains("guard/node"),
            "{refused}"
        );
    }

    /// A rollback guard in memory, in place of an HSM slot, which may fail.
    #[derive(Clone, Default)]
    struct Slot(Arc<Mutex<Option<RollbackGuard>>>, Arc<AtomicBool>);

    impl RollbackGuardStore for Slot {
        fn read(&self) -> Result<Option<RollbackGuard>, RollbackGuardError> {
            Ok(*self.0.lock().unwrap())
        }

        fn write(&self, guard: &RollbackGuard) -> Result<(), RollbackGuardError> {
            if self.1.load(Ordering::Relaxed) {
                return Err(RollbackGuardError::Symlink { path: PathBuf::from("slot") });
            }
            *self.0.lock().unwrap() = Some(*guard);
            Ok(())
        }

        fn place(&self) -> String {
            "a slot".to_owned()
        }

        fn wears_storage(&self) -> bool {
            true
        }
    }

    #[test]
    fn truncated_log_still_matches_the_slot_rollback_guard() {
        let guards = RollbackGuards::new(vec![Box::new(Slot::default())]);
        guards.remember(&facts(3), RollbackGuardChange::Promise).unwrap();
        let cut = DirectoryFacts { last: None, ..facts(3) };
        guards.remember(&cut, RollbackGuardChange::Progress).unwrap();
        guards.examine(&DirectoryState::Present(cut)).unwrap();
        assert!(guards.examine(&DirectoryState::Present(facts(2))).is_err(), "an older directory");
    }

    #[test]
    fn lagging_rollback_guard_is_reported_until_written() {
        let slot = Slot::default();
        let guards = RollbackGuards::new(vec![Box::new(slot.clone())]);
        for fails in [true, false] {
            slot.1.store(fails, Ordering::Relaxed);
            guards.remember(&facts(3), RollbackGuardChange::Vote).unwrap();
            let known = (0..3_000).any(|_| {
                thread::park_timeout(Duration::from_millis(10));
                guards.lagging_rollback_guard().is_some_and(|behind| behind.starts_with("a slot: "))
                    == fails
            });
            assert!(known, "{:?}", guards.lagging_rollback_guard());
        }
    }

    #[test]
    fn every_flipped_bit_of_a_rollback_guard_is_noticed() {
        let lab = tempfile::tempdir().unwrap();
        let path = lab.path().join("node");
        let file = FileRollbackGuard::new(path.clone(), &lab.path().join("cluster")).unwrap();
        RollbackGuards::new(vec![Box::new(file.clone())])
            .remember(&facts(1), RollbackGuardChange::Promise)
            .unwrap();
        let frame = fs::read(&path).unwrap();
        for index in 0..frame.len() {
            let mut flipped = frame.clone();
            flipped[index] ^= 1;
            fs::write(&path, &flipped).unwrap();
            assert!(matches!(file.read(), Err(RollbackGuardError::Damaged { .. })), "byte {index}");
            fs::write(&path, &frame[..index]).unwrap();
            assert!(file.read().is_err(), "{index} bytes");
        }
    }

    #[test]
    fn a_rollback_guard_inside_its_directory_or_behind_a_link_is_refused() {
        let lab = tempfile::tempdir().unwrap();
        let directory = lab.path().join("cluster");
        fs::create_dir(&directory).unwrap();
        symlink(&directory, lab.path().join("elsewhere")).unwrap();
        for inside in [directory.join("node"), lab.path().join("elsewhere/node")] {
            let refused = FileRollbackGuard::new(inside, &directory);
            assert!(matches!(refused, Err(RollbackGuardError::Inside { .. })), "{refused:?}");
        }
        let link = lab.path().join("link");
        symlink(directory.join("node"), &link).unwrap();
        let file = FileRollbackGuard::new(link, &directory).unwrap();
        assert!(matches!(file.read(), Err(RollbackGuardError::Symlink { .. })));
    }
}
