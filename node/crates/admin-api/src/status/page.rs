//! The status page. It needs no login, so its template gets only the values that are chosen here:
//! no operator's name or reason, and no example of a request.

use std::sync::LazyLock;

use exequatur_consensus::consensus::control::{ClusterStatus, NodeStatus};
use exequatur_core::time::UnixTime;
use exequatur_policy::machine::{Absence, MachineName, MachineNames};
use jiff::Timestamp;
use minijinja::{Environment, UndefinedBehavior, value::Serde};
use serde_json::{Value, json};

use super::{
    Degradation, Lockout, Outlook, Verdict,
    drawing::Drawing,
    text::{
        describe_balancer, describe_compared, describe_drill, describe_erasures, describe_node,
        describe_region, format_duration, format_seconds, quorum, role, warnings, write_open,
    },
};
use crate::model::{OpenAgreement, Overview, RegionOverview, TrafficOverview};

/// The age in seconds from which an observation says nothing about the present.
const OUTDATED_SECONDS: u64 = 30;

static TEMPLATES: LazyLock<Environment<'_>> = LazyLock::new(|| {
    let mut templates = Environment::new();
    templates.set_undefined_behavior(UndefinedBehavior::Strict);
    templates.add_filter("day", |seconds| format_time(seconds, "%Y-%m-%d"));
    templates.add_filter("time", |seconds| format_time(seconds, "%Y-%m-%d %H:%M:%S UTC"));
    templates.add_filter("duration", format_duration);
    templates
});

/// The answers that `exequatur status` would have got at one time.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The time of the questions.
    pub at: UnixTime,
    /// The state of the ledger.
    pub status: ClusterStatus,
    /// The state of the regions.
    pub overview: Overview,
}

impl Observation {
    /// Returns the status page. `refreshes` is true if the browser reloads it periodically.
    ///
    /// # Errors
    /// The template is faulty.
    pub fn to_html(&self, now: UnixTime, refreshes: bool) -> Result<String, minijinja::Error> {
        let Self { at, status, overview } = self;
        let configuration = overview.configuration.as_ref();
        let revision = configuration.and_then(|configuration| configuration.revision.as_ref());
        let trial = configuration.and_then(|configuration| configuration.trial.as_ref());
        let mut approvals = Vec::new();
        for open in &overview.agreements {
            // Writing to memory does not fail.
            write_open(open, &mut approvals).ok();
        }
        let Verdict { degraded, next } = Verdict::new(status, overview, *at);
        let names = overview.names();
        let last_drill = overview.last_drill.as_ref();
        let values = json!({
            "region": status.region,
            "machine": names.label(&status.node.to_string()),
            "version": env!("CARGO_PKG_VERSION"),
            "at": at,
            "is_outdated": now.since(*at) > OUTDATED_SECONDS,
            "refreshes": refreshes,
            "is_degraded": !degraded.is_empty(),
            "locked_out": Lockout::find_all(overview).map(|found| found.home).collect::<Value>(),
            "problems": self.problems(&degraded, &names),
            "next": next.map(|step| step.to_string()),
            "quorum": quorum(status, &names),
            "outlooks": Outlook::of_all(overview).map(|(home, outlook)| {
                let tone = match outlook {
                    Outlook::WouldBeServed { .. } => "good",
                    Outlook::WouldNotBeServed { ref faults } if faults.is_empty() => "",
                    Outlook::WouldNotBeServed { .. } | Outlook::Served { .. } => "warn",
                    Outlook::NotReached { .. } | Outlook::NotServed { .. } => "bad",
                };
                json!({ "tone": tone, "text": outlook.describe(home, overview) })
            }).collect::<Value>(),
            "drawing": Drawing::new(overview),
            "regions": overview.regions.iter().map(|region| self.region(region)).collect::<Value>(),
            "borders": overview.borders,
            "traffic": overview.traffic.as_ref().map(TrafficOverview::page_values),
            "keys": overview.signing_keys,
            "revision": revision.map(|revision| json!({ "number": revision.number, "at": revision.at })),
            "trial": trial.filter(|trial| trial.withdrawn.is_none()).map(|trial| json!({
                "lines": describe_compared(trial, &names),
                "differences": trial.comparison.difference_count(),
            })),
            "approvals": String::from_utf8_lossy(&approvals).lines().collect::<Value>(),
            "transmitters": overview.transmitters,
            "logout_clients": overview.logout_clients,
            "erasures": describe_erasures(&overview.erasures),
            "balancer": describe_balancer(&status.region, overview, *at),
            "last_drill": last_drill,
            "last_drill_on": last_drill.map(|drill| names.label(&drill.node)),
        });
        // The extension `.html` makes the library escape every value.
        TEMPLATES.render_named_str("page.html", include_str!("page.html"), Serde(&values))
    }

