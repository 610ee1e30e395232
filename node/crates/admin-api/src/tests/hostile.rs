//! Tests of requests that the command line would never send. They use HTTP/1.1, as curl does.

use bytes::Bytes;
use http::{Request, Response, request::Builder};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{io::AsyncReadExt as _, net::UnixStream, task::JoinSet};

use super::{lab::Lab, requests::Look};

const VALID: &str = r#"{"target": "a"}"#;

fn post(path: &str) -> Builder {
    Request::post(path).header("host", "node").header("exequatur-operator", "ops-1")
}

fn post_json(path: &str) -> Builder {
    post(path).header("content-type", "application/json; charset=utf-8")
}

async fn send(lab: &Lab, request: Builder, body: &str) -> Response<Value> {
    let io = TokioIo::new(UnixStream::connect(lab.path("admin.sock")).await.unwrap());
    let (mut sender, connection) = http1::handshake(io).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async { drop(connection.await) });
    let request = request.body(Full::<Bytes>::from(body.to_owned())).unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    Response::from_parts(head, serde_json::from_slice(&body).unwrap_or_default())
}

#[tokio::test]
async fn a_request_without_an_id_gets_the_one_of_its_records() {
    let lab = Lab::local().await;
    let response = send(&lab, post_json("/v1/act"), VALID).await;
    assert_eq!(response.status(), 200, "{response:?}");
    let ids: Vec<Value> =
        lab.records().await.iter().map(|record| record["request_id"].clone()).collect();
    assert_eq!(ids, [response.headers()["x-request-id"].to_str().unwrap(); 2]);
    // A request without required fields needs no body.
    assert_eq!(send(&lab, post("/v1/rescue"), "").await.status(), 200);
}

#[tokio::test]
async fn an_invalid_body_is_refused_and_recorded_without_its_values() {
    let lab = Lab::local().await;
    let long = format!(r#"{{"target": "{}"}}"#, "x".repeat(5_000));
    let cases = [
        ("", "missing field `target`"),
        (r#"["MARKER"]"#, "must be a JSON object"),
        (r#"{"target": "a""#, "EOF while parsing"),
        (r#"{"target": "a"} {}"#, "text after its JSON object"),
        (r#"{"target": "a", "target": "b"}"#, "duplicate field `target`"),
        (r#"{"target": "a", "dry_run": true}"#, "unknown field `dry_run`"),
        (
            r#"{"target": "a", "times": "MARKER"}"#,
            "`times` is not valid: invalid type, expected u8",
        ),
        (r#"{"target": "a\nMARKER"}"#, "one line"),
        (r#"{"target": "a", "reason": "\u001b[2JMARKER"}"#, "a reason must be one line"),
        (r#"{"target": "a", "user": ""}"#, "`user` is not valid: the text is empty"),
        (&long, "4096 bytes"),
    ];
    for (body, expected) in cases {
        let response = send(&lab, post_json("/v1/act"), body).await;
        assert_eq!(
            (response.status().as_u16(), &response.body()["cause"]),
            (400, &"malformed".into())
        );
        let message = response.body()["message"].as_str().unwrap();
        assert!(message.contains(expected) && !message.contains("MARKER"), "{body}: {message}");
    }
    assert!(lab.handlers.asked().is_empty());
    let records = lab.records().await;
    assert_eq!(records.len(), cases.len());
    for record in records {
        assert_eq!([&record["event"], &record["cause"]], ["operator_refused", "malformed"]);
        assert!(record.get("target").is_none(), "{record}");
    }
}

#[tokio::test]
async fn what_is_no_request_of_the_api_reaches_no_handler() {
    let lab = Lab::local().await;
    let long = format!(r#"{{"target": "a"{}}}"#, " ".repeat(17 * 1024));
    let cases = [
        (post_json("/v1/shutdown"), VALID, 404, "no such request"),
        (post_json("/metrics"), VALID, 404, "no such request"),
        (post_json("/v1/act").method("GET"), "", 405, "takes only POST"),
        (post_json("/v1/act?dry_run=true"), VALID, 400, "a POST has no query"),
        (post_json("/v1/look?ehco=a").method("GET"), "", 400, "unknown field `ehco`"),
        (post_json("/v1/act"), &long, 400, "more than 16384 bytes"),
        (post_json("/v1/act").header("idempotency-key", "1"), VALID, 400, "32 hexadecimal digits"),
        (post("/v1/act").header("content-type", "text/plain"), VALID, 400, "application/json"),
        (post("/v1/rescue").header("origin", "https://a.example"), "", 403, "browsers"),
        (post("/v1/look").method("GET").header("sec-fetch-site", "none"), "", 403, "browsers"),
    ];
    for (request, body, status, expected) in cases {
        let response = send(&lab, request, body).await;
        assert_eq!(response.status(), status, "{response:?}");
        assert!(response.body()["message"].as_str().unwrap().contains(expected), "{response:?}");
    }
    assert!(lab.handlers.asked().is_empty());
}

#[tokio::test]
async fn idle_connections_keep_no_operator_out() {
    let lab = Lab::local().await;
    let mut open = Vec::new();
    // The number exceeds the limit for open connections.
    for _ in 0..80 {
        open.push(UnixStream::connect(lab.path("admin.sock")).await.unwrap());
    }
    lab.on_socket().await.send(&Look::default()).await.unwrap();
    assert!(open[0].read_u8().await.is_err(), "the one that was idle longest has ended");
}
