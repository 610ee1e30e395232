//! The conversion of users' ids at a provider to the pseudonyms that a service gets.
//!
//! A pseudonym is computed and not looked up, so the user need not have had a token. The node keeps
//! nothing between requests: a long file is many requests, and any machine of the region answers each.

use std::fmt;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Lane, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_core::region::RegionId;
use exequatur_exchange::verified::SUBJECT_BYTES_MAX;
use exequatur_policy::{
    operator::Permission,
    region_policy::{RegionPolicy, Resource},
    subject::{Subject, SubjectForm},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use super::parts::AdminParts;
use crate::facade::ActiveFacade;

/// The number of ids after which the handler lets requests for tokens run.
const IDS_PER_TURN: usize = 256;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.facade.clone()).record(map_subjects);
}

/// Returns the pseudonyms that users of this region have at a service. The node cannot tell whether an id
/// belongs to a user: every text has a pseudonym.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MapSubjects {
    /// `id` or `audience` of the `[[resource]]`.
    pub resource: String,
    /// The name of the `[[upstream]]` that has given out the ids.
    pub upstream: String,
    /// The provider's tenant, if it has several. The default is `tenant` of the resource.
    pub tenant: Option<String>,
    /// 1 to 10,000 ids of at most 255 bytes each. They are neither logged nor recorded.
    pub ids: Vec<PersonalText>,
}

/// The pseudonyms for the ids of a request.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct MappedSubjects {
    /// What the pseudonyms depend on. Those of two replies belong together only if this is equal.
    pub basis: PseudonymBasis,
    /// True if the service's tokens have the provider's id as `sub`, and no pseudonym yet.
    pub keeps_provider_ids: bool,
    /// One pseudonym for each id, in the same order.
    pub pseudonyms: Vec<String>,
}

/// Everything but the id that determines a pseudonym. A revision can change it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PseudonymBasis {
    /// The region whose key is used.
    pub region: RegionId,
    /// `id` of the resource.
    pub resource: String,
    /// `sector` of the resource.
    pub sector: String,
    /// The issuer that the users belong to.
    pub issuer: String,
    /// Their tenant, if the provider has several.
    pub tenant: Option<String>,
    /// The pseudonym of the empty id, which no user has. It also differs with the key and with the form.
    pub sample: String,
}

impl MapSubjects {
    /// The maximum number of ids. Each request has two audit records, so a million ids have 200.
    pub const IDS_MAX: usize = 10_000;
    /// The maximum length of an id in bytes. A user with a longer one gets no token.
    pub const ID_BYTES_MAX: usize = SUBJECT_BYTES_MAX;

    fn target(&self, resource: &str) -> String {
        format!("ids: {}, resource: {resource}", self.ids.len())
    }

    /// Returns the resource, and a user of the upstream and tenant whose id is empty.
    ///
    /// Pseudonyms that no token will ever have look like all others, and a service that stores them
    /// loses its accounts. So users who cannot reach the resource are refused.
    fn select<'p>(
        &self,
        policy: &'p RegionPolicy,
    ) -> Result<(&'p Resource, Subject<'p>), AdminError> {
        let region = &policy.region;
        let resource = policy.resource(&self.resource).ok_or_else(|| {
            AdminError::refused(format_args!(
                "{region} has no such resource: `exequatur config show` lists them. For a service of \
                 another region, ask that region, also while this one is its stand-in"
            ))
        })?;
        let id = &resource.id;
        let tenant = self.tenant.as_deref().or(resource.tenant.as_deref());
        if let Some(only) = resource.tenant.as_deref().filter(|only| Some(*only) != tenant) {
            return Err(AdminError::refused(format_args!(
                "only users of the tenant `{only}` get tokens for {id}: name that tenant, or none"
            )));
        }
        let named = || policy.upstreams.values().filter(|upstream| upstream.name == self.upstream);
        let Some(upstream) = named().find(|upstream| upstream.tenant.as_deref() == tenant) else {
            let fault = match named().next() {
                None => "the region has no such upstream",
                Some(_) if tenant.is_none() => "the upstream has tenants, and none was named",
                Some(_) => "the upstream has no such tenant",
            };
            return Err(AdminError::refused(format_args!(
                "{fault}: see `[[upstream]]` in `exequatur config show`"
            )));
        };
        let user =
            Subject { issuer: &upstream.issuer, tenant: upstream.tenant.as_deref(), value: "" };
        if let Some(ids) = resource.provider_ids.as_ref().filter(|ids| !ids.covers(&user)) {
            return Err(AdminError::refused(format_args!(
                "{id} has the ids of {:?}, and not those of {:?}: name the upstream of that issuer",
                ids.issuer, user.issuer
            )));
        }
        Ok((resource, user))
    }
}

