//! `exequatur config check`: finds what would prevent a node from starting.

use std::{fmt, path::PathBuf};

use clap::Args;
use exequatur_control::setup::check_file_access;
use exequatur_exchange::{
    capacity::{GUID_BYTES, ListCapacity, ListLimit, list_capacities},
    introspection::resources_sharing,
};
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    agreement::Terms,
    config::{CompiledConfig, Diagnostic, Severity, ValueFinding, locate},
    region_policy::RegionPolicy,
};
use exequatur_server::{
    machine_check::check_machine,
    revision::{FileFault, FileFaultKind, check_files},
};
use exequatur_verify::jose::base64url;
use serde::Serialize;

use super::super::{
    CliError, Exit, Files, Output,
    files::{CheckedFiles, Sources, check_storage_use, compile, format_findings, read},
    output::count_with_noun,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
pub(in super::super) struct Check {
    #[command(flatten)]
    files: CheckedFiles,
    /// The file of another region of the federation. No client id may be in both files.
    /// Can be repeated.
    #[arg(long, value_name = "FILE")]
    other_region: Vec<PathBuf>,
}

#[derive(Serialize)]
struct CheckOutput<'a> {
    errors: Vec<Finding<'a>>,
    warnings: Vec<Finding<'a>>,
    /// Files that the configuration names and that were not checked, because this user cannot read
    /// them here.
    missing_files: Vec<String>,
    /// How many values of each list fit into the tokens of each resource.
    capacities: Vec<Capacity<'a>>,
    /// The digest of the policy, as in audit records. Null if there are errors.
    policy_sha256: Option<String>,
    /// The digest of the federation document that nodes compare. Null if there is none.
    federation_sha256: Option<String>,
}

#[derive(Serialize)]
struct Finding<'a> {
    file: &'a str,
    line: usize,
    column: usize,
    key: &'a str,
    message: &'a str,
    hint: Option<&'a str>,
}

/// The room for a list in a token that has no other released claim.
#[derive(Serialize)]
struct Capacity<'a> {
    resource: &'a str,
    claim: &'a str,
    /// The line of the claim's rule.
    line: usize,
    values: usize,
    /// The assumed length of each value.
    value_bytes: usize,
    /// The key that one more value exceeds, and its value.
    key: &'static str,
    limit: usize,
    #[serde(skip)]
    kind: ListLimit,
    items_max: usize,
}

impl<'a> From<ListCapacity<'a>> for Capacity<'a> {
    fn from(
        ListCapacity { resource, rule, value_bytes, values, limit: kind }: ListCapacity<'a>,
    ) -> Self {
        let (key, limit) = match kind {
            ListLimit::Items => ("items_max", rule.bounds.items_max),
            ListLimit::TokenBytes => ("token_bytes_max", resource.token_limit()),
        };
        let (resource, claim) = (resource.id.as_str(), rule.to.as_str());
        let items_max = rule.bounds.items_max;
        Self { resource, claim, line: rule.line, values, value_bytes, key, limit, kind, items_max }
    }
}

impl fmt::Display for Capacity<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, claim, line, values, value_bytes, key, limit, kind, .. } = self;
        let what = match *value_bytes {
            GUID_BYTES => "GUIDs".to_owned(),
            bytes => format!("values of {bytes} bytes"),
        };
        write!(
            f,
            "`{resource}`: {values} {what} fit into `{claim}`; a user with more is refused "
        )?;
        match kind {
            ListLimit::Items => write!(f, "({key} = {limit} of the rule in line {line})"),
            ListLimit::TokenBytes => write!(f, "({key} = {limit})"),
        }
    }
}

