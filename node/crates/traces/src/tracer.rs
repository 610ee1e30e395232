//! The layer around a public listener that makes a request a span.

use std::{
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::{Duration, UNIX_EPOCH},
};

use exequatur_platform::{
    entropy::draw,
    net::serve::Answers,
    seams::Seams,
    sync::lock,
    telemetry::{
        spans::{Recording, known_method},
        trace::{SAMPLED, SpanIds},
    },
};
use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use opentelemetry::trace::{SpanKind, TraceId};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, ShouldSample as _};
use tower::Service;

use crate::{
    conventions::{DatabaseSystem, ResponseFacts, ServedRequest},
    export::Queue,
    settings::Sampling,
};

/// The maximum number of requests without an authenticated client that are exported in a second. Any
/// caller can have its request sampled, by its flag or by its choice of the trace id. Without a limit,
/// it could fill the queue, and the storage behind the collector.
const ANONYMOUS_PER_SECOND: u32 = 100;

/// Samples the requests of a node, and queues their spans. All clones share one queue.
#[derive(Clone)]
pub struct Tracer(Arc<TracerState>);

struct TracerState {
    sampling: Sampling,
    database: DatabaseSystem,
    seams: Seams,
    queue: Arc<Queue>,
    /// A second of the monotonic clock, and the number of anonymous requests in it.
    anonymous: Mutex<(u64, u32)>,
}

impl Tracer {
    pub(crate) fn new(
        sampling: Sampling,
        database: DatabaseSystem,
        seams: &Seams,
        queue: Arc<Queue>,
    ) -> Self {
        let seams = seams.clone();
        Self(Arc::new(TracerState {
            sampling,
            database,
            seams,
            queue,
            anonymous: Mutex::default(),
        }))
    }

    /// Begins the span of a request, if the request is sampled.
    fn begin<B>(&self, request: &Request<B>, is_tls: bool) -> Option<RequestSpan> {
        let Seams { clock, entropy, .. } = &self.0.seams;
        let parent = SpanIds::from_headers(request.headers());
        // An id must not be zero.
        let trace = match parent {
            Some(parent) => parent.trace,
            None => u128::from_be_bytes(draw(entropy.as_ref()).ok()?).max(1),
        };
        let flags = parent.map(|parent| parent.flags);
        if !is_sampled(self.0.sampling, trace, flags) {
            return None;
        }
        let span = u64::from_be_bytes(draw(entropy.as_ref()).ok()?).max(1);
        let ids = SpanIds { trace, span, flags: flags.unwrap_or_default() | SAMPLED };
        let served = ServedRequest {
            ids,
            parent: parent.map(|parent| parent.span),
            method: known_method(request.method()),
            version: request.version(),
            is_tls,
            start_time: UNIX_EPOCH + clock.moment().wall,
            began: clock.monotonic(),
            response: None,
        };
        let recording = Recording::new(ids, Arc::clone(clock), Arc::clone(entropy));
        Some(RequestSpan { tracer: Arc::clone(&self.0), recording, served })
    }
}

impl TracerState {
    fn admits_anonymous(&self, now: Duration) -> bool {
        let mut window = lock(&self.anonymous);
        if now.as_secs() > window.0 {
            *window = (now.as_secs(), 0);
        }
        window.1 = window.1.saturating_add(1);
        window.1 <= ANONYMOUS_PER_SECOND
    }
}

/// Decides whether a request is recorded. `flags` are those of the caller's `traceparent`.
fn is_sampled(sampling: Sampling, trace: u128, flags: Option<u8>) -> bool {
    if let Some(flags) = flags.filter(|_| sampling.follows_parent) {
        return flags & SAMPLED != 0;
    }
    let sampler = Sampler::TraceIdRatioBased(sampling.ratio);
    let result = sampler.should_sample(None, TraceId::from(trace), "", &SpanKind::Server, &[], &[]);
    result.decision == SamplingDecision::RecordAndSample
}

/// The span of a request. It ends when it is dropped, so also if the caller leaves.
struct RequestSpan {
    tracer: Arc<TracerState>,
    recording: Arc<Recording>,
    served: ServedRequest,
}

impl RequestSpan {
    fn note_response<B>(&mut self, response: &Response<B>) {
        self.served.response = Some(ResponseFacts {
            status: response.status(),
            grpc_status: response.headers().get("grpc-status").cloned(),
            request_id: response.headers().get("x-request-id").cloned(),
        });
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        let tracer = &self.tracer;
        let now = tracer.seams.clock.monotonic();
        let facts = self.recording.finish();
        // The limit applies at the end of the request, because only then is it known whether a
        // client has authenticated.
        if facts.is_authenticated || tracer.admits_anonymous(now) {
            tracer.queue.add(self.served.spans(&facts, now, tracer.database));
        } else {
            tracer.queue.meters.anonymous_limit.inc_by(facts.children.len() as u64 + 1);
        }
    }
}

/// A service whose sampled requests are spans. Any other request gets the future of the inner service
/// itself, without an allocation.
#[derive(Clone)]
pub struct Traced<S> {
    inner: S,
    tracer: Option<Tracer>,
    is_tls: bool,
}

impl<S: Answers> Traced<S> {
    /// Wraps the service of a listener. Without a tracer, nothing is recorded.
    pub const fn new(inner: S, tracer: Option<Tracer>, is_tls: bool) -> Self {
        Self { inner, tracer, is_tls }
    }
}

impl<S, B, R> Service<Request<B>> for Traced<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    S::Future: Send + 'static,
    S::Error: 'static,
    R: 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        match self.tracer.as_ref().and_then(|tracer| tracer.begin(&request, self.is_tls)) {
            None => Either::Left(self.inner.call(request)),
            Some(span) => Either::Right(recorded(span, Box::pin(self.inner.call(request)))),
        }
    }
}

fn recorded<R: 'static, E: 'static>(
    mut span: RequestSpan,
    answering: BoxFuture<'static, Result<Response<R>, E>>,
) -> BoxFuture<'static, Result<Response<R>, E>> {
    Box::pin(async move {
        // If the caller leaves, this future is dropped before the span, so the span has its children.
        let result = Arc::clone(&span.recording).of(answering).await;
        if let Ok(response) = &result {
            span.note_response(response);
        }
        result
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_of_the_caller_decides_only_for_a_parent_based_sampler() {
        let low = 1;
        let high = u128::MAX;
        for (follows_parent, ratio, trace, flags, expected) in [
            (true, 0.01, low, None, true),
            (true, 0.01, high, None, false),
            (true, 0.0, high, Some(SAMPLED), true),
            (true, 1.0, low, Some(0b10), false),
            (false, 0.01, high, Some(SAMPLED), false),
            (false, 0.0, low, Some(SAMPLED), false),
            (false, 1.0, high, Some(0), true),
        ] {
            let sampling = Sampling { follows_parent, ratio };
            assert_eq!(is_sampled(sampling, trace, flags), expected, "{sampling:?} {flags:?}");
        }
    }
}
