//! Reports how far the audit streams are behind the log, in `/readyz` and as metrics.

use std::{
    convert::Infallible,
    io::ErrorKind,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_issuance::audit::AuditLog;
use exequatur_platform::{clock::Clock, sync::lock, telemetry::health::HealthCheck};
use tokio::time::sleep;

use super::{Fault, Progress, StreamParts};

/// The interval at which streams are compared with the log.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The delay above which an operator should look at a stream.
const DELAY_MAX: Duration = Duration::from_secs(300);
/// The next step for a destination on a read-only mount.
const READ_ONLY: &str =
    ". Under systemd, use /var/log/exequatur, or add the folder to `ReadWritePaths=`";

/// Reports how far the streams are behind the log.
pub struct StreamReport {
    streams: Vec<WatchedStream>,
    log: AuditLog,
    clock: Arc<dyn Clock>,
}

struct WatchedStream {
    progress: Arc<Progress>,
    /// A size that the log had, and the time at which it had it. Once the stream has copied so many
    /// records, the present size replaces it.
    goal: (u64, Duration),
}

impl StreamReport {
    pub(super) fn new(streams: Vec<Arc<Progress>>, parts: &StreamParts) -> Self {
        let log = parts.log.clone();
        let clock = Arc::clone(&parts.clock);
        let goal = (log.head().size, clock.monotonic());
        let streams =
            streams.into_iter().map(|progress| WatchedStream { progress, goal }).collect();
        Self { streams, log, clock }
    }

    /// Reports the delays as long as the node runs. A late stream degrades the node and keeps it in
    /// rotation. Never returns.
    pub async fn run(mut self, health_check: HealthCheck) -> Infallible {
        loop {
            let late = self.poll();
            if late.is_empty() {
                health_check.ready();
            } else {
                health_check.degraded(late.join("; "));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Updates the metrics, and describes the streams that are late, cannot write, or cannot prove records.
    pub(super) fn poll(&mut self) -> Vec<String> {
        let size = self.log.head().size;
        let now = self.clock.monotonic();
        self.streams.iter_mut().filter_map(|stream| stream.poll(size, now)).collect()
    }
}

impl WatchedStream {
    fn poll(&mut self, size: u64, now: Duration) -> Option<String> {
        let Progress { stream, next, fault, meters } = self.progress.as_ref();
        let next = next.load(Ordering::Relaxed);
        // A log that continues another one is shorter.
        if next >= self.goal.0 || size < self.goal.0 {
            self.goal = (size, now);
        }
        let behind = size.saturating_sub(next);
        let delay = if behind == 0 { Duration::ZERO } else { now.saturating_sub(self.goal.1) };
        meters.lag_records.set(i64::try_from(behind).unwrap_or(i64::MAX));
        meters.lag_seconds.set(delay.as_secs_f64());
        let fault = lock(fault);
        let why =
            fault.as_ref().map_or("it is slower than the log", |Fault { text, .. }| text.as_str());
        let write = fault.as_ref().and_then(|fault| fault.write);
        let advice = if write == Some(ErrorKind::ReadOnlyFilesystem) { READ_ONLY } else { "" };
        // The stream copies later records meanwhile, so "behind" would be misleading.
        if fault.as_ref().is_some_and(|fault| fault.is_unproven) {
            return Some(format!("the audit stream `{stream}` {why}"));
        }
        if delay >= DELAY_MAX {
            return Some(format!(
                "the audit stream `{stream}` is more than 5 min behind: {why}{advice}"
            ));
        }
        // No other health check covers the destination, and its faults rarely end by themselves.
        write.map(|_| format!("the audit stream `{stream}` {why}{advice}"))
    }
}
