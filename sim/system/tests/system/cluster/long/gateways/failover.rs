//! "Follow a region to its stand-in": the service stays available behind each gateway, and a drill
//! finds out whether it does.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

use exequatur_lab::cluster::{TestLab, wait_for};
use exequatur_testkit::pages::Pages;
use serde_json::Value;

use super::{
    super::{
        super::stand_in::prepare,
        drills::{passed, signed_report, silent},
    },
    CLIENT, Gateway, HOME, Plan, Process, REGIONS, Recipe, Region, SECRET, World, start_service,
    wait_until,
};

const STAND_IN: usize = 1;

/// A region with a stand-in that is ready, and a service.
struct Scene {
    world: World,
    service: Pages,
}

impl Scene {
    fn new() -> Self {
        Self::with(prepare)
    }

    fn with(prepare: fn(&TestLab)) -> Self {
        let world = World::form_with(Plan::TLS, prepare);
        world.wait_for_status("us-east is ready to stand in");
        Self { world, service: start_service() }
    }

    fn gateway(&self, name: &'static str, stand_in: Option<usize>) -> Gateway {
        Gateway::start(name, Recipe::new(&self.world.lab, &self.service, stand_in))
    }

    /// Returns a token that a node issues for a user of the region.
    fn token(&self, node: usize) -> String {
        let global = self.world.sign(&self.world.claims("ada", REGIONS[HOME].name, 60));
        Region::at(&self.world.lab, node).exchange(&global, None)
    }

    fn has_stand_in_seen_a_token(&mut self) -> bool {
        let metrics = self.world.lab.addresses(STAND_IN).metrics();
        let mut counters =
            metrics.lines().filter(|line| line.starts_with("exequatur_requests_total"));
        counters.any(|line| line.contains("endpoint=\"verify\"") && !line.ends_with(" 0"))
    }

    /// Runs a drill that calls the service through a gateway until it has printed `until`, and
    /// `meanwhile` has returned. Returns its report.
    fn drill(
        &self,
        gateway: &Gateway,
        options: &[&str],
        until: &str,
        meanwhile: impl FnOnce(),
    ) -> Value {
        let site = &self.world.lab.sites[HOME];
        let url = format!("http://{}/orders?x=1", gateway.address);
        // A refused drill has no effect.
        wait_until("room for the drill", || {
            site.exequatur(&[&start(&url)[..], options, &["--dry-run"]].concat()).code == Some(0)
        });
        let log = site.path("probe.log");
        fs::write(&log, "").unwrap();
        let lines = fs::File::options().create(true).append(true).open(&log).unwrap();
        let mut probe =
            Process::spawn(site.command(&[&start(&url)[..], options].concat()).stdout(lines), &log);
        probe.wait_for_line(until);
        meanwhile();
        let stopped = site.exequatur(&["drill", "stop"]);
        let code = probe.ended().code();
        let report = signed_report(site);
        assert!(stopped.code == Some(0) || report["verdict"] == "aborted", "{stopped:?}");
        assert_eq!(code, Some(if report["verdict"] == "pass" { 0 } else { 4 }), "{}", probe.log());
        if report["verdict"] == "fail" {
            let said = probe.log();
            assert!(said.contains("not met ") || said.contains("\"faults\":[\""), "{said}");
        }
        report
    }

    fn write_secret(&self, secret: &str) {
        fs::write(self.world.lab.sites[HOME].path("probe.secret"), format!("{secret}\n")).unwrap();
    }
}

/// Returns the command that begins a drill with a probe.
const fn start(url: &str) -> [&str; 15] {
    [
        "drill",
        "start",
        "region-loss",
        "--for",
        "25m",
        "--probe",
        url,
        "--client",
        CLIENT,
        "--secret-file",
        "probe.secret",
        "--probe-ca-file",
        "ca.pem",
        "--scope",
        "orders:read",
    ]
}

/// Returns whether a criterion of a report was tested and holds.
fn holds(report: &Value, name: &str) -> bool {
    let criterion = report["criteria"]
        .as_array()
        .unwrap()
        .iter()
        .find(|criterion| criterion["name"] == name)
        .unwrap();
    assert_eq!(criterion["tested"], true, "{report:#}");
    criterion["ok"] == true
}

#[test]
fn gateways_follow_a_lost_region_and_return() {
    require_failover_of(&["nginx", "haproxy"]);
}

/// Acts as a stand-in that does not serve, and as a load balancer whose connection to a node dies after
/// one question: HAProxy then closes the client's connection without an answer.
fn answer_one_question(mut stream: &TcpStream, closed: &AtomicUsize) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut has_answered = false;
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        if head.contains("/in-service") {
            stream.write_all(b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")?;
        } else if has_answered {
            closed.fetch_add(1, Ordering::SeqCst);
            return Ok(());
        } else {
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
            has_answered = true;
        }
    }
}

#[test]
fn nginx_asks_again_if_a_kept_connection_closes_without_an_answer() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    let closed = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&closed);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let counter = Arc::clone(&counter);
            thread::spawn(move || answer_one_question(&stream, &counter));
        }
    });
    let service = start_service();
    let recipe = Recipe::without_tls([address; 2], (CLIENT, SECRET), &service);
    let gateway = Gateway::start("nginx", recipe);

    assert_eq!(gateway.ask("token").status, 200);
    assert_eq!(gateway.ask("token").status, 200);
    assert_eq!(closed.load(Ordering::SeqCst), 1);
}

