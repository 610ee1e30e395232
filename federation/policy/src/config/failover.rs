//! Checks `max_staleness` against the time that the election of a leader may take.

use std::time::Duration;

use exequatur_core::time::Ttl;
use exequatur_ledger::membership::RaftTiming;

use super::{
    diagnostic::{Location, Report},
    federation::Federation,
    key::At,
    region_file::RegionFile,
};

/// Refuses a `max_staleness` that every Raft failover would exceed.
pub(super) fn check(root: &At<RegionFile>, federation: &Federation, report: &mut Report<'_>) {
    let own = root.region.get().and_then(|table| table.max_rtt_ms.cloned());
    let longest = federation.others().map(|(_, region)| region.profile.max_rtt_ms).chain(own).max();
    let timing = RaftTiming::new(Duration::from_millis(longest.unwrap_or(1).into()));
    let of_resources = root.resource.items().iter().map(|table| &table.max_staleness);
    for key in
        root.revocation.get().map(|table| &table.max_staleness).into_iter().chain(of_resources)
    {
        if let Some(max_staleness) = key.duration() {
            check_outlasts(max_staleness.value, &key.location, &timing, report);
        }
    }
}

fn check_outlasts(
    max_staleness: Ttl,
    location: &Location,
    timing: &RaftTiming,
    report: &mut Report<'_>,
) {
    let max_staleness = Duration::from_secs(u64::from(max_staleness.seconds()));
    let reached = timing.reached_staleness(max_staleness);
    // A `max_staleness` of zero was already reported.
    if max_staleness >= reached || max_staleness.is_zero() {
        return;
    }
    let message = format!(
        "a max_staleness of {} s is less than the revocation view can age during a leader \
        election: {} ms for the election (8 heartbeats of {} ms, 4 round trips of {} ms, 1 s), {} \
        ms until the next probe and {} ms for the probe, {} ms in total",
        max_staleness.as_secs(),
        timing.failover_max.as_millis(),
        timing.heartbeat.as_millis(),
        timing.max_rtt.as_millis(),
        (max_staleness / 8).as_millis(),
        timing.probe_max().as_millis(),
        reached.as_millis(),
    );
    let hint = format!(
        "write max_staleness = \"{}s\" or more, or a smaller `max_rtt_ms` in every region",
        timing.staleness_min().as_secs()
    );
    report.error(location, message, Some(hint));
}
