//! Finds the record in which a node has said that a log lacks records.

use exequatur_audit::Loss;
use exequatur_store::{LogId, LogReader, LogSummary, RecordId, read_records};
use serde::{Deserialize, Serialize};

use super::super::CliError;

/// A record about a gap in a log.
#[derive(Clone, Debug, Serialize)]
pub(super) struct RecordedLoss {
    /// The log that lacks records.
    pub(super) log: String,
    #[serde(flatten)]
    pub(super) loss: Loss,
    /// The log with the record, and its number there.
    pub(super) recorded_in: String,
    pub(super) record: u64,
}

/// The events that record a loss.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum LossEvent {
    LogContinued {
        predecessor: String,
        #[serde(flatten)]
        loss: Loss,
    },
    RecordsLost {
        of_log: String,
        #[serde(flatten)]
        loss: Loss,
    },
}

/// Returns where the database says that the loss of a log is recorded: at the beginning of the next
/// log, or in that of another node.
pub(super) fn place(logs: &[LogSummary], log: LogId) -> Option<RecordId> {
    let next = logs.iter().find(|stored| stored.predecessor == Some(log));
    let first = next.map(|next| RecordId { log: next.log, seq: 0 });
    first.or_else(|| logs.iter().find(|stored| stored.log == log)?.loss)
}

/// Reads a record of a log. Returns `None` if it is none about a loss.
pub(super) async fn read(
    logs: &dyn LogReader,
    of: LogId,
    seq: u64,
) -> Result<Option<RecordedLoss>, CliError> {
    let record = read_records(logs, of, seq..seq.saturating_add(1)).await?.pop();
    let event = record.and_then(|record| serde_json::from_slice(&record.sealed.record).ok());
    Ok(event.map(|event| {
        let (LossEvent::LogContinued { predecessor: log, loss }
        | LossEvent::RecordsLost { of_log: log, loss }) = event;
        RecordedLoss { log, loss, recorded_in: of.to_string(), record: seq }
    }))
}
