//! Chooses the voters, so that operators only start and remove machines, and admit regions.
//! `voters::chosen` has the rule, and only the leader applies it.

use std::{sync::atomic::Ordering, time::Duration};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::membership::{
    NodeId,
    voters::{KnownMachine, chosen, has_quorum_without},
};
use exequatur_platform::clock::every;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use tokio::time::Instant;

use super::{
    Consensus, RaftId, RaftMember, leader::wait_for_leader_change, maintenance::Maintenance,
    members::LAG_MAX,
};

/// The interval at which the voters are compared with the rule.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a node that has just started asks whether it gets a vote.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest silence after which another machine may get the vote. A voter that was only slow or
/// restarting loses nothing by this: it continues as a learner, and gets the next vote that is free.
const SILENCE_MIN: Duration = Duration::from_secs(5);

impl Maintenance {
    /// Keeps the voters in line with the rule.
    pub(super) async fn arrange_voters(&self) {
        let consensus = &self.consensus;
        let mut look = every(LOOK_INTERVAL);
        let mut led = Instant::now();
        loop {
            look.tick().await;
            // Silence is measured from the start of this node's leadership, so a new leader does
            // not take the votes of machines that have had no time to answer it.
            if !consensus.leads() || consensus.ledger().id().is_none() {
                led = Instant::now();
                continue;
            }
            let voters = chosen(consensus.own.node, &consensus.machines(led.elapsed()));
            if consensus.members.voters().is_ok_and(|present| present == voters) {
                continue;
            }
            // A voter that has just ended must not count for a greater number of voters.
            let Some(check) = consensus.check_members_here().await else { continue };
            let seen = check.voters();
            tokio::select! {
                arranged = consensus.members.arrange(&seen, check.nodes(|node| node.is_chosen)) => {
                    if let Err(error) = arranged {
                        tracing::warn!(%error, "the voters were not changed");
                    }
                }
                // The next leader makes the change if this node could not commit it.
                () = wait_for_leader_change(consensus.raft.server_metrics(), consensus.own.node) => {}
            }
        }
    }

    /// Ends when [`Consensus::awaits_vote`] is false.
    pub(super) async fn await_vote(&self) {
        let consensus = &self.consensus;
        let own = consensus.own.node;
        let started = Instant::now();
        let mut ask = every(ASK_INTERVAL);
        while consensus.awaits_vote() {
            ask.tick().await;
            let votes = consensus.members.voters().is_ok_and(|voters| voters.contains(&own));
            let has_place = if votes && !consensus.is_changing_voters() {
                true
            } else if let Some(check) = consensus.check_members().await {
                check
                    .members
                    .get(&own)
                    .is_some_and(|member| member.problem.is_none() && !member.is_chosen)
            } else {
                // A member does not wait for a leader, which other machines would have to elect.
                consensus.present_leader().is_none()
                    && consensus.ledger().member(own).is_some()
                    && started.elapsed() > consensus.timing.failover_max
            };
            consensus.awaits_vote.store(!has_place, Ordering::Relaxed);
        }
    }
}

impl Consensus {
    /// Returns true from the start of the node until it votes, or has caught up and is not needed as a
    /// voter. After that it is never true again, whatever happens to other machines.
    #[must_use]
    pub fn awaits_vote(&self) -> bool {
        self.awaits_vote.load(Ordering::Relaxed)
    }

    /// Returns whether the voters outside of a region are a quorum, counting only those that `runs`
    /// accepts. Any node can tell, by the last change of the voters that it has applied.
    #[must_use]
    pub fn has_quorum_without(&self, region: RegionNumber, runs: impl Fn(NodeId) -> bool) -> bool {
        has_quorum_without(&self.view().membership, region, runs)
    }

    /// Returns whether the federation document has this region as a tiebreaker.
    #[must_use]
    pub fn is_tiebreaker(&self, region: RegionNumber) -> bool {
        self.map.regions.find(region).is_some_and(|(_, region)| region.is_tiebreaker)
    }

    /// Returns the machines as this leader knows them. `unheard` is the silence of those that have not
    /// responded to it: it does not know when they responded to an earlier leader.
    pub(super) fn machines(&self, unheard: Duration) -> Vec<KnownMachine> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: Vec<RaftId> = metrics.membership_config.voter_ids().collect();
        let last = metrics.last_log_index.unwrap_or_default();
        let machine = |(id, member): (&RaftId, &RaftMember)| {
            let node = id.0;
            let region = member.0.region;
            let votes = voters.contains(id);
            if node == self.own.node {
                return KnownMachine { node, region, votes, is_ready: true, is_lost: false };
            }
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id));
            let matched = matched.and_then(Option::as_ref).map(|id| id.index);
            let takes_entries = self.followers.lag(node).is_none();
            KnownMachine {
                node,
                region,
                votes,
                is_ready: self.silence(node, unheard) <= self.timing.silence_max()
                    && takes_entries
                    && matched.is_some_and(|index| last.saturating_sub(index) <= LAG_MAX),
                is_lost: self.is_silent(node, unheard) || !takes_entries,
            }
        };
        metrics.membership_config.nodes().map(machine).collect()
    }

    /// Returns whether a machine has not responded to this leader for so long that another one may
    /// get its vote.
    pub(super) fn is_silent(&self, node: NodeId, unheard: Duration) -> bool {
        node != self.own.node
            && self.silence(node, unheard) > self.timing.silence_max().max(SILENCE_MIN)
    }

    fn silence(&self, node: NodeId, unheard: Duration) -> Duration {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let seen = metrics.heartbeat.as_ref().and_then(|all| all.get(&RaftId(node)));
        seen.copied().flatten().map_or(unheard, |at| at.into_inner().elapsed())
    }
}
