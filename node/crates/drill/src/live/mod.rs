//! Drills on a federation in production: the figures that the nodes have collected, and the report
//! that follows from them.

mod criteria;
mod limits;
#[cfg(test)]
mod tests;

use std::time::Duration;

use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_ledger::drill::FailedRequests;
use exequatur_policy::machine::FigureGap;
use serde::{Deserialize, Serialize};

use self::limits::{limits, not_tested};
use super::{
    Availability, Charts, Class, Control, DataLoss, Line, Objective, Report, Timeline, Verdict,
    rounded,
};

/// The name of the drill in which a region only introspects and revokes tokens.
const EVACUATION: &str = "evacuation";
/// The name of the drill in which the leader's node stops.
const LEADER_LOSS: &str = "leader-loss";
/// The promise of each drill with real clients.
pub const PROMISES: [(&str, &str); 3] = [
    (EVACUATION, "An evacuated region introspects and revokes tokens, and issues none."),
    (LEADER_LOSS, "Another node becomes leader in time, and no acknowledged revocation is lost."),
    (
        "region-loss",
        "The stand-in serves a lost region's clients at its address, until it returns.",
    ),
];

/// The maximum time from the end of the drill until the region serves again.
pub(crate) const BACK_WITHIN: Duration = Duration::from_secs(30);
/// The time that the balancer gets for the switch, and services for fetching the failover key.
pub(crate) const SWITCH_WITHIN: Duration = Duration::from_secs(10);
/// Names of reasons for which a drill ends as planned.
const PLANNED: [&str; 2] = ["over", "stopped"];
/// The reason for the end of a drill whose node stopped before it had recorded any figures.
pub const NODE_LOST: &str = "node_lost";
/// The reason why the loss of a region cannot pass without a probe.
const NO_PROBE: &str = "the drill called no service, so it proves neither the balancer nor that a \
                        service accepts the failover key: repeat it with `--probe`";

/// What the nodes know of a drill. The node that ran it writes them to the audit log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// The name of the drill.
    pub drill: String,
    /// The region that was in the drill.
    pub region: String,
    /// The region that served the users meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stand_in: Option<String>,
    /// The operator who began the drill.
    pub began_by: String,
    /// The time of the operator's command.
    pub began_at: UnixTime,
    /// The requested duration.
    pub planned_s: u32,
    /// The duration until the drill ended.
    pub seconds: f64,
    /// The reason why it ended.
    pub why: String,
    /// The time from the end of the drill until the region served again. `None` if it did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back_after_s: Option<f64>,
    /// The time without a leader after the loss of one, as another node has seen it. `None` if no
    /// node has seen another leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elected_s: Option<f64>,
    /// The longest time that the federation may have no leader.
    pub elected_max_s: f64,
    /// The clients of the region.
    pub clients: Vec<ClientFigures>,
    /// The requests during the drill, by region and class.
    pub requests: Vec<RequestFigures>,
    /// What the stand-in could not do.
    pub interrupted: Vec<InterruptedFeature>,
    /// The number of revocations that the region acknowledged during the drill.
    pub revocations: u64,
    /// The number of the region's revocations during the drill that did not reach the ledger.
    /// `None` if the region's database did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocations_lost: Option<u64>,
    /// The largest age of the revocation view with which the stand-in served.
    pub view_age_s: f64,
    /// The largest age with which it may serve.
    pub view_age_max_s: u32,
    /// The length of each period in `issued`.
    pub every_s: u32,
    /// For each period, the answered and the served token requests of the region, and those of the
    /// stand-in.
    pub issued: Vec<[u64; 4]>,
    /// The gateways that asked the stand-in, or the region while it was out of service.
    pub gateways: Vec<GatewayFigures>,
    /// The calls of the operator's service, if there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<ProbeFigures>,
    /// The machines of the region, and those of the stand-in that did not always answer. It is empty
    /// after `leader-loss`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<MachineFigures>,
    /// The requests that failed for other reasons than the drill, until it ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailureFigures>,
    /// What the other regions did, if the region fell silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence: Option<SilenceFigures>,
}

/// Requests that failed with one error id, which no drill causes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureFigures {
    /// The region that answered them. Of a stand-in, only those since its last token count.
    pub region: String,
    /// The error id, or `unknown`.
    pub error_id: String,
    /// Their number.
    pub requests: u64,
}

