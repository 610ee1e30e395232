//! `exequatur plan`: shows every difference between the files and what is in force.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;
use exequatur_admin_api::model::{Plan as NodePlan, Source};
use exequatur_control::SavedRevision;
use exequatur_membership::LoadedConfig;
use exequatur_platform::clock::{Clock as _, SystemClock, rfc3339};
use exequatur_policy::{
    change::{
        ActiveBlocks, AlgorithmChange, Difference, IrreversibleChange, later_moves,
        outdated_gateways,
    },
    config::{FileContent, KeyDoc, explain},
    guarantee::weakenings,
    revision::{Succession, WeakeningConsent},
};
use exequatur_server::admin::revisions::GetFederationDocument;
use serde::Serialize;
use serde_json::json;

use super::{
    CliError, Exit, Files, Output,
    config::check_on_node,
    connection::Connection,
    files::{CheckedFiles, compile, read, refuse},
    review::{write_irreversible, write_keys, write_text},
};

#[derive(Debug, Args)]
#[command(after_help = "\
The plan says what newly leaves the region, who gains access, and what else changes. Then each changed
key follows, with both values, except for the defaults of a table that is added or removed. Hashes of
secrets and the contents of public files appear as SHA-256 fingerprints. Comments, layout and the
order of tables with `id` or `name` are no change, and files with secrets are not compared.

Changes that a rollback would not undo are listed last, with the amounts of data that they affect.
For another `algorithm`, a warning names the resources whose services may fail, and a safe order.

The node builds the files with the code of its start, and changes nothing. It opens the files that
they name, asks new providers for their keys, and records that in the audit log. For the role
`viewer` it does none of this: the command fetches the revision in force, compares it itself, and
counts no records.

`apply` changes no machine setting. The node's own file is compared with the settings that the node
has started with, and any other file with those of all running machines. A difference is named, and
the exit code is 4, also without --exit-code.

If the machine settings of the node's own file differ, or if no node runs, the command also opens the
key store and the database itself. Run it as the node's user then. A wrong PIN uses up one of the
tries that the HSM allows.

Examples:
  exequatur plan
  git show HEAD:region.toml > old.toml && exequatur plan --from old.toml")]
pub(super) struct Plan {
    /// Compare with this region file instead, without a node. Paths are relative to each file.
    #[arg(long, value_name = "FILE", conflicts_with = "address")]
    from: Option<PathBuf>,
    /// With --from: the output of `exequatur config show --federation`.
    #[arg(long, value_name = "FILE", requires = "from")]
    federation: Option<PathBuf>,
    /// Exit with code 4 if there is a difference. Another order of scopes is none.
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    ignored: IgnoredSettings,
    #[command(flatten)]
    connection: Connection,
}

/// The machine settings that a plan does not compare.
#[derive(Debug, Args)]
pub(super) struct IgnoredSettings {
    /// Do not compare this machine setting, or the keys below it, because each machine has its own
    /// value: `listen.peer`, `cluster.tls`. Can be repeated.
    #[arg(long = "ignore-setting", value_name = "KEY", value_parser = machine_key, value_delimiter = ',')]
    keys: Vec<String>,
}

/// The plan for an operator's files.
#[derive(Serialize)]
pub(super) struct FilesPlan {
    #[serde(flatten)]
    pub(super) plan: NodePlan,
    /// The machine settings that differ, and that the operator has asked to ignore.
    ignored_settings: BTreeSet<String>,
    #[serde(skip)]
    pub(super) source: Source,
    /// The options that select the same files and node.
    #[serde(skip)]
    options: String,
}

