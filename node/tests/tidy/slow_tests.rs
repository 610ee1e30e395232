//! Outside `sim`, each test in a module `long` is marked as ignored. Nextest selects slow tests by their
//! module, but `cargo test` knows only the attribute.

use super::tree::{SourceFile, Violation, assert_bites, assert_none, files};

const IGNORE: &str = "#[ignore = \"slow: make test-long\"]";

/// Returns the slow tests that `cargo test` would run. The file must be formatted, because a module is
/// taken to end at the next brace with its indentation.
fn unmarked(file: &SourceFile) -> Vec<Violation> {
    let is_slow_file = file.path.ends_with("/long.rs") || file.path.contains("/long/");
    let mut found = Vec::new();
    let mut module_end = None;
    let (mut is_test, mut is_ignored) = (false, false);
    for (at, line) in file.text.lines().enumerate() {
        let code = line.trim_start();
        if code == "mod long {" {
            module_end = Some(line.replace(code, "}"));
        } else if module_end.as_deref() == Some(line) {
            module_end = None;
        }
        is_test |= code == "#[test]" || code.starts_with("#[tokio::test");
        is_ignored |= code == IGNORE;
        if code.starts_with("fn ") || code.starts_with("async fn ") {
            if is_test && !is_ignored && (is_slow_file || module_end.is_some()) {
                found.push(file.violation(at + 1, format!("a test in `long` needs `{IGNORE}`")));
            }
            (is_test, is_ignored) = (false, false);
        }
    }
    found
}

#[test]
fn cargo_test_leaves_out_the_slow_tests() {
    let mut sources = files(&["rs"]);
    sources.retain(|file| !file.is_within("sim"));
    assert_none(&sources.iter().flat_map(unmarked).collect::<Vec<_>>());
}

#[test]
fn check_detects_a_slow_test_that_is_not_ignored() {
    let check = |path: &str, mark: &str| {
        let slow = format!("mod long {{\n    #[test]\n    {mark}\n    fn slow() {{\n    }}\n}}\n");
        unmarked(&SourceFile::new(path, &format!("{slow}#[tokio::test]\nasync fn other() {{}}\n")))
    };
    assert_none(&check("node/src/run.rs", IGNORE));
    assert_bites(&check("node/src/run.rs", ""), 4, "needs");
    assert_bites(&check("node/src/run/long.rs", IGNORE), 8, "needs");
}
