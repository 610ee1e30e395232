//! Says which guarantees were in force in a period (`reference/audit-format.md`, section "Guarantees").
//!
//! A node names the guarantees that it serves in the record of its start, of each revision, and in each
//! heartbeat. So the answer follows from signed records, and not from a configuration of today.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use exequatur_audit::{Action, EventKind};
use exequatur_core::time::UnixTime;
use rangemap::RangeSet;
use serde::Serialize;
use serde_json::Value;

use crate::{Completeness, Findings, LogPath, PeriodVerdict, ProvenRecord, RegionCompleteness};

/// The events whose members matter here.
const READ_EVENTS: [EventKind; 5] = [
    EventKind::Heartbeat,
    EventKind::NodeStarted,
    EventKind::RevisionApplied,
    EventKind::OperatorActing,
    EventKind::OperatorActed,
];

/// Gathers what the proven records say about guarantees.
#[derive(Clone, Debug, Default)]
pub struct GuaranteeCheck {
    logs: BTreeMap<LogPath, LogHistory>,
}

/// The guarantees of one region in a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RegionGuarantees {
    /// The name of the region.
    pub region: String,
    /// Why it cannot be said which guarantees were in force. `throughout` and `partly` are then empty.
    pub cannot_be_said: Option<GuaranteeObstacle>,
    /// The guarantees that every machine had whenever it served in the period.
    pub throughout: Vec<String>,
    /// The guarantees that some machine had, and some machine lacked at some time.
    pub partly: Vec<PartialGuarantee>,
    /// The consents to a weakening in the proven records of the period, the earliest first.
    pub weakenings: Vec<RecordedWeakening>,
}

/// A reason why the guarantees of a period are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GuaranteeObstacle {
    /// Records of the period may be absent.
    Incomplete,
    /// No record shows what a machine served at the beginning of the period, or that any machine served.
    NoRecord,
}

/// A guarantee that was not in force throughout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PartialGuarantee {
    /// Its sentence.
    pub guarantee: String,
    /// The times in which every machine that served had it. `end` is the first second after each.
    pub in_force: Vec<Range<UnixTime>>,
}

/// An operator's consent to a weakening of guarantees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordedWeakening {
    /// The time of the record.
    pub at: UnixTime,
    /// The operator.
    pub operator: String,
    /// The id of the request, by which its other records are found.
    pub request_id: Option<String>,
}

/// The sentences of the guarantees that a node serves, or `None` if no record shows them.
type Served = Option<BTreeSet<String>>;

/// What the proven records of one log say.
#[derive(Clone, Debug, Default)]
struct LogHistory {
    /// The number of the record that follows the last one noted.
    next: u64,
    /// What the last record that names guarantees has named.
    served: Served,
    /// The seconds from that record on in which the node has shown that it serves.
    seconds: Option<Range<u64>>,
    /// The same for the time before that record.
    earlier: BTreeMap<Served, RangeSet<u64>>,
    weakenings: Vec<RecordedWeakening>,
}

impl GuaranteeCheck {
    /// Notes a record. It must get all that the [`Verifier`](crate::Verifier) shows, in that order, also those
    /// from outside the period.
    pub fn note(&mut self, record: ProvenRecord<'_>) {
        if !self.logs.contains_key(record.log) {
            self.logs.insert(record.log.clone(), LogHistory::default());
        }
        if let Some(history) = self.logs.get_mut(record.log) {
            history.note(record);
        }
    }

    /// Returns the guarantees of each region of `completeness`. That and `findings` are those of the
    /// verification whose records were noted.
    #[must_use]
    pub fn decide(
        mut self,
        completeness: &Completeness,
        findings: &Findings,
    ) -> Vec<RegionGuarantees> {
        self.logs.retain(|path, _| findings.logs.iter().any(|verified| verified.path == *path));
        self.logs.values_mut().for_each(LogHistory::end_span);
        let regions = completeness.regions.iter();
        regions.map(|region| self.decide_region(region, &completeness.period)).collect()
    }

