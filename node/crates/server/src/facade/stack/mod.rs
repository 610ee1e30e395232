//! The middleware around all endpoints, from the outermost to the innermost layer.
//!
//! The stack limits the work in progress, and adds an id and headers to each response. If a request
//! does not reach a handler, the given renderer creates the response, so that it has the same
//! format as every other error.

#[cfg(test)]
mod tests;

use std::{convert::Infallible, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use axum::{Router, body::Body};
use bytes::Bytes;
use exequatur_audit::ORDER_MARGIN;
use exequatur_exchange::gateway::PathQuestion;
use exequatur_platform::{entropy::Entropy, net::whole, telemetry::metrics::Metrics};
use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Version, header};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use tower::{
    BoxError, Service, ServiceBuilder, ServiceExt as _,
    limit::ConcurrencyLimitLayer,
    load_shed::{LoadShedLayer, error::Overloaded},
    service_fn,
    timeout::{TimeoutLayer, error::Elapsed},
    util::MapResponseLayer,
};

use super::message::{credentials::OF_GATEWAY, request_id::RequestId};

/// The maximum number of simultaneous requests. With 120 µs of CPU time each, two cores finish them
/// within 0.1 s. More requests would only wait and use memory.
const IN_FLIGHT_MAX: usize = 1_024;

/// The time limit for a response after the whole request has arrived: two fetches of 5 s from a
/// provider, then an HSM's deadline of 2 s with one retry, and a slow disk.
const REQUEST: Duration = Duration::from_secs(16);
// Otherwise a request within its time limit could be refused because its record is late.
const _: () = assert!(REQUEST.as_secs() < ORDER_MARGIN.seconds() as u64);

/// The time that a client should wait after an overload. Load shedding usually ends quickly.
const OVERLOAD_RETRY_AFTER_SECONDS: u32 = 1;

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Responses are data: browsers must not guess their type, execute them or show them in a frame.
const SECURITY_HEADERS: [(HeaderName, HeaderValue); 3] = [
    (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'"),
    ),
    (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
];

/// The limits of the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StackLimits {
    /// The maximum number of complete requests in progress. Further requests are rejected. Requests
    /// for documents are counted separately.
    pub in_flight_max: usize,
    /// The time limit for a response.
    pub request: Duration,
}

/// Gives each request its routes, which may change while the stack serves.
pub type Routes = Arc<dyn Fn() -> Router + Send + Sync>;

/// The dependencies of the stack.
pub struct StackParts<F> {
    /// The limits.
    pub limits: StackLimits,
    /// The source of request ids.
    pub entropy: Arc<dyn Entropy>,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// True once the node is about to stop. Each response over HTTP/1 then closes its connection.
    pub draining: watch::Receiver<bool>,
    /// Creates the response for a request that reached no handler, or whose handler did not
    /// respond.
    pub render: F,
}

/// The reason why the stack responds instead of the endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StackRefusal {
    /// The body is compressed or otherwise encoded: status 415.
    ContentEncoded,
    /// The source of randomness failed: status 503.
    NoEntropy,
    /// Too many requests are in progress: status 503 with `Retry-After`.
    Overloaded,
    /// The handler panicked: status 500.
    Panicked,
    /// The handler took too long: status 503 with `Retry-After`.
    TimedOut,
}

impl StackLimits {
    /// Returns the limits of a public listener.
    #[must_use]
    pub const fn public() -> Self {
        Self { in_flight_max: IN_FLIGHT_MAX, request: REQUEST }
    }
}

impl StackRefusal {
    /// Returns the value of `Retry-After`, or `None` if a retry cannot help.
    pub(crate) const fn retry_after_seconds(self) -> Option<u32> {
        match self {
            Self::Overloaded | Self::TimedOut | Self::NoEntropy => {
                Some(OVERLOAD_RETRY_AFTER_SECONDS)
            }
            Self::ContentEncoded | Self::Panicked => None,
        }
    }
}

/// Returns routes that never change.
pub fn fixed(routes: Router) -> Routes {
    Arc::new(move || routes.clone())
}

/// Adds the layers to `routes`. Handlers find the [`RequestId`] in the extensions.
pub fn stack<F, B>(
    routes: Routes,
    parts: StackParts<F>,
) -> impl Service<
    Request<B>,
    Response = Response<Body>,
    Error = Infallible,
    Future: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
