//! Short drills on real processes. Each must pass with `--no-time-limits`, because no test asserts a
//! duration.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

use exequatur_lab::built;
use rustix::process::{Pid, Signal, kill_process, test_kill_process_group};
use serde_json::Value;
use tempfile::TempDir;

/// Returns a command of the drills. `make short-drills` has an optimised build in `EXEQUATUR_PROGRAMS`.
fn program() -> Command {
    Command::new(built::program("exequatur-drills").unwrap())
}

fn drill(arguments: &[&str]) -> (bool, String) {
    let output = program().args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The criteria that all drills with clients in every region have, apart from durations.
const COMMON: [&str; 4] =
    ["ledgers_agree", "acknowledged_revocations_lost", "stale_accepts", "waits_given_up"];
/// The criterion of the drills whose faults hit the replication of the ledger.
const SNAPSHOTS: &str = "snapshots_are_complete";
/// The criteria of a region that issues no tokens for a while, apart from durations.
const SILENCE: [&str; 2] = ["judged_and_revoked", "served_elsewhere"];
/// The criteria that require 99.9 % of some requests to be served.
const SHARES: [&str; 7] = [
    "issuance",
    "issuance_afterwards",
    "issuance_elsewhere",
    "issuance_without_it",
    "judged_and_revoked",
    "served_by_stand_in",
    "served_elsewhere",
];
/// The number of runs in which a drill must reach its shares once.
const ATTEMPTS: usize = 3;

/// Requires that a drill with clients in every region passes. `own` names its criteria besides
/// [`COMMON`] and the durations, so that none can vanish.
fn require(name: &str, own: &[&str]) {
    let (_, folder) = require_pass(&[name, "--lasts", "12"], &[own, &COMMON].concat());
    require_page(folder.path(), 3);
}

/// Requires that a drill passes, and has exactly these criteria besides its durations. Returns the
/// report and its folder.
///
/// A pause of the machine lets requests miss their deadlines, which rightly fails a share. So a drill
/// that has failed by shares alone is repeated. Any other failure ends the test at once.
fn require_pass(arguments: &[&str], expected: &[&str]) -> (Value, TempDir) {
    let mut failed = Vec::new();
    for _ in 0..ATTEMPTS {
        let folder = tempfile::tempdir().unwrap();
        let (report, said) = run(arguments, folder.path());
        if report["verdict"] == "pass" {
            let tested = criteria(&report, |criterion| criterion["tested"] == true);
            assert_eq!(tested, expected.iter().copied().collect::<BTreeSet<_>>(), "{report:#}");
            return (report, folder);
        }
        let unmet = criteria(&report, |criterion| criterion["ok"] == false);
        let lacks_only_shares = unmet.iter().all(|name| SHARES.contains(name));
        assert!(report["verdict"] == "fail" && lacks_only_shares, "{said}\n{report:#}");
        failed.push(report);
    }
    panic!("no run has passed: {:#}", Value::from(failed));
}

/// Returns the names of some criteria of a report.
fn criteria(report: &Value, is_wanted: impl Fn(&Value) -> bool) -> BTreeSet<&str> {
    let all = report["criteria"].as_array().unwrap().iter();
    let wanted = all.filter(|criterion| is_wanted(criterion));
    wanted.map(|criterion| criterion["name"].as_str().unwrap()).collect()
}

/// Runs a drill once, and requires that its files are complete. Returns its report and its progress.
fn run(arguments: &[&str], folder: &Path) -> (Value, String) {
    let out = folder.display().to_string();
    let (passed, said) = drill(&[arguments, &["--no-time-limits", "--out", &out]].concat());
    assert!(folder.join("report.json").exists(), "{said}");
    if !passed {
        show_evidence(&folder.join("evidence"));
    }
    let text = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
    let report: Value = serde_json::from_str(&text("report.json")).unwrap();
    assert_eq!(passed, report["verdict"] == "pass", "{report:#}");
    let controls = report["controls"].as_array().unwrap();
    let hold = controls.iter().all(|control| control["ok"] == true);
    assert!(!controls.is_empty() && hold, "{said}\n{report:#}");
    require_form(&report);
    assert!(text("report.md").contains("| Requirement |"), "{said}\n{report:#}");
    assert!(text("report.md").contains("`--no-time-limits`"));
    assert!(text("junit.xml").contains("<testsuite name="));
    (report, said)
}

/// Requires that a drill that watches an API passes, as [`require_pass`] does. Returns the report.
fn require_with_api(arguments: &[&str], expected: &[&str]) -> Value {
    let (report, folder) = require_pass(arguments, expected);
    require_page(folder.path(), 2);
    report
}

/// Prints the evidence of a drill that has any, because its folder ends with the test.
#[expect(clippy::print_stderr, reason = "the runner shows it if the test fails")]
fn show_evidence(folder: &Path) {
    for file in fs::read_dir(folder).into_iter().flatten() {
        let path = file.unwrap().path();
        eprintln!("==> {}\n{}", path.display(), fs::read_to_string(&path).unwrap());
    }
}

/// Requires that the page of a report has this number of charts, and that a browser draws them.
fn require_page(folder: &Path, charts: u64) {
    let page = fs::read_to_string(folder.join("report.html")).unwrap();
    assert!(page.contains("<svg") && !page.contains("src=") && !page.contains("href="), "{page}");
    let [light, dark] = ["1", "0"].map(|scheme| render_in_browser(folder, &page, scheme));
    assert_ne!(light["background"], dark["background"], "it follows the reader's colours");
    for drawn in [light, dark] {
        assert_eq!(drawn["charts"], charts, "{drawn}");
        assert_eq!(drawn["cut_off"], serde_json::json!([]), "texts beyond the edge of a chart");
    }
}

/// Requires that a report matches the published schema.
fn require_form(report: &Value) {
    let schema = include_str!("../../../node/crates/drill/src/report.schema.json");
    let schema = serde_json::from_str(schema).unwrap();
    let mut faults = Vec::new();
    compare(&schema, report, "report", &mut faults);
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Validates a value. Supports only the part of JSON Schema that the report's schema uses.
fn compare(schema: &Value, value: &Value, place: &str, faults: &mut Vec<String>) {
    let kind = match value {
        Value::Object(_) => "object",
        Value::Array(_) => "array",
        Value::String(_) => "string",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::Null => "null",
    };
    let wanted = schema["type"].as_str().unwrap();
    if wanted != kind && (wanted, kind) != ("number", "integer") {
        faults.push(format!("{place} is no {wanted}"));
    }
    if schema["enum"].as_array().is_some_and(|all| !all.contains(value)) {
        faults.push(format!("{place} is {value}"));
    }
    for (number, item) in value.as_array().into_iter().flatten().enumerate() {
        compare(&schema["items"], item, &format!("{place}[{number}]"), faults);
    }
    if let Some(members) = value.as_object() {
        let required = schema["required"].as_array().unwrap();
        let missing = required.iter().filter(|name| !members.contains_key(name.as_str().unwrap()));
        faults.extend(missing.map(|name| format!("{place} has no {name}")));
        for (name, member) in members {
            match schema["properties"].get(name) {
                Some(schema) => compare(schema, member, &format!("{place}.{name}"), faults),
                None => {
                    faults.push(format!("{place} has {name}, of which the schema knows nothing"));
                }
            }
        }
    }
}

/// Opens the report's page in a browser, in light (`1`) or dark colours (`0`), and returns the
/// values that `LOOK` measures.
fn render_in_browser(folder: &Path, page: &str, scheme: &str) -> Value {
    let looked_at = folder.join(format!("looked-at-{scheme}.html"));
    fs::write(&looked_at, page.replace("</html>", LOOK)).unwrap();
    let image = folder.join(format!("{scheme}.png"));
    let mut browser = Command::new("chromium");
    browser.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-sync"]);
    browser.args(["--disable-background-networking", "--disable-component-update"]);
    if fs::metadata("/proc/self").unwrap().uid() == 0 {
        // As root, Chromium starts only without its sandbox.
        browser.arg("--no-sandbox");
    }
    let output = browser
        .arg(format!("--user-data-dir={}", folder.join("browser").display()))
        .arg(format!("--blink-settings=preferredColorScheme={scheme}"))
        .arg("--window-size=1000,1400")
        .arg(format!("--screenshot={}", image.display()))
        .args(["--dump-dom", &format!("file://{}", looked_at.display())])
        .output()
        .unwrap_or_else(|error| panic!("`chromium`: {error}: `make short-drills` installs it"));
    // The image of an empty page has a tenth of this size.
    assert!(fs::metadata(image).is_ok_and(|image| image.len() > 40_000), "{output:?}");
    let document = String::from_utf8(output.stdout).unwrap();
    let found = document.split_once("<title>").and_then(|(_, rest)| rest.split_once("</title>"));
    serde_json::from_str(found.unwrap().0).unwrap()
}

/// A script that writes measurements of the drawn page into its title.
const LOOK: &str = r#"<script>
const beyond = text => {
  const [inner, outer] = [text, text.closest("svg")].map(element => element.getBoundingClientRect());
  return inner.left < outer.left - 1 || inner.right > outer.right + 1
    || inner.top < outer.top - 1 || inner.bottom > outer.bottom + 1;
};
const charts = [...document.querySelectorAll("svg")].filter(svg => svg.getBoundingClientRect().height > 50);
const cut_off = [...document.querySelectorAll("svg text")].filter(beyond).map(text => text.textContent);
const background = getComputedStyle(document.body).backgroundColor;
document.title = JSON.stringify({ charts: charts.length, cut_off, background });
</script></html>"#;

#[test]
fn impossible_drill_is_refused_with_a_reason() {
    for (arguments, expected) in [
        (&["volcano"][..], "region-loss"),
        (&["region-loss", "--lasts", "1"], "10..=3600"),
        (&["region-loss", "--lasts", "20", "--full"], "cannot be used with"),
        (&["region-loss", "--no-time-limits", "--full"], "cannot be used with"),
        (&["region-loss", "--out", "/proc/nowhere"], "`/proc/nowhere`: No such file"),
        (&["region-loss", "--runs", "0"], "1..=100"),
        (&["history", "/nowhere"], "No such file"),
        (&[], "required"),
    ] {
        let (passed, said) = drill(arguments);
        assert!(!passed && said.contains(expected), "{arguments:?}: {said}");
    }
}

/// A drill without a test would fail unnoticed.
#[test]
fn every_drill_has_a_test() {
    let (_, said) = drill(&["volcano"]);
    let (_, listed) = said.split_once("[possible values: ").unwrap();
    let (listed, _) = listed.split_once(']').unwrap();
    let (_, tests) = include_str!("drills.rs").split_once("\nmod long {").unwrap();
    for name in listed.split(',').map(str::trim) {
        assert!(tests.contains(&format!("\"{name}\"")), "no test runs `{name}`");
    }
}

mod long {
    use super::*;

    fn build_examples() {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/examples.sh");
        assert!(Command::new(script).status().unwrap().success());
    }

    #[test]
    fn stock_services_and_clients_work_without_a_command_after_either_loss_of_their_region() {
        build_examples();
        let hold = [
            "runs_without_failover",
            "operator_commands",
            "valid_tokens_called_inactive",
            "failed_requests_at_stand_in",
            "failed_requests_at_return",
            "sent_before_evacuation",
            "sent_to_lying_stand_in",
            "revoked_user_not_refused",
            "people_keep_their_names",
        ];
        let report = require_with_api(&["region-loss", "--runs", "1"], &hold);
        assert_eq!(report["recovery_s"].as_array().unwrap().len(), 2, "{report:#}");
    }

    #[test]
    fn applies_in_an_evacuated_region_reach_its_stand_in_and_fail_no_request() {
        let hold = ["failed_requests", "applies_not_confirmed", "removed_clients_not_refused"];
        require_with_api(&["evacuated-apply", "--lasts", "10"], &hold);
    }

    #[test]
    fn routine_work_and_faults_evacuate_no_region() {
        let witnesses = ["evacuation_records", "in_service_at_the_end", "users_stay_at_home"];
        let hold = [&witnesses[..], &["applies_not_confirmed"]].concat();
        require_with_api(&["routine", "--lasts", "10"], &hold);
    }

    #[test]
    fn spring_and_go_services_outlast_a_lost_region_and_keep_a_revoked_user_out() {
        build_examples();
        let mut hold = vec!["failover_keys_before_loss".to_owned()];
        for service in ["spring_introspection", "spring_library", "go_introspection", "go_library"]
        {
            let criteria = ["failed_requests", "revoked_user_served"];
            hold.extend(criteria.map(|criterion| format!("{service}_{criterion}")));
        }
        let hold: Vec<_> = hold.iter().map(String::as_str).collect();
        require_with_api(&["services"], &hold);
    }

    /// Runs one variant of `region-recovery`. `commands` is the criterion with its count.
    fn require_recovery(key_store: &str, commands: &str) {
        let hold = [
            commands,
            "failed_requests",
            "failed_requests_at_return",
            "blocked_users_served",
            "revoked_tokens_active",
            "removed_clients_served",
            "newest_revision_missing",
            "bundles_not_verified",
            "agreements_not_renewed",
            "wrong_members",
            "false_alarms",
            "loss_not_reported",
            "unhealthy_at_the_end",
            "people_keep_their_names",
        ];
        require_with_api(&["region-recovery", "--key-store", key_store], &hold);
    }

    #[test]
    fn a_destroyed_region_with_its_key_store_is_recovered_by_four_commands() {
        require_recovery("kept", "commands_with_key_store");
    }

    #[test]
    fn a_destroyed_region_without_its_key_store_is_recovered_by_seven_commands() {
        require_recovery("lost", "commands_without_key_store");
    }

    #[test]
    fn a_region_without_its_hsm_issues_nothing_and_makes_no_key() {
        require("hsm-loss", &[&SILENCE[..], &["no_key_was_made"]].concat());
    }

    #[test]
    fn a_failover_of_the_database_loses_nothing_and_needs_no_operator() {
        let records = ["records_lost", "losses_recorded", "logs_not_verified"];
        let service = ["every_machine_issues", "operator_commands", "restarts"];
        require("database-failover", &[&records[..], &service, &["issuance_afterwards"]].concat());
    }

    #[test]
    fn lost_audit_records_halt_a_region_and_a_changed_one_is_named() {
        let own = ["advice_ends_the_halt", "changed_record_named"];
        require("audit-tamper", &[own, SILENCE].concat());
    }

    #[test]
    fn other_regions_store_nothing_of_a_disconnected_regions_users() {
        require("residency", &["issuance_elsewhere", "turned_away", "regions_that_know_them"]);
    }

    #[test]
    fn evacuated_region_issues_nothing_until_two_regions_agree() {
        let own = [
            "one_other_region_cannot_evacuate",
            "refusal_names_the_evacuation",
            "evacuation_is_reported",
            "issued_tokens_stay_active",
            "needs_another_to_come_back",
        ];
        require("evacuation", &[&own[..], &SILENCE].concat());
    }

    #[test]
    fn one_command_fails_over_and_one_fails_back() {
        let own = [
            "libraries_move_and_return",
            "served_by_stand_in",
            "served_elsewhere",
            "command_names_the_stand_in",
            "stand_in_serves_only_meanwhile",
        ];
        require("failover", &own);
    }

    #[test]
    fn a_stand_in_serves_the_clients_of_a_lost_region() {
        let own = [
            "served_by_stand_in",
            "served_elsewhere",
            "people_keep_their_names",
            "needs_another_to_come_back",
        ];
        require("stand-in", &own);
    }

    #[test]
    fn stolen_key_is_revoked_everywhere_under_load() {
        let own = [
            "stranger_raises_no_alert",
            "forgery_is_refused",
            "alert_names_the_key",
            "status_names_the_key",
            "forgery_is_recorded",
            "alert_ends_with_the_key",
            "refused_at_home_at_once",
            "refused_everywhere",
            "new_tokens_are_active",
            "key_set_is_renewed",
            "keys_are_known_abroad",
            "reason_is_recorded",
            "rotated_key_waits",
            "a_key_always_takes_over",
            "issuance",
        ];
        require("key-compromise", &own);
    }

    #[test]
    fn rolling_restart_under_load_loses_nothing() {
        require("rolling-upgrade", &["terms", "served_elsewhere"]);
    }

    #[test]
    fn lost_leaders_lose_no_revocation() {
        require(
            "leader-loss",
            &["revoked_at_home_at_once", "pending_revocations_spread", SNAPSHOTS],
        );
    }

    #[test]
    fn the_last_region_continues_with_its_revocations() {
        require("quorum-loss", &[]);
    }

    #[test]
    fn no_partition_lets_a_region_accept_a_revoked_token() {
        let own = [
            "middle_region_leads",
            "entries_pass_the_cut",
            "lone_leader_acknowledges_nothing",
            "old_leader_follows",
            "terms",
            SNAPSHOTS,
        ];
        require("network-split", &own);
    }

    #[test]
    fn a_node_refuses_an_old_copy_of_its_directory() {
        let own = [
            "leader_reports_the_loss",
            "old_directory_refused",
            "refusal_has_advice",
            "loss_is_reported_until_acknowledged",
            SNAPSHOTS,
        ];
        require("backup-restore", &own);
    }

    #[test]
    fn regions_issue_without_the_provider_and_fetch_its_new_key() {
        require("idp-outage", &["issuance_without_it"]);
    }

    #[test]
    fn a_region_with_a_wrong_clock_stops_and_the_others_continue() {
        require("clock", &["served_elsewhere"]);
    }

    #[test]
    fn an_interrupted_drill_leaves_an_invalid_report_and_no_process() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = program();
        command.args(["residency", "--out"]).arg(folder.path());
        let mut drill = command.process_group(0).stderr(Stdio::piped()).spawn().unwrap();
        let process = Pid::from_child(&drill);
        let mut said = BufReader::new(drill.stderr.take().unwrap()).lines().map(Result::unwrap);
        said.find(|line| line.contains("is disconnected")).unwrap();
        kill_process(process, Signal::INT).unwrap();
        assert!(!drill.wait().unwrap().success());
        let said = said.last().unwrap();
        assert!(said.contains("interrupted: the partial report is in"), "{said}");
        test_kill_process_group(process).unwrap_err();
        let report = fs::read(folder.path().join("report.json")).unwrap();
        let report: Value = serde_json::from_slice(&report).unwrap();
        require_form(&report);
        assert_eq!(report["verdict"], "invalid");
        assert_eq!(report["invalid_because"][0], "the drill was interrupted");
    }
}
