//! Compares the logs in the database with their anchors, and with checkpoints that the auditor trusts.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use exequatur_ledger::read_checkpoint;
use exequatur_platform::user_file;
use exequatur_store::{
    Anchors, CheckpointKeys, FoundLog, Head, LogId, LogReader, LogReport, LossRecord,
    SPAN_TILES_MAX, Step, Survey, Verdict,
};

use super::{
    error::{AuditError, Failure},
    progress::Progress,
    source::{LogSelection, LogSource, runtime},
    trusted::{AnchorSource, LedgerView},
};

/// How often the command asks a running node for the first anchor of a log, and the pause before each
/// time. A node anchors its log every two seconds.
const FIRST_ANCHOR_LOOKS: u32 = 20;
const FIRST_ANCHOR_PAUSE: Duration = Duration::from_millis(250);

/// The maximum size of a checkpoint's file in bytes. Each signature has about 200.
const NOTE_BYTES_MAX: usize = 1 << 20;

/// The reason of [`Verdict::Unlisted`].
pub const UNLISTED: &str = "it has records but no anchor, and no heartbeat of the region names it. Unless \
                            its machine is joining the region, a writer of the database may have added it";

/// What [`verify_logs`] has found.
pub struct LogVerification {
    /// The verdict on each selected log, the node's own first.
    pub reports: Vec<LogReport>,
    /// The region's other logs.
    pub not_checked: Vec<LogId>,
    /// The anchors with which the logs were compared.
    pub anchors: LedgerView,
    /// The reason why no signature of a saved checkpoint was verified.
    pub keys_error: Option<String>,
}

impl LogVerification {
    /// Returns the verdict on all selected logs together.
    ///
    /// # Errors
    /// A log was changed, could not be checked, or has lost records. The error names the worst of these.
    pub fn outcome(&self) -> Result<(), AuditError> {
        outcome(&self.reports, self.anchors.from)
    }
}

/// Recomputes the trees of logs, and compares them with their anchors and with the heads in `given`.
///
/// # Errors
/// The logs cannot be read, or the selected one does not exist. A change is no error here: see
/// [`LogVerification::outcome`].
pub fn verify_logs(
    selection: LogSelection<'_>,
    given: &Anchors,
) -> Result<LogVerification, AuditError> {
    // INVARIANT: read the anchors before the rows. A log that grows has later anchors.
    let mut view = selection.source.ledger()?;
    let known: Vec<LogId> = view.with(given).into_keys().collect();
    let (own, found) = selection.inspect(&known, async |logs, own| {
        Ok((own, logs.found_logs().await.map_err(|error| AuditError::remote(&error))?))
    })?;
    let all: BTreeSet<LogId> = found.iter().map(|found| found.log).chain(known.clone()).collect();
    let mut selected: Vec<LogId> = match selection.only {
        Some(log) if !all.contains(&log) => {
            let text = format_args!(
                "the region has no audit log {log}: `exequatur audit show --logs` lists the logs"
            );
            return Err(AuditError::new(Failure::Local, text));
        }
        Some(log) => vec![log],
        None => all.iter().copied().collect(),
    };
    selected.sort_by_key(|log| Some(*log) != own);
    wait_for_first_anchors(&mut view, selection.source, &found)?;

    let trusted = selection.source.trusted();
    let mut survey = Survey::new(&selected);
    survey.set_keys(trusted.checkpoint_keys());
    let mut anchors = view.with(given);
    let is_widened = selection.inspect(&known, async |logs, _| {
        read_to_end(&mut survey, logs, &anchors, &found, selection.progress).await?;
        survey.widen(logs).await.map_err(|error| AuditError::remote(&error))
    })?;
    // Nodes may have recorded deletions and losses since the first look.
    if view.from == AnchorSource::Node {
        view = selection.source.ledger()?;
        anchors.extend(view.with(given).into_iter().filter(|_| view.from != AnchorSource::None));
    }
    let reports = selection.inspect(&known, async |logs, _| {
        if is_widened {
            read_to_end(&mut survey, logs, &anchors, &found, selection.progress).await?;
        }
        survey.conclude(logs, &anchors).await.map_err(|error| AuditError::remote(&error))
    })?;
    Ok(LogVerification {
        reports,
        not_checked: all.into_iter().filter(|log| !selected.contains(log)).collect(),
        anchors: view,
        keys_error: trusted.keys.as_ref().err().map(AuditError::to_string),
    })
}

