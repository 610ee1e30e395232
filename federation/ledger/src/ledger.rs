//! The ledger: the replicated state, and the only functions that change it.
//!
//! [`Ledger::apply`] takes entries in log order and depends on nothing else. Two ledgers that
//! applied the same entries are equal, and so are their snapshots, even if one was restored from a
//! snapshot.

use std::{convert::Infallible, sync::Arc};

use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_verify::jose::sha256;

use super::{
    Batch, KeyThumbprint, Kind, LedgerId, LogName, Objection, Outcome, PolicyVersion, Proposal,
    rules::{self, Admission, BatchTime, Verdict},
    snapshot::{self, SnapshotError, SnapshotHeader, SnapshotMetadata},
    state::{
        ConfigRow, KeyRow, KeyState, LogRow, MemberRow, Owner, RegionRow, SharedRevocations, State,
    },
};
use crate::membership::{EpochNotice, NodeId};

/// The state on which all regions have agreed. A copy is cheap, because tables are shared until
/// they are changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    pub(super) genesis: Digest,
    pub(super) digest: Digest,
    pub(super) state: State,
}

impl Ledger {
    /// Creates an empty ledger that accepts only the genesis whose frame has this SHA-256.
    #[must_use]
    pub fn new(genesis: Digest) -> Self {
        Self { genesis, digest: genesis, state: State::default() }
    }

    /// Checks whether [`Self::apply`] would refuse a proposal now. The leader calls this before it
    /// writes the proposal to the log.
    ///
    /// # Errors
    /// Returns the objection that `apply` would return.
    pub fn check(&self, proposal: &Proposal) -> Result<(), Objection> {
        self.checks().check(proposal)
    }

