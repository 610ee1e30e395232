//! Measures how many signatures per second a slot makes. Each measurement takes a fixed time, so
//! that a slow device does not take longer than a fast one.

use std::{
    io,
    sync::{Arc, Barrier},
    thread,
    time::Duration,
};

use exequatur_platform::clock::Clock;

use super::{
    PROOF,
    device::{self, Device as _, DeviceError},
    signer::SlotDevice,
};
use crate::remote::{
    Input, KeyReference, MEASURED_FOR, PoolSettings, SessionPool, measure, per_second,
};

/// The number of requests per session that wait for a signature, as in a busy node.
const WAITING: usize = 8;
/// The deadline of the pool. It is long, because all requests wait for a slow device from the start.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the signatures per second if each session sends its next request as soon as it has a
/// response.
pub(super) fn measure_sessions(
    device: &SlotDevice,
    key: &KeyReference,
    sessions: u8,
    clock: &dyn Clock,
) -> Result<f64, DeviceError> {
    let input = Input::new(key.algorithm, PROOF);
    let all_ready = Barrier::new(usize::from(sessions));
    let sign = || -> Result<(u32, Duration), DeviceError> {
        // A session finds the key, and copies it if necessary, at the first signature.
        let connected = device.connect().and_then(|mut session| {
            session.sign(key, &input)?;
            Ok(session)
        });
        // A session that failed must not let the others wait.
        all_ready.wait();
        let mut session = connected?;
        let started = clock.monotonic();
        let mut count = 0_u32;
        let mut took = Duration::ZERO;
        while took < MEASURED_FOR {
            session.sign(key, &input)?;
            count = count.saturating_add(1);
            took = clock.monotonic().saturating_sub(started);
        }
        Ok((count, took))
    };
    let outcomes: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = (0..sessions).map(|_| scope.spawn(sign)).collect();
        threads.into_iter().map(|thread| thread.join()).collect()
    });
    let mut count = 0_u32;
    let mut longest = Duration::ZERO;
    for outcome in outcomes {
        let failed = |_| DeviceError::Failed("the thread of a session failed".to_owned());
        let (signed, took) = outcome.map_err(failed)??;
        count = count.saturating_add(signed);
        longest = longest.max(took);
    }
    Ok(per_second(count, longest))
}

/// Returns the signatures per second of a node's session pool with this number of sessions.
pub(super) fn measure_pool(
    device: Arc<SlotDevice>,
    key: &KeyReference,
    sessions: u8,
    clock: &Arc<dyn Clock>,
) -> Result<f64, String> {
    let settings = PoolSettings { workers: usize::from(sessions), batch: None, deadline: PATIENCE };
    let no_thread =
        |error: io::Error| format!("cannot start the threads of the session pool: {error}");
    let pool =
        SessionPool::start(device::sessions(device, Arc::default()), Arc::clone(clock), settings)
            .map_err(no_thread)?;
    let key = Arc::new(key.clone());
    let sign = || pool.sign(Arc::clone(&key), Input::new(key.algorithm, PROOF));
    measure(sign, settings.workers, settings.workers.saturating_mul(WAITING), &**clock)
}
