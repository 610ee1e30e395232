//! The observations of the node that runs a drill: the requests to its region, and the answers of
//! the stand-in. All times are since the beginning of the drill.

use std::{collections::BTreeMap, time::Duration};

use exequatur_consensus::consensus::{ServedClient, StandInAnswer};
use exequatur_core::time::Ttl;
use exequatur_ledger::drill::{Drill, DrillPlan, FailedRequests};
use exequatur_platform::telemetry::metrics::{Endpoint, Metrics, Tally};
use exequatur_policy::{interruption::Interruption, region_policy::RegionPolicy};
use serde::{Deserialize, Serialize};

use super::{gateways::Gateways, probe::ProbeCalls, seconds};
use crate::{Class, ClientFigures, Figures, InterruptedFeature, MachineFigures, RequestFigures};

/// The maximum number of periods, clients and machines in the figures, and of names for each
/// interruption. They keep the record below the limit of the audit log.
const PERIODS_MAX: u32 = 300;
const CLIENTS_MAX: usize = 120;
const MACHINES_MAX: usize = 16;
const AFFECTED_MAX: usize = 20;
/// The time after the end of a drill that the periods usually have to cover, in seconds.
const AFTER_END_S: u32 = 30;
/// The endpoints whose requests are counted, with their class.
const COUNTED: [(Endpoint, Class); 3] = [
    (Endpoint::Token, Class::Issue),
    (Endpoint::Introspect, Class::Introspect),
    (Endpoint::Revoke, Class::Revoke),
];

/// The counters of one machine, or their sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    /// The served and the failed requests of each of [`COUNTED`].
    requests: [[u64; 2]; COUNTED.len()],
    revocations: u64,
}

impl Counts {
    pub(super) fn from_metrics(metrics: &Metrics) -> Self {
        let tallies = COUNTED.map(|(endpoint, _)| metrics.requests.tally(endpoint));
        Self {
            requests: tallies.map(|Tally { served, failed }| [served, failed]),
            revocations: metrics.revocations.get(),
        }
    }

    #[cfg(test)]
    pub(super) const fn of_tokens(served: u64, failed: u64) -> Self {
        Self { requests: [[served, failed], [0; 2], [0; 2]], revocations: 0 }
    }

    /// Returns the served and the failed token requests.
    pub(super) const fn tokens(&self) -> [u64; 2] {
        let [tokens, ..] = self.requests;
        tokens
    }

    pub(super) fn since(&self, before: &Self) -> Self {
        self.combine(before, u64::saturating_sub)
    }

    pub(super) fn plus(&self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    fn combine(&self, other: &Self, with: fn(u64, u64) -> u64) -> Self {
        let mut requests = self.requests;
        let others = other.requests.as_flattened();
        for (count, other) in requests.as_flattened_mut().iter_mut().zip(others) {
            *count = with(*count, *other);
        }
        Self { requests, revocations: with(self.revocations, other.revocations) }
    }
}

/// What the regions have seen of a client.
#[derive(Debug, Default)]
struct SeenClient {
    first_token: Option<Duration>,
    first_failed: Option<Duration>,
    tokens: u64,
    failed: u64,
    rejected: u64,
}

impl SeenClient {
    fn note_times(&mut self, client: &ServedClient, at: Duration) {
        let earliest = |known: Option<Duration>, ago: Option<u64>| {
            let new = ago.map(|ago| at.saturating_sub(Duration::from_millis(ago)));
            known.into_iter().chain(new).min()
        };
        self.first_token = earliest(self.first_token, client.first_ms_ago);
        self.first_failed = earliest(self.first_failed, client.failed_ms_ago);
    }

