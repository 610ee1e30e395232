//! Requests for the state of the node and of its federation.

use std::{collections::BTreeSet, sync::Arc};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Lane, Route,
    model::{Overview, Probe},
};
use exequatur_consensus::consensus::control::ClusterStatus;
use exequatur_platform::telemetry::health::Health;
use exequatur_policy::operator::{Permission, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    node_view::NodeView,
    parts::{AdminParts, OverviewSource},
};

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.view)).read(get_status);
    api.with(|parts| Arc::clone(&parts.overview)).read(get_overview);
    api.with(|parts| Arc::clone(&parts.health)).read(get_health);
    api.with(|_| ()).read(get_operator);
}

/// Returns the ledger and its members as this node sees them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetStatus {
    /// Lets the leader check the voters first, which may take seconds.
    #[serde(default)]
    pub check_voters: bool,
}

impl AdminRequest for GetStatus {
    type Reply = ClusterStatus;
    const ROUTE: Route = Route::get("/v1/status");
    const PERMISSION: Permission = Permission::View;
}

async fn get_status(
    view: Arc<NodeView>,
    request: Authorized<GetStatus>,
) -> Result<ClusterStatus, AdminError> {
    Ok(if request.check_voters { view.checked_status().await } else { view.status() })
}

/// Asks every node of the federation, and returns what works.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetOverview {}

impl AdminRequest for GetOverview {
    type Reply = Overview;
    const ROUTE: Route = Route::get("/v1/overview");
    const PERMISSION: Permission = Permission::View;
}

async fn get_overview(
    overview: OverviewSource,
    _: Authorized<GetOverview>,
) -> Result<Overview, AdminError> {
    Ok(overview().await)
}

/// Returns what `/readyz` and `/livez` of the operations listener say.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetHealth {}

impl AdminRequest for GetHealth {
    type Reply = Probe;
    const ROUTE: Route = Route::get("/v1/health");
    const PERMISSION: Permission = Permission::View;

    fn lane(&self) -> Lane {
        Lane::Probe
    }
}

async fn get_health(health: Arc<Health>, _: Authorized<GetHealth>) -> Result<Probe, AdminError> {
    Ok(Probe {
        ready: health.readiness().ready,
        restart_reason: health.restart_reason().map(str::to_owned),
        faults: health.faults(),
    })
}

/// Returns the name and the roles of the operator who asks.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetOperator {}

impl AdminRequest for GetOperator {
    type Reply = OperatorIdentity;
    const ROUTE: Route = Route::get("/v1/operator");
    const PERMISSION: Permission = Permission::View;

    // A rollback begins with this request, which costs nothing.
    fn lane(&self) -> Lane {
        Lane::Probe
    }
}

/// An operator, as the node knows them.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OperatorIdentity {
    /// The name in audit records.
    pub name: String,
    /// The roles that are in force.
    pub roles: BTreeSet<Role>,
}

impl OperatorIdentity {
    /// Returns whether one of the roles has a permission.
    #[must_use]
    pub fn may(&self, permission: Permission) -> bool {
        self.roles.iter().any(|role| role.may(permission))
    }
}

async fn get_operator(
    (): (),
    request: Authorized<GetOperator>,
) -> Result<OperatorIdentity, AdminError> {
    let operator = request.operator();
    Ok(OperatorIdentity { name: operator.name().to_owned(), roles: operator.roles().clone() })
}
