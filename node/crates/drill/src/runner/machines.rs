//! Adds up what the machines of a region count during its drill.
//!
//! A machine only has counters that grow from its start, and need not know of the drill. The node that
//! runs the drill asks for them every second, and adds the increments. So a lost answer loses no
//! request, and a machine that ends loses only those since its last answer.

use std::{collections::BTreeMap, pin::Pin, time::Duration};

use exequatur_consensus::consensus::{GatewayVerdicts, ServedClient};
use exequatur_core::time::UnixTime;
use exequatur_issuance::drills::Drills;
use exequatur_ledger::{
    drill::{FailedRequests, RunnerAnswer},
    membership::NodeId,
};
use exequatur_platform::telemetry::metrics::Metrics;
use exequatur_policy::{interruption::Interruption, machine::FigureGap};
use serde::{Deserialize, Serialize};

use super::{observations::Counts, seconds};
use crate::MachineFigures;

/// The number of answers in a row with which a machine must say that it issues no tokens, before a token
/// counts against that. A request that began before the drill may still be served after the first.
const SETTLED_ANSWERS: u32 = 3;

/// The machines of the federation, as far as a drill asks them.
pub trait DrilledMachines: Send + Sync {
    /// Asks every machine of this region for its counters, also this one. A silent one delays it by 2 s.
    fn counters(&self) -> Pin<Box<dyn Future<Output = Vec<CountersAnswer>> + Send + '_>>;

    /// Asks another machine of this region whether it runs the loss of the region. A silent one delays it
    /// by 2 s.
    fn ask_runner(&self, node: NodeId) -> Pin<Box<dyn Future<Output = RunnerAnswer> + Send + '_>>;

    /// Returns the words by which operators know a machine of any region.
    fn label(&self, node: NodeId) -> String;
}

/// A machine with its counters, or with the reason why it gave none.
pub type CountersAnswer = (NodeId, Result<MachineCounters, FigureGap>);

/// What a machine has counted since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineCounters {
    /// The time of that start. Another one means that the counters have begun again.
    started_at: UnixTime,
    /// True if the machine refuses tokens now, because of a drill or its region's state.
    is_out: bool,
    counts: Counts,
    /// The requests that have failed, except those that a drill makes fail.
    failures: FailedRequests,
    /// The number of refused requests for each of [`Interruption::ALL`].
    interrupted: Vec<u64>,
    /// What the machine has refused to each client, because the region issued no tokens.
    clients: BTreeMap<String, Refusals>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Refusals {
    tokens: u64,
    /// The time since the first of these refusals, in milliseconds.
    first_ms_ago: Option<u64>,
    /// The number of a gateway's questions.
    verdicts: u64,
}

impl MachineCounters {
    /// Reads the counters of this machine. `serves` is true if its ledger has the region in service.
    #[must_use]
    pub fn read(
        started_at: UnixTime,
        serves: bool,
        metrics: &Metrics,
        drills: &Drills,
        clients: Vec<ServedClient>,
    ) -> Self {
        let clients = clients.into_iter().map(|client| {
            let refusals = Refusals {
                tokens: client.failed,
                first_ms_ago: client.failed_ms_ago,
                verdicts: client.verdicts.undecided,
            };
            (client.client, refusals)
        });
        Self {
            started_at,
            is_out: !serves || drills.is_evacuated() || drills.refuses_clients(),
            counts: Counts::from_metrics(metrics),
            failures: metrics.requests.failures().into_iter().collect(),
            interrupted: drills.interrupted().map(|(_, requests)| requests).collect(),
            clients: clients.collect(),
        }
    }
}

/// The sums over a region's machines. All times are since the beginning of the drill.
#[derive(Debug)]
pub(super) struct RegionTally {
    machines: BTreeMap<NodeId, SeenMachine>,
    interrupted: [u64; Interruption::ALL.len()],
    /// For each client, the time of its first refusal, and its refused questions as a gateway.
    clients: BTreeMap<String, (Option<Duration>, u64)>,
}

