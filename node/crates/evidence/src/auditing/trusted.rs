//! The anchors, public keys and sizes of logs, from where no writer of the database can change them.

use std::collections::BTreeMap;

use exequatur_archive::{AnchoredSize, KeyList};
use exequatur_core::time::UnixTime;
use exequatur_ledger::membership::ClusterId;
use exequatur_store::{Anchors, CheckpointKeys, LogId};
use serde::Serialize;

use super::error::AuditError;
use crate::key_history::KeyHistory;

/// What a node knows about logs without trusting their rows.
pub struct Trusted {
    /// The anchored size of each log of the node's region. It is empty if the ledger cannot be read.
    pub anchored: BTreeMap<LogId, u64>,
    /// The keys, or why they cannot be read.
    pub keys: Result<KnownKeys, AuditError>,
}

/// The keys of all regions.
pub struct KnownKeys {
    history: KeyHistory,
    ledger: LedgerSizes,
    /// The time at which the sizes were read.
    at: UnixTime,
}

/// What the present ledger has anchored.
pub struct LedgerSizes {
    /// The name of the node's region.
    pub region: String,
    /// The id in the origins of its checkpoints.
    pub cluster: ClusterId,
    /// The number of records, by the name of the region and the log.
    pub sizes: BTreeMap<(String, LogId), u64>,
}

impl Trusted {
    /// Returns the keys of the region's own checkpoints, if they could be read.
    pub(crate) fn checkpoint_keys(&self) -> Option<CheckpointKeys> {
        self.keys.as_ref().ok().map(|keys| keys.history.checkpoint_keys(&keys.ledger.region))
    }

    /// Joins what was read of the ledger and of the history of keys at the time `at`.
    #[must_use]
    pub fn new(ledger: LedgerSizes, history: Result<KeyHistory, AuditError>, at: UnixTime) -> Self {
        Self {
            anchored: ledger.own(),
            keys: history.map(|history| KnownKeys { history, ledger, at }),
        }
    }
}

impl KnownKeys {
    /// Returns the list for verifiers. `cleared` is as for [`KeyHistory::key_list`]. Only the logs of the
    /// present ledger have a size.
    #[must_use]
    pub fn list(&self, cleared: &[String]) -> KeyList {
        let mut list = self.history.key_list(&self.ledger.cluster, cleared);
        let origins = format!("exequatur/{}/", self.ledger.cluster);
        for ((region, log), records) in &self.ledger.sizes {
            let log = Some(log.to_string());
            for row in &mut list.keys {
                if row.region == *region && row.log == log && row.key.starts_with(&origins) {
                    row.anchored = Some(AnchoredSize { records: *records, at: self.at });
                }
            }
        }
        list
    }
}

impl LedgerSizes {
    /// Returns the number of anchored records in each log of the node's region.
    #[must_use]
    pub fn own(&self) -> BTreeMap<LogId, u64> {
        let own = self.sizes.iter().filter(|((region, _), _)| *region == self.region);
        own.map(|((_, log), size)| (*log, *size)).collect()
    }
}

/// The heads of the region's logs that the federation has stored.
#[derive(Serialize)]
pub struct LedgerView {
    /// `node`, `stopped_node` or `none`.
    pub from: AnchorSource,
    /// The newest time in that copy of the ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ledger_time: Option<UnixTime>,
    /// The reason why there are no anchors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The anchored head of each log.
    #[serde(skip)]
    pub heads: Anchors,
}

/// The place from which anchors were read.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AnchorSource {
    /// A running node.
    Node,
    /// The files of a stopped node.
    StoppedNode,
    /// No ledger could be read.
    None,
}

impl LedgerView {
    /// Returns the anchors together with other heads.
    pub(super) fn with(&self, given: &Anchors) -> Anchors {
        let mut all = self.heads.clone();
        for (log, heads) in given {
            all.entry(*log).or_default().extend(heads);
        }
        all
    }
}
