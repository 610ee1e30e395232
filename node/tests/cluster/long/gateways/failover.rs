//! "Follow a region to its stand-in": the service stays available behind each gateway, and a drill
//! finds out whether it does.

use std::fs;

use exequatur_testkit::pages::Pages;
use serde_json::Value;

use super::{
    super::super::{lab::wait_for, stand_in::prepare},
    CLIENT, Gateway, HOME, Page, Plan, Process, REGIONS, Region, SECRET, World, start_service,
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
        let world = World::form_with(Plan::TLS, prepare);
        world.wait_for_status("us-east is ready to stand in");
        Self { world, service: start_service() }
    }

    fn gateway(&self, name: &'static str, stand_in: Option<usize>) -> Gateway {
        Gateway::start(name, Page::new(&self.world.lab, &self.service, stand_in))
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
    /// returns its report.
    fn drill(&self, gateway: &Gateway, until: &str) -> Value {
        let (site, url) =
            (&self.world.lab.sites[HOME], format!("http://{}/orders?x=1", gateway.address));
        // A refused drill has no effect.
        wait_until("room for the drill", || {
            site.exequatur(&[&start(&url)[..], &["--dry-run"]].concat()).code == Some(0)
        });
        let log = site.path(&format!("probe-{}.log", gateway.address.port()));
        let lines = fs::File::options().create(true).append(true).open(&log).unwrap();
        let mut probe = Process::spawn(site.command(&start(&url)).stdout(lines), &log);
        probe.wait_for_line(until);
        site.exequatur(&["drill", "stop"]).done();
        assert!(probe.ended().success(), "{}", probe.log());
        let report = ["drill", "report", "--out", "report"];
        wait_until("a signed report", || site.exequatur(&report).code == Some(0));
        let files = ["audit", "verify", "report/report.jwt", "--file", "report/report.json"];
        assert!(site.exequatur(&files).done().starts_with("signed by us-east"));
        serde_json::from_slice(&fs::read(site.path("report/report.json")).unwrap()).unwrap()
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
    let criterion =
        report["criteria"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    assert_eq!(criterion["tested"], true, "{report:#}");
    criterion["ok"] == true
}

#[test]
fn gateways_follow_a_lost_region_and_return() {
    require_failover_of(&["nginx", "haproxy"]);
}

/// What `make interop` runs.
mod interop {
    #[test]
    fn envoy_follows_a_lost_region_and_returns() {
        super::require_failover_of(&["envoy"]);
    }
}

fn require_failover_of(names: &[&'static str]) {
    let (mut scene, home) = (Scene::new(), REGIONS[HOME].name);
    let gateways: Vec<_> = names.iter().map(|name| scene.gateway(name, Some(STAND_IN))).collect();
    let plain: Vec<_> = names.iter().map(|name| scene.gateway(name, None)).collect();
    let before = scene.token(HOME);
    let subjects: Vec<_> = gateways.iter().map(|it| it.serves(&before, &scene.service).1).collect();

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
        gateway.refuses(&during, 401, "invalid_token");
    }
    scene.world.lab.finish();
}

#[test]
fn a_drill_fails_unless_the_gateway_follows() {
    let scene = Scene::new();
    scene.write_secret(SECRET);
    let followed =
        scene.drill(&scene.gateway("nginx", Some(STAND_IN)), "accepts a token of us-east");
    // The other criteria depend on the speed of the machine.
    assert!(holds(&followed, "api_calls_by_stand_in"), "{followed:#}");
    assert!(followed["live"]["gateways"][0]["allowed"].as_u64() > Some(0), "{followed:#}");

    let stayed =
        scene.drill(&scene.gateway("nginx", None), "503 Service Unavailable to a token of us-east");
    assert_eq!(stayed["verdict"], "fail", "{stayed:#}");
    assert!(!holds(&stayed, "api_calls_by_stand_in") && !holds(&stayed, "gateway_requests_lost"));
    scene.world.lab.finish();
}

#[test]
fn no_drill_begins_with_a_probe_that_proves_nothing() {
    let scene = Scene::new();
    let (gateway, site) = (scene.gateway("nginx", Some(STAND_IN)), &scene.world.lab.sites[HOME]);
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
            Some(site.exequatur(&start(&url)).refused(2)).filter(|it| it.contains(expected))
        });
        assert!(said.contains("no drill was started") && !said.contains(secret), "{said}");
    }
    assert!(site.exequatur(&["drill", "report"]).refused(1).contains("no figures of a drill"));
    scene.world.lab.finish();
}
