//! Tests a GET request to a real server on loopback: which responses are accepted, and every reason
//! to reject one.

use std::{path::Path, sync::Arc, time::Duration};

use exequatur_platform::telemetry::trace::{TRACEPARENT, traced};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls_pki_types::PrivateKeyDer;
use tokio::net::{TcpListener, TcpSocket};

use super::{
    DocumentFetcher as _, Egress, FetchError, FetchLimits, FetchRequest, HttpFetcher, PostForm,
    Proxy, RemoteUrl, ServerReason, TrustRoots,
    testing::{Answer, Server, trace},
};

/// A time limit that no test reaches by accident.
const PATIENT: FetchLimits =
    FetchLimits { body_bytes_max: 1_024, deadline: Duration::from_secs(30) };
const IMPATIENT: FetchLimits =
    FetchLimits { body_bytes_max: 1_024, deadline: Duration::from_millis(50) };

async fn fetch(url: &RemoteUrl, limits: FetchLimits) -> Result<String, FetchError> {
    fetch_trusting(&TrustRoots::none(), url, limits).await
}

async fn fetch_trusting(
    roots: &TrustRoots,
    url: &RemoteUrl,
    limits: FetchLimits,
) -> Result<String, FetchError> {
    let fetcher = HttpFetcher::new(roots, None, limits).unwrap();
    fetcher
        .fetch(url, FetchRequest::Get)
        .await
        .map(|body| String::from_utf8(body.to_vec()).unwrap())
}

/// Returns the result of fetching `answer` from `/doc`.
async fn fetched(answer: Answer) -> Result<String, FetchError> {
    let server = Server::start().await;
    server.answer("/doc", answer);
    fetch(&server.url("/doc"), PATIENT).await
}

#[tokio::test]
async fn document_is_fetched_with_a_plain_get() {
    let server = Server::start().await;
    server.answer("/doc", Answer::json("{}"));
    assert_eq!(fetch(&server.url("/doc?policy=a"), PATIENT).await, Ok("{}".to_owned()));
    let requests = server.requests();
    let header = |name| requests[0].headers().get(name).map(|v| v.to_str().unwrap());
    assert_eq!(requests.len(), 1);
    assert_eq!(requests[0].method(), "GET");
    assert_eq!(requests[0].uri(), "/doc?policy=a");
    assert_eq!(header("accept"), Some("application/json, application/jwk-set+json"));
    assert_eq!(header("accept-encoding"), Some("identity"));
    assert_eq!(header("host"), Some(format!("127.0.0.1:{}", server.port()).as_str()));
    assert_eq!(header("authorization"), None);
    assert_eq!(header("traceparent"), None);
}

#[tokio::test]
async fn questions_share_connections_and_documents_do_not() {
    const REQUESTS: usize = 10;
    let form = PostForm { authorization: None, body: bytes::Bytes::new(), is_question: true };
    let account = FetchRequest::AuthorizedGet(http::HeaderValue::from_static("Bearer a"));
    for (request, shares) in
        [(FetchRequest::Post(form), true), (account, true), (FetchRequest::Get, false)]
    {
        let server = Server::start().await;
        server.answer("/doc", Answer::json("{}"));
        let fetcher = HttpFetcher::new(&TrustRoots::none(), None, PATIENT).unwrap();
        for _ in 0..REQUESTS {
            fetcher.fetch(&server.url("/doc"), request.clone()).await.unwrap();
        }
        // A pause of the machine can end a shared connection.
        assert_eq!(server.connections() < REQUESTS, shares);
    }
}

#[tokio::test]
async fn a_request_belongs_to_the_trace_of_the_client() {
    let server = Server::start().await;
    server.answer("/doc", Answer::json("{}"));
    let url = server.url("/doc");
    let (trace, sent) = trace();
    assert_eq!(traced(trace, fetch(&url, PATIENT)).await, Ok("{}".to_owned()));
    assert_eq!(server.requests()[0].headers()[TRACEPARENT], sent);
}

#[tokio::test]
async fn a_json_object_is_accepted_whatever_type_is_declared() {
    for media in [
        "application/json",
        "application/jwk-set+json; charset=utf-8",
        "binary/octet-stream",
        "text/plain",
        "text/html",
        "",
    ] {
        let found = fetched(Answer::typed(media, "\r\n {}")).await;
        assert_eq!(found, Ok("\r\n {}".to_owned()), "{media}");
    }
    assert_eq!(fetched(Answer::json("\u{feff}{}")).await, Ok("{}".to_owned()));
    assert!(fetched(Answer::Whole(200, Vec::new(), "{}".to_owned())).await.is_ok());
}

