//! `exequatur-dev demo` as a newcomer runs it: the built binary, a global issuer and a region of its
//! own. RFC 8693, RFC 7662, RFC 7009.

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Output, Stdio},
};

use exequatur_lab::harness::{process::Demo, programs::exequatur_dev};
use exequatur_testkit::{http::HttpRequest, wait::wait_until};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

/// The headings of the story, in their order.
const PARTS: [&str; 14] = [
    "A client exchanges a token with these commands:",
    "The region responds:",
    "1  The global identity provider issues a token",
    "2  The rules in region.toml apply to each claim",
    "3  The region issues a regional token in ",
    "4  A service verifies the token with the region's public keys",
    "5  A client revokes a token, and every region refuses it",
    "6  The region refuses a token whose home region is us-east",
    "7  The region records each token before it signs it",
    "8  The rule eu-us-support lets a user access a service in us-east",
    "9  An operator logs a user out in every region",
    "10  An operator revokes a possibly stolen signing key",
    "11  All regions replicate the logout in their ledger",
    "12  The leader ",
];
/// The last line before the demo waits for Ctrl-C.
const UP: &str = "The demo runs until you press Ctrl-C.";

/// Requires that the JSON of a demo over HTTPS tells the whole journey.
pub(crate) fn require_report(report: &Value) {
    let region = &report["regions"][0];
    assert_eq!(region["name"], "eu-central");
    let issuer = region["issuer"].as_str().unwrap();
    assert!(issuer.starts_with("https://localhost:"), "{issuer}");
    assert_eq!(region["token_endpoint"], format!("{issuer}/token"));
    let authority = std::fs::read_to_string(region["ca_file"].as_str().unwrap()).unwrap();
    assert!(authority.starts_with("-----BEGIN CERTIFICATE-----"), "{authority}");
    require_the_journey(report, issuer);
}

/// Requires the commands at the beginning, and then every part in its order, without colour, in
/// lines that fit a terminal.
fn require_story(story: &str) {
    assert!(!story.contains('\u{1b}'), "colour without a terminal: {story:?}");
    assert!(story.trim_start().starts_with(PARTS[0]), "{story}");
    assert!(!story.contains("Revoke("), "text for debugging:\n{story}");
    let mut rest = story;
    for part in PARTS {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no `{part}` in\n{story}")).1;
    }
    let message = story.split_once("\nR=").unwrap().0;
    let longest = message.lines().map(|line| line.chars().count()).max().unwrap();
    assert!(longest <= 100, "a line of {longest} characters:\n{story}");
}

/// Requires that the printed commands of `exequatur` work. `status` may find a node still catching up.
fn require_inspection(story: &[String]) {
    let directory = story.iter().find(|line| line.starts_with("D=")).unwrap();
    let block = story.iter().skip_while(|line| !line.starts_with("E="));
    let lines: Vec<&String> = block.take_while(|line| !line.is_empty()).collect();
    let (program, commands) = lines.split_first().unwrap();
    for command in commands {
        let script = format!("{directory}\n{program}\n{command}");
        let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
        assert!(matches!(output.status.code(), Some(0 | 4)), "{command}: {output:?}");
    }
}

/// Requires that the printed commands exchange, introspect and revoke a token.
fn require_commands(story: &[String]) {
    let script: Vec<&str> = ["D=", "R="]
        .iter()
        .flat_map(|start| {
            let lines = story.iter().map(String::as_str);
            lines
                .skip_while(move |line| !line.starts_with(*start))
                .take_while(|line| !line.is_empty())
        })
        .collect();
    let output = Command::new("sh").args(["-ec", &script.join("\n")]).output().unwrap();
    let output = require_success(output);
    // The responses follow each other without a separator. A revocation has no body.
    let answers = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let answers: Vec<Value> =
        answers.map(Result::unwrap).filter(|a| a.get("keys").is_none()).collect();
    let active: Vec<&Value> = answers.iter().filter_map(|answer| answer.get("active")).collect();
    assert_eq!(active, [&Value::Bool(true), &Value::Bool(false)], "{answers:?}");
}

