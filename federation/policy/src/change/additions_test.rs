//! Tests of the changes after which a node keeps its cached tokens.

use exequatur_core::region::RegionId;

use crate::{
    config::{
        CompiledConfig, SourceFile, StandInCopy, compile,
        tests::{EXAMPLES, JWKS, federation},
    },
    content::RevisionContent,
    federation::FederationDocument,
    region_policy::RegionPolicy,
    terms::Terms,
};

const STAND_IN: &str = include_str!("../../../../region-configs/eu-west.toml");
const CONDITION: &str = "forbid (principal, action, resource) when { context.time.hour == 3 };";

/// A gateway with its service, and a condition. They follow the tables of the example.
const GATEWAY: &str = r#"
[[condition]]
id   = "night"
file = "night.cedar"

[[resource]]
id            = "https://shop.example"
audience      = "shop"
scopes        = ["read", "write"]
introspect_as = ["edge"]

[[client]]
id        = "edge"
auth      = { private_key_jwt = "edge.jwks" }
grants    = ["token-exchange"]
resources = ["https://shop.example"]
route     = [{ host = "api.example", path = "/shop/", resource = "shop", exchange = true }]
"#;

const NEW_CLIENT: &str = r#"
[[client]]
id        = "new"
auth      = { private_key_jwt = "new.jwks" }
grants    = ["token-exchange"]
resources = ["https://shop.example"]
"#;

const NEW_RESOURCE: &str = r#"
[[resource]]
id            = "https://new.example"
audience      = "new"
claims        = ["roles"]
introspect_as = ["edge"]
"#;

