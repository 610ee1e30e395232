//! Makes a report of what a drill in the laboratory has observed.

use std::{collections::BTreeMap, time::Duration};

use exequatur_drill::{
    Availability, Charts, Class, Control, Criterion, DataLoss, Line, Objective, Percentiles,
    Report, Traffic, Verdict, rounded,
};
use exequatur_platform::clock::{Clock as _, SystemClock};

use super::{
    Name,
    stage::cleared,
    workload::{ClientObservations, Operation, Outcome},
};

/// With fewer requests, the drill is invalid.
const OPERATIONS_MIN: usize = 1_000;
/// The same for a drill that watches an API, whose load is light.
const API_OPERATIONS_MIN: usize = 100;
/// With a larger share of requests without a response, the drill is invalid.
const UNKNOWN_MAX: f64 = 0.05;

/// The limits of every drill.
const LIMITS: &str = "All regions run on one machine, with emulated delay, loss, bandwidth and outages between them. \
                      Clients use plain HTTP in their region's network. Keys are in SoftHSM2. Times are measured \
                      by the clients, which poll every 50 ms.";

/// The limits of a drill with one region.
const LIMITS_OF_REGION: &str = "The three nodes of one region, PostgreSQL and its standby run on one machine. Where \
                                this report says region, it means one of these nodes. A relay is the name of the \
                                database, and another one delays the replication. The old primary refuses \
                                connections, or is read-only: it is never silent. Clients use plain HTTP. Keys are \
                                in software. Times are measured by the clients, which poll every 50 ms.";

/// The limits of a drill that watches an API.
const LIMITS_OF_API: &str = "Three regions, PostgreSQL, HAProxy, nginx and the users run on one machine, with emulated \
                             delay and loss between the regions. The users, nginx and HAProxy are in the home region, \
                             and survive its faults. Users know only HAProxy, and repeat no request. A lost machine or database refuses connections: it is never \
                             silent. Keys are in software. A new user and a returning one each call the API twice a \
                             second. Their calls are listed as introspections, under the region that issued the token.";

/// What `region-loss` adds to them.
const LIMITS_OF_LOSS: &str = " The five other services and their clients run there too. Each client calls each of its \
                              services once a second, which is the resolution of their times. These calls are in the \
                              timeline and the criteria, and not in the tables. The folder `evidence` has the logs.";

/// The limits of `region-recovery`.
const LIMITS_OF_RECOVERY: &str = "Three regions, PostgreSQL, HAProxy, nginx and the users run on one machine, with \
                                  emulated delay and loss between the regions. The users, nginx and HAProxy survive \
                                  the destruction, and the new machines have the addresses of the lost ones. The \
                                  home region's keys are in SoftHSM2. The counts of commands have every call of \
                                  `exequatur` but `run`, in all regions, from the destruction until the return. \
                                  Commands that prepare the drill or check its result are not counted, and neither \
                                  is `audit acknowledge-lost-records` or the copying of files. The folder `evidence` \
                                  has their output, and the nodes' logs. Calls of the API are listed as \
                                  introspections, under the region that issued the token.";

/// The limits of `services`.
const LIMITS_OF_SERVICES: &str = "Three regions, PostgreSQL, HAProxy, four services and their users \
                                  run on one machine, with emulated delay and loss between the regions. All but the \
                                  home region's nodes survive its loss. A lost machine refuses connections: it is \
                                  never silent. Keys are in software. Status lists have a `ttl` of 10 s, and only \
                                  Spring's starter follows the feed. Users wait for the port of a service that is restarted. \
                                  The calls of valid users are listed as introspections, under the region that \
                                  issued the token, and their failed exchanges under the home region. The folder \
                                  `evidence` has the replies to all callers, and the logs of the services.";

/// What the other drills with an API do not test.
const NO_REVOCATIONS: &str = "No token is revoked, so no revocation could be lost.";
/// What a drill with `--no-time-limits` does not test.
const NO_TIME_LIMITS: &str =
    "Durations were measured, but not compared with their limits, because of `--no-time-limits`.";

/// A fault and its time, since the drill began.
#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) what: String,
    pub(super) from: Duration,
    pub(super) until: Duration,
}

/// The observations of a drill's script.
#[derive(Debug, Default)]
pub(super) struct DrillObservations {
    pub(super) events: Vec<Event>,
    pub(super) criteria: Vec<Criterion>,
    pub(super) controls: Vec<Control>,
    /// The time from each loss of a leader until another node detected it.
    pub(super) noticed: Vec<Duration>,
    /// The time from each loss of a leader until another node led.
    pub(super) elected: Vec<Duration>,
    /// The time from each fault until clients were served again.
    pub(super) recovery: Vec<Duration>,
    /// The times at which lost revocations had been acknowledged.
    pub(super) lost: Vec<Duration>,
    /// The reason why the drill ended early.
    pub(super) broken_off: Option<String>,
    /// True if the verdict does not depend on the criteria that are durations.
    pub(super) has_no_time_limits: bool,
    /// The files of the folder `evidence` beside the report, by name.
    pub(super) evidence: BTreeMap<String, String>,
}