#[test]
fn non_empty_directory_is_left_unchanged() {
    let outer = tempfile::tempdir().unwrap();
    std::fs::write(outer.path().join("mine"), "mine").unwrap();
    let output = demo(outer.path(), &["--once"]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("is not empty"), "{errors}");
    assert_eq!(std::fs::read_dir(outer.path()).unwrap().count(), 1);
}

fn demo(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(exequatur_dev());
    command.arg("demo").arg("--dir").arg(directory).args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn report(directory: &Path, arguments: &[&str]) -> Value {
    let arguments = [&["--once", "--output", "json"], arguments].concat();
    let output = require_success(demo(directory, &arguments).output().unwrap());
    serde_json::from_slice(&output.stdout).unwrap()
}

fn require_success(output: Output) -> Output {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {errors}", output.status);
    output
}

/// What is alike in every variant of the demo.
fn require_the_journey(report: &Value, issuer: &str) {
    let exchange = &report["exchange"];
    let global = &exchange["global_claims"];
    assert_eq!(global["email"], "demo.person@example.com");
    let regional = &exchange["regional_claims"];
    assert_eq!(regional["iss"], issuer);
    assert_eq!(regional["email_domain"], "example.com");
    assert_eq!(regional["age_over_18"], true);
    assert_eq!(regional["roles"], json!(["reader", "editor"]));
    assert!(regional["account"].is_string(), "{regional}");
    assert_ne!(regional["sub"], global["sub"]);
    for dropped in ["name", "email", "phone_number", "birthdate", "preferred_username", "sid"] {
        assert!(regional.get(dropped).is_none(), "`{dropped}` left: {regional}");
    }
    require_the_rules(exchange);

    let token = UnverifiedJws::parse(exchange["access_token"].as_str().unwrap()).unwrap();
    assert_eq!(&Value::Object(token.into_payload()), regional);
    assert_eq!(exchange["issued_token_type"], "urn:ietf:params:oauth:token-type:access_token");
    assert_eq!(exchange["token_type"], "Bearer");
    assert_eq!(exchange["expires_in"], 300);
    assert!(exchange["milliseconds"].as_f64().unwrap() > 0.0);

    let border = &report["border"];
    assert_eq!(border["rule"], "eu-us-support");
    assert_eq!(border["grant_claims"]["aud"], border["regional_claims"]["iss"]);
    assert_ne!(border["grant_claims"]["sub"], border["regional_claims"]["sub"]);
    assert!(border["regional_claims"].get("email_domain").is_none(), "no rule lets it over");
    assert!(report["cascade"]["milliseconds"].as_f64().unwrap() > 0.0);
    assert_ne!(report["stolen_key"]["kid"], report["stolen_key"]["successor"]);

    let introspection = &report["introspection"];
    assert_eq!(introspection["before"]["active"], true);
    assert_eq!(introspection["before"]["sub"], regional["sub"]);
    assert_eq!(introspection["after_revocation"], json!({ "active": false }));
    // At least: the node's start, the token, its revocation, the refusal.
    assert!(report["audit"]["records"].as_u64().unwrap() >= 4, "{}", report["audit"]);
    assert!(!report["audit"]["root"].as_str().unwrap().is_empty());
    require_the_federation(report);
}

/// Three regions agree, and continue when the leader is killed.
fn require_the_federation(report: &Value) {
    let names: Vec<&str> =
        report["regions"].as_array().unwrap().iter().map(|r| r["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["eu-central", "us-east", "eu-west"]);
    let federation = &report["federation"];
    let leader = federation["leader"].as_str().unwrap();
    assert!(names.contains(&leader), "{federation}");
    assert_eq!(federation["voters"], 3);
    assert!(federation["applied_index"].as_u64().unwrap() > 0, "{federation}");
    let revocation = &report["revocation"];
    assert!(revocation["acknowledged_ms"].as_f64().unwrap() > 0.0, "{revocation}");
    for region in &names[1..] {
        assert!(revocation["visible_ms"][region].as_f64().unwrap() > 0.0, "{revocation}");
    }
    let failover = &report["failover"];
    assert_eq!(failover["killed"], leader);
    let next = failover["new_leader"].as_str().unwrap();
    assert!(names.contains(&next) && next != leader, "{failover}");
    assert!(failover["milliseconds"].as_f64().unwrap() > 0.0);
}

fn require_the_rules(exchange: &Value) {
    let rules = exchange["rules"].as_array().unwrap();
    for claim in exchange["global_claims"].as_object().unwrap().keys() {
        let explained = rules.iter().any(|rule| {
            let pointer = rule["claim"].as_str().unwrap();
            pointer.trim_start_matches('/').split('/').next() == Some(claim.as_str())
        });
        assert!(explained, "no rule says what became of `{claim}`: {rules:?}");
    }
    let of = |claim: &str| rules.iter().find(|rule| rule["claim"] == claim).unwrap();
    assert_eq!(of("/birthdate")["action"], "coarsen to age-over");
    assert!(of("/birthdate")["rule"].as_str().unwrap().starts_with("region.toml:"));
    assert_eq!(of("/phone_number")["rule"], Value::Null);
}

/// Address and port of `https://localhost:PORT/...`.
fn address(url: &str) -> std::net::SocketAddr {
    let port = url.split(':').nth(2).and_then(|rest| rest.split('/').next()).unwrap();
    format!("127.0.0.1:{port}").parse().unwrap()
}

mod long {
    use super::*;

    /// One demo for all that is asked of it: three regions take long to start.
    #[test]
    fn demo_runs_its_commands_and_ends_on_a_signal() {
        let outer = tempfile::tempdir().unwrap();
        let mut command = Command::new(exequatur_dev());
        command.args(["demo", "--story", "token"]).env("TMPDIR", outer.path());
        let mut running = Demo(command.stdout(Stdio::piped()).spawn().unwrap());
        let mut lines = BufReader::new(running.0.stdout.take().unwrap()).lines();
        let story: Vec<String> =
            lines.by_ref().map(Result::unwrap).take_while(|l| l != UP).collect();
        require_story(&story.join("\n"));
        require_commands(&story);
        require_inspection(&story);

        let region = address(story.iter().find_map(|line| line.strip_prefix("R=")).unwrap());
        assert!(std::net::TcpStream::connect(region).is_ok(), "the region is not up");
        running.terminate();
        let status = running.0.wait().unwrap();
        assert!(status.success(), "{status}");
        assert!(std::net::TcpStream::connect(region).is_err(), "the region outlived the demo");
        assert_eq!(std::fs::read_dir(outer.path()).unwrap().count(), 0, "files were left");
    }

    /// The page opens at once, and stays open while the reader follows the story.
    #[test]
    fn the_status_page_of_the_tour_raises_no_false_alarm() {
        let outer = tempfile::tempdir().unwrap();
        let directory = outer.path().join("demo");
        let mut command = demo(&directory, &["--output", "json", "--plain-http"]);
        let mut running = Demo(command.stderr(Stdio::inherit()).spawn().unwrap());
        let line = BufReader::new(running.0.stdout.take().unwrap()).lines().next();
        let report: Value = serde_json::from_str(&line.unwrap().unwrap()).unwrap();
        let next = report["next"].as_str().unwrap();
        let (program, advice) = next.split_once(" --").unwrap().0.split_once(" region ").unwrap();
        let url = report["status_page"].as_str().unwrap();
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        let require_calm_page = || {
            let page = HttpRequest::new("GET", "/").send(address).body;
            let body = page.split_once("<body>").unwrap().1.to_owned();
            for alarm in ["bad\"", "fails", "does not answer", "NO REQUESTS"] {
                assert!(!body.contains(alarm), "`{alarm}` in\n{body}");
            }
            assert!(
                body.contains(&format!("Next: <code>exequatur region {advice}</code>")),
                "{body}"
            );
            body
        };
        let observed_at = |body: &str| body.split_once("</header>").unwrap().0.to_owned();
        let first = observed_at(&require_calm_page());
        wait_until("a later observation", || observed_at(&require_calm_page()) != first);

        // Without requests, the page would suspect the balancer after two minutes.
        let requests = || {
            let mut status = Command::new(program);
            status.args(["status", "--operator", "test", "--output", "json", "--config"]);
            let output = status.arg(directory.join("us-east/region.toml")).output().unwrap();
            let text = String::from_utf8(require_success(output).stdout).unwrap();
            let status: Value = serde_json::from_str(&text).unwrap();
            status["failover"]["eu-central"]["arrivals"]["requests"].as_u64().unwrap()
        };
        let before = requests();
        wait_until("further requests at the stand-in", || requests() > before);
    }

    #[test]
    fn once_with_json_prints_the_whole_journey() {
        let outer = tempfile::tempdir().unwrap();
        require_report(&report(&outer.path().join("demo"), &["--story", "token"]));
    }

    #[test]
    fn plain_http_demo_works_without_a_ca() {
        let outer = tempfile::tempdir().unwrap();
        let report = report(&outer.path().join("demo"), &["--story", "token", "--plain-http"]);
        let region = &report["regions"][0];
        let issuer = region["issuer"].as_str().unwrap();
        assert!(issuer.starts_with("http://127.0.0.1:"), "{issuer}");
        assert_eq!(region["ca_file"], Value::Null);
        require_the_journey(&report, issuer);
    }

    #[test]
    fn softhsm_demo_keeps_no_key_in_a_file() {
        let outer = tempfile::tempdir().unwrap();
        let directory = outer.path().join("demo");
        let report = report(&directory, &["--story", "token", "--hsm"]);
        require_the_journey(&report, report["regions"][0]["issuer"].as_str().unwrap());
        for region in ["eu-central", "us-east", "eu-west"] {
            assert!(!directory.join(region).join("keys.sealed").exists());
            assert!(directory.join(region).join("softhsm2-tokens").is_dir());
        }
    }

    #[test]
    fn spare_key_takes_over_under_load() {
        let outer = tempfile::tempdir().unwrap();
        let report = report(&outer.path().join("demo"), &["--story", "keys"]);
        assert!(report["exchanged_meanwhile"].as_u64().unwrap() > 0, "{report}");
        let state = |list: &str, kid: &str| {
            let key = report[list].as_array().unwrap().iter().find(|key| key["kid"] == report[kid]);
            key.map(|key| key["state"].as_str().unwrap().to_owned())
        };
        assert_eq!(state("before", "revoked").as_deref(), Some("active"));
        assert_eq!(state("after", "revoked").as_deref(), Some("revoked"));
        assert_eq!(state("before", "successor").as_deref(), Some("published"));
        assert_eq!(state("after", "successor").as_deref(), Some("active"));
    }

    #[test]
    fn services_call_each_other_and_a_logout_ends_their_tokens_in_both_regions() {
        let outer = tempfile::tempdir().unwrap();
        let report = report(&outer.path().join("demo"), &["--story", "chain"]);
        let chain = &report["chain"];
        let hops = chain["hops"].as_array().unwrap();
        let of = |name: &str| hops.iter().map(|hop| hop[name].clone()).collect::<Vec<_>>();
        assert_eq!(of("region"), ["eu-central", "eu-central", "us-east"]);
        assert_eq!(of("scope"), ["orders:write", "invoices:create", "stock:reserve"]);
        let keys: std::collections::BTreeSet<&str> =
            hops.iter().filter_map(|hop| hop["key"].as_str()).collect();
        assert_eq!(keys.len(), 3, "each token is bound to another key: {chain}");
        let first = &hops[0]["expires"];
        assert!(hops.iter().all(|hop| hop["expires"].as_u64() <= first.as_u64()), "{chain}");
        assert!(hops.iter().all(|hop| hop["ended_ms"].as_f64() > Some(0.0)), "{chain}");
        assert_eq!(hops[1]["actors"], json!(["client:orders-api", "client:orders-gateway"]));
        assert_eq!(hops[2]["actors"][0], "client:billing-api");
        assert_eq!(chain["next_call"], "login_revoked");
        assert_eq!(chain["max_age"], 0);
    }
}
