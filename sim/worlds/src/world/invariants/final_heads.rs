//! Witnesses confirm the audit logs of other regions, also while these grow.

use std::{collections::BTreeMap, time::Duration};

use exequatur_consensus::consensus::control::AuditLogStatus;

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-A4",
    holds: "without faults, most witnesses cosign a tree head over each audit record within 25 s",
    source: "`node/docs/internals/ledger.md`, checkpoints",
};

/// Time from the anchoring of a record until a final checkpoint must cover it. A head is marked
/// every 10 s, and the witnesses sign it within a few seconds.
pub(in super::super) const FINAL_WITHIN: Duration = Duration::from_secs(25);

/// The anchored sizes of all audit logs, by region and number.
pub(in super::super) type Sizes = BTreeMap<(String, u64), u64>;

pub(in super::super) fn sizes(logs: &[AuditLogStatus]) -> Sizes {
    logs.iter().map(|log| ((log.region.clone(), log.log), log.anchored)).collect()
}

/// Compares the final checkpoints with the sizes of the logs some time ago.
pub(in super::super) fn check<'a>(
    logs: &'a [AuditLogStatus],
    before: &'a Sizes,
) -> impl Iterator<Item = String> + 'a {
    let late = logs.iter().filter_map(|log| {
        let anchored = before.get(&(log.region.clone(), log.log))?;
        (log.witnessed < *anchored).then_some((log, anchored))
    });
    late.map(|(log, anchored)| {
        let region = &log.region;
        let witnessed = log.witnessed;
        format!("witnesses have confirmed {witnessed} of {anchored} records of {region}")
    })
}
