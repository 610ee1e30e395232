//! Feature levels: the one in force, those that this program announces, and the step to the next.

use exequatur_ledger::{
    Command, RaiseLevel,
    membership::{LEVELS, NodeDescription, NodeId, NodeTicket},
};

use super::{Consensus, control::ControlError};
use crate::identity::{LedgerSignError, make_ticket};

impl Consensus {
    /// Returns the feature level for proposals. Before it has applied the genesis, a node uses the
    /// lowest one, and repeats the proposal if that is refused.
    pub(super) fn level(&self) -> u16 {
        let ledger = self.ledger();
        ledger.id().map_or(LEVELS.lowest, |_| ledger.level())
    }

    /// Signs a node's ticket with the identity key of this region.
    ///
    /// # Errors
    /// The key store did not sign.
    pub async fn certify(
        &self,
        description: NodeDescription,
    ) -> Result<NodeTicket, LedgerSignError> {
        make_ticket(self.signer.as_ref(), description).await
    }

    /// Raises the federation's feature level by one. Every member must support the new level,
    /// because older programs have no rules for later entries.
    pub async fn raise_level(&self, level: u16) -> Result<(), ControlError> {
        let ledger = self.ledger();
        let current = ledger.level();
        if level != current && Some(level) != current.checked_add(1) {
            return Err(ControlError::NotNextLevel { current, level });
        }
        let nodes: Vec<NodeId> = ledger.members_without(level).collect();
        if !nodes.is_empty() {
            return Err(ControlError::LevelUnsupported { level, nodes });
        }
        self.decide(Command::RaiseLevel(RaiseLevel { level })).await
    }
}
