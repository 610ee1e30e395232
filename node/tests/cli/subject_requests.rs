//! A person's requests for a copy of their data and for its erasure, in one region.

use exequatur_lab::harness::cli::running::{OLD, ORDERS, Running, with_provider};
use exequatur_testkit::{jwt::payload_of, keys::Key};
use serde_json::{Value, json};

const REPORT: [&str; 4] = ["subject", "report", "--provider", "global"];
const JSON: [&str; 2] = ["--output", "json"];

/// Returns the public parts of the records of this action.
fn records_of(lab: &Running, action: &str) -> Vec<Value> {
    let shown = lab.run(&["audit", "show", "--last", "1000", "--output", "json"]).json();
    let records = shown["records"].as_array().unwrap().iter().map(|shown| shown["record"].clone());
    records.filter(|record| record["action"] == action).collect()
}

#[test]
fn a_report_is_a_copy_of_the_data_and_an_erasure_lists_none_of_it() {
    let key = Key::ec();
    let lab = Running::start_in(with_provider(&key));
    let issued = lab.exchange(&key, OLD, "ada");
    let token = payload_of(issued.member("access_token"));
    let sub = token["sub"].as_str().unwrap();
    let token_id = token["jti"].as_str().unwrap();
    lab.sub(&key, OLD, "bob");
    lab.block("ada");

    let text = lab.about("ada", &REPORT).done();
    let name = format!("{ORDERS}: {sub} (1 token on record)");
    for part in [name.as_str(), "oid: \"ada-oid\"", "Blocked by an operator"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("bob-oid"), "{text}");
    assert_eq!(records_of(&lab, "report_subject").len(), 2, "one request does the whole search");

    let copy = lab.about(sub, &["subject", "report", "--pseudonym", "--output", "json"]).done();
    assert!(!copy.contains(issued.member("refresh_token")) && !copy.contains("trailer"), "{copy}");
    let copy: Value = serde_json::from_str(&copy).unwrap();
    let region = copy["processing"]["home"].as_str().unwrap();
    assert_eq!((&copy["id"], &copy["complete"]), (&json!("ada"), &json!(true)));
    assert_eq!(copy["regions"][region]["records"][0]["token_id"], token_id);

    let receipt = lab.about(sub, &["subject", "erase", "--pseudonym", "--output", "json"]).done();
    assert!(!receipt.contains(sub) && !receipt.contains(token_id), "{receipt}");
    let receipt: Value = serde_json::from_str(&receipt).unwrap();
    assert_eq!(receipt["ledger"], "kept");
    assert_eq!(receipt["regions"][region]["records"], 1);
    assert_eq!(receipt["regions"][region]["services"], json!([ORDERS]));
    let recorded = records_of(&lab, "erase_subject");
    assert!(!recorded.is_empty() && !json!(recorded).to_string().contains("personal parts"));

    // The block remains, and the service's name follows from the id without a record.
    let after = lab.about("ada", &REPORT).done();
    assert!(after.contains(&format!("{sub} (no token on record)")), "{after}");
    assert!(after.contains("Blocked by an operator") && !after.contains("ada-oid"), "{after}");
    let unlinked = lab.about(sub, &["subject", "report", "--pseudonym"]);
    assert!(unlinked.code != Some(0) && unlinked.out.is_empty(), "{}", unlinked.out);
}

#[test]
fn the_same_id_in_two_tenants_is_two_persons() {
    let key = Key::ec();
    let region = with_provider(&key);
    let text = std::fs::read_to_string(region.path("region.toml")).unwrap();
    let tenants = format!("\"{OLD}-{{tenant}}\"\ntenants = [\"one\", \"two\"]");
    region.file("region.toml", &text.replace(&format!("\"{OLD}\""), &tenants));
    let lab = Running::start_in(region);
    let in_one = lab.sub(&key, &format!("{OLD}-one"), "ada");
    let in_two = lab.sub(&key, &format!("{OLD}-two"), "ada");
    let report = |tenant: &str| {
        lab.about("ada", &[&REPORT[..], &JSON[..], &["--tenant", tenant][..]].concat())
    };

    let copy = report("one").done();
    assert!(copy.contains(&in_one) && !copy.contains(&in_two), "{copy}");
    let erase = ["subject", "erase", "--provider", "global", "--tenant", "one"];
    assert!(lab.about("ada", &erase).done().contains("of 1 record,"));
    assert!(report("one").failed(4).contains("nothing was found"));
    assert!(report("two").done().contains("ada-oid"));
    assert!(lab.about("ada", &REPORT).failed(3).contains("no such provider or tenant"));
}
