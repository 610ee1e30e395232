//! Makes the evidence report from the proven records of a period. This module does no I/O.

use std::collections::BTreeMap;

use exequatur_archive::ProvenRecord;
use exequatur_audit::EventKind;
use exequatur_core::time::UnixTime;
use exequatur_drill::{Figures, PROMISES, Verdict as DrillVerdict};
use exequatur_platform::clock::rfc3339;
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use super::figures::{Controls, DRILL_CONTROLS, LOG_CONTROLS, Table, Tally, weight};
use crate::bundles::Verdict;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
/// The number of bars from which a chart has longer intervals.
const BARS_MAX: u64 = 100;

/// The figures of the records so far.
#[derive(Default)]
pub(super) struct Collector {
    tally: Tally,
    /// The numbers of tokens and of refusals, by the hour since 1970.
    hours: BTreeMap<u64, [u64; 2]>,
    drills: Vec<Drill>,
    unknown_records: u64,
}

/// The figures of a period. Its JSON form is the output of `exequatur audit evidence`.
#[derive(Serialize)]
pub struct Report {
    /// The first second of the period, if it has one.
    from: Option<String>,
    /// Its last second. Without one, it reaches to the checkpoints of the bundle.
    to: Option<String>,
    /// The time from which ages are counted: the end of the period, or that of the report if earlier.
    as_of: String,
    /// What the bundle proves.
    pub verification: Verdict,
    log_controls: Controls,
    /// The number of records that this release does not understand. No figure includes them.
    unknown_records: u64,
    traffic: Traffic,
    tables: Vec<Table>,
    drill_controls: Controls,
    drills: Vec<Drill>,
    pub(super) promises: Vec<Promise>,
}

#[derive(Serialize)]
struct Traffic {
    interval_hours: u64,
    intervals: Vec<Interval>,
}

#[derive(Serialize)]
struct Interval {
    start: String,
    tokens: u64,
    refusals: u64,
}

#[derive(Serialize)]
struct Drill {
    #[serde(skip)]
    at: UnixTime,
    ended_at: String,
    region: String,
    drill: String,
    stand_in: Option<String>,
    /// The verdict by the figures of the nodes. What clients saw is only in the drill's own report.
    verdict: DrillVerdict,
    /// The longest time until service was back, in seconds.
    recovery_s: Option<f64>,
}

/// What a drill proves, and when one of them last passed.
#[derive(Serialize)]
pub(super) struct Promise {
    pub(super) drill: &'static str,
    promise: &'static str,
    #[serde(skip)]
    pub(super) age_seconds: Option<u64>,
    age_days: Option<u64>,
}

impl Collector {
    /// Counts a record of the period.
    pub(super) fn add(&mut self, record: ProvenRecord<'_>) {
        if self.count(record).is_none() {
            self.unknown_records += 1;
        }
    }

    fn count(&mut self, ProvenRecord { log, at, json, .. }: ProvenRecord<'_>) -> Option<()> {
        let record: Value = serde_json::from_slice(json).ok()?;
        let kind = EventKind::find(record.get("event")?.as_str()?)?;
        self.tally.add(&log.region, at, kind, &record);
        let [tokens, refusals] = self.hours.entry(at.seconds() / HOUR).or_default();
        *tokens += u64::from(kind == EventKind::TokenAuthorized);
        if matches!(kind, EventKind::Refused | EventKind::RefusedCounted) {
            *refusals = refusals.saturating_add(weight(&record));
        }
        if kind == EventKind::DrillEnded {
            let region = log.region.clone();
            let figures = record.get("figures")?;
            let figures = Figures { region, ..Figures::deserialize(figures).ok()? };
            let report = figures.report("", None);
            let Figures { region, drill, stand_in, .. } = figures;
            let verdict = report.verdict;
            let recovery_s = report.recovery_s.into_iter().reduce(f64::max);
            let ended_at = rfc3339(at);
            self.drills.push(Drill { at, ended_at, region, drill, stand_in, verdict, recovery_s });
        }
        Some(())
    }

