//! The options with which `exequatur audit` verifies a bundle or an archive, and the text of the verdict.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_evidence::{
    auditing::Moment,
    bundles::{BundleCheck, Verdict, read_keys},
};
use exequatur_store::LogId;

use super::{
    bucket::BucketAccess,
    source::{PROGRESS, log_id},
};
use crate::{CliError, Exit, output::count_with_noun};

/// What an auditor trusts and demands.
#[derive(Debug, Args)]
pub(super) struct Trust {
    /// The public keys: the output of `exequatur audit export keys --output json` in another region.
    /// Repeat the option to add the keys of earlier years.
    #[arg(long, value_name = "FILE")]
    keys: Vec<PathBuf>,
    /// The number of other regions that must have cosigned each log. The default is half of the present
    /// witnesses in the keys, rounded up: one of two. A log has fewer if it ended before they joined, or
    /// while they were away. With this option, former witnesses count too.
    #[arg(long, value_name = "N", requires = "keys")]
    quorum: Option<usize>,
    /// The first day in UTC (`2026-10-01`) or second (`2026-10-01T08:00:00Z`) of the period that the
    /// bundle must prove. The default is that of the bundle's own period, or the beginning of the logs.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, requires = "keys")]
    from: Option<Moment>,
    /// The last day or second of that period. The default is that of the bundle's own period. If it has
    /// none, completeness is not checked.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, requires = "keys")]
    to: Option<Moment>,
    /// Judge only this region, which must have a log. Repeat the option for each region that you expect.
    /// The default is every region that has a file in the bundle or the archive.
    #[arg(long, value_name = "NAME")]
    region: Vec<String>,
    /// Leave out the files of a log that the keys do not name, such as one that a copy of the region has
    /// written to the archive. A period is still not proven if the region's own records name that log.
    /// Can be given several times.
    #[arg(long, value_name = "LOG", value_parser = log_id, requires = "keys")]
    set_aside: Vec<LogId>,
    #[command(flatten)]
    bucket: BucketAccess,
}

impl Trust {
    pub(super) fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Fails if an option is given that only concerns bundles and archives. The parser does not
    /// enforce that: it drops the need for `--keys` as soon as another option excludes `--keys`.
    pub(super) fn refuse_options(&self) -> Result<(), CliError> {
        let options = [
            ("`--quorum`", self.quorum.is_some()),
            ("`--from`", self.from.is_some()),
            ("`--to`", self.to.is_some()),
            ("`--region`", !self.region.is_empty()),
            ("`--set-aside`", !self.set_aside.is_empty()),
            ("an option `--s3-*`", self.bucket.is_given()),
        ];
        let Some((option, _)) = options.into_iter().find(|(_, is_given)| *is_given) else {
            return Ok(());
        };
        let text = format_args!(
            "{option} concerns only a bundle or an archive: leave it out, or name one with `--keys`"
        );
        Err(CliError::new(Exit::Local, text))
    }

    /// Reads the keys, and returns the check of the bundle or the archive at `path`.
    pub(super) fn check(&self, path: &Path) -> Result<BundleCheck, CliError> {
        Ok(BundleCheck {
            path: path.to_owned(),
            keys: read_keys(&self.keys).map_err(CliError::from_audit)?,
            bucket: self.bucket.place(path)?,
            quorum: self.quorum,
            from: self.from,
            to: self.to,
            regions: self.region.iter().cloned().collect(),
            set_aside: self.set_aside.iter().copied().collect(),
            progress: PROGRESS,
        })
    }
}

pub(super) fn write_verdict(verdict: &Verdict, out: &mut dyn Write) -> io::Result<()> {
    if !verdict.findings.refused.is_empty() {
        writeln!(out, "Refused:\n  {}", verdict.refusals().join("\n  "))?;
    }
    if let Some(keys) = &verdict.unconfirmed_keys {
        writeln!(out, "The archive's own keys, which are not confirmed:\n  {}", keys.join("\n  "))?;
        writeln!(out, "Period, if these keys are genuine:\n  {}", verdict.conclusion.join("\n  "))?;
        writeln!(out, "True only if these keys are genuine:\n  {}", verdict.proven.join("\n  "))?;
    } else {
        writeln!(out, "Period:\n  {}", verdict.conclusion.join("\n  "))?;
        writeln!(out, "Proven:\n  {}", verdict.proven.join("\n  "))?;
    }
    if let Some(guarantees) = &verdict.guarantees {
        let proviso =
            if verdict.unconfirmed_keys.is_some() { ", if these keys are genuine" } else { "" };
        writeln!(out, "Guarantees{proviso}:\n  {}", guarantees.sentences.join("\n  "))?;
        if !guarantees.not_covered.is_empty() {
            writeln!(
                out,
                "Not covered by any guarantee:\n  {}",
                guarantees.not_covered.join("\n  ")
            )?;
        }
    }
    if !verdict.key_differences.is_empty() {
        writeln!(out, "Keys that differ:\n  {}", verdict.key_differences.join("\n  "))?;
    }
    writeln!(out, "Not in the file:\n  {}", verdict.not_in_the_file.join("\n  "))?;
    writeln!(out, "Nobody can prove:\n  {}", verdict.unprovable.join("\n  "))?;
    if !verdict.not_checked.is_empty() {
        writeln!(out, "Not checked:\n  {}", verdict.not_checked.join("\n  "))?;
    }
    match verdict.findings.unverified_files {
        0 => Ok(()),
        files => {
            writeln!(
                out,
                "Not verified: {} beside the newest checkpoints and their tiles",
                count_with_noun(files, "file")
            )
        }
    }
}