const RESOURCES: &str = r#"resources = ["https://shop.example"]
route     = ["#;
const MORE_RESOURCES: &str = r#"resources = ["https://new.example", "https://shop.example"]
route     = [{ host = "api.example", path = "/new/", resource = "new", exchange = true }, "#;
const READERS: &str = r#"introspect_as = ["edge"]"#;

/// Returns the example with a gateway, after replacing one text and appending another.
fn file(from: &str, to: &str, appended: &str) -> String {
    let text = format!("{}{GATEWAY}", EXAMPLES[1]);
    assert!(text.contains(from), "{from}");
    text.replacen(from, to, 1) + appended
}

fn named_file(path: &str) -> String {
    if path == "night.cedar" { CONDITION.to_owned() } else { JWKS.to_owned() }
}

fn compile_with(
    text: &str,
    document: &FederationDocument,
    read: impl Fn(&str) -> String,
) -> CompiledConfig {
    let source = SourceFile { name: "region.toml".to_owned(), text: text.to_owned() };
    compile(&source, Some(document), &|path| Ok(read(path).into_bytes()))
        .unwrap_or_else(|found| panic!("{found:#?}"))
}

fn compiled(text: &str) -> CompiledConfig {
    compile_with(text, &federation(), named_file)
}

fn policy(text: &str) -> RegionPolicy {
    compiled(text).policy
}

/// Returns the policy with which `eu-west` stands in for a file. It has approved the terms of `approved`.
fn served(text: &str, approved: &str) -> RegionPolicy {
    let stand_in = compiled(STAND_IN);
    let home = compiled(approved);
    let terms = Terms::from_config(&home, &stand_in.policy.region).stand_in.unwrap();
    // The paths are among the quoted texts of the file.
    let files = text.split('"').map(|path| (path.to_owned(), named_file(path))).collect();
    let copy = StandInCopy::new(&RevisionContent { region: text.to_owned(), files });
    stand_in.serve_copy(&home.policy.region, &copy, &terms).unwrap().policy
}

#[test]
fn additions_keep_the_tokens_and_their_removal_does_not() {
    let text = file("", "", "");
    let before = policy(&text);
    let before_at_stand_in = served(&text, &text);
    let above = format!("{NEW_CLIENT}\n[[claim]]");
    for (what, changed) in [
        ("a client", file("", "", NEW_CLIENT)),
        ("a client that moves the rules to other lines", file("[[claim]]", &above, "")),
        ("a resource", file("", "", NEW_RESOURCE)),
        ("a resource behind the gateway", file(RESOURCES, MORE_RESOURCES, NEW_RESOURCE)),
        ("a new reader", file(READERS, r#"introspect_as = ["new", "edge"]"#, NEW_CLIENT)),
    ] {
        let after = policy(&changed);
        assert!(after.only_adds_to(&before), "{what}");
        assert!(!before.only_adds_to(&after), "the removal of {what}");
        let at_stand_in = served(&changed, &text);
        assert!(at_stand_in.only_adds_to(&before_at_stand_in), "{what}, at a stand-in");
        assert!(
            !before_at_stand_in.only_adds_to(&at_stand_in),
            "its removal at a stand-in: {what}"
        );
    }
}

#[test]
fn the_same_rules_keep_the_tokens() {
    let before = policy(&file("", "", ""));
    for (from, to) in [
        ("", ""),
        ("[listen]", "# A comment.\n[listen]"),
        (r#"ttl = "120s""#, r#"ttl = "2m""#),
        ("0.0.0.0:8443", "0.0.0.0:9443"),
    ] {
        assert!(policy(&file(from, to, "")).only_adds_to(&before), "{to}");
    }
}

#[test]
fn every_other_key_ends_the_tokens_also_beside_an_addition() {
    let before = policy(&file("", "", ""));
    let short_name = r#"audience      = "shop""#;
    let of_resource = |line: &str| (short_name, format!("{short_name}\n{line}"));
    let id = r#"id        = "edge""#;
    let of_client = |line: &str| (id, format!("{id}\n{line}"));
    let other = |from: &'static str, to: &str| (from, to.to_owned());
    for (from, to) in [
        of_resource(r#"ttl = "60s""#),
        of_resource(r#"claims = ["roles"]"#),
        of_resource(r#"sector = "shop""#),
        of_resource(r#"token = "opaque""#),
        of_resource(r#"acr = "urn:example:mfa""#),
        of_resource(r#"introspect_in = ["us-east"]"#),
        of_client(r#"provider_ids = ["other"]"#),
        of_client(r#"acts_as = "subject""#),
        other("edge.jwks", "other.jwks"),
        other(r#"["read", "write"]"#, r#"["read"]"#),
        other(READERS, r#"introspect_as = ["edge", "orders-api"]"#),
        other(
            r#"resources = ["https://shop"#,
            r#"resources = ["https://api.eu.example/orders", "https://shop"#,
        ),
        other("exchange = true", r#"exchange = true, scopes = ["read"]"#),
        other("route     = [", r#"route = [{ host = "b.example", resource = "shop" }, "#),
        other("years = 18", "years = 16"),
        other(r#"EU-EDIT = "editor""#, r#"EU-EDIT = "owner""#),
        other(r#"["https://exequatur.example"]"#, r#"["https://other.example"]"#),
        other(r#"ttl = "120s""#, r#"ttl = "60s""#),
        other(r#"max_staleness = "10s""#, r#"max_staleness = "20s""#),
        other(r#"algorithm = "ES256""#, r#"algorithm = "EdDSA""#),
        other(r#"keep = "400d""#, r#"keep = "300d""#),
        other(r#"id   = "night""#, r#"id = "late""#),
    ] {
        assert!(!policy(&file(from, &to, NEW_CLIENT)).only_adds_to(&before), "{to}");
    }
}

#[test]
fn another_content_of_a_file_ends_the_tokens() {
    let text = file("", "", "");
    let before = policy(&text);
    for changed in ["night.cedar", "edge.jwks"] {
        let read = |path: &str| named_file(path) + if path == changed { "\n" } else { "" };
        let after = compile_with(&text, &federation(), read).policy;
        assert!(!after.only_adds_to(&before), "{changed}");
    }
}

#[test]
fn a_resource_that_takes_a_name_of_another_ends_the_tokens() {
    let before = policy(&file("", "", ""));
    for (id, audience, expected) in [
        ("https://new.example", "new", true),
        ("shop", "new", false),
        ("https://SHOP.example:443/", "new", false),
        ("https://new.example", "shop", false),
        ("https://new.example", "https://shop.example/", false),
    ] {
        // The decision must not rely on the checks of the file, which refuse some of these.
        let mut after = before.clone();
        let mut resource = before.resources["https://shop.example"].clone();
        resource.id = id.to_owned();
        resource.audience = Some(audience.to_owned());
        after.resources.insert(id.to_owned(), resource);
        assert_eq!(after.only_adds_to(&before), expected, "{id} {audience}");
    }
}

#[test]
fn the_document_and_approvals_end_the_tokens() {
    let text = file("", "", "");
    let before = policy(&text);
    let mut document = federation();
    document.version += 1;
    assert!(!compile_with(&text, &document, named_file).policy.only_adds_to(&before));

    let mut closed = before.clone();
    Terms::default().restrict(&mut closed, &RegionId::new("us-east").unwrap());
    assert!(!closed.only_adds_to(&before) && !before.only_adds_to(&closed));

    let at_stand_in = served(&text, &text);
    assert!(!at_stand_in.only_adds_to(&before));
    let mut without_provider = at_stand_in.clone();
    without_provider.providers.clear();
    assert!(!without_provider.only_adds_to(&at_stand_in));
    let other_copy = served(&file("years = 18", "years = 16", ""), &text);
    assert!(!other_copy.only_adds_to(&at_stand_in));
}

#[test]
fn a_stand_in_keeps_its_tokens_while_a_new_resource_waits_for_approval() {
    let text = file("", "", "");
    let resource = format!("{NEW_RESOURCE}algorithm = \"RS256\"\n");
    let changed = file(RESOURCES, MORE_RESOURCES, &resource);
    let waiting = served(&changed, &text);
    assert!(waiting.resource("new").is_none());
    assert!(waiting.only_adds_to(&served(&text, &text)));
    let approved = served(&changed, &changed);
    assert!(approved.only_adds_to(&waiting));
    assert!(!waiting.only_adds_to(&approved));
}
