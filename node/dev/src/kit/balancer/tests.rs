//! The balancer between a client and servers that only say what they have received.

use std::sync::atomic::AtomicBool;

use axum::{
    extract::{Request, State},
    response::{IntoResponse as _, Redirect, Response},
};
use exequatur_platform::net::{loopback::free_port, tls::Tls};
use http::{StatusCode, header};
use reqwest::blocking;

use super::*;
use crate::kit::{Authority, blocking_http_client};

const METADATA: [&str; 2] =
    ["/eu/.well-known/openid-configuration", "/.well-known/oauth-authorization-server/eu"];

/// A node or a stand-in. It is always ready.
struct Fake {
    name: &'static str,
    address: SocketAddr,
    is_in_service: AtomicBool,
    checks: AtomicU64,
    /// Each request that is not a check: its method, host, target and body.
    received: Mutex<Vec<String>>,
}

impl Fake {
    fn start(name: &'static str, is_in_service: bool, tls: Tls) -> (Arc<Self>, ServerThread) {
        let fake = Arc::new(Self {
            name,
            address: free_port().unwrap(),
            is_in_service: is_in_service.into(),
            checks: AtomicU64::new(0),
            received: Mutex::default(),
        });
        let service = Router::new().fallback(Self::answer).with_state(Arc::clone(&fake));
        let server = ServerThread::start(name, fake.address, tls, service).unwrap();
        (fake, server)
    }

    async fn answer(State(fake): State<Arc<Self>>, request: Request) -> Response {
        let (request, body) = request.into_parts();
        let path = request.uri.path();
        if path == "/readyz" {
            return StatusCode::OK.into_response();
        }
        if path.ends_with("/in-service") {
            fake.checks.fetch_add(1, Ordering::Relaxed);
            return match fake.is_in_service.load(Ordering::Relaxed) {
                true => StatusCode::NO_CONTENT.into_response(),
                false => StatusCode::SERVICE_UNAVAILABLE.into_response(),
            };
        }
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let host = request.headers[header::HOST].to_str().unwrap();
        let line = format!("{} {host}{} {}", request.method, request.uri, body.escape_ascii());
        lock(&fake.received).push(line);
        if path.ends_with("/moved") {
            return Redirect::permanent("https://elsewhere.example/").into_response();
        }
        let headers =
            [(header::CACHE_CONTROL, "max-age=31536000"), (header::ALT_SVC, "h2=\":8443\"")];
        (headers, fake.name).into_response()
    }

    fn set_in_service(&self, is_in_service: bool) {
        self.is_in_service.store(is_in_service, Ordering::Relaxed);
    }

    /// Waits until the balancer has the result of a check that began after this call.
    fn wait_until_checked(&self) {
        let before = self.checks.load(Ordering::Relaxed);
        wait_for("two checks", || {
            (self.checks.load(Ordering::Relaxed) >= before + 2).then_some(()).ok_or(before)
        })
        .unwrap();
    }
}

/// A balancer with TLS, a node without, and a stand-in with.
struct Site {
    balancer: Balancer,
    listen: SocketAddr,
    client: blocking::Client,
    home: Arc<Fake>,
    home_server: Option<ServerThread>,
    stand_in: Arc<Fake>,
    _stand_in_server: ServerThread,
}

impl Site {
    fn start() -> Self {
        let authority = Authority::new("an authority").unwrap();
        let (home, home_server) = Fake::start("home", true, Tls::Plain);
        // The stand-in's certificate is not valid for the balancer's name.
        let tls = listener_tls(Some(&authority.issue(&["127.0.0.1"]).unwrap())).unwrap();
        let (stand_in, stand_in_server) = Fake::start("stand-in", false, tls);
        let listen = free_port().unwrap();
        let origin = format!("http://{}", home.address);
        let balancer = Balancer::start(BalancerOptions {
            listen,
            issuer: format!("https://localhost:{}/eu", listen.port()),
            nodes: vec![HomeNode { origin, operations: home.address }],
            stand_ins: vec![format!("https://{}/west/for/eu-central", stand_in.address)],
            certificate: Some(authority.issue(&["localhost"]).unwrap()),
            authority_pem: Some(authority.pem.clone()),
        })
        .unwrap();
        balancer.wait_for_home().unwrap();
        Self {
            balancer,
            listen,
            client: blocking_http_client(Some(&authority.pem)).unwrap(),
            home,
            home_server: Some(home_server),
            stand_in,
            _stand_in_server: stand_in_server,
        }
    }