impl DrillObservations {
    /// Adds an event, and shows it.
    pub(super) fn begin(&mut self, from: Duration, what: String) {
        show(from, &what);
        self.events.push(Event { what, from, until: from });
    }

    /// Ends the last event.
    pub(super) fn end(&mut self, until: Duration) {
        if let Some(event) = self.events.last_mut() {
            event.until = until;
        }
    }

    /// Ends the last event, and adds its result to its text.
    pub(super) fn end_with(&mut self, until: Duration, result: &str) {
        show(until, result);
        if let Some(event) = self.events.last_mut() {
            event.until = until;
            event.what = format!("{}: {result}", event.what);
        }
    }
}

fn show(at: Duration, what: &str) {
    eprintln!("{}{:6.1} s: {what}", cleared(), at.as_secs_f64());
}

/// The environment of a drill.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) regions: Vec<&'static str>,
    pub(super) seed: u64,
    pub(super) took: Duration,
}

fn seconds(times: &[Duration]) -> Vec<f64> {
    times.iter().map(|took| rounded(took.as_secs_f64())).collect()
}

/// Returns the recovery point. `acknowledged` are the times at which lost revocations had been
/// acknowledged.
fn lost(acknowledged: &[Duration], events: &[Event]) -> DataLoss {
    let before = |at: &Duration| {
        let next = events.iter().map(|event| event.from).filter(|from| from >= at).min();
        next.map_or(Duration::ZERO, |from| from - *at)
    };
    let oldest = acknowledged.iter().map(before).max().unwrap_or_default();
    DataLoss { revocations: acknowledged.len(), seconds: rounded(oldest.as_secs_f64()) }
}

