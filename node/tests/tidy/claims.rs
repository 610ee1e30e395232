//! Each claim of the threat model and each promise for production links to a test. The check of
//! links verifies that the test exists.

use super::{
    links::TEST_LINK,
    tree::{SourceFile, Violation, assert_bites, assert_none, file},
};

/// The paragraph of the threat model that begins a list of claims.
const CANNOT: &str = "Cannot:";

/// A heading, a paragraph or an item of a list, with the number of its first line.
struct Block {
    line: usize,
    text: String,
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut previous = "";
    for (at, line) in page.lines().enumerate() {
        let continues = !previous.is_empty() && !line.starts_with(['-', '|', '#']);
        match blocks.last_mut() {
            _ if line.is_empty() => {}
            Some(block) if continues => block.text.extend([" ", line.trim()]),
            _ => blocks.push(Block { line: at + 1, text: line.to_owned() }),
        }
        previous = line;
    }
    blocks
}

/// Returns the claims that link to no test. A claim is an item of a list under [`CANNOT`], or any
/// other text after the introduction that has the word, so that no claim hides in a paragraph.
fn unproven_claims(page: &SourceFile) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut is_in_list = false;
    let blocks = blocks(&page.text).into_iter();
    for Block { line, text } in blocks.skip_while(|block| !block.text.starts_with("## ")) {
        if text == CANNOT {
            is_in_list = true;
            continue;
        }
        is_in_list &= text.starts_with("- ");
        let has_word =
            text.to_lowercase().split([' ', '*', ',', '.', ':']).any(|word| word == "cannot");
        if (is_in_list || has_word) && !text.contains(TEST_LINK) {
            let message = format!("this claim needs a link such as `{TEST_LINK}path.rs \"name\")`");
            found.push(page.violation(line, message));
        }
    }
    found
}

#[test]
fn each_claim_of_the_threat_model_names_a_test() {
    let page = file("node/docs/internals/threat-model.md");
    assert_none(&unproven_claims(&page));
    let attackers: Vec<&str> = page.text.split("\n### ").skip(1).collect();
    assert!(!attackers.is_empty());
    for section in attackers {
        assert!(section.contains(&format!("\n{CANNOT}\n\n- ")), "no list of claims: {section}");
    }
}

#[test]
fn each_promise_for_production_names_a_test() {
    let page = file("node/docs/reference/faults.md").text;
    for title in ["What a region survives", "What a federation survives"] {
        let section = page.split("\n## ").find(|text| text.starts_with(title)).unwrap();
        // A promise is a row of a table, or the text under a heading of the fourth level.
        let rows = section.lines().filter(|line| line.starts_with("| "));
        let rows = rows.filter(|row| !row.starts_with("| fault "));
        let entries = section.split("\n#").filter(|text| text.starts_with("### "));
        let promises: Vec<&str> = rows.chain(entries).collect();
        assert!(!promises.is_empty(), "{title}");
        for promise in promises {
            assert!(promise.contains(TEST_LINK), "{promise}");
        }
    }
}

#[test]
fn check_detects_a_claim_without_a_test() {
    let page = |claim: &str, end: &str| {
        let text = format!(
            "# What attackers cannot do\n\n## Outside\n\nCannot:\n\n- Read.\n  [test](a.rs \"a\")\n\
             {claim}\n\nCan:\n\n- Wait.\n\n{end}\n"
        );
        unproven_claims(&SourceFile::new("threat-model.md", &text))
    };
    assert_none(&page("- Write. [test](a.rs \"b\")", "That is all."));
    assert_bites(&page("- Write.", ""), 9, "needs a link");
    assert_bites(&page("- Write, as\n  [the guide](a.md) says.", ""), 9, "needs a link");
    assert_bites(&page("", "It also\n**cannot** write."), 15, "needs a link");
    assert_bites(&page("", "| attacker | cannot |"), 15, "needs a link");
}
