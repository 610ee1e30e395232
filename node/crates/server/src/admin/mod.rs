//! The requests of operators, one file a noun. Each request is one type with its reply, its permission and
//! its audit target, and its handler follows it. [`exequatur_admin_api`] has the dispatcher that they all
//! pass, and the client.

pub mod agreements;
pub mod audit;
pub mod blocks;
pub mod copies;
pub mod disclosures;
pub mod drills;
pub mod erasures;
pub mod failover;
pub mod holds;
mod ids;
mod key_store;
pub mod keys;
pub mod lost_records;
mod node_view;
pub mod nodes;
mod parts;
pub mod pseudonyms;
pub mod regions;
pub mod revisions;
pub mod revocations;
mod revoker;
pub mod status;
pub mod subject_map;
pub mod subjects;
#[cfg(test)]
mod tests;

use exequatur_admin_api::{AdminError, AdminRequest, Api, Authorized, Route};
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub(crate) use self::{
    key_store::KeyStoreAccess,
    node_view::NodeView,
    parts::{AdminParts, OverviewSource},
    revoker::Revoker,
};

/// Returns all routes.
pub(crate) fn api() -> Api<AdminParts> {
    let mut api = Api::default();
    agreements::routes(&mut api);
    audit::routes(&mut api);
    blocks::routes(&mut api);
    copies::routes(&mut api);
    disclosures::routes(&mut api);
    drills::routes(&mut api);
    erasures::routes(&mut api);
    holds::routes(&mut api);
    keys::routes(&mut api);
    lost_records::routes(&mut api);
    nodes::routes(&mut api);
    pseudonyms::routes(&mut api);
    regions::routes(&mut api);
    revisions::routes(&mut api);
    revocations::routes(&mut api);
    status::routes(&mut api);
    subject_map::routes(&mut api);
    subjects::routes(&mut api);
    api.with(|_| ()).read(get_open_api);
    api
}

/// Returns the OpenAPI document of the admin API.
#[must_use]
pub fn openapi() -> Value {
    api().openapi()
}

/// Returns the OpenAPI document of the release that the node runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetOpenApi {}

impl AdminRequest for GetOpenApi {
    type Reply = Map<String, Value>;
    const ROUTE: Route = Route::get("/v1/openapi.json");
    const PERMISSION: Permission = Permission::View;
}

async fn get_open_api((): (), _: Authorized<GetOpenApi>) -> Result<Map<String, Value>, AdminError> {
    serde_json::from_value(openapi()).map_err(AdminError::local)
}
