//! Changes the members of Raft on the leader, one change at a time.
//!
//! The ledger records which nodes belong to the federation (`Join`, `Leave`). The leader adds each
//! new member as a learner, removes members that left, and gives votes to those that it has chosen.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_ledger::{
    Ledger, Member,
    membership::{NodeId, thumbprint},
};
use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use tokio::sync::Mutex;

use super::{
    Raft, RaftId, RaftMember, TypeConfig, control::ControlError, state_machine::SharedLedger,
};

/// The number of entries that a learner may lack when it becomes a voter: one message transfers
/// them.
pub(super) const LAG_MAX: u64 = 128;

/// Carries out changes of members on the leader.
pub(crate) struct Members {
    raft: Raft,
    ledger: SharedLedger,
    one_at_a_time: Mutex<()>,
}

impl Members {
    pub(crate) fn new(raft: Raft, ledger: SharedLedger) -> Self {
        Self { raft, ledger, one_at_a_time: Mutex::new(()) }
    }

    /// Makes these nodes the voters, unless another change is in progress. `seen` has the voters from
    /// which they were chosen: a choice that another change has overtaken must not undo that change.
    pub(crate) async fn arrange(
        &self,
        seen: &BTreeSet<NodeId>,
        voters: BTreeSet<NodeId>,
    ) -> Result<(), ControlError> {
        let Ok(_turn) = self.one_at_a_time.try_lock() else { return Ok(()) };
        let Ok(present) = self.voters() else { return Ok(()) };
        if voters.is_empty() || voters == present || present != *seen {
            return Ok(());
        }
        tracing::info!(?present, ?voters, "the federation has other voters now");
        self.replace_voters(voters).await
    }

    /// Makes these nodes the voters for an operator, after a change that is in progress.
    pub(crate) async fn replace(&self, voters: BTreeSet<NodeId>) -> Result<(), ControlError> {
        let _turn = self.one_at_a_time.lock().await;
        let present = self.voters()?;
        tracing::info!(?present, ?voters, "an operator moves the votes");
        self.replace_voters(voters).await
    }

    /// Updates the Raft membership to match the members in the ledger.
    pub(crate) async fn reconcile(&self) -> Result<(), ControlError> {
        let Ok(_turn) = self.one_at_a_time.try_lock() else { return Ok(()) };
        if self.is_joint() {
            // A leader ended between the two steps of its change. Until the second one, a majority
            // of the old voters is needed too.
            let second = ChangeMembers::<RaftId, RaftMember>::AddVoterIds(BTreeSet::new());
            let finished = self.raft.change_membership(second, true).await;
            finished.map_err(|error| self.control_error(&error))?;
        }
        let published = self.ledger.load();
        let known = self.nodes();
        for (node, member) in members_except(&published.ledger, |node| known.contains_key(&node)) {
            tracing::info!(%node, region = %member.region, "a new member becomes a learner");
            let joined = self.raft.add_learner(RaftId(node), RaftMember(member), false).await;
            joined.map_err(|error| self.control_error(&error))?;
        }
        // Only a tombstone counts. The ledger of a new leader may not have applied the latest
        // `Join` yet.
        let gone: BTreeSet<NodeId> =
            known.keys().copied().filter(|node| published.ledger.is_tombstone(*node)).collect();
        if gone.is_empty() {
            return Ok(());
        }
        let voters = self.voters()?;
        if !voters.is_disjoint(&gone) {
            tracing::info!(?gone, "voters that have left are removed");
            self.replace_voters(voters.difference(&gone).copied().collect()).await?;
        }
        let gone = gone.into_iter().map(RaftId).collect();
        let removed = self.raft.change_membership(ChangeMembers::RemoveNodes(gone), true).await;
        removed.map(|_| ()).map_err(|error| self.control_error(&error))
    }

    /// Returns the voters, or an error while they are being changed.
    pub(crate) fn voters(&self) -> Result<BTreeSet<NodeId>, ControlError> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let committed = metrics.committed_membership_config.get_joint_config().as_slice();
        match (metrics.membership_config.get_joint_config().as_slice(), committed) {
            // If every majority of the old voters meets every majority of the new ones, openraft makes the
            // change in one step. Another leader may undo that step until it is committed.
            ([new], [old]) if new != old => Err(ControlError::InProgress),
            ([voters], _) => Ok(voters.iter().map(|RaftId(node)| *node).collect()),
            _ => Err(ControlError::InProgress),
        }
    }

    /// Returns whether the last entry about members has two sets of voters.
    fn is_joint(&self) -> bool {
        self.raft.server_metrics().borrow_watched().membership_config.get_joint_config().len() > 1
    }

    fn nodes(&self) -> BTreeMap<NodeId, Member> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        metrics.membership_config.nodes().map(|(id, member)| (id.0, member.0)).collect()
    }

    async fn replace_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), ControlError> {
        let voters: BTreeSet<RaftId> = voters.into_iter().map(RaftId).collect();
        let changed = self.raft.change_membership(voters.clone(), true).await;
        changed.map_err(|error| self.control_error(&error))?;
        // The change may have two steps. Check the committed result instead of assuming it.
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if metrics.membership_config.get_joint_config().as_slice() == [voters] {
            return Ok(());
        }
        Err(ControlError::InProgress)
    }

    fn control_error(
        &self,
        error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    ) -> ControlError {
        match error {
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
                ControlError::Local(error.to_string())
            }
            RaftError::APIError(_) => {
                let leader = self.raft.server_metrics().borrow_watched().current_leader;
                ControlError::NotLeader { leader: leader.map(|RaftId(node)| node) }
            }
            RaftError::Fatal(fatal) => ControlError::Local(fatal.to_string()),
        }
    }
}

/// Returns the members that are not `excepted`. Each costs a check of its key.
fn members_except(
    ledger: &Ledger,
    excepted: impl Fn(NodeId) -> bool,
) -> impl Iterator<Item = (NodeId, Member)> {
    ledger.members().filter(move |(node, _)| !excepted(*node)).filter_map(|(node, row)| {
        let key = thumbprint(&row.key)?;
        Some((node, Member { region: row.region, key }))
    })
}
