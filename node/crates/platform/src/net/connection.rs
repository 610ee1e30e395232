//! Serves a connection, from the handshake to its end.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::GracefulConnection;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tower::{Service, ServiceExt as _};

use crate::error_chain::with_causes;
use crate::net::activity::{Activity, TimeoutKind, WatchedSocket};
use crate::net::bodies::Bodies;
use crate::net::body::RequestBody;
use crate::net::limits::Limits;
use crate::net::listener::{RemoteOrigin, RemotePeer};
use crate::net::protocol::builder;
use crate::net::streaming::track_long_lived;
use crate::net::target::names_one_addressee;
use crate::net::tls::{ALPN_HTTP2, Tls};
use crate::telemetry::metrics::ConnectionMeters;

/// The time that an idle connection has to close after the server has asked for it.
pub(crate) const FAREWELL: Duration = Duration::from_secs(1);

/// The state that all connections of a listener share.
pub(crate) struct ListenerState<S> {
    service: S,
    tls: Option<TlsAcceptor>,
    limits: Limits,
    meters: ConnectionMeters,
    bodies: Arc<Bodies>,
    /// Detects the protocol by the first bytes, if there is no ALPN.
    either: Builder<TokioExecutor>,
    http1: Builder<TokioExecutor>,
    http2: Builder<TokioExecutor>,
}

impl<S> ListenerState<S> {
    pub(crate) fn new(service: S, tls: Tls, limits: Limits, meters: ConnectionMeters) -> Self {
        let tls = match tls {
            Tls::Plain => None,
            Tls::Terminate(config) => Some(TlsAcceptor::from(config)),
        };
        let either = builder(&limits);
        let http1 = either.clone().http1_only();
        let http2 = either.clone().http2_only();
        let bodies = Bodies::new(&limits);
        Self { service, tls, limits, meters, bodies, either, http1, http2 }
    }
}

/// The state that the requests of one connection share.
#[derive(Clone, Debug)]
struct Session<S> {
    service: S,
    remote: RemotePeer,
    limits: Limits,
    bodies: Arc<Bodies>,
    activity: Arc<Activity>,
}

/// Serves `io` until the peer ends it or [`Activity::end`] is called.
pub(crate) async fn serve_connection<S: Answers>(
    shared: Arc<ListenerState<S>>,
    io: impl Transport,
    origin: RemoteOrigin,
    activity: Arc<Activity>,
) {
    let Some(acceptor) = &shared.tls else {
        let remote = RemotePeer { origin, certificates: None };
        return serve_http(&shared, &shared.either, boxed(io), remote, activity).await;
    };
    let mut ending = activity.end_signal();
    let handshake = tokio::time::timeout(shared.limits.handshake, acceptor.accept(io));
    let stream = tokio::select! {
        _ = ending.wait_for(Option::is_some) => return,
        accepted = handshake => match accepted {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return handshake_failed(&shared.meters, origin, &error),
            Err(slow) => return handshake_failed(&shared.meters, origin, &slow),
        },
    };
    let (_, tls) = stream.get_ref();
    let certificates = tls.peer_certificates();
    let certificates = certificates.map(|chain| chain.iter().cloned().collect());
    let http2 = tls.alpn_protocol() == Some(ALPN_HTTP2);
    let builder = if http2 { &shared.http2 } else { &shared.http1 };
    let remote = RemotePeer { origin, certificates };
    serve_http(&shared, builder, boxed(stream), remote, activity).await;
}

/// Hides the kind of a socket, so that the HTTP library is compiled once for all of them.
fn boxed(io: impl Transport) -> Box<dyn Transport> {
    Box::new(io)
}

/// The byte stream of a connection, with or without TLS.
pub(crate) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<Io: AsyncRead + AsyncWrite + Unpin + Send + 'static> Transport for Io {}

/// A service that handles a listener's requests.
pub trait Answers:
    Service<
        Request<RequestBody>,
        Response = Response<Body>,
        Error = Infallible,
        Future: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
    > + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> Answers for S where
    S: Service<
            Request<RequestBody>,
            Response = Response<Body>,
            Error = Infallible,
            Future: Future<Output = Result<Response<Body>, Infallible>> + Send + 'static,
        > + Clone
        + Send
        + Sync
        + 'static
{
}