    /// Returns what is wrong: first for users, then with regions, with the federation, and with this node.
    fn problems(&self, degraded: &[Degradation], names: &MachineNames) -> Vec<String> {
        let Self { at, status, overview } = self;
        let with_tone =
            |tone| overview.regions.iter().filter(move |region| self.state(region).0 == tone);
        let amiss = with_tone("bad").chain(with_tone("warn"));
        let regions =
            amiss.map(|region| format!("{}: {}", region.region, describe_region(region, overview)));
        let drills = overview.regions.iter().flat_map(|region| {
            region.drills.iter().map(move |drill| {
                let state = describe_drill(drill, region, names);
                format!("the drill `{}` runs in {}: {state}", drill.drill, region.region)
            })
        });
        let absences = overview.regions.iter().flat_map(|region| &region.absences);
        let silent = absences.filter(|(_, absence)| **absence == Absence::Missing);
        let unserved = Outlook::of_all(overview).filter(|(_, outlook)| match outlook {
            Outlook::WouldBeServed { .. } => false,
            Outlook::WouldNotBeServed { faults } => !faults.is_empty(),
            Outlook::Served { .. } | Outlook::NotReached { .. } | Outlook::NotServed { .. } => true,
        });
        let voters =
            overview.lacks_voters(status).then(|| "start the voters that do not run".to_owned());
        let waits =
            |open: &&OpenAgreement| open.unapproved().is_some_and(|proposal| !proposal.is_rejected);
        let approvals = overview.agreements.iter().filter(waits);
        // The lines of the regions say these with more detail.
        let faults = overview.faults.iter().filter(|fault| fault.name != "regions");
        let of_ledger =
            status.warnings.iter().filter(|warning| !warning.ends_with(" stands in for it"));
        let files =
            overview.configuration.iter().flat_map(|configuration| &configuration.other_files);
        Lockout::find_all(overview)
            .map(|lockout| lockout.describe(overview))
            .chain(drills)
            .chain(voters)
            .chain(regions)
            .chain(unserved.map(|(home, outlook)| outlook.describe(home, overview)))
            .chain(silent.map(|(node, _)| format!("{} does not answer", names.label(node))))
            .chain(degraded.iter().map(|degradation| degradation.as_str().to_owned()))
            .chain(approvals.map(|open| format!("a change of {} waits for approval", open.region)))
            .chain(faults.map(|fault| format!("this node, `{}`: {}", fault.name, fault.reason)))
            .chain(warnings(overview, *at))
            .chain(of_ledger.map(|warning| names.annotate(warning)))
            .chain(files.map(|(node, how)| format!("the files of {} {how}", names.label(node))))
            .collect()
    }