fn availability(
    regions: &[&'static str],
    seen: &ClientObservations,
    took: Duration,
) -> Vec<Availability> {
    let classes = [Class::Issue, Class::Introspect, Class::Revoke];
    let all = regions.iter().enumerate().flat_map(|region| classes.map(|class| (region, class)));
    let share = |((place, region), class): ((usize, &&'static str), Class)| {
        let own = |o: &&Operation| o.region == place && o.class == class;
        let all: Vec<_> = seen.operations.iter().filter(own).collect();
        let failed = all.iter().filter(|o| o.outcome != Outcome::Served).count();
        Availability::new(region, class, all.len() as u64, failed as u64, took)
    };
    all.filter_map(share).collect()
}

/// Marks a duration as not tested, and keeps its value. By the report's schema, the name of each
/// duration ends with `_s`.
fn without_time_limit(criterion: Criterion) -> Criterion {
    if criterion.name.ends_with("_s") {
        Criterion { ok: true, tested: false, ..criterion }
    } else {
        criterion
    }
}

/// Makes the report of a drill.
pub(super) fn report(
    name: Name,
    observed: DrillObservations,
    seen: &ClientObservations,
    setting: Setting,
) -> Report {
    let Setting { regions, seed, took } = setting;
    let operations = seen.operations.len();
    let unknown = seen.operations.iter().filter(|o| o.outcome == Outcome::Unknown).count();
    let unknown_share = rounded(unknown as f64 / operations.max(1) as f64);
    let mut invalid_because: Vec<String> = observed.broken_off.into_iter().collect();
    let is_api = name.watches_api();
    let minimum = if is_api { API_OPERATIONS_MIN } else { OPERATIONS_MIN };
    if operations < minimum {
        invalid_because.push(format!("{operations} requests are fewer than {minimum}"));
    }
    if unknown_share > UNKNOWN_MAX {
        invalid_because.push(format!("{unknown} of {operations} requests had no answer"));
    }
    let failed = observed.controls.iter().filter(|control| !control.ok);
    invalid_because
        .extend(failed.map(|control| format!("a fault had no effect; expected: {}", control.name)));
    let line = |event: &Event| Line {
        from: rounded(event.from.as_secs_f64()),
        until: rounded(event.until.as_secs_f64()),
        what: event.what.clone(),
    };
    let is_loss = name == Name::RegionLoss;
    let is_recovery = name == Name::RegionRecovery;
    let is_services = name == Name::Services;
    let limits = match name.regions() {
        _ if is_loss => &[LIMITS_OF_API, LIMITS_OF_LOSS].concat(),
        _ if is_recovery => LIMITS_OF_RECOVERY,
        _ if is_services => LIMITS_OF_SERVICES,
        _ if is_api => LIMITS_OF_API,
        1 => LIMITS_OF_REGION,
        _ => LIMITS,
    };
    let mut criteria = observed.criteria;
    let mut not_tested = Vec::new();
    if is_api && !is_loss && !is_recovery && !is_services {
        not_tested.push(NO_REVOCATIONS.to_owned());
    }
    if observed.has_no_time_limits {
        criteria = criteria.into_iter().map(without_time_limit).collect();
        not_tested.push(NO_TIME_LIMITS.to_owned());
    }
    Report {
        drill: name.text(),
        held_at: SystemClock::start().now(),
        hypothesis: name.hypothesis().to_owned(),
        verdict: Verdict::from_criteria(&invalid_because, &criteria),
        invalid_because,
        criteria,
        controls: observed.controls,
        seconds: rounded(took.as_secs_f64()),
        seed: Some(seed),
        availability: availability(&regions, seen, took),
        regions: regions.into_iter().map(str::to_owned).collect(),
        operations,
        unknown_share,
        noticed_s: seconds(&observed.noticed),
        elected_s: seconds(&observed.elected),
        recovery_s: seconds(&observed.recovery),
        lost: lost(&observed.lost, &observed.events),
        visible_ms: (!is_api).then(|| Percentiles::from_durations(&seen.visible)),
        objective: Objective::MONTHLY,
        timeline: observed.events.iter().map(line).collect(),
        not_tested,
        limits: limits.to_owned(),
        live: None,
    }
}

/// Returns the data of the report's charts.
pub(super) fn charts<'a>(report: &'a Report, seen: &'a ClientObservations) -> Charts<'a> {
    let whole_seconds = Duration::from_secs_f64(report.seconds.max(1.0)).as_secs();
    let traffic = report.regions.iter().enumerate().map(|(place, region)| {
        let own = |second| {
            seen.operations.iter().filter(move |o| o.region == place && o.due.as_secs() == second)
        };
        let issued = |second| {
            let asked = own(second).filter(|o| o.class == Class::Issue);
            asked.fold((0, 0), |(all, served), operation| {
                (all + 1, served + u32::from(operation.outcome == Outcome::Served))
            })
        };
        let slowest = |second| {
            let times = own(second).map(|operation| operation.took.as_secs_f64() * 1_000.0);
            times.fold(1.0_f64, f64::max)
        };
        Traffic {
            region: region.clone(),
            issued: (0..whole_seconds).map(issued).collect(),
            slowest_ms: (0..whole_seconds).map(slowest).collect(),
        }
    });
    let faults = report.timeline.iter().map(|line| (line.from, line.until, line.what.as_str()));
    Charts {
        traffic: traffic.collect(),
        seconds: report.seconds,
        faults: faults.collect(),
        visible: report.visible_ms.map(|_| seen.visible.as_slice()),
        timeline: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the report of a valid drill that was too slow.
    fn slow_report(has_no_time_limits: bool, other: Criterion) -> Report {
        let took = Duration::from_secs(9);
        let slow = Criterion::at_most("failover_s", took, Duration::from_secs(5));
        let observed = DrillObservations {
            criteria: vec![slow, other],
            has_no_time_limits,
            ..DrillObservations::default()
        };
        let operation = Operation {
            region: 0,
            class: Class::Issue,
            due: Duration::ZERO,
            took: Duration::ZERO,
            outcome: Outcome::Served,
        };
        let operations = vec![operation; OPERATIONS_MIN];
        let seen = ClientObservations { operations, ..ClientObservations::default() };
        let setting = Setting { regions: vec!["eu-central"], seed: 1, took };
        report(Name::LeaderLoss, observed, &seen, setting)
    }

    #[test]
    fn no_time_limits_excuses_only_durations_and_the_report_says_so() {
        let met = || Criterion::holds("ledgers_agree", true);
        let timed = slow_report(false, met());
        assert_eq!(timed.verdict, Verdict::Fail);
        assert!(timed.not_tested.is_empty());

        let untimed = slow_report(true, met());
        assert_eq!(untimed.verdict, Verdict::Pass);
        assert_eq!(untimed.not_tested, [NO_TIME_LIMITS]);
        assert!(untimed.markdown().contains("| `failover_s` | 9 (limit: 5) | not tested |"));

        for unmet in [
            Criterion::holds("ledgers_agree", false),
            Criterion::at_least("served_elsewhere", 0.9, 0.999),
        ] {
            assert_eq!(slow_report(true, unmet).verdict, Verdict::Fail);
        }
    }
}
