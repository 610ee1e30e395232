//! The readiness of this region to serve the users of another region that is lost.
//!
//! The stand-in applies a copy of the other region's file, so its rules decide as at home. What can
//! differ is what the region needs of others: the keys of providers and clients, and clients'
//! certificates.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::model::{CopyOverview, CopyState};
use exequatur_consensus::consensus::{ServedClient, StandInAnswer, control::StandInStatus};
use exequatur_control::describe_copy;
use exequatur_core::refusal::{self, RefusalId};
use exequatur_exchange::{
    gateway::Denial, requested_grant::RequestedGrant, verified::is_identity_assertion,
};
use exequatur_ledger::{
    KeyPurpose, NoStandIn,
    drill::FailedRequests,
    freshness::{DataScope, judge},
};
use exequatur_platform::{
    clock::every,
    sync::lock,
    telemetry::{health::HealthCheck, metrics::Endpoint},
};
use exequatur_policy::{
    client::{ClientAuth, ClientId},
    interruption::Interruption,
    region_policy::RegionPolicy,
    stand_in::{StandInFacts, StandInFault, StandInMachine, Survivors},
};
use exequatur_verify::jose::UnverifiedJws;

use super::{Facade, served_clients::milliseconds};

/// The interval at which the region checks itself. It is short, because no node can issue tokens in
/// the first moments after its start.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns why users or clients of a region would get no token here. `unusable` are the providers
/// and the addresses of clients' keys for which this region has no keys.
fn faults(policy: &RegionPolicy, unusable: &BTreeSet<String>) -> Vec<String> {
    let providers = policy.providers.iter().filter(|(issuer, _)| unusable.contains(*issuer));
    let providers = providers.map(|(_, provider)| {
        format!("the keys of the provider `{}` are not available here", provider.name)
    });
    let clients = policy.clients.values().filter_map(|client| {
        let id = &client.id;
        let has_certificate = matches!(client.auth, ClientAuth::Certificate(_));
        if has_certificate && policy.certificate_base.is_none() {
            return Some(format!("`{id}` has a certificate, which needs `listen.mtls` here"));
        }
        let address = policy.published_keys(id)?;
        let is_missing = unusable.contains(address);
        is_missing.then(|| format!("the keys of `{id}` are not available here, from {address}"))
    });
    providers.chain(clients).collect()
}

/// Returns whether this region can verify the tokens of at least one provider. `unusable` has the
/// providers for which it has no keys.
fn has_usable_provider(
    policy: &RegionPolicy,
    unusable: &BTreeSet<String>,
    can_introspect: bool,
) -> bool {
    policy.providers.iter().any(|(iss, provider)| {
        let has_keys = !unusable.contains(iss) && !unusable.contains(&provider.issuer);
        has_keys && (can_introspect || !provider.introspected)
    })
}

/// Returns what a refused request wanted, if the region's stand-in cannot do it either. `assertion`
/// is the parameter of that name.
fn interruption(asked: &RequestedGrant<'_>, assertion: Option<&str>) -> Option<Interruption> {
    match asked {
        RequestedGrant::Refresh(_) => Some(Interruption::StoredLogins),
        // The provider issues identity assertions for the stand-in too.
        RequestedGrant::Redemption(_)
            if assertion
                .is_some_and(|token| is_identity_assertion(&UnverifiedJws::parse(token))) =>
        {
            None
        }
        RequestedGrant::Redemption(_) => Some(Interruption::Arrivals),
        RequestedGrant::Exchange(_)
            if asked.is_for_external_server() || asked.key_purpose() == KeyPurpose::BorderGrant =>
        {
            Some(Interruption::BorderCrossings)
        }
        RequestedGrant::Call(_) => Some(Interruption::Calls),
        RequestedGrant::Exchange(_) | RequestedGrant::Own(_) => None,
    }
}

impl Facade {
    /// Returns true if this issuer serves the users of another region.
    fn is_stand_in(&self) -> bool {
        self.policy.home_elsewhere().is_some()
    }

    /// Counts a token for a client of another region.
    pub(crate) fn count_issued(&self, client: &ClientId) {
        if self.is_stand_in() {
            self.memory.served.issued(client, self.shared.clock.monotonic());
        }
    }

