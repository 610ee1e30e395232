//! Metrics of the health checks in `/readyz`.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::add;

/// The state of each health check.
#[derive(Clone, Debug, Default)]
pub struct HealthCheckMeters {
    ready: Family<HealthCheckLabels, Gauge>,
    degraded: Family<HealthCheckLabels, Gauge>,
}

impl HealthCheckMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            ready: add(
                r,
                "health_check_ready",
                "1 if the health check of `/readyz` passes, else 0",
            ),
            degraded: add(
                r,
                "health_check_degraded",
                "1 if a health check passes with a warning, else 0",
            ),
        }
    }

    /// Removes the metrics of a health check.
    pub fn remove(&self, check: &'static str) {
        let labels = HealthCheckLabels { check };
        self.ready.remove(&labels);
        self.degraded.remove(&labels);
    }

    /// Sets the state of a health check.
    pub fn set(&self, check: &'static str, ready: bool, degraded: bool) {
        let labels = HealthCheckLabels { check };
        self.ready.get_or_create(&labels).set(ready.into());
        self.degraded.get_or_create(&labels).set(degraded.into());
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct HealthCheckLabels {
    check: &'static str,
}
