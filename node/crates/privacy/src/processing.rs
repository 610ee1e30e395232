//! What the configuration says about the data of all users: who may get it, why, and for how long (GDPR
//! Article 15(1)).

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::RecordPeriods;
use exequatur_core::region::{Jurisdiction, RegionId};
use exequatur_policy::{
    config::ArchiveContent, region_policy::RegionPolicy, residency::BorderRule,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Custodian;

/// How a region processes the data of its users.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Processing {
    /// The node's region.
    pub home: RegionId,
    /// All regions but tiebreakers, with their jurisdictions.
    pub regions: BTreeMap<RegionId, Option<Jurisdiction>>,
    /// The periods of its records.
    pub periods: RecordPeriods,
    /// Its services, with the names of the claims that each may get.
    pub services: BTreeMap<String, Vec<String>>,
    /// Its `[[border]]` tables.
    pub borders: Vec<PermittedBorder>,
    /// The regions that may stand in for it.
    pub stand_ins: BTreeSet<RegionId>,
    /// The regions whose gateways may forward its users' requests to it, and so see the provider's tokens.
    pub forwarded_by: BTreeSet<RegionId>,
    /// Its archives that get the public parts of records.
    pub archives: Vec<RecordArchive>,
    /// The names of its audit streams.
    pub streams: Vec<String>,
}

/// A border that a region permits.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PermittedBorder {
    /// The region, or the issuer of a server outside the federation.
    pub to: String,
    /// The purposes.
    pub purposes: Vec<String>,
    /// The code of the legal basis.
    pub legal_basis: String,
    /// The claims, with one entry for each source.
    pub claims: BTreeSet<PermittedClaim>,
}

/// A claim that a border permits. Its name alone would not tell the person which data it has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct PermittedClaim {
    /// Its name in the region.
    pub name: String,
    /// The claim of the provider's token from which it is made, as a JSON Pointer. A constant has none.
    pub source: Option<String>,
    /// What is done with the source, such as `keep` or `coarsen to age-over 18`.
    pub action: String,
}

impl PermittedBorder {
    pub(crate) fn new(rule: &BorderRule, policy: &RegionPolicy) -> Self {
        let released = rule.claims.iter().filter_map(|name| policy.claim_sources.get(name));
        let claims = released.flat_map(|claim| &claim.sources).map(|source| PermittedClaim {
            name: source.name.clone(),
            source: source.claim.as_ref().map(ToString::to_string),
            action: source.action.clone(),
        });
        Self {
            to: rule.to.as_str().to_owned(),
            purposes: rule.purposes.clone(),
            legal_basis: rule.legal_basis.code.as_str().to_owned(),
            claims: claims.collect(),
        }
    }
}

/// An archive that gets the public parts of records.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordArchive {
    /// Its name.
    pub name: String,
    /// The jurisdiction of its place.
    pub jurisdiction: Jurisdiction,
    /// The code of the legal basis, if that is not the region's jurisdiction.
    pub legal_basis: Option<String>,
}

impl Processing {
    /// Describes the region of `policy`, with the periods, archives and streams of `custodian`.
    #[must_use]
    pub fn new(policy: &RegionPolicy, custodian: &Custodian) -> Self {
        let regions = policy
            .region_issuers
            .keys()
            .map(|region| (region.clone(), policy.region_jurisdictions.get(region).cloned()));
        let services = policy
            .resources
            .values()
            .map(|resource| (resource.id.clone(), resource.claims.clone()));
        let borders = policy.borders.values().map(|rule| PermittedBorder::new(rule, policy));
        let archives = custodian.settings.archives.iter();
        let archives = archives.filter(|archive| archive.content == ArchiveContent::Records);
        let archives = archives.map(|archive| RecordArchive {
            name: archive.name.clone(),
            jurisdiction: archive.jurisdiction.clone(),
            legal_basis: archive.legal_basis.map(|code| code.as_str().to_owned()),
        });
        let forwarded_by = policy.gateway.iter().flat_map(|gateway| gateway.forwarded_by.keys());
        Self {
            home: policy.region.clone(),
            regions: regions.collect(),
            periods: custodian.periods(),
            services: services.collect(),
            borders: borders.collect(),
            stand_ins: policy.stand_ins.clone(),
            forwarded_by: forwarded_by.cloned().collect(),
            archives: archives.collect(),
            streams: custodian.settings.streams.iter().map(|stream| stream.name.clone()).collect(),
        }
    }
}
