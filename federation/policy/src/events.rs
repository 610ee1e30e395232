//! The types of security events about users, and what each does to the user's logins (OpenID CAEP 1.0
//! section 3, RISC 1.0 section 2).

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

/// What a security event does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(description = "")]
#[expect(missing_docs, reason = "the key `effect` describes the variants")]
pub enum EventEffect {
    None,
    EndSession,
    EndEarlierLogins,
    EndLogins,
    Block,
    Release,
}

/// The known types with their default effects. The URI of a type is
/// `https://schemas.openid.net/secevent/PROFILE/event-type/NAME`.
pub const EVENT_TYPES: [(&str, &str, EventEffect); 17] = [
    ("caep", "session-revoked", EventEffect::EndSession),
    // Users set a password or a second factor while they log in, and that login must continue.
    ("caep", "credential-change", EventEffect::EndEarlierLogins),
    ("risc", "sessions-revoked", EventEffect::EndLogins),
    ("risc", "credential-compromise", EventEffect::EndLogins),
    ("risc", "account-credential-change-required", EventEffect::EndLogins),
    ("oauth", "tokens-revoked", EventEffect::EndLogins),
    ("risc", "account-disabled", EventEffect::Block),
    ("risc", "account-purged", EventEffect::Block),
    ("risc", "account-enabled", EventEffect::Release),
    ("caep", "assurance-level-change", EventEffect::None),
    ("caep", "device-compliance-change", EventEffect::None),
    ("caep", "risk-level-change", EventEffect::None),
    ("caep", "token-claims-change", EventEffect::None),
    ("risc", "identifier-changed", EventEffect::None),
    ("risc", "identifier-recycled", EventEffect::None),
    ("risc", "recovery-activated", EventEffect::None),
    ("risc", "recovery-information-changed", EventEffect::None),
];

/// A provider's own effect for some events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectRule {
    /// A name of [`EVENT_TYPES`].
    pub event: &'static str,
    /// Members that the event must have, each with one of these texts.
    pub members: Vec<(String, Vec<String>)>,
    /// The effect in place of the default.
    pub effect: EventEffect,
}

impl EffectRule {
    /// Returns whether the rule applies to an event of the type with this name. A member that is
    /// missing or is not a text matches nothing, so such an event keeps its default effect.
    #[must_use]
    pub fn matches(&self, name: &str, event: &Value) -> bool {
        self.event == name
            && self.members.iter().all(|(member, texts)| {
                event.get(member).is_some_and(|found| texts.iter().any(|text| found == text))
            })
    }
}
