//! The gateway between a client, a region with fixed decisions, and a service that says what it has received.

use std::{collections::BTreeSet, sync::Mutex};

use exequatur_platform::{net::loopback::free_port, sync::lock};
use serde_json::Value;

use super::*;
use crate::kit::blocking_http_client;

/// What `exequatur config export nginx` writes.
const NGINX: &str = include_str!("../../../../../region-configs/gateways/nginx/exequatur.conf");

/// A gateway, and one server that is both its region and its service.
struct Site {
    listen: SocketAddr,
    received: Arc<Mutex<Vec<Parts>>>,
    _servers: (Gateway, ServerThread),
}

async fn record(State(received): State<Arc<Mutex<Vec<Parts>>>>, request: Request) -> Response {
    let (request, _) = request.into_parts();
    let token = request.headers[header::AUTHORIZATION].to_str().unwrap().to_owned();
    lock(&received).push(request);
    match token.as_str() {
        "Bearer valid" => {
            [("authorization", "Bearer regional"), ("exequatur-subject", "p1")].into_response()
        }
        "Bearer revoked" => {
            let error = [("exequatur-error", r#"{"error_id":"login_revoked"}"#)];
            (StatusCode::UNAUTHORIZED, error).into_response()
        }
        _ => "{}".into_response(),
    }
}

impl Site {
    fn start() -> Self {
        let [listen, behind] = [(); 2].map(|()| free_port().unwrap());
        let received = Arc::default();
        let router = Router::new().fallback(record).with_state(Arc::clone(&received));
        let server = ServerThread::start("behind", behind, Tls::Plain, router).unwrap();
        let service = format!("http://{behind}");
        let route = |path, border_to| GatewayRoute {
            host: "127.0.0.1",
            path,
            service: service.clone(),
            border_to,
        };
        let gateway = Gateway::start(GatewayOptions {
            listen,
            issuer: format!("http://{behind}/eu"),
            client_id: "gateway",
            secret: "secret".to_owned().into(),
            routes: vec![route("/orders/", None), route("/orders/reports/", Some("us-east"))],
            authority_pem: None,
        });
        Self { listen, received, _servers: (gateway.unwrap(), server) }
    }

    /// Returns the status and the `error_id` of a request, and the requests that it has caused.
    fn call(&self, path: &str, token: &str) -> (u16, Value, Vec<Parts>) {
        let request =
            blocking_http_client(None).unwrap().get(format!("http://{}{path}", self.listen));
        let request = request.bearer_auth(token).header("dpop", "proof").header("cookie", "a=b");
        let response = request.header("exequatur-roles", "admin").send().unwrap();
        let status = response.status().as_u16();
        let body: Value = serde_json::from_str(&response.text().unwrap()).unwrap();
        (status, body["error_id"].clone(), std::mem::take(&mut lock(&self.received)))
    }
}

#[test]
fn the_question_is_that_of_the_exported_nginx_file() {
    let (_, block) = NGINX.split_once("location = /_exequatur {").unwrap();
    let block = block.split_once("\n    }").unwrap().0;
    assert!(block.contains("/verify?$exq_question;") && NGINX.contains("\"route=orders."));
    let lines = block.lines().filter(|line| !line.ends_with("\"\";"));
    let set = lines.filter_map(|line| line.trim().strip_prefix("proxy_set_header "));
    let of_nginx: BTreeSet<String> =
        set.map(|line| line.split(' ').next().unwrap().to_lowercase()).collect();

    let (_, _, requests) = Site::start().call("/orders/7?page=2", "valid");
    let question = &requests[0];
    assert_eq!(question.uri, "/eu/verify?route=127.0.0.1/orders/");
    // The HTTP client always sends `Accept`.
    let names = question.headers.keys().filter(|name| *name != header::ACCEPT);
    assert_eq!(names.map(ToString::to_string).collect::<BTreeSet<_>>(), of_nginx);
    assert_eq!(question.headers["x-forwarded-uri"], "/orders/7?page=2");
    assert_eq!(question.headers["exequatur-authorization"], "Basic Z2F0ZXdheTpzZWNyZXQ=");
}

#[test]
fn the_service_gets_the_regions_token_and_no_forged_header() {
    let (status, _, requests) = Site::start().call("/orders/reports", "valid");
    let [question, passed] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(status, 200);
    assert_eq!(question.uri.query(), Some("route=127.0.0.1/orders/reports/@us-east"));
    assert_eq!(passed.uri, "/orders/reports");
    assert_eq!(passed.headers["authorization"], "Bearer regional");
    assert!(!passed.headers.contains_key("exequatur-roles"), "{passed:?}");
}

#[test]
fn a_request_without_a_permission_does_not_reach_the_service() {
    let site = Site::start();
    for (path, token, status, error_id, questions) in [
        ("/orders/7", "revoked", 401, "login_revoked", 1),
        ("/orders/7", "seen-by-a-maintenance-page", 503, "gateway_region_unreachable", 1),
        ("/orders2", "valid", 404, "gateway_no_route", 0),
        ("/orders/%72eports", "valid", 400, "gateway_path_ambiguous", 0),
    ] {
        let (got, id, requests) = site.call(path, token);
        assert_eq!((got, id, requests.len()), (status, json!(error_id), questions), "{path}");
    }
}
