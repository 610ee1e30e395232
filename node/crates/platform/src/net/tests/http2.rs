//! Tests of HTTP/2 with prior knowledge and hand-written frames (RFC 9113).

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{
    future::{Either, select},
    stream,
};
use http::{Request, StatusCode};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, Empty, StreamBody, combinators::BoxBody};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;

use super::harness::{RunningServer, SHORT, patient, until};
use crate::net::limits::Limits;
use crate::net::serve::DrainOutcome;

const HEADERS: u8 = 0x1;
const RST_STREAM: u8 = 0x3;
const SETTINGS: u8 = 0x4;
const GOAWAY: u8 = 0x7;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_STREAM_AND_HEADERS: u8 = 0x5;
const ENHANCE_YOUR_CALM: u32 = 0xb;

/// `GET http://a/` in HPACK: three entries of the static table and a literal `:authority`.
const GET: &[u8] = b"\x82\x86\x84\x41\x01a";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let mut frame = length[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// Returns the error code of the GOAWAY frame that ends the connection, if there is one.
async fn goaway(io: &mut (impl tokio::io::AsyncRead + Unpin)) -> Option<u32> {
    let mut head = [0; 9];
    while io.read_exact(&mut head).await.is_ok() {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; usize::try_from(length).unwrap()];
        io.read_exact(&mut payload).await.ok()?;
        if head[3] == GOAWAY {
            return Some(u32::from_be_bytes(payload[4..8].try_into().unwrap()));
        }
    }
    None
}

#[tokio::test]
async fn streams_reset_before_they_are_served_end_the_connection() {
    // The limit is lower than the HTTP library's default of 20, so that the test checks the
    // configured one.
    let server = RunningServer::plain(Limits { reset_streams_max: 4, ..patient() }).await;
    let mut stream = server.connect().await;
    let mut bytes = hello(&[]);
    for id in (1..=31).step_by(2) {
        bytes.extend(frame(HEADERS, END_STREAM_AND_HEADERS, id, GET));
        bytes.extend(frame(RST_STREAM, 0, id, &8_u32.to_be_bytes()));
    }
    // The server may stop reading before the end.
    let _ = stream.write_all(&bytes).await;
    assert_eq!(goaway(&mut stream).await, Some(ENHANCE_YOUR_CALM));
    until(|| server.meters.open.get() == 0).await;
}

/// Returns the preface and `settings` that start every connection.
fn hello(settings: &[u8]) -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, settings)].concat()
}

#[tokio::test]
async fn a_header_block_without_end_ends_the_connection() {
    let server = RunningServer::plain(patient()).await;
    let mut stream = server.connect().await;
    let mut bytes = hello(&[]);
    bytes.extend(frame(HEADERS, END_STREAM, 1, GET));
    for _ in 0..10_000 {
        bytes.extend(frame(CONTINUATION, 0, 1, b"\x00\x01x\x01y"));
    }
    // The server may stop reading before the end.
    let _ = stream.write_all(&bytes).await;
    assert!(goaway(&mut stream).await.is_some_and(|error| error != 0));
    until(|| server.meters.open.get() == 0).await;
}

#[tokio::test]
async fn flow_blocked_response_does_not_hold_the_connection() {
    const INITIAL_WINDOW_SIZE_0: &[u8] = &[0, 4, 0, 0, 0, 0];
    let server = RunningServer::plain(Limits { idle: SHORT, ..patient() }).await;
    let mut stream = server.connect().await;
    let mut bytes = hello(INITIAL_WINDOW_SIZE_0);
    bytes.extend(frame(HEADERS, END_STREAM_AND_HEADERS, 1, GET));
    stream.write_all(&bytes).await.unwrap();
    until(|| server.meters.open.get() == 1).await;
    until(|| server.meters.open.get() == 0).await;
}

#[tokio::test]
async fn idle_connections_do_not_hold_up_the_stop() {
    let mut server = RunningServer::plain(patient()).await;
    let mut tasks = JoinSet::new();
    let mut sender = connect(&server, &mut tasks).await;
    let get = Request::get("http://eu.example/").body(Empty::new()).unwrap();
    assert_eq!(sender.send_request(get).await.unwrap().status(), StatusCode::OK);
    server.stop();
    assert_eq!(server.ended().await, DrainOutcome { cut: 0 });
}

async fn connect<B>(server: &RunningServer, tasks: &mut JoinSet<()>) -> http2::SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let io = TokioIo::new(server.connect().await);
    let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tasks.spawn(async move {
        let _ = connection.await; // The requests report a failed connection.
    });
    sender
}

#[tokio::test]
async fn requests_on_one_connection_run_concurrently() {
    let server = RunningServer::plain(patient()).await;
    let mut tasks = JoinSet::new();
    let mut sender = connect(&server, &mut tasks).await;
    let get = || Request::get("http://eu.example/").body(Empty::new()).unwrap();
    let one = sender.send_request(get());
    let two = sender.send_request(get());
    let (one, two) = tokio::join!(one, two);
    for answer in [one.unwrap(), two.unwrap()] {
        assert_eq!(answer.status(), StatusCode::OK);
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "eu.example 0");
    }
}

#[tokio::test]
async fn abandoned_body_ends_only_its_request() {
    let server = RunningServer::plain(Limits { bodies_max: 1, ..patient() }).await;
    let mut tasks = JoinSet::new();
    let mut sender = connect::<BoxBody<Bytes, Infallible>>(&server, &mut tasks).await;
    let silent = || StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let post = || Request::post("http://eu.example/").body(silent().boxed()).unwrap();
    let one = sender.send_request(post());
    let two = sender.send_request(post());
    let (Either::Left((answer, _other)) | Either::Right((answer, _other))) =
        select(Box::pin(one), Box::pin(two)).await;
    assert_eq!(answer.unwrap().status(), StatusCode::REQUEST_TIMEOUT);
    let get = Request::get("http://eu.example/").body(Empty::new().boxed()).unwrap();
    assert_eq!(sender.send_request(get).await.unwrap().status(), StatusCode::OK);
}

#[tokio::test]
async fn a_header_list_over_the_limit_is_refused() {
    // The limit is lower than the HTTP library's default of 16 KiB, so that the test checks the
    // configured one.
    let server = RunningServer::plain(Limits { header_bytes_max: 8 * 1024, ..patient() }).await;
    let mut tasks = JoinSet::new();
    let mut sender = connect(&server, &mut tasks).await;
    let mut request = Request::get("http://eu.example/");
    for index in 0..10 {
        request = request.header(format!("x-{index}"), "a".repeat(1_000));
    }
    let answer = sender.send_request(request.body(Empty::new()).unwrap()).await;
    let refused = answer.map(|answer| answer.status());
    assert_eq!(refused.unwrap(), StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
}

#[tokio::test]
async fn a_connection_without_streams_is_closed_when_idle() {
    let server = RunningServer::plain(Limits { idle: SHORT, ..patient() }).await;
    let mut tasks = JoinSet::new();
    let mut sender = connect(&server, &mut tasks).await;
    let get = Request::get("http://eu.example/").body(Empty::new()).unwrap();
    assert_eq!(sender.send_request(get).await.unwrap().status(), StatusCode::OK);
    tasks.join_next().await.unwrap().unwrap();
    assert_eq!(server.meters.timeouts.get(), 0);
}
