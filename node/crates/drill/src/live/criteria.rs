//! What must hold in a drill with real clients, as sentences for a reader who does not know the product.

use std::time::Duration;

use exequatur_ledger::drill::OPERATOR_EVACUATES_WITHIN;

use super::{
    BACK_WITHIN, EVACUATION, Figures, NODE_LOST, ProbeFigures, SWITCH_WITHIN, SilenceFigures,
    ending, limits::name_clients,
};
use crate::{Class, Criterion};

/// The maximum time until clients of a lost region are served by its stand-in.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
/// The maximum time until a silent region is shown as lost. That happens after 10 s without an answer.
const NOTICED_WITHIN_S: f64 = 20.0;
/// The maximum time from the end of `failover.after` until the evacuation. The region takes seconds to
/// fall silent, and may have had the leader.
const EVACUATED_WITHIN_S: f64 = 15.0;
/// The criteria that depend on the machines' counters. Lost revocations are found in the database,
/// and the operator's command makes the calls of the service.
const COUNTING: [&str; 3] =
    ["served_again_s", "gateway_requests_lost", "introspections_and_revocations_failed"];

pub(super) fn criteria(figures: &Figures) -> Vec<Criterion> {
    let planned = Criterion::holds("ended_as_planned", !figures.is_aborted());
    let ending = ending(&figures.why, figures.seconds, &figures.failures);
    let mut found = vec![planned.worded("No stop condition ends the drill.", ending)];
    // The node has recorded no figures, so no other criterion can be judged.
    if figures.why == NODE_LOST {
        return found;
    }
    found.push(revocations(figures));
    found.extend(figures.silence.iter().flat_map(silence));
    if figures.stand_in.is_some() {
        found.extend(stand_in(figures));
        found.push(gateways(figures));
        found.extend(probe(figures.probe.as_ref(), figures.switch_delay()));
    }
    if figures.is_leader_lost() {
        let limit = figures.elected_max_s;
        let back = BACK_WITHIN.as_secs_f64();
        found.extend([
            within("elected_s", "Another node becomes leader", figures.elected_s, limit),
            within(
                "back_s",
                "After the drill, the stopped node works again",
                figures.back_after_s,
                back,
            ),
        ]);
    }
    if figures.drill == EVACUATION {
        let promised = || figures.requests.iter().filter(|requests| requests.class != Class::Issue);
        let failed = promised().map(|requests| requests.failed).sum();
        let all = promised().map(|requests| requests.answered).sum();
        let requirement = "No introspection and no revocation fails.";
        found.push(none(
            "introspections_and_revocations_failed",
            requirement,
            failed,
            all,
            "requests failed",
        ));
    }
    mark_gaps(figures, &mut found);
    found
}

/// Names the machines whose requests are missing in each finding that counts requests, so that no part
/// passes for the total.
fn mark_gaps(figures: &Figures, criteria: &mut [Criterion]) {
    let missing = figures.machines.iter().filter(|machine| machine.gap.is_some());
    let missing: Vec<&str> = missing.map(|machine| machine.machine.as_str()).collect();
    let counting = criteria.iter_mut().filter(|criterion| COUNTING.contains(&criterion.name));
    for criterion in counting.filter(|_| !missing.is_empty()) {
        criterion.finding += &format!("; figures of {} are missing", missing.join(", "));
    }
}

/// Returns a criterion for a time in seconds. `None` means that the event did not happen.
fn within(name: &'static str, event: &str, seconds: Option<f64>, limit: f64) -> Criterion {
    let ok = seconds.is_some_and(|seconds| seconds <= limit);
    let finding =
        seconds.map_or_else(|| "not observed".to_owned(), |seconds| format!("{seconds:.1} s"));
    let criterion = Criterion { value: seconds, ..Criterion::number(name, 0.0, limit, ok) };
    criterion.worded(format!("{event} within {limit} s."), finding)
}

/// Returns a criterion for a number that must be 0, among `all` events.
fn none(name: &'static str, requirement: &str, count: u64, all: u64, what: &str) -> Criterion {
    let criterion = Criterion::number(name, count as f64, 0.0, count == 0);
    criterion.worded(requirement, format!("{count} of {all} {what}")).tested_if(all > 0)
}

