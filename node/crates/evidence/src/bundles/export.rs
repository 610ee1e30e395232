//! Writes the records of a period with their proofs into a tar file.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, BufWriter, Seek as _, Write as _},
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use exequatur_archive::{
    Completeness, Fault, Findings, Keys, LogFindings, LogPath, Obstacle, PERIOD, PeriodCheck,
    PeriodVerdict, README, Verifier, VerifyError, WindowRow,
};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::{clock::rfc3339, error_chain::with_causes, text::count_with_noun};
use exequatur_store::{LogId, LogReader};
use indicatif::ProgressBar;
use serde::Serialize;

use super::{
    completeness::{describe, describe_obstacle, shortfall},
    files::BundleFiles,
    plan::Plan,
    selection::{OPEN_END, Selection, SelectionError},
    wording::describe_window,
};
use crate::auditing::{AuditError, Failure, LogSelection, Moment, Progress, Trusted, period};

const README_TEXT: &str = "\
These are audit logs of Exequatur, as C2SP tiles. Verify them with public keys from another region:

    exequatur audit verify BUNDLE --keys keys.json

No file is compressed, so other clients of C2SP tlog-tiles read each folder REGION/LOG as it is,
from a disk or from any web server.

Records name no user, but they are pseudonymous personal data, and they name operators.
";

/// What an operator asks of a bundle.
pub struct BundleExport<'a> {
    /// The logs. Only a bundle of all logs names a period.
    pub logs: LogSelection<'a>,
    /// The beginning of the period. `None` is the beginning of the logs, or without `to` the end of the last
    /// loss after which a period is proven.
    pub from: Option<Moment>,
    /// The end of the period, or `None` for the latest one that can be proven.
    pub to: Option<Moment>,
    /// True for only checkpoints and hashes.
    pub hashes_only: bool,
    /// The number of cosignatures that a checkpoint needs, or `None` for the newest checkpoint.
    pub quorum: Option<usize>,
}

/// What a bundle that was written has and lacks.
#[derive(Default, Serialize)]
pub struct ExportOutput {
    /// What it has of each log.
    pub logs: Vec<LogFindings>,
    /// The records that may belong to the period, and that no checkpoint covers.
    pub left_out: Vec<LeftOut>,
    /// The logs that are left out for a fault, each with that fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unusable_logs: BTreeMap<String, String>,
    /// The verdict on the period that the bundle names. Without verified signatures it is never a good one.
    pub completeness: Option<Completeness>,
    /// Without `--to`: why the period does not reach further, or why there is none.
    pub limited_by: Vec<Obstacle>,
    /// What verifiers may miss in the checkpoints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The sentences that follow the verdict, or stand for it.
    #[serde(skip)]
    pub remarks: Vec<String>,
    /// Why the bundle is not what was asked for.
    #[serde(skip)]
    pub failure: Option<AuditError>,
}

/// The last records of a log, which no checkpoint covers.
#[derive(Serialize)]
pub struct LeftOut {
    /// The id of the log, in 16 hexadecimal digits.
    pub log: String,
    /// The numbers of the records.
    pub records: Range<u64>,
}

struct BundleWriter<'a> {
    path: &'a Path,
    tar: tar::Builder<BufWriter<&'a File>>,
    progress: ProgressBar,
}

/// What is the same for each attempt to write a bundle.
struct Export<'a> {
    path: &'a Path,
    file: &'a File,
    region: String,
    period: Range<UnixTime>,
    trusted: Trusted,
    /// The keys as a verifier reads them. They can name logs that a period needs.
    keys: Option<Keys>,
    /// The text of the file for people.
    readme: String,
}

/// A bundle whose logs match their checkpoints. It lacks only the file of its period.
struct Draft<'a> {
    bundle: BundleWriter<'a>,
    /// The numbers of the records around the period in each log.
    runs: BTreeMap<LogPath, Range<u64>>,
    findings: Findings,
    /// The verdict on the period that was asked for, which may have no end.
    asked: Completeness,
}

