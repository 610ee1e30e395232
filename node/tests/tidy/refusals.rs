//! Each refusal has a test in which a node answers a request with it.

use std::collections::BTreeSet;

use super::tree::{SourceFile, Violation, assert_bites, assert_none, file, files};

/// The catalogue of refusals.
const CATALOGUE: &str = "federation/core/src/refusal.rs";

/// Files whose tests send requests to a node. The node's tests also send those in `requests`.
const SENDING: [&str; 4] = [
    "federation/fixtures/src/requests/",
    "node/server/src/facade/",
    "node/server/tests/",
    "node/tests/",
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
    let test = SourceFile::new("node/server/tests/a.rs", test);
    assert!(receives_answers(&test));
    assert_bites(&unexpected(&catalogue, &[test]), 2, "`scope_lost`");
}
