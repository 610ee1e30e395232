//! Tests of the pool and the signer with a device that can hang, fail and return wrong signatures.

use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::{
        atomic::AtomicUsize,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    task::Poll,
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use exequatur_platform::clock::{RunningClock, testing::HandClock, within};
use exequatur_verify::jose::{Algorithm, PublicKey};
use futures_util::future::join_all;

use super::*;
use crate::{
    Defect, Signer as _,
    pkcs11::{
        PinRefusal,
        device::{Connection, Device, DeviceError, sessions},
    },
    remote::{RemoteSigner, SignerState},
};

/// A short deadline, because tests with a hanging device wait for it.
const DEADLINE: Duration = Duration::from_millis(20);
/// A deadline that no test reaches, even on a slow machine.
const NO_DEADLINE: Duration = Duration::from_secs(600);

/// The device's reaction to a call. After the scripted reactions, the device signs.
enum Behaviour {
    Fail(DeviceError),
    /// The device reports that the call is in progress, and returns only when it is released.
    Hang(SyncSender<()>, Receiver<()>),
}

#[derive(Default)]
struct FakeDevice {
    script: Mutex<VecDeque<Behaviour>>,
    connections: AtomicUsize,
    calls: AtomicUsize,
    /// The key that signs. Without a key, the device returns the input.
    pair: Option<Ed25519KeyPair>,
}

struct FakeConnection(Arc<FakeDevice>);

impl Device for Arc<FakeDevice> {
    fn connect(&self) -> Result<Box<dyn Connection>, DeviceError> {
        self.connections.fetch_add(1, Ordering::SeqCst);
        Ok(Box::new(FakeConnection(Self::clone(self))))
    }
}

impl Connection for FakeConnection {
    fn sign(&mut self, _: &KeyReference, input: &Input) -> Result<Vec<u8>, DeviceError> {
        self.0.calls.fetch_add(1, Ordering::SeqCst);
        let behaviour = self.0.script.lock().unwrap().pop_front();
        match behaviour {
            Some(Behaviour::Fail(error)) => return Err(error),
            Some(Behaviour::Hang(inside, release)) => {
                inside.send(()).unwrap();
                // An error means that the test has ended.
                release.recv().unwrap_or_default();
            }
            None => {}
        }
        let Input::Message(message) = input else { panic!("a message was expected") };
        Ok(match &self.0.pair {
            Some(pair) => pair.sign(message).as_ref().to_vec(),
            None => message.clone(),
        })
    }
}

impl FakeDevice {
    fn then_fails(&self, error: DeviceError) {
        self.script.lock().unwrap().push_back(Behaviour::Fail(error));
    }

    /// Makes the next call hang. The receiver reports that the call is in progress, and the sender
    /// releases it.
    fn then_hangs(&self) -> (Receiver<()>, SyncSender<()>) {
        let (inside, is_inside) = sync_channel(1);
        let (let_go, release) = sync_channel(1);
        self.script.lock().unwrap().push_back(Behaviour::Hang(inside, release));
        (is_inside, let_go)
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

fn key(algorithm: Algorithm) -> KeyReference {
    KeyReference { label: "exequatur test".to_owned(), id: [7; 32], algorithm }
}

/// Returns a pool with one worker.
fn pool(double: &Arc<FakeDevice>, clock: &Arc<HandClock>, deadline: Duration) -> SessionPool {
    let settings = PoolSettings { workers: 1, batch: None, deadline };
    let clock: Arc<dyn Clock> = Arc::<HandClock>::clone(clock);
    SessionPool::start(sessions(Arc::new(Arc::clone(double)), Arc::default()), clock, settings)
        .unwrap()
}

async fn sign(pool: &SessionPool, message: &[u8]) -> Result<Vec<u8>, SignError> {
    pool.sign(Arc::new(key(Algorithm::EdDsa)), Input::Message(message.to_vec())).await
}

/// Signs until it succeeds. A slow machine may miss several deadlines.
async fn is_served(pool: &SessionPool) {
    loop {
        match sign(pool, b"message").await {
            Err(SignError::Unavailable(Outage::DeadlinePassed | Outage::Overloaded)) => {}
            outcome => return assert_eq!(outcome, Ok(b"message".to_vec())),
        }
    }
}

/// Polls a future once. It must still be pending.
async fn started(future: &mut Pin<&mut impl Future>) {
    poll_fn(|context| {
        assert!(future.as_mut().poll(context).is_pending());
        Poll::Ready(())
    })
    .await;
}

fn failed() -> DeviceError {
    DeviceError::Failed("CKR_DEVICE_ERROR".to_owned())
}

#[tokio::test]
async fn a_call_that_failed_once_succeeds_on_a_new_session() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    for passing in [failed(), DeviceError::KeyAbsent] {
        double.then_fails(passing);
        assert_eq!(sign(&pool, b"message").await, Ok(b"message".to_vec()));
    }
    assert_eq!(double.calls(), 4);
    assert_eq!(double.connections.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_call_that_fails_on_a_new_session_too_is_not_tried_a_third_time() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    double.then_fails(failed());
    double.then_fails(failed());
    let outcome = sign(&pool, b"message").await;
    assert_eq!(outcome, Err(SignError::Unavailable(Outage::DeviceFailed)));
    assert_eq!(double.calls(), 2);
    assert_eq!(sign(&pool, b"message").await, Ok(b"message".to_vec()));
}

#[tokio::test]
async fn permanent_error_is_not_retried() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    for (error, defect) in [
        (DeviceError::PinRefused { reason: PinRefusal::Incorrect }, Defect::PinRefused),
        (DeviceError::KeyExposed("it is extractable"), Defect::KeyExposed),
        (DeviceError::MechanismRefused("no".to_owned()), Defect::MechanismRefused),
    ] {
        let before = double.calls();
        double.then_fails(error);
        assert_eq!(sign(&pool, b"message").await, Err(SignError::Unusable(defect)));
        assert_eq!(double.calls(), before + 1);
    }
}

#[tokio::test]
async fn hung_worker_is_replaced() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, DEADLINE);
    let mut held = Vec::new();
    for hung in 1..=3 {
        let (is_inside, let_go) = double.then_hangs();
        let mut call = pin!(sign(&pool, b"stuck"));
        started(&mut call).await;
        is_inside.recv().unwrap();
        clock.pass(DEADLINE);
        assert_eq!(call.await, Err(SignError::Unavailable(Outage::DeadlinePassed)));
        assert_eq!(pool.workers_hung(), hung);
        held.push(let_go);
        is_served(&pool).await;
    }
    assert!(pool.deadlines_passed() >= 3);
}

