//! Tells operators how far this node's audit log has a checkpoint, and with how many cosignatures.
//! Archives and deletions wait for checkpoints without an error of their own.
//!
//! The watch reads the database, as exports and archives do. So it also notices a fault of the task that
//! saves the checkpoints.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::Consensus;
use exequatur_issuance::audit::AuditLog;
use exequatur_ledger::default_quorum;
use exequatur_platform::{
    clock::{every, within},
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_store::Store;
use tokio::time::Instant;

/// The name of the health check.
const AUDIT_CHECKPOINTS: &str = "audit_checkpoints";
/// The interval at which the newest checkpoint is read, and the time limit for that.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The time for which a fault lasts until the health check names it. Without witnesses that answer, a
/// checkpoint takes up to a minute.
const REPORTED_AFTER: Duration = Duration::from_secs(180);

/// The extent to which checkpoints cover a log.
#[derive(Debug, Default)]
struct Coverage {
    /// The size of the newest checkpoint, or 0.
    records: u64,
    cosignatures: usize,
    /// The number of cosignatures that verifiers demand by default.
    demanded: usize,
    /// A size of the log that no checkpoint has reached, and the time at which it was seen.
    uncovered: Option<(u64, Instant)>,
    /// The time since which the newest checkpoints have had too few cosignatures.
    lacking_since: Option<Instant>,
}

impl Coverage {
    /// Notes the size of the log.
    fn note(&mut self, size: u64, now: Instant) {
        // A busy log always has uncovered records. So the wait is measured for one size, until a
        // checkpoint reaches it.
        let waiting = self.uncovered.filter(|(uncovered, _)| *uncovered > self.records);
        self.uncovered = waiting.or((size > self.records).then_some((size, now)));
        self.lacking_since = (self.lacking() > 0).then_some(self.lacking_since.unwrap_or(now));
    }

    fn lacking(&self) -> usize {
        if self.records == 0 { 0 } else { self.demanded.saturating_sub(self.cosignatures) }
    }

    fn waited(&self, now: Instant) -> Duration {
        self.uncovered.map_or(Duration::ZERO, |(_, since)| now.duration_since(since))
    }

    /// Returns the reason of the health check, if there is a fault.
    fn fault(&self, now: Instant) -> Option<String> {
        let Self { records, cosignatures, demanded, .. } = self;
        if self.waited(now) >= REPORTED_AFTER {
            return Some(format!(
                "no checkpoint is known for the audit records from number {records} on, so they are \
                 neither archived nor deleted: a checkpoint needs a leader of the ledger, the key store \
                 and the database"
            ));
        }
        self.lacking_since.filter(|since| now.duration_since(*since) >= REPORTED_AFTER).map(|_| {
            format!(
                "the newest checkpoint of the audit log has {cosignatures} of the {demanded} \
                 cosignatures that verifiers demand by default: bring the other regions and their key \
                 stores back into service"
            )
        })
    }
}

/// Updates the metrics and the health check `audit_checkpoints`. This function never returns.
pub async fn watch_checkpoints(
    store: Arc<dyn Store>,
    audit: AuditLog,
    consensus: Arc<Consensus>,
    metrics: Arc<Metrics>,
    health: Arc<Health>,
) -> Infallible {
    let meters = &metrics.checkpoints;
    let mut ticks = every(LOOK_EVERY);
    let mut log = store.log();
    let mut coverage = Coverage::default();
    loop {
        ticks.tick().await;
        // After a loss the node writes a new log, which the earlier figures do not describe.
        if store.log() != log {
            log = store.log();
            coverage = Coverage::default();
        }
        // A checkpoint that cannot be read does not count, so the wait goes on. Another health check
        // names the fault of the database.
        if let Ok(Ok(head)) = within(LOOK_EVERY, store.final_head(log, None)).await {
            coverage.records = head.as_ref().map_or(0, |head| head.size);
            coverage.cosignatures = head.map_or(0, |head| head.cosignatures());
        }
        let now = Instant::now();
        coverage.demanded =
            default_quorum(consensus.view().ledger.witnesses_of(consensus.own().region));
        coverage.note(audit.head().size, now);
        meters.records.set(coverage.records.try_into().unwrap_or(i64::MAX));
        meters.cosignatures.set(coverage.cosignatures.try_into().unwrap_or(i64::MAX));
        meters.lacking_cosignatures.set(coverage.lacking().try_into().unwrap_or(i64::MAX));
        meters.wait_seconds.set(coverage.waited(now).as_secs().try_into().unwrap_or(i64::MAX));
        let fault = coverage.fault(now);
        let health_check = health.optional_check(AUDIT_CHECKPOINTS, fault.is_some());
        if let Some((health_check, reason)) = health_check.zip(fault) {
            health_check.degraded(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_and_too_few_cosignatures_are_reported_once_they_last() {
        let start = Instant::now();
        let mut coverage = Coverage { demanded: 1, ..Coverage::default() };
        for (second, size, records, cosignatures, waited, expected) in [
            (0, 5, 0, 0, 0, None),
            // A log that grows always has records without a checkpoint.
            (100, 9, 5, 1, 0, None),
            (200, 12, 9, 1, 0, None),
            (379, 20, 9, 1, 179, None),
            (380, 21, 9, 1, 180, Some("from number 9 on")),
            (400, 21, 21, 0, 0, None),
            (500, 30, 30, 0, 0, None),
            (580, 30, 30, 0, 0, Some("has 0 of the 1 cosignatures")),
            (585, 30, 30, 1, 0, None),
            // A log that rests waits for nothing.
            (9_000, 30, 30, 1, 0, None),
        ] {
            let now = start + Duration::from_secs(second);
            coverage = Coverage { records, cosignatures, ..coverage };
            coverage.note(size, now);
            assert_eq!(coverage.waited(now).as_secs(), waited, "{second}");
            let fault = coverage.fault(now);
            assert_eq!(fault.is_some(), expected.is_some(), "{second}: {fault:?}");
            assert!(fault.unwrap_or_default().contains(expected.unwrap_or_default()), "{second}");
        }
    }
}
