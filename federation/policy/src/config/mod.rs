//! Compiles the TOML configuration into a [`RegionPolicy`] and the node's settings, and reports all
//! errors of a file at once.
//!
//! Each table is one struct, next to the code that compiles it. The JSON Schema derives from these
//! structs. A file is parsed with the location of every value, compared with the schema (unknown
//! keys, missing keys, types), deserialized, compiled table by table, and then checked across
//! tables. This module opens no files: the caller passes the texts, and a closure that reads the
//! files named in the configuration.

mod action;
mod calls;
mod canonical;
mod check;
mod claim;
mod client;
mod client_auth;
mod cluster;
mod condition;
mod database;
mod diagnostic;
mod explain;
mod federation;
mod federation_settings;
mod freshness;
mod key;
mod listen;
mod locate;
mod machine;
mod named_file;
mod new_region;
mod node;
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
mod settings;
mod shared_regions;
mod shared_rules;
mod stand_in;
mod transfer;
mod upstream;
mod upstream_ids;
mod upstream_keys;
mod uri;
mod values;
mod whole_file;
mod workload;

use std::{cell::RefCell, sync::Arc};

use exequatur_verify::jose::sha256;
use serde::de::DeserializeOwned;
use toml::de::DeTable;

use self::{
    diagnostic::{Location, Report},
    federation::{Federation, FederationFile},
    key::At,
    region::RegionFile,
    scalar::PolicyFile,
    schema::{FEDERATION, REGION},
    values::FEDERATION_PREFIX,
};
use crate::{change::node_permits, region_policy::RegionPolicy};

pub(crate) use self::{diagnostic::meant, scalar::is_name};
pub use diagnostic::{Diagnostic, Severity};
pub use explain::{ConfigFile, KeyDoc, explain, keys};
pub use federation_settings::{FederationRegion, FederationSettings, RegionsTableError};
pub use locate::{ValueFinding, locate};
pub use machine::{MergeError, machine_keys, with_machine_settings};
pub use named_file::{FileContent, NamedFile};
pub use new_region::{NewRegionError, OwnRegion, assigns_users, with_identity, with_region};
pub use preset::{owner_claim, preset_for_issuer, preset_for_token};
pub use schema::{federation_schema, region_schema};
pub use secret::{SecretHashError, parse_secret_hash, secret_hash_text};
pub use settings::{
    Admin, Audit, AuditStream, ClusterSettings, EndpointLimits, KeyLocation, KeyProvider, Keys,
    Listen, NodeSettings, OnLoss, ProxySettings, StatusLists, StoreEngine, StoreSettings,
    StreamFormat, StreamTarget, TlsFiles, Transport, UpstreamFetch, UpstreamIntrospection,
};
pub use shared_rules::shared_rules;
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

/// The result of compiling a region's file and `federation.toml`.
#[derive(Clone, Debug)]
pub struct CompiledConfig {
    /// The policy of the region.
    pub policy: RegionPolicy,
    /// The settings of the region's nodes.
    pub settings: NodeSettings,
    /// The ledger's settings, which all regions share.
    pub federation: FederationSettings,
    /// The policies of the regions that this region can stand in for, [as this region applies
    /// them](RegionPolicy::served_by).
    pub stand_ins: Vec<RegionPolicy>,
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
    /// The fingerprints of the same files, and the values of the copies of other regions' files.
    values: RefCell<ConfigValues>,
}

/// Compiles the files of a region and of its federation. `read` resolves the path of a file that
/// the region's file names, and returns its bytes or an error message.
///
/// # Errors
/// At least one of the files has an error. The result contains all findings of both files.
pub fn compile(
    region: &SourceFile,
    federation: &SourceFile,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    compile_with(region, federation, read, true)
}

