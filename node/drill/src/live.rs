//! Drills on a federation in production: the figures that the nodes have collected, and the report
//! that follows from them.

use std::time::Duration;

use exequatur_core::time::UnixTime;
use serde::{Deserialize, Serialize};

use super::{
    Availability, Charts, Class, Control, Criterion, DataLoss, Line, Objective, Report, Traffic,
    Verdict, rounded,
};

/// The name of the drill in which a region only introspects and revokes tokens.
const EVACUATION: &str = "evacuation";
/// The name of the drill in which the leader's node stops.
const LEADER_LOSS: &str = "leader-loss";
/// The promise of each drill with real clients.
pub const PROMISES: [(&str, &str); 3] = [
    (EVACUATION, "An evacuated region introspects and revokes tokens, and issues none."),
    (LEADER_LOSS, "Another node becomes leader in time, and no acknowledged revocation is lost."),
    ("region-loss", "The stand-in serves clients of a lost region, and they return by themselves."),
];

/// The maximum time in seconds until clients of a lost region are served by its stand-in.
const SERVED_WITHIN: f64 = 30.0;
/// The maximum time in seconds from the end of the drill until the region serves again.
const BACK_WITHIN: f64 = 30.0;
/// Names of reasons for which a drill ends as planned.
const PLANNED: [&str; 2] = ["over", "stopped"];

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
    #[serde(default)]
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
}