impl FailureFigures {
    pub(crate) fn list(region: &RegionId, failed: &FailedRequests) -> Vec<Self> {
        let figures = failed.iter().map(|(error_id, requests)| Self {
            region: region.to_string(),
            error_id: error_id.to_owned(),
            requests,
        });
        figures.collect()
    }

    /// Returns a text such as ``7 with `overloaded` in eu-central, 3 with `view_stale` in eu-central``.
    pub(crate) fn describe(all: &[Self]) -> String {
        let texts = all.iter().map(|Self { region, error_id, requests }| {
            format!("{requests} with `{error_id}` in {region}")
        });
        texts.collect::<Vec<_>>().join(", ")
    }
}

/// How the other regions reacted to a region's silence. The times are in seconds since the region
/// began to refuse clients, by the stand-in's answers once a second. `None` means that it did not
/// happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SilenceFigures {
    /// The region's `failover.after`, or `None` if an operator had to evacuate it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_after_s: Option<u32>,
    /// The time until the stand-in counted the region as lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub noticed_s: Option<f64>,
    /// The time until the ledger had the region out of service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuated_s: Option<f64>,
    /// The time until the stand-in served the region's users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_s: Option<f64>,
}

/// The part of one machine in the figures.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineFigures {
    /// The machine, as `exequatur status` names it.
    pub machine: String,
    /// True for a machine of the stand-in. It has no numbers of its own, only a gap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_stand_in: bool,
    /// The number of token requests that it served.
    pub served: u64,
    /// The number of token requests that it refused with a server error, as the drill makes it do.
    pub refused: u64,
    /// The time for which it was seen to be out of service. `None` if it never was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub out_s: Option<f64>,
    /// The number of tokens that it issued in that time, apart from its first seconds.
    pub issued_while_out: u64,
    /// The reason why some or all of its requests are missing from the figures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<FigureGap>,
}

impl MachineFigures {
    /// Returns true if the machine is known to have taken no part in the drill.
    pub(crate) fn stayed_in_service(&self) -> bool {
        self.out_s.is_none() && (self.gap.is_none() || self.served > 0)
    }
}

/// The questions of a gateway at `/verify`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GatewayFigures {
    /// The gateway's client id.
    pub gateway: String,
    /// The number that reached the region itself while it was out of service.
    pub asked_at_home: u64,
    /// The number for which the stand-in let the request pass.
    pub allowed: u64,
    /// The number that the stand-in answered with 401 or 403.
    pub denied: u64,
    /// The number that the stand-in could not decide.
    pub undecided: u64,
    /// The number that the stand-in did not decide after the switch, and that a real loss would have left
    /// unanswered. If it allowed none, all that reached it count.
    pub lost: u64,
}

/// The calls of the operator's service, each with a new token from the region's address.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProbeFigures {
    /// The address, without its query.
    pub url: String,
    /// The client whose tokens were sent.
    pub client: String,
    /// The number of calls.
    pub calls: u64,
    /// The number of calls without a token, or without a status 2xx.
    pub failed: u64,
    /// The number of calls that succeeded with a token of the stand-in's failover key.
    pub served_by_stand_in: u64,
    /// The number of calls from 10 s after the beginning until after the return.
    pub calls_after_switch: u64,
    /// The number of those that failed.
    pub failed_after_switch: u64,
    /// The longest time without a successful call.
    pub outage_s: f64,
    /// The time from the end of the drill until a call succeeded with a token of the region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back_after_s: Option<f64>,
    /// The reason of the last failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fault: Option<String>,
    /// For each period, the successful and the failed calls.
    pub periods: Vec<[u64; 2]>,
}

/// The figures of a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientFigures {
    /// The client's id.
    pub client: String,
    /// The time from the client's first refused request until its first token from the stand-in, or
    /// until the drill ended. `None` if the client got neither a token nor a server error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_s: Option<f64>,
    /// The longest time without a token that the client itself observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_s: Option<f64>,
    /// The number of tokens from the stand-in.
    pub tokens: u64,
    /// The number of requests that failed because of the stand-in.
    pub failed: u64,
    /// The number of token requests that the stand-in answered with a status 4xx.
    pub rejected: u64,
}

