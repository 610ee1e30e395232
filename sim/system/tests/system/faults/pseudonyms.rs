//! An operator who has only the `sub` from a service's log blocks the person, asks about the block and
//! lifts it, and never sees the id at the provider.

use std::fs;

use exequatur_testkit::{Lab, MARKER, jwt::payload_of};
use serde_json::Value;

use super::{
    exchange, outcome,
    program::{ask, succeed},
};

const BY_ID: [&str; 2] = ["--provider", "global"];
const BY_PSEUDONYM: [&str; 1] = ["--pseudonym"];
const BLOCK: [&str; 6] = ["revoke", "subject", "--mode", "block", "--for", "30d"];
const CHECK: [&str; 2] = ["revoke", "check"];

/// Runs a command with a value in the file of `--from`. Returns the exit code, and all that it writes.
fn run(lab: &Lab, words: &[&[&str]], value: &str) -> (i32, String) {
    let file = lab.directory().join("value.txt");
    fs::write(&file, format!("{value}\n")).unwrap();
    let file = file.display().to_string();
    let mut words = words.concat();
    words.extend(["--from", file.as_str()]);
    let (code, out, err) = ask(lab, &words);
    let said = out + &err;
    assert!(!said.contains(MARKER), "{said}");
    (code.unwrap(), said)
}

fn sub(token: &str) -> String {
    payload_of(token)["sub"].as_str().unwrap().to_owned()
}

fn token_of(lab: &Lab, id: &str) -> String {
    lab.issued_by(&lab.exchange(&lab.person().claim("sub", id).sign(&lab.keys.es)))
}

#[test]
fn a_person_is_blocked_checked_and_released_by_a_pseudonym() {
    let lab = Lab::start();
    let token = lab.issued();
    let another = token_of(&lab, "another");
    let pseudonym = sub(&token);
    let (code, said) = run(&lab, &[&CHECK, &BY_PSEUDONYM], &pseudonym);
    assert!(code == 0 && said.starts_with("not blocked"), "{said}");

    let (code, said) =
        run(&lab, &[&BLOCK, &BY_PSEUDONYM, &["--reason", "ticket 4711"]], &pseudonym);
    assert!(code == 0 && said.starts_with("ended 1 token"), "{said}");
    assert!(!lab.is_active(&token) && lab.is_active(&another));
    let refused = lab.send(&exchange(&lab));
    assert_eq!(outcome(&refused), (400, "subject_blocked"));
    assert_eq!(refused.json["max_age"], Value::Null);

    // A second block at about the same time keeps its own reason.
    let (code, said) = run(&lab, &[&BLOCK, &BY_ID, &["--reason", "ticket 4712"]], "another");
    assert_eq!(code, 0, "{said}");
    for (value, reason) in [(&pseudonym, "ticket 4711"), (&sub(&another), "ticket 4712")] {
        let (code, said) = run(&lab, &[&CHECK, &BY_PSEUDONYM], value);
        assert!(code == 4 && said.contains("by the operator "), "{said}");
        assert!(said.contains(&format!("reason: {reason}\n")), "{said}");
    }
    assert!(succeed(&lab, &["revoke", "show"]).contains("exequatur revoke check"));

    let (code, said) = run(&lab, &[&["revoke", "lift"], &BY_PSEUDONYM], &pseudonym);
    assert_eq!(code, 0, "{said}");
    assert_eq!(run(&lab, &[&CHECK, &BY_PSEUDONYM], &pseudonym).0, 0);
    assert_eq!(run(&lab, &[&CHECK, &BY_ID], "another").0, 4);

    let log = succeed(&lab, &["audit", "show", "--last", "1000"]);
    assert!(log.contains("action=find_pseudonym") && log.contains("action=check_block"), "{log}");
    assert!(!log.contains(MARKER) && !log.contains(&pseudonym), "{log}");
}

#[test]
fn a_check_names_the_earlier_block_that_lasts_longer() {
    let lab = Lab::start();
    token_of(&lab, "ada");
    for (length, reason) in [("1d", "ticket 1"), ("1h", "ticket 2")] {
        let block = ["revoke", "subject", "--mode", "block", "--for", length, "--reason", reason];
        let (_, said) = run(&lab, &[&block, &BY_ID], "ada");
        assert!(said.contains("receipt: "), "{said}");
    }
    let (code, said) = run(&lab, &[&CHECK, &BY_ID], "ada");
    assert_eq!(code, 4, "{said}");
    let (latest, longer) = said.split_once("the end is that of an earlier block:").expect(&said);
    assert!(latest.contains("ticket 2") && latest.contains("blocks only until"), "{said}");
    assert!(longer.contains("reason: ticket 1"), "{said}");
}

#[test]
fn the_commands_of_the_guide_work_in_their_order() {
    let page = include_str!("../../../../../node/docs/audit/from-a-log-to-the-person.md");
    let lab = Lab::start();
    let token = lab.issued();
    // Commands stand in blocks and in sentences. Those with the file are complete.
    let commands = page
        .split(['`', '\n'])
        .filter_map(|part| part.trim().strip_prefix("exequatur "))
        .filter(|command| command.contains(" --from sub.txt"));
    let mut answers = Vec::new();
    for command in commands {
        let command = command.replace(" --from sub.txt", "");
        let (words, quoted) = command.trim_end_matches('\'').split_once(" '").unzip();
        let words: Vec<&str> = words.unwrap_or(&command).split(' ').chain(quoted).collect();
        answers.push(run(&lab, &[&words], &sub(&token)));
    }
    let [(0, blocked), (4, checked), (0, _)] = answers.as_slice() else { panic!("{answers:?}") };
    let expected = page.split_once("Expect `").unwrap().1.split_once('`').unwrap().0;
    assert!(blocked.contains(expected), "{blocked}");
    for part in [
        "blocked in ",
        " until ",
        "by the operator ",
        ", last at ",
        "reason: ticket 4711",
        "receipt: ",
    ] {
        assert!(page.contains(part) && checked.contains(part), "{part}: {checked}");
    }
    assert!(!lab.is_active(&token));
    assert_eq!(run(&lab, &[&CHECK, &BY_PSEUDONYM], &sub(&token)).0, 0);
}

#[test]
fn after_an_erasure_only_the_id_leads_to_a_block() {
    let lab = Lab::start();
    let id = format!("person-{MARKER}");
    let pseudonym = sub(&lab.issued());
    assert_eq!(run(&lab, &[&BLOCK, &BY_ID, &["--reason", "ticket 4711"]], &id).0, 0);
    let (code, said) = run(&lab, &[&["subject", "erase"], &BY_ID], &id);
    // The other region of this federation does not run.
    assert!(code == 4 && said.contains("no longer has the personal part of 1 record"), "{said}");

    let (code, said) = run(&lab, &[&CHECK, &BY_PSEUDONYM], &pseudonym);
    assert!(code == 3 && said.contains("links this `sub`"), "{said}");
    let (code, said) = run(&lab, &[&CHECK, &BY_ID], &id);
    assert!(code == 4 && said.contains("reason: ticket 4711"), "{said}");
}

#[test]
fn a_reason_that_is_too_long_revokes_nothing() {
    let lab = Lab::start();
    let token = lab.issued();
    let reason = "x".repeat(201);
    let (code, said) = run(&lab, &[&["revoke", "token", "--reason", reason.as_str()]], &token);
    assert!(code == 1 && said.contains("200 characters"), "{said}");
    assert!(lab.is_active(&token));
}