/// The figures of a client.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientFigures {
    /// The client's id.
    pub client: String,
    /// The time from the client's first refused request until its first token from the stand-in, or
    /// until the drill ended. `None` if the client sent no request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_s: Option<f64>,
    /// The longest time without a token that the client itself observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_s: Option<f64>,
    /// The number of tokens from the stand-in.
    pub tokens: u64,
    /// The number of requests that failed because of the stand-in.
    pub failed: u64,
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
            let (mut failed_at, mut longest) = (None, 0.0_f64);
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
        let times = self.clients.iter().flat_map(|it| [it.waited_s, it.observed_s]);
        times.flatten().reduce(f64::max)
    }

    fn criteria(&self) -> Vec<Criterion> {
        // What never happened is shown with the planned duration.
        let within = |name, value: Option<f64>, limit: f64| {
            let shown = value.unwrap_or_else(|| self.planned_s.into());
            Criterion::number(name, shown, limit, value.is_some_and(|value| value <= limit))
        };
        let lost = self.revocations_lost.unwrap_or_default() as f64;
        let mut found = vec![
            Criterion::holds("ended_as_planned", PLANNED.contains(&self.why.as_str())),
            Criterion::number("acknowledged_revocations_lost", lost, 0.0, lost == 0.0),
            Criterion::holds("revocations_counted", self.revocations_lost.is_some()),
        ];
        if self.stand_in.is_some() {
            found.extend([
                within("served_again_s", self.served_after(), SERVED_WITHIN),
                within("back_s", self.back_after_s, BACK_WITHIN),
                within("revocation_age_s", Some(self.view_age_s), self.view_age_max_s.into()),
            ]);
        }
        if self.is_leader_lost() {
            found.extend([
                within("elected_s", self.elected_s, self.elected_max_s),
                within("back_s", self.back_after_s, BACK_WITHIN),
            ]);
        }
        if self.drill == EVACUATION {
            let promised = self.requests.iter().filter(|of| of.class != Class::Issue);
            let failed: u64 = promised.map(|of| of.failed).sum();
            let name = "introspections_and_revocations_failed";
            found.push(Criterion::number(name, failed as f64, 0.0, failed == 0));
        }
        found
    }

    fn is_leader_lost(&self) -> bool {
        self.drill == LEADER_LOSS
    }

    /// Returns the checks that the drill took effect.
    fn controls(&self) -> Vec<Control> {
        if self.is_leader_lost() {
            // The node has written these figures because the drill had stopped it.
            return Vec::new();
        }
        // A request that began before the drill may have been served in the first period.
        let after = self.issued.iter().skip(1);
        let issued: u64 = after.map(|[_, served, ..]| served).sum();
        let mut found = vec![Control::new("the region issues no tokens", issued == 0)];
        if self.stand_in.is_some() {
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
        let share = |requests: &RequestFigures| {
            let served = requests.answered.saturating_sub(requests.failed) as f64;
            let served = rounded(served / requests.answered.max(1) as f64);
            // A region without requests has used nothing.
            let served = if requests.answered == 0 { 1.0 } else { served };
            let error_budget_used = Objective::MONTHLY.used(served, took);
            let (region, class) = (requests.region.clone(), requests.class);
            Availability { region, class, served, error_budget_used }
        };
        self.requests.iter().map(share).collect()
    }

    /// Returns the report of the drill.
    #[must_use]
    pub fn report(&self) -> Report {
        let (criteria, controls) = (self.criteria(), self.controls());
        let failed = controls.iter().filter(|control| !control.ok);
        let reason = |of: &Control| format!("the drill had no effect; expected: {}", of.name);
        let invalid_because: Vec<String> = failed.map(reason).collect();
        let promise = PROMISES.iter().find(|(drill, _)| *drill == self.drill);
        let answered: u64 = self.requests.iter().map(|requests| requests.answered).sum();
        let stand_in = self.stand_in.iter().cloned();
        Report {
            drill: self.drill.clone(),
            held_at: UnixTime::from_seconds(
                self.began_at.seconds().saturating_add(whole(self.seconds)),
            ),
            hypothesis: promise.map(|(_, promise)| (*promise).to_owned()).unwrap_or_default(),
            verdict: Verdict::from_criteria(&invalid_because, &criteria),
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
            limits: limits(&self.clients),
            live: Some(self.live()),
        }
    }

    /// Returns the description of the fault.
    fn fault(&self) -> String {
        let region = &self.region;
        match &self.stand_in {
            Some(other) => format!("{region} is out of service, and {other} stands in for it"),
            None if self.is_leader_lost() => format!("the leader, a node of {region}, is stopped"),
            None => format!("{region} issues no tokens"),
        }
    }

    fn live(&self) -> LiveReport {
        LiveReport {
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

    /// Returns the data of the charts. `report` is the report of the same drill.
    #[must_use]
    pub fn charts<'a>(&self, report: &'a Report) -> Charts<'a> {
        let every = usize::try_from(self.every_s.max(1)).unwrap_or(1);
        let count = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        let traffic = report.regions.iter().enumerate().map(|(place, region)| {
            let requests = self.issued.iter().map(|[answered, served, there, served_there]| {
                let [all, served] =
                    if place == 0 { [answered, served] } else { [there, served_there] };
                (count(*all), count(*served))
            });
            // A period is drawn as so many seconds.
            let issued = requests.flat_map(|requests| std::iter::repeat_n(requests, every));
            Traffic { region: region.clone(), issued: issued.collect(), slowest_ms: Vec::new() }
        });
        let waited = self.clients.iter().filter_map(|client| {
            let seconds = client.observed_s.or(client.waited_s)?;
            Some((client.client.clone(), seconds))
        });
        let faults = report.timeline.iter().map(|line| (line.from, line.until, line.what.as_str()));
        Charts {
            traffic: traffic.collect(),
            seconds: report.seconds,
            faults: faults.collect(),
            visible: None,
            waited: waited.collect(),
        }
    }
}

