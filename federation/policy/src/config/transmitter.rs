//! Compiles `security_events` of a `[[provider]]`, which depends on its tenants and its profile.

use exequatur_core::time::Ttl;

use super::{
    diagnostic::Report,
    issuer_name::{TENANT, fill_tenant, name},
    key::At,
    lifetime,
    preset::Product,
    provider_table::ProviderTable,
    security_events::SecurityEventsTable,
    settings::{KeyLocation, ProviderFetch},
    uri,
};
use crate::{
    client::Rate,
    trust::{Profile, Provider, SubjectFormat, Transmitter},
};

/// The claims from which presets read an id, which is no e-mail address.
const ID_CLAIMS: [&str; 3] = ["/sub", "/uid", "/oid"];

/// The default of `silence_max`, which a quiet night does not reach.
const SILENCE_MAX: Ttl = Ttl::from_seconds(24 * 3_600);

/// The default of `rate`: four million events a day on each node, and a department at once.
const RATE: Rate = Rate { per_second: 50, burst: 500 };

/// Reports the faults that all tenants share.
pub(super) fn check(provider: &At<ProviderTable>, profile: &Profile, report: &mut Report<'_>) {
    let Some(table) = provider.security_events.at() else { return };
    let formats = subject_formats(table, profile);
    let reads_id = profile.subject.iter().any(|at| ID_CLAIMS.contains(&at.as_str()));
    let has_tenants = !provider.tenants.items().is_empty();
    let faults = [
        (
            table.audience.is_set && table.audience.items().is_empty(),
            &table.audience.location,
            "`audience` is empty, so the region would refuse every event",
            "write `aud` of the stream",
        ),
        (
            table.issuer.as_str().is_some_and(|issuer| issuer.contains(TENANT) != has_tenants),
            &table.issuer.location,
            "`tenants` and `{tenant}` in `issuer` must be used together",
            "each tenant needs a transmitter of its own",
        ),
        (
            formats.is_empty(),
            &table.location,
            "no subject of an event is known to have the value of `profile.subject`",
            "list the formats that have it in `subject_formats`",
        ),
        (
            formats.contains(&SubjectFormat::Email) && reads_id,
            &table.subject_formats.location,
            "an e-mail address would match no user, because `profile.subject` reads an id",
            "have the transmitter send \"iss_sub\". If it cannot, write `profile.subject = \
             [\"/email\"]`, which changes the pseudonyms of users unless their ids are their addresses",
        ),
        (
            table.session_ids.is_true() && profile.session.is_empty(),
            &table.session_ids.location,
            "the tokens of this provider name no session",
            "remove `session_ids`, or write `profile.session`",
        ),
        (
            table.forward.is_true() && provider.forward_logouts.entries().next().is_none(),
            &table.forward.location,
            "`forward` needs `forward_logouts`",
            "name the other regions in `forward_logouts` of the `[[provider]]`",
        ),
    ];
    for (_, location, message, hint) in faults.into_iter().filter(|(applies, ..)| *applies) {
        report.error(location, message, Some(hint.to_owned()));
    }
    let is_keycloak = provider.preset.cloned() == Some(Product::Keycloak);
    if let Some(other) = profile.subject.first().filter(|at| is_keycloak && at.as_str() != "/sub") {
        let message = format!(
            "Keycloak's events name a user by `sub`, so they miss the users whose subject is `{other}`, \
             unless they end one session"
        );
        let hint = "end such a user's logins with `exequatur revoke subject`".to_owned();
        report.warning(&table.location, message, Some(hint));
    }
    for rule in table.effects.items() {
        rule.check(report);
    }
}

/// Returns the transmitter of one tenant, and the place of its keys if it has its own.
pub(super) fn compile(
    parent: &At<ProviderTable>,
    provider: &Provider,
    report: &mut Report<'_>,
) -> Option<(Transmitter, Option<ProviderFetch>)> {
    let table = parent.security_events.get()?;
    let filled = |text: At<String>| fill_tenant(&text, provider.tenant.as_deref());
    let issuer = match table.issuer.text() {
        Some(issuer) => name(filled(issuer), report)?.value,
        None => provider.issuer.clone(),
    };
    let url = table.jwks_uri.text().map(filled).filter(|url| uri::endpoint(url, report).is_some());
    let fetch = url.map(|url| ProviderFetch {
        name: format!("the transmitter of {}", provider.name),
        keys: KeyLocation::Url(url.value),
        needs_keys: true,
        ca_file: parent.ca_file.string(),
        bearer_token_file: None,
        introspection: None,
    });
    let own_keys = if fetch.is_some() { " (security events)" } else { "" };
    let names_sessions =
        parent.preset.cloned() == Some(Product::Keycloak) && !provider.profile.session.is_empty();
    let transmitter = Transmitter {
        issuer,
        key_set: format!("{}{own_keys}", provider.issuer),
        audience: table.audience.strings(),
        subject_formats: subject_formats(table, &provider.profile),
        session_ids: table.session_ids.cloned().unwrap_or(names_sessions),
        typ_optional: table.typ_optional.is_true(),
        revocation_clients: table.revocation_clients.strings(),
        effects: table.effects.items().iter().filter_map(|table| table.rule()).collect(),
        silence_max: lifetime::limit(&table.silence_max, report).unwrap_or(SILENCE_MAX),
        rate: table.rate.get().map_or(RATE, |rate| Rate {
            per_second: rate.per_second.cloned().unwrap_or(RATE.per_second),
            burst: rate.burst.cloned().unwrap_or(RATE.burst),
        }),
        forward: table.forward.is_true(),
    };
    Some((transmitter, fetch))
}

fn subject_formats(table: &SecurityEventsTable, profile: &Profile) -> Vec<SubjectFormat> {
    let reads_sub = profile.subject.iter().any(|at| at.as_str() == "/sub");
    if reads_sub && !table.subject_formats.is_set {
        return vec![SubjectFormat::IssSub];
    }
    table.subject_formats.values()
}