    /// Counts a refused request of a client of another region.
    ///
    /// A status 4xx is counted apart, because its cause is unknown here: a forged token and a wrong key
    /// in this region's file for the provider get the same answer.
    pub(crate) fn count_refused(&self, client: &ClientId, endpoint: Endpoint, refusal: RefusalId) {
        if !self.is_stand_in() {
            return;
        }
        // What only the home region can do is no failure of the stand-in.
        if refusal.status() >= 500 && refusal != refusal::HOME_REGION_NEEDED {
            lock(&self.memory.served.failures).add(refusal.as_str(), 1);
            self.memory.served.failed(client, self.shared.clock.monotonic());
        } else if endpoint == Endpoint::Token {
            lock(&self.memory.served.clients).entry(client.clone()).or_default().rejected += 1;
        }
    }

    /// Counts a request of a client of this region that was refused because the region issues no
    /// tokens. `assertion` is the parameter of that name. Requests of another region's clients are
    /// no part of this region's drill.
    pub(crate) fn count_unserved(
        &self,
        client: &ClientId,
        asked: &RequestedGrant<'_>,
        assertion: Option<&str>,
    ) {
        if self.is_stand_in() {
            return;
        }
        match interruption(asked, assertion) {
            Some(interruption) => self.issuance_gate.interrupt(interruption),
            None => self.memory.served.failed(client, self.shared.clock.monotonic()),
        }
    }

    /// Counts the response to a gateway if it belongs to a failover: every response of a stand-in
    /// that serves, and every one of the region itself while it is out of service.
    pub(crate) fn count_verdict(&self, gateway: &ClientId, refused: Option<RefusalId>) {
        let is_counted = if self.is_stand_in() {
            refused != Some(refusal::STAND_IN_NOT_ASKED)
        } else {
            // A region that is silent in a drill does not learn of its evacuation.
            refused == Some(refusal::REGION_OUT_OF_SERVICE)
                || !self.shared.revocations.ledger().load().ledger.serves(self.policy.region_number)
        };
        if !is_counted {
            return;
        }
        let mut clients = lock(&self.memory.served.clients);
        let verdicts = &mut clients.entry(gateway.clone()).or_default().verdicts;
        match refused.map(Denial::from_refusal) {
            // A region that was really lost would have decided nothing.
            _ if !self.is_stand_in() => verdicts.undecided += 1,
            None => verdicts.allowed += 1,
            Some(Denial::Unauthorized(_) | Denial::Forbidden) => verdicts.denied += 1,
            Some(Denial::Unavailable | Denial::Misconfigured) => verdicts.undecided += 1,
        }
    }

    /// Drops the figures of clients when a drill begins.
    pub(crate) fn forget_served(&self) {
        lock(&self.memory.served.clients).clear();
        *lock(&self.memory.served.failures) = FailedRequests::default();
    }

    /// Returns what this machine has refused to the clients of its own region while that was out of service.
    pub(crate) fn refused_clients(&self) -> Vec<ServedClient> {
        self.memory.served.figures(self.shared.clock.monotonic())
    }

    /// Answers the region whose users are served here. `begins` means that its drill is about to
    /// begin.
    pub(crate) fn answer_home(&self, begins: bool) -> StandInAnswer {
        if begins {
            self.forget_served();
        }
        StandInAnswer {
            refusal: self.out_of_service().map(|id| id.as_str().to_owned()),
            faults: self.stand_in_faults(),
            clients: self.memory.served.figures(self.shared.clock.monotonic()),
            view_age_ms: self.shared.view_age.facts().age().map(milliseconds),
            failures: lock(&self.memory.served.failures).clone(),
            is_out: !self
                .shared
                .revocations
                .ledger()
                .load()
                .ledger
                .serves(self.policy.region_number),
            ..StandInAnswer::default()
        }
    }

