//! The nodes that have answered this one lately, which decide whether a failover could happen.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::NodeId;
use exequatur_platform::sync::lock;
use exequatur_policy::stand_in::Abilities;

/// The result of this node's last request to each node, itself included. A node that has not been
/// asked yet counts as silent, so that a stand-in is never reported as ready without evidence.
#[derive(Debug, Default)]
pub(crate) struct Presence(Mutex<Answered>);

#[derive(Debug, Default)]
struct Answered {
    own: Option<(RegionNumber, Abilities)>,
    nodes: BTreeMap<NodeId, Abilities>,
}

impl Presence {
    /// Records what a node can do, or with `None` that it has not answered.
    pub(crate) fn record(&self, node: NodeId, abilities: Option<Abilities>) {
        let nodes = &mut lock(&self.0).nodes;
        match abilities {
            Some(abilities) => nodes.insert(node, abilities),
            None => nodes.remove(&node),
        };
    }

    /// Records what this node can do.
    pub(crate) fn record_own(&self, node: NodeId, region: RegionNumber, abilities: Abilities) {
        let mut answered = lock(&self.0);
        answered.own = Some((region, abilities));
        answered.nodes.insert(node, abilities);
    }

    /// Returns the nodes that have answered their last question.
    pub(crate) fn answered(&self) -> BTreeMap<NodeId, Abilities> {
        lock(&self.0).nodes.clone()
    }

    /// Returns this node's region and what the node can do, or `None` while it starts.
    pub(super) fn own(&self) -> Option<(RegionNumber, Abilities)> {
        lock(&self.0).own
    }
}
