//! Recovers a federation that has permanently lost its majority, from the ledger of one survivor.
//!
//! The survivor starts the next epoch of the same federation. Revocations, keys and anchored logs
//! are kept. All other members are removed. They may join again with an empty log, except those
//! that were declared lost: such a node may still vote in the previous epoch. Peers compare epochs,
//! and signatures include them, so entries that the lost nodes still commit among themselves have
//! no effect in the new epoch.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_core::fixed::{CapacityError, Digest, FixedBytes, List};
use exequatur_verify::jose::sha256;

use super::{Command, Genesis, Ledger, LedgerId, Objection, Proposal, RegionEntry, rules};
use crate::membership::{EpochNotice, NodeId, NodeTicket};

/// The reason why the federation cannot be recovered from a survivor's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RecoveryFault {
    #[error(
        "this node has no ledger: run `exequatur recover` on a machine that has one. If the \
         federation has never had a leader, start its nodes"
    )]
    NotBegun,
    #[error("the node is not a member in the ledger, so it cannot recover the federation")]
    NoMember,
    #[error("the node's region was revoked, so the node cannot recover the federation")]
    RegionRevoked,
    #[error("the federation has reached the highest epoch number")]
    LastEpoch,
    #[error("the genesis does not begin the next epoch of this ledger ({0:?})")]
    Genesis(Objection),
    /// The notice does not describe the next epoch, or the survivor's region has not signed it.
    #[error("the notice does not describe the next epoch of this ledger")]
    Notice,
    /// The ledger has more regions than a genesis can contain.
    #[error("regions: {0}")]
    Regions(#[from] CapacityError),
}

impl Ledger {
    /// Returns the genesis of the next epoch, with the survivor as its only founder.
    ///
    /// # Errors
    /// Returns an error if the ledger has no genesis, if the survivor is not a member or its region
    /// was revoked, or if the epoch has the highest possible number.
    pub fn next_genesis(&self, survivor: NodeTicket) -> Result<Genesis, RecoveryFault> {
        let federation = self.state.federation.ok_or(RecoveryFault::NotBegun)?;
        let said = &survivor.description;
        let member = self.member(said.node).ok_or(RecoveryFault::NoMember)?;
        if (member.region, member.key) != (said.region, said.key) {
            return Err(RecoveryFault::NoMember);
        }
        if self.region(said.region).is_none_or(|region| region.revoked) {
            return Err(RecoveryFault::RegionRevoked);
        }
        let regions: Vec<RegionEntry> = self.regions().map(|(_, row)| row.entry.clone()).collect();
        Ok(Genesis {
            cluster: federation.cluster,
            epoch: federation.epoch.checked_add(1).ok_or(RecoveryFault::LastEpoch)?,
            level: federation.level,
            policy: federation.policy,
            regions: List::new(regions)?,
            founders: List::new(vec![survivor])?,
        })
    }

    /// Returns this ledger in the epoch that `genesis` begins. The genesis must be the result of
    /// [`Self::next_genesis`], and `notice` must describe it. Nodes in `lost` can never join again.
    ///
    /// # Errors
    /// Returns an error if one of the documents does not match this ledger, or if the survivor's
    /// region has not signed it.
    pub fn recover(
        &self,
        genesis: &Proposal,
        notice: &EpochNotice,
        lost: &BTreeSet<NodeId>,
    ) -> Result<Self, RecoveryFault> {
        let other = RecoveryFault::Genesis(Objection::Genesis);
        let Command::Genesis(begins) = &genesis.command else { return Err(other) };
        let [survivor] = begins.founders.items() else { return Err(other) };
        // The genesis is derived again instead of trusted, so that a recovery cannot change the
        // regions, the level or the policy.
        if self.next_genesis(*survivor)? != *begins {
            return Err(other);
        }
        let pinned: Digest = FixedBytes(sha256(&genesis.seal()));
        rules::judge_genesis(&pinned, genesis).map_err(RecoveryFault::Genesis)?;
        self.check_notice(survivor, &pinned, notice)?;
        let mut state = self.state.clone();
        rules::begin_next_epoch(&mut state, begins, genesis.header.proposed_at, lost);
        rules::synchronise_windows(&mut state, &self.state.regions, genesis.header.proposed_at);
        Arc::make_mut(&mut state.epochs).insert(begins.epoch, *notice);
        // The new digest covers the previous epoch.
        let digest = FixedBytes(sha256(&[*pinned.bytes(), *self.digest().bytes()].concat()));
        Ok(Self { genesis: pinned, digest, state })
    }

    fn check_notice(
        &self,
        survivor: &NodeTicket,
        genesis: &Digest,
        notice: &EpochNotice,
    ) -> Result<(), RecoveryFault> {
        let EpochNotice { start, .. } = notice;
        let said = &survivor.description;
        let federation = self.state.federation.ok_or(RecoveryFault::NotBegun)?;
        let next = LedgerId { epoch: federation.epoch.saturating_add(1), ..federation.id() };
        let identity = self.region(said.region).map(|region| region.entry.identity);
        let matches = start.id() == next
            && (start.genesis, start.previous) == (*genesis, self.genesis())
            && (start.region, start.founder, start.key) == (said.region, said.node, said.key);
        if matches && identity.is_some_and(|identity| notice.verify(&identity)) {
            Ok(())
        } else {
            Err(RecoveryFault::Notice)
        }
    }
}
