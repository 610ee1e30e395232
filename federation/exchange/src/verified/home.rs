//! Checks whether this region is the home region of a token's subject. It reads only the claim that
//! names the home region and the marks of services and people, and records nothing. Then it checks
//! the conditions on other claims.

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Hint, Refusal, RefusalCause},
    region::RegionId,
};
use exequatur_policy::{
    claims::{GlobalClaims, Pointer},
    region_policy::RegionPolicy,
    trust::{Marker, ServicesHome, Upstream, UserHome},
};

use super::check_kind;
use crate::cause;

/// Returns whether the subject of a token is a service, not a person. Refuses a token whose marks do
/// not decide it.
pub(super) fn is_service(upstream: &Upstream, claims: &GlobalClaims) -> Result<bool, Refusal> {
    let decided = upstream.profile.is_service(claims.members());
    decided.map_err(|marks| refusal::SUBJECT_AMBIGUOUS.because(marks.to_string()))
}

/// Returns whether a payload is that of a provider's token for a service, given `typ` of the header.
pub(crate) fn is_token_of_service(
    upstream: &Upstream,
    typ: Option<&str>,
    claims: &GlobalClaims,
) -> bool {
    check_kind(upstream, TokenType::Jwt, typ, claims.members()).is_ok()
        && is_service(upstream, claims) == Ok(true)
}

/// Refuses users of other regions, and names the issuer of their home region. Refuses tokens that do
/// not meet the conditions of their provider.
pub(super) fn at_home(
    policy: &RegionPolicy,
    upstream: &Upstream,
    claims: &GlobalClaims,
    service: bool,
) -> Result<(), Refusal> {
    let home: &RegionId = match (service, &upstream.home.services, &upstream.home.people) {
        (true, ServicesHome::Here, _) => &policy.region,
        (true, ServicesHome::Refuse, _) => {
            let text = format!("`services` in `home_region` of `{}` is \"refuse\"", upstream.name);
            let markers = upstream.profile.service.iter().filter(|m| m.holds(claims.members()));
            let members = markers.filter_map(Marker::member).map(Pointer::as_str);
            return Err(refusal::SERVICE_NOT_ALLOWED.because(RefusalCause::from(text).at(members)));
        }
        (true, ServicesHome::Region(region), _) | (false, _, UserHome::Fixed(region)) => region,
        (false, _, UserHome::Claim { from, map, missing }) => {
            let home = match claims.at(from) {
                None => missing.as_ref(),
                Some(value) => value.as_str().and_then(|value| map.get(value)),
            };
            home.ok_or_else(|| {
                let text = format!(
                    "`{from}` is missing, or no region has its value in `home_region` with the \
                     approval of the others"
                );
                refusal::HOME_REGION_UNKNOWN.because(RefusalCause::from(text).at([from.as_str()]))
            })?
        }
        (false, _, UserHome::Nowhere) => {
            let text = format!(
                "no region has users of `{}` with the approval of the others",
                upstream.name
            );
            return Err(refusal::HOME_REGION_UNKNOWN.because(text));
        }
    };
    if *home == policy.region {
        let unmet = cause::for_required_claims(upstream, claims.members());
        return unmet.map_or(Ok(()), |cause| Err(refusal::CLAIMS_NOT_ACCEPTED.because(cause)));
    }
    let hint = policy.region_issuers.get(home).map(|issuer| Hint::HomeIssuer(issuer.clone()));
    let refusal = refusal::HOME_REGION_ELSEWHERE
        .because(format!("the subject's home region is not `{}`", policy.region));
    Err(Refusal { hint, ..refusal })
}
