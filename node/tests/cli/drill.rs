//! `exequatur drill`: what is refused without a request to a node, and the history of reports.

use std::fs;

use crate::{exequatur, region::Region};

#[test]
fn a_plan_that_no_node_would_accept_is_refused_at_once() {
    let region = Region::new();
    let cases: [(&[&str], &str); 7] = [
        (&["leader-loss", "--for", "61s"], "this drill lasts from 1 to 60 s"),
        (&["evacuation", "--for", "2h"], "this drill lasts from 1 to 3600 s"),
        (&["evacuation", "--for", "0s"], "this drill lasts from 1 to 3600 s"),
        (
            &["region-loss", "--stand-in", "us-east", "--for", "26m"],
            "this drill lasts from 1 to 1500 s",
        ),
        (&["evacuation", "--stand-in", "us-east"], "only `region-loss` has a stand-in"),
        (&["region-loss", "--probe", "https://api.example"], "--secret-file <FILE>"),
        (&["region-loss", "--probe", "http://api.example"], "https"),
    ];
    for (arguments, expected) in cases {
        for options in [&["--dry-run"][..], &[]] {
            let answer = region.run(&[&["drill", "start"], options, arguments].concat());
            assert!(
                answer.failed(1).contains(expected),
                "{options:?} {arguments:?}: {}",
                answer.err
            );
        }
    }
}

#[test]
fn without_a_drill_there_is_no_report() {
    let region = Region::new();
    region.run(&["init"]).done();
    let folder = region.path("report").display().to_string();
    let answer = region.run(&["drill", "report", "--out", &folder]);
    assert!(answer.failed(1).contains("has no figures of a drill of the last 7 days"));
    assert!(!region.path("report").exists());
}

#[test]
fn the_history_names_every_promise_without_a_recent_drill() {
    let region = Region::new();
    let folder = region.path("drills");
    fs::create_dir(&folder).unwrap();
    let folder = folder.display().to_string();
    let none = exequatur(["drill", "history", &folder]);
    assert!(none.failed(1).contains("has no report"), "{}", none.err);
    region.file(
        "drills/old.json",
        r#"{"drill": "region-loss", "held_at": 1700000000, "hypothesis": "It returns.",
            "verdict": "pass", "recovery_s": [1.0], "live": {"region": "eu-central"}}"#,
    );
    let answer = exequatur(["drill", "history", &folder]);
    assert!(answer.failed(4).contains("3 promises not proved lately: plan a drill"));
    for line in [
        "not proved lately: region-loss eu-central (last: 2023-11-14T22:13:20Z). It returns.",
        "not proved lately: leader-loss (last: never).",
        "not proved lately: evacuation (last: never).",
    ] {
        assert!(answer.out.contains(line), "{line}: {}", answer.out);
    }
}
