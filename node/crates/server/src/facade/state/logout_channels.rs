//! The health of the channels on which providers report logouts: the tokens that this machine has
//! refused, and what the region has heard. A refused token ends no login, and many providers send it
//! only once, so an operator must learn of the fault.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use exequatur_admin_api::model::{LogoutClientOverview, TransmitterOverview};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_exchange::{
    signals::{Contacts, Protocol, SignalFault, all_streams, logout_providers},
    verified::{LogoutFault, Mismatch},
};
use exequatur_platform::{sync::lock, telemetry::health::HealthCheck};
use exequatur_policy::{region_policy::RegionPolicy, trust::Provider};

/// The source of the health check `logouts`.
#[derive(Default)]
pub(crate) struct LogoutChannels {
    faults: Mutex<Faults>,
    contacts: Arc<Mutex<Contacts>>,
}

#[derive(Default)]
struct Faults {
    /// Every fault since the node started, by its source and its text. `None` if that source has sent
    /// something acceptable since.
    seen: BTreeMap<(String, String), Option<OpenFault>>,
    /// The warnings that followed from the contacts at the last check.
    warnings: Vec<String>,
    health_check: Option<HealthCheck>,
}

/// The latest occurrence of a fault.
struct OpenFault {
    mismatch: Option<Mismatch>,
    /// Its time, if any later token of the stream shows the end of the fault.
    of_stream_at: Option<UnixTime>,
}

impl LogoutChannels {
    /// Shows the faults in a health check, if the revision has one. That check always passes,
    /// because the node itself works.
    pub(crate) fn show_in(&self, health_check: Option<HealthCheck>) {
        let mut faults = lock(&self.faults);
        faults.health_check = health_check;
        faults.show();
    }

    pub(crate) fn contacts(&self) -> MutexGuard<'_, Contacts> {
        lock(&self.contacts)
    }

    /// Returns the times of the last contacts, which the machine's note in the database exchanges
    /// with those of other machines.
    pub(crate) fn shared_contacts(&self) -> Arc<Mutex<Contacts>> {
        Arc::clone(&self.contacts)
    }

    /// Checks by the region's own policy whether providers have been silent. Each warning is logged
    /// once, when it begins.
    pub(crate) fn check(&self, policy: &RegionPolicy, now: UnixTime) {
        let mut contacts = self.contacts();
        contacts.expect_streams(policy, now);
        for stream in all_streams(policy) {
            // Another machine may have got the token that shows a repair.
            if let Some(heard) = contacts.last_event(stream) {
                self.clear_stream(stream.provider, heard.minus(Ttl::from_seconds(1)));
            }
        }
        let warnings = contacts.warnings(policy, now);
        let mut faults = lock(&self.faults);
        for reason in warnings.iter().filter(|warning| !faults.warnings.contains(warning)) {
            tracing::warn!(reason, "logouts may not reach this region");
        }
        faults.warnings = warnings;
        faults.show();
    }

    /// Adds the fault of a logout token. The log contains each fault of a provider once.
    pub(crate) fn add(&self, provider: &Provider, fault: LogoutFault, mismatch: Option<Mismatch>) {
        let issuer = provider.issuer.as_str();
        let (outcome, message) = if fault == LogoutFault::SessionOnly {
            ("may end nothing", "accepted a logout token: the login may continue")
        } else if fault.is_refused() {
            ("are refused", "refused a logout token: the login continues")
        } else {
            ("are accepted despite a fault", "accepted a logout token despite a fault")
        };
        let open = OpenFault { mismatch, of_stream_at: None };
        if lock(&self.faults).add(source(provider, None), format!("{outcome}: {fault}"), open) {
            tracing::warn!(issuer, %fault, "{message}");
        }
    }

    /// Adds the fault of a transmitter's token.
    pub(crate) fn add_signal(
        &self,
        provider: &Provider,
        protocol: Protocol<'_>,
        fault: SignalFault,
        mismatch: Option<Mismatch>,
        now: UnixTime,
    ) {
        let open = OpenFault { mismatch, of_stream_at: fault.is_of_stream().then_some(now) };
        if lock(&self.faults).add(
            source(provider, Some(protocol)),
            format!("are refused: {fault}"),
            open,
        ) {
            tracing::warn!(issuer = provider.issuer, %fault,
                "refused the token of a transmitter: nothing changes for its user");
        }
    }

    /// Removes the faults of a provider, because one of its logout tokens was accepted.
    pub(crate) fn clear(&self, provider: &Provider) {
        lock(&self.faults).clear(&source(provider, None), |_| true);
    }

    /// Removes the faults of a transmitter, because one of its tokens was carried out.
    pub(crate) fn clear_signals(&self, provider: &Provider, protocol: Protocol<'_>) {
        lock(&self.faults).clear(&source(provider, Some(protocol)), |_| true);
    }

    /// Removes the faults that all tokens of a stream had up to a time, because one was accepted then.
    pub(crate) fn clear_stream(&self, provider: &Provider, up_to: UnixTime) {
        let source = source(provider, Some(Protocol::SecurityEvent));
        lock(&self.faults).clear(&source, |fault| fault.of_stream_at.is_some_and(|at| at <= up_to));
    }

    pub(crate) fn transmitters(&self, policy: &RegionPolicy) -> Vec<TransmitterOverview> {
        let contacts = self.contacts();
        all_streams(policy)
            .map(|stream| TransmitterOverview {
                provider: stream.provider.name.clone(),
                issuer: stream.transmitter.issuer.clone(),
                home: policy.home_elsewhere().map(ToString::to_string),
                last_heard: contacts.last_event(stream),
            })
            .collect()
    }

    pub(crate) fn logout_clients(&self, policy: &RegionPolicy) -> Vec<LogoutClientOverview> {
        let contacts = self.contacts();
        let mut clients = Vec::new();
        for (name, provider) in logout_providers(policy) {
            clients.extend(provider.logout_audience.iter().map(|client| LogoutClientOverview {
                provider: name.to_owned(),
                client: client.clone(),
                home: policy.home_elsewhere().map(ToString::to_string),
                last_heard: contacts.last_logout(policy, name, client),
            }));
        }
        clients
    }
}