>
+ Clone
+ Send
+ Sync
+ 'static
+ use<F, B>
where
    F: Fn(StackRefusal, Option<&RequestId>) -> Response<Body> + Clone + Send + Sync + 'static,
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let StackParts { limits, entropy, metrics, draining, render } = parts;
    let limited = |routes: Routes| {
        let panics = metrics.handler_panics.clone();
        ServiceBuilder::new()
            // This layer must be directly above the concurrency limit, whose readiness it checks:
            // excess requests are rejected, never queued.
            .layer(LoadShedLayer::new())
            .layer(ConcurrencyLimitLayer::new(limits.in_flight_max))
            // This layer must be below the concurrency limit, so that a request that times out no
            // longer counts.
            .layer(TimeoutLayer::new(limits.request))
            .service(service_fn(move |request: Request<Body>| {
                answer(routes(), request, panics.clone())
            }))
    };
    // Documents have a separate limit, because they must be available even if all other requests
    // wait.
    let documents = limited(Arc::clone(&routes));
    let others = limited(routes);
    // Every response has an id and the security headers, even if a layer rejects the request.
    service_fn(move |mut request: Request<B>| {
        // The id is drawn before any limit applies, so that an overload response has one too.
        let id = RequestId::draw(entropy.as_ref()).ok();
        // HTTP/2 has no such header: its connections end by GOAWAY.
        let closes = request.version() < Version::HTTP_2 && *draining.borrow();
        let service = if is_open(&request) { documents.clone() } else { others.clone() };
        let render = render.clone();
        async move {
            let answer = match id {
                None => Err(StackRefusal::NoEntropy),
                // The body is not read.
                Some(_) if !is_identity_encoded(&request) => Err(StackRefusal::ContentEncoded),
                Some(id) => {
                    request.extensions_mut().insert(id);
                    // The whole request is read above the limits, so that a slow sender does not
                    // count.
                    let answer = service.oneshot(whole(request).await).await;
                    answer.map_err(|error| classify_layer_error(&error))
                }
            };
            let mut response = answer.unwrap_or_else(|unserved| render(unserved, id.as_ref()));
            add_headers(response.headers_mut(), id.as_ref());
            if closes {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
            }
            Ok::<_, Infallible>(response)
        }
    })
}

/// A handler panicked. The panic message is written to standard error only.
#[derive(Debug, thiserror::Error)]
#[error("the request's handler panicked")]
struct HandlerPanic;

/// Calls the handler of a request. A panic ends only this request and not its connection, which
/// others may share.
async fn answer(
    routes: Router,
    request: Request<Body>,
    panics: Counter,
) -> Result<Response<Body>, HandlerPanic> {
    // This is unwind safe: state that a panicking handler may have left incomplete is behind locks
    // that become poisoned, or in a transaction that is rolled back.
    let caught = AssertUnwindSafe(routes.oneshot(request)).catch_unwind().await;
    let Ok(response) = caught.map_err(|_payload| {
        panics.inc();
        tracing::error!("the handler of a request panicked");
        HandlerPanic
    })?;
    Ok(response)
}

/// Returns the outcome for an error of a layer.
fn classify_layer_error(error: &BoxError) -> StackRefusal {
    if error.is::<Elapsed>() {
        StackRefusal::TimedOut
    } else if error.is::<HandlerPanic>() {
        StackRefusal::Panicked
    } else {
        debug_assert!(error.is::<Overloaded>(), "unexpected error in the HTTP stack: {error}");
        StackRefusal::Overloaded
    }
}

fn add_headers(headers: &mut HeaderMap, id: Option<&RequestId>) {
    if let Some(id) = id.and_then(RequestId::header) {
        headers.insert(X_REQUEST_ID, id);
    }
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, value);
    }
    // A response without a caching policy contains a token or data about a token, and must not be
    // stored (RFC 6749 section 5.1).
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // For HTTP/1.0 caches, which RFC 6749 section 5.1 also covers.
        headers.insert(header::PRAGMA, HeaderValue::from_static("no-cache"));
    }
}

/// Returns whether a request has no `Content-Encoding` except `identity`. Bodies are never
/// decompressed, because a small body could expand to a very large one. The body of a GET request
/// has no meaning here: a gateway that asks about another request may copy its headers.
fn is_identity_encoded<B>(request: &Request<B>) -> bool {
    let mut codings = request.headers().get_all(header::CONTENT_ENCODING).iter();
    reads(request)
        || has_question_in_path(request)
        || codings.all(|coding| coding.as_bytes().eq_ignore_ascii_case(b"identity"))
}

/// Returns true if a request can only be for a public document, because it is a GET or HEAD request
/// without credentials. A gateway with a certificate sends none.
fn is_open<B>(request: &Request<B>) -> bool {
    let has = |name: &HeaderName| request.headers().contains_key(name);
    let has_credentials = has(&header::AUTHORIZATION) || OF_GATEWAY.iter().any(has);
    let is_question = || has_question_in_path(request) || request.uri().path().ends_with("/verify");
    reads(request) && !has_credentials && !is_question()
}

/// Returns whether a request may be a gateway's, with its parameters in the path. Such a request
/// has the method and maybe the headers of another request, and its body is ignored. The stack does
/// not know the issuers' paths, and one of them may have a segment `verify`, so the next segment
/// counts too.
fn has_question_in_path<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    let mut pairs = path.split('/').zip(path.split('/').skip(1));
    pairs.any(|(parent, segment)| parent == "verify" && PathQuestion::begins(segment))
}

/// Returns true for a GET or HEAD request.
fn reads<B>(request: &Request<B>) -> bool {
    matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Allows scripts of any web origin to read the responses of `documents`. Use this only for public
/// documents: key sets, metadata and status lists. `documents` must have a route.
pub fn readable_from_any_origin<S: Clone + Send + Sync + 'static>(
    documents: Router<S>,
) -> Router<S> {
    // `layer` would also apply to the fallback that the merged router inherits.
    documents.route_layer(MapResponseLayer::new(|mut response: Response<Body>| {
        let any = HeaderValue::from_static("*");
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, any);
        response
    }))
}
