//! The part that nodes take by themselves when a region leaves service and returns.
//!
//! Two regions must agree before a lost region is evacuated, and before it returns. An operator
//! asks in one region, and the other part follows from the ledger: the other regions confirm that
//! the region is silent, and the region itself accepts its return. Only a change with a stand-in
//! works in this way. Without one, operators of both regions must ask.

use std::collections::BTreeSet;

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use super::{
    Command, Ledger, PENDING_WAIT, RegionState, SetRegionState,
    drill::{DRILL_MAX, ReturnDelay},
    state::{PendingAction, PendingRow, RegionRow},
};

/// The time without a report after which other regions confirm that a region is lost, while they
/// themselves report. An idle region reports its time every 10 s, and may miss one report.
pub const LOST_AFTER: Ttl = Ttl::from_seconds(20);

impl Ledger {
    /// Returns the regions that may stand in for `home`: those of the policy that it has not withdrawn.
    pub fn stand_ins(&self, home: RegionNumber) -> impl Iterator<Item = RegionNumber> {
        self.state.stand_ins(home)
    }

    /// Returns the stand-ins that the policy still gives `home`, although it has withdrawn them.
    #[must_use]
    pub fn withdrawn_stand_ins(&self, home: RegionNumber) -> BTreeSet<RegionNumber> {
        self.state.withdrawn_stand_ins(home)
    }

    /// Returns the replicated time at which another region agreed to the return of this region.
    #[must_use]
    pub fn return_agreed_at(&self, region: RegionNumber) -> Option<UnixTime> {
        let row = self.state.pending.get(&PendingAction::SetRegionState(back(region)))?;
        (row.by != region && self.counts(row)).then_some(row.at)
    }

    /// Returns the commands that a node of region `own` must propose for a failover at `now`, by
    /// its clock. A node whose clock is wrong proposes none: its region could not issue tokens.
    #[must_use]
    pub fn due_in_failover(
        &self,
        own: RegionNumber,
        hold: ReturnDelay,
        now: UnixTime,
    ) -> Vec<Command> {
        if self.id().is_none() || !self.is_in_step(own, now) {
            return Vec::new();
        }
        let own_return = self.returns(own, hold).then(|| back(own));
        let for_others = self.serves(own).then(|| {
            let lost = self.confirmed_losses(own, now);
            lost.chain(self.agreed_returns(own)).collect::<Vec<_>>()
        });
        let due = own_return.into_iter().chain(for_others.into_iter().flatten());
        due.map(Command::SetRegionState).collect()
    }

    /// Returns whether a region must now return to service by its own proposal.
    fn returns(&self, own: RegionNumber, hold: ReturnDelay) -> bool {
        let away = |row: &RegionRow| {
            row.state != RegionState::Active && row.stand_in.is_some() && !row.revoked
        };
        let Some(agreed_at) = self.return_agreed_at(own) else { return false };
        let is_over = self.time().since(agreed_at) >= u64::from(DRILL_MAX.seconds());
        let is_only_node = self.members().filter(|(_, row)| row.region == own).nth(1).is_none();
        self.region(own).is_some_and(away)
            && match hold {
                ReturnDelay::Here | ReturnDelay::NoAuditLog => false,
                // If the region has no other node, the command that began the drill took effect
                // only after it had failed.
                ReturnDelay::Elsewhere => is_over || is_only_node,
                ReturnDelay::None => true,
            }
    }

    /// Returns the evacuations that other regions have requested, of regions that are silent.
    fn confirmed_losses(
        &self,
        own: RegionNumber,
        now: UnixTime,
    ) -> impl Iterator<Item = SetRegionState> {
        let requested = self.state.pending.iter().filter_map(|(action, row)| match action {
            PendingAction::SetRegionState(change) => Some((*change, row)),
            PendingAction::RevokeKey(_)
            | PendingAction::RevokeRegion(_)
            | PendingAction::Leave(_)
            | PendingAction::ActivateConfig(_)
            | PendingAction::Drill(_)
            | PendingAction::RemoveStandIn(_) => None,
        });
        requested.filter_map(move |(change, row)| {
            let target = self.region(change.region)?;
            // A node that was cut off or suspended has only old reports, also of the other regions.
            let others = self.regions().filter(|(region, _)| *region != change.region);
            let reported = others.map(|(_, row)| row.latest).max().unwrap_or_default();
            let silence = now.min(reported).since(target.latest);
            let is_silent = silence >= u64::from(LOST_AFTER.seconds());
            let is_open = (target.state, target.stand_in) != (change.state, change.stand_in);
            let is_move = change.state == RegionState::Evacuated
                && self.stand_ins(change.region).any(|stand_in| Some(stand_in) == change.stand_in);
            let is_of_others = ![own, change.region].contains(&row.by) && change.region != own;
            (is_move && is_of_others && is_open && is_silent && self.counts(row)).then_some(change)
        })
    }

    /// Returns whether the part of an active region is still valid.
    fn counts(&self, row: &PendingRow) -> bool {
        self.is_active(row.by) && row.at.plus(PENDING_WAIT) >= self.time()
    }
}

pub(crate) const fn back(region: RegionNumber) -> SetRegionState {
    SetRegionState { region, state: RegionState::Active, stand_in: None }
}
