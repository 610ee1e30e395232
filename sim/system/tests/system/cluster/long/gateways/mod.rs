//! The recipes in `region-configs/gateways`: nginx, Caddy, HAProxy and Envoy each protect a
//! service that knows nothing of tokens. They ask the region over TLS.

mod failover;
mod impostor;
mod recipe;
mod routes;
mod setup;

use std::{
    net::{SocketAddr, TcpStream},
    process::Command,
};

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, CLIENT, SECRET, exchange_of, wall_seconds},
        wait_until,
    },
    harness::{files::REGIONS, process::Process},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{
    http::HttpRequest,
    jwt::{Jwt, payload_of, with},
    keys::Key,
    pages::Pages,
    wait::retry,
};
use exequatur_verify::jose::{base64url, sha256};
use serde_json::{Value, json};

use self::recipe::Recipe;
use super::super::revocation::{OF_PERSON, World};

/// The region that the gateways ask.
const HOME: usize = 0;
/// The URL of the service in the requests of clients, without the query.
const ORDERS: &str = "http://localhost/orders";
/// What a client may send to pass for another.
const FORGED: [&str; 8] = [
    "Exequatur-Authorization",
    "Exequatur-Subject",
    "Exequatur-Client",
    "Exequatur-Scope",
    "Exequatur-Roles",
    "Exequatur-Claims",
    "Exequatur-As-Of",
    "Exequatur_Subject",
];

/// Lets the region refuse when it is cut off, and gives its service a second scope.
fn configure(lab: &TestLab) {
    lab.edit(HOME, |text| {
        let scopes = "scopes = [\"orders:read\"]";
        let text = text.replacen(scopes, "scopes = [\"orders:read\", \"orders:write\"]", 1);
        format!("{text}\n[revocation]\nmax_staleness = \"3s\"\non_stale = \"refuse\"\n")
    });
}

/// The region at the address of its issuer, which is that of its node or of its balancer.
struct Region {
    address: SocketAddr,
    /// A further name in its certificate.
    host: String,
    issuer: String,
    /// The file with the certificate of its authority.
    authority: String,
}

impl Region {
    fn of(lab: &TestLab) -> Self {
        let site = &lab.sites[HOME];
        let issuer = site.node.file.issuer.clone();
        Self {
            address: issuer.trim_start_matches("https://").parse().unwrap(),
            host: format!("{}.id.example", site.region().name),
            issuer,
            authority: site.path("ca.pem").display().to_string(),
        }
    }

    /// Sends a form until the answer is 200. With a key, the request has a proof.
    fn post(&self, path: &str, form: &[(&str, &str)], key: Option<&Key>) -> Answer {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let mut nonce = String::new();
        retry(path, || {
            let mut curl = Command::new("curl");
            let url = format!("{}{path}", self.issuer);
            curl.args(["--disable", "--silent", "--show-error", "--http1.1", "--include"]);
            curl.args(["--cacert", &self.authority, "--user", &format!("{CLIENT}:{SECRET}")]);
            curl.args(["--data-raw", &form, &url]);
            if let Some(key) = key {
                let proof = proof(key, &url, &json!({"nonce": nonce}));
                curl.args(["--header", &format!("DPoP: {proof}")]);
            }
            let output = curl.output().unwrap();
            let answer = Answer::read(&output.stdout).ok_or_else(|| format!("{output:?}"))?;
            answer.header("dpop-nonce").clone_into(&mut nonce);
            if answer.status == 200 { Ok(answer) } else { Err(format!("{answer:?}")) }
        })
    }

    /// Exchanges a global token. With a key, the new token is bound to it.
    fn exchange(&self, global: &str, key: Option<&Key>) -> String {
        self.post("/token", &exchange_of(global), key).member("access_token").to_owned()
    }
}

/// Returns a new proof of possession for a `POST` request, with further claims.
fn proof(key: &Key, url: &str, claims: &Value) -> String {
    let mut id = [0; 16];
    aws_lc_rs::rand::fill(&mut id).unwrap();
    let header = json!({"alg": "ES256", "typ": "dpop+jwt", "jwk": key.jwk()});
    let payload = json!({"jti": base64url(&id), "htm": "POST", "htu": url, "iat": wall_seconds()});
    Jwt { header, payload }.with(claims).sign(key)
}

