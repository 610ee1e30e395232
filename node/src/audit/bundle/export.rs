//! `exequatur audit export`: writes the records of a period with their proofs into a tar file.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufWriter, Write as _},
    ops::Range,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use clap::Args;
use exequatur_archive::{
    Completeness, Findings, LogFindings, LogPath, Obstacle, PERIOD, PeriodCheck, PeriodVerdict,
    README, Verifier,
};
use exequatur_audit::TILE_WIDTH;
use exequatur_core::time::UnixTime;
use exequatur_platform::error_chain::with_causes;
use indicatif::ProgressBar;
use serde::Serialize;

use super::{
    completeness::{describe, describe_obstacle, shortfall},
    describe_records,
    files::BundleFiles,
    selection::{OPEN_END, Selection, mismatch},
};
use crate::{
    CliError, Exit, Output,
    audit::{
        Log,
        checkpoint_choice::CheckpointChoice,
        period::{Moment, period},
    },
    keys::unwritten,
    output::{count_with_noun, progress_bar},
};

const README_TEXT: &str = "\
These are audit logs of Exequatur, as C2SP tiles. Verify them with public keys from another region:

    exequatur audit verify BUNDLE --keys keys.json

No file is compressed, so other clients of C2SP tlog-tiles read each folder REGION/LOG as it is,
from a disk or from any web server.

Records name no user, but they are pseudonymous personal data, and they name operators.
";

#[derive(Debug, Args)]
pub(crate) struct Bundle {
    #[command(flatten)]
    log: Log,
    /// The bundle, a tar file. It must not exist.
    #[arg(long, value_name = "FILE", required = true)]
    out: Option<PathBuf>,
    /// The first day in UTC (`2026-10-01`) or second (`2026-10-01T08:00:00Z`). The default is the
    /// beginning of the logs.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    from: Option<Moment>,
    /// The last day or second. The default is the latest time up to which the logs prove that the
    /// period is complete.
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    to: Option<Moment>,
    /// Write only checkpoints and hashes, for readers who must not see the records.
    #[arg(long)]
    hashes_only: bool,
    /// Take the newest checkpoint of each log that at least this many other regions have cosigned, and
    /// leave out a log that has none. The default is the newest checkpoint.
    #[arg(long, value_name = "N")]
    quorum: Option<usize>,
}

#[derive(Default, Serialize)]
struct ExportOutput {
    logs: Vec<LogFindings>,
    /// The records that may belong to the period, and that no checkpoint covers.
    left_out: Vec<LeftOut>,
    /// The verdict on the period that the bundle names, if it names one.
    completeness: Option<Completeness>,
    /// Without `--to`: why the period does not reach further, or why there is none.
    limited_by: Vec<Obstacle>,
    /// What verifiers may miss in the checkpoints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// Why the bundle is not what was asked for.
    #[serde(skip)]
    shortfall: Option<String>,
}

#[derive(Serialize)]
struct LeftOut {
    log: String,
    records: Range<u64>,
}

struct BundleWriter<'a> {
    path: &'a Path,
    tar: tar::Builder<BufWriter<File>>,
    progress: ProgressBar,
}

