//! `node/docs/operate/monitoring.md`: the status page in Chromium, and the dashboard's queries in Prometheus.
//! Screenshots are in `target/tmp`.

use std::{env, fs, path::Path, process::Command};

use exequatur_admin_api::{
    model::{BorderOverview, NodeSummary, Overview, RegionOverview},
    status::Observation,
};
use exequatur_consensus::consensus::control::{
    AuditLogStatus, ClusterStatus, NodeState, NodeStatus, RegionStatus, VoterCheck,
};
use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_lab::{
    cluster::{Plan, http::get, wait_until},
    harness::{markdown::blocks, process::Process, programs, repository::root},
};
use exequatur_ledger::membership::NodeId;
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{Lab, request::escape, wait::retry};
use serde_json::{Value, json};

use super::super::{revocation::World, stand_in};

const NOW: UnixTime = UnixTime::from_seconds(1_800_000_000);
const HEALTHY: &str = "Every region serves";

/// Opens a page in Chromium, requires that it has no fault, and returns its text.
fn look_at(name: &str, url: &str) -> String {
    let paths = env::var_os("PATH").unwrap();
    let chromium =
        env::split_paths(&paths).map(|folder| folder.join("chromium")).find(|path| path.exists());
    let prefix = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("status-{name}"));
    let mut script = programs::javascript("status_page.mjs");
    let seen = programs::run(script.arg(chromium.unwrap()).arg(url).arg(prefix));
    assert_eq!(seen["faults"], json!([]), "{name}");
    seen["text"].as_str().unwrap().to_owned()
}

fn wait_for_page(address: std::net::SocketAddr, text: &str) -> String {
    retry(text, || {
        let page = get(address, "/").unwrap().body;
        if page.contains(text) { Ok(page) } else { Err(page) }
    })
}

#[test]
fn the_page_of_one_region_refreshes_itself_until_it_is_paused() {
    let lab = Lab::start();
    wait_for_page(lab.operations(), HEALTHY);
    let refresh = |path| get(lab.operations(), path).unwrap().header("refresh").to_owned();
    assert_eq!([refresh("/"), refresh("/?paused")], ["5", ""]);
    // The node's first reading of its metrics may come after a request, so the request is repeated.
    retry("a refusal on the page", || {
        lab.send(&lab.exchange("no-token"));
        // A rate needs two readings at different times, and the lab's clock stands still.
        lab.clock.advance(1);
        let page = get(lab.operations(), "/").unwrap().body;
        if page.contains("<code>subject_token_malformed</code>") { Ok(()) } else { Err(page) }
    });
    let text = look_at("1", &format!("http://{}/?paused", lab.operations()));
    assert!(text.contains("one machine: keep a backup"), "{text}");
    assert!(text.contains("Requests a second"), "{text}");
    assert!(!text.contains("root of the newest head"), "the fold is closed: {text}");
}

#[test]
fn the_page_leads_through_the_loss_of_a_region_and_names_nobody() {
    let mut world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    let address = world.lab.addresses(1).operations;
    let url = format!("http://{address}/?paused");
    let site = &world.lab.sites[1];
    wait_for_page(address, HEALTHY);
    site.exequatur(&["drill", "start", "evacuation", "--for", "2s"]).done();
    wait_for_page(address, "<code>evacuation</code>, ");
    wait_for_page(address, HEALTHY);
    look_at("3", &url);
    // The provider's client is not in `logout_audience`. The warning shows that the page knows of the login.
    world.exchange(1, "a-marked-user");
    let page = wait_for_page(address, "cannot reach this region");
    let status: Value =
        serde_json::from_str(&site.exequatur(&["status", "--output", "json"]).out).unwrap();
    let operator = status["configuration"]["revision"]["operator"].as_str().unwrap();
    assert!(!page.contains(operator) && !page.contains("a-marked-user"), "{operator}");

    world.lab.kill(0);
    // A healthy page names the command too, but not as the next step.
    wait_for_page(address, "Next: <code>exequatur region evacuate eu-central</code>");
    assert!(look_at("3-lost", &url).contains("eu-central: silent for"));
    world.lab.sites[1].exequatur(&["region", "evacuate", "eu-central"]).done();
    wait_for_page(address, "gets no requests");
    assert_eq!(world.ask_stand_in("ada", "eu-central").status, 200);
    assert!(wait_for_page(address, "serves them now").contains("started the nodes of eu-central"));
    world.lab.sites[1].exequatur(&["keys", "rotate", "access_token"]).done();
    wait_for_page(address, "<td>access_token</td><td>has begun");
    world.lab.kill(1);
    wait_for_page(world.lab.addresses(2).operations, "its stand-in us-east does not answer");
    (0..2).for_each(|node| world.lab.start(node));
    world.lab.finish();
}

/// Thirty regions do not fit on a test's machine, so their answers are made up. Each has four
/// machines, a stand-in, and a border in each direction with the first one.
fn thirty_regions() -> Observation {
    let name = |number: u64| format!("region-{:02}", number % 30);
    let node = |number: u64| NodeStatus {
        node: NodeId::new(number + 1).unwrap(),
        region: name(number),
        voter: number < 5,
        address: None,
        matched_index: None,
        last_seen_ms: None,
        build: None,
        levels: None,
        problem: None,
    };
    let nodes: Vec<_> = (0..120).map(node).collect();
    let region = |number| {
        let stand_in_faults = [(name(number + 29), [].into())].into();
        let revision = Some(7);
        let view_age_ms = Some(40 * number);
        let summary = NodeSummary { revision, stand_in_faults, view_age_ms, ..Default::default() };
        let own = nodes.iter().filter(|node| node.region == name(number));
        RegionOverview {
            region: name(number),
            serves: true,
            stand_ins: vec![name(number + 1)],
            nodes: own.map(|node| (node.node.to_string(), Some(summary.clone()))).collect(),
            ..RegionOverview::default()
        }
    };
    let border = |(from, to)| BorderOverview {
        rule: String::new(),
        from: name(from),
        to: name(to),
        claims: vec!["age_over_18".to_owned(), "<script>".to_owned()],
        purposes: vec!["support".to_owned()],
        expires: UnixTime::from_seconds(1_900_000_000),
        closed: None,
    };
    let overview = Overview {
        regions: (0..30).map(region).collect(),
        borders: (1..30).flat_map(|other| [(0, other), (other, 0)]).map(border).collect(),
        ..Overview::default()
    };
    Observation { at: NOW, status: healthy_ledger(nodes, &overview), overview }
}

