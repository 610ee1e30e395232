//! The trusted tree heads against which a running node verifies what it reads of its region's logs.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_consensus::consensus::Consensus;
use exequatur_store::{Head, LogId, TrustedHeads};

use super::AuditLog;

/// The heads that the ledger has anchored, and the one that this node's writer has in memory.
#[derive(Clone)]
pub struct NodeHeads {
    /// Raft, whose ledger contains the anchors.
    pub consensus: Arc<Consensus>,
    /// This node's log.
    pub log: AuditLog,
}

impl TrustedHeads for NodeHeads {
    fn anchored(&self) -> BTreeMap<LogId, Head> {
        let ledger = self.consensus.ledger();
        let region = self.consensus.own().region;
        let logs = ledger.logs().filter(|(name, _)| name.region == region);
        logs.map(|(name, row)| (LogId(name.log), Head::from(row.anchor.head))).collect()
    }

    fn newest(&self, log: LogId) -> Option<Head> {
        self.log.authentic_head(log).or_else(|| self.anchored().remove(&log))
    }
}
