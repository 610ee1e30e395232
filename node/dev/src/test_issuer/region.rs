//! The region of the test issuer. Its services and clients come from a region file. Everything else
//! is the same in every test: one provider, software keys, a new database, and loopback addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::{Ipv4Addr, SocketAddr},
};

use exequatur_core::time::Ttl;
use exequatur_policy::{
    claims::Pointer,
    client::{Client, ClientId, ProviderIds, SecretHash},
    config::{
        CompiledConfig, KeyLocation, Keys, Listen, NodeSettings, ProviderFetch, SourceFile,
        StatusLists, compile, secret_hash_text,
    },
    provider_subjects::ProviderSubjects,
    region_policy::{RegionPolicy, Resource},
    residency::ClaimRule,
    trust::{HomeRegion, Provider, ServicesHome, UserHome},
};
use exequatur_verify::jose::Algorithm;

use super::{PROVIDER, TestIssuerError};
use crate::kit::AUDIENCE;

/// The client that may get and introspect tokens for every service.
pub(super) const CLIENT: &str = "test-client";
/// The secret of every client. Only loopback addresses accept it.
pub(super) const SECRET: &str = "notASecretnotASecretnotASecretnotASecret123";
/// The member of global tokens with the claims of the regional token.
pub(super) const CLAIMS: &str = "claims";

/// The services of a test issuer that is started without a file.
const EXAMPLE_SERVICES: &str = r#"[[resource]]
id       = "https://api.example/orders"
audience = "orders"
scopes   = ["orders:read", "orders:write"]
claims   = ["roles"]
"#;

/// The tables that a file with services lacks.
const REGION: &str = r#"
[region]
name         = "local"
jurisdiction = "local"
issuer       = "http://127.0.0.1:8443"

[listen]
plain_http = true

[keys]
store = "software"
software = { file = "keys.sealed", passphrase_file = "passphrase" }

[store]
url = "sqlite:region.db"

[[provider]]
name   = "test"
preset = "keycloak"
issuer = "http://127.0.0.1:8444"
scopes = "policy"
"#;

/// The maximum time for which a service uses a status list, so that a test soon sees a change.
const LIST_TTL_MAX: Ttl = Ttl::from_seconds(5);
const LIST_PUBLISHED_EVERY: Ttl = Ttl::from_seconds(1);

/// Completes a file that contains only `[[resource]]` tables to the file of a region.
/// Returns `None` if the file describes a region itself.
pub(super) fn completed(services: &str) -> Option<String> {
    // The compiler reports this too.
    exequatur_policy::config::check_nesting(services).ok()?;
    let table = match services.parse::<toml::Table>() {
        Ok(table) if table.keys().all(|key| key == "resource") => table,
        // The compiler reports the error, with its line.
        Err(_) if !services.contains("[region]") => toml::Table::new(),
        Ok(_) | Err(_) => return None,
    };
    let mut region = format!("{services}\n{REGION}audience = [\"{AUDIENCE}\"]\n");
    // Writing to a string cannot fail.
    let classes: Vec<&str> = listed(&table, "acr").into_iter().collect();
    if !classes.is_empty() {
        // Writing to a `String` cannot fail.
        let _ = writeln!(region, "acr = {{ order = {} }}", toml::Value::from(classes));
    }
    for name in listed(&table, "claims") {
        let _ = write!(
            region,
            "\n[[claim]]\nfrom = \"/{CLAIMS}\"\nclass = \"technical\"\naction = \"rename\"\n\
             to = {}\nbytes_max = 1024\nitems_max = 256\n",
            toml::Value::from(name)
        );
    }
    let hash = secret_hash_text(&SecretHash::compute([0; 16], SECRET));
    for id in listed(&table, "introspect_as").into_iter().chain([CLIENT]).collect::<BTreeSet<_>>() {
        let _ = write!(
            region,
            "\n[[client]]\nid = {}\nauth = {{ secret_sha256 = [\"{hash}\"] }}\n\
             grants = [\"token-exchange\"]\n",
            toml::Value::from(id)
        );
    }
    Some(region)
}

