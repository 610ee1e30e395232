//! Signs proposals of this node: adds the header and serial number, and signs with the region's
//! identity key.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use exequatur_keystore::Signer;
use exequatur_ledger::{Bearer, Command, Header, LedgerId, Proposal};
use exequatur_platform::clock::Clock;

use crate::identity::{LedgerSignError, sign_for_ledger};

/// The number of bits for serial numbers within one start of a node. The higher bits contain the
/// number of the start.
const SERIAL_BITS: u32 = 40;

/// Creates proposals from commands.
pub(crate) struct ProposalMaker {
    own: Bearer,
    ledger: LedgerId,
    signer: Arc<dyn Signer>,
    clock: Arc<dyn Clock>,
    serial: AtomicU64,
}

/// The node's identity and key for proposals.
pub(crate) struct ProposalIdentity {
    /// This node.
    pub(crate) own: Bearer,
    /// The ledger that signatures are for.
    pub(crate) ledger: LedgerId,
    /// The number of the node's starts.
    pub(crate) starts: u64,
    /// The region's identity key.
    pub(crate) signer: Arc<dyn Signer>,
}

impl ProposalMaker {
    /// Creates a maker whose serial numbers are higher than those of all earlier starts, because
    /// the number of starts is durable and increases with each start.
    pub(crate) fn new(proposing: ProposalIdentity, clock: Arc<dyn Clock>) -> Self {
        let ProposalIdentity { own, ledger, starts, signer } = proposing;
        let serial = AtomicU64::new(starts << SERIAL_BITS);
        Self { own, ledger, signer, clock, serial }
    }

    /// Creates the proposal of a command, with a signature if the command needs one.
    pub(crate) async fn make(
        &self,
        command: Command,
        level: u16,
    ) -> Result<Proposal, LedgerSignError> {
        if !command.is_signed() {
            // Unsigned commands are idempotent by content, so the ledger ignores their serial.
            return Ok(Proposal { header: self.header(level, 0), command, signature: None });
        }
        let header = self.header(level, self.serial.fetch_add(1, Ordering::Relaxed));
        let bytes = Proposal::signing_bytes(self.ledger, &header, &command);
        let signature = sign_for_ledger(self.signer.as_ref(), &bytes).await?;
        Ok(Proposal { header, command, signature: Some(signature) })
    }

    /// Creates proposals of commands that need no signature. Other commands are omitted.
    pub(crate) fn unsigned(
        &self,
        commands: impl IntoIterator<Item = Command>,
        level: u16,
    ) -> Vec<Proposal> {
        let header = self.header(level, 0);
        commands.into_iter().filter_map(|command| Proposal::unsigned(header, command)).collect()
    }

    /// Returns the header of a proposal. Only signed proposals have a serial: the ledger remembers
    /// few of them, and refuses an older one.
    fn header(&self, level: u16, serial: u64) -> Header {
        Header {
            region: self.own.region,
            node: self.own.node,
            serial,
            level,
            proposed_at: self.clock.now(),
        }
    }
}

#[cfg(test)]
#[path = "signing_test.rs"]
pub(super) mod tests;
