//! The gateways of `exequatur config export nginx` and `envoy`, with everything that routes can do.

mod scene;
mod service;

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
};

use exequatur_lab::harness::files::REGIONS;
use exequatur_testkit::{
    http::{Answer, HttpRequest},
    jwt::{payload_of, with},
    wait::{PATIENCE, retry},
};
use serde_json::{Value, json};

use self::scene::{EU, Edge, ORIGIN, Scene, US};
use super::FORGED;

#[test]
fn the_exported_nginx_serves_every_kind_of_route() {
    require_routes_of("nginx");
}

/// What `make interop` runs.
mod interop {
    #[test]
    fn the_exported_envoy_serves_every_kind_of_route() {
        super::require_routes_of("envoy");
    }
}

fn require_routes_of(proxy: &'static str) {
    let scene = Scene::new(proxy);
    let [eu, us] = [EU, US].map(|node| scene.edge(node, true));
    each_path_has_its_service(&scene, &eu);
    unclear_paths_are_refused(&scene, &eu);
    browsers_can_read_answers_and_refusals(&scene, &eu);
    many_groups_pass(&scene, &eu);
    oauth2_proxy_is_hidden(&scene, &eu);
    foreign_users_are_forwarded_once(&scene, &eu, &us);
    a_service_abroad_gets_its_own_token(&scene, &eu);
    websockets_pass(&scene, &eu);
    other_regions_need_a_trusted_certificate(&scene);
    scene.world.lab.finish();
}

impl Scene {
    fn login(&self, node: usize) -> String {
        self.world.sign(&self.world.claims("ada", REGIONS[node].name, 60))
    }

    fn issuer(&self, node: usize) -> &str {
        &self.world.lab.sites[node].node.file.issuer
    }
}

impl Edge {
    /// Sends a request until the regions can decide.
    fn send(&self, request: &HttpRequest) -> Answer {
        retry(&request.target, || match request.send(self.address) {
            answer if answer.status == 503 => Err(Box::new(answer)),
            answer => Ok(answer),
        })
    }

    /// Returns what the service has got.
    #[track_caller]
    fn served(&self, request: &HttpRequest) -> Value {
        let answer = self.send(request);
        assert_eq!(answer.status, 200, "{}: {answer:?}", request.target);
        answer.json
    }

    #[track_caller]
    fn refuses(&self, request: &HttpRequest, status: u16, id: &str) -> Answer {
        let answer = self.send(request);
        assert_eq!(answer.error(), (status, id.to_owned()), "{}: {answer:?}", request.target);
        assert_eq!(answer.header("content-type"), "application/json");
        for member in ["error", "error_description", "request_id"] {
            assert!(!answer.member(member).is_empty(), "{answer:?}");
        }
        answer
    }
}

fn at_api(method: &str, target: &str) -> HttpRequest {
    HttpRequest::new(method, target).header("Host", "api.example")
}

fn get(target: &str, token: &str) -> HttpRequest {
    at_api("GET", target).header("Authorization", &format!("Bearer {token}"))
}

/// Returns the token that a service has got.
fn token_in(got: &Value) -> &str {
    got["headers"]["authorization"].as_str().unwrap().strip_prefix("Bearer ").unwrap()
}

fn values<'a>(answer: &'a Answer, name: &str) -> Vec<&'a str> {
    let named = answer.headers.iter().filter(|(found, _)| found == name);
    named.map(|(_, value)| value.as_str()).collect()
}

