//! Remembers nodes that showed less data than they had acknowledged.
//!
//! Such a node was restored from a backup, or another process uses its id. It is refused, also
//! after a restart of the node that noticed it, because it could cause the loss of committed
//! entries.

use std::{collections::BTreeMap, fmt};

use exequatur_core::replicable;
use serde::{Deserialize, Serialize};

use super::{NodeId, WitnessedProgress};
use crate::framed;

replicable! {
    /// The loss of a node.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Loss {
        /// The progress that the node had.
        pub had: WitnessedProgress,
        /// The progress that the node showed afterwards.
        pub has: WitnessedProgress,
        /// `true` if an operator knows of the loss, so that it is no longer reported.
        pub acknowledged: bool,
    }
}

replicable! {
    /// The nodes that lost data.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Losses {
        /// The losses by node.
        pub nodes: BTreeMap<NodeId, Loss>,
    }
}

framed!(Losses);

impl Losses {
    /// Records that a node showed less than it had.
    pub fn note(&mut self, node: NodeId, had: WitnessedProgress, has: WitnessedProgress) {
        let acknowledged = self.nodes.get(&node).is_some_and(|loss| loss.acknowledged);
        self.nodes.insert(node, Loss { had, has, acknowledged });
    }

    /// Stops the reports about a node. Returns false if the node lost nothing.
    pub fn acknowledge(&mut self, node: NodeId) -> bool {
        let loss = self.nodes.get_mut(&node);
        loss.map(|loss| loss.acknowledged = true).is_some()
    }

    /// Returns a sentence for each loss that no operator has acknowledged.
    pub fn reports(&self) -> impl Iterator<Item = String> {
        let open = self.nodes.iter().filter(|(_, loss)| !loss.acknowledged);
        open.map(|(node, loss)| {
            format!(
                "node {node} has lost data: {loss}. Its disk was restored from a backup, or another process \
                 uses its id. Stop it, let it join as a new node, and remove node {node}. `exequatur node \
                 acknowledge-loss {node}` ends this warning"
            )
        })
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { had, has, .. } = self;
        if has.held < had.held {
            write!(f, "it had confirmed entry {}, and now ends at entry {}", had.held, has.held)
        } else {
            write!(f, "its number of starts fell from {} to {}", had.starts, has.starts)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_reported_until_acknowledged() {
        let node = NodeId::new(7).unwrap();
        let had = WitnessedProgress { starts: 5, held: 300 };
        let has = WitnessedProgress { starts: 5, held: 120 };
        let mut losses = Losses::default();
        assert!(!losses.acknowledge(node));
        losses.note(node, had, has);
        let report = losses.reports().next().unwrap();
        assert!(report.contains("entry 300, and now ends at entry 120"), "{report}");
        assert_eq!(Losses::open(&losses.seal()), Ok(losses.clone()));
        assert!(losses.acknowledge(node));
        // The node tries again and again, which is no other loss.
        losses.note(node, had, has);
        assert_eq!((losses.reports().count(), losses.nodes.len()), (0, 1));
        losses.note(NodeId::new(8).unwrap(), had, WitnessedProgress { starts: 4, held: 300 });
        let report = losses.reports().next().unwrap();
        assert!(report.contains("number of starts fell from 5 to 4"), "{report}");
    }
}