impl ClientFigures {
    /// Returns true if the client is known to have asked for a token.
    pub(crate) const fn has_asked(&self) -> bool {
        self.waited_s.is_some() || self.rejected > 0
    }

    /// Returns true if the client has asked for a token, and got none from the stand-in.
    pub(crate) const fn is_left_out(&self) -> bool {
        self.has_asked() && self.tokens == 0
    }
}

/// The requests of a class to a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RequestFigures {
    /// The region.
    pub region: String,
    /// The class.
    pub class: Class,
    /// The number of answered requests.
    pub answered: u64,
    /// The number of those that failed because of the region.
    pub failed: u64,
}

/// Something that did not survive the loss of the region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InterruptedFeature {
    /// The description.
    pub what: String,
    /// The clients, regions or services that it affects.
    pub affected: Vec<String>,
    /// The number of refused requests. `None` if other regions receive them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
}

/// The part of a report that only drills with real clients have.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LiveReport {
    /// The name of the federation.
    pub federation: String,
    /// The region that signs the report, if one does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// The region that was in the drill.
    pub region: String,
    /// The region that served the users meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stand_in: Option<String>,
    /// The operator who began the drill.
    pub began_by: String,
    /// The time of the operator's command.
    pub began_at: UnixTime,
    /// The requested duration in seconds.
    pub planned_s: u32,
    /// The reason why the drill ended.
    pub ended_because: String,
    /// The figures of each client.
    pub clients: Vec<ClientFigures>,
    /// What the stand-in could not do.
    pub did_not_survive: Vec<InterruptedFeature>,
    /// The figures of each gateway.
    pub gateways: Vec<GatewayFigures>,
    /// The part of each machine in the figures.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<MachineFigures>,
    /// The calls of the operator's service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probe: Option<ProbeFigures>,
    /// The requests that failed for other reasons than the drill.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<FailureFigures>,
    /// What the other regions did, if the region fell silent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence: Option<SilenceFigures>,
}

/// The time without a token that a client has observed, as its library writes it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Observation {
    /// The client's id.
    pub client: String,
    /// The time of a request, in seconds since 1970.
    pub at: f64,
    /// True if the request got a token.
    pub served: bool,
}

impl Figures {
    /// Adds what clients have observed: the longest time from a failed request to the next token.
    pub fn add(&mut self, observations: &[Observation]) {
        let began = self.began_at.seconds() as f64;
        let end = began + self.seconds + self.back_after_s.unwrap_or_default() + 60.0;
        for figures in &mut self.clients {
            let own = observations.iter().filter(|seen| seen.client == figures.client);
            let mut own: Vec<_> = own.filter(|seen| (began..end).contains(&seen.at)).collect();
            own.sort_by(|a, b| a.at.total_cmp(&b.at));
            let mut failed_at = None;
            let mut longest = 0.0_f64;
            for seen in &own {
                if !seen.served {
                    failed_at.get_or_insert(seen.at);
                } else if let Some(since) = failed_at.take() {
                    longest = longest.max(seen.at - since);
                }
            }
            // A client that got no further token waited until its last request.
            if let (Some(since), Some(last)) = (failed_at, own.last()) {
                longest = longest.max(last.at - since);
            }
            figures.observed_s = (!own.is_empty()).then(|| rounded(longest));
        }
    }

    /// Returns the longest time that a client waited, by the nodes and by the clients.
    fn served_after(&self) -> Option<f64> {
        let times = self.clients.iter().flat_map(|client| [client.waited_s, client.observed_s]);
        times.flatten().reduce(f64::max)
    }

    fn is_aborted(&self) -> bool {
        !PLANNED.contains(&self.why.as_str())
    }

    /// Returns the time for which the drill itself kept the stand-in from serving, in whole seconds. The
    /// criteria for the evacuation judge it, so the other limits begin after it.
    fn switch_delay(&self) -> f64 {
        self.silence.and_then(|silence| silence.evacuated_s).unwrap_or_default().ceil()
    }

    fn is_leader_lost(&self) -> bool {
        self.drill == LEADER_LOSS
    }

    fn own_machines(&self) -> impl Iterator<Item = &MachineFigures> {
        self.machines.iter().filter(|machine| !machine.is_of_stand_in)
    }

    fn has_several_machines(&self) -> bool {
        self.own_machines().nth(1).is_some()
    }

