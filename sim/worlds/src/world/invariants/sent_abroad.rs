//! A request has a user's token and a client's secret. A short fault of the home region must not send
//! them to another operator, and a refresh token is of no use there at any time.

use std::time::Duration;

use super::{super::address::Duty, Invariant, key_in_window::OVERLAP};

pub(crate) static IS: Invariant = Invariant {
    id: "I-F1",
    holds: "a balancer sends a stand-in no request outside its duty, and never a refresh",
    source: "`node/docs/reference/balancer.md`, rules for other balancers",
};

/// The time in which a balancer notices that a stand-in has stopped: the pause between two checks, and
/// their time limit.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);

/// Returns whether a duty explains a request at `now`. A stand-in that is cut off does not know that
/// its duty has ended.
pub(in super::super) fn explains(duty: &Duty, now: Duration) -> bool {
    duty.learned_end.is_none_or(|learned| now <= learned + OVERLAP + NOTICED_WITHIN)
}
