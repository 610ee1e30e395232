//! A client, a secret or a resource that an `apply` has removed gets no more tokens.

use std::time::Duration;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-O1",
    holds: "once `apply` has confirmed, no machine and no stand-in serves what it removed",
    source: "`node/docs/reference/revisions.md`",
};

/// The promise of an `apply` about something that it has removed.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Withdrawal {
    pub(in super::super) since: Duration,
    /// `true` if the command has exited with 0. Otherwise it has exited with 4, and has not said that the
    /// ledger lacks the revision. That binds the machines whose view is newer.
    pub(in super::super) is_confirmed: bool,
}

impl Withdrawal {
    /// Returns whether a machine must refuse a request that is sent at `asked`, when its view is complete up
    /// to `known_until`.
    pub(in super::super) fn binds(self, asked: Duration, known_until: Option<Duration>) -> bool {
        if self.is_confirmed { self.since <= asked } else { Some(self.since) < known_until }
    }
}

/// Describes that `machine` has issued a token although a withdrawal bound it.
pub(in super::super) fn describe(machine: &str, what: &str, withdrawal: Withdrawal) -> String {
    let how = if withdrawal.is_confirmed { "confirmed" } else { "announced" };
    format!("{machine} issued a token to {what}, whose removal was {how} at {:?}", withdrawal.since)
}
