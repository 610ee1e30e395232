//! Sends data from node to node outside of the ledger: the registrations with their addresses,
//! the health of nodes, and the federation documents, of which the ledger has only the digests.
//!
//! Every node calls one other node after the other. So an address reaches all nodes, also when the
//! regions cannot all reach each other. The caller of this module verifies what it receives, by the
//! identity keys of the regions and the digests in the ledger.

use std::{
    collections::BTreeMap,
    fmt,
    future::Future,
    ops::Bound::{Excluded, Unbounded},
    pin::Pin,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use exequatur_core::{fixed::Digest, region::RegionNumber};
use exequatur_ledger::{
    NODES_MAX,
    membership::{NodeId, Registration},
};
use exequatur_platform::{clock::every, sync::lock};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};

use super::{Consensus, GossipAnswer, GossipCall, PeerHealth, maintenance::Maintenance};

/// The interval between two calls of a node.
const CALL_INTERVAL: Duration = Duration::from_secs(2);

/// A pending answer. It is `None` if the other node does not answer.
pub(super) type GossipFuture<'a> = Pin<Box<dyn Future<Output = Option<GossipAnswer>> + Send + 'a>>;

/// What this node tells others, and what it has received. All clones share it.
#[derive(Clone, Debug, Default)]
pub struct Gossip(Arc<GossipState>);

#[derive(Debug, Default)]
struct GossipState {
    known: ArcSwap<Vec<Registration>>,
    policies: ArcSwap<BTreeMap<Digest, String>>,
    /// What the nodes of each region have sent.
    received: Mutex<BTreeMap<RegionNumber, Vec<Registration>>>,
    health: OnceLock<Source<RegionNumber, PeerHealth>>,
    summary: OnceLock<Source<(RegionNumber, bool), Bytes>>,
}

/// Returns what this node tells another one about itself. The question has the other's region.
struct Source<Q, T>(Box<dyn Fn(Q) -> T + Send + Sync>);

impl<Q, T> fmt::Debug for Source<Q, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Source")
    }
}

impl Gossip {
    /// Replaces the registrations that this node sends to other nodes.
    pub fn know(&self, registrations: Vec<Registration>) {
        self.0.known.store(Arc::new(registrations));
    }

    /// Returns the registrations that this node sends to other nodes.
    #[must_use]
    pub fn known(&self) -> Vec<Registration> {
        Vec::clone(&self.0.known.load())
    }

    /// Replaces the federation documents that this node gives to others. Any member can read them.
    pub fn share_documents(&self, documents: BTreeMap<Digest, String>) {
        self.0.policies.store(Arc::new(documents));
    }

    /// Returns the registrations that other nodes have sent since the last call.
    #[must_use]
    pub fn received(&self) -> Vec<Registration> {
        std::mem::take(&mut *lock(&self.0.received)).into_values().flatten().collect()
    }

    /// Buffers the registrations that a node of a region has sent. Each region has its own limit,
    /// so that a malicious region cannot displace what the others send.
    fn receive(&self, from: RegionNumber, registrations: Vec<Registration>) {
        let mut received = lock(&self.0.received);
        let received = received.entry(from).or_default();
        let room = NODES_MAX.saturating_sub(received.len());
        received.extend(registrations.into_iter().take(room));
    }

    fn call(&self, region: RegionNumber, policy: Option<Digest>) -> GossipCall {
        let known = self.0.known.load();
        let own = known.iter().filter(|known| known.node.region() == region);
        GossipCall { registrations: own.cloned().collect(), policy, ..GossipCall::default() }
    }

    /// Answers the call of a node of the region `from`, and buffers its registrations.
    pub(super) fn answer(&self, from: RegionNumber, call: GossipCall) -> GossipAnswer {
        if call.asks_health {
            let health = self.0.health.get().map(|Source(health)| health(from));
            return GossipAnswer { health, ..GossipAnswer::default() };
        }
        if call.asks_summary {
            let question = (from, call.asks_figures);
            let summary = self.0.summary.get().map(|Source(summary)| summary(question));
            return GossipAnswer { summary, ..GossipAnswer::default() };
        }
        self.receive(from, call.registrations);
        let policies = self.0.policies.load();
        GossipAnswer {
            registrations: Vec::clone(&self.0.known.load()),
            policy: call.policy.and_then(|policy| policies.get(&policy).cloned()),
            ..GossipAnswer::default()
        }
    }
}

impl Consensus {
    /// Sets the function that returns this node's health for a node of a region.
    pub fn set_health_source(&self, health: Box<dyn Fn(RegionNumber) -> PeerHealth + Send + Sync>) {
        // A node sets it once, when it begins to serve.
        let _ = self.map.gossip.0.health.set(Source(health));
    }

    /// Asks another node for its health. Returns `None` if it does not answer, or does not serve.
    pub async fn ask_health(&self, node: NodeId) -> Option<PeerHealth> {
        let call = GossipCall { asks_health: true, ..GossipCall::default() };
        self.elsewhere.gossip(node, call).await?.health
    }

