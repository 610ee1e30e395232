//! A server on loopback, and a client that can send invalid data.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::net::body::{BodyError, read_body};
use crate::net::limits::Limits;
use crate::net::serve::{DrainOutcome, Server};
use crate::net::target::authority;
use crate::net::tls::Tls;
use crate::telemetry::metrics::{ConnectionMeters, Metrics};

/// A value for limits that a test must not reach.
pub(super) const LONG: Duration = Duration::from_secs(3_600);

/// A value for limits that a test waits for.
pub(super) const SHORT: Duration = Duration::from_millis(150);

/// A running server. Dropping it closes all connections.
pub(super) struct RunningServer {
    pub(super) address: SocketAddr,
    pub(super) meters: ConnectionMeters,
    stop: Option<oneshot::Sender<()>>,
    server: JoinSet<DrainOutcome>,
}

impl RunningServer {
    pub(super) async fn start(limits: Limits, tls: Tls, router: Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let meters = Metrics::new().connections("test");
        let (stop, stopped) = oneshot::channel();
        let server = Server { service: router, tls, limits, meters: meters.clone() };
        let mut servers = JoinSet::new();
        servers.spawn(server.serve(listener, async {
            let _ = stopped.await; // A dropped sender stops the server too.
        }));
        Self { address, meters, stop: Some(stop), server: servers }
    }

    pub(super) async fn plain(limits: Limits) -> Self {
        Self::start(limits, Tls::Plain, echo()).await
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    pub(super) fn stop(&mut self) {
        self.stop.take().unwrap().send(()).unwrap();
    }

    pub(super) async fn ended(&mut self) -> DrainOutcome {
        self.server.join_next().await.unwrap().unwrap()
    }
}

/// Returns limits of which a test can reach only the sizes.
pub(super) fn patient() -> Limits {
    Limits {
        handshake: LONG,
        header_read: LONG,
        body_read: LONG,
        idle: LONG,
        write_stall: LONG,
        drain: LONG,
        ping_interval: LONG,
        ..Limits::public()
    }
}

/// Returns a service that responds with the host and the number of body bytes, or with the error of
/// the body.
pub(super) fn echo() -> Router {
    Router::new().fallback(|request: Request| async {
        let (parts, body) = request.into_parts();
        let host = authority(&parts).map(|a| a.to_string()).unwrap_or_default();
        body_answer(&host, body).await
    })
}

async fn body_answer(host: &str, body: Body) -> Response {
    match read_body(body).await {
        Ok(bytes) => format!("{host} {}", bytes.len()).into_response(),
        Err(BodyError::TooLong { .. }) => StatusCode::PAYLOAD_TOO_LARGE.into_response(),
        Err(BodyError::TooSlow { .. }) => StatusCode::REQUEST_TIMEOUT.into_response(),
        Err(BodyError::Broken(_)) => StatusCode::BAD_REQUEST.into_response(),
    }
}

/// Reads until the peer closes the connection, with or without an error.
pub(super) async fn read_to_close<Io: AsyncRead + Unpin>(io: &mut Io) -> String {
    let mut bytes = Vec::new();
    let mut buffer = [0; 4_096];
    while let Ok(read @ 1..) = io.read(&mut buffer).await {
        bytes.extend_from_slice(&buffer[..read]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads a response with a `Content-Length`, and nothing after it.
pub(super) async fn read_answer<Io: AsyncRead + Unpin>(io: &mut Io) -> String {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|l| l.strip_prefix("content-length: "));
            if body.len() >= length.map_or(0, |l| l.parse().unwrap()) {
                return text;
            }
        }
        let byte = io.read_u8().await.unwrap_or_else(|e| panic!("{e} after `{text}`"));
        bytes.push(byte);
    }
}

/// Sends a request and reads the response. The connection stays open.
pub(super) async fn ask<Io: AsyncRead + AsyncWrite + Unpin>(io: &mut Io) -> String {
    io.write_all(b"GET / HTTP/1.1\r\nHost: eu.example\r\n\r\n").await.unwrap();
    read_answer(io).await
}

/// Waits until `condition` holds. The test runner's timeout ends a test that waits too long.
pub(super) async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Returns a self-signed certificate for `localhost` and its key, both in PEM.
pub(super) fn self_signed() -> (String, String) {
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    (pair.cert.pem(), pair.signing_key.serialize_pem())
}

/// Returns metrics for parts that need them in tests that do not check them.
pub(super) fn metrics() -> Arc<Metrics> {
    Arc::new(Metrics::new())
}
