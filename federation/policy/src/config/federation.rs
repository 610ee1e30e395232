//! Reads the regions and the shared provider settings of `federation.toml`. The module
//! `shared_regions` reads the ledger's settings of the same file.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::{Jurisdiction, RegionId};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::{Location, Report, meant},
    federation_settings::FederationSettings,
    key::{At, Key, List, Map, Required},
    scalar::{AuthoritiesFile, Name},
    schema::{Mark, Scope},
    shared_regions, uri,
};
use crate::{
    claims::Pointer,
    trust::{HomeRegion, ServicesHome, UserHome},
};

/// The maximum round-trip time in milliseconds. With this value, a failover takes almost two
/// minutes.
const RTT_MS_MAX: u32 = 5_000;

#[derive(Deserialize, JsonSchema)]
#[schemars(title = "Exequatur: what all regions of a federation share")]
pub(super) struct FederationFile {
    /// The federation's identity.
    pub(super) federation: Required<FederationTable>,
    /// A region of the federation.
    pub(super) region: Required<List<SharedRegionTable>>,
    /// Settings of a global identity provider that all regions share.
    pub(super) upstream: Required<List<SharedUpstreamTable>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct FederationTable {
    /// The federation's name.
    pub(super) name: Required<Name>,
    /// Version of the policy in this file. Increase it with every change of the policy.
    #[schemars(range(min = 1), extend("default" = 1))]
    pub(super) version: Key<u32>,
    /// Maximum round-trip time between nodes of two regions, in milliseconds: the 99.9th percentile
    /// and a reserve of a tenth. Raft heartbeats and election timeouts depend on it.
    #[schemars(range(min = 1, max = RTT_MS_MAX), extend("default" = 250))]
    #[schemars(transform = Scope::Operational)]
    pub(super) max_rtt_ms: Key<u32>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SharedRegionTable {
    /// The region's name.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<String>,
    /// The region's jurisdiction.
    pub(super) jurisdiction: Required<String>,
    /// `iss` of every token that the region issues.
    pub(super) issuer: Required<String>,
    /// The region's number in the ledger. Never reuse it for another region. If no region has a
    /// number, the region of each region file has a ledger of its own, and the number 1 in it.
    #[schemars(range(min = 1, max = 65_535))]
    pub(super) number: Key<u32>,
    /// The public key that verifies the region's ledger proposals. `exequatur region admit` writes
    /// it. A region uses its own key if the file has none; other regions need it.
    pub(super) identity: Key<String>,
    /// PEM file of the CA that signs the certificates of this region's nodes, relative to the
    /// directory of federation.toml. Without it, the region's identity key signs them.
    #[schemars(transform = Scope::Operational)]
    pub(super) ca: Key<AuthoritiesFile>,
    /// Regions that may serve this region's users while it is evacuated. None by default.
    pub(super) stand_ins: Key<List<String>>,
    /// Whether the region cosigns audit checkpoints of other regions.
    #[schemars(extend("default" = true))]
    pub(super) witness: Key<bool>,
    /// Whether a node of this region is preferred as Raft leader.
    #[schemars(extend("default" = false), transform = Scope::Operational)]
    pub(super) prefer_leader: Key<bool>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SharedUpstreamTable {
    /// Its name in the regions' files.
    #[schemars(transform = Mark::Id)]
    pub(super) name: Required<Name>,
    /// `aud` values of tokens for this federation. A token must contain one of them.
    pub(super) audience: Required<List<String>>,
    /// How the home region of the provider's users is determined: `{ from = "/claim", map = { value
    /// = "region" } }`, or `{ fixed = "region" }`.
    pub(super) home_region: Required<HomeTable>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct HomeTable {
    /// Home region of all users of this provider. Write either this or `from`.
    pub(super) fixed: Key<String>,
    /// The claim that determines the home region. A token without it is refused.
    pub(super) from: Key<Pointer>,
    /// Maps values of that claim to regions. A token with a value that is not listed is refused.
    pub(super) map: Key<Map<String>>,
    /// Home region of services: "here" (the region that receives the request), a region's name, or
    /// "refuse".
    #[schemars(extend("default" = "refuse"))]
    pub(super) services: Key<String>,
}

/// The settings that all regions share.
#[derive(Clone, Debug, Default)]
pub(super) struct Federation {
    pub(super) name: String,
    pub(super) regions: BTreeMap<RegionId, SharedRegion>,
    pub(super) upstreams: BTreeMap<String, SharedUpstream>,
    /// The names of regions and upstreams with errors. References to them cause no further finding.
    pub(super) invalid: BTreeSet<String>,
    pub(super) settings: Option<FederationSettings>,
}

#[derive(Clone, Debug)]
pub(super) struct SharedRegion {
    pub(super) jurisdiction: Jurisdiction,
    pub(super) issuer: String,
}

#[derive(Clone, Debug)]
pub(super) struct SharedUpstream {
    pub(super) audience: Vec<String>,
    pub(super) home: HomeRegion,
}

impl Federation {
    pub(super) fn region_names(&self) -> Vec<&str> {
        self.regions.keys().map(RegionId::as_str).collect()
    }

    /// Returns the region with this name, and reports an unknown name.
    pub(super) fn region(&self, text: &At<String>, report: &mut Report<'_>) -> Option<RegionId> {
        let found = self.regions.keys().find(|r| r.as_str() == text.value);
        if found.is_none() && !self.invalid.contains(&text.value) {
            let message = format!("`{}` is not a region in federation.toml", text.value);
            report.error(&text.location, message, meant(&text.value, &self.region_names()));
        }
        found.cloned()
    }
}

/// Reads `federation.toml`. `digest` is the digest of the policy.
pub(super) fn compile(
    table: &At<FederationFile>,
    digest: [u8; 32],
    report: &mut Report<'_>,
) -> Federation {
    let mut federation = Federation::default();
    if let Some(name) = table.federation.at().and_then(|t| t.name.text()) {
        federation.name = name.value;
    }
    regions(table, &mut federation, report);
    upstreams(table, &mut federation, report);
    federation.settings = shared_regions::compile(table, &federation, digest, report);
    federation
}

fn regions(table: &At<FederationFile>, federation: &mut Federation, report: &mut Report<'_>) {
    for region in table.region.items() {
        if let Some((id, shared)) = shared_region(region, report) {
            let issuer_taken = federation.regions.values().any(|r| r.issuer == shared.issuer);
            if issuer_taken {
                let message = format!("two regions have the issuer `{}`", shared.issuer);
                report.error(&region.issuer.location, message, None);
            }
            if federation.regions.insert(id.clone(), shared).is_some() {
                let location = &region.name.location;
                report.error(location, format!("two regions are named `{id}`"), None);
            }
        } else if let Some(name) = region.name.text() {
            federation.invalid.insert(name.value);
        }
    }
}

fn upstreams(table: &At<FederationFile>, federation: &mut Federation, report: &mut Report<'_>) {
    for upstream in table.upstream.items() {
        let home = upstream.home_region.at().and_then(|t| home(t, federation, report));
        let audience = upstream.audience.strings();
        if upstream.audience.is_set && audience.is_empty() {
            let message =
                "`audience` is empty, so the federation would refuse every token of this provider";
            report.error(&upstream.audience.location, message, None);
        }
        let Some(name) = upstream.name.text() else { continue };
        let Some(home) = home else {
            federation.invalid.insert(name.value);
            continue;
        };
        let shared = SharedUpstream { audience, home };
        if federation.upstreams.insert(name.value.clone(), shared).is_some() {
            let message = format!("two upstreams are named `{}`", name.value);
            report.error(&name.location, message, None);
        }
    }
}

fn shared_region(
    table: &At<SharedRegionTable>,
    report: &mut Report<'_>,
) -> Option<(RegionId, SharedRegion)> {
    let id = region_id(table.name.text(), report);
    let jurisdiction = jurisdiction(table.jurisdiction.text(), report);
    let issuer = region_issuer(table.issuer.text(), report);
    Some((id?, SharedRegion { jurisdiction: jurisdiction?, issuer: issuer? }))
}

/// Returns the name of a `[[region]]`, or `None` if it is invalid. That error was already reported.
pub(super) fn region_of(table: &At<SharedRegionTable>) -> Option<RegionId> {
    RegionId::new(&table.name.text()?.value).ok()
}

/// Reads a region's name, and reports an invalid one.
pub(super) fn region_id(text: Option<At<String>>, report: &mut Report<'_>) -> Option<RegionId> {
    let text = text?;
    parsed(&text.location, RegionId::new(&text.value), report)
}

/// Reads a jurisdiction, and reports an invalid one.
pub(super) fn jurisdiction(
    text: Option<At<String>>,
    report: &mut Report<'_>,
) -> Option<Jurisdiction> {
    let text = text?;
    parsed(&text.location, Jurisdiction::new(&text.value), report)
}

/// Reads a region's issuer, and reports an invalid one.
pub(super) fn region_issuer(text: Option<At<String>>, report: &mut Report<'_>) -> Option<String> {
    let text = text?;
    if text.value.ends_with('/') {
        let message = format!("`{}` is not a valid issuer: it ends in a slash", text.value);
        report.error(&text.location, message, None);
        return None;
    }
    uri::url(&text, report).map(|_| text.value)
}

fn parsed<T, E: std::fmt::Display>(
    location: &Location,
    result: Result<T, E>,
    report: &mut Report<'_>,
) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            report.error(location, error.to_string(), None);
            None
        }
    }
}

fn home(
    table: &At<HomeTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<HomeRegion> {
    let services = services(table, federation, report);
    let people = match (table.fixed.text(), table.from.cloned()) {
        (Some(fixed), None) => UserHome::Fixed(federation.region(&fixed, report)?),
        (None, Some(from)) => UserHome::Claim { from, map: home_map(table, federation, report) },
        _ if table.from.is_set && !table.fixed.is_set => return None,
        _ => {
            let hint = "write { from = \"/claim\", map = { value = \"region\" } }, or { fixed = \
                        \"region\" } if all users have the same home region";
            let message = "the home region needs exactly one of `from` and `fixed`";
            report.error(&table.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    if table.fixed.is_set && table.map.is_set {
        let message = "`map` is only valid with `from`, not with `fixed`";
        report.error(&table.map.location, message, None);
    }
    Some(HomeRegion { people, services: services? })
}

fn home_map(
    table: &At<HomeTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<String, RegionId> {
    let mut map = BTreeMap::new();
    for (value, region) in table.map.entries() {
        if let Some(region) = federation.region(region, report) {
            map.insert(value.clone(), region);
        }
    }
    if table.map.entries().next().is_none() {
        let message = "`map` is missing or empty, so no user would have a home region";
        report.error(&table.map.location, message, None);
    }
    map
}

fn services(
    table: &At<HomeTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<ServicesHome> {
    let text = table.services.text()?;
    match text.value.as_str() {
        "here" => Some(ServicesHome::Here),
        "refuse" => Some(ServicesHome::Refuse),
        _ => federation.region(&text, report).map(ServicesHome::Region),
    }
}
