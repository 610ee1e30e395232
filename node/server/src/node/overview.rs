//! Finds out what works in the whole federation. Every node asks each other region for a summary every
//! few seconds, so each survivor of a loss notices it, not only the leader.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_cluster::consensus::{Consensus, control::StandInStatus};
use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_ledger::{Ledger, LogName, membership::NodeId};
use exequatur_operator::manage::{NodeSummary, RegionOverview};
use exequatur_platform::{
    clock::{every, within},
    sync::lock,
};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::background_tasks::TaskParts;

/// The interval at which each other region is asked.
const ASK_EVERY: Duration = Duration::from_secs(3);
/// The time limit for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The time without an answer after which a region counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(10);
/// The same for a region that this node hears of only through the ledger. An idle region reports its
/// time there every 30 s.
const SILENT_IN_LEDGER_AFTER: Duration = Duration::from_secs(45);
/// The time after a region's last answer in which its last report may still arrive in the ledger.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// The maximum size of a summary in bytes.
const SUMMARY_BYTES_MAX: usize = 16 * 1024;

/// Watches the other regions.
pub(super) struct FederationWatch {
    serving: TaskParts,
    consensus: Arc<Consensus>,
    contacts: Mutex<BTreeMap<RegionNumber, Contact>>,
}

/// When this node last heard of a region.
#[derive(Clone, Copy, Debug, Default)]
struct Contact {
    /// The last node that answered, and when.
    answered: Option<(NodeId, Instant)>,
    /// The region's latest time in the ledger, and when this node first saw it.
    reported: Option<(UnixTime, Instant)>,
}

impl Contact {
    /// Returns the time for which the region has been silent, or `None` if it is heard.
    fn silence(&self, now: Instant, wall: UnixTime) -> Option<Duration> {
        let (silence, limit) = match (self.answered, self.reported?) {
            (None, (latest, _)) => {
                (Duration::from_secs(wall.since(latest)), SILENT_IN_LEDGER_AFTER)
            }
            (Some((_, at)), (_, seen)) if seen > at + REPORT_DELAY => {
                (now - seen, SILENT_IN_LEDGER_AFTER)
            }
            (Some((_, at)), _) => (now - at, SILENT_AFTER),
        };
        (silence >= limit).then_some(silence)
    }
}

impl FederationWatch {
    /// Creates the watch, which answers other nodes from now on.
    pub(super) fn new(serving: &TaskParts, consensus: Arc<Consensus>) -> Arc<Self> {
        let watch =
            Arc::new(Self { serving: serving.clone(), consensus, contacts: Mutex::default() });
        // Consensus must not keep the parts of a node that stops.
        let source = Arc::downgrade(&watch);
        watch.consensus.set_summary_source(Box::new(move |_| {
            let summary = source.upgrade().and_then(|it| serde_json::to_vec(&it.summary()).ok());
            summary.unwrap_or_default().into()
        }));
        watch
    }

    /// Returns what this node tells others about itself.
    pub(super) fn summary(&self) -> NodeSummary {
        let TaskParts { active, state, health, .. } = &self.serving;
        let (facade, ledger) = (active.facade.load(), self.consensus.ledger());
        let log = LogName { region: self.consensus.own().region, log: state.audit.history().log.0 };
        let anchored = ledger.log(log).map_or(0, |row| row.anchor.head.size);
        let failed = health.faults().into_iter().filter(|fault| !fault.is_met);
        let can_serve = |status| matches!(status, StandInStatus::Ready | StandInStatus::Serving);
        let homes = facade.stand_ins().iter();
        NodeSummary {
            revision: active.settings.announcement.borrow().and_then(|it| it.revision),
            failed: failed.map(|fault| (fault.name, fault.seconds)).collect(),
            stands_in_for: homes
                .map(|it| (it.policy().region.to_string(), can_serve(it.stand_in_status())))
                .collect(),
            unanchored_records: state.audit.head().size.saturating_sub(anchored),
            pending_revocations: state.metrics.revocations_pending.get().unsigned_abs(),
            view_age_ms: state.view_age.facts().age().and_then(|it| it.as_millis().try_into().ok()),
        }
    }

    async fn ask(&self, region: RegionNumber, node: NodeId) -> Option<NodeSummary> {
        if node == self.consensus.own().node {
            return Some(self.summary());
        }
        let answer = within(ANSWER_MAX, self.consensus.ask_summary(node)).await.ok()??;
        let summary =
            serde_json::from_slice(answer.get(..SUMMARY_BYTES_MAX).unwrap_or(&answer)).ok()?;
        lock(&self.contacts).entry(region).or_default().answered = Some((node, Instant::now()));
        Some(summary)
    }

