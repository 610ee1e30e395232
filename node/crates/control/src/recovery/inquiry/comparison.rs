//! Compares the reports of several regions. Each report is the claim of one region, and no other
//! region has signed any part of it.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::RegionId;
use exequatur_ledger::membership::NodeId;

use super::{NodeFault, RegionAnswer};

/// Removes from the answers the claims that another region contradicts. `asked` are the nodes of
/// other regions that this machine knew before the inquiry.
pub(crate) fn compare_reports(
    answers: &mut BTreeMap<RegionId, RegionAnswer>,
    asked: impl IntoIterator<Item = NodeId>,
) {
    let mut foreign: BTreeSet<NodeId> = asked.into_iter().collect();
    let mut confirmed = BTreeSet::new();
    for report in answers.values().flatten() {
        foreign.extend(report.nodes.iter().map(|known| known.node.id()));
        if report.is_fresh {
            confirmed.insert((report.ledger(), report.document.policy()));
        }
    }
    for answer in answers.values_mut() {
        let Ok(report) = answer else { continue };
        if confirmed.len() > 1 {
            // The later document cannot win: a region could then choose the keys of all others, by
            // inventing a high version.
            let fault =
                NodeFault::Contradicted { epoch: report.epoch, version: report.document.version };
            *answer = Err(BTreeMap::from([(report.node, fault)]));
        } else {
            // A recovery removes the registrations of silent members for good, which must not cut the region
            // off from a third one. A member that is heard stays, so that no region can hide it.
            report.members.retain(|member| member.is_heard || !foreign.contains(&member.node));
        }
    }
}
