//! The contents of the book and the index of the findings are complete.

use super::tree::{file, files};

/// mdBook leaves out a page that its table of contents lacks, without a warning.
#[test]
fn the_book_has_every_page_once() {
    let contents = file("node/docs/SUMMARY.md").text;
    let pages = files(&["md"]);
    let names = pages.iter().filter_map(|page| page.path.strip_prefix("node/docs/"));
    let names: Vec<_> = names.filter(|name| *name != "SUMMARY.md").collect();
    assert!(!names.is_empty());
    for name in names {
        let count = contents.matches(&format!("]({name})")).count();
        assert_eq!(count, 1, "node/docs/SUMMARY.md must list {name} once");
    }
}

#[test]
fn the_index_has_every_finding() {
    let index = file("sim/findings/README.md").text;
    let scripts = files(&["sh"]);
    let names: Vec<_> =
        scripts.iter().filter_map(|script| script.path.strip_prefix("sim/findings/")).collect();
    assert!(!names.is_empty());
    for name in names {
        assert!(index.contains(&format!("({name})")), "sim/findings/README.md lacks {name}");
    }
}
