//! A failover behind the exported balancer: clients and gateways know only the region's address, and
//! a drill finds out whether that is so. Also the commands of `node/docs/operate/balancer.md`.

use std::{fs, process::Command};

use exequatur_dev::kit;
use exequatur_lab::{
    cluster::{TestLab, wait_for},
    harness::{process::require, proxy::replaced},
    load::{SHORT_PAUSE, Threads},
    recipe::{Balancer, Serving, part, read_page},
};
use exequatur_testkit::{jwt::payload_of, pages::Pages, wait::retry};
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
const RESOURCE: &str = "https://api.eu-central.example/orders";

/// A region with its balancer and a stand-in that is ready, and a service.
struct Scene {
    balancer: Balancer,
    world: World,
    region: Region,
    service: Pages,
}

impl Scene {
    fn new() -> Self {
        Self::with(prepare)
    }

    fn with(prepare: fn(&TestLab)) -> Self {
        let world = World::form_with(Plan::BALANCED, |lab| {
            lab.fix_operations_port(HOME);
            // A token from before the loss must outlive the test, also on a slow machine.
            lab.edit(HOME, |text| {
                text.replacen("[[resource]]\n", "[[resource]]\nttl = \"1h\"\n", 1)
            });
            prepare(lab);
        });
        world.wait_for_status("us-east is ready to stand in");
        let balancer = world.lab.start_balancer(&[STAND_IN]);
        Self { balancer, region: Region::of(&world.lab), world, service: start_service() }
    }

    fn gateway(&self, name: &'static str) -> Gateway {
        Gateway::start(name, Recipe::new(&self.region, &self.service))
    }

    /// Starts an nginx that asks the region's node, and not its balancer.
    fn bypassing_gateway(&self) -> Gateway {
        let mut recipe = Recipe::new(&self.region, &self.service);
        recipe.files.region.address = self.world.lab.sites[HOME].node.file.public;
        Gateway::start("nginx", recipe)
    }

    /// Returns a token for a user of the region, through its balancer.
    fn token(&self) -> String {
        let global = self.world.sign(&self.world.claims("ada", REGIONS[HOME].name, 60));
        self.region.exchange(&global, None)
    }

    /// Runs `region evacuate` or `region return` at a node, and waits for the balancer.
    fn switch(&mut self, node: usize, command: &str, serving: &Serving) {
        self.world.lab.sites[node].exequatur(&["region", command, REGIONS[HOME].name]).done();
        require(self.balancer.wait_until(serving));
    }

