//! The record of the node's start.

use std::collections::BTreeMap;

use exequatur_audit::{AuditRecord, Event};
use exequatur_issuance::{audit::RecordError, keyring::KeyRing};
use exequatur_ledger::KeyPurpose;
use exequatur_verify::jose::base64url;

use crate::facade::SharedState;

/// Records the start of the node, and then the events about the `files` that it has read for it.
pub(super) async fn record_start(
    state: &SharedState,
    ring: &KeyRing,
    policy: &[u8; 32],
    revision: Option<u64>,
    files: Vec<Event>,
) -> Result<(), RecordError> {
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
    };
    for event in std::iter::once(event).chain(files) {
        state.audit.record_only(&AuditRecord::new(state.clock.now(), None, event)).await?;
    }
    Ok(())
}
