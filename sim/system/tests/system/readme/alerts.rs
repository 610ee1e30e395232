//! The alerts of `node/docs/alerts.yml`: Prometheus reads them, they name metrics that a node has,
//! each has its own runbook, and each can fire.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
};

use exequatur_core::refusal::RefusalId;
use exequatur_lab::harness::{process::run_to_end, repository::root};
use exequatur_platform::telemetry::metrics::Metrics;

const RULES: &str = "node/docs/alerts.yml";
const RUNBOOKS: &str = "node/docs/runbooks";
/// The sections of an alert's runbook, so that the person on call finds each thing in the same place.
const SECTIONS: [&str; 4] = ["Meaning", "Impact", "Diagnosis", "Mitigation"];
/// Makes each alert fire with a node on which everything fails.
const TESTS: &str = "sim/system/alerts/alerts_test.yml";
/// Shows that drills make none fire, and hide no other fault.
const OF_DRILLS: &str = "sim/system/alerts/drills_test.yml";
/// Shows who is paged in a failover.
const OF_FAILOVERS: &str = "sim/system/alerts/failover_test.yml";
/// Makes the alerts of failovers and borders fire with running nodes.
const FAILOVER_DRILL: &str = "sim/system/tests/system/cluster/long/advice.rs";
/// Makes each other alert fire with running nodes.
const DRILL: &str = "sim/system/tests/system/cluster/long/alerts/mod.rs";
/// The one metric that is HAProxy's. [`FAILOVER_DRILL`] reads it from a real balancer.
const OF_BALANCER: &str = "haproxy_backend_http_requests_total";
/// The labels that Prometheus adds to each series.
const OF_PROMETHEUS: [&str; 3] = ["instance", "job", "region"];

struct Alert<'a> {
    name: &'a str,
    /// Everything between the name and the annotations.
    rule: &'a str,
    annotations: &'a str,
    runbook: &'a str,
}

fn alerts(text: &str) -> Vec<Alert<'_>> {
    text.split("- alert: ").skip(1).map(|text| alert(text).unwrap()).collect()
}

fn alert(text: &str) -> Option<Alert<'_>> {
    let (name, rest) = text.split_once('\n')?;
    let (rule, annotations) = rest.split_once("annotations:")?;
    let (_, runbook) = annotations.split_once("runbook: ")?;
    Some(Alert { name, rule, annotations, runbook: runbook.lines().next()? })
}

/// Returns the words of a rule that begin like a metric of a node.
fn metrics_in(rule: &str) -> impl Iterator<Item = &str> {
    let words = rule.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("exequatur_"))
}

/// Returns a rule together with the expressions of the recorded series that it uses, at any depth.
fn with_records(text: &str, rule: &str) -> String {
    let words = rule.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
    let expressions = words.filter(|word| word.starts_with("exequatur:")).map(|name| {
        let (_, rest) = text.split_once(&format!("- record: {name}\n")).unwrap();
        let lines = rest.lines().take_while(|line| line.starts_with("        "));
        with_records(text, &lines.collect::<Vec<_>>().join("\n"))
    });
    expressions.fold(rule.to_owned(), |all, next| format!("{all}\n{next}"))
}

/// Returns the name of a series and its labels, as in `name{label="value"} 1`.
fn named(series: &str) -> (&str, BTreeSet<&str>) {
    let name = series.split(['{', ' ']).next().unwrap_or_default();
    let mut parts: Vec<&str> = series.split("=\"").collect();
    // The last part begins with a value, and the others end with the name of a label.
    parts.pop();
    (name, parts.iter().filter_map(|part| part.rsplit(['{', ',', ' ']).next()).collect())
}

/// Returns the metrics of a node on which everything has happened, each with its labels.
fn series() -> BTreeMap<String, BTreeSet<String>> {
    let metrics = Metrics::new();
    metrics.invariant_violated("I-R1");
    metrics.health_checks.set("key_store", true, false);
    metrics.connections("public").open.inc();
    metrics.audit_stream("soc").lag_records.set(1);
    metrics.forged_tokens.show([(["eu-central", "k1"].map(str::to_owned), 1)]);
    metrics.users.recent.show([(["eu-central", "served"].map(str::to_owned), 1)]);
    metrics.users.lockout.show([(["eu-central", "overloaded"].map(str::to_owned), 3)]);
    metrics.regions.set_silence("us-east", 0);
    metrics.regions.set_machine("eu-2", "178fa89a13ccd1a7");
    metrics.drills.show([("region_loss", Some("us-east".to_owned()), 60)]);
    let failover = &metrics.failover;
    for gauges in [
        &failover.stand_in_ready,
        &failover.evacuation_needed,
        &failover.older_copy,
        &failover.gets_requests,
        &failover.gets_checks,
        &failover.window_open,
    ] {
        gauges.show([(["eu-central", "us-east"].map(str::to_owned), 1)]);
    }
    failover.out_of_service.show([(["eu-central", "us-east", "true"].map(str::to_owned), 1)]);
    failover.border_not_after.show([(["support", "eu-central", "us-east"].map(str::to_owned), 1)]);
    let text = metrics.text().unwrap();
    let mut known = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, labels) in text.lines().filter(|line| !line.starts_with('#')).map(named) {
        known.entry(name.to_owned()).or_default().extend(labels.into_iter().map(str::to_owned));
    }
    known
}

