//! Decides a token request by the revision in force, or by a candidate revision if the subject is
//! in the share of its roll-out.

use std::sync::Arc;

use exequatur_control::{ComparedRequest, Trial};
use exequatur_core::refusal::Refusal;
use exequatur_exchange::{
    authenticate::{AuthenticatedClient, DetachedClient},
    authorization::Authorization,
    request::ExchangeRequest,
    requested_grant::{RequestedGrant, precheck},
    rollout_subject::rollout_subject,
};
use exequatur_policy::{
    region_policy::RegionPolicy,
    rollout::{RolloutSubject, RulesVersion},
};

use super::facts::Facts;
use crate::facade::{call::Call, state::Facade};

/// A permitted request.
pub(super) struct Decision<'f> {
    /// The policy that has permitted it.
    pub(super) policy: &'f RegionPolicy,
    pub(super) authorization: Box<Authorization>,
}

/// Decides a request.
pub(super) fn decide<'f>(
    call: &Call<'f>,
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
    grant: RequestedGrant<'_>,
    facts: Facts,
) -> Result<Decision<'f>, Refusal> {
    let facade = call.facade;
    let sharing = facade.trial.as_deref().filter(|trial| {
        let id = client.client().id.as_str();
        let subject = rollout_subject(
            call.policy(),
            id,
            &facts.grant_input(),
            &facade.pairwise,
            &trial.version,
        );
        compare_later(call, trial, client, request, &facts, subject);
        // The bucket depends on the subject and not on chance, so all requests of one subject get
        // the same policy on every node.
        subject.bucket() < trial.share
    });
    let policy = sharing.map_or(call.policy(), |trial| &trial.candidate);
    // The next token inherits the claims and scopes of this one, so the rules that issued it must
    // not have been withdrawn.
    if let Some(subject) = facts.stored_subject() {
        let in_force = sharing.map(|_| RulesVersion::from_policy(call.policy()));
        subject.check_rules(policy, in_force.as_ref())?;
    }
    let decided = match sharing {
        None => facts.decide(facade, policy, client, request, grant),
        Some(trial) => decide_in_share(facade, trial, client, request, facts),
    };
    count_unreadable(facade, &decided);
    Ok(Decision { policy, authorization: Box::new(decided?) })
}

/// Decides by the candidate. The data that the region stores with the token is prepared for a
/// revert of the roll-out.
fn decide_in_share(
    facade: &Facade,
    trial: &Trial,
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
    facts: Facts,
) -> Result<Authorization, Refusal> {
    let mut authorization = decide_by(facade, &trial.candidate, client, request, facts.clone())?;
    // The login outlasts a revert, so it also gets the scopes that the revision in force grants.
    if authorization.continuation.is_some()
        && let Ok(in_force) = decide_by(facade, &facade.policy, client, request, facts)
    {
        authorization.adopt_scopes(&in_force);
    }
    if let Some(subject) = &mut authorization.stored {
        subject.rolled_out = Some(trial.version.clone());
    }
    Ok(authorization)
}

/// Lets both policies decide the request again, outside of the time that the client waits.
fn compare_later(
    call: &Call<'_>,
    trial: &Trial,
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
    facts: &Facts,
    subject: RolloutSubject,
) {
    trial.compare_later(|| {
        let client = DetachedClient::new(client);
        let request = request.clone();
        let facts = facts.clone();
        let candidate = Arc::clone(&trial.candidate);
        let request_id = call.request_id.clone();
        // The state owns the queue, which must not keep it alive.
        let facade = Arc::downgrade(call.facade);
        Box::new(move || {
            let facade = facade.upgrade()?;
            let timed = |policy: &RegionPolicy| {
                let facts = facts.clone();
                let started = facade.shared.clock.monotonic();
                let client = client.attach(policy);
                let decided =
                    client.and_then(|client| decide_by(&facade, policy, &client, &request, facts));
                (decided, facade.shared.clock.monotonic().saturating_sub(started))
            };
            let in_force = timed(&facade.policy);
            let candidate = timed(&candidate);
            let client = client.id().to_string();
            Some(ComparedRequest { request_id, client, subject, in_force, candidate })
        })
    });
}

/// Decides by any policy. The checks of the grant are repeated, because that policy may have other
/// clients and resources than the one in force.
fn decide_by(
    facade: &Facade,
    policy: &RegionPolicy,
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
    facts: Facts,
) -> Result<Authorization, Refusal> {
    let grant = precheck(policy, client, request, facts.grant_input().regional().as_ref())?;
    facts.decide(facade, policy, client, request, grant)
}

/// Counts the claims that a decision could not read.
fn count_unreadable(facade: &Facade, decided: &Result<Authorization, Refusal>) {
    let count = |claim: &str| facade.shared.metrics.count_unreadable_claim(claim, decided.is_err());
    match decided {
        Ok(authorization) => authorization.unreadable.iter().for_each(|claim| count(claim)),
        Err(refusal) => refusal.unreadable_claim().into_iter().for_each(count),
    }
}
