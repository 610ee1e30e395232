//! `[[provider]]`: the global issuers that a region trusts, and the format of their tokens.

use std::collections::BTreeMap;

use exequatur_core::{region::RegionId, time::Ttl};

use super::{
    diagnostic::Report,
    federation::Federation,
    home_region,
    key::{At, present, strings},
    lifetime,
    preset::{Product, preset, preset_for_introspection, standard_person_proof},
    profile::{self, ProfileTable},
    provider_keys::{Issuers, issuers},
    provider_table::{AcrTable, ProviderTable, ScopeSource, Scopes},
    public_issuer,
    settings::{KeyLocation, ProviderFetch, ProviderIntrospection},
    transmitter, uri, user_api, workload,
};
use crate::{
    federation::Users,
    naming::meant,
    reusable_subject::{NAME_CLAIMS, of_name},
    trust::{HomeRegion, Provider, ScopeRule},
    url::RemoteUrl,
};

/// The maximum `clock_slack` in seconds. A larger value would extend the cut-off time of each
/// revocation.
const CLOCK_SLACK_SECONDS_MAX: u32 = 60;

/// The result of one `[[provider]]` table: an entry for each exact issuer.
pub(super) struct CompiledProvider {
    pub(super) providers: Vec<Provider>,
    pub(super) fetches: Vec<(String, ProviderFetch)>,
    /// The users that the file gives this region.
    pub(super) users: Option<Users>,
}