/// Waits some seconds if a log has records and no anchor, as it has just after its node's start.
fn wait_for_first_anchors(
    view: &mut LedgerView,
    source: &dyn LogSource,
    found: &[FoundLog],
) -> Result<(), AuditError> {
    for _ in 0..FIRST_ANCHOR_LOOKS {
        let waits = |log: &FoundLog| log.size > Some(0) && !view.heads.contains_key(&log.log);
        if view.from != AnchorSource::Node || !found.iter().any(waits) {
            break;
        }
        runtime()?.block_on(async { tokio::time::sleep(FIRST_ANCHOR_PAUSE).await });
        *view = source.ledger()?;
    }
    Ok(())
}

/// Returns the verdicts on some logs, for a command that has found a fault and must name it.
pub(crate) fn examine(
    selection: LogSelection<'_>,
    selected: &[LogId],
    keys: Option<CheckpointKeys>,
) -> Result<Vec<LogReport>, AuditError> {
    let anchors = selection.source.ledger()?.heads;
    let known: Vec<LogId> = anchors.keys().copied().collect();
    let mut survey = Survey::new(selected);
    survey.set_keys(keys);
    selection.inspect(&known, async |logs, _| {
        let found = logs.found_logs().await.map_err(|error| AuditError::remote(&error))?;
        read_to_end(&mut survey, logs, &anchors, &found, selection.progress).await?;
        if survey.widen(logs).await.map_err(|error| AuditError::remote(&error))? {
            read_to_end(&mut survey, logs, &anchors, &found, selection.progress).await?;
        }
        survey.conclude(logs, &anchors).await.map_err(|error| AuditError::remote(&error))
    })
}

async fn read_to_end(
    survey: &mut Survey,
    logs: &dyn LogReader,
    anchors: &Anchors,
    found: &[FoundLog],
    progress: Progress,
) -> Result<(), AuditError> {
    let progress = progress.bar("verifying");
    loop {
        let step = survey.step(logs, anchors, SPAN_TILES_MAX).await;
        if step.map_err(|error| AuditError::remote(&error))? == Step::Ended {
            return Ok(());
        }
        if let Some(at) = survey.position() {
            let size = found.iter().find(|found| found.log == at.log).and_then(|log| log.size);
            progress.set_message(format!("verifying log {}", at.log));
            progress.set_length(size.unwrap_or(0).max(at.seq));
            progress.set_position(at.seq);
        }
    }
}

