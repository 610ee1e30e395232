//! `exequatur revoke check`: says whether one user or service is blocked, by whom and until when.

use std::io;

use clap::Args;
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::blocks::{BlockRecord, CheckBlock, ExplainedBlock, SubjectBlocks};

use super::{
    Home,
    person::{PersonArguments, ignore_closed_output},
};
use crate::{CliError, Exit, Output, connection::Connection};

#[derive(Debug, Args)]
#[command(after_help = "\
Ask in the home region, or with --home at the stand-in that serves it. That stand-in needs --home for the
ids of its own users too.

A block of an operator and one of the provider are shown each with its end, and
with the operator and the reason, or the provider's event. With the id at the provider, the command also
answers after an erasure. A wrong id is not blocked, so copy it as for `exequatur revoke subject`.

The command needs the role `responder` and the database. The audit log records who has asked, but
neither about whom nor the answer.

Exit codes: 0 not blocked in this region, 4 blocked. Every other code is no answer: 1 error here, 2 the
node cannot be reached or its view of revocations is stale, 3 refused.

Examples:
  exequatur revoke check --provider global --from person.txt
  exequatur revoke check --pseudonym --from sub.txt")]
pub(crate) struct Check {
    #[command(flatten)]
    of: PersonArguments,
    #[command(flatten)]
    home: Home,
    #[command(flatten)]
    connection: Connection,
}

impl Check {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let subject = self.of.subject(output, &self.connection, "check", false)?;
        let found = self.connection.send(&CheckBlock { subject, home: self.home.home.clone() })?;
        // The exit code is the answer, also if the text is not read.
        output.result(&found, |out| write(out, &found)).or_else(ignore_closed_output)?;
        if found.blocks.is_empty() {
            return Ok(());
        }
        let text = "the user or service is blocked: `exequatur revoke lift` ends a block early";
        Err(CliError::new(Exit::Degraded, text))
    }
}

fn write(out: &mut dyn io::Write, found: &SubjectBlocks) -> io::Result<()> {
    let SubjectBlocks { region, blocks, elsewhere } = found;
    if blocks.is_empty() {
        writeln!(out, "not blocked in {region}")?;
        if !elsewhere.is_empty() {
            writeln!(out, "not checked: other possible home regions ({})", elsewhere.join(", "))?;
        }
    }
    for ExplainedBlock { block, record, record_until, longer_record } in blocks {
        writeln!(out, "blocked in {region} until {}", rfc3339(block.until))?;
        let since = rfc3339(block.since);
        match record {
            Some(record) => write_record(out, record, Some(&since))?,
            None if longer_record.is_some() => {
                writeln!(out, "  last at {since}, by a request whose record was not found here")?;
            }
            None => writeln!(
                out,
                "  by the {}, last at {since}. Its record was not found here: the home region or a \
                 stand-in may have it",
                block.source
            )?,
        }
        if let Some(until) = record_until {
            writeln!(out, "  that request blocks only until {}", rfc3339(*until))?;
        }
        if let Some(longer) = longer_record {
            writeln!(out, "  the end is that of an earlier block:")?;
            write_record(out, longer, None)?;
        } else if record_until.is_some() {
            writeln!(
                out,
                "  the end is that of an earlier block, whose record was not found here"
            )?;
        }
        if !block.agreed {
            writeln!(out, "  the other regions do not have this block yet")?;
        }
    }
    Ok(())
}

/// Writes who has made a block and why. `since` is the time of the request, if it is the latest.
fn write_record(
    out: &mut dyn io::Write,
    record: &BlockRecord,
    since: Option<&str>,
) -> io::Result<()> {
    let BlockRecord { receipt, operator, reason, provider, signal } = record;
    let time = |words: &str| since.map(|since| format!("{words} {since}")).unwrap_or_default();
    if let Some(operator) = operator {
        writeln!(out, "  by the operator {operator}{}", time(", last at"))?;
        writeln!(out, "  reason: {}", reason.as_deref().unwrap_or("none was given"))?;
    }
    if let Some((provider, signal)) = provider.as_ref().zip(signal.as_ref()) {
        writeln!(out, "  by the provider `{provider}`, with `{signal}`{}", time(" of"))?;
    }
    writeln!(out, "  receipt: {receipt}")
}
