//! The metric by which alerts tell a drill from a fault.

use std::{collections::BTreeMap, sync::Mutex};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

use super::add;
use crate::sync::lock;

/// The drills that this node knows.
#[derive(Debug)]
pub struct DrillMeters {
    seconds_left: Family<DrillLabels, Gauge>,
    shown: Mutex<Vec<DrillLabels>>,
}

/// The labels of a drill. The second one is that of `region_silent_seconds`, so that a rule can
/// match the two.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct DrillLabels {
    drill: &'static str,
    other_region: String,
}

impl DrillMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        let help = "The time until the end of a drill, and negative until its region is back";
        Self { seconds_left: add(r, "drill_seconds_left", help), shown: Mutex::default() }
    }

    /// Replaces the drills. Each has its name, its region unless that is this node's, and its seconds.
    pub fn show(&self, drills: impl IntoIterator<Item = (&'static str, Option<String>, i64)>) {
        let drills = drills.into_iter().map(|(drill, region, seconds)| {
            (DrillLabels { drill, other_region: region.unwrap_or_default() }, seconds)
        });
        let drills: BTreeMap<_, _> = drills.collect();
        // A series that stays is never removed, so that no collector misses it.
        let mut shown = lock(&self.shown);
        for ended in shown.iter().filter(|labels| !drills.contains_key(labels)) {
            self.seconds_left.remove(ended);
        }
        for (labels, seconds) in &drills {
            self.seconds_left.get_or_create(labels).set(*seconds);
        }
        *shown = drills.into_keys().collect();
    }
}
