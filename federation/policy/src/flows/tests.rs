//! The flows of whole files. `federation/exchange/tests` compares them with real decisions.

use exequatur_core::region::{Jurisdiction, RegionId};

use super::*;
use crate::{
    config::{
        CompiledConfig, SourceFile, compile,
        tests::{JWKS, federation},
    },
    federation::FederationDocument,
};

/// A region in the EU with a border to the US for one harmless claim. `#region` and the like mark the places
/// for further keys.
pub(crate) const FILE: &str = r#"
[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "https://eu-central.id.example"
#region
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"

[[provider]]
name            = "global"
preset          = "keycloak"
issuer          = "https://login.example.com/realms/global"
audience        = ["https://exequatur.example"]
logout_audience = ["web"]
home_region     = { from = "/home_region", values = ["eu"] }
#provider

[[claim]]
from   = "/email"
class  = "contact"
action = "keep"

[[claim]]
from   = "/plan"
class  = "technical"
action = "rename"
to     = "tier"
#tier

[[claim]]
from   = "/birthdate"
class  = "identity"
action = { coarsen = "age-over", years = 18 }
to     = "adult"

[[border]]
to          = "us-east"
clients     = { gateway = "gateway" }
purposes    = ["support"]
legal_basis = { code = "standard-clauses" }
claims      = ["tier"]
scopes      = ["read"]
limits      = { expires = 2099-12-31 }
owner       = "privacy-office"

[[resource]]
id            = "https://api.example/orders"
scopes        = ["read"]
claims        = ["email"]
introspect_as = ["gateway"]
#resource

[[client]]
id        = "gateway"
auth      = { private_key_jwt = "gateway.jwks" }
grants    = ["token-exchange"]
resources = ["https://api.example/orders"]
#tables
"#;

pub(crate) const STAND_IN_ABROAD: &str = r#"stand_ins.us-east = { jurisdiction = "US", legal_basis = { code = "standard-clauses" }, owner = "privacy-office", expires = 2099-12-31 }"#;
pub(crate) const INTROSPECTED: &str =
    "token = \"wrapped\"\nintrospect_in = [\"us-east\"]\nazp = true";
pub(crate) const ASSERTIONS: &str = r#"
[[border]]
id          = "chat"
to          = "https://chat.example"
#server
clients     = { gateway = "gateway" }
purposes    = ["support"]
legal_basis = { code = "contract" }
limits      = { expires = 2099-12-31 }
owner       = "privacy-office"
#tables
"#;

/// Returns a text with each of the replacements made once.
pub(crate) fn edited(text: &str, edits: &[(&str, &str)]) -> String {
    edits.iter().fold(text.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "the file lacks {old}");
        text.replacen(old, new, 1)
    })
}

pub(crate) fn compiled_in(document: Option<&FederationDocument>, text: &str) -> CompiledConfig {
    let source = SourceFile { name: "region.toml".to_owned(), text: text.to_owned() };
    compile(&source, document, &|_| Ok(JWKS.as_bytes().to_vec())).unwrap_or_else(|found| {
        panic!("{}", found.iter().map(|d| format!("{d}\n")).collect::<String>())
    })
}

pub(crate) fn compiled(text: &str) -> CompiledConfig {
    compiled_in(Some(&federation()), text)
}

pub(crate) fn region(name: &str) -> RegionId {
    RegionId::new(name).unwrap()
}

/// Returns the document of the examples, in which `host` has this stand-in.
pub(crate) fn with_stand_in(host: &str, stand_in: &str) -> FederationDocument {
    let mut document = federation();
    document.regions.get_mut(&region(host)).unwrap().roles.stand_ins.insert(region(stand_in));
    document
}

/// Returns the document of the examples, in which a region has moved.
pub(crate) fn with_move(name: &str, to: &str) -> FederationDocument {
    let mut document = federation();
    let profile = &mut document.regions.get_mut(&region(name)).unwrap().profile;
    profile.jurisdiction = Jurisdiction::new(to).unwrap();
    document
}

fn by_path(compiled: &CompiledConfig, path: FlowPath) -> Vec<String> {
    let flows = compiled.flows.iter().filter(|flow| flow.path == path);
    flows.map(|flow| format!("{} to {}", flow.data, flow.receiver)).collect()
}

#[test]
fn a_border_sends_the_sources_of_its_claims_and_of_the_protocols_fields() {
    let compiled = compiled(FILE);
    assert_eq!(
        by_path(&compiled, FlowPath::BorderGrant),
        [
            "`/plan` (keep) as `tier` to us-east (US)",
            "`/scope` (map) as `scope` to us-east (US)",
            "`/auth_time` (keep) as `auth_time` to us-east (US)",
            "a pseudonym to us-east (US)",
        ]
    );
    let line = FILE.lines().position(|line| line == "[[border]]").unwrap() + 1;
    assert_eq!(compiled.flows[0].place, Place { file: None, line });
}

