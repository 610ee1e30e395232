//! `test-issuer`: the same tokens in every run, on loopback alone, and what a test changes is seen by
//! services that ask the region and by those that verify offline.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader},
    net::TcpStream,
    process::{Command, Stdio},
};

use exequatur_dev::kit::output;
use exequatur_lab::harness::{cli::region::Region, process::Process, programs::exequatur_dev};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{
    feed::Follower,
    http::{Answer, HttpRequest, basic},
    wait::wait_until,
};
use exequatur_verify::{
    jose::UnverifiedJws,
    status_list::{ARRAY_BYTES_MAX, StatusArray},
};
use serde_json::{Value, json};
use tempfile::TempDir;

const SERVICES: &str = r#"
[[resource]]
id            = "https://api.example/orders"
scopes        = ["orders:read", "orders:write"]
claims        = ["roles", "rank"]
introspect_as = ["orders-api"]

[[resource]]
id     = "https://api.example/bills"
scopes = ["bills:read"]
"#;
const ORDERS: (&str, &str) = ("resource", "https://api.example/orders");

/// A running test issuer, with what it wrote about itself.
struct TestIssuer {
    process: Process,
    started: Value,
    directory: TempDir,
}

impl TestIssuer {
    fn start(arguments: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("services.toml"), SERVICES).unwrap();
        let mut command = Command::new(exequatur_dev());
        command.args(["test-issuer", "--output", "json"]).args(arguments);
        command.current_dir(&directory).env("TMPDIR", directory.path());
        let log = directory.path().join("log");
        let mut process = Process::spawn(command.stdout(Stdio::piped()), &log);
        let mut line = String::new();
        let output = process.child.stdout.as_mut().unwrap();
        BufReader::new(output).read_line(&mut line).unwrap();
        let started = serde_json::from_str(&line).unwrap_or_default();
        Self { process, started, directory }
    }

    fn with_services(seed: &str) -> Self {
        Self::start(&["--seed", seed, "--config", "services.toml"])
    }

    fn issuer(&self) -> &str {
        self.started["issuer"].as_str().unwrap()
    }

    fn address(&self) -> &str {
        self.issuer().strip_prefix("http://").unwrap()
    }

    fn send(&self, method: &str, path: &str, form: &[(&str, &str)]) -> Answer {
        let mut request = HttpRequest::new(method, path);
        request.body = form_of(form);
        request.send(self.address())
    }

    fn token(&self, form: &[(&str, &str)]) -> String {
        let answer = self.send("POST", "/test/token", form);
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.member("access_token").to_owned()
    }

    /// The answer to the client with which the service introspects its tokens.
    fn introspect(&self, token: &str) -> Answer {
        let secret = self.started["client_secret"].as_str().unwrap();
        let mut request = HttpRequest::new("POST", "/introspect")
            .header("Authorization", &basic("orders-api", secret))
            .header("Content-Type", "application/x-www-form-urlencoded");
        request.body = form_of(&[("token", token)]);
        request.send(self.address())
    }

    /// The claims of a token's status list, and the token's status in it.
    fn status(&self, token: &str) -> (Value, Option<u8>) {
        let status = &claims(token)["status"]["status_list"];
        let list = status["uri"].as_str().unwrap().strip_prefix(self.issuer()).unwrap();
        let answer = HttpRequest::new("GET", list).send(self.address());
        let list = claims(&answer.body);
        let lst = list["status_list"]["lst"].as_str().unwrap();
        let array = StatusArray::decode(1, lst, ARRAY_BYTES_MAX).unwrap();
        let found = array.status(status["idx"].as_u64().unwrap());
        (list, found)
    }
}

fn form_of(pairs: &[(&str, &str)]) -> Vec<u8> {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish().into_bytes()
}

fn claims(token: &str) -> Value {
    Value::Object(UnverifiedJws::parse(token).unwrap().into_payload())
}

