//! The audit records of one chain of calls, as a tree: each token below the one that it was issued
//! for.

use std::{collections::BTreeMap, iter::successors};

use exequatur_store::{LogId, LogRecord};
use serde::Deserialize;

/// The part of a record that says where a token belongs.
#[derive(Deserialize)]
struct Link {
    txn: Option<String>,
    token_id: Option<String>,
    parent_token_id: Option<String>,
}

/// Returns whether a record belongs to the chain `txn`.
pub(super) fn belongs_to_chain(record: &LogRecord, txn: &str) -> bool {
    link(record).is_some_and(|link| link.txn.as_deref() == Some(txn))
}

/// Sorts the records of a chain so that each follows the one that it belongs to, and adds their
/// depths. A token whose parent is not among the records has the depth 0.
pub(super) fn tree(mut records: Vec<(LogId, LogRecord)>) -> Vec<(usize, LogId, LogRecord)> {
    // The clocks of nodes differ, so a parent can still come after the tokens issued for it.
    records.sort_by_key(|(log, record)| (record.recorded_at, *log, record.seq));
    let links: Vec<Option<Link>> = records.iter().map(|(_, record)| link(record)).collect();
    let ids = links.iter().enumerate();
    let positions: BTreeMap<&str, usize> =
        ids.filter_map(|(at, link)| Some((link.as_ref()?.token_id.as_deref()?, at))).collect();
    let parent = |at: &usize| {
        let id = links.get(*at)?.as_ref()?.parent_token_id.as_deref()?;
        positions.get(id).copied()
    };
    // The path of a token: the positions of the records that lead to it.
    let mut placed: Vec<(Vec<usize>, LogId, LogRecord)> = Vec::new();
    for (at, (log, record)) in records.into_iter().enumerate() {
        // Altered records could form a cycle.
        let mut path: Vec<usize> = successors(Some(at), parent).take(links.len()).collect();
        path.reverse();
        placed.push((path, log, record));
    }
    placed.sort_by(|(one, ..), (other, ..)| one.cmp(other));
    let placed = placed.into_iter();
    placed.map(|(path, log, record)| (path.len().saturating_sub(1), log, record)).collect()
}

fn link(record: &LogRecord) -> Option<Link> {
    serde_json::from_slice(&record.sealed.record).ok()
}

#[cfg(test)]
mod tests {
    use exequatur_audit::SealedRecord;
    use exequatur_core::time::UnixTime;
    use exequatur_store::PersonalState;
    use serde_json::json;

    use super::*;

    fn record(seq: u64, token_id: &str, parent: Option<&str>, txn: &str) -> LogRecord {
        let record = json!({ "token_id": token_id, "parent_token_id": parent, "txn": txn });
        let sealed = SealedRecord {
            record: serde_json::to_vec(&record).unwrap(),
            personal: None,
            salt: [0; 32],
            personal_digest: [0; 32],
            leaf: [0; 32],
        };
        LogRecord {
            seq,
            recorded_at: UnixTime::default(),
            sealed,
            tip: None,
            personal: PersonalState::Absent,
        }
    }

    #[test]
    fn chain_lists_each_token_under_its_parent() {
        let records = vec![
            (LogId(1), record(5, "billing", Some("orders"), "t")),
            (LogId(1), record(6, "stock", Some("orders"), "t")),
            (LogId(2), record(3, "orders", None, "t")),
            (LogId(2), record(8, "bank", Some("billing"), "t")),
            (LogId(2), record(9, "elsewhere", Some("in another log"), "t")),
        ];
        let placed = tree(records).into_iter().map(|(depth, _, record)| (depth, record.seq));
        assert_eq!(placed.collect::<Vec<_>>(), [(0, 3), (1, 5), (2, 8), (1, 6), (0, 9)]);
    }

    #[test]
    fn a_record_belongs_to_the_chain_that_it_names() {
        assert!(belongs_to_chain(&record(1, "a", None, "t"), "t"));
        assert!(!belongs_to_chain(&record(1, "t", Some("t"), "u"), "t"));
    }
}
