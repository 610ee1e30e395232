//! Checks a region's clock against the times that all regions have reported, and a machine's clock
//! against that of the database that all machines of its region share.
//!
//! A slow clock accepts expired logins, and a fast one issues tokens that live too long. No single
//! clock is trusted: the reports of the regions decide. Of two clocks, nothing shows which one is
//! wrong. A federation of two regions therefore uses the clock of the region that leads, and the other
//! one must agree with it.

use std::time::Duration;

use exequatur_core::{
    region::RegionNumber,
    time::{Moment, Ttl, UnixTime},
};

use super::{IssuanceBlock, Ledger};

/// The maximum difference between two clocks that agree. Clocks synchronised by NTP differ by far
/// less than a second, but an idle region reports its time only every 10 s.
const APART_MAX: Ttl = Ttl::from_seconds(30);
/// The maximum difference between the last reports of two regions that count as simultaneous. It
/// allows each region to miss one report. A region whose clock goes wrong stops issuing tokens
/// within 30 s, provided that the other regions continue to report.
const REPORTED_WITHIN: Ttl = Ttl::from_seconds(20);
/// The time in which a node that was absent applies the reports that it has missed, and in which the
/// other regions report again after all were silent.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// What a node remembers of the comparisons of its clock with the other regions.
///
/// A ledger whose reports are all older than the clock looks the same whether the clock is ahead or the
/// reports are late, as they are after a partition or a pause. The node tells the two apart by its
/// boot clock: a clock that was confirmed, and has not been set since, is still right.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockHistory {
    /// The last moment at which another region's report was close to the clock.
    confirmed: Option<Moment>,
    /// The boot time since which the ledger does not confirm the clock.
    doubted_since: Option<Duration>,
}

impl ClockHistory {
    /// Checks the clock of a node of `region`, which shows `now`, and remembers the result. The node
    /// calls it whenever its ledger has changed.
    ///
    /// # Errors
    /// Returns [`IssuanceBlock::ClockUnconfirmed`] while a node that has just started waits for
    /// reports, and [`IssuanceBlock::ClockApart`] for any other clock that it cannot rely on.
    pub fn check(
        &mut self,
        ledger: &Ledger,
        region: RegionNumber,
        now: Moment,
    ) -> Result<(), IssuanceBlock> {
        let clock = now.unix_time();
        if ledger.has_report_near(region, clock) {
            self.confirmed = Some(now);
        }
        if ledger.is_in_step(region, clock) {
            self.doubted_since = None;
            return Ok(());
        }
        let doubted_for =
            now.boottime.saturating_sub(*self.doubted_since.get_or_insert(now.boottime));
        // Lateness does not explain a report that is later than the clock.
        let may_be_late = ledger.others(region).all(|other| other < clock);
        if !may_be_late || doubted_for >= CATCH_UP_MAX {
            return Err(IssuanceBlock::ClockApart);
        }
        match self.confirmed {
            // The wall clock has advanced with the boot clock since it was confirmed, so it was not
            // set.
            Some(confirmed) if confirmed.is_in_step_with(&now) => Ok(()),
            Some(_) => Err(IssuanceBlock::ClockApart),
            None => Err(IssuanceBlock::ClockUnconfirmed),
        }
    }

    /// Returns whether the ledger did not confirm the clock at the last check. The result of the next
    /// check may then change without a change of the ledger.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.doubted_since.is_some()
    }
}

impl Ledger {
    /// Returns whether the other regions confirm the clock of a region's node. Either another
    /// region has reported a time close to `clock`, or another region last reported at about the
    /// same time as this region. Neither counts for a clock that was set back behind the reports of
    /// its own region and of another one. Replicated time is not considered, because a fast clock
    /// may have advanced it permanently.
    #[must_use]
    pub fn is_in_step(&self, region: RegionNumber, clock: UnixTime) -> bool {
        let is_confirmed = self.has_report_near(region, clock) || self.is_time_confirmed(region);
        is_confirmed && !self.is_set_back(region, clock)
    }

    /// Returns whether both the region itself and another one have reported a later time than
    /// `clock`. An early report of a third region excuses nothing: that region may have been silent
    /// since then, or its clock may be slow too.
    fn is_set_back(&self, region: RegionNumber, clock: UnixTime) -> bool {
        let is_later = |report: UnixTime| report > clock.plus(APART_MAX);
        // The region's report may be that much older than a simultaneous one of the other region.
        self.region(region).is_none_or(|own| is_later(own.latest.plus(REPORTED_WITHIN)))
            && self.others(region).any(is_later)
    }

    /// Returns whether another region's last reported time is close to that of this region. A
    /// leader rejects times that are far from its own clock. If a follower's clock is wrong, its
    /// reports are rejected; if the leader's clock is wrong, only its own reports are accepted.
    ///
    /// With one other region, a late report of that region proves nothing: the region may be lost. But
    /// if its report is the newer one, it leads, and rejects the reports of this region.
    #[must_use]
    pub fn is_time_confirmed(&self, region: RegionNumber) -> bool {
        let Some(row) = self.region(region) else { return true };
        if self.has_one_other(region) {
            return self.others(region).all(|other| other <= row.latest.plus(REPORTED_WITHIN));
        }
        let mut others = self.others(region).peekable();
        others.peek().is_none()
            || others.any(|other| clock_distance(other, row.latest) <= REPORTED_WITHIN)
    }

    /// Returns the upper median of the times that the active regions have reported. Replicated time is
    /// the lower one. With an even number of regions, it stands still while half of them are silent.
    #[must_use]
    pub fn upper_time(&self) -> UnixTime {
        let latest = |region| self.region(region).map(|row| row.latest);
        let mut times: Vec<UnixTime> = self.state.active().filter_map(latest).collect();
        times.sort_unstable();
        times.get(times.len() / 2).copied().unwrap_or_default().max(self.time())
    }

    /// Returns whether one region alone sets replicated time, because no other one is active.
    #[must_use]
    pub fn has_one_clock(&self) -> bool {
        self.state.active().nth(1).is_none()
    }

    /// Returns whether another region has last reported a time close to `clock`.
    fn has_report_near(&self, region: RegionNumber, clock: UnixTime) -> bool {
        self.others(region).any(|other| clock_distance(other, clock) <= APART_MAX)
    }

    /// Returns whether the federation has nodes in exactly one other region.
    fn has_one_other(&self, region: RegionNumber) -> bool {
        let of_others = || self.members().map(|(_, row)| row.region).filter(|of| *of != region);
        of_others().next().is_some_and(|first| of_others().all(|other| other == first))
    }

    /// Returns the last times that other regions have reported. Regions without a node, as after a
    /// recovery, are left out because they never report again.
    fn others(&self, region: RegionNumber) -> impl Iterator<Item = UnixTime> {
        let others =
            self.members().map(|(_, row)| row.region).filter(move |other| *other != region);
        others.filter_map(|other| self.region(other)).map(|row| row.latest)
    }
}

/// Returns whether a machine's clock agrees with another clock that showed `other`. The machine's
/// clock showed `before` when it asked for this time, and `after` when the answer arrived.
#[must_use]
pub fn clocks_agree(before: UnixTime, other: UnixTime, after: UnixTime) -> bool {
    before <= other.plus(APART_MAX) && other <= after.plus(APART_MAX)
}

fn clock_distance(one: UnixTime, other: UnixTime) -> Ttl {
    let seconds = one.since(other).max(other.since(one));
    Ttl::from_seconds(u32::try_from(seconds).unwrap_or(u32::MAX))
}
