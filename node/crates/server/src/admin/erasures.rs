//! Requests about erasures that every region carries out by itself, also later and again.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_policy::{operator::Permission, subject::Subject};
use exequatur_privacy::{Eraser, ErasureState};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ids, parts::AdminParts};
use crate::facade::ActiveFacade;

/// The longest time for which a request waits, in seconds.
const WAIT_SECONDS_MAX: u32 = 10;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| (Arc::clone(&parts.eraser), parts.facade.clone())).record(order_erasure);
    api.with(|parts| Arc::clone(&parts.eraser)).read(show_erasure);
}

/// Orders every region to erase what it has of a user of this region up to now. A region that is away does
/// so when it returns, and each does so again if its database goes back. The order takes effect when its
/// state is first requested, or after a minute. It cannot be withdrawn.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OrderErasure {
    /// The issuer that the user belongs or belonged to.
    pub issuer: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The user's id at the provider. It is neither logged nor recorded, and stays in the region.
    pub value: PersonalText,
}

impl AdminRequest for OrderErasure {
    type Reply = OrderedErasure;
    const ROUTE: Route = Route::post("/v1/erasures");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for OrderErasure {
    const ACTION: Action = Action::EraseSubject;
    const EXAMPLE: &'static str = r#"{"issuer": "https://login.example", "value": "248289761001"}"#;

    /// The id would lead from the record to the person's digest.
    fn audit_target(&self) -> Option<String> {
        Some("order".to_owned())
    }
}

/// An order that the region has saved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OrderedErasure {
    /// Its random id: 32 hexadecimal digits.
    pub id: String,
}

async fn order_erasure(
    (eraser, facade): (Arc<Eraser>, ActiveFacade),
    request: Recorded<OrderErasure>,
) -> Result<OrderedErasure, AdminError> {
    let (OrderErasure { issuer, tenant, value }, action) = request.into_parts();
    let facade = facade.load();
    ids::check_user(facade.policy(), &issuer, value.expose())?;
    let user = Subject { issuer: &issuer, tenant: tenant.as_deref(), value: value.expose() };
    let id = eraser.order(&action, facade.pairwise(), &user).await?;
    Ok(OrderedErasure { id: id.to_string() })
}

/// Returns how far the regions are with an erasure that this region has ordered.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ShowErasure {
    /// The id of the order.
    pub id: String,
    /// The longest time to wait until no region is `waiting`: at most 10 seconds.
    #[serde(default)]
    pub wait_seconds: u32,
}

impl AdminRequest for ShowErasure {
    type Reply = ErasureState;
    const ROUTE: Route = Route::get("/v1/erasures/state");
    const PERMISSION: Permission = Permission::Privacy;

    fn check(&self) -> Result<(), AdminError> {
        if self.wait_seconds > WAIT_SECONDS_MAX {
            return Err(AdminError::malformed(format_args!(
                "`wait_seconds` is {}, but may be at most {WAIT_SECONDS_MAX}",
                self.wait_seconds
            )));
        }
        Ok(())
    }
}

async fn show_erasure(
    eraser: Arc<Eraser>,
    request: Authorized<ShowErasure>,
) -> Result<ErasureState, AdminError> {
    eraser.release_and_wait(&request.id, Duration::from_secs(request.wait_seconds.into())).await
}
