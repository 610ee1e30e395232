//! `exequatur audit verify` without a file: compares the logs in the database with their anchors.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use exequatur_core::fixed::FixedBytes;
use exequatur_evidence::{
    auditing::{AnchorSource, LedgerView, UNLISTED, read_checkpoints, verify_logs},
    bundles::describe_loss_start,
};
use exequatur_platform::clock::rfc3339;
use exequatur_server::admin::audit::{AuditHalt, FindAuditLogs};
use exequatur_store::{LogId, LogReport, LossRecord, Verdict};
use serde::Serialize;

use super::{Log, halt};
use crate::{CliError, Exit, Output, output::count_with_noun};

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
    /// The reason why the node has halted.
    #[serde(skip_serializing_if = "Option::is_none")]
    halt: Option<&'a AuditHalt>,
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
    let given = read_checkpoints(checkpoints, source.named()).map_err(CliError::from_audit)?;
    if !node.is_local() {
        // An operator who lacks the role learns which one the whole command needs.
        node.send(&FindAuditLogs {})?;
    }
    let mut found = verify_logs(source.selection(), &given).map_err(CliError::from_audit)?;
    let ends = halt::judge_ends(node, found.anchors.from, &mut found.reports);
    let asked = if found.anchors.from == AnchorSource::Node { halt::ask(node) } else { Ok(None) };
    let halted = asked.as_ref().ok().and_then(Option::as_ref);
    let reports = &found.reports;

    let verified = VerifyOutput {
        first: reports.first().map(Into::into),
        logs: reports.iter().map(Into::into).collect(),
        not_checked: found.not_checked.iter().map(LogId::to_string).collect(),
        personal_checked_by: if node.is_local() { "command" } else { "node" },
        anchors: &found.anchors,
        keys_error: found.keys_error.clone(),
        halt: halted,
    };
    output.result(&verified, |out| {
        if let Some(halt) = halted {
            writeln!(out, "halted: {}\n", halt.reason)?;
        }
        reports.iter().try_for_each(|report| write_log(out, report))?;
        verified.write_limits(out, node.is_local())
    })?;
    let outcome = found.outcome().map_err(CliError::from_audit);
    // A change says more than the halt that follows from it. No other result may hide a halt.
    if outcome.as_ref().is_err_and(|error| matches!(error.exit, Exit::Refused)) {
        return outcome;
    }
    let is_selected = |halt: &&AuditHalt| source.named().is_none_or(|log| log == halt.log.into());
    if let Some(halt) = halted.filter(is_selected) {
        return Err(halt::error(halt, Exit::Refused));
    }
    outcome?;
    ends.and(asked).map(drop).map_err(|error| {
        let text = format_args!("cannot check the records that have no anchor yet: {error}");
        CliError::new(Exit::Remote, text)
    })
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
            (AnchorSource::Node, Some(time)) => {
                writeln!(out, "anchors           from the node, whose ledger is of {time}")?;
            }
            (AnchorSource::StoppedNode, Some(time)) => {
                writeln!(
                    out,
                    "anchors           from the stopped node's ledger, which is of {time}"
                )?;
            }
            (AnchorSource::None, _) | (_, None) => {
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
            let from = describe_loss_start(loss.gap.lost_from);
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