impl Bundle {
    pub(crate) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        // The parser of the arguments requires it.
        let path = self.out.as_deref().unwrap_or(Path::new(""));
        let period = period(self.from, self.to)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(|error| unwritten(path, &error))?;
        let written = self.write(path, file, &period);
        let written = written.inspect_err(|_| drop(fs::remove_file(path)))?;
        output.result(&written, |out| {
            writeln!(out, "wrote `{}`", path.display())?;
            for log in &written.logs {
                let has = describe_records(log).unwrap_or_else(|| "only hashes".to_owned());
                writeln!(out, "  {}: {has}", log.path)?;
            }
            for LeftOut { log, records } in &written.left_out {
                let count = count_with_noun(records.end - records.start, "record");
                let why = match self.cosignatures() {
                    Some(demanded) => format!("no checkpoint with {demanded} covers"),
                    None => "no checkpoint covers. A checkpoint needs up to a minute, and a leader of \
                             the ledger"
                        .to_owned(),
                };
                writeln!(out, "left out: the last {count} of log {log}, which {why}")?;
            }
            for warning in &written.warnings {
                writeln!(out, "warning: {warning}")?;
            }
            match &written.completeness {
                Some(completeness) => writeln!(out, "{}", describe(completeness).join("\n"))?,
                None if self.can_prove_period() => {
                    writeln!(out, "The bundle names no period, because it can prove none yet.")?;
                }
                None => writeln!(
                    out,
                    "The bundle names no period: with `--log` or `--hashes-only` it cannot prove one."
                )?,
            }
            let why = if written.completeness.is_some() { "Why the period ends there" } else { "Why" };
            for obstacle in &written.limited_by {
                writeln!(out, "{why}: {}", describe_obstacle(obstacle))?;
            }
            Ok(())
        })?;
        written.shortfall.map_or(Ok(()), |text| Err(CliError::new(Exit::Degraded, text)))
    }

    /// Names what `--quorum` demands, if that is anything.
    fn cosignatures(&self) -> Option<String> {
        let quorum = self.quorum.filter(|quorum| *quorum > 0)?;
        Some(count_with_noun(quorum as u64, "cosignature"))
    }

    /// Returns whether the bundle has the records of all logs.
    const fn can_prove_period(&self) -> bool {
        !self.hashes_only && self.log.named().is_none()
    }

    /// Writes the bundle, and reads it again to compare it with its checkpoints and to judge its period.
    fn write(
        &self,
        path: &Path,
        file: File,
        period: &Range<UnixTime>,
    ) -> Result<ExportOutput, CliError> {
        let (region, _) = self.log.region_and_issuer()?;
        let tar = tar::Builder::new(BufWriter::new(file));
        let mut bundle = BundleWriter { path, tar, progress: progress_bar("writing") };
        let mut written = ExportOutput::default();
        bundle.add(README, README_TEXT.as_bytes())?;
        let runs = self.write_logs(&mut bundle, &region, period, &mut written)?;
        if runs.is_empty() {
            if let Some(demanded) = self.cosignatures() {
                let text = format_args!(
                    "no log has a checkpoint with {demanded}: try again when the witnesses are back, or \
                     lower `--quorum`"
                );
                return Err(CliError::new(Exit::Local, text));
            }
            let text = "no log has a final checkpoint yet: one takes up to a minute, and needs a \
                        leader of the ledger. See `exequatur status --verbose`";
            return Err(CliError::new(Exit::Local, text));
        }
        bundle.progress.finish_and_clear();
        bundle.tar.get_mut().flush().map_err(|error| unwritten(path, &error))?;

        let (findings, asked) = self.check(path, period.clone())?;
        if self.can_prove_period() && period.end == OPEN_END {
            written.limited_by = limits(asked);
            let end = written.limited_by.iter().filter_map(Obstacle::latest_end).min();
            if let Some(end) = end.filter(|end| *end > period.start) {
                let (_, found) = self.check(path, period.start..end)?;
                if found.verdict == PeriodVerdict::NotProven {
                    written.limited_by = limits(found);
                } else {
                    written.completeness = Some(found);
                }
            }
        } else if self.can_prove_period() {
            written.completeness = Some(asked);
        }
        if let Some(completeness) = &written.completeness {
            let file = serde_json::to_vec(&completeness.period)?;
            bundle.add(&format!("{region}/{PERIOD}"), &file)?;
        }
        bundle.finish().map_err(|error| unwritten(path, &error))?;

        let unproven = written.completeness.as_ref().and_then(shortfall);
        // Records at the ends of the tiles do not matter if a period was asked for and is proven.
        let counts_gaps = !self.hashes_only && (period.end == OPEN_END || !self.can_prove_period());
        let unexplained = find_unexplained(&findings, &runs).filter(|_| counts_gaps);
        written.shortfall = find_invalid_deletion(&findings).or(unproven).or(unexplained);
        written.logs = findings.logs;
        Ok(written)
    }

    /// Writes the files of the selected logs. Returns the numbers of the records around the period in each.
    fn write_logs(
        &self,
        bundle: &mut BundleWriter<'_>,
        region: &str,
        period: &Range<UnixTime>,
        written: &mut ExportOutput,
    ) -> Result<BTreeMap<LogPath, Range<u64>>, CliError> {
        let ExportOutput { left_out, warnings, .. } = written;
        let choice = CheckpointChoice::new(&self.log, self.quorum);
        self.log.read(async |logs, first| {
            let mut ids = vec![first];
            if self.log.named().is_none() {
                let all = logs.logs().await?;
                ids.extend(all.iter().map(|summary| summary.log).filter(|id| *id != first));
            }
            let progress = bundle.progress.clone();
            let mut sink = |path: &str, content: &[u8]| bundle.add(path, content);
            let mut selection = Selection::new(logs, &mut sink, period.clone(), !self.hashes_only);
            for id in ids {
                let log = LogPath { region: region.to_owned(), log: id.to_string() };
                let chosen = choice.find(logs, id, None).await?;
                match &chosen {
                    Some(chosen) if chosen.demanded.is_none() => warnings.push(format!(
                        "the key of log {id} was not found, so it is unknown whether its checkpoint has \
                         enough cosignatures: verify the bundle with `exequatur audit verify`"
                    )),
                    Some(chosen) => warnings.extend(chosen.shortage(id)),
                    None => warnings.extend(self.cosignatures().map(|demanded| {
                        format!("log {id} is left out, because it has no checkpoint with {demanded}")
                    })),
                }
                let head = chosen.map(|chosen| chosen.head);
                let records = logs.records_between(id, period.clone()).await?;
                // Nearly all files are the records and the leaves of the period's tiles.
                let tiles = records.end.saturating_sub(records.start).div_ceil(TILE_WIDTH);
                progress.inc_length(if self.hashes_only { tiles } else { 2 * tiles });
                let size = head.as_ref().map_or(0, |head| head.size);
                let records = records.start.max(size)..records.end;
                if !records.is_empty() {
                    left_out.push(LeftOut { log: log.log.clone(), records });
                }
                if let Some(head) = head {
                    selection.add_log(id, log, &head).await?;
                }
            }
            if !self.hashes_only {
                selection.add_beginnings().await?;
            }
            if self.can_prove_period() {
                selection.add_roster().await?;
            }
            selection.finish().await
        })
    }

    /// Verifies the files that were written, without the signatures, and judges a period.
    fn check(
        &self,
        path: &Path,
        period: Range<UnixTime>,
    ) -> Result<(Findings, Completeness), CliError> {
        let mut check = PeriodCheck::new(period);
        let files = BundleFiles::open(path)?;
        let findings = Verifier::default().verify(&files, &mut |record| check.note(record));
        let findings = findings.map_err(|error| {
            let other_cause = self.cosignatures().map(|_| {
                ", or the records at the end of that older checkpoint were deleted on time, and the export \
                 works without `--quorum`"
            });
            mismatch(&(with_causes(&error) + other_cause.unwrap_or_default()))
        })?;
        let completeness = check.decide(&findings, None);
        Ok((findings, completeness))
    }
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

impl BundleWriter<'_> {
    fn add(&mut self, path: &str, content: &[u8]) -> Result<(), CliError> {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        self.progress.inc(1);
        let added = self.tar.append_data(&mut header, path, content);
        added.map_err(|error| unwritten(self.path, &error))
    }

    fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.into_inner()?.sync_all()
    }
}