#[derive(Debug, Default)]
struct SeenMachine {
    /// Its last counters, with the time of the question.
    last: Option<(MachineCounters, Duration)>,
    /// The reason why it gave none at the last question.
    unanswered: Option<FigureGap>,
    /// The reason why requests are missing that no later answer brings back.
    lost: Option<FigureGap>,
    counts: Counts,
    failures: FailedRequests,
    /// The number of its last answers in a row by which it issued no tokens.
    out_answers: u32,
    /// The time for which it was seen to issue none.
    out_for: Option<Duration>,
    issued_while_out: u64,
}

impl RegionTally {
    /// Begins with the counters at the beginning of the drill.
    pub(super) fn new(own: NodeId, answers: Vec<CountersAnswer>) -> Self {
        let machines = answers.into_iter().map(|(node, answer)| {
            let unanswered = answer.as_ref().err().copied();
            let mut machine = SeenMachine { unanswered, ..SeenMachine::default() };
            if let Ok(mut counters) = answer {
                if node == own {
                    // This machine has dropped those of earlier drills, so all of them count.
                    counters.clients.clear();
                }
                machine.keep(counters, Duration::ZERO);
            }
            (node, machine)
        });
        let interrupted = Interruption::ALL.map(|_| 0);
        Self { machines: machines.collect(), interrupted, clients: BTreeMap::new() }
    }

    /// Adds the answers to a question at `at`.
    pub(super) fn add(&mut self, answers: Vec<CountersAnswer>, at: Duration) {
        // A machine that has been removed is no longer asked.
        for (node, machine) in &mut self.machines {
            if !answers.iter().any(|(asked, _)| asked == node) {
                machine.unanswered = Some(FigureGap::Silent);
            }
        }
        for (node, answer) in answers {
            let mut machine = self.machines.remove(&node).unwrap_or_default();
            let before = machine.unanswered;
            machine.unanswered = answer.as_ref().err().copied();
            if let Ok(now) = answer {
                match machine.last.take() {
                    Some((last, asked_at)) if last.started_at == now.started_at => {
                        machine.add(&now, &last, at.saturating_sub(asked_at));
                        self.add_refusals(&now, &last, asked_at, at);
                    }
                    // The machine has restarted, so its counters have begun at zero again. Its
                    // requests between the last answer and the restart are missing.
                    Some((_, asked_at)) => {
                        machine.lost = Some(FigureGap::Restarted);
                        let nothing = MachineCounters::default();
                        machine.add(&now, &nothing, Duration::ZERO);
                        self.add_refusals(&now, &nothing, asked_at, at);
                    }
                    // Its counters do not show which of its requests belong to the drill.
                    None => machine.lost = before.or(Some(FigureGap::Silent)),
                }
                machine.keep(now, at);
            }
            self.machines.insert(node, machine);
        }
    }

    /// Adds what a machine has refused between its answers at `before` and at `at`.
    fn add_refusals(
        &mut self,
        now: &MachineCounters,
        last: &MachineCounters,
        before: Duration,
        at: Duration,
    ) {
        let earlier = last.interrupted.iter().chain(std::iter::repeat(&0));
        for (sum, (now, last)) in
            self.interrupted.iter_mut().zip(now.interrupted.iter().zip(earlier))
        {
            *sum = sum.saturating_add(now.saturating_sub(*last));
        }
        for (client, refusals) in &now.clients {
            let earlier = last.clients.get(client).copied().unwrap_or_default();
            let verdicts = refusals.verdicts.saturating_sub(earlier.verdicts);
            let is_refused = refusals.tokens > earlier.tokens;
            if verdicts == 0 && !is_refused {
                continue;
            }
            let (first, questions) = self.clients.entry(client.clone()).or_default();
            *questions = questions.saturating_add(verdicts);
            if is_refused {
                // The machine's first refusal may be of an earlier drill. Then the earliest possible
                // time counts, so that no wait looks shorter than it was.
                let ago = refusals.first_ms_ago.map_or(Duration::MAX, Duration::from_millis);
                let refused_at = at.saturating_sub(ago).max(before);
                *first = Some(first.map_or(refused_at, |first| first.min(refused_at)));
            }
        }
    }

