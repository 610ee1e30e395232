//! The faults of logout tokens that providers have signed. A refused logout token ends no login,
//! and many providers send it only once, so an operator must learn of the fault.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_exchange::verified::LogoutFault;
use exequatur_platform::{sync::lock, telemetry::health::Condition};
use exequatur_policy::trust::Upstream;

/// The faults of logout tokens, by provider.
#[derive(Default)]
pub(crate) struct RefusedLogouts(Mutex<Faults>);

#[derive(Default)]
struct Faults {
    /// Every fault since the node started, by issuer. True if the provider has sent no acceptable
    /// logout token since.
    seen: BTreeMap<(String, LogoutFault), bool>,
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
        let mut faults = lock(&self.0);
        if faults.seen.insert((issuer.to_owned(), fault), true).is_none() {
            if fault == LogoutFault::SessionOnly {
                tracing::warn!(issuer, %fault, "accepted a logout token: the login may continue");
            } else if fault.is_refused() {
                tracing::warn!(issuer, %fault, "refused a logout token: the login continues");
            } else {
                tracing::warn!(issuer, %fault, "accepted a logout token despite a fault");
            }
        }
        faults.show();
    }

    /// Removes the faults of a provider, because one of its logout tokens was accepted.
    pub(crate) fn clear(&self, upstream: &Upstream) {
        let mut faults = lock(&self.0);
        let of_provider = faults.seen.iter_mut().filter(|((of, _), _)| *of == upstream.issuer);
        of_provider.for_each(|(_, is_current)| *is_current = false);
        faults.show();
    }
}

impl Faults {
    fn show(&self) {
        let Some(condition) = &self.condition else { return };
        let current = self.seen.iter().filter(|(_, is_current)| **is_current);
        let reason = |((issuer, fault), _): (&(String, LogoutFault), &bool)| {
            let outcome = if *fault == LogoutFault::SessionOnly {
                "may end nothing"
            } else if fault.is_refused() {
                "are refused"
            } else {
                "are accepted despite a fault"
            };
            format!("logout tokens of {issuer} {outcome}: {fault}")
        };
        let reasons: Vec<String> = current.map(reason).collect();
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