/// The comparison of two region files.
#[derive(Serialize)]
struct Comparison {
    #[serde(flatten)]
    difference: Difference,
    weakens: Vec<String>,
    irreversible: Vec<IrreversibleChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl Plan {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let files = self.connection.files();
        let differs = if let Some(old) = &self.from {
            let new = CheckedFiles { files: files.clone(), federation: self.federation.clone() }
                .read()?;
            let old = Files::new(old.clone()).sources(read(old)?, new.federation.clone());
            let old = compile(old)?.compiled;
            let new = compile(new)?.compiled;
            refuse(&new.objections_to_replacing(&old, true))?;
            // `apply` refuses these changes, so a pipeline must not let them pass.
            let checked =
                new.policy.check_provider_subjects(&old.policy, SystemClock::start().now());
            checked.map_err(|text| CliError::new(Exit::Refused, text))?;
            let checked = Succession { old: &old, new: &new }.check_breaches();
            checked.map_err(|refusal| CliError::new(Exit::Refused, refusal))?;
            let difference = Difference::between(Some(&old), &new);
            let comparison = Comparison {
                weakens: weakenings(&old, &new),
                irreversible: IrreversibleChange::between(&old, &new, &ActiveBlocks::default()),
                warnings: AlgorithmChange::between(&old, &new)
                    .iter()
                    .map(AlgorithmChange::warning)
                    .chain(later_moves(&new).into_iter().filter(|_| !difference.is_empty()))
                    .chain(outdated_gateways(&old.policy, &new.policy))
                    .collect(),
                difference,
            };
            output.result(&comparison, |out| {
                write_weakenings(&comparison.weakens, None, out)?;
                write_text(&comparison.difference, true, out)?;
                comparison.warnings.iter().try_for_each(|text| writeln!(out, "warning: {text}"))?;
                write_irreversible(&comparison.irreversible, out)
            })?;
            !comparison.difference.is_empty() && !comparison.difference.only_reorders_scopes()
        } else if self.connection.is_stopped() {
            return check_without_node(files, self.exit_code, output);
        } else {
            let planned = FilesPlan::new(&self.connection, &self.ignored)?;
            output.result(&planned, |out| {
                planned.write(out)?;
                planned.write_next_step(&(self.connection.options() + &self.ignored.option()), out)
            })?;
            if let Some(text) = planned.beyond_apply() {
                return Err(CliError::pending(text));
            }
            planned.plan.has_changes && !planned.plan.difference.only_reorders_scopes()
                || planned.plan.opens_peer_port.is_some()
        };
        if differs && self.exit_code {
            Err(CliError::new(Exit::Degraded, "there are differences"))
        } else {
            Ok(())
        }
    }
}

/// Checks the files on a machine whose node does not run. With `must_compare`, success would mean that
/// nothing differs.
fn check_without_node(
    files: &Files,
    must_compare: bool,
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let sources = files.read()?;
    refuse(&compile(sources.clone())?.compiled.objections)?;
    let warnings: Vec<String> = check_on_node(&sources)?.iter().map(ToString::to_string).collect();
    output.result(&json!({ "warnings": warnings }), |out| {
        warnings.iter().try_for_each(|warning| writeln!(out, "{warning}\n"))?;
        writeln!(out, "the files, the key store and the database pass the checks of a start")
    })?;
    if !must_compare && !SavedRevision::path(&files.state_directory()).exists() {
        return Ok(());
    }
    Err(CliError::new(
        Exit::Remote,
        "nothing was compared, because the node does not run: start it",
    ))
}

/// Compiles the region file with the federation document that the node applies.
pub(super) fn compile_for_node(connection: &Connection) -> Result<LoadedConfig, CliError> {
    let files = connection.files();
    let region = read(&connection.files().config)?;
    compile(files.sources(region, Some(connection.send(&GetFederationDocument {})?)))
}

/// Returns compiled files as the source of a revision.
pub(super) fn source(connection: &Connection, configured: &LoadedConfig) -> Source {
    // A path of this machine means nothing to a node on another one.
    let path = connection.files().config.canonicalize().ok().filter(|_| connection.is_local());
    Source::Files { content: configured.content.clone(), path }
}

/// Reads the key of a machine setting. A misspelt one would ignore nothing, and say so nowhere.
fn machine_key(text: &str) -> Result<String, &'static str> {
    let is_setting = |docs: Vec<KeyDoc>| docs.first().is_some_and(|doc| doc.is_machine_setting);
    let known = explain(text).is_ok_and(is_setting).then(|| text.to_owned());
    known.ok_or("this is no machine setting: `exequatur config explain KEY` marks those that are")
}

impl IgnoredSettings {
    /// Returns the option as it was given, after a space, or an empty text.
    fn option(&self) -> String {
        if self.keys.is_empty() {
            return String::new();
        }
        format!(" --ignore-setting {}", self.keys.join(","))
    }

