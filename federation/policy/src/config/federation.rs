//! Reads the regions and the shared provider settings of `federation.toml`. The module `nodes`
//! reads the ledger's settings of the same file.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::region::{Jurisdiction, RegionId};

use super::{
    diagnostic::{Location, Report, meant},
    federation_settings::FederationSettings,
    nodes,
    table::{At, Table},
    uri,
};
use crate::trust::{HomeRegion, ServicesHome, UserHome};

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

/// Reads `federation.toml`.
pub(super) fn compile(table: &Table<'_>, report: &mut Report<'_>) -> Federation {
    let mut federation = Federation::default();
    if let Some(name) = table.table("federation").and_then(|t| t.text("name")) {
        federation.name = name.value;
    }
    regions(table, &mut federation, report);
    upstreams(table, &mut federation, report);
    federation.settings = nodes::compile(table, &federation, table.digest(), report);
    federation
}

fn regions(table: &Table<'_>, federation: &mut Federation, report: &mut Report<'_>) {
    for region in table.tables("region") {
        if let Some((id, shared)) = shared_region(&region, report) {
            let issuer_taken = federation.regions.values().any(|r| r.issuer == shared.issuer);
            if issuer_taken {
                let message = format!("two regions have the issuer `{}`", shared.issuer);
                report.error(&region.location_of("issuer"), message, None);
            }
            if federation.regions.insert(id.clone(), shared).is_some() {
                let location = region.location_of("name");
                report.error(&location, format!("two regions are named `{id}`"), None);
            }
        } else if let Some(name) = region.text("name") {
            federation.invalid.insert(name.value);
        }
    }
}

fn upstreams(table: &Table<'_>, federation: &mut Federation, report: &mut Report<'_>) {
    for upstream in table.tables("upstream") {
        let home = upstream.table("home_region").and_then(|t| home(&t, federation, report));
        let audience = upstream.strings("audience");
        if upstream.has("audience") && audience.is_empty() {
            let message =
                "`audience` is empty, so the federation would refuse every token of this provider";
            report.error(&upstream.location_of("audience"), message, None);
        }
        let Some(name) = upstream.text("name") else { continue };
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

fn shared_region(table: &Table<'_>, report: &mut Report<'_>) -> Option<(RegionId, SharedRegion)> {
    let id = region_id(table.text("name"), report);
    let jurisdiction = jurisdiction(table.text("jurisdiction"), report);
    let issuer = region_issuer(table.text("issuer"), report);
    Some((id?, SharedRegion { jurisdiction: jurisdiction?, issuer: issuer? }))
}

/// Returns the name of a `[[region]]`, or `None` if it is invalid. That error was already reported.
pub(super) fn region_of(table: &Table<'_>) -> Option<RegionId> {
    RegionId::new(&table.text("name")?.value).ok()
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

fn home(table: &Table<'_>, federation: &Federation, report: &mut Report<'_>) -> Option<HomeRegion> {
    let services = services(table, federation, report);
    let people = match (table.text("fixed"), table.pointer("from")) {
        (Some(fixed), None) => UserHome::Fixed(federation.region(&fixed, report)?),
        (None, Some(from)) => {
            UserHome::Claim { from: from.value, map: home_map(table, federation, report) }
        }
        _ if table.has("from") && !table.has("fixed") => return None,
        _ => {
            let hint = "write { from = \"/claim\", map = { value = \"region\" } }, or { fixed = \
                        \"region\" } if all users have the same home region";
            let message = "the home region needs exactly one of `from` and `fixed`";
            report.error(&table.location, message, Some(hint.to_owned()));
            return None;
        }
    };
    if table.has("fixed") && table.has("map") {
        let message = "`map` is only valid with `from`, not with `fixed`";
        report.error(&table.location_of("map"), message, None);
    }
    Some(HomeRegion { people, services: services? })
}

fn home_map(
    table: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<String, RegionId> {
    let mut map = BTreeMap::new();
    for (value, region) in table.pairs("map") {
        let Some(name) = region.value.as_str() else { continue };
        let text = At { value: name.to_owned(), location: region.location };
        if let Some(region) = federation.region(&text, report) {
            map.insert(value, region);
        }
    }
    if map.is_empty() && table.pairs("map").is_empty() {
        let message = "`map` is missing or empty, so no user would have a home region";
        report.error(&table.location_of("map"), message, None);
    }
    map
}

fn services(
    table: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<ServicesHome> {
    let text = table.text("services")?;
    match text.value.as_str() {
        "here" => Some(ServicesHome::Here),
        "refuse" => Some(ServicesHome::Refuse),
        _ => federation.region(&text, report).map(ServicesHome::Region),
    }
}
