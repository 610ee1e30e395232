//! `exequatur config test`, which tests a region's rules with example tokens, and the words for the
//! effect of a change.

use std::{io, path::PathBuf};

use clap::Args;
use exequatur_exchange::policy_tests::PolicyTests;
use exequatur_policy::{
    change::{Count, Difference, IrreversibleChange},
    config::ChangedValue,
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
            let text = std::fs::read_to_string(path).map_err(|error| local(&error))?;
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

/// Writes the effect of a change as text.
pub(super) fn write_text(difference: &Difference, out: &mut dyn io::Write) -> io::Result<()> {
    if difference.is_empty() {
        return writeln!(out, "no change");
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
    write_keys("changed keys:", changed, out)?;
    if difference.only_reorders_scopes() {
        writeln!(out, "only the order of scopes differs, which permits and forbids nothing")?;
    }
    if !unreadable.is_empty() {
        writeln!(out, "not compared, because these files have no readable certificate:")?;
    }
    unreadable.iter().try_for_each(|file| writeln!(out, "  {file}"))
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
