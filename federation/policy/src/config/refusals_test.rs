//! Tests of files that are too large, too deep or hostile, and of those that compile to a wrong result.

use super::*;
use crate::config::tests::{JWKS, REGION_FILE};

const PROVIDER: &str = "[[provider]]\nname = 'global'\npreset = 'keycloak'\naudience = ['a']\n\
                        issuer = 'https://login.example.com/realms/global'\n";
const CONDITION: &str = "[[condition]]\nid = 'c'\nfile = 'other'\n";
const TEAMS: &str = "[teams]\nfolder = 'teams'\n";

/// Compiles a region with further tables. The files that it names have the text `other`.
fn attempt(tables: &str, other: &str) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let text = format!("{REGION_FILE}{PROVIDER}{tables}");
    let read = |path: &str| Ok(if path == "teams/" { "a.toml\n" } else { other }.into());
    compile(&SourceFile { name: "x.toml".to_owned(), text }, None, &read)
}

/// Returns the errors of files that do not compile, after checking that a terminal can show all findings.
#[track_caller]
fn errors(tables: &str, other: &str) -> Vec<String> {
    let found = attempt(tables, other).map(drop).unwrap_err();
    let printed: String = found.iter().map(ToString::to_string).collect();
    assert!(printed.len() < 150_000, "{} bytes", printed.len());
    assert!(!printed.contains(|c: char| c.is_control() && c != '\n'));
    let errors = found.into_iter().filter(|finding| finding.severity == Severity::Error);
    errors.map(|error| error.message).collect()
}

#[track_caller]
fn objections(tables: &str, other: &str) -> String {
    let found = attempt(tables, other).unwrap().objections;
    found.into_iter().map(|objection| objection.message + "\n").collect()
}

