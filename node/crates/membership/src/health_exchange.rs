//! Decides whether a node with a fault stays in the rotation of load balancers.
//!
//! A node leaves only while another node of its region can do more. So the nodes that can do most
//! always stay, and a fault that all share removes none of them. The nodes ask each other directly,
//! because the database may be the fault.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::{Consensus, PeerHealth};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::{
    clock::{every, within},
    telemetry::health::{Capability, Health},
};
use exequatur_revocation::ViewAge;
use futures_util::future::join_all;
use tokio::sync::Notify;

/// The interval at which a node with a fault asks the others.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// The time limit for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The time for which an answer counts, so that one lost answer changes nothing.
const RECENT: Duration = Duration::from_secs(3);
/// The time for which another node must be able to do more before this one leaves. The nodes notice
/// a common fault, and its end, at different moments within this time.
const SETTLED_AFTER: Duration = Duration::from_secs(4);

// A node must not leave on the word of one that has since left because of it.
const _: () = assert!(RECENT.as_millis() < SETTLED_AFTER.as_millis());

/// Exchanges the node's health with other nodes.
pub struct HealthExchange {
    /// The connections to the other nodes.
    pub consensus: Arc<Consensus>,
    /// The health checks of this node.
    pub health: Arc<Health>,
    /// The age of its view of revocations.
    pub age: Arc<ViewAge>,
    /// Signals that another node of the region relies on this node's answer.
    pub asked: Arc<Notify>,
}

impl HealthExchange {
    /// Answers other nodes, and asks them while this node has a fault. Never returns.
    pub async fn run(self) -> Infallible {
        let Self { consensus, health, age, .. } = &self;
        self.answer_others();
        let mut due = every(ASK_EVERY);
        let mut rotation = RotationState::default();
        loop {
            due.tick().await;
            if age.needs_witness() {
                for (_, other) in self.ask(false).await {
                    age.witnessed(other.confirmed_for);
                }
            }
            let has_fault =
                ![Capability::Nothing, Capability::Tokens].contains(&health.capability());
            let asked = age.now().boottime;
            let answers = if has_fault { self.ask(true).await } else { Vec::new() };
            let ledger = consensus.ledger();
            rotation.heard.retain(|node, _| ledger.member(*node).is_some());
            rotation
                .heard
                .extend(answers.iter().map(|(node, health)| (*node, (health.capability, asked))));
            health.set_replaced(rotation.decide(health.capability(), age.now().boottime));
        }
    }

    fn answer_others(&self) {
        let health = Arc::clone(&self.health);
        let age = Arc::clone(&self.age);
        let asked = Arc::clone(&self.asked);
        let own = self.consensus.own().region;
        self.consensus.set_health_source(Box::new(move |region| {
            if region == own {
                asked.notify_one();
            }
            PeerHealth { capability: health.capability(), confirmed_for: age.confirmed_for() }
        }));
    }

    /// Asks the other nodes of the region, or of the federation, and returns the timely answers.
    async fn ask(&self, is_regional: bool) -> Vec<(NodeId, PeerHealth)> {
        let own = self.consensus.own();
        let ledger = self.consensus.ledger();
        let members = ledger.members().filter(|(_, row)| !is_regional || row.region == own.region);
        let others: Vec<_> =
            members.map(|(node, _)| node).filter(|node| *node != own.node).collect();
        let answers = others.into_iter().map(|node| async move {
            Some((node, within(ANSWER_MAX, self.consensus.ask_health(node)).await.ok()??))
        });
        join_all(answers).await.into_iter().flatten().collect()
    }
}

/// What a node knows of the other nodes of its region. Times are those since the machine's boot.
#[derive(Default)]
struct RotationState {
    /// The last answer of each node, with the time of the question.
    heard: BTreeMap<NodeId, (Capability, Duration)>,
    /// The time since which other nodes can do more than this one.
    surpassed_at: Option<Duration>,
    /// False until the node enters rotation, and after it has left.
    is_in: bool,
}

impl RotationState {
    /// Returns whether other nodes replace this one.
    fn decide(&mut self, own: Capability, now: Duration) -> bool {
        self.heard.retain(|_, (_, at)| now.saturating_sub(*at) < RECENT);
        let is_surpassed = self.heard.values().any(|(other, _)| *other > own);
        self.surpassed_at = is_surpassed.then(|| self.surpassed_at.unwrap_or(now));
        let is_settled =
            self.surpassed_at.is_some_and(|at| now.saturating_sub(at) >= SETTLED_AFTER);
        self.is_in = own != Capability::Nothing && (!is_surpassed || self.is_in && !is_settled);
        !self.is_in
    }
}

#[cfg(test)]
mod tests {
    use super::{Capability::*, *};

    /// A node that hears one other node twice a second.
    #[derive(Default)]
    struct Pair {
        state: RotationState,
        now: Duration,
    }

    impl Pair {
        fn serving() -> Self {
            let mut pair = Self::default();
            assert_eq!(pair.run(Tokens, None, 1), "++");
            pair
        }

        /// Returns `+` for each round in rotation, and `-` for the others.
        fn run(&mut self, own: Capability, other: Option<Capability>, seconds: u32) -> String {
            let round = |_| {
                self.now += ASK_EVERY;
                let node = NodeId::new(2).unwrap();
                self.state.heard.extend(other.map(|other| (node, (other, self.now))));
                if self.state.decide(own, self.now) { '-' } else { '+' }
            };
            (0..2 * seconds).map(round).collect()
        }
    }

    #[test]
    fn shared_fault_takes_no_node_out_of_rotation() {
        let mut pair = Pair::serving();
        for (other, seconds) in [(Tokens, 4), (Introspection, 60), (Tokens, 4)] {
            assert!(!pair.run(Introspection, Some(other), seconds).contains('-'));
        }
    }

    #[test]
    fn node_leaves_rotation_only_for_a_healthier_peer() {
        for (own, other) in [(Introspection, Tokens), (Documents, Introspection)] {
            let mut pair = Pair::serving();
            assert_eq!(pair.run(own, Some(other), 5), "++++++++--");
            assert_eq!(pair.run(own, None, 4), "-----+++", "the other node is silent");
            assert_eq!(pair.run(own, Some(other), 5), "++++++++--");
            assert_eq!(pair.run(own, Some(Nothing), 1), "++", "the other node stops");
        }
    }

    #[test]
    fn faulty_node_enters_rotation_only_without_healthier_peer() {
        for (other, expected) in [(Some(Tokens), "--"), (Some(Introspection), "++"), (None, "++")] {
            let mut pair = Pair::default();
            assert_eq!(pair.run(Nothing, None, 1), "--");
            assert_eq!(pair.run(Introspection, other, 1), expected);
        }
    }
}
