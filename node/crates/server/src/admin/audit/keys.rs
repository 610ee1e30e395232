//! The request for the public keys that verify audit logs.

use exequatur_admin_api::{AdminError, AdminRequest, Authorized, Route};
use exequatur_evidence::key_history::{KeyHistory, KeyHistoryKeeper};
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::operator::Permission;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Returns the audit and witness keys that this region has ever seen, with their logs: also those of
/// removed regions and of earlier ledgers. `exequatur audit export keys` makes verifier keys of them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetKeyHistory {}

impl AdminRequest for GetKeyHistory {
    type Reply = KeyHistory;
    const ROUTE: Route = Route::get("/v1/audit/keys");
    const PERMISSION: Permission = Permission::View;
}

pub(super) async fn get_key_history(
    keeper: KeyHistoryKeeper,
    _: Authorized<GetKeyHistory>,
) -> Result<KeyHistory, AdminError> {
    keeper.current().await.map_err(|error| {
        AdminError::local(format_args!(
            "cannot read the keys of earlier audit logs: {}. Another region may have them too",
            with_causes(&error)
        ))
    })
}
