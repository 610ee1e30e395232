//! The addresses and regions of nodes, from the registrations in the region's database.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::membership::NodeId;

/// The federation's name, its regions, and the addresses of its nodes.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// The name of the federation, which is part of every certificate between nodes.
    pub federation: String,
    /// The numbers of the regions that have nodes, by name.
    pub regions: BTreeMap<RegionId, RegionNumber>,
    /// The nodes that registered themselves.
    pub registered: RegisteredNodes,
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
