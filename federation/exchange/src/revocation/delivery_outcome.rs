//! The delivery outcome of a revocation that was sent to the ledger, and the sender's next step.

use exequatur_ledger::{Objection, Outcome, Rejection};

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
