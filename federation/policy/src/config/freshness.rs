//! Maximum age of the revocation view: `[revocation]`, and the stricter settings of a
//! `[[resource]]`.

use std::time::Duration;

use exequatur_core::time::Ttl;
use exequatur_ledger::membership::RaftTiming;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::{Location, Report},
    federation::Federation,
    key::{At, Key},
    region::RegionFile,
    resource::{ResourceTable, token_ttl},
    scalar::Period,
};
use crate::freshness::{Bounds, OnStale};

const LOCAL_SECONDS_MAX: u32 = 86_400;

/// Bounds of a resource if the region's own bounds are invalid. That error was already reported.
const UNREADABLE: Bounds =
    Bounds { max_staleness: Ttl::from_seconds(1), on_stale: OnStale::Refuse };

#[derive(Deserialize, JsonSchema)]
pub(super) struct RevocationTable {
    /// Age at which the revocation view is stale. The region then refuses cross-border requests.
    #[schemars(extend("default" = "10s"))]
    pub(super) max_staleness: Key<Period>,
    /// Whether requests for this region's own users are served ("local") or refused while the view
    /// is stale.
    #[schemars(extend("default" = "local"))]
    pub(super) on_stale: Key<StaleMode>,
    /// Maximum lifetime of tokens issued while the view is stale; at most 1h.
    #[schemars(extend("default" = "60s"))]
    pub(super) stale_ttl: Key<Period>,
    /// Age of the view at which "local" ends and the region refuses every request; at most 24h.
    #[schemars(extend("default" = "1h"))]
    pub(super) local_max: Key<Period>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StaleMode {
    Local,
    Refuse,
}

/// Reads `[revocation]`.
pub(super) fn region(root: &At<RegionFile>, report: &mut Report<'_>) -> Option<Bounds> {
    let table = root.revocation.at()?;
    let max_staleness = staleness(&table.max_staleness.duration()?, report);
    let local_max = table.local_max.duration()?;
    if local_max.value.seconds() > LOCAL_SECONDS_MAX {
        report.error(&local_max.location, "`local_max` must be at most 24h", None);
    }
    let stale_ttl = token_ttl(&table.stale_ttl.duration()?, report);
    let on_stale = match table.on_stale.get()? {
        StaleMode::Refuse => OnStale::Refuse,
        StaleMode::Local => {
            check_begins(&local_max, max_staleness, report);
            OnStale::Local { stale_ttl: stale_ttl?, local_max: local_max.value }
        }
    };
    Some(Bounds { max_staleness, on_stale })
}

/// Reads the settings of a `[[resource]]`. The defaults are the region's settings, and a resource
/// can only be stricter.
pub(super) fn resource(
    table: &At<ResourceTable>,
    region: Option<&Bounds>,
    report: &mut Report<'_>,
) -> Bounds {
    let Some(region) = region else { return UNREADABLE };
    let max_staleness = match table.max_staleness.duration() {
        None => region.max_staleness,
        Some(own) => {
            check_no_longer(&own, "max_staleness", region.max_staleness, report);
            staleness(&own, report)
        }
    };
    let on_stale = on_stale(table, region.on_stale, max_staleness, report);
    Bounds { max_staleness, on_stale }
}

fn on_stale(
    table: &At<ResourceTable>,
    region: OnStale,
    max_staleness: Ttl,
    report: &mut Report<'_>,
) -> OnStale {
    let own = table.on_stale.at();
    let local_max = table.local_max.duration();
    let refuses = table.on_stale.get() == Some(&StaleMode::Refuse);
    let (stale_ttl, of_region) = match region {
        OnStale::Local { stale_ttl, local_max } if !refuses => (stale_ttl, local_max),
        OnStale::Local { .. } | OnStale::Refuse => {
            if let Some(own) = own.filter(|_| !refuses) {
                let message = "the region refuses requests while the revocation view is stale, \
                               and a resource cannot be less strict";
                let hint = "remove it here, or write on_stale = \"local\" under [revocation]";
                report.error(&own.location, message, Some(hint.to_owned()));
            } else if let Some(local_max) = local_max {
                let message = "`local_max` has no effect: requests are refused as soon as the \
                               revocation view is stale";
                report.error(&local_max.location, message, Some("remove local_max".to_owned()));
            }
            return OnStale::Refuse;
        }
    };
    let local_max = local_max.map_or(of_region, |own| {
        check_no_longer(&own, "local_max", of_region, report);
        check_begins(&own, max_staleness, report);
        own.value
    });
    OnStale::Local { stale_ttl, local_max }
}

fn staleness(own: &At<Ttl>, report: &mut Report<'_>) -> Ttl {
    if own.value.seconds() == 0 {
        report.error(&own.location, "`max_staleness` must be at least 1s", None);
    }
    own.value
}

fn check_no_longer(own: &At<Ttl>, key: &str, region: Ttl, report: &mut Report<'_>) {
    if own.value > region {
        let message = format!(
            "{} is longer than {region}, the region's {key}, and a resource can only be stricter",
            own.value
        );
        let hint = format!("write {key} = \"{region}\" or less, or raise revocation.{key}");
        report.error(&own.location, message, Some(hint));
    }
}

/// Checks that local mode, which begins when the view is stale, does not end before that.
fn check_begins(local_max: &At<Ttl>, max_staleness: Ttl, report: &mut Report<'_>) {
    if local_max.value <= max_staleness {
        let message = format!(
            "`local_max` is {}, but must be longer than `max_staleness`, which is {max_staleness}",
            local_max.value
        );
        let hint =
            "raise local_max, or write on_stale = \"refuse\" and remove local_max".to_owned();
        report.error(&local_max.location, message, Some(hint));
    }
}

/// Refuses a `max_staleness` that every Raft failover would exceed.
pub(super) fn check_failover(
    root: &At<RegionFile>,
    federation: &Federation,
    report: &mut Report<'_>,
) {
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
