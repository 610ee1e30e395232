//! The files of a cluster directory that concern the end of an epoch: ballots, notices, and the
//! directory that replaces another one. An old directory is kept, and never used again.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_ledger::{
    Proposal,
    membership::{Ballot, EpochNotice, Mandate},
};
use exequatur_platform::failpoint;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{
    ClusterDirectory, DirectoryError,
    directory::{DOCUMENT_BYTES_MAX, FORMAT, GENESIS, KEY, MODE_OWNER_ONLY, TICKET},
};

/// The file with the notice of the epoch that the node has followed into.
const EPOCH: &str = "epoch";
/// The file with the notice of the epoch that the node follows into at its next start.
const NEXT_EPOCH: &str = "epoch.next";
/// The file with the previous epoch's genesis digest, in a directory that succeeds another one.
const GENESIS_BEFORE: &str = "genesis.before";
/// The file with the node's own ballot. A directory that contains it never takes part in its epoch
/// again.
const BALLOT: &str = "ballot";
/// The file with the nodes that were declared lost when this epoch was founded, one per line.
const LOST: &str = "lost";
/// The maximum size of a file that the next directory takes over. It must not be lower than the
/// limit of the node's copies of notes, which are the largest of these files.
const KEPT_BYTES_MAX: usize = 64 * 1_024 * 1_024;

