//! Checks that apply to every proposal before its command is examined.
//!
//! Replicated time also advances here: an admitted proposal reports its region's time, even if its
//! command is refused.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{region::RegionNumber, time::UnixTime};

use super::Case;
use crate::{
    CLOCK_SECONDS_APART_MAX, Command, Header, Join, Objection, Proposal,
    membership::has_rules,
    state::{FederationRow, LedgerPosition, RegionRow, State, Window},
};

/// Number of recent serials that are remembered for each node. A node has at most 64 signed
/// proposals in flight.
pub(crate) const WINDOW: u64 = 64;

/// The replicated time after the last report. Its computation reads all members and regions, and the
/// proposals of a batch mostly report the same time.
#[derive(Clone, Copy, Default)]
pub(crate) struct BatchTime(Option<TimeReport>);

/// A region's latest time, with the replicated time that follows from it.
#[derive(Clone, Copy)]
struct TimeReport {
    region: RegionNumber,
    latest: UnixTime,
    time: UnixTime,
}

/// The result of admitting a proposal.
pub(crate) enum Admission<'a> {
    /// The command of the proposal may be judged.
    Admitted(Case<'a>),
    /// The proposal was judged before, and took effect.
    Duplicate,
}

impl<'a> Admission<'a> {
    /// Admits a proposal if it comes from a member or from a node that joins, has the level in force
    /// and the required signature for this ledger, and was not judged before. `times` belongs to the
    /// batch of the proposal.
    pub(crate) fn check(
        state: &'a State,
        federation: &'a FederationRow,
        proposal: &'a Proposal,
        index: u64,
        times: &mut BatchTime,
    ) -> Result<Self, Objection> {
        let header = &proposal.header;
        let region = state.regions.get(&header.region).ok_or(Objection::UnknownRegion)?;
        // The identity key and the machines of a revoked region may be in an attacker's hands.
        if region.revoked {
            return Err(Objection::NotAuthorised);
        }
        if region_of_proposer(state, proposal) != Some(header.region) {
            return Err(Objection::UnknownNode);
        }
        // A node whose program does not know the level in force has no rules for it and refuses
        // every proposal. Its state digest then differs from that of the other nodes, and the node
        // is halted.
        if header.level != federation.level || !has_rules(header.level) {
            return Err(Objection::Level);
        }
        if proposal.command.is_signed() {
            check_signature(federation, region, proposal)?;
            // Only signed commands use the window. Unsigned ones are idempotent, and a leader could
            // forge them to use up a node's serials.
            let window = state.windows.get(&header.node).copied().unwrap_or_default();
            match window.serial_status(header.serial) {
                SerialStatus::Not => {}
                SerialStatus::Taken => return Ok(Self::Duplicate),
                // A refused proposal stays refused, so a signed copy of it cannot take effect
                // later.
                SerialStatus::Refused | SerialStatus::TooOld => {
                    return Err(Objection::SerialTooOld);
                }
            }
        } else if proposal.signature.is_some() {
            return Err(Objection::Signature);
        }
        let now = times.with(state, federation, region, header);
        let position = LedgerPosition { epoch: federation.epoch, index };
        Ok(Self::Admitted(Case { state, federation, region, header, now, position }))
    }
}

/// Returns the region of the proposing node. A node that is not a member may propose only its own
/// ticket.
fn region_of_proposer(state: &State, proposal: &Proposal) -> Option<RegionNumber> {
    let node = proposal.header.node;
    if let Some(member) = state.members.get(&node) {
        return Some(member.region);
    }
    let Command::Join(Join { ticket }) = &proposal.command else { return None };
    (ticket.description.node == node).then_some(ticket.description.region)
}

fn check_signature(
    federation: &FederationRow,
    region: &RegionRow,
    proposal: &Proposal,
) -> Result<(), Objection> {
    let signature = proposal.signature.as_ref().ok_or(Objection::Signature)?;
    let message = Proposal::signing_bytes(federation.id(), &proposal.header, &proposal.command);
    if !region.entry.identity.verify(&message, signature) {
        return Err(Objection::Signature);
    }
    Ok(())
}

/// Returns the latest time of a region after it has reported `now`. A late or repeated report
/// changes nothing. A report that is much earlier than the latest one means that the region's clock
/// was ahead and was set back, because a leader accepts no proposal whose time is so far from its
/// own clock.
fn latest_time(row: &RegionRow, now: UnixTime) -> UnixTime {
    if row.latest.since(now) > CLOCK_SECONDS_APART_MAX { now } else { row.latest.max(now) }
}

impl BatchTime {
    /// Returns replicated time, including the report in `header` of `region`.
    fn with(
        &mut self,
        state: &State,
        federation: &FederationRow,
        region: &RegionRow,
        header: &Header,
    ) -> UnixTime {
        let latest = latest_time(region, header.proposed_at);
        let region = header.region;
        if let Some(known) = self.0.filter(|known| (known.region, known.latest) == (region, latest))
        {
            return known.time;
        }
        let time = time_with(state, federation, region, latest);
        self.0 = Some(TimeReport { region, latest, time });
        time
    }
}

