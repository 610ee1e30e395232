//! The data about regions and nodes that consensus needs and the ledger does not contain.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::NodeId;

use super::Gossip;
use crate::peer::{Regions, RegisteredNodes};

/// The names of regions and the addresses of nodes.
#[derive(Clone, Debug, Default)]
pub struct FederationMap {
    /// The regions.
    pub regions: Regions,
    /// The names of the regions in the next policy. The ledger has these regions before the node
    /// applies that policy.
    pub next_regions: Arc<Mutex<BTreeMap<RegionNumber, String>>>,
    /// The nodes that registered themselves.
    pub registered: RegisteredNodes,
    /// What the nodes tell each other outside of the ledger.
    pub gossip: Gossip,
}

impl FederationMap {
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        self.registered.load().get(&node).map(|entry| entry.address.clone())
    }

    /// Returns the region of a node that registered itself.
    pub(super) fn region_of(&self, node: NodeId) -> Option<RegionNumber> {
        self.regions.number(&self.registered.load().get(&node)?.region)
    }

    /// Returns all nodes with an address.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.registered.load().keys().copied().collect()
    }
}
