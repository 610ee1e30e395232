//! `exequatur config test` and `config diff`: tests a region's rules with example tokens, and shows
//! the effect of a change.

use std::{io, path::PathBuf};

use clap::Args;
use exequatur_core::fixed::FixedBytes;
use exequatur_exchange::policy_tests::PolicyTests;
use exequatur_policy::{
    change::{Difference, Summary},
    config::{ChangedValue, SourceFile},
    region_policy::RegionPolicy,
    rollout::{Rollout, RulesVersion},
};
use exequatur_server::rules::RulesReport;
use serde::Serialize;

use super::{
    CliError, Exit, Files, Output,
    cluster::connection::{Connection, RemoteArguments},
    files::Sources,
    policy::report,
    run::system_seams,
};

#[derive(Debug, Args)]
pub(super) struct Test {
    /// Files with test cases.
    #[arg(required = true, value_name = "FILE")]
    cases: Vec<PathBuf>,
    #[command(flatten)]
    files: Files,
}

#[derive(Debug, Args)]
pub(super) struct Diff {
    /// The old region file. With `--running`, the file that the node should have.
    #[arg(value_name = "OLD")]
    old: PathBuf,
    /// The new region file.
    #[arg(value_name = "NEW", required_unless_present = "running", conflicts_with = "running")]
    new: Option<PathBuf>,
    /// Compare the files with the configuration that the node applies. Exit code 4 if they differ.
    #[arg(long)]
    running: bool,
    #[command(flatten)]
    remote: RemoteArguments,
    /// The federation file. The default is `federation.toml` in the directory of each region file.
    #[arg(long, value_name = "FILE")]
    federation: Option<PathBuf>,
}

#[derive(Serialize)]
struct TestOutput {
    passed: usize,
    failed: Vec<FailedCase>,
}

#[derive(Serialize)]
struct FailedCase {
    file: String,
    case: String,
    found: Vec<String>,
}

impl Test {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let policy = self.files.load()?.compiled.policy;
        let now = system_seams().clock.now();
        let mut tested = TestOutput { passed: 0, failed: Vec::new() };
        for path in &self.cases {
            let file = path.display().to_string();
            let local = |error: &dyn std::fmt::Display| {
                CliError::new(Exit::Local, format_args!("`{file}`: {error}"))
            };
            let text = std::fs::read_to_string(path).map_err(|error| local(&error))?;
            let cases = PolicyTests::parse(&text).map_err(|error| local(&error))?;
            for case in &cases.cases {
                let found = cases.judge(case, &policy, now);
                if found.is_empty() {
                    tested.passed += 1;
                } else {
                    let (file, case) = (file.clone(), case.name.clone());
                    tested.failed.push(FailedCase { file, case, found });
                }
            }
        }
        output.result(&tested, |out| {
            for FailedCase { file, case, found } in &tested.failed {
                writeln!(out, "{file}: {case}")?;
                found.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
            }
            writeln!(out, "{} passed, {} failed", tested.passed, tested.failed.len())
        })?;
        if tested.failed.is_empty() {
            return Ok(());
        }
        Err(CliError::new(Exit::Refused, "the rules do not give the results that the cases expect"))
    }
}

impl Diff {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let files = |config: &PathBuf| Files {
            config: config.clone(),
            federation: self.federation.clone(),
        };
        let Some(new) = &self.new else { return self.compare_running(files(&self.old), output) };
        if self.remote.is_given() {
            let text = "two files are compared without a node: add --running, or omit --address";
            return Err(CliError::new(Exit::Local, text));
        }
        let read = |config: &PathBuf| {
            Ok::<_, CliError>(Summary::new(&files(config).load()?.compiled.policy))
        };
        show(&read(&self.old)?.difference(&read(new)?), output)
    }

    /// Compares the rules that a node applies with a file.
    fn compare_running(&self, files: Files, output: &mut Output<'_>) -> Result<(), CliError> {
        let policy = files.load()?.compiled.policy;
        let running = report(&Connection::with(files, self.remote.clone()), true)?;
        let drift = drift(&running, &policy);
        let difference = running.permissions.unwrap_or_default().difference(&Summary::new(&policy));
        let drift = drift.or_else(|| {
            let text = "the node applies another configuration than these files: install them and \
                        restart the node, or correct them";
            (!difference.is_empty()).then(|| text.to_owned())
        });
        // The installed rules may equal the file while a roll-out applies others.
        let is_shown = drift.is_none() || !difference.is_empty();
        output.result(
            &difference,
            |out| if is_shown { write_text(&difference, out) } else { Ok(()) },
        )?;
        drift.map_or(Ok(()), |text| Err(CliError::new(Exit::Degraded, text)))
    }
}

/// Returns why a node applies other rules than those of a file.
fn drift(running: &RulesReport, policy: &RegionPolicy) -> Option<String> {
    let version = RulesVersion::from_policy(policy);
    let rollout = running.rollout.iter().filter(|rollout| !rollout.is_over);
    if let Some(other) = rollout.flat_map(Rollout::applied).find(|other| **other != version) {
        return Some(format!(
            "a roll-out applies the rules {other}, and the file has {version}: complete the \
             roll-out, or run `exequatur policy revert`"
        ));
    }
    if running.installed_sha256 == FixedBytes(policy.own_digest).to_string() {
        return None;
    }
    Some(if running.installed == version {
        "the node has other keys of clients than the files that this one names: install them and \
         restart the node, or correct them"
            .to_owned()
    } else {
        format!(
            "the node has the rules {} installed, and the file has {version}: install the file and \
             restart the node, or correct the file",
            running.installed
        )
    })
}

/// Returns the effect that another `federation.toml` has in this region. This also checks that the
/// region file fits both.
pub(super) fn difference(
    sources: &Sources,
    before: &SourceFile,
    after: &SourceFile,
) -> Result<Difference, CliError> {
    let permissions = |federation: &SourceFile| {
        let sources = Sources { federation: federation.clone(), ..sources.clone() };
        Ok::<_, CliError>(Summary::new(&sources.compile()?.compiled.policy))
    };
    Ok(permissions(before)?.difference(&permissions(after)?))
}

/// Shows the effect of a change.
pub(super) fn show(difference: &Difference, output: &mut Output<'_>) -> Result<(), CliError> {
    output.result(difference, |out| write_text(difference, out))
}

/// Writes the effect of a change as text.
pub(super) fn write_text(difference: &Difference, out: &mut dyn io::Write) -> io::Result<()> {
    if difference.is_empty() {
        return writeln!(out, "the change neither permits nor forbids anything");
    }
    let Difference { permits, forbids, changed, unreadable } = difference;
    for (title, sentences) in
        [("this change permits:", permits), ("this change no longer permits:", forbids)]
    {
        if !sentences.is_empty() {
            writeln!(out, "{title}")?;
        }
        for permit in sentences {
            // A name in a sentence must not begin a line of its own.
            writeln!(out, "  {}", permit.text.replace('\n', "\\n"))?;
        }
    }
    if !changed.is_empty() {
        writeln!(out, "changed keys:")?;
    }
    for ChangedValue { key, old, new } in changed {
        let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("not set"));
        writeln!(out, "  {key}: {old} -> {new}")?;
    }
    if !unreadable.is_empty() {
        writeln!(out, "not compared, because these files have no readable certificate:")?;
    }
    unreadable.iter().try_for_each(|file| writeln!(out, "  {file}"))
}