    /// Takes the ignored settings out of a plan, and returns their keys.
    fn remove_from(&self, plan: &mut NodePlan) -> BTreeSet<String> {
        let mut removed = BTreeSet::new();
        let mut is_compared = |key: &str| {
            let is_below = |path: &&String| {
                key.strip_prefix(*path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            let path = self.keys.iter().find(is_below);
            removed.extend(path.cloned());
            path.is_none()
        };
        plan.needs_restart.retain(|changed| is_compared(&changed.key));
        plan.other_machines.retain(|_, keys| {
            keys.retain(|key| is_compared(key));
            !keys.is_empty()
        });
        removed
    }
}

impl FilesPlan {
    pub(super) fn new(
        connection: &Connection,
        ignored: &IgnoredSettings,
    ) -> Result<Self, CliError> {
        let configured = compile_for_node(connection)?;
        let source = source(connection, &configured);
        let mut plan: NodePlan = connection.plan(source.clone())?;
        if plan.is_own_file && !plan.needs_restart.is_empty() {
            check_on_node(&connection.files().read()?)?;
        }
        let warnings = configured.compiled.warnings.iter().filter(|_| plan.has_changes);
        let warnings: Vec<_> = warnings
            .map(|warning| format!("{}, line {}: {}", warning.file, warning.line, warning.message))
            .collect();
        plan.warnings.extend(warnings);
        if !plan.is_own_file {
            plan.warnings.extend(unsent_files(&configured));
        }
        let ignored_settings = ignored.remove_from(&mut plan);
        Ok(Self { plan, ignored_settings, source, options: connection.options() })
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_plan(&self.plan, out)?;
        write_keys(
            "not applied, because these machine settings need a restart:",
            &self.plan.needs_restart,
            out,
        )?;
        for (node, keys) in &self.plan.other_machines {
            let machine = self.plan.machine_labels.get(node).unwrap_or(node);
            writeln!(out, "not applied, because {machine} has started with other values of:")?;
            keys.iter().try_for_each(|key| writeln!(out, "  {key}"))?;
        }
        if !self.ignored_settings.is_empty() {
            let keys = Vec::from_iter(self.ignored_settings.iter().map(String::as_str));
            writeln!(out, "machine settings that differ, and are ignored: {}", keys.join(", "))?;
        }
        let NodePlan { weakens, weakening_consent, revision, .. } = &self.plan;
        if !weakens.is_empty() && weakening_consent.is_none() {
            // A consent is kept with the revision in force.
            let step = match revision {
                Some(_) => format!(
                    "an operator with the role `privacy` must run: exequatur config weaken{} --reason TEXT",
                    self.options
                ),
                None => "apply files that keep the guarantees".to_owned(),
            };
            writeln!(out, "before this can be applied, {step}")?;
        }
        Ok(())
    }

    /// Writes the command that applies the plan. It repeats `options`.
    fn write_next_step(&self, options: &str, out: &mut dyn Write) -> io::Result<()> {
        let NodePlan { id, overwrites, undoes_rollback, irreversible, .. } = &self.plan;
        if !self.plan.has_changes {
            return Ok(());
        }
        let restore =
            if self.plan.may_restore_credentials() { " --restore-credentials" } else { "" };
        let allow = if irreversible.is_empty() { "" } else { " --allow-irreversible" };
        if overwrites.is_empty() && undoes_rollback.is_none() {
            return writeln!(
                out,
                "to apply exactly this: exequatur apply --plan {id}{options}{restore}{allow}"
            );
        }
        // On a machine that a pipeline serves, a command to copy would undo the pipeline's work.
        writeln!(
            out,
            "`exequatur apply` refuses this plan, because the files are older than what is in force. \
             Old files do no harm, and `exequatur config export revision` updates them.\n\
             only if you mean to go back, add: --plan {id} --overwrite{restore}{allow}"
        )
    }

    /// Describes the differences that `apply` cannot put in force, with the next step.
    pub(super) fn beyond_apply(&self) -> Option<String> {
        let NodePlan { needs_restart, other_machines, is_own_file, difference, .. } = &self.plan;
        let own = needs_restart.iter().map(|changed| changed.key.as_str());
        let keys: BTreeSet<&str> =
            own.chain(other_machines.values().flatten().map(String::as_str)).collect();
        let keys = Vec::from_iter(keys).join(", ");
        let settings = (!keys.is_empty()).then(|| {
            let next = match is_own_file {
                true => "restart this node",
                false => {
                    "write them into the file of each machine, and restart its node. For a key of \
                          which each machine has its own value, add --ignore-setting KEY"
                }
            };
            format!("`apply` cannot put these machine settings in force: {keys}\n{next}")
        });
        // The revision has this key, but a node times its elections when it starts.
        let changes_timing = difference
            .changed
            .iter()
            .any(|changed| changed.key == "region.max_rtt_ms" && changed.old.is_some());
        let timing = changes_timing.then(|| {
            "`region.max_rtt_ms` needs a restart of every node, once all regions have approved it".to_owned()
        });
        Some(Vec::from_iter(settings.into_iter().chain(timing)).join("\n"))
            .filter(|text| !text.is_empty())
    }
}

/// Returns a warning for each file with keys or authorities that lies next to a region file, and
/// that no revision carries. An operator who changes it there has changed nothing on the machines.
fn unsent_files(configured: &LoadedConfig) -> impl Iterator<Item = String> {
    let unsent = configured.compiled.files.iter().filter(|file| {
        [FileContent::Authorities, FileContent::KeySet].contains(&file.content)
            && !configured.content.files.contains_key(&file.path)
            && configured.path(file).exists()
    });
    unsent.map(|file| {
        format!(
            "`{}` ({}) is neither compared nor sent: each machine reads its own copy",
            file.path, file.key
        )
    })
}

/// Writes the ways in which a change weakens guarantees, and who has consented to them.
fn write_weakenings(
    weakens: &[String],
    consent: Option<&WeakeningConsent>,
    out: &mut dyn Write,
) -> io::Result<()> {
    if weakens.is_empty() {
        return Ok(());
    }
    writeln!(out, "weakens guarantees, which needs the consent of the role `privacy`:")?;
    weakens.iter().try_for_each(|sentence| writeln!(out, "  {sentence}"))?;
    let Some(WeakeningConsent { operator, at, .. }) = consent else { return Ok(()) };
    writeln!(out, "{operator} has consented to that at {}", rfc3339(*at))
}

/// Writes what a plan does to the revision in force.
pub(super) fn write_plan(plan: &NodePlan, out: &mut dyn Write) -> io::Result<()> {
    let differs = !plan.needs_restart.is_empty() || !plan.other_machines.is_empty();
    match (plan.revision, plan.has_changes) {
        (Some(revision), false) if differs => {
            writeln!(out, "the rules equal revision {revision}, but machine settings differ")?;
        }
        (Some(revision), false) => writeln!(out, "no change of revision {revision}")?,
        (Some(revision), true) => writeln!(out, "compared with revision {revision}:")?,
        (None, _) => writeln!(out, "the node has no revision in force, so everything is new:")?,
    }
    write_weakenings(&plan.weakens, plan.weakening_consent.as_ref(), out)?;
    let is_unknown =
        plan.undoes_lost.is_some() || plan.irreversible.contains(&IrreversibleChange::unknown());
    if is_unknown && plan.difference.is_empty() {
        writeln!(out, "the differences from the revision in force are unknown")?;
    } else if plan.has_changes {
        write_text(&plan.difference, !is_unknown, out)?;
    }
    plan.undoes_lost.iter().try_for_each(|lost| writeln!(out, "{lost}"))?;
    if let Some(address) = plan.opens_peer_port {
        writeln!(out, "this node begins to accept other nodes at {address}")?;
    }
    if !plan.proposes.is_empty() {
        writeln!(out, "proposes to other regions:")?;
        plan.proposes.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
    }
    for client in &plan.removed_clients {
        writeln!(out, "the tokens of `{client}` end in every region")?;
    }
    for (credential, revision) in &plan.restores {
        writeln!(out, "restores {credential} that revision {revision} removed")?;
    }
    for revision in &plan.overwrites {
        writeln!(out, "may undo revision {revision}, which was made from other files")?;
    }
    if let Some(revision) = plan.undoes_rollback {
        writeln!(
            out,
            "undoes the rollback of revision {revision}, which has withdrawn these files"
        )?;
    }
    if plan.ends_trial {
        writeln!(out, "a candidate is being tried, which a plain apply ends")?;
    }
    if !plan.needs_admin.is_empty() {
        writeln!(
            out,
            "needs the role `admin`, because it changes {}",
            plan.needs_admin.join(" and ")
        )?;
    }
    if plan.keeps_roles {
        writeln!(out, "keeps the roles in force, because a rollback changes no role")?;
    }
    if plan.keeps_guarantees {
        writeln!(out, "keeps the guarantees in force, because a rollback changes no guarantee")?;
    }
    for period in &plan.kept_periods {
        writeln!(out, "keeps {period}, because a rollback shortens no period")?;
    }
    plan.warnings.iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))?;
    write_irreversible(&plan.irreversible, out)
}