struct Gateway {
    name: &'static str,
    address: SocketAddr,
    // The process ends before its files go.
    _process: Process,
    recipe: Recipe,
}

impl Gateway {
    fn start(name: &'static str, recipe: Recipe) -> Self {
        let address = free_port().unwrap();
        let mut command = match name {
            "nginx" => recipe.nginx(address),
            "caddy" => recipe.caddy(address),
            "haproxy" => recipe.haproxy(address),
            _ => recipe.envoy(address),
        };
        command
            .env("GATEWAY_CREDENTIALS", &recipe.files.credentials)
            .current_dir(&recipe.directory);
        let log = recipe.directory.path().join(format!("{name}.log"));
        let mut process = Process::start(&mut command, &log);
        wait_until(name, || {
            process.require_running();
            TcpStream::connect(address).is_ok()
        });
        Self { name, address, _process: process, recipe }
    }

    /// Sends a request that also claims to be of another user.
    fn ask(&self, token: &str) -> Answer {
        let forged =
            FORGED.iter().fold(HttpRequest::new("POST", "/orders?x=1"), |request, name| {
                request.header(name, "forged")
            });
        let request = match token {
            "" => forged,
            _ => forged.header("Authorization", &format!("Bearer {token}")),
        };
        HttpRequest { body: b"an order".into(), ..request }.send(self.address)
    }

    /// Asserts that a bound token passes only with a proof for the client's request, even if the
    /// client names another request in `X-Forwarded-Uri`.
    fn requires_proof(&self, token: &str, key: &Key, service: &Pages) {
        let claims = json!({"ath": base64url(&sha256(token.as_bytes()))});
        let ask = |scheme: &str, url: Option<&str>| {
            retry(self.name, || {
                let mut request = HttpRequest::new("POST", "/orders?x=1")
                    .header("Authorization", &format!("{scheme} {token}"))
                    .header("X-Forwarded-Uri", "/other");
                if let Some(url) = url {
                    request = request.header("DPoP", &proof(key, url, &claims));
                }
                let answer = HttpRequest { body: b"an order".into(), ..request }.send(self.address);
                // HAProxy repeats a question after a pause of the machine.
                let is_again = answer.header("www-authenticate").contains("proof_replayed");
                if answer.status > 500 || is_again { Err(Box::new(answer)) } else { Ok(answer) }
            })
        };
        let served = ask("DPoP", Some(ORDERS));
        assert_eq!(served.status, 200, "{}: {served:?}", self.name);
        let (head, _) = service.posted();
        assert!(head.contains(&format!(": DPoP {token}\r\n")), "{}: {head}", self.name);
        for (scheme, url, refusal) in [
            ("DPoP", Some("http://localhost/other"), "proof_invalid"),
            ("DPoP", None, "access_token_bound"),
            ("Bearer", None, "access_token_bound"),
        ] {
            let answer = ask(scheme, url);
            let given = answer.header("www-authenticate");
            let is_named = given.starts_with("DPoP ") && given.contains(refusal);
            assert!(answer.status == 401 && is_named, "{}: {scheme}: {answer:?}", self.name);
        }
    }

    /// Asserts that a request is refused, and that the client learns why. After a pause of the
    /// machine, the region first has to learn what was revoked meanwhile.
    fn refuses(&self, token: &str, status: u16, challenge: &str) {
        let answer = retry(self.name, || match self.ask(token) {
            answer if answer.status != 503 => Ok(answer),
            other => Err(Box::new(other)),
        });
        assert_eq!(answer.status, status, "{}: {answer:?}", self.name);
        let given = answer.header("www-authenticate");
        assert!(
            given.starts_with("Bearer ") && given.contains(challenge),
            "{}: {given}",
            self.name
        );
    }

