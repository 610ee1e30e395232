//! `exequatur audit show`: shows audit records.

use std::fmt::Display;

use clap::Args;
use exequatur_core::time::UnixTime;
use exequatur_evidence::auditing::Search;
use exequatur_platform::clock::rfc3339;
use exequatur_store::{LogId, LogReader, LogRecord, read_records};
use serde::Serialize;
use serde_json::Value;

use super::{
    super::{CliError, Exit, Output},
    Log,
    filter::Filter,
    logs, personal,
    source::PROGRESS,
};

/// Maximum number of records to show at once, about 20 MiB.
const SHOWN_MAX: u64 = 10_000;
/// The members of a record that the text form shows, in this order.
const MEMBERS: [&str; 29] = [
    "client",
    "operator",
    "provider",
    "action",
    "drill",
    "kind",
    "name",
    "mode",
    "target",
    "endpoint",
    "resource",
    "scope",
    "error_id",
    "cause",
    "reason",
    "why",
    "outcome",
    "count",
    "purpose",
    "kid",
    "token_id",
    "txn",
    "predecessor",
    "of_log",
    "records",
    "lost_records",
    "version",
    "revision",
    "request_id",
];

#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    log: Log,
    #[command(flatten)]
    filter: Filter,
    /// Show this many of the newest records.
    #[arg(long, value_name = "N", default_value_t = 20, conflicts_with_all = ["from", "count"],
          value_parser = clap::value_parser!(u64).range(1..=SHOWN_MAX))]
    last: u64,
    /// Number of the first record, from 0.
    #[arg(long, value_name = "SEQ", requires = "count")]
    from: Option<u64>,
    /// Number of records.
    #[arg(long, value_name = "N", requires = "from",
          value_parser = clap::value_parser!(u64).range(1..=SHOWN_MAX))]
    count: Option<u64>,
    /// Show the records of a request. Error responses and the node's log contain its id.
    #[arg(long, value_name = "ID", conflicts_with_all = ["last", "from", "count"],
          allow_hyphen_values = true)]
    request_id: Option<String>,
    /// Show the tokens of a chain of calls, as a tree. Each of them contains this id as `txn`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["last", "from", "count", "request_id"],
          allow_hyphen_values = true)]
    txn: Option<String>,
    /// Also show the personal data of each record, unless it was erased. This needs the role
    /// `admin`, and the audit log records who has read it.
    #[arg(long)]
    personal: bool,
    /// List the logs of the region instead: one for each node, past and present, and those that
    /// replaced another one.
    #[arg(long, conflicts_with_all = ["last", "from", "count", "request_id", "txn", "personal"])]
    logs: bool,
}

/// A record that is shown.
struct Found {
    log: LogId,
    record: LogRecord,
    /// The depth in its chain of calls.
    depth: Option<usize>,
}

#[derive(Serialize)]
struct Page {
    /// True if a filter selects earlier records too.
    has_earlier: bool,
    records: Vec<RecordOutput>,
}

#[derive(Serialize)]
struct RecordOutput {
    seq: u64,
    /// The number of tokens above this one in its chain of calls. Absent without `--txn`.
    #[serde(skip_serializing_if = "Option::is_none")]
    depth: Option<usize>,
    /// The log to which `seq` refers. Absent without `--txn` and filters.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
    record: Value,
    /// The personal data. Absent without `--personal`; null if there is none or it was erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    personal: Option<Value>,
}