    /// Returns the number of tokens that the region has issued although it was in the drill.
    fn issued_during_drill(&self) -> u64 {
        // Machines begin and end an evacuation one after the other, so each has its own time.
        if self.has_several_machines() {
            return self.own_machines().map(|machine| machine.issued_while_out).sum();
        }
        // A request that began before the drill may have been served in the first period, and
        // one after the return in the last.
        let periods = whole(self.seconds) / u64::from(self.every_s.max(1));
        let after = self.issued.iter().take(usize::try_from(periods).unwrap_or(usize::MAX)).skip(1);
        after.map(|[_, served, ..]| served).sum()
    }

    /// Returns the checks that the drill took effect.
    fn controls(&self) -> Vec<Control> {
        // After the loss of the leader, the node has figures only because the drill had stopped it.
        if self.is_leader_lost() || self.is_aborted() {
            return Vec::new();
        }
        let issues_none = self.issued_during_drill() == 0;
        let mut found = vec![Control::new("the region issues no tokens", issues_none)];
        if self.has_several_machines() {
            let are_out = !self.own_machines().any(MachineFigures::stayed_in_service);
            found.push(Control::new("every machine of the region is in the drill", are_out));
        }
        // If the others have not evacuated a silent region, the drill has failed, and is not invalid.
        if self.stand_in.is_some() && self.silence.is_none_or(|silence| silence.served_s.is_some())
        {
            let served = self.clients.iter().any(|client| client.tokens > 0);
            found.push(Control::new("a client uses the stand-in", served));
        }
        if self.drill == EVACUATION {
            // A criterion checks that the answers were no failures.
            let has = |class| self.requests.iter().any(|of| of.class == class && of.answered > 0);
            found.extend([
                Control::new("a client introspects a token", has(Class::Introspect)),
                Control::new("a client revokes a token", has(Class::Revoke)),
            ]);
        }
        found
    }

    fn availability(&self) -> Vec<Availability> {
        let took = Duration::from_secs_f64(self.seconds.max(0.0));
        let share = |figures: &RequestFigures| {
            Availability::new(
                &figures.region,
                figures.class,
                figures.answered,
                figures.failed,
                took,
            )
        };
        self.requests.iter().filter_map(share).collect()
    }

    /// Returns the report of the drill in a federation. `signed_by` is the region that signs it.
    #[must_use]
    pub fn report(&self, federation: &str, signed_by: Option<&str>) -> Report {
        let criteria = criteria::criteria(self);
        let controls = self.controls();
        let failed = controls.iter().filter(|control| !control.ok);
        let reason = |of: &Control| format!("the drill had no effect; expected: {}", of.name);
        let mut invalid_because: Vec<String> = failed.map(reason).collect();
        // A criterion that is not met is a finding even without a probe, and keeps its verdict.
        let are_met = criteria.iter().all(|criterion| criterion.ok);
        if are_met && self.stand_in.is_some() && self.probe.is_none() {
            invalid_because.push(NO_PROBE.to_owned());
        }
        let promise = PROMISES.iter().find(|(drill, _)| *drill == self.drill);
        let answered: u64 = self.requests.iter().map(|requests| requests.answered).sum();
        let stand_in = self.stand_in.iter().cloned();
        Report {
            drill: self.drill.clone(),
            held_at: UnixTime::from_seconds(
                self.began_at.seconds().saturating_add(whole(self.seconds)),
            ),
            hypothesis: promise.map(|(_, promise)| (*promise).to_owned()).unwrap_or_default(),
            verdict: if self.is_aborted() {
                Verdict::Aborted
            } else {
                Verdict::from_criteria(&invalid_because, &criteria)
            },
            invalid_because,
            criteria,
            controls,
            seconds: self.seconds,
            seed: None,
            regions: std::iter::once(self.region.clone()).chain(stand_in).collect(),
            operations: usize::try_from(answered).unwrap_or(usize::MAX),
            unknown_share: 0.0,
            noticed_s: Vec::new(),
            elected_s: self.elected_s.into_iter().collect(),
            recovery_s: self.served_after().into_iter().chain(self.back_after_s).collect(),
            lost: DataLoss {
                revocations: usize::try_from(self.revocations_lost.unwrap_or_default())
                    .unwrap_or(usize::MAX),
                seconds: 0.0,
            },
            visible_ms: None,
            objective: Objective::MONTHLY,
            availability: self.availability(),
            timeline: vec![Line { from: 0.0, until: self.seconds, what: self.fault() }],
            not_tested: not_tested(self),
            limits: limits(self),
            live: Some(self.live(federation, signed_by)),
        }
    }

