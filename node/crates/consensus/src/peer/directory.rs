//! The addresses and regions of nodes, from the registrations in the region's database.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::{IdentityKey, membership::NodeId};
use tokio::sync::watch;

/// The federation's name, its regions, and the addresses of its nodes.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// The name of the federation, which is part of every certificate between nodes.
    pub federation: String,
    /// The regions.
    pub regions: Regions,
    /// The nodes that registered themselves.
    pub registered: RegisteredNodes,
}

/// The regions of the document that the node applies. All clones have the same regions, which change
/// while this node runs.
#[derive(Clone, Debug, Default)]
pub struct Regions(watch::Sender<Arc<BTreeMap<RegionId, KnownRegion>>>);

/// A region of the federation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownRegion {
    /// Its number in the ledger.
    pub number: RegionNumber,
    /// Its identity key, which certifies its nodes.
    pub identity: Option<IdentityKey>,
    /// The PEM certificates of further CAs of its nodes.
    pub ca: Option<String>,
    /// True if the leader should be one of its nodes.
    pub prefer_leader: bool,
    /// True if it only votes and witnesses.
    pub is_tiebreaker: bool,
}

/// A node of the federation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeEntry {
    /// The region of the node.
    pub region: RegionId,
    /// The host and the port of the node.
    pub address: String,
}

/// The nodes that registered themselves in the database of their region. All clones have the same
/// nodes, which change while this node runs.
#[derive(Clone, Debug, Default)]
pub struct RegisteredNodes(Arc<ArcSwap<BTreeMap<NodeId, NodeEntry>>>);

impl Directory {
    /// Returns the address and region of a node.
    #[must_use]
    pub fn entry(&self, node: NodeId) -> Option<NodeEntry> {
        self.registered.load().get(&node).cloned()
    }
}

impl From<BTreeMap<RegionId, KnownRegion>> for Regions {
    fn from(regions: BTreeMap<RegionId, KnownRegion>) -> Self {
        Self(watch::Sender::new(Arc::new(regions)))
    }
}

impl Regions {
    /// Replaces all regions by those of another document.
    pub fn replace(&self, regions: BTreeMap<RegionId, KnownRegion>) {
        self.0.send_replace(Arc::new(regions));
    }

    /// Returns the present regions.
    #[must_use]
    pub fn load(&self) -> Arc<BTreeMap<RegionId, KnownRegion>> {
        Arc::clone(&self.0.borrow())
    }

    /// Returns the number of the region with this name.
    #[must_use]
    pub fn number(&self, name: &RegionId) -> Option<RegionNumber> {
        self.0.borrow().get(name).map(|region| region.number)
    }

    /// Returns the region with this number.
    #[must_use]
    pub fn find(&self, number: RegionNumber) -> Option<(RegionId, KnownRegion)> {
        let regions = self.load();
        let found = regions.iter().find(|(_, region)| region.number == number);
        found.map(|(name, region)| (name.clone(), region.clone()))
    }

    #[cfg(test)]
    pub(super) fn set_ca(&self, region: &str, ca: &str) {
        let known = |(name, known): (&RegionId, &KnownRegion)| {
            let ca = if name.as_str() == region { Some(ca.to_owned()) } else { known.ca.clone() };
            (name.clone(), KnownRegion { ca, ..known.clone() })
        };
        self.0.send_replace(Arc::new(self.load().iter().map(known).collect()));
    }

    pub(super) fn changes(&self) -> watch::Receiver<Arc<BTreeMap<RegionId, KnownRegion>>> {
        self.0.subscribe()
    }
}

impl From<BTreeMap<NodeId, NodeEntry>> for RegisteredNodes {
    fn from(nodes: BTreeMap<NodeId, NodeEntry>) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(nodes)))
    }
}

impl RegisteredNodes {
    /// Returns the present nodes.
    #[must_use]
    pub fn load(&self) -> Arc<BTreeMap<NodeId, NodeEntry>> {
        self.0.load_full()
    }

    /// Replaces all nodes.
    pub fn replace(&self, nodes: BTreeMap<NodeId, NodeEntry>) {
        self.0.store(Arc::new(nodes));
    }
}