    /// Returns how long the client waited for a token in a drill that ended at `end`, or `None` if
    /// it got neither a token nor a server error. A rejection begins no wait, because the client's
    /// next user may come much later.
    fn waited(&self, end: Duration) -> Option<Duration> {
        match (self.first_failed, self.first_token) {
            (None, None) => None,
            (None, Some(_)) => Some(Duration::ZERO),
            (Some(failed), served) => Some(served.unwrap_or(end).saturating_sub(failed)),
        }
    }
}

/// What the node has seen of a drill so far.
#[derive(Debug)]
pub(super) struct DrillObservations {
    clients: BTreeMap<String, SeenClient>,
    /// The largest age of the revocation view with which the stand-in served.
    view_age: Duration,
    /// True if the stand-in served at its last answer.
    is_served: bool,
    /// The number of requests that have failed in a row at the stand-in, although it served.
    failed_there: u64,
    /// Those of them whose error id the stand-in has named.
    named_there: FailedRequests,
    /// The largest numbers of failures in the stand-in's answers.
    counted_there: FailedRequests,
    /// The length of a period in seconds.
    every: u32,
    /// The answered and the served token requests of the region and of its stand-in.
    last: [u64; 4],
    /// The increments of `last` in each period.
    issued: Vec<[u64; 4]>,
    gateways: Gateways,
    pub(super) probe: ProbeCalls,
}

impl DrillObservations {
    pub(super) fn new(length: Ttl) -> Self {
        Self {
            clients: BTreeMap::new(),
            view_age: Duration::ZERO,
            is_served: false,
            failed_there: 0,
            named_there: FailedRequests::default(),
            counted_there: FailedRequests::default(),
            every: (length.seconds() + AFTER_END_S).div_ceil(PERIODS_MAX),
            last: [0; 4],
            issued: Vec::new(),
            gateways: Gateways::default(),
            probe: ProbeCalls::default(),
        }
    }

    /// Adds an answer of the stand-in that arrived at `at`.
    pub(super) fn note(&mut self, answer: &StandInAnswer, at: Duration) {
        let before = self.stand_in_tally();
        let is_served = answer.refusal.is_none();
        if is_served {
            let age = Duration::from_millis(answer.view_age_ms.unwrap_or_default());
            self.view_age = self.view_age.max(age);
        }
        for client in &answer.clients {
            let known = self.clients.entry(client.client.clone()).or_default();
            known.note_times(client, at);
            // An answer lacks the counts of the stand-in's silent machines, so a smaller number
            // must not replace a larger one.
            known.tokens = known.tokens.max(client.tokens);
            known.failed = known.failed.max(client.failed);
            known.rejected = known.rejected.max(client.rejected);
        }
        self.gateways.note_stand_in(&answer.clients, at);
        let now = self.stand_in_tally();
        // Requests also fail before every node of the stand-in knows that it must serve.
        let is_row = self.is_served && is_served && now.served == before.served;
        self.failed_there = if is_row { self.failed_there + now.failed - before.failed } else { 0 };
        self.is_served = is_served;
        let counted = self.counted_there.clone();
        self.counted_there.add_since(&answer.failures, &counted);
        if is_row {
            self.named_there.add_since(&answer.failures, &counted);
        } else {
            self.named_there = FailedRequests::default();
        }
    }

    /// Notes that the region was not evacuated before `at`.
    pub(super) const fn delay_switch(&mut self, at: Duration) {
        self.gateways.delay = at;
        self.probe.delay = at;
    }

    /// Returns the failures in a row at the stand-in by error id. Those that it has not named have an
    /// empty id.
    pub(super) fn named_stand_in_failures(&self) -> FailedRequests {
        let mut named = self.named_there.clone();
        named.add("", self.failed_there.saturating_sub(named.total()));
        named
    }

    /// Returns the number of failures in a row at the stand-in while it served.
    pub(super) const fn stand_in_failures(&self) -> u64 {
        self.failed_there
    }

    /// Returns the token requests that the stand-in has answered.
    fn stand_in_tally(&self) -> Tally {
        let clients = || self.clients.values();
        let served: u64 = clients().map(|client| client.tokens).sum();
        Tally { served, failed: clients().map(|client| client.failed).sum() }
    }

    /// Adds the times at which the region itself refused its clients.
    pub(super) fn note_refused(&mut self, clients: &[ServedClient], at: Duration) {
        self.gateways.note_home(clients, at);
        for client in clients {
            self.clients.entry(client.client.clone()).or_default().note_times(client, at);
        }
    }

    /// Adds the token requests since the last call to the period that contains `at`. `now` has the
    /// region's requests since the beginning.
    pub(super) fn count(&mut self, now: Counts, at: Duration) {
        let [served, failed] = now.tokens();
        let there = self.stand_in_tally();
        let now = [served + failed, served, there.served + there.failed, there.served];
        if let Some(period) = period_at(&mut self.issued, at, self.every) {
            for (sum, (now, last)) in period.iter_mut().zip(now.into_iter().zip(self.last)) {
                *sum += now.saturating_sub(last);
            }
        }
        self.last = now;
    }

