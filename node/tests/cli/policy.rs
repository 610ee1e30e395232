//! `exequatur policy` and `config diff --running`, against a running node.

use exequatur_testkit::wait::{wait_for, wait_until};
use serde_json::Value;

use crate::{
    Answer, exequatur,
    region::{REGION, Region},
};

const ADMIN: &str = "admin      = \"unix:admin.sock\"\nplain_http = true";
const CONDITION: &str = "\n[[condition]]\nid = \"office\"\npolicies = '''\n\
                         @lifetime(\"60s\")\nforbid (principal, action, resource)\n\
                         when { context.time.weekday > 5 };\n'''\n";

/// Repeats a command while the node is busy or has just started.
fn answered(region: &Region, arguments: &[&str]) -> Answer {
    wait_for("an answer of the node", || {
        Some(region.run(arguments)).filter(|answer| answer.code != Some(2))
    })
}

fn report(region: &Region) -> Value {
    answered(region, &["policy", "compare", "--output", "json"]).json()
}

#[test]
fn a_next_version_is_compared_rolled_out_and_reverted() {
    let installed = REGION.replace("plain_http = true", ADMIN);
    let region = Region::with(&installed);
    region.run(&["init"]).done();
    let _node = region.serve();
    let text = answered(&region, &["policy", "compare"]).done();
    assert!(text.ends_with("next       none\n"), "{text}");

    let next = region.file("region.next.toml", &format!("{installed}{CONDITION}"));
    wait_until("the next version", || report(&region)["next"].is_string());
    let version = report(&region)["next"].as_str().unwrap().to_owned();
    let text = answered(&region, &["policy", "compare"]).done();
    assert!(text.contains(&format!("next       {version}\n")), "{text}");
    assert!(text.ends_with("both versions decided 0 requests\nnothing was compared: `exequatur config diff` shows the change\n"));

    let unknown = answered(&region, &["policy", "roll-out", "0123456789abcdef", "--to", "5%"]);
    assert!(unknown.failed(3).contains("this node has no next version 0123456789abcdef"));
    let text = answered(&region, &["policy", "roll-out", &version, "--to", "5%"]).done();
    assert_eq!(text, format!("{version} applies to 5.00 % of the subjects\n"));
    let text = answered(&region, &["policy", "compare"]).done();
    assert!(text.contains("applies to 5.00 % of the subjects"), "{text}");
    let compared = |file: &str| {
        wait_for("an answer of the node", || {
            let answer = exequatur(["config", "diff", file, "--running"]);
            Some(answer).filter(|answer| answer.code != Some(2))
        })
    };
    let drift = compared(&region.config());
    let applied = format!("a roll-out applies the rules {version}");
    assert!(drift.failed(4).contains(&applied), "{}", drift.err);
    assert_eq!(drift.out, "", "the node does not apply the file to all subjects");
    let text = answered(&region, &["policy", "revert", "--reason", "too strict"]).done();
    assert_eq!(text, "the installed version applies to everyone again\n");
    let text = answered(&region, &["policy", "compare"]).done();
    assert!(text.contains(&format!("{version} was withdrawn: too strict")), "{text}");
    assert!(answered(&region, &["policy", "revert"]).failed(3).contains("no version"));

    let same = compared(&region.config()).done();
    assert_eq!(same, "the change neither permits nor forbids anything\n");
    let brief = region.file("brief.toml", &format!("{installed}\n[audit]\nkeep = \"1d\"\n"));
    let brief = compared(&brief);
    assert!(brief.failed(4).contains("another configuration"), "{}", brief.err);
    assert_eq!(brief.out, "changed keys:\n  audit.keep: \"400d\" -> \"1d\"\n");
    let other = compared(&next);
    assert!(other.failed(4).contains(&format!("the file has {version}")), "{}", other.err);
    assert!(other.out.contains("requests to which `office/1` applies"), "{}", other.out);
}

#[test]
fn the_schema_for_editors_names_the_region() {
    let text = Region::new().run(&["policy", "schema"]).done();
    for name in ["orders-gateway", "orders:read", "email_domain"] {
        assert!(text.contains(name), "{name}\n{text}");
    }
}
