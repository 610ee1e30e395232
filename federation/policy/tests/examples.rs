//! Tests of the example configurations, and of the error messages for invalid ones.

use exequatur_policy::config::{CompiledConfig, Diagnostic, Severity, SourceFile, compile};
use exequatur_policy::federation::FederationDocument;

const FEDERATION: &str = include_str!("../../../region-configs/federation.json");

fn source(name: &str, text: &str) -> SourceFile {
    SourceFile { name: name.to_owned(), text: text.to_owned() }
}

fn read(path: &str) -> Result<Vec<u8>, String> {
    let text = match path {
        "clients/analytics-batch.jwks" => {
            include_str!("../../../region-configs/clients/analytics-batch.jwks")
        }
        "clients/catalogue-api.jwks" => {
            include_str!("../../../region-configs/clients/catalogue-api.jwks")
        }
        "clients/orders-api.jwks" => {
            include_str!("../../../region-configs/clients/orders-api.jwks")
        }
        "clients/orders-gateway.jwks" => {
            include_str!("../../../region-configs/clients/orders-gateway.jwks")
        }
        "clients/support-gateway-us.jwks" => {
            include_str!("../../../region-configs/clients/support-gateway-us.jwks")
        }
        _ => return Err("no such file".to_owned()),
    };
    Ok(text.as_bytes().to_vec())
}

#[cfg(test)]
fn compiled(name: &str, text: &str) -> Result<CompiledConfig, Vec<Diagnostic>> {
    compile(&source(name, text), Some(&FederationDocument::parse(FEDERATION).unwrap()), &read)
}

fn rendered(findings: &[Diagnostic]) -> String {
    findings.iter().map(|d| format!("{d}\n\n")).collect()
}

#[test]
fn every_example_compiles_without_a_warning() {
    let examples = [
        ("eu-central.toml", include_str!("../../../region-configs/eu-central.toml"), 3),
        ("eu-west.toml", include_str!("../../../region-configs/eu-west.toml"), 0),
        ("us-east.toml", include_str!("../../../region-configs/us-east.toml"), 3),
        ("ap-southeast.toml", include_str!("../../../region-configs/ap-southeast.toml"), 1),
    ];
    for (name, text, clients) in examples {
        let compiled = compiled(name, text).unwrap_or_else(|e| panic!("{name}:\n{}", rendered(&e)));
        assert_eq!(compiled.warnings, [], "{}", rendered(&compiled.warnings));
        assert_eq!(format!("{}.toml", compiled.policy.region), name);
        assert_eq!(compiled.policy.clients.len(), clients, "{name}");
        assert_eq!(compiled.policy.region_issuers.len(), 4);
        assert_eq!(compiled.federation.name, "example");
        let peers = name != "ap-southeast.toml";
        assert_eq!(compiled.settings.listen.peer.is_some(), peers, "{name}");
    }
}

#[test]
fn example_fails_over_within_its_jurisdiction() {
    let home = include_str!("../../../region-configs/eu-central.toml");
    let home = compiled("eu-central.toml", home).unwrap();
    let stand_in = include_str!("../../../region-configs/eu-west.toml");
    let stand_in = compiled("eu-west.toml", stand_in).unwrap();
    assert!(home.policy.stand_in_addresses.keys().eq([&stand_in.policy.region]));
    assert_eq!(home.description.profile.jurisdiction, stand_in.description.profile.jurisdiction);
}

#[test]
fn a_provider_with_tenants_becomes_exact_issuers() {
    let text = include_str!("../../../region-configs/us-east.toml");
    let policy = compiled("us-east.toml", text).unwrap().policy;
    let issuer = "https://login.microsoftonline.com/3f2b1c0d-9a8e-4d7c-b6f5-0e1d2c3b4a59/v2.0";
    let provider = policy.providers.get(issuer).unwrap();
    assert_eq!(provider.name, "us-staff");
    assert_eq!(provider.tenant.as_deref(), Some("3f2b1c0d-9a8e-4d7c-b6f5-0e1d2c3b4a59"));
}

#[test]
fn the_digest_of_the_policy_covers_file_document_and_the_keys_of_clients() {
    let text = include_str!("../../../region-configs/ap-southeast.toml");
    let digest = |region: &str, federation: &str, jwks: &'static str| {
        let read = move |_: &str| Ok(jwks.as_bytes().to_vec());
        let region = source("r", region);
        let federation = FederationDocument::parse(federation).unwrap();
        compile(&region, Some(&federation), &read).unwrap().policy.digest
    };
    let one = include_str!("../../../region-configs/clients/orders-api.jwks");
    let other = include_str!("../../../region-configs/clients/catalogue-api.jwks");
    let base = digest(text, FEDERATION, one);
    assert_eq!(base, digest(text, FEDERATION, one));
    assert_eq!(base, digest(&format!("{text}\n# a comment\n"), FEDERATION, one));
    assert_ne!(base, digest(&format!("{text}\n[status_list]\nttl = \"77s\"\n"), FEDERATION, one));
    assert_ne!(base, digest(text, &FEDERATION.replacen("https://", "https://other.", 1), one));
    assert_ne!(base, digest(text, FEDERATION, other));
}

/// Each case is a folder with an invalid file and its expected messages.
macro_rules! cases {
    ($file:literal: $($name:literal),+ $(,)?) => {
        [$((
            $name,
            include_str!(concat!("../testdata/config/", $name, "/", $file)),
            include_str!(concat!("../testdata/config/", $name, "/expected.txt")),
        )),+]
    };
}

fn assert_said(name: &str, answer: Result<CompiledConfig, Vec<Diagnostic>>, expected: &str) {
    let found = match answer {
        Ok(compiled) => compiled.warnings,
        Err(findings) => {
            assert!(findings.iter().any(|d| d.severity == Severity::Error), "{name}");
            findings
        }
    };
    let found = rendered(&found);
    assert!(found.trim() == expected.trim(), "{name} now says:\n{found}");
}

#[test]
fn broken_files_are_answered_with_every_error_at_once() {
    let cases = cases![
        "region.toml":
        "claim_rules_that_say_too_much",
        "clients_that_cannot_authenticate",
        "cluster_tables_that_lack_their_other_half",
        "cluster_that_is_stale_in_every_failover",
        "local_mode_that_never_begins",
        "names_that_nothing_has",
        "not_toml",
        "quasi_identifiers_leave_together",
        "regions_and_classes_that_lead_nowhere",
        "resources_that_are_laxer_than_their_region",
        "secrets_in_the_file_are_not_shown",
        "unknown_missing_and_ill_typed_keys",
    ];
    for (name, text, expected) in cases {
        assert_said(name, compiled("region.toml", text), expected);
    }
}
