//! The audit log of a lab, read back after the node has stopped.

use std::path::Path;

use exequatur_membership::{log_binding, node_id};
use exequatur_store::{IssuedToken, Location, OpenMode, PAGE_RECORDS_MAX, open, verify};
use serde_json::Value;

use super::node::{configuration, database, runtime};

/// Every record, in order.
pub struct Log {
    records: Vec<Value>,
    /// How many have a part that names people.
    pub personal: usize,
}

impl Log {
    /// Reads the log of a directory's node.
    pub fn read_directory(directory: &Path) -> Self {
        Self::read(directory, &database(directory))
    }

    /// Reads the log of a directory's node from a database, and verifies that its records are those
    /// of its tree.
    pub fn read(directory: &Path, location: &Location) -> Self {
        let configured = configuration(directory);
        let node = node_id(&configured).unwrap();
        let binding = log_binding(&configured.compiled.policy.region, node);
        runtime().block_on(async {
            let store = open(location, &binding, OpenMode::Read).await.unwrap();
            verify(store.as_ref(), None).await.unwrap();
            let mut records = Vec::new();
            let mut personal = 0;
            loop {
                let from = u64::try_from(records.len()).unwrap();
                let page = store.audit_page(from, PAGE_RECORDS_MAX).await.unwrap();
                if page.is_empty() {
                    break;
                }
                let read = page.iter().map(|r| serde_json::from_slice(&r.sealed.record).unwrap());
                records.extend(read);
                personal += page.iter().filter(|r| r.sealed.personal.is_some()).count();
            }
            store.close().await;
            Self { records, personal }
        })
    }

    /// Records that name a request.
    pub fn with_request_id(&self, request_id: &str) -> Vec<&Value> {
        self.records.iter().filter(|record| record["request_id"] == request_id).collect()
    }

    /// Records of an event.
    pub fn with_event(&self, event: &str) -> Vec<&Value> {
        self.records.iter().filter(|record| record["event"] == event).collect()
    }

    /// How many strangers were refused for a reason.
    pub fn counted(&self, error_id: &str) -> u64 {
        self.sum(|row| row["client"].is_null() && row["error_id"] == error_id)
    }

    /// How many strangers were refused.
    pub fn counted_in_all(&self) -> u64 {
        self.sum(|row| row["client"].is_null())
    }

    /// How many requests the records stand for: those that they name, and those of clients that are counted.
    pub fn requests(&self) -> u64 {
        let named = self.records.iter().filter(|record| record["request_id"].is_string());
        u64::try_from(named.count()).unwrap() + self.sum(|row| !row["client"].is_null())
    }

    /// Adds up the counts of some records.
    fn sum(&self, which: impl Fn(&Value) -> bool) -> u64 {
        let rows = self.records.iter().filter(|record| which(record));
        rows.filter_map(|row| row["count"].as_u64()).sum()
    }

    /// Everything that is readable in the log, for searching.
    pub fn text(&self) -> String {
        self.records.iter().map(Value::to_string).collect()
    }
}

/// Returns the live tokens of a directory's node, as a reader of its database without a key gets them.
pub fn live_tokens(directory: &Path) -> Vec<IssuedToken> {
    let configured = configuration(directory);
    let binding = log_binding(&configured.compiled.policy.region, node_id(&configured).unwrap());
    runtime().block_on(async {
        let store = open(&database(directory), &binding, OpenMode::Read).await.unwrap();
        let tokens = store.issued(None, Default::default()).await.unwrap();
        store.close().await;
        tokens
    })
}

/// Deletes the stored data of tokens and sessions of a stopped node, and returns the number of rows.
pub fn delete_stored_tokens(directory: &Path) -> usize {
    let configured = configuration(directory);
    let binding = log_binding(&configured.compiled.policy.region, node_id(&configured).unwrap());
    runtime().block_on(async {
        let store = open(&database(directory), &binding, OpenMode::Write).await.unwrap();
        let rows = store.retention().stored_after(None).await.unwrap();
        let ids: Vec<_> = rows.iter().map(|row| row.id).collect();
        store.retention().delete_stored(&ids).await.unwrap();
        store.close().await;
        ids.len()
    })
}
