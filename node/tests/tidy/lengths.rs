//! The documentation stays short enough to be read.

use super::tree::{file, files};

/// The pages that are generated, and the changelog.
const UNCOUNTED: [&str; 3] = ["CHANGELOG.md", "node/docs/cli.md", "region-configs/reference.md"];

#[test]
fn the_readme_and_the_guides_keep_their_limits() {
    let lines = file("README.md").text.lines().count();
    assert!(lines <= 130, "the README has {lines} lines");
    let guides = files(&["md"]).into_iter().filter(|it| !UNCOUNTED.contains(&it.path.as_str()));
    let words: usize = guides.map(|page| page.text.split_whitespace().count()).sum();
    assert!((10_000..=50_000).contains(&words), "the guides have {words} words");
}

#[test]
fn the_index_has_every_guide() {
    let index = file("node/docs/README.md").text;
    for page in files(&["md"]) {
        let name = page.path.rsplit('/').next().unwrap();
        let is_guide = page.is_within("node/docs") || page.is_within("federation/docs");
        assert!(!is_guide || index.contains(&format!("{name})")), "{}", page.path);
    }
}