    /// Returns the requests to all machines.
    pub(super) fn counts(&self) -> Counts {
        self.machines.values().fold(Counts::default(), |sum, machine| sum.plus(&machine.counts))
    }

    /// Returns the requests that have failed for other reasons than the drill.
    pub(super) fn failures(&self) -> FailedRequests {
        self.machines.values().flat_map(|machine| machine.failures.iter()).collect()
    }

    /// Returns whether every machine that answers refuses tokens.
    pub(super) fn are_all_out(&self) -> bool {
        self.machines
            .values()
            .all(|machine| machine.unanswered.is_some() || machine.out_answers > 0)
    }

    /// Returns the refused requests that the stand-in could not serve either.
    pub(super) fn interrupted(&self) -> impl Iterator<Item = (Interruption, u64)> + use<> {
        Interruption::ALL.into_iter().zip(self.interrupted)
    }

    /// Returns what the region has refused to each client, as of `at`.
    pub(super) fn refused_clients(&self, at: Duration) -> Vec<ServedClient> {
        let ago = |first: Duration| at.saturating_sub(first).as_millis().try_into().ok();
        let clients = self.clients.iter().map(|(client, (first, questions))| ServedClient {
            client: client.clone(),
            failed_ms_ago: first.and_then(ago),
            verdicts: GatewayVerdicts { undecided: *questions, ..GatewayVerdicts::default() },
            ..ServedClient::default()
        });
        clients.collect()
    }

    /// Returns the figures of each machine.
    pub(super) fn figures(&self, label: impl Fn(NodeId) -> String) -> Vec<MachineFigures> {
        let figures = self.machines.iter().map(|(node, machine)| {
            let [served, refused] = machine.counts.tokens();
            MachineFigures {
                machine: label(*node),
                is_of_stand_in: false,
                served,
                refused,
                out_s: machine.out_for.map(seconds),
                issued_while_out: machine.issued_while_out,
                gap: machine.unanswered.or(machine.lost),
            }
        });
        figures.collect()
    }
}

impl SeenMachine {
    /// Adds the increments between two answers that are `elapsed` apart.
    fn add(&mut self, now: &MachineCounters, last: &MachineCounters, elapsed: Duration) {
        let counts = now.counts.since(&last.counts);
        self.counts = self.counts.plus(&counts);
        self.failures.add_since(&now.failures, &last.failures);
        if now.is_out && last.is_out {
            self.out_for = Some(self.out_for.unwrap_or_default() + elapsed);
            if self.out_answers >= SETTLED_ANSWERS {
                let [served, _] = counts.tokens();
                self.issued_while_out = self.issued_while_out.saturating_add(served);
            }
        }
    }

