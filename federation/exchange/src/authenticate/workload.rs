//! Authentication of clients by a token that their platform issued to them, such as the token of a
//! Kubernetes service account, a CI job or a SPIFFE workload. It is a client assertion of RFC 7523
//! section 2.2 with the platform as issuer, or a JWT-SVID
//! (draft-ietf-oauth-spiffe-client-auth-02 section 3.1).
//!
//! Such a token can be used more than once: platforms cache tokens, many have no `jti`, and a job
//! needs its token again to revoke what it got. A stolen token therefore authenticates the client
//! until it expires, by default for an hour at most. It is useless in other regions and for other
//! services, because this region must be its only audience, unless the provider names another.

use exequatur_core::{
    refusal::{self, Refusal, RefusalCause},
    time::UnixTime,
};
use exequatur_policy::{
    claims::{GlobalClaims, Pointer},
    client::{Client, Workload},
    region_policy::RegionPolicy,
    trust::{AssertionRules, Provider, TimeFault, check_times, issued_at},
};
use exequatur_verify::jose::{JwkSet, UnverifiedJws};
use serde_json::{Map, Value};

use super::{
    AuthenticatedClient, audience_fits, authentication_failure, out_of_time, sole_audience,
};
use crate::{cause, verified::is_token_of_service};

/// Returns the provider that a token claims as its issuer, if a client may authenticate with tokens
/// of this provider for the same subject. Nothing is verified.
pub(super) fn claimed_provider<'policy>(
    policy: &'policy RegionPolicy,
    payload: &Map<String, Value>,
) -> Option<&'policy Provider> {
    let subject = payload.get("sub")?.as_str()?;
    let issuer = payload.get("iss").map(|issuer| issuer.as_str().unwrap_or_default());
    if let Some(issuer) = issuer {
        // A client that is both issuer and subject has signed the assertion with its own key.
        let issuer = Some(issuer).filter(|issuer| *issuer != subject)?;
        let provider = policy.providers.get(issuer)?;
        return clients(policy, provider, subject).next().map(|_| provider);
    }
    // A JWT-SVID need not have `iss`. Its SPIFFE ID names the trust domain.
    let mut workloads = policy.clients.values().filter_map(Client::workload);
    let workload = workloads.find(|known| known.is_spiffe() && known.subject.matches(subject))?;
    policy.providers.values().find(|provider| provider.name == workload.provider)
}

/// Returns the clients that authenticate with a provider's tokens for a subject.
fn clients<'policy>(
    policy: &'policy RegionPolicy,
    provider: &Provider,
    subject: &str,
) -> impl Iterator<Item = (&'policy Client, &'policy Workload)> {
    let workloads = policy.clients.values().filter_map(|client| Some((client, client.workload()?)));
    workloads
        .filter(move |(_, known)| known.subject.matches(subject) && known.provider == provider.name)
}

/// Authenticates a client by a provider's token. `keys` are the provider's.
pub(super) fn by_token<'policy>(
    policy: &'policy RegionPolicy,
    jws: UnverifiedJws,
    client_id: Option<&str>,
    keys: Option<&JwkSet>,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let provider = trusted_provider(policy, &jws)?;
    let keys = keys.ok_or_else(|| authentication_failure("the provider's keys are not known"))?;
    check_signature(provider, &jws, keys)?;
    admit(policy, provider, jws, client_id, now)
}

/// Authenticates a client as [`by_token`] does, but checks the signature only if `keys` are given.
/// Only for rehearsals, which issue nothing.
pub(crate) fn rehearse<'policy>(
    policy: &'policy RegionPolicy,
    jws: UnverifiedJws,
    client: &Client,
    keys: Option<&JwkSet>,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let provider = trusted_provider(policy, &jws)?;
    if !provider.algorithms.contains(&jws.claimed_algorithm()) {
        return Err(authentication_failure(cause::for_algorithm(&provider.algorithms)));
    }
    keys.map(|keys| check_signature(provider, &jws, keys)).transpose()?;
    admit(policy, provider, jws, Some(client.id.as_str()), now)
}

fn trusted_provider<'policy>(
    policy: &'policy RegionPolicy,
    jws: &UnverifiedJws,
) -> Result<&'policy Provider, Refusal> {
    claimed_provider(policy, jws.payload()).ok_or_else(|| {
        let text = "`iss` and `sub` differ, and no client authenticates with a provider's tokens for \
                    this `sub` (`auth.provider`)";
        authentication_failure(RefusalCause::from(text).at(["/iss", "/sub"]))
    })
}

fn check_signature(provider: &Provider, jws: &UnverifiedJws, keys: &JwkSet) -> Result<(), Refusal> {
    let algorithms = &provider.algorithms;
    let verified = keys.verify(jws, algorithms).map(drop);
    verified
        .map_err(|fault| authentication_failure(cause::for_signature(fault, jws, algorithms, keys)))
}