#[test]
fn the_same_seed_time_and_port_lead_to_the_same_tokens() {
    let port = free_port().unwrap().port().to_string();
    let requests = [
        vec![("user", "ann")],
        vec![("user", "ben"), ("scope", "orders:read"), ("claims", r#"{"roles":["editor"]}"#)],
        vec![("age", "3600")],
        // The second token for the same request is another one.
        vec![("user", "ann")],
    ];
    for algorithm in ["EdDSA", "ES256"] {
        // Other requests before one change nothing.
        let tokens = |seed: &str, order: [usize; 4]| -> BTreeMap<usize, String> {
            let time = ["--at", "2030-01-01T00:00:00Z", "--algorithm", algorithm];
            let place = ["--seed", seed, "--port", &port, "--config", "services.toml"];
            let issuer = TestIssuer::start(&[&time[..], &place].concat());
            let orders = |at: usize| [&[ORDERS], requests[at].as_slice()].concat();
            order.into_iter().map(|at| (at, issuer.token(&orders(at)))).collect()
        };
        let first = tokens("7", [0, 1, 2, 3]);
        let again = tokens("7", [2, 0, 3, 1]);
        let other = tokens("8", [0, 1, 2, 3]);
        for (at, token) in &first {
            let parts = |token: &str| {
                let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
                parts.truncate(if algorithm == "EdDSA" { 3 } else { 2 });
                parts
            };
            assert_eq!(parts(token), parts(&again[at]), "{algorithm} {at}");
            for claim in ["jti", "sub", "status"] {
                assert_ne!(claims(token)[claim], claims(&other[at])[claim], "{algorithm} {at}");
            }
        }
        assert_ne!(claims(&first[&0])["jti"], claims(&first[&3])["jti"]);
        assert_eq!(claims(&first[&0])["iat"], 1_893_456_000 - 5);
        assert_eq!(claims(&first[&2])["iat"], 1_893_456_000 - 3_600 - 5);
    }
}

#[test]
fn token_contains_the_requested_claims() {
    let issuer = TestIssuer::with_services("1");
    let asked = [ORDERS, ("scope", "orders:write"), ("claims", r#"{"roles":["editor"],"rank":3}"#)];
    let token = claims(&issuer.token(&asked));
    assert_eq!(token["iss"], issuer.issuer());
    assert_eq!(token["aud"], ORDERS.1);
    assert_eq!(token["client_id"], "test-client");
    assert_eq!((&token["scope"], &token["rank"]), (&json!("orders:write"), &json!(3)));
    assert_eq!(token["roles"], json!(["editor"]));
    assert_eq!(issuer.started["resources"], json!(["https://api.example/bills", ORDERS.1]));
}

#[test]
fn the_services_and_clients_of_a_whole_region_file_are_taken_over() {
    let region = Region::new();
    let issuer = TestIssuer::start(&["--seed", "1", "--config", &region.config()]);
    let token = claims(&issuer.token(&[("client_id", "orders-gateway")]));
    assert_eq!(token["aud"], "https://api.eu.example/orders");
    assert_eq!(token["client_id"], "orders-gateway");
    assert!(token["act"].is_null(), "the client acts as the subject: {token}");
    // Nothing is written to the region's own directory.
    assert!(!region.path("region.db").exists() && !region.path("keys.sealed").exists());
}

#[test]
fn a_revocation_is_seen_in_the_status_list_the_feed_and_the_introspection() {
    let issuer = TestIssuer::with_services("2");
    let secret = issuer.started["client_secret"].as_str().unwrap();
    let feed = HttpRequest::new("GET", "/revocations")
        .header("Authorization", &basic("test-client", secret));
    let mut feed = Follower::open(issuer.address(), &feed);
    let token = issuer.token(&[ORDERS]);
    assert_eq!(issuer.status(&token).1, Some(0));
    assert_eq!(issuer.introspect(&token).json["active"], true);

    let answer = issuer.send("POST", "/test/revoke", &[("token", &token)]);
    assert_eq!(answer.status, 200, "{answer:?}");
    assert_eq!(issuer.status(&token).1, Some(1));
    assert_eq!(issuer.introspect(&token).json, json!({ "active": false }));
    let index = format!("\"index\":{}}}", claims(&token)["status"]["status_list"]["idx"]);
    feed.until(&index);

    let again = issuer.send("POST", "/test/revoke", &[("token", &token)]);
    assert_eq!(again.status, 400, "{again:?}");
    assert!(again.member("error_description").contains("revoked before"), "{again:?}");
}

#[test]
fn isolated_region_reports_its_staleness() {
    let issuer = TestIssuer::with_services("3");
    let token = issuer.token(&[ORDERS]);
    let now = issuer.status(&token).0["as_of"].as_u64().unwrap();

    let answer = issuer.send("POST", "/test/cut-off", &[("age", "600")]);
    let as_of = answer.json["as_of"].as_u64().unwrap();
    assert!(as_of + 500 < now, "{as_of}, {now}");
    assert_eq!(issuer.status(&token).0["as_of"], as_of);
    assert_eq!(issuer.introspect(&token).header("exequatur-as-of"), as_of.to_string());

    // After `revocation.local_max` the region refuses every request.
    issuer.send("POST", "/test/cut-off", &[("age", "3601")]);
    for answer in [issuer.introspect(&token), issuer.send("POST", "/test/token", &[ORDERS])] {
        assert_eq!((answer.status, answer.error_id()), (503, "view_stale"), "{answer:?}");
    }

    assert_eq!(issuer.send("DELETE", "/test/cut-off", &[]).status, 200);
    assert!(issuer.status(&token).0["as_of"].as_u64().unwrap() >= now);
    assert_eq!(issuer.introspect(&token).json["active"], true);
}

#[test]
fn a_wrong_request_is_refused_with_its_reason() {
    let issuer = TestIssuer::with_services("4");
    for (form, reason) in [
        (vec![ORDERS, ("scope", "orders:delete")], "scope_unknown"),
        (vec![("resource", "https://api.example/other")], "target_unknown"),
        (vec![], "target_missing"),
        (vec![ORDERS, ("claims", r#"{"email":"a@b.example"}"#)], "gets no claim `email`"),
        (vec![ORDERS, ("claims", r#"{"rank":{"of":3}}"#)], "the claim `rank` must be"),
        (vec![ORDERS, ("claims", "7")], "`claims` is not a JSON object"),
        (vec![ORDERS, ("age", "soon")], "`age` is `soon`"),
        (vec![ORDERS, ("client_id", "other")], "the region has no client `other`"),
        (vec![ORDERS, ("scop", "orders:read")], "`scop` is not a parameter"),
    ] {
        let answer = issuer.send("POST", "/test/token", &form);
        assert_eq!(answer.status, 400, "{form:?}: {answer:?}");
        let found =
            answer.error_id() == reason || answer.member("error_description").contains(reason);
        assert!(found, "{form:?}: {answer:?}");
    }
    let page = HttpRequest::new("POST", "/test/cut-off").header("Origin", "https://a.example");
    assert_eq!(page.send(issuer.address()).status, 403);
}

#[test]
fn wrong_arguments_are_refused_with_their_reason() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let wrong = file("wrong.toml", "[[resource]]\nid = \"https://api.example/a\"\nscope = []\n");
    let torn = file("torn.toml", "[[resource]]\nid = \"https");
    for (arguments, reason) in [
        (vec![], "--seed"),
        (vec!["--seed", "x"], "invalid digit"),
        (vec!["--seed", "1", "--at", "tomorrow"], "--at"),
        (vec!["--seed", "1", "--at", "1900-01-01T00:00:00Z"], "before 1970"),
        (vec!["--seed", "1", "--port", "0"], "--port"),
        (vec!["--seed", "1", "--algorithm", "HS256"], "choose from ES256, EdDSA"),
        (vec!["--seed", "1", "--config", &wrong], "wrong.toml:3:"),
        (vec!["--seed", "1", "--config", &torn], "torn.toml:2:"),
        (vec!["--seed", "1", "--config", "missing.toml"], "cannot be read"),
    ] {
        let answer = output(Command::new(exequatur_dev()).arg("test-issuer").args(&arguments));
        let answer = answer.unwrap();
        assert!(answer.code == Some(1) && answer.err.contains(reason), "{arguments:?}: {answer:?}");
    }
}

/// Every socket on which the process listens, from the kernel's tables.
#[test]
fn test_issuer_binds_loopback_and_cleans_up() {
    let mut issuer = TestIssuer::with_services("5");
    let pid = issuer.process.pid();
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let sockets: Vec<String> = descriptors
        .filter_map(|entry| fs::read_link(entry.unwrap().path()).ok()?.to_str().map(str::to_owned))
        .filter_map(|link| Some(link.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned()))
        .collect();
    let mut listeners = 0;
    for table in ["tcp", "tcp6"] {
        let table = fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default();
        for line in table.lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            // State 0A is LISTEN.
            if fields[3] == "0A" && sockets.iter().any(|inode| inode == fields[9]) {
                assert!(fields[1].starts_with("0100007F:"), "{line}");
                listeners += 1;
            }
        }
    }
    assert!(listeners > 0);

    assert!(issuer.process.terminate().success());
    let left = fs::read_dir(issuer.directory.path()).unwrap();
    let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.iter().all(|name| name == "log" || name == "services.toml"), "{left:?}");
}

#[test]
fn test_issuer_exits_with_its_parent() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_port().unwrap();
    let script = format!("\"$0\" test-issuer --seed 6 --port {} & wait", port.port());
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(exequatur_dev());
    let mut shell = Process::start(&mut shell, &directory.path().join("log"));
    wait_until("the test issuer", || {
        shell.require_running();
        TcpStream::connect(port).is_ok()
    });
    // This kills the shell, which cannot end its child.
    drop(shell);
    wait_until("the end of the test issuer", || TcpStream::connect(port).is_err());
}