    /// Returns the report. `now` ends a period that has not ended.
    pub(super) fn finish(mut self, verification: Verdict, now: UnixTime) -> Report {
        let period = verification.completeness.as_ref().map(|found| &found.period);
        let from = period.map(|period| period.start).filter(|start| start.seconds() > 0);
        let to = period.map(|period| UnixTime::from_seconds(period.end.seconds() - 1));
        let as_of = to.map_or(now, |to| to.min(now));
        self.drills.sort_by_key(|drill| drill.at);
        let promise = |(drill, promise): (&'static str, &'static str)| {
            let has_passed = |run: &&Drill| run.drill == drill && run.verdict == DrillVerdict::Pass;
            let last = self.drills.iter().rfind(has_passed);
            let age_seconds = last.map(|run| as_of.seconds().saturating_sub(run.at.seconds()));
            Promise { drill, promise, age_seconds, age_days: age_seconds.map(|age| age / DAY) }
        };
        Report {
            from: from.map(rfc3339),
            to: to.map(rfc3339),
            as_of: rfc3339(as_of),
            verification,
            log_controls: LOG_CONTROLS,
            unknown_records: self.unknown_records,
            traffic: Traffic::new(&self.hours),
            tables: self.tally.into_tables(),
            drill_controls: DRILL_CONTROLS,
            promises: PROMISES.map(promise).into(),
            drills: self.drills,
        }
    }
}

impl Traffic {
    /// Joins hours to whole days if there are too many for a chart.
    fn new(hours: &BTreeMap<u64, [u64; 2]>) -> Self {
        let (Some(&first), Some(&last)) = (hours.keys().next(), hours.keys().next_back()) else {
            return Self { interval_hours: 1, intervals: Vec::new() };
        };
        let days = (last - first).div_ceil(24 * BARS_MAX);
        let length = if last - first < BARS_MAX { 1 } else { 24 * days };
        let interval = |number: u64| {
            let start = number * length;
            let sum = |of: fn(&[u64; 2]) -> u64| {
                hours
                    .range(start..start + length)
                    .map(|(_, counts)| of(counts))
                    .fold(0, u64::saturating_add)
            };
            let tokens = sum(|[tokens, _]| *tokens);
            let refusals = sum(|[_, refusals]| *refusals);
            Interval { start: rfc3339(UnixTime::from_seconds(start * HOUR)), tokens, refusals }
        };
        Self {
            interval_hours: length,
            intervals: (first / length..=last / length).map(interval).collect(),
        }
    }
}

impl Report {
    /// Returns the report as a page that needs no script and no other file.
    ///
    /// # Errors
    /// The template does not fit the figures, which is a fault of this program.
    pub fn to_html(&self) -> Result<String, minijinja::Error> {
        let mut templates = Environment::new();
        templates.set_undefined_behavior(UndefinedBehavior::Strict);
        // The extension `.html` makes the library escape every value.
        templates.render_named_str("report.html", include_str!("report.html"), Serde(self))
    }
}

#[cfg(test)]
mod tests {
    use exequatur_archive::{Completeness, Findings, LogPath, PeriodVerdict, RegionCompleteness};
    use serde_json::json;

    use super::*;

    /// Returns the report of the first ten days about records with their days.
    fn report(records: &[(u64, Value)]) -> Report {
        let day = |day| UnixTime::from_seconds(day * DAY);
        let log = LogPath { region: "eu".to_owned(), log: "1".to_owned() };
        let mut collector = Collector::default();
        for (at, record) in records {
            let json = record.to_string().into_bytes();
            collector.add(ProvenRecord { log: &log, seq: 0, at: day(*at), json: &json });
        }
        let verdict = PeriodVerdict::PartlyDeleted;
        let region = RegionCompleteness {
            region: log.region,
            verdict,
            deleted: 7,
            obstacles: vec![],
            ended: [].into(),
        };
        let found = Completeness { period: day(0)..day(10), verdict, regions: vec![region] };
        collector.finish(Verdict::new(Findings::default(), Some(found)), day(500))
    }

