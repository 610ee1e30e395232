//! Each refusal has a test in which a node answers a request with it, and `internal_fault` always
//! has a cause.

use std::collections::BTreeSet;

use super::tree::{SourceFile, Violation, assert_bites, assert_none, file, files};

/// The catalogue of refusals.
const CATALOGUE: &str = "federation/core/src/refusal.rs";

/// Files whose tests send requests to a node. The node's tests also send those in `requests`.
const SENDING: [&str; 5] = [
    "federation/fixtures/src/requests/",
    "node/crates/server/src/facade/",
    "node/crates/server/tests/",
    "node/tests/",
    "sim/system/tests/",
];
/// Files among them that list refusals and receive none.
const LISTING: [&str; 2] = ["node/tests/cli/catalogue.rs", THIS];
const THIS: &str = "node/tests/tidy/refusals.rs";

fn receives_answers(file: &SourceFile) -> bool {
    file.is_test()
        && SENDING.iter().any(|folder| file.path.starts_with(folder))
        && !LISTING.contains(&file.path.as_str())
}

/// Returns the refusals that no test expects. Comments do not count.
fn unexpected(catalogue: &SourceFile, tests: &[SourceFile]) -> Vec<Violation> {
    let lines = tests.iter().flat_map(|file| file.text.lines());
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    let between_words = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let words: BTreeSet<&str> = code.flat_map(|line| line.split(between_words)).collect();
    let mut found = Vec::new();
    for (at, line) in catalogue.text.lines().enumerate() {
        if let Some(id) = refusal_in(line).filter(|id| !words.contains(id)) {
            let message = format!("no test sends a request that is refused with `{id}`");
            found.push(catalogue.violation(at + 1, message));
        }
    }
    found
}

/// Returns the id of the refusal that a line of the catalogue begins.
fn refusal_in(line: &str) -> Option<&str> {
    let (name, rest) = line.trim_start().split_once(" = \"")?;
    let is_name = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    rest.split_once('"').filter(|_| is_name).map(|(id, _)| id)
}

#[test]
fn every_refusal_is_covered_by_a_test() {
    let mut tests = files(&["rs"]);
    tests.retain(receives_answers);
    assert_none(&unexpected(&file(CATALOGUE), &tests));
}

#[test]
fn check_ignores_refusals_named_only_in_comments() {
    let entry = |name: &str| {
        format!("    {} = \"{name}\", 400 InvalidRequest,\n", name.to_ascii_uppercase())
    };
    let catalogue = SourceFile::new(CATALOGUE, &(entry("scope_unknown") + &entry("scope_lost")));
    let test = "// scope_lost\nassert_eq!(answer.error_id(), \"scope_unknown\");\n";
    let test = SourceFile::new("node/crates/server/tests/a.rs", test);
    assert!(receives_answers(&test));
    assert_bites(&unexpected(&catalogue, &[test]), 2, "`scope_lost`");
}

/// Returns the places that refuse with `internal_fault` without a cause, or that ignore the error
/// which is the cause. Its remedy tells the operator that the log has one.
fn without_cause(source: &SourceFile) -> Vec<Violation> {
    let code = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut found = Vec::new();
    for (at, name) in code.match_indices("INTERNAL_FAULT") {
        let (before, rest) = code.split_at(at);
        let after = rest.strip_prefix(name).unwrap().trim_start();
        let line = before.rsplit('\n').next().unwrap().trim();
        let statement = before.rsplit(';').next().unwrap().trim_start();
        let operand = line.trim_end_matches("refusal::").trim_end();
        let is_mention = line.starts_with("//")
            || statement.lines().any(|line| line.starts_with("use "))
            || operand.ends_with("==")
            || operand.ends_with("!=");
        let has_cause = after.starts_with(".because(") && !statement.contains("map_err(|_|");
        if !is_mention && !has_cause {
            let message = "the cause is lost: use `map_err(internal_fault(STEP))` for an error, and \
                           `INTERNAL_FAULT.because(TEXT)` where there is none";
            found.push(source.violation(before.matches('\n').count() + 1, message));
        }
    }
    found
}

#[test]
fn every_internal_fault_has_a_cause() {
    let mut sources = files(&["rs"]);
    sources.retain(|source| !source.is_test() && source.path != CATALOGUE);
    assert_none(&sources.iter().flat_map(without_cause).collect::<Vec<_>>());
}

#[test]
fn check_finds_a_discarded_cause() {
    let permitted = "use refusal::{INTERNAL_FAULT, Refusal};\n\
                     let is_ours = id == refusal::INTERNAL_FAULT || a != INTERNAL_FAULT;\n\
                     let missing = || refusal::INTERNAL_FAULT.because(\"no group\");\n";
    for planted in [
        "draw().map_err(|_| refusal::INTERNAL_FAULT)?;",
        "draw().map_err(|_| refusal::INTERNAL_FAULT.because(\"it failed\"))?;",
        "group.ok_or(INTERNAL_FAULT)?;",
        "return Err(refusal::INTERNAL_FAULT.into());",
    ] {
        let source =
            SourceFile::new("node/crates/server/src/a.rs", &format!("{permitted}{planted}"));
        assert_bites(&without_cause(&source), 4, "the cause is lost");
    }
}
