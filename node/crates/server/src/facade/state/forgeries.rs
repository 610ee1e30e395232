//! Reports the signing keys that have signed forged tokens.
//!
//! The node does not revoke such a key by itself. The forger may be able to use the next key too, and each
//! revocation ends all tokens of a key, so the forger could then log everyone out at will.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_audit::Event;
use exequatur_core::region::RegionNumber;
use exequatur_exchange::forgery::Forgery;
use exequatur_ledger::{KeyPurpose, KeyThumbprint};
use exequatur_platform::{sync::lock, telemetry::health::Health};
use exequatur_policy::client::ClientId;
use exequatur_verify::jose::{KeyId, base64url};

use super::Facade;

/// The misused keys that are still valid. Only a key of the federation can get an entry, which bounds
/// their number.
#[derive(Default)]
pub(crate) struct Forgeries(Mutex<MisusedKeys>);

/// The number of forged tokens that were presented, by the key and its region.
type MisusedKeys = BTreeMap<(RegionNumber, KeyThumbprint), u64>;

impl Facade {
    /// Raises the alert for a forged token, and returns the event for the audit log. The alert does not wait
    /// for that record, because the database may be down.
    pub(in crate::facade) fn report_forgery(
        &self,
        forgery: &Forgery,
        client: Option<&ClientId>,
        endpoint: &'static str,
    ) -> Event {
        let kid = base64url(forgery.kid.bytes());
        let key_region = self.region_name(forgery.region);
        let mut keys = lock(&self.shared.forgeries.0);
        let count = keys.entry((forgery.region, forgery.kid)).or_default();
        *count = count.saturating_add(1);
        if *count == 1 {
            tracing::error!(kid, key_region, cause = %forgery, "a signing key was used outside of a node");
        }
        self.measure_forgeries(&keys);
        let client = client.map(|client| client.clone().into());
        Event::TokenForged { kid: KeyId::new(&kid), key_region, client, endpoint }
    }

    /// Ends the alert for keys that verify nothing any more, and names the others in a health check. That
    /// only warns: a failed check can take a node out of rotation, which a forger must not be able to do.
    pub(crate) fn review_forgeries(&self, health: &Health) {
        let mut keys = lock(&self.shared.forgeries.0);
        keys.retain(|(region, kid), _| self.is_valid_key(*region, *kid));
        self.measure_forgeries(&keys);
        let advice = |(region, kid): &(RegionNumber, KeyThumbprint)| {
            let name = self.region_name(*region);
            let kid = base64url(kid.bytes());
            format!(
                "the key {kid} of {name} has signed a token that no node has issued, and services that \
                 verify offline accept such tokens. Find out who can use that key store, and run in \
                 {name}: exequatur keys revoke -- {kid}"
            )
        };
        if let Some(health_check) = health.optional_check("forged_tokens", !keys.is_empty()) {
            health_check.degraded(keys.keys().map(advice).collect::<Vec<_>>().join("; "));
        }
    }

    fn measure_forgeries(&self, keys: &MisusedKeys) {
        let series = keys.iter().map(|((region, kid), count)| {
            ([self.region_name(*region), base64url(kid.bytes())], *count)
        });
        self.shared.metrics.forged_tokens.show(series);
    }

    fn is_valid_key(&self, region: RegionNumber, kid: KeyThumbprint) -> bool {
        let view = self.shared.revocations.ledger().load();
        let now = self.shared.clock.now();
        if let Some(key) = view.ledger.failover_key(region, kid) {
            return key.is_listed(now);
        }
        if region != self.seal.region {
            return view.ledger.verifying_key(region, kid, now).is_some();
        }
        let keys = self.issuer.keys();
        let kid = base64url(kid.bytes());
        keys.verifying_token(&kid)
            .or_else(|| keys.verifying(KeyPurpose::BorderGrant, &kid))
            .is_some()
    }

    fn region_name(&self, region: RegionNumber) -> String {
        let found = self.policy.region_numbers.iter().find(|(_, number)| **number == region);
        found.map_or_else(|| format!("region {region}"), |(name, _)| name.to_string())
    }
}