/// Returns the worst result: a change, then a log that could not be checked, then a recorded change or loss.
/// A recorded change stays for years, and must not hide a new one behind the same exit code.
fn outcome(reports: &[LogReport], source: AnchorSource) -> Result<(), AuditError> {
    let mut undecided = None;
    let mut unlisted = None;
    let mut recorded = None;
    for LogReport { log, verdict, .. } in reports {
        match verdict {
            Verdict::Changed { how, is_recorded: false } => {
                return Err(AuditError::tampering(format_args!("{how} (log {log})")));
            }
            Verdict::Changed { is_recorded: true, .. } => recorded = Some(log),
            Verdict::Undecided { why } => undecided = Some(format!("log {log}: {why}")),
            Verdict::Unlisted => unlisted = Some(log),
            Verdict::Unchanged | Verdict::Unanchored | Verdict::Lost => {}
        }
    }
    let step = match source {
        AnchorSource::Node => "Try again when `exequatur status` shows a leader",
        AnchorSource::StoppedNode | AnchorSource::None => "Start the node, and try again",
    };
    if let Some(why) = undecided {
        let text = format_args!("cannot check {why}. {step}, or give a later `--checkpoint`");
        return Err(AuditError::new(Failure::Remote, text));
    }
    // No waiting helps here: only the log's own machine can get it an anchor.
    if let Some(log) = unlisted {
        let text = format_args!(
            "cannot check log {log}: {UNLISTED}. Start that machine, and let it join. If there is no \
             such machine any more, check each other log with `exequatur audit verify --log LOG`"
        );
        return Err(AuditError::new(Failure::Remote, text));
    }
    let mut unanchored = reports.iter().filter(|report| report.verdict == Verdict::Unanchored);
    let lacks_anchors = match source {
        AnchorSource::None => unanchored.any(|report| report.head.size > 0),
        // A machine that has died within seconds leaves a log that never gets an anchor.
        AnchorSource::Node | AnchorSource::StoppedNode => false,
    };
    if lacks_anchors || reports.iter().all(|report| report.verdict == Verdict::Unanchored) {
        let text = format_args!(
            "without an anchor, a log is consistent with itself only. {step}, or give `--checkpoint \
             FILE` for each log"
        );
        return Err(AuditError::new(Failure::Remote, text));
    }
    if let Some(log) = recorded {
        let text = format_args!(
            "an operator has recorded that the audit log {log} was changed, so any of its records may be \
             false"
        );
        return Err(AuditError::new(Failure::Degraded, text));
    }
    match reports.iter().find_map(|report| report.loss.as_ref()) {
        Some(LossRecord { log, loss, .. }) => Err(AuditError::new(
            Failure::Degraded,
            format_args!("the audit log {log} {}", loss.gap),
        )),
        None => Ok(()),
    }
}

/// Returns the heads in files with checkpoints. Their signatures are not verified.
///
/// # Errors
/// A file cannot be read, is no checkpoint, or is of another log than `only`.
pub fn read_checkpoints(paths: &[PathBuf], only: Option<LogId>) -> Result<Anchors, AuditError> {
    let mut heads = Anchors::new();
    for path in paths {
        let read = read_checkpoint(&read_note(path)?);
        let (name, head) = read.ok_or_else(|| AuditError::unread(path, "it is no checkpoint"))?;
        let log = LogId(name.log);
        if only.is_some_and(|only| only != log) {
            let text = format_args!(
                "`{}` is a checkpoint of log {log}: give `--log {log}`, or no `--log`",
                path.display()
            );
            return Err(AuditError::new(Failure::Local, text));
        }
        heads.entry(log).or_default().push(Head::from(head));
    }
    Ok(heads)
}

/// Reads a checkpoint from a file.
pub(crate) fn read_note(path: &Path) -> Result<String, AuditError> {
    let text = user_file::read_text(path, NOTE_BYTES_MAX);
    let text = text.map_err(|error| AuditError::unread(path, error))?;
    // Signatures cover the lines, each of which ends with a line feed alone (C2SP signed-note).
    let mut note: String = text.trim().lines().flat_map(|line| [line.trim_end(), "\n"]).collect();
    if !note.contains("\n\n") {
        note.push('\n');
    }
    match read_checkpoint(&note) {
        Some(_) => Ok(note),
        None => Err(AuditError::unread(path, "it is not a checkpoint of an audit log")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdict: Verdict) -> LogReport {
        LogReport {
            log: LogId(1),
            verdict,
            head: Head { size: 1, root: [0; 32] },
            anchored: 1,
            without_personal: 0,
            erased: 0,
            deleted: 0,
            unchecked_checkpoints: 0,
            loss: None,
            continues: None,
        }
    }

    #[test]
    fn a_recorded_change_is_never_ok_and_hides_no_other_result() {
        let changed = |is_recorded| Verdict::Changed { how: "how".to_owned(), is_recorded };
        for (other, expected) in [
            (Verdict::Unchanged, Failure::Degraded),
            (Verdict::Undecided { why: "why".to_owned() }, Failure::Remote),
            (changed(false), Failure::Refused),
        ] {
            let error =
                outcome(&[report(changed(true)), report(other)], AnchorSource::Node).unwrap_err();
            assert_eq!(error.kind, expected);
        }
    }
}
