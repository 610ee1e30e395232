//! Finds out whether a stopped node could start with its directory, and moves the directory aside
//! for a new node if not.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use exequatur_consensus::{
    consensus::{OpenLogError, RestoreError},
    identity::{
        Contents, DirectoryError, RollbackGuardError, RollbackGuardStore as _, StartRefusal,
    },
};
use exequatur_ledger::{
    LedgerId, PolicyVersion, RecoveryFault,
    membership::{NodeId, NodeTicket},
};

use super::recover::{RecoverError, Survivor};
use crate::{
    cluster_error::ClusterError,
    configured::{LoadedConfig, resolve},
    identity::{IdentityError, Membership},
    machine::MemberMachine,
};

/// What a machine has of a node.
#[derive(Clone, Debug)]
pub struct FoundNode {
    /// The id in its directory, or else in its rollback guard.
    pub id: Option<NodeId>,
    /// The ticket in its directory, if that can be read. It is not verified.
    pub ticket: Option<NodeTicket>,
    /// Whether it could start.
    pub startability: Startability,
}

/// Whether a node could start, as far as its directory and its rollback guards show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Startability {
    /// The machine has neither a directory nor a rollback guard.
    Missing,
    /// Its files are incomplete, damaged, rolled back, or of another identity key.
    Refused,
    /// Another process has its log open.
    Running,
    /// It could start.
    Sound {
        /// The ledger that it belongs to.
        ledger: LedgerId,
        /// False if it has never run.
        has_started: bool,
        /// The last revision of its region that its ledger knows of.
        announced: Option<PolicyVersion>,
    },
}

/// Examines this machine's node, and changes nothing. `has_identity` is false if the key store lacks the
/// region's identity key, without which no node starts.
///
/// # Errors
/// A file or the key store cannot be read, which does not show that anything is lost.
pub fn examine_node(
    machine: &impl MemberMachine,
    configured: &LoadedConfig,
    has_identity: bool,
) -> Result<FoundNode, RecoverError> {
    let membership = Membership::from_config(configured).map_err(ClusterError::from)?;
    let directory = membership.directory();
    let has_node = directory.contents()? == Contents::Node;
    let ticket = match has_node.then(|| directory.open()).transpose() {
        Ok(node) => node.map(|node| node.ticket),
        Err(error) if is_damage(&error) => None,
        // A file that cannot be read is not a lost one: the answer decides whether the node is
        // replaced.
        Err(error) => return Err(error.into()),
    };
    let (guard, has_guard) =
        match membership.file_rollback_guard(&directory).and_then(|file| file.read()) {
            Ok(None) => (None, false),
            Ok(guard) => (guard, true),
            Err(RollbackGuardError::Damaged { .. }) => (None, true),
            Err(error) => return Err(ClusterError::from(IdentityError::from(error)).into()),
        };
    let id = ticket.map(|ticket| ticket.description.node);
    let id = id.or_else(|| guard.as_ref().map(|guard| guard.node));
    let found = |startability| Ok(FoundNode { id, ticket, startability });
    if !has_node && !has_guard {
        return found(Startability::Missing);
    }
    let Some(guard) = guard.filter(|_| has_identity && ticket.is_some()) else {
        return found(Startability::Refused);
    };
    let pin = match directory.pin() {
        Ok(Some(pin)) => pin,
        Err(error) if !is_damage(&error) => return Err(error.into()),
        Ok(None) | Err(_) => return found(Startability::Refused),
    };
    let sound =
        |has_started, announced| Startability::Sound { ledger: pin.ledger, has_started, announced };
    match Survivor::open(machine, configured) {
        Ok(survivor) => {
            let row = survivor.ledger().config(membership.number);
            found(sound(true, row.and_then(|row| row.own)))
        }
        Err(RecoverError::Fault(RecoveryFault::NotBegun))
            if guard.starts == 0 && Some(guard.node) == id =>
        {
            found(sound(false, None))
        }
        Err(RecoverError::Cluster(ClusterError::LogOpen(OpenLogError::InUse { .. }))) => {
            found(Startability::Running)
        }
        Err(
            RecoverError::Fault(RecoveryFault::NotBegun)
            | RecoverError::Cluster(
                ClusterError::LogOpen(OpenLogError::Damaged { .. })
                | ClusterError::Machine(RestoreError::NoSnapshot { .. })
                | ClusterError::Refused(
                    StartRefusal::Rejoin { .. }
                    | StartRefusal::RollbackGuard(RollbackGuardError::Damaged { .. }),
                )
                | ClusterError::Identity(
                    IdentityError::OtherMembership | IdentityError::OtherRegionKey { .. },
                ),
            ),
        ) => found(Startability::Refused),
        Err(error) => Err(error),
    }
}

const fn is_damage(error: &DirectoryError) -> bool {
    matches!(
        error,
        DirectoryError::Damaged { .. }
            | DirectoryError::Key { .. }
            | DirectoryError::Mismatch { .. }
    )
}

/// Returns the path to which [`retire_node`] would move the node's directory now.
#[must_use]
pub fn retired_directory(configured: &LoadedConfig) -> PathBuf {
    free_name(&configured.node_directory())
}

/// Moves the node's rollback guard and directory to `NAME.before-N`, so that the machine can get a
/// new node. Returns the new path of the directory, if there was one. The node must not run.
///
/// # Errors
/// One of them cannot be renamed. The call can be repeated.
pub fn retire_node(configured: &LoadedConfig) -> Result<Option<PathBuf>, IdentityError> {
    let retire = |path: PathBuf| {
        let before = free_name(&path);
        match fs::rename(&path, &before) {
            Ok(()) => Ok(Some(before)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(IdentityError::NotMoved { path, source }),
        }
    };
    // A directory without its rollback guard is refused, so the old node never starts after this
    // step.
    retire(resolve(&configured.directory, &configured.compiled.settings.cluster.rollback_guard))?;
    retire(configured.node_directory())
}

fn free_name(path: &Path) -> PathBuf {
    let mut names =
        (1..u32::MAX).map(|number| path.with_added_extension(format!("before-{number}")));
    names.find(|name| name.symlink_metadata().is_err()).unwrap_or_else(|| path.to_owned())
}
