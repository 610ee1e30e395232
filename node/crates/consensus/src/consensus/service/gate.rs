//! Authorizes calls: compares the node that the connection certifies with the current membership.

use std::sync::Arc;

use exequatur_ledger::membership::{CertifiedNode, NodeId};
use openraft::alias::VoteOf;
use tonic::{Request, Status};

use crate::{
    consensus::{LeaderContact, TypeConfig, convert::from_vote},
    peer::LocalPeerState,
};

/// Returns true if this node leads and a quorum still follows it.
pub(super) type LeadershipCheck = dyn Fn() -> bool + Send + Sync;

/// Decides which nodes may make which calls.
#[derive(Clone)]
pub(super) struct Gate {
    local_peer_state: Arc<dyn LocalPeerState>,
    contact: Arc<LeaderContact>,
    leads_here: Arc<LeadershipCheck>,
}

impl Gate {
    pub(super) const fn new(
        local_peer_state: Arc<dyn LocalPeerState>,
        contact: Arc<LeaderContact>,
        leads_here: Arc<LeadershipCheck>,
    ) -> Self {
        Self { local_peer_state, contact, leads_here }
    }

    /// Returns the calling member.
    pub(super) fn member<T>(&self, request: &Request<T>) -> Result<CertifiedNode, Status> {
        let certified = request.extensions().get::<CertifiedNode>().copied();
        let caller = certified.ok_or_else(|| Status::unauthenticated("no verified certificate"))?;
        self.belongs(caller)?;
        Ok(caller)
    }

    fn belongs(&self, caller: CertifiedNode) -> Result<(), Status> {
        if self.local_peer_state.peer_status(caller.node).belongs_to(caller.region) {
            return Ok(());
        }
        Err(Status::permission_denied(format!("node {} is no longer a member", caller.node)))
    }

    /// Returns the calling voter. Candidates and leaders raise the term, so only voters may
    /// campaign; [`Self::leader`] decides who may lead.
    pub(super) fn voter<T>(&self, request: &Request<T>) -> Result<CertifiedNode, Status> {
        let caller = self.member(request)?;
        self.may_lead(caller.node)?;
        Ok(caller)
    }

    /// Checks that a node is a voter and may lead.
    pub(super) fn may_lead(&self, node: NodeId) -> Result<(), Status> {
        if self.local_peer_state.is_voter(node) {
            return Ok(());
        }
        Err(Status::permission_denied(format!("node {node} is not a voter")))
    }

    /// Returns the calling leader.
    pub(super) fn leader<T>(&self, request: &Request<T>) -> Result<CertifiedNode, Status> {
        let caller = self.member(request)?;
        self.recheck_leader(caller)?;
        Ok(caller)
    }

    /// Checks that an accepted leader may continue.
    ///
    /// A voter may lead. While this node has no contact to a leader, any other member that may vote
    /// can lead too, because the entries that made it a voter may be the ones that it sends.
    /// Otherwise this node could never catch up. A node that is in contact with its leader, or that
    /// leads with a quorum, uses its own list of voters.
    pub(super) fn recheck_leader(&self, caller: CertifiedNode) -> Result<(), Status> {
        self.belongs(caller)?;
        let followed = match self.contact.present() {
            Some(leader) => leader == caller.node,
            None => !(self.leads_here)() && self.local_peer_state.may_vote(caller.node),
        };
        if followed { Ok(()) } else { self.may_lead(caller.node) }
    }

    /// Records that consensus follows this leader, because it knows no later one.
    pub(super) fn follows(&self, leader: CertifiedNode) {
        self.contact.heard(leader.node);
    }

    /// Checks that the caller leads with its own vote.
    pub(super) fn leads(
        &self,
        caller: CertifiedNode,
        vote: &VoteOf<TypeConfig>,
    ) -> Result<(), Status> {
        self.check_vote_sender(caller, vote)?;
        if from_vote(vote).committed {
            return Ok(());
        }
        Err(Status::invalid_argument("a leader's vote must be granted by a quorum"))
    }

    /// Checks that the caller is a candidate with its own vote.
    pub(super) fn campaigns(
        &self,
        caller: CertifiedNode,
        vote: &VoteOf<TypeConfig>,
    ) -> Result<(), Status> {
        self.check_vote_sender(caller, vote)?;
        if from_vote(vote).committed {
            return Err(Status::invalid_argument("a candidate's vote must not be granted"));
        }
        Ok(())
    }

    #[expect(clippy::unused_self, reason = "all questions are asked of the gate")]
    fn check_vote_sender(
        &self,
        caller: CertifiedNode,
        vote: &VoteOf<TypeConfig>,
    ) -> Result<(), Status> {
        // A vote names its node in the message, but only the connection authenticates the sender.
        let named = from_vote(vote).node;
        if named == caller.node {
            return Ok(());
        }
        let text = format!("node {} sent a vote of node {named}", caller.node);
        Err(Status::permission_denied(text))
    }
}
