//! Finds the tokens that the policy in force no longer permits, although no revocation covers them.
//!
//! The result depends only on the token and the policy. A node that empties its caches whenever the policy
//! takes something away therefore needs to ask only once for each token.

use exequatur_policy::{
    calls::Callee,
    client::{ClientId, id_number},
    region_policy::{RegionPolicy, Resource},
    residency::BorderPurpose,
};

use crate::token::RegionalToken;

/// Returns the cause if the border, the call or the client's resource by which this issuer has issued a
/// token is gone. The removal of the client itself, or of the resource, is checked where a token is judged.
#[must_use]
pub fn withdrawal(policy: &RegionPolicy, token: &RegionalToken) -> Option<&'static str> {
    closed_border(policy, token).or_else(|| {
        (!has_target(policy, token))
            .then_some("neither the client's `resources` nor a call of its service has `aud` now")
    })
}

fn closed_border(policy: &RegionPolicy, token: &RegionalToken) -> Option<&'static str> {
    let rule = token.sealed().ok()?.rule?;
    let Some(inbound) = policy.inbound_border_from(rule.region) else {
        return Some("the region no longer has an `[[inbound_border]]` for the user's home");
    };
    let purpose =
        token.payload().get("authorization_details").and_then(BorderPurpose::from_details);
    if purpose.is_some_and(|purpose| !inbound.purposes.contains(&purpose.name)) {
        return Some("the `[[inbound_border]]` no longer has the token's purpose");
    }
    let mut approved = inbound.approved.as_ref()?.borders.keys();
    (!approved.any(|id| id_number(id) == rule.number))
        .then_some("the border that the user has crossed is no longer approved")
}

fn has_target(policy: &RegionPolicy, token: &RegionalToken) -> bool {
    let Some(client) = policy.clients.get(&ClientId::new(token.client_id())) else { return true };
    let audience = token.audience();
    let is_target = |callee: &Callee| matches!(callee, Callee::Resource(id) if id == audience);
    let calls_it = |service: &Resource| {
        service.exchange_as.contains(&client.id)
            && service.calls.iter().any(|call| is_target(&call.to))
    };
    !policy.resources.contains_key(audience)
        || client.resources.iter().any(|id| id == audience)
        || policy.resources.values().any(calls_it)
}
