//! Recorded requests of a region, decided again by another region file.

use std::fs;

use serde_json::{Value, json};

use super::{program::ask, wait_until};
use crate::lab::{Lab, clock::LabClock, region::Variation};

/// It refuses every request.
pub(super) const CONDITION: &str = "\n[[condition]]\nid = \"closed\"\npolicies = '''\n\
                         forbid (principal, action, resource)\n\
                         when { context.time.weekday > 0 };\n'''\n";

/// Replays the lab's log with a region file of its directory, and returns the comparison.
fn replayed(lab: &Lab, file: &str, since: &str) -> Value {
    let file = lab.directory().join(file).display().to_string();
    let words = ["policy", "replay", &file, "--since", since, "--output", "json"];
    let (code, said, error) = ask(lab, &words);
    assert_eq!((code, error.as_str()), (Some(0), ""), "{said}");
    let said: Value = serde_json::from_str(&said).unwrap();
    said["comparison"].clone()
}

#[test]
fn recorded_tokens_are_decided_again_and_refused_requests_are_not() {
    // The command reads the machine's clock.
    let mut lab = Lab::prepare_at(LabClock::of_the_machine(), Variation::default());
    lab.initialise();
    lab.run();
    lab.issued();
    lab.issued();
    assert_eq!(lab.send(&lab.exchange("no-token")).status, 400);
    lab.clock.advance(3_600);
    lab.issued();

    let same = replayed(&lab, "region.toml", "1d");
    assert_eq!((&same["compared"], &same["differences"]), (&json!(3), &json!([])));

    let text = fs::read_to_string(lab.directory().join("region.toml")).unwrap();
    fs::write(lab.directory().join("closed.toml"), format!("{text}{CONDITION}")).unwrap();
    let closed = replayed(&lab, "closed.toml", "1d");
    let found = &closed["differences"][0];
    assert_eq!((&closed["compared"], &found["count"]), (&json!(3), &json!(3)), "{closed}");
    let refused = &found["difference"]["change"]["refused"];
    assert_eq!(refused, "the policy `closed/1` refuses the request", "{closed}");

    // The last token is from an hour later, by the lab's clock.
    wait_until("a replay without the first tokens", || {
        replayed(&lab, "region.toml", "1s")["compared"] == 1
    });
}
