//! A stand-in appears in the checks of its home region, and a backup in the audit log.

use exequatur_lab::harness::{
    cli::{
        Answer,
        region::{Region, document},
    },
    files::REGIONS,
    region::REGION,
};
use exequatur_testkit::wait::wait_for;
use serde_json::Value;

#[test]
fn a_region_with_a_stand_in_is_warned_of_client_secrets() {
    let said = |stand_ins: &str| {
        let region = Region::with(&REGION.replace("[region]", &format!("[region]\n{stand_ins}")));
        region
            .run(&["config", "check", "--federation", &region.file("document.json", &document())])
            .done()
    };
    let warning = "warning: `orders-gateway` sends its secret to a stand-in";
    let warned = said(&REGIONS[0].stand_in_line(REGIONS[1]));
    assert!(warned.contains(warning) && warned.contains("only once here"), "{warned}");
    assert!(!said("").contains(warning));
    assert!(said("stand_ins.us-east = 'EU'").contains("has the jurisdiction US, not EU"));
}

const SHOW: [&str; 4] = ["audit", "show", "--output", "json"];

/// Returns the action and the target of each record of a hand-over.
fn hand_overs(shown: &Answer) -> Vec<String> {
    fn collect(value: &Value, found: &mut Vec<String>) {
        if let (Some(action), Some(target)) = (value["action"].as_str(), value["target"].as_str()) {
            found.push(format!("{action} {target}"));
        }
        let members = value.as_object().into_iter().flat_map(|members| members.values());
        members
            .chain(value.as_array().into_iter().flatten())
            .for_each(|member| collect(member, found));
    }
    let mut found = Vec::new();
    collect(&shown.json(), &mut found);
    found
}

#[test]
fn a_running_node_records_a_hand_over_in_the_log_that_it_continues() {
    let region = Region::new();
    region.run(&["init"]).done();
    let back_up = |name: &str| {
        let [copy, first, second] =
            [0, 1, 2].map(|part| region.path(&format!("{name}{part}")).display().to_string());
        wait_for("an answer of the node", || {
            let answer = region.run(&["backup", &copy, "--shares", &first, &second]);
            Some(answer).filter(|answer| answer.code != Some(2))
        })
    };
    back_up("stopped").done();
    let _node = region.serve();
    back_up("running").done();
    // A running node also records the outcome.
    assert_eq!(hand_overs(&region.run(&SHOW)), ["share_key all secrets to a backup"; 3]);
    region.run(&["audit", "verify"]).done();
}

#[test]
fn no_approval_is_advised_for_a_home_outside_the_federation() {
    let region = Region::with(&format!("{REGION}\n[[stand_in]]\nregion = 'us-east'\n"));
    assert_eq!(region.run(&["init"]).code, Some(0));
    let mut node = region.start();
    node.wait_for_line(" serving ");
    let status = || region.run(&["status"]).out;
    let said = wait_for("the warning", || Some(status()).filter(|said| said.contains("`us-east`")));
    assert!(said.contains("remove its `[[stand_in]]`") && !said.contains("approve"), "{said}");

    region.file("region.toml", REGION);
    wait_for("the apply", || (region.run(&["apply", "--yes"]).code == Some(0)).then_some(()));
    wait_for("the end of the warning", || {
        Some(status()).filter(|said| said.contains("revision 2") && !said.contains("`us-east`"))
    });
}