    /// Returns the time for which another region with nodes has been silent, in seconds.
    fn silence(&self, ledger: &Ledger, region: RegionNumber) -> Option<u64> {
        let (latest, now) = (ledger.region(region)?.latest, Instant::now());
        let mut contacts = lock(&self.contacts);
        let contact = contacts.entry(region).or_default();
        if contact.reported.is_none_or(|(known, _)| known != latest) {
            contact.reported = Some((latest, now));
        }
        let is_watched = region != self.consensus.own().region && !nodes(ledger, region).is_empty();
        let silence = contact.silence(now, self.serving.state.clock.now()).filter(|_| is_watched);
        silence.map(|silence| silence.as_secs())
    }

    /// Asks the node of a region that answered last, and if it is silent, all others.
    async fn ask_region(&self, region: RegionNumber, mut nodes: Vec<NodeId>) {
        let last = lock(&self.contacts).get(&region).and_then(|contact| contact.answered);
        if let Some((node, _)) = last {
            if self.ask(region, node).await.is_some() {
                return;
            }
            nodes.retain(|other| *other != node);
        }
        join_all(nodes.into_iter().map(|node| self.ask(region, node))).await;
    }

    /// Keeps the metrics and the condition of silent regions up to date. Never returns.
    pub(super) async fn run(self: Arc<Self>) -> Infallible {
        let (mut due, own) = (every(ASK_EVERY), self.consensus.own().region);
        let TaskParts { state, health, .. } = &self.serving;
        loop {
            due.tick().await;
            let others: Vec<_> = {
                let ledger = self.consensus.ledger();
                let others = ledger.regions().map(|(region, _)| region).filter(|it| *it != own);
                others.map(|region| (region, nodes(&ledger, region))).collect()
            };
            join_all(others.iter().map(|(region, nodes)| self.ask_region(*region, nodes.clone())))
                .await;
            let (ledger, mut silent) = (self.consensus.ledger(), Vec::new());
            for (region, _) in &others {
                // Operators have already dealt with a region that is out of service.
                let seconds = self.silence(&ledger, *region).filter(|_| ledger.serves(*region));
                let name = self.consensus.region_name(*region);
                state.metrics.regions.set_silence(&name, seconds.unwrap_or_default());
                silent.extend(seconds.map(|_| format!("{name} is silent")));
            }
            match health.optional_condition("regions", !others.is_empty()) {
                Some(condition) if silent.is_empty() => condition.ready(),
                Some(condition) => condition.degraded(silent.join("; ")),
                None => {}
            }
        }
    }

    /// Asks every node now, and returns all regions.
    pub(super) async fn regions(&self) -> Vec<RegionOverview> {
        let members: Vec<_> =
            self.consensus.ledger().members().map(|(node, row)| (row.region, node)).collect();
        let answers = join_all(members.iter().map(|(region, node)| self.ask(*region, *node))).await;
        let (ledger, name) = (self.consensus.ledger(), |region| self.consensus.region_name(region));
        let regions = ledger.regions().map(|(region, row)| {
            let nodes = members.iter().zip(&answers).filter(|((of, _), _)| *of == region);
            RegionOverview {
                region: name(region),
                serves: row.serves(),
                served_by: row.stand_in.filter(|_| !row.serves()).map(name),
                stand_ins: ledger.stand_ins(region).map(name).collect(),
                revision: ledger.config(region).and_then(|row| row.own).map(|it| it.version),
                silent_seconds: self.silence(&ledger, region),
                nodes: nodes
                    .map(|((_, node), answer)| (node.to_string(), answer.clone()))
                    .collect(),
            }
        });
        regions.collect()
    }
}

fn nodes(ledger: &Ledger, region: RegionNumber) -> Vec<NodeId> {
    ledger.members().filter(|(_, row)| row.region == region).map(|(node, _)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the silence of a region that has answered and reported these many seconds ago.
    fn silence(answered: Option<u64>, reported: u64) -> Option<u64> {
        let (now, wall) = (Instant::now() + Duration::from_secs(1_000), 1_000_000);
        let ago = |seconds| now - Duration::from_secs(seconds);
        let contact = Contact {
            answered: answered.map(|seconds| (NodeId::new(1).unwrap(), ago(seconds))),
            reported: Some((UnixTime::from_seconds(wall - reported), ago(reported))),
        };
        contact.silence(now, UnixTime::from_seconds(wall)).map(|silence| silence.as_secs())
    }

    #[test]
    fn a_region_that_answers_is_heard_whatever_the_ledger_says() {
        assert_eq!(silence(Some(9), 500), None);
    }

    #[test]
    fn a_region_is_silent_since_its_last_answer() {
        assert_eq!(silence(Some(25), 40), Some(25));
        assert_eq!(silence(Some(25), 23), Some(25), "its last report arrived a little later");
    }

    #[test]
    fn a_region_that_only_the_leader_reaches_is_judged_by_the_ledger() {
        assert_eq!([silence(Some(300), 31), silence(None, 31)], [None, None]);
        assert_eq!([silence(Some(300), 50), silence(None, 50)], [Some(50), Some(50)]);
    }
}
