//! A stand-in can sign in its home region's name. That power must begin with an evacuation, and end
//! soon after the duty.

use std::time::Duration;

use super::{super::address::Duty, Invariant};

pub(crate) static IS: Invariant = Invariant {
    id: "I-F2",
    holds: "a failover key signs only access tokens, for one home region, in one window; outside it, no node with \
            a fresh view lists or accepts the key, and its key store destroys it",
    source: "`node/docs/reference/failover.md`",
};

// These are the promises to operators. They are not the node's constants, so that longer ones are found.
/// The time for which a stand-in goes on after its home region's return.
pub(in super::super) const OVERLAP: Duration = Duration::from_secs(10);
/// The time from the end of a duty to the end of its window.
pub(in super::super) const LISTED_AFTER: Duration = Duration::from_secs(180);
/// The time by which the ledger's time may differ from that of the world.
pub(in super::super) const LEDGER_LAG: Duration = Duration::from_secs(10);

/// What a node has done with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum KeyUse {
    Signs,
    Lists,
    Accepts,
}

/// Returns whether a duty allows a use of its key in a request that is sent at `asked`, to a machine whose
/// view is complete up to `known_until`.
pub(in super::super) fn allows(
    duty: &Duty,
    used: KeyUse,
    asked: Duration,
    known_until: Option<Duration>,
) -> bool {
    let knows = |at: &Duration| Some(*at) < known_until;
    let lasts = if used == KeyUse::Signs { OVERLAP } else { LISTED_AFTER };
    duty.closed_at.filter(knows).is_none()
        && duty.until.filter(knows).is_none_or(|until| asked <= until + lasts + LEDGER_LAG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_knows_the_end_of_a_duty_must_drop_its_key() {
        let at = Duration::from_secs;
        let ended = Duty { until: Some(at(100)), ..Duty::new(0, 1) };
        let closed = Duty { closed_at: Some(at(100)), ..Duty::new(0, 1) };
        for (duty, used, asked, known_until, expected) in [
            (&ended, KeyUse::Signs, 110, 110, true),
            (&ended, KeyUse::Signs, 121, 120, false),
            (&ended, KeyUse::Lists, 280, 280, true),
            (&ended, KeyUse::Accepts, 291, 290, false),
            (&ended, KeyUse::Accepts, 291, 99, true),
            (&closed, KeyUse::Lists, 102, 101, false),
            (&closed, KeyUse::Lists, 102, 99, true),
        ] {
            let judged = allows(duty, used, at(asked), Some(at(known_until)));
            assert_eq!(judged, expected, "{duty:?} {used:?} {asked} {known_until}");
        }
    }
}