impl Check {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let sources = self.files.read()?;
        let (findings, missing_files, usable) = match sources.clone().compile() {
            Ok(configured) => {
                let mut findings = configured.compiled.warnings.clone();
                findings.extend(configured.compiled.conflicts.values().cloned());
                findings.extend(configured.compiled.breach_errors.iter().cloned());
                findings.extend(configured.compiled.objections.iter().cloned());
                let missing = check_named_files(&sources, &configured, false, &mut findings)?;
                let shared = shared_introspectors(&configured.compiled.policy);
                findings.extend(locate(&sources.region, &configured.content.files, shared));
                self.check_other_regions(&sources, &configured, &mut findings)?;
                (findings, missing, Some(configured.compiled))
            }
            Err(findings) => (findings, Vec::new(), None),
        };
        let of = |severity| findings.iter().filter(move |f| f.severity == severity);
        let errors: Vec<Finding<'_>> = of(Severity::Error).map(finding).collect();
        let usable = usable.filter(|_| errors.is_empty());
        let capacities = usable.iter().flat_map(|compiled| {
            list_capacities(&compiled.policy, compiled.settings.keys.algorithm)
        });
        let checked = CheckOutput {
            errors,
            capacities: capacities.map(Capacity::from).collect(),
            warnings: of(Severity::Warning).map(finding).collect(),
            missing_files,
            policy_sha256: usable.as_ref().map(|c| base64url(&c.policy.digest)),
            federation_sha256: sources
                .federation
                .as_ref()
                .map(|document| document.policy().digest.to_string()),
        };
        output.result(&checked, |out| {
            for finding in &findings {
                writeln!(out, "{finding}\n")?;
            }
            if !checked.missing_files.is_empty() {
                let files = checked.missing_files.join("`, `");
                writeln!(out, "these files cannot be read here and were not checked: `{files}`")?;
                writeln!(out, "on the machine of the node, use `exequatur plan`\n")?;
            }
            for capacity in &checked.capacities {
                writeln!(out, "{capacity}")?;
            }
            if checked.capacities.iter().any(|capacity| capacity.kind == ListLimit::TokenBytes) {
                writeln!(out, "fewer fit beside other claims, and more if the values are shorter")?;
            }
            match &usable {
                Some(compiled) if sources.federation.is_none() && names_regions(compiled) => {
                    writeln!(
                        out,
                        "other regions were not checked: add --federation\n{}",
                        summary(compiled)
                    )
                }
                Some(compiled) => writeln!(out, "{}", summary(compiled)),
                None => Ok(()),
            }
        })?;
        match checked.errors.len() {
            0 => Ok(()),
            errors => {
                let text = format_args!(
                    "the configuration cannot be used: {}",
                    count_with_noun(errors, "error")
                );
                Err(CliError::new(Exit::Local, text))
            }
        }
    }

    /// Finds client ids that other regions also use.
    fn check_other_regions(
        &self,
        sources: &Sources,
        configured: &LoadedConfig,
        findings: &mut Vec<Diagnostic>,
    ) -> Result<(), CliError> {
        let compiled = &configured.compiled;
        for file in &self.other_region {
            let other = Files::new(file.clone()).sources(read(file)?, sources.federation.clone());
            let other = compile(other)?.compiled.policy;
            let file = file.display();
            if other.region == compiled.policy.region {
                let text = format_args!("`{file}` is also a file of the region `{}`", other.region);
                return Err(CliError::new(Exit::Local, text));
            }
            let twice = compiled.policy.clients.keys().filter(|id| other.clients.contains_key(*id));
            let found = twice.map(|id| ValueFinding {
                hint: Some(
                    "a revocation applies to the client of one region only: rename one".into(),
                ),
                ..error("id", id.as_str(), format!("`{file}` has a client with the same id"))
            });
            findings.extend(locate(&sources.region, &configured.content.files, found.collect()));
        }
        Ok(())
    }
}

/// Checks on the machine of a node what its start would: files, keys, secrets, and the database. This
/// changes nothing, but logs in to the HSM. Returns the warnings.
pub(crate) fn check_on_node(sources: &Sources) -> Result<Vec<Diagnostic>, CliError> {
    let configured = compile(sources.clone())?;
    let mut findings = configured.compiled.warnings.clone();
    // A breach closes its path, and keeps no node from starting.
    for mut breach in configured.compiled.breach_errors.iter().cloned() {
        breach.severity = Severity::Warning;
        findings.push(breach);
    }
    check_named_files(sources, &configured, true, &mut findings)?;
    if findings.iter().any(|finding| finding.severity == Severity::Error) {
        return Err(CliError::new(Exit::Local, format_findings(&findings)));
    }
    Ok(findings)
}

