//! Fuzzes the compiler of region files and the parser of federation documents. An input that begins
//! with a brace is a document, and is compiled with an example of a region's file.

#![no_main]

use exequatur_policy::config::{CompiledConfig, Diagnostic, Severity, SourceFile, compile};
use exequatur_policy::federation::FederationDocument;
use libfuzzer_sys::fuzz_target;

const FEDERATION: &str = include_str!("../../../region-configs/federation.json");
const REGION: &str = include_str!("../../../region-configs/ap-southeast.toml");
const JWKS: &[u8] = include_bytes!("../../../region-configs/clients/orders-api.jwks");

const REGION_NAME: &str = "region.toml";

fuzz_target!(|text: &str| {
    if text.starts_with('{') {
        check(REGION, text);
    } else {
        check(text, FEDERATION);
    }
});

fn check(region: &str, federation: &str) {
    let Ok(federation) = FederationDocument::parse(federation) else { return };
    assert_eq!(FederationDocument::parse(&federation.canonical()).as_ref(), Ok(&federation));
    let region = SourceFile { name: REGION_NAME.to_owned(), text: region.to_owned() };
    let outcome = compile(&region, Some(&federation), &read);
    match &outcome {
        Ok(compiled) => {
            check_policy(compiled);
            assert!(compiled.warnings.iter().all(|found| found.severity == Severity::Warning));
            check_findings(&compiled.warnings, &region);
        }
        Err(findings) => {
            assert!(!findings.is_empty(), "refused without a word");
            check_findings(findings, &region);
        }
    }
    let again = compile(&region, Some(&federation), &read);
    assert_eq!(format!("{outcome:?}"), format!("{again:?}"), "two runs differ");
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    if path == "absent" { Err("no such file".to_owned()) } else { Ok(JWKS.to_vec()) }
}

/// Checks the properties that every valid policy has.
fn check_policy(compiled: &CompiledConfig) {
    let policy = &compiled.policy;
    assert_eq!(policy.region_issuers.get(&policy.region), Some(&policy.issuer), "another issuer");
    for (id, resource) in &policy.resources {
        assert_eq!(policy.resource(id).map(|found| &found.id), Some(id));
        for client in &resource.introspect_as {
            assert!(policy.clients.contains_key(client), "`{id}` lists an unknown client");
        }
    }
}

/// Checks that findings point into their file and can be displayed.
fn check_findings(findings: &[Diagnostic], region: &SourceFile) {
    for found in findings {
        let text = match found.file.as_str() {
            REGION_NAME => &region.text,
            other => panic!("no file is called `{other}`"),
        };
        let line = found.line.checked_sub(1).and_then(|index| text.split('\n').nth(index));
        let line = line.unwrap_or_else(|| panic!("line {} is not in the file", found.line));
        let characters = line.chars().count();
        // A finding can point to the end of a line, where something is missing.
        assert!((1..=characters + 1).contains(&found.column), "column {}", found.column);
        let room = (characters + 1 - found.column).max(1);
        assert!((1..=room).contains(&found.width), "width {} of {room}", found.width);
        assert!(!found.message.is_empty(), "nothing is said");
        check_excerpt(found, line);
        assert!(found.to_string().contains(&found.message), "the message is not shown");
    }
}

/// Checks that the excerpt is the line itself, except for masked characters and the carriage return
/// of a Windows line ending. Of a long line, it is a part.
fn check_excerpt(found: &Diagnostic, line: &str) {
    if line.chars().count() > 240 {
        assert!(found.excerpt.chars().count() <= 242, "a long excerpt");
        return;
    }
    let is = line.strip_suffix('\r').unwrap_or(line);
    let shown = found.excerpt.strip_suffix('\r').unwrap_or(&found.excerpt);
    // A carriage return inside a masked value is masked too.
    let is = if shown.chars().count() == line.chars().count() { line } else { is };
    assert_eq!(shown.chars().count(), is.chars().count(), "the excerpt of another line");
    let same = |(shown, is): (char, char)| shown == is || shown == '*';
    assert!(shown.chars().zip(is.chars()).all(same), "another excerpt");
}
