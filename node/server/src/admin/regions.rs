//! Requests that take a region out of service, and bring it back.

use std::sync::Arc;

use exequatur_cluster::consensus::{Consensus, control::RegionChange};
use exequatur_core::region::RegionId;
use exequatur_ledger::RegionState;
use exequatur_operator::{
    AdminError, AdminRequest, Api, Done, Lane, Recorded, RecordedRequest, Route,
};
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.consensus)).record(set_region_state);
}

/// Takes a region out of service, or returns it to service. A region can do this for itself. For another
/// region, the first request gets the cause `pending` until a second region agrees.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRegionState {
    /// The region.
    pub region: RegionId,
    /// Its new state.
    pub state: RegionState,
    /// The approved stand-in that serves its users meanwhile.
    pub stand_in: Option<RegionId>,
}

impl AdminRequest for SetRegionState {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/regions/state");
    const PERMISSION: Permission = Permission::Respond;

    fn check(&self) -> Result<(), AdminError> {
        // The ledger has this combination only for a drill, which ends by itself.
        if self.state == RegionState::Draining && self.stand_in.is_some() {
            let text = "a region that is draining has no stand-in: use `evacuated`, or a drill";
            return Err(AdminError::malformed(text));
        }
        Ok(())
    }

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for SetRegionState {
    const ACTION: &'static str = "set_region";
    const EXAMPLE: &'static str =
        r#"{"region": "ap-south", "state": "evacuated", "stand_in": "us-east"}"#;

    fn audit_target(&self) -> Option<String> {
        let change = format!("{} {}", self.region, self.state.as_str());
        Some(match &self.stand_in {
            None => change,
            Some(other) => format!("{change}, stand-in {other}"),
        })
    }
}

async fn set_region_state(
    consensus: Arc<Consensus>,
    request: Recorded<SetRegionState>,
) -> Result<Done, AdminError> {
    let (SetRegionState { region, state, stand_in }, _) = request.into_parts();
    consensus.set_region(&RegionChange { region, state, stand_in }).await?;
    Ok(Done {})
}