fn source(provider: &Provider, protocol: Option<Protocol<'_>>) -> String {
    let tokens = match protocol {
        None => "logout tokens",
        Some(Protocol::SecurityEvent) => "security events",
        Some(Protocol::GlobalRevocation(_)) => "global token revocations",
    };
    format!("{tokens} of {}", provider.issuer)
}

impl Faults {
    /// Returns whether the fault is the first of its kind from this source.
    fn add(&mut self, source: String, text: String, open: OpenFault) -> bool {
        let is_new = self.seen.insert((source, text), Some(open)).is_none();
        self.show();
        is_new
    }

    fn clear(&mut self, source: &str, has_ended: impl Fn(&OpenFault) -> bool) {
        for (_, open) in self.seen.iter_mut().filter(|((of, _), _)| of == source) {
            // The key stays in the map, so a fault that comes and goes is logged only once.
            open.take_if(|fault| has_ended(fault));
        }
        self.show();
    }

    fn show(&self) {
        let Some(health_check) = &self.health_check else { return };
        let open = self.seen.iter().filter_map(|((source, text), open)| {
            let values = open.as_ref()?.mismatch.as_ref().map(|values| format!(" ({values})"));
            Some(format!("{source} {text}{}", values.unwrap_or_default()))
        });
        let reasons: Vec<_> = open.chain(self.warnings.iter().cloned()).collect();
        health_check.show((!reasons.is_empty()).then(|| reasons.join("; ")));
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::health::Health;

    use super::*;
    use crate::facade::tests::lab::policy;

    fn provider(issuer: &str) -> Provider {
        let provider = policy().providers.into_values().next().unwrap();
        Provider { issuer: issuer.to_owned(), ..provider }
    }

    #[test]
    fn a_fault_is_shown_until_the_provider_sends_an_acceptable_logout_token() {
        let health = Health::new();
        let refused = LogoutChannels::default();
        let one = provider("https://a");
        let other = provider("https://b");
        refused.add(&one, LogoutFault::Nonce, None);
        refused.show_in(Some(health.add_check("logouts")));
        let shown = || {
            let readiness = health.readiness();
            assert!(readiness.ready, "the node stays in rotation");
            readiness.checks[0].reason.as_deref().unwrap_or_default().to_owned()
        };
        assert!(shown().contains("`nonce`") && shown().contains(&one.issuer), "{}", shown());
        refused.add(&one, LogoutFault::Missing("jti"), None);
        refused.add(&other, LogoutFault::Audience, None);
        assert_eq!(shown().matches("are refused: ").count(), 1, "{}", shown());
        assert_eq!(shown().matches("despite a fault: ").count(), 2, "{}", shown());
        refused.clear(&one);
        let left = "logout tokens of https://b are refused: `aud` is not in `logout_audience`";
        assert!(shown().starts_with(left), "{}", shown());
        refused.clear(&other);
        assert_eq!(shown(), "");
    }
}
