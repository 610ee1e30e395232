//! The indexes of the guides and of the findings are complete.

use super::tree::{file, files};

#[test]
fn the_index_has_every_guide() {
    let index = file("node/docs/README.md").text;
    for page in files(&["md"]) {
        let name = page.path.rsplit('/').next().unwrap();
        let is_guide = page.is_within("node/docs") || page.is_within("federation/docs");
        assert!(!is_guide || index.contains(&format!("{name})")), "{}", page.path);
    }
}

#[test]
fn the_index_has_every_finding() {
    let index = file("findings/README.md").text;
    let scripts = files(&["sh"]);
    let names: Vec<_> =
        scripts.iter().filter_map(|script| script.path.strip_prefix("findings/")).collect();
    assert!(!names.is_empty());
    for name in names {
        assert!(index.contains(&format!("({name})")), "findings/README.md lacks {name}");
    }
}