    /// Returns a site whose node is lost, and whose stand-in serves.
    fn failed_over() -> Self {
        let mut site = Self::start();
        site.home_server = None;
        site.stand_in.set_in_service(true);
        site.balancer.wait_for_stand_in().unwrap();
        site
    }

    fn url(&self, target: &str) -> String {
        format!("https://localhost:{}{target}", self.listen.port())
    }

    fn get(&self, target: &str) -> blocking::Response {
        self.client.get(self.url(target)).send().unwrap()
    }

    fn ask_for_token(&self, form: &'static str) -> blocking::Response {
        self.client.post(self.url("/eu/token?a=b")).body(form).send().unwrap()
    }
}

#[test]
fn stand_in_that_claims_to_serve_gets_nothing_while_the_region_is_in_service() {
    let site = Site::start();
    site.stand_in.set_in_service(true);
    site.stand_in.wait_until_checked();
    let response = site.ask_for_token("secret=1");
    assert_eq!(response.headers()[header::CACHE_CONTROL], "max-age=31536000");
    assert_eq!(response.text().unwrap(), "home");
    let expected = format!("POST {}/eu/token?a=b secret=1", site.home.address);
    assert_eq!(lock(&site.home.received).last(), Some(&expected));
    assert!(lock(&site.stand_in.received).is_empty());
}

#[test]
fn stand_in_gets_nothing_between_the_loss_and_the_evacuation() {
    let mut site = Site::start();
    site.home_server = None;
    let is_unavailable = |route: Route, _: &Checks| route == Route::Unavailable;
    site.balancer.wait_until("the loss", is_unavailable).unwrap();
    assert_eq!(site.ask_for_token("secret=1").status(), 503);
    assert_eq!(site.get("/eu/jwks").status(), 503);
    assert!(lock(&site.stand_in.received).is_empty());
}

#[test]
fn requests_reach_a_serving_stand_in_under_its_own_name_until_the_return() {
    let site = Site::start();
    site.home.set_in_service(false);
    site.stand_in.set_in_service(true);
    site.balancer.wait_for_stand_in().unwrap();
    assert_eq!(site.ask_for_token("secret=1").text().unwrap(), "stand-in");

    site.home.set_in_service(true);
    site.balancer.wait_for_home().unwrap();
    assert_eq!(site.ask_for_token("secret=2").text().unwrap(), "home");
    let expected = format!("POST {}/west/for/eu-central/token?a=b secret=1", site.stand_in.address);
    assert_eq!(*lock(&site.stand_in.received), [expected]);
    assert_eq!(site.balancer.requests_to_stand_ins(), 1);
}

#[test]
fn stand_in_gets_no_refresh_and_no_request_for_metadata_or_home_keys() {
    let site = Site::failed_over();
    for path in METADATA {
        assert_eq!(site.get(path).text().unwrap(), "home");
    }
    assert_eq!(site.get("/eu/jwks/home").status(), 503);
    assert_eq!(site.ask_for_token("grant_type=refresh_token&refresh_token=x").status(), 503);
    let compressed = site.client.post(site.url("/eu/token")).header("content-encoding", "gzip");
    assert_eq!(compressed.send().unwrap().status(), 503);
    assert!(lock(&site.stand_in.received).is_empty());
}

#[test]
fn redirects_and_cache_rules_of_a_stand_in_do_not_reach_clients() {
    let site = Site::failed_over();
    let keys = site.get("/eu/jwks");
    assert_eq!(keys.headers()[header::CACHE_CONTROL], "no-store");
    assert_eq!(keys.headers().get(header::ALT_SVC), None);
    assert_eq!(keys.text().unwrap(), "stand-in");
    let moved = site.get("/eu/errors/moved");
    assert_eq!(moved.status(), 503);
    assert_eq!(moved.headers().get(header::LOCATION), None);
    assert_eq!(site.balancer.requests_to_stand_ins(), 2);
}