#[tokio::test]
async fn other_content_is_refused_without_echoing_it() {
    for (body, found) in [
        ("", "nothing"),
        ("\n<!DOCTYPE html><title>secret</title>", "an HTML page"),
        ("<HTML lang=secret>", "an HTML page"),
        ("<?xml secret?>", "XML"),
        ("-----BEGIN CERTIFICATE-----secret", "PEM blocks"),
        ("[{\"secret\":1}]", "a JSON array"),
        ("secret", "other text"),
    ] {
        for media in ["application/json", "text/html; charset=utf-8"] {
            let error = fetched(Answer::typed(media, body)).await.unwrap_err();
            assert_eq!(error, FetchError::NotJson { found, media: media.to_owned() });
            let text = error.to_string();
            assert!(text.contains(found) && text.contains(media), "{text}");
            assert!(!text.contains("secret"), "{text}");
        }
    }
    let server = Server::start_raw(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n\xff\xfe").await;
    let error = fetch(&server.url("/doc"), PATIENT).await.unwrap_err();
    let expected =
        "the response has no content type and contains binary data instead of a JSON object";
    assert_eq!(error.to_string(), expected);
}

#[tokio::test]
async fn refused_credentials_differ_from_server_failure() {
    let invalid_client = r#"{"error":"invalid_client"}"#;
    for (status, body, refuses) in [
        (401, "", true),
        (403, "<html>", true),
        (400, invalid_client, true),
        (400, r#"{"error":"unauthorized_client"}"#, true),
        (400, r#"{"error":"invalid_request"}"#, false),
        (400, "", false),
        (503, invalid_client, false),
    ] {
        let server = Server::start().await;
        server.answer("/doc", Answer::Whole(status, Vec::new(), body.to_owned()));
        let fetcher = HttpFetcher::new(&TrustRoots::none(), None, PATIENT).unwrap();
        for is_question in [true, false] {
            let form = PostForm { authorization: None, body: "token=x".into(), is_question };
            let found = fetcher.fetch(&server.url("/doc"), FetchRequest::Post(form)).await;
            let said = ServerReason::read(body.as_bytes(), "");
            let expected = match refuses && is_question {
                true => FetchError::BadCredentials { status, said },
                false => FetchError::Status { status, said },
            };
            assert_eq!(found, Err(expected), "{status} {body}");
        }
    }
}

#[tokio::test]
async fn an_error_shows_the_code_of_the_server() {
    let body = r#"{"error":"temporarily_unavailable","error_description":"secret"}"#;
    let error = fetched(Answer::Whole(503, Vec::new(), body.to_owned())).await.unwrap_err();
    assert_eq!(error.to_string(), "answered with status 503 (temporarily_unavailable)");
    let challenge = vec![("www-authenticate", r#"Bearer error="insufficient_scope""#.to_owned())];
    let error = fetched(Answer::Whole(403, challenge, String::new())).await.unwrap_err();
    assert_eq!(error.to_string(), "answered with status 403 (insufficient_scope)");
}

#[tokio::test]
async fn every_other_status_than_200_is_an_error() {
    for status in [201, 204, 206, 400, 401, 403, 404, 410, 429, 500, 502, 503, 504] {
        let headers = vec![("content-type", "application/json".to_owned())];
        let found = fetched(Answer::Whole(status, headers, String::new())).await;
        assert_eq!(found, Err(FetchError::status(status)));
    }
}

#[tokio::test]
async fn a_redirect_to_another_server_is_not_followed() {
    let inside = Server::start().await;
    inside.answer("/latest", Answer::json(r#"{"secret":1}"#));
    let to = format!("http://127.0.0.1:{}", inside.port());
    for status in [301, 302, 303, 307, 308] {
        let target = format!("{to}/latest?token=abc");
        let error = fetched(Answer::redirect(status, &target)).await.unwrap_err();
        assert_eq!(error, FetchError::Redirect { to: to.clone() });
        assert!(error.to_string().contains("write the final address"), "{error}");
    }
    let cloud = fetched(Answer::redirect(302, "//169.254.169.254/latest/meta-data")).await;
    assert_eq!(cloud, Err(FetchError::Redirect { to: "http://169.254.169.254".to_owned() }));
    assert!(inside.requests().is_empty());
}

#[tokio::test]
async fn a_missing_page_after_a_redirect_is_no_missing_resource() {
    let server = Server::start().await;
    server.answer("/moved", Answer::redirect(302, "/missing"));
    server.answer("/missing", Answer::Whole(404, Vec::new(), String::new()));
    let fetcher = HttpFetcher::new(&TrustRoots::none(), None, PATIENT).unwrap();
    let request = FetchRequest::AuthorizedGet("Bearer a".try_into().unwrap());
    let direct = fetcher.fetch(&server.url("/missing"), request.clone()).await;
    assert_eq!(direct, Err(FetchError::status(404)));
    let redirected = fetcher.fetch(&server.url("/moved"), request).await;
    assert!(matches!(redirected, Err(FetchError::Redirect { .. })), "{redirected:?}");
}

#[tokio::test]
async fn a_redirect_within_the_server_is_followed_if_it_keeps_the_method() {
    let server = Server::start().await;
    server.answer("/new", Answer::json("{}"));
    let fetcher = HttpFetcher::new(&TrustRoots::none(), None, PATIENT).unwrap();
    for status in [301, 302, 303, 307, 308] {
        server.answer("/old", Answer::redirect(status, "/new"));
        assert_eq!(
            fetcher.fetch(&server.url("/old"), FetchRequest::Get).await.unwrap(),
            "{}",
            "{status}"
        );
        let form = PostForm { authorization: None, body: "token=x".into(), is_question: false };
        let posted = fetcher.fetch(&server.url("/old"), FetchRequest::Post(form)).await;
        assert_eq!(posted.is_ok(), status >= 307, "{status}: {posted:?}");
    }
    let secure = format!("https://127.0.0.1:{}", server.port());
    server.answer("/old", Answer::redirect(301, &format!("{secure}/new")));
    let other_scheme = fetcher.fetch(&server.url("/old"), FetchRequest::Get).await;
    assert_eq!(other_scheme, Err(FetchError::Redirect { to: secure }));
    server.answer("/loop", Answer::redirect(302, "/loop"));
    let before = server.requests().len();
    let endless = fetcher.fetch(&server.url("/loop"), FetchRequest::Get).await;
    assert!(matches!(endless, Err(FetchError::Redirect { .. })), "{endless:?}");
    assert_eq!(server.requests().len() - before, 6);
}

#[tokio::test]
async fn a_bearer_token_is_read_for_each_fetch_and_sent_only_to_its_server() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start().await;
    let other = Server::start().await;
    let url = server.url("/keys");
    let directory = directory.path();
    let bearer_token = Some((Path::new("token"), url.as_str()));
    let egress = Egress { ca_pem: None, directory, proxy: None, ca_file: None, bearer_token };
    let fetcher = egress.fetcher(&TrustRoots::none()).unwrap();
    server.answer("/keys", Answer::json("{}"));
    for (content, fault) in [("", "is empty"), (" \n", "is empty"), ("secret\nb", "one token")] {
        std::fs::write(directory.join("token"), content).unwrap();
        let text = fetcher.fetch(&url, FetchRequest::Get).await.unwrap_err().to_string();
        assert!(text.contains(fault) && !text.contains("secret"), "{text}");
    }
    assert!(server.requests().is_empty());
    for token in ["first", "second"] {
        std::fs::write(directory.join("token"), format!("{token}\n")).unwrap();
        fetcher.fetch(&url, FetchRequest::Get).await.unwrap();
        let sent = server.requests().pop().unwrap();
        assert_eq!(sent.headers()["authorization"], format!("Bearer {token}"));
    }
    for host in [&server, &other] {
        host.answer("/keys", Answer::Whole(403, Vec::new(), String::new()));
    }
    assert_eq!(
        fetcher.fetch(&url, FetchRequest::Get).await,
        Err(FetchError::TokenRefused { status: 403, said: ServerReason::default() })
    );
    let elsewhere = fetcher.fetch(&other.url("/keys"), FetchRequest::Get).await;
    assert!(matches!(elsewhere, Err(FetchError::TokenWithheld { .. })), "{elsewhere:?}");
    assert!(!other.requests()[0].headers().contains_key("authorization"));
}

#[tokio::test]
async fn a_fault_of_the_proxy_is_named_and_nothing_is_fetched_without_it() {
    let directory = tempfile::tempdir().unwrap();
    let (pem, config) = authority("localhost");
    let server = Server::start_tls(config).await;
    let roots = trusting(&pem, directory.path());
    server.answer("/doc", Answer::json("{}"));
    let url = RemoteUrl::configured(&format!("https://localhost:{}/doc", server.port())).unwrap();
    let through = async |port: u16, no_proxy, limits| {
        let proxy = Proxy::new("test", &format!("http://127.0.0.1:{port}"), no_proxy).unwrap();
        HttpFetcher::new(&roots, proxy, limits).unwrap().fetch(&url, FetchRequest::Get).await
    };
    let asks = Server::start_raw(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
    let refuses = Server::start_raw(b"HTTP/1.1 403 Forbidden\r\n\r\n").await;
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let late = FetchError::Deadline { limit: IMPATIENT.deadline };
    for (port, limits, cause) in [
        (asks.port(), PATIENT, FetchError::ProxyCredentials),
        (refuses.port(), PATIENT, FetchError::ProxyRefused),
        (hangs.local_addr().unwrap().port(), IMPATIENT, late),
    ] {
        let proxy = format!("127.0.0.1:{port}");
        let cause = Box::new(cause);
        assert_eq!(through(port, "", limits).await, Err(FetchError::Proxied { proxy, cause }));
    }
    assert!(server.requests().is_empty());
    assert_eq!(through(refuses.port(), "localhost", PATIENT).await.unwrap(), "{}");
}

#[tokio::test]
async fn a_body_of_exactly_the_limit_is_read_and_one_byte_more_is_not() {
    let exact = format!("{:x<1$}", "{", PATIENT.body_bytes_max);
    assert_eq!(fetched(Answer::json(exact.clone())).await, Ok(exact.clone()));
    let limit = PATIENT.body_bytes_max;
    let over = fetched(Answer::json(exact + "x")).await;
    assert_eq!(over, Err(FetchError::BodyTooLarge { limit }));
}

#[tokio::test]
async fn a_body_without_end_is_cut_off_at_the_limit() {
    let limit = PATIENT.body_bytes_max;
    assert_eq!(fetched(Answer::Endless).await, Err(FetchError::BodyTooLarge { limit }));
}

#[tokio::test]
async fn oversized_content_length_is_refused_unread() {
    let server = Server::start_raw(
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 1073741824\r\n\r\n{",
    )
    .await;
    let found = fetch(&server.url("/doc"), PATIENT).await;
    assert_eq!(found, Err(FetchError::BodyTooLarge { limit: PATIENT.body_bytes_max }));
}

#[tokio::test]
async fn an_oversized_response_head_is_refused() {
    let headers = vec![("x-padding", "x".repeat(1024 * 1024))];
    let found = fetched(Answer::Whole(200, headers, "{}".to_owned())).await;
    assert!(matches!(found, Err(FetchError::Interrupted { .. })), "{found:?}");
}

#[tokio::test]
async fn a_local_request_returns_any_status_with_a_bounded_body() {
    let server = Server::start().await;
    server.answer("/readyz", Answer::Whole(503, Vec::new(), "no JSON".to_owned()));
    server.answer("/endless", Answer::Endless);
    let fetcher = HttpFetcher::new(&TrustRoots::none(), None, PATIENT).unwrap();
    let address = ([127, 0, 0, 1], server.port()).into();
    let (status, body) = fetcher.get_local(address, "/readyz").await.unwrap();
    assert_eq!((status.as_u16(), body.as_ref()), (503, b"no JSON".as_slice()));
    let limit = PATIENT.body_bytes_max;
    assert_eq!(
        fetcher.get_local(address, "/endless").await,
        Err(FetchError::BodyTooLarge { limit })
    );
}

#[tokio::test]
async fn a_compressed_body_is_refused() {
    let headers = vec![
        ("content-type", "application/json".to_owned()),
        ("content-encoding", "gzip".to_owned()),
    ];
    let found = fetched(Answer::Whole(200, headers, "{}".to_owned())).await;
    assert_eq!(found, Err(FetchError::ContentEncoding { got: "gzip".to_owned() }));
}

#[tokio::test]
async fn slow_or_stalled_issuer_times_out() {
    for answer in [Answer::Silence, Answer::Stall] {
        let server = Server::start().await;
        server.answer("/doc", answer);
        let found = fetch(&server.url("/doc"), IMPATIENT).await;
        assert_eq!(found, Err(FetchError::Deadline { limit: IMPATIENT.deadline }));
    }
    // The listener never accepts: the deadline also covers the handshake.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let url = RemoteUrl::configured(&format!("https://127.0.0.1:{port}/")).unwrap();
    let found = fetch(&url, IMPATIENT).await;
    assert_eq!(found, Err(FetchError::Deadline { limit: IMPATIENT.deadline }));
}

#[tokio::test]
async fn unreachable_issuer_is_a_connection_error() {
    // A port that was released could belong to another process by now.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = silent.local_addr().unwrap().port();
    let url = RemoteUrl::configured(&format!("http://127.0.0.1:{port}/doc")).unwrap();
    let error = fetch(&url, PATIENT).await.unwrap_err();
    assert_eq!(error, FetchError::ConnectionRefused);
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn non_http_or_truncated_response_is_refused() {
    let answers: [&'static [u8]; 5] = [
        b"",
        b"SSH-2.0-OpenSSH_9.6\r\n",
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-le",
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{}",
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\
          transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n",
    ];
    for bytes in answers {
        let server = Server::start_raw(bytes).await;
        let found = fetch(&server.url("/doc?key=secret"), PATIENT).await;
        assert!(matches!(found, Err(FetchError::Interrupted { .. })), "{bytes:?}: {found:?}");
        assert!(!format!("{found:?}").contains("secret"), "{found:?}");
    }
}

#[tokio::test]
async fn close_delimited_response_is_read_completely() {
    let server = Server::start_raw(
        b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n{\"a\":1}",
    )
    .await;
    assert_eq!(fetch(&server.url("/doc"), PATIENT).await, Ok(r#"{"a":1}"#.to_owned()));
}

/// Returns a private CA's certificate, and the configuration of a server with a certificate for
/// `name` that this CA signed.
fn authority(name: &str) -> (String, rustls::ServerConfig) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();
    (issuer.pem(), presenting(&certificate, &key))
}

fn presenting(certificate: &rcgen::Certificate, key: &KeyPair) -> rustls::ServerConfig {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::try_from(key.serialize_der()).unwrap(),
        )
        .unwrap()
}

fn trusting(pem: &str, directory: &Path) -> TrustRoots {
    let path = directory.join("ca.pem");
    std::fs::write(&path, pem).unwrap();
    TrustRoots::none().with_ca_file(&path).unwrap()
}

#[tokio::test]
async fn a_server_under_a_private_authority_is_trusted_only_where_that_is_configured() {
    let directory = tempfile::tempdir().unwrap();
    let (pem, config) = authority("localhost");
    let server = Server::start_tls(config).await;
    server.answer("/doc", Answer::json("{}"));
    let text = format!("https://localhost:{}/doc", server.port());
    let url = RemoteUrl::configured(&text).unwrap();

    let roots = trusting(&pem, directory.path());
    assert_eq!(fetch_trusting(&roots, &url, PATIENT).await, Ok("{}".to_owned()));

    let (other, _) = authority("localhost");
    for roots in [TrustRoots::none(), TrustRoots::system(), trusting(&other, directory.path())] {
        let error = fetch_trusting(&roots, &url, PATIENT).await.unwrap_err();
        assert!(matches!(error, FetchError::UnknownAuthority { .. }), "{error}");
        let causes = ["`UnknownIssuer`", "`BadSignature`"];
        assert!(causes.iter().any(|cause| error.to_string().ends_with(cause)), "{error}");
    }
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_certificate_for_another_name_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (pem, config) = authority("login.example.com");
    let server = Server::start_tls(config).await;
    let text = format!("https://localhost:{}/doc", server.port());
    let url = RemoteUrl::configured(&text).unwrap();
    let error = fetch_trusting(&trusting(&pem, directory.path()), &url, PATIENT).await.unwrap_err();
    assert!(error.to_string().contains("not valid for name"), "{error}");
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn a_listed_certificate_is_trusted_for_its_names_until_it_expires() {
    let directory = tempfile::tempdir().unwrap();
    let (unlisted, _) = authority("localhost");
    for (name, until, is_listed, fault) in [
        ("localhost", 4000, true, None),
        ("localhost", 4000, false, Some("unknown authority")),
        ("login.example.com", 4000, true, Some("not valid for name")),
        ("localhost", 2020, true, Some("valid until 2020-01-01")),
    ] {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let server = Server::start_tls(presenting(&certificate, &key)).await;
        server.answer("/doc", Answer::json("{}"));
        let url = format!("https://localhost:{}/doc", server.port());
        let pem = if is_listed { certificate.pem() } else { unlisted.clone() };
        let roots = trusting(&pem, directory.path());
        let found = fetch_trusting(&roots, &RemoteUrl::configured(&url).unwrap(), PATIENT).await;
        let found = found.err().map(|error| error.to_string());
        assert_eq!(found.is_some(), fault.is_some(), "{name} {until}: {found:?}");
        assert!(found.unwrap_or_default().contains(fault.unwrap_or_default()), "{name} {until}");
    }
}
