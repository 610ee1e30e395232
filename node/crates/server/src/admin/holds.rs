//! Requests about legal holds, which keep audit records from being deleted or erased.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Done, Recorded, RecordedRequest, Route,
};
use exequatur_audit::{Action, LegalHold};
use exequatur_evidence::retention::{legal_holds, set_hold};
use exequatur_policy::{client::ClientId, operator::Permission};
use exequatur_privacy::{CustodianSource, retention_error};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::parts::AdminParts;
use crate::facade::ActiveFacade;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.custodian)).read(list_holds).record(release_hold);
    api.with(|parts| (Arc::clone(&parts.custodian), parts.facade.clone())).record(add_hold);
}

/// Returns the region's holds by name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListHolds {}

impl AdminRequest for ListHolds {
    type Reply = BTreeMap<String, LegalHold>;
    const ROUTE: Route = Route::get("/v1/holds");
    const PERMISSION: Permission = Permission::View;
}

async fn list_holds(
    custodian: CustodianSource,
    _: Authorized<ListHolds>,
) -> Result<BTreeMap<String, LegalHold>, AdminError> {
    let store = custodian()?.store;
    Ok(legal_holds(store.as_ref()).await.map_err(retention_error)?.by_name)
}

/// Adds a legal hold. It is in force on all machines of the region when the reply comes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddHold {
    /// The name of the legal hold. The audit log keeps it for years, so it should name no person.
    pub name: String,
    /// The records to hold.
    pub hold: LegalHold,
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
}

impl AdminRequest for AddHold {
    type Reply = AddedHold;
    const ROUTE: Route = Route::post("/v1/holds");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for AddHold {
    const ACTION: Action = Action::Hold;
    const EXAMPLE: &'static str = r#"{"name": "case-4711", "hold": {"from": 1790812800}}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("add {} {}", self.name, json!(self.hold)))
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

/// A legal hold that is in force.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AddedHold {
    /// False if the legal hold names a client that the region does not have now, which may be a
    /// mistake.
    pub knows_client: bool,
}

async fn add_hold(
    (custodian, facade): (CustodianSource, ActiveFacade),
    request: Recorded<AddHold>,
) -> Result<AddedHold, AdminError> {
    let (AddHold { name, hold, .. }, action) = request.into_parts();
    let client = hold.client.as_deref().map(ClientId::new);
    let store = custodian()?.store;
    set_hold(&action, store.as_ref(), &name, Some(hold)).await.map_err(retention_error)?;
    let facade = facade.load();
    let mut served = std::iter::once(&facade).chain(facade.stand_ins());
    let knows_client =
        client.is_none_or(|id| served.any(|region| region.policy().clients.contains_key(&id)));
    Ok(AddedHold { knows_client })
}

/// Ends a legal hold. Records that have become due meanwhile are deleted within an hour, so it
/// needs `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseHold {
    /// The name of the legal hold. The audit log keeps it for years, so it should name no person.
    pub name: String,
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
}

impl AdminRequest for ReleaseHold {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/holds/release");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for ReleaseHold {
    const ACTION: Action = Action::Hold;
    const EXAMPLE: &'static str = r#"{"name": "case-4711"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("end {}", self.name))
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

async fn release_hold(
    custodian: CustodianSource,
    request: Recorded<ReleaseHold>,
) -> Result<Done, AdminError> {
    let store = custodian()?.store;
    set_hold(request.action(), store.as_ref(), &request.name, None)
        .await
        .map_err(retention_error)?;
    Ok(Done {})
}
