//! Bundles: the audit logs of a region as files, which anyone can verify with public keys alone.

mod bucket;
mod completeness;
mod export;
mod files;
#[cfg(test)]
mod period_tests;
mod plan;
mod selection;

use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write},
    ops::Range,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_archive::{
    CarriedKeys, ClaimedPeriod, Completeness, Fault, Findings, KeyList, Keys, LogFindings,
    PeriodCheck, PeriodFileError, ProvenRecord, Repository, Scope, Verifier, VerifyError,
    archive_regions, claimed_period,
};
use exequatur_ledger::read_checkpoint;
use exequatur_platform::{clock::rfc3339, error_chain::with_causes};
use exequatur_store::LogId;
use exequatur_verify::jose::{base64url, sha256};
use serde::Serialize;

pub(super) use self::export::Bundle;
use self::{
    bucket::BucketAccess,
    completeness::{NOT_CHECKED, RESTORE},
    files::{BundleFiles, refused},
};
use super::period::{Moment, period_within};
use crate::{CliError, Exit, output::count_with_noun};

/// What no bundle shows.
const UNPROVABLE: [&str; 2] = [
    "that a node which an attacker controlled recorded everything",
    "that what a node recorded was true, including its time",
];
/// What a log without cosignatures does not show.
const UNWITNESSED: &str = "that a region without cosignatures has shown no other log to others";
/// What a log does not show if at most half of the witnesses have cosigned it.
const FEW_WITNESSES: &str = "that a region and the few that have cosigned its log have not shown \
                             another log to others: `--quorum` demands more cosignatures";

/// The command that prints the keys.
const COMMAND: &str = "`exequatur audit export keys --output json`";

/// What even a complete period lacks.
const STAND_INS: &str = "what a stand-in has issued for a region's users, unless the bundle has the stand-in's logs too";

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
    #[command(flatten)]
    bucket: BucketAccess,
}

/// The findings about a bundle, and the same in lists of sentences.
#[derive(Serialize)]
pub(super) struct Verdict {
    #[serde(flatten)]
    pub(super) findings: Findings,
    /// The verdict on the period, or `None` if there is no period.
    pub(super) completeness: Option<Completeness>,
    /// The same in sentences.
    conclusion: Vec<String>,
    proven: Vec<String>,
    not_in_the_file: Vec<String>,
    unprovable: Vec<&'static str>,
    /// The logs of the bundle that `--log` or `--region` has left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_checked: Vec<String>,
    /// How the keys in an archive differ from those of `--keys`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    key_differences: Vec<String>,
    /// The archive's own keys with their fingerprints, if they were used because `--keys` was not given.
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed_keys: Option<Vec<String>>,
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

