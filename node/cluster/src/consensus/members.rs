//! Changes the voters: one change at a time, and only learners become voters. A set of voters that
//! breaks a rule needs the operator's explicit consent.
//!
//! The ledger records which nodes belong to the federation (`Join`, `Leave`). An operator decides
//! which nodes vote, and the leader carries out the change here. The leader also follows the ledger
//! by itself: it adds each new member as a learner, and removes members that left.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{
    Ledger, Member,
    membership::{
        NodeId, thumbprint,
        voters::{self, VoterFault},
    },
};
use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{
    Raft, RaftId, RaftMember, TypeConfig, control::ControlError, state_machine::SharedLedger,
};

/// The number of entries that a learner may lack when it becomes a voter: one message transfers
/// them.
pub(super) const LAG_MAX: u64 = 128;
/// The time limit for a learner to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The interval at which the learner is checked.
const CATCH_UP_LOOK: Duration = Duration::from_millis(100);

/// A change of voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterChange {
    /// Learners that become voters.
    pub promote: BTreeSet<NodeId>,
    /// Voters that become learners.
    pub demote: BTreeSet<NodeId>,
    /// True if the loss of one region may stop the federation afterwards.
    pub accept_reduced_survival: bool,
}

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

    /// Changes the voters. Returns once the new set is committed.
    pub(crate) async fn change(&self, change: &VoterChange) -> Result<(), ControlError> {
        let _turn = self.one_at_a_time.try_lock().map_err(|_| ControlError::InProgress)?;
        let present = self.voters()?;
        let known = self.nodes();
        for node in change.promote.iter().chain(&change.demote) {
            if !known.contains_key(node) {
                return Err(ControlError::Unknown(*node));
            }
        }
        let mut wanted = present.clone();
        wanted.extend(&change.promote);
        wanted.retain(|node| !change.demote.contains(node));
        if wanted == present {
            return Ok(());
        }
        if let Some(node) = change.demote.iter().find(|node| !present.contains(node)) {
            return Err(ControlError::VoterRules(format!(
                "node {node} is not a voter, so it cannot be replaced: `exequatur cluster \
                 status` lists the voters"
            )));
        }
        // Only the new set is checked. The current one was checked when it was created. If it was
        // an exception, refusing the change would keep it in force.
        self.check(&wanted, change.accept_reduced_survival)?;
        for node in &change.promote {
            self.caught_up(*node).await?;
        }
        self.replace_voters(wanted).await
    }

    /// Makes these nodes the voters, unless another change is in progress.
    pub(crate) async fn arrange(&self, voters: BTreeSet<NodeId>) -> Result<(), ControlError> {
        let Ok(_turn) = self.one_at_a_time.try_lock() else { return Ok(()) };
        let Ok(present) = self.voters() else { return Ok(()) };
        if voters.is_empty() || voters == present {
            return Ok(());
        }
        // The rule that chose them permits one region to decide until three have caught up.
        self.check(&voters, true)?;
        tracing::info!(?present, ?voters, "the federation has other voters now");
        self.replace_voters(voters).await
    }

    /// Checks that a set of voters follows the rules for the number of regions that have nodes.
    pub(crate) fn check(
        &self,
        voters: &BTreeSet<NodeId>,
        accept_reduced_survival: bool,
    ) -> Result<(), ControlError> {
        let known = self.nodes();
        let of_voters: Vec<RegionNumber> =
            voters.iter().filter_map(|node| known.get(node).map(|m| m.region)).collect();
        let regions: BTreeSet<RegionNumber> = known.values().map(|member| member.region).collect();
        voters::check(of_voters, regions.len(), accept_reduced_survival).map_err(|fault| {
            ControlError::VoterRules(match fault {
                VoterFault::Empty => format!(
                    "{fault}: make another machine the voter with `exequatur cluster promote NEW \
                     --replacing OLD`"
                ),
                VoterFault::Even { .. }
                | VoterFault::Divided
                | VoterFault::FewRegions { .. }
                | VoterFault::Concentrated { .. } => format!(
                    "{fault}; replace one voter by another with `exequatur cluster promote NEW \
                     --replacing OLD`, or accept the risk with --accept-reduced-survival"
                ),
            })
        })
    }

    /// Updates the Raft membership to match the members in the ledger.
    pub(crate) async fn reconcile(&self) -> Result<(), ControlError> {
        let Ok(_turn) = self.one_at_a_time.try_lock() else { return Ok(()) };
        if self.voters().is_err() {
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
        match metrics.membership_config.get_joint_config().as_slice() {
            [voters] => Ok(voters.iter().map(|RaftId(node)| *node).collect()),
            _ => Err(ControlError::InProgress),
        }
    }

    fn nodes(&self) -> BTreeMap<NodeId, Member> {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        metrics.membership_config.nodes().map(|(id, member)| (id.0, member.0)).collect()
    }

    async fn replace_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), ControlError> {
        let voters: BTreeSet<RaftId> = voters.into_iter().map(RaftId).collect();
        let changed = self.raft.change_membership(voters.clone(), true).await;
        changed.map_err(|error| self.control_error(&error))?;
        // The change has two steps. Check the committed result instead of assuming it.
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if metrics.membership_config.get_joint_config().as_slice() == [voters] {
            return Ok(());
        }
        Err(ControlError::InProgress)
    }

    async fn caught_up(&self, node: NodeId) -> Result<(), ControlError> {
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            let metrics = self.raft.data_metrics().borrow_watched().clone();
            let last = metrics.last_log.map_or(0, |id| id.index + 1);
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(&RaftId(node)))
                .and_then(Option::as_ref)
                .map_or(0, |id| id.index + 1);
            let behind = last.saturating_sub(matched);
            if matched > 0 && behind <= LAG_MAX {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(ControlError::LaggingLearner { behind });
            }
            sleep(CATCH_UP_LOOK).await;
        }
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
pub(crate) fn members_except(
    ledger: &Ledger,
    excepted: impl Fn(NodeId) -> bool,
) -> impl Iterator<Item = (NodeId, Member)> {
    ledger.members().filter(move |(node, _)| !excepted(*node)).filter_map(|(node, row)| {
        let key = thumbprint(&row.key)?;
        Some((node, Member { region: row.region, key }))
    })
}