impl Show {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.logs {
            return logs::list(&self.log, output);
        }
        let mut has_earlier = false;
        let found: Vec<Found> = if let Some(txn) = &self.txn {
            let tree = self.log.search(async |search, logs| search.of_chain(logs, txn).await)?;
            tree.into_iter()
                .map(|(depth, log, record)| Found { log, record, depth: Some(depth) })
                .collect()
        } else if self.filter.is_set() {
            let newest;
            (newest, has_earlier) = self.filter.newest(&self.log, self.last.try_into()?)?;
            newest.into_iter().map(|(log, record)| Found { log, record, depth: None }).collect()
        } else {
            self.log.read(async |logs, log| {
                let records = self.records(logs, log).await?.into_iter();
                Ok(records.map(|record| Found { log, record, depth: None }).collect())
            })?
        };
        let names_logs = self.txn.is_some() || self.filter.is_set();
        let shown = found.iter().map(|found| found.to_output(names_logs));
        let mut records = shown.collect::<Result<Vec<_>, _>>()?;
        if self.personal {
            let places = found.iter().map(|found| (found.log, found.record.seq));
            let mut parts = personal::read(&self.log, places.clone())?;
            for (shown, place) in records.iter_mut().zip(places) {
                shown.personal = parts.remove(&place);
            }
        }
        let page = Page { has_earlier, records };
        output.result(&page, |out| {
            if has_earlier {
                writeln!(out, "earlier records match too: raise `--last`, or lower `--until`")?;
            }
            for shown in &page.records {
                let indent = "  ".repeat(shown.depth.unwrap_or_default());
                let log = shown.log.as_ref().map(|log| format!("  log={log}")).unwrap_or_default();
                writeln!(out, "{:>6}  {indent}{}{log}", shown.seq, line(&shown.record))?;
                if let Some(personal) = &shown.personal {
                    writeln!(out, "        {indent}{personal}")?;
                }
            }
            if page.records.is_empty() {
                let text = match (&self.request_id, &self.txn) {
                    (Some(_), _) => {
                        "this log has no record of the request: search the node's own log, which \
                         also names requests that were refused before authentication"
                    }
                    (None, Some(_)) => {
                        "no token of the chain was found: in another region, it has another `txn`"
                    }
                    (None, None) if self.filter.is_set() => "no record matches",
                    (None, None) => {
                        "no records in this range: they do not exist yet, or were deleted"
                    }
                };
                writeln!(out, "{text}")?;
            }
            Ok(())
        })
    }

    async fn records(&self, logs: &dyn LogReader, log: LogId) -> Result<Vec<LogRecord>, CliError> {
        if let (Some(from), Some(count)) = (self.from, self.count) {
            return Ok(read_records(logs, log, from..from.saturating_add(count)).await?);
        }
        if let Some(id) = &self.request_id {
            return Ok(Search { logs, progress: PROGRESS }.of_request(log, id).await?);
        }
        let size = logs.tail(log).await?.size();
        Ok(read_records(logs, log, size.saturating_sub(self.last)..size).await?)
    }
}

/// Returns the text form of a record: time, event, and the members that say who did what, and why.
fn line(record: &Value) -> String {
    let at = record.get("at").and_then(Value::as_u64).unwrap_or_default();
    let event = record.get("event").and_then(Value::as_str).unwrap_or_default();
    let mut line = format!("{}  {event}", rfc3339(UnixTime::from_seconds(at)));
    for name in MEMBERS {
        let value = match record.get(name) {
            None | Some(Value::Null) => continue,
            Some(Value::String(text)) if text.is_empty() => continue,
            Some(Value::String(text)) if text.bytes().all(|b| b.is_ascii_graphic()) => text.clone(),
            // This escapes control characters.
            Some(Value::String(text)) => format!("{text:?}"),
            Some(other) => other.to_string(),
        };
        line.push_str(&format!("  {name}={value}"));
    }
    line
}

impl Found {
    /// Reads the record, and fails if it does not match its leaf.
    fn to_output(&self, names_log: bool) -> Result<RecordOutput, CliError> {
        let seq = self.record.seq;
        let changed = |what: &dyn Display| {
            CliError::new(Exit::Local, format_args!("record {seq} was changed: {what}"))
        };
        self.record.verify().map_err(|error| changed(&error))?;
        let record = serde_json::from_slice(&self.record.sealed.record);
        Ok(RecordOutput {
            seq,
            depth: self.depth,
            log: names_log.then(|| self.log.to_string()),
            record: record.map_err(|_| changed(&"it is not the JSON of a record"))?,
            personal: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn line_shows_time_actor_action_and_reason() {
        let refused = json!({
            "at": 1_782_000_000, "request_id": "r1", "event": "refused",
            "client": "gateway", "endpoint": "token", "error_id": "subject_token_expired",
        });
        assert_eq!(
            line(&refused),
            "2026-06-21T00:00:00Z  refused  client=gateway  endpoint=token  \
             error_id=subject_token_expired  request_id=r1"
        );
        let acted = json!({
            "at": 0, "request_id": null, "event": "operator_acting", "operator": "unix:0",
            "action": "drain", "reason": "new disk\u{1b}[2J", "scope": "",
        });
        assert_eq!(
            line(&acted),
            "1970-01-01T00:00:00Z  operator_acting  operator=unix:0  action=drain  \
             reason=\"new disk\\u{1b}[2J\""
        );
    }
}