impl ExportOutput {
    /// Returns the verdict on the period in sentences, or none if the bundle names no period.
    #[must_use]
    pub fn conclusion(&self) -> Vec<String> {
        self.completeness.iter().flat_map(|found| describe(found, &Findings::default())).collect()
    }
}

impl BundleExport<'_> {
    /// Writes the bundle to a new file that only its owner can read.
    ///
    /// # Errors
    /// No bundle was written. For one that falls short, see [`ExportOutput::failure`].
    pub fn run(&self, path: &Path, now: UnixTime) -> Result<ExportOutput, AuditError> {
        let period = period(self.from, self.to)?;
        if period.start > now {
            let text = format_args!(
                "the period begins at {}, and it is only {}: give an earlier `--from`",
                rfc3339(period.start),
                rfc3339(now)
            );
            return Err(AuditError::new(Failure::Local, text));
        }
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(|error| AuditError::unwritten(path, &error))?;
        let written = self.write(path, &file, period);
        // A partial file must not be taken for a bundle, and would block the next attempt.
        written.inspect_err(|_| drop(fs::remove_file(path)))
    }

    /// Names what `--quorum` demands, if that is anything.
    #[must_use]
    pub fn cosignatures(&self) -> Option<String> {
        let quorum = self.quorum.filter(|quorum| *quorum > 0)?;
        Some(count_with_noun(quorum as u64, "cosignature"))
    }

    /// Returns whether the bundle has the records of all logs.
    const fn can_prove_period(&self) -> bool {
        !self.hashes_only && self.logs.only.is_none()
    }

    /// Writes the bundle, and reads it again to compare it with its checkpoints and to judge its period.
    fn write(
        &self,
        path: &Path,
        file: &File,
        period: Range<UnixTime>,
    ) -> Result<ExportOutput, AuditError> {
        let region = self.logs.source.region()?;
        let trusted = self.logs.source.trusted();
        let known = trusted.keys.as_ref().ok();
        let lists = Vec::from_iter(known.map(|keys| keys.list(&[])));
        let keys = known.map(|_| Keys::from_lists(&lists)).transpose()?;
        let mut readme = README_TEXT.to_owned();
        let windows = WindowRow::from_lists(&lists, Some(&period));
        for window in windows.iter().filter(|window| window.region == region) {
            readme.extend(["\n", &describe_window(window), "\n"]);
        }
        let mut plan = Plan::new(self.logs, &trusted, self.quorum, &period)?;
        let export = Export { path, file, region, period, trusted, keys, readme };
        let mut draft = None;
        // Each failure takes a log out of the plan.
        while draft.is_none() && !plan.logs.is_empty() {
            match self.write_logs(&export, &plan) {
                Ok(written) => draft = Some(written),
                Err(error) => plan.leave_out(error)?,
            }
        }
        let asked = draft.as_ref().map(|draft| &draft.asked);
        let change = plan.find_change(self.logs, &export.trusted, asked)?;
        if let Some(change) = change.as_ref().filter(|change| change.is_needed) {
            let text = format_args!(
                "no bundle was written, because {}. `--log` exports each other log by itself",
                change.error
            );
            return Err(AuditError::new(Failure::Refused, text));
        }
        let Some(Draft { mut bundle, runs, findings, asked }) = draft else {
            return Err(plan
                .first_flaw("no bundle was written")
                .unwrap_or_else(|| self.no_checkpoint()));
        };

        let mut written = self.describe_plan(&plan);
        let unproven = self.choose_period(&export, asked, &mut written)?;
        if let Some(completeness) = &written.completeness {
            let file = serde_json::to_vec(&completeness.period)?;
            bundle.add(&format!("{}/{PERIOD}", export.region), &file)?;
        }
        bundle.finish().map_err(|error| AuditError::unwritten(path, &error))?;

        let invalid = find_invalid_deletion(&findings);
        let lacks_log = plan.first_flaw("the bundle is not whole");
        let lacks_log = lacks_log.filter(|_| written.completeness.is_none());
        if invalid.is_some() || plan.unverified.is_some() {
            // The error takes the place of a verdict that verifiers may not share.
            written.completeness =
                written.completeness.filter(|found| found.verdict == PeriodVerdict::NotProven);
            written.remarks.clear();
        }
        let unverified = plan.unverified.map(|why| {
            format!(
                "no signature was verified, so the bundle may prove nothing: {why}. Check it with \
                 `exequatur audit verify FILE --keys KEYS`"
            )
        });
        // Records at the ends of the tiles do not matter if a period was asked for and is proven.
        let counts_gaps = !self.hashes_only && (self.to.is_none() || !self.can_prove_period());
        let unexplained = find_unexplained(&findings, &runs).filter(|_| counts_gaps);
        let shortfall = unverified.or(unproven).or(unexplained);
        written.failure = (change.map(|change| change.error))
            .or_else(|| invalid.map(|text| AuditError::new(Failure::Refused, text)))
            .or_else(|| shortfall.map(|text| AuditError::new(Failure::Degraded, text)))
            .or(lacks_log);
        written.logs = findings.logs;
        Ok(written)
    }

    fn no_checkpoint(&self) -> AuditError {
        let text = match self.cosignatures() {
            Some(demanded) => format!(
                "no log has a checkpoint with {demanded}: try again when the witnesses are back, or \
                 lower `--quorum`"
            ),
            None => {
                "no log has a final checkpoint yet: one takes up to a minute, and needs a leader \
                     of the ledger. See `exequatur status --verbose`"
                    .to_owned()
            }
        };
        AuditError::new(Failure::Local, text)
    }

    /// Returns an output with what the plan leaves out.
    fn describe_plan(&self, plan: &Plan) -> ExportOutput {
        let mut written = ExportOutput::default();
        for (log, records) in &plan.uncovered {
            written.left_out.push(LeftOut { log: log.to_string(), records: records.clone() });
        }
        for (log, flawed) in &plan.flawed {
            written.unusable_logs.insert(log.to_string(), flawed.reason.clone());
        }
        written.warnings.extend(plan.logs.values().filter_map(|log| log.shortage.clone()));
        if let Some(demanded) = self.cosignatures() {
            written.warnings.extend(plan.without_checkpoint.iter().map(|log| {
                format!("log {log} is left out, because it has no checkpoint with {demanded}")
            }));
        }
        written
    }

    /// Sets the period that the bundle names. Returns why it falls short of `--from` and `--to`, if it does.
    fn choose_period(
        &self,
        export: &Export<'_>,
        asked: Completeness,
        written: &mut ExportOutput,
    ) -> Result<Option<String>, AuditError> {
        if !self.can_prove_period() {
            let why = if self.hashes_only {
                "it has no records."
            } else {
                "a period may need other logs. `exequatur audit verify --from --to` says whether one does."
            };
            written.remarks.push(format!("The bundle names no period, because {why}"));
            return Ok(None);
        }
        if self.to.is_some() {
            let unproven = shortfall(&asked, &Findings::default());
            written.completeness = Some(asked);
            return Ok(unproven);
        }
        let ended = asked.regions.first().map(|region| region.ended.clone()).unwrap_or_default();
        let starts = if self.from.is_some() { BTreeSet::new() } else { later_starts(&asked) };
        for start in starts.into_iter().rev() {
            let (_, open) = self.check(export, start..OPEN_END)?;
            (written.completeness, written.limited_by) = self.find_end(export, open)?;
            if written.completeness.is_some() {
                written.remarks.push(
                    "Why the period begins there: records are lost or missing before it. `--from` and \
                     `--to` choose an earlier period."
                        .to_owned(),
                );
                break;
            }
        }
        if written.completeness.is_none() {
            (written.completeness, written.limited_by) = self.find_end(export, asked)?;
        }
        let reasons: Vec<String> =
            written.limited_by.iter().map(|obstacle| describe_obstacle(obstacle, &ended)).collect();
        let is_proven = written.completeness.is_some();
        if !is_proven {
            written.remarks.push("The bundle names no period, because it proves none.".to_owned());
        }
        let why = if is_proven { "Why the period ends there" } else { "Why" };
        written.remarks.extend(reasons.iter().map(|reason| format!("{why}: {reason}")));
        Ok((!is_proven && self.from.is_some()).then(|| {
            let from = rfc3339(export.period.start);
            format!("no period from {from} on is proven: {}", reasons.join(" And "))
        }))
    }

    /// Returns the longest proven beginning of a period without an end, and why it is no longer.
    fn find_end(
        &self,
        export: &Export<'_>,
        open: Completeness,
    ) -> Result<(Option<Completeness>, Vec<Obstacle>), AuditError> {
        let start = open.period.start;
        let limited_by = limits(open);
        let end = limited_by.iter().filter_map(Obstacle::latest_end).min();
        let Some(end) = end.filter(|end| *end > start) else { return Ok((None, limited_by)) };
        let (_, found) = self.check(export, start..end)?;
        Ok(if found.verdict == PeriodVerdict::NotProven {
            (None, limits(found))
        } else {
            (Some(found), limited_by)
        })
    }

    /// Replaces the content of the file by the planned logs, and verifies them.
    fn write_logs<'a>(
        &self,
        export: &Export<'a>,
        plan: &Plan,
    ) -> Result<Draft<'a>, SelectionError> {
        let mut bundle = BundleWriter::begin(export, self.logs.progress)?;
        // Nearly all files are the records and the leaves of the period's tiles.
        let tiles: u64 = plan.logs.values().map(|log| log.tiles).sum();
        bundle.progress.inc_length(if self.hashes_only { tiles } else { 2 * tiles });
        let planned: Vec<LogId> = plan.logs.keys().copied().collect();
        let selected = self.logs.inspect(&planned, async |logs, _| {
            Ok(self.select(logs, &mut bundle, export, plan).await)
        });
        bundle.progress.finish_and_clear();
        let runs = selected??;
        bundle.tar.get_mut().flush().map_err(|error| AuditError::unwritten(export.path, &error))?;
        let (findings, asked) = self.check(export, export.period.clone())?;
        Ok(Draft { bundle, runs, findings, asked })
    }

    /// Adds the files of the planned logs. Returns the numbers of the records around the period in each.
    async fn select(
        &self,
        logs: &dyn LogReader,
        bundle: &mut BundleWriter<'_>,
        export: &Export<'_>,
        plan: &Plan,
    ) -> Result<BTreeMap<LogPath, Range<u64>>, SelectionError> {
        let mut sink = |path: &str, content: &[u8]| bundle.add(path, content);
        let mut selection =
            Selection::new(logs, &mut sink, export.period.clone(), !self.hashes_only);
        for (id, planned) in &plan.logs {
            let log = LogPath { region: export.region.clone(), log: id.to_string() };
            selection.add_log(*id, log, &planned.head).await?;
        }
        if !self.hashes_only {
            selection.add_beginnings().await?;
        }
        if self.can_prove_period() {
            selection.add_roster().await?;
        }
        selection.finish().await
    }

    /// Verifies the files that were written against their checkpoints, and judges a period. The [`Plan`] has
    /// verified the signatures, and too few cosignatures are only a warning here.
    fn check(
        &self,
        export: &Export<'_>,
        period: Range<UnixTime>,
    ) -> Result<(Findings, Completeness), SelectionError> {
        let mut check = PeriodCheck::new(period);
        let files = BundleFiles::open(export.path, self.logs.progress)?;
        let findings = Verifier::default().verify(&files, &mut |record| check.note(record));
        let findings = findings.map_err(|error| self.blame(error))?;
        let completeness = check.decide(&findings, export.keys.as_ref());
        Ok((findings, completeness))
    }

    /// Names the log whose rows do not match its checkpoint.
    fn blame(&self, error: VerifyError) -> SelectionError {
        if let VerifyError::Log { log, fault } = &error
            && !matches!(fault, Fault::Unread { .. })
            && let Ok(number) = u64::from_str_radix(&log.log, 16)
        {
            let other_cause = self.cosignatures().map(|_| {
                ", or the records at the end of that older checkpoint were deleted on time, and the export \
                 works without `--quorum`"
            });
            let how = format!(
                "its rows do not match its checkpoint ({}){}",
                with_causes(fault),
                other_cause.unwrap_or_default()
            );
            return SelectionError::Mismatch { log: LogId(number), how };
        }
        SelectionError::Other(error.into())
    }
}

