//! `exequatur audit verify` without a file: compares the logs in the database with their anchors.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_ledger::read_checkpoint;
use exequatur_membership::{Membership, Survivor, open_key_store, with_own_identity};
use exequatur_platform::clock::rfc3339;
use exequatur_server::{
    admin::{audit::FindAuditLogs, status::GetStatus},
    node::Host,
};
use exequatur_store::{
    Anchors, CheckpointKeys, FoundLog, Head, LogId, LogReader, LogReport, LossRecord,
    SPAN_TILES_MAX, Step, Survey, Verdict,
};
use serde::Serialize;

use super::{Log, bundle::read_note, trusted::Trusted, verify::tampering_error};
use crate::{
    CliError, Exit, Output,
    connection::Connection,
    output::{count_with_noun, progress_bar},
    run::{runtime, system_seams},
};

/// How often the command asks a running node for the first anchor of a log, and the pause before each
/// time. A node anchors its log every two seconds.
const FIRST_ANCHOR_LOOKS: u32 = 20;
const FIRST_ANCHOR_PAUSE: Duration = Duration::from_millis(250);

/// The reason of [`Verdict::Unlisted`].
const UNLISTED: &str = "it has records but no anchor, and no heartbeat of the region names it. Unless \
                        its machine is joining the region, a writer of the database may have added it";

/// The heads of the region's logs that the federation has stored.
#[derive(Serialize)]
struct LedgerView {
    /// `node`, `stopped_node` or `none`.
    from: Source,
    /// The newest time in that copy of the ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    ledger_time: Option<UnixTime>,
    /// The reason why there are no anchors.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip)]
    heads: Anchors,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Node,
    StoppedNode,
    None,
}

#[derive(Serialize)]
struct VerifyOutput<'a> {
    /// The members of the selected log, or of the node's own.
    #[serde(flatten)]
    first: Option<LogOutput<'a>>,
    logs: Vec<LogOutput<'a>>,
    /// The logs that `--log` leaves out.
    not_checked: Vec<String>,
    /// Who has compared the personal parts and the columns with the records: `command` or `node`.
    personal_checked_by: &'static str,
    anchors: &'a LedgerView,
    /// The reason why no signature of a saved checkpoint was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys_error: Option<String>,
}

#[derive(Serialize)]
struct LogOutput<'a> {
    log: String,
    /// `ok`, `unanchored`, `recorded_loss`, `recorded_change`, `undecided` or `changed`.
    verdict: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    records: u64,
    root: String,
    /// The number of records under the greatest root that the log matches.
    anchored: u64,
    without_personal: u64,
    /// The number of records that once had a personal part.
    erased: u64,
    deleted: u64,
    /// The number of saved checkpoints whose signatures were not verified.
    unchecked_checkpoints: u64,
    /// The record about what this log lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    loss: Option<&'a LossRecord>,
    /// The first record of this log, if it continues one that lacks records.
    #[serde(skip_serializing_if = "Option::is_none")]
    continues: Option<&'a LossRecord>,
}

