//! Shows what a user receives in another region when a border grant is redeemed there, for
//! `exequatur config try`.

use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionId,
};
use exequatur_policy::{
    claims::RegionalClaims,
    client::Grant,
    region_policy::{RegionPolicy, Resource},
    residency::AcceptedBorder,
};

use crate::{grants::border_redemption::carried_scopes, token::UnsignedToken};

/// The scopes and claims that a user receives at one service.
#[derive(Clone, Debug)]
pub struct ServicePreview<'policy> {
    /// The service.
    pub resource: &'policy Resource,
    /// The scopes.
    pub scopes: Vec<&'policy str>,
    /// The claims, by their names in the other region.
    pub claims: RegionalClaims,
}

/// Returns what a user receives for a border grant at each service that the client may use in the
/// other region. `policy` is the policy of that region.
///
/// # Errors
/// The other region does not accept the grant, or issues no token for it.
pub fn arrivals<'policy>(
    policy: &'policy RegionPolicy,
    from: &RegionId,
    grant: &UnsignedToken,
) -> Result<Vec<ServicePreview<'policy>>, Refusal> {
    let client = policy.clients.get(&grant.client).ok_or(refusal::GRANT_OF_ANOTHER_CLIENT)?;
    if !client.grants.contains(&Grant::JwtBearer) {
        return Err(refusal::GRANT_NOT_ALLOWED.into());
    }
    let purpose = grant.purpose.as_ref().map(|purpose| purpose.name.as_str()).unwrap_or_default();
    let rule = policy.inbound_borders.get(from).filter(|rule| rule.purposes.contains(purpose));
    let rule = rule.ok_or(refusal::INBOUND_BORDER_NOT_ALLOWED)?;
    // A preview has only the files of both regions, and no approvals.
    let claims = rule.claims.clone();
    let accepted = AcceptedBorder { claims, scopes: rule.scopes.clone(), until: grant.expires };
    let payload = grant.to_payload();
    let services = client.resources.iter().filter_map(|id| policy.resources.get(id));
    let taken = |scope: &&str| accepted.scopes.contains(*scope);
    let at = |resource: &'policy Resource| {
        let scopes: Vec<&str> =
            carried_scopes(&resource.scopes, &payload).into_iter().filter(taken).collect();
        let claims = accepted.take(&payload).only(&resource.claims);
        let gets_a_token = resource.scopes.is_empty() || !scopes.is_empty();
        gets_a_token.then_some(ServicePreview { resource, scopes, claims })
    };
    let arrivals: Vec<ServicePreview<'_>> = services.filter_map(at).collect();
    if arrivals.is_empty() { Err(refusal::SCOPE_NOT_ALLOWED.into()) } else { Ok(arrivals) }
}