/// Returns the first second after each loss, and after each ended log that the bundle lacks in part.
fn later_starts(asked: &Completeness) -> BTreeSet<UnixTime> {
    let mut ends = BTreeSet::new();
    for region in &asked.regions {
        for obstacle in &region.obstacles {
            if let Obstacle::Lost { until, .. } = obstacle {
                ends.insert(*until);
            }
            if let Obstacle::MissingLog { log, .. } | Obstacle::Unfinished { log, .. } = obstacle {
                ends.extend(region.ended.get(log).copied());
            }
        }
    }
    ends.into_iter().map(|end| end.plus(Ttl::from_seconds(1))).collect()
}

/// Returns the obstacles that end a period first, and those that show no end.
fn limits(completeness: Completeness) -> Vec<Obstacle> {
    let mut obstacles: Vec<Obstacle> =
        completeness.regions.into_iter().flat_map(|region| region.obstacles).collect();
    let first = obstacles.iter().filter_map(Obstacle::latest_end).min();
    obstacles.retain(|obstacle| obstacle.latest_end() <= first);
    obstacles
}

fn find_invalid_deletion(findings: &Findings) -> Option<String> {
    let fault = findings.logs.iter().find_map(|log| log.invalid_deletion.as_ref())?;
    Some(format!(
        "a log was changed, so verifiers refuse it: {fault}. Keep the bundle as evidence, \
         and check the database with `exequatur audit verify`"
    ))
}