/// Returns the values of this key of all services. A value is a text or a list of texts.
fn listed<'t>(table: &'t toml::Table, key: &str) -> BTreeSet<&'t str> {
    let services = table.get("resource").and_then(toml::Value::as_array).into_iter().flatten();
    let values = services.filter_map(|service| service.get(key));
    let texts = values.flat_map(|value| {
        value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
    });
    texts.filter_map(toml::Value::as_str).collect()
}

/// Returns the configuration of a region on loopback with the services and clients of `theirs`, or
/// with one example service. `provider_keys` is the URL of the keys that sign the global tokens.
pub(super) fn on_loopback(
    theirs: Option<CompiledConfig>,
    algorithm: Option<Algorithm>,
    public: SocketAddr,
    provider_keys: &str,
) -> Result<CompiledConfig, TestIssuerError> {
    let mut ours = template()?;
    let theirs = theirs.unwrap_or_else(|| ours.clone());
    // The ledger's only region has the name of theirs.
    if let Some(region) = ours.federation.regions.remove(&ours.policy.region) {
        ours.federation.regions.insert(theirs.policy.region.clone(), region);
    }
    let policy = policy(theirs.policy, ours.policy, format!("http://{public}"))?;
    let theirs = theirs.settings;
    let settings = ours.settings;
    let keys = |of| ProviderFetch { keys: KeyLocation::Url(provider_keys.to_owned()), ..of };
    let settings = NodeSettings {
        listen: Listen {
            public: Some(public),
            operations: (Ipv4Addr::LOCALHOST, 0).into(),
            ..settings.listen
        },
        keys: Keys {
            algorithm: algorithm.unwrap_or(theirs.keys.algorithm),
            of_resources: theirs.keys.of_resources,
            certificates: theirs.keys.certificates,
            ..settings.keys
        },
        status_list: StatusLists {
            ttl: theirs.status_list.ttl.min(LIST_TTL_MAX),
            publish_every: LIST_PUBLISHED_EVERY,
        },
        limits: theirs.limits,
        providers: settings
            .providers
            .into_values()
            .map(|of| (PROVIDER.to_owned(), keys(of)))
            .collect(),
        ..settings
    };
    Ok(CompiledConfig { policy, settings, ..ours })
}

/// Compiles the region of a test issuer without a file.
fn template() -> Result<CompiledConfig, TestIssuerError> {
    let text = completed(EXAMPLE_SERVICES).ok_or(TestIssuerError::Template)?;
    let region = SourceFile { name: "test-issuer".to_owned(), text };
    let compiled = compile(&region, None, &|_| Err("it names no file".to_owned()));
    compiled.map_err(|_| TestIssuerError::Template)
}

fn policy(
    theirs: RegionPolicy,
    ours: RegionPolicy,
    issuer: String,
) -> Result<RegionPolicy, TestIssuerError> {
    let id = ClientId::new(CLIENT);
    let test_client = ours.clients.get(&id).ok_or(TestIssuerError::Template)?;
    let known = |client: Client| Client {
        auth: test_client.auth.clone(),
        borders: Vec::new(),
        provider_ids: ProviderIds::Any,
        refresh_for: None,
        tenant: None,
        certificate_forwarded_by: Vec::new(),
        ..client
    };
    let all = Client {
        resources: theirs.resources.keys().cloned().collect(),
        ..known(test_client.clone())
    };
    let clients = theirs.clients.into_iter().map(|(id, client)| (id, known(client)));
    let clients: BTreeMap<ClientId, Client> = clients.chain([(id.clone(), all)]).collect();
    let resources = theirs.resources.into_iter().map(|(name, resource)| {
        let others = resource.introspect_as.into_iter().filter(|client| *client != id);
        let introspect_as = others.chain([id.clone()]).collect();
        let introspect_in = Vec::new();
        // The test's users stand for those of the region's provider.
        let provider_subjects = (resource.provider_subjects).map(|ids| ProviderSubjects {
            issuer: PROVIDER.to_owned(),
            tenant: None,
            ..ids
        });
        (
            name,
            Resource { introspect_as, introspect_in, provider_subjects, tenant: None, ..resource },
        )
    });
    let resources: BTreeMap<String, Resource> = resources.collect();
    let home = HomeRegion {
        people: UserHome::Fixed(theirs.region.clone()),
        services: ServicesHome::Refuse,
    };
    // A token has the class that its service requires.
    let classes: BTreeSet<&String> = resources.values().filter_map(|r| r.acr.as_ref()).collect();
    let acr_order: Vec<String> = classes.into_iter().cloned().collect();
    let providers = ours.providers.into_values().map(|provider| {
        let issuer = PROVIDER.to_owned();
        let home = home.clone();
        let acr_order = acr_order.clone();
        (issuer.clone(), Provider { iss: issuer.clone(), issuer, home, acr_order, ..provider })
    });
    let rule = ours.rules.first().ok_or(TestIssuerError::Template)?;
    Ok(RegionPolicy {
        region_issuers: BTreeMap::from([(theirs.region.clone(), issuer.clone())]),
        region_numbers: BTreeMap::from([(theirs.region.clone(), ours.region_number)]),
        region: theirs.region,
        jurisdiction: theirs.jurisdiction,
        issuer,
        providers: providers.collect(),
        rules: rules(&resources, rule),
        resources,
        client_numbers: clients.keys().map(ClientId::number).collect(),
        clients,
        access_token_ttl: theirs.access_token_ttl,
        freshness: theirs.freshness,
        ..ours
    })
}

