//! The data that this node reports to its peers, and its knowledge about them. The source is the
//! ledger or, before the ledger exists, the pinned genesis.

use std::collections::BTreeMap;

use exequatur_consensus::{
    consensus::{LogReader, SharedLedger},
    identity::{self, build, supported_levels},
    peer::{LocalPeerState, NodeKeyError, NodeSigner, Regions, RegisteredNodes},
};
use exequatur_core::{fixed::Digest, region::RegionNumber};
use exequatur_ledger::{
    Bearer, IdentityKey, LedgerId, LogId, Member, Signature,
    membership::{EpochNotice, Greeting, KnownKey, LEVELS, NodeId, PeerStatus, voters},
};

/// The node's current knowledge about itself and its peers.
pub(super) struct NodePeerState {
    pub(super) own: Bearer,
    pub(super) ledger: LedgerId,
    pub(super) genesis: Digest,
    pub(super) starts: u64,
    /// The founder, or the members that an invite names.
    pub(super) pinned: BTreeMap<NodeId, Member>,
    pub(super) regions: Regions,
    /// The other nodes that registered themselves.
    pub(super) registered: RegisteredNodes,
    pub(super) shared: SharedLedger,
    pub(super) log: LogReader,
}

impl NodePeerState {
    /// Returns the region of a node that may belong to the federation. That of a node which the
    /// ledger lacks is known from its registration.
    fn region_of(&self, node: NodeId) -> Option<RegionNumber> {
        match self.peer_status(node) {
            PeerStatus::Member { region, .. } => Some(region),
            PeerStatus::Newcomer => {
                let registered = self.registered.load();
                self.regions.number(&registered.get(&node)?.region)
            }
            PeerStatus::Stranger => None,
        }
    }
}

impl LocalPeerState for NodePeerState {
    fn greeting(&self, to: NodeId) -> Greeting {
        let flushed = self.log.flushed().map_or(0, |LogId { index, .. }| index);
        // The entries that were removed from the front of the log are contained in its snapshot.
        let covered = self.shared.load().applied.map_or(0, |id| id.index);
        Greeting {
            cluster: self.ledger.cluster,
            epoch: self.ledger.epoch,
            genesis: self.genesis,
            region: self.own.region,
            node: self.own.node,
            to,
            levels: supported_levels(),
            build: build(),
            starts: self.starts,
            flushed: flushed.max(covered),
        }
    }

    fn level(&self) -> u16 {
        let view = self.shared.load();
        // A node without the genesis cannot know the level, and must not refuse an older peer for it.
        view.ledger.id().map_or(LEVELS.lowest, |_| view.ledger.level())
    }

    fn peer_status(&self, node: NodeId) -> PeerStatus {
        let view = self.shared.load();
        let ledger = &view.ledger;
        let known = if ledger.id().is_none() {
            self.pinned.get(&node).map(|member| PeerStatus::from(*member))
        } else {
            ledger
                .member(node)
                .map(|row| PeerStatus::Member { region: row.region, key: KnownKey::Whole(row.key) })
        };
        // This node's ledger may be behind, so only a tombstone shows that a node is no member.
        let unknown =
            || if ledger.is_tombstone(node) { PeerStatus::Stranger } else { PeerStatus::Newcomer };
        known.unwrap_or_else(unknown)
    }

    fn notice_for(&self, greeting: &Greeting) -> Option<EpochNotice> {
        let view = self.shared.load();
        let Greeting { cluster, epoch, node, .. } = *greeting;
        // A member of this epoch cannot return to an earlier one, and a node that was lost or has
        // left cannot follow.
        let follows = view.ledger.member(node).is_none() && !view.ledger.is_tombstone(node);
        let is_earlier = cluster == self.ledger.cluster && epoch < self.ledger.epoch;
        let notice = view.ledger.epoch_notice(epoch.saturating_add(1));
        notice.filter(|_| follows && is_earlier).copied()
    }

    fn is_voter(&self, node: NodeId) -> bool {
        let view = self.shared.load();
        match self.peer_status(node) {
            // Either this node's ledger is behind, or the peer is ahead of the ledger, and then its
            // vote does not count.
            PeerStatus::Newcomer => self.may_vote(node),
            PeerStatus::Member { .. } => {
                let voters = view.membership.configurations.items();
                // Before the first membership is applied, every pinned node may lead. After that, a
                // membership is in force as soon as it is in the log, shortly before it is applied.
                voters.is_empty()
                    || voters.iter().any(|set| set.items().contains(&node))
                    || self.may_vote(node)
            }
            PeerStatus::Stranger => false,
        }
    }

    fn may_vote(&self, node: NodeId) -> bool {
        let Some(region) = self.region_of(node) else { return false };
        let view = self.shared.load();
        let known = voters::all_voters(&view.membership);
        let members = view.membership.nodes.items().iter();
        let of_voters =
            members.filter(|(id, _)| known.contains(id)).map(|(_, member)| member.region);
        // Before the first membership is applied, every pinned node may lead.
        let pinned = self.pinned.values().filter(|_| known.is_empty()).map(|pinned| pinned.region);
        let deciding = of_voters.chain(pinned).chain([self.own.region]);
        voters::may_vote(region, self.regions.load().len(), deciding)
    }
}

/// The node's key from the cluster directory.
pub(super) struct LocalKey(pub(super) identity::NodeKey);

impl NodeSigner for LocalKey {
    fn identity(&self) -> IdentityKey {
        self.0.public()
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, NodeKeyError> {
        self.0.sign(message).ok_or(NodeKeyError)
    }
}