/// Returns replicated time after `region` has reported `latest`. It is the lower median of the times
/// that the active regions have reported, but never decreases.
fn time_with(
    state: &State,
    federation: &FederationRow,
    region: RegionNumber,
    latest: UnixTime,
) -> UnixTime {
    let reported = |number| {
        let row = state.regions.get(&number)?;
        Some(if number == region { latest } else { row.latest })
    };
    let mut times: Vec<UnixTime> = state.active().filter_map(reported).collect();
    times.sort_unstable();
    // With the lower median, fast clocks in half of the regions cannot advance the time and have
    // revocations purged early.
    let median = times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or_default();
    federation.time.max(median)
}

/// Returns the time of a proposal, as far as the other regions confirm it. `now` is replicated time.
///
/// Only the leader compares a proposal's time with a clock, so nothing has checked the time of the
/// leader's own region. Replicated time alone would not do either: it stands still while half of the
/// active regions are silent, and a fast clock may have advanced it for good. So the proposer's time
/// counts unless both replicated time and the newest report of another region contradict it.
pub(super) fn confirmed_time(
    regions: &BTreeMap<RegionNumber, RegionRow>,
    header: &Header,
    now: UnixTime,
) -> UnixTime {
    let others = regions.iter().filter(|(region, row)| **region != header.region && !row.revoked);
    let reported = others.map(|(_, row)| row.latest).max().unwrap_or(now);
    let latest = reported.max(now);
    if header.proposed_at.since(latest) > CLOCK_SECONDS_APART_MAX {
        return latest;
    }
    header.proposed_at.max(reported.min(now))
}

/// Records that an admitted proposal was processed: its reported time and its serial.
pub(crate) fn note(state: &mut State, proposal: &Proposal, now: UnixTime, taken: bool) {
    let header = &proposal.header;
    if let Some(federation) = &mut state.federation {
        federation.time = now;
    }
    if let Some(row) = state.regions.get(&header.region) {
        // A leader can forge an unsigned proposal, so only a signed one moves `signed_at`.
        let signed_at =
            if proposal.command.is_signed() { header.proposed_at } else { row.signed_at };
        let times = (latest_time(row, header.proposed_at), signed_at);
        // A table that does not change stays shared with its copies.
        if times != (row.latest, row.signed_at)
            && let Some(row) = Arc::make_mut(&mut state.regions).get_mut(&header.region)
        {
            (row.latest, row.signed_at) = times;
        }
    }
    // A node that has just left no longer has a window.
    if proposal.command.is_signed() && state.members.contains_key(&header.node) {
        let window = Arc::make_mut(&mut state.windows).entry(header.node).or_default();
        *window = window.with(header.serial, taken);
    }
}

enum SerialStatus {
    Not,
    Taken,
    Refused,
    TooOld,
}

impl Window {
    fn serial_status(self, serial: u64) -> SerialStatus {
        if serial > self.highest || self.judged == 0 {
            return SerialStatus::Not;
        }
        let behind = self.highest - serial;
        if behind >= WINDOW {
            return SerialStatus::TooOld;
        }
        match (self.judged >> behind & 1, self.taken >> behind & 1) {
            (0, _) => SerialStatus::Not,
            (_, 0) => SerialStatus::Refused,
            _ => SerialStatus::Taken,
        }
    }

    fn with(self, serial: u64, taken: bool) -> Self {
        let mut next = self;
        if serial > self.highest || self.judged == 0 {
            let ahead = serial.saturating_sub(self.highest);
            let shifted = |bits: u64| {
                u32::try_from(ahead).ok().and_then(|by| bits.checked_shl(by)).unwrap_or(0)
            };
            next.judged = shifted(self.judged);
            next.taken = shifted(self.taken);
            next.highest = serial;
        }
        let behind = next.highest - serial;
        if behind < WINDOW {
            next.judged |= 1 << behind;
            next.taken |= u64::from(taken) << behind;
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_tracks_64_serials_in_any_order() {
        let mut window = Window::default();
        for serial in [0, 5, 3, 63, 64] {
            assert!(matches!(window.serial_status(serial), SerialStatus::Not), "{serial}");
            window = window.with(serial, serial != 3);
        }
        assert!(matches!(window.serial_status(0), SerialStatus::TooOld));
        assert!(matches!(window.serial_status(1), SerialStatus::Not));
        assert!(matches!(window.serial_status(3), SerialStatus::Refused));
        assert!(matches!(window.serial_status(5), SerialStatus::Taken));
        assert!(matches!(window.serial_status(64), SerialStatus::Taken));
        window = window.with(u64::MAX, true);
        assert!(matches!(window.serial_status(64), SerialStatus::TooOld));
        assert!(matches!(window.serial_status(u64::MAX), SerialStatus::Taken));
        assert!(matches!(window.serial_status(u64::MAX - 63), SerialStatus::Not));
    }
}
