//! This node's observations of other nodes: their progress, lost data, failed calls, and notices of
//! a later epoch. They are one of several safeguards. Only lost data is remembered across restarts;
//! rollback guards protect the rest.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::{
    CertifiedNode, EpochNotice, Loss, Losses, NodeId, WitnessedProgress,
};
use exequatur_platform::sync::lock;

use super::outage_log::OutageLog;

/// The maximum number of nodes of one region whose notices are kept. The limit applies to each
/// region, because the CA of a region can certify any number of node ids.
const SENDERS_PER_REGION_MAX: usize = 8;

/// The observations. Only members are recorded, so the tables cannot grow beyond the membership.
/// Notices have a limit for each region instead.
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
    /// The latest notice of each sender. Within a region, the most recent sender is last.
    notices: BTreeMap<RegionNumber, Vec<(NodeId, EpochNotice)>>,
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

    /// Records the notice of a later epoch, which is not verified yet. It replaces the sender's
    /// previous notice, or the oldest notice of the sender's region if that region is at its limit.
    /// False notices therefore never displace a notice that another region has sent.
    pub fn noticed(&self, sender: CertifiedNode, notice: EpochNotice) {
        let mut all = lock(&self.state);
        let of_region = all.notices.entry(sender.region).or_default();
        of_region.retain(|(node, _)| *node != sender.node);
        if of_region.len() >= SENDERS_PER_REGION_MAX {
            of_region.remove(0);
        }
        of_region.push((sender.node, notice));
    }

    /// Returns the different notices of later epochs. Their order does not depend on the order of
    /// arrival, so a repeated notice does not change the result.
    pub fn notices(&self) -> Vec<EpochNotice> {
        let mut sent: Vec<(NodeId, EpochNotice)> =
            lock(&self.state).notices.values().flatten().copied().collect();
        sent.sort_by_key(|(node, _)| *node);
        let mut notices = Vec::new();
        for (_, notice) in sent {
            if !notices.contains(&notice) {
                notices.push(notice);
            }
        }
        notices
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;
    use exequatur_ledger::{IdentityKey, LogId, membership::EpochStart};

    use super::*;

    fn sender(region: u8, node: u8) -> CertifiedNode {
        CertifiedNode {
            region: RegionNumber::new(region.into()).unwrap(),
            node: NodeId::new(node.into()).unwrap(),
        }
    }

    fn notice(number: u8) -> EpochNotice {
        let CertifiedNode { region, node: founder } = sender(1, 1);
        let start = EpochStart {
            cluster: FixedBytes([0; 16]),
            epoch: 1,
            genesis: FixedBytes([1; 32]),
            previous: FixedBytes([0; 32]),
            last: LogId { term: 3, leader: founder, index: 300 },
            committed: 299,
            region,
            founder,
            key: IdentityKey::Ed25519(FixedBytes([0; 32])),
        };
        EpochNotice { start, signature: FixedBytes([number; 64]) }
    }

    #[test]
    fn notices_of_one_sender_replace_only_each_other() {
        let observations = Observations::default();
        observations.noticed(sender(1, 1), notice(0));
        for number in 1..=100 {
            observations.noticed(sender(1, 2), notice(number));
        }
        observations.noticed(sender(1, 3), notice(200));
        assert_eq!(observations.notices(), [notice(0), notice(100), notice(200)]);
    }

    #[test]
    fn a_region_with_many_node_ids_displaces_only_its_own_notices() {
        let observations = Observations::default();
        observations.noticed(sender(1, 1), notice(0));
        for number in 1..=100 {
            observations.noticed(sender(2, number), notice(number));
        }
        observations.noticed(sender(3, 200), notice(200));
        let kept = observations.notices();
        assert_eq!(kept.len(), SENDERS_PER_REGION_MAX + 2);
        for number in [0, 100, 200] {
            assert!(kept.contains(&notice(number)), "{number}");
        }
    }

    #[test]
    fn a_repeated_notice_changes_nothing() {
        let observations = Observations::default();
        observations.noticed(sender(1, 1), notice(1));
        observations.noticed(sender(1, 2), notice(2));
        observations.noticed(sender(1, 1), notice(1));
        observations.noticed(sender(2, 3), notice(1));
        assert_eq!(observations.notices(), [notice(1), notice(2)]);
    }
}
