//! The balancer learns of a return only by its next check, and sends requests to the stand-in until then.

use std::time::Duration;

use super::{super::address::Attempt, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-F10",
    holds: "with working links, no request for a token fails at a region's return",
    source: "`node/docs/reference/failover.md`",
};

/// The time before a return in which no fault may have lasted.
pub(in super::super) const FAULTLESS_BEFORE: Duration = Duration::from_secs(5);
/// The time after a return that belongs to it. It includes the end of the overlap.
const WATCHED: Duration = Duration::from_secs(15);

/// Returns the attempts through one balancer that must get a token, because the last one before the return
/// got it from a stand-in. `disturbed` is the time of the next fault or command.
pub(in super::super) fn binding_attempts(
    attempts: &[Attempt],
    returned: Duration,
    disturbed: Duration,
) -> impl Iterator<Item = &Attempt> {
    let before = attempts.iter().rfind(|attempt| attempt.answered < returned);
    let was_served = before.is_some_and(Attempt::is_served_by_stand_in);
    let end = disturbed.min(returned + WATCHED);
    attempts.iter().filter(move |attempt| was_served && (returned..end).contains(&attempt.answered))
}