/// Finds the client that the claims of a verified token authenticate.
fn admit<'policy>(
    policy: &'policy RegionPolicy,
    provider: &Provider,
    jws: UnverifiedJws,
    client_id: Option<&str>,
    now: UnixTime,
) -> Result<AuthenticatedClient<'policy>, Refusal> {
    let payload = jws.payload();
    let subject = payload.get("sub").and_then(Value::as_str).unwrap_or_default();
    // Without `iss`, only a subject that names its trust domain says who has issued the token.
    let may = |workload: &Workload| workload.is_spiffe() || payload.contains_key("iss");
    let found = clients(policy, provider, subject)
        .find(|(_, workload)| may(workload) && workload.accepts(payload));
    let found = found.filter(|_| provider.first_unmet_claim(payload).is_none());
    let (client, workload) = found.ok_or_else(|| {
        let cause = unmet_condition(policy, provider, subject, payload);
        refusal::CLIENT_ASSERTION_CLAIMS.because(cause)
    })?;
    // The token is this client's, so the client may learn what else is wrong. Any customer of a
    // platform can get a signed token, so the requirements above stay in the log.
    let about = |refusal: Refusal| refusal.disclosed().with_party(client.id.as_str());
    if client_id.is_some_and(|id| id != client.id.as_str()) {
        return Err(about(authentication_failure("`client_id` names another client")));
    }
    check(policy, provider, workload, &jws, now).map_err(about)?;
    let typ = jws.short_typ();
    let claims = GlobalClaims::new(jws.into_payload());
    // A token that is bound to a key authenticates only the holder of the key, which this request
    // does not prove.
    if claims.members().contains_key("cnf") {
        return Err(about(authentication_failure("the token is bound to a key (`cnf`)")));
    }
    // The same keys sign ID tokens and the tokens of people, which must not authenticate a client.
    if !is_token_of_service(provider, typ.as_deref(), &claims) {
        let text =
            "by `profile` of the `[[provider]]`, the token is not an access token of a service";
        return Err(about(authentication_failure(text)));
    }
    Ok(AuthenticatedClient { client, replay: None, bound_to: None, instance: None })
}

/// Returns the requirement that a platform's token does not meet, of the provider or of a client.
fn unmet_condition(
    policy: &RegionPolicy,
    provider: &Provider,
    subject: &str,
    payload: &Map<String, Value>,
) -> RefusalCause {
    let of_client = || {
        clients(policy, provider, subject).find_map(|(client, workload)| {
            let mut conditions = workload.required_claims.iter();
            let condition = conditions.find(|condition| !condition.holds(payload))?;
            let text = format!("`{}` authenticates only if {condition}", client.id);
            Some(RefusalCause::from(text).at(condition.member().map(Pointer::as_str)))
        })
    };
    let unmet = cause::for_required_claims(provider, payload).or_else(of_client);
    unmet.unwrap_or_else(|| "a requirement in `required_claims` is not met".into())
}

/// Checks the audience and the age of a token.
fn check(
    policy: &RegionPolicy,
    provider: &Provider,
    workload: &Workload,
    jws: &UnverifiedJws,
    now: UnixTime,
) -> Result<(), Refusal> {
    let AssertionRules { audience, age_max } = &provider.client_assertion;
    let is_listed =
        sole_audience(jws).is_some_and(|sole| audience.iter().any(|listed| listed == sole));
    if !is_listed && !audience_fits(jws, policy, workload.audience) {
        let issuer = &policy.issuer;
        let listed = cause::format_names(audience);
        let text = format!(
            "`aud` is not `{issuer}` alone, nor one in `client_assertion.audience` of the \
             `[[provider]]`: {listed}"
        );
        return Err(
            refusal::CLIENT_ASSERTION_AUDIENCE.because(RefusalCause::from(text).at(["/aud"]))
        );
    }
    let slack = provider.clock_slack;
    let lifetime_max = provider.lifetime_max;
    let of_time = |fault| cause::for_time(fault, slack, lifetime_max);
    check_times(jws.payload(), now, slack, lifetime_max)
        .map_err(|fault| out_of_time(fault, refusal::CLIENT_ASSERTION_TIME, of_time(fault)))?;
    let issued = issued_at(jws.payload());
    let issued =
        issued.ok_or_else(|| authentication_failure(of_time(TimeFault::Missing("iat"))))?;
    // The token can be used repeatedly, so its age limits the use of a stolen one, however late its
    // platform has set `exp`.
    if issued.plus(*age_max) < now {
        let text = format!(
            "the token was issued more than {age_max} ago (`client_assertion.age_max` of the \
             `[[provider]]`)"
        );
        return Err(refusal::CLIENT_ASSERTION_TIME.because(text));
    }
    Ok(())
}
