//! Requests about the copies by which this region stands in for others.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Lane, Recorded, RecordedRequest, Route, model::CopyOverview,
};
use exequatur_audit::Action;
use exequatur_control::AgreementKeeper;
use exequatur_core::region::RegionId;
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(parts.control.agreements())).record(accept_older_copy);
}

/// Serves the users of an evacuated region by the copy that this region has, although the other region has
/// withdrawn something since, such as a client. This ends when that region returns or withdraws more, or when
/// a current copy arrives. A copy that is current is left as it is.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptOlderCopy {
    /// The evacuated region, whose stand-in this one is.
    pub region: RegionId,
}

impl AdminRequest for AcceptOlderCopy {
    type Reply = CopyOverview;
    const ROUTE: Route = Route::post("/v1/regions/older-copy");
    // It gives access back that the other region has taken away.
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for AcceptOlderCopy {
    const ACTION: Action = Action::AcceptOlderCopy;
    const EXAMPLE: &'static str = r#"{"region": "ap-south"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(self.region.to_string())
    }
}

async fn accept_older_copy(
    agreements: Arc<AgreementKeeper>,
    request: Recorded<AcceptOlderCopy>,
) -> Result<CopyOverview, AdminError> {
    agreements.accept_older_copy(request.action(), &request.region).await
}