/// Checks what depends on the machine and the date: the files that the configuration names, and the ends
/// of borders. Returns the files that this user cannot read, if
/// this need not be the machine of the node. `on_node` also checks the key store and the database.
fn check_named_files(
    sources: &Sources,
    configured: &LoadedConfig,
    on_node: bool,
    findings: &mut Vec<Diagnostic>,
) -> Result<Vec<String>, CliError> {
    if on_node {
        check_file_access(configured)?;
        check_storage_use(configured)?;
    }
    let seams = system_seams();
    let runtime = runtime()?;
    let now = seams.clock.now();
    let mut faults = runtime.block_on(check_files(configured, now));
    if on_node {
        let found = runtime.block_on(check_machine(configured, &faults, seams));
        faults.extend(found);
    }
    let is_error = |fault: &FileFault| on_node || fault.kind == FileFaultKind::Unusable;
    let (errors, missing): (Vec<_>, Vec<_>) = faults.into_iter().partition(is_error);
    let found = errors.iter().map(|fault| error(fault.key, &fault.value, fault.message.clone()));
    findings.extend(locate(&sources.region, &configured.content.files, found.collect()));
    let expiring = configured.compiled.policy.borders.values().filter_map(|rule| {
        let message = rule.expiry_warning(now)?;
        Some(ValueFinding { severity: Severity::Warning, ..error("id", &rule.id, message) })
    });
    findings.extend(locate(&sources.region, &configured.content.files, expiring.collect()));
    let ending = configured.compiled.stand_in_warnings(now).filter_map(|(basis, message)| {
        let owner = basis.owner.as_ref()?;
        Some(ValueFinding { severity: Severity::Warning, ..error("owner", owner, message) })
    });
    findings.extend(locate(&sources.region, &configured.content.files, ending.collect()));
    let migrating = configured.compiled.policy.resources.values().filter_map(|resource| {
        let fault = resource.migration_fault(now).map(|message| (Severity::Error, message));
        let warning = resource.migration_warning(now).map(|message| (Severity::Warning, message));
        let (severity, message) = fault.or(warning)?;
        Some(ValueFinding { severity, ..error("id", &resource.id, message) })
    });
    findings.extend(locate(&sources.region, &configured.content.files, migrating.collect()));
    let absent = missing.into_iter().filter(|fault| fault.kind == FileFaultKind::Absent);
    Ok(absent.map(|fault| fault.value).collect())
}

/// Warns of clients that may introspect the tokens of several resources, because a service that does not
/// read `aud` then accepts tokens of the others.
fn shared_introspectors(policy: &RegionPolicy) -> Vec<ValueFinding<'_>> {
    let warnings = policy.clients.values().filter_map(|client| {
        let ids = resources_sharing(policy, client);
        if ids.is_empty() {
            return None;
        }
        let message = format!(
            "the client may introspect the tokens of `{}`: a service that uses it and does not check \
             `aud`, as Spring and Quarkus do not by default, accepts the tokens of all of them",
            ids.join("`, `")
        );
        let hint = "give each resource a client of its own in `introspect_as`. Until then, let each \
                    service ask `/introspect?resource=ID`, or `/verify`. If the client is their gateway, \
                    list them in its `resources`: with grants = [], it gets no token";
        Some(ValueFinding {
            severity: Severity::Warning,
            hint: Some(hint.to_owned()),
            ..error("id", client.id.as_str(), message)
        })
    });
    warnings.collect()
}

const fn error<'v>(key: &'v str, value: &'v str, message: String) -> ValueFinding<'v> {
    ValueFinding { severity: Severity::Error, key, value, message, hint: None }
}

fn finding(diagnostic: &Diagnostic) -> Finding<'_> {
    Finding {
        file: &diagnostic.file,
        line: diagnostic.line,
        column: diagnostic.column,
        key: &diagnostic.path,
        message: &diagnostic.message,
        hint: diagnostic.hint.as_deref(),
    }
}

fn names_regions(CompiledConfig { policy, homes, .. }: &CompiledConfig) -> bool {
    !Terms::receivers(policy).is_empty() || !policy.inbound_borders.is_empty() || !homes.is_empty()
}

fn summary(compiled: &CompiledConfig) -> String {
    let policy = &compiled.policy;
    let mut text = format!(
        "ok: region `{}` of federation `{}`: {}, {}, {}, {}",
        policy.region,
        compiled.federation.name,
        count_with_noun(policy.providers.len(), "provider issuer"),
        count_with_noun(policy.rules.len(), "claim rule"),
        count_with_noun(policy.resources.len(), "resource"),
        count_with_noun(policy.clients.len(), "client"),
    );
    let others = [
        (policy.conditions.policies().len(), "condition"),
        (policy.borders.len(), "border"),
        (policy.inbound_borders.len(), "inbound border"),
        (compiled.guarantees.len(), "guarantee"),
    ];
    for (number, noun) in others.into_iter().filter(|(number, _)| *number > 0) {
        text.push_str(&format!(", {}", count_with_noun(number, noun)));
    }
    text
}
