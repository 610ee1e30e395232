//! Metrics of stand-ins, evacuations and borders. Each node reports all regions as it sees them, because
//! a lost region reports nothing.

use std::{collections::BTreeMap, sync::Mutex};

use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

use super::add;
use crate::sync::lock;

/// The gauges of failovers. No label is `region`, which collectors give to the node's own region.
#[derive(Debug)]
pub struct FailoverMeters {
    /// By home region and stand-in: 1 if the stand-in is ready or serves, else 0.
    pub stand_in_ready: GaugeSet<2>,
    /// By home region and stand-in: 1 if an operator should evacuate the region to it now, else 0.
    pub evacuation_needed: GaugeSet<2>,
    /// By home region and stand-in: 1 if it serves by a copy that is out of date, else 0.
    pub older_copy: GaugeSet<2>,
    /// By home region and stand-in: 1 if a client's request has arrived there within two minutes, else 0.
    pub gets_requests: GaugeSet<2>,
    /// By home region and stand-in: 1 if a balancer's check has arrived there within a minute, else 0.
    pub gets_checks: GaugeSet<2>,
    /// By home region and stand-in: 1 from an evacuation until 3 minutes after its end, so that a collector
    /// sees a short one too. At other times there is no series.
    pub window_open: GaugeSet<2>,
    /// By home region, stand-in or none, and `true` or `false` for an automatic evacuation: 1. A region
    /// in service has no series.
    pub out_of_service: GaugeSet<3>,
    /// By rule, home region and destination: the end of a border, in seconds since 1970.
    pub border_not_after: GaugeSet<3>,
}

/// Gauges with `N` labels, whose values are replaced together.
#[derive(Debug)]
pub struct GaugeSet<const N: usize> {
    labels: [&'static str; N],
    family: Family<Labels, Gauge>,
    shown: Mutex<Vec<Labels>>,
}

type Labels = Vec<(&'static str, String)>;

impl FailoverMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        let pair = ["home", "stand_in"];
        Self {
            stand_in_ready: GaugeSet::register(
                r,
                (
                    "stand_in_ready",
                    "1 if a stand-in would serve the users of a lost region, or serves them",
                ),
                pair,
            ),
            evacuation_needed: GaugeSet::register(
                r,
                (
                    "evacuation_needed",
                    "1 if a region cannot issue, and a stand-in that would help waits for an operator",
                ),
                pair,
            ),
            older_copy: GaugeSet::register(
                r,
                ("stand_in_older_copy", "1 if a stand-in serves by a copy that is out of date"),
                pair,
            ),
            gets_requests: GaugeSet::register(
                r,
                ("stand_in_gets_requests", "1 if requests for a region arrive at its stand-in"),
                pair,
            ),
            gets_checks: GaugeSet::register(
                r,
                (
                    "stand_in_gets_checks",
                    "1 if checks of a region's balancer arrive at its stand-in",
                ),
                pair,
            ),
            window_open: GaugeSet::register(
                r,
                (
                    "failover_window_open",
                    "1 while the failover key of a stand-in counts for a region",
                ),
                pair,
            ),
            out_of_service: GaugeSet::register(
                r,
                ("region_out_of_service", "1 for each region that is out of service"),
                ["home", "stand_in", "automatic"],
            ),
            border_not_after: GaugeSet::register(
                r,
                ("border_not_after_seconds", "The time at which a border or its approval expires"),
                ["rule", "home", "to"],
            ),
        }
    }
}

impl<const N: usize> GaugeSet<N> {
    pub(super) fn register(
        r: &mut Registry,
        (name, help): (&str, &str),
        labels: [&'static str; N],
    ) -> Self {
        Self { labels, family: add(r, name, help), shown: Mutex::default() }
    }

    /// Replaces all series. Each has the values of its labels, and its own value.
    pub fn show(&self, series: impl IntoIterator<Item = ([String; N], u64)>) {
        let labelled = |(values, value): ([String; N], u64)| {
            (self.labels.into_iter().zip(values).collect::<Labels>(), value)
        };
        let series: BTreeMap<_, _> = series.into_iter().map(labelled).collect();
        // A series that stays is never removed: a collector that missed it would restart the alert's wait.
        let mut shown = lock(&self.shown);
        for ended in shown.iter().filter(|labels| !series.contains_key(*labels)) {
            self.family.remove(ended);
        }
        for (labels, value) in &series {
            self.family.get_or_create(labels).set((*value).try_into().unwrap_or(i64::MAX));
        }
        *shown = series.into_keys().collect();
    }
}
