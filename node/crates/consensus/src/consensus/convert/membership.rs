//! Converts memberships.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::fixed::{CapacityError, List};
use exequatur_ledger::{Membership, membership::NodeId};

use crate::consensus::{RaftId, RaftMember};

/// The membership type of openraft.
type RaftMembership = openraft::Membership<RaftId, RaftMember>;

/// Converts a membership to its record.
///
/// # Errors
/// The membership has too many nodes or configurations for a record.
pub(crate) fn from_membership(membership: &RaftMembership) -> Result<Membership, CapacityError> {
    let configurations = membership
        .get_joint_config()
        .iter()
        .map(|voters| List::new(voters.iter().map(|id| id.0).collect()))
        .collect::<Result<Vec<_>, _>>()?;
    let nodes = membership.nodes().map(|(id, member)| (id.0, member.0)).collect();
    Ok(Membership { configurations: List::new(configurations)?, nodes: List::new(nodes)? })
}

/// The record contains a membership that no federation can have.
#[derive(Debug, thiserror::Error)]
#[error("the membership record is inconsistent")]
pub(crate) struct BadMembership;

/// Converts a record to its membership.
///
/// # Errors
/// A set of voters is empty, or a voter is not among the nodes.
pub(crate) fn to_membership(record: &Membership) -> Result<RaftMembership, BadMembership> {
    let voters = |ids: &[NodeId]| ids.iter().map(|id| RaftId(*id)).collect::<BTreeSet<_>>();
    let configurations: Vec<_> =
        record.configurations.items().iter().map(|list| voters(list.items())).collect();
    let nodes: BTreeMap<RaftId, RaftMember> = record
        .nodes
        .items()
        .iter()
        .map(|(id, member)| (RaftId(*id), RaftMember(*member)))
        .collect();
    if configurations.iter().any(BTreeSet::is_empty) {
        return Err(BadMembership);
    }
    RaftMembership::new(configurations, nodes).map_err(|_| BadMembership)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::{World, node_id};

    #[test]
    fn every_set_of_voters_needs_a_voter_and_every_voter_a_node() {
        let nodes = vec![(node_id(1), World::new().members[&node_id(1)])];
        let is_accepted = |sets: &[&[u64]]| {
            let voters = |set: &&[u64]| List::new(set.iter().copied().map(node_id).collect());
            let sets = sets.iter().map(voters).collect::<Result<_, _>>().unwrap();
            let configurations = List::new(sets).unwrap();
            to_membership(&Membership { configurations, nodes: List::new(nodes.clone()).unwrap() })
                .is_ok()
        };
        assert!(is_accepted(&[&[1]]));
        assert!(is_accepted(&[&[1], &[1]]));
        assert!(!is_accepted(&[&[]]));
        assert!(!is_accepted(&[&[1], &[]]));
        assert!(!is_accepted(&[&[1, 2]]));
    }
}
