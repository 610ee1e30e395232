//! The figures of a drill in which the leader is lost. Its node stops as in a power failure, so it
//! collects them after its return.

use std::{sync::Arc, time::Duration};

use exequatur_audit::{Action, EventKind};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::NodeHeads;
use exequatur_ledger::drill::DrillPlan;
use exequatur_store::RecordedDeletions;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{
    BACK_INTERVAL, BACK_MAX, DrillRunner,
    observations::{Counts, DrillObservations},
    seconds,
};
use crate::{DrillRecordsError, Figures, drill_records};

/// The time for which the operator's command is searched in the audit log, in addition to the
/// duration of the drill.
const SEARCHED: Ttl = Ttl::from_seconds(60);

/// The record of the operator's command.
#[derive(Debug, Deserialize)]
struct CommandRecord {
    at: UnixTime,
    event: String,
    operator: String,
    action: String,
}

impl DrillRunner {
    /// Records the figures of the drill that has stopped this node, if there was one.
    pub(super) async fn record_return(&self) {
        let Some(plan) = self.drills.survived() else { return };
        let CommandRecord { at, operator, .. } = match self.command(plan).await {
            Ok(Some(command)) => command,
            Ok(None) => {
                tracing::error!(
                    "the audit log has no record of the beginning of the drill, so there is no report: \
                     repeat the drill"
                );
                return;
            }
            Err(error) => {
                tracing::error!(%error, "cannot find the beginning of the drill, so there is no report");
                return;
            }
        };
        let is_back = timeout(BACK_MAX, self.follows()).await.is_ok();
        // The clock of this process started when the node stopped.
        let length = Duration::from_secs(plan.length.seconds().into());
        let back_after = self.clock.monotonic().saturating_sub(length);
        let since = Duration::from_secs(self.clock.now().since(at));
        let consensus = &self.consensus;
        let policy = &self.region.policy();
        let seen = DrillObservations::new(plan.length);
        let figures = Figures {
            began_by: operator,
            began_at: at,
            seconds: seconds(length),
            why: "over".to_owned(),
            back_after_s: is_back.then(|| seconds(back_after)),
            elected_s: consensus.election_after_own(since).await.map(seconds),
            elected_max_s: seconds(consensus.failover_max()),
            // The counters began after the drill.
            requests: Vec::new(),
            ..seen.figures(plan, policy, Counts::default(), length, length)
        };
        self.record(plan.drill, "over", figures).await;
    }

    /// Waits until this node follows a leader, or leads, and knows the revocations of all regions.
    async fn follows(&self) {
        loop {
            let scene = self.region.scene();
            if scene.led && scene.fresh {
                return;
            }
            sleep(BACK_INTERVAL).await;
        }
    }

    /// Finds the operator's command in the audit log of this node.
    async fn command(&self, plan: &DrillPlan) -> Result<Option<CommandRecord>, DrillRecordsError> {
        let store = self.store.as_ref();
        let oldest = self.clock.now().minus(plan.length).minus(SEARCHED);
        let heads = NodeHeads { consensus: Arc::clone(&self.consensus), log: self.audit.clone() };
        let mut deletions = RecordedDeletions::default();
        let mut before = None;
        loop {
            let step =
                drill_records(store, &self.audit, &heads, &mut deletions, before, oldest).await?;
            let found = step.records.iter().find_map(parse_begin_record);
            if found.is_some() || step.next.is_none() {
                return Ok(found);
            }
            before = step.next;
        }
    }
}

/// Reads a record, if an operator has begun a drill with it.
fn parse_begin_record(record: &Value) -> Option<CommandRecord> {
    let read = CommandRecord::deserialize(record).ok()?;
    let is_one = read.event == EventKind::OperatorActing.as_str()
        && read.action == Action::BeginDrill.as_str();
    is_one.then_some(read)
}

#[cfg(test)]
mod tests {
    use exequatur_audit::Event;

    use super::*;

    #[test]
    fn only_the_command_that_begins_a_drill_is_read() {
        let read = |action: Action| {
            let operator = "unix:0".to_owned();
            let event = Event::OperatorActing { operator, action, target: None, reason: None };
            let mut record = serde_json::to_value(event).unwrap();
            record["at"] = 1_800_000_000_u64.into();
            parse_begin_record(&record).map(|begun| (begun.operator, begun.at.seconds()))
        };
        assert_eq!(read(Action::BeginDrill), Some(("unix:0".to_owned(), 1_800_000_000)));
        assert_eq!(read(Action::Attest), None);
    }
}
