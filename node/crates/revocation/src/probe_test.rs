//! Tests of the probe, with a leader and a clock that the tests control.

use std::sync::Mutex;

use exequatur_consensus::consensus::{ProbeConfirmation, ReadingIndex};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::clock::testing::HandClock;
use tokio::sync::oneshot;

use super::*;

const MAX_STALENESS: Duration = Duration::from_secs(8);
const SECOND: Duration = Duration::from_secs(1);

type Answer = Result<ProbeConfirmation, ReadIndexError>;

/// A leader whose answers the test provides, one probe after the other.
#[derive(Default)]
struct Leader {
    asked: Mutex<Vec<oneshot::Sender<Answer>>>,
}

impl ReadsIndex for Leader {
    fn read_index(&self, _: Duration) -> ReadingIndex<'_> {
        let (answer, answered) = oneshot::channel();
        self.asked.lock().unwrap().push(answer);
        Box::pin(async move { answered.await.unwrap() })
    }
}

struct World {
    clock: Arc<HandClock>,
    leader: Arc<Leader>,
    age: Arc<ViewAge>,
    metrics: Arc<Metrics>,
    applied: watch::Sender<Option<LogId>>,
    diverged: watch::Receiver<Option<Divergence>>,
    _probing: JoinSet<()>,
}

impl World {
    /// Creates a node that has applied entry 10 and probes every second.
    async fn start() -> Self {
        let clock = Arc::new(HandClock::default());
        let age = Arc::new(ViewAge::for_member(Arc::<HandClock>::clone(&clock)));
        let (applied, published) = watch::channel(Some(entry(10)));
        let (diverged_sender, diverged) = watch::channel(None);
        let leader = Arc::new(Leader::default());
        let metrics = Arc::new(Metrics::new());
        let prober = Prober {
            leader: Arc::<Leader>::clone(&leader),
            published,
            age: Arc::clone(&age),
            max_staleness: watch::channel(MAX_STALENESS).1,
            metrics: Arc::clone(&metrics),
            diverged: diverged_sender,
        };
        let mut probing = JoinSet::new();
        probing.spawn(prober.run());
        let world = Self { clock, leader, age, metrics, applied, diverged, _probing: probing };
        world.settle().await;
        world
    }

    /// Runs all tasks that are ready.
    async fn settle(&self) {
        for _ in 0..32 {
            tokio::task::yield_now().await;
        }
    }

    /// Advances the time, which triggers the next probes.
    async fn pass(&self, time: Duration) {
        self.clock.pass(time);
        tokio::time::advance(time).await;
        self.settle().await;
    }

    /// Answers the oldest waiting probe.
    async fn answer(&self, answer: Answer) {
        let waiting = self.leader.asked.lock().unwrap().remove(0);
        // An abandoned probe does not receive the answer.
        let _ = waiting.send(answer);
        self.settle().await;
    }

    fn waiting(&self) -> usize {
        self.leader.asked.lock().unwrap().len()
    }

    fn old(&self) -> Option<Duration> {
        self.age.facts().age()
    }
}

fn entry(index: u64) -> LogId {
    LogId { term: 1, leader: NodeId::new(1).unwrap(), index }
}

const fn confirmation(read_index: u64, verdict: DigestVerdict) -> ProbeConfirmation {
    ProbeConfirmation { read_index, verdict }
}

#[tokio::test(start_paused = true)]
async fn view_is_dated_at_the_probe_send_time() {
    let world = World::start().await;
    assert_eq!((world.waiting(), world.old()), (1, None));
    world.clock.pass(SECOND / 2);
    world.answer(Ok(confirmation(10, DigestVerdict::Same))).await;
    assert_eq!(world.old(), Some(SECOND / 2));
    assert_eq!(world.metrics.probes.confirmed.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn lagging_view_is_confirmed_after_catching_up() {
    let world = World::start().await;
    world.answer(Ok(confirmation(12, DigestVerdict::Same))).await;
    world.applied.send_replace(Some(entry(11)));
    world.settle().await;
    assert_eq!(world.old(), None);
    world.clock.pass(SECOND / 4);
    world.applied.send_replace(Some(entry(12)));
    world.settle().await;
    assert_eq!(world.old(), Some(SECOND / 4));
}

#[tokio::test(start_paused = true)]
async fn probes_continue_up_to_a_limit_while_one_hangs() {
    let world = World::start().await;
    for _ in 0..3 {
        world.pass(SECOND).await;
    }
    assert_eq!(world.waiting(), 4);
    let newest = world.leader.asked.lock().unwrap().pop().unwrap();
    newest.send(Ok(confirmation(10, DigestVerdict::Unknown))).unwrap();
    world.settle().await;
    assert_eq!(world.old(), Some(Duration::ZERO));
    for _ in 0..20 {
        world.pass(SECOND).await;
        let open = world.leader.asked.lock().unwrap().iter().filter(|a| !a.is_closed()).count();
        assert!(open <= 8, "{open}");
    }
    assert!(world.metrics.probes.no_answer.get() > 0);
}

#[tokio::test(start_paused = true)]
async fn failed_probes_are_counted_and_confirm_nothing() {
    let world = World::start().await;
    let leader = NodeId::new(1).unwrap();
    let errors = [
        ReadIndexError::NoLeader,
        ReadIndexError::NoQuorum { leader },
        ReadIndexError::NoAnswer { leader, reason: String::new() },
    ];
    for error in errors {
        world.answer(Err(error)).await;
        world.pass(SECOND).await;
    }
    assert_eq!(world.old(), None);
    let probes = &world.metrics.probes;
    let counted = [&probes.no_leader, &probes.no_quorum, &probes.no_answer].map(|c| c.get());
    assert_eq!(counted, [1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn response_during_suspend_does_not_refresh_the_view() {
    let world = World::start().await;
    world.clock.sleep(Duration::from_secs(30));
    world.answer(Ok(confirmation(10, DigestVerdict::Same))).await;
    assert_eq!(world.old(), Some(Duration::from_secs(30)));
}

#[tokio::test(start_paused = true)]
async fn diverged_ledger_is_unconfirmed_and_minority_stops() {
    let world = World::start().await;
    world.answer(Ok(confirmation(10, DigestVerdict::Differs))).await;
    assert_eq!((world.old(), *world.diverged.borrow()), (None, None));
    world.pass(SECOND).await;
    world.answer(Ok(confirmation(10, DigestVerdict::Minority { index: 9 }))).await;
    assert_eq!((world.old(), *world.diverged.borrow()), (None, Some(Divergence { index: 9 })));
    assert_eq!(world.metrics.probes.differs.get(), 2);
    let violated = r#"exequatur_invariant_violations_total{id="I-C3"} 2"#;
    assert!(world.metrics.text().unwrap().contains(violated));
}
