//! Selects the audit records from which the report of a drill is made.
//!
//! An operator who runs drills needs these records, and may not read the audit log. So a node hands out
//! only what this module selects.

use exequatur_audit::EventKind;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_store::{LogId, LogReader, PAGE_RECORDS_MAX, StoreError, read_records};
use serde_json::{Map, Value};

/// The time since the end of a drill for which its figures are found.
const AGE_MAX: Ttl = Ttl::from_seconds(7 * 86_400);
/// The number of pages in one step of the search, which then takes well under a second.
const STEP_PAGES: usize = 64;
/// The action with which an operator begins a drill.
const BEGIN_DRILL: &str = "begin_drill";
/// The members of a record that a report needs.
const MEMBERS: [&str; 7] = ["at", "event", "action", "outcome", "operator", "target", "figures"];

/// One step of the search through a log, from its end to its beginning.
#[derive(Debug, Default)]
pub struct DrillRecords {
    /// The commands that began drills, the figures of drills, and the starts of the node, newest first.
    pub records: Vec<Value>,
    /// The number of the record before which the search continues, or `None` if the rest is too old.
    pub next: Option<u64>,
}

/// Searches some records of a log, backwards from the one before `before`, or else from its end.
///
/// # Errors
/// The log cannot be read.
pub async fn drill_records(
    logs: &dyn LogReader,
    log: LogId,
    before: Option<u64>,
    now: UnixTime,
) -> Result<DrillRecords, StoreError> {
    let since = now.minus(AGE_MAX);
    let mut end = logs.tail(log).await?.size().min(before.unwrap_or(u64::MAX));
    let mut records = Vec::new();
    for _ in 0..STEP_PAGES {
        let start = end.saturating_sub(PAGE_RECORDS_MAX.into());
        let page = read_records(logs, log, start..end).await?;
        let recent = page.iter().rev().take_while(|record| record.recorded_at >= since);
        records.extend(recent.filter_map(|record| select(&record.sealed.record)));
        if start == 0 || page.first().is_none_or(|first| first.recorded_at < since) {
            return Ok(DrillRecords { records, next: None });
        }
        end = start;
        // The caller may have all that it needs.
        if !records.is_empty() {
            break;
        }
    }
    Ok(DrillRecords { records, next: Some(end) })
}

/// Returns what a report needs of a record, if the record concerns drills.
fn select(record: &[u8]) -> Option<Value> {
    let mut members: Map<String, Value> = serde_json::from_slice(record).ok()?;
    let is = |name: &str, text: &str| members.get(name).and_then(Value::as_str) == Some(text);
    let is_selected = is("event", EventKind::DrillEnded.as_str())
        || is("event", EventKind::NodeStarted.as_str())
        || is("action", BEGIN_DRILL);
    members.retain(|name, _| MEMBERS.contains(&name.as_str()));
    is_selected.then_some(Value::Object(members))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_what_concerns_drills_is_selected() {
        let select = |record: Value| select(record.to_string().as_bytes());
        let begun = json!({"at": 1, "event": "operator_acting", "action": "begin_drill"});
        assert_eq!(select(begun.clone()), Some(begun));
        assert_eq!(
            select(json!({"at": 1, "event": "node_started", "keys": {}})),
            Some(json!({"at": 1, "event": "node_started"}))
        );
        assert_eq!(select(json!({"at": 1, "event": "operator_acting", "action": "revoke"})), None);
        assert_eq!(select(json!({"at": 1, "event": "token_authorized", "client": "web"})), None);
    }
}