#[tokio::test]
async fn machine_pause_does_not_count_as_device_time() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let all: Arc<dyn Clock> = Arc::<HandClock>::clone(&clock);
    let running = Arc::new(RunningClock::new(all, DEADLINE / 4));
    let settings = PoolSettings { workers: 1, batch: None, deadline: DEADLINE };
    let pool = SessionPool::start(
        sessions(Arc::new(Arc::clone(&double)), Arc::default()),
        running,
        settings,
    )
    .unwrap();
    let (is_inside, let_go) = double.then_hangs();
    let mut call = pin!(sign(&pool, b"message"));
    started(&mut call).await;
    is_inside.recv().unwrap();
    clock.pass(100 * DEADLINE);
    within(2 * DEADLINE, &mut call).await.unwrap_err();
    let_go.send(()).unwrap();
    assert_eq!(call.await, Ok(b"message".to_vec()));
    assert_eq!((pool.deadlines_passed(), pool.workers_hung()), (0, 0));
}

#[tokio::test]
async fn hung_device_blocks_a_bounded_number_of_threads() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, DEADLINE);
    let mut held = Vec::new();
    for _ in 0..=WORKERS_HUNG_MAX {
        let (is_inside, let_go) = double.then_hangs();
        let mut call = pin!(sign(&pool, b"stuck"));
        started(&mut call).await;
        is_inside.recv().unwrap();
        clock.pass(DEADLINE);
        assert_eq!(call.await, Err(SignError::Unavailable(Outage::DeadlinePassed)));
        held.push(let_go);
    }
    assert_eq!(pool.workers_hung(), WORKERS_HUNG_MAX + 1);
    assert_eq!(lock(&pool.shared.state).workers.len(), WORKERS_HUNG_MAX + 1);
    // No worker can serve the call until a hanging call returns and releases its worker.
    let outcome = sign(&pool, b"message").await;
    assert_eq!(outcome, Err(SignError::Unavailable(Outage::DeadlinePassed)));
    held.pop().unwrap().send(()).unwrap();
    while pool.workers_hung() > WORKERS_HUNG_MAX {
        tokio::task::yield_now().await;
    }
    is_served(&pool).await;
}

#[tokio::test]
async fn replaced_worker_exits_when_its_call_returns() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, DEADLINE);
    let (is_inside, let_go) = double.then_hangs();
    let mut call = pin!(sign(&pool, b"stuck"));
    started(&mut call).await;
    is_inside.recv().unwrap();
    clock.pass(DEADLINE);
    assert_eq!(call.await, Err(SignError::Unavailable(Outage::DeadlinePassed)));
    assert_eq!(lock(&pool.shared.state).workers.len(), 2);
    let_go.send(()).unwrap();
    while lock(&pool.shared.state).workers.len() > 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(pool.workers_hung(), 0);
    is_served(&pool).await;
}