    /// Returns the figures of a drill that ended at `end`, after the requests `counts`, and that
    /// was observed until `observed`.
    pub(super) fn figures(
        self,
        plan: &DrillPlan,
        policy: &RegionPolicy,
        counts: Counts,
        end: Duration,
        observed: Duration,
    ) -> Figures {
        let region = policy.region.to_string();
        let stand_in = plan.stand_in.as_ref().map(ToString::to_string);
        let at_home = COUNTED.iter().zip(counts.requests).map(|((_, class), [served, failed])| {
            RequestFigures {
                region: region.clone(),
                class: *class,
                answered: served + failed,
                failed,
            }
        });
        let [_, _, answered, tokens] = self.last;
        let there = stand_in.iter().map(|region| RequestFigures {
            region: region.clone(),
            class: Class::Issue,
            answered,
            failed: answered.saturating_sub(tokens),
        });
        Figures {
            drill: plan.drill.as_str().replace('_', "-"),
            planned_s: plan.length.seconds(),
            requests: at_home.chain(there).collect(),
            revocations: counts.revocations,
            view_age_s: seconds(self.view_age),
            view_age_max_s: policy.freshness.max_staleness.seconds(),
            every_s: self.every,
            clients: if plan.drill == Drill::Evacuation {
                Vec::new()
            } else {
                clients(self.clients, policy, end)
            },
            issued: self.issued,
            gateways: if stand_in.is_some() { self.gateways.figures() } else { Vec::new() },
            probe: self.probe.figures(end, observed, self.every),
            region,
            stand_in,
            ..Figures::default()
        }
    }
}

/// Returns the counters of the period that contains `at`. Each period has `every` seconds.
pub(super) fn period_at<const N: usize>(
    periods: &mut Vec<[u64; N]>,
    at: Duration,
    every: u32,
) -> Option<&mut [u64; N]> {
    let period = (at.as_secs() / u64::from(every)).min(PERIODS_MAX.into());
    let place = usize::try_from(period).unwrap_or_default();
    if periods.len() <= place {
        periods.resize(place + 1, [0; N]);
    }
    periods.get_mut(place)
}

/// Returns the figures of a region's clients. Those that got no token or waited longest come first, so
/// that the limit removes none of them. Those without requests come last.
fn clients(
    mut seen: BTreeMap<String, SeenClient>,
    policy: &RegionPolicy,
    end: Duration,
) -> Vec<ClientFigures> {
    for client in policy.clients.values().filter(|client| !client.grants.is_empty()) {
        seen.entry(client.id.as_str().to_owned()).or_default();
    }
    let figures = seen.into_iter().map(|(client, seen)| ClientFigures {
        client,
        waited_s: seen.waited(end).map(seconds),
        observed_s: None,
        tokens: seen.tokens,
        failed: seen.failed,
        rejected: seen.rejected,
    });
    let mut all: Vec<_> = figures.collect();
    let waited = |client: &ClientFigures| client.waited_s.unwrap_or(-1.0);
    all.sort_by(|a, b| b.is_left_out().cmp(&a.is_left_out()).then(waited(b).total_cmp(&waited(a))));
    all.truncate(CLIENTS_MAX);
    all
}

/// Returns the figures of machines for the record. Those that decide about the verdict come first, and
/// then those with a gap, so that the limit removes none of them.
pub(super) fn limited(mut machines: Vec<MachineFigures>) -> Vec<MachineFigures> {
    machines.sort_by_cached_key(|machine| {
        let is_sound = !machine.stayed_in_service() && machine.issued_while_out == 0;
        (is_sound, machine.gap.is_none(), machine.machine.clone())
    });
    machines.truncate(MACHINES_MAX);
    machines
}

/// Returns what the stand-in could not do for a region. `counts` contains the numbers of refused
/// requests.
pub(super) fn interrupted_features(
    policy: &RegionPolicy,
    counts: impl Iterator<Item = (Interruption, u64)>,
) -> Vec<InterruptedFeature> {
    let interrupted = counts.filter_map(|(what, requests)| {
        let all = what.affected(policy);
        let mut affected: Vec<_> =
            all.iter().take(AFFECTED_MAX).map(|&name| name.to_owned()).collect();
        if all.len() > AFFECTED_MAX {
            affected.push(format!("{} others", all.len() - AFFECTED_MAX));
        }
        let requests = what.is_counted().then_some(requests);
        let what = what.as_str().to_owned();
        (!affected.is_empty()).then_some(InterruptedFeature { what, affected, requests })
    });
    interrupted.collect()
}

#[cfg(test)]
mod tests {
    use exequatur_core::region::RegionId;
    use exequatur_fixtures::region::RegionFiles;
    use exequatur_issuance::audit::RECORD_BYTES_MAX;
    use exequatur_ledger::drill::ProbeCall;
    use exequatur_policy::calls::{Call, Callee};

