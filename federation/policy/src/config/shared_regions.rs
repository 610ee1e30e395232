//! The ledger's part of `federation.toml`: numbers, identity keys and stand-ins of the regions. Checks
//! each value and compares the regions with each other.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use exequatur_core::{
    fixed::FixedBytes,
    region::{RegionId, RegionNumber},
};
use exequatur_ledger::{IdentityKey, PolicyVersion, REGIONS_MAX, STAND_INS_MAX};

use super::{
    diagnostic::{Location, Report},
    federation::{Federation, FederationFile, SharedRegionTable, region_of},
    federation_settings::{FederationRegion, FederationSettings},
    key::At,
};

/// Values that were already read, to detect duplicates.
#[derive(Default)]
struct UsedValues {
    numbers: BTreeMap<RegionNumber, RegionId>,
    identities: BTreeMap<IdentityKey, RegionId>,
}

/// Reads the ledger's settings. `digest` is the digest of the policy.
pub(super) fn compile(
    root: &At<FederationFile>,
    federation: &Federation,
    digest: [u8; 32],
    report: &mut Report<'_>,
) -> Option<FederationSettings> {
    let identity = root.federation.at()?;
    let tables = root.region.items();
    let mut taken = UsedValues::default();
    let mut regions = BTreeMap::new();
    for table in tables {
        let Some(name) = region_of(table) else { continue };
        let region = region(table, &name, federation, &mut taken, report);
        regions.insert(name, region);
    }
    if regions.len() > REGIONS_MAX {
        let message = format!("a federation has at most {REGIONS_MAX} regions");
        report.error(&root.region.location, message, None);
    }
    Some(FederationSettings {
        name: federation.name.clone(),
        policy: PolicyVersion {
            digest: FixedBytes(digest),
            version: u64::from(identity.version.cloned()?),
        },
        max_rtt: Duration::from_millis(u64::from(identity.max_rtt_ms.cloned()?)),
        regions,
    })
}

/// Registers the owner of a value, and reports a value that already has another owner.
fn take<T: Ord + Display>(
    all: &mut BTreeMap<T, RegionId>,
    what: &str,
    thing: T,
    owner: &RegionId,
    location: &Location,
    report: &mut Report<'_>,
) {
    if let Some(other) = all.get(&thing) {
        report.error(location, format!("{what} `{thing}` already belongs to `{other}`"), None);
        return;
    }
    all.insert(thing, owner.clone());
}

fn region(
    table: &At<SharedRegionTable>,
    name: &RegionId,
    federation: &Federation,
    taken: &mut UsedValues,
    report: &mut Report<'_>,
) -> FederationRegion {
    let number = table.number.cloned();
    let number = number.and_then(|n| u16::try_from(n).ok()).and_then(RegionNumber::new);
    if let Some(number) = number {
        let location = &table.number.location;
        take(&mut taken.numbers, "the number", number, name, location, report);
    }
    let identity = table.identity.text().and_then(|text| identity(&text, report));
    if let Some(key) = identity {
        let location = &table.identity.location;
        take(&mut taken.identities, "the identity key", key, name, location, report);
    }
    FederationRegion {
        number,
        identity,
        ca: table.ca.string(),
        stand_ins: stand_ins(table, name, federation, report),
        witness: table.witness.is_true(),
        prefer_leader: table.prefer_leader.is_true(),
    }
}

fn identity(text: &At<String>, report: &mut Report<'_>) -> Option<IdentityKey> {
    match IdentityKey::parse(&text.value) {
        Ok(key) => Some(key),
        Err(error) => {
            let hint = "copy it from `policy.toml` in the `cluster.directory` of a node";
            let message = format!("`{}` is not an identity key: {error}", text.value);
            report.error(&text.location, message, Some(hint.to_owned()));
            None
        }
    }
}

fn stand_ins(
    table: &At<SharedRegionTable>,
    name: &RegionId,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Vec<RegionId> {
    let mut found = Vec::new();
    for text in table.stand_ins.texts() {
        let Some(stand_in) = federation.region(&text, report) else { continue };
        if stand_in == *name {
            report.error(&text.location, "a region cannot stand in for itself", None);
        } else if found.contains(&stand_in) {
            report.error(&text.location, format!("`{stand_in}` is listed twice"), None);
        } else {
            found.push(stand_in);
        }
    }
    if found.len() > STAND_INS_MAX {
        let message = format!("a region has at most {STAND_INS_MAX} stand-ins");
        report.error(&table.stand_ins.location, message, None);
    }
    found
}

#[cfg(test)]
#[path = "shared_regions_test.rs"]
mod tests;
