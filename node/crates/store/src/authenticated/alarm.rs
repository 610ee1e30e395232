//! Reports forged rows in the log, in `/readyz`, and so in the metrics of health checks.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_platform::{sync::lock, telemetry::health::HealthCheck};
use tokio::time::Instant;

/// The table of notes.
pub(super) const NOTES: &str = "region_note";

/// The time for which a table is reported after its last forged row. The node repairs some rows at
/// once, so this must be longer than the 15 minutes for which the alert `ExequaturDegraded` waits.
const REPORTED_FOR: Duration = Duration::from_secs(20 * 60);

/// The alarm.
pub(super) struct Alarm {
    health_check: HealthCheck,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    /// The time at which each table last had a forged row.
    tables: BTreeMap<&'static str, Instant>,
    /// True while the node does not know the revision in force.
    lacks_head: bool,
    /// True while the node does not know yet whether its database was restored.
    is_starting: bool,
    /// True if a note was older, missing or forked during that time.
    had_older_note: bool,
}

impl Alarm {
    pub(super) fn new(health_check: HealthCheck) -> Self {
        health_check.show(None);
        Self { health_check, findings: Mutex::default() }
    }

    /// Reports a forged row of a table. Only the first one of an alarm is logged.
    pub(super) fn raise(&self, table: &'static str) {
        let mut findings = lock(&self.findings);
        if findings.tables.insert(table, Instant::now()).is_none() {
            tracing::error!(table, "a row of the database is not authentic or out of date");
            self.show(&findings);
        }
    }

    /// Reports a note that is missing, or authentic and neither the one that the node knows nor a later one.
    pub(super) fn raise_for_older_note(&self) {
        let mut findings = lock(&self.findings);
        if findings.is_starting {
            findings.had_older_note = true;
        } else {
            drop(findings);
            self.raise(NOTES);
        }
    }

    pub(super) fn begin_start(&self) {
        lock(&self.findings).is_starting = true;
    }

    pub(super) fn end_start(&self, is_restored: bool) {
        let mut findings = lock(&self.findings);
        findings.is_starting = false;
        let had_older_note = std::mem::take(&mut findings.had_older_note);
        drop(findings);
        match (had_older_note, is_restored) {
            (true, true) => {
                tracing::warn!("the restored database had older notes than this machine");
            }
            (true, false) => self.raise(NOTES),
            (false, _) => {}
        }
    }

    /// Ends the report of the tables that have had no forged row for [`REPORTED_FOR`].
    pub(super) fn expire(&self, now: Instant) {
        let mut findings = lock(&self.findings);
        let before = findings.tables.len();
        findings.tables.retain(|_, seen| now.saturating_duration_since(*seen) < REPORTED_FOR);
        if findings.tables.len() < before {
            self.show(&findings);
        }
    }

    /// Reports whether the note of the revision in force is forged, and no authentic one is known.
    pub(super) fn set_lacks_head(&self, lacks: bool) {
        let mut findings = lock(&self.findings);
        if std::mem::replace(&mut findings.lacks_head, lacks) != lacks {
            self.show(&findings);
        }
    }

    fn show(&self, findings: &Findings) {
        let tables: Vec<&str> = findings.tables.keys().copied().collect();
        let reason = format!(
            "rows of `{}` were not authentic or out of date in the last {} minutes: find out who has \
             written to the database, and change its credentials",
            tables.join("`, `"),
            REPORTED_FOR.as_secs() / 60
        );
        if findings.lacks_head {
            self.health_check.cannot_issue(format!(
                "{reason}. This node does not know which revision is in force: start another node of \
                 the region, or delete the row `head` of `region_note` and run `exequatur apply`"
            ));
        } else if tables.is_empty() {
            self.health_check.ready();
        } else {
            self.health_check.degraded(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::health::Health;

    use super::*;

    #[test]
    fn the_alarm_ends_when_no_false_row_was_seen_for_a_while() {
        let health = Health::new();
        let alarm = Alarm::new(health.add_check("rows"));
        let before = Instant::now();
        alarm.raise("outbox");
        alarm.expire(before + REPORTED_FOR - Duration::from_secs(1));
        assert_eq!(health.faults().len(), 1);
        alarm.expire(Instant::now() + REPORTED_FOR);
        assert!(health.faults().is_empty());
        alarm.raise("outbox");
        assert_eq!(health.faults().len(), 1, "the next false row raises it again");
    }
}
