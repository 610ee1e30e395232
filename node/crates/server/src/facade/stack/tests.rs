//! Tests of the stack as a service, without sockets.

use axum::response::IntoResponse as _;
use axum::routing::{get, post};
use exequatur_platform::{
    entropy::{NoEntropy, SystemEntropy},
    net::body::read_body,
    net::limits::Limits,
    net::serve::Server,
    net::tls::Tls,
};
use http::{StatusCode, Version};
use http_body_util::BodyExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tower::ServiceExt as _;

use super::*;

fn render(unserved: StackRefusal, id: Option<&RequestId>) -> Response<Body> {
    let status = match unserved {
        StackRefusal::ContentEncoded => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        StackRefusal::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
        StackRefusal::Overloaded | StackRefusal::TimedOut | StackRefusal::NoEntropy => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    let id = id.map(ToString::to_string).unwrap_or_default();
    (status, format!("{unserved:?} {id}")).into_response()
}

type RenderFn = fn(StackRefusal, Option<&RequestId>) -> Response<Body>;

fn parts() -> StackParts<RenderFn> {
    StackParts {
        limits: StackLimits { in_flight_max: 1, request: Duration::from_secs(3_600) },
        entropy: Arc::new(SystemEntropy::default()),
        metrics: Arc::new(Metrics::new()),
        draining: watch::channel(false).1,
        render,
    }
}

fn routes() -> Router {
    let cached = get(|| async { ([(header::CACHE_CONTROL, "max-age=60")], "keys") });
    Router::new()
        .route("/token", post(|id: axum::Extension<RequestId>| async move { id.to_string() }))
        .route("/panic", get(|| async { trip() }))
        .route("/hang", get(|| async { std::future::pending::<&str>().await }))
        .merge(readable_from_any_origin(Router::new().route("/jwks", cached)))
}

fn trip() -> &'static str {
    panic!("secret")
}

async fn send(parts: StackParts<RenderFn>, request: Request<Body>) -> (Response<()>, String) {
    let response = stack(fixed(routes()), parts).oneshot(request).await.unwrap();
    let (parts, body) = response.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    (Response::from_parts(parts, ()), String::from_utf8(bytes.to_vec()).unwrap())
}

fn request(method: &str, path: &str) -> Request<Body> {
    Request::builder().method(method).uri(path).body(Body::empty()).unwrap()
}

#[tokio::test]
async fn request_id_is_generated_and_shared_with_handler() {
    let mut request = request("POST", "/token");
    request.headers_mut().insert("x-request-id", HeaderValue::from_static("chosen"));
    let (response, body) = send(parts(), request).await;
    assert_eq!(response.headers()["x-request-id"], body);
    assert_eq!(body.len(), 22);
}

#[tokio::test]
async fn responses_default_to_no_store() {
    let (response, _) = send(parts(), request("POST", "/token")).await;
    assert_eq!(response.headers()[header::CACHE_CONTROL], "no-store");
    assert_eq!(response.headers()[header::PRAGMA], "no-cache");
    assert_eq!(response.headers()[header::X_CONTENT_TYPE_OPTIONS], "nosniff");
    let (response, _) = send(parts(), request("GET", "/jwks")).await;
    assert_eq!(response.headers()[header::CACHE_CONTROL], "max-age=60");
    assert!(!response.headers().contains_key(header::PRAGMA));
}

#[tokio::test]
async fn draining_node_closes_http1_connections() {
    for (is_draining, version, expected) in [
        (false, Version::HTTP_11, None),
        (true, Version::HTTP_11, Some("close")),
        (true, Version::HTTP_2, None),
    ] {
        let draining = watch::channel(is_draining).1;
        let mut request = request("GET", "/jwks");
        *request.version_mut() = version;
        let (response, body) = send(StackParts { draining, ..parts() }, request).await;
        let found = response.headers().get(header::CONNECTION);
        assert_eq!(found.map(HeaderValue::as_bytes), expected.map(str::as_bytes), "{version:?}");
        assert_eq!(body, "keys", "the request is still served");
    }
}

#[tokio::test]
async fn only_public_documents_are_readable_from_other_origins() {
    let cors = header::ACCESS_CONTROL_ALLOW_ORIGIN;
    let (response, _) = send(parts(), request("GET", "/jwks")).await;
    assert_eq!(response.headers()[&cors], "*");
    for (method, path) in [("POST", "/token"), ("OPTIONS", "/token"), ("GET", "/none")] {
        let mut request = request(method, path);
        request.headers_mut().insert(header::ORIGIN, HeaderValue::from_static("null"));
        let (response, _) = send(parts(), request).await;
        assert!(!response.headers().contains_key(&cors), "{method} {path}");
    }
}

#[tokio::test]
async fn wrong_method_gets_an_allow_header() {
    let (response, _) = send(parts(), request("GET", "/token")).await;
    assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(response.headers()[header::ALLOW], "POST");
}