/// What `make interop` runs.
mod interop {
    #[test]
    fn envoy_follows_a_lost_region_and_returns() {
        super::require_failover_of(&["envoy"]);
    }
}

fn require_failover_of(names: &[&'static str]) {
    let mut scene = Scene::new();
    let home = REGIONS[HOME].name;
    let gateways: Vec<_> = names.iter().map(|name| scene.gateway(name, Some(STAND_IN))).collect();
    let plain: Vec<_> = names.iter().map(|name| scene.gateway(name, None)).collect();
    let before = scene.token(HOME);
    let subjects: Vec<_> =
        gateways.iter().map(|gateway| gateway.serves(&before, &scene.service).1).collect();

    // Until an operator decides, the region may only be slow, and its users' tokens stay in it.
    scene.world.lab.kill(HOME);
    for gateway in gateways.iter().chain(&plain) {
        for token in [before.as_str(), ""] {
            let answer = gateway.ask(token);
            assert_eq!(answer.status, 503, "{}: {answer:?}", gateway.name);
        }
    }
    assert!(!scene.has_stand_in_seen_a_token());

    scene.world.lab.sites[STAND_IN].exequatur(&["region", "evacuate", home]).done();
    let during = scene.token(STAND_IN);
    for (gateway, subject) in gateways.iter().zip(&subjects) {
        assert_eq!(&gateway.serves(&during, &scene.service).1, subject, "{}", gateway.name);
        gateway.refuses("", 401, "realm=");
        gateway.refuses(&before, 401, "invalid_token");
    }
    assert!(scene.has_stand_in_seen_a_token());

    // The region runs again, and does not call the stand-in's tokens invalid while it is evacuated.
    scene.world.lab.start(HOME);
    scene.world.lab.settle();
    for gateway in &plain {
        wait_until("the region's answer", || gateway.ask("").status == 401);
        let answer = gateway.ask(&during);
        assert_eq!(answer.status, 503, "{}: {answer:?}", gateway.name);
    }
    gateways.iter().for_each(|gateway| drop(gateway.serves(&during, &scene.service)));

    scene.world.lab.sites[STAND_IN].exequatur(&["region", "return", home]).done();
    let after = scene.token(HOME);
    for gateway in &gateways {
        gateway.serves(&after, &scene.service);
        // HAProxy asks the stand-in first for up to a second more, and that accepts its own tokens.
        wait_until("the gateway's return to the region", || gateway.ask(&during).status != 200);
        gateway.refuses(&during, 401, "invalid_token");
    }
    scene.world.lab.finish();
}

#[test]
fn a_drill_passes_only_if_the_gateway_follows() {
    let scene = Scene::with(silent::with_failover);
    scene.write_secret(SECRET);
    silent::wait_for_automatic_failover(&scene.world);
    let nginx = scene.gateway("nginx", Some(STAND_IN));
    let lab = &scene.world.lab;
    // nginx asks the region first, so the region refuses each of these requests.
    let call_often = || {
        let token = scene.token(STAND_IN);
        (0..100).for_each(|_| drop(nginx.serves(&token, &scene.service)));
    };
    let accepted = "accepts a token of us-east";
    let mut changes = 0;
    let with_change = passed(|| {
        scene.drill(&nginx, &[], accepted, || {
            changes += 1;
            let resource = format!("[[resource]]\nid = \"https://api.example/{changes}\"\n");
            lab.edit(HOME, |text| format!("{text}\n{resource}"));
            lab.sites[HOME].exequatur(&["apply", "--yes"]).done();
            call_often();
        })
    });
    let in_silence = passed(|| scene.drill(&nginx, &["--silent"], accepted, call_often));
    for report in [with_change, in_silence] {
        assert!(holds(&report, "api_calls_by_stand_in") && holds(&report, "gateway_requests_lost"));
        let gateway = &report["live"]["gateways"][0];
        assert!(gateway["refused_at_home"].as_u64() >= Some(100), "{report:#}");
        assert!(gateway["allowed"].as_u64() >= Some(100), "{report:#}");
    }

    let refused = "503 Service Unavailable to a token of us-east";
    let stayed = scene.drill(&scene.gateway("nginx", None), &[], refused, || ());
    assert_eq!(stayed["verdict"], "fail", "{stayed:#}");
    assert!(!holds(&stayed, "api_calls_by_stand_in") && !holds(&stayed, "gateway_requests_lost"));
    scene.world.lab.finish();
}

#[test]
fn no_drill_begins_with_a_probe_that_proves_nothing() {
    let scene = Scene::new();
    let gateway = scene.gateway("nginx", Some(STAND_IN));
    let site = &scene.world.lab.sites[HOME];
    gateway.serves(&scene.token(HOME), &scene.service);
    let at = |path: &str| format!("http://{}{path}", gateway.address);
    let wrong = SECRET.replace('A', "Z");
    for (url, secret, expected) in [
        (scene.service.url("/orders?x=1"), SECRET, "name an address that the gateway protects"),
        (at("/other"), SECRET, "404 Not Found to a token of eu-central"),
        (at("/orders?x=1"), &wrong, "no token from eu-central"),
    ] {
        scene.write_secret(secret);
        let said = wait_for(expected, || {
            Some(site.exequatur(&start(&url)).refused(2))
                .filter(|message| message.contains(expected))
        });
        assert!(said.contains("no drill was started") && !said.contains(secret), "{said}");
    }
    assert!(site.exequatur(&["drill", "report"]).refused(1).contains("no figures of a drill"));
    scene.world.lab.finish();
}
