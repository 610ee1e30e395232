//! `exequatur keys doctor`: checks that the region's keys exist and can sign, and measures how fast.

use std::{
    io::{self, Write},
    os::unix::process::CommandExt as _,
    process::Command,
};

use clap::Args;
use exequatur_control::setup::{examine_key_store, probe_key_store};
use exequatur_keystore::doctor::{Advice, Check, Speed};
use exequatur_membership::StoredSecrets;
use serde::Serialize;

use crate::{
    CliError, Exit, Files, Format, Output,
    run::{runtime, system_seams},
};

#[derive(Debug, Args)]
#[command(after_help = "\
In an HSM, Vault or AWS KMS, the command makes keys and other objects as a node does, and destroys
them again. Their names contain `exequatur-doctor-`. Exit code 4 if a check fails.")]
pub(crate) struct Doctor {
    #[command(flatten)]
    files: Files,
}

#[derive(Serialize)]
struct DoctorOutput<'a> {
    healthy: bool,
    checks: &'a [Check],
    /// The measured speeds of an HSM.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    speeds: &'a [Speed],
    /// The settings that sign fastest.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<Advice>,
}

/// Signs once, and writes each step as a line.
pub(super) fn probe(files: &Files, output: &mut Output<'_>) -> Result<(), CliError> {
    let mut written = Ok(());
    probe_key_store(&files.load_or_copy()?, &system_seams(), &mut |step| {
        // The library may have written half a line.
        written = output.text(|out| writeln!(out, "\n{step}").and(out.flush()));
    });
    written
}

/// Returns the command that runs `keys probe` with this program, even if its file was replaced.
pub(crate) fn probe_command(files: &Files) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("exequatur").args(["keys", "probe", "--config"]).arg(&files.config);
    command
}

impl Doctor {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let is_text = output.format() == Format::Text;
        let mut written = Ok(());
        // An HSM may be slow, so text appears line by line.
        let mut progress = |check: &Check| {
            if is_text && written.is_ok() {
                written = output.text(|out| write_line(out, check));
            }
        };
        let configured = self.files.load_or_copy()?;
        let stored = runtime()?.block_on(StoredSecrets::read(&configured));
        let report = examine_key_store(&configured, stored, &system_seams(), &mut progress);
        written?;
        let examined = DoctorOutput {
            healthy: report.is_healthy(),
            checks: &report.checks,
            speeds: &report.speeds,
            advice: report.advice,
        };
        output.result(&examined, |_| Ok(()))?;
        if examined.healthy {
            return Ok(());
        }
        let failed = report.checks.iter().filter(|check| !check.ok).count();
        let total = report.checks.len();
        let text = format_args!("{failed} of {total} checks of the key store failed");
        Err(CliError::new(Exit::Degraded, text))
    }
}

fn write_line(out: &mut dyn Write, check: &Check) -> io::Result<()> {
    let mark = match (check.ok, check.warning) {
        (false, _) => "FAIL",
        (true, true) => "WARN",
        (true, false) => "ok  ",
    };
    writeln!(out, "{mark}  {}: {}", check.name, check.detail)
}
