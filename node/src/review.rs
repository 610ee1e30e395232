//! `exequatur config test`, which tests a region's rules with example tokens, and the words for the
//! effect of a change.

use std::{io, path::PathBuf};

use clap::Args;
use exequatur_exchange::policy_tests::PolicyTests;
use exequatur_platform::user_file;
use exequatur_policy::{
    change::{Count, Difference, IrreversibleChange, Outflow, Permit},
    config::{ChangedValue, FILE_BYTES_MAX},
};
use serde::Serialize;

use super::{CliError, Exit, Output, files::CheckedFiles, run::system_seams};

#[derive(Debug, Args)]
pub(super) struct Test {
    /// Files with test cases.
    #[arg(required = true, value_name = "FILE")]
    cases: Vec<PathBuf>,
    #[command(flatten)]
    files: CheckedFiles,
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
        let compiled = self.files.load()?.compiled;
        let algorithm = compiled.settings.keys.algorithm;
        let now = system_seams().clock.now();
        let mut tested = TestOutput { passed: 0, failed: Vec::new() };
        for path in &self.cases {
            let file = path.display().to_string();
            let local = |error: &dyn std::fmt::Display| {
                CliError::new(Exit::Local, format_args!("`{file}`: {error}"))
            };
            let text = user_file::read_text(path, FILE_BYTES_MAX).map_err(|error| local(&error))?;
            let cases = PolicyTests::parse(&text).map_err(|error| local(&error))?;
            for case in &cases.cases {
                let found = cases.judge(case, &compiled.policy, algorithm, now);
                if found.is_empty() {
                    tested.passed += 1;
                } else {
                    let file = file.clone();
                    let case = case.name.clone();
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

/// Writes the changes that cannot be undone below a title, unless there are none.
pub(super) fn write_irreversible(
    changes: &[IrreversibleChange],
    out: &mut dyn io::Write,
) -> io::Result<()> {
    if !changes.is_empty() {
        writeln!(out, "cannot be undone:")?;
    }
    for IrreversibleChange { key, effect, advice, counts, .. } in changes {
        writeln!(out, "  {key}: {effect}")?;
        for Count { what, number, is_complete } in counts {
            writeln!(out, "    {what}: {}{number}", if *is_complete { "" } else { "at least " })?;
        }
        advice.iter().try_for_each(|advice| writeln!(out, "    to avoid that, {advice}"))?;
    }
    Ok(())
}

/// Writes the effect of a change as text, the most important part first. `is_against_in_force` is false if
/// the comparison was with an older revision than the one in force.
pub(super) fn write_text(
    difference: &Difference,
    is_against_in_force: bool,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    if difference.is_empty() {
        return writeln!(out, "no change");
    }
    let Difference {
        leaves,
        no_longer_leaves,
        new_guarantees,
        permits,
        forbids,
        changed,
        defaults: _,
        unreadable,
    } = difference;
    write_outflows("newly leaves the region:", leaves, out)?;
    if !is_against_in_force {
        writeln!(out, "more may newly leave the region, because the revision in force is unknown")?;
    } else if leaves.is_empty() && !changed.is_empty() {
        writeln!(out, "nothing newly leaves the region")?;
    }
    let (access, rest): (Vec<&Permit>, Vec<&Permit>) =
        permits.iter().partition(|permit| permit.about.is_access());
    write_sentences("who gains access:", access.iter().map(|permit| &permit.text), out)?;
    write_sentences("this change permits:", rest.iter().map(|permit| &permit.text), out)?;
    write_sentences("new guarantees:", new_guarantees.iter(), out)?;
    write_outflows("no longer leaves the region:", no_longer_leaves, out)?;
    let forbidden = forbids.iter().map(|permit| &permit.text);
    write_sentences("this change no longer permits:", forbidden, out)?;
    write_keys("changed keys:", changed, out)?;
    if difference.only_reorders_scopes() {
        writeln!(out, "only the order of scopes differs, which permits and forbids nothing")?;
    }
    if !unreadable.is_empty() {
        writeln!(out, "not compared, because these files have no readable certificate:")?;
    }
    unreadable.iter().try_for_each(|file| writeln!(out, "  {file}"))
}

/// Writes sentences below a title, unless there are none.
fn write_sentences<'t>(
    title: &str,
    mut sentences: impl ExactSizeIterator<Item = &'t String>,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    if sentences.len() > 0 {
        writeln!(out, "{title}")?;
    }
    sentences.try_for_each(|text| writeln!(out, "  {}", on_one_line(text)))
}

/// Writes each receiver with its data below a title, unless there are none.
fn write_outflows(title: &str, outflows: &[Outflow], out: &mut dyn io::Write) -> io::Result<()> {
    if !outflows.is_empty() {
        writeln!(out, "{title}")?;
    }
    for Outflow { receiver, path, place, data, .. } in outflows {
        let place = place.as_ref().map(|place| format!(" ({place})")).unwrap_or_default();
        writeln!(
            out,
            "  {}",
            on_one_line(&format!("to {receiver}, by the path `{path}`{place}:"))
        )?;
        data.iter().try_for_each(|text| writeln!(out, "    {}", on_one_line(text)))?;
    }
    Ok(())
}

/// Escapes line feeds, because a name in a sentence must not begin a line of its own.
fn on_one_line(text: &str) -> String {
    text.replace('\n', "\\n")
}

/// Writes keys with both values below a title, unless there are none.
pub(super) fn write_keys(
    title: &str,
    changed: &[ChangedValue],
    out: &mut dyn io::Write,
) -> io::Result<()> {
    if !changed.is_empty() {
        writeln!(out, "{title}")?;
    }
    for ChangedValue { key, old, new } in changed {
        let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("not set"));
        writeln!(out, "  {key}: {old} -> {new}")?;
    }
    Ok(())
}
