//! The request about audit records that the region has lost.

use std::collections::BTreeMap;

use exequatur_admin_api::{AdminError, AdminRequest, Api, Recorded, RecordedRequest, Route};
use exequatur_audit::Action;
use exequatur_issuance::audit::AuditLog;
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.audit.clone()).record(acknowledge_lost_records);
}

/// Ends the warning that the region has lost audit records, on all of its machines. A later loss warns
/// again. It silences an alarm, so it needs `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeLostRecords {
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
}

impl AdminRequest for AcknowledgeLostRecords {
    type Reply = AcknowledgedRecords;
    const ROUTE: Route = Route::post("/v1/audit/acknowledge-lost-records");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for AcknowledgeLostRecords {
    const ACTION: Action = Action::AcknowledgeLostRecords;
    const EXAMPLE: &'static str = "{}";

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

/// The losses that are no longer reported.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AcknowledgedRecords {
    /// The least number of lost records by the id of their log, or 0 if the number is not known. Empty
    /// if the region reported no loss.
    pub lost_records: BTreeMap<String, u64>,
}

async fn acknowledge_lost_records(
    audit: AuditLog,
    _: Recorded<AcknowledgeLostRecords>,
) -> Result<AcknowledgedRecords, AdminError> {
    let losses = audit.acknowledge_losses().await.map_err(AdminError::local)?;
    let lost_records =
        losses.iter().map(|loss| (loss.log.to_string(), loss.lost_records)).collect();
    Ok(AcknowledgedRecords { lost_records })
}
