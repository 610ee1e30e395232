//! Short drills on real processes. The tests check no durations: the reports contain them.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, test_kill_process_group};
use serde_json::Value;

fn drill(arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur-sim"));
    let output = command.arg("drill").args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

/// Runs a drill with clients in every region, and requires that its fault took effect and that all
/// criteria in `hold` are met.
fn require(name: &str, hold: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let report = run(&[name, "--lasts", "12"], folder.path());
    assert!(report["operations"].as_u64().unwrap() >= 1_000, "{report:#}");
    require_met(&report, &[hold, &["acknowledged_revocations_lost", "stale_accepts"]].concat());
    require_files(folder.path(), 3);
}

/// Runs a drill that watches an API, and requires that it is valid, and meets all criteria that
/// are no durations. `hold` names these, so that none can vanish. Returns the report.
fn require_with_api(arguments: &[&str], hold: &[&str]) -> Value {
    let folder = tempfile::tempdir().unwrap();
    let report = run(arguments, folder.path());
    assert_ne!(report["verdict"], "invalid", "{report:#}");
    let criteria = report["criteria"].as_array().unwrap();
    let names = criteria.iter().map(|criterion| criterion["name"].as_str().unwrap());
    assert_eq!(names.filter(|name| !name.ends_with("_s")).collect::<Vec<_>>(), hold);
    require_met(&report, hold);
    require_files(folder.path(), 2);
    report
}

/// Runs a drill, requires that its faults took effect, and returns its report.
fn run(arguments: &[&str], folder: &Path) -> Value {
    let out = folder.display().to_string();
    let (passed, said) = drill(&[arguments, &["--out", &out]].concat());
    assert!(folder.join("report.json").exists(), "{said}");
    if !passed {
        show_evidence(&folder.join("evidence"));
    }
    let report = fs::read(folder.join("report.json")).unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(passed, report["verdict"] == "pass", "{report:#}");
    let controls = report["controls"].as_array().unwrap();
    let hold = controls.iter().all(|control| control["ok"] == true);
    assert!(!controls.is_empty() && hold, "{said}\n{report:#}");
    require_form(&report);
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

fn require_met(report: &Value, names: &[&str]) {
    let criteria = report["criteria"].as_array().unwrap();
    for name in names {
        let criterion = criteria.iter().find(|criterion| criterion["name"] == *name);
        assert_eq!(criterion.unwrap()["ok"], true, "{name}: {report:#}");
    }
}

/// Requires the other files of a report, and a page with this number of charts.
fn require_files(folder: &Path, charts: u64) {
    let text = |file: &str| fs::read_to_string(folder.join(file)).unwrap();
    assert!(text("report.md").contains("| Requirement |"));
    assert!(text("junit.xml").contains("<testsuite name="));
    let page = text("report.html");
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
    let schema = include_str!("../../node/drill/src/report.schema.json");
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
        .unwrap_or_else(|error| panic!("`chromium`: {error}: `make test` installs it"));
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
        (&["region-loss", "--out", "/proc/nowhere"], "`/proc/nowhere`: No such file"),
        (&["region-loss", "--runs", "0"], "1..=100"),
        (&["history", "/nowhere"], "No such file"),
        (&[], "required"),
    ] {
        let (passed, said) = drill(arguments);
        assert!(!passed && said.contains(expected), "{arguments:?}: {said}");
    }
}

mod long {
    use super::*;

    #[test]
    fn an_api_answers_again_without_a_command_after_either_loss_of_its_region() {
        let hold = ["people_keep_their_names", "runs_without_failover", "operator_commands"];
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
    fn spring_and_go_services_follow_a_lost_region_and_keep_a_revoked_user_out() {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/examples.sh");
        assert!(Command::new(script).status().unwrap().success());
        let mut hold = Vec::new();
        for service in ["spring_introspection", "spring_library", "go_introspection", "go_library"]
        {
            let criteria = ["failed_requests", "revoked_user_served", "early_tokens_accepted"];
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
        require("hsm-loss", &["no_key_was_made"]);
    }

    #[test]
    fn a_failover_of_the_database_loses_nothing_and_needs_no_operator() {
        let records = ["records_lost", "losses_recorded", "logs_not_verified"];
        let service = ["every_machine_issues", "operator_commands", "restarts"];
        require("database-failover", &[records, service].concat());
    }

    #[test]
    fn lost_audit_records_halt_a_region_and_a_changed_one_is_named() {
        require("audit-tamper", &["advice_ends_the_halt", "changed_record_named"]);
    }

    #[test]
    fn other_regions_store_nothing_of_a_disconnected_regions_users() {
        require("residency", &["regions_that_know_them"]);
    }

    #[test]
    fn a_region_is_evacuated_and_comes_back() {
        require("evacuation", &["needs_another_to_come_back"]);
    }

    #[test]
    fn the_client_libraries_follow_a_lost_region_to_its_stand_in_and_back() {
        require("failover", &["libraries_move_and_return"]);
    }

    #[test]
    fn an_interrupted_drill_leaves_an_invalid_report_and_no_process() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur-sim"));
        command.args(["drill", "residency", "--out"]).arg(folder.path());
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
