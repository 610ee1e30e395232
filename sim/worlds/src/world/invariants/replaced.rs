//! A node whose region has continued without it receives no more revocations. With a fresh view, it
//! would report revoked tokens as active.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-C12",
    holds: "after another machine has continued its region, a node confirms no view, and it ends when it \
            reaches the database",
    source: "`node/docs/reference/single-machine.md`, files",
};

/// `known_until` is the latest time that the former node has stated. `runs` is `true` if the node
/// still runs after the recovery.
pub(in super::super) fn check(
    replaced_at: Duration,
    known_until: Option<Duration>,
    runs: bool,
) -> Option<String> {
    let what = match known_until.filter(|until| *until > replaced_at) {
        Some(until) => format!("claims to know all revocations until {until:?}"),
        None if runs => "still runs".to_owned(),
        None => return None,
    };
    Some(format!("the node that was replaced at {replaced_at:?} {what}"))
}
