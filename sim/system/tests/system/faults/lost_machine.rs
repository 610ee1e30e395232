//! A region on a single machine ends all that a person has, and the loss of the machine's ledger
//! ends no revocation: `init` founds another one from the region's database and keys.

use std::{fs, path::Path};

use exequatur_testkit::{
    Lab, MARKER,
    http::Answer,
    lab::TOKEN,
    node::RunningNode,
    region::{ORDERS, SECRET, Variation},
    request::OAuthRequest,
};

use super::{exchange, outcome, program::ask, wait_until};

/// What the machine alone has of the ledger.
const LEDGER: [&str; 2] = ["cluster", "cluster.rollback_guard"];

fn swap(directory: &Path, from: &str, to: &str) {
    for name in LEDGER {
        let of = |end: &str| directory.join(format!("{name}{end}"));
        fs::rename(of(from), of(to)).unwrap();
    }
}

/// Revokes the person of the lab's tokens, and returns what the program says.
pub(super) fn revoke(lab: &Lab, words: &[&str]) -> String {
    let person = lab.directory().join("person.txt");
    fs::write(&person, format!("person-{MARKER}\n")).unwrap();
    let person = person.display().to_string();
    let of = ["--provider", "global", "--from", &person];
    let (code, said, error) = ask(lab, &[&["revoke"][..], words, &of[..]].concat());
    assert_eq!((code, error.as_str()), (Some(0), ""), "{said}");
    said
}

/// Lets the client `gateway` continue logins.
pub(super) fn keep_logins(lab: &Lab) {
    let file = lab.directory().join("region.toml");
    let text = fs::read_to_string(&file).unwrap();
    let before = "acts_as      = \"subject\"\n";
    assert_eq!(text.matches(before).count(), 1, "{text}");
    fs::write(&file, text.replace(before, &format!("{before}refresh_for  = \"8h\"\n"))).unwrap();
}

fn refresh(lab: &Lab, refresh_token: &str) -> Answer {
    let request = OAuthRequest::new(TOKEN).basic("gateway", SECRET).set("resource", ORDERS);
    let request = request.set("grant_type", "refresh_token");
    lab.send(&request.set("refresh_token", refresh_token))
}

#[test]
fn a_refresh_token_yields_tokens_until_its_person_is_logged_out() {
    let mut lab = Lab::prepare(Variation::default());
    keep_logins(&lab);
    lab.initialise();
    lab.run();
    let first = lab.send(&exchange(&lab));
    assert_eq!(first.status, 200, "{first:?}");
    let first = first.member("refresh_token");
    let answer = refresh(&lab, first);
    let token = answer.member("access_token");
    let next = answer.member("refresh_token");
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(lab.is_active(token) && next != first);

    revoke(&lab, &["subject"]);
    assert!(!lab.is_active(token));
    assert_eq!(outcome(&refresh(&lab, next)), (400, "refresh_token_unacceptable"));
}

#[test]
fn revocations_survive_the_loss_of_the_ledger() {
    let mut lab = Lab::start();
    let token = lab.issued();
    let another = lab.person().claim("sub", "another").sign(&lab.keys.es);
    let another = lab.issued_by(&lab.exchange(&another));
    let said = revoke(&lab, &["subject"]);
    assert!(said.starts_with("ended 1 token that this region had issued\n"), "{said}");
    let ended = |lab: &Lab| {
        assert!(!lab.is_active(&token) && lab.is_active(&another));
        assert_eq!(outcome(&lab.send(&exchange(lab))), (400, "login_revoked"));
    };
    ended(&lab);

    lab.stop();
    swap(lab.directory(), "", ".lost");
    lab.initialise();
    lab.run();
    ended(&lab);
    lab.clock.advance(120);
    assert_eq!(lab.send(&exchange(&lab)).status, 200, "the person has logged in again");

    // The first ledger lacks what was revoked since.
    lab.stop();
    swap(lab.directory(), "", ".next");
    swap(lab.directory(), ".lost", "");
    let refused = RunningNode::start(lab.directory(), &lab.seams()).err().unwrap().to_string();
    assert!(refused.contains("has founded the ledger of this region again (epoch 1)"), "{refused}");
    swap(lab.directory(), "", ".lost");
    swap(lab.directory(), ".next", "");
    lab.run();
    assert!(!lab.is_active(&token) && lab.is_active(&another));
}

#[test]
fn a_block_that_was_lifted_does_not_return_with_the_next_ledger() {
    let mut lab = Lab::start();
    lab.issued();
    revoke(&lab, &["subject", "--mode", "block", "--for", "30d"]);
    assert_eq!(outcome(&lab.send(&exchange(&lab))), (400, "subject_blocked"));
    // Revocations are sent again in the order of their times, and this clock stands still.
    lab.clock.advance(1);
    revoke(&lab, &["lift"]);

    lab.stop();
    lab.clock.advance(2 * 3_600);
    swap(lab.directory(), "", ".lost");
    lab.initialise();
    lab.run();
    // The revocations are sent again, and end the logins of that second.
    wait_until("a new login of the person", || {
        lab.clock.advance(1);
        lab.send(&exchange(&lab)).status == 200
    });
}
