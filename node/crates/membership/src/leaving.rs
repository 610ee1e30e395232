//! Takes a node that stops out of rotation, before it refuses any connection.

use std::time::Duration;

use exequatur_consensus::consensus::Consensus;
use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Bearer, membership::NodeId};
use tokio::time::sleep;

use crate::cluster::{HAND_OVER_MAX, hand_over};

/// The time for which a node still accepts connections after `/readyz` has failed, if its region
/// has other nodes. Load balancers notice it meanwhile. Leadership is transferred at the same time,
/// so the stop takes no longer.
const NOTICED_WITHIN: Duration = HAND_OVER_MAX;

/// Prepares the node to stop, while it still serves requests: `/readyz` fails, another node takes
/// over leadership, and load balancers get time to notice.
pub async fn leave(consensus: &Consensus) {
    let ledger = consensus.ledger();
    let members = ledger.members().map(|(node, row)| (node, row.region));
    if has_neighbour(members, consensus.own()) {
        tokio::join!(hand_over(consensus), sleep(NOTICED_WITHIN));
    } else {
        hand_over(consensus).await;
    }
}

/// Returns whether the node's region has another node, which can serve the clients.
fn has_neighbour(mut members: impl Iterator<Item = (NodeId, RegionNumber)>, own: Bearer) -> bool {
    members.any(|(node, region)| region == own.region && node != own.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_waits_only_for_same_region_peers() {
        let node = |number| NodeId::new(number).unwrap();
        let region = |number| RegionNumber::new(number).unwrap();
        let own = Bearer { region: region(1), node: node(1) };
        let itself = (node(1), region(1));
        for (members, expected) in [
            (vec![], false),
            (vec![itself], false),
            (vec![itself, (node(2), region(2)), (node(3), region(3))], false),
            (vec![itself, (node(2), region(2)), (node(3), region(1))], true),
        ] {
            assert_eq!(has_neighbour(members.clone().into_iter(), own), expected, "{members:?}");
        }
    }
}
