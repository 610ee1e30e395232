//! The queue of spans, and the task that empties it. A request only adds to the queue, and drops its
//! spans if there is no room. So a collector that is slow or down costs spans and no request.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_platform::{sync::lock, telemetry::metrics::SpanMeters};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::{
    sync::{Notify, oneshot},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::settings::Batches;

/// The time for which a node that stops waits for its last exports. With the longest stop and the
/// last lines of the log, it stays below the ten seconds that container runtimes grant.
const FLUSH_MAX: Duration = Duration::from_millis(400);
/// The minimum time between two lines of the log about lost spans.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The spans that wait for the collector.
pub(crate) struct Queue {
    spans: Mutex<VecDeque<SpanData>>,
    /// Signals a complete batch. A channel would wake the task for each span.
    filled: Notify,
    batches: Batches,
    pub(crate) meters: SpanMeters,
}

impl Queue {
    pub(crate) fn new(batches: Batches, meters: SpanMeters) -> Self {
        Self { spans: Mutex::default(), filled: Notify::new(), batches, meters }
    }

    /// Adds all spans of a request, or none: children without their parent would mislead.
    pub(crate) fn add(&self, spans: Vec<SpanData>) {
        let mut waiting = lock(&self.spans);
        if waiting.len() + spans.len() > self.batches.queue_max {
            self.meters.queue_full.inc_by(spans.len() as u64);
            return;
        }
        waiting.extend(spans);
        if waiting.len() >= self.batches.batch_max {
            self.filled.notify_one();
        }
    }

    /// Takes a batch if at least `least` spans wait.
    fn take(&self, least: usize) -> Option<Vec<SpanData>> {
        let mut waiting = lock(&self.spans);
        let count = waiting.len().min(self.batches.batch_max);
        (count >= least).then(|| waiting.drain(..count).collect())
    }
}

/// The task that exports spans. Dropping the value ends it at once.
pub struct Export {
    task: JoinSet<()>,
    stop: oneshot::Sender<()>,
}

impl Export {
    pub(crate) fn start<E>(exporter: E, address: String, queue: Arc<Queue>) -> Self
    where
        E: SpanExporter + 'static,
    {
        let (stop, stopped) = oneshot::channel();
        let sender = BatchSender { exporter, address, queue, losses: LossReports::default() };
        let mut task = JoinSet::new();
        task.spawn(sender.run(stopped));
        Self { task, stop }
    }

    /// Exports the spans that wait, but for less than half a second.
    pub async fn finish(self) {
        let Self { mut task, stop } = self;
        drop(stop);
        if timeout(FLUSH_MAX, task.join_next()).await.is_err() {
            tracing::warn!("the node stops before the collector has confirmed the last spans");
        }
    }
}

struct BatchSender<E> {
    exporter: E,
    /// The host and the port of the collector.
    address: String,
    queue: Arc<Queue>,
    losses: LossReports,
}

impl<E: SpanExporter> BatchSender<E> {
    async fn run(mut self, mut stop: oneshot::Receiver<()>) {
        let Batches { batch_max, delay, .. } = self.queue.batches;
        loop {
            let (mut least, is_last) = tokio::select! {
                _ = &mut stop => (1, true),
                () = self.queue.filled.notified() => (batch_max, false),
                () = sleep(delay) => (1, false),
            };
            while let Some(batch) = self.queue.take(least) {
                self.send(batch).await;
                self.report();
                // Otherwise a steady load would cause one small export after another.
                least = if is_last { 1 } else { batch_max };
            }
            // A loss may still wait for the end of the interval.
            self.report();
            if is_last {
                return;
            }
        }
    }

    async fn send(&mut self, batch: Vec<SpanData>) {
        let count = batch.len() as u64;
        let limit = self.queue.batches.timeout;
        let failure = match timeout(limit, self.exporter.export(batch)).await {
            Ok(Ok(())) => None,
            // It has a status or the error of a connection, and no header or text of the collector.
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!("no confirmation within {} ms", limit.as_millis())),
        };
        if failure.is_some() {
            self.queue.meters.export_failed.inc_by(count);
            self.losses.cause = failure;
        } else {
            self.queue.meters.exported.inc_by(count);
        }
    }

    fn report(&mut self) {
        let meters = &self.queue.meters;
        let lost = meters.export_failed.get() + meters.queue_full.get();
        if let Some((spans, cause)) = self.losses.due(lost, Instant::now()) {
            tracing::warn!(
                collector = self.address.as_str(),
                spans,
                cause = cause.as_str(),
                "spans were lost on their way to the collector; requests are not affected"
            );
        }
    }
}