/// Verifies all logs of the region, or the one that `--log` names.
pub(super) fn run(
    source: &Log,
    checkpoints: &[PathBuf],
    output: &mut Output<'_>,
) -> Result<(), CliError> {
    let node = source.connection();
    let given = read_checkpoints(checkpoints, source.named())?;
    if !node.is_local() {
        // An operator who lacks the role learns which one the whole command needs.
        node.send(&FindAuditLogs {})?;
    }
    // INVARIANT: read the anchors before the rows. A log that grows has later anchors.
    let mut view = LedgerView::read(node)?;
    let known: Vec<LogId> = view.with(&given).into_keys().collect();
    let (own, found) = source.inspect(&known, async |logs, own| {
        Ok((own, logs.found_logs().await.map_err(|error| CliError::remote(&error))?))
    })?;
    let all: BTreeSet<LogId> = found.iter().map(|found| found.log).chain(known.clone()).collect();
    let mut selected: Vec<LogId> = match source.named() {
        Some(log) if !all.contains(&log) => {
            let text = format_args!(
                "the region has no audit log {log}: `exequatur audit show --logs` lists the logs"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        Some(log) => vec![log],
        None => all.iter().copied().collect(),
    };
    selected.sort_by_key(|log| Some(*log) != own);
    view.wait_for_first_anchors(node, &found)?;

    let trusted = Trusted::read(node);
    let mut survey = Survey::new(&selected);
    survey.set_keys(trusted.checkpoint_keys());
    let mut anchors = view.with(&given);
    let is_widened = source.inspect(&known, async |logs, _| {
        read_to_end(&mut survey, logs, &anchors, &found).await?;
        survey.widen(logs).await.map_err(|error| CliError::remote(&error))
    })?;
    // Nodes may have recorded deletions and losses since the first look.
    if view.from == Source::Node {
        view = LedgerView::read(node)?;
        anchors.extend(view.with(&given).into_iter().filter(|_| view.from != Source::None));
    }
    let reports = source.inspect(&known, async |logs, _| {
        if is_widened {
            read_to_end(&mut survey, logs, &anchors, &found).await?;
        }
        survey.conclude(logs, &anchors).await.map_err(|error| CliError::remote(&error))
    })?;

    let verified = VerifyOutput {
        first: reports.first().map(Into::into),
        logs: reports.iter().map(Into::into).collect(),
        not_checked: all
            .iter()
            .filter(|log| !selected.contains(log))
            .map(LogId::to_string)
            .collect(),
        personal_checked_by: if node.is_local() { "command" } else { "node" },
        anchors: &view,
        keys_error: trusted.keys.as_ref().err().map(CliError::to_string),
    };
    output.result(&verified, |out| {
        reports.iter().try_for_each(|report| write_log(out, report))?;
        verified.write_limits(out, node.is_local())
    })?;
    outcome(&reports, view.from)
}

/// Returns the verdicts on some logs, for a command that has found a fault and must name it.
pub(super) fn examine(
    source: &Log,
    selected: &[LogId],
    keys: Option<CheckpointKeys>,
) -> Result<Vec<LogReport>, CliError> {
    let anchors = LedgerView::read(source.connection())?.heads;
    let known: Vec<LogId> = anchors.keys().copied().collect();
    let mut survey = Survey::new(selected);
    survey.set_keys(keys);
    source.inspect(&known, async |logs, _| {
        let found = logs.found_logs().await.map_err(|error| CliError::remote(&error))?;
        read_to_end(&mut survey, logs, &anchors, &found).await?;
        if survey.widen(logs).await.map_err(|error| CliError::remote(&error))? {
            read_to_end(&mut survey, logs, &anchors, &found).await?;
        }
        survey.conclude(logs, &anchors).await.map_err(|error| CliError::remote(&error))
    })
}

async fn read_to_end(
    survey: &mut Survey,
    logs: &dyn LogReader,
    anchors: &Anchors,
    found: &[FoundLog],
) -> Result<(), CliError> {
    let progress = progress_bar("verifying");
    loop {
        let step = survey.step(logs, anchors, SPAN_TILES_MAX).await;
        if step.map_err(|error| CliError::remote(&error))? == Step::Ended {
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
fn outcome(reports: &[LogReport], source: Source) -> Result<(), CliError> {
    let mut undecided = None;
    let mut unlisted = None;
    let mut recorded = None;
    for LogReport { log, verdict, .. } in reports {
        match verdict {
            Verdict::Changed { how, is_recorded: false } => {
                return Err(tampering_error(format_args!("{how} (log {log})")));
            }
            Verdict::Changed { is_recorded: true, .. } => recorded = Some(log),
            Verdict::Undecided { why } => undecided = Some(format!("log {log}: {why}")),
            Verdict::Unlisted => unlisted = Some(log),
            Verdict::Unchanged | Verdict::Unanchored | Verdict::Lost => {}
        }
    }
    let step = match source {
        Source::Node => "Try again when `exequatur status` shows a leader",
        Source::StoppedNode | Source::None => "Start the node, and try again",
    };
    if let Some(why) = undecided {
        let text = format_args!("cannot check {why}. {step}, or give a later `--checkpoint`");
        return Err(CliError::new(Exit::Remote, text));
    }
    // No waiting helps here: only the log's own machine can get it an anchor.
    if let Some(log) = unlisted {
        let text = format_args!(
            "cannot check log {log}: {UNLISTED}. Start that machine, and let it join. If there is no \
             such machine any more, check each other log with `exequatur audit verify --log LOG`"
        );
        return Err(CliError::new(Exit::Remote, text));
    }
    let mut unanchored = reports.iter().filter(|report| report.verdict == Verdict::Unanchored);
    let lacks_anchors = match source {
        Source::None => unanchored.any(|report| report.head.size > 0),
        // A machine that has died within seconds leaves a log that never gets an anchor.
        Source::Node | Source::StoppedNode => false,
    };
    if lacks_anchors || reports.iter().all(|report| report.verdict == Verdict::Unanchored) {
        let text = format_args!(
            "without an anchor, a log is consistent with itself only. {step}, or give `--checkpoint \
             FILE` for each log"
        );
        return Err(CliError::new(Exit::Remote, text));
    }
    if let Some(log) = recorded {
        let text = format_args!(
            "an operator has recorded that the audit log {log} was changed, so any of its records may be \
             false"
        );
        return Err(CliError::new(Exit::Degraded, text));
    }
    match reports.iter().find_map(|report| report.loss.as_ref()) {
        Some(LossRecord { log, loss, .. }) => {
            Err(CliError::new(Exit::Degraded, format_args!("the audit log {log} {}", loss.gap)))
        }
        None => Ok(()),
    }
}

fn read_checkpoints(paths: &[PathBuf], only: Option<LogId>) -> Result<Anchors, CliError> {
    let mut heads = Anchors::new();
    for path in paths {
        let read = read_checkpoint(&read_note(path)?);
        let (name, head) = read.ok_or_else(|| CliError::unread(path, "it is no checkpoint"))?;
        let log = LogId(name.log);
        if only.is_some_and(|only| only != log) {
            let text = format_args!(
                "`{}` is a checkpoint of log {log}: give `--log {log}`, or no `--log`",
                path.display()
            );
            return Err(CliError::new(Exit::Local, text));
        }
        heads.entry(log).or_default().push(Head::from(head));
    }
    Ok(heads)
}

impl LedgerView {
    /// Asks the node. If it is on this machine and does not answer, the logs can still be read.
    fn read(node: &Connection) -> Result<Self, CliError> {
        let read = if node.is_stopped() { Self::read_files(node) } else { Self::ask(node) };
        match read {
            Err(error) if node.is_local() => Ok(Self {
                from: Source::None,
                ledger_time: None,
                error: Some(error.to_string()),
                heads: Anchors::new(),
            }),
            read => read,
        }
    }

    fn ask(node: &Connection) -> Result<Self, CliError> {
        let status = node.send(&GetStatus::default())?;
        let logs = status.audit_logs.iter().filter(|log| log.region == status.region);
        let heads =
            logs.map(|log| (LogId(log.log), vec![Head { size: log.anchored, root: log.root.0 }]));
        let ledger_time = Some(status.replicated_time);
        Ok(Self { from: Source::Node, ledger_time, error: None, heads: heads.collect() })
    }

    /// Reads the ledger in the state directory. An anchor that was never committed is signed all the same.
    fn read_files(node: &Connection) -> Result<Self, CliError> {
        let configured = node.files().load_or_copy()?;
        let seams = system_seams();
        let keys = open_key_store(&configured, &seams)?;
        let host = Host::new(seams);
        let configured = with_own_identity(configured, keys.as_ref())?;
        let region = Membership::from_config(&configured)?.number;
        let stopped = Survivor::open(&host, &configured)?;
        let logs = stopped.ledger().logs().filter(|(name, _)| name.region == region);
        let heads = logs.map(|(name, row)| (LogId(name.log), vec![Head::from(row.anchor.head)]));
        let heads = heads.collect();
        let ledger_time = Some(stopped.ledger().time());
        Ok(Self { from: Source::StoppedNode, ledger_time, error: None, heads })
    }

    /// Waits some seconds if a log has records and no anchor, as it has just after its node's start.
    fn wait_for_first_anchors(
        &mut self,
        node: &Connection,
        found: &[FoundLog],
    ) -> Result<(), CliError> {
        for _ in 0..FIRST_ANCHOR_LOOKS {
            let waits = |log: &FoundLog| log.size > Some(0) && !self.heads.contains_key(&log.log);
            if self.from != Source::Node || !found.iter().any(waits) {
                break;
            }
            runtime()?.block_on(async { tokio::time::sleep(FIRST_ANCHOR_PAUSE).await });
            *self = Self::read(node)?;
        }
        Ok(())
    }

    /// Returns the anchors together with other heads.
    fn with(&self, given: &Anchors) -> Anchors {
        let mut all = self.heads.clone();
        for (log, heads) in given {
            all.entry(*log).or_default().extend(heads);
        }
        all
    }
}

impl<'a> From<&'a LogReport> for LogOutput<'a> {
    fn from(report: &'a LogReport) -> Self {
        let (verdict, reason) = match &report.verdict {
            Verdict::Unchanged => ("ok", None),
            Verdict::Unanchored => ("unanchored", None),
            Verdict::Unlisted => ("undecided", Some(UNLISTED)),
            Verdict::Lost => ("recorded_loss", None),
            Verdict::Undecided { why } => ("undecided", Some(why.as_str())),
            Verdict::Changed { how, is_recorded: true } => ("recorded_change", Some(how.as_str())),
            Verdict::Changed { how, is_recorded: false } => ("changed", Some(how.as_str())),
        };
        Self {
            log: report.log.to_string(),
            verdict,
            reason,
            records: report.head.size,
            root: FixedBytes(report.head.root).to_string(),
            anchored: report.anchored,
            without_personal: report.without_personal,
            erased: report.erased,
            deleted: report.deleted,
            unchecked_checkpoints: report.unchecked_checkpoints,
            loss: report.loss.as_ref(),
            continues: report.continues.as_ref(),
        }
    }
}

impl VerifyOutput<'_> {
    /// Writes what holds for all logs.
    fn write_limits(&self, out: &mut dyn Write, is_local: bool) -> io::Result<()> {
        let time = self.anchors.ledger_time.map(rfc3339);
        match (self.anchors.from, time) {
            (Source::Node, Some(time)) => {
                writeln!(out, "anchors           from the node, whose ledger is of {time}")?;
            }
            (Source::StoppedNode, Some(time)) => {
                writeln!(
                    out,
                    "anchors           from the stopped node's ledger, which is of {time}"
                )?;
            }
            (Source::None, _) | (_, None) => {
                let error = self.anchors.error.as_deref().unwrap_or_default();
                writeln!(out, "anchors           none from the ledger: {error}")?;
            }
        }
        if let Some(error) = &self.keys_error {
            writeln!(out, "keys              none, so no signature was verified: {error}")?;
        }
        if !is_local {
            writeln!(out, "personal parts    checked by the node, which does not send them")?;
            writeln!(out, "columns           those that select rows were checked by the node")?;
        }
        for log in &self.not_checked {
            writeln!(out, "not checked       log {log}: leave out `--log`")?;
        }
        Ok(())
    }
}

fn write_log(out: &mut dyn Write, report: &LogReport) -> io::Result<()> {
    let LogReport { log, head, anchored, .. } = report;
    match (&report.verdict, &report.loss) {
        (Verdict::Changed { how, is_recorded: false }, _) => {
            return writeln!(out, "changed: log {log}: {how}\n");
        }
        (Verdict::Changed { how, is_recorded: true }, loss) => {
            writeln!(out, "recorded change: log {log}: {how}")?;
            if let Some(LossRecord { recorded_in, record, .. }) = loss {
                writeln!(out, "recorded in       record {record} of log {recorded_in}")?;
            }
            return writeln!(
                out,
                "not checked       whether further rows of this log were changed since\n"
            );
        }
        (Verdict::Undecided { why }, _) => writeln!(out, "not checked: log {log}: {why}")?,
        (Verdict::Unlisted, _) => writeln!(out, "not checked: log {log}: {UNLISTED}")?,
        (Verdict::Unanchored, _) => {
            writeln!(
                out,
                "not checked: log {log} has no anchor, and is consistent with itself only"
            )?;
        }
        (Verdict::Lost, Some(LossRecord { loss, recorded_in, record, .. })) => {
            let from = rfc3339(loss.gap.lost_from);
            let until = rfc3339(loss.gap.lost_until);
            writeln!(out, "recorded loss: the log {}", loss.gap)?;
            writeln!(out, "log               {log}")?;
            writeln!(out, "lost between      {from} and {until}")?;
            writeln!(out, "recorded in       record {record} of log {recorded_in}")?;
            let intact = loss.intact_records;
            writeln!(out, "unchanged         the first {intact} records, of {}", head.size)?;
        }
        (Verdict::Unchanged | Verdict::Lost, _) => {
            writeln!(out, "ok: no anchored record of log {log} was changed")?;
        }
    }
    writeln!(out, "records           {}", head.size)?;
    writeln!(out, "root              {}", FixedBytes(head.root))?;
    writeln!(out, "anchored          {anchored}")?;
    if let later @ 1.. = head.size.saturating_sub(*anchored) {
        writeln!(out, "not anchored      {later} (consistent with the log's own tree only)")?;
    }
    let without = report.without_personal;
    writeln!(out, "without personal  {without} (it was erased, or the event has none)")?;
    if let erased @ 1.. = report.erased {
        writeln!(out, "erased            {erased} (nothing proves who has erased them, or when)")?;
    }
    if let deleted @ 1.. = report.deleted {
        let is_proven = matches!(report.verdict, Verdict::Unchanged | Verdict::Lost);
        let why =
            if is_proven { "after their period, as anchored records say" } else { "not proven" };
        writeln!(out, "deleted           {deleted} ({why})")?;
    }
    if let unchecked @ 1.. = report.unchecked_checkpoints {
        let count = count_with_noun(unchecked, "saved checkpoint");
        writeln!(
            out,
            "not checked       the signatures of {count}, whose key is revoked or unknown"
        )?;
    }
    if let Some(LossRecord { log, loss, .. }) = &report.continues {
        writeln!(out, "continues         log {log}, which {}", loss.gap)?;
    }
    writeln!(out)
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
            (Verdict::Unchanged, Exit::Degraded),
            (Verdict::Undecided { why: "why".to_owned() }, Exit::Remote),
            (changed(false), Exit::Refused),
        ] {
            let error = outcome(&[report(changed(true)), report(other)], Source::Node).unwrap_err();
            assert_eq!(error.exit, expected);
        }
    }
}
