//! The index of the guides is complete.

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
