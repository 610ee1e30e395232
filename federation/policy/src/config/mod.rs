//! Compiles the TOML configuration into a [`RegionPolicy`] and the node's settings, and reports all
//! errors of a file at once.
//!
//! Each table is one struct, next to the code that compiles it. The JSON Schema derives from these
//! structs. A file is parsed with the location of every value, compared with the schema (unknown
//! keys, missing keys, types), deserialized, compiled table by table, and then checked across
//! tables. This module opens no files: the caller passes the texts, and a closure that reads the
//! files named in the configuration.

mod action;
mod archive;
mod calls;
mod canonical;
mod check;
mod claim;
mod client;
mod client_auth;
mod cluster;
mod condition;
mod copy;
mod database;
mod diagnostic;
mod explain;
mod federation;
mod freshness;
mod home_region;
mod key;
mod listen;
mod locate;
mod machine;
mod named_file;
mod node;
mod periods;
mod preset;
mod profile;
mod proxy;
mod quasi;
mod references;
mod region;
mod resource;
mod scalar;
mod schema;
mod secret;
mod security_events;
mod settings;
mod shared_rules;
mod stand_in;
mod transfer;
mod transit;
mod upstream;
mod upstream_ids;
mod upstream_keys;
#[cfg(test)]
mod upstream_test;
mod uri;
mod user_api;
mod values;
mod whole_file;
mod workload;

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use exequatur_core::region::RegionId;
use exequatur_verify::jose::sha256;
use toml::de::DeTable;

use self::{
    diagnostic::{Location, Report},
    federation::Federation,
    key::At,
    region::RegionFile,
    scalar::PolicyFile,
    schema::REGION,
};
use crate::{
    change::node_permits,
    federation::{FederationDocument, RegionDescription},
    region_policy::RegionPolicy,
};

pub(crate) use self::{diagnostic::meant, scalar::is_name};
pub use cluster::address_fault;
pub use copy::StandInCopy;
pub use diagnostic::{Diagnostic, Severity};
pub use explain::{KeyDoc, explain, keys};
pub use locate::{ValueFinding, locate};
pub use machine::{MergeError, machine_keys, with_machine_settings};
pub use named_file::{FileContent, NamedFile};
pub use periods::{KeptPeriods, keep_longer_periods, period_text};
pub use preset::{owner_claim, preset_for_claims, preset_for_issuer, preset_for_token};
pub use schema::region_schema;
pub use secret::{SecretHashError, parse_secret_hash, secret_hash_text};
pub use settings::{
    Admin, ArchiveContent, ArchiveTarget, Audit, AuditArchive, AuditStream, Bucket,
    ClusterSettings, EndpointLimits, KeyLocation, KeyProvider, Keys, Listen, NodeSettings, OnLoss,
    OperationsHosts, ProxySettings, StatusLists, StoreEngine, StoreSettings, StreamFormat,
    StreamTarget, TlsFiles, Transit, TransitAuth, Transport, UpstreamFetch, UpstreamIntrospection,
};
pub use shared_rules::{shared_rules, with_users};
pub use stand_in::{ServedCopy, StandInRule};
pub use values::{ChangedValue, ConfigPart, ConfigValues};

/// The maximum size of a configuration file in bytes. A region with 10,000 clients needs less.
pub const FILE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A configuration file that was read.
#[derive(Clone, Debug)]
pub struct SourceFile {
    /// The name of the file, for messages.
    pub name: String,
    /// The content of the file.
    pub text: String,
}

/// The result of compiling a region's file.
#[derive(Clone, Debug)]
pub struct CompiledConfig {
    /// The policy of the region, as if other regions had approved all its borders.
    pub policy: RegionPolicy,
    /// The settings of the region's nodes.
    pub settings: NodeSettings,
    /// The federation document. If there was none, it has only this region, without an identity key.
    pub federation: FederationDocument,
    /// The region as its file describes it, which other regions may not have approved.
    pub description: RegionDescription,
    /// The regions that this one consents to stand in for.
    pub homes: BTreeMap<RegionId, StandInRule>,
    /// The files that the node reads by itself.
    pub files: Vec<NamedFile>,
    /// The warnings.
    pub warnings: Vec<Diagnostic>,
}

/// The files that a configuration names and that are part of the policy: clients' keys and hashes.
struct Files<'r> {
    read: &'r dyn Fn(&str) -> Result<Vec<u8>, String>,
    /// The digests of the files that were read. `own_digest` includes them.
    seen: RefCell<Vec<[u8; 32]>>,
    /// The fingerprints of the same files.
    values: RefCell<ConfigValues>,
    /// True for the copy of another region's files, which lacks the names that its transfers define.
    is_copy: bool,
}

