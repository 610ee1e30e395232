//! Records of what a command does by itself on the node's machine. The command sends the request
//! first, and goes on only if it succeeds. So the outcome `done` means that the command was allowed to go
//! on: the node does not learn whether it did.

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Cause, Done, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_issuance::audit::AuditLog;
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.audit.clone()).record(record_key_handover);
}

/// Records that secrets are about to leave the region's key store, for example in a backup.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordKeyHandover {
    /// The secrets and their recipient, as one line.
    pub keys: String,
}

impl AdminRequest for RecordKeyHandover {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/disclosures/keys");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for RecordKeyHandover {
    const ACTION: Action = Action::ShareKey;
    const EXAMPLE: &'static str = r#"{"keys": "pairwise to a backup"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.keys.clone())
    }
}

async fn record_key_handover(
    audit: AuditLog,
    _: Recorded<RecordKeyHandover>,
) -> Result<Done, AdminError> {
    check_not_halted(&audit)?;
    Ok(Done {})
}

/// Refuses what relies on the audit log as evidence, while the log is known to have lost records.
pub(super) fn check_not_halted(audit: &AuditLog) -> Result<(), AdminError> {
    if audit.halted().is_none() {
        return Ok(());
    }
    let text = "the audit log does not match the one anchored in the ledger, so it cannot attest \
                anything: see `exequatur status`";
    Err(AdminError::new(Cause::AuditUnavailable, text))
}