    fn table(report: &Value, id: &str) -> Value {
        report["tables"].as_array().unwrap().iter().find(|table| table["id"] == id).unwrap().clone()
    }

    #[test]
    fn records_of_the_period_are_counted_by_their_members() {
        let border =
            json!({ "to": "us", "rule": "r", "purpose": "support", "legal_basis": "consent" });
        let token = json!({ "event": "token_authorized", "client": "a", "claims": ["x", "y"] });
        let mut grant = token.clone();
        grant["border"] = border;
        let report = json!(report(&[
            (1, grant.clone()),
            (2, token),
            (7, grant),
            (3, json!({ "event": "refused", "error_id": "e" })),
            (3, json!({ "event": "refused_counted", "error_id": "e", "count": 40 })),
            (3, json!({ "event": "of_a_later_release" })),
        ]));
        let expected = json!([{
            "region": "eu", "from": "", "to": "us", "rule": "r", "purpose": "support",
            "legal_basis": "consent", "claims": "x, y", "count": 2,
            "first": "1970-01-02T00:00:00Z", "last": "1970-01-08T00:00:00Z",
        }]);
        assert_eq!(table(&report, "borders")["rows"], expected);
        let totals =
            ["issuances", "refusals", "stand_ins"].map(|id| table(&report, id)["total"].clone());
        assert_eq!(totals, [3, 41, 0]);
        assert_eq!(report["unknown_records"], 1);
        let intervals = report["traffic"]["intervals"].as_array().unwrap();
        assert_eq!(intervals.len(), 7);
        assert_eq!(
            intervals[2],
            json!({ "start": "1970-01-04T00:00:00Z", "tokens": 0, "refusals": 41 })
        );
    }

    #[test]
    fn only_a_drill_that_passed_proves_its_promise() {
        let drill = |elected_s: Option<f64>| {
            let drill = "leader-loss".to_owned();
            let why = "over".to_owned();
            let back_after_s = Some(1.0);
            let revocations_lost = Some(0);
            let figures = Figures {
                drill,
                why,
                elected_s,
                elected_max_s: 5.0,
                back_after_s,
                revocations_lost,
                ..Figures::default()
            };
            json!({ "event": "drill_ended", "figures": figures })
        };
        let report = report(&[(8, drill(Some(60.0))), (2, drill(Some(2.0)))]);
        let verdicts: Vec<_> = report.drills.iter().map(|drill| drill.verdict).collect();
        assert_eq!(verdicts, [DrillVerdict::Pass, DrillVerdict::Fail]);
        let ages: Vec<_> =
            report.promises.iter().map(|promise| (promise.drill, promise.age_days)).collect();
        assert_eq!(ages, [("evacuation", None), ("leader-loss", Some(7)), ("region-loss", None)]);
        assert!(report.to_html().unwrap().contains("7 days before"));
    }

    #[test]
    fn the_page_warns_unless_its_period_is_complete() {
        let page = report(&[]).to_html().unwrap();
        assert!(page.contains(r#"<p class="warning">eu: partly deleted."#), "{page}");
        assert!(page.contains("at most 7 records") && page.contains("to 1970-01-10T23:59:59Z"));
        let unchecked = Verdict::new(Findings::default(), None);
        let page = Collector::default().finish(unchecked, UnixTime::default()).to_html().unwrap();
        assert!(page.contains(r#"<p class="warning">Completeness was not checked"#), "{page}");
    }

    #[test]
    fn the_page_escapes_what_records_say_and_omits_reasons() {
        let record = json!({ "event": "operator_acting", "operator": "<b>", "reason": "MARKER" });
        let page = report(&[(1, record)]).to_html().unwrap();
        assert!(page.contains("&lt;b&gt;") && !page.contains("<b>") && !page.contains("MARKER"));
        assert!(report(&[]).to_html().unwrap().contains("No such record"));
    }
}