/// The document that begins the epoch of a new directory.
#[derive(Clone, Copy, Debug)]
pub enum EpochDocument<'a> {
    /// The genesis, for the founder of the epoch.
    Genesis(&'a Proposal),
    /// The notice, for a node that follows.
    Notice(&'a EpochNotice),
}

impl ClusterDirectory {
    /// Returns the notice of the epoch that the node has followed into, or `None` if it has pinned
    /// its federation in another way.
    ///
    /// # Errors
    /// The notice cannot be read.
    pub fn epoch(&self) -> Result<Option<EpochNotice>, DirectoryError> {
        self.notice(EPOCH)
    }

    /// Returns the notice of the epoch that the node follows into at its next start.
    ///
    /// # Errors
    /// The notice cannot be read.
    pub fn next_epoch(&self) -> Result<Option<EpochNotice>, DirectoryError> {
        self.notice(NEXT_EPOCH)
    }

    /// Decides that the node follows into an epoch at its next start.
    ///
    /// # Errors
    /// The notice cannot be written.
    pub fn write_next_epoch(&self, notice: &EpochNotice) -> Result<(), DirectoryError> {
        self.write(NEXT_EPOCH, &notice.seal())
    }

    /// Cancels that decision.
    ///
    /// # Errors
    /// The notice cannot be removed.
    pub fn remove_next_epoch(&self) -> Result<(), DirectoryError> {
        let path = self.path.join(NEXT_EPOCH);
        fs::remove_file(&path).map_err(|source| DirectoryError::Io {
            path,
            verb: "removed",
            source,
        })
    }

    fn notice(&self, name: &str) -> Result<Option<EpochNotice>, DirectoryError> {
        let Some(frame) = self.read(name, DOCUMENT_BYTES_MAX)? else { return Ok(None) };
        EpochNotice::open(&frame).map(Some).map_err(|fault| self.damaged(name, fault))
    }

    /// Returns the path of the node's ballot.
    #[must_use]
    pub fn ballot_path(&self) -> PathBuf {
        self.path.join(BALLOT)
    }

    /// Returns the ballot with which the node yielded its epoch, or `None` if it has not yielded.
    ///
    /// # Errors
    /// The ballot cannot be read.
    pub fn ballot(&self) -> Result<Option<Ballot>, DirectoryError> {
        failpoint!("ballot-forgotten", Ok(None));
        let Some(frame) = self.read(BALLOT, DOCUMENT_BYTES_MAX)? else { return Ok(None) };
        Ballot::open(&frame).map(Some).map_err(|fault| self.damaged(BALLOT, fault))
    }

    /// Yields the epoch durably.
    ///
    /// # Errors
    /// The ballot cannot be written.
    pub fn write_ballot(&self, ballot: &Ballot) -> Result<(), DirectoryError> {
        self.write(BALLOT, &ballot.seal())
    }

    /// Saves the basis on which the epoch was founded: the ballots of other nodes, and the ids of
    /// the nodes that were declared lost.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_mandate(&self, mandate: &Mandate) -> Result<(), DirectoryError> {
        for (node, frame) in mandate.ballots() {
            self.write(&format!("{BALLOT}.{node}"), frame)?;
        }
        let lost: String = mandate.lost().iter().map(|node| format!("{node}\n")).collect();
        if lost.is_empty() { Ok(()) } else { self.write(LOST, lost.as_bytes()) }
    }

    /// Returns the genesis that was pinned in the previous directory, or `None` if this directory
    /// succeeds none.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn succeeds(&self) -> Result<Option<Digest>, DirectoryError> {
        let bytes = self.read(GENESIS_BEFORE, 32)?;
        Ok(bytes.and_then(|bytes| bytes.as_slice().try_into().ok()).map(FixedBytes))
    }

    /// Creates a directory for the same node next to this one. The new directory has pinned a later
    /// epoch, contains copies of the files in `kept`, and will succeed this one. Its name contains
    /// the epoch that ends, because this directory gets that name in [`Self::exchange`]. The
    /// directory of an attempt that did not finish is replaced.
    ///
    /// # Errors
    /// The directory cannot be created, or exists already.
    pub fn create_for_epoch(
        &self,
        before: Digest,
        begins: EpochDocument<'_>,
        ends: u32,
        kept: &[&str],
    ) -> Result<Self, DirectoryError> {
        let mut name = self.path.file_name().unwrap_or_default().to_owned();
        name.push(format!(".before-epoch-{}", ends.saturating_add(1)));
        let next = Self::new(self.path.with_file_name(name));
        let path = next.path.clone();
        if next.succeeds()? == Some(before) {
            let removed = fs::remove_dir_all(&path);
            removed.map_err(|source| DirectoryError::Io {
                path: path.clone(),
                verb: "removed",
                source,
            })?;
        }
        match DirBuilder::new().mode(MODE_OWNER_ONLY).create(&path) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                return Err(DirectoryError::InTheWay { path });
            }
            Err(source) => return Err(DirectoryError::Io { path, verb: "made", source }),
        }
        // This file comes first, because it marks an attempt that did not finish.
        next.write(GENESIS_BEFORE, before.bytes())?;
        for name in [FORMAT, KEY, TICKET].iter().chain(kept) {
            if let Some(bytes) = self.read(name, KEPT_BYTES_MAX)? {
                next.write(name, &bytes)?;
            }
        }
        match begins {
            EpochDocument::Genesis(genesis) => next.write(GENESIS, &genesis.seal())?,
            EpochDocument::Notice(notice) => next.write(EPOCH, &notice.seal())?,
        }
        Ok(next)
    }

    /// Exchanges two directories atomically. After a crash, either both or none have moved.
    ///
    /// # Errors
    /// The file system cannot exchange them, and nothing has changed. Or the exchange was made, but
    /// may not be durable.
    pub fn exchange(&self, other: &Self) -> Result<(), DirectoryError> {
        let exchanged = renameat_with(CWD, &self.path, CWD, &other.path, RenameFlags::EXCHANGE);
        exchanged.map_err(|errno| DirectoryError::Exchange {
            path: self.path.clone(),
            other: other.path.clone(),
            source: errno.into(),
        })?;
        // The exchange is durable only after the parent directory is synced.
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let synced =
            File::open(parent.unwrap_or(Path::new("."))).and_then(|folder| folder.sync_all());
        synced.map_err(|source| DirectoryError::Io {
            path: self.path.clone(),
            verb: "synced, though it is in place",
            source,
        })
    }
}
