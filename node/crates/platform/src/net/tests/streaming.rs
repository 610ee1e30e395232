//! Tests of long-lived responses: they continue while the peer reads them, and are closed when it
//! stops.

use std::{convert::Infallible, time::Duration};

use axum::{
    Router,
    body::Body,
    response::{IntoResponse as _, Response},
    routing::get,
};
use bytes::Bytes;
use futures_util::stream::{repeat, unfold};
use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    task::JoinSet,
};

use super::harness::{RunningServer, SHORT, patient, read_to_close, until};
use crate::net::{LongLivedResponse, limits::Limits, tls::Tls};

/// The number of chunks. The pauses between them are longer than the idle time, and the whole
/// response takes longer than `FAREWELL`.
const PIECES: usize = 8;

fn slow_pieces() -> Body {
    let pieces = unfold(0, |count| async move {
        tokio::time::sleep(SHORT * 2).await;
        (count < PIECES).then(|| (Ok::<_, Infallible>(Bytes::from_static(b"piece;")), count + 1))
    });
    Body::from_stream(pieces)
}

fn without_end() -> Body {
    Body::from_stream(repeat(Ok::<_, Infallible>(Bytes::from_static(&[b'x'; 4_096]))))
}

fn long_lived(body: Body) -> Response {
    let mut response = Response::new(body);
    response.extensions_mut().insert(LongLivedResponse);
    response
}

fn router() -> Router {
    Router::new()
        .route("/slow", get(async || Response::new(slow_pieces())))
        .route("/long", get(async || long_lived(slow_pieces())))
        .route("/endless", get(async || long_lived(without_end())))
        .route("/short", get(async || "short".into_response()))
}

async fn start(limits: Limits) -> RunningServer {
    RunningServer::start(limits, Tls::Plain, router()).await
}

#[tokio::test]
async fn streaming_response_is_not_idle() {
    let server = start(Limits { idle: SHORT, ..patient() }).await;
    for (path, whole) in [("/long", true), ("/slow", false)] {
        let mut stream = server.connect().await;
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let answer = read_to_close(&mut stream).await;
        // A response without the mark is cut off. Otherwise the test would prove nothing.
        assert_eq!(answer.matches("piece;").count() == PIECES, whole, "{path}: {answer}");
    }
    until(|| server.meters.open.get() == 0).await;
}

#[tokio::test]
async fn a_peer_that_does_not_read_a_long_answer_is_cut() {
    let server = start(Limits { write_stall: SHORT, header_read: SHORT, ..patient() }).await;
    let mut stream = server.connect().await;
    stream.write_all(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    until(|| server.meters.timeouts.get() == 1).await;
    until(|| server.meters.open.get() == 0).await;
}

#[tokio::test]
async fn peer_that_stalls_one_stream_is_disconnected() {
    let server = start(Limits { write_stall: SHORT, header_read: SHORT, ..patient() }).await;
    let io = TokioIo::new(server.connect().await);
    let builder = http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(io).await.unwrap();
    let mut driving = JoinSet::new();
    driving.spawn(async move { connection.await.is_err() });
    let ask = |path: &str| {
        let uri = format!("http://a{path}");
        Request::get(uri).body(Empty::<Bytes>::new()).unwrap()
    };
    let unread = sender.send_request(ask("/endless")).await.unwrap();
    // Other requests keep the connection busy, and the peer reads all of their responses.
    while let Ok(answer) = sender.send_request(ask("/short")).await {
        let Ok(body) = answer.into_body().collect().await else { break };
        assert_eq!(body.to_bytes(), "short");
    }
    until(|| server.meters.open.get() == 0).await;
    assert_eq!(server.meters.timeouts.get(), 1);
    drop(unread);
}

#[tokio::test]
async fn streaming_response_continues_while_read() {
    let limit = Duration::from_secs(1);
    let server = start(Limits { write_stall: limit, header_read: limit, ..patient() }).await;
    // If the machine pauses, this peer does not read either.
    for _ in 0..10 {
        if Box::pin(stream_stays_open(&server, limit * 2)).await {
            return;
        }
    }
    panic!("each response was cut off");
}

/// Reads a response without end for this time. Returns false if it ends.
async fn stream_stays_open(server: &RunningServer, time: Duration) -> bool {
    let mut stream = server.connect().await;
    stream.write_all(b"GET /endless HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let began = std::time::Instant::now();
    let mut buffer = [0; 65_536];
    while began.elapsed() < time {
        if !matches!(stream.read(&mut buffer).await, Ok(1..)) {
            return false;
        }
    }
    true
}
