//! The delivery outcome of a revocation that was sent to the ledger, and the sender's next step.

use exequatur_core::time::UnixTime;
use exequatur_ledger::{Ledger, Objection, Outcome, Rejection, Revoke, revocation::RevocationView};

/// The delivery outcome of a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The revocation is committed to the ledger, or no longer needed because everything that it
    /// covers has expired.
    Committed,
    /// The revocation may be accepted later, for example when a clock is set, a quota is renewed or
    /// a member becomes known.
    Again(Rejection),
    /// The revocation will never be accepted. It remains in force in the region that requested it,
    /// until it expires.
    Refused(Objection),
}

impl DeliveryOutcome {
    /// Converts an outcome of `apply`. `expired` is true if everything that the revocation covers
    /// has expired by [`past`](super::past), because replicated time alone may be wrong.
    #[must_use]
    pub const fn from_outcome(outcome: Outcome, expired: bool) -> Self {
        match outcome {
            Outcome::Applied | Outcome::Duplicate | Outcome::Pending => Self::Committed,
            Outcome::Refused(objection) => Self::from_objection(objection, expired),
        }
    }

    /// Converts the response of a leader that did not append the revocation to the log.
    #[must_use]
    pub const fn from_rejection(rejection: Rejection, expired: bool) -> Self {
        match rejection {
            Rejection::Objection(objection) => Self::from_objection(objection, expired),
            Rejection::ClocksApart { .. } | Rejection::NotTheBearers => Self::Again(rejection),
        }
    }

    /// Corrects the outcome of a revocation that was saved at `requested_at`, and sent from the outbox.
    ///
    /// A new epoch may lack entries, so regions send it their earlier revocations again. The ledger
    /// refuses some that it has long had: a lift after a later block, and the blocks of a stand-in
    /// that no longer serves. Nothing is missing then. A node that has just joined has no ledger to
    /// tell that by, so it tries again.
    #[must_use]
    pub fn of_saved_row(
        self,
        revoke: &Revoke,
        requested_at: UnixTime,
        ledger: &Ledger,
        view: &RevocationView,
    ) -> Self {
        let Self::Refused(objection) = self else { return self };
        if ledger.id().is_none() {
            return Self::Again(Rejection::Objection(Objection::Genesis));
        }
        let is_of_earlier_epoch = ledger.founded_again_at().is_some_and(|at| requested_at <= at);
        // The leader may have a later block that this node has not applied yet.
        let has_later_block = revoke.is_lift() && objection == Objection::WrongState;
        if is_of_earlier_epoch && (has_later_block || view.has_block_or_lift(revoke)) {
            Self::Committed
        } else {
            self
        }
    }

    const fn from_objection(objection: Objection, expired: bool) -> Self {
        match objection {
            Objection::Expired if expired => Self::Committed,
            // The sender's ledger is behind, or a limit is reached that is lifted with time.
            Objection::Genesis
            | Objection::Level
            | Objection::NotReady
            | Objection::QuotaExceeded
            | Objection::SerialTooOld
            | Objection::TableFull
            | Objection::UnknownNode => Self::Again(Rejection::Objection(objection)),
            Objection::Conflict
            | Objection::Expired
            | Objection::Fork
            | Objection::Invalid
            | Objection::NotAuthorised
            | Objection::Proof
            | Objection::Signature
            | Objection::Tombstone
            | Objection::Unknown
            | Objection::UnknownRegion
            | Objection::VoterRules
            | Objection::WrongState => Self::Refused(objection),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_map_to_delivery_states() {
        for outcome in [Outcome::Applied, Outcome::Duplicate, Outcome::Refused(Objection::Expired)]
        {
            assert_eq!(DeliveryOutcome::from_outcome(outcome, true), DeliveryOutcome::Committed);
        }
        let refused = Outcome::Refused(Objection::NotAuthorised);
        assert_eq!(
            DeliveryOutcome::from_outcome(refused, false),
            DeliveryOutcome::Refused(Objection::NotAuthorised)
        );
        let full = Rejection::Objection(Objection::QuotaExceeded);
        for later in [full, Rejection::ClocksApart { seconds: 90 }, Rejection::NotTheBearers] {
            assert_eq!(
                DeliveryOutcome::from_rejection(later, false),
                DeliveryOutcome::Again(later)
            );
        }
    }

    #[test]
    fn expiry_by_common_time_alone_is_a_refusal() {
        let refused = DeliveryOutcome::Refused(Objection::Expired);
        let expired = Objection::Expired;
        assert_eq!(DeliveryOutcome::from_outcome(Outcome::Refused(expired), false), refused);
        assert_eq!(DeliveryOutcome::from_rejection(Rejection::Objection(expired), false), refused);
    }
}
