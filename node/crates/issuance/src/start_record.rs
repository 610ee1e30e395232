//! The record of the node's start, and the health check that says what a start waits for.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use exequatur_audit::{AuditRecord, Event};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::{clock::Clock, error_chain::with_causes, telemetry::health::Health};
use exequatur_verify::jose::base64url;
use tokio::time::sleep;

use crate::{
    audit::{AuditLog, RecordError},
    keyring::KeyRing,
};

/// The name of the health check that says what the start waits for.
pub const START: &str = "start";
/// The pause between two attempts at a step of the start.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The first record could not be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot record the start of the node in the audit log")]
pub struct StartRecordError(#[from] RecordError);

/// The records of a start that are not durable yet. The node serves no client before they are.
pub struct StartRecords(VecDeque<AuditRecord>);

impl StartRecords {
    /// Creates the record of the start, and then those about the `files` that the node has read for it.
    pub fn new(
        clock: &dyn Clock,
        ring: &KeyRing,
        policy: &[u8; 32],
        revision: Option<u64>,
        guarantees: Vec<String>,
        files: Vec<Event>,
    ) -> Self {
        let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (purpose, kid, _) in ring.list() {
            keys.entry(purpose.as_str()).or_default().push(kid);
        }
        let event = Event::NodeStarted {
            version: env!("CARGO_PKG_VERSION"),
            policy_sha256: base64url(policy),
            revision,
            kid: ring.signing(KeyPurpose::AccessToken).map(|(kid, _)| kid),
            keys,
            guarantees,
        };
        let events = std::iter::once(event).chain(files);
        Self(events.map(|event| AuditRecord::new(clock.now(), None, event)).collect())
    }

    /// Tries to save the records. While the database is slow, away or full, some remain, and the node
    /// is not ready.
    pub async fn save(&mut self, log: &AuditLog, health: &Health) -> Result<(), StartRecordError> {
        while let Some(record) = self.0.front() {
            let saved = log.record_only(record).await;
            match saved {
                Ok(_) => drop(self.0.pop_front()),
                Err(
                    error
                    @ (RecordError::Unavailable | RecordError::Overloaded | RecordError::Full),
                ) => {
                    if let Some(health_check) = health.optional_check(START, true) {
                        health_check.not_ready(waits_for(&StartRecordError(error)));
                    }
                    return Ok(());
                }
                Err(error) => return Err(error.into()),
            }
        }
        drop(health.optional_check(START, false));
        Ok(())
    }

    /// Tries until no record remains. An attempt that has timed out may still save its record, which
    /// the log then has twice, with the same time.
    pub async fn save_rest(
        mut self,
        log: &AuditLog,
        health: &Health,
    ) -> Result<(), StartRecordError> {
        while !self.0.is_empty() {
            sleep(RETRY_PAUSE).await;
            self.save(log, health).await?;
        }
        Ok(())
    }
}

/// Returns the reason of the health check [`START`].
pub fn waits_for(error: &(dyn std::error::Error + 'static)) -> String {
    format!("the node cannot start yet, and tries again: {}", with_causes(error))
}
