//! `security_events` of a `[[provider]]`: who may say that a user is logged out or disabled.

use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    diagnostic::Report,
    key::{Key, List, Required},
    scalar::Period,
    schema::Mark,
};
use crate::{
    events::{EVENT_TYPES, EffectRule, EventEffect},
    naming::meant,
    trust::SubjectFormat,
};

#[derive(Deserialize, JsonSchema)]
pub(super) struct EventRateTable {
    /// Average number of tokens per second.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 50))]
    pub(super) per_second: Key<u32>,
    /// Maximum number of tokens in a burst.
    #[schemars(range(min = 1, max = 1_000_000), extend("default" = 500))]
    pub(super) burst: Key<u32>,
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
    /// Only events whose `reason` is one of these, such as "hijacking" of "account-disabled".
    reason: Key<List<String>>,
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
    pub(super) audience: Required<List<String>>,
    /// The exact `iss` of the transmitter. By default `issuer` of the provider.
    pub(super) issuer: Key<String>,
    /// URL of the transmitter's keys. By default it has those of the provider.
    pub(super) jwks_uri: Key<String>,
    /// Formats of subject identifiers (RFC 9493) whose value is exactly that of `profile.subject` in
    /// the user's tokens. By default "iss_sub", if the profile reads `/sub`.
    pub(super) subject_formats: Key<List<SubjectFormat>>,
    /// Whether the id of a session in an event is the value of `profile.session` in tokens.
    /// Otherwise a revoked session ends all logins of its user. By default true with the preset
    /// "keycloak".
    pub(super) session_ids: Key<bool>,
    /// Whether `typ` of an event may be `JWT` or missing, instead of `secevent+jwt`.
    #[schemars(extend("default" = false))]
    pub(super) typ_optional: Key<bool>,
    /// The region's client ids at the provider, which requests to `/global-token-revocation` have
    /// as `sub`. By default the region accepts no such request.
    pub(super) revocation_clients: Key<List<String>>,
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

impl EffectTable {
    fn event_type(&self) -> Option<(&'static str, &'static str, EventEffect)> {
        EVENT_TYPES.into_iter().find(|(_, name, _)| self.event.as_str() == Some(name))
    }

    fn filters(&self) -> impl Iterator<Item = &Key<List<String>>> {
        let all = [&self.credential_type, &self.change_type, &self.initiating_entity, &self.reason];
        all.into_iter().filter(|filter| filter.is_set)
    }

    pub(super) fn check(&self, report: &mut Report<'_>) {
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

    pub(super) fn rule(&self) -> Option<EffectRule> {
        let (_, event, _) = self.event_type()?;
        let members =
            self.filters().map(|filter| (filter.name.clone(), filter.strings())).collect();
        Some(EffectRule { event, members, effect: self.effect.cloned()? })
    }
}