    /// Returns whether the region's file names a region to stand in for whose copy is not served.
    pub(crate) const fn lacks_copy(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Returns the state for each region that this one stands in for.
    pub(crate) fn stand_ins(&self) -> &[Arc<Self>] {
        &self.stand_ins
    }

    /// Fetches the keys of this issuer's providers when they are due. Never returns.
    pub(crate) async fn keep_provider_keys_fresh(self: Arc<Self>) -> Infallible {
        self.keys.keep_fresh().await
    }

    /// Returns why this issuer does not serve its users now: the refusal that every token request
    /// would get.
    pub(crate) fn out_of_service(&self) -> Option<RefusalId> {
        let gate = &self.issuance_gate;
        let keyless = || (!gate.signs_for_home()).then_some(refusal::SIGNING_KEY_WAITS);
        self.blocked().or_else(|| gate.not_serving_refusal()).or_else(keyless)
    }

    /// Returns why this node cannot issue tokens now, even if it is asked to stand in.
    fn blocked(&self) -> Option<RefusalId> {
        if self.issuance_gate.is_silent() {
            return Some(refusal::REGION_OUT_OF_SERVICE);
        }
        let view = self.shared.view_age.facts();
        let stale = judge(&self.policy.freshness, DataScope::Resident, &view).permit().err();
        let refusal = self.check_revision().err().or(stale);
        refusal.or_else(|| self.issuance_gate.refusal(KeyPurpose::AccessToken))
    }

    /// Returns the providers and the addresses of clients' keys for which this node has no keys.
    fn unusable_key_sets(&self) -> BTreeSet<String> {
        let status = self.keys.status().into_iter().chain(self.client_keys.status());
        status.filter(|status| !status.usable).map(|status| status.issuer).collect()
    }

    fn introspection_fault(&self) -> Option<String> {
        self.introspector.as_ref().and_then(|introspector| introspector.fault())
    }

    /// Returns why some users or clients of the other region would get no token here.
    fn client_faults(&self) -> Vec<String> {
        let of_keys = faults(&self.policy, &self.unusable_key_sets());
        let mut found = [self.faults.clone(), of_keys].concat();
        found.extend(self.introspection_fault());
        found
    }

    /// Returns whether the [faults of clients](Self::client_faults) concern all users or only some.
    fn extent_of_client_faults(&self) -> Option<StandInFault> {
        if self.client_faults().is_empty() {
            return None;
        }
        // A provider that is not served here is missing from the policy, and leaves a fault.
        let needs_provider = !self.policy.providers.is_empty() || !self.faults.is_empty();
        let can_introspect = self.introspection_fault().is_none();
        let has_provider =
            has_usable_provider(&self.policy, &self.unusable_key_sets(), can_introspect);
        Some(if needs_provider && !has_provider {
            StandInFault::NoProvider
        } else {
            StandInFault::SomeClientsFail
        })
    }

    /// Returns why this machine would not serve the users of the other region if that were lost now, or
    /// does not serve them. It judges by the nodes that have answered this one.
    pub(crate) fn stand_in_readiness(&self) -> BTreeSet<StandInFault> {
        // The node is still starting.
        let Some((here, own)) = self.shared.presence.own() else {
            return [StandInFault::CannotIssue].into();
        };
        let is_outdated = self.issuance_gate.check_must_serve() == Err(NoStandIn::Outdated);
        let found = [
            is_outdated.then_some(StandInFault::OutdatedCopy),
            self.blocked().map(|_| StandInFault::CannotIssue),
            (!self.issuance_gate.has_failover_keys()).then_some(StandInFault::NoFailoverKey),
            self.extent_of_client_faults(),
        ];
        let machine =
            StandInMachine { issues: own.issues, faults: found.into_iter().flatten().collect() };
        let view = self.shared.revocations.ledger().load();
        let home = self.policy.region_number;
        let answered = self.shared.presence.answered();
        let survivors = Survivors::without(home, &view.ledger, &view.membership, &answered);
        StandInFacts::gather((home, here), &view.ledger, survivors, vec![machine]).faults()
    }

    /// Returns the same as [`Self::stand_in_readiness`] in words, with the causes that only this machine
    /// knows.
    pub(crate) fn stand_in_faults(&self) -> Vec<String> {
        let home = self.policy.region.as_str();
        let describe = |fault| match (fault, self.blocked()) {
            (StandInFault::NoProvider | StandInFault::SomeClientsFail, _) => self.client_faults(),
            (StandInFault::OutdatedCopy, _) => vec![format!(
                "the copy of its files is out of date: {}",
                fault.remedy(home, "the stand-in")
            )],
            (StandInFault::NoFailoverKey, _) => vec![
                "this node has no failover key for it. Making one needs the key store and the \
                 ledger's quorum: if this lasts, another health check names what fails"
                    .to_owned(),
            ],
            (StandInFault::CannotIssue | StandInFault::OutOfService, Some(refusal)) => {
                vec![format!("this node issues no tokens (`exequatur help {}`)", refusal.as_str())]
            }
            (StandInFault::CannotIssue | StandInFault::OutOfService, None) => {
                vec!["this node issues no tokens: another of its health checks fails".to_owned()]
            }
            _ => vec![fault.explain(home, "the stand-in")],
        };
        self.stand_in_readiness().into_iter().flat_map(describe).collect()
    }

    /// Returns the copy by which this issuer serves another region's users, if it has a label.
    pub(crate) fn copy_overview(&self) -> Option<CopyOverview> {
        let copy = self.issuance_gate.home_copy()?;
        let view = self.shared.revocations.ledger().load();
        let state = if view.ledger.is_current_copy(copy.home, copy.version) {
            CopyState::Current
        } else if self.issuance_gate.check_must_serve().is_ok() {
            CopyState::OlderAccepted
        } else {
            CopyState::Outdated
        };
        let minimum = view.ledger.minimum_revision(copy.home);
        Some(describe_copy(copy.label?, minimum, state, self.shared.clock.now()))
    }

    /// Returns the warning that stays for as long as an older copy is served.
    fn older_copy_warning(&self) -> Option<String> {
        let copy = self.copy_overview().filter(|copy| copy.state == CopyState::OlderAccepted)?;
        Some(format!(
            "an operator has accepted {copy}. This ends when the region returns, or sends a current copy"
        ))
    }

    /// Returns whether this region can serve the users of the other one.
    pub(crate) fn stand_in_status(&self) -> StandInStatus {
        let faults = self.stand_in_readiness();
        // Clients get tokens of their own without any provider.
        let serves_some = faults
            .iter()
            .all(|fault| matches!(fault, StandInFault::NoProvider | StandInFault::SomeClientsFail));
        match self.issuance_gate.check_must_serve() {
            Ok(()) if serves_some => StandInStatus::Serving,
            Err(NoStandIn::Outdated) => StandInStatus::Outdated,
            Err(NoStandIn::NotAsked) if faults.is_empty() => StandInStatus::Ready,
            Ok(()) | Err(NoStandIn::NotAsked) => StandInStatus::Unready,
        }
    }

    /// Reports in `/readyz` whether the region can stand in for the others. Never returns.
    pub(crate) async fn report_stand_ins(self: Arc<Self>, health_check: HealthCheck) -> Infallible {
        let mut check = every(CHECK_INTERVAL);
        loop {
            check.tick().await;
            let reasons = self.stand_ins.iter().flat_map(|other| {
                let home = &other.policy.region;
                let found = other.stand_in_faults().into_iter().chain(other.older_copy_warning());
                found.map(move |fault| format!("`{home}`: {fault}"))
            });
            let reasons: Vec<String> = self.faults.iter().cloned().chain(reasons).collect();
            if reasons.is_empty() {
                health_check.ready();
            } else {
                health_check.degraded(reasons.join("; "));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_policy::client::ClientKeys;
    use exequatur_testkit::region::RegionFiles;

    use super::*;

    #[test]
    fn one_usable_provider_is_enough_to_serve_some_users() {
        let mut policy = RegionFiles::example("us-east").policy();
        let unusable: BTreeSet<String> = policy.providers.keys().cloned().collect();
        assert!(!has_usable_provider(&policy, &unusable, true));

        let issuer = "https://login.example.org";
        let mut other = policy.providers.values().next().unwrap().clone();
        issuer.clone_into(&mut other.issuer);
        other.introspected = true;
        policy.providers.insert(issuer.to_owned(), other);
        assert!(has_usable_provider(&policy, &unusable, true));
        assert!(!has_usable_provider(&policy, &unusable, false));
    }

    #[test]
    fn each_missing_key_is_named_with_the_clients_that_it_affects() {
        let mut policy = RegionFiles::example("us-east").policy();
        let address = "https://catalogue.example.com/jwks";
        for client in policy.clients.values_mut() {
            if let ClientAuth::PrivateKeyJwt { keys, .. } = &mut client.auth {
                *keys = ClientKeys::Published(address.into());
            }
        }
        let found = |unusable: &[&str]| {
            faults(&policy, &unusable.iter().map(|name| (*name).to_owned()).collect())
        };
        assert!(found(&["https://login.example.org"]).is_empty(), "no client needs this provider");
        let provider = found(&["https://login.example.com/realms/global"]);
        assert_eq!(provider.len(), 1, "{provider:?}");
        assert!(provider[0].contains("the provider `"), "{provider:?}");
        let clients = found(&[address]);
        assert!(!clients.is_empty() && clients.iter().all(|fault| fault.ends_with(address)));
    }
}
