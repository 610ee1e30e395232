//! A power failure at any time leaves a disk from which the node can continue. If the rollback
//! guard is ahead of the log, the node refuses to start until it joins as a new one.

use exequatur_consensus::identity::{
    DirectoryFacts, DirectoryState, FileRollbackGuard, RollbackGuardStore as _, examine,
};

use super::{super::region::Region, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-C8",
    holds: "after a power failure at any time, a node can start from its disk",
    source: "`node/docs/internals/ledger.md`, rollback guards",
};

/// `facts` are those of the region's disk after a power failure, or the reason why it cannot be read.
pub(in super::super) fn check(
    region: &Region,
    facts: Result<DirectoryFacts, String>,
) -> Option<String> {
    let refused = facts.and_then(|facts| start(region, facts)).err()?;
    Some(format!("{} could not start after a power failure: {refused}", region.host))
}

fn start(region: &Region, facts: DirectoryFacts) -> Result<(), String> {
    let path = region.directory.join("guard/node");
    let guard = FileRollbackGuard::new(path, &region.directory.join("cluster"));
    let guard = guard.and_then(|file| file.read()).map_err(|error| error.to_string())?;
    examine(&DirectoryState::Present(facts), guard.as_ref()).map_err(|error| error.to_string())
}