fn handshake_failed(
    meters: &ConnectionMeters,
    origin: RemoteOrigin,
    error: &(dyn std::error::Error + 'static),
) {
    meters.handshake_failures.inc();
    tracing::debug!(network = %origin, error = %with_causes(error), "TLS handshake failed");
}

fn serve_http<'a, S: Answers>(
    shared: &'a ListenerState<S>,
    builder: &'a Builder<TokioExecutor>,
    io: impl Transport,
    remote: RemotePeer,
    activity: Arc<Activity>,
) -> BoxFuture<'a, ()> {
    activity.connected();
    let session = Session {
        service: shared.service.clone(),
        remote,
        limits: shared.limits,
        bodies: Arc::clone(&shared.bodies),
        activity: Arc::clone(&activity),
    };
    let io = TokioIo::new(WatchedSocket::new(io, Arc::clone(&activity)));
    let service = service_fn(move |request: Request<Incoming>| {
        let activity = Arc::clone(&session.activity);
        let in_flight = activity.begin(request.version());
        let answer = answer(&session, request);
        async move { answer.await.map(|response| track_long_lived(response, in_flight, &activity)) }
    });
    let connection = builder.serve_connection(io, service);
    Box::pin(async move { drive(connection, &activity, shared).await })
}

/// Passes a request to the router, or refuses it if it does not name exactly one host.
fn answer<S: Answers>(
    session: &Session<S>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response<Body>, Infallible>> + Send + 'static + use<S> {
    let routed = names_one_addressee(&request).then(|| {
        let Session { limits, bodies, activity, .. } = session;
        let mut request = request.map(|body| RequestBody::new(body, limits, bodies, activity));
        request.extensions_mut().insert(session.remote.clone());
        session.service.clone().oneshot(request)
    });
    async move {
        match routed {
            Some(routed) => routed.await,
            None => Ok(bad_host_response()),
        }
    }
}

fn bad_host_response() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    let close = header::HeaderValue::from_static("close");
    response.headers_mut().insert(header::CONNECTION, close);
    response
}

/// Serves a connection until the peer or the listener ends it, or the peer is too slow.
async fn drive<C, S>(connection: C, activity: &Activity, shared: &ListenerState<S>)
where
    C: GracefulConnection,
    C::Error: std::fmt::Debug,
{
    let mut connection = pin!(connection);
    let mut ending = activity.end_signal();
    let mut is_ending = false;
    let mut farewell: Option<Instant> = None;
    loop {
        // An incomplete header always expires a full `header_read` after it started, so checking at
        // this interval misses none.
        let look = Instant::now() + shared.limits.header_read;
        let wake = next_look(activity.deadline(&shared.limits), farewell, look);
        tokio::select! {
            ended = connection.as_mut() => {
                if let Err(error) = ended {
                    shared.meters.protocol_errors.inc();
                    tracing::debug!(?error, "connection ended with an error");
                }
                return;
            }
            Ok(within) = ending.wait_for(Option::is_some), if !is_ending => {
                is_ending = true;
                farewell = within.map(|within| Instant::now() + within);
                connection.as_mut().graceful_shutdown();
            }
            () = tokio::time::sleep_until(wake) => {
                let now = Instant::now();
                let lapse = activity.deadline(&shared.limits).filter(|(at, _)| *at <= now);
                match lapse.map(|(_, lapse)| lapse) {
                    // A request that arrived while the connection was closing is still answered.
                    _ if farewell.is_some_and(|at| at <= now) => match activity.idle_since() {
                        Some(_) => return,
                        None => farewell = None,
                    },
                    Some(TimeoutKind::Idle) if farewell.is_none() => {
                        farewell = Some(now + FAREWELL);
                        connection.as_mut().graceful_shutdown();
                    }
                    Some(TimeoutKind::Slow) => {
                        shared.meters.timeouts.inc();
                        return;
                    }
                    Some(TimeoutKind::Idle) | None => {}
                }
            }
        }
    }
}

/// The time of the connection's next check: its deadline, the end of its closing time, or `look`.
fn next_look(
    deadline: Option<(Instant, TimeoutKind)>,
    farewell: Option<Instant>,
    look: Instant,
) -> Instant {
    // While the connection is closing, its idle deadline has already passed and must not wake the
    // task again.
    let deadline = deadline.filter(|(_, lapse)| farewell.is_none() || *lapse != TimeoutKind::Idle);
    [farewell, deadline.map(|(at, _)| at)].into_iter().flatten().fold(look, Ord::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_timeout_is_ignored_during_graceful_close() {
        let now = Instant::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        let idle = Some((now, TimeoutKind::Idle));
        let slow = Some((after(1), TimeoutKind::Slow));
        assert_eq!(next_look(idle, None, after(9)), now);
        assert_eq!(next_look(idle, Some(after(2)), after(9)), after(2));
        assert_eq!(next_look(slow, Some(after(2)), after(9)), after(1));
        assert_eq!(next_look(None, None, after(9)), after(9));
    }
}
