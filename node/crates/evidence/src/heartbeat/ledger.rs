//! What the writer of heartbeats needs of the ledger.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_core::{
    fixed::FixedBytes,
    time::{Ttl, UnixTime},
};
use exequatur_issuance::keyring::Signers;
use exequatur_ledger::{Bearer, FinalHead, Ledger, LogName, TreeHead};
use exequatur_platform::clock::Clock;
use exequatur_store::{Head, LogId};
use futures_util::future::BoxFuture;

use crate::{
    anchors::{AnchorError, require_anchored, sign_anchor},
    key_history::{KeyHistory, KeyHistoryError, KeyHistoryKeeper},
};

/// The time for which the last checkpoint of a log waits for the witnesses in service. An archive cannot
/// replace a checkpoint that it has.
const COSIGNING_MAX: Ttl = Ttl::from_seconds(60);

/// Reads and anchors the audit logs of the node's region in the ledger.
pub trait RegionLedger: Send + Sync {
    /// Returns the region's nodes and anchors.
    fn logs(&self) -> LedgerLogs;

    /// Returns the history of keys, which has the logs of earlier ledgers.
    fn history(&self) -> BoxFuture<'_, Result<KeyHistory, KeyHistoryError>>;

    /// Anchors a head of any log of the region. `proof` shows that it continues the last anchor.
    fn anchor(
        &self,
        log: LogId,
        head: Head,
        proof: Vec<[u8; 32]>,
    ) -> BoxFuture<'_, Result<(), AnchorError>>;

    /// Returns whether witnesses cosign the last anchor of a log only if it is anchored again now.
    fn must_anchor_again(&self, log: LogId) -> bool;

    /// Returns the newest checkpoint of a log that may be saved.
    fn final_head(&self, log: LogId) -> Option<FinalHead>;
}

/// The region's nodes and anchors, all from the same state of the ledger.
#[derive(Clone, Debug, Default)]
pub struct LedgerLogs {
    /// The time, by the node's clock, up to which the state is known to be current.
    pub known_at: Option<UnixTime>,
    /// The bits of this node's id.
    pub node: u64,
    /// The bits of the ids of the region's nodes.
    pub members: BTreeSet<u64>,
    /// The bits of the ids of the region's nodes that have left.
    pub removed: BTreeSet<u64>,
    /// The anchored heads of the region's logs.
    pub anchors: BTreeMap<LogId, Head>,
}

impl LedgerLogs {
    /// Returns what a ledger has of the region of the node `own`.
    #[must_use]
    pub fn of(ledger: &Ledger, own: Bearer, known_at: Option<UnixTime>) -> Self {
        let members = ledger.members().filter(|(_, row)| row.region == own.region);
        let anchors = ledger.logs().filter(|(name, _)| name.region == own.region);
        let anchors = anchors.map(|(name, row)| (LogId(name.log), Head::from(row.anchor.head)));
        Self {
            known_at,
            node: own.node.bits(),
            members: members.map(|(node, _)| node.bits()).collect(),
            removed: ledger.former_members(own.region).map(|node| node.bits()).collect(),
            anchors: anchors.collect(),
        }
    }
}

/// The ledger of a running node.
pub struct NodeLedger {
    /// Raft.
    pub consensus: Arc<Consensus>,
    /// Returns the time, by the node's clock, up to which its view of the ledger is known to be current.
    pub known_at: Box<dyn Fn() -> Option<UnixTime> + Send + Sync>,
    /// The signers. The one for audit keys signs the heads.
    pub signers: Signers,
    /// The history of keys.
    pub keys: KeyHistoryKeeper,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
}

impl NodeLedger {
    fn name(&self, log: LogId) -> LogName {
        LogName { region: self.consensus.own().region, log: log.0 }
    }
}

impl RegionLedger for NodeLedger {
    fn logs(&self) -> LedgerLogs {
        // INVARIANT: read the age before the ledger, which is then at least as current.
        let known_at = (self.known_at)();
        LedgerLogs::of(&self.consensus.ledger(), self.consensus.own(), known_at)
    }

    fn history(&self) -> BoxFuture<'_, Result<KeyHistory, KeyHistoryError>> {
        Box::pin(self.keys.current())
    }

    fn anchor(
        &self,
        log: LogId,
        head: Head,
        proof: Vec<[u8; 32]>,
    ) -> BoxFuture<'_, Result<(), AnchorError>> {
        Box::pin(async move {
            let ledger = self.consensus.ledger().id().ok_or(AnchorError::NoKey)?;
            let head = TreeHead { size: head.size, root: FixedBytes(head.root) };
            let command = sign_anchor(&self.signers, ledger, self.name(log), head, proof).await?;
            require_anchored(&self.consensus.propose(command.ok_or(AnchorError::NoKey)?).await?)
        })
    }

    fn must_anchor_again(&self, log: LogId) -> bool {
        let now = self.clock.now();
        self.consensus.ledger().log(self.name(log)).is_some_and(|row| row.must_anchor_again(now))
    }

    fn final_head(&self, log: LogId) -> Option<FinalHead> {
        last_checkpoint(&self.consensus.ledger(), self.name(log), self.clock.now())
    }
}

/// Returns the marked head of a log that has stopped, unless it still waits for a witness in service.
#[must_use]
pub fn last_checkpoint(ledger: &Ledger, name: LogName, now: UnixTime) -> Option<FinalHead> {
    let marked = &ledger.log(name)?.marked;
    let mut others = ledger.regions().filter(|(region, _)| *region != name.region);
    let is_awaited = others.any(|(region, row)| {
        row.entry.witness && row.serves() && !marked.cosigners.contains_key(&region)
    });
    if is_awaited && now < marked.at.plus(COSIGNING_MAX) {
        return None;
    }
    ledger.final_head(name)
}
