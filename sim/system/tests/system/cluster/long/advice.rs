//! An operator takes only the steps that `exequatur status` names, at the places that it names. The alerts
//! of a failover fire meanwhile.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener},
    thread,
};

use exequatur_lab::{
    cluster::{
        Plan,
        balancer::machine,
        http::{get, wall_seconds},
        wait_until,
    },
    harness::files::REGIONS,
    postgres::PostgresServer,
    recipe::{Balancer, BalancerSetup, Route, Serving},
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::wait::retry;
use jiff::{Timestamp, tz::TimeZone};
use serde_json::{Value, json};

use super::{
    super::{revocation::World, stand_in::prepare},
    alerts::prometheus::MetricsSample,
    borders::open_the_border,
};

const EU: usize = 0;
const US: usize = 1;
const THIRD: usize = 2;
const HOME: &str = REGIONS[EU].name;
/// The alerts that this file makes fire.
const OF_FAILOVER: &str = "Exequatur(Evacuat|RegionOutOf|StandIn).+";

/// Waits until a machine's status fulfils a condition, and returns it.
#[track_caller]
fn status_when(world: &World, at: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    retry(what, || {
        let said = world.lab.sites[at].exequatur(&["status", "--output", "json"]);
        let status: Value = serde_json::from_str(&said.out).unwrap_or_default();
        if holds(&status) { Ok(status) } else { Err(world.lab.sites[at].exequatur(&["status"])) }
    })
}

/// Waits until a machine advises this kind of step, and runs its command where it says.
#[track_caller]
fn follow(world: &World, at: usize, kind: &str) {
    let status =
        status_when(world, at, kind, |status| status["next_step"]["action"]["kind"] == kind);
    let place = &status["next_step"]["place"];
    let text = status["next"].as_str().unwrap();
    let is_named = |node: &usize| place["region"] == world.lab.sites[*node].region().name;
    let mut running = world.lab.running().into_iter();
    let there = match place["kind"].as_str().unwrap() {
        "here" => at,
        "region" => running.find(is_named).unwrap(),
        "any_region_but" => running.find(|node| !is_named(node)).unwrap(),
        other => panic!("`{text}` has the place `{other}`"),
    };
    let words: Vec<&str> = text.split("  ").next().unwrap().split(' ').skip(1).collect();
    world.lab.sites[there].exequatur(&words).done();
}

fn wait_until_healthy(world: &World) {
    for node in world.lab.running() {
        status_when(world, node, "a healthy federation", |status| {
            status["degraded"] == json!([])
                && status["next"].is_null()
                && status["failover"][HOME]["kind"] == "would_be_served"
        });
    }
}

/// Waits until the running nodes make exactly these of the alerts `among` fire.
#[track_caller]
fn wait_for_alerts(world: &mut World, among: &str, expected: &[&str]) {
    let running = world.lab.running().into_iter();
    let targets: Vec<_> = running.map(|node| world.lab.addresses(node)).collect();
    retry(&format!("the alerts {expected:?}"), || {
        let sample = MetricsSample::scrape(&targets);
        sample.fires(&sample, among, expected)
    });
}

#[test]
fn the_advice_leads_out_of_a_database_outage_and_home_again() {
    let server = PostgresServer::start_primary().unwrap();
    let mut world = World::start(Plan::PRODUCT, Some(&server.url()), prepare);
    let second = world.lab.add_machine(&server.url());
    world.lab.start(second);
    world.exchange(second, "grace");
    wait_until_healthy(&world);
    wait_for_alerts(&mut world, OF_FAILOVER, &[]);

    // Both machines have the same fault, so neither may refer to the other.
    server.stop().unwrap();
    for node in [EU, second, US, THIRD] {
        let status = status_when(&world, node, "the evacuation as the next step", |status| {
            status["next_step"]["action"] == json!({ "kind": "evacuate", "region": HOME })
        });
        assert!(
            status["next"].as_str().unwrap().contains("one operator of any region"),
            "{status}"
        );
    }
    wait_for_alerts(&mut world, OF_FAILOVER, &["ExequaturEvacuationNeeded"]);
    follow(&world, second, "evacuate");
    assert_eq!(world.ask_stand_in("ada", HOME).status, 200);
    wait_for_alerts(&mut world, OF_FAILOVER, &["ExequaturRegionOutOfService"]);

    // The next steps lead to the machine, and there to its database.
    status_when(&world, US, "a machine of the region", |status| {
        status["next_step"]["action"]["kind"] == "status"
            && status["next_step"]["place"]["region"] == HOME
    });
    for node in [EU, second] {
        status_when(&world, node, "a repair", |status| {
            status["next_step"]["action"] == json!({ "kind": "repair", "check": "audit_log" })
        });
    }
    server.start().unwrap();
    follow(&world, second, "return");
    world.exchange(EU, "barbara");
    wait_until_healthy(&world);
}

#[test]
fn the_advice_leads_to_an_older_copy_and_home_again() {
    let mut world = World::form_with(Plan::PRODUCT, |lab| {
        prepare(lab);
        lab.edit(EU, |text| {
            text.replace("[region]\n", "[region]\nfailover = { after = \"5s\" }\n")
        });
    });
    wait_until_healthy(&world);
    world.wait_for_status("if eu-central is lost: us-east takes over, automatically after 5 s");

    // Without the third region the switch could not happen, whatever the stand-in's copy.
    world.lab.stop(THIRD);
    for node in [EU, US] {
        status_when(&world, node, "a stand-in without a quorum", |status| {
            status["failover"][HOME]["faults"]["us-east"]
                == json!(["voters_down", "no_second_region"])
        });
    }
    wait_for_alerts(&mut world, OF_FAILOVER, &["ExequaturStandInNotReady"]);
    world.lab.start(THIRD);
    wait_until_healthy(&world);

    world.lab.kill(EU);
    // The region has no balancer, so only the request below reaches its stand-in.
    world.wait_for_status(
        "eu-central was evacuated automatically: us-east is ready, but NO REQUEST",
    );
    let alerts = ["ExequaturRegionOutOfService", "ExequaturStandInNotReached"];
    wait_for_alerts(&mut world, OF_FAILOVER, &alerts);
    assert_eq!(world.ask_stand_in("ada", HOME).status, 200);
    status_when(&world, THIRD, "a stand-in that gets requests", |status| {
        status["failover"][HOME]["kind"] == "served"
    });
    wait_for_alerts(&mut world, OF_FAILOVER, &["ExequaturRegionOutOfService"]);

    // The evacuated region withdraws a claim while its stand-in is away, and is lost again.
    world.lab.start(EU);
    world.lab.settle();
    world.lab.stop(US);
    world.lab.edit(EU, |text| text.replace("claims = [\"email_domain\"]", "claims = []"));
    retry("the minimum revision", || {
        let said = world.lab.sites[EU].exequatur(&["apply", "--yes"]);
        if said.code == Some(4) && !said.err.contains("the ledger") { Ok(()) } else { Err(said) }
    });
    world.lab.kill(EU);
    world.lab.start(US);
    for node in [US, THIRD] {
        status_when(&world, node, "a stand-in that fails", |status| {
            status["degraded"]
                .as_array()
                .is_some_and(|found| found.contains(&json!("stand_in_fails")))
                && status["failover"][HOME]["faults"]["us-east"] == json!(["outdated_copy"])
        });
    }
    wait_for_alerts(&mut world, "ExequaturStandIn.+", &["ExequaturStandInFails"]);
    follow(&world, THIRD, "accept_older_copy");
    assert_eq!(world.ask_stand_in("ada", HOME).status, 200);
    wait_until("the older copy in a third region", || {
        world.lab.sites[THIRD].exequatur(&["status"]).out.contains("by an OLDER COPY")
    });
    wait_for_alerts(&mut world, "ExequaturStandIn.+", &["ExequaturStandInServesOlderCopy"]);

    status_when(&world, THIRD, "the start of the region", |status| {
        status["next_step"]["action"]["kind"] == "start_nodes"
    });
    world.lab.start(EU);
    follow(&world, EU, "return");
    wait_until_healthy(&world);
    world.lab.finish();
}

/// Starts a server that passes every check of a balancer, as a dishonest stand-in would.
fn lying_stand_in() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            // The balancer may have closed the connection.
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
        }
    });
    address
}

