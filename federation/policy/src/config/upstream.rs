//! `[[upstream]]`: the global issuers that a region trusts, and the format of their tokens.

use std::collections::BTreeMap;

use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_verify::jose::VerifiableAlgorithm;
use toml::de::DeValue;

use super::{
    diagnostic::{Location, Report, meant},
    federation::Federation,
    preset::preset,
    profile,
    settings::{UpstreamFetch, UpstreamIntrospection},
    table::{At, Table, texts_of},
    uri, workload,
};
use crate::trust::{ScopeRule, Upstream};

/// The placeholder for the tenant in an issuer template.
const TENANT: &str = "{tenant}";
/// The keys that apply only to signed tokens.
const SIGNED: [&str; 7] = [
    "preset",
    "tenants",
    "jwks_uri",
    "algorithms",
    "logout_audience",
    "forward_logouts",
    "identity_assertions",
];
/// The maximum `clock_slack` in seconds. A larger value would extend the cut-off time of each
/// revocation.
const CLOCK_SLACK_SECONDS_MAX: u32 = 60;

/// The result of one `[[upstream]]` table: an exact issuer for each tenant, or a single issuer.
pub(super) struct CompiledUpstream {
    pub(super) upstreams: Vec<Upstream>,
    pub(super) fetches: Vec<(String, UpstreamFetch)>,
}

/// Reads one `[[upstream]]` table.
pub(super) fn compile(
    table: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<CompiledUpstream> {
    let template = template(table, federation, report);
    let jwks_uri = table.text("jwks_uri");
    let issuers = issuers(table, report);
    let introspection = introspection(table, report);
    let template = template?;
    let mut compiled = CompiledUpstream { upstreams: Vec::new(), fetches: Vec::new() };
    for (tenant, issuer) in issuers {
        let loopback_http = uri::url(&issuer, report)?.is_plain();
        let filled = |text: &str| text.replace(TENANT, tenant.as_deref().unwrap_or_default());
        let jwks_uri = jwks_uri.clone().map(|uri| uri.map(|text| filled(&text)));
        if let Some(uri) = &jwks_uri {
            uri::url(uri, report);
        }
        let fetch = UpstreamFetch {
            name: template.name.clone(),
            jwks_uri: jwks_uri.map(|uri| uri.value),
            ca_file: table.text("ca_file").map(|t| t.value),
            loopback_http,
            introspection: introspection.clone(),
        };
        compiled.fetches.push((issuer.value.clone(), fetch));
        compiled.upstreams.push(Upstream { issuer: issuer.value, tenant, ..template.clone() });
    }
    Some(compiled)
}

/// Reads the provider's introspection endpoint, if configured.
fn introspection(table: &Table<'_>, report: &mut Report<'_>) -> Option<UpstreamIntrospection> {
    let asked = introspection_table(table)?;
    for other in table.present(&SIGNED) {
        let message = format!("`{other}` cannot be used with `introspection`");
        report.error(&table.location_of(other), message, Some("remove one of them".to_owned()));
    }
    let endpoint = asked.text("endpoint")?;
    uri::url(&endpoint, report);
    Some(UpstreamIntrospection {
        endpoint: endpoint.value,
        client_id: asked.text("client_id")?.value,
        secret_file: asked.text("secret_file")?.value,
        post: asked.flag("post"),
    })
}

fn introspection_table<'d>(table: &Table<'d>) -> Option<Table<'d>> {
    table.has("introspection").then(|| table.table("introspection")).flatten()
}

