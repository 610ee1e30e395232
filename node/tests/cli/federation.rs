//! A real federation of three regions on SQLite, as the demo's tour runs it: a service gets regional tokens
//! from a gateway, a guarantee refuses a change, a user crosses a border, and a revocation holds at the stand-in
//! of a lost region. The lost region then returns.

use std::{
    io::{BufRead as _, BufReader},
    process::Command,
};

use exequatur_lab::harness::{
    process::{Demo, run_to_end},
    programs::exequatur_dev,
};
use exequatur_testkit::{http::HttpRequest, wait::wait_until};

/// What the tour says, in its order.
const PARTS: [&str; 19] = [
    "1 An unchanged service",
    "stands in for nginx",
    "aud shop-api shop-api",
    r#"realm_access {"roles":["reader"]} {"roles":["reader"]}"#,
    "name Demo Person -",
    "without the role still gets 403",
    "2 A guarantee",
    "breaks the guarantee that `/email` never leaves EU",
    "3 The gateway crosses a border",
    r#"realm_access {"roles":["reader"]} email -"#,
    "4 An operator",
    "at the gateway the next request gets 401 login_revoked",
    "across the border the next request gets 401 login_revoked",
    "the provider's token is still valid",
    "5 eu-central is lost",
    "iss and sub are the same",
    "still gets 401 login_revoked",
    "It got 0 requests of clients before the loss",
    "the provider's whole token",
];

#[test]
fn the_tour_has_600_words_at_most_and_its_next_step_works() {
    let outer = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = Command::new(exequatur_dev());
    command.arg("demo").env("TMPDIR", outer.path());
    let _running =
        Demo(command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap());
    drop(command);
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let is_last = |line: &String| line.contains("node/docs/start/tutorial.md");
    let story: Vec<String> = lines.by_ref().take_while(|line| !is_last(line)).collect();
    let text = story.join("\n");
    let words: Vec<&str> = text.split_whitespace().collect();
    assert!(words.len() <= 600, "{} words:\n{text}", words.len());
    let words = words.join(" ");
    let mut rest = words.as_str();
    for part in PARTS.into_iter().chain(["Status page, until you press Ctrl-C: http://"]) {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no `{part}` in\n{text}")).1;
    }

    let address = rest.split_once('/').unwrap().0;
    let page = || HttpRequest::new("GET", "/").send(address).body;
    let first = page();
    for part in ["serves them now", "realm_access", "exequatur region return eu-central"] {
        assert!(first.contains(part), "no `{part}` in\n{first}");
    }
    let next = story.iter().skip_while(|line| !line.starts_with("Next: ")).nth(1).unwrap();
    run_to_end(Command::new("sh").env_clear().args(["-c", next]));
    wait_until("a healthy federation", || page().contains("Every region serves"));
}
