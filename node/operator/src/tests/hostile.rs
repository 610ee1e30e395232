//! Tests of requests that the command line would never send.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use tokio::{io::AsyncReadExt as _, net::UnixStream, task::JoinSet};

use super::{
    super::{
        AdminClient, OperatorEndpoint,
        wire::{self, act_request::Action},
    },
    lab::{Lab, id},
};

/// The outcome of a raw request: the HTTP status, the gRPC status and the cause.
#[derive(Debug, PartialEq, Eq)]
struct RawResponse {
    http: u16,
    grpc: Option<String>,
    cause: Option<String>,
}

struct RawClient {
    sender: http2::SendRequest<Full<Bytes>>,
    _tasks: JoinSet<()>,
}

impl RawClient {
    async fn new(lab: &Lab) -> Self {
        let io = TokioIo::new(UnixStream::connect(lab.path("admin.sock")).await.unwrap());
        let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async { drop(connection.await) });
        Self { sender, _tasks: tasks }
    }

    async fn send(
        &mut self,
        request: http::Request<Full<Bytes>>,
    ) -> Result<RawResponse, hyper::Error> {
        let (parts, body) = self.sender.send_request(request).await?.into_parts();
        let collected = body.collect().await?;
        let find = |name: &str| {
            let trailers = collected.trailers().and_then(|t| t.get(name));
            let found = parts.headers.get(name).or(trailers)?;
            Some(found.to_str().unwrap().to_owned())
        };
        let (grpc, cause) = (find("grpc-status"), find("exequatur-cause"));
        Ok(RawResponse { http: parts.status.as_u16(), grpc, cause })
    }

    /// Sends a gRPC call with these bytes as its message, and returns the outcome.
    async fn call(&mut self, method: &str, message: &[u8]) -> RawResponse {
        let mut body = vec![0];
        body.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
        body.extend_from_slice(message);
        self.send(request(&format!("/exequatur.admin.v1.Admin/{method}"), body)).await.unwrap()
    }
}

fn request(path: &str, body: Vec<u8>) -> http::Request<Full<Bytes>> {
    http::Request::post(format!("http://node{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header(crate::service::OPERATOR_NAME, "ops-1")
        .body(Full::from(body))
        .unwrap()
}

const INVALID_ARGUMENT: &str = "3";
const OUT_OF_RANGE: &str = "11";
const UNIMPLEMENTED: &str = "12";
const INTERNAL: &str = "13";

#[tokio::test]
async fn invalid_messages_are_refused_and_recorded() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    let request_id = id().to_bytes();
    let act = |action| wire::ActRequest { request_id: request_id.clone(), action: Some(action) };
    let remove = Action::Remove;
    let cases = [
        act(Action::RaiseLevel(u32::MAX)),
        act(remove(0)),
        wire::ActRequest { request_id: Bytes::new(), action: Some(remove(3)) },
        wire::ActRequest { request_id: request_id.slice(1..), action: Some(remove(3)) },
    ];
    let count = cases.len();
    for message in cases {
        let raw = asker.call("Act", &message.encode_to_vec()).await;
        assert_eq!(raw.grpc.as_deref(), Some(INVALID_ARGUMENT), "{message:x?}");
        assert_eq!(raw.cause.as_deref(), Some("malformed"));
    }
    assert!(lab.cluster.asked().is_empty());
    let records = lab.records().await;
    assert_eq!(records.len(), count);
    for record in records {
        assert_eq!(
            (&record["event"], &record["cause"]),
            (&"operator_refused".into(), &"malformed".into())
        );
    }
    // A newer client may send an action that this node does not know.
    let raw = asker.call("Act", &[]).await;
    assert_eq!((raw.grpc.as_deref(), raw.cause), (Some(UNIMPLEMENTED), None));
}

#[tokio::test]
async fn malformed_bytes_reach_no_handler() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    for garbage in [&[0xff; 10][..], &[0x0a, 0x7f], &[0x11, 1, 2, 3], &[0x80; 64]] {
        let raw = asker.call("Act", garbage).await;
        assert_eq!(raw.grpc.as_deref(), Some(INTERNAL), "{garbage:x?}");
        assert_eq!(raw.cause, None);
    }
    // The length prefix exceeds the message, or the flag marks the message as compressed.
    for body in [vec![0, 0, 0, 0, 9, 1], vec![1, 0, 0, 0, 1, 0], vec![0xff; 5], vec![0]] {
        let raw = asker.send(request("/exequatur.admin.v1.Admin/Act", body)).await.unwrap();
        assert!(raw.grpc.is_some_and(|status| status != "0"));
    }
    assert!(lab.cluster.asked().is_empty() && lab.records().await.is_empty());
}

