//! Drills in which a region leaves service, and how they end without an operator.
//!
//! A region that is [`Draining`](RegionState::Draining) and has a stand-in is in a *drill*. It left
//! service by itself, so another region agrees to its return at once. From then on the region
//! returns without any other, even if its stand-in is lost.
//!
//! A region also [announces](AnnounceDrill) a drill with its end.
//! A region that falls silent in a drill is evacuated by the others. It gets into the state above
//! when it announces the end.

use std::time::Duration;

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use crate::{
    AnnounceDrill, DrillKind, Ledger, RegionState, SetRegionState, failover::back, state::RegionRow,
};

/// The time after which every node of a region ends the region's drill. It is half of the time for
/// which the other region's agreement is valid.
pub const DRILL_MAX: Ttl = Ttl::from_seconds(1_800);

/// The time after the end of a drill in which its region returns, and clients follow it. Later, the
/// drill is overdue, and excuses no fault.
pub const DRILL_RETURN_MAX: Ttl = Ttl::from_seconds(90);

/// The time after which a node ends the drill of its region if no other node of the region runs it
/// any longer.
pub const DRILL_SILENCE_MAX: Duration = Duration::from_secs(60);

/// The reason why a node does not bring its region back from a drill yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnDelay {
    /// The node's audit log accepts no authorizations, so the region could not issue tokens.
    NoAuditLog,
    /// The drill runs on this node.
    Here,
    /// The drill began while this node was running, so it runs on another node of the region.
    Elsewhere,
    /// No node is known to run the drill. It has ended, or its node was restarted.
    None,
}

impl ReturnDelay {
    /// Returns the reason that remains when no node has confirmed for this time that it runs the
    /// drill.
    #[must_use]
    pub fn after(self, silence: Duration) -> Self {
        if self == Self::Elsewhere && silence >= DRILL_SILENCE_MAX { Self::None } else { self }
    }
}

/// What a node remembers of its region's drill. A new node remembers nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DrillWitness {
    last: Option<ObservedState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ObservedState {
    InService,
    Drill(ReturnDelay),
}

impl DrillWitness {
    /// Returns who runs the drill, from what the node sees now: whether the ledger has the region
    /// in a drill, and whether the drill runs on this node.
    pub const fn poll(&mut self, in_drill: bool, runs_here: bool) -> ReturnDelay {
        let hold = match (in_drill, runs_here, self.last) {
            (_, true, _) => ReturnDelay::Here,
            (
                true,
                false,
                Some(ObservedState::InService | ObservedState::Drill(ReturnDelay::Elsewhere)),
            ) => ReturnDelay::Elsewhere,
            (
                true,
                false,
                Some(ObservedState::Drill(
                    ReturnDelay::Here | ReturnDelay::NoAuditLog | ReturnDelay::None,
                ))
                | None,
            )
            | (false, false, _) => ReturnDelay::None,
        };
        self.last = Some(if in_drill || runs_here {
            ObservedState::Drill(hold)
        } else {
            ObservedState::InService
        });
        hold
    }
}

impl Ledger {
    /// Returns the stand-in of a region that is in a drill.
    #[must_use]
    pub fn drill(&self, region: RegionNumber) -> Option<RegionNumber> {
        self.region(region).filter(|row| is_in_drill(row)).and_then(|row| row.stand_in)
    }

    /// Returns the announced drills of a region that have not ended, or that it has not returned from.
    pub fn announced_drills(&self, region: RegionNumber) -> impl Iterator<Item = AnnounceDrill> {
        let is_away = !self.serves(region);
        let own = self.state.drills().filter(move |(_, row)| row.by == region);
        own.map(|(drill, _)| drill)
            .filter(move |drill| !drill.is_over || is_away && drill.kind != DrillKind::LeaderLoss)
    }

    /// Returns the drills whose end a region has yet to announce: those that have not ended, and a
    /// silence whose evacuation has arrived after its end.
    pub fn drills_to_end(&self, region: RegionNumber) -> impl Iterator<Item = AnnounceDrill> {
        let is_evacuated = |row: &RegionRow| row.state == RegionState::Evacuated;
        let is_evacuated = self.region(region).is_some_and(is_evacuated);
        self.announced_drills(region)
            .filter(move |drill| !drill.is_over || is_evacuated && drill.kind == DrillKind::Silence)
    }

    /// Returns whether a region has announced a silence that lasts at `now`. It then serves no user, even
    /// while the ledger has it in service.
    #[must_use]
    pub fn is_in_silent_drill(&self, region: RegionNumber, now: UnixTime) -> bool {
        self.announced_drills(region)
            .any(|drill| drill.kind == DrillKind::Silence && !drill.is_over && now <= drill.until)
    }

    /// Returns whether a region has announced the end of a silence, and has yet to return from it.
    pub(crate) fn has_ended_silence(&self, region: RegionNumber) -> bool {
        self.announced_drills(region).any(|drill| drill.is_over && drill.kind == DrillKind::Silence)
    }

    /// Returns whether a drill explains at `now` that clients of a region are sent to its stand-in, or
    /// back.
    #[must_use]
    pub fn is_moved_by_drill(&self, region: RegionNumber, now: UnixTime) -> bool {
        self.state.drills().any(|(drill, row)| {
            row.by == region
                && drill.kind != DrillKind::LeaderLoss
                && now <= drill.until.plus(DRILL_RETURN_MAX)
        })
    }

    /// Returns whether a region other than `own` is in a drill.
    #[must_use]
    pub fn is_other_in_drill(&self, own: RegionNumber) -> bool {
        self.regions().any(|(region, row)| region != own && is_in_drill(row))
    }

    /// Returns whether a node of region `own` that ends a drill may propose the region's return at
    /// `now`, by its clock. The result is `None` if an operator keeps the region out of service.
    ///
    /// A region that serves may propose it too. The answer then shows that an earlier command
    /// without an answer no longer takes the region out of service.
    #[must_use]
    pub fn may_return(&self, own: RegionNumber, hold: ReturnDelay, now: UnixTime) -> Option<bool> {
        let in_drill = self.drill(own).is_some();
        let is_agreed = !in_drill || self.return_agreed_at(own).is_some();
        let may = hold == ReturnDelay::None && is_agreed;
        (in_drill || self.serves(own)).then(|| may && self.is_in_step(own, now))
    }

    /// Returns the returns of regions that are in a drill, if no region has agreed to them yet.
    pub(crate) fn agreed_returns(&self, own: RegionNumber) -> impl Iterator<Item = SetRegionState> {
        let drills = self.regions().filter(move |(region, row)| *region != own && is_in_drill(row));
        let open = drills.filter(move |(region, _)| self.return_agreed_at(*region).is_none());
        open.map(|(region, _)| back(region))
    }
}

pub(crate) const fn is_in_drill(row: &RegionRow) -> bool {
    matches!(row.state, RegionState::Draining) && row.stand_in.is_some() && !row.revoked
}