/// Names a log that lacks records around the period, which no record of the bundle names as deleted.
fn find_unexplained(findings: &Findings, runs: &BTreeMap<LogPath, Range<u64>>) -> Option<String> {
    let lacks_some = |log: &&LogFindings| {
        runs.get(&log.path).is_some_and(|run| {
            log.absent.iter().any(|gap| gap.start < run.end && run.start < gap.end)
        })
    };
    let log = &findings.logs.iter().find(lacks_some)?.path.log;
    Some(format!(
        "records of log {log} were deleted, and the bundle lacks the record that permits this. Export \
         without `--log`, or check it with `exequatur audit verify --log {log}`"
    ))
}

impl<'a> BundleWriter<'a> {
    /// Empties the file, and adds the README.
    fn begin(export: &Export<'a>, progress: Progress) -> Result<Self, AuditError> {
        let Export { path, mut file, .. } = *export;
        file.set_len(0)
            .and_then(|()| file.rewind())
            .map_err(|error| AuditError::unwritten(path, &error))?;
        let tar = tar::Builder::new(BufWriter::new(file));
        let mut bundle = Self { path, tar, progress: progress.bar("writing") };
        bundle.add(README, export.readme.as_bytes())?;
        Ok(bundle)
    }

    fn add(&mut self, path: &str, content: &[u8]) -> Result<(), AuditError> {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        self.progress.inc(1);
        let added = self.tar.append_data(&mut header, path, content);
        added.map_err(|error| AuditError::unwritten(self.path, &error))
    }

    fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.into_inner()?.sync_all()
    }
}