#[tokio::test]
async fn calls_beyond_the_queue_are_refused_immediately() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    let (is_inside, let_go) = double.then_hangs();
    let mut first = pin!(sign(&pool, b"first"));
    started(&mut first).await;
    is_inside.recv().unwrap();
    let mut waiting = Vec::new();
    for _ in 0..QUEUE_CALLS_MAX {
        let mut call = Box::pin(sign(&pool, b"waiting"));
        started(&mut call.as_mut()).await;
        waiting.push(call);
    }
    assert_eq!(sign(&pool, b"late").await, Err(SignError::Unavailable(Outage::Overloaded)));
    let_go.send(()).unwrap();
    assert_eq!(first.await, Ok(b"first".to_vec()));
    for call in waiting {
        assert_eq!(call.await, Ok(b"waiting".to_vec()));
    }
}

/// Lets the device take `time` for a call.
async fn takes(double: &Arc<FakeDevice>, clock: &HandClock, pool: &SessionPool, time: Duration) {
    let (is_inside, let_go) = double.then_hangs();
    let mut call = pin!(sign(pool, b"message"));
    started(&mut call).await;
    is_inside.recv().unwrap();
    clock.pass(time);
    let_go.send(()).unwrap();
    assert_eq!(call.await, Ok(b"message".to_vec()));
}

#[tokio::test]
async fn calls_that_would_wait_for_longer_than_the_deadline_are_refused_at_once() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    takes(&double, &clock, &pool, NO_DEADLINE / 4).await;
    let (is_inside, let_go) = double.then_hangs();
    let mut first = pin!(sign(&pool, b"first"));
    started(&mut first).await;
    is_inside.recv().unwrap();
    let mut waiting = Vec::new();
    for queued in 0..4 {
        assert_eq!(pool.is_overloaded(), queued >= 2, "half of the queue is for other calls");
        let mut call = Box::pin(sign(&pool, b"waiting"));
        started(&mut call.as_mut()).await;
        waiting.push(call);
    }
    assert_eq!(sign(&pool, b"late").await, Err(SignError::Unavailable(Outage::Overloaded)));
    let_go.send(()).unwrap();
    assert_eq!(first.await, Ok(b"first".to_vec()));
    for call in waiting {
        assert_eq!(call.await, Ok(b"waiting".to_vec()));
    }
    assert!(!pool.is_overloaded());
    assert_eq!(pool.deadlines_passed(), 0);
}

#[tokio::test]
async fn queue_timeout_is_not_a_device_failure() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, DEADLINE);
    let first = double.then_hangs();
    let second = double.then_hangs();
    let mut calls = [b"first", b"other", b"third"].map(|text| Box::pin(sign(&pool, text)));
    for call in &mut calls {
        started(&mut call.as_mut()).await;
    }
    first.0.recv().unwrap();
    first.1.send(()).unwrap();
    // The device has answered the first call and has the second one.
    second.0.recv().unwrap();
    let [first, other, third] = calls;
    assert_eq!(third.await, Err(SignError::Unavailable(Outage::Overloaded)));
    assert_eq!(first.await, Ok(b"first".to_vec()));
    second.1.send(()).unwrap();
    assert_eq!(other.await, Ok(b"other".to_vec()));
    assert_eq!((pool.deadlines_passed(), pool.workers_hung()), (0, 0));
}

#[tokio::test]
async fn calls_that_a_worker_takes_together_are_all_answered() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    // Signatures that take less than a millisecond on average are taken together.
    takes(&double, &clock, &pool, Duration::from_millis(1)).await;
    takes(&double, &clock, &pool, Duration::ZERO).await;
    let (is_inside, let_go) = double.then_hangs();
    let mut first = pin!(sign(&pool, b"first"));
    started(&mut first).await;
    is_inside.recv().unwrap();
    let mut waiting = Vec::new();
    for _ in 0..SHARE_MAX * 2 {
        let mut call = Box::pin(sign(&pool, b"waiting"));
        started(&mut call.as_mut()).await;
        waiting.push(call);
    }
    let (is_inside, let_go_of_share) = double.then_hangs();
    let_go.send(()).unwrap();
    is_inside.recv().unwrap();
    let queued = lock(&pool.shared.state).queue.len();
    assert_eq!(queued, SHARE_MAX, "a worker took the others");
    // The first caller of the share stops waiting, and the others still get their answers.
    drop(waiting.remove(SHARE_MAX - 1));
    let_go_of_share.send(()).unwrap();
    assert_eq!(first.await, Ok(b"first".to_vec()));
    // The callers wait at the same time, because one of them passes on the answers of the others.
    for answer in join_all(waiting).await {
        assert_eq!(answer, Ok(b"waiting".to_vec()));
    }
}