fn each_path_has_its_service(scene: &Scene, edge: &Edge) {
    let token = scene.login(EU);
    for (target, service) in [
        ("/orders", "orders"),
        ("/orders?next=/../%2f", "orders"),
        ("/orders/all-users-2/a%20b;c//d", "orders"),
        ("/stock/7", "stock"),
    ] {
        let names = FORGED.iter().chain(&["Exequatur-Home", "Exequatur-Forwarded"]);
        let request = names.fold(get(target, &token), |all, name| all.header(name, "forged"));
        let got = edge.served(&request);
        assert_eq!(got["service"], service);
        assert_eq!(got["request"], format!("GET {target} HTTP/1.1"));
        assert_eq!(got["headers"]["host"], "api.example");
        assert_eq!(payload_of(token_in(&got))["iss"], scene.issuer(EU));
        assert_eq!(got["headers"]["exequatur-subject"], payload_of(token_in(&got))["sub"]);
        assert!(!got.to_string().contains("forged"), "{got}");
    }
    let refusal = edge.send(&get("/orders/all-users/7", &token));
    assert_eq!(refusal.status, 403, "{refusal:?}");
    assert!(refusal.header("www-authenticate").contains(refusal.error_id()), "{refusal:?}");
    edge.refuses(&get("/orders2", &token), 404, "gateway_no_route");
    edge.refuses(&HttpRequest::new("GET", "/orders"), 404, "gateway_no_route");
}

fn unclear_paths_are_refused(scene: &Scene, edge: &Edge) {
    let token = scene.login(EU);
    for target in [
        "/orders/7/../all-users",
        "/orders/./all-users",
        "/orders/7/%2e%2E/all-users",
        "/orders/7/%252e%252e/all-users",
        "/orders/7/..;/all-users",
        "/orders/7%2f..%2fall-users",
        "/orders/7\\..\\all-users",
        "/orders//all-users",
        "/orders/;a/all-users",
        "/orders/all-users;a",
        "/orders/All-Users",
        "/orders/%61ll-users",
        "/orders/all%2Dusers",
        "//orders",
    ] {
        edge.refuses(&get(target, &token), 400, "gateway_path_ambiguous");
    }
}

fn browsers_can_read_answers_and_refusals(scene: &Scene, edge: &Edge) {
    const ALLOWED: &str = "access-control-allow-origin";
    let preflight = |origin: &str| {
        let request = at_api("OPTIONS", "/orders").header("Origin", origin);
        let request = request.header("Access-Control-Request-Method", "PUT");
        edge.send(&request.header("Access-Control-Request-Headers", "authorization"))
    };
    let answer = preflight(ORIGIN);
    assert_eq!((answer.status, values(&answer, ALLOWED)), (204, vec![ORIGIN]), "{answer:?}");
    assert_eq!(answer.header("access-control-allow-methods"), "PUT");
    assert_eq!(answer.header("access-control-allow-headers"), "authorization");
    let other = preflight(&format!("{ORIGIN}.other.example"));
    assert_eq!((other.status, other.header(ALLOWED)), (401, ""), "{other:?}");

    let anonymous = at_api("GET", "/orders").header("Origin", ORIGIN);
    let refusal = edge.refuses(&anonymous, 401, "access_token_missing");
    assert_eq!(values(&refusal, ALLOWED), [ORIGIN]);
    assert_eq!(values(&refusal, "www-authenticate").len(), 1, "{refusal:?}");
    for node in [EU, US] {
        let request = get("/orders", &scene.login(node)).header("Origin", ORIGIN);
        assert_eq!(values(&edge.send(&request), ALLOWED), [ORIGIN]);
        assert_eq!(values(&edge.send(&request.header("X-Own-Cors", "1")), ALLOWED), ["*"]);
    }
}

fn many_groups_pass(scene: &Scene, edge: &Edge) {
    let groups: Vec<_> = (0..200).map(|n| format!("3f2b1c0d-9a8e-4d7c-b6f5-{n:012x}")).collect();
    for node in [EU, US] {
        let claims = scene.world.claims("grace", REGIONS[node].name, 60);
        let token = scene.world.sign(&with(&claims, &json!({ "groups": groups })));
        let got = edge.served(&get("/orders", &token));
        assert_eq!(payload_of(token_in(&got))["groups"], json!(groups));
    }
}