#[tokio::test]
async fn message_and_header_sizes_are_limited() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    let long = wire::ActRequest { request_id: vec![0; 5_000].into(), action: None };
    let raw = asker.call("Act", &long.encode_to_vec()).await;
    assert_eq!(raw.grpc.as_deref(), Some(OUT_OF_RANGE));
    let raw = asker.call("Act", &[0; 1_000_000]).await;
    assert_ne!(raw.grpc.as_deref(), Some("0"));
    let mut asker = RawClient::new(&lab).await;
    let mut long = request("/exequatur.admin.v1.Admin/Act", vec![0; 5]);
    long.headers_mut().insert("x-long", "x".repeat(64 * 1024).parse().unwrap());
    match asker.send(long).await {
        Ok(raw) => assert_eq!(raw.http, 431),
        Err(error) => assert!(!error.is_user(), "{error:?}"),
    }
    assert!(lab.cluster.asked().is_empty());
    // The service still works.
    lab.on_socket().await.status().await.unwrap();
}

#[tokio::test]
async fn only_the_admin_service_is_served() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    assert_eq!(asker.call("Shutdown", &[]).await.grpc.as_deref(), Some(UNIMPLEMENTED));
    for path in [
        "/",
        "/metrics",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/grpc.health.v1.Health/Check",
        "/exequatur.admin.v2.Admin/Act",
        "/exequatur.peer.v1.Peer/Append",
    ] {
        let raw = asker.send(request(path, vec![0; 5])).await.unwrap();
        assert_eq!(raw.grpc.as_deref(), Some(UNIMPLEMENTED), "{path}");
    }
    assert!(lab.cluster.asked().is_empty());
}

#[tokio::test]
async fn browser_requests_are_refused() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    for media in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"] {
        let mut request = request("/exequatur.admin.v1.Admin/Act", vec![0; 5]);
        request.headers_mut().insert("content-type", media.parse().unwrap());
        assert_eq!(asker.send(request).await.unwrap().http, 415, "{media}");
    }
    let io = TokioIo::new(UnixStream::connect(lab.path("admin.sock")).await.unwrap());
    let (mut sender, connection) = http1::handshake(io).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async { drop(connection.await) });
    let mut old = request("/exequatur.admin.v1.Admin/Act", vec![0; 5]);
    old.headers_mut().insert("host", "node".parse().unwrap());
    assert_eq!(sender.send_request(old).await.unwrap().status().as_u16(), 505);
    assert!(lab.cluster.asked().is_empty());
}

#[tokio::test]
async fn idle_connections_keep_no_operator_out() {
    let lab = Lab::local().await;
    let mut open = Vec::new();
    // The number exceeds the limit for open connections.
    for _ in 0..80 {
        open.push(UnixStream::connect(lab.path("admin.sock")).await.unwrap());
    }
    let target = OperatorEndpoint::Unix(lab.path("admin.sock"));
    let mut client = AdminClient::connect(&target, Some("ops-1")).await.unwrap();
    client.status().await.unwrap();
    assert!(open[0].read_u8().await.is_err(), "the one that was idle longest has ended");
}

#[tokio::test]
async fn a_deadline_of_the_client_changes_nothing() {
    let lab = Lab::local().await;
    let mut asker = RawClient::new(&lab).await;
    for timeout in ["1n", "99999999H", "x", "-1S", ""] {
        let action = Some(Action::Snapshot(wire::Empty {}));
        let message = wire::ActRequest { request_id: id().to_bytes(), action }.encode_to_vec();
        let mut body = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
        body.extend_from_slice(&message);
        let mut request = request("/exequatur.admin.v1.Admin/Act", body);
        request.headers_mut().insert("grpc-timeout", timeout.parse().unwrap());
        let raw = asker.send(request).await.unwrap();
        assert_eq!(raw.grpc.as_deref(), Some("0"), "{timeout}");
    }
}
