//! Counts records for the tables of the evidence report. This module does no I/O.

use std::collections::BTreeMap;

use exequatur_audit::EventKind::{self, *};
use exequatur_core::time::UnixTime;
use exequatur_platform::clock::rfc3339;
use serde::Serialize;
use serde_json::Value;

/// The controls for which auditors commonly ask for a table. "RTS" is Delegated Regulation (EU)
/// 2024/1774.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Controls {
    iso_27001: &'static str,
    soc_2: &'static str,
    gdpr: &'static str,
    dora: &'static str,
}

/// A table that counts some records by the values of some of their members.
struct Definition {
    id: &'static str,
    title: &'static str,
    events: &'static [EventKind],
    /// The member without which a record does not count.
    needs: &'static str,
    /// Each column is the name of a member, or a path to one with `/`.
    columns: &'static [&'static str],
    controls: Controls,
}

pub(super) const LOG_CONTROLS: Controls =
    controls(["A.5.28, A.5.33, A.8.15", "CC7.2", "5(2)", "RTS 12"]);
pub(super) const DRILL_CONTROLS: Controls = controls(["A.5.30", "A1.3", "32(1)(d)", "11, 24, 25"]);
const ACCESS: Controls = controls(["A.5.15, A.8.16", "CC6.1, CC7.2", "32", "RTS 21"]);
const KEYS: Controls = controls(["A.8.24", "CC6.1", "32", "RTS 6, 7"]);
const TRANSFERS: Controls = controls(["A.5.34", "", "30, 44 to 49", ""]);

const TABLES: [Definition; 10] = [
    Definition {
        id: "borders",
        title: "What crossed which border",
        events: &[TokenAuthorized],
        needs: "border",
        columns: &[
            "border/from",
            "border/to",
            "border/rule",
            "border/purpose",
            "border/legal_basis",
            "claims",
        ],
        controls: TRANSFERS,
    },
    Definition {
        id: "stand_ins",
        title: "Tokens issued as a stand-in",
        events: &[TokenAuthorized],
        needs: "home",
        columns: &["home", "client", "claims"],
        controls: TRANSFERS,
    },
    Definition {
        id: "issuances",
        title: "Tokens",
        events: &[TokenAuthorized],
        needs: "event",
        columns: &["client", "resource"],
        controls: ACCESS,
    },
    Definition {
        id: "undelivered",
        title: "Tokens that were recorded and not delivered",
        events: &[SigningFailed, TokenWithheld],
        needs: "event",
        columns: &["event", "error_id"],
        controls: ACCESS,
    },
    Definition {
        id: "refusals",
        title: "Refusals",
        events: &[Refused, RefusedCounted],
        needs: "event",
        columns: &["client", "endpoint", "error_id"],
        controls: ACCESS,
    },
    Definition {
        id: "revocations",
        title: "Revocations by clients and providers",
        events: &[TokenRevoked, LoginEnded, ProviderRevoked],
        needs: "event",
        columns: &["event", "client", "provider", "signal", "reused"],
        controls: ACCESS,
    },
    Definition {
        id: "key_use",
        title: "Tokens by signing key",
        events: &[TokenAuthorized],
        needs: "kid",
        columns: &["kid"],
        controls: KEYS,
    },
    Definition {
        id: "forgeries",
        title: "Forged tokens with a valid signature",
        events: &[TokenForged],
        needs: "event",
        columns: &["key_region", "kid", "client", "endpoint"],
        controls: KEYS,
    },
    Definition {
        id: "key_changes",
        title: "Keys that running nodes made and destroyed",
        events: &[KeyMade, KeyDestroyed],
        needs: "event",
        columns: &["event", "purpose", "kid"],
        controls: KEYS,
    },
    Definition {
        id: "operators",
        title: "Operators' actions",
        events: &[
            OperatorActing,
            OperatorActed,
            OperatorRefused,
            OperatorRevoked,
            RevisionApplied,
            DocumentApplied,
            RulesWithdrawn,
        ],
        needs: "event",
        columns: &[
            "operator", "event", "action", "target", "kind", "name", "mode", "revision", "outcome",
            "cause",
        ],
        controls: controls(["A.8.2, A.8.32", "CC6.3, CC8.1", "32", "RTS 17, 21"]),
    },
];

/// The counts of all tables, by the region and the values of the columns.
#[derive(Default)]
pub(super) struct Tally([BTreeMap<Vec<String>, Count>; TABLES.len()]);

struct Count {
    count: u64,
    first: UnixTime,
    last: UnixTime,
}

#[derive(Serialize)]
pub(super) struct Table {
    id: &'static str,
    title: &'static str,
    controls: Controls,
    /// The kinds of records that it counts.
    events: Vec<&'static str>,
    total: u64,
    /// Each row has `region`, the table's columns, `count`, `first` and `last`.
    columns: Vec<&'static str>,
    rows: Vec<Value>,
}

const fn controls([iso_27001, soc_2, gdpr, dora]: [&'static str; 4]) -> Controls {
    Controls { iso_27001, soc_2, gdpr, dora }
}

/// Returns the number of events that a record stands for.
pub(super) fn weight(record: &Value) -> u64 {
    record.get("count").and_then(Value::as_u64).unwrap_or(1)
}

impl Tally {
    pub(super) fn add(&mut self, region: &str, at: UnixTime, kind: EventKind, record: &Value) {
        for (table, counts) in TABLES.iter().zip(&mut self.0) {
            if !table.events.contains(&kind) || record.get(table.needs).is_none() {
                continue;
            }
            let member =
                |path: &&str| path.split('/').try_fold(record, |value, name| value.get(name));
            let cells = table.columns.iter().map(|path| member(path).map(cell).unwrap_or_default());
            let key = std::iter::once(region.to_owned()).chain(cells).collect();
            let row = counts.entry(key).or_insert(Count { count: 0, first: at, last: at });
            row.count = row.count.saturating_add(weight(record));
            row.first = row.first.min(at);
            row.last = row.last.max(at);
        }
    }

    pub(super) fn into_tables(self) -> Vec<Table> {
        let table = |(table, counts): (&Definition, BTreeMap<Vec<String>, Count>)| {
            let names = table.columns.iter().filter_map(|path| path.rsplit('/').next());
            let columns: Vec<_> =
                ["region"].into_iter().chain(names).chain(["count", "first", "last"]).collect();
            let total = counts.values().fold(0, |sum: u64, row| sum.saturating_add(row.count));
            let row = |(key, Count { count, first, last }): (Vec<String>, Count)| {
                let figures = [count.into(), rfc3339(first).into(), rfc3339(last).into()];
                let cells = key.into_iter().map(Value::from).chain(figures);
                columns.iter().copied().zip(cells).collect()
            };
            let rows = counts.into_iter().map(row).collect();
            let &Definition { id, title, controls, .. } = table;
            let events = table.events.iter().map(|kind| kind.as_str()).collect();
            Table { id, title, controls, events, total, columns, rows }
        };
        TABLES.iter().zip(self.0).map(table).collect()
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