/// Reads the settings that all tenants share.
fn template(
    table: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Upstream> {
    let mut preset = preset(table.text("preset").as_ref().map(|t| t.value.as_str()));
    let introspection = introspection_table(table);
    if introspection.is_some() {
        // Introspection responses are about access tokens, and only `active` is required.
        preset.profile.access_markers.clear();
    }
    let profile = profile::compile(table, preset.profile, report);
    let clock_slack = table.duration("clock_slack");
    if let Some(slack) =
        clock_slack.as_ref().filter(|s| s.value.seconds() > CLOCK_SLACK_SECONDS_MAX)
    {
        let message = format!("`clock_slack` must be at most {CLOCK_SLACK_SECONDS_MAX}s");
        let hint = "correct the provider's clock, or the one of this node".to_owned();
        report.error(&slack.location, message, Some(hint));
    }
    let listed = algorithms(table);
    let name = table.text("name")?;
    let Some(shared) = federation.upstreams.get(&name.value) else {
        if federation.invalid.contains(&name.value) {
            return None;
        }
        let known: Vec<&str> = federation.upstreams.keys().map(String::as_str).collect();
        let message = format!(
            "`{}` is not an upstream in federation.toml, which must define its audience and home \
            region",
            name.value
        );
        report.error(&name.location, message, meant(&name.value, &known));
        return None;
    };
    Some(Upstream {
        name: name.value,
        issuer: String::new(),
        tenant: None,
        algorithms: if listed.is_empty() { preset.algorithms } else { listed },
        profile,
        required_claims: workload::required_claims(table, preset.required_claims, report),
        audience: shared.audience.clone(),
        logout_audience: table.strings("logout_audience"),
        forward_logouts: forward_logouts(table, federation, report),
        home: shared.home.clone(),
        scopes: scopes(table, preset.scopes),
        acr_order: table.table("acr").map(|t| t.strings("order")).unwrap_or_default(),
        acr_of_methods: table.table("acr").map(|t| of_methods(&t, report)).unwrap_or_default(),
        clock_slack: clock_slack.map_or(Ttl::from_seconds(0), |s| s.value),
        lifetime_max: table.duration("lifetime_max").map_or(preset.lifetime_max, |t| t.value),
        identity_assertions: table.flag("identity_assertions"),
        introspected: introspection.is_some(),
        audience_optional: introspection.is_some_and(|table| table.flag("audience_optional")),
    })
}

/// Reads the authentication context classes of `amr` methods. Each class must be in `order`,
/// otherwise it cannot be compared.
fn of_methods(acr: &Table<'_>, report: &mut Report<'_>) -> BTreeMap<String, String> {
    let order = acr.strings("order");
    let known: Vec<&str> = order.iter().map(String::as_str).collect();
    let mut classes = BTreeMap::new();
    for (method, class) in acr.pairs("from_amr") {
        let Some(text) = class.value.as_str() else { continue };
        if !known.contains(&text) {
            let message = format!("`{text}` is not in `order`");
            report.error(&class.location, message, meant(text, &known));
        }
        classes.insert(method, text.to_owned());
    }
    classes
}

fn forward_logouts(
    table: &Table<'_>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<RegionId, String> {
    if table.has("forward_logouts") && !table.has("logout_audience") {
        let message = "`forward_logouts` needs `logout_audience`";
        let hint = "write `logout_audience`".to_owned();
        report.error(&table.location_of("forward_logouts"), message, Some(hint));
    }
    let mut addresses = BTreeMap::new();
    for (name, address) in table.pairs("forward_logouts") {
        let Some(text) = address.value.as_str() else { continue };
        let named = At { value: name, location: address.location.clone() };
        let address = At { value: text.to_owned(), location: address.location };
        let region = federation.region(&named, report);
        if let (Some(region), Some(_)) = (region, uri::url(&address, report)) {
            addresses.insert(region, address.value);
        }
    }
    addresses
}

pub(super) fn algorithms(table: &Table<'_>) -> Vec<VerifiableAlgorithm> {
    table
        .strings("algorithms")
        .iter()
        .filter_map(|name| VerifiableAlgorithm::from_name(name))
        .collect()
}

/// Returns the exact issuers, each with its tenant.
fn issuers(table: &Table<'_>, report: &mut Report<'_>) -> Vec<(Option<String>, At<String>)> {
    let Some(issuer) = table.text("issuer") else { return Vec::new() };
    let tenants = table.texts("tenants");
    let is_template = issuer.value.contains(TENANT);
    if is_template == tenants.is_empty() {
        let message = "`tenants` and `{tenant}` in `issuer` must be used together";
        let hint = "list the accepted tenants in `tenants`, and write `{tenant}` in their place \
                    in `issuer`";
        report.error(&issuer.location, message, Some(hint.to_owned()));
        return Vec::new();
    }
    if !is_template {
        return vec![(None, issuer)];
    }
    let exact = |tenant: At<String>| {
        let value = issuer.value.replace(TENANT, &tenant.value);
        (Some(tenant.value), At { value, location: issuer.location.clone() })
    };
    tenants.into_iter().map(exact).collect()
}

fn scopes(table: &Table<'_>, of_preset: ScopeRule) -> ScopeRule {
    match table.raw("scopes").map(|raw| raw.value) {
        None => of_preset,
        Some(DeValue::String(text)) if text == "policy" => ScopeRule::ByPolicy,
        Some(DeValue::Table(_)) => {
            let pair = |(name, value): (String, At<&DeValue<'_>>)| {
                (name, texts_of(&value).into_iter().map(|t| t.value).collect())
            };
            ScopeRule::FromToken(table.pairs("scopes").into_iter().map(pair).collect())
        }
        _ => ScopeRule::FromToken(BTreeMap::new()),
    }
}

/// Reports duplicate names and issuers of upstreams, and issuers that belong to a region.
pub(super) fn check_collisions(
    compiled: &[(Table<'_>, CompiledUpstream)],
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let mut names: BTreeMap<&str, ()> = BTreeMap::new();
    let mut issuers: BTreeMap<&str, ()> = BTreeMap::new();
    let mut asked = compiled.iter().filter(|(table, _)| table.has("introspection"));
    if let (Some(_), Some((second, _))) = (asked.next(), asked.next()) {
        let message =
            "only one upstream can have `introspection`: an opaque token does not name its issuer";
        report.error(&second.location_of("introspection"), message, None);
    }
    for (table, compiled) in compiled {
        let location = |key| -> Location { table.location_of(key) };
        if let Some(first) = compiled.upstreams.first()
            && names.insert(&first.name, ()).is_some()
        {
            report.error(
                &location("name"),
                format!("two upstreams are named `{}`", first.name),
                None,
            );
        }
        for upstream in &compiled.upstreams {
            let issuer = upstream.issuer.as_str();
            if issuers.insert(issuer, ()).is_some() {
                let message = format!("two upstreams have the issuer `{issuer}`");
                report.error(&location("issuer"), message, None);
            }
            if federation.regions.values().any(|r| r.issuer == issuer) {
                let message = format!("`{issuer}` is the issuer of a region, not a global one");
                report.error(&location("issuer"), message, None);
            }
        }
    }
}
