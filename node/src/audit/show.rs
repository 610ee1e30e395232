//! `exequatur audit show`: shows audit records.

use std::fmt::Display;

use clap::Args;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::clock::rfc3339;
use exequatur_store::{LogId, LogReader, LogRecord, PAGE_RECORDS_MAX, read_records};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    super::{CliError, Exit, Output, output::progress_bar},
    Log, chain,
    filter::Filter,
    logs, personal,
};

/// Maximum number of records to show at once, about 20 MiB.
const SHOWN_MAX: u64 = 10_000;
/// The maximum time between the first and the last record of a request.
const REQUEST_MAX: Ttl = Ttl::from_seconds(120);
/// The maximum time between the first and the last token of a chain of calls. No token outlives the
/// first one, and an access token is valid for an hour at most.
const CHAIN_MAX: Ttl = Ttl::from_seconds(3_720);
/// The members of a record that the text form shows, in this order.
const MEMBERS: [&str; 29] = [
    "client",
    "operator",
    "upstream",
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

/// The part of a record that names its request.
#[derive(Deserialize)]
struct RecordRequest {
    request_id: Option<String>,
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
            let tree = chain::tree(self.records_of_chain(txn)?).into_iter();
            tree.map(|(depth, log, record)| Found { log, record, depth: Some(depth) }).collect()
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
        let tail = logs.tail(log).await?;
        match &self.request_id {
            Some(id) => {
                let is_of = |record: &LogRecord| has_request_id(record, id);
                search(logs, log, tail.size(), REQUEST_MAX, None, is_of).await
            }
            None => {
                Ok(read_records(logs, log, tail.size().saturating_sub(self.last)..tail.size())
                    .await?)
            }
        }
    }

    /// Returns the records of a chain of calls. Each node may have issued some of its tokens.
    fn records_of_chain(&self, txn: &str) -> Result<Vec<(LogId, LogRecord)>, CliError> {
        let mut found: Vec<(LogId, LogRecord)> = Vec::new();
        self.log.read_each(async |logs, log| {
            let known = found.last().map(|(_, record)| record.recorded_at);
            let size = logs.tail(log).await?.size();
            let is_of = |record: &LogRecord| chain::belongs_to_chain(record, txn);
            let records = search(logs, log, size, CHAIN_MAX, known, is_of).await?;
            found.extend(records.into_iter().map(|record| (log, record)));
            Ok(())
        })?;
        Ok(found)
    }
}

fn has_request_id(record: &LogRecord, id: &str) -> bool {
    let read = serde_json::from_slice::<RecordRequest>(&record.sealed.record);
    read.is_ok_and(|read| read.request_id.as_deref() == Some(id))
}

/// Returns the records that belong together by `is_meant`. The search begins at the end of the log,
/// and stops at records that are older than the last one by more than `span`. `known` is the time
/// of one that another log has.
async fn search(
    logs: &dyn LogReader,
    log: LogId,
    mut end: u64,
    span: Ttl,
    known: Option<UnixTime>,
    is_meant: impl Fn(&LogRecord) -> bool,
) -> Result<Vec<LogRecord>, CliError> {
    let mut found: Vec<LogRecord> = Vec::new();
    let progress = progress_bar("searching");
    progress.set_length(end);
    while end > 0 {
        let start = end.saturating_sub(u64::from(PAGE_RECORDS_MAX));
        let mut page = read_records(logs, log, start..end).await?;
        let oldest = page.first().map(|record| record.recorded_at);
        page.retain(&is_meant);
        page.append(&mut found);
        found = page;
        let begun =
            found.last().map(|record| record.recorded_at).or(known).map(|at| at.minus(span));
        if begun.is_some() && oldest < begun {
            break;
        }
        progress.inc(end - start);
        end = start;
    }
    Ok(found)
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
