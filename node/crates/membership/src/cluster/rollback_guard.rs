//! Updates the node's rollback guards with the position of its Raft log.

use std::{io, sync::Mutex};

use exequatur_consensus::{
    consensus::RollbackGuardSink,
    identity::{DirectoryFacts, DirectoryState, RollbackGuardChange, RollbackGuards, StartRefusal},
};
use exequatur_ledger::{LogId, Vote};
use exequatur_platform::sync::lock;

/// The rollback guards, and the values that were last written to them.
#[derive(Debug)]
pub(super) struct RollbackGuardCache {
    guards: RollbackGuards,
    facts: Mutex<DirectoryFacts>,
}

impl RollbackGuardCache {
    pub(super) const fn new(guards: RollbackGuards, facts: DirectoryFacts) -> Self {
        Self { guards, facts: Mutex::new(facts) }
    }

    /// Compares the directory with the rollback guards.
    pub(super) fn examine(&self, found: &DirectoryFacts) -> Result<(), StartRefusal> {
        self.guards.examine(&DirectoryState::Present(*found))
    }

    /// Changes the facts about the directory and saves them in the rollback guards. The directory
    /// itself must have been written before.
    pub(super) fn change(
        &self,
        kind: RollbackGuardChange,
        change: impl FnOnce(&mut DirectoryFacts),
    ) -> io::Result<()> {
        let mut facts = lock(&self.facts);
        change(&mut facts);
        self.guards.remember(&facts, kind).map_err(io::Error::other)
    }

    /// Returns the rollback guard that lacks the last vote, and the reason.
    pub(super) fn lagging_rollback_guard(&self) -> Option<String> {
        self.guards.lagging_rollback_guard()
    }
}

impl RollbackGuardSink for RollbackGuardCache {
    fn vote(&self, vote: &Vote) -> io::Result<()> {
        self.change(RollbackGuardChange::Vote, |facts| facts.vote = Some(*vote))
    }

    fn flushed(&self, last: Option<LogId>) -> io::Result<()> {
        self.change(RollbackGuardChange::Progress, |facts| facts.last = last)
    }
}