/// Decides when the log gets a line about lost spans.
#[derive(Default)]
struct LossReports {
    /// The number of lost spans that earlier lines cover.
    reported: u64,
    last: Option<Instant>,
    /// The reason of the last failed export since then.
    cause: Option<String>,
}

impl LossReports {
    /// Returns the number and the cause for a line, if one is due. `lost` counts from the start.
    fn due(&mut self, lost: u64, now: Instant) -> Option<(u64, String)> {
        if lost == self.reported || self.last.is_some_and(|last| now < last + REPORT_INTERVAL) {
            return None;
        }
        self.last = Some(now);
        let full = "the queue was full: sample fewer requests, or raise `OTEL_BSP_MAX_QUEUE_SIZE`";
        let cause = self.cause.take().unwrap_or_else(|| full.to_owned());
        Some((lost - std::mem::replace(&mut self.reported, lost), cause))
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use exequatur_platform::telemetry::{metrics::Metrics, trace::SpanIds};
    use opentelemetry_sdk::error::OTelSdkResult;

    use super::*;
    use crate::conventions::empty_span;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// A collector that confirms each batch after this time.
    #[derive(Debug)]
    struct Slow(Duration);

    impl SpanExporter for Slow {
        async fn export(&self, _: Vec<SpanData>) -> OTelSdkResult {
            sleep(self.0).await;
            Ok(())
        }
    }

    fn start(takes: Duration) -> (Arc<Queue>, Export) {
        let batches = Batches { queue_max: 5, batch_max: 2, delay: HOUR, timeout: HOUR / 2 };
        let queue = Arc::new(Queue::new(batches, Metrics::new().spans));
        let export = Export::start(Slow(takes), String::new(), Arc::clone(&queue));
        (queue, export)
    }

    fn spans(count: usize) -> Vec<SpanData> {
        vec![empty_span(SpanIds { trace: 1, span: 1, flags: 1 }, UNIX_EPOCH); count]
    }

    #[tokio::test(start_paused = true)]
    async fn a_complete_batch_leaves_at_once_and_the_rest_at_the_stop() {
        let (queue, export) = start(Duration::from_millis(1));
        queue.add(spans(3));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(queue.meters.exported.get(), 2);
        export.finish().await;
        assert_eq!(queue.meters.exported.get(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_batch_waits_for_the_delay_also_after_another_one() {
        let (queue, _export) = start(Duration::from_secs(2));
        queue.add(spans(1));
        sleep(HOUR + Duration::from_secs(1)).await;
        queue.add(spans(1));
        sleep(HOUR / 2).await;
        assert_eq!(queue.meters.exported.get(), 1);
        sleep(HOUR).await;
        assert_eq!(queue.meters.exported.get(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_collector_costs_spans_and_does_not_hold_up_the_stop() {
        let (queue, export) = start(HOUR);
        queue.add(spans(4));
        queue.add(spans(2));
        assert_eq!(queue.meters.queue_full.get(), 2);
        sleep(HOUR / 2 + Duration::from_secs(1)).await;
        assert_eq!(queue.meters.export_failed.get(), 2);
        let stopping = Instant::now();
        export.finish().await;
        assert!(stopping.elapsed() < Duration::from_millis(500));
    }

    #[test]
    fn losses_get_one_line_in_an_interval_and_none_is_left_out() {
        let now = Instant::now();
        let mut losses = LossReports::default();
        assert_eq!(losses.due(0, now), None);
        losses.cause = Some("refused".to_owned());
        assert_eq!(losses.due(3, now), Some((3, "refused".to_owned())));
        assert_eq!(losses.due(10, now + REPORT_INTERVAL / 2), None);
        let (spans, cause) = losses.due(10, now + REPORT_INTERVAL).unwrap();
        assert_eq!(spans, 7);
        assert!(cause.contains("queue was full"), "{cause}");
        assert_eq!(losses.due(10, now + 2 * REPORT_INTERVAL), None);
    }
}
