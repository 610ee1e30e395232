//! Selects the audit records from which the report of a drill is made.
//!
//! An operator who runs drills needs these records, and may not read the audit log. So a node hands out
//! only what this module selects. Another region signs the report, so each record is proven against the
//! head that the node's writer has in memory, and none may be hidden.

use std::ops::Range;

use exequatur_audit::{Action, EventKind, RecordFacts, TILE_WIDTH};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::AuditLog;
use exequatur_store::{
    DatabaseLogs, LogId, ProofError, RecordedDeletions, Store, StoreError, TrustedHeads,
    prove_records,
};
use serde_json::{Map, Value};

/// The time since the end of a drill for which its figures are found.
pub const REPORT_AGE_MAX: Ttl = Ttl::from_seconds(7 * 86_400);
/// The number of records that share one proof.
const PAGE_RECORDS: u64 = 8 * TILE_WIDTH;
/// The number of pages in one step of the search, which then takes about a second.
const STEP_PAGES: usize = 8;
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

/// The reason why the records of drills cannot be found.
#[derive(Debug, thiserror::Error)]
pub enum DrillRecordsError {
    /// The writer has no head that it can vouch for.
    #[error("the audit log is halted, so its records cannot be proven: see `exequatur status`")]
    Halted,
    /// The database has only the hashes of records that no node has deleted.
    #[error(
        "the database lacks record {} of the audit log {log}, and no node has recorded its deletion: \
         run `exequatur audit verify`",
        records.start
    )]
    Hidden {
        /// The log.
        log: LogId,
        /// The first of these records.
        records: Range<u64>,
    },
    /// The database fails, or its rows were changed.
    #[error(transparent)]
    Proof(#[from] ProofError),
}

impl From<StoreError> for DrillRecordsError {
    fn from(error: StoreError) -> Self {
        Self::Proof(ProofError::Store(error))
    }
}

/// Searches some records of this node's log, backwards from the one before `before`, or else from its end.
/// The search ends at a record from before `since`. Keep `deletions` for the next step.
///
/// # Errors
/// The log cannot be read, is halted, or was changed.
pub async fn drill_records(
    store: &dyn Store,
    audit: &AuditLog,
    heads: &dyn TrustedHeads,
    deletions: &mut RecordedDeletions,
    before: Option<u64>,
    since: UnixTime,
) -> Result<DrillRecords, DrillRecordsError> {
    // An anchor would not do: the records after it could belong to a later drill.
    let log = audit.history().log;
    let head = audit.authentic_head(log).ok_or(DrillRecordsError::Halted)?;
    let mut end = head.size.min(before.unwrap_or(u64::MAX));
    let mut records = Vec::new();
    for _ in 0..STEP_PAGES {
        let start = end.saturating_sub(1) / PAGE_RECORDS * PAGE_RECORDS;
        let mut page = prove_records(&DatabaseLogs(store), log, start..end, &head).await?;
        // The time is the record's own, because the column `times` is not in the tree.
        let newest_old = page.iter().rev().find_map(|(seq, sealed)| {
            (RecordFacts::read(&sealed.record, UnixTime::default()).at < since).then_some(*seq)
        });
        let recent = newest_old.map_or(start, |seq| seq + 1)..end;
        page.retain(|(seq, _)| recent.contains(seq));
        if !recent.is_empty() {
            let hidden = deletions.hidden(store, heads, log, recent, &page).await?;
            if let Some(records) = hidden.into_iter().next() {
                return Err(DrillRecordsError::Hidden { log, records });
            }
        }
        records.extend(page.iter().rev().filter_map(|(_, sealed)| select(&sealed.record)));
        if start == 0 || newest_old.is_some() {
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
        || is("action", Action::BeginDrill.as_str());
    members.retain(|name, _| MEMBERS.contains(&name.as_str()));
    is_selected.then_some(Value::Object(members))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_audit::{AuditRecord, Event};
    use exequatur_exchange::seal::ReaderKey;
    use exequatur_issuance::audit::{
        PersonalKeys,
        faulty::{FaultyStore, WriterHead},
        open_log,
    };
    use exequatur_platform::entropy::SystemEntropy;
    use serde_json::json;

    use super::*;

    /// Returns the times of the records from the second 1,000 on that concern drills.
    async fn search(store: &dyn Store, audit: &AuditLog) -> Result<Vec<u64>, DrillRecordsError> {
        let heads = WriterHead(audit.clone());
        let mut deletions = RecordedDeletions::default();
        let since = UnixTime::from_seconds(1_000);
        let found = drill_records(store, audit, &heads, &mut deletions, None, since).await?;
        Ok(found.records.iter().map(|record| record["at"].as_u64().unwrap()).collect())
    }

    #[tokio::test]
    async fn a_writer_of_the_database_can_neither_change_nor_hide_a_record() {
        let database = FaultyStore::new().await;
        let store = Arc::clone(&database) as Arc<dyn Store>;
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let entropy = Arc::new(SystemEntropy::default());
        let (audit, writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
        let test = async {
            for seq in 0..260 {
                let action =
                    if [5, 20, 30].contains(&seq) { Action::BeginDrill } else { Action::Revoke };
                let operator = "unix:0".to_owned();
                let event = Event::OperatorActing { operator, action, target: None, reason: None };
                let record = AuditRecord::new(UnixTime::from_seconds(990 + seq), None, event);
                audit.record_only(&record).await.unwrap();
            }
            let log = store.log();
            assert_eq!(search(store.as_ref(), &audit).await.unwrap(), [1_020, 1_010]);

            let forged = br#"{"at":1020,"event":"drill_ended"}"#.to_vec();
            let genuine = database.forge(log, 30, forged).await;
            let found = search(store.as_ref(), &audit).await;
            let is_mismatch =
                matches!(found, Err(DrillRecordsError::Proof(ProofError::Mismatch { .. })));
            assert!(is_mismatch, "{found:?}");
            database.forge(log, 30, genuine).await;

            database.execute("UPDATE audit_segment SET newest = 0, times = zeroblob(8)").await;
            assert_eq!(search(store.as_ref(), &audit).await.unwrap(), [1_020, 1_010]);

            database.hide(log, 30..31).await;
            let found = search(store.as_ref(), &audit).await;
            assert!(matches!(found, Err(DrillRecordsError::Hidden { .. })), "{found:?}");
        };
        tokio::select! {
            () = test => {}
            ended = writer.run() => panic!("the writer ended: {ended:?}"),
        }
    }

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