/// Compiles the files. If `stand_ins` is `false`, the `[[stand_in]]` tables are ignored, as in the
/// file of a region that this region stands in for.
fn compile_with(
    region: &SourceFile,
    federation: &SourceFile,
    read: &dyn Fn(&str) -> Result<Vec<u8>, String>,
    stand_ins: bool,
) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let mut federation_report = Report::new(federation);
    let shared = shared(federation, &mut federation_report);
    let files = Files { read, seen: RefCell::default(), values: RefCell::default() };
    let mut report = Report::new(region);
    // If `federation.toml` is unreadable, every reference to it would cause another finding.
    let parsed = document::<RegionFile>(region, ConfigFile::Region, &mut report);
    let compiled = parsed.zip(shared.as_ref()).and_then(|((raw, table), shared)| {
        let report = &mut report;
        let (mut policy, mut settings) = region::compile(&table, shared, &files, report)?;
        policy.own_digest = own_digest(canonical::digest(&raw, &REGION), &files);
        let mut stand_ins = if stand_ins {
            stand_in::warn_of_secrets(&table, &policy, report);
            stand_in::compile(&table, &policy, &mut settings, shared, federation, &files, report)
        } else {
            Vec::new()
        };
        let policies = std::iter::once(&mut policy).chain(&mut stand_ins);
        settings.keys.of_resources = resource::algorithms(policies, settings.keys.algorithm);
        Some((policy, settings, stand_ins))
    });
    let failed = federation_report.has_errors() || report.has_errors();
    let mut findings = federation_report.into_diagnostics();
    findings.extend(report.into_diagnostics());
    let shared = shared.and_then(|shared| shared.settings);
    let (Some((mut policy, settings, stand_ins)), Some(mut shared), false) =
        (compiled, shared, failed)
    else {
        return Err(findings);
    };
    shared.number_only(&policy.region);
    let mut values = files.values.into_inner();
    let mut files = values.add_document("", &region.text, ConfigFile::Region);
    files.extend(stand_in::named_files(&settings));
    let others = values.add_document(FEDERATION_PREFIX, &federation.text, ConfigFile::Federation);
    // The authorities of regions are for connections with other nodes.
    files.extend(others.into_iter().filter(|_| settings.listen.peer.is_some()));
    policy.digest = sha256(&[values.digest(), shared.policy.digest.0].concat());
    policy.rules_digest = values.rules_digest();
    policy.values = Arc::new(values);
    let mut compiled = CompiledConfig {
        policy,
        settings,
        federation: shared,
        stand_ins,
        files,
        warnings: findings,
    };
    compiled.policy.node_permits = Arc::new(node_permits(&compiled));
    Ok(compiled)
}

/// Compiles `federation.toml`, as far as its errors allow.
fn shared(source: &SourceFile, report: &mut Report<'_>) -> Option<Federation> {
    let (raw, table) = document::<FederationFile>(source, ConfigFile::Federation, report)?;
    Some(federation::compile(&table, canonical::digest(&raw, &FEDERATION), report))
}

/// Parses, checks and deserializes a file. Returns it even if the check found errors.
fn document<'s, T: DeserializeOwned>(
    source: &'s SourceFile,
    file: ConfigFile,
    report: &mut Report<'_>,
) -> Option<(DeTable<'s>, At<T>)> {
    if source.text.len() > FILE_BYTES_MAX {
        report.error(
            &Location::FILE,
            format!("the file is larger than {FILE_BYTES_MAX} bytes"),
            None,
        );
        return None;
    }
    let (parsed, errors) = DeTable::parse_recoverable(&source.text);
    let is_region = file == ConfigFile::Region;
    if !errors.is_empty() && is_region && whole_file::has_two_regions(&source.text, report) {
        return None;
    }
    for error in &errors {
        let location = Location { span: error.span().unwrap_or(0..0), path: String::new() };
        report.error(&location, error.message(), None);
    }
    if !errors.is_empty() {
        return None;
    }
    if whole_file::is_other_kind(parsed.get_ref(), file, report) {
        return None;
    }
    whole_file::warn_of_placeholders(&source.text, report);
    let table = check::read(parsed.get_ref(), file.fields(), report)?;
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

/// Reads the ledger's settings from `federation.toml`, without a region's file.
///
/// # Errors
/// The file has an error. The result contains all findings.
pub fn compile_federation(source: &SourceFile) -> Result<FederationSettings, Vec<Diagnostic>> {
    let mut report = Report::new(source);
    let shared = shared(source, &mut report);
    match shared.and_then(|shared| shared.settings).filter(|_| !report.has_errors()) {
        Some(settings) => Ok(settings),
        None => Err(report.into_diagnostics()),
    }
}

#[cfg(test)]
#[path = "compile_test.rs"]
mod tests;