#[tokio::test]
async fn a_call_whose_caller_went_away_is_not_signed() {
    let double = Arc::<FakeDevice>::default();
    let clock = Arc::<HandClock>::default();
    let pool = pool(&double, &clock, NO_DEADLINE);
    let (is_inside, let_go) = double.then_hangs();
    let mut first = pin!(sign(&pool, b"first"));
    started(&mut first).await;
    is_inside.recv().unwrap();
    let mut dropped = Box::pin(sign(&pool, b"dropped"));
    started(&mut dropped.as_mut()).await;
    drop(dropped);
    let_go.send(()).unwrap();
    assert_eq!(first.await, Ok(b"first".to_vec()));
    assert_eq!(sign(&pool, b"last").await, Ok(b"last".to_vec()));
    assert_eq!(double.calls(), 2);
}

fn ed25519() -> (Ed25519KeyPair, PublicKey) {
    let pair = Ed25519KeyPair::generate().unwrap();
    let public = PublicKey::ed25519(pair.public_key().as_ref().try_into().unwrap()).unwrap();
    (pair, public)
}

/// Returns a signer for this device that expects the public key `public`.
fn signer(double: &Arc<FakeDevice>, clock: &Arc<HandClock>, public: PublicKey) -> RemoteSigner {
    let pool = pool(double, clock, NO_DEADLINE);
    let clock: Arc<dyn Clock> = Arc::<HandClock>::clone(clock);
    let machinery =
        SignerState { pool, clock, made: AtomicU64::new(0), rejected: AtomicU64::new(0) };
    RemoteSigner::new(key(Algorithm::EdDsa), public, Arc::new(machinery))
}

#[tokio::test]
async fn a_signature_of_another_key_is_never_released() {
    let (pair, _) = ed25519();
    let (_, pinned) = ed25519();
    let double = Arc::new(FakeDevice { pair: Some(pair), ..FakeDevice::default() });
    let signer = signer(&double, &Arc::default(), pinned);
    assert_eq!(signer.sign(b"message").await, Err(SignError::Rejected));
}

#[tokio::test]
async fn a_load_that_the_device_cannot_carry_does_not_open_the_breaker() {
    let (pair, public) = ed25519();
    let double = Arc::new(FakeDevice { pair: Some(pair), ..FakeDevice::default() });
    let signer = signer(&double, &Arc::default(), public);
    let (is_inside, let_go) = double.then_hangs();
    let mut calls: Vec<_> = (0..=QUEUE_CALLS_MAX).map(|_| signer.sign(b"message")).collect();
    let (first, waiting) = calls.split_first_mut().unwrap();
    started(&mut Pin::new(first)).await;
    is_inside.recv().unwrap();
    for call in waiting {
        started(&mut Pin::new(call)).await;
    }
    for _ in 0..10 {
        assert!(signer.is_overloaded());
        let outcome = signer.sign(b"message").await;
        assert_eq!(outcome, Err(SignError::Unavailable(Outage::Overloaded)));
    }
    assert!(signer.is_available());
    let_go.send(()).unwrap();
    for call in calls {
        call.await.unwrap();
    }
}

#[tokio::test]
async fn breaker_isolates_a_failing_device_until_it_recovers() {
    let (pair, public) = ed25519();
    let double = Arc::new(FakeDevice { pair: Some(pair), ..FakeDevice::default() });
    let clock = Arc::default();
    let signer = signer(&double, &clock, public.clone());
    for _ in 0..5 {
        double.then_fails(failed());
        double.then_fails(failed());
        let outcome = signer.sign(b"message").await;
        assert_eq!(outcome, Err(SignError::Unavailable(Outage::DeviceFailed)));
    }
    let calls = double.calls();
    assert!(!signer.is_available());
    let outcome = signer.sign(b"message").await;
    assert_eq!(outcome, Err(SignError::Unavailable(Outage::BreakerOpen)));
    assert_eq!(double.calls(), calls);
    clock.pass(Duration::from_secs(1));
    let signature = signer.sign(b"message").await.unwrap();
    assert!(public.verify(Algorithm::EdDsa, b"message", &signature));
    assert!(signer.is_available());
}
