//! `exequatur audit show`: shows audit records.

use std::fmt::Display;

use clap::Args;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::PersonalKeys;
use exequatur_server::node::rfc3339;
use exequatur_store::{LogId, PAGE_RECORDS_MAX, Store, StoredRecord, read_records};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    super::{CliError, Exit, Output, output::count_with_noun},
    Log, chain,
    filter::Filter,
    logs,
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
    /// Also show the personal data of each record, unless it was erased. It is encrypted: this
    /// needs the region's key store. The audit log records who has read it.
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

/// The depth of a record in its chain of calls, and its log if several logs were searched.
type Place = (Option<usize>, Option<LogId>);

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
    /// Names the records that are shown, for the audit log.
    fn describe<T>(&self, records: &[(T, StoredRecord)]) -> String {
        let count = count_with_noun(records.len(), "record");
        let log = self.log.log.map(|log| format!(" of log {log}")).unwrap_or_default();
        match (self.txn.as_ref().or(self.request_id.as_ref()), records.first().zip(records.last()))
        {
            (Some(id), Some(_)) => format!("{count} with the id {}{log}", id.escape_debug()),
            (None, Some(((_, first), (_, last)))) if self.filter.is_set() => {
                let [first, last] = [first, last].map(|record| rfc3339(record.recorded_at));
                format!("{count} of a search, from {first} to {last}{log}")
            }
            (None, Some(((_, first), (_, last)))) => {
                format!("{count}, {} to {}{log}", first.seq, last.seq)
            }
            (_, None) => count,
        }
    }

    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        if self.logs {
            return logs::list(&self.log, output);
        }
        let mut has_earlier = false;
        let records: Vec<(Place, StoredRecord)> = if let Some(txn) = &self.txn {
            let tree = chain::tree(self.records_of_chain(txn)?).into_iter();
            tree.map(|(depth, log, record)| ((Some(depth), Some(log)), record)).collect()
        } else if self.filter.is_set() {
            let found;
            (found, has_earlier) = self.filter.newest(&self.log, self.last.try_into()?)?;
            found.into_iter().map(|(log, record)| ((None, Some(log)), record)).collect()
        } else {
            let records = self.log.read(async |store| self.records(store).await)?;
            records.into_iter().map(|record| ((None, None), record)).collect()
        };
        let keys =
            self.personal.then(|| self.log.personal_keys(&self.describe(&records))).transpose()?;
        let shown =
            records.iter().map(|(place, record)| read_for_output(record, *place, keys.as_ref()));
        let records = shown.collect::<Result<Vec<_>, _>>()?;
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

    async fn records(&self, store: &dyn Store) -> Result<Vec<StoredRecord>, CliError> {
        if let (Some(from), Some(count)) = (self.from, self.count) {
            return Ok(read_records(store, from..from.saturating_add(count)).await?);
        }
        let tail = store.audit_tail().await?;
        match &self.request_id {
            Some(id) => {
                let is_of = |record: &StoredRecord| has_request_id(record, id);
                search(store, tail.size(), REQUEST_MAX, None, is_of).await
            }
            None => {
                Ok(read_records(store, tail.size().saturating_sub(self.last)..tail.size()).await?)
            }
        }
    }

    /// Returns the records of a chain of calls. Each node may have issued some of its tokens.
    fn records_of_chain(&self, txn: &str) -> Result<Vec<(LogId, StoredRecord)>, CliError> {
        let mut found: Vec<(LogId, StoredRecord)> = Vec::new();
        self.log.read_each(async |store| {
            let known = found.last().map(|(_, record)| record.recorded_at);
            let size = store.audit_tail().await?.size();
            let is_of = |record: &StoredRecord| chain::belongs_to_chain(record, txn);
            let records = search(store, size, CHAIN_MAX, known, is_of).await?;
            found.extend(records.into_iter().map(|record| (store.log(), record)));
            Ok(())
        })?;
        Ok(found)
    }
}

fn has_request_id(record: &StoredRecord, id: &str) -> bool {
    let read = serde_json::from_slice::<RecordRequest>(&record.sealed.record);
    read.is_ok_and(|read| read.request_id.as_deref() == Some(id))
}

/// Returns the records that belong together by `is_meant`. The search begins at the end of the log,
/// and stops at records that are older than the last one by more than `span`. `known` is the time
/// of one that another log has.
async fn search(
    store: &dyn Store,
    mut end: u64,
    span: Ttl,
    known: Option<UnixTime>,
    is_meant: impl Fn(&StoredRecord) -> bool,
) -> Result<Vec<StoredRecord>, CliError> {
    let mut found: Vec<StoredRecord> = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(u64::from(PAGE_RECORDS_MAX));
        let mut page = read_records(store, start..end).await?;
        let oldest = page.first().map(|record| record.recorded_at);
        page.retain(&is_meant);
        page.append(&mut found);
        found = page;
        let begun =
            found.last().map(|record| record.recorded_at).or(known).map(|at| at.minus(span));
        if begun.is_some() && oldest < begun {
            break;
        }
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

/// Reads a stored record, and fails if it does not match its leaf. With `keys`, the personal data
/// is decrypted.
fn read_for_output(
    stored: &StoredRecord,
    (depth, log): Place,
    keys: Option<&PersonalKeys>,
) -> Result<RecordOutput, CliError> {
    let changed = |what: &dyn Display| {
        let text = format_args!("record {} was changed: {what}", stored.seq);
        CliError::new(Exit::Local, text)
    };
    stored.sealed.verify().map_err(|e| changed(&e))?;
    let json = |bytes: &[u8]| {
        serde_json::from_slice(bytes).map_err(|_| changed(&"it is not the JSON of a record"))
    };
    let open = |keys: &PersonalKeys| -> Result<Value, CliError> {
        let Some(sealed) = &stored.sealed.personal else { return Ok(Value::Null) };
        let opened = keys.open_stored(&stored.sealed.salt, &sealed.bytes);
        json(&opened.map_err(|error| {
            let text =
                format_args!("the personal data of record {} cannot be read: {error}", stored.seq);
            CliError::new(Exit::Local, text)
        })?)
    };
    Ok(RecordOutput {
        seq: stored.seq,
        depth,
        log: log.map(|log| log.to_string()),
        record: json(&stored.sealed.record)?,
        personal: keys.map(open).transpose()?,
    })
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
