//! `audit verify` and the verifier in Python give the same answers. Each was written from
//! `node/docs/reference/audit-format.md`, so a difference shows a fault in one of them, or in that page.

use std::collections::BTreeSet;

use exequatur_lab::harness::{cli::exequatur, programs};
use serde_json::{Value, json};

/// Returns what both verifiers must say in the same form. The words of a reason, and the order and the
/// details of obstacles, are their own.
pub(crate) fn shared_findings(report: &Value) -> Value {
    let log = |log: &Value| {
        let mut shared = members(
            log,
            "region log size root cosigners witnesses continues proven deleted absent \
             without_leaves expired_before promised unwitnessed_size named_until",
        );
        shared["losses"] = map(&log["losses"], |loss| members(loss, "record of_log"));
        shared
    };
    let region = |region: &Value| {
        let obstacles = region["obstacles"].as_array().unwrap().iter();
        let obstacles: BTreeSet<String> =
            obstacles.map(|obstacle| members(obstacle, "reason log").to_string()).collect();
        let mut shared = members(region, "region verdict deleted");
        shared["obstacles"] = json!(obstacles);
        shared
    };
    let mut shared = members(
        report,
        "missing_logs later_logs expired_logs unwitnessed_logs unverified_files unconfirmed_keys \
         missing_regions expired_regions other_regions failover_windows",
    );
    shared["logs"] = map(&report["logs"], log);
    shared["refused"] = map(&report["refused"], |refused| members(refused, "region log"));
    shared["key_differences"] = json!(report["key_differences"].as_array().map(Vec::len));
    shared["completeness"] = members(&report["completeness"], "period verdict");
    shared["completeness"]["regions"] = map(&report["completeness"]["regions"], region);
    shared
}

/// Returns an object with the members whose `names` are separated by spaces. An absent one is null.
fn members(object: &Value, names: &str) -> Value {
    Value::Object(names.split(' ').map(|name| (name.to_owned(), object[name].clone())).collect())
}

/// Converts each element of an array. Anything else gives null.
fn map(array: &Value, convert: impl Fn(&Value) -> Value) -> Value {
    array.as_array().map_or(Value::Null, |items| Value::Array(items.iter().map(convert).collect()))
}

mod long {
    use super::*;

    /// The tests of the Python package build a bundle for each rule of the format, and 300 of random
    /// regions with a cheating exporter.
    #[test]
    fn both_verifiers_agree_on_every_bundle_of_the_python_tests() {
        let folder = tempfile::tempdir().unwrap();
        let mut python = programs::interpreter();
        python.arg(programs::sdk("python/tests/audit/cases.py")).arg(folder.path());
        let cases = programs::run(&mut python);
        let cases = cases.as_array().unwrap();
        assert!(cases.len() > 500, "only {} cases", cases.len());

        let mut differences = Vec::new();
        for (number, case) in cases.iter().enumerate() {
            let arguments = case["arguments"].as_array().unwrap().iter();
            let arguments = arguments.map(|argument| argument.as_str().unwrap());
            let answer =
                exequatur(["audit", "verify", "--output", "json"].into_iter().chain(arguments));
            let report = if answer.out.is_empty() { Value::Null } else { answer.json() };
            let ours = json!([answer.code, shared_findings(&report)]);
            let theirs = json!([case["code"], shared_findings(&case["report"])]);
            if ours != theirs {
                differences.push(format!(
                    "case {number}, of {}:\nRust:   {ours}\nPython: {theirs}\n{}",
                    case["test"], answer.err
                ));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}
