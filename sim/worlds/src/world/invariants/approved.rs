//! Nothing crosses a border, and the federation document does not grow, before operators approve it.

use std::collections::BTreeSet;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-D2",
    holds: "a border opens, and a region gets users, only after the operators concerned have approved it",
    source: "`node/docs/reference/federation.md`, approvals",
};

pub(in super::super) fn check_border(from: usize, to: usize, is_approved: bool) -> Option<String> {
    (!is_approved).then(|| {
        format!(
            "a user of region {} has reached region {} without both approvals",
            from + 1,
            to + 1
        )
    })
}

pub(in super::super) fn check_change(
    is_in_force: bool,
    mut joined: impl Iterator<Item = usize>,
    approved: &BTreeSet<usize>,
) -> Option<String> {
    let missing = joined.find(|region| is_in_force && !approved.contains(region))?;
    Some(format!(
        "the first region has further users without the approval of region {}",
        missing + 1
    ))
}
