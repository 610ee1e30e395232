//! The steps from the text of a region's file to its [`CompiledConfig`].

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::region::RegionId;
use exequatur_verify::jose::sha256;
use toml::de::DeTable;

use super::{
    canonical, check, cluster,
    compiled::CompiledConfig,
    diagnostic::{Diagnostic, FILE_BYTES_MAX, Location, Precedents, Report, Severity, SourceFile},
    documents::Documents,
    exits,
    federation::Federation,
    files::{Files, own_digest},
    key::At,
    node, region,
    region_file::{REGION, RegionFile},
    resource,
    settings::ClusterSettings,
    sizes::{self, ReadSizes},
    stand_in,
    team_files::TeamFolder,
    whole_file,
};
use crate::federation::FederationDocument;

/// Compiles a region's file. Without the federation document, the names of other regions are not checked.
/// `read` resolves the path of a file that the region's file names, and returns its bytes or an error
/// message. For a path that ends with `/`, it returns the names of the [teams' files](super::is_team_file) in
/// that folder, one a line.
///
/// # Errors
/// The file has an error. The result contains all findings.
pub fn compile(
    region: &SourceFile,
    federation: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    compile_without(region, federation, read, false, &BTreeSet::new())
}

/// Compiles a file as [`compile`] does, but leaves out each other region whose entry in the document
/// contradicts the file, and lists it in [`CompiledConfig::conflicts`].
///
/// The document changes without a region that is revoked or has no node, and a file may be older or newer
/// than the revision that was checked against it. Neither may keep a node from starting.
///
/// # Errors
/// The file has an error that no other region causes. The result contains all findings.
pub fn compile_in_force(
    region: &SourceFile,
    federation: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    compile_with(region, federation, read, false)
}

pub(super) fn compile_with(
    region: &SourceFile,
    document: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    is_copy: bool,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let attempt =
        |left_out: &BTreeSet<RegionId>| compile_without(region, document, read, is_copy, left_out);
    let findings = match attempt(&BTreeSet::new()) {
        Ok(compiled) => return Ok(compiled),
        Err(findings) => findings,
    };
    // Trying each region covers every check that reads the document, also one that is added later.
    let all: BTreeSet<RegionId> =
        document.iter().flat_map(|document| document.regions.keys()).cloned().collect();
    if all.len() < 2 || attempt(&all).is_err() {
        return Err(findings);
    }
    let conflict = |name: &RegionId| {
        let others = all.iter().filter(|other| *other != name).cloned().collect();
        let mut found = attempt(&others).err()?.into_iter();
        Some((name.clone(), found.find(|finding| finding.severity == Severity::Error)?))
    };
    let conflicts: BTreeMap<RegionId, Diagnostic> = all.iter().filter_map(conflict).collect();
    let compiled = attempt(&conflicts.keys().cloned().collect())?;
    Ok(CompiledConfig { conflicts, ..compiled })
}

/// Compiles a file as if the document lacked the other regions in `left_out`.
fn compile_without(
    region: &SourceFile,
    document: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    is_copy: bool,
    left_out: &BTreeSet<RegionId>,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let sizes = ReadSizes::default();
    let read: &dyn Fn(&str) -> _ = &|path| sizes.read(path, read);
    let files = Files { read, seen: RefCell::default(), values: RefCell::default(), is_copy };
    let mut report = Report::new(region);
    let parsed = parse(region, &mut report);
    let folder = parsed.as_ref().and_then(|root| TeamFolder::read(region, root, read, &mut report));
    let mut named_files = Vec::new();
    let compiled = parsed.zip(folder.as_ref()).and_then(|(root, folder)| {
        let report = &mut report;
        let documents = Documents::parse(root, folder, report)?;
        // With that many errors, no further one would be shown.
        let table =
            documents.read(document, report).filter(|_| !report.is_full(Severity::Error))?;
        sizes::check_tables(&table, report);
        let raw = documents.merge();
        let shared = Federation::new(table.region.at(), document, left_out, report);
        let (mut policy, mut settings, description) =
            region::compile(&table, &shared, &files, report)?;
        policy.own_digest = own_digest(canonical::digest(&raw, &REGION), &files);
        let other_digest = canonical::digest_on_other_machines(&raw, &REGION)
            .map(|table| own_digest(table, &files));
        stand_in::warn_of_secrets(table.client.items(), &policy, report);
        let stand_ins = table.stand_in.items();
        let homes =
            stand_in::compile(stand_ins, table.has_peers(), &policy.region, &shared, report);
        settings.keys.of_resources = resource::algorithms(&mut policy, settings.keys.algorithm);
        let name = table.region.get()?.federation.string()?;
        let federation = shared.document.unwrap_or_else(|| {
            let regions = [(policy.region.clone(), description.clone())].into();
            FederationDocument { name, version: 1, retired: 0, regions }
        });
        let mut compiled = CompiledConfig {
            policy,
            settings,
            federation,
            description,
            homes,
            flows: Arc::default(),
            guarantees: Vec::new(),
            breaches: Vec::new(),
            breach_errors: Vec::new(),
            objections: Vec::new(),
            keys_of_level_2: Vec::new(),
            precedents: Precedents::default(),
            files: Vec::new(),
            warnings: Vec::new(),
            conflicts: BTreeMap::new(),
            other_digest,
        };
        named_files = files.values.borrow_mut().add_table(&raw);
        let mut breach_report = report.without_findings();
        exits::complete(&mut compiled, &table, report, &mut breach_report);
        compiled.breach_errors = breach_report.into_diagnostics();
        Some(compiled)
    });
    let Some(mut compiled) = compiled.filter(|_| !report.has_errors()) else {
        return Err(report.into_diagnostics());
    };
    let values = files.values.into_inner();
    compiled.files = named_files;
    sizes.check(&region.text, &mut report);
    compiled.precedents = report.precedents();
    compiled.objections = report.objections();
    compiled.keys_of_level_2 = report.keys_of_level_2();
    compiled.warnings = report.into_diagnostics();
    compiled.policy.federation_digest = compiled.federation.policy().digest.0;
    compiled.policy.digest = sha256(&[values.digest(), compiled.policy.federation_digest].concat());
    compiled.policy.rules_digest = values.rules_digest();
    compiled.policy.values = Arc::new(values);
    Ok(compiled)
}

/// Returns `[cluster]` of a region's file, whose directory has the node's copy of the federation document.
/// Returns `None` if the file has an error that hides it.
#[must_use]
pub fn cluster_settings(region: &SourceFile) -> Option<ClusterSettings> {
    let report = &mut Report::new(region);
    let parsed = parse(region, report)?;
    sizes::check_values([&parsed].into_iter(), report)?;
    let root: At<RegionFile> = check::read(&parsed, &REGION, report)?;
    let mut cluster = cluster::cluster(&root.cluster, report)?;
    cluster::place_beside_database(&root.cluster, &node::store(&root.store, report)?, &mut cluster);
    Some(cluster)
}

/// Parses a region's file.
fn parse<'s>(source: &'s SourceFile, report: &mut Report<'_>) -> Option<DeTable<'s>> {
    if source.text.len() > FILE_BYTES_MAX {
        report.error(
            &Location::FILE,
            format!("the file is larger than {FILE_BYTES_MAX} bytes"),
            None,
        );
        return None;
    }
    let parsed = whole_file::parse(&source.text, 0, report)?;
    whole_file::warn_of_placeholders(&source.text, report);
    Some(parsed)
}

#[cfg(test)]
#[path = "refusals_test.rs"]
mod tests;
