//! Updates the node's anchors with the position of its Raft log.

use std::{io, sync::Mutex};

use exequatur_cluster::{
    consensus::AnchorSink,
    identity::{AnchorChange, Anchors, DirectoryFacts, DirectoryState, StartRefusal},
};
use exequatur_ledger::{LogId, Vote};
use exequatur_platform::sync::lock;

/// The anchors, and the values that were last written to them.
#[derive(Debug)]
pub(super) struct AnchorCache {
    anchors: Anchors,
    facts: Mutex<DirectoryFacts>,
}

impl AnchorCache {
    pub(super) const fn new(anchors: Anchors, facts: DirectoryFacts) -> Self {
        Self { anchors, facts: Mutex::new(facts) }
    }

    /// Compares the directory with the anchors.
    pub(super) fn examine(&self, found: &DirectoryFacts) -> Result<(), StartRefusal> {
        self.anchors.examine(&DirectoryState::Present(*found))
    }

    /// Changes the facts about the directory and saves them in the anchors. The directory itself
    /// must have been written before.
    pub(super) fn change(
        &self,
        kind: AnchorChange,
        change: impl FnOnce(&mut DirectoryFacts),
    ) -> io::Result<()> {
        let mut facts = lock(&self.facts);
        change(&mut facts);
        self.anchors.remember(&facts, kind).map_err(io::Error::other)
    }

    /// Returns the anchor that lacks the last vote, and the reason.
    pub(super) fn lagging_anchor(&self) -> Option<String> {
        self.anchors.lagging_anchor()
    }
}

impl AnchorSink for AnchorCache {
    fn vote(&self, vote: &Vote) -> io::Result<()> {
        self.change(AnchorChange::Vote, |facts| facts.vote = Some(*vote))
    }

    fn flushed(&self, last: Option<LogId>) -> io::Result<()> {
        self.change(AnchorChange::Progress, |facts| facts.last = last)
    }
}