    /// Returns the tone of a region, and its state in a few words.
    fn state(&self, region: &RegionOverview) -> (&'static str, String) {
        let nodes = region.nodes.len();
        let sound = region.nodes.values().flatten().filter(|summary| summary.is_sound()).count();
        let is_locked_out = Lockout::find(region, &self.overview).is_some();
        let is_ready =
            |stand_in: &String| self.overview.is_ready_to_stand_in(stand_in, &region.region);
        match region.silent_seconds {
            _ if !region.serves => {
                let is_served =
                    matches!(Outlook::of(region, &self.overview), Outlook::Served { .. });
                (
                    if is_served && !is_locked_out { "warn" } else { "bad" },
                    "out of service".to_owned(),
                )
            }
            Some(seconds) => ("bad", format!("silent for {}", format_duration(seconds))),
            None if nodes == 0 => ("warn", "no node yet".to_owned()),
            None if region.nodes.values().all(Option::is_none) => ("bad", "no answer".to_owned()),
            None if sound == 0 => ("bad", "fails".to_owned()),
            None if is_locked_out => ("bad", "refuses users".to_owned()),
            None if sound < nodes => ("warn", format!("{sound} of {nodes} serve")),
            None if region.stand_ins.iter().any(|stand_in| is_ready(stand_in) != Some(true)) => {
                ("warn", "stand-in unready".to_owned())
            }
            None if region.is_tiebreaker => ("good", "tiebreaker".to_owned()),
            None => ("good", "serves".to_owned()),
        }
    }

    fn region(&self, region: &RegionOverview) -> Value {
        let status = &self.status;
        let (tone, state) = self.state(region);
        let nodes = || status.nodes.iter().filter(|node| node.region == region.region);
        let ages = region.nodes.values().flatten().map(|node| node.view_age_ms);
        let stand_in = |other: &String| {
            let state = match self.overview.is_ready_to_stand_in(other, &region.region) {
                Some(true) if region.served_by.as_ref() == Some(other) => {
                    let is_reached = self.overview.arrivals(other, &region.region).has_requests();
                    match Lockout::find(region, &self.overview) {
                        Some(_) => "refuses many of them",
                        None if is_reached => "serves them now",
                        None => "gets no requests",
                    }
                }
                Some(true) => "ready",
                Some(false) => "not ready",
                None => "does not answer",
            };
            json!({ "name": other, "state": state })
        };
        let logs = || status.audit_logs.iter().filter(|log| log.region == region.region);
        json!({
            "name": region.region,
            "tone": tone,
            "state": state,
            "leads": nodes().any(|node| status.leader == Some(node.node)),
            "view": ages.max_by_key(|age| age.unwrap_or(u64::MAX)).map(view_age),
            "stand_ins": region.stand_ins.iter().map(stand_in).collect::<Value>(),
            "machines": nodes().map(|node| self.machine(node, region)).collect::<Value>(),
            "audit": logs().max_by_key(|log| log.anchored_at).map(|newest| json!({
                "anchored": logs().map(|log| log.anchored).fold(0, u64::saturating_add),
                "witnessed": logs().map(|log| log.witnessed).fold(0, u64::saturating_add),
                "root": newest.root.to_string(),
                "age": self.at.since(newest.anchored_at),
            })),
        })
    }

    fn machine(&self, node: &NodeStatus, region: &RegionOverview) -> Value {
        let summary = region.nodes.get(&node.node.to_string()).and_then(Option::as_ref);
        json!({
            "id": node.node.to_string(),
            "name": region.names.get(&node.node.to_string()).map(MachineName::as_str),
            "role": role(self.status.leader, node),
            "problem": describe_node(&node.node.to_string(), region).or_else(|| node.problem.clone()),
            "view": summary.map(|summary| view_age(summary.view_age_ms)),
            "revision": summary.and_then(|summary| summary.revision),
            "build": node.build.map(|build| build.to_string()),
        })
    }
}

fn view_age(milliseconds: Option<u64>) -> String {
    milliseconds.map_or_else(|| "unconfirmed".to_owned(), |age| format_seconds(age) + " old")
}

fn format_time(seconds: i64, format: &str) -> String {
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).strftime(format).to_string()
}
