//! The faults of logout tokens and security events that providers have signed. A refused one ends no
//! login, and many providers send it only once, so an operator must learn of the fault.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_exchange::{
    signals::{Protocol, SignalFault},
    verified::LogoutFault,
};
use exequatur_platform::{sync::lock, telemetry::health::Condition};
use exequatur_policy::trust::Upstream;

/// The faults of logout tokens, by provider.
#[derive(Default)]
pub(crate) struct RefusedLogouts(Mutex<Faults>);

#[derive(Default)]
struct Faults {
    /// Every fault since the node started, by its source and its text. True if that source has sent
    /// nothing acceptable since.
    seen: BTreeMap<(String, String), bool>,
    condition: Option<Condition>,
}

impl RefusedLogouts {
    /// Shows the faults in a condition. The condition is always met, because the node works.
    pub(crate) fn show_in(&self, condition: Condition) {
        let mut faults = lock(&self.0);
        faults.condition = Some(condition);
        faults.show();
    }

    /// Adds the fault of a logout token. The log contains each fault of a provider once.
    pub(crate) fn add(&self, upstream: &Upstream, fault: LogoutFault) {
        let issuer = upstream.issuer.as_str();
        let (outcome, message) = if fault == LogoutFault::SessionOnly {
            ("may end nothing", "accepted a logout token: the login may continue")
        } else if fault.is_refused() {
            ("are refused", "refused a logout token: the login continues")
        } else {
            ("are accepted despite a fault", "accepted a logout token despite a fault")
        };
        if lock(&self.0).add(source(upstream, None), format!("{outcome}: {fault}")) {
            tracing::warn!(issuer, %fault, "{message}");
        }
    }

    /// Adds the fault of a transmitter's token.
    pub(crate) fn add_signal(
        &self,
        upstream: &Upstream,
        protocol: Protocol<'_>,
        fault: SignalFault,
    ) {
        if lock(&self.0).add(source(upstream, Some(protocol)), format!("are refused: {fault}")) {
            tracing::warn!(issuer = upstream.issuer, %fault,
                "refused the token of a transmitter: nothing changes for its user");
        }
    }

    /// Removes the faults of a provider, because one of its logout tokens was accepted.
    pub(crate) fn clear(&self, upstream: &Upstream) {
        lock(&self.0).clear(&source(upstream, None));
    }

    /// Removes the faults of a transmitter, because one of its tokens was carried out.
    pub(crate) fn clear_signals(&self, upstream: &Upstream, protocol: Protocol<'_>) {
        lock(&self.0).clear(&source(upstream, Some(protocol)));
    }
}

fn source(upstream: &Upstream, protocol: Option<Protocol<'_>>) -> String {
    let tokens = match protocol {
        None => "logout tokens",
        Some(Protocol::SecurityEvent) => "security events",
        Some(Protocol::GlobalRevocation(_)) => "global token revocations",
    };
    format!("{tokens} of {}", upstream.issuer)
}

impl Faults {
    /// Returns whether the fault is the first of its kind from this source.
    fn add(&mut self, source: String, text: String) -> bool {
        let is_new = self.seen.insert((source, text), true).is_none();
        self.show();
        is_new
    }

    fn clear(&mut self, source: &str) {
        let of_source = self.seen.iter_mut().filter(|((of, _), _)| of == source);
        of_source.for_each(|(_, is_current)| *is_current = false);
        self.show();
    }

    fn show(&self) {
        let Some(condition) = &self.condition else { return };
        let current = self.seen.iter().filter(|(_, is_current)| **is_current);
        let reasons: Vec<_> =
            current.map(|((source, text), _)| format!("{source} {text}")).collect();
        condition.show((!reasons.is_empty()).then(|| reasons.join("; ")));
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::health::Health;

    use super::*;
    use crate::facade::tests::lab::policy;

    fn upstream(issuer: &str) -> Upstream {
        let upstream = policy().upstreams.into_values().next().unwrap();
        Upstream { issuer: issuer.to_owned(), ..upstream }
    }

    #[test]
    fn a_fault_is_shown_until_the_provider_sends_an_acceptable_logout_token() {
        let (health, refused) = (Health::new(), RefusedLogouts::default());
        let (one, other) = (upstream("https://a"), upstream("https://b"));
        refused.add(&one, LogoutFault::Nonce);
        refused.show_in(health.condition("logouts"));
        let shown = || {
            let readiness = health.readiness();
            assert!(readiness.ready, "the node stays in rotation");
            readiness.conditions[0].reason.as_deref().unwrap_or_default().to_owned()
        };
        assert!(shown().contains("`nonce`") && shown().contains(&one.issuer), "{}", shown());
        refused.add(&one, LogoutFault::Missing("jti"));
        refused.add(&other, LogoutFault::Audience);
        assert_eq!(shown().matches("are refused: ").count(), 1, "{}", shown());
        assert_eq!(shown().matches("despite a fault: ").count(), 2, "{}", shown());
        refused.clear(&one);
        let left = "logout tokens of https://b are refused: `aud` is not in `logout_audience`";
        assert!(shown().starts_with(left), "{}", shown());
        refused.clear(&other);
        assert_eq!(shown(), "");
    }
}