fn revocations(figures: &Figures) -> Criterion {
    let name = "acknowledged_revocations_lost";
    let requirement = "No revocation that the region has acknowledged is lost.";
    let Some(lost) = figures.revocations_lost else {
        let unknown = Criterion { value: None, ..Criterion::number(name, 0.0, 0.0, false) };
        return unknown.worded(requirement, "unknown: the region's database did not answer");
    };
    none(name, requirement, lost, figures.revocations.max(lost), "revocations were lost")
}

fn silence(figures: &SilenceFigures) -> [Criterion; 3] {
    let (event, limit) = figures.failover_after_s.map_or_else(
        || ("An operator evacuates the region", f64::from(OPERATOR_EVACUATES_WITHIN.seconds())),
        |after| ("The other regions evacuate the region", f64::from(after) + EVACUATED_WITHIN_S),
    );
    let served = figures.evacuated_s.unwrap_or(limit).ceil() + SWITCH_WITHIN.as_secs_f64();
    [
        within(
            "noticed_s",
            "The stand-in notices the silence",
            figures.noticed_s,
            NOTICED_WITHIN_S,
        ),
        within("evacuated_s", event, figures.evacuated_s, limit),
        within("served_s", "The stand-in serves the region's users", figures.served_s, served),
    ]
}

fn stand_in(figures: &Figures) -> [Criterion; 3] {
    let served = figures.switch_delay() + SERVED_WITHIN.as_secs_f64();
    let back = BACK_WITHIN.as_secs_f64();
    let waited = figures.served_after();
    let has_served = figures.clients.iter().any(|client| client.tokens > 0);
    // The time of a client without a token ends with the drill, which may be shorter than the limit.
    let left_out = name_clients(figures.clients.iter().filter(|client| client.is_left_out()));
    let event = "Every client that asks for a token gets one from the stand-in";
    let is_tested = waited.is_some() || left_out.is_some();
    let mut clients = within("served_again_s", event, waited, served).tested_if(is_tested);
    if let Some(left_out) = left_out {
        clients.ok = false;
        clients.finding = format!("{left_out} asked, and got none");
    }
    let age = Some(figures.view_age_s);
    let age_max = f64::from(figures.view_age_max_s);
    [
        clients,
        within("back_s", "After the drill, the region serves again", figures.back_after_s, back),
        within("revocation_age_s", "The stand-in learns of every revocation", age, age_max)
            .tested_if(has_served),
    ]
}

fn gateways(figures: &Figures) -> Criterion {
    let lost = figures.gateways.iter().map(|gateway| gateway.lost).sum();
    let asked = figures.gateways.iter().map(|gateway| {
        gateway.asked_at_home + gateway.allowed + gateway.denied + gateway.undecided
    });
    let requirement = format!(
        "The questions of every gateway reach the stand-in within {} s.",
        figures.switch_delay() + SWITCH_WITHIN.as_secs_f64()
    );
    none("gateway_requests_lost", &requirement, lost, asked.sum(), "were not decided there")
}

fn probe(figures: Option<&ProbeFigures>, delay: f64) -> Vec<Criterion> {
    let switch = delay + SWITCH_WITHIN.as_secs_f64();
    let outage = |seconds: f64| {
        let requirement =
            format!("The operator's service is never unavailable for more than {switch} s.");
        let finding = format!("at most {seconds:.1} s between two successful calls");
        Criterion::number("api_outage_s", seconds, switch, seconds <= switch)
            .worded(requirement, finding)
    };
    let Some(probe) = figures else { return vec![outage(0.0).tested_if(false)] };
    let served = probe.served_by_stand_in;
    let accepts = Criterion::number("api_calls_by_stand_in", served as f64, 1.0, served > 0);
    let late = format!(
        "From {switch} s after the beginning until after the return, no call of the service fails."
    );
    let back = "After the drill, the service accepts a new token of the region";
    vec![
        outage(probe.outage_s),
        accepts.worded(
            "The region's address gives tokens of the failover key, and the service accepts them.",
            format!("{served} of {} calls succeeded with one", probe.calls),
        ),
        none(
            "api_calls_failed",
            &late,
            probe.failed_after_switch,
            probe.calls_after_switch,
            "calls failed",
        ),
        within("api_back_s", back, probe.back_after_s, BACK_WITHIN.as_secs_f64()),
    ]
}