#[test]
fn a_switch_without_an_evacuation_pages_and_a_failover_does_not() {
    const ALERT: &str = "ExequaturSwitchWithoutEvacuation";
    let mut world = World::form_with(Plan::PRODUCT, |lab| {
        prepare(lab);
        lab.fix_operations_port(EU);
    });
    wait_until_healthy(&world);
    let said = world.lab.sites[EU].exequatur(&["status"]).out;
    assert!(said.contains("no drill has proved that the balancer reaches us-east"), "{said}");
    let directory = tempfile::tempdir().unwrap();
    let [home, stand_in] = [EU, US].map(|node| &world.lab.sites[node].node);
    let setup = BalancerSetup {
        machines: vec![machine(EU)],
        routes: vec![Route { address: lying_stand_in(), tls: false, ..Route::to(stand_in) }],
        ..BalancerSetup::new(directory.path().join("balancer"), free_port().unwrap())
    };
    let mut balancer = retry("an export with the stand-in", || setup.start(home));
    balancer.wait_until(&Serving::Home).unwrap();
    let targets = [EU, US, THIRD].map(|node| world.lab.addresses(node));
    let ask_for_keys = |balancer: &Balancer, expected: &[&str]| {
        retry(&format!("the alerts {expected:?}"), || {
            let sample = || {
                MetricsSample::scrape(&targets).with_balancer(HOME, &balancer.metrics().unwrap())
            };
            let before = sample();
            get(balancer.address(), "/jwks").unwrap();
            sample().fires(&before, ALERT, expected)
        });
    };
    ask_for_keys(&balancer, &[]);

    world.lab.kill(EU);
    balancer.wait_until(&Serving::StandIn("us-east".to_owned())).unwrap();
    ask_for_keys(&balancer, &[ALERT]);

    // The runbook: the region has revoked no key, and still gives a token that makes services fetch them.
    world.lab.start(EU);
    let advice = retry("the advice", || world.lab.sites[EU].node.json(&["keys", "advice"]));
    assert!(advice["refetch_tokens"][0]["token"].is_string(), "{advice}");

    world.lab.settle();
    world.lab.sites[EU].exequatur(&["region", "evacuate", HOME]).done();
    world.lab.kill(EU);
    balancer.wait_until(&Serving::StandIn("us-east".to_owned())).unwrap();
    ask_for_keys(&balancer, &[]);
}