/// Compiles a region's file. Without the federation document, the names of other regions are not checked.
/// `read` resolves the path of a file that the region's file names, and returns its bytes or an error
/// message.
///
/// # Errors
/// The file has an error. The result contains all findings.
pub fn compile(
    region: &SourceFile,
    federation: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    compile_with(region, federation, read, false)
}

fn compile_with(
    region: &SourceFile,
    document: Option<&FederationDocument>,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    is_copy: bool,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let files = Files { read, seen: RefCell::default(), values: RefCell::default(), is_copy };
    let mut report = Report::new(region);
    let compiled = parse(region, &mut report).and_then(|(raw, table)| {
        let report = &mut report;
        let shared = Federation::new(table.region.at(), document, report);
        let (mut policy, mut settings, description) =
            region::compile(&table, &shared, &files, report)?;
        policy.own_digest = own_digest(canonical::digest(&raw, &REGION), &files);
        stand_in::warn_of_secrets(&table, &policy, report);
        let (homes, own) =
            (stand_in::compile(&table, &policy.region, &shared, report), settings.keys.algorithm);
        let of_homes =
            homes.values().flat_map(|home| home.algorithms.iter().copied()).filter(|it| *it != own);
        settings.keys.of_resources = resource::algorithms(&mut policy, own);
        settings.keys.of_resources.extend(of_homes);
        let name = table.region.get()?.federation.string()?;
        let federation = shared.document.unwrap_or_else(|| {
            let regions = [(policy.region.clone(), description.clone())].into();
            FederationDocument { name, version: 1, retired: 0, regions }
        });
        let (files, warnings) = Default::default();
        Some(CompiledConfig { policy, settings, federation, description, homes, files, warnings })
    });
    let Some(mut compiled) = compiled.filter(|_| !report.has_errors()) else {
        return Err(report.into_diagnostics());
    };
    let mut values = files.values.into_inner();
    (compiled.files, compiled.warnings) =
        (values.add_document(&region.text), report.into_diagnostics());
    compiled.policy.digest =
        sha256(&[values.digest(), compiled.federation.policy().digest.0].concat());
    compiled.policy.rules_digest = values.rules_digest();
    compiled.policy.values = Arc::new(values);
    compiled.policy.node_permits = Arc::new(node_permits(&compiled));
    Ok(compiled)
}

/// Returns `cluster.directory` of a region's file, which has the node's copy of the federation document.
/// Returns `None` if the file has an error that hides it.
#[must_use]
pub fn node_directory(region: &SourceFile) -> Option<String> {
    let report = &mut Report::new(region);
    let (_, root) = parse(region, report)?;
    let mut cluster = cluster::cluster(&root, report)?;
    cluster::place_beside_database(&root, &node::store(&root, report)?, &mut cluster);
    Some(cluster.directory)
}

/// Parses, checks and deserializes a file. Returns it even if the check found errors.
fn parse<'s>(
    source: &'s SourceFile,
    report: &mut Report<'_>,
) -> Option<(DeTable<'s>, At<RegionFile>)> {
    if source.text.len() > FILE_BYTES_MAX {
        report.error(
            &Location::FILE,
            format!("the file is larger than {FILE_BYTES_MAX} bytes"),
            None,
        );
        return None;
    }
    let (parsed, errors) = DeTable::parse_recoverable(&source.text);
    if !errors.is_empty() && whole_file::has_two_regions(&source.text, report) {
        return None;
    }
    for error in &errors {
        let location = Location { span: error.span().unwrap_or(0..0), path: String::new() };
        report.error(&location, error.message(), None);
    }
    if !errors.is_empty() {
        return None;
    }
    whole_file::warn_of_placeholders(&source.text, report);
    let table = check::read(parsed.get_ref(), &REGION, report)?;
    Some((parsed.into_inner(), table))
}

impl Files<'_> {
    fn read(&self, file: &PolicyFile) -> Result<Vec<u8>, String> {
        let path = file.as_ref();
        let bytes = (self.read)(path)?;
        // The digest includes the path, because exchanging the files of two clients changes the
        // policy.
        let named = [path.as_bytes(), &[0], &sha256(&bytes)].concat();
        self.seen.borrow_mut().push(sha256(&named));
        self.values.borrow_mut().add_file("file", path, Some(&bytes));
        Ok(bytes)
    }
}

/// Returns a digest that depends neither on the order of the files nor on the format of the table.
fn own_digest(table: [u8; 32], files: &Files<'_>) -> [u8; 32] {
    let mut seen = files.seen.borrow().clone();
    seen.sort_unstable();
    let parts: Vec<u8> = [table].iter().chain(&seen).flatten().copied().collect();
    sha256(&parts)
}

#[cfg(test)]
#[path = "compile_test.rs"]
pub(crate) mod tests;
