//! The pages for Java and Go quote whole files of the examples, which `make interop` runs.

use super::tree::{SourceFile, Violation, assert_bites, assert_none, file, root};

/// A block in one of these languages is a comment that names a file, an empty line, and that file.
const LANGUAGES: [&str; 4] = ["go", "java", "properties", "yaml"];

/// Returns the blocks that differ from their files. `read` returns the text of an example's file.
fn misquoted(page: &SourceFile, read: impl Fn(&str) -> Option<String>) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut line = 1;
    for part in page.text.split("\n```") {
        let (language, block) = part.split_once('\n').unwrap_or_default();
        if LANGUAGES.contains(&language) {
            let (comment, quote) = block.split_once("\n\n").unwrap_or_default();
            let name = comment.trim_start_matches(['/', '#', ' ']);
            if read(name) != Some(format!("{quote}\n")) {
                let message = format!("this block is not the file `{name}` of node/sdk/examples");
                found.push(page.violation(line, message));
            }
        }
        line += part.split('\n').count();
    }
    found
}

#[test]
fn pages_quote_the_examples_as_they_are() {
    let examples = root().join("node/sdk/examples");
    for path in [
        "node/docs/services/go.md",
        "node/docs/services/go-clients.md",
        "node/docs/services/java.md",
        "node/docs/services/java-clients.md",
    ] {
        let page = file(path);
        assert_none(&misquoted(&page, |name| std::fs::read_to_string(examples.join(name)).ok()));
        assert!(!misquoted(&page, |_| None).is_empty(), "{path} quotes no file");
    }
}

#[test]
fn check_detects_a_changed_quote() {
    let check = |block: &str| {
        let text = format!("# Go\n```sh\ngo run .\n```\n\n```go\n{block}\n```\n");
        let read = |name: &str| (name == "a.go").then(|| "package a\n".to_owned());
        misquoted(&SourceFile::new("go.md", &text), read)
    };
    assert_none(&check("// a.go\n\npackage a"));
    assert_bites(&check("// a.go\n\npackage b"), 6, "`a.go`");
    assert_bites(&check("// b.go\n\npackage a"), 6, "`b.go`");
    assert_bites(&check("package a"), 6, "is not the file");
}