impl fmt::Debug for MappedSubjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MappedSubjects").field("basis", &self.basis).finish_non_exhaustive()
    }
}

impl AdminRequest for MapSubjects {
    type Reply = MappedSubjects;
    const ROUTE: Route = Route::post("/v1/subjects/map");
    const PERMISSION: Permission = Permission::Privacy;
    const BYTES_MAX: usize = 2 * 1024 * 1024;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn check(&self) -> Result<(), AdminError> {
        let count = self.ids.len();
        if !(1..=Self::IDS_MAX).contains(&count) {
            return Err(AdminError::malformed(format_args!(
                "`ids` has {count} ids, but must have 1 to {}",
                Self::IDS_MAX
            )));
        }
        match self.ids.iter().position(|id| id.expose().len() > Self::ID_BYTES_MAX) {
            Some(index) => Err(AdminError::malformed(format_args!(
                "`ids[{index}]` is longer than {} bytes, so it is the id of no user",
                Self::ID_BYTES_MAX
            ))),
            None => Ok(()),
        }
    }
}

impl RecordedRequest for MapSubjects {
    const ACTION: Action = Action::MapSubjects;
    const EXAMPLE: &'static str = r#"{"resource": "https://api.eu.example/orders", "upstream": "global", "ids": ["248289761001"]}"#;
    const KEEPS_REPLY: bool = false;

    fn audit_target(&self) -> Option<String> {
        Some(self.target(&self.resource))
    }
}

async fn map_subjects(
    facade: ActiveFacade,
    request: Recorded<MapSubjects>,
) -> Result<MappedSubjects, AdminError> {
    // One state serves the whole request, also during an `apply`.
    let facade = facade.load();
    let (resource, blank) = request.select(facade.policy())?;
    // The request may have the short name, which a later revision can give to another service.
    request.action().set_target(request.target(&resource.id));
    let mut pseudonyms = Vec::with_capacity(request.ids.len());
    for ids in request.ids.chunks(IDS_PER_TURN) {
        for id in ids {
            let user = Subject { value: id.expose(), ..blank };
            pseudonyms.push(resource.pseudonym(facade.pairwise(), &user));
        }
        yield_now().await;
    }
    let basis = PseudonymBasis {
        region: facade.policy().region.clone(),
        resource: resource.id.clone(),
        sector: resource.sector.clone(),
        issuer: blank.issuer.to_owned(),
        tenant: blank.tenant.map(str::to_owned),
        sample: resource.pseudonym(facade.pairwise(), &blank),
    };
    let keeps_provider_ids = resource.subject == SubjectForm::Provider;
    Ok(MappedSubjects { basis, keeps_provider_ids, pseudonyms })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(count: usize, bytes: usize) -> Result<(), String> {
        let mut request: MapSubjects = serde_json::from_str(MapSubjects::EXAMPLE).unwrap();
        request.ids = vec![PersonalText::try_from("x".repeat(bytes)).unwrap(); count];
        request.check().map_err(|error| error.message)
    }

    #[test]
    fn number_and_length_of_ids_are_limited() {
        assert_eq!(check(10_000, 255), Ok(()));
        assert!(check(0, 1).unwrap_err().contains("has 0 ids"));
        assert!(check(10_001, 1).unwrap_err().contains("has 10001 ids"));
        assert!(check(1, 256).unwrap_err().starts_with("`ids[0]` is longer than 255 bytes"));
    }
}