#[test]
fn two_regions_are_warned_of_their_stand_in_and_of_a_border_and_pass_the_gate() {
    let in_a_week =
        Timestamp::from_second((wall_seconds() + 7 * 86_400).try_into().unwrap()).unwrap();
    let last_day = TimeZone::UTC.to_datetime(in_a_week).date();
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, |lab| {
        prepare(lab);
        open_the_border(lab);
        lab.edit(EU, |text| text.replace("2099-12-31", &last_day.to_string()));
    });
    let no_quorum = "because the ledger has no quorum without eu-central: add a third vote";
    let expires = format!("days, after {last_day}");
    for node in [EU, US] {
        let lines = [
            "us-east is NOT READY to stand in",
            no_quorum,
            &expires,
            "next: exequatur region invite NAME --jurisdiction JURISDICTION --tiebreaker",
        ];
        retry("the warnings, and exit code 0", || {
            let said = world.lab.sites[node].exequatur(&["status"]);
            let has_all = lines.iter().all(|line| said.out.contains(line));
            if has_all && said.code == Some(0) { Ok(()) } else { Err(said) }
        });
    }
    let stand_in = world.lab.addresses(US);
    wait_until("the condition", || {
        stand_in.readiness().json.to_string().contains("no quorum without")
    });
    let plan = world.lab.sites[EU].exequatur(&["plan"]);
    assert!(plan.out.contains(no_quorum) && plan.out.contains(&expires), "{plan:?}");
    let checked = world.lab.sites[EU].exequatur(&["config", "check"]).done();
    assert!(
        checked.contains("the border `support-abroad`") && checked.contains(&expires),
        "{checked}"
    );
    let alerts = ["ExequaturStandInNotReady", "ExequaturBorderExpires"];
    wait_for_alerts(&mut world, "Exequatur(StandIn|Border).+", &alerts);
}