    /// Sets the function that returns this node's summary, which every region can read. Its argument
    /// says whether to add the node's figures.
    pub fn set_summary_source(&self, summary: Box<dyn Fn(bool) -> Bytes + Send + Sync>) {
        let own = self.own.region;
        // Figures name the region's clients and requests, so they stay in the region.
        let source = move |(from, asks_figures)| summary(asks_figures && from == own);
        // A node sets it once, when it begins to serve.
        let _ = self.map.gossip.0.summary.set(Source(Box::new(source)));
    }

    /// Asks another node for its summary, with its figures if `asks_figures` and the node is of this
    /// region. Returns `None` if it does not answer, or does not serve.
    pub async fn ask_summary(&self, node: NodeId, asks_figures: bool) -> Option<Bytes> {
        let call = GossipCall { asks_summary: true, asks_figures, ..GossipCall::default() };
        self.elsewhere.gossip(node, call).await?.summary
    }

    /// Asks all other nodes for a federation document. Returns the first answer that `verify` accepts.
    pub async fn ask_for_document<T>(
        &self,
        digest: Digest,
        verify: impl Fn(&[u8]) -> Option<T>,
    ) -> Option<T> {
        let others = self.map.nodes().into_iter().filter(|node| *node != self.own.node);
        let mut answers: FuturesUnordered<_> =
            others.map(|node| self.gossip_with(node, Some(digest))).collect();
        while let Some(answer) = answers.next().await {
            if let Some(verified) = answer.and_then(|reply| verify(reply.policy?.as_bytes())) {
                return Some(verified);
            }
        }
        None
    }

    /// Returns how long the election of the next leader took after this node had led, or `None` if
    /// no other node has seen one within this time.
    pub async fn election_after_own(&self, within: Duration) -> Option<Duration> {
        let ledger = self.ledger();
        let others = ledger.members().map(|(node, _)| node).filter(|node| *node != self.own.node);
        let asked = others.map(|node| self.elsewhere.gossip(node, GossipCall::default()));
        let elections =
            join_all(asked).await.into_iter().flatten().filter_map(|reply| reply.election);
        let latest =
            elections.filter(|election| election.ago <= within).min_by_key(|election| election.ago);
        latest.map(|election| election.took)
    }

    /// Exchanges registrations with another node. The answer has the text of the policy if that
    /// node has it.
    async fn gossip_with(&self, node: NodeId, policy: Option<Digest>) -> Option<GossipAnswer> {
        let call = self.map.gossip.call(self.own.region, policy);
        let from = self.map.region_of(node)?;
        let mut answer = self.elsewhere.gossip(node, call).await?;
        self.map.gossip.receive(from, std::mem::take(&mut answer.registrations));
        Some(answer)
    }
}

impl Maintenance {
    /// Exchanges registrations with the other nodes.
    pub(super) async fn gossip(&self) {
        let consensus = &self.consensus;
        let mut due = every(CALL_INTERVAL);
        let mut last = None;
        loop {
            due.tick().await;
            let others = consensus.map.registered.load();
            let later = others.range((last.map_or(Unbounded, Excluded), Unbounded)).next();
            last = later.or_else(|| others.iter().next()).map(|(node, _)| *node);
            if let Some(node) = last {
                // A node that does not answer is asked again on its next turn.
                let _ = consensus.gossip_with(node, None).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_core::{fixed::FixedBytes, time::UnixTime};
    use exequatur_ledger::{
        IdentityKey,
        membership::{LEVELS, NodeDescription, NodeTicket, RegisteredNode},
    };

    use super::*;
    use crate::{identity::build, peer::testing::node_id};

    fn region(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    fn registration(node: u64) -> Registration {
        let description = NodeDescription {
            federation: FixedBytes([0; 32]),
            region: region(1),
            node: node_id(node),
            key: IdentityKey::Ed25519(FixedBytes([0; 32])),
            levels: LEVELS,
            build: build(),
        };
        let node = RegisteredNode {
            ticket: NodeTicket { description, signature: FixedBytes([0; 64]) },
            cluster: FixedBytes([0; 16]),
            epoch: 0,
            genesis: FixedBytes([0; 32]),
            address: String::new(),
            policy: FixedBytes([0; 32]),
            registered_at: UnixTime::default(),
        };
        Registration { node, signature: FixedBytes([0; 64]) }
    }

    #[test]
    fn a_region_that_sends_too_much_does_not_displace_another_one() {
        let gossip = Gossip::default();
        let all: Vec<Registration> = (1..=200).map(registration).collect();
        gossip.receive(region(3), all);
        gossip.receive(region(2), vec![registration(201)]);
        let received = gossip.received();
        assert_eq!(received.len(), NODES_MAX + 1);
        assert!(received.contains(&registration(201)));
        assert!(gossip.received().is_empty());
    }

    #[test]
    fn a_node_answers_with_the_policies_that_it_has() {
        let gossip = Gossip::default();
        let known = FixedBytes([1; 32]);
        let unknown = FixedBytes([2; 32]);
        gossip.clone().share_documents([(known, "text".to_owned())].into());
        let asked = |policy| gossip.answer(region(2), gossip.call(region(2), policy)).policy;
        assert_eq!(asked(Some(known)).as_deref(), Some("text"));
        assert_eq!((asked(Some(unknown)), asked(None)), (None, None));
        assert!(gossip.received().is_empty());
    }
}
