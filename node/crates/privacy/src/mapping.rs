//! Converts users' ids at a provider to the pseudonyms that a service gets.
//!
//! A pseudonym is computed and not looked up, so the user need not have had a token.

use std::fmt;

use exequatur_admin_api::{AdminError, PersonalText};
use exequatur_core::region::RegionId;
use exequatur_policy::{
    region_policy::{RegionPolicy, Resource},
    subject::{PairwiseKey, Subject, SubjectForm},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

/// The number of ids after which a conversion lets requests for tokens run.
const IDS_PER_TURN: usize = 256;

/// A service, and a provider whose users can get tokens for it.
pub struct SubjectMapping<'p> {
    region: &'p RegionId,
    resource: &'p Resource,
    /// A user of the provider and tenant, whose id is empty.
    blank: Subject<'p>,
}

/// The pseudonyms for the ids of a request.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct MappedSubjects {
    /// What the pseudonyms depend on. Those of two replies belong together only if this is equal.
    pub basis: PseudonymBasis,
    /// True if the service's tokens have the provider's id as `sub`, and no pseudonym yet.
    pub keeps_provider_subjects: bool,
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

impl<'p> SubjectMapping<'p> {
    /// Finds a resource by its `id` or `audience`, and a provider by its name and tenant. The default
    /// of `tenant` is that of the resource.
    ///
    /// # Errors
    /// The policy lacks either, or the users cannot reach the resource. Pseudonyms that no token will
    /// ever have look like all others, and a service that stores them loses its accounts.
    pub fn select(
        policy: &'p RegionPolicy,
        resource: &str,
        provider: &str,
        tenant: Option<&str>,
    ) -> Result<Self, AdminError> {
        let region = &policy.region;
        let resource = policy.resource(resource).ok_or_else(|| {
            AdminError::refused(format_args!(
                "{region} has no such resource: `exequatur config show` lists them. For a service of \
                 another region, ask that region, also while this one is its stand-in"
            ))
        })?;
        let id = &resource.id;
        let tenant = tenant.or(resource.tenant.as_deref());
        if let Some(only) = resource.tenant.as_deref().filter(|only| Some(*only) != tenant) {
            return Err(AdminError::refused(format_args!(
                "only users of the tenant `{only}` get tokens for {id}: name that tenant, or none"
            )));
        }
        let named = || policy.providers.values().filter(|other| other.name == provider);
        let Some(provider) = named().find(|provider| provider.tenant.as_deref() == tenant) else {
            let fault = match named().next() {
                None => "the region has no such provider",
                Some(_) if tenant.is_none() => "the provider has tenants, and none was named",
                Some(_) => "the provider has no such tenant",
            };
            return Err(AdminError::refused(format_args!(
                "{fault}: see `[[provider]]` in `exequatur config show`"
            )));
        };
        let user =
            Subject { issuer: &provider.issuer, tenant: provider.tenant.as_deref(), value: "" };
        if let Some(ids) = resource.provider_subjects.as_ref().filter(|ids| !ids.covers(&user)) {
            return Err(AdminError::refused(format_args!(
                "{id} has the ids of {:?}, and not those of {:?}: name the provider of that issuer",
                ids.issuer, user.issuer
            )));
        }
        Ok(Self { region, resource, blank: user })
    }

    /// Returns `id` of the resource, also if it was selected by its `audience`.
    #[must_use]
    pub fn resource_id(&self) -> &str {
        &self.resource.id
    }

    /// Returns one pseudonym for each id, in the same order. `key` is that of the policy's region.
    pub async fn convert(&self, key: &PairwiseKey, ids: &[PersonalText]) -> MappedSubjects {
        let Self { region, resource, blank } = *self;
        let mut pseudonyms = Vec::with_capacity(ids.len());
        for ids in ids.chunks(IDS_PER_TURN) {
            for id in ids {
                let user = Subject { value: id.expose(), ..blank };
                pseudonyms.push(resource.pseudonym(key, &user));
            }
            yield_now().await;
        }
        let basis = PseudonymBasis {
            region: region.clone(),
            resource: resource.id.clone(),
            sector: resource.sector.clone(),
            issuer: blank.issuer.to_owned(),
            tenant: blank.tenant.map(str::to_owned),
            sample: resource.pseudonym(key, &blank),
        };
        let keeps_provider_subjects = resource.subject == SubjectForm::Provider;
        MappedSubjects { basis, keeps_provider_subjects, pseudonyms }
    }
}

impl fmt::Debug for MappedSubjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MappedSubjects").field("basis", &self.basis).finish_non_exhaustive()
    }
}