fn healthy_ledger(nodes: Vec<NodeStatus>, overview: &Overview) -> ClusterStatus {
    let root = FixedBytes([7; 32]);
    let log = |node: &NodeStatus| AuditLogStatus {
        region: node.region.clone(),
        log: node.node.bits(),
        anchored: 1_000_000,
        root,
        anchored_at: NOW,
        witnessed: 999_000,
    };
    let region = |overview: &RegionOverview| RegionStatus {
        region: overview.region.clone(),
        serves: true,
        stand_in: None,
    };
    ClusterStatus {
        cluster: String::new(),
        epoch: 1,
        node: nodes[0].node,
        region: nodes[0].region.clone(),
        state: NodeState::Leader,
        term: 1,
        leader: Some(nodes[0].node),
        level: 1,
        last_log_index: None,
        committed_index: None,
        applied_index: None,
        snapshot_index: None,
        purged_index: None,
        replicated_time: NOW,
        state_digest: root,
        policy: root,
        policy_version: 1,
        failover_keys: Vec::new(),
        audit_logs: nodes.iter().map(log).collect(),
        nodes,
        keys: Vec::new(),
        regions: overview.regions.iter().map(region).collect(),
        tables: Vec::new(),
        drill: None,
        survives_any_region: true,
        voter_check: VoterCheck::Done,
        view: None,
        warnings: Vec::new(),
    }
}

#[test]
fn the_page_of_thirty_regions_is_small_and_escapes_its_values() {
    let healthy = thirty_regions();
    let mut lost = thirty_regions();
    lost.overview.regions[7].silent_seconds = Some(25);
    lost.overview.regions[7].nodes.values_mut().for_each(|answer| *answer = None);
    let later = healthy.to_html(UnixTime::from_seconds(NOW.seconds() + 60), true).unwrap();
    assert!(later.contains("out of date") && !later.contains(HEALTHY));
    for (name, observation, says) in
        [("30", healthy, HEALTHY), ("30-lost", lost, "evacuate region-07")]
    {
        let page = observation.to_html(NOW, true).unwrap();
        assert!(page.len() <= 200_000, "{} bytes", page.len());
        let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("status-{name}.html"));
        fs::write(&file, page).unwrap();
        let text = look_at(name, &format!("file://{}", file.display()));
        assert!(text.contains(says) && text.contains("<script>"), "{text}");
    }
}

#[test]
fn every_query_of_the_dashboard_returns_numbers() {
    let mut world = World::form_with(Plan::PRODUCT, stand_in::prepare);
    let directory = tempfile::tempdir().unwrap();
    let read = |name: &str| fs::read_to_string(root().join("node/docs").join(name)).unwrap();
    let page = read("operate/monitoring.md");
    let mut texts = blocks(&page).into_iter().map(|block| block.lines.join("\n"));
    let mut settings = texts.find(|text| text.contains("scrape_configs")).unwrap();
    for (node, host) in ["eu1", "us1", "ap1"].into_iter().enumerate() {
        let address = world.lab.addresses(node).operations.to_string();
        settings = settings.replace(&format!("{host}.example:9090"), &address);
    }
    // The balancer's port is closed here.
    settings = settings.replace("lb1.example:8405", &free_port().unwrap().to_string());
    settings += "\nglobal: { scrape_interval: 1s, evaluation_interval: 1s }";
    fs::write(directory.path().join("prometheus.yml"), settings).unwrap();
    fs::write(directory.path().join("alerts.yml"), read("alerts.yml")).unwrap();
    let address = free_port().unwrap();
    let mut command = Command::new("prometheus");
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    command.arg(format!("--web.listen-address={address}")).current_dir(directory.path());
    let _prometheus = Process::start(&mut command, &directory.path().join("log"));
    let has_number = |query: &str| {
        let url = format!("http://{address}/api/v1/query?query={}", escape(query));
        let answer = Command::new("curl").args(["--silent", &url]).output().unwrap().stdout;
        let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
        let value = answer["data"]["result"][0]["value"][1].as_str();
        value.is_some_and(|value| value.parse().is_ok_and(f64::is_finite))
    };
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let queries: Vec<_> = panels.flat_map(|panel| panel["targets"].as_array().unwrap()).collect();
    assert!(queries.len() > 10);
    for query in queries {
        let query = query["expr"].as_str().unwrap().replace("$__rate_interval", "1m");
        wait_until(&query, || {
            (0..3).for_each(|node| drop(world.exchange(node, "ada")));
            has_number(&query.replace("$region", ".+"))
        });
    }
    world.lab.kill(2);
    wait_until("the lag of a lost follower", || {
        world.revoke(0, &world.exchange(0, "ada"));
        has_number(r#"exequatur_follower_lag_entries{follower_region="ap-southeast"} > 20"#)
    });
    world.lab.finish();
}
