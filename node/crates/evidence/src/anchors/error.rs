//! What the ledger's answer to an anchor means.

use exequatur_consensus::{
    consensus::{Answer, ProposeError},
    identity::LedgerSignError,
};
use exequatur_ledger::{Objection, Outcome, Rejection};

/// The reason why a head was not anchored.
#[derive(Debug, thiserror::Error)]
pub enum AnchorError {
    /// The node has no ledger yet, or no audit key.
    #[error("there is no audit key: create one with `exequatur keys rotate audit`")]
    NoKey,
    /// The proof begins at the last anchor that this node has applied, and the ledger may have a later one.
    /// A log that differs from its anchor is found once this node has applied that anchor, and halts.
    #[error(
        "the ledger cannot follow the proof from the last anchor that this node knows, which is usual while \
         this node lags behind the ledger. If it lasts, check this node's lag in `exequatur status --verbose`"
    )]
    Unfollowed,
    /// The ledger has refused the command.
    #[error("the ledger rejected the anchor: {0}")]
    Refused(Objection),
    /// The leader has refused the command.
    #[error("the leader rejected the anchor: {0}")]
    Rejected(Rejection),
    /// The command got no answer.
    #[error(transparent)]
    Proposal(#[from] ProposeError),
    /// The key store has failed.
    #[error(transparent)]
    Sign(#[from] LedgerSignError),
}

/// Checks that the ledger has taken an anchor. The leader makes the ledger's checks before it writes.
pub(crate) fn require_anchored(answer: &Answer) -> Result<(), AnchorError> {
    match *answer {
        Answer::Decided { outcome: Outcome::Refused(Objection::Proof), .. }
        | Answer::Rejected(Rejection::Objection(Objection::Proof)) => Err(AnchorError::Unfollowed),
        Answer::Decided { outcome: Outcome::Refused(objection), .. } => {
            Err(AnchorError::Refused(objection))
        }
        Answer::Rejected(rejection) => Err(AnchorError::Rejected(rejection)),
        Answer::Decided { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_from_an_earlier_anchor_is_not_called_wrong() {
        let answer = Answer::Rejected(Rejection::Objection(Objection::Proof));
        let said = require_anchored(&answer).unwrap_err().to_string();
        assert!(said.contains("lags") && !said.contains("does not verify"), "{said}");
    }
}
