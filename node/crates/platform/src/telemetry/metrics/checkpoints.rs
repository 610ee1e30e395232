//! Metrics of the newest checkpoint of the node's own audit log.

use prometheus_client::{metrics::gauge::Gauge, registry::Registry};

use super::add;

/// The gauges of the newest checkpoint that the region's database has of the node's log.
#[derive(Clone, Debug)]
pub struct CheckpointMeters {
    /// The number of records that it covers, or 0 if there is none.
    pub records: Gauge,
    /// The number of its cosignatures.
    pub cosignatures: Gauge,
    /// The number of cosignatures that it lacks of what verifiers demand by default.
    pub lacking_cosignatures: Gauge,
    /// The time for which a later record has waited for a checkpoint, in seconds.
    pub wait_seconds: Gauge,
}

impl CheckpointMeters {
    pub(super) fn register(r: &mut Registry) -> Self {
        Self {
            records: add(
                r,
                "audit_checkpoint_records",
                "Records of this node's log with a checkpoint",
            ),
            cosignatures: add(
                r,
                "audit_checkpoint_cosignatures",
                "Cosignatures of the newest checkpoint",
            ),
            lacking_cosignatures: add(
                r,
                "audit_checkpoint_lacking_cosignatures",
                "Cosignatures that the newest checkpoint lacks of what verifiers demand by default",
            ),
            wait_seconds: add(
                r,
                "audit_checkpoint_wait_seconds",
                "The time for which a record has waited for a checkpoint",
            ),
        }
    }
}
