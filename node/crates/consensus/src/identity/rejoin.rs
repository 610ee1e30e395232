//! Checks that a node's directory is the one that the node last used, by comparing its content with
//! the rollback guard. The comparison does no I/O.
//!
//! If a node's directory was wiped or restored from a backup, it lacks votes that the node has cast
//! and entries that it has acknowledged. If the node continued with its id, the federation could
//! lose committed entries. So the node must not start, and has to rejoin as a new node.
//!
//! **Order of writes.** At each start, for each vote, and for flushed entries, the directory is
//! written first, and then the rollback guard. After a crash between the two writes, the rollback
//! guard is behind by one start, or by a vote or entries, which is accepted. In the reverse order,
//! the rollback guard could be ahead, and every such crash would look like a rollback. For the same
//! reason, the rollback guard is lowered before the log is truncated.

use exequatur_core::fixed::Digest;
use exequatur_ledger::{
    LogId, Vote,
    membership::{NodeId, RollbackGuard},
};

/// The facts that a directory records about its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryFacts {
    /// The id of the node.
    pub node: NodeId,
    /// The number of the node's starts in this directory.
    pub starts: u64,
    /// The SHA-256 of the pinned genesis frame.
    pub genesis: Option<Digest>,
    /// The last vote.
    pub vote: Option<Vote>,
    /// The last entry of the log, or of the snapshot if the log has none.
    pub last: Option<LogId>,
}

/// The state of the directory's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryState {
    /// The path does not exist.
    Missing,
    /// The directory contains no node.
    Empty,
    /// The directory contains a node.
    Present(DirectoryFacts),
}

/// Reasons why a node must not continue in a directory. Each message states the finding and the
/// solution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejoin {
    #[error("the node does not exist yet: run `exequatur init`")]
    NeverMade,
    #[error(
        "the rollback guard of node {node} is missing, so the node cannot detect whether its directory \
         was restored from a backup. If the rollback guard was only moved, put it back; if it is lost, \
         {WAY_OUT}"
    )]
    GuardMissing { node: NodeId },
    #[error(
        "wiped: the rollback guard belongs to node {node}, but the node's directory is missing. If it \
         was only moved, or its disk is not mounted, put it back; if it is lost, {WAY_OUT}"
    )]
    DirectoryMissing { node: NodeId },
    #[error(
        "wiped: the rollback guard belongs to node {node}, but the node's directory is empty. If it was \
         only moved, or its disk is not mounted, put it back; if it is lost, {WAY_OUT}"
    )]
    DirectoryEmpty { node: NodeId },
    #[error(
        "the directory belongs to node {directory}, but the rollback guard to node {guard}: restore the \
         one that was replaced, or {WAY_OUT}"
    )]
    Foreign { directory: NodeId, guard: NodeId },
    #[error(
        "rolled back: the directory has recorded {directory} starts, its rollback guard {guard}: {WAY_OUT}"
    )]
    StartsForgotten { directory: u64, guard: u64 },
    #[error(
        "rolled back: the directory has {} as its last vote, its rollback guard {}: {WAY_OUT}",
        vote(*directory),
        vote(Some(*guard))
    )]
    VoteForgotten { directory: Option<Vote>, guard: Vote },
    #[error(
        "rolled back: the log ends with {}, but its rollback guard has recorded {} as durable: {WAY_OUT}",
        entry(*directory),
        entry(Some(*guard))
    )]
    EntriesForgotten { directory: Option<LogId>, guard: LogId },
    /// The rollback guard is older than a single crash can explain.
    #[error(
        "the rollback guard was restored from an older copy: it has recorded {guard} starts, the \
         directory {directory}, and they may differ by one at most: {WAY_OUT}"
    )]
    GuardBehind { directory: u64, guard: u64 },
    #[error(
        "rolled back: the rollback guard has pinned the genesis {guard}, but the directory has none: \
         {WAY_OUT}"
    )]
    GenesisForgotten { guard: Digest },
    #[error(
        "the directory has pinned the genesis {directory}, but its rollback guard {guard}: restore the \
         one that was replaced, or {WAY_OUT}"
    )]
    OtherGenesis { directory: Digest, guard: Digest },
}

/// The instructions for rejoining as a new node.
pub(super) const WAY_OUT: &str = "rejoin as a new node: run \
     `exequatur recover`. If the region has an authority of its own, also issue a \
     certificate for the new id";

/// Compares a directory with a rollback guard.
///
/// # Errors
/// The node must not continue in this directory.
pub fn examine(directory: &DirectoryState, guard: Option<&RollbackGuard>) -> Result<(), Rejoin> {
    let (facts, guard) = match (directory, guard) {
        (DirectoryState::Missing | DirectoryState::Empty, None) => return Err(Rejoin::NeverMade),
        (DirectoryState::Missing, Some(guard)) => {
            return Err(Rejoin::DirectoryMissing { node: guard.node });
        }
        (DirectoryState::Empty, Some(guard)) => {
            return Err(Rejoin::DirectoryEmpty { node: guard.node });
        }
        (DirectoryState::Present(facts), None) => {
            return Err(Rejoin::GuardMissing { node: facts.node });
        }
        (DirectoryState::Present(facts), Some(guard)) => (facts, guard),
    };
    if facts.node != guard.node {
        return Err(Rejoin::Foreign { directory: facts.node, guard: guard.node });
    }
    match (facts.genesis, guard.genesis) {
        (None, Some(guard)) => return Err(Rejoin::GenesisForgotten { guard }),
        (Some(directory), Some(guard)) if directory != guard => {
            return Err(Rejoin::OtherGenesis { directory, guard });
        }
        _ => {}
    }
    if facts.starts < guard.starts {
        return Err(Rejoin::StartsForgotten { directory: facts.starts, guard: guard.starts });
    }
    if facts.starts - guard.starts > 1 {
        return Err(Rejoin::GuardBehind { directory: facts.starts, guard: guard.starts });
    }
    // `None` is less than any other value. Votes and entries have the same order as in Raft.
    if let Some(vote) = guard.vote.filter(|vote| facts.vote < Some(*vote)) {
        return Err(Rejoin::VoteForgotten { directory: facts.vote, guard: vote });
    }
    if let Some(entry) = guard.flushed.filter(|entry| facts.last < Some(*entry)) {
        return Err(Rejoin::EntriesForgotten { directory: facts.last, guard: entry });
    }
    Ok(())
}

fn vote(vote: Option<Vote>) -> String {
    match vote {
        Some(Vote { term, node, .. }) => format!("term {term} for node {node}"),
        None => "none".to_owned(),
    }
}

fn entry(entry: Option<LogId>) -> String {
    match entry {
        Some(LogId { term, index, .. }) => format!("entry {index} of term {term}"),
        None => "no entry".to_owned(),
    }
}

#[cfg(test)]
#[path = "rejoin_test.rs"]
mod tests;