#[test]
fn every_other_region_gets_the_ledger_and_is_searched() {
    let compiled = compiled(FILE);
    assert_eq!(by_path(&compiled, FlowPath::Ledger).len(), 3);
    assert_eq!(
        by_path(&compiled, FlowPath::SubjectRequest),
        [
            "a pseudonym to ap-southeast (SG)",
            "a pseudonym to eu-west (EU)",
            "a pseudonym to us-east (US)"
        ]
    );
}

#[test]
fn forwarded_logouts_show_their_host() {
    let key = r#"forward_logouts = { eu-west = "https://elsewhere.example/logout" }"#;
    let compiled = compiled(&edited(FILE, &[("#provider", key)]));
    assert_eq!(
        by_path(&compiled, FlowPath::ForwardedLogout),
        [
            "whole logout tokens and security events to eu-west (EU) at https://elsewhere.example/logout"
        ]
    );
}

#[test]
fn the_stand_in_of_a_receiver_gets_what_the_receiver_gets() {
    let compiled = compiled_in(Some(&with_stand_in("us-east", "ap-southeast")), FILE);
    let onward = by_path(&compiled, FlowPath::ReceiverStandIn);
    assert_eq!(onward.len(), by_path(&compiled, FlowPath::BorderGrant).len());
    assert_eq!(onward[0], "`/plan` (keep) as `tier` to ap-southeast (SG) through us-east");

    let at_home = compiled_in(Some(&with_stand_in("us-east", "eu-central")), FILE);
    assert!(by_path(&at_home, FlowPath::ReceiverStandIn).is_empty());
}

#[test]
fn a_stand_in_is_listed_with_its_basis_also_without_the_document() {
    let compiled = compiled_in(None, &edited(FILE, &[("#region", STAND_IN_ABROAD)]));
    let flow = compiled.flows.iter().find(|flow| flow.data == Data::GlobalToken).unwrap();
    assert_eq!(flow.receiver.to_string(), "us-east (US)");
    assert_eq!(flow.basis.as_ref().unwrap().last_day().unwrap(), "2099-12-31");
}

#[test]
fn a_wrapped_token_shows_its_reader_no_released_claim() {
    let compiled = compiled(&edited(FILE, &[("#resource", INTROSPECTED)]));
    let read = by_path(&compiled, FlowPath::Introspection).join("\n");
    assert!(read.contains("`/azp` (keep) as `azp`") && !read.contains("email"), "{read}");
}

#[test]
fn another_source_is_another_flow_and_another_line_is_not() {
    let before = compiled(FILE);
    let moved = compiled(&format!("\n\n{FILE}"));
    assert_eq!(FlowChange::between(&before.flows, &moved.flows), FlowChange::default());

    let after = compiled(&edited(FILE, &[("/plan", "/email")]));
    let FlowChange { added, ended } = FlowChange::between(&before.flows, &after.flows);
    let data = |flows: Vec<&Flow>| Vec::from_iter(flows.iter().map(|flow| flow.data.to_string()));
    assert_eq!(data(added), ["`/email` (keep) as `tier`"]);
    assert_eq!(data(ended), ["`/plan` (keep) as `tier`"]);
}

#[test]
fn every_parameter_of_a_rule_changes_the_digest_of_its_sources() {
    let digest =
        |edits: &[(&str, &str)]| compiled(&edited(FILE, edits)).policy.claim_sources["tier"].digest;
    let digests = [
        digest(&[]),
        digest(&[("/plan", "/email")]),
        digest(&[("from   = \"/plan\"", "first_of = [\"/plan\", \"/email\"]")]),
        digest(&[("\"rename\"", "{ map = { a = \"b\" } }")]),
        digest(&[("\"rename\"", "{ map = { c = \"b\" } }")]),
        digest(&[("#tier", "each = \"/name\"")]),
        digest(&[("#tier", "split = \"comma\"")]),
        digest(&[("#tier", "when = { at = \"/a\", equals = 1 }")]),
        digest(&[("#tier", "when = { at = \"/a\", equals = 2 }")]),
        digest(&[("login.example.com", "login.other.example")]),
    ];
    assert_eq!(std::collections::BTreeSet::from(digests).len(), digests.len());
    assert_eq!(digest(&[("#tier", "bytes_max = 20")]), digests[0]);
}
