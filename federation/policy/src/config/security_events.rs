//! `security_events` of an `[[upstream]]`: who may say that a user is logged out or disabled.

use exequatur_core::time::Ttl;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::{Report, meant},
    key::{At, Key, List, Required},
    preset::Product,
    scalar::Period,
    schema::Mark,
    settings::{KeyLocation, UpstreamFetch},
    upstream::UpstreamTable,
    upstream_keys::{TENANT, fill_tenant, name},
    uri,
};
use crate::{
    client::Rate,
    events::{EVENT_TYPES, EffectRule, EventEffect},
    trust::{Profile, SubjectFormat, Transmitter, Upstream},
};

/// The claims from which presets read an id, which is no e-mail address.
const ID_CLAIMS: [&str; 3] = ["/sub", "/uid", "/oid"];

/// The default of `silence_max`, which a quiet night does not reach.
const SILENCE_MAX: Ttl = Ttl::from_seconds(24 * 3_600);
/// The default of `rate`: four million events a day on each node, and a department at once.
const RATE: Rate = Rate { per_second: 50, burst: 500 };

#[derive(Deserialize, JsonSchema)]
pub(super) struct EventRateTable {
    /// Average number of tokens per second.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 50))]
    per_second: Key<u32>,
    /// Maximum number of tokens in a burst.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 500))]
    burst: Key<u32>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct EffectTable {
    /// The type of the event: the last part of its URI, such as "credential-change".
    #[schemars(transform = Mark::Label)]
    event: Required<String>,
    /// Only events whose `credential_type` is one of these, such as "password".
    credential_type: Key<List<String>>,
    /// Only events whose `change_type` is one of these: "create", "revoke", "update" or "delete".
    change_type: Key<List<String>>,
    /// Only events whose `initiating_entity` is one of these: "admin", "user", "policy" or "system".
    initiating_entity: Key<List<String>>,
    /// "end-session" ends the session that the event names, or else all logins of its user.
    /// "end-logins" ends the user's logins up to the second of the event, and "end-earlier-logins"
    /// those before that second. "block" also refuses new logins. Only "account-enabled" can have
    /// "release", which ends that block.
    effect: Required<EventEffect>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SecurityEventsTable {
    /// `aud` values of the transmitter's tokens for this region: that of the stream, and for Global
    /// Token Revocation the URL that is registered at the provider.
    audience: Required<List<String>>,
    /// The exact `iss` of the transmitter. By default `issuer` of the upstream.
    issuer: Key<String>,
    /// URL of the transmitter's keys. By default it has those of the upstream.
    pub(super) jwks_uri: Key<String>,
    /// Formats of subject identifiers (RFC 9493) whose value is exactly that of `profile.subject` in
    /// the user's tokens. By default "iss_sub", if the profile reads `/sub`.
    subject_formats: Key<List<SubjectFormat>>,
    /// Whether the id of a session in an event is the value of `profile.session` in tokens.
    /// Otherwise a revoked session ends all logins of its user. By default true with the preset
    /// "keycloak".
    session_ids: Key<bool>,
    /// Whether `typ` of an event may be `JWT` or missing, instead of `secevent+jwt`.
    #[schemars(extend("default" = false))]
    typ_optional: Key<bool>,
    /// The region's client ids at the provider, which requests to `/global-token-revocation` have
    /// as `sub`. By default the region accepts no such request.
    revocation_clients: Key<List<String>>,
    /// Effects of events in place of their defaults. The first table that matches an event applies.
    pub(super) effects: Key<List<EffectTable>>,
    /// Time without any token of the transmitter after which `exequatur status` warns, because a stream
    /// can stop without a notice. By default 24h.
    pub(super) silence_max: Key<Period>,
    /// The rate at which each node accepts the transmitter's tokens. Further ones get 429. A
    /// repeated token does not count, and neither does one that ends nothing.
    pub(super) rate: Key<EventRateTable>,
    /// Whether the regions of `forward_logouts` get events and requests that concern a user. These
    /// identify the user, and can contain more, such as the reason for a block.
    #[schemars(extend("default" = false))]
    #[schemars(transform = Mark::NotInCopy)]
    pub(super) forward: Key<bool>,
}

/// Reports the faults that all tenants share.
pub(super) fn check(upstream: &At<UpstreamTable>, profile: &Profile, report: &mut Report<'_>) {
    let Some(table) = upstream.security_events.at() else { return };
    let formats = subject_formats(table, profile);
    let reads_id = profile.subject.iter().any(|at| ID_CLAIMS.contains(&at.as_str()));
    let has_tenants = !upstream.tenants.items().is_empty();
    let faults = [
        (
            table.audience.is_set && table.audience.items().is_empty(),
            &table.audience.location,
            "`audience` is empty, so the region would refuse every event",
            "write `aud` of the stream",
        ),
        (
            table.issuer.as_str().is_some_and(|it| it.contains(TENANT) != has_tenants),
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
            "the tokens of this upstream name no session",
            "remove `session_ids`, or write `profile.session`",
        ),
        (
            table.forward.is_true() && upstream.forward_logouts.entries().next().is_none(),
            &table.forward.location,
            "`forward` needs `forward_logouts`",
            "name the other regions in `forward_logouts` of the `[[upstream]]`",
        ),
    ];
    for (_, location, message, hint) in faults.into_iter().filter(|(applies, ..)| *applies) {
        report.error(location, message, Some(hint.to_owned()));
    }
    for rule in table.effects.items() {
        rule.check(report);
    }
}

impl EffectTable {
    fn event_type(&self) -> Option<(&'static str, &'static str, EventEffect)> {
        EVENT_TYPES.into_iter().find(|(_, name, _)| self.event.as_str() == Some(name))
    }

    fn filters(&self) -> impl Iterator<Item = &Key<List<String>>> {
        let all = [&self.credential_type, &self.change_type, &self.initiating_entity];
        all.into_iter().filter(|filter| filter.is_set)
    }

    fn check(&self, report: &mut Report<'_>) {
        for filter in self.filters().filter(|filter| filter.items().is_empty()) {
            let message = format!("`{}` is empty, so no event would match", filter.name);
            report.error(
                &filter.location,
                message,
                Some("list a value, or remove the key".to_owned()),
            );
        }
        let Some(event) = self.event.as_str() else { return };
        let Some((_, _, default)) = self.event_type() else {
            let known = EVENT_TYPES.map(|(_, name, _)| name);
            let hint =
                meant(event, &known).or_else(|| Some(format!("write one of {}", known.join(", "))));
            report.error(
                &self.event.location,
                format!("`{event}` is not a known type of event"),
                hint,
            );
            return;
        };
        // A blocked user can cause some events, and must not end the block with them.
        if self.effect.cloned() == Some(EventEffect::Release) && default != EventEffect::Release {
            let message = format!("`{event}` cannot end a block: only `account-enabled` can");
            report.error(&self.effect.location, message, Some("choose another effect".to_owned()));
        }
    }

    fn rule(&self) -> Option<EffectRule> {
        let (_, event, _) = self.event_type()?;
        let members =
            self.filters().map(|filter| (filter.name.clone(), filter.strings())).collect();
        Some(EffectRule { event, members, effect: self.effect.cloned()? })
    }
}

/// Returns the transmitter of one tenant, and the place of its keys if it has its own.
pub(super) fn compile(
    parent: &At<UpstreamTable>,
    upstream: &Upstream,
    report: &mut Report<'_>,
) -> Option<(Transmitter, Option<UpstreamFetch>)> {
    let table = parent.security_events.get()?;
    let filled = |text: At<String>| fill_tenant(&text, upstream.tenant.as_deref());
    let issuer = match table.issuer.text() {
        Some(issuer) => name(filled(issuer), report)?.value,
        None => upstream.issuer.clone(),
    };
    let url = table.jwks_uri.text().map(filled).filter(|url| uri::endpoint(url, report).is_some());
    let fetch = url.map(|url| UpstreamFetch {
        name: format!("the transmitter of {}", upstream.name),
        keys: KeyLocation::Url(url.value),
        needs_keys: true,
        ca_file: parent.ca_file.string(),
        bearer_token_file: None,
        introspection: None,
    });
    let own_keys = if fetch.is_some() { " (security events)" } else { "" };
    let names_sessions =
        parent.preset.cloned() == Some(Product::Keycloak) && !upstream.profile.session.is_empty();
    let transmitter = Transmitter {
        issuer,
        key_set: format!("{}{own_keys}", upstream.issuer),
        audience: table.audience.strings(),
        subject_formats: subject_formats(table, &upstream.profile),
        session_ids: table.session_ids.cloned().unwrap_or(names_sessions),
        typ_optional: table.typ_optional.is_true(),
        revocation_clients: table.revocation_clients.strings(),
        effects: table.effects.items().iter().filter_map(|table| table.rule()).collect(),
        silence_max: table.silence_max.duration().map_or(SILENCE_MAX, |time| time.value),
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
