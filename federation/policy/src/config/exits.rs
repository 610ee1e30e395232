//! Finds the entries of the files that let data out, adds their flows and the guarantees to a
//! configuration, and closes each entry that breaks one.

use std::collections::BTreeSet;

use exequatur_core::region::{Jurisdiction, RegionId};

use super::{
    border,
    compiled::CompiledConfig,
    diagnostic::{Location, Report},
    federation::StandInEntry,
    key::At,
    misspellings, never, published,
    region_file::RegionFile,
};
use crate::{
    flows::{DeclaredExit, Exit, derive, field_sources},
    guarantee::{breaches, close},
    residency::GuardedClaims,
};

/// Completes a configuration whose tables have been read. `report` gets the mistakes of the file, and
/// `breach_report` an error for each receiver of each exit that breaks a guarantee. Those do not keep the
/// file from compiling, because another region can cause them.
pub(super) fn complete(
    compiled: &mut CompiledConfig,
    root: &At<RegionFile>,
    report: &mut Report<'_>,
    breach_report: &mut Report<'_>,
) {
    let own = [&compiled.description.profile.jurisdiction, &compiled.policy.jurisdiction];
    let tables = root.never.items().iter();
    let guarantees = tables.map(|table| never::compile(table, own, &compiled.policy.rules, report));
    compiled.guarantees = guarantees.collect();
    never::check_size(root.never.items(), &compiled.guarantees, report);
    // A rule with an error is missing, so a right location could pass for a misspelt one.
    if !report.has_errors() {
        misspellings::check(root, compiled, report);
    }
    published::check(root, compiled, report);
    let (exits, locations): (Vec<_>, Vec<_>) = declared(root, report).into_iter().unzip();
    compiled.flows = derive(compiled, &exits).into();
    compiled.policy.field_sources = field_sources(compiled).into();
    compiled.policy.guarded = guarded(compiled).into();
    let found = breaches(&compiled.guarantees, &compiled.flows);
    for (DeclaredExit { exit, .. }, location) in exits.iter().zip(&locations) {
        let mut reported = BTreeSet::new();
        for breach in found.iter().filter(|breach| breach.flow.exit == *exit) {
            close(compiled, exit);
            if reported.insert(&breach.flow.receiver) {
                breach_report.error(location, breach.to_string(), Some(breach.remedy()));
            }
        }
    }
    compiled.breaches = found;
}

/// Returns the claims that guarantees keep from the receiver of each border, or from a stand-in of it. No
/// other exit takes single claims out: a token that other regions introspect is wrapped, or has none.
fn guarded(compiled: &CompiledConfig) -> GuardedClaims {
    let mut guarded = GuardedClaims::default();
    let receivers = compiled.flows.iter().filter_map(|flow| {
        let Exit::Border(id) = &flow.exit else { return None };
        Some((id, flow.receiver.jurisdiction.as_ref()))
    });
    for (id, place) in receivers.collect::<BTreeSet<_>>() {
        for guarantee in &compiled.guarantees {
            if !place.is_some_and(|place| guarantee.outside.contains(place)) {
                guarded.add(id, guarantee.covered_claims());
            }
        }
    }
    guarded
}

/// Returns the exits as the files name them, also those to regions that the federation document lacks.
fn declared(root: &At<RegionFile>, report: &Report<'_>) -> Vec<(DeclaredExit, Location)> {
    let entry = |exit: Exit, at: &Location| {
        let place = report.place(at);
        (DeclaredExit { exit, place, jurisdiction: None, address: None, basis: None }, at.clone())
    };
    let region = |name: &str| RegionId::new(name).ok();
    let jurisdiction = |name: Option<&str>| Jurisdiction::new(name?).ok();
    let mut exits = Vec::new();
    for table in root.border.items() {
        let Some(id) = border::id(table) else { continue };
        let (mut exit, at) = entry(Exit::Border(id), &table.location);
        exit.jurisdiction = jurisdiction(table.jurisdiction.as_str());
        exits.push((exit, at));
    }
    for table in root.resource.items() {
        for reader in table.introspect_in.items() {
            let Some((resource, region)) = table.id.string().zip(region(reader)) else { continue };
            exits.push(entry(Exit::Introspection { resource, region }, &reader.location));
        }
    }
    for table in root.provider.items() {
        for (name, url) in table.forward_logouts.entries() {
            let Some((provider, region)) = table.name.string().zip(region(name)) else { continue };
            let (mut exit, at) = entry(Exit::Logouts { provider, region }, &url.location);
            exit.address = Some(url.value.clone());
            exits.push((exit, at));
        }
    }
    let Some(own) = root.region.at() else { return exits };
    for (name, stand_in) in own.stand_ins.entries() {
        let Some(name) = region(name) else { continue };
        let (mut exit, at) = entry(Exit::StandIn(name), &stand_in.location);
        exit.jurisdiction =
            StandInEntry::jurisdiction(stand_in).and_then(|text| jurisdiction(Some(&text)));
        exit.basis = stand_in.basis();
        exits.push((exit, at));
    }
    if let Some(gateway) = own.gateway.get() {
        for (name, place) in gateway.forwarded_by.entries() {
            let Some(name) = region(name) else { continue };
            let (mut exit, at) = entry(Exit::Forwarder(name), &place.location);
            exit.jurisdiction = jurisdiction(Some(place));
            // The other gateway sends the whole token on to this address.
            exit.address = gateway.address.string();
            exits.push((exit, at));
        }
    }
    if let Some(audit) = root.audit.get() {
        for table in audit.archive.items() {
            exits.extend(
                table.name.string().map(|name| entry(Exit::Archive(name), &table.location)),
            );
        }
        for table in audit.stream.items() {
            exits
                .extend(table.name.string().map(|name| entry(Exit::Stream(name), &table.location)));
        }
    }
    exits.push(entry(Exit::Membership, &own.location));
    exits
}
