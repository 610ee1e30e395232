//! Identity assertions of global providers: a grant that a provider issues to one client for one
//! authorization server (draft-ietf-oauth-identity-assertion-authz-grant). This follows the text of
//! April 2026, not the changes up to draft -06.

use exequatur_core::{
    oauth::{TYP_IDENTITY_ASSERTION, TokenType},
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    client::ClientId,
    region_policy::{RegionPolicy, Resource},
    trust::{TimeFault, check_times, issued_at},
};
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::Value;

use super::{AdmittedToken, IssuerKeys, Party, SESSION_ENDED, at_home, party, signed_by};
use crate::{
    binding::KeyBinding,
    cause,
    single_use::{Replay, replay_key},
};

/// Longest lifetime of an assertion. Clients fetch assertions for immediate use.
const LIFETIME_MAX: Ttl = Ttl::from_seconds(600);
/// Longest `jti`, in bytes.
const JTI_BYTES_MAX: usize = 255;

/// Returns whether a grant is an identity assertion rather than a border grant, by its header.
#[must_use]
pub fn is_identity_assertion(grant: &Result<UnverifiedJws, JwsError>) -> bool {
    let typ = grant.as_ref().ok().and_then(UnverifiedJws::short_typ);
    typ.as_deref() == Some(TYP_IDENTITY_ASSERTION)
}

/// Returns the resources that an identity assertion names, for a request that names none. The
/// assertion is not verified yet.
#[must_use]
pub fn resources_of_assertion(assertion: &str) -> Vec<String> {
    let read = UnverifiedJws::parse(assertion);
    let is_one = is_identity_assertion(&read);
    let claim = read.ok().filter(|_| is_one).and_then(|jws| jws.payload().get("resource").cloned());
    match claim {
        Some(Value::String(one)) => vec![one],
        Some(Value::Array(many)) => {
            many.iter().filter_map(Value::as_str).map(str::to_owned).collect()
        }
        _ => Vec::new(),
    }
}

/// Admits the subject of an identity assertion for the client and `resource`. An assertion can be
/// used once.
///
/// # Errors
/// The assertion is invalid or for another client, region or resource, its provider's assertions
/// are not accepted, or the subject's home region is another.
pub(crate) fn admit_assertion<'a>(
    policy: &'a RegionPolicy,
    client: &ClientId,
    resource: &Resource,
    read: Result<UnverifiedJws, JwsError>,
    keys: Option<&IssuerKeys>,
    now: UnixTime,
) -> Result<(AdmittedToken<'a>, Replay), Refusal> {
    let unacceptable = refusal::GRANT_UNACCEPTABLE;
    let jws = read.map_err(|fault| unacceptable.because(fault.to_string()))?;
    let provider = policy.providers.get(jws.issuer().unwrap_or_default());
    let provider = provider.filter(|provider| provider.identity_assertions).ok_or_else(|| {
        unacceptable.because("`iss` is not a `[[provider]]` with `identity_assertions = true`")
    })?;
    let Some(IssuerKeys::Available(keys)) = keys else {
        return Err(refusal::ISSUER_KEYS_UNAVAILABLE.into());
    };
    let token = signed_by(jws, provider, keys);
    let token = token.map_err(|(_, cause)| unacceptable.because(cause))?;
    let members = token.claims().members();
    let text = |name: &str| members.get(name).and_then(Value::as_str);
    // The region must be the only audience. Otherwise another recipient could use the assertion
    // here.
    if sole(members.get("aud")) != Some(&policy.issuer) {
        return Err(unacceptable.because("`aud` is not the region's issuer alone"));
    }
    if !names(members.get("resource"), &resource.id) {
        return Err(unacceptable.because(format!("`resource` is not `{}`", resource.id)));
    }
    // The grant holds only for this tenant of the authorization server.
    let tenant = resource.tenant.as_deref().or(provider.tenant.as_deref());
    if members.get("aud_tenant").is_some_and(|named| {
        !named.is_null() && named.as_str().is_none_or(|named| Some(named) != tenant)
    }) {
        let expected = tenant.map_or("it has none".to_owned(), |tenant| format!("`{tenant}`"));
        let text = format!("`aud_tenant` is not the tenant of `{}`: {expected}", resource.id);
        return Err(unacceptable.because(text));
    }
    // An assertion that has leaked is of no use to another client.
    if text("client_id") != Some(client.as_str()) {
        return Err(refusal::GRANT_OF_ANOTHER_CLIENT.into());
    }
    let slack = provider.clock_slack;
    let of_time = |fault| unacceptable.because(cause::for_time(fault, slack, LIFETIME_MAX));
    // Without `iat`, the lifetime of the assertion cannot be limited.
    if !members.contains_key("iat") {
        return Err(of_time(TimeFault::Missing("iat")));
    }
    let expires = check_times(members, now, slack, LIFETIME_MAX).map_err(of_time)?;
    let id = text("jti").filter(|id| (1..=JTI_BYTES_MAX).contains(&id.len()));
    let id = id.ok_or_else(|| {
        unacceptable.because(format!("`jti` is not a text of 1 to {JTI_BYTES_MAX} bytes"))
    })?;
    let key = replay_key("identity_assertion", &provider.issuer, id);
    let replay =
        Replay { key, made_at: issued_at(members), expires, refusal: refusal::GRANT_REPLAYED };
    let expires = token.within_session(expires);
    if expires <= now {
        return Err(unacceptable.because(SESSION_ENDED));
    }
    at_home(policy, provider, token.claims(), false)?;
    let party = party(provider, token.claims(), false);
    let party: Party = party.map_err(|cause| unacceptable.because(cause))?;
    let bound = KeyBinding::from_claims(members);
    let kind = TokenType::Jwt;
    let token = token.into();
    Ok((AdmittedToken { provider, token, expires, party, kind, bound }, replay))
}

/// Returns the only text of a claim, which may be in an array.
fn sole(claim: Option<&Value>) -> Option<&str> {
    let claim = claim?;
    match claim.as_array().map(Vec::as_slice) {
        None => claim.as_str(),
        Some([one]) => one.as_str(),
        Some(_) => None,
    }
}

/// Returns whether an assertion is for a resource. If it names none, it is for all.
fn names(claim: Option<&Value>, resource: &str) -> bool {
    let is = |one: &Value| {
        one.as_str().is_some_and(|one| exequatur_policy::url::is_same_resource(one, resource))
    };
    claim.is_none_or(|claim| is(claim) || claim.as_array().is_some_and(|many| many.iter().any(is)))
}