/// Reads one `[[provider]]` table.
pub(super) fn compile(
    table: &At<ProviderTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<CompiledProvider> {
    let is_for_jobs = table.preset.cloned().is_some_and(Product::is_for_jobs);
    let users =
        table.home_region.at().and_then(|home| home_region::users(home, is_for_jobs, report));
    let template = template(table, users.as_ref(), federation, report);
    let issuers = issuers(table, report);
    let introspection = introspection(table, report);
    let template = template?;
    if table.accept.is_set {
        report.needs_level_2(&table.accept.location);
    }
    transmitter::check(table, &template.profile, report);
    let subject = table.profile.get().map(|profile| &profile.subject);
    for at in subject.into_iter().flat_map(|subject| subject.items()) {
        if NAME_CLAIMS.contains(&at.as_str()) {
            report.warning(&at.location, of_name(at), None);
        }
    }
    let mut compiled = CompiledProvider { providers: Vec::new(), fetches: Vec::new(), users };
    for Issuers { tenant, names } in issuers {
        let mut all = names.iter().map(|(name, _)| name.clone());
        let issuer = all.next()?;
        let aliases = all.collect();
        let mut of_tenant = Provider { issuer, aliases, tenant, ..template.clone() };
        of_tenant.has_foreign_services = public_issuer::has_foreign_services(table, &of_tenant);
        if compiled.users.is_some() {
            public_issuer::check_users(table, &of_tenant, report);
        }
        if let Some((transmitter, fetch)) = transmitter::compile(table, &of_tenant, report) {
            compiled.fetches.extend(fetch.map(|fetch| (transmitter.key_set.clone(), fetch)));
            of_tenant.transmitter = Some(transmitter);
        }
        of_tenant.user_api = table
            .user_api
            .at()
            .and_then(|api| user_api::compile(api, table.preset.cloned(), &of_tenant, report));
        let server = |keys: &KeyLocation| RemoteUrl::configured(keys.url()?).ok();
        let own = server(&names.first()?.1);
        for (iss, keys) in names {
            // The server of an alias could use the token at the issuer's.
            let is_own = own
                .as_ref()
                .zip(server(&keys))
                .is_some_and(|(own, other)| own.has_origin_of(&other));
            let fetch = ProviderFetch {
                name: template.name.clone(),
                keys,
                needs_keys: table.needs_keys(),
                ca_file: table.ca_file.string(),
                bearer_token_file: table.bearer_token_file.string().filter(|_| is_own),
                introspection: introspection.clone(),
            };
            compiled.fetches.push((iss.clone(), fetch));
            compiled.providers.push(Provider { iss, ..of_tenant.clone() });
        }
    }
    Some(compiled)
}

/// Reads the provider's introspection endpoint, if configured.
fn introspection(
    table: &At<ProviderTable>,
    report: &mut Report<'_>,
) -> Option<ProviderIntrospection> {
    let asked = table.introspection.get()?;
    // These keys apply only to signed tokens.
    let mut excluded = present(&[&table.tenants, &table.identity_assertions]);
    if !table.needs_keys() {
        excluded.extend(present(&[
            &table.jwks_uri,
            &table.jwks_file,
            &table.bearer_token_file,
            &table.algorithms,
        ]));
    }
    if table.preset.cloned().is_some_and(Product::is_for_jobs) {
        excluded.push(&table.preset);
    }
    for other in excluded {
        let message = format!("`{}` cannot be used with `introspection`", other.name);
        report.error(&other.location, message, Some("remove one of them".to_owned()));
    }
    let endpoint = asked.endpoint.text()?;
    uri::endpoint(&endpoint, report);
    Some(ProviderIntrospection {
        endpoint: endpoint.value,
        client_id: asked.client_id.string()?,
        secret_file: asked.secret_file.string()?,
        post: asked.post.is_true(),
    })
}

/// Reads the settings that all tenants share.
fn template(
    table: &At<ProviderTable>,
    users: Option<&Users>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> Option<Provider> {
    let introspection = table.introspection.get();
    let product = table.preset.cloned();
    let preset =
        if introspection.is_some() { preset_for_introspection(product) } else { preset(product) };
    let mut profile = match table.profile.get() {
        Some(own) => profile::compile(own, preset.profile, report),
        None => preset.profile,
    };
    if !table.preset.is_set && !table.profile.get().is_some_and(ProfileTable::names_people) {
        profile.person_proof = standard_person_proof(&profile.client);
    }
    let clock_slack = table.clock_slack.duration();
    if let Some(slack) =
        clock_slack.as_ref().filter(|s| s.value.seconds() > CLOCK_SLACK_SECONDS_MAX)
    {
        let message = format!("`clock_slack` must be at most {CLOCK_SLACK_SECONDS_MAX}s");
        let hint = "correct the provider's clock, or the one of this node".to_owned();
        report.error(&slack.location, message, Some(hint));
    }
    let listed = table.algorithms.choices();
    let audience = table.audience.strings();
    if table.audience.is_set && audience.is_empty() {
        let message =
            "`audience` is empty, so the region would refuse every token of this provider";
        report.error(&table.audience.location, message, None);
    }
    let services = home_region::services(table.home_region.at()?, federation, report)?;
    let people = home_region::people(table.issuer.as_str().unwrap_or_default(), users, federation);
    Some(Provider {
        name: table.name.string()?,
        iss: String::new(),
        issuer: String::new(),
        declared_issuer: table.issuer.string().unwrap_or_default(),
        aliases: Vec::new(),
        tenant: None,
        algorithms: if listed.is_empty() { preset.algorithms } else { listed },
        profile,
        required_claims: workload::required_claims(table, preset.required_claims, report),
        has_foreign_services: false,
        client_assertion: workload::assertion_rules(table, federation, report)?,
        audience,
        logout_audience: table.logout_audience.strings(),
        forward_logouts: forward_logouts(table, federation, report),
        transmitter: None,
        user_api: None,
        home: HomeRegion { people, services },
        scopes: scopes(table, preset.scopes),
        acr_order: table.acr.at().map(|t| t.order.strings()).unwrap_or_default(),
        acr_of_methods: table.acr.at().map(|t| method_classes(t, report)).unwrap_or_default(),
        clock_slack: clock_slack.map_or(Ttl::from_seconds(0), |s| s.value),
        lifetime_max: lifetime::limit(&table.lifetime_max, report).unwrap_or(preset.lifetime_max),
        identity_assertions: table.identity_assertions.is_true(),
        introspected: introspection.is_some(),
        audience_optional: introspection.is_some_and(|table| table.audience_optional.is_true()),
        remedies: preset.remedies,
    })
}

/// Reads the authentication context classes of `amr` methods. Each class must be in `order`,
/// otherwise it cannot be compared.
fn method_classes(acr: &At<AcrTable>, report: &mut Report<'_>) -> BTreeMap<String, String> {
    let order = acr.order.strings();
    let known: Vec<&str> = order.iter().map(String::as_str).collect();
    let mut classes = BTreeMap::new();
    for (method, class) in acr.from_amr.entries() {
        let text = class.as_str();
        if !known.contains(&text) {
            let message = format!("`{text}` is not in `order`");
            report.error(&class.location, message, meant(text, &known));
        }
        classes.insert(method.clone(), text.to_owned());
    }
    classes
}

fn forward_logouts(
    table: &At<ProviderTable>,
    federation: &Federation,
    report: &mut Report<'_>,
) -> BTreeMap<RegionId, String> {
    let has_events = table.security_events.get().is_some_and(|events| events.forward.is_true());
    if table.forward_logouts.is_set && !table.logout_audience.is_set && !has_events {
        let message = "`forward_logouts` needs `logout_audience`";
        let hint = "write `logout_audience`, or `forward = true` in `security_events`".to_owned();
        report.error(&table.forward_logouts.location, message, Some(hint));
    }
    let mut addresses = BTreeMap::new();
    for (name, address) in table.forward_logouts.entries() {
        let named = address.with(name.clone());
        let region = federation
            .region(&named, report)
            .filter(|region| federation.regions.contains_key(region));
        if let (Some(region), Some(_)) = (region, uri::url(address, report)) {
            addresses.insert(region, address.value.clone());
        }
    }
    addresses
}

fn scopes(table: &At<ProviderTable>, of_preset: ScopeRule) -> ScopeRule {
    match table.scopes.get() {
        None => of_preset,
        Some(Scopes::Source(ScopeSource::Policy)) => ScopeRule::ByPolicy,
        Some(Scopes::Source(ScopeSource::Token)) => ScopeRule::FromToken(BTreeMap::new()),
        Some(Scopes::Map(map)) => {
            ScopeRule::FromToken(map.iter().map(|(name, to)| (name.clone(), strings(to))).collect())
        }
    }
}

/// Reports duplicate names and issuers of providers, and issuers that belong to a region.
pub(super) fn check_collisions(
    compiled: &[(&At<ProviderTable>, CompiledProvider)],
    federation: &Federation,
    report: &mut Report<'_>,
) {
    let mut names: BTreeMap<&str, ()> = BTreeMap::new();
    let mut issuers: BTreeMap<&str, &str> = BTreeMap::new();
    let mut asked = compiled.iter().filter(|(table, _)| table.introspection.is_set);
    if let (Some(_), Some((second, _))) = (asked.next(), asked.next()) {
        let message =
            "only one provider can have `introspection`: an opaque token does not name its issuer";
        report.error(&second.introspection.location, message, None);
    }
    for (table, compiled) in compiled {
        if let Some(first) = compiled.providers.first()
            && names.insert(&first.name, ()).is_some()
        {
            report.error(
                &table.name.location,
                format!("two providers are named `{}`", first.name),
                None,
            );
        }
        for provider in &compiled.providers {
            let issuer = provider.iss.as_str();
            let is_alias = provider.iss != provider.issuer;
            let location =
                if is_alias { &table.issuer_aliases.location } else { &table.issuer.location };
            if let Some(other) = issuers.insert(issuer, &provider.name) {
                let message = if other == provider.name {
                    format!("`{other}` lists the issuer `{issuer}` twice")
                } else {
                    format!("two providers have the issuer `{issuer}`")
                };
                let hint = format!("`{other}` has it already, and an issuer selects one provider");
                report.error(location, message, Some(hint));
            }
            // A region's tokens would then be accepted as global ones, without a border and its
            // approval.
            if federation.regions.values().any(|r| r.issuer == issuer) {
                let message = format!("`{issuer}` is the issuer of a region, not a global one");
                report.error(location, message, None);
            }
        }
    }
}
