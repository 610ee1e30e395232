//! `exequatur audit evidence`: makes a report for auditors from a bundle.

mod figures;
mod report;

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use exequatur_core::time::Ttl;

use self::report::{Collector, Promise};
use super::bundle::Trust;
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
It says whether that period is complete. Without any period it counts all records of the bundle, and
says that completeness was not checked.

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
        let mut collector = Collector::default();
        let mut verdict =
            self.trust.verify(&self.bundle, None, &[], &mut |record| collector.add(record))?;
        // The records of a log are counted before its end is verified. So count again without refused logs.
        let mut left_out = BTreeSet::new();
        while !verdict.findings.refused.iter().all(|log| left_out.contains(&log.path)) {
            left_out.extend(verdict.findings.refused.iter().map(|log| log.path.clone()));
            collector = Collector::default();
            verdict = self.trust.verify(&self.bundle, None, &[], &mut |record| {
                if !left_out.contains(record.log) {
                    collector.add(record);
                }
            })?;
        }
        if left_out.len() != verdict.findings.refused.len() {
            let text = "the bundle has changed while it was read: verify a copy of it";
            return Err(CliError::new(Exit::Local, text));
        }
        let report = collector.finish(verdict, system_seams().clock.now());
        if let Some(path) = &self.out {
            write(path, report.to_html()?.as_bytes())?;
        }
        output.result(&report, |out| {
            report.verification.write(out)?;
            self.out.iter().try_for_each(|path| writeln!(out, "wrote `{}`", path.display()))
        })?;
        report.verification.check_trust()?;
        let faults = [self.find_overdue_drills(&report.promises), report.verification.shortfall()];
        let text =
            faults.into_iter().flatten().reduce(|drills, gaps| format!("{drills}. Also, {gaps}"));
        text.map_or(Ok(()), |text| Err(CliError::new(Exit::Degraded, text)))
    }

    fn find_overdue_drills(&self, promises: &[Promise]) -> Option<String> {
        let within = self.drills_within?;
        let is_overdue = |promise: &&Promise| {
            promise.age_seconds.is_none_or(|age| age > within.seconds().into())
        };
        let overdue: Vec<&str> =
            promises.iter().filter(is_overdue).map(|promise| promise.drill).collect();
        (!overdue.is_empty())
            .then(|| format!("not passed lately: {}. Plan a drill", overdue.join(", ")))
    }
}
