//! Tests of whole configurations: the compiled values, the messages about mistakes, and arbitrary
//! text.

use std::collections::BTreeMap;

use exequatur_audit::EventKind;
use exequatur_core::time::Ttl;
use exequatur_ledger::freshness::OnStale;
use exequatur_verify::jose::{Algorithm, VerifiableAlgorithm, sha256};
use proptest::prelude::*;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

use super::*;
use crate::{
    calls::Callee,
    change::permits,
    client::{
        ActorMode, CertificateName, ClientAuth, ClientId, Grant, KnownCertificate, ProviderIds,
        Rate,
    },
    federation::FederationDocument,
    region_policy::TokenForm,
    residency::{ClaimAction, Coarsening, Join, Selector},
    trust::{Marker, ScopeRule, ServicesHome, UserHome},
};

const FEDERATION: &str = include_str!("../../../../region-configs/federation.json");
pub(crate) const JWKS: &str = include_str!("../../../../region-configs/clients/orders-api.jwks");
pub(crate) const EXAMPLES: [&str; 3] = [
    include_str!("../../../../region-configs/ap-southeast.toml"),
    include_str!("../../../../region-configs/eu-central.toml"),
    include_str!("../../../../region-configs/us-east.toml"),
];

/// The shortest valid region file.
pub(super) const REGION_FILE: &str = r#"
[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "https://eu-central.id.example"
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"
"#;

const PROVIDER: &str = r#"
[[provider]]
name   = "global"
preset = "keycloak"
issuer = "https://login.example.com/realms/global"
audience = ["https://exequatur.example"]
home_region = { from = "/home_region", values = ["eu"], services = "here" }
"#;

/// A self-signed certificate for `a.example`.
pub(super) const CERTIFICATE: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBPjCB8aADAgECAhQI/sllPgDK9Orw/sK7DKqdDV14ijAFBgMrZXAwFDESMBAG\n\
A1UEAwwJYS5leGFtcGxlMCAXDTI2MTIxODIxMTI0M1oYDzIxMjYxMTI0MjExMjQz\n\
WjAUMRIwEAYDVQQDDAlhLmV4YW1wbGUwKjAFBgMrZXADIQCLRwP4XCe9DWaqSijx\n\
/fDA+uagea2nN/m0xcAtpONX5aNTMFEwHQYDVR0OBBYEFP/BQxrqLTlhyWTPJJ/j\n\
JnLgKx/0MB8GA1UdIwQYMBaAFP/BQxrqLTlhyWTPJJ/jJnLgKx/0MA8GA1UdEwEB\n\
/wQFMAMBAf8wBQYDK2VwA0EAXzBlcW7STIJCAIrecMoFBibfbiBo2y3J9+5GP5D6\n\
rpPTe3THz9Q8IPW4ACbAXtKF6yWKsdBmeIeRFuNtur+YBg==\n\
-----END CERTIFICATE-----\n";
const DAMAGED: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

fn compiled_with(region: &str, federation: &str) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
    let read = |path: &str| match path {
        "hashes" => {
            let hash =
                secret_hash_text(&crate::client::SecretHash { salt: [1; 16], hash: [2; 32] });
            Ok(format!("\n{hash}\n  {hash}\n").into_bytes())
        }
        "private" => Ok(br#"{"keys":[{"kty":"EC","d":"AA"}]}"#.to_vec()),
        "certificate" => Ok(CERTIFICATE.as_bytes().to_vec()),
        "three" => Ok(CERTIFICATE.repeat(3).into_bytes()),
        "damaged" => Ok(format!("{CERTIFICATE}{DAMAGED}").into_bytes()),
        "empty" => Ok(br#"{"keys":[]}"#.to_vec()),
        _ => Ok(JWKS.as_bytes().to_vec()),
    };
    compile(&source(region), Some(&FederationDocument::parse(federation).unwrap()), &read)
}

/// Returns the document of the examples.
pub(crate) fn federation() -> FederationDocument {
    FederationDocument::parse(FEDERATION).unwrap()
}

/// Returns the document of the examples without `eu-west`, so that no region has a stand-in.
pub(crate) fn three_regions() -> FederationDocument {
    let mut document = federation();
    document.regions.retain(|name, _| name.as_str() != "eu-west");
    document.regions.values_mut().for_each(|region| region.roles.stand_ins.clear());
    document
}

fn compiled(tables: &str) -> CompiledConfig {
    let text = format!("{REGION_FILE}{PROVIDER}{tables}");
    compiled_with(&text, FEDERATION).unwrap_or_else(|found| panic!("{}", rendered(&found)))
}

fn rendered(findings: &[Diagnostic]) -> String {
    findings.iter().map(|d| format!("{d}\n")).collect()
}

/// Returns the messages of the findings about tables that are appended to a valid file.
fn complaints(tables: &str) -> Vec<String> {
    let text = format!("{REGION_FILE}{PROVIDER}{tables}");
    let found = match compiled_with(&text, FEDERATION) {
        Ok(compiled) => compiled.warnings,
        Err(found) => found.into_iter().filter(|d| d.severity == Severity::Error).collect(),
    };
    found.into_iter().map(|d| d.message).collect()
}

#[test]
fn reference_to_an_invalid_table_adds_no_error() {
    let found = complaints(
        r#"
[[claim]]
from   = "/email"
class  = "contact"
action = { coarsen = "email" }
[[resource]]
id            = "https://api.example/orders"
claims        = ["email"]
introspect_as = ["gateway", "other"]
[[client]]
id   = "gateway"
auth = { secret_sha256 = ["a secret"] }
"#,
    );
    let names = |name: &str| found.iter().any(|message| message.starts_with(name));
    assert!(!names("`gateway` is not") && !names("`email` is not released"), "{found:?}");
    assert!(names("`other` is not a client"), "{found:?}");
}

#[test]
fn misplaced_secrets_are_not_shown() {
    let client = |auth: &str| format!("[[client]]\nid = \"a\"\ngrants = []\nauth = {auth}\n");
    let mut files: Vec<String> = [
        client("{ secret_sha256 = \"hunter2\" }"),
        client("\"hunter2\""),
        client(r#"{ private_key_jwt = '{"keys":[{"kty":"EC","d":"hunter2"}]}' }"#),
        client(r#"{ certificate = "-----BEGIN PRIVATE KEY-----\nhunter2" }"#),
        "jwks_uri = \"https://u:hunter2@login.example.com/k\"\n".to_owned(),
        "jwks_uri = \"http://u:hunter2@login.example.com/k\"\n".to_owned(),
        "password = hunter2\n".to_owned(),
        "client_secret = \"hunter2\n".to_owned(),
        "pin = \"hunter2\"\npin = \"hunter2\"\n".to_owned(),
    ]
    .map(|tail| format!("{REGION_FILE}{PROVIDER}{tail}"))
    .into();
    for url in ["[\"postgres://e:hunter2@d/e\"]", "[\"postgres://d/e?password=hunter2\"]"] {
        files.push(REGION_FILE.replace("\"sqlite:region.db\"", url) + PROVIDER);
    }
    for file in files {
        let found = rendered(&compiled_with(&file, FEDERATION).unwrap_err());
        assert!(found.contains("**") && !found.contains("hunter2"), "{found}");
    }
}

#[test]
fn invalid_region_bounds_cause_no_error_in_a_resource() {
    let tables = "[revocation]\non_stale = \"never\"\n\
                  [[resource]]\nid = \"urn:a\"\nmax_staleness = \"8s\"\n";
    let found = compiled_with(&format!("{REGION_FILE}{PROVIDER}{tables}"), FEDERATION).unwrap_err();
    let errors = found.iter().filter(|finding| finding.severity == Severity::Error);
    assert_eq!(errors.map(|error| &error.path).collect::<Vec<_>>(), ["revocation.on_stale"]);
}

/// A file with this key must not start a node that sends nothing.
#[test]
fn audit_export_is_an_error() {
    let text = format!("{REGION_FILE}{PROVIDER}[audit]\nexport = \"https://siem.example\"\n");
    let found = compiled_with(&text, FEDERATION).err().unwrap();
    let is_refused = |d: &Diagnostic| d.severity == Severity::Error && d.path == "audit.export";
    assert!(found.iter().any(is_refused), "{}", rendered(&found));
}

#[test]
fn a_short_file_gets_sensible_defaults() {
    let CompiledConfig { policy, settings, warnings, .. } = compiled("");
    assert_eq!(warnings, []);
    assert_eq!(policy.access_token_ttl, Ttl::from_seconds(300));
    assert_eq!(settings.listen.public.unwrap().to_string(), "127.0.0.1:8443");
    assert_eq!(settings.listen.operations.to_string(), "127.0.0.1:9090");
    assert_eq!(settings.listen.transport, Transport::PlainHttp);
    assert_eq!(settings.keys.algorithm, Algorithm::Es256);
    assert_eq!(settings.store.engine, StoreEngine::Sqlite("region.db".to_owned()));
    assert_eq!(settings.audit.keep, Ttl::from_seconds(400 * 86_400));
    assert_eq!(policy.freshness.max_staleness, Ttl::from_seconds(10));
    assert_eq!(settings.status_list.ttl, Ttl::from_seconds(60));
    assert_eq!(settings.status_list.publish_every, Ttl::from_seconds(10));
    let stale_ttl = Ttl::from_seconds(60);
    let local_max = Ttl::from_seconds(3_600);
    assert_eq!(policy.freshness.on_stale, OnStale::Local { stale_ttl, local_max });
    assert!(settings.limits.connections > 0 && settings.limits.requests_in_flight > 0);
    assert_eq!(settings.limits.cache_mib, 256);
    let provider = &policy.providers["https://login.example.com/realms/global"];
    assert_eq!(provider.clock_slack, Ttl::from_seconds(5));
    assert_eq!(provider.scopes, ScopeRule::FromToken(BTreeMap::new()));
}

#[test]
fn every_algorithm_that_can_be_verified_can_be_listed() {
    for algorithm in VerifiableAlgorithm::ALL {
        // The key is one of the last table in the file, a provider.
        let policy = compiled(&format!("algorithms = [\"{}\"]\n", algorithm.as_str())).policy;
        let provider = &policy.providers["https://login.example.com/realms/global"];
        assert_eq!(provider.algorithms, [algorithm]);
    }
}

#[test]
fn a_stream_copies_the_events_that_it_lists_or_all() {
    let stream = |keys: &str| format!("[[audit.stream]]\nname = \"soc\"\n{keys}\n");
    let all: Vec<&str> = EventKind::ALL.into_iter().map(EventKind::as_str).collect();
    let listed = stream(&format!("to = \"file:a.jsonl\"\nevents = {all:?}"));
    let expected = AuditStream {
        name: "soc".to_owned(),
        to: StreamTarget::File("a.jsonl".to_owned()),
        format: StreamFormat::Ocsf,
        events: Some(EventKind::ALL.into()),
        jurisdiction: None,
        withheld: [].into(),
    };
    assert_eq!(compiled(&listed).settings.audit.streams, std::slice::from_ref(&expected));
    let plain = compiled(&stream("to = \"stdout\"\nformat = \"json\""));
    let to = StreamTarget::StandardOutput;
    let format = StreamFormat::Json;
    let expected = AuditStream { to, format, events: None, ..expected };
    assert_eq!(plain.settings.audit.streams, [expected]);
}

#[test]
fn a_revision_names_secrets_streams_and_archives_by_plain_names() {
    // Keys without a header belong to the last table in the file, a provider.
    let archive = "[[audit.archive]]\nname = 'a'\njurisdiction = 'EU'\n";
    let keys = [
        "jwks_file = 'NAME'".to_owned(),
        "bearer_token_file = 'NAME'".to_owned(),
        "introspection = { endpoint = 'https://i.example', client_id = 'a', secret_file = 'NAME' }"
            .to_owned(),
        "user_api = { client_id = 'a', secret_file = 'NAME' }".to_owned(),
        "user_api = { token_file = 'NAME' }".to_owned(),
        "[proxy]\nurl = 'http://p.example:3128'\ncredentials_file = 'NAME'".to_owned(),
        "[[stand_in]]\nregion = 'us-east'\njwks_files.a = 'NAME'".to_owned(),
        "[[stand_in]]\nregion = 'us-east'\nbearer_token_files.a = 'NAME'".to_owned(),
        "[[audit.stream]]\nname = 'a'\nto = 'file:NAME'".to_owned(),
        format!("{archive}to = 'file:NAME'"),
        format!(
            "{archive}to = 's3://b'\ns3 = {{ endpoint = 'https://s.example', credentials_file = 'NAME' }}"
        ),
    ];
    for key in keys {
        let is_refused = |name: &str| {
            let found = complaints(&format!("{}\n", key.replace("NAME", name)));
            found.iter().any(|message| message.contains("is not a plain name"))
        };
        for path in ["/proc/self/environ", "../passphrase", "a/b", "..", ".", "..data", "a\\b"] {
            assert!(is_refused(path), "{key}: {path}");
        }
        assert!(!is_refused("key-1_a.txt"), "{key}");
    }
}

#[test]
fn a_retention_period_under_a_day_gets_a_warning() {
    for (keys, expected) in [
        ("keep = '12m'", "`audit.keep` is 12 minutes"),
        ("keep = '0d'", "`audit.keep` is 0 seconds"),
        ("minimum = '12m'", "`audit.minimum` is 12 minutes"),
        ("records.requests = '12m'", "`audit.records.requests` is 12 minutes"),
        ("records = { requests = '1m', changes = '84m' }", "`audit.records.changes` is 84 minutes"),
    ] {
        let warnings = compiled(&format!("[audit]\n{keys}\n")).warnings;
        assert!(warnings.iter().any(|found| found.message.starts_with(expected)), "{warnings:?}");
    }
    assert_eq!(compiled("[audit]\nkeep = '1d'\n").warnings.len(), compiled("").warnings.len());
}

#[test]
fn a_limit_of_zero_is_refused() {
    for key in
        ["lifetime_max = '0s'", "[[resource]]\nid = 'https://z.example'\nauth_age_max = '0m'"]
    {
        let found = complaints(&format!("{key}\n"));
        assert!(found.iter().any(|message| message.ends_with("must be at least 1s")), "{found:?}");
    }
}

#[test]
fn a_stream_has_a_name_and_a_destination_of_its_own() {
    let stream = |name: &str, to: &str| {
        format!("[[audit.stream]]\nname = \"{name}\"\nto = \"{to}\"\nevents = [\"refused\"]\n")
    };
    let soc = stream("soc", "file:a.jsonl");
    for (other, expected) in [
        (stream("soc", "stdout"), "two streams have the name `soc`"),
        (stream("siem", "file:a.jsonl"), "another stream already writes there"),
        (stream("siem", "file:"), "`file:` is no destination of an audit stream"),
        (
            stream("siem", "syslog+tls://siem.example:6514"),
            "`syslog+tls://siem.example:6514` is no destination of an audit stream",
        ),
    ] {
        assert_eq!(complaints(&format!("{soc}{other}")), [expected]);
    }
    let unknown = soc.replace("refused", "refusal");
    let found = complaints(&unknown);
    assert!(found.len() == 1 && found[0].starts_with("`refusal` is not "), "{found:?}");
}

#[test]
fn service_can_override_the_signing_algorithm() {
    let resource = |algorithm| {
        format!(
            "[[resource]]\nid = \"https://api.example/{algorithm}\"\nalgorithm = \"{algorithm}\"\n"
        )
    };
    let CompiledConfig { policy, settings, .. } =
        compiled(&(resource("RS256") + &resource("PS256")));
    assert_eq!(settings.keys.of_resources, [Algorithm::Rs256, Algorithm::Ps256].into());
    assert_eq!(policy.resources["https://api.example/RS256"].algorithm, Some(Algorithm::Rs256));
    let errors = complaints(&resource("ES512"));
    assert!(errors.iter().any(|error| error.contains("ES512")), "{errors:?}");
}

#[test]
fn slot_uri_is_accepted_without_a_pin() {
    let with_slot = |slot: &str| {
        let settings = format!(r#"{{ module = "m", slot = "{slot}", pin_file = "pin" }}"#);
        let region = REGION_FILE
            .replace(r#"store = "software""#, r#"store = "pkcs11""#)
            .replace(r#"software = { file = "keys", passphrase_file = "passphrase" }"#, "")
            .replace("[store]", &format!("pkcs11 = {settings}\n[store]"));
        compiled_with(&(region + PROVIDER), FEDERATION)
    };
    let uri = "pkcs11:token=eu-central;serial=0a1b";
    let store = with_slot(uri).unwrap().settings.keys.store;
    assert!(matches!(store, KeyStoreSettings::Pkcs11 { slot, .. } if slot.as_str() == uri));
    let found = rendered(&with_slot("pkcs11:token=eu-central?pin-value=4711").err().unwrap());
    assert!(found.contains("`pin_file`") && !found.contains("4711"), "{found}");
}

#[test]
fn transit_needs_trusted_addresses_plain_paths_and_one_login() {
    const TABLE: &str =
        r#"transit = { addresses = ["https://v"], mount = "a/b/", token_file = "t" }"#;
    let with = |table: &str| {
        let region = REGION_FILE
            .replace(r#"store = "software""#, r#"store = "transit""#)
            .replace(r#"software = { file = "keys", passphrase_file = "passphrase" }"#, table);
        compiled_with(&(region + PROVIDER), FEDERATION)
    };
    let store = with(TABLE).unwrap().settings.keys.store;
    assert!(matches!(store, KeyStoreSettings::Transit(transit) if transit.mount == "a/b"));
    for (right, wrong, expected) in [
        ("https://v", "http://v", "https"),
        ("https://v", "https://v/v1", "has a path"),
        (r#""https://v""#, "", "at least one"),
        (r#""t""#, r#""hvs.4711""#, "is a token"),
        ("a/b/", "a/../sys", "not a path in Vault"),
        (r#", token_file = "t""#, "", "exactly one"),
        (" }", r#", kubernetes = { role = "r", token_file = "k" } }"#, "exactly one"),
    ] {
        let found = rendered(&with(&TABLE.replace(right, wrong)).err().unwrap());
        assert!(found.contains(expected) && !found.contains("4711"), "{wrong}: {found}");
    }
}

#[test]
fn aws_kms_needs_a_region_a_plain_prefix_and_one_source_of_credentials() {
    const TABLE: &str = r#"aws_kms = { region = "eu-west-1", alias_prefix = "a/b", credentials = "default-chain" }"#;
    let with = |table: &str| {
        let region = REGION_FILE
            .replace(r#"store = "software""#, r#"store = "aws-kms""#)
            .replace(r#"software = { file = "keys", passphrase_file = "passphrase" }"#, table);
        compiled_with(&(region + PROVIDER), FEDERATION)
    };
    let store = with(TABLE).unwrap().settings.keys.store;
    assert!(matches!(store, KeyStoreSettings::AwsKms(kms) if kms.alias_prefix == "a/b"));
    let tagged = TABLE.replace(" }", r#", tags = { "org.example/team" = "Identité 1" } }"#);
    let store = with(&tagged).unwrap().settings.keys.store;
    assert!(
        matches!(store, KeyStoreSettings::AwsKms(kms) if kms.tags["org.example/team"] == "Identité 1")
    );
    for (right, wrong, expected) in [
        ("eu-west-1", "eu-west", "not an AWS region"),
        ("eu-west-1", "other.example/-1", "not an AWS region"),
        ("a/b", "alias/b", "not a prefix"),
        ("a/b", "aws/b", "not a prefix"),
        ("a/b", "a.b", "not a prefix"),
        ("a/b", "a/b/", "not a prefix"),
        (" }", r#", endpoint = "http://kms.example" }"#, "https"),
        (" }", r#", endpoint = "https://kms.example/v1" }"#, "has a path"),
        (" }", r#", tags = { "AWS:owner" = "a" } }"#, "neither with `aws:`"),
        (" }", r#", tags = { "exequatur:alias-prefix" = "a" } }"#, "nor with `exequatur:`"),
        (" }", r#", tags = { owner = "a;b" } }"#, "cannot have the tag `owner`"),
        (" }", r#", credentials_file = "c" }"#, "exclude each other"),
        (r#", credentials = "default-chain""#, "", "needs `credentials`"),
    ] {
        let found = rendered(&with(&TABLE.replace(right, wrong)).err().unwrap());
        assert!(found.contains(expected), "{wrong}: {found}");
    }
}

#[test]
fn full_example_parses_as_written() {
    let CompiledConfig { policy, settings, .. } = compiled_with(EXAMPLES[1], FEDERATION).unwrap();
    let rules: Vec<_> = policy.rules.iter().map(|r| (r.to.as_str(), &r.action)).collect();
    assert!(matches!(
        rules[0],
        ("email_domain", ClaimAction::Coarsen(Coarsening::EmailDomain { .. }))
    ));
    assert!(matches!(rules[1], ("roles", ClaimAction::Map(map)) if map["EU-EDIT"] == "editor"));
    assert_eq!(rules[2].1, &ClaimAction::Coarsen(Coarsening::AgeOver { years: 18 }));
    assert_eq!(rules[3].1, &ClaimAction::Pseudonymise(Join::Subject));
    assert_eq!(rules[4].1, &ClaimAction::Drop);
    let KeyStoreSettings::Pkcs11 { sessions, slot, .. } = &settings.keys.store else { panic!() };
    assert_eq!((*sessions, slot.as_str()), (4, "eu-central"));
    assert_eq!(settings.listen.admin, None);
    let border = &policy.borders["eu-us-support"];
    // 2027-07-01T00:00:00Z: the rule is valid until the end of its last day.
    assert_eq!(border.limits.expires, exequatur_core::time::UnixTime::from_seconds(1_814_400_000));
    let there = &border.clients[&ClientId::new("support-gateway-us")];
    assert_eq!(there.as_str(), "support-gateway");
    let gateway = &policy.clients[&ClientId::new("orders-gateway")];
    assert_eq!(gateway.grants, [Grant::TokenExchange]);
    assert_eq!(gateway.provider_ids, ProviderIds::Listed(vec!["gateway".to_owned()]));
    assert_eq!(gateway.acts_as, ActorMode::Delegate);
    let home = &policy.providers["https://login.example.com/realms/global"].home;
    assert_eq!(home.services, ServicesHome::Here);
    assert!(matches!(&home.people, UserHome::Claim { claims, .. } if claims[0].map.len() == 4));
}

#[test]
fn a_rule_reads_its_selector_bounds_and_condition() {
    let policy = compiled(
        r#"
        [[claim]]
        first_of  = ["/groups", "/teams"]
        class     = "entitlement"
        action    = "rename"
        to        = "teams"
        each      = "/name"
        type      = "text"
        bytes_max = 32
        items_max = 8
        required  = true
        when      = { at = "/kind", equals = "staff" }
        [[resource]]
        id     = "urn:example:a"
        claims = ["teams"]
        "#,
    )
    .policy;
    let rule = &policy.rules[0];
    assert_eq!(rule.from.len(), 2);
    assert!(matches!(&rule.selector, Selector::Each(Some(p)) if p.as_str() == "/name"));
    assert_eq!((rule.bounds.bytes_max, rule.bounds.items_max), (32, 8));
    assert!(rule.required && rule.provider.is_none());
    assert_eq!(rule.when.as_ref().unwrap().equals, "staff");
    assert_eq!(rule.line, 21);
}

#[test]
fn each_rate_of_a_client_has_its_own_default() {
    let tables = r#"
        [limits]
        check_rate = { per_second = 7 }
        [[client]]
        id   = "usual"
        auth = { secret_hash_file = "hashes" }
        grants = []
        [[client]]
        id   = "own"
        auth = { secret_hash_file = "hashes" }
        grants = []
        check_rate = { burst = 9 }
    "#;
    let policy = compiled(tables).policy;
    let [usual, own] = ["usual", "own"].map(|id| &policy.clients[&ClientId::new(id)]);
    assert_eq!(usual.check_rate, Rate { per_second: 7, burst: 100_000 });
    assert_eq!(own.check_rate, Rate { per_second: 50_000, burst: 9 });
    assert_eq!([usual.rate, own.rate], [Rate { per_second: 3000, burst: 6000 }; 2]);
}

#[test]
fn a_client_reads_its_secret_rate_and_names() {
    let tables = r#"
        [[resource]]
        id = "urn:example:a"
        [[client]]
        id        = "batch"
        auth      = { secret_hash_file = "hashes" }
        grants    = ["token-exchange"]
        resources = ["urn:example:a"]
        acts_as   = "subject"
        rate      = { per_second = 5 }
    "#;
    let policy = compiled(tables).policy;
    let client = &policy.clients[&ClientId::new("batch")];
    assert!(matches!(&client.auth, ClientAuth::Secret { hashes } if hashes.len() == 2));
    assert_eq!(client.rate, Rate { per_second: 5, burst: 6000 });
    assert_eq!(client.check_rate, Rate { per_second: 50_000, burst: 100_000 });
    assert_eq!(client.provider_ids, ProviderIds::Listed(vec!["batch".to_owned()]));
    assert_eq!(client.acts_as, ActorMode::Subject);
}

#[test]
fn a_profile_overrides_the_preset_member_by_member() {
    let own = r#"
        profile = { access_typ = ["application/AT+JWT"], session = [], service = [{ at = "/gty", equals = "cc" }] }
        scopes  = { "global.read" = ["orders:read", "orders:list"] }
    "#;
    let policy = compiled(own).policy;
    let provider = &policy.providers["https://login.example.com/realms/global"];
    assert_eq!(provider.profile.access_typ, ["at+jwt"]);
    assert!(provider.profile.session.is_empty());
    assert!(matches!(&provider.profile.service[..], [Marker::Equals(_, text)] if text == "cc"));
    assert_eq!(provider.profile.id_markers.len(), 1);
    let ScopeRule::FromToken(map) = &provider.scopes else { panic!("scopes are a map") };
    assert_eq!(map["global.read"], ["orders:read", "orders:list"]);
}

#[test]
fn issuer_must_be_secure_and_not_a_region() {
    let with = |issuer: &str| {
        let provider =
            format!("[[provider]]\naudience = [\"a\"]\nname = \"global\"\nissuer = \"{issuer}\"\n");
        compiled_with(&format!("{REGION_FILE}{provider}"), FEDERATION)
    };
    let settings = with("http://127.0.0.1:9000/realms/x").unwrap().settings;
    let issuer = "http://127.0.0.1:9000/realms/x";
    assert_eq!(settings.providers[issuer].keys, KeyLocation::Discovery(issuer.to_owned()));
    for issuer in [
        "http://login.example.com",
        "https://login.example.com?x=1",
        "https://{tenant}.example.com",
        "https://us-east.id.example",
    ] {
        assert!(with(issuer).is_err(), "{issuer}");
    }
}

/// Each case has tables that are appended to a valid file, and a part of the only message about
/// them.
#[test]
fn each_mistake_gives_one_finding() {
    let claim = |rest: &str| format!("[[claim]]\nclass = \"technical\"\n{rest}\n");
    let used = "[[resource]]\nid = \"urn:example:a\"\nclaims = [\"x\"]\n";
    let cases = [
        (claim("action = \"drop\""), "exactly one of `from` and `first_of`"),
        (claim("from = \"/a\"\nfirst_of = [\"/b\"]\naction = \"drop\""), "exactly one of `from`"),
        (claim("first_of = []\naction = \"drop\""), "`first_of` must name at least one location"),
        (claim("from = \"/a\"\naction = \"drop\"\nto = \"b\""), "cannot have a new name"),
        (claim("from = \"/a\"\naction = \"drop\"\nrequired = true"), "`required` has no meaning"),
        (claim("from = \"/a\"\naction = \"drop\"\nkeys = true"), "applies to the claim as a whole"),
        (claim("from = \"/a\"\naction = \"rename\""), "`rename` needs a name"),
        (claim("from = \"/a b\"\naction = \"keep\""), "cannot be a claim's name"),
        (claim("action = { constant = \"c\" }"), "without `from` needs a name"),
        (claim("from = \"/a\"\naction = \"rename\"\nto = \"exq_home\""), "claim of the protocol"),
        (claim("from = \"/iss\"\naction = \"keep\""), "claim of the protocol"),
        (claim("from = \"/a\"\naction = { map = {} }"), "an empty map drops every value"),
        (claim("from = \"/a\"\naction = {}"), "exactly one thing"),
        (
            claim("from = \"/a\"\neach = \"/jti\"\naction = \"rename\"\nto = \"x\"") + used,
            "`jti` is the same at every service",
        ),
        (
            claim("from = \"/a\"\naction = { coarsen = \"country\", countries = [\"de\"] }"),
            "not a country code",
        ),
        (claim("from = \"/a\"\naction = { coarsen = \"postal-prefix\" }"), "every value would be"),
        ("[[resource]]\nid = \"urn:a:b\"\nscopes = [\"a b\"]\n".to_owned(), "is not a valid scope"),
        (
            "[[resource]]\nid = \"urn:a:b\"\n[[resource]]\nid = \"urn:a:b\"\n".to_owned(),
            "names a resource, but is also a resource",
        ),
        (
            "[[resource]]\nid = \"https://us-east.id.example\"\n".to_owned(),
            "is also the issuer of a region",
        ),
        (
            "[[client]]\nid = \"c\"\ngrants = []\nauth = { private_key_jwt = \"private\" }\n"
                .to_owned(),
            "the file holds no usable keys",
        ),
        (
            "[[client]]\nid = \"c\"\ngrants = []\nauth = { private_key_jwt = \"empty\" }\n"
                .to_owned(),
            "the file holds no usable keys: no key of the set",
        ),
        (
            "[[client]]\nid = \"c\"\ngrants = []\nauth = { private_key_jwt = \"ok\" }\n".to_owned(),
            "no resource names it",
        ),
        (
            "[[client]]\nid = \"c\"\ngrants = [\"token-exchange\"]\n\
             auth = { private_key_jwt = \"ok\" }\n"
                .to_owned(),
            "for no resource and no border",
        ),
        (PROVIDER.to_owned(), "two providers are named `global`"),
    ];
    for (tables, expected) in cases {
        let found = complaints(&tables);
        let about = found.iter().filter(|m| m.contains(expected)).count();
        assert_eq!(about, 1, "{tables}\n{found:#?}");
    }
}

/// Returns the messages about a region whose only provider is a platform of workloads.
fn complaints_about_workloads(provider: &str, clients: &str) -> Vec<String> {
    let text = format!(
        "{REGION_FILE}[[provider]]\naudience = [\"a\"]\nname = \"global\"\n{provider}\n{clients}"
    );
    let found = compiled_with(&text, FEDERATION).err().unwrap_or_default();
    found.into_iter().map(|finding| finding.message).collect()
}

#[test]
fn jobs_of_a_shared_platform_are_accepted_only_from_named_owners() {
    const GITHUB: &str = "issuer = \"https://token.actions.githubusercontent.com\"";
    const GITLAB: &str = "issuer = \"https://gitlab.com\"";
    let cases = [
        (GITHUB, "", false),
        (GITHUB, "preset = \"github-actions\"", false),
        (GITHUB, "required_claims = [{ at = \"/repository_owner_id\", equals = \"65\" }]", true),
        (
            GITHUB,
            "required_claims = [{ at = \"/repository_id\", one_of = [\"74\", \"75\"] }]",
            true,
        ),
        // A name can get another owner, and every repository has one.
        (
            GITHUB,
            "required_claims = [{ at = \"/repository_owner\", equals = \"octo-org\" }]",
            false,
        ),
        (GITHUB, "required_claims = [{ at = \"/repository_owner_id\", present = true }]", false),
        (
            GITHUB,
            "required_claims = [{ at = \"/repository_owner_id\", starts_with = \"6\" }]",
            false,
        ),
        (GITHUB, "required_claims = [{ at = \"/enterprise_id\", present = false }]", false),
        (GITLAB, "", false),
        (GITLAB, "required_claims = [{ at = \"/project_id\", equals = \"20\" }]", true),
        // The provider of people, without its jobs.
        (GITLAB, "required_claims = [{ at = \"/project_id\", present = false }]", true),
        ("issuer = \"https://gitlab.example.com\"", "preset = \"gitlab-ci\"", false),
        ("issuer = \"https://kubernetes.default.svc\"", "preset = \"kubernetes\"", true),
        ("issuer = \"https://spire.example.org\"", "preset = \"spiffe\"", true),
    ];
    for (issuer, rest, fits) in cases {
        let found = complaints_about_workloads(&format!("{issuer}\n{rest}"), "");
        assert_eq!(found.is_empty(), fits, "{issuer} {rest}: {found:?}");
        assert!(found.iter().all(|m| m.contains("does not name the owner")), "{found:?}");
    }
}

#[test]
fn a_token_of_a_provider_authenticates_one_client() {
    let cluster = "preset = \"kubernetes\"\nissuer = \"https://kubernetes.default.svc\"";
    let client = |id: &str, auth: &str| {
        format!("[[client]]\nid = \"{id}\"\ngrants = []\nauth = {{ {auth} }}\n")
    };
    let orders = "provider = \"global\", subject = \"system:serviceaccount:shop:orders\"";
    let pod = |name: &str| {
        let at = "/kubernetes.io/pod/name";
        format!("{orders}, required_claims = [{{ at = \"{at}\", equals = \"{name}\" }}]")
    };
    let cases = [
        (cluster, client("a", orders), ""),
        (cluster, client("a", orders) + &client("b", &orders.replace("orders", "stock")), ""),
        (cluster, client("a", &pod("one")) + &client("b", &pod("two")), ""),
        (cluster, client("a", &pod("one")) + &client("b", &pod("one")), "authenticate `a` and `b`"),
        (cluster, client("a", orders) + &client("b", &pod("one")), "authenticate `a` and `b`"),
        (cluster, client("a", "provider = \"global\""), "`provider` needs `subject`"),
        (cluster, client("a", &orders.replace("global", "glob")), "`glob` is not a provider"),
        (cluster, client("a", &format!("{orders}, uri_name = 'a'")), "`uri_name` cannot be used"),
        (cluster, client("a", "private_key_jwt = \"k\", subject = \"x\""), "`subject` cannot be"),
        (
            "issuer = \"https://id.example/{tenant}\"\ntenants = [\"one\"]",
            client("a", orders),
            "tokens of `global` cannot authenticate clients",
        ),
        (
            "issuer = \"https://id.example\"\nprofile = { service = [] }",
            client("a", orders),
            "tokens of `global` cannot authenticate clients",
        ),
    ];
    for (provider, clients, expected) in cases {
        let found = complaints_about_workloads(provider, &clients);
        let errors = usize::from(!expected.is_empty());
        let about = found.iter().filter(|message| message.contains(expected)).count();
        assert_eq!((found.len(), about), (errors, errors), "{clients}\n{found:#?}");
    }
}

#[test]
fn a_token_for_an_exchange_should_not_authenticate_a_client() {
    let text = format!(
        "{REGION_FILE}[[provider]]\naudience = [\"a\"]\nname = \"global\"\npreset = \"kubernetes\"\n\
         issuer = \"https://kubernetes.default.svc\"\n[[client]]\nid = \"orders\"\ngrants = []\n\
         auth = {{ provider = \"global\", subject = \"system:serviceaccount:shop:orders\" }}\n"
    );
    let objects = |text: &str| {
        let objections = compiled_with(text, FEDERATION).unwrap().objections;
        objections.iter().any(|found| found.message.contains("could authenticate as `orders`"))
    };
    assert!(!objects(&text));
    assert!(objects(&text.replace("[\"a\"]", "['https://eu-central.id.example']")));
}

#[test]
fn refresh_for_has_a_range_and_needs_an_exchange() {
    let client = |rest: &str| {
        format!("[[client]]\nid = \"a\"\nauth = {{ secret_hash_file = \"hashes\" }}\n{rest}\n")
    };
    for (rest, expected) in [
        ("grants = [\"token-exchange\"]\nrefresh_for = \"2d\"", "`refresh_for` must be 5m to 24h"),
        ("grants = []\nrefresh_for = \"8h\"", "`refresh_for` needs the grant \"token-exchange\""),
    ] {
        let found = complaints(&client(rest));
        assert!(found.iter().any(|message| message.starts_with(expected)), "{found:?}");
    }
}

/// A service, and its gateway with a certificate. More keys of the gateway can follow.
const GATEWAY: &str = r#"
[[resource]]
id            = "urn:a:orders"
audience      = "orders"
scopes        = ["read"]
introspect_as = ["edge"]
[[resource]]
id = "urn:a:bank"
[[client]]
id     = "edge"
auth   = { certificate = "certificate" }
grants = []
certificate_forwarded_by = ["::ffff:127.0.0.6"]
"#;

#[test]
fn a_route_at_which_a_valid_token_would_be_refused_is_an_error() {
    let route = |keys: &str| complaints(&format!("{GATEWAY}[[client.route]]\n{keys}\n"));
    let second = "host = 'a'\nresource = 'orders'\n[[client.route]]\nresource = 'urn:a:orders'";
    for (keys, expected) in [
        ("host = '*.a'\nresource = 'orders'", "`*.a` is not a host name"),
        ("host = 'a'\nresource = 'order'", "`order` is not a resource of this region"),
        ("host = 'a'\nresource = 'urn:a:bank'", "`edge` may not verify tokens for `urn:a:bank`"),
        ("host = 'a'\nresource = 'orders'\nscopes = ['write']", "`write` is not a scope of"),
        ("host = 'a'\nresource = 'orders'\nroles = [' ']", "a role is blank"),
        (
            "host = 'a'\nresource = 'orders'\nexchange = true",
            "`exchange` needs a client that may exchange",
        ),
        ("host = 'a'\npath = '/b/../c'\nresource = 'orders'", "`/b/../c` is not the path of"),
        ("host = 'a'\npath = '/b/*'\nresource = 'orders'", "`/b/*` is not the path of"),
        ("host = 'a'\nservice = 'http://b/c'\nresource = 'orders'", "this is not an origin"),
        ("host = 'a'\nresource = 'orders'\noauth2_proxy = {}", "oauth2-proxy sends the provider's"),
        (format!("{second}\nhost = 'A'").as_str(), "the client lists the route `a/` twice"),
        (format!("{second}\nhost = 'a:1'\nroles = ['b']").as_str(), "`a:1` and `a` differ only"),
    ] {
        let found = route(keys);
        assert!(found.iter().any(|message| message.starts_with(expected)), "{keys}: {found:?}");
    }
}

#[test]
fn a_route_with_a_border_needs_a_border_that_has_its_scopes() {
    let route = "[[client.route]]\nhost = 'a'\nresource = 'reports'\nscopes = ['read']\n\
                 border = { to = 'us-east', purpose = 'billing', secret_file = 'us' }\n";
    let border = "[[border]]\nid = 'us'\nto = 'us-east'\nclients = { edge = 'eu' }\n\
                    purposes = ['billing']\nowner = 'privacy'\nlegal_basis = { code = 'contract' }\n\
                    limits = { expires = 2027-06-30 }\n";
    let exchanging = GATEWAY.replace("grants = []", "grants = ['token-exchange']");
    for (tables, expected) in [
        (format!("{GATEWAY}{route}{border}"), "`edge` may not exchange tokens"),
        (format!("{exchanging}{route}"), "no `[[border]]` lets `edge` take users to `us-east`"),
        (format!("{exchanging}{route}{border}"), "`read` is not a scope of the border `us`"),
    ] {
        let found = complaints(&tables);
        assert!(found.iter().any(|message| message.starts_with(expected)), "{found:?}");
    }
    let region = format!("{REGION_FILE}{PROVIDER}{exchanging}{route}");
    let content = crate::content::RevisionContent { region, files: BTreeMap::new() };
    let copied = StandInCopy::new(&content).tables["client"][0]["route"][0]["border"].to_string();
    assert!(copied.contains("purpose") && !copied.contains("billing"), "{copied}");
}

#[test]
fn a_gateway_forwards_only_to_homes_that_name_its_region_and_jurisdiction() {
    let gateways = |forwarded_by: &str, jurisdiction: &str| {
        let mut document = federation();
        let (_, home) =
            document.regions.iter_mut().find(|(id, _)| id.as_str() == "us-east").unwrap();
        let gateway = serde_json::json!({
            "address": "https://us.api.example",
            "forwarded_by": { forwarded_by: jurisdiction },
        });
        home.roles.gateway = Some(serde_json::from_value(gateway).unwrap());
        let compiled = compiled_with(&format!("{REGION_FILE}{PROVIDER}"), &document.canonical());
        compiled.unwrap().policy.gateways.into_values().collect::<Vec<_>>()
    };
    assert_eq!(gateways("eu-central", "EU"), ["https://us.api.example"]);
    assert_eq!(gateways("eu-central", "US"), [""; 0]);
    assert_eq!(gateways("eu-west", "EU"), [""; 0]);
}

#[test]
fn a_plan_asks_for_an_export_if_the_gateway_chooses_otherwise() {
    let route = "[[client.route]]\nhost = 'a'\nresource = 'orders'\nservice = 'http://a'\n";
    let policy = |more: &str| compiled(&format!("{GATEWAY}{route}{more}")).policy;
    let narrower = format!("{route}path = '/admin/'");
    for (more, warnings) in [("roles = ['a']", 0), ("path = '/a/'", 1), (narrower.as_str(), 1)] {
        let found = crate::change::outdated_gateways(&policy(""), &policy(more));
        assert_eq!(found.len(), warnings, "{more}");
    }
}

#[test]
fn the_address_of_a_gateway_is_an_origin_with_tls() {
    for address in ["http://eu.api.example", "https://eu.api.example/a", "https://a.example;b"] {
        let keys =
            format!("gateway = {{ address = '{address}', forwarded_by = {{ us-east = 'US' }} }}");
        let region = REGION_FILE.replace("[listen]", &format!("{keys}\n[listen]"));
        assert!(compiled_with(&region, FEDERATION).is_err(), "{address}");
        assert!(!crate::federation::RegionGateway::is_address(address), "{address}");
    }
}

#[test]
fn a_rule_that_can_never_release_anything_or_has_no_place_in_a_token_is_an_error() {
    let rule = |keys: &str| format!("[[claim]]\nclass = 'entitlement'\n{keys}\n");
    let renamed = |to: &str| rule(&format!("from = '/roles'\naction = 'rename'\nto = '{to}'"));
    let never = "the rule can never release anything";
    let both = "[[resource]]\nid = 'api'\nclaims = ['a', '/a/b']";
    for (tables, expected) in [
        (rule("from = '/realm_access'\naction = 'keep'"), never),
        (rule("from = '/resource_access/api'\naction = { map = { a = 'a' } }"), never),
        (rule("from = '/roles'\naction = 'keep'\nsplit = 'comma'\ntype = 'flag'"), never),
        (renamed("/roles"), "`/roles` begins with a slash, but cannot be a nested claim"),
        (renamed("/a/b/c/d/e"), "`/a/b/c/d/e` begins with a slash"),
        (renamed("/provider_sub/a"), "`/provider_sub/a` begins with a slash"),
        (renamed("/cnf/jkt"), "`/cnf/jkt` is a claim of the protocol"),
        (
            format!("{}{}{both}", renamed("a"), renamed("/a/b")),
            "`/a/b` would be inside the claim `a`",
        ),
    ] {
        let found = complaints(&tables);
        assert!(found.iter().any(|message| message.starts_with(expected)), "{tables}: {found:?}");
    }
    for keys in ["from = '/resource_access'\nkeys = true", "from = '/address'\ntype = 'text'"] {
        compiled(&rule(&format!("{keys}\naction = 'keep'")));
    }
}

#[test]
fn a_call_to_a_resource_with_the_name_of_a_region_stays_here() {
    let tables =
        "[[resource]]\nid = 'a'\ncalls = [{ to = 'us-east' }]\n[[resource]]\nid = 'us-east'\n";
    let calls = &compiled(tables).policy.resources["a"].calls;
    assert_eq!(calls[0].to, Callee::Resource("us-east".to_owned()));
    let content =
        crate::content::RevisionContent { region: tables.to_owned(), files: BTreeMap::new() };
    assert_eq!(StandInCopy::new(&content).tables["resource"][0]["calls"][0]["to"], "us-east");
}

#[test]
fn only_single_proxies_forward_only_certificates() {
    for (from, to, expected) in [
        ("::ffff:127.0.0.6", "10.0.0.0/8", "`10.0.0.0/8` is not the IP address of one proxy"),
        ("::ffff:127.0.0.6", "0.0.0.0", "`0.0.0.0` is not the IP address of one proxy"),
        ("\"::ffff:127.0.0.6\"", "", "`certificate_forwarded_by` has no valid element"),
        ("certificate = \"certificate\"", "secret_hash_file = 'hashes'", "needs a client with a"),
    ] {
        let found = complaints(&GATEWAY.replace(from, to));
        assert!(found.iter().any(|message| message.contains(expected)), "{to}: {found:?}");
    }
}

#[test]
fn a_proxy_forwards_only_a_plain_uri_as_a_name() {
    for (name, expected) in [
        ("uri_name = 'spiffe://a/b'", None),
        ("uri_name = 'spiffe://a/b,c'", Some("needs a `uri_name` without semicolons")),
        ("dns_name = 'a.example'", Some("cannot be used with `dns_name`")),
    ] {
        let auth = format!("certificate_authority = 'certificate', {name}");
        let found = complaints(&GATEWAY.replace("certificate = \"certificate\"", &auth));
        let said = found.iter().find(|message| message.contains("`certificate_forwarded_by`"));
        assert_eq!(said.is_some(), expected.is_some(), "{name}: {found:?}");
        assert!(said.zip(expected).is_none_or(|(said, text)| said.contains(text)), "{found:?}");
    }
}

#[test]
fn a_plan_says_what_the_address_of_a_proxy_can_do() {
    let region = format!("{REGION_FILE}{PROVIDER}{GATEWAY}");
    let policy = compiled_with(&region, FEDERATION).unwrap().policy;
    let said = format!("{:?}", permits(&policy, None));
    assert!(said.contains("connects from 127.0.0.6 can act as the gateway `edge`"), "{said}");
}

#[test]
fn a_stand_in_gets_the_routes_of_a_gateway_but_trusts_none_of_its_proxies() {
    let host = "[[client.route]]\nhost = 'shop.example'\nresource = 'orders'\n";
    let region = format!("{REGION_FILE}{PROVIDER}{GATEWAY}{host}");
    let policy = compiled_with(&region, FEDERATION).unwrap().policy;
    let gateway = &policy.clients[&ClientId::new("edge")];
    assert_eq!(gateway.certificate_forwarded_by, [std::net::IpAddr::from([127, 0, 0, 6])]);
    assert_eq!(gateway.routes[0].name(), "shop.example/");
    let content = crate::content::RevisionContent { region, files: BTreeMap::new() };
    let copied = &StandInCopy::new(&content).tables["client"][0];
    assert_eq!(copied["route"][0]["host"], "shop.example");
    assert_eq!(copied.get("certificate_forwarded_by"), None);
}

#[test]
fn a_client_has_other_ids_at_each_provider() {
    let staff = "[[provider]]\naudience = [\"a\"]\nname = \"us-staff\"\nissuer = \"https://staff.example\"\n";
    let client = |ids: &str| {
        format!(
            "[[resource]]\nid = \"urn:a:b\"\n[[client]]\nid = \"a\"\ngrants = [\"token-exchange\"]\n\
             auth = {{ secret_hash_file = \"hashes\" }}\nresources = [\"urn:a:b\"]\n{ids}\n"
        )
    };
    let by_provider = "provider_ids = { global = [\"web\"] }";
    let policy = compiled(&format!("{staff}{}", client(by_provider))).policy;
    let ids = &policy.clients[&ClientId::new("a")].provider_ids;
    assert_eq!(ids.at("global"), Some(&["web".to_owned()][..]));
    assert_eq!(ids.at("us-staff"), Some(&[][..]));
    let all = "`a` may exchange every token of";
    for (providers, ids, expected) in [
        ("", "", None),
        ("", "provider_ids = [\"web\"]", None),
        (staff, by_provider, None),
        ("", "provider_ids = [\"*\"]", Some(all)),
        (staff, "provider_ids = { us-staff = [\"*\"] }", Some(all)),
        ("", "provider_ids = { partner = [\"a\"] }", Some("`partner` is not a provider")),
    ] {
        let found = complaints(&format!("{providers}{}", client(ids)));
        let is_expected = match (found.as_slice(), expected) {
            ([], None) => true,
            ([one], Some(expected)) => one.starts_with(expected),
            _ => false,
        };
        assert!(is_expected, "{providers}{ids}: {found:?}");
    }
}

#[test]
fn login_that_no_logout_ends_causes_a_warning() {
    let warnings = |region: &str| {
        let compiled =
            compiled_with(region, FEDERATION).unwrap_or_else(|f| panic!("{}", rendered(&f)));
        compiled
            .warnings
            .iter()
            .filter(|d| d.message.contains("so refresh tokens stay valid"))
            .count()
    };
    let kept = EXAMPLES[1].replace(
        "provider_ids = [\"gateway\"]",
        "refresh_for = \"8h\"\nprovider_ids = [\"gateway\"]",
    );
    assert_eq!([warnings(EXAMPLES[1]), warnings(&kept)], [0, 1]);
    let heard = kept.replace("[[provider]]", "[[provider]]\nlogout_audience = [\"exequatur-eu\"]");
    assert_eq!(warnings(&heard), 0);
}

#[test]
fn remote_database_needs_a_verified_certificate() {
    let weak = "another server could pose as the database";
    for (url, expected) in [
        ("node@db.example/region", ""),
        ("node@db.example/region?sslmode=verify-full", ""),
        ("node@db.example/region?sslmode=require", weak),
        ("node@db.example:5432/region?application_name=a&sslmode=DISABLE", weak),
        ("node@db.example/region?sslmode=verify-ca", weak),
        ("node@127.0.0.1:5432,db.example:5433/region?sslmode=require", weak),
        ("node@[2001:db8::7]:5432/region?sslmode=prefer", weak),
        ("node@127.0.0.1/region?host=db.example&sslmode=prefer", weak),
        ("node@127.0.0.1:5432/region?sslmode=disable", ""),
        ("node@[::1]/region?sslmode=disable", ""),
        ("node@%2Frun%2Fpostgresql/region?sslmode=disable", ""),
        ("/region?host=/run/postgresql&sslmode=disable", ""),
        ("node@db.example/region?sslmode=full", "`full` is not a value of `sslmode`"),
    ] {
        let region = REGION_FILE.replace("sqlite:region.db", &format!("postgres://{url}"));
        let found = match compiled_with(&format!("{region}{PROVIDER}"), FEDERATION) {
            Ok(compiled) => compiled.warnings,
            Err(found) => found,
        };
        let found = rendered(&found);
        assert_eq!(found.is_empty(), expected.is_empty(), "{url}: {found}");
        assert!(found.contains(expected), "{url}: {found}");
    }
}

#[test]
fn clients_with_certificates_need_a_listener_that_asks_for_them() {
    let client = |auth: &str| format!("[[client]]\nid = \"a\"\ngrants = []\nauth = {{ {auth} }}\n");
    let tls = "mtls = \"0.0.0.0:9443\"\ntls = { certificate = \"c\", private_key = \"k\" }";
    let with = |listen: &str, auth: &str| {
        let file = REGION_FILE.replace("plain_http = true", listen);
        compiled_with(&format!("{file}{PROVIDER}{}", client(auth)), FEDERATION)
    };
    let known = |auth: &str| {
        let policy = with(tls, auth).unwrap_or_else(|found| panic!("{}", rendered(&found))).policy;
        assert_eq!(policy.certificate_base.as_deref(), Some("https://eu-central.id.example:9443"));
        let ClientAuth::Certificate(known) = &policy.clients[&ClientId::new("a")].auth else {
            panic!()
        };
        known.clone()
    };
    let der = CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).unwrap().to_vec();
    let itself = KnownCertificate::Itself(vec![sha256(&der)]);
    assert_eq!(known("certificate = \"certificate\""), itself);
    let signed = |name| KnownCertificate::SignedFor { authorities: vec![der.clone()], name };
    let authority = "certificate_authority = \"certificate\"";
    let dns = CertificateName::Dns("a.example".to_owned());
    assert_eq!(known(&format!("{authority}, dns_name = \"a.example\"")), signed(dns));
    let uri = CertificateName::Uri("spiffe://a".to_owned());
    assert_eq!(known(&format!("{authority}, uri_name = \"spiffe://a\"")), signed(uri));

    let plain = "plain_http = true\nmtls = \"127.0.0.1:9443\"";
    let fixed_port = "`mtls` needs a fixed port, because the metadata publishes it";
    for (listen, auth, expected) in [
        (tls, "certificate = \"three\"", "the file has 3 certificates, expected 1 to 2"),
        (tls, "certificate = \"empty\"", "the file has 0 certificates, expected 1 to 2"),
        (tls, "certificate = \"damaged\"", "certificate 2 of the file cannot be read"),
        (tls, authority, "`certificate_authority` needs exactly one of `dns_name` and `uri_name`"),
        (
            tls,
            "certificate = \"certificate\", uri_name = \"a\"",
            "`uri_name` cannot be used with `certificate`",
        ),
        (
            tls,
            "secret_hash_file = \"hashes\", dns_name = \"a\"",
            "`dns_name` cannot be used with `secret_hash_file`",
        ),
        (
            plain,
            "certificate = \"certificate\"",
            "clients cannot authenticate with certificates over plain HTTP",
        ),
        (
            "plain_http = true",
            "certificate = \"certificate\"",
            "no listener accepts this client's certificate",
        ),
        (&tls.replace(":9443", ":0"), "certificate = \"certificate\"", fixed_port),
        (
            &tls.replace(":9443", ":8443"),
            "certificate = \"certificate\"",
            "`mtls` and `public` cannot both listen on port 8443",
        ),
    ] {
        let found = with(listen, auth).unwrap_err();
        assert!(found.iter().any(|finding| finding.message == expected), "{}", rendered(&found));
    }
}

#[test]
fn only_an_explicit_key_opens_the_operations_listener_to_other_machines() {
    let with = |listen: &str| {
        let file =
            REGION_FILE.replace("plain_http = true", &format!("plain_http = true\n{listen}"));
        match compiled_with(&format!("{file}{PROVIDER}"), FEDERATION) {
            Ok(compiled) => vec![compiled.settings.listen.operations.to_string()],
            Err(found) => found.into_iter().map(|finding| finding.message).collect(),
        }
    };
    assert_eq!(with("operations = \"[::1]:9090\""), ["[::1]:9090"]);
    for address in ["0.0.0.0:9090", "[::]:9090", "10.0.0.7:9090"] {
        let operations = format!("operations = \"{address}\"");
        let message =
            "other machines can reach `operations`, which answers every client without TLS";
        assert_eq!(with(&operations), [message], "{address}");
        assert_eq!(with(&format!("{operations}\noperations_public = true")), [address]);
    }
    let taken = "`operations` and `public` cannot both listen on port 8443";
    assert_eq!(with("operations = \"127.0.0.1:8443\""), [taken]);
}

#[test]
fn opaque_tokens_need_a_client_that_can_introspect() {
    let resource = |rest: &str| format!("[[resource]]\nid = \"urn:a:b\"\n{rest}\n");
    let asks = "introspect_as = [\"a\"]";
    let client = "[[client]]\nid = \"a\"\ngrants = []\nauth = { secret_hash_file = \"hashes\" }";
    let form = |text: &str| {
        let compiled = compiled(&format!("{}{client}", resource(&format!("{text}\n{asks}"))));
        compiled.policy.resources["urn:a:b"].form
    };
    assert_eq!(form(""), TokenForm::Jwt);
    assert_eq!(form("token = \"jwt\""), TokenForm::Jwt);
    assert_eq!(form("token = \"wrapped\"\nintrospect_in = [\"us-east\"]"), TokenForm::Wrapped);
    assert_eq!(form("token = \"opaque\""), TokenForm::Opaque);
    for (rest, expected) in [
        (
            "token = \"opaque\"".to_owned(),
            "no client could introspect opaque tokens for this service",
        ),
        (
            "token = \"wrapped\"".to_owned(),
            "no client could introspect wrapped tokens for this service",
        ),
        (
            format!("token = \"opaque\"\nintrospect_in = [\"us-east\"]\n{asks}"),
            "other regions cannot introspect opaque tokens",
        ),
    ] {
        let found = complaints(&format!("{}{client}", resource(&rest)));
        assert!(found.iter().any(|message| message == expected), "{rest}: {found:?}");
    }
}

#[test]
fn readers_of_sealed_trailers_are_other_regions() {
    let resource =
        |readers: &str| format!("[[resource]]\nid = \"urn:a:b\"\nintrospect_in = [{readers}]\n");
    let CompiledConfig { policy, .. } = compiled(&resource("\"us-east\", \"ap-southeast\""));
    assert_eq!(policy.region_number.number(), 1);
    for (readers, expected) in [
        ("\"us-eats\"", "`us-eats` is not a region of the federation, so this has no effect"),
        ("\"eu-central\"", "`eu-central` is this region, which can always introspect its tokens"),
        ("\"us-east\", \"us-east\"", "`us-east` is listed twice"),
    ] {
        assert_eq!(complaints(&resource(readers)), [expected]);
    }
    let many = complaints(&resource(&["\"us-east\""; 5].join(",")));
    assert!(many.contains(&"`introspect_in` can list at most 4 regions".to_owned()), "{many:?}");
}

#[test]
fn other_regions_introspect_no_token_whose_claims_they_could_read() {
    let tables = |keys: &str| {
        format!(
            "[[claim]]\nfrom = '/team'\nclass = 'organisation'\naction = 'keep'\n\
             [[client]]\nid = 'a'\ngrants = []\nauth = {{ secret_hash_file = 'hashes' }}\n\
             [[resource]]\nid = 'urn:a:b'\nclaims = ['team']\nintrospect_as = ['a']\n{keys}"
        )
    };
    assert_eq!(
        complaints(&tables("introspect_in = ['us-east']")),
        ["other regions would read the user's claims in the tokens that they introspect"]
    );
    // The hint names these two ways out.
    compiled(&tables("introspect_in = ['us-east']\ntoken = 'wrapped'"));
    compiled(&tables(""));
}

#[test]
fn a_stand_in_abroad_needs_a_legal_basis_an_owner_and_a_last_day() {
    let with = |entry: &str| {
        let named = REGION_FILE.replace("[listen]", &format!("stand_ins.{entry}\n[listen]"));
        compiled_with(&(named + PROVIDER), FEDERATION)
    };
    let is_error = |found: &Diagnostic| found.severity == Severity::Error;
    let error = |entry: &str| with(entry).unwrap_err().into_iter().find(is_error).unwrap();
    let refused = error("us-east = 'US'");
    assert_eq!(refused.path, "region.stand_ins.us-east");
    assert!(refused.message.contains("whole global tokens of users of EU in US"), "{refused}");

    let hint = refused.hint.unwrap();
    let entry = hint.strip_prefix("write ").unwrap().replace("YYYY-MM-DD", "2099-12-31");
    let stand_ins = with(&entry).unwrap().policy.stand_ins;
    assert!(stand_ins.iter().map(ToString::to_string).eq(["us-east"]));
    for (from, to, expected) in [
        ("standard-clauses", "same-jurisdiction", "needs a legal basis for another jurisdiction"),
        ("legal_basis = { code = \"standard-clauses\" }, ", "", "`legal_basis` is missing"),
        ("owner = \"privacy-office\", ", "", "`owner` is missing"),
        (", expires = 2099-12-31", "", "`expires` is missing"),
    ] {
        let found = error(&entry.replace(from, to));
        assert!(found.message.contains(expected), "{found}");
    }
    assert_eq!(with("eu-west = 'EU'").unwrap().policy.stand_ins.len(), 1);
    assert_eq!(explain("region.stand_ins.NAME.owner").unwrap()[0].absent, None);
}

#[test]
fn only_a_server_outside_the_federation_gets_its_jurisdiction_from_the_border() {
    let border = |to: &str, jurisdiction: &str, code: &str| {
        format!(
            "[[client]]\nid = 'a'\ngrants = ['token-exchange']\nauth = {{ secret_hash_file = 'hashes' }}\n\
             [[border]]\nid = 't'\nto = '{to}'\njurisdiction = '{jurisdiction}'\n\
             clients = {{ a = 'b' }}\npurposes = ['support']\nlegal_basis = {{ code = '{code}' }}\n\
             limits = {{ ttl = '60s', expires = 2099-12-31 }}\nowner = 'privacy-office'\n"
        )
    };
    let server = "https://login.travel.example";
    let flows = compiled(&border(server, "CH", "contract")).flows;
    let flow = flows.iter().find(|flow| flow.receiver.name.starts_with(server)).unwrap();
    assert_eq!(flow.receiver.jurisdiction.as_ref().unwrap().to_string(), "CH");
    compiled(&border(server, "EU", "same-jurisdiction"));
    assert_eq!(
        complaints(&border(server, "CH", "same-jurisdiction")),
        ["the region and the destination are in different jurisdictions"]
    );
    assert_eq!(
        complaints(&border("us-east", "EU", "contract")),
        ["`jurisdiction` is only for servers outside the federation"]
    );
}

#[test]
fn a_guarantee_names_claims_and_the_jurisdiction_of_the_region() {
    for (keys, path, expected) in [
        ("outside = ['EU']", "never[0]", "the guarantee names no claim and no class"),
        ("claims = ['/email']", "never[0]", "`outside` is missing"),
        ("claims = ['/email']\noutside = ['CH']", "never[0].outside", "every claim in EU"),
        ("classes = ['contact']\noutside = []", "never[0].outside", "every claim in EU"),
        ("classes = ['contact']\noutside = ['EU', 'E U']", "never[0].outside[1]", "is not a name"),
        (
            "claims = ['/email']\noutside = ['EU']\nexcept = ['age-ovr']",
            "never[0].except[0]",
            "did you mean `age-over`?",
        ),
    ] {
        let text = format!("{REGION_FILE}{PROVIDER}[[never]]\n{keys}\n");
        let found = compiled_with(&text, FEDERATION).unwrap_err();
        assert_eq!(found.iter().map(|error| &error.path).collect::<Vec<_>>(), [path], "{keys}");
        assert!(rendered(&found).contains(expected), "{}", rendered(&found));
    }
    let valid = compiled("[[never]]\nclaims = ['/email']\noutside = ['CH', 'EU']\n");
    assert_eq!(valid.guarantees[0].to_string(), "`/email` never leaves CH and EU");
}

/// Returns two services of which the first calls the second, and the client of the first. `calls`
/// are the keys of the call, and `rest` further tables.
fn chain(calls: &str, rest: &str) -> String {
    format!(
        r#"
        [[client]]
        id     = "a-api"
        grants = ["token-exchange"]
        auth   = {{ private_key_jwt = "ok" }}
        [[resource]]
        id     = "urn:x:b"
        scopes = ["b:read"]
        [[resource]]
        id          = "urn:x:a"
        scopes      = ["a:read", "a:write"]
        exchange_as = ["a-api"]
        [[resource.calls]]
        {calls}
        {rest}
        "#
    )
}

#[test]
fn a_service_lists_the_services_that_it_calls() {
    let call = "to = \"urn:x:b\"\nscopes = { \"a:read\" = [\"b:read\"] }";
    let CompiledConfig { policy, warnings, .. } = compiled(&chain(call, ""));
    assert_eq!(warnings, []);
    let resource = &policy.resources["urn:x:a"];
    assert_eq!(resource.exchange_as, [ClientId::new("a-api")]);
    let [call] = resource.calls.as_slice() else { panic!("{:?}", resource.calls) };
    assert_eq!(call.to, Callee::Resource("urn:x:b".to_owned()));
    assert_eq!(call.given("a:read"), Some(["b:read".to_owned()].as_slice()));
    assert_eq!(call.given("a:write"), None);
}

/// Returns services that each call the next one, `last` of them calls in all.
fn row(last: usize) -> String {
    let service = |n: usize| {
        let calls = format!("calls = [{{ to = \"urn:x:{}\" }}]\nexchange_as = [\"api\"]", n + 1);
        let calls = if n < last { calls } else { String::new() };
        format!("[[resource]]\nid = \"urn:x:{n}\"\n{calls}\n")
    };
    let client = "[[client]]\nid = \"api\"\ngrants = [\"token-exchange\"]\n\
                  auth = { private_key_jwt = \"ok\" }\n";
    (0..=last).map(service).collect::<String>() + client
}

#[test]
fn a_call_that_no_chain_can_make_is_reported() {
    let scopes = "scopes = { \"a:read\" = [\"b:read\"] }";
    let to = |target: &str| format!("to = \"{target}\"\n{scopes}");
    let b = to("urn:x:b");
    for (tables, expected) in [
        (chain(&to("urn:x:c"), ""), "`urn:x:c` is neither a resource of this region nor another"),
        (chain("to = \"urn:x:a\"", ""), "a service does not call itself"),
        (chain("to = \"eu-central\"", ""), "it is this region"),
        (chain("to = \"https://us-east.id.example\"", ""), "it is the issuer of a region"),
        (chain("to = \"us-east\"", ""), "no border goes to `us-east`"),
        (chain(&b, &format!("[[resource.calls]]\n{b}")), "two calls have the same target"),
        (chain(&b.replace("a:read", "a:raed"), ""), "`a:raed` is not a scope of this resource"),
        (chain(&b.replace("b:read", "b:write"), ""), "`b:write` is not a scope of the called"),
        (chain("to = \"urn:x:b\"", ""), "the call gives no scope of the called service"),
        (chain(&b, "").replace("[\"a-api\"]", "[\"b-api\"]"), "`b-api` is not a client of this"),
        (chain(&b, "").replace("exchange_as = [\"a-api\"]", ""), "no client may exchange tokens"),
        (chain(&b, "").replace("[\"token-exchange\"]", "[]"), "`a-api` does not have the grant"),
        (row(5), "a chain of calls that begins here is longer than 4"),
    ] {
        let found = complaints(&tables);
        let about = found.iter().filter(|message| message.contains(expected)).count();
        assert_eq!(about, 1, "{tables}\n{found:#?}");
    }
    assert_eq!(complaints(&row(4)), Vec::<String>::new());
}

#[test]
fn call_cycle_causes_a_warning() {
    let there = "[[resource]]\nid = \"urn:x:c\"\nexchange_as = [\"a-api\"]\n\
                 calls = [{ to = \"urn:x:d\" }]\n";
    let back = there.replace("urn:x:c", "urn:x:e").replace("urn:x:d", "urn:x:c");
    let back = back.replace("urn:x:e", "urn:x:d");
    let call = "to = \"urn:x:b\"\nscopes = { \"a:read\" = [\"b:read\"] }";
    let found = complaints(&chain(call, &format!("{there}{back}")));
    assert_eq!(found, ["calls lead back to this service; a chain ends after 4 calls"]);
}

/// The SHA-256 digests of both ids begin with b9eb19e1.
#[test]
fn clients_that_would_be_revoked_together_are_refused() {
    let client = |id: &str| {
        format!("[[client]]\nid = \"{id}\"\ngrants = []\nauth = {{ private_key_jwt = \"ok\" }}\n")
    };
    assert_eq!(ClientId::new("client-42702").number(), 0xb9eb_19e1);
    let found = complaints(&(client("client-42702") + &client("client-77027")));
    assert_eq!(found, ["`client-77027` would be revoked together with `client-42702`"]);
    let found = complaints(&(client("client-42702") + &client("client-42702")));
    assert_eq!(found, ["`client-42702` names a client, but is also a client"]);
}

#[test]
fn a_file_that_contradicts_itself_or_the_document_is_refused() {
    let issuer = "issuer       = \"https://us-east.id.example\"";
    for (from, to, expected) in [
        ("https://us-east.id", "https://eu-central.id", "`eu-central` has this issuer"),
        ("\"us-east\"", "'moon'", "the federation has no region `moon`"),
        (issuer, &format!("{issuer}\nfederation = 'other'"), "is named `example`"),
        (issuer, &format!("{issuer}\nstand_ins.us-east = 'US'"), "cannot stand in for itself"),
        (issuer, &format!("{issuer}\nca = 'private'"), "expected PEM blocks"),
        ("from = \"/home_region\", ", "", "`values` and `missing` need `from`"),
        ("values = [\"us\"], ", "", "`from` needs `values`"),
        ("[\"api://exequatur-us\"]", "[]", "`audience` is empty"),
    ] {
        let found =
            rendered(&compiled_with(&EXAMPLES[2].replacen(from, to, 1), FEDERATION).unwrap_err());
        assert!(found.contains(expected), "{expected}: {found}");
    }
}

#[test]
fn every_key_can_be_explained_and_a_misspelt_one_is_suggested() {
    for doc in keys() {
        assert!(explain(&doc.path).is_ok_and(|found| found.contains(&doc)), "{}", doc.path);
    }
    let post = &explain("provider.introspection.post").unwrap()[0];
    assert_eq!(
        (post.path.as_str(), post.absent.as_deref()),
        ("provider[].introspection.post", Some("false"))
    );
    assert!(explain("client").unwrap().len() > 10);
    assert_eq!(explain("listen.pubilc"), Err(Some("listen.public".to_owned())));
    assert_eq!(explain("zzzzzzzzzzzz"), Err(None));
}

#[test]
fn oversized_file_is_refused_unread() {
    let text = format!("# {}\n{REGION_FILE}", "x".repeat(FILE_BYTES_MAX));
    let found = compiled_with(&text, FEDERATION).unwrap_err();
    assert_eq!(found.len(), 1);
    assert!(found[0].message.contains("larger than"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn arbitrary_text_never_panics(text in "[\\[\\]{}=.,\"a-z0-9\n #é]{0,200}") {
        prop_assert!(compiled_with(&text, FEDERATION).is_err());
        prop_assert!(FederationDocument::parse(&text).is_err());
    }

    /// Removes a line, repeats a line, or removes a character. Findings must then point into the
    /// file.
    #[test]
    fn a_damaged_example_gets_findings_that_point_into_it(
        example in 0_usize..3, line in 0_usize..160, kind in 0_u8..3,
    ) {
        let mut lines: Vec<String> = EXAMPLES[example].lines().map(str::to_owned).collect();
        let line = line % lines.len();
        match kind {
            0 => drop(lines.remove(line)),
            1 => lines.insert(line, lines[line].clone()),
            _ => drop(lines[line].pop()),
        }
        let text = lines.join("\n");
        let count = text.lines().count().max(1);
        let found = match compiled_with(&text, FEDERATION) {
            Ok(compiled) => compiled.warnings,
            Err(found) => found,
        };
        for finding in found {
            prop_assert!((1..=count + 1).contains(&finding.line), "{finding}");
            prop_assert!(finding.column >= 1 && !finding.message.is_empty());
        }
    }
}

#[test]
fn an_inbound_border_into_a_region_without_a_peer_port_is_reported() {
    let inbound_border =
        "[[inbound_border]]\nfrom = \"us-east\"\npurposes = [\"support\"]\nclaims = []";
    assert_eq!(
        complaints(inbound_border),
        [
            "this rule has no effect: without `listen.peer`, the region has no connection with others"
        ]
    );
}

#[test]
fn the_only_region_of_a_federation_needs_neither_cluster_nor_document() {
    let text = format!("{REGION_FILE}{PROVIDER}logout_audience = [\"exequatur-eu\"]\n");
    // The node's files are next to the database.
    for (database, location) in
        [("region.db", ""), ("/var/lib/exequatur/r.db", "/var/lib/exequatur/")]
    {
        let file =
            SourceFile { name: "x.toml".to_owned(), text: text.replace("region.db", database) };
        let found = compile(&file, None, &|_| Err(String::new()));
        let CompiledConfig { policy, settings, warnings, .. } =
            found.unwrap_or_else(|found| panic!("{}", rendered(&found)));
        assert_eq!(warnings, []);
        let numbers: Vec<_> =
            policy.region_numbers.iter().map(|(id, n)| (id.as_str(), n.number())).collect();
        assert_eq!(numbers, [("eu-central", 1)]);
        let beside = |file: &str| format!("{location}{file}");
        let ClusterSettings { name, directory, rollback_guard, address, tls, .. } =
            settings.cluster;
        assert_eq!(name, None);
        assert_eq!(cluster_settings(&file).unwrap().directory, beside("cluster"));
        assert_eq!(
            (directory, rollback_guard),
            (beside("cluster"), beside("cluster.rollback_guard"))
        );
        assert_eq!((address, tls, settings.listen.peer), (None, None, None));
        assert_eq!(settings.listen.admin, None);
    }
}

#[test]
fn the_name_of_a_machine_is_checked() {
    let compiled = |name: &str| {
        compiled_with(&format!("{REGION_FILE}[cluster]\nname = \"{name}\"\n{PROVIDER}"), FEDERATION)
    };
    let named = compiled("eu-2").unwrap_or_else(|found| panic!("{}", rendered(&found)));
    assert_eq!(named.settings.cluster.name.unwrap().as_str(), "eu-2");
    let refused = rendered(&compiled("eu 2").map(drop).unwrap_err());
    assert!(refused.contains("`eu 2` is not valid"), "{refused}");
}

#[test]
fn a_region_without_others_grows_with_a_peer_port_alone() {
    let region = |url: &str, cluster: &str| {
        let region = REGION_FILE.replace("[listen]", "[listen]\npeer = \"0.0.0.0:8445\"");
        let region = region.replace("sqlite:region.db", url);
        format!("{region}[cluster]\n{cluster}{PROVIDER}logout_audience = [\"exequatur-eu\"]\n")
    };
    let address = "address = \"eu1.example:8445\"\n";
    let found = compiled_with(&region("postgres://localhost/eu", address), FEDERATION);
    let compiled = found.unwrap_or_else(|found| panic!("{}", rendered(&found)));
    assert_eq!(compiled.warnings, []);
    let here = &compiled.policy.region;
    assert!(compiled.federation.is_alone(here));
    assert_eq!(compiled.settings.cluster.address.as_deref(), Some("eu1.example:8445"));
    for (address, fault) in [
        ("eu1", "the port is missing"),
        ("eu 1:8445", "the host is neither a name nor an address"),
        ("eu1:0", "the port is not a number from 1 to 65535"),
    ] {
        let address = format!("address = \"{address}\"");
        let found = compiled_with(&region("sqlite:region.db", &address), FEDERATION).unwrap_err();
        assert!(found.iter().any(|diagnostic| diagnostic.message.contains(fault)), "{found:?}");
    }
}

#[test]
fn logouts_are_forwarded_to_known_regions_over_secure_connections() {
    let audience = "logout_audience = [\"exequatur-eu\"]\n";
    let to = |regions: &str| format!("forward_logouts = {{ {regions} }}\n");
    for (regions, expected) in [
        (
            "us-eats = \"https://us.example/logout\"",
            "`us-eats` is not a region of the federation, so this has no effect",
        ),
        (
            "us-east = \"http://us.example/logout\"",
            "`http://us.example/logout` is not acceptable: it is neither an https URL nor an http URL on loopback",
        ),
    ] {
        assert_eq!(complaints(&format!("{audience}{}", to(regions))), [expected]);
    }
    let us = to("us-east = \"https://us.example/logout\"");
    let deaf = "`forward_logouts` needs `logout_audience`";
    assert_eq!(complaints(&us), [deaf]);
    let flows = compiled(&format!("{audience}{us}")).flows;
    let forwarded =
        flows.iter().filter(|flow| flow.path == crate::flows::FlowPath::ForwardedLogout);
    let receivers: Vec<&str> = forwarded.map(|flow| flow.receiver.name.as_str()).collect();
    assert_eq!(receivers, ["us-east"]);
}

#[test]
fn lists_are_published_at_least_as_often_as_fetched() {
    let settings = compiled("[status_list]\nttl = \"5s\"\npublish_every = \"1s\"").settings;
    let seconds = [settings.status_list.ttl, settings.status_list.publish_every].map(Ttl::seconds);
    assert_eq!(seconds, [5, 1]);
    for (table, complaint) in [
        ("ttl = \"0s\"", "`ttl` must be 1s to 1h"),
        ("ttl = \"2h\"", "`ttl` must be 1s to 1h"),
        ("publish_every = \"0s\"", "`publish_every` must be 1s to 60s"),
        ("ttl = \"1h\"\npublish_every = \"61s\"", "`publish_every` must be 1s to 60s"),
        ("ttl = \"5s\"", "`publish_every` must not be longer than `ttl`"),
    ] {
        let found = complaints(&format!("[status_list]\n{table}"));
        assert!(found.iter().any(|message| message == complaint), "{table}: {found:?}");
    }
}

#[test]
fn replaced_key_outlives_the_tokens_it_signed() {
    let settings =
        compiled("[keys.access_token]\nrotate_every = \"1h\"\noverlap = \"70m\"").settings;
    assert_eq!(
        [settings.keys.rotate_every, settings.keys.overlap].map(Ttl::seconds),
        [3_600, 4_200]
    );
    let overlap = "`overlap` must be 70m to 30d, because tokens can be valid for 1h";
    for (line, complaint) in [
        ("overlap = \"69m\"", overlap),
        ("overlap = \"31d\"", overlap),
        ("rotate_every = \"59m\"", "`rotate_every` must be 1h to 365d"),
        ("rotate_every = \"366d\"", "`rotate_every` must be 1h to 365d"),
    ] {
        assert_eq!(complaints(&format!("[keys.access_token]\n{line}")), [complaint], "{line}");
    }
}

#[test]
fn overlap_that_slows_rotation_is_refused() {
    let table =
        |overlap| format!("[keys.access_token]\nrotate_every = \"1h\"\noverlap = \"{overlap}\"");
    assert!(complaints(&table("7h")).is_empty());
    let found = compiled(&table("14h")).objections;
    assert_eq!(found.len(), 1, "{}", rendered(&found));
    assert!(found[0].message.starts_with("keys are replaced every 7200s, and not every 3600s"));
}

#[test]
fn provider_needs_keys_or_introspection() {
    let asked = |name: &str, rest: &str| {
        format!(
            "[[provider]]\naudience = [\"a\"]\nname = \"{name}\"\nissuer = \"https://{name}.example\"\n{rest}introspection = {{ \
             endpoint = \"https://{name}.example/introspect\", client_id = \"eu\", secret_file = \"s\" }}\n"
        )
    };
    let both = format!("{REGION_FILE}{}{}", asked("global", ""), asked("us-staff", ""));
    let found = compiled_with(&both, FEDERATION).unwrap_err();
    let only_one =
        "only one provider can have `introspection`: an opaque token does not name its issuer";
    assert!(found.iter().any(|finding| finding.message == only_one), "{}", rendered(&found));
    let found = complaints(&asked("us-staff", "algorithms = [\"ES256\"]\n"));
    let signed = "`algorithms` cannot be used with `introspection`";
    assert!(found.iter().any(|message| message == signed), "{found:?}");
    let plain = asked("us-staff", "");
    let settings = "secret_file = \"s\", post = true, audience_optional = true";
    for (file, is_set) in
        [(plain.clone(), false), (plain.replace("secret_file = \"s\"", settings), true)]
    {
        let CompiledConfig { policy, settings, .. } = compiled(&file);
        let provider = policy.introspected_provider().unwrap();
        assert_eq!((provider.name.as_str(), provider.audience_optional), ("us-staff", is_set));
        let introspection = settings.providers[&provider.issuer].introspection.as_ref().unwrap();
        assert_eq!(introspection.post, is_set);
    }
}

#[test]
fn a_password_in_the_query_of_a_database_is_refused_and_not_shown() {
    for query in
        ["password=hunter2", "sslmode=verify-full&sslpassword=hunter2", "%70assword=hunter2"]
    {
        let url = format!("postgres://u@127.0.0.1/d?{query}");
        let region = REGION_FILE.replace("sqlite:region.db", &url) + PROVIDER;
        let found = rendered(&compiled_with(&region, FEDERATION).unwrap_err());
        assert!(found.contains("contains a password") && !found.contains("hunter2"), "{found}");
    }
}

#[test]
fn an_empty_list_of_countries_is_an_error() {
    let rule = "[[claim]]\nfrom = \"/address\"\nclass = \"location\"\nto = \"country\"\n\
                action = { coarsen = \"country\", countries = [] }\n";
    let found = complaints(rule);
    assert!(
        found.iter().any(|message| message.contains("`countries` is missing or empty")),
        "{found:?}"
    );
}

/// Returns the place of the keys of each `iss` of a provider with these lines.
fn key_locations(lines: &str) -> Result<Vec<(String, KeyLocation)>, String> {
    let text = format!("{REGION_FILE}[[provider]]\naudience = [\"a\"]\nname = \"global\"\n{lines}");
    let providers =
        compiled_with(&text, FEDERATION).map_err(|found| rendered(&found))?.settings.providers;
    Ok(providers.into_iter().map(|(iss, fetch)| (iss, fetch.keys)).collect())
}

#[test]
fn a_transmitter_whose_events_would_match_nobody_is_an_error() {
    for (provider, events, error) in [
        ("", r#"subject_formats = ["email"]"#, "an e-mail address would match no user"),
        (r#"preset = "adfs""#, "", "list the formats that have it in `subject_formats`"),
        (r#"preset = "google""#, "session_ids = true", "name no session"),
        ("", r#"issuer = "https://b/{tenant}""#, "must be used together"),
        ("", "forward = true", "`forward` needs `forward_logouts`"),
    ] {
        let table = "[provider.security_events]\naudience = [\"a\"]";
        let found =
            key_locations(&format!("issuer = \"https://a\"\n{provider}\n{table}\n{events}"));
        assert!(found.as_ref().is_err_and(|message| message.contains(error)), "{error}: {found:?}");
    }
}

#[test]
fn only_what_is_fetched_needs_https() {
    let of = |iss: &str, keys: &KeyLocation| (iss.to_owned(), keys.clone());
    let name = "http://adfs.example/adfs/services/trust";
    let url = "https://a.example/k?appid=1";
    let found = key_locations(&format!("issuer = \"{name}\"\njwks_uri = \"{url}\""));
    assert_eq!(found, Ok(vec![of(name, &KeyLocation::Url(url.to_owned()))]));
    let file = KeyLocation::File("k.json".to_owned());
    let found =
        key_locations("issuer = \"a\"\nissuer_aliases = [\"https://b\"]\njwks_file = \"k.json\"");
    assert_eq!(found, Ok(vec![of("a", &file), of("https://b", &file)]));
    let [a, b] = ["https://a", "https://b"].map(|url| KeyLocation::Discovery(url.to_owned()));
    let aliases = format!("[\"{name}\", \"http://localhost\", \"https://b\"]");
    let found = key_locations(&format!("issuer = \"https://a\"\nissuer_aliases = {aliases}"));
    let expected = [(name, &a), ("http://localhost", &a), ("https://a", &a), ("https://b", &b)];
    assert_eq!(found, Ok(expected.map(|(iss, keys)| of(iss, keys)).to_vec()));
}

#[test]
fn issuers_and_keys_that_cannot_be_used_are_errors() {
    let issuer = "issuer = \"https://a\"\n";
    let other = "[[provider]]\naudience = [\"a\"]\nname = \"us-staff\"\nissuer = \"https://b\"";
    for (lines, error) in [
        ("issuer = \"http://adfs.example\"".to_owned(), "name the keys with `jwks_uri` or"),
        ("issuer = \"https://a/{tenantid}\"".to_owned(), "The only placeholder is `{tenant}`"),
        (format!("{issuer}jwks_uri = \"http://keys.svc\""), "name it as `jwks_file`"),
        (format!("{issuer}jwks_uri = \"file:k.json\""), "name it as `jwks_file`"),
        (format!("{issuer}jwks_file = \"k\"\njwks_uri = \"https://k\""), "cannot be used with"),
        (format!("{issuer}jwks_file = \"k\"\nbearer_token_file = \"t\""), "cannot be used with"),
        (format!("{issuer}issuer_aliases = [\"https://a\"]"), "lists the issuer `https://a` twice"),
        (format!("{issuer}issuer_aliases = [\"https://b\"]\n{other}"), "two providers have"),
        (format!("{issuer}issuer_aliases = [\"https://us-east.id.example\"]"), "of a region"),
        (
            "issuer = \"https://a/{tenant}\"\ntenants = [\"t\"]\nissuer_aliases = [\"b\"]"
                .to_owned(),
            "must be used together",
        ),
    ] {
        let found = key_locations(&lines).unwrap_err();
        assert!(found.contains(error), "{lines}: {found}");
    }
}

#[test]
fn a_proxy_that_cannot_be_used_is_an_error() {
    let url = "url = \"http://proxy:3128\"\n";
    let valid = format!("[proxy]\n{url}no_proxy = [\".svc\", \"10.0.0.0/8\", \"::1\"]");
    assert_eq!(compiled(&valid).settings.proxy.unwrap().no_proxy.len(), 3);
    for (lines, error) in [
        ("url = \"proxy:3128\"".to_owned(), "is not the URL of an HTTP proxy"),
        ("url = \"socks5://proxy\"".to_owned(), "is not the URL of an HTTP proxy"),
        ("url = \"http://proxy:x\"".to_owned(), "is not the URL of an HTTP proxy"),
        ("url = \"http://ada:hunter2@proxy\"".to_owned(), "contains a user name or password"),
        (format!("{url}no_proxy = [\"*.svc\"]"), "is not a domain"),
        (format!("{url}no_proxy = [\"a.example:443\"]"), "is not a domain"),
        (format!("{url}no_proxy = [\"10.0.0.0/33\"]"), "is not a domain"),
    ] {
        let text = format!("{REGION_FILE}{PROVIDER}[proxy]\n{lines}");
        let found = rendered(&compiled_with(&text, FEDERATION).unwrap_err());
        assert!(found.contains(error) && !found.contains("hunter2"), "{lines}: {found}");
    }
}

/// Returns the findings about clients of a platform with these lines, each with this `auth`.
fn findings_about_jobs(provider: &str, auths: &[&str]) -> String {
    let client = |(number, auth)| {
        format!(
            "[[client]]\nid = \"job-{number}\"\ngrants = []\nauth = {{ provider = \"global\", {auth} }}\n"
        )
    };
    let clients: String = auths.iter().enumerate().map(client).collect();
    let text = format!(
        "{REGION_FILE}[[provider]]\naudience = [\"a\"]\nname = \"global\"\n{provider}\n{clients}"
    );
    let found = compiled_with(&text, FEDERATION)
        .map_or_else(|found| found, |compiled| [compiled.objections, compiled.warnings].concat());
    rendered(&found)
}

#[test]
fn a_client_is_not_open_to_every_job() {
    let own = "preset = \"workload\"\nissuer = \"https://ci.example\"";
    let prefix = |text: &str| format!("subject_prefix = \"{text}\"");
    let condition = |text: &str| format!("required_claims = [{{ {text} }}]");
    let every = "can be the start of every `sub`";
    for (auth, finding) in [
        (prefix(""), "the text is empty"),
        (prefix("repo:"), every),
        (prefix("r"), every),
        (prefix("://"), every),
        (prefix("system:serviceaccount:"), every),
        (prefix("spiffe://example.org/"), every),
        (prefix("spiffe://example.org/ns/"), every),
        (prefix("repo:octo-org/shop"), "is also the start of `repo:octo-org/shop-of-others`"),
        (prefix("repo:octo-org/*:"), "is no pattern"),
        (prefix("repo:a/") + ", subject = \"repo:a/b\"", "cannot be used with `subject`"),
        ("subject = \"repo:a/b:ref:refs/tags/v*\"".to_owned(), "= \"repo:a/b:ref:refs/tags/\""),
        ("required_claims = []".to_owned(), "`provider` needs `subject`"),
        (condition("at = \"/sub\", starts_with = \"repo:\""), "`provider` needs `subject`"),
        (condition("at = \"/iss\", equals = \"https://ci.example\""), "`provider` needs `subject`"),
        (condition("at = \"/protected\", equals = true"), "`provider` needs `subject`"),
        (condition("at = \"/branch\", equals = \"main\""), "no requirement names an id"),
    ] {
        let found = findings_about_jobs(own, &[&auth]);
        assert!(found.contains(finding), "{auth}: {found}");
    }
    let wide = prefix("repo:a/");
    let by_id = condition("at = \"/project_id\", equals = 1");
    for other in ["subject = \"repo:a/b\"", &prefix("repo:a/b:"), &by_id] {
        let found = findings_about_jobs(own, &[&wide, other]);
        assert!(found.contains("the same tokens would authenticate"), "{other}: {found}");
    }
    let found = findings_about_jobs(own, &[&wide, &prefix("repo:b/")]);
    assert!(!found.contains("error"), "{found}");
    let of_one = "preset = \"workload\"\nissuer = \"https://ci.example/org/7\"";
    assert!(findings_about_jobs(of_one, &[&prefix("org/7/project/")]).contains("only repeats"));
    let region = format!("{own}\nclient_assertion.audience = [\"https://us-east.id.example\"]");
    assert!(findings_about_jobs(&region, &[]).contains("is an address of the region `us-east`"));
}

#[test]
fn a_platform_for_everybody_needs_the_id_of_the_owner() {
    let missing = "does not name the owner";
    let prefix = "subject_prefix = \"organization:acme:\"";
    let shared = "issuer = \"https://agent.buildkite.com\"";
    let owner = "required_claims = [{ at = \"/organization_id\", equals = \"1\" }]";
    let alias = "issuer = \"https://ci.example\"\nissuer_aliases = [\"https://gitlab.com\"]";
    for (provider, auth, is_open) in [
        (format!("{shared}\npreset = \"workload\""), "subject = \"a\"", true),
        (format!("{shared}\npreset = \"workload\"\n{owner}"), prefix, false),
        (shared.to_owned(), prefix, true),
        (shared.to_owned(), &format!("{prefix}, {owner}"), false),
        (shared.to_owned(), "subject = \"a\"", false),
        (alias.to_owned(), "subject = \"a\"", true),
    ] {
        let found = findings_about_jobs(&provider, &[auth]);
        assert_eq!(found.contains(missing), is_open, "{provider} {auth}: {found}");
    }
}

#[test]
fn only_a_condition_that_names_pull_requests_accepts_them() {
    let claims = serde_json::json!({"repository_id": "1", "event_name": "pull_request"});
    for (condition, is_accepted) in [
        ("present = true", false),
        ("starts_with = 'p'", false),
        ("ends_with = 'request'", false),
        ("starts_with = 'pull_request'", true),
        ("one_of = ['push', 'pull_request']", true),
    ] {
        let text = format!(
            "{REGION_FILE}[[provider]]\naudience = [\"a\"]\nname = 'global'\npreset = 'github-actions'\nissuer = 'https://a'\n\
             required_claims = [{{ at = '/repository_id', equals = 1 }}, {{ at = '/event_name', {condition} }}]"
        );
        let policy = compiled_with(&text, FEDERATION).unwrap().policy;
        let unmet = policy.providers["https://a"].first_unmet_claim(claims.as_object().unwrap());
        assert_eq!(unmet.is_none(), is_accepted, "{condition}");
    }
}

#[test]
fn an_alias_on_another_server_gets_no_bearer_token() {
    let lines = "issuer_aliases = ['https://login.example.com/b', 'https://c', 'd']\nbearer_token_file = 't'";
    let providers = compiled(lines).settings.providers.into_iter();
    let without = providers.filter(|(_, fetch)| fetch.bearer_token_file.is_none());
    assert_eq!(without.map(|(iss, _)| iss).collect::<Vec<_>>(), ["https://c"]);
}
