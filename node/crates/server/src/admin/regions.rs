//! Requests that take a region out of service, and bring it back.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Done, Durability, Lane, Recorded, RecordedRequest,
    Route, model::RegionProgress,
};
use exequatur_audit::Action;
use exequatur_consensus::consensus::control::RegionChange;
use exequatur_control::{Failover, RegionRequest};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_ledger::{PENDING_WAIT, RegionState};
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.failover))
        .record(set_region_state)
        .read(get_region_progress);
}

/// Takes a region out of service, or returns it to service. A region takes itself out alone, also without
/// its database. Any other change needs the database and a second region: until that agrees, the request
/// gets the cause `pending`, and waits. `GET /v1/regions/progress` shows the outcome. A request for the
/// state `active` also withdraws this region's request for an evacuation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRegionState {
    /// The region.
    pub region: RegionId,
    /// Its new state.
    pub state: RegionState,
    /// The approved stand-in that serves its users meanwhile.
    pub stand_in: Option<RegionId>,
    /// The time for which the request waits for a second region, in seconds: at most 3600. By default it
    /// waits only if that region can agree without an operator, and for as long as that may take.
    #[serde(default)]
    pub wait_seconds: Option<Ttl>,
    /// True if the request ends earlier when the caller has not asked this node for the progress for 5 s.
    #[serde(default)]
    pub is_attended: bool,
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
        if let Some(wait) = self.wait_seconds.filter(|wait| *wait > PENDING_WAIT) {
            return Err(AdminError::malformed(format_args!(
                "the request would wait for {} s, but can wait for at most {} s",
                wait.seconds(),
                PENDING_WAIT.seconds()
            )));
        }
        Ok(())
    }

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for SetRegionState {
    const ACTION: Action = Action::SetRegion;
    const EXAMPLE: &'static str =
        r#"{"region": "ap-south", "state": "evacuated", "stand_in": "us-east"}"#;
    // A region without its database must be able to leave. The handler demands a durable record for
    // every other change.
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        let change = format!("{} {}", self.region, self.state.as_str());
        Some(match &self.stand_in {
            None => change,
            Some(other) => format!("{change}, stand-in {other}"),
        })
    }
}

async fn set_region_state(
    failover: Arc<Failover>,
    request: Recorded<SetRegionState>,
) -> Result<Done, AdminError> {
    let (SetRegionState { region, state, stand_in, wait_seconds: wait, is_attended }, action) =
        request.into_parts();
    let change = RegionChange { region, state, stand_in };
    failover.request(&action, &RegionRequest { change, wait, is_attended }).await?;
    Ok(Done {})
}

/// Returns how far a change of a region's state has come, and whether its stand-in serves. It keeps a
/// request with `is_attended` alive.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetRegionProgress {
    /// The region.
    pub region: RegionId,
}

impl AdminRequest for GetRegionProgress {
    type Reply = RegionProgress;
    const ROUTE: Route = Route::get("/v1/regions/progress");
    // A viewer must not prolong the request of a command that was killed.
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

async fn get_region_progress(
    failover: Arc<Failover>,
    request: Authorized<GetRegionProgress>,
) -> Result<RegionProgress, AdminError> {
    failover.progress(&request.region).await
}