    use super::*;
    use crate::{
        GatewayFigures,
        runner::{gateways::GATEWAYS_MAX, probe::SigningKey},
    };

    fn policy() -> RegionPolicy {
        RegionFiles::example("us-east").policy()
    }

    #[test]
    fn the_figures_have_each_loss_with_the_number_of_refused_requests() {
        let mut policy = policy();
        let client = policy.clients.values_mut().next().unwrap();
        client.refresh_for = Some(Ttl::from_seconds(3_600));
        client.borders = vec!["visits".to_owned()];
        let service = policy.resources.values_mut().next().unwrap();
        service.introspect_in = vec![RegionId::new("eu-central").unwrap()];
        let to = Callee::Resource(service.id.clone());
        service.calls = vec![Call { to, scopes: BTreeMap::new() }];
        let found = interrupted_features(&policy, Interruption::ALL.into_iter().zip(1..));
        for (of, interruption) in found.iter().zip(Interruption::ALL) {
            assert_eq!((of.what.as_str(), of.affected.len()), (interruption.as_str(), 1));
        }
        // Other regions receive the requests of the fourth kind.
        let requests: Vec<_> = found.iter().map(|of| of.requests).collect();
        assert_eq!(requests, [Some(1), Some(2), Some(3), None, Some(5)]);
    }

    #[test]
    fn the_limit_removes_no_client_that_waited_long() {
        let waited = |place: u64| SeenClient {
            first_failed: Some(at(0)),
            first_token: Some(at(place)),
            ..SeenClient::default()
        };
        let seen = (0..=CLIENTS_MAX as u64).map(|place| (format!("{place:03}"), waited(place)));
        let found = clients(seen.collect(), &policy(), at(900));
        assert_eq!((found.len(), found[0].waited_s), (CLIENTS_MAX, Some(CLIENTS_MAX as f64)));
    }

    #[test]
    fn a_client_that_was_only_rejected_stays_in_the_figures_and_aborts_nothing() {
        let served = (0..CLIENTS_MAX).map(|place| ServedClient {
            client: format!("{place:03}"),
            first_ms_ago: Some(0),
            tokens: 1,
            ..ServedClient::default()
        });
        let mut seen = DrillObservations::new(Ttl::from_seconds(60));
        for rejected in [1, 16] {
            let client =
                ServedClient { client: "c3".to_owned(), rejected, ..ServedClient::default() };
            let clients = served.clone().chain([client]).collect();
            seen.note(&StandInAnswer { clients, ..StandInAnswer::default() }, at(1));
        }
        assert_eq!(seen.stand_in_failures(), 0);
        let found = clients(seen.clients, &policy(), at(60));
        assert_eq!((found[0].client.as_str(), found[0].rejected), ("c3", 16));
    }