/// Says where the figures come from, and what they do not show.
fn limits(clients: &[ClientFigures]) -> String {
    let observed = clients.iter().filter(|client| client.observed_s.is_some());
    let observed: Vec<&str> = observed.map(|client| client.client.as_str()).collect();
    let source = if observed.is_empty() {
        "All figures come from the nodes, and none from clients.".to_owned()
    } else {
        let observed = observed.join(", ");
        format!(
            "`observed_s` comes from the clients {observed}. All other figures come from the \
             nodes."
        )
    };
    format!(
        "{source} The requests to the region in the drill are those to the node that ran it. The \
         region's machines kept running, so their loss, and that of their network, was not tested. \
         Requests that reached no node are not counted. Lost revocations are those that the region \
         in the drill stored from its beginning until the return, and that its database then shows \
         as refused by the federation, or as still pending after 10 s. Revocations in other \
         regions, including the stand-in, are not counted."
    )
}

/// Returns the whole seconds of a duration.
fn whole(seconds: f64) -> u64 {
    Duration::from_secs_f64(seconds.max(0.0)).as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures() -> Figures {
        let client = |name: &str, waited_s, tokens| ClientFigures {
            client: name.to_owned(),
            waited_s,
            tokens,
            ..ClientFigures::default()
        };
        let requests = |region: &str, answered, failed| RequestFigures {
            region: region.to_owned(),
            class: Class::Issue,
            answered,
            failed,
        };
        Figures {
            drill: "region-loss".to_owned(),
            region: "eu-central".to_owned(),
            stand_in: Some("us-east".to_owned()),
            began_by: "unix:0".to_owned(),
            began_at: UnixTime::from_seconds(1_800_000_000),
            planned_s: 900,
            seconds: 900.0,
            why: "over".to_owned(),
            back_after_s: Some(0.8),
            clients: vec![client("orders", Some(1.5), 40), client("nightly", None, 0)],
            requests: vec![requests("eu-central", 100, 10), requests("us-east", 400, 0)],
            revocations_lost: Some(0),
            view_age_s: 0.4,
            view_age_max_s: 10,
            every_s: 3,
            issued: vec![[5, 4, 0, 0], [3, 0, 9, 9]],
            interrupted: vec![InterruptedFeature {
                what: "introspection in other regions".to_owned(),
                affected: vec!["https://api.example.com/orders".to_owned()],
                requests: None,
            }],
            ..Figures::default()
        }
    }

    fn failing(change: impl FnOnce(&mut Figures)) -> (Verdict, Vec<&'static str>) {
        let mut figures = figures();
        change(&mut figures);
        let report = figures.report();
        let failed = report.criteria.iter().filter(|criterion| !criterion.ok);
        (report.verdict, failed.map(|criterion| criterion.name).collect())
    }

    #[test]
    fn each_promise_has_its_criterion() {
        assert_eq!(failing(|_| {}), (Verdict::Pass, vec![]));
        let fails = |name| (Verdict::Fail, vec![name]);
        assert_eq!(failing(|f| f.why = "stand_in_silent".to_owned()), fails("ended_as_planned"));
        assert_eq!(
            failing(|f| f.revocations_lost = Some(1)),
            fails("acknowledged_revocations_lost")
        );
        assert_eq!(failing(|f| f.revocations_lost = None), fails("revocations_counted"));
        assert_eq!(failing(|f| f.clients[0].waited_s = Some(31.0)), fails("served_again_s"));
        assert_eq!(failing(|f| f.clients[0].observed_s = Some(31.0)), fails("served_again_s"));
        assert_eq!(failing(|f| f.back_after_s = None), fails("back_s"));
        assert_eq!(failing(|f| f.view_age_s = 10.1), fails("revocation_age_s"));
    }

    #[test]
    fn after_the_loss_of_the_leader_another_one_must_be_elected_in_time() {
        let with = |change: fn(&mut Figures)| {
            failing(|figures| {
                *figures = Figures {
                    drill: LEADER_LOSS.to_owned(),
                    planned_s: 30,
                    seconds: 30.0,
                    why: "over".to_owned(),
                    back_after_s: Some(0.8),
                    elected_s: Some(1.2),
                    elected_max_s: 5.0,
                    revocations_lost: Some(0),
                    ..Figures::default()
                };
                change(figures);
            })
        };
        assert_eq!(with(|_| {}), (Verdict::Pass, vec![]));
        let fails = |name| (Verdict::Fail, vec![name]);
        assert_eq!(with(|f| f.elected_s = Some(5.1)), fails("elected_s"));
        assert_eq!(with(|f| f.elected_s = None), fails("elected_s"));
        assert_eq!(with(|f| f.back_after_s = None), fails("back_s"));
        assert_eq!(with(|f| f.revocations_lost = Some(1)), fails("acknowledged_revocations_lost"));
        let report = Figures { elected_s: Some(1.2), ..Figures::default() }.report();
        assert!(report.markdown().contains(" s. A new leader was elected within 1.2 s. Clients"));
    }

    #[test]
    fn an_evacuated_region_must_have_introspected_and_revoked_tokens() {
        let with = |introspections: (u64, u64), revocations: (u64, u64)| {
            let requests = |class, (answered, failed)| RequestFigures {
                region: "eu-central".to_owned(),
                class,
                answered,
                failed,
            };
            failing(|figures| {
                figures.drill = EVACUATION.to_owned();
                figures.stand_in = None;
                figures.requests = vec![
                    requests(Class::Issue, (7, 7)),
                    requests(Class::Introspect, introspections),
                    requests(Class::Revoke, revocations),
                ];
            })
        };
        assert_eq!(with((5, 0), (1, 0)), (Verdict::Pass, vec![]));
        assert_eq!(with((0, 0), (1, 0)).0, Verdict::Invalid);
        assert_eq!(with((5, 0), (0, 0)).0, Verdict::Invalid);
        let fails = (Verdict::Fail, vec!["introspections_and_revocations_failed"]);
        assert_eq!(with((5, 1), (1, 0)), fails);
        assert_eq!(with((5, 0), (1, 1)), fails);
    }

    #[test]
    fn a_drill_without_effect_proves_nothing() {
        assert_eq!(failing(|f| f.clients[0].tokens = 0).0, Verdict::Invalid);
        assert_eq!(failing(|f| f.issued[1] = [3, 1, 9, 9]).0, Verdict::Invalid);
    }

    #[test]
    fn client_observations_are_added_and_labelled() {
        let mut figures = figures();
        let seen = |at: f64, served| Observation {
            client: "orders".to_owned(),
            at: 1_800_000_000.0 + at,
            served,
        };
        // The first request was before the drill. The last one got no token.
        let all = [seen(-5.0, false), seen(1.0, false), seen(2.0, false), seen(4.5, true)];
        figures.add(&all);
        assert_eq!(figures.clients[0].observed_s, Some(3.5));
        assert_eq!(figures.clients[1].observed_s, None);
        assert!(figures.report().limits.contains("from the clients orders."));
        figures.add(&[seen(1.0, true), seen(7.0, false), seen(17.0, false)]);
        assert_eq!(figures.clients[0].observed_s, Some(10.0));
    }

    #[test]
    fn the_charts_show_both_regions_and_the_clients_that_were_served() {
        let figures = figures();
        let report = figures.report();
        let charts = figures.charts(&report);
        let issued: Vec<_> = charts.traffic.iter().map(|of| of.issued.clone()).collect();
        let periods = |one, other| [[one; 3], [other; 3]].concat();
        assert_eq!(issued, [periods((5, 4), (3, 0)), periods((0, 0), (9, 9))]);
        assert_eq!(charts.waited, [("orders".to_owned(), 1.5)]);
        let page = report.html(&charts);
        for text in ["unix:0", "eu-central is out of service", "orders: 1.5 s", "not counted"] {
            assert!(page.contains(text), "{text} is missing in\n{page}");
        }
    }

    #[test]
    fn the_figures_are_stored_as_json() {
        let stored = serde_json::to_string(&figures()).unwrap();
        assert_eq!(serde_json::from_str::<Figures>(&stored).unwrap(), figures());
    }
}
