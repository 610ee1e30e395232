//! The limits of the two sides of a failover: a home region, and a stand-in that serves its issuer.
//!
//! Each side checks the JWTs of the other one. What needs the home region's database, its borders or
//! its other keys must wait for its return. The refusal is then temporary, because a client drops a
//! refresh token or a grant after a final one.

use exequatur_core::{
    oauth::{GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, TOKEN_TYPE_IDENTITY_ASSERTION},
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_policy::{region_policy::RegionPolicy, residency::requested_purpose};
use exequatur_verify::jose::{UnverifiedJws, numeric_date};
use serde_json::Value;

use crate::{
    checks::target::is_external_issuer,
    foreign::may_have_new_key,
    request::ExchangeRequest,
    seal::SEALED_CLAIM,
    token::{HOME_CLAIM, RegionalToken},
};

/// Checks that the home region applies this policy itself. `what` names the request, for the log.
///
/// # Errors
/// Returns [`refusal::HOME_REGION_NEEDED`] at a stand-in.
pub fn check_at_home(policy: &RegionPolicy, what: &str) -> Result<(), Refusal> {
    policy.home_elsewhere().map_or(Ok(()), |home| {
        Err(refusal::HOME_REGION_NEEDED.because(format!("{what} needs `{home}` itself")))
    })
}

/// Checks that the last day of a stand-in has not passed. Its region drops the copy then, but that needs a
/// write to the database, which may fail.
pub(crate) fn check_last_day(policy: &RegionPolicy, now: UnixTime) -> Result<(), Refusal> {
    let until = policy.serving_stand_in.as_ref().and_then(|stand_in| stand_in.until);
    if until.is_some_and(|until| until <= now) {
        return check_at_home(policy, "a token after the stand-in's last day");
    }
    Ok(())
}

/// Checks that a stand-in can serve a token request. This comes before all other checks, because a
/// copy has no borders, and its clients would seem to lack the grant or the target.
pub(crate) fn check_request(
    policy: &RegionPolicy,
    request: &ExchangeRequest,
) -> Result<(), Refusal> {
    if policy.home_elsewhere().is_none() {
        return Ok(());
    }
    // A copy does not name the outside servers, so only the type and the purpose show such a target.
    let mut targets = request.audience.iter().chain(&request.resource);
    let leaves = targets.any(|target| is_external_issuer(policy, target))
        || request.requested_token_type.as_deref() == Some(TOKEN_TYPE_IDENTITY_ASSERTION)
        || matches!(requested_purpose(request.authorization_details.as_deref()), Ok(Some(_)));
    match request.grant_type.as_str() {
        GRANT_REFRESH_TOKEN => check_at_home(policy, "a refresh"),
        GRANT_JWT_BEARER if !policy.takes_identity_assertions() => {
            check_at_home(policy, "a border grant")
        }
        _ if leaves => check_at_home(policy, "a target beyond the border"),
        _ => Ok(()),
    }
}

/// Checks that this side may decide on a token. A guest's region has approved its border with the
/// home region, whose rules for it are not in the copy.
///
/// # Errors
/// Returns [`refusal::HOME_REGION_NEEDED`] at a stand-in, for the token of a guest.
pub fn check_token(policy: &RegionPolicy, token: &RegionalToken) -> Result<(), Refusal> {
    if token.is_of_guest() { check_at_home(policy, "the token of a guest") } else { Ok(()) }
}

/// Checks that this side may decide on a JWS with another issuer. Nothing is verified.
///
/// # Errors
/// Returns [`refusal::HOME_REGION_NEEDED`] at a stand-in, for the token of a third region. Only the
/// home region has the key of that border, and the token may be valid.
pub fn check_other_issuer(policy: &RegionPolicy, jws: &UnverifiedJws) -> Result<(), Refusal> {
    // The first block is for the token's own region, so only a further one can be for the home region.
    let blocks = jws.payload().get(SEALED_CLAIM).and_then(Value::as_array).map_or(0, Vec::len);
    if blocks > 1 && jws.issuer().is_some_and(|issuer| is_external_issuer(policy, issuer)) {
        return check_at_home(policy, "the token of another region");
    }
    Ok(())
}

/// Returns whether a JWS that no valid key verifies may be a new token of the other side. The regions
/// learn of an evacuation or a return at different moments, so the node must then catch up with the
/// ledger before it calls the token invalid. Nothing is verified.
#[must_use]
pub fn may_be_ahead_of_view(policy: &RegionPolicy, jws: &UnverifiedJws, now: UnixTime) -> bool {
    let claims = jws.payload();
    let is_of_other_side = policy.home_elsewhere().is_some()
        || claims.contains_key(HOME_CLAIM) && !policy.stand_ins.is_empty();
    is_of_other_side
        && jws.issuer() == Some(policy.issuer.as_str())
        && claims.get("exp").and_then(numeric_date).is_some_and(|expires| now < expires)
        && may_have_new_key(jws, policy, now)
}
