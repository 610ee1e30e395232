//! Metrics of the conditions in `/readyz`.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The state of each condition.
#[derive(Clone, Debug, Default)]
pub struct ConditionMeters {
    ready: Family<ConditionLabels, Gauge>,
    degraded: Family<ConditionLabels, Gauge>,
}

impl ConditionMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            ready: add(r, "condition_ready", "1 if the condition of `/readyz` is met, else 0"),
            degraded: add(
                r,
                "condition_degraded",
                "1 if a condition is met with a problem, else 0",
            ),
        }
    }

    /// Removes the metrics of a condition.
    pub fn remove(&self, condition: &'static str) {
        let labels = ConditionLabels { condition };
        self.ready.remove(&labels);
        self.degraded.remove(&labels);
    }

    /// Sets the state of a condition.
    pub fn set(&self, condition: &'static str, ready: bool, degraded: bool) {
        let labels = ConditionLabels { condition };
        self.ready.get_or_create(&labels).set(ready.into());
        self.degraded.get_or_create(&labels).set(degraded.into());
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConditionLabels {
    condition: &'static str,
}
