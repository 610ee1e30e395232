//! A person's data stays in their home region: whatever another region holds is searched for
//! markers that stood in every claim (I-D1). So are the spans that any region exports.
//!
//! The drill `residency` disconnects a region. This test causes no fault, so that all messages about
//! the person reach the other regions.

use std::{collections::BTreeSet, path::Path};

use exequatur_lab::cluster::{
    Plan, Program, TestLab,
    canary::{Canary, Hit},
    http::exchange_of,
};
use exequatur_testkit::{collector::Collector, http::HttpRequest, jwt::payload_of};
use serde_json::json;

use super::super::revocation::{OF_PERSON, World};

/// What no other region may ever hold, by the claim that it stands in.
const MARKERS: [(&str, &str); 9] = [
    ("sub", "Qz4SubjectMarker-81f2"),
    ("sid", "Qz4SessionMarker-77c0"),
    ("jti", "Qz4TokenIdMarker-1ab9"),
    ("email", "qz4.mailmarker.5d3e@example.com"),
    ("name", "Qz4NameMarker Ada Lovelace"),
    ("preferred_username", "Qz4AccountMarker-0b6d"),
    ("phone_number", "+49301234567890123"),
    ("qz4_claim_name_marker", "Qz4ValueOfItsOwn-3c4d"),
    ("street_address", "Qz4StreetMarker 12, 10115 Berlin"),
];

/// All attributes of spans. No marker finds a value that the node derives from a claim, so a new
/// attribute needs a look at where its value comes from.
const SPAN_ATTRIBUTES: [&str; 13] = [
    "db.operation.name",
    "db.system.name",
    "error.type",
    "exequatur.error_id",
    "exequatur.key_store.operation",
    "exequatur.request_id",
    "http.request.method",
    "http.response.status_code",
    "http.route",
    "network.protocol.version",
    "server.address",
    "server.port",
    "url.scheme",
];

fn marker(claim: &str) -> &'static str {
    MARKERS.iter().find(|(name, _)| *name == claim).unwrap().1
}

/// Everything that a node has written and says, beside what it was asked.
fn held(lab: &mut TestLab, canary: &Canary, node: usize) -> BTreeSet<Hit> {
    let addresses = lab.addresses(node);
    let process = format!("/proc/{}", lab.node(node).pid());
    let applied = lab.status(node).unwrap().applied;
    lab.sites[node].exequatur(&["node", "debug", "snapshot"]).done();
    lab.status_when(node, "a snapshot", |status| status.snapshot >= applied);
    let site = &lab.sites[node];
    let mut hits = canary.search_files(site.directory());
    for file in ["environ", "cmdline"] {
        let path = Path::new(&process).join(file);
        hits.extend(canary.search(file, &std::fs::read(path).unwrap()));
    }
    let said = [
        ("/metrics", addresses.metrics()),
        ("/readyz", addresses.readiness().body),
        ("status", site.exequatur(&["status"]).out),
        ("audit show", site.exequatur(&["audit", "show", "--personal"]).done()),
    ];
    for (place, text) in said {
        hits.extend(canary.search(place, text.as_bytes()));
    }
    hits
}

/// A token of a person whose every claim is a marker.
fn global_token(world: &World) -> String {
    let mut claims = world.claims("ada", "eu-central", 60);
    for (claim, marker) in MARKERS {
        claims[claim] = json!(marker);
    }
    claims["address"] = json!({ "street_address": marker("street_address") });
    world.sign(&claims)
}

#[test]
fn personal_data_stays_in_the_home_region() {
    let plan = Plan { program: Program::Traced, ..Plan::PRODUCT };
    let collector = Collector::start();
    let mut world = World::start_after(plan, None, |lab| {
        (0..plan.regions).for_each(|node| lab.run_with(node, &collector.variables()));
    });
    let subject = global_token(&world);
    let regional = world.exchange_token(0, &subject);
    assert!(world.is_active(0, &regional));

    // A client sends both tokens to regions that have no business with them.
    let canary = Canary::new(MARKERS.iter().flat_map(|(claim, marker)| {
        [Some(*marker), claim.starts_with("qz4").then_some(*claim)].into_iter().flatten()
    }));
    let mut hits = BTreeSet::new();
    for node in [1, 2] {
        for token in [&subject, &regional.token] {
            for (path, form) in [
                ("/token", &exchange_of(token)[..]),
                ("/introspect", &[("token", token)]),
                ("/revoke", &[("token", token)]),
            ] {
                let answer = world.ask(node, path, form).unwrap();
                assert_ne!((path, answer.status), ("/token", 200), "{answer:?}");
                hits.extend(canary.search(path, answer.body.as_bytes()));
            }
        }
    }

    // Everything that regions tell each other of people.
    assert_eq!(world.revoke_until_acknowledged(0, &regional.token).status, 200);
    world.operate(0, marker("sub"), &OF_PERSON).done();
    let session = ["session", "--provider", "global", "--from", "value"];
    world.operate(0, marker("sid"), &session).done();
    let block = [&OF_PERSON[..], &["--mode", "block", "--for", "1h"]].concat();
    world.operate(0, marker("sub"), &block).done();

    for node in [1, 2] {
        hits.extend(held(&mut world.lab, &canary, node));
    }
    assert_eq!(hits, [].into(), "of a person at home in eu-central");

    // Not even the home region has them in a span. Each node exports its spans in order.
    for site in &world.lab.sites {
        let target = format!("/statuslists/{0}?{0}", marker("sub"));
        let last = HttpRequest::new("GET", &target).header("user-agent", marker("name"));
        let last = last.header("baggage", marker("email")).send(site.public());
        collector.request(last.header("x-request-id"));
    }
    let spans = collector.spans();
    for name in ["/token", "/introspect", "/revoke", "append", "sign", "wait_for_ledger"] {
        assert!(spans.iter().any(|span| span.name.ends_with(name)), "no span `{name}`: {spans:#?}");
    }
    for name in spans.iter().flat_map(|span| span.attributes.keys()) {
        assert!(SPAN_ATTRIBUTES.contains(&name.as_str()), "a span has the attribute `{name}`");
    }
    let exported = collector.bytes();
    // The search can read an export.
    assert!(!Canary::new(["http.route"]).search("spans", &exported).is_empty());
    let issued = payload_of(&regional.token);
    let pairwise = Canary::new([issued["sub"].as_str().unwrap()]);
    assert_eq!(pairwise.search("spans", &exported), [].into());
    assert_eq!(canary.search("spans", &exported), [].into());
    let text = String::from_utf8_lossy(&exported);
    let mut parts = [&subject, &regional.token].into_iter().flat_map(|token| token.split('.'));
    assert!(!parts.any(|part| text.contains(part)), "a span has a part of a token");

    // The search can find personal data: the home region records the user, and only its operators can read that.
    let home = held(&mut world.lab, &canary, 0);
    let names = |place| move |hit: &Hit| hit.marker == marker("sub") && hit.place.contains(place);
    assert!(home.iter().any(names("audit show")), "{home:?}");
    assert!(!home.iter().any(names("region.db")), "{home:?}");
    world.lab.finish();
}
