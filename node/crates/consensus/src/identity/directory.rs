//! The identity files of the cluster directory: `node.key`, `node.ticket` and, once the federation
//! is pinned, `genesis` (for the founder), `invite` (for a node that joined later) or `epoch` (for a
//! node that followed into a recovered epoch). A `ballot` records that the node gave up its epoch:
//! such a directory takes part in nothing.
//!
//! `init` creates the directory and pins the federation, and `run` only reads. Consensus owns the log
//! and the snapshots in the same directory.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use exequatur_core::fixed::{Digest, FixedBytes};
use exequatur_ledger::{
    Command, EnvelopeError, LedgerId, NODES_MAX, PROPOSAL_BYTES_MAX, Proposal,
    membership::{EpochNotice, Invite, Losses, NodeId, NodeTicket},
};
use exequatur_platform::private_file::{self, PrivateFileError, Replacement};
use exequatur_verify::jose::sha256;

use super::{DirectoryError, NodeKey};

/// The file whose name tells the format of all others. Releases before 0.4.0 wrote no such file.
pub(super) const FORMAT: &str = "format-1";
const FORMAT_TEXT: &[u8] = b"The name of this file tells Exequatur the format of this directory.\n";
pub(super) const KEY: &str = "node.key";
pub(super) const TICKET: &str = "node.ticket";
pub(super) const GENESIS: &str = "genesis";
const INVITE: &str = "invite";
/// The file with the nodes that lost data.
const LOSSES: &str = "losses";
/// The entries that a new directory may contain. On some file systems, a mount point is not empty.
const HARMLESS: [&str; 1] = ["lost+found"];

pub(super) const MODE_OWNER_ONLY: u32 = 0o700;
const MODE_SHARED: u32 = 0o077;
const MODE_PERMISSIONS: u32 = 0o777;
/// The maximum size of the key file. A P-256 key in PKCS#8 has 138 bytes.
const KEY_BYTES_MAX: usize = 512;
/// The maximum size of a ticket or an invite. A ticket has about 250 bytes. An invite has 42 more
/// for each member, and there are at most 128 members.
pub(super) const DOCUMENT_BYTES_MAX: usize = 8 * 1_024;
/// The maximum size of the file with losses. Each has at most 49 bytes.
const LOSSES_BYTES_MAX: usize = 64 * NODES_MAX;
/// The maximum size of a genesis file. A frame is a few bytes larger than its body.
const GENESIS_BYTES_MAX: usize = PROPOSAL_BYTES_MAX + 64;

/// The cluster directory of a node.
#[derive(Clone, Debug)]
pub struct ClusterDirectory {
    pub(super) path: PathBuf,
}

/// The content of the directory's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    /// The path does not exist.
    Missing,
    /// The directory contains no node, or only files of an interrupted `init`.
    Empty,
    /// The directory contains a node.
    Node,
}

/// The identity of a node.
#[derive(Debug)]
pub struct NodeIdentity {
    /// The ticket of the node.
    pub ticket: NodeTicket,
    /// The key of the node.
    pub key: NodeKey,
}

/// The federation that a node has pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The id of the ledger.
    pub ledger: LedgerId,
    /// The SHA-256 of the genesis frame.
    pub genesis: Digest,
}

impl ClusterDirectory {
    /// Creates a handle for the directory at `path`, which may not exist yet.
    #[must_use]
    pub const fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the node's ticket.
    fn ticket_path(&self) -> PathBuf {
        self.path.join(TICKET)
    }

    /// Refuses the node of a release before 0.4.0. A directory that cannot be read passes, because
    /// [`Self::contents`] reports that.
    ///
    /// # Errors
    /// Returns [`DirectoryError::ObsoleteFormat`].
    pub fn check_format(&self) -> Result<(), DirectoryError> {
        let exists = |name| self.path.join(name).try_exists().ok();
        // The ticket is written last and looked for first, so a running `init` is not refused.
        if exists(TICKET) == Some(true) && exists(FORMAT) == Some(false) {
            return Err(DirectoryError::ObsoleteFormat { path: self.path.clone() });
        }
        Ok(())
    }

