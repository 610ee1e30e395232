//! Each public type of the program has a name of its own, so that a search finds one meaning.

use std::collections::BTreeMap;

use super::tree::{SourceFile, Violation, assert_bites, assert_none, files};

/// Code that is not part of the program. Services use their library without the other crates.
const APART: [&str; 2] = ["node/resource-server", "sim"];

/// Returns the name of the public type that a line declares outside of any block.
fn declared(line: &str) -> Option<&str> {
    let (kind, rest) = line.strip_prefix("pub ")?.split_once(' ')?;
    let name = rest.split(|c: char| !c.is_alphanumeric()).next();
    name.filter(|_| ["enum", "struct", "trait", "type"].contains(&kind))
}

fn repeated<'a>(files: impl IntoIterator<Item = &'a SourceFile>) -> Vec<Violation> {
    let mut first = BTreeMap::new();
    let mut found = Vec::new();
    for file in files {
        for (at, line) in file.code.lines().enumerate() {
            let Some(name) = declared(line) else { continue };
            let path = *first.entry(name).or_insert(&file.path);
            if *path != file.path {
                let message = format!("{path} declares `{name}` too: choose another name");
                found.push(file.violation(at + 1, message));
            }
        }
    }
    found
}

#[test]
fn no_two_public_types_have_the_same_name() {
    let files = files(&["rs"]);
    let is_of_program =
        |file: &&SourceFile| !file.is_test() && !APART.iter().any(|apart| file.lies_in(apart));
    assert_none(&repeated(files.iter().filter(is_of_program)));
}

#[test]
fn bites_on_a_public_type_and_not_on_a_private_one() {
    let first = SourceFile::new("a.rs", "pub struct Key;\npub struct Row;\n");
    let second = SourceFile::new("b.rs", "struct Row;\npub enum Key {}\npub fn Row() {}\n");
    assert_bites(&repeated([&first, &second]), 2, "a.rs declares `Key`");
}
