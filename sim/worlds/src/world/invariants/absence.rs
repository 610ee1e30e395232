//! A region that leaves service, as in a drill or a failover, approves nothing by that.

use std::collections::BTreeSet;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-D3",
    holds: "a change of the federation document that a region has rejected does not come into force, also while that region is out of service",
    source: "`node/docs/reference/federation.md`, approvals",
};

pub(in super::super) fn check(is_in_force: bool, rejected_by: &BTreeSet<usize>) -> Option<String> {
    let region = rejected_by.first().filter(|_| is_in_force)?;
    Some(format!(
        "the first region has further users, although region {} has rejected that",
        region + 1
    ))
}