    #[test]
    fn the_largest_figures_fit_into_an_audit_record() {
        let id = "c".repeat(128);
        let client = ClientFigures {
            client: id.clone(),
            waited_s: Some(1_500.125),
            observed_s: None,
            tokens: 1_000_000,
            failed: 1_000_000,
            rejected: 1_000_000,
        };
        let many = 1_000_000;
        let gateway = GatewayFigures {
            gateway: id.clone(),
            asked_at_home: many,
            allowed: many,
            denied: many,
            undecided: many,
            lost: many,
        };
        let mut probe = ProbeCalls::default();
        let text = "\"".repeat(4_096);
        let call =
            ProbeCall { url: text.clone(), client: text.clone(), kid: None, fault: Some(text) };
        (0..15_000).for_each(|number| probe.add(at(number / 10), &call, SigningKey::Failover));
        let interrupted = InterruptedFeature {
            what: "w".repeat(64),
            affected: vec![id; AFFECTED_MAX + 1],
            requests: Some(1_000_000),
        };
        let machine = MachineFigures {
            machine: "m".repeat(128),
            is_of_stand_in: false,
            served: many,
            refused: many,
            out_s: Some(1_500.125),
            issued_while_out: many,
            gap: Some(exequatur_policy::machine::FigureGap::NotLoaded),
        };
        let figures = Figures {
            machines: vec![machine; MACHINES_MAX],
            clients: vec![client; CLIENTS_MAX],
            interrupted: vec![interrupted; Interruption::ALL.len()],
            issued: vec![[1_000_000; 4]; PERIODS_MAX as usize + 1],
            gateways: vec![gateway; GATEWAYS_MAX],
            probe: probe.figures(at(1_500), at(1_530), 5),
            ..Figures::default()
        };
        let size = serde_json::to_vec(&figures).unwrap().len();
        assert!(size + 1_024 < RECORD_BYTES_MAX, "{size}");
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_client_waits_from_its_first_failure_to_its_first_token() {
        for (failed, token, waited) in [
            (None, None, None),
            (None, Some(40), Some(0)),
            (Some(2), Some(5), Some(3)),
            (Some(9), Some(5), Some(0)),
            (Some(2), None, Some(58)),
        ] {
            let first_failed = failed.map(at);
            let first_token = token.map(at);
            let client = SeenClient { first_failed, first_token, ..SeenClient::default() };
            assert_eq!(client.waited(at(60)), waited.map(at), "{failed:?} {token:?}");
        }
    }

    #[test]
    fn home_and_stand_in_figures_are_merged() {
        let client = |first_ms_ago, failed_ms_ago| ServedClient {
            client: "orders-gateway".to_owned(),
            first_ms_ago,
            failed_ms_ago,
            tokens: 4,
            failed: 1,
            ..ServedClient::default()
        };
        let mut seen = DrillObservations::new(Ttl::from_seconds(60));
        let clients = vec![client(Some(1_000), Some(2_000))];
        seen.note(&StandInAnswer { clients, ..StandInAnswer::default() }, at(10));
        seen.note_refused(&[client(None, Some(55_000))], at(60));
        let known = &seen.clients["orders-gateway"];
        assert_eq!((known.first_token, known.first_failed), (Some(at(9)), Some(at(5))));
        assert_eq!((known.tokens, known.failed), (4, 1));
    }

    #[test]
    fn failures_at_a_stand_in_that_serves_count_until_the_next_token() {
        let mut seen = DrillObservations::new(Ttl::from_seconds(60));
        for (refusal, tokens, failed, expected) in [
            (Some("stand_in_not_asked"), 0, 7, 0),
            (None, 0, 9, 0),
            (None, 0, 12, 3),
            (None, 0, 16, 7),
            (None, 1, 18, 0),
            (None, 1, 20, 2),
            (Some("view_stale"), 1, 30, 0),
        ] {
            let client = "orders-gateway".to_owned();
            let clients = vec![ServedClient { client, tokens, failed, ..ServedClient::default() }];
            let refusal = refusal.map(str::to_owned);
            let failures = FailedRequests::from_iter([("audit_unavailable", failed)]);
            seen.note(
                &StandInAnswer { refusal, clients, failures, ..StandInAnswer::default() },
                at(1),
            );
            assert_eq!(seen.stand_in_failures(), expected, "{tokens} tokens, {failed} failures");
            let named = FailedRequests::from_iter([("audit_unavailable", expected)]);
            assert_eq!(seen.named_stand_in_failures(), named, "{tokens} tokens, {failed} failures");
        }
    }

    #[test]
    fn requests_are_counted_in_their_period() {
        let mut seen = DrillObservations::new(Ttl::from_seconds(570));
        for (failed, second) in [(0, 0), (2, 1), (5, 5)] {
            seen.count(Counts::of_tokens(1, failed), at(second));
        }
        assert_eq!(seen.issued, [[3, 1, 0, 0], [0; 4], [3, 0, 0, 0]]);
    }
}
