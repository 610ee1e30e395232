//! `exequatur plan`: shows every difference between the files and what is in force.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;
use exequatur_control::SavedRevision;
use exequatur_membership::LoadedConfig;
use exequatur_operator::manage::{Plan as NodePlan, Source};
use exequatur_policy::change::{ActiveBlocks, Difference, IrreversibleChange, Summary};
use exequatur_server::admin::revisions::GetFederationDocument;
use serde::Serialize;
use serde_json::json;

use super::{
    CliError, Exit, Files, Output,
    config::check_on_node,
    connection::Connection,
    files::{CheckedFiles, compile, read},
    review::{write_irreversible, write_keys, write_text},
};

#[derive(Debug, Args)]
#[command(after_help = "\
Sentences describe the main effects. Then each changed key follows, with both values. Hashes of
secrets and the contents of public files appear as SHA-256 fingerprints. Comments, layout and the
order of tables with `id` or `name` are no change, and files with secrets are not compared.

Changes that a rollback would not undo are listed last, with the amounts of data that they affect.

The node builds the files with the code of its start, and changes nothing. It opens the files that
they name, asks new providers for their keys, and records that in the audit log. For the role
`viewer` it does none of this, and only compares.

If machine settings differ, or if no node runs, the command also opens the key store and the database
itself. Run it as the node's user then. A wrong PIN uses up one of the tries that the HSM allows.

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
    /// Exit with code 4 if there is a difference.
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The plan for an operator's files.
#[derive(Serialize)]
pub(super) struct FilesPlan {
    #[serde(flatten)]
    pub(super) plan: NodePlan,
    #[serde(skip)]
    pub(super) source: Source,
}

/// The comparison of two region files.
#[derive(Serialize)]
struct Comparison {
    #[serde(flatten)]
    difference: Difference,
    irreversible: Vec<IrreversibleChange>,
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
            let comparison = Comparison {
                difference: Summary::new(&old.policy).difference(&Summary::new(&new.policy)),
                irreversible: IrreversibleChange::between(&old, &new, &ActiveBlocks::default()),
            };
            output.result(&comparison, |out| {
                write_text(&comparison.difference, out)?;
                write_irreversible(&comparison.irreversible, out)
            })?;
            !comparison.difference.is_empty()
        } else if self.connection.is_stopped() {
            return check_without_node(files, self.exit_code, output);
        } else {
            let planned = FilesPlan::new(&self.connection)?;
            output.result(&planned, |out| {
                planned.write(out)?;
                let NodePlan { id, restores, overwrites, irreversible, .. } = &planned.plan;
                let overwrite = if overwrites.is_empty() { "" } else { " --overwrite" };
                let restore = if restores.is_empty() { "" } else { " --restore-credentials" };
                let allow = if irreversible.is_empty() { "" } else { " --allow-irreversible" };
                if planned.plan.has_changes {
                    writeln!(
                        out,
                        "to apply exactly this: exequatur apply --plan {id}{overwrite}{restore}{allow}"
                    )
                } else {
                    Ok(())
                }
            })?;
            planned.plan.has_changes
                || !planned.plan.needs_restart.is_empty()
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
    let warnings: Vec<String> =
        check_on_node(&files.read()?)?.iter().map(ToString::to_string).collect();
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
    let (files, region) = (connection.files(), read(&connection.files().config)?);
    compile(files.sources(region, Some(connection.send(&GetFederationDocument {})?)))
}

/// Returns compiled files as the source of a revision.
pub(super) fn source(connection: &Connection, configured: &LoadedConfig) -> Source {
    let path = connection.files().config.canonicalize().ok().filter(|_| connection.is_local());
    Source::Files { content: configured.content.clone(), path }
}

impl FilesPlan {
    pub(super) fn new(connection: &Connection) -> Result<Self, CliError> {
        let configured = compile_for_node(connection)?;
        let source = source(connection, &configured);
        let mut plan: NodePlan = connection.plan(source.clone())?;
        if !plan.needs_restart.is_empty() {
            check_on_node(&connection.files().read()?)?;
        }
        let warnings = configured.compiled.warnings.iter().filter(|_| plan.has_changes);
        let warnings: Vec<_> =
            warnings.map(|it| format!("{}, line {}: {}", it.file, it.line, it.message)).collect();
        plan.warnings.extend(warnings);
        Ok(Self { plan, source })
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        write_plan(&self.plan, out)?;
        write_keys(
            "not applied, because these machine settings need a restart:",
            &self.plan.needs_restart,
            out,
        )
    }
}

/// Writes what a plan does to the revision in force.
pub(super) fn write_plan(plan: &NodePlan, out: &mut dyn Write) -> io::Result<()> {
    match (plan.revision, plan.has_changes) {
        (Some(revision), false) => writeln!(out, "no change of revision {revision}")?,
        (Some(revision), true) => writeln!(out, "compared with revision {revision}:")?,
        (None, _) => writeln!(out, "the node has no revision in force, so everything is new:")?,
    }
    if plan.has_changes {
        write_text(&plan.difference, out)?;
    }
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
    for period in &plan.kept_periods {
        writeln!(out, "keeps {period}, because a rollback shortens no period")?;
    }
    plan.warnings.iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))?;
    write_irreversible(&plan.irreversible, out)
}