    fn decide_region(
        &self,
        found: &RegionCompleteness,
        period: &Range<UnixTime>,
    ) -> RegionGuarantees {
        let mut result =
            RegionGuarantees { region: found.region.clone(), ..RegionGuarantees::default() };
        let mut spans = Vec::new();
        for (_, history) in self.logs.iter().filter(|(path, _)| path.region == found.region) {
            let weakenings = history.weakenings.iter().filter(|one| period.contains(&one.at));
            result.weakenings.extend(weakenings.cloned());
            for (served, times) in &history.earlier {
                let within = times.iter().map(|time| {
                    time.start.max(period.start.seconds())..time.end.min(period.end.seconds())
                });
                spans.extend(within.filter(|time| !time.is_empty()).map(|time| (served, time)));
            }
        }
        result.weakenings.sort_by_key(|weakening| weakening.at);
        if found.verdict != PeriodVerdict::Complete {
            result.cannot_be_said = Some(GuaranteeObstacle::Incomplete);
            return result;
        }
        if spans.is_empty() || spans.iter().any(|(served, _)| served.is_none()) {
            result.cannot_be_said = Some(GuaranteeObstacle::NoRecord);
            return result;
        }
        let named: BTreeSet<&String> =
            spans.iter().filter_map(|(served, _)| served.as_ref()).flatten().collect();
        for guarantee in named {
            let (having, lacking): (Vec<_>, Vec<_>) = (spans.iter()).partition(|(served, _)| {
                served.as_ref().is_some_and(|all| all.contains(guarantee))
            });
            if lacking.is_empty() {
                result.throughout.push(guarantee.clone());
                continue;
            }
            let mut times: RangeSet<u64> = having.iter().map(|(_, time)| time.clone()).collect();
            for (_, time) in lacking {
                times.remove(time.clone());
            }
            let times = times.iter();
            let in_force = times
                .map(|time| UnixTime::from_seconds(time.start)..UnixTime::from_seconds(time.end));
            result.partly.push(PartialGuarantee {
                guarantee: guarantee.clone(),
                in_force: in_force.collect(),
            });
        }
        result
    }
}

impl LogHistory {
    fn note(&mut self, ProvenRecord { seq, at, json, .. }: ProvenRecord<'_>) {
        // An absent record may be that of a revision.
        if seq != self.next {
            self.end_span();
            self.served = None;
        }
        self.next = seq.saturating_add(1);
        if EventKind::TokenAuthorized.may_be(json) {
            self.serves_at(at);
        }
        if !READ_EVENTS.iter().any(|kind| kind.may_be(json)) {
            return;
        }
        let Ok(record) = serde_json::from_slice::<Value>(json) else { return };
        let text = |member: &str| record.get(member).and_then(Value::as_str);
        let is = |kind: EventKind| text("event") == Some(kind.as_str());
        let named = || -> BTreeSet<String> {
            let sentences =
                record.get("guarantees").and_then(Value::as_array).into_iter().flatten();
            sentences.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        if is(EventKind::NodeStarted) {
            // The node has served nothing while it was stopped, so the span before does not reach to here.
            self.begin_span(at, named());
        } else if is(EventKind::RevisionApplied) {
            self.serves_at(at);
            self.begin_span(at, named());
        } else if is(EventKind::Heartbeat) {
            // Without a start or a revision in between, a heartbeat also tells what was served before it. If
            // the record before it differs all the same, the time of the change is unknown.
            let now = named();
            self.served =
                Some(self.served.as_ref().map_or_else(|| now.clone(), |before| before & &now));
            self.serves_at(at);
            self.begin_span(at, now);
        } else if text("action") == Some(Action::WeakenGuarantee.as_str()) {
            let request_id = text("request_id").map(str::to_owned);
            // The record before the action counts, because a crash can prevent that of its outcome.
            if is(EventKind::OperatorActing) {
                let operator = text("operator").unwrap_or_default().to_owned();
                self.weakenings.push(RecordedWeakening { at, operator, request_id });
            } else if is(EventKind::OperatorActed) && text("outcome") != Some("done") {
                self.weakenings.retain(|one| request_id.is_none() || one.request_id != request_id);
            }
        }
    }

    /// Widens the current span to a second. Times can be out of order, so it may grow at either end.
    fn serves_at(&mut self, at: UnixTime) {
        let second = at.seconds()..at.seconds().saturating_add(1);
        let known = self.seconds.get_or_insert_with(|| second.clone());
        *known = known.start.min(second.start)..known.end.max(second.end);
    }

    fn begin_span(&mut self, at: UnixTime, guarantees: BTreeSet<String>) {
        self.end_span();
        self.served = Some(guarantees);
        self.serves_at(at);
    }

    fn end_span(&mut self) {
        if let Some(seconds) = self.seconds.take().filter(|seconds| !seconds.is_empty()) {
            self.earlier.entry(self.served.clone()).or_default().insert(seconds);
        }
    }
}