    /// Returns the checks for a whole batch, which are faster together.
    #[must_use]
    pub fn checks(&self) -> Checks<'_> {
        Checks { ledger: self, times: BatchTime::default() }
    }

    /// Applies the entry at `index`, and returns the outcome of each of its proposals.
    pub fn apply(&mut self, index: u64, batch: &Batch) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(batch.len() as usize);
        let mut times = BatchTime::default();
        for (position, proposal) in (0_u32..).zip(batch.proposals()) {
            let outcome = self.apply_one(index, &proposal, &mut times);
            // Only signed commands change the regions whose times count.
            if proposal.command.is_signed() {
                times = BatchTime::default();
            }
            // Refusals are folded too, so that nodes whose rules differ are detected at the first
            // proposal on which they disagree.
            self.fold(index, position, proposal.command.kind(), outcome);
            outcomes.push(outcome);
        }
        rules::purge(&mut self.state);
        outcomes
    }

    fn apply_one(&mut self, index: u64, proposal: &Proposal, times: &mut BatchTime) -> Outcome {
        let (now, judgement) = match self.judge(index, proposal, times) {
            ProposalVerdict::Refused(objection) => return Outcome::Refused(objection),
            ProposalVerdict::Duplicate => return Outcome::Duplicate,
            ProposalVerdict::Admitted(now, judgement) => (now, judgement),
        };
        let (outcome, verdict) = match judgement {
            Ok(verdict) => (verdict.outcome, Some(verdict)),
            Err(objection) => (Outcome::Refused(objection), None),
        };
        let taken = verdict.is_some();
        if let Some(verdict) = verdict {
            rules::take(&mut self.state, verdict, &proposal.header, now);
        }
        // A refused command still reports its region's time and uses up its serial.
        rules::note(&mut self.state, proposal, now, taken);
        outcome
    }

    fn judge(&self, index: u64, proposal: &Proposal, times: &mut BatchTime) -> ProposalVerdict {
        let Some(federation) = &self.state.federation else {
            return match rules::judge_genesis(&self.genesis, proposal) {
                Ok(verdict) => ProposalVerdict::Admitted(proposal.header.proposed_at, Ok(verdict)),
                Err(objection) => ProposalVerdict::Refused(objection),
            };
        };
        match Admission::check(&self.state, federation, proposal, index, times) {
            Ok(Admission::Admitted(case)) => {
                ProposalVerdict::Admitted(case.now, rules::judge(&case, &proposal.command))
            }
            Ok(Admission::Duplicate) => ProposalVerdict::Duplicate,
            Err(objection) => ProposalVerdict::Refused(objection),
        }
    }

    /// Folds an outcome into the running digest: SHA-256(previous digest ‖ index ‖ position in the
    /// entry ‖ kind ‖ outcome), with numbers in network byte order. The chain begins with the
    /// digest of the genesis.
    fn fold(&mut self, index: u64, position: u32, kind: Kind, outcome: Outcome) {
        let mut bytes = Vec::with_capacity(48);
        bytes.extend_from_slice(self.digest.bytes());
        bytes.extend_from_slice(&index.to_be_bytes());
        bytes.extend_from_slice(&position.to_be_bytes());
        bytes.extend_from_slice(&kind.number().to_be_bytes());
        bytes.extend_from_slice(&outcome.code().to_be_bytes());
        self.digest = FixedBytes(sha256(&bytes));
    }

    /// Returns a snapshot of the ledger in canonical form.
    #[must_use]
    pub fn snapshot(&self, head: &SnapshotMetadata) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Ok(()) = self.snapshot_in_parts(head, |part| {
            bytes.extend_from_slice(part);
            Ok::<(), Infallible>(())
        });
        bytes
    }

    /// Passes the bytes of [`snapshot`](Self::snapshot) to `write`, one table at a time.
    ///
    /// # Errors
    /// Returns the first error of `write`.
    pub fn snapshot_in_parts<E>(
        &self,
        head: &SnapshotMetadata,
        write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let begin =
            SnapshotHeader { head: head.clone(), genesis: self.genesis, digest: self.digest };
        snapshot::seal(&begin, &self.state, write)
    }

    /// Restores a ledger from the bytes that [`snapshot`](Self::snapshot) returned.
    ///
    /// # Errors
    /// Returns an error if the bytes are damaged or not in canonical form, or if they belong to
    /// another federation or a later release.
    pub fn restore(
        bytes: &[u8],
        genesis: Digest,
    ) -> Result<(SnapshotMetadata, Self), SnapshotError> {
        let read = |offset: u64, size: usize| {
            let rest = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..));
            rest.and_then(|rest| rest.get(..size)).map(<[u8]>::to_vec).ok_or(snapshot::TRUNCATED)
        };
        Self::restore_in_parts(bytes.len() as u64, read, genesis)
    }

    /// Restores a ledger from a snapshot of `length` bytes, one table at a time. `read` gets an
    /// offset and a size within this length, and returns these bytes.
    ///
    /// # Errors
    /// Returns the first error of `read`, or an error of [`restore`](Self::restore).
    pub fn restore_in_parts<E: From<SnapshotError>>(
        length: u64,
        read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
        genesis: Digest,
    ) -> Result<(SnapshotMetadata, Self), E> {
        let (begin, state) = snapshot::open(length, read, genesis)?;
        Ok((begin.head, Self { genesis, digest: begin.digest, state }))
    }

    /// Returns the running digest over all outcomes. It is equal on all nodes that applied the same
    /// entries.
    #[must_use]
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the SHA-256 of the pinned genesis frame.
    #[must_use]
    pub const fn genesis(&self) -> Digest {
        self.genesis
    }

    /// Returns the time at which this epoch was founded, if the ledger was lost or founded again
    /// before it. Regions then send their earlier revocations again.
    #[must_use]
    pub fn founded_again_at(&self) -> Option<UnixTime> {
        self.state.federation.filter(|row| row.epoch > 0).map(|row| row.founded_at)
    }

    /// Returns replicated time; 0 before genesis.
    #[must_use]
    pub fn time(&self) -> UnixTime {
        self.state.federation.map_or(UnixTime::default(), |federation| federation.time)
    }

    /// Returns the feature level in force; 0 before genesis.
    #[must_use]
    pub fn level(&self) -> u16 {
        self.state.federation.map_or(0, |federation| federation.level)
    }

    /// Returns the id of the ledger, which every signature covers; `None` before genesis.
    #[must_use]
    pub fn id(&self) -> Option<LedgerId> {
        self.state.federation.map(|federation| federation.id())
    }

    /// Returns the SHA-256 of the federation's name; `None` before genesis.
    #[must_use]
    pub fn name(&self) -> Option<Digest> {
        self.state.federation.map(|federation| federation.name)
    }

    /// Returns the policy in force; before genesis, version 0 with a digest of zeros.
    #[must_use]
    pub fn policy(&self) -> PolicyVersion {
        let none = PolicyVersion { digest: FixedBytes([0; 32]), version: 0 };
        self.state.federation.map_or(none, |federation| federation.policy)
    }

    /// Returns whether the regions of its [scope](crate::ApprovalScope) have staged a policy, so that it
    /// can be activated.
    #[must_use]
    pub fn is_staged(&self, policy: &PolicyVersion) -> bool {
        let mut all = self.state.configs.values().filter_map(|row| row.staged.as_ref());
        all.any(|staged| staged.policy == *policy && rules::is_staged(&self.state, staged))
    }

    /// Returns a member.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&MemberRow> {
        self.state.members.get(&node)
    }

    /// Returns all members.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &MemberRow)> {
        self.state.members.iter().map(|(node, row)| (*node, row))
    }

    /// Returns the members that do not support a feature level. While there are any, the level
    /// cannot come into force.
    pub fn members_without(&self, level: u16) -> impl Iterator<Item = NodeId> {
        self.members().filter(move |(_, row)| !row.levels.contains(level)).map(|(node, _)| node)
    }

    /// Returns the notice of an epoch that a survivor founded.
    #[must_use]
    pub fn epoch_notice(&self, epoch: u32) -> Option<&EpochNotice> {
        self.state.epochs.get(&epoch)
    }

    /// Returns whether the id belonged to a member that has left.
    #[must_use]
    pub fn is_tombstone(&self, node: NodeId) -> bool {
        self.state.tombstones.contains_key(&node)
    }

    /// Returns the ids of a region's members that have left.
    pub fn former_members(&self, region: RegionNumber) -> impl Iterator<Item = NodeId> {
        self.state.tombstones.iter().filter(move |(_, of)| **of == region).map(|(node, _)| *node)
    }

    /// Returns a region.
    #[must_use]
    pub fn region(&self, region: RegionNumber) -> Option<&RegionRow> {
        self.state.regions.get(&region)
    }

    /// Returns all regions.
    pub fn regions(&self) -> impl Iterator<Item = (RegionNumber, &RegionRow)> {
        self.state.regions.iter().map(|(number, row)| (*number, row))
    }

    /// Returns whether the region serves, was not revoked, and has a node.
    #[must_use]
    pub fn is_active(&self, region: RegionNumber) -> bool {
        self.state.is_active(region)
    }

    /// Returns whether the region is out of service, but has a node and was not revoked. Changes that
    /// need approval wait for it.
    #[must_use]
    pub fn is_absent(&self, region: RegionNumber) -> bool {
        self.state.may_propose(region) && !self.state.is_active(region)
    }

    /// Returns every key, in any state.
    pub fn keys(&self) -> impl Iterator<Item = (RegionNumber, KeyThumbprint, &KeyRow)> {
        self.state.keys.iter().map(|((region, kid), row)| (*region, *kid, row))
    }

    /// Returns the revoked keys of a region. Nothing that they signed is valid, even if they signed
    /// it before the revocation.
    pub fn revoked_keys(&self, region: RegionNumber) -> impl Iterator<Item = KeyThumbprint> {
        let revoked = |row: &KeyRow| matches!(row.state, KeyState::Revoked(_));
        let range = (region, FixedBytes([0; 32]))..=(region, FixedBytes([0xff; 32]));
        let keys = self.state.keys.range(range);
        keys.filter(move |(_, row)| revoked(row)).map(|((_, kid), _)| *kid)
    }

    /// Returns the time at which a key of a region's JWK set at `jwks_uri` was last revoked.
    #[must_use]
    pub fn key_revoked_at(&self, region: RegionNumber) -> Option<UnixTime> {
        let rows = self.revoked_keys(region).filter_map(|kid| self.key(region, kid));
        let states = rows.filter(|row| row.purpose.is_at_jwks_uri()).map(|row| row.state);
        states
            .filter_map(|state| if let KeyState::Revoked(at) = state { Some(at) } else { None })
            .max()
    }

    /// Returns a key, in any state.
    #[must_use]
    pub fn key(&self, region: RegionNumber, kid: KeyThumbprint) -> Option<&KeyRow> {
        self.state.keys.get(&(region, kid))
    }

    /// Returns the keys of a region that verify signatures at `now`. The region must not be
    /// revoked, and the keys must be neither revoked nor past their end.
    pub fn verifying_keys(
        &self,
        region: RegionNumber,
        now: UnixTime,
    ) -> impl Iterator<Item = (KeyThumbprint, &KeyRow)> {
        let trusted = self.region(region).is_some_and(|row| !row.revoked);
        let range = (region, FixedBytes([0; 32]))..=(region, FixedBytes([0xff; 32]));
        let keys = self.state.keys.range(range).map(|((_, kid), row)| (*kid, row));
        keys.filter(move |(_, row)| trusted && row.verifies(now))
    }

    /// Returns a key if it is one of [`Self::verifying_keys`].
    #[must_use]
    pub fn verifying_key(
        &self,
        region: RegionNumber,
        kid: KeyThumbprint,
        now: UnixTime,
    ) -> Option<&KeyRow> {
        let row = self.key(region, kid)?;
        let trusted = self.region(region).is_some_and(|row| !row.revoked);
        (trusted && row.verifies(now)).then_some(row)
    }

    /// Returns the anchored heads of an audit log.
    #[must_use]
    pub fn log(&self, log: LogName) -> Option<&LogRow> {
        self.state.logs.get(&log).map(|row| &**row)
    }

    /// Returns all audit logs.
    pub fn logs(&self) -> impl Iterator<Item = (LogName, &LogRow)> {
        self.state.logs.iter().map(|(name, row)| (*name, row.as_ref()))
    }

    /// Returns the configurations that a region has announced.
    #[must_use]
    pub fn config(&self, region: RegionNumber) -> Option<&ConfigRow> {
        self.state.configs.get(&region)
    }

    /// Returns the revocations of a region. They are shared, so that a view can keep them.
    #[must_use]
    pub fn revocations(&self, owner: RegionNumber) -> Option<&Arc<Owner>> {
        self.state.revocations.get(&owner)
    }

    /// Returns the revocations of all regions. They are shared with the ledger.
    #[must_use]
    pub fn revoked(&self) -> SharedRevocations {
        SharedRevocations {
            regions: Arc::clone(&self.state.regions),
            owners: Arc::clone(&self.state.revocations),
        }
    }
}

/// Checks the proposals of one batch against a ledger that does not change meanwhile.
pub struct Checks<'a> {
    ledger: &'a Ledger,
    times: BatchTime,
}

impl Checks<'_> {
    /// Does the same as [`Ledger::check`].
    ///
    /// # Errors
    /// Returns the objection that `apply` would return.
    pub fn check(&mut self, proposal: &Proposal) -> Result<(), Objection> {
        // The index of the entry is not known yet, but no objection depends on it.
        match self.ledger.judge(u64::MAX, proposal, &mut self.times) {
            ProposalVerdict::Refused(objection) | ProposalVerdict::Admitted(_, Err(objection)) => {
                Err(objection)
            }
            ProposalVerdict::Admitted(_, Ok(_)) | ProposalVerdict::Duplicate => Ok(()),
        }
    }
}

enum ProposalVerdict {
    /// The proposal was not admitted.
    Refused(Objection),
    /// The proposal took effect before.
    Duplicate,
    /// The proposal was admitted. The values are the new replicated time and the judgement of the
    /// command.
    Admitted(UnixTime, Result<Verdict, Objection>),
}
