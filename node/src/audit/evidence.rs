//! `exequatur audit evidence`: makes a report for auditors from a bundle.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::time::Ttl;
use exequatur_evidence::report::Report;

use super::trust::{Trust, write_verdict};
use crate::{
    CliError, Exit, Format, Output,
    keys::{refuse_existing, write},
    run::system_seams,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The command verifies the bundle, and counts its records: what crossed which border under which legal
basis, stand-ins, tokens, refusals, revocations, keys, operators' actions and drills. Each table
names controls of ISO 27001, SOC 2, GDPR and DORA. It needs no file of a region, so an auditor gets
the same figures. --out writes a page with charts, and --output json prints the figures.

The report is about the period for which the bundle was made, unless --from and --to name another.
It says whether that period is complete, and which guarantees were in force throughout. Without any
period it counts all records of the bundle, and says that completeness was not checked.

Exit codes: 0 done, 1 error here, 3 the bundle or one of its logs proves nothing, 4 the report is
made, but the period is not proven, a bundle without a period has a gap or reports a loss, or a
drill is overdue.

Examples:
  exequatur audit evidence q4.tar --keys keys.json --from 2026-10-01 --to 2026-12-31 --out q4.html
  exequatur audit evidence logs.tar --keys keys.json --drills-within 90d --output json")]
#[command(mut_arg("keys", |keys| keys.required(true)))]
pub(crate) struct Evidence {
    /// The file that `exequatur audit export` has written, a folder with the content of some, or an
    /// archive: a folder or `s3://BUCKET/PREFIX`.
    #[arg(value_name = "BUNDLE")]
    bundle: PathBuf,
    #[command(flatten)]
    trust: Trust,
    /// Write the report as HTML to this file, which must not exist.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Exit with 4 unless each kind of drill has passed within this time before the end of the period.
    #[arg(long, value_name = "TIME", value_parser = Ttl::parse)]
    drills_within: Option<Ttl>,
}

impl Evidence {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.out.is_none() && output.format() == Format::Text {
            let text = "the report has no destination: add `--out FILE.html` or `--output json`";
            return Err(CliError::new(Exit::Local, text));
        }
        self.out.as_deref().map(refuse_existing).transpose()?;
        let check = self.trust.check(&self.bundle)?;
        let report = Report::of_bundle(&check, system_seams().clock.as_ref())
            .map_err(CliError::from_audit)?;
        if let Some(path) = &self.out {
            write(path, report.to_html()?.as_bytes())?;
        }
        output.result(&report, |out| {
            write_verdict(&report.verification, out)?;
            self.out.iter().try_for_each(|path| writeln!(out, "wrote `{}`", path.display()))
        })?;
        report.outcome(self.drills_within).map_err(CliError::from_audit)
    }
}