fn repeated(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

fn when(condition: &str) -> String {
    format!("forbid (principal, action, resource) when {{ {condition} }};")
}

#[test]
fn a_deep_file_has_one_error() {
    let dotted = format!("{{{}a=", "a.".repeat(20));
    for deep in [
        format!("x={}", "{a=".repeat(1_000)),
        "[".repeat(1_000),
        format!("{}a = 1", "a.".repeat(1_000)),
        format!("x={}1{}", dotted.repeat(20), "}".repeat(20)),
        format!("x=a\" {}", "[".repeat(1_000)),
        format!("x={}", "[}".repeat(1_000)),
    ] {
        let expected = ["the file is nested more than 32 levels deep"];
        assert_eq!(errors(&deep, ""), expected);
        assert_eq!(errors(TEAMS, &deep), expected);
    }
}

#[test]
fn brackets_in_texts_and_comments_are_no_nesting() {
    let deep = "[{.".repeat(40);
    for text in [
        format!("'{deep}'"),
        format!("\"\\\\\\\"{deep}\""),
        format!("'''a''{deep}'''''"),
        format!("\"\"\"\\\n\"\"{deep}\\\"\"\"{deep}\"\"\"\""),
    ] {
        let tables = format!("# {deep}\n[[resource]]\nid = 'a'\naudience = {text} # '{deep}\n");
        assert_eq!(objections(&tables, ""), "", "{text}");
    }
}

#[test]
fn findings_are_few_and_short() {
    let long = "a".repeat(200_000);
    for hostile in [
        format!("{long} = 1"),
        format!("[[resource]]\nid = 'a'\ntoken = '{long}'"),
        format!("x = [{}]", "=".repeat(300)),
        "?\n".repeat(5_000),
        repeated(1_000, |n| format!("key{n} = 1\n")),
        format!("[[resource]]\nid = 'a'\nclaims = [{}]", "'x',".repeat(600)),
        "\"\\u001b[2J\" = 1 \n".to_owned(),
        "x = 1 # \u{1b}[2J\n".to_owned(),
    ] {
        for found in [errors(&hostile, ""), errors(TEAMS, &hostile)] {
            assert!((1..=101).contains(&found.len()), "{} errors", found.len());
        }
    }
}

#[test]
fn warnings_hide_no_error() {
    let marked = repeated(600, |n| format!("[[resource]]\nid = 'r{n}' # CHANGE\n"));
    assert_eq!(errors(&format!("{marked}colour = 1"), ""), ["unknown key `colour`"]);
}

#[test]
fn hostile_policies_have_few_errors() {
    let nested = format!("{}context{}", "(".repeat(5), " has a)".repeat(5));
    for (policies, expected) in [
        (repeated(300, |n| format!("a{n};\n")), ""),
        (when(&format!("[{}].isEmpty()", repeated(300, |n| format!("context.a{n},\n")))), ""),
        (format!("{}\n", when("true")).repeat(300), "at most 200 policies"),
        (when(&format!("context has a{}", ".a".repeat(12))), "`has`"),
        (when(&nested), "`has`"),
    ] {
        let found = errors(CONDITION, &policies);
        assert!(found.len() <= 20 && found[0].contains(expected), "{found:#?}");
    }
}

#[test]
fn the_number_of_tables_is_limited() {
    let rule = |n| format!("[[claim]]\nfrom = '/c{n}'\nclass = 'identity'\naction = 'drop'\n");
    assert_eq!(objections(&repeated(1_000, rule), ""), "");
    assert_eq!(
        objections(&repeated(1_001, rule), ""),
        "the region has 1001 claim rules, and can have at most 1000\n"
    );
    let text = format!("{REGION_FILE}{PROVIDER}{TEAMS}");
    let names = repeated(10_001, |n| format!("{n}.toml\n"));
    let read = |path: &str| Ok(if path == "teams/" { names.as_str() } else { "" }.into());
    let compiled = compile(&SourceFile { name: "x.toml".to_owned(), text }, None, &read).unwrap();
    assert!(compiled.objections.iter().any(|found| found.message.contains("10001 files of teams")));
}

#[test]
fn no_flood_of_values_is_compiled() {
    for flood in [
        format!("resource = [{}]", "{},".repeat(60_001)),
        format!("regions = [{}]", "1,".repeat(500_001)),
    ] {
        let found = errors(TEAMS, &flood);
        assert!(found.len() == 1 && found[0].contains("can together have at most"), "{found:?}");
    }
}

#[test]
fn what_apply_refuses_for_its_size_is_an_objection() {
    let values = |count| {
        let values = repeated(count, |n| format!("'customer-{n:05}',"));
        format!("home_region = {{ from = '/org', values = [{values}] }}\n")
    };
    assert_eq!(objections(&values(900), ""), "");
    assert!(objections(&values(5_000), "").contains("at most 16384"));

    let client =
        |n| format!("[[client]]\nid = 'c{n}'\ngrants = []\nauth.secret_hash_file = 'h{n}'\n");
    let hash = format!("sha256:{}:{}{}", "A".repeat(22), "A".repeat(43), " ".repeat(3 << 20));
    assert_eq!(objections(&repeated(2, client), &hash), "");
    assert!(objections(&repeated(3, client), &hash).contains("a revision can have at most"));
}

#[test]
fn a_caller_reads_no_other_name_of_the_user() {
    let services = |caller: &str, callee: &str| {
        format!(
            "[[client]]\nid = 'api'\ngrants = ['token-exchange']\nauth.private_key_jwt = 'other'\n\
             [[resource]]\nid = 'a'\nexchange_as = ['api']\ncalls = [{{ to = 'b' }}]\n{caller}\n\
             [[resource]]\nid = 'b'\nintrospect_as = ['api']\n{callee}\n"
        )
    };
    let keep = "subject = 'provider'";
    assert_eq!(objections(&services("", ""), JWKS), "");
    for (caller, callee) in [("", "sector = 'bank'"), ("", keep), (keep, "")] {
        assert!(objections(&services(caller, callee), JWKS).starts_with("the caller"), "{callee}");
    }
    let opaque = services("", "sector = 'bank'\ntoken = 'opaque'")
        .replace("introspect_as = ['api']", "introspect_as = ['bank']");
    let reader = "[[client]]\nid = 'bank'\ngrants = []\nauth.private_key_jwt = 'other'\n";
    assert_eq!(objections(&(opaque + reader), JWKS), "");
}

#[test]
fn a_policy_that_never_applies_is_an_objection() {
    let misspelt = when("principal has contry && principal.contry == \"KP\"");
    assert!(objections(CONDITION, &misspelt).contains("impossible"));
}
