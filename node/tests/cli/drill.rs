//! `exequatur drill`: what is refused without a request to a node.

use exequatur_lab::harness::cli::region::Region;

#[test]
fn a_plan_that_no_node_would_accept_is_refused_at_once() {
    let region = Region::new();
    let cases: [(&[&str], &str); 8] = [
        (&["leader-loss", "--for", "61s"], "this drill lasts from 1 to 60 s"),
        (&["evacuation", "--for", "2h"], "this drill lasts from 1 to 3600 s"),
        (&["evacuation", "--for", "0s"], "this drill lasts from 1 to 3600 s"),
        (
            &["region-loss", "--stand-in", "us-east", "--for", "26m"],
            "this drill lasts from 1 to 1500 s",
        ),
        (&["evacuation", "--stand-in", "us-east"], "only `region-loss` has a stand-in"),
        (&["evacuation", "--silent"], "only `region-loss` can be silent"),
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
    let report = ["drill", "report", "--out", &folder];
    // Only a running node can prove its records.
    region.run(&report).failed(2);
    let _node = region.serve();
    let answer = region.run(&report);
    assert!(answer.failed(1).contains("has no figures of a drill of the last 7 days"));
    assert!(answer.err.contains("its records were deleted"), "{}", answer.err);
    assert!(!region.path("report").exists());
}
