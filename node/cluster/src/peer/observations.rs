//! This node's observations of other nodes: their progress, lost data, failed calls, and notices of
//! a later epoch. They are one of several safeguards. Only lost data is remembered across restarts;
//! rollback guards protect the rest.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_ledger::membership::{EpochNotice, Loss, Losses, NodeId, WitnessedProgress};
use exequatur_platform::sync::lock;

use super::outage_log::OutageLog;

/// The maximum number of different notices. A federation has one, and two if survivors broke the
/// rules.
const NOTICES_MAX: usize = 8;

/// The observations. Only members are recorded, so the tables cannot grow beyond the membership.
#[derive(Debug, Default)]
pub struct Observations {
    state: Mutex<ObservationState>,
    /// Logs which nodes do not answer.
    pub(crate) outages: OutageLog,
}

#[derive(Debug, Default)]
struct ObservationState {
    nodes: BTreeMap<NodeId, WitnessedProgress>,
    losses: Losses,
    /// The reason why the last call to a node failed.
    failures: BTreeMap<NodeId, String>,
    notices: Vec<EpochNotice>,
}

impl Observations {
    /// Continues with the losses of earlier starts.
    #[must_use]
    pub fn remembering(losses: Losses) -> Self {
        let had = |(node, loss): (&NodeId, &Loss)| (*node, loss.had);
        let nodes = losses.nodes.iter().map(had).collect();
        let state = ObservationState { nodes, losses, ..ObservationState::default() };
        Self { state: Mutex::new(state), outages: OutageLog::default() }
    }

    /// Records the number of starts in the valid greeting of a node. A valid greeting shows all
    /// progress that the node had before, so it clears a recorded loss.
    pub fn started(&self, node: NodeId, starts: u64) {
        self.outages.greeted(node);
        let mut all = lock(&self.state);
        let known = all.nodes.entry(node).or_default();
        known.starts = known.starts.max(starts);
        all.losses.nodes.remove(&node);
    }

    /// Records that a node has acknowledged the committed entry at `index` as durable.
    pub fn held(&self, node: NodeId, index: u64) {
        let mut all = lock(&self.state);
        let known = all.nodes.entry(node).or_default();
        known.held = known.held.max(index);
    }

    /// Returns the progress of a node.
    pub fn progress(&self, node: NodeId) -> WitnessedProgress {
        lock(&self.state).nodes.get(&node).copied().unwrap_or_default()
    }

    /// Returns the progress of all nodes, for a connection whose other end is not known yet.
    pub fn progress_of_all(&self) -> BTreeMap<NodeId, WitnessedProgress> {
        lock(&self.state).nodes.clone()
    }

    /// Records that an authenticated node reports less progress than this node has seen of it, so
    /// it has lost data.
    pub fn lost(&self, node: NodeId, has: WitnessedProgress) {
        let mut all = lock(&self.state);
        let had = all.nodes.get(&node).copied().unwrap_or_default();
        all.losses.note(node, had, has);
    }

    /// Returns the nodes that lost data.
    pub fn losses(&self) -> Losses {
        lock(&self.state).losses.clone()
    }

    /// Stops the reports about a node that lost data. Returns false if the node lost nothing.
    pub fn acknowledge_loss(&self, node: NodeId) -> bool {
        lock(&self.state).losses.acknowledge(node)
    }

    /// Forgets nodes that have left the federation.
    pub fn forget(&self, has_left: impl Fn(NodeId) -> bool) {
        self.outages.forget(&has_left);
        let mut all = lock(&self.state);
        all.nodes.retain(|node, _| !has_left(*node));
        all.losses.nodes.retain(|node, _| !has_left(*node));
        all.failures.retain(|node, _| !has_left(*node));
    }

    /// Records the reason why a call to a node failed.
    pub fn failed(&self, node: NodeId, reason: String) {
        lock(&self.state).failures.insert(node, reason);
    }

    /// Records that a node has accepted entries, a snapshot or a request for its vote.
    pub fn accepted(&self, node: NodeId) {
        self.outages.answered(node);
        lock(&self.state).failures.remove(&node);
    }

    /// Returns the reason why the last call to a node failed, or `None` if it succeeded.
    pub fn failure(&self, node: NodeId) -> Option<String> {
        lock(&self.state).failures.get(&node).cloned()
    }

    /// Records the notice of a later epoch, which is not verified yet.
    pub fn noticed(&self, notice: EpochNotice) {
        let mut all = lock(&self.state);
        if all.notices.len() < NOTICES_MAX && !all.notices.contains(&notice) {
            all.notices.push(notice);
        }
    }

    /// Returns the notices of later epochs.
    pub fn notices(&self) -> Vec<EpochNotice> {
        lock(&self.state).notices.clone()
    }
}