/// Returns a rule for each claim of the services, which releases it as the test requests it.
fn rules(resources: &BTreeMap<String, Resource>, rule: &ClaimRule) -> Vec<ClaimRule> {
    let names: BTreeSet<&String> = resources.values().flat_map(|r| &r.claims).collect();
    let rules = names.into_iter().filter_map(|name| {
        let from = Pointer::new(&format!("/{CLAIMS}/{}", name.replace('/', "~1"))).ok()?;
        Some(ClaimRule { from: vec![from], to: name.clone(), ..rule.clone() })
    });
    rules.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compiled(services: &str) -> CompiledConfig {
        let region = SourceFile { name: "x.toml".to_owned(), text: completed(services).unwrap() };
        let compiled = compile(&region, None, &|_| Err(String::new()));
        compiled.unwrap_or_else(|findings| panic!("{findings:#?}"))
    }

    #[test]
    fn a_file_that_describes_a_region_is_not_completed() {
        for region in
            ["[region]\nname = \"eu\"\n", "[region]\nname = \"eu", "[keys]\nstore = \"pkcs11\"\n"]
        {
            assert!(completed(region).is_none(), "{region}");
        }
    }

    #[test]
    fn services_keep_their_settings_and_lose_their_ties_to_other_regions() {
        let services = r#"
            [[resource]]
            id            = "https://api.example/a"
            token         = "opaque"
            ttl           = "10m"
            acr           = "phishing-resistant"
            claims        = ["roles", "https://claims.example/rank"]
            introspect_as = ["a-api"]
        "#;
        let mut theirs = compiled(services);
        theirs.policy.certificate_base = Some("https://eu.example:8444".to_owned());
        let clients = theirs.policy.clients.values_mut();
        clients.for_each(|client| client.borders.push("eu-us".to_owned()));
        let public = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let ours = on_loopback(Some(theirs), Some(Algorithm::EdDsa), public, "http://127.0.0.1:2");
        let CompiledConfig { policy, settings, .. } = ours.unwrap();
        assert_eq!(policy.issuer, "http://127.0.0.1:1");
        assert_eq!((policy.home_elsewhere(), policy.certificate_base.as_deref()), (None, None));
        let service = &policy.resources["https://api.example/a"];
        assert_eq!(service.ttl, Some(Ttl::from_seconds(600)));
        assert_eq!(service.introspect_as, ["a-api", CLIENT].map(ClientId::new));
        assert_eq!(policy.providers[PROVIDER].acr_order, ["phishing-resistant"]);
        assert_eq!(policy.rules[0].from[0].as_str(), "/claims/https:~1~1claims.example~1rank");
        assert!(policy.clients.values().all(|client| client.borders.is_empty()));
        assert_eq!(settings.keys.algorithm, Algorithm::EdDsa);
        assert!(matches!(settings.providers[PROVIDER].keys, KeyLocation::Url(_)));
    }
}
