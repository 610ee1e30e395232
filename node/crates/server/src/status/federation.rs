//! Tells other nodes what works here, and shows what works in the whole federation. The
//! [failover](exequatur_control::Failover) asks all nodes every few seconds, so each survivor of a loss
//! notices it, not only the leader.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::{
    model::{
        Arrivals, ConfigurationOverview, NodeSummary, RefusedUsers, RegionLoss, RegionOverview,
        TrafficOverview,
    },
    status::TrafficWindow,
};
use exequatur_consensus::consensus::{Consensus, control::StandInStatus};
use exequatur_control::{RegionContacts, RevisionsHandle, outage, waiting_requests};
use exequatur_core::{refusal::STAND_IN_NOT_ASKED, region::RegionNumber, time::UnixTime};
use exequatur_drill::{CountersAnswer, DrilledMachines, MachineCounters};
use exequatur_issuance::drills::Drills;
use exequatur_ledger::{
    ANSWER_MAX, Ledger, LogName, LossCause, drill::RunnerAnswer, membership::NodeId,
};
use exequatur_membership::OwnConfiguration;
use exequatur_platform::{
    clock::{Clock, every, within},
    sync::lock,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_policy::machine::{MachineName, MachineNames};
use futures_util::future::join_all;
use tokio::sync::watch;

use super::{
    readiness::Readiness,
    summary::{Answer, LedgerDrills, MachineFigures, OwnDrill, RegionAnswers},
};
use crate::{
    facade::{ActiveFacade, SharedState},
    revision::ActiveRevision,
};

/// The interval at which the metrics and the health check of other regions are updated, and at which
/// this machine's traffic is read.
const REPORT_EVERY: Duration = Duration::from_secs(3);
/// The time without an answer after which operators see a region as silent.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// The time after which operators see a region without its database or key store as lost.
const OUTAGE_AFTER: Duration = Duration::from_secs(3);
/// The maximum size of a summary in bytes.
const SUMMARY_BYTES_MAX: usize = 16 * 1024;
/// The maximum size of a summary with figures, which only a node of this region sends. They grow
/// with its clients.
const FIGURES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The time limit for a machine's counters. A drill checks its stop conditions between two questions.
const COUNTERS_MAX: Duration = Duration::from_secs(2);

/// Watches the other regions.
pub(crate) struct FederationWatch {
    /// The name of this machine.
    name: Option<MachineName>,
    facade: ActiveFacade,
    announcement: watch::Receiver<Option<OwnConfiguration>>,
    pub(crate) health: Arc<Health>,
    pub(crate) drills: Arc<Drills>,
    clock: Arc<dyn Clock>,
    pub(crate) consensus: Arc<Consensus>,
    revisions: Option<RevisionsHandle>,
    started_at: UnixTime,
    pub(crate) contacts: Arc<RegionContacts>,
    /// The last name of each member's machine, by node id. A lost region reports no names.
    names: Mutex<BTreeMap<String, MachineName>>,
    traffic: Mutex<TrafficWindow>,
    /// The lockouts at the last count, by home region.
    refused_users: Mutex<BTreeMap<String, RefusedUsers>>,
}

impl FederationWatch {
    /// Creates the watch, which answers other nodes from now on.
    pub(crate) fn new(
        name: Option<MachineName>,
        active: &ActiveRevision,
        health: Arc<Health>,
        drills: Arc<Drills>,
        consensus: Arc<Consensus>,
        revisions: Option<RevisionsHandle>,
    ) -> Arc<Self> {
        let SharedState { clock, metrics, .. } = active.shared();
        let label = name.as_ref().map_or("", MachineName::as_str);
        metrics.regions.set_machine(label, &consensus.own().node.to_string());
        let watch = Arc::new(Self {
            name,
            facade: active.facade.clone(),
            announcement: active.settings.announcement.subscribe(),
            health,
            drills,
            clock: Arc::clone(clock),
            consensus,
            revisions,
            started_at: clock.now(),
            contacts: RegionContacts::new(Arc::clone(clock)),
            names: Mutex::default(),
            traffic: Mutex::default(),
            refused_users: Mutex::default(),
        });
        // Consensus must not keep the parts of a node that stops.
        let source = Arc::downgrade(&watch);
        watch.consensus.set_summary_source(Box::new(move |with_figures| {
            let answer = source.upgrade().map(|watch| watch.answer(with_figures));
            answer.and_then(|answer| serde_json::to_vec(&answer).ok()).unwrap_or_default().into()
        }));
        watch
    }

    /// Returns what this node tells others about itself.
    pub(crate) fn summary(&self) -> NodeSummary {
        let facade = self.facade.load();
        let state = &facade.shared;
        let ledger = self.consensus.ledger();
        let log = LogName { region: self.consensus.own().region, log: state.audit.history().log.0 };
        let anchored = ledger.log(log).map_or(0, |row| row.anchor.head.size);
        let failed = self.health.faults().into_iter().filter(|fault| !fault.is_met);
        let checkpoint = &state.metrics.checkpoints;
        let covered = checkpoint.records.get().unsigned_abs();
        let is_cache_too_small = lock(&self.traffic).is_cache_too_small();
        // A health check follows its cause a moment later, or with the next entry of the ledger.
        let issues = !self.consensus.is_tiebreaker(self.consensus.own().region);
        let refusal = facade.out_of_service().filter(|_| issues);
        let mut summary = NodeSummary {
            refusal: refusal.map(|id| id.as_str().to_owned()),
            refused_users: lock(&self.refused_users).clone(),
            revision: self.announcement.borrow().and_then(|announcement| announcement.revision),
            failed: failed.map(|fault| (fault.name, fault.seconds)).collect(),
            is_disk_full: self.consensus.disk_shortage().is_some(),
            is_cache_too_small,
            unanchored_records: state.audit.head().size.saturating_sub(anchored),
            checkpoint_records: (covered > 0).then_some(covered),
            checkpoint_cosignatures: checkpoint.cosignatures.get().unsigned_abs(),
            pending_revocations: state.metrics.revocations_pending.get().unsigned_abs(),
            view_age_ms: state
                .view_age
                .facts()
                .age()
                .and_then(|age| age.as_millis().try_into().ok()),
            outage: outage(&state.audit, &self.health),
            hears: self
                .contacts
                .heard()
                .into_iter()
                .map(|region| self.consensus.region_name(region))
                .collect(),
            ..NodeSummary::default()
        };
        // The readiness of a stand-in depends on what this node can do.
        let own = self.consensus.own();
        state.presence.record_own(own.node, own.region, summary.abilities());
        for other in facade.stand_ins() {
            let home = other.policy().region.to_string();
            let status = other.stand_in_status();
            summary.serves_for.extend((status == StandInStatus::Serving).then(|| home.clone()));
            let after = other.policy().failover_after;
            summary.failover_after.extend(after.map(|after| (home.clone(), after.seconds())));
            summary.copies.extend(other.copy_overview().map(|copy| (home.clone(), copy)));
            let here = other.arrivals();
            let arrivals = Arrivals {
                requests: here.requests,
                request_age_seconds: here.last_request.map(|age| age.as_secs()),
                check_age_seconds: here.last_check.map(|age| age.as_secs()),
            };
            summary.arrivals.insert(home.clone(), arrivals);
            summary.stand_in_faults.insert(home, other.stand_in_readiness());
        }
        summary
    }

    /// Returns this machine's traffic in the last minute. Other nodes do not get it.
    pub(crate) fn traffic(&self) -> Option<TrafficOverview> {
        lock(&self.traffic).overview()
    }

    fn answer(&self, with_figures: bool) -> Answer {
        let drill = self.drills.status().map(|status| OwnDrill {
            drill: status.drill.as_str().to_owned(),
            seconds_left: status.left,
            failed: status.failed,
            stage: self.drills.stage(),
        });
        Answer {
            summary: self.summary(),
            name: self.name.as_ref().map(ToString::to_string),
            drill,
            noted: self.revisions.as_ref().map(RevisionsHandle::machines).unwrap_or_default(),
            figures: with_figures.then(|| self.figures()),
        }
    }

    fn figures(&self) -> MachineFigures {
        let facade = self.facade.load();
        let serves = self.consensus.ledger().serves(self.consensus.own().region);
        let clients = facade.refused_clients();
        let trial = self.revisions.as_ref().and_then(|revisions| revisions.overview().trial);
        MachineFigures {
            trial: trial.map(Into::into),
            counters: MachineCounters::read(
                self.started_at,
                serves,
                &facade.shared.metrics,
                &self.drills,
                clients,
            ),
        }
    }

    /// Asks a node for its summary. Only one of this region is asked for figures.
    pub(crate) async fn ask(
        &self,
        region: RegionNumber,
        node: NodeId,
        wants_figures: bool,
    ) -> Option<Answer> {
        let own = self.consensus.own();
        let with_figures = wants_figures && region == own.region;
        if node == own.node {
            return Some(self.answer(with_figures));
        }
        let bytes = within(ANSWER_MAX, self.consensus.ask_summary(node, with_figures)).await;
        let limit = if with_figures { FIGURES_BYTES_MAX } else { SUMMARY_BYTES_MAX };
        // An answer beyond the limit is cut off, so it cannot be parsed and counts as missing.
        let answer = bytes.ok().flatten().and_then(|bytes| {
            serde_json::from_slice::<Answer>(bytes.get(..limit).unwrap_or(&bytes)).ok()
        });
        let abilities = answer.as_ref().map(|answer| answer.summary.abilities());
        self.facade.load().shared.presence.record(node, abilities);
        answer
    }

    /// Returns the time for which another region has been silent, in seconds. No answer is expected
    /// of a region that was only invited. One that has announced a revision has had nodes, so it is
    /// missed while it is in service, also if all of them were declared lost.
    fn silence(&self, ledger: &Ledger, region: RegionNumber) -> Option<u64> {
        let has_run = ledger.config(region).is_some_and(|row| row.own.is_some());
        let is_expected = !nodes(ledger, region).is_empty() || (has_run && ledger.serves(region));
        let silence = self.contacts.silence(region).filter(|_| is_expected)?;
        (silence >= shown_after(ledger, region, SILENT_AFTER)).then_some(silence.as_secs())
    }

    /// Returns the loss of a region with nodes, once it is longer than a restart or a lost answer.
    fn loss(&self, ledger: &Ledger, region: RegionNumber) -> Option<RegionLoss> {
        let loss = self.contacts.loss(region).filter(|_| !nodes(ledger, region).is_empty())?;
        let least = if loss.cause == LossCause::Silent { SILENT_AFTER } else { OUTAGE_AFTER };
        let shown = RegionLoss { cause: loss.cause, seconds: loss.length.as_secs() };
        (loss.length >= shown_after(ledger, region, least)).then_some(shown)
    }

    /// Returns the last name that a member's machine has reported.
    pub(crate) fn known_name(&self, node: NodeId) -> Option<MachineName> {
        lock(&self.names).get(&node.to_string()).cloned()
    }

    /// Returns the time since a quorum has last confirmed this node's ledger, if that is known.
    pub(crate) fn view_age(&self) -> Option<Duration> {
        self.facade.load().shared.view_age.facts().age()
    }

    /// Returns whether this node counts a region as lost.
    pub(crate) fn is_lost(&self, region: RegionNumber) -> bool {
        self.loss(&self.consensus.ledger(), region).is_some()
    }

    /// Counts the recent users of this region, and of those that it stands in for now.
    fn count_users(&self, metrics: &Metrics) {
        let own = self.facade.load();
        let mut recent = Vec::new();
        let mut lockouts = BTreeMap::new();
        for facade in std::iter::once(&own).chain(own.stand_ins()) {
            let count = facade.count_users();
            if facade.issuance_gate().not_serving_refusal() == Some(STAND_IN_NOT_ASKED) {
                continue;
            }
            let home = facade.policy().region.to_string();
            let (served, refused) = (count.served, count.refused);
            for (outcome, users) in [("served", served), ("refused", refused)] {
                recent.push(([home.clone(), outcome.to_owned()], u64::from(users)));
            }
            if let Some(id) = count.lockout {
                lockouts.insert(home, RefusedUsers { error_id: id.to_string(), refused, served });
            }
        }
        metrics.users.recent.show(recent);
        metrics.users.lockout.show(lockouts.iter().map(|(home, users)| {
            ([home.clone(), users.error_id.clone()], u64::from(users.refused))
        }));
        *lock(&self.refused_users) = lockouts;
    }

    /// Keeps this machine's traffic and users, and the metrics and the health check of silent regions, up to
    /// date. Never returns.
    pub(crate) async fn run(self: Arc<Self>, metrics: Arc<Metrics>) -> Infallible {
        let mut due = every(REPORT_EVERY);
        let own = self.consensus.own().region;
        loop {
            due.tick().await;
            let reading = metrics.read_traffic();
            lock(&self.traffic).record(self.clock.monotonic(), reading);
            self.count_users(&metrics);
            let ledger = self.consensus.ledger();
            let mut silent = Vec::new();
            let others: Vec<_> = ledger
                .regions()
                .map(|(region, _)| region)
                .filter(|region| *region != own)
                .collect();
            for region in &others {
                // Operators have already dealt with a region that is out of service.
                let seconds = self.silence(&ledger, *region).filter(|_| ledger.serves(*region));
                let name = self.consensus.region_name(*region);
                metrics.regions.set_silence(&name, seconds.unwrap_or_default());
                silent.extend(seconds.map(|_| format!("{name} is silent")));
            }
            match self.health.optional_check("regions", !others.is_empty()) {
                Some(health_check) if silent.is_empty() => health_check.ready(),
                Some(health_check) => health_check.degraded(silent.join("; ")),
                None => {}
            }
        }
    }

    /// Asks every node now. Returns all regions, and this region's configuration with the figures of all
    /// its machines.
    pub(crate) async fn observe(&self) -> (Vec<RegionOverview>, Option<ConfigurationOverview>) {
        let mut configuration = self.revisions.as_ref().map(RevisionsHandle::overview);
        let mut trial = configuration.as_mut().and_then(|loaded| loaded.trial.as_mut());
        let has_trial = trial.is_some();
        let members: Vec<_> =
            self.consensus.ledger().members().map(|(node, row)| (row.region, node)).collect();
        let asked = members.iter().map(|(region, node)| self.ask(*region, *node, has_trial));
        let mut answers = BTreeMap::<RegionNumber, BTreeMap<_, _>>::new();
        for ((region, node), answer) in members.iter().zip(join_all(asked).await) {
            answers.entry(*region).or_default().insert(node.to_string(), answer);
        }
        lock(&self.names).retain(|node, _| answers.values().any(|nodes| nodes.contains_key(node)));
        let own = self.consensus.own();
        // This node has given its answer before it had those of the others.
        let own_answer =
            answers.get_mut(&own.region).and_then(|nodes| nodes.get_mut(&own.node.to_string()));
        if let Some(Some(answer)) = own_answer {
            answer.summary = self.summary();
        }
        let view = self.consensus.view();
        let readiness = Readiness::new(&view, &answers);
        let ledger = self.consensus.ledger();
        let name = |region| self.consensus.region_name(region);
        let mut regions = Vec::new();
        for (region, row) in ledger.regions() {
            let answers = RegionAnswers(answers.remove(&region).unwrap_or_default());
            if let Some(trial) = trial.as_deref_mut().filter(|_| region == own.region) {
                answers.complete_trial(trial, &own.node.to_string());
            }
            // These answers are newer than those of the last round.
            let has_answered = answers.0.values().any(Option::is_some);
            let can_issue =
                answers.0.values().flatten().any(|answer| answer.summary.outage.is_none());
            let in_ledger = LedgerDrills::of(&ledger, region);
            regions.push(RegionOverview {
                region: name(region),
                serves: row.serves(),
                is_revoked: row.revoked,
                is_tiebreaker: self.consensus.is_tiebreaker(region),
                served_by: row.stand_in.filter(|_| !row.serves()).map(name),
                stand_ins: ledger.stand_ins(region).map(name).collect(),
                stand_in_faults: readiness.faults(region, name),
                open_windows: open_windows(&ledger, region, self.clock.now()).map(name).collect(),
                revision: ledger.config(region).and_then(|row| row.own).map(|own| own.version),
                silent_seconds: self.silence(&ledger, region).filter(|_| !has_answered),
                loss: self.loss(&ledger, region).filter(|_| !can_issue),
                requests: waiting_requests(&ledger, region, self.clock.now(), name),
                failover_after_seconds: ledger
                    .failover_after(region)
                    .map(|after| after.seconds().into()),
                is_evacuated_automatically: ledger.is_evacuated_automatically(region),
                names: self.remember_names(&answers),
                absences: answers.absences(),
                drills: answers.drills(&in_ledger, self.clock.now()),
                nodes: (answers.0.into_iter())
                    .map(|(node, answer)| (node, answer.map(|answer| answer.summary)))
                    .collect(),
            });
        }
        (regions, configuration)
    }

    /// Keeps the names in a region's answers, and returns all that are known of its members.
    fn remember_names(&self, answers: &RegionAnswers) -> BTreeMap<String, MachineName> {
        let mut known = lock(&self.names);
        known.extend(answers.names());
        answers.0.keys().filter_map(|node| Some((node.clone(), known.get(node)?.clone()))).collect()
    }
}

impl DrilledMachines for FederationWatch {
    fn counters(&self) -> Pin<Box<dyn Future<Output = Vec<CountersAnswer>> + Send + '_>> {
        let region = self.consensus.own().region;
        let members = nodes(&self.consensus.ledger(), region);
        Box::pin(async move {
            let asked = members.iter().map(|node| async move {
                let answer = within(COUNTERS_MAX, self.ask(region, *node, true)).await;
                (node.to_string(), answer.ok().flatten())
            });
            let answers = RegionAnswers(join_all(asked).await.into_iter().collect());
            self.remember_names(&answers);
            let counters = |node: &NodeId| Some((*node, answers.counters(&node.to_string())?));
            members.iter().filter_map(counters).collect()
        })
    }

    fn ask_runner(&self, node: NodeId) -> Pin<Box<dyn Future<Output = RunnerAnswer> + Send + '_>> {
        Box::pin(async move {
            let asked = within(COUNTERS_MAX, self.ask(self.consensus.own().region, node, false));
            asked.await.ok().flatten().map_or(RunnerAnswer::Missing, |answer| {
                answer
                    .drill
                    .and_then(|drill| drill.stage)
                    .map_or(RunnerAnswer::Ended, RunnerAnswer::Runs)
            })
        })
    }

    fn label(&self, node: NodeId) -> String {
        let known = lock(&self.names).clone();
        let mut names = MachineNames::default();
        for (member, row) in self.consensus.ledger().members() {
            let member = member.to_string();
            if let Some(name) = known.get(&member) {
                names.insert(member, self.consensus.region_name(row.region), name.clone());
            }
        }
        names.label(&node.to_string())
    }
}

fn nodes(ledger: &Ledger, region: RegionNumber) -> Vec<NodeId> {
    ledger.members().filter(|(_, row)| row.region == region).map(|(node, _)| node).collect()
}

/// Returns the stand-ins whose failover keys count for `home` at `now`.
fn open_windows(
    ledger: &Ledger,
    home: RegionNumber,
    now: UnixTime,
) -> impl Iterator<Item = RegionNumber> {
    let windows = ledger.failover_windows(home).iter();
    let open = windows.filter(move |window| window.end.is_none_or(|end| now <= end.until));
    open.map(|window| window.stand_in)
}

/// Returns the time after which operators see a loss: the `usual` one, or that of the region's failover if
/// it is shorter.
fn shown_after(ledger: &Ledger, region: RegionNumber, usual: Duration) -> Duration {
    usual.min(Duration::from_secs(ledger.lost_after(region).seconds().into()))
}
