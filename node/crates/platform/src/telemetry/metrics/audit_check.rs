//! The metrics of the pass in which a node reads audit logs again.

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

use super::add;

/// The progress and the result of the background pass.
#[derive(Clone, Debug)]
pub struct CheckMeters {
    /// The time since the start of the last complete pass, or since the first attempt. An older change
    /// was found.
    pub age_seconds: Gauge,
    /// The number of anchored records in the logs of the latest pass.
    pub records: Gauge,
    /// The number of the next record in the log that is being read, or 0 between two passes.
    pub position: Gauge,
    /// The number of steps, each of up to 1,024 records.
    pub steps: Counter,
    /// The number of logs with a change that no operator has recorded.
    pub changed_logs: Gauge,
}

impl CheckMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            age_seconds: add(r, "audit_check_age_seconds", "The age of the last complete pass"),
            records: add(r, "audit_check_records", "The anchored records of the latest pass"),
            position: add(r, "audit_check_position", "The next record of the log being read"),
            steps: add(r, "audit_check_steps", "Steps of up to 1,024 records that were read again"),
            changed_logs: add(r, "audit_check_changed_logs", "Audit logs that were changed"),
        }
    }
}
