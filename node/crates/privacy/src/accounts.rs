//! What the configuration and the ledger say about one person: their names at services, and their blocks.

use exequatur_core::time::UnixTime;
use exequatur_ledger::{Target, revocation::BlockInForce};
use exequatur_policy::{
    region_policy::RegionPolicy,
    subject::{PairwiseKey, Subject},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The name by which a service knows a user, or would know them.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccount {
    /// The id of the `[[resource]]`.
    pub service: String,
    /// `sub` of its tokens.
    pub sub: String,
    /// True if its tokens have the user's id at the provider, as `sub` or `provider_sub`.
    pub gets_provider_id: bool,
}

/// Returns the user's name at each service that is open to their tenant.
pub(crate) fn service_accounts(
    policy: &RegionPolicy,
    key: &PairwiseKey,
    user: &Subject<'_>,
    now: UnixTime,
) -> Vec<ServiceAccount> {
    let resources = policy.resources.values();
    let open = resources
        .filter(|resource| resource.tenant.is_none() || resource.tenant.as_deref() == user.tenant);
    let accounts = open.map(|resource| ServiceAccount {
        service: resource.id.clone(),
        sub: resource.subject_of(key, user),
        gets_provider_id: resource.gets_provider_id(user, now),
    });
    accounts.collect()
}

/// A block of a person or service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PersonBlock {
    /// `operator`, or `provider` if an event of the identity provider has caused the block.
    pub source: String,
    /// The time of the operator's request, or of the provider's event. Of several, it is the latest.
    pub since: UnixTime,
    /// The time at which the block ends, unless it is lifted before.
    pub until: UnixTime,
    /// False if the ledger does not have the block yet, so that it is in force in this region only.
    pub agreed: bool,
}

impl From<&BlockInForce> for PersonBlock {
    fn from(block: &BlockInForce) -> Self {
        let is_of_provider = matches!(block.target, Target::Account(_));
        Self {
            source: if is_of_provider { "provider" } else { "operator" }.to_owned(),
            since: block.since(),
            until: block.until,
            agreed: block.is_agreed,
        }
    }
}