    fn keep(&mut self, counters: MachineCounters, at: Duration) {
        self.out_answers = if counters.is_out { self.out_answers + 1 } else { 0 };
        self.out_for = self.out_for.or(counters.is_out.then_some(Duration::ZERO));
        self.last = Some((counters, at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns the counters of a machine that is out of service, and has refused so many requests of a
    /// gateway for tokens and for verdicts.
    fn refusing(refused: u64) -> MachineCounters {
        let refusals = Refusals { tokens: refused, first_ms_ago: None, verdicts: refused };
        MachineCounters {
            is_out: true,
            counts: Counts::of_tokens(0, refused),
            failures: [("overloaded", refused), ("region_out_of_service", 99)]
                .into_iter()
                .collect(),
            interrupted: vec![refused],
            clients: [("gateway".to_owned(), refusals)].into(),
            ..MachineCounters::default()
        }
    }

    fn answers<const N: usize>(
        all: [Result<MachineCounters, FigureGap>; N],
    ) -> Vec<CountersAnswer> {
        (1..).map(node).zip(all).collect()
    }

    /// Returns the refused requests and the gap of each machine.
    fn refused(tally: &RegionTally) -> Vec<(u64, Option<FigureGap>)> {
        let figures = tally.figures(|node| node.to_string());
        figures.into_iter().map(|machine| (machine.refused, machine.gap)).collect()
    }

    #[test]
    fn all_machines_count_from_the_beginning_of_the_drill() {
        let before = [Ok(refusing(0)), Ok(refusing(500)), Ok(refusing(0))];
        let mut tally = RegionTally::new(node(1), answers(before));
        tally.add(answers([Ok(refusing(10)), Ok(refusing(509)), Ok(refusing(9))]), at(1));
        assert_eq!(refused(&tally), [(10, None), (9, None), (9, None)]);
        assert_eq!(tally.counts().tokens(), [0, 28]);
        assert_eq!(tally.refused_clients(at(1))[0].verdicts.undecided, 28);
        assert_eq!(tally.interrupted().next(), Some((Interruption::ALL[0], 28)));
        assert_eq!(Vec::from_iter(tally.failures().iter()), [("overloaded", 28)]);
    }

    #[test]
    fn a_gap_remains_unless_a_later_answer_has_the_missing_requests() {
        use FigureGap::{Restarted, Silent};
        let counted = |refused| Ok(refusing(refused));
        let restarted = |refused| {
            Ok(MachineCounters { started_at: UnixTime::from_seconds(9), ..refusing(refused) })
        };
        for (case, sequence, expected) in [
            ("one answer is lost", [counted(5), Err(Silent), counted(12)], (7, None)),
            ("it ends", [counted(5), counted(8), Err(Silent)], (3, Some(Silent))),
            ("it restarts", [counted(5), counted(8), restarted(2)], (5, Some(Restarted))),
            ("it answers late", [Err(Silent), counted(8), counted(9)], (1, Some(Silent))),
            ("it never answers", [Silent; 3].map(Err), (0, Some(Silent))),
        ] {
            let [first, later @ ..] = sequence.map(|answer| answers([counted(0), answer]));
            let mut tally = RegionTally::new(node(1), first);
            (1..).zip(later).for_each(|(second, answers)| tally.add(answers, at(second)));
            assert_eq!(refused(&tally)[1], expected, "{case}");
        }
    }

    #[test]
    fn a_client_waits_from_its_first_refusal_in_this_drill_at_any_machine() {
        let first = |refused, ms_ago| {
            let mut counters = refusing(refused);
            counters.clients.values_mut().for_each(|client| client.first_ms_ago = Some(ms_ago));
            Ok(counters)
        };
        let yesterday = 86_400_000;
        let mut tally = RegionTally::new(node(1), answers([Ok(refusing(0)), first(4, yesterday)]));
        tally.add(answers([Ok(refusing(0)), first(4, yesterday)]), at(5));
        assert_eq!(tally.refused_clients(at(5)), [], "an earlier drill does not count");
        tally.add(answers([first(1, 300), first(4, yesterday)]), at(6));
        assert_eq!(tally.refused_clients(at(6))[0].failed_ms_ago, Some(300));

        let mut tally = RegionTally::new(node(1), answers([Ok(refusing(0)), first(4, yesterday)]));
        tally.add(answers([Ok(refusing(0)), first(4, yesterday)]), at(5));
        tally.add(answers([first(1, 300), first(5, yesterday)]), at(6));
        assert_eq!(tally.refused_clients(at(6))[0].failed_ms_ago, Some(1_000));
    }

    #[test]
    fn tokens_count_against_a_machine_once_it_has_left_service() {
        let serving = |is_out, served| {
            let counts = Counts::of_tokens(served, 0);
            answers([Ok(MachineCounters { is_out, counts, ..MachineCounters::default() })])
        };
        let mut tally = RegionTally::new(node(1), serving(false, 0));
        let mut found = Vec::new();
        for (second, is_out) in (1..).zip([false, true, true, true, true, false]) {
            tally.add(serving(is_out, second), at(second));
            let machine = tally.figures(|node| node.to_string()).remove(0);
            found.push((machine.out_s, machine.issued_while_out));
        }
        let out = |seconds, issued| (Some(seconds), issued);
        let expected = [(None, 0), out(0.0, 0), out(1.0, 0), out(2.0, 0), out(3.0, 1), out(3.0, 1)];
        assert_eq!(found, expected);
    }
}
