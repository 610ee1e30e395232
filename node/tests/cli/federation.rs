//! A real federation of three regions on SQLite, as the demo's tour runs it: a user crosses a border, a
//! stand-in takes over at the address of a lost region, and a revocation holds there. The lost region then
//! returns.

use std::{
    io::{BufRead as _, BufReader},
    process::Command,
};

use exequatur_lab::harness::{
    process::{Demo, run_to_end},
    programs::exequatur_dev,
};
use exequatur_testkit::{http::HttpRequest, wait::wait_until};

#[test]
fn the_tour_has_70_lines_at_most_and_its_next_step_works() {
    let outer = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = Command::new(exequatur_dev());
    command.arg("demo").env("TMPDIR", outer.path());
    let _running =
        Demo(command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap());
    drop(command);
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let story: Vec<String> =
        lines.by_ref().take_while(|line| !line.starts_with("Next: ")).collect();
    let text = story.join("\n");
    let next = lines.next().unwrap_or_else(|| panic!("{story:#?}"));
    assert!(story.len() + 2 <= 70, "{text}");
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("It got 0 requests of clients before the loss"), "{text}");
    let mut rest = text.as_str();
    let parts = [
        "see of one user",
        "refuses the",
        "eu-west (EU) stands in",
        "no command",
        "/eu-central, as at home",
        ", as at home",
        "only the issuer and its /jwks",
        "is still active",
        "login_revoked",
    ];
    for part in parts.into_iter().chain(["http://"]) {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no `{part}` in\n{text}")).1;
    }
    let page = || HttpRequest::new("GET", "/").send(rest.trim().trim_end_matches('/')).body;
    wait_until("the stand-in on the page", || page().contains("serves them now"));
    assert!(page().contains("age_over_18, roles"), "the border");
    run_to_end(Command::new("sh").env_clear().args(["-c", &next]));
    wait_until("a healthy federation", || page().contains("Every region serves"));
}