fn oauth2_proxy_is_hidden(scene: &Scene, edge: &Edge) {
    const COOKIES: &str = "_oauth2_proxy_0=planted; _oauth2_proxy_1=planted; theme=dark; \
                           _oauth2_proxy_ab_csrf=planted; _oauth2_proxy_own=1; _oauth2_proxy=planted";
    const KEPT: &str = "theme=dark; _oauth2_proxy_own=1";
    let names = ["User", "Email", "Preferred-Username", "Groups"];
    let names = names.map(|name| ["X-Forwarded", "X-Auth-Request"].map(|p| format!("{p}-{name}")));
    for node in [EU, US] {
        let token = scene.login(node);
        let request = HttpRequest::new("GET", "/")
            .header("Host", "app.example")
            .header("Authorization", "Bearer planted")
            .header("X-Forwarded-Access-Token", &token)
            .header("X-Auth-Request-Access-Token", &token)
            .header("Cookie", COOKIES);
        let request = names.iter().flatten().fold(request, |all, name| all.header(name, "planted"));
        let got = edge.served(&request);
        let text = got.to_string();
        assert!(!text.contains("planted") && !text.contains(&token), "{text}");
        assert_eq!(got["headers"]["cookie"], KEPT);
        assert_eq!(got["headers"]["x-forwarded-access-token"], token_in(&got));
        assert_eq!(payload_of(token_in(&got))["iss"], scene.issuer(node));
    }
    // A browser sends the cookies to the other routes of a domain too.
    let got = edge.served(&get("/stock", &scene.login(EU)).header("Cookie", COOKIES));
    assert_eq!(got["headers"]["cookie"], KEPT);
}

fn foreign_users_are_forwarded_once(scene: &Scene, eu: &Edge, us: &Edge) {
    const ELSEWHERE: &str = "home_region_elsewhere";
    let american = get("/orders/a%20b?c=d", &scene.login(US));
    let body = vec![b'x'; 2_000_000];
    let got = eu.served(&HttpRequest { method: "PUT".to_owned(), body, ..american.clone() });
    assert_eq!(got["service"], "us-orders");
    assert_eq!(got["request"], "PUT /orders/a%20b?c=d HTTP/1.1");
    assert_eq!(got["body_bytes"], 2_000_000);
    assert_eq!(got["headers"]["host"], "api.example");
    assert_eq!(payload_of(token_in(&got))["iss"], scene.issuer(US));

    eu.refuses(&american.header("Exequatur-Forwarded", "ap-southeast"), 403, ELSEWHERE);
    // Neither of these homes has given its permission.
    eu.refuses(&get("/orders", &scene.login(2)), 403, ELSEWHERE);
    us.refuses(&get("/orders", &scene.login(EU)), 403, ELSEWHERE);
}

fn a_service_abroad_gets_its_own_token(scene: &Scene, edge: &Edge) {
    let token = scene.login(EU);
    let got = edge.served(&get("/reports/7", &token).header("X-Forwarded-For", "203.0.113.7"));
    assert_eq!(got["service"], "reports");
    assert_eq!(payload_of(token_in(&got))["iss"], scene.issuer(US));
    let text = got.to_string();
    assert!(!text.contains(&token) && !text.contains("203.0.113.7"), "{text}");
}

fn websockets_pass(scene: &Scene, edge: &Edge) {
    for (node, service) in [(EU, "orders"), (US, "us-orders")] {
        let head = format!(
            "GET /orders HTTP/1.1\r\nHost: api.example\r\nAuthorization: Bearer {}\r\n\
             Connection: Upgrade, Exequatur-Subject\r\nUpgrade: websocket\r\n\r\n",
            scene.login(node)
        );
        let line = retry("a WebSocket", || {
            let mut stream = &TcpStream::connect(edge.address).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            stream.write_all(head.as_bytes()).unwrap();
            let mut reader = BufReader::new(stream);
            let answer = service::read_head(&mut reader).unwrap();
            if !answer.starts_with("HTTP/1.1 101") {
                return Err(answer);
            }
            stream.write_all(b"ping\n").unwrap();
            Ok(reader.lines().next().unwrap().unwrap())
        });
        assert_eq!(line, format!("{service} ping"));
    }
}

fn other_regions_need_a_trusted_certificate(scene: &Scene) {
    let edge = scene.edge(EU, false);
    edge.served(&get("/orders", &scene.login(EU)));
    for (target, node) in [("/orders", US), ("/reports", EU)] {
        edge.refuses(&get(target, &scene.login(node)), 502, "gateway_service_unreachable");
    }
}