    /// Verifies a bundle and that it continues earlier checkpoints, and judges its period. `read` gets
    /// each proven record of the period, or all if there is no period. `only` selects one of its logs.
    /// `read` may have seen records of a log that the verdict refuses. Without `--keys`, the keys in the
    /// archive are used, and the verdict says so.
    pub(super) fn verify(
        &self,
        bundle: &Path,
        only: Option<LogId>,
        earlier: &[PathBuf],
        read: &mut dyn FnMut(ProvenRecord<'_>),
    ) -> Result<Verdict, CliError> {
        let trusted = self.read_keys()?;
        let mut files = BundleFiles::open_any(bundle, &self.bucket)?;
        let outcome = self.judge(bundle, &mut files, &trusted, only, earlier, read);
        // Whichever step has met a file that a bucket did not deliver, its conclusion is void.
        files.check_bucket()?;
        outcome
    }

    fn judge(
        &self,
        bundle: &Path,
        files: &mut BundleFiles,
        trusted: &[KeyList],
        only: Option<LogId>,
        earlier: &[PathBuf],
        read: &mut dyn FnMut(ProvenRecord<'_>),
    ) -> Result<Verdict, CliError> {
        files.check_place()?;
        let demanded: BTreeSet<String> = self.region.iter().cloned().collect();
        let mut not_checked = Vec::new();
        if !demanded.is_empty() {
            not_checked.extend(files.select_regions(&demanded).iter().map(|name| name_logs(name)));
        }
        let carried =
            CarriedKeys::read(&*files).map_err(|error| CliError::unread(bundle, error))?;
        let keys = self.choose_keys(trusted, &carried)?;
        let earlier = earlier.iter().map(|path| read_note(path)).collect::<Result<Vec<_>, _>>()?;
        let verifier = Verifier { keys: Some(&keys), quorum: self.quorum, earlier: &earlier };
        let only = only.map(|log| log.to_string());
        if let Some(log) = &only {
            not_checked.extend(files.select(log)?);
        }
        let claimed = self.read_period(bundle, &*files, only.is_some())?;
        let period = period_within(self.from, self.to, claimed.period)?;
        let scope =
            Scope { demanded, malformed_periods: claimed.malformed, links: files.links().clone() };
        let mut check = period.clone().map(PeriodCheck::new);
        let verified = verifier.verify_within(&*files, &scope, &mut |record| {
            if let Some(check) = &mut check {
                check.note(record);
            }
            if period.as_ref().is_none_or(|period| period.contains(&record.at)) {
                read(record);
            }
        });
        match verified {
            Ok(mut findings) => {
                let completeness = check.map(|check| check.decide(&findings, Some(&keys)));
                if let Some(completeness) = &completeness {
                    findings.set_aside_unneeded(completeness);
                }
                findings
                    .missing_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.log));
                findings
                    .later_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.path.log));
                findings
                    .expired_logs
                    .retain(|log| only.as_ref().is_none_or(|only| *only == log.log));
                let (key_differences, unconfirmed_keys) = if self.has_keys() {
                    (carried.differences(trusted), None)
                } else {
                    (
                        Vec::new(),
                        Some(carried.names().iter().map(|name| with_fingerprint(name)).collect()),
                    )
                };
                let mut verdict = Verdict::new(findings, completeness);
                verdict.not_in_the_file.retain(|lacking| !not_checked.contains(lacking));
                Ok(Verdict { not_checked, key_differences, unconfirmed_keys, ..verdict })
            }
            Err(error @ VerifyError::Log { fault: Fault::Unread { .. }, .. }) => Err(error.into()),
            Err(error) => {
                let lacks_cosignatures =
                    matches!(error, VerifyError::Log { fault: Fault::NoQuorum { .. }, .. });
                let mut why = with_causes(&error);
                if !lacks_cosignatures && !archive_regions(&*files).is_empty() {
                    why = format!("{why}. {RESTORE}");
                }
                Err(refused(bundle, &why))
            }
        }
    }

    /// Reads the bundle's own period, if it matters. It is about all logs, so one log is not held to it.
    fn read_period(
        &self,
        bundle: &Path,
        files: &dyn Repository,
        is_one_log: bool,
    ) -> Result<ClaimedPeriod, CliError> {
        if is_one_log || (self.from.is_some() && self.to.is_some()) {
            return Ok(ClaimedPeriod::default());
        }
        claimed_period(files).map_err(|error| match &error {
            PeriodFileError::Unread { .. } => CliError::local(&error),
            PeriodFileError::Malformed { .. } => refused(bundle, &error.to_string()),
        })
    }

    fn read_keys(&self) -> Result<Vec<KeyList>, CliError> {
        let mut lists = Vec::new();
        for path in &self.keys {
            let file = fs::read(path).map_err(|error| CliError::unread(path, error))?;
            let other =
                |_| CliError::unread(path, format_args!("it is not the output of {COMMAND}"));
            lists.push(serde_json::from_slice::<KeyList>(&file).map_err(other)?);
        }
        Ok(lists)
    }

    /// Returns the auditor's keys, or without any those of the archive. The two are never mixed.
    fn choose_keys(&self, trusted: &[KeyList], carried: &CarriedKeys) -> Result<Keys, CliError> {
        let lists = if self.has_keys() { trusted } else { carried.lists.as_slice() };
        if lists.is_empty() {
            let text = format_args!(
                "a bundle needs public keys: add `--keys FILE` with the output of {COMMAND} in another \
                 region"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        Keys::from_lists(lists).map_err(|error| {
            CliError::new(Exit::Local, format_args!("{error}: get the keys again with {COMMAND}"))
        })
    }
}

impl Verdict {
    pub(super) fn new(findings: Findings, completeness: Option<Completeness>) -> Self {
        let mut proven = Vec::new();
        let mut lacking = Vec::new();
        let mut unprovable = UNPROVABLE.to_vec();
        for log in &findings.logs {
            let mut facts = vec![describe_checkpoint(log)];
            let continues =
                format!("it continues the earlier checkpoint of size {}", log.continues);
            facts.extend((log.continues > 0).then_some(continues));
            facts.extend(describe_records(log));
            facts.extend(log.losses.iter().map(|loss| {
                format!("record {} says that log {} {}", loss.record, loss.of_log, loss.gap)
            }));
            proven.extend(facts.iter().map(|fact| format!("{}: {fact}", log.path)));
            if !log.absent.is_empty() {
                let unnamed = if log.deleted.is_empty() {
                    ""
                } else {
                    ", which no record in it names as deleted"
                };
                lacking.push(format!("{}: {}{unnamed}", log.path, name_ranges(&log.absent)));
            }
            let removed = log.lacking_promised();
            if !removed.is_empty() {
                lacking.push(format!(
                    "{}: of these, the archive is meant to have {}, and nothing in it has expired; they were \
                     removed, or are withheld until another region approves the archive",
                    log.path,
                    name_ranges(&removed)
                ));
            }
            if !log.deleted.is_empty() {
                let deleted = name_ranges(&log.deleted);
                lacking.push(format!(
                    "{}: {deleted}, which the region has recorded as deleted",
                    log.path
                ));
            }
            if log.expired_before > 0 {
                lacking.push(format!(
                    "{}: what it lacks of {} counts as expired; nothing shows who has removed the files",
                    log.path,
                    name_records(&(0..log.expired_before))
                ));
            }
            if let Some(size) = log.unwitnessed_size {
                lacking.push(format!(
                    "{}: enough cosignatures for {}; the newer tree heads have fewer, so these were not verified",
                    log.path,
                    name_records(&(log.size..size))
                ));
            }
            if let Some(end) = log.named_until {
                lacking.push(format!(
                    "{}: a checkpoint that covers record {}, which a deletion names; without one, no record \
                     of this log counts as deleted",
                    log.path,
                    end - 1
                ));
            }
            if log.without_leaves > 0 && log.expired_before == 0 {
                let count = count_with_noun(log.without_leaves, "record");
                lacking
                    .push(format!("{}: the leaves of {count} from before the archive", log.path));
            }
            if log.anchored > log.size {
                let later = name_records(&(log.size..log.anchored));
                lacking.push(format!("{}: {later}, which the keys say that the log has", log.path));
            }
        }
        lacking.extend(findings.missing_logs.iter().map(|log| format!("{log}: the whole log")));
        lacking.extend(findings.expired_logs.iter().map(|log| {
            format!("{log}: the whole log, which is absent from the archive and may have expired")
        }));
        lacking.extend(findings.unwitnessed_logs.iter().map(|log| {
            format!("{log}: enough cosignatures, so it was not verified; the period does not need this log")
        }));
        lacking.extend(findings.later_logs.iter().map(|log| {
            format!(
                "{}: the whole log, which began after {}; the bundle reaches until {}",
                log.path,
                rfc3339(log.began_after),
                rfc3339(log.bundle_until)
            )
        }));
        let without_log = findings.missing_regions.iter().chain(&findings.expired_regions);
        lacking.extend(without_log.map(|name| format!("{name}: any log that can be verified")));
        lacking.extend(findings.other_regions.iter().map(|name| name_logs(name)));
        lacking.push(STAND_INS.to_owned());
        lacking
            .push("records after the checkpoints, and the personal part of each record".to_owned());
        if findings.logs.iter().any(|log| log.cosigners.is_empty()) {
            unprovable.push(UNWITNESSED);
        }
        if findings.logs.iter().any(|log| (1..=log.witnesses / 2).contains(&log.cosigners.len())) {
            unprovable.push(FEW_WITNESSES);
        }
        let conclusion = match &completeness {
            Some(found) => completeness::describe(found, &findings),
            None => vec![NOT_CHECKED.to_owned()],
        };
        Self {
            findings,
            completeness,
            conclusion,
            proven,
            not_in_the_file: lacking,
            unprovable,
            not_checked: Vec::new(),
            key_differences: Vec::new(),
            unconfirmed_keys: None,
        }
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        if !self.findings.refused.is_empty() {
            writeln!(out, "Refused:\n  {}", self.refusals().join("\n  "))?;
        }
        if let Some(keys) = &self.unconfirmed_keys {
            writeln!(
                out,
                "The archive's own keys, which are not confirmed:\n  {}",
                keys.join("\n  ")
            )?;
            writeln!(
                out,
                "Period, if these keys are genuine:\n  {}",
                self.conclusion.join("\n  ")
            )?;
            writeln!(out, "True only if these keys are genuine:\n  {}", self.proven.join("\n  "))?;
        } else {
            writeln!(out, "Period:\n  {}", self.conclusion.join("\n  "))?;
            writeln!(out, "Proven:\n  {}", self.proven.join("\n  "))?;
        }
        if !self.key_differences.is_empty() {
            writeln!(out, "Keys that differ:\n  {}", self.key_differences.join("\n  "))?;
        }
        writeln!(out, "Not in the file:\n  {}", self.not_in_the_file.join("\n  "))?;
        writeln!(out, "Nobody can prove:\n  {}", self.unprovable.join("\n  "))?;
        if !self.not_checked.is_empty() {
            writeln!(out, "Not checked:\n  {}", self.not_checked.join("\n  "))?;
        }
        match self.findings.unverified_files {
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

    fn refusals(&self) -> Vec<String> {
        self.findings
            .refused
            .iter()
            .map(|log| format!("log {}: {}", log.path, log.reason))
            .collect()
    }

    /// Fails if a log is refused, or if the keys are not confirmed.
    pub(super) fn check_trust(&self) -> Result<(), CliError> {
        if !self.findings.refused.is_empty() {
            let count = count_with_noun(self.findings.refused.len() as u64, "log");
            let mut text = format!("nothing is proven of {count}: {}", self.refusals().join("; "));
            if self.findings.refused.iter().any(|log| {
                !log.lacks_cosignatures && self.findings.archives.contains(&log.path.region)
            }) {
                text = format!("{text}. {RESTORE}");
            }
            return Err(CliError::new(Exit::Refused, text));
        }
        if self.unconfirmed_keys.is_some() {
            let text = format_args!(
                "the archive's keys are not confirmed, and a writer of the archive can have made \
                 both keys and logs: add `--keys FILE` with the output of {COMMAND} in another region"
            );
            return Err(CliError::new(Exit::Degraded, text));
        }
        Ok(())
    }

    /// Returns why the period is not proven. Without a period, it says whether the bundle lacks what a
    /// reader would expect.
    pub(super) fn shortfall(&self) -> Option<String> {
        match &self.completeness {
            Some(found) => completeness::shortfall(found, &self.findings),
            None => self.findings.has_gaps().then(|| completeness::describe_gaps(&self.findings)),
        }
    }

    /// Fails as [`Self::check_trust`] does, or else with the [shortfall](Self::shortfall).
    pub(super) fn check_gaps(&self) -> Result<(), CliError> {
        self.check_trust()?;
        self.shortfall().map_or(Ok(()), |text| Err(CliError::new(Exit::Degraded, text)))
    }
}

fn name_logs(region: &str) -> String {
    format!("the logs of {region}")
}

/// Adds the SHA-256 of the verifier key, which is the last word of its name.
fn with_fingerprint(name: &str) -> String {
    let key = name.rsplit(' ').next().unwrap_or(name);
    format!("{name} (SHA-256 {})", base64url(&sha256(key.as_bytes())))
}

fn describe_checkpoint(log: &LogFindings) -> String {
    let signed = format!("the region has signed a log of {}", count_with_noun(log.size, "record"));
    let all = count_with_noun(log.witnesses, "region");
    let Some(latest) = log.cosigners.values().max() else {
        return match log.witnesses {
            0 => format!("{signed}; no witness has cosigned it"),
            _ => format!("{signed}; cosigned by 0 of {all}"),
        };
    };
    let names = log.cosigners.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let count = log.cosigners.len();
    format!("{signed}; cosigned by {count} of {all}: {names}, last at {}", rfc3339(*latest))
}

/// Names the records that a bundle has of a log, if there are any.
fn describe_records(log: &LogFindings) -> Option<String> {
    Some(format!(
        "{}, from {} to {}",
        name_ranges(&log.proven),
        rfc3339(log.first_at?),
        rfc3339(log.last_at?)
    ))
}

/// Names each range, unless deletions have left many.
fn name_ranges(ranges: &[Range<u64>]) -> String {
    if let [first, _, _, .., last] = ranges {
        let count: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        return format!("{count} of the {}", name_records(&(first.start..last.end)));
    }
    ranges.iter().map(name_records).collect::<Vec<_>>().join(", ")
}

fn name_records(records: &Range<u64>) -> String {
    match records.end - records.start {
        1 => format!("record {}", records.start),
        _ => format!("records {} to {}", records.start, records.end - 1),
    }
}

/// Reads a checkpoint from a file.
pub(super) fn read_note(path: &Path) -> Result<String, CliError> {
    let note = fs::read_to_string(path).map_err(|error| CliError::unread(path, error))?;
    match read_checkpoint(&note) {
        Some(_) => Ok(note),
        None => Err(CliError::unread(path, "it is not a checkpoint of an audit log")),
    }
}