    fn requests_abroad(&self) -> u64 {
        require(self.balancer.requests_to(REGIONS[STAND_IN].name))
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
    require_failover_of(&["nginx", "caddy", "haproxy"]);
}

/// What `make interop` runs.
mod interop {
    #[test]
    fn envoy_follows_a_lost_region_and_returns() {
        super::require_failover_of(&["envoy"]);
    }
}

fn stand_in() -> Serving {
    Serving::StandIn(REGIONS[STAND_IN].name.to_owned())
}

fn require_failover_of(names: &[&'static str]) {
    let mut scene = Scene::new();
    let gateways: Vec<_> = names.iter().map(|name| scene.gateway(name)).collect();
    let before = scene.token();
    let subject = payload_of(&before)["sub"].as_str().unwrap().to_owned();
    let require_served = |scene: &Scene, tokens: &[&str]| {
        for gateway in &gateways {
            for token in tokens {
                assert_eq!(gateway.serves(token, &scene.service).1, subject, "{}", gateway.name);
            }
            gateway.refuses("", 401, "realm=");
        }
    };
    require_served(&scene, &[&before]);

    // Until an operator decides, the region may only be slow, and its users' tokens stay in it.
    scene.world.lab.kill(HOME);
    require(scene.balancer.wait_until(&Serving::None));
    for gateway in &gateways {
        for token in [before.as_str(), ""] {
            let answer = gateway.ask(token);
            assert_eq!(answer.status, 503, "{}: {answer:?}", gateway.name);
        }
    }
    assert_eq!(scene.requests_abroad(), 0);

    scene.switch(STAND_IN, "evacuate", &stand_in());
    let during = scene.token();
    assert_eq!(payload_of(&during)["exq_home"], REGIONS[HOME].name);
    require_served(&scene, &[&before, &during]);

    // The region runs again, and is still evacuated.
    scene.world.lab.start(HOME);
    scene.world.lab.settle();
    let during = scene.token();
    assert_eq!(payload_of(&during)["exq_home"], REGIONS[HOME].name);
    require_served(&scene, &[&before, &during]);

    scene.switch(STAND_IN, "return", &Serving::Home);
    let abroad = scene.requests_abroad();
    let after = scene.token();
    assert!(payload_of(&after)["exq_home"].is_null());
    require_served(&scene, &[&before, &during, &after]);
    assert_eq!(scene.requests_abroad(), abroad);
    scene.world.lab.finish();
}

/// Returns the commands of the page's block with this title.
fn commands(title: &str) -> String {
    let page = require(read_page("operate/balancer.md"));
    let block = require(part(&page, &format!("# {title}\n"), "```"));
    block.trim_end_matches(['`', '\n', ' ']).to_owned()
}

#[test]
fn the_check_on_the_page_passes_in_a_failover_and_never_fails_at_the_return() {
    let mut scene = Scene::new();
    let site = &scene.world.lab.sites[HOME];
    let said = site.shell(&commands("export.sh")).done();
    assert!(said.ends_with("stand-ins: us-east\n"), "{said}");
    let curl = format!("user = \"{CLIENT}:{SECRET}\"\ncacert = ca.pem\n");
    fs::write(site.path("client.curl"), curl).unwrap();
    let issuer = scene.region.issuer.clone();
    let real = [
        ("https://eu-central.id.example", issuer.clone()),
        ("https://api.eu.example/orders", RESOURCE.to_owned()),
    ];
    let script = replaced(&commands("check.sh"), &real);
    let directory = site.directory().to_owned();
    let run = move |script: &str| {
        let mut shell = Command::new("/bin/sh");
        let said = require(kit::output(shell.args(["-c", script]).current_dir(&directory)));
        serde_json::from_str::<Value>(&said.out).unwrap_or_default()
    };
    let ask = format!("curl -s --cacert ca.pem {issuer}/.well-known/openid-configuration");
    let metadata = || run(&ask);
    let check = {
        let run = run.clone();
        move || match run(&script) {
            answer if answer["active"] == true && answer["iss"] == issuer => Ok(()),
            other => Err(other),
        }
    };
    retry("the check at home", &check);
    let published = metadata();
    assert_eq!(published["issuer"], scene.region.issuer);

    scene.switch(HOME, "evacuate", &stand_in());
    // The saved copy is what the node has published.
    assert_eq!(metadata(), published);
    assert_eq!(scene.requests_abroad(), 0);
    retry("the check at the stand-in", &check);
    assert!(scene.requests_abroad() > 0);

    let client = Threads::start(SHORT_PAUSE, check.clone());
    scene.switch(STAND_IN, "return", &Serving::Home);
    let at_home = || require(scene.balancer.metric("http_requests_total", "home"));
    let enough = at_home() + 10;
    wait_until("requests at home", || at_home() >= enough);
    let failed: Vec<_> = client.stop().into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{failed:?}");
    assert!(!scene.balancer.log().contains(SECRET));
    scene.world.lab.finish();
}

#[test]
fn a_drill_passes_only_if_the_gateway_asks_the_balancer() {
    let scene = Scene::with(silent::with_failover);
    scene.write_secret(SECRET);
    silent::wait_for_automatic_failover(&scene.world);
    let nginx = scene.gateway("nginx");
    let lab = &scene.world.lab;
    let call_often = || {
        let token = scene.token();
        (0..100).for_each(|_| drop(nginx.serves(&token, &scene.service)));
    };
    let accepted = "accepts a token of the failover key of us-east";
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
        assert!(report["live"]["gateways"][0]["allowed"].as_u64() >= Some(100), "{report:#}");
    }

    // The region checks the stand-in's tokens, so this gateway works until the region is really lost.
    let bypassing = scene.bypassing_gateway();
    let stayed = scene.drill(&bypassing, &[], accepted, || {
        let seconds_left = || {
            let status = lab.sites[HOME].exequatur(&["status", "--output", "json"]).out;
            serde_json::from_str::<Value>(&status).ok()?["drill"]["seconds_left"].as_u64()
        };
        let first = wait_for("the drill", seconds_left);
        wait_until("the end of the 10 s for the switch", || {
            seconds_left().is_some_and(|left| left + 10 < first)
        });
        bypassing.serves(&scene.token(), &scene.service);
    });
    assert_eq!(stayed["verdict"], "fail", "{stayed:#}");
    assert!(!holds(&stayed, "gateway_requests_lost"), "{stayed:#}");
    scene.world.lab.finish();
}

#[test]
fn no_drill_begins_with_a_probe_that_proves_nothing() {
    let scene = Scene::new();
    let gateway = scene.gateway("nginx");
    let site = &scene.world.lab.sites[HOME];
    gateway.serves(&scene.token(), &scene.service);
    let at = |path: &str| format!("http://{}{path}", gateway.address);
    let wrong = SECRET.replace('A', "Z");
    for (url, secret, expected) in [
        (scene.service.url("/orders?x=1"), SECRET, "name an address that the gateway protects"),
        (at("/other"), SECRET, "with a token of eu-central, the service answered 404 Not Found"),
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