    /// Examines the directory's path.
    ///
    /// # Errors
    /// The path is not a directory, or the directory contains other files or an obsolete node.
    pub fn contents(&self) -> Result<Contents, DirectoryError> {
        let path = self.path.clone();
        let found = match fs::symlink_metadata(&path) {
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Contents::Missing),
            Err(source) => return Err(DirectoryError::Io { path, verb: "read", source }),
        };
        if found.is_symlink() {
            return Err(DirectoryError::Symlink { path });
        }
        if !found.is_dir() {
            return Err(DirectoryError::NoDirectory { path });
        }
        let mode = found.mode() & MODE_PERMISSIONS;
        // The directory has the node's private key.
        if mode & MODE_SHARED != 0 {
            return Err(DirectoryError::Exposed { path, mode });
        }
        self.check_format()?;
        self.listed()
    }

    fn listed(&self) -> Result<Contents, DirectoryError> {
        let failed = |source| DirectoryError::Io { path: self.path.clone(), verb: "read", source };
        let mut strange = None;
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let name = name.to_string_lossy();
            if name == TICKET {
                return Ok(Contents::Node);
            }
            // The key, or temporary files of an interrupted `init`.
            let unfinished = [FORMAT, KEY, TICKET].iter().any(|ours| name.starts_with(ours));
            if !unfinished && !HARMLESS.contains(&name.as_ref()) {
                strange = Some(name.into_owned());
            }
        }
        match strange {
            None => Ok(Contents::Empty),
            Some(found) => Err(DirectoryError::Occupied { path: self.path.clone(), found }),
        }
    }

    /// Creates the directory and a key in it. Without a ticket, the directory does not count as a
    /// node.
    ///
    /// # Errors
    /// The directory cannot be created, or contains other files.
    pub fn make_key(&self) -> Result<NodeKey, DirectoryError> {
        let failed = |source| DirectoryError::Io { path: self.path.clone(), verb: "made", source };
        match self.contents()? {
            Contents::Missing => {
                let made = DirBuilder::new().mode(MODE_OWNER_ONLY).create(&self.path);
                made.map_err(|source| PrivateFileError::from_io(&self.path, "made", source))?;
                // The new directory's entry is durable only after its parent is synced.
                let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
                let parent = File::open(parent.unwrap_or(Path::new("."))).map_err(failed)?;
                parent.sync_all().map_err(failed)?;
            }
            Contents::Empty => {}
            Contents::Node => {
                let path = self.ticket_path();
                return Err(PrivateFileError::AlreadyExists { path }.into());
            }
        }
        let (key, pkcs8) = NodeKey::generate().ok_or(DirectoryError::KeyNotMade)?;
        self.write(FORMAT, FORMAT_TEXT)?;
        self.write(KEY, &pkcs8)?;
        Ok(key)
    }

    /// Writes the node's ticket.
    ///
    /// # Errors
    /// The ticket cannot be written.
    pub fn write_ticket(&self, ticket: &NodeTicket) -> Result<(), DirectoryError> {
        self.write(TICKET, &ticket.seal())
    }

    /// Reads the node's identity.
    ///
    /// # Errors
    /// The directory does not contain a node, or its files do not match.
    pub fn open(&self) -> Result<NodeIdentity, DirectoryError> {
        if self.contents()? != Contents::Node {
            return Err(DirectoryError::NoNode { path: self.path.clone() });
        }
        let pkcs8 = self.read(KEY, KEY_BYTES_MAX)?;
        let pkcs8 = pkcs8.ok_or_else(|| PrivateFileError::Missing { path: self.path.join(KEY) })?;
        let key = NodeKey::from_pkcs8(&pkcs8)
            .ok_or_else(|| DirectoryError::Key { path: self.path.join(KEY) })?;
        let frame = self.read(TICKET, DOCUMENT_BYTES_MAX)?.unwrap_or_default();
        let ticket = NodeTicket::open(&frame).map_err(|fault| self.damaged(TICKET, fault))?;
        if ticket.description.key != key.public() {
            return Err(DirectoryError::Mismatch { path: self.ticket_path() });
        }
        Ok(NodeIdentity { ticket, key })
    }

    /// Returns the pinned federation, or `None` if none is pinned yet.
    ///
    /// # Errors
    /// The pinned document cannot be read.
    pub fn pin(&self) -> Result<Option<Pin>, DirectoryError> {
        if let Some(frame) = self.read(GENESIS, GENESIS_BYTES_MAX)? {
            let damaged = |fault| self.damaged(GENESIS, fault);
            let (proposal, _) = Proposal::open(&frame).map_err(damaged)?;
            let Command::Genesis(genesis) = &proposal.command else {
                let got = proposal.command.kind().number();
                return Err(damaged(EnvelopeError::Kind { got }));
            };
            let ledger = LedgerId { cluster: genesis.cluster, epoch: genesis.epoch };
            return Ok(Some(Pin { ledger, genesis: FixedBytes(sha256(&frame)) }));
        }
        if let Some(Invite { invitation, .. }) = self.invite()? {
            let ledger = LedgerId { cluster: invitation.cluster, epoch: invitation.epoch };
            return Ok(Some(Pin { ledger, genesis: invitation.genesis }));
        }
        let pin = |EpochNotice { start, .. }| Pin { ledger: start.id(), genesis: start.genesis };
        Ok(self.epoch()?.map(pin))
    }

    /// Returns the nodes that lost data, as far as this node has noticed.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn losses(&self) -> Result<Losses, DirectoryError> {
        let Some(frame) = self.read(LOSSES, LOSSES_BYTES_MAX)? else {
            return Ok(Losses::default());
        };
        Losses::open(&frame).map_err(|fault| self.damaged(LOSSES, fault))
    }

    /// Saves the nodes that lost data.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_losses(&self, losses: &Losses) -> Result<(), DirectoryError> {
        self.write(LOSSES, &losses.seal())
    }

    /// Returns the pinned genesis, or `None` if the directory does not contain it. A node that was
    /// invited has only its digest.
    ///
    /// # Errors
    /// The genesis cannot be read.
    pub fn genesis(&self) -> Result<Option<Proposal>, DirectoryError> {
        let Some(frame) = self.read(GENESIS, GENESIS_BYTES_MAX)? else { return Ok(None) };
        let (proposal, _) = Proposal::open(&frame).map_err(|fault| self.damaged(GENESIS, fault))?;
        Ok(Some(proposal))
    }

    /// Returns the pinned invite, or `None` if the node was not invited.
    ///
    /// # Errors
    /// The invite cannot be read.
    pub fn invite(&self) -> Result<Option<Invite>, DirectoryError> {
        let Some(frame) = self.read(INVITE, DOCUMENT_BYTES_MAX)? else { return Ok(None) };
        Invite::open(&frame).map(Some).map_err(|fault| self.damaged(INVITE, fault))
    }

    /// Pins the federation of the genesis that this node has created.
    ///
    /// # Errors
    /// A federation is pinned already, or the file cannot be written.
    pub fn pin_genesis(&self, frame: &[u8]) -> Result<Digest, DirectoryError> {
        self.refuse_second_pin()?;
        self.write(GENESIS, frame)?;
        Ok(FixedBytes(sha256(frame)))
    }

    /// Pins the federation of an invite that the caller has verified.
    ///
    /// # Errors
    /// A federation is pinned already, or the file cannot be written.
    pub fn pin_invite(&self, invite: &Invite) -> Result<Digest, DirectoryError> {
        self.refuse_second_pin()?;
        self.write(INVITE, &invite.seal())?;
        Ok(invite.invitation.genesis)
    }

    fn refuse_second_pin(&self) -> Result<(), DirectoryError> {
        match self.pin()? {
            Some(Pin { genesis, .. }) => Err(DirectoryError::AlreadyPinned { genesis }),
            None => Ok(()),
        }
    }

    pub(super) fn damaged(&self, name: &str, fault: EnvelopeError) -> DirectoryError {
        DirectoryError::Damaged { path: self.path.join(name), fault }
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), DirectoryError> {
        Ok(Replacement::begin(&self.path.join(name))?.commit(bytes)?)
    }

    pub(super) fn read(
        &self,
        name: &str,
        max: usize,
    ) -> Result<Option<zeroize::Zeroizing<Vec<u8>>>, DirectoryError> {
        let path = self.path.join(name);
        if fs::symlink_metadata(&path).is_ok_and(|found| found.is_symlink()) {
            return Err(DirectoryError::Symlink { path });
        }
        match private_file::read(&path, 1, max) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(PrivateFileError::Missing { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Generates a node id.
///
/// # Errors
/// The source of randomness failed.
pub fn draw_node_id(
    entropy: &dyn exequatur_platform::entropy::Entropy,
) -> Result<NodeId, exequatur_platform::entropy::EntropyError> {
    loop {
        let bits = u64::from_be_bytes(exequatur_platform::entropy::draw(entropy)?);
        if let Some(id) = NodeId::new(bits) {
            return Ok(id);
        }
    }
}

#[cfg(test)]
#[path = "directory_test.rs"]
mod tests;
