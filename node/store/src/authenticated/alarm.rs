//! Reports false rows in the log, in `/readyz`, and so in the metrics of conditions.

use std::{collections::BTreeSet, sync::Mutex};

use exequatur_platform::{sync::lock, telemetry::health::Condition};

/// The alarm. It stays raised until the node is restarted, because a false row may be gone before
/// an operator looks.
pub(super) struct Alarm {
    condition: Condition,
    findings: Mutex<Findings>,
}

#[derive(Default)]
struct Findings {
    tables: BTreeSet<&'static str>,
    /// True while the node does not know the revision in force.
    lacks_head: bool,
}

impl Alarm {
    pub(super) fn new(condition: Condition) -> Self {
        condition.show(None);
        Self { condition, findings: Mutex::default() }
    }

    /// Reports a false row of a table. Only the first one is logged.
    pub(super) fn raise(&self, table: &'static str) {
        let mut findings = lock(&self.findings);
        if findings.tables.insert(table) {
            tracing::error!(table, "a row of the database is not authentic or out of date");
            self.show(&findings);
        }
    }

    /// Reports whether the note of the revision in force is false, and the node knows no true one.
    pub(super) fn set_lacks_head(&self, lacks: bool) {
        let mut findings = lock(&self.findings);
        if std::mem::replace(&mut findings.lacks_head, lacks) != lacks {
            self.show(&findings);
        }
    }

    fn show(&self, findings: &Findings) {
        let tables: Vec<&str> = findings.tables.iter().copied().collect();
        let reason = format!(
            "rows of `{}` were not authentic or out of date: find out who has written to the \
             database, and change its credentials",
            tables.join("`, `")
        );
        if findings.lacks_head {
            self.condition.cannot_issue(format!(
                "{reason}. This node does not know which revision is in force: start another node of \
                 the region, or delete the row `head` of `region_note` and run `exequatur apply`"
            ));
        } else {
            self.condition.degraded(reason);
        }
    }
}
