//! Chooses the voters, so that operators only start and remove machines, and admit regions.
//! `voters::chosen` has the rule, and only the leader applies it.

use std::time::Duration;

use exequatur_ledger::membership::voters::{KnownMachine, chosen};
use exequatur_platform::clock::every;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use tokio::time::Instant;

use super::{
    Consensus, RaftId, RaftMember, leader::replaced, maintenance::Maintenance, members::LAG_MAX,
};

/// The interval at which the voters are compared with the rule.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The silence after which another machine may get the vote. A restart takes less time.
const LOST_AFTER: Duration = Duration::from_secs(60);

impl Maintenance {
    /// Keeps the voters in line with the rule. Ends at once if operators choose the voters.
    pub(super) async fn arrange_voters(&self) {
        let consensus = &self.consensus;
        if !consensus.map.arranges_voters {
            return;
        }
        let (mut look, mut led) = (every(LOOK_INTERVAL), Instant::now());
        loop {
            look.tick().await;
            if !consensus.leads() || !consensus.arranges_voters() {
                led = Instant::now();
                continue;
            }
            let voters = chosen(consensus.own.node, &consensus.machines(led.elapsed()));
            tokio::select! {
                arranged = consensus.members.arrange(voters) => {
                    if let Err(error) = arranged {
                        tracing::warn!(%error, "the voters were not changed");
                    }
                }
                // The next leader makes the change if this node could not commit it.
                () = replaced(consensus.raft.server_metrics(), consensus.own.node) => {}
            }
        }
    }
}

impl Consensus {
    /// Returns whether the leader chooses the voters, and not an operator.
    pub(super) fn arranges_voters(&self) -> bool {
        self.map.arranges_voters && self.ledger().id().is_some()
    }

    /// Returns the machines as this leader knows them. `led` is the time for which it has led: it
    /// does not know when a machine responded to an earlier leader.
    fn machines(&self, led: Duration) -> Vec<KnownMachine> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: Vec<RaftId> = metrics.membership_config.voter_ids().collect();
        let last = metrics.last_log_index.unwrap_or_default();
        let machine = |(id, member): (&RaftId, &RaftMember)| {
            let region = member.0.region;
            if id.0 == self.own.node {
                let votes = voters.contains(id);
                return KnownMachine { node: id.0, region, votes, is_ready: true, is_lost: false };
            }
            let seen = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).copied().flatten();
            let silence = seen.map_or(led, |at| at.into_inner().elapsed());
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id));
            let matched = matched.and_then(Option::as_ref).map(|id| id.index);
            KnownMachine {
                node: id.0,
                region,
                votes: voters.contains(id),
                is_ready: silence <= self.timing.silence_max()
                    && matched.is_some_and(|index| last.saturating_sub(index) <= LAG_MAX),
                is_lost: silence > LOST_AFTER,
            }
        };
        metrics.membership_config.nodes().map(machine).collect()
    }
}