#[test]
fn each_alert_names_real_metrics() {
    let text = fs::read_to_string(root().join(RULES)).unwrap();
    let series = series();
    let alerts = alerts(&text);
    assert!(alerts.len() > 10, "{} alerts were found", alerts.len());
    for Alert { name, rule, annotations, .. } in alerts {
        let mut labels = BTreeSet::from(OF_PROMETHEUS);
        for metric in metrics_in(&with_records(&text, rule)) {
            let known = series.get(metric);
            let known = known.unwrap_or_else(|| panic!("{name}: no node has `{metric}`"));
            labels.extend(known.iter().map(String::as_str));
        }
        for shown in annotations.split("$labels.").skip(1) {
            let label = shown.split(' ').next().unwrap();
            assert!(labels.contains(label), "{name}: its metrics have no label `{label}`");
        }
        let outcomes = rule.split_once("outcome=~\"").and_then(|(_, rest)| rest.split_once('"'));
        for outcome in outcomes.into_iter().flat_map(|(outcomes, _)| outcomes.split('|')) {
            assert!(RefusalId::find(outcome).is_some(), "{name}: no refusal is `{outcome}`");
        }
    }
}

#[test]
fn each_alert_has_its_own_runbook_and_a_row_in_the_index() {
    let text = fs::read_to_string(root().join(RULES)).unwrap();
    let folder = root().join(RUNBOOKS);
    let index = fs::read_to_string(folder.join("README.md")).unwrap();
    for Alert { name, rule, runbook, .. } in alerts(&text) {
        let file = runbook.strip_prefix("runbooks/");
        let file = file.unwrap_or_else(|| panic!("{name}: {runbook} is not in {RUNBOOKS}"));
        let page = fs::read_to_string(folder.join(file));
        let page = page.unwrap_or_else(|error| panic!("{name}: cannot read {runbook}: {error}"));
        assert!(page.starts_with(&format!("# {name}\n")), "{runbook} is not the page of {name}");
        let sections: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
        assert_eq!(sections, SECTIONS, "{runbook}");

        let link = format!("| [`{name}`]({file}) | ");
        let row = index.lines().find_map(|line| line.strip_prefix(&link));
        let row = row.unwrap_or_else(|| panic!("no row of the index begins with {link}"));
        let (listed, _) = row.split_once(" | ").unwrap();
        let (_, labels) = rule.split_once("severity: ").unwrap();
        let (severity, _) = labels.split_once(' ').unwrap();
        assert!(listed.contains(severity), "the index has {name} as {listed}, not as {severity}");
        assert!(page.contains(&format!("`{severity}`")), "{runbook} does not say `{severity}`");
    }
}

/// A page whose title is the name of an alert would otherwise outlive that alert.
#[test]
fn each_runbook_of_an_alert_is_named_by_that_alert() {
    let text = fs::read_to_string(root().join(RULES)).unwrap();
    let named: BTreeSet<_> = alerts(&text).iter().map(|alert| alert.runbook.to_owned()).collect();
    let mut pages = BTreeSet::new();
    for entry in fs::read_dir(root().join(RUNBOOKS)).unwrap() {
        let entry = entry.unwrap();
        if fs::read_to_string(entry.path()).unwrap().starts_with("# Exequatur") {
            pages.insert(format!("runbooks/{}", entry.file_name().to_str().unwrap()));
        }
    }
    assert_eq!(pages, named);
}

#[test]
fn each_alert_fires_when_it_should_and_none_for_a_healthy_node() {
    let promtool = |arguments: [&str; 3]| {
        run_to_end(Command::new("promtool").args(arguments).current_dir(root()))
    };
    promtool(["check", "rules", RULES]);
    promtool(["test", "rules", TESTS]);
    promtool(["test", "rules", OF_DRILLS]);
    promtool(["test", "rules", OF_FAILOVERS]);
    // The tests compare all alerts that fire with a list. It must contain each alert.
    let [rules, tests] = [RULES, TESTS].map(|file| fs::read_to_string(root().join(file)).unwrap());
    for Alert { name, .. } in alerts(&rules) {
        assert!(tests.contains(&format!("alertname=\"{name}\"")), "{name} is never tested");
    }
}

/// The tests of the alerts would pass with series that no node has.
#[test]
fn the_alerts_are_tested_with_series_of_a_node() {
    let tests = [TESTS, OF_DRILLS, OF_FAILOVERS]
        .map(|file| fs::read_to_string(root().join(file)).unwrap())
        .concat();
    let known = series();
    let tested = tests.split("series: '").skip(1).filter_map(|rest| rest.split('\'').next());
    let tested: Vec<_> = tested.map(named).collect();
    assert!(tested.len() > 20, "{} series were found", tested.len());
    for (name, labels) in tested.into_iter().filter(|(name, _)| !["up", OF_BALANCER].contains(name))
    {
        let known = known.get(name).unwrap_or_else(|| panic!("no node has `{name}`"));
        for label in labels.into_iter().filter(|label| !OF_PROMETHEUS.contains(label)) {
            assert!(known.contains(label), "`{name}` has no label `{label}`");
        }
    }
}

#[test]
fn each_alert_has_a_step_in_the_drill() {
    let read = |file| fs::read_to_string(root().join(file)).unwrap();
    let rules = read(RULES);
    let drill = [DRILL, FAILOVER_DRILL].map(read).concat();
    for Alert { name, .. } in alerts(&rules) {
        assert!(drill.contains(&format!("\"{name}\"")), "no step makes {name} fire: see {DRILL}");
    }
}
