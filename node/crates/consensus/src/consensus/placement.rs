//! Moves the leadership to a voter that reaches more regions, or whose region has a higher rank.
//! `leadership::better_leader` has the rule, and only the leader applies it.
//!
//! The leader and the other voters find out what they reach in the same way, and at the same time.
//! Heartbeats alone would not do: a node can answer calls and still follow no leader, and each leader
//! would then take another voter for the better one.

use std::{collections::BTreeSet, time::Duration};

use exequatur_ledger::membership::{
    NodeId,
    leadership::{Candidate, Move, Patience, Rank, better_leader},
    voters::KnownMachine,
};
use exequatur_platform::clock::{every, within};
use futures_util::future::{join, join_all};

use super::{
    Consensus, GossipCall,
    maintenance::{Maintenance, is_time_confirmed},
};

/// The interval at which the leader checks for a better one. A check takes longer while a member is
/// silent.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

impl Maintenance {
    /// Keeps the leadership where it serves most regions.
    pub(super) async fn place_leader(&self) {
        let consensus = &self.consensus;
        let mut look = every(LOOK_INTERVAL);
        let mut patience = Patience::default();
        loop {
            look.tick().await;
            let found = consensus.find_better_leader().await;
            let Some(Move { to, reason }) = patience.count(found) else { continue };
            match consensus.hand_over_from_here(Some(to)).await {
                Ok(()) => tracing::info!(%to, ?reason, "leadership moved to a better placed node"),
                Err(error) => tracing::warn!(%to, ?reason, %error, "leadership was not moved"),
            }
        }
    }
}

impl Consensus {
    /// Returns the rank of a node's region.
    pub(super) fn rank(&self, node: NodeId) -> Rank {
        let view = self.view();
        match view.ledger.member(node).and_then(|row| self.map.regions.find(row.region)) {
            Some((_, region)) if region.is_tiebreaker => Rank::Tiebreaker,
            Some((_, region)) if region.prefer_leader => Rank::Preferred,
            Some(_) | None => Rank::Ordinary,
        }
    }

    /// Calls all other members. Returns those that answer, and this node.
    pub(super) async fn reached_members(&self) -> BTreeSet<NodeId> {
        let own = self.own.node;
        let others: Vec<NodeId> =
            self.ledger().members().map(|(node, _)| node).filter(|node| *node != own).collect();
        let calls = others.into_iter().map(|node| async move {
            let call = GossipCall { asks_health: true, ..GossipCall::default() };
            let answer = within(self.answer_max(), self.elsewhere.gossip(node, call)).await;
            answer.ok().flatten().map(|_| node)
        });
        join_all(calls).await.into_iter().flatten().chain([own]).collect()
    }

    /// Returns the move that the rule asks for now. It is `None` unless this node leads.
    async fn find_better_leader(&self) -> Option<Move> {
        let own = self.own.node;
        if self.present_leader() != Some(own) || self.is_changing_voters() {
            return None;
        }
        let machines = self.machines(Duration::MAX);
        let (heard, silent): (Vec<&KnownMachine>, Vec<&KnownMachine>) =
            machines.iter().partition(|machine| !self.is_silent(machine.node, Duration::MAX));
        let lacks_region =
            silent.iter().any(|lost| heard.iter().all(|machine| machine.region != lost.region));
        let rank = self.rank(own);
        // A leader with a wrong clock would hand the leadership back.
        let is_able = |machine: &&KnownMachine| {
            machine.votes
                && machine.is_ready
                && is_time_confirmed(&self.view().ledger, machine.node)
        };
        let able = machines.iter().filter(is_able).map(|machine| machine.node);
        let asked: Vec<NodeId> =
            able.filter(|node| *node != own && (lacks_region || self.rank(*node) > rank)).collect();
        if asked.is_empty() {
            return None;
        }
        let candidates = join_all(asked.into_iter().map(|node| self.ask_candidate(node)));
        let (mut reached, candidates) = join(self.reached_members(), candidates).await;
        reached.extend(heard.iter().map(|machine| machine.node));
        let candidates: Vec<Candidate> = candidates.into_iter().flatten().collect();
        // The probes take time, in which this node may have lost the leadership.
        better_leader(&self.view().membership, rank, &reached, &candidates).filter(|_| self.leads())
    }

    /// Asks a voter what it reaches. Returns `None` if it does not answer, or could not lead.
    async fn ask_candidate(&self, node: NodeId) -> Option<Candidate> {
        let limit = self.answer_max().saturating_mul(2);
        let answer = self.elsewhere.check_voter(node, true, limit).await?;
        let candidate = Candidate { node, rank: self.rank(node), reached: answer.reached? };
        answer.problem.is_none().then_some(candidate)
    }
}