#[tokio::test]
async fn encoded_bodies_are_refused_and_identity_is_not() {
    for (coding, status) in [
        ("gzip", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        ("identity, gzip", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        ("", StatusCode::UNSUPPORTED_MEDIA_TYPE),
        ("Identity", StatusCode::OK),
    ] {
        let mut request = request("POST", "/token");
        request.headers_mut().insert(header::CONTENT_ENCODING, coding.parse().unwrap());
        let (response, body) = send(parts(), request).await;
        assert_eq!(response.status(), status, "{coding}");
        // The id is random and may contain any word, so it is excluded.
        let id = response.headers()["x-request-id"].to_str().unwrap();
        assert!(!body.replace(id, "").contains("gzip"), "nothing is reflected");
    }
    // A gateway may copy the headers of a request with a body.
    let mut copied = request("GET", "/jwks");
    copied.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    assert_eq!(send(parts(), copied).await.0.status(), StatusCode::OK);
}

#[test]
fn a_segment_verify_in_an_issuers_path_makes_no_request_a_question() {
    for (path, is_question) in [
        ("/verify/resource=a;scope=b/c", true),
        ("/verify/-", true),
        ("/verify/verify/-;client_id=a", true),
        ("/for/verify/verify/resource=a", true),
        ("/verify/token", false),
        ("/for/verify/jwks", false),
        ("/statuslists/resource=a", false),
    ] {
        let mut encoded = request("POST", path);
        encoded.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        assert_eq!(is_identity_encoded(&encoded), is_question, "{path}");
        assert_eq!(is_open(&request("GET", path)), !is_question, "{path}");
    }
}

#[tokio::test]
async fn panic_fails_one_request_without_details() {
    let parts = parts();
    let panics = parts.metrics.handler_panics.clone();
    let (response, body) = send(parts, request("GET", "/panic")).await;
    assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
    assert!(body.starts_with("Panicked") && !body.contains("secret"), "{body}");
    assert_eq!(panics.get(), 1);
}

#[tokio::test]
async fn hung_handler_times_out() {
    let limits = StackLimits { request: Duration::from_millis(1), ..StackLimits::public() };
    let (response, body) = send(StackParts { limits, ..parts() }, request("GET", "/hang")).await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(body.starts_with("TimedOut"), "{body}");
}

#[tokio::test]
async fn without_entropy_nothing_reaches_a_handler() {
    let entropy = Arc::new(NoEntropy);
    let (response, body) = send(StackParts { entropy, ..parts() }, request("POST", "/token")).await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(body, "NoEntropy ");
    assert!(!response.headers().contains_key("x-request-id"));
}

#[tokio::test]
async fn excess_load_is_shed_and_capacity_returns() {
    let begun = Arc::new(Semaphore::new(0));
    let may_end = Arc::new(Semaphore::new(0));
    let begins = Arc::clone(&begun);
    let ends = Arc::clone(&may_end);
    let gated = post(|| async move {
        begins.add_permits(1);
        let _permit = ends.acquire().await.unwrap();
        "done"
    });
    let service = stack(fixed(routes().route("/", gated)), parts());
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(service.clone().oneshot(request("POST", "/")));
    let _begun = begun.acquire().await.unwrap();
    let shed = service.clone().oneshot(request("POST", "/")).await.unwrap();
    assert_eq!(shed.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(shed.headers().contains_key("x-request-id"), "an overload answer has an id too");
    let document = service.clone().oneshot(request("GET", "/jwks")).await.unwrap();
    assert_eq!(document.status(), StatusCode::OK, "documents have places of their own");
    may_end.add_permits(2);
    let first = tasks.join_next().await.unwrap().unwrap().unwrap();
    assert_eq!(first.status(), StatusCode::OK);
    let next = service.oneshot(request("POST", "/")).await.unwrap();
    assert_eq!(next.status(), StatusCode::OK);
}

#[tokio::test]
async fn stalled_bodies_use_no_concurrency_slot() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let echo = post(|body: Body| async { read_body(body).await.unwrap() });
    let server = Server {
        service: stack(fixed(routes().route("/echo", echo)), parts()),
        tls: Tls::Plain,
        limits: Limits::public(),
        meters: Metrics::new().connections("test"),
    };
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(server.serve(listener, std::future::pending()));
    let send = async |request: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    };
    let head = "POST /echo HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n";
    let mut silent = send(&format!("{head}Expect: 100-continue\r\n\r\n")).await;
    let mut interim = [0; 25];
    silent.read_exact(&mut interim).await.unwrap();
    assert_eq!(interim, *b"HTTP/1.1 100 Continue\r\n\r\n", "the body is waited for");

    let document = "GET /jwks HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".to_owned();
    for (request, end) in [(format!("{head}\r\nabc"), "abc"), (document, "keys")] {
        let mut answer = String::new();
        send(&request).await.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with(end), "{answer}");
    }
    silent.write_all(b"def").await.unwrap();
    let mut answer = String::new();
    silent.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("def"), "{answer}");
}

#[tokio::test]
async fn the_serve_loop_serves_the_stack() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let echo = post(|body: Body| async { read_body(body).await.unwrap() });
    let server = Server {
        service: stack(fixed(Router::new().route("/token", echo)), parts()),
        tls: Tls::Plain,
        limits: Limits::public(),
        meters: Metrics::new().connections("test"),
    };
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(server.serve(listener, std::future::pending()));
    let head = "POST /token HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n";
    for (coding, status) in [("", "200"), ("Content-Encoding: gzip\r\n", "415")] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("{head}{coding}\r\nabc").as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        assert!(answer.contains("\r\nx-request-id: "), "{answer}");
    }
}

#[test]
fn only_transient_errors_have_retry_after() {
    assert_eq!(StackRefusal::Overloaded.retry_after_seconds(), Some(1));
    assert_eq!(StackRefusal::ContentEncoded.retry_after_seconds(), None);
}