    /// Returns the description of the fault.
    fn fault(&self) -> String {
        let region = &self.region;
        match &self.stand_in {
            Some(other) if self.silence.is_some() => {
                format!("{region} is silent, and {other} must stand in for it")
            }
            Some(other) => format!("{region} is out of service, and {other} stands in for it"),
            None if self.is_leader_lost() => format!("the leader, a node of {region}, is stopped"),
            None => format!("{region} issues no tokens"),
        }
    }

    fn live(&self, federation: &str, signed_by: Option<&str>) -> LiveReport {
        LiveReport {
            federation: federation.to_owned(),
            signed_by: signed_by.map(str::to_owned),
            gateways: self.gateways.clone(),
            machines: self.machines.clone(),
            probe: self.probe.clone(),
            failures: self.failures.clone(),
            silence: self.silence,
            region: self.region.clone(),
            stand_in: self.stand_in.clone(),
            began_by: self.began_by.clone(),
            began_at: self.began_at,
            planned_s: self.planned_s,
            ended_because: self.why.clone(),
            clients: self.clients.clone(),
            did_not_survive: self.interrupted.clone(),
        }
    }

    /// Returns the data of the chart. It is empty if the node has counted no period.
    #[must_use]
    pub fn charts(&self) -> Charts<'static> {
        let requests = self.issued.iter().map(|[at_home, served, there, served_there]| {
            [*served, *served_there, (at_home + there).saturating_sub(served + served_there)]
        });
        let timeline = Timeline {
            every_s: self.every_s.max(1),
            requests: requests.collect(),
            calls: self.probe.iter().flat_map(|probe| probe.periods.clone()).collect(),
            fault: self.fault(),
        };
        let timeline = (!self.issued.is_empty()).then_some(timeline);
        Charts { timeline, seconds: self.seconds, ..Charts::default() }
    }
}

impl LiveReport {
    /// Returns a sentence about how the drill ended, after so many seconds.
    #[must_use]
    pub fn ending(&self, seconds: f64) -> String {
        ending(&self.ended_because, seconds, &self.failures)
    }
}

/// Returns a sentence about the end of a drill. `why` is the reason in the audit log.
fn ending(why: &str, seconds: f64, failures: &[FailureFigures]) -> String {
    let cause = match why {
        "over" => return format!("Ended as planned after {seconds:.0} s."),
        "stopped" => return format!("Ended by an operator after {seconds:.0} s."),
        NODE_LOST => {
            return "Aborted: the node that ran the drill stopped before it had recorded any figures.".to_owned();
        }
        "no_leader" => "the federation had no leader",
        "not_fresh" => "the region's data about revocations was out of date",
        "failures" if !failures.is_empty() => &format!(
            "requests failed for other reasons than the drill: {}",
            FailureFigures::describe(failures)
        ),
        "no_quorum_without" => "the ledger had no quorum without the region",
        "not_evacuated" => "the other regions did not evacuate the silent region in time",
        "revocation_waits" => "a revocation of the region had to reach the other regions",
        "no_database" => "the region's database did not answer",
        "changed" => "a change of the region's configuration had to reach the stand-in",
        "failures" => "ten requests failed for other reasons than the drill",
        "replaced" => "the state of the region was changed by an operator or by another node",
        "out_of_service" => "the region was taken out of service",
        "no_other_region" => "no other region was in service",
        "stand_in_silent" => "the stand-in did not answer",
        "stand_in_outdated" => "the stand-in's copy of the region's configuration was out of date",
        "stand_in_stale" => "the stand-in's data about revocations was out of date",
        "stand_in_ready" | "stand_in_unready" => "the stand-in did not serve the region's users",
        other => other,
    };
    format!("Aborted after {seconds:.0} s, because {cause}.")
}

/// Returns the whole seconds of a duration.
fn whole(seconds: f64) -> u64 {
    Duration::from_secs_f64(seconds.max(0.0)).as_secs()
}