    /// Waits until a request reaches the service, and returns the token and the subject that the
    /// service gets.
    fn serves(&self, token: &str, service: &Pages) -> (String, String) {
        retry(self.name, || match self.ask(token) {
            answer if answer.status == 200 => Ok(()),
            other => Err(Box::new(other)),
        });
        let (head, body) = service.posted();
        assert_eq!(body, "an order", "{}", self.name);
        assert!(!head.contains("forged"), "{}: {head}", self.name);
        assert!(!head.contains(&self.recipe.files.credentials), "{}: {head}", self.name);
        let value = |name: &str| {
            let mut lines = head.lines().filter_map(|line| line.split_once(": "));
            let found = lines.find(|(n, _)| n.eq_ignore_ascii_case(name));
            found.unwrap_or_else(|| panic!("{}: no `{name}` in {head}", self.name)).1.to_owned()
        };
        let authorization = value("authorization");
        (authorization.strip_prefix("Bearer ").unwrap().to_owned(), value("exequatur-subject"))
    }
}

#[test]
fn gateways_pass_only_valid_requests_with_identity_headers() {
    require_protection_by(&["nginx", "caddy", "haproxy"]);
}

/// What `make interop` runs.
mod interop {
    #[test]
    fn envoy_passes_only_valid_requests_with_identity_headers() {
        super::require_protection_by(&["envoy"]);
    }
}

fn start_service() -> Pages {
    let service = Pages::start();
    service.put("/orders?x=1", &json!({"orders": []}));
    service
}

fn require_protection_by(gateways: &[&'static str]) {
    let mut world = World::form_with(Plan::TLS, configure);
    let service = start_service();
    let region = Region::of(&world.lab);
    let start = |name: &&'static str| Gateway::start(name, Recipe::new(&region, &service));
    let gateways: Vec<_> = gateways.iter().map(start).collect();

    let login = |person: &str| world.sign(&world.claims(person, REGIONS[HOME].name, 60));
    let [revoked, kept] = ["ada", "grace"].map(|person| region.exchange(&login(person), None));
    let key = Key::ec();
    let bound = region.exchange(&login("edsger"), Some(&key));
    let global = world.claims("ada", REGIONS[HOME].name, 60);
    let other_scope = with(&global, &json!({"scope": "openid orders:write"}));
    let global = world.sign(&global);
    let other_scope = region.exchange(&world.sign(&other_scope), None);
    // People of another region, of an unknown one, and of none.
    let homes = [
        (json!(REGIONS[HOME + 1].name), "home_region_elsewhere"),
        (json!("atlantis"), "home_region_unknown"),
        (Value::Null, "home_region_unknown"),
    ];
    let homes = homes.map(|(home, refusal)| {
        (world.sign(&with(&world.claims("eve", "", 60), &json!({ "region": home }))), refusal)
    });
    for gateway in &gateways {
        let (token, subject) = gateway.serves(&revoked, &service);
        assert_eq!(token, revoked, "{}", gateway.name);
        assert_eq!(subject, payload_of(&token)["sub"], "{}", gateway.name);
        let (exchanged, same) = gateway.serves(&global, &service);
        assert_eq!(payload_of(&exchanged)["aud"], payload_of(&token)["aud"], "{}", gateway.name);
        assert_eq!(same, subject, "{}", gateway.name);
        gateway.requires_proof(&bound, &key, &service);
        gateway.refuses("", 401, "realm=");
        gateway.refuses("no token", 401, "invalid_token");
        gateway.refuses(&other_scope, 403, "insufficient_scope");
        for (token, refusal) in &homes {
            gateway.refuses(token, 403, refusal);
        }
    }

    region.post("/revoke", &[("token", &revoked)], None);
    world.operate(HOME, "ada", &OF_PERSON).done();
    for gateway in &gateways {
        gateway.refuses(&revoked, 401, "invalid_token");
        gateway.refuses(&global, 401, "insufficient_user_authentication");
        gateway.serves(&kept, &service);
    }

    // The earlier tokens may expire on a slow machine.
    let kept = region.exchange(&login("grace"), None);
    let others = world.lab.others(HOME);
    for other in &others {
        world.lab.node(*other).pause();
    }
    for gateway in &gateways {
        wait_until(gateway.name, || gateway.ask(&kept).status == 503);
        let later = gateway.ask(&kept);
        assert!(!later.header("retry-after").is_empty(), "{}: {later:?}", gateway.name);
    }
    for other in &others {
        world.lab.node(*other).resume();
    }
    for gateway in &gateways {
        gateway.serves(&kept, &service);
    }
    world.lab.finish();
}
