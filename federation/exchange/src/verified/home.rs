//! Checks whether this region is the home region of a token's subject. It reads only the claims that
//! name the home region and the claims that distinguish services from people, and records nothing.
//! Then it checks the requirements on other claims.

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Hint, Refusal, RefusalCause},
    region::RegionId,
};
use exequatur_policy::{
    claims::{GlobalClaims, Pointer},
    region_policy::RegionPolicy,
    trust::{Ambiguity, HomeClaim, Marker, Provider, ServicesHome, UserHome},
};
use serde_json::Value;

use super::check_kind;
use crate::cause;

/// Returns whether the subject of a token is a service, not a person. Refuses a token whose marks do
/// not decide it.
pub(super) fn is_service(provider: &Provider, claims: &GlobalClaims) -> Result<bool, Refusal> {
    let decided = provider.profile.is_service(claims.members());
    decided.map_err(|marks| {
        let remedy = if marks == Ambiguity::Unmarked { provider.remedies.person } else { "" };
        refusal::SUBJECT_AMBIGUOUS.because(marks.to_string()).with_remedy(remedy)
    })
}

/// Returns whether a payload is that of a provider's token for a service, given `typ` of the header.
pub(crate) fn is_token_of_service(
    provider: &Provider,
    typ: Option<&str>,
    claims: &GlobalClaims,
) -> bool {
    check_kind(provider, TokenType::Jwt, typ, claims.members()).is_ok()
        && is_service(provider, claims) == Ok(true)
}

/// Refuses users of other regions, and names the issuer of their home region. Refuses tokens that do
/// not meet the requirements of their provider.
///
/// A service that has the home claim follows it: a customer's batch job handles that customer's data.
pub(super) fn at_home(
    policy: &RegionPolicy,
    provider: &Provider,
    claims: &GlobalClaims,
    service: bool,
) -> Result<(), Refusal> {
    let home: &RegionId = match (service, &provider.home.services, &provider.home.people) {
        (true, ServicesHome::Here, people) => {
            home_by_claims(claims, people.claims(), Some(&policy.region))?
        }
        (true, ServicesHome::Region(region), people) => {
            home_by_claims(claims, people.claims(), Some(region))?
        }
        (true, ServicesHome::Refuse, _) => {
            let text = format!("`services` in `home_region` of `{}` is \"refuse\"", provider.name);
            let markers = provider.profile.service.iter().filter(|m| m.holds(claims.members()));
            let members = markers.filter_map(Marker::member).map(Pointer::as_str);
            return Err(refusal::SERVICE_NOT_ALLOWED.because(RefusalCause::from(text).at(members)));
        }
        (false, _, UserHome::Fixed(region)) => region,
        (false, _, UserHome::Claim { claims: chain, missing }) => {
            home_by_claims(claims, chain, missing.as_ref())?
        }
        (false, _, UserHome::Nowhere) => {
            let text = format!(
                "no region has users of `{}` with the approval of the others",
                provider.name
            );
            return Err(refusal::HOME_REGION_UNKNOWN.because(text));
        }
    };
    // `required_claims` reads further claims, which only the home region may do.
    if *home == policy.region {
        let unmet = cause::for_required_claims(provider, claims.members());
        return unmet.map_or(Ok(()), |cause| Err(refusal::CLAIMS_NOT_ACCEPTED.because(cause)));
    }
    let hint = policy.region_issuers.get(home).map(|issuer| Hint::HomeIssuer(issuer.clone()));
    let refusal = refusal::HOME_REGION_ELSEWHERE
        .because(format!("the subject's home region is not `{}`", policy.region));
    Err(Refusal { hint, ..refusal })
}

/// Returns the region that the first claim of the token in `chain` names, or else `missing`.
fn home_by_claims<'p>(
    claims: &GlobalClaims,
    chain: &'p [HomeClaim],
    missing: Option<&'p RegionId>,
) -> Result<&'p RegionId, Refusal> {
    // Only a claim that is certainly absent is passed over. One that cannot be read may name another
    // region.
    if let Some(claim) = chain.iter().find(|claim| !claim.from.is_absent(claims.members())) {
        return claimed_home(claims, claim).map_err(|fault| {
            let cause = RefusalCause::from(format!("`{}` {fault}", claim.from));
            refusal::HOME_REGION_UNKNOWN.because(cause.at([claim.from.as_str()]))
        });
    }
    missing.ok_or_else(|| {
        let places = || chain.iter().map(|claim| claim.from.as_str());
        let (verb, object) = if chain.len() == 1 { ("is", "it") } else { ("are", "one") };
        let text = format!(
            "`{}` {verb} missing: have the provider send {object}, or set `home_region.missing` in \
             one region",
            Vec::from_iter(places()).join("` and `")
        );
        refusal::HOME_REGION_UNKNOWN.because(RefusalCause::from(text).at(places()))
    })
}

/// The reason why a claim names no home region. A text follows the name of the claim.
#[derive(Debug, thiserror::Error)]
enum HomeFault {
    #[error("has values of different regions: give the user values of one region only")]
    Disagreement,
    #[error("is {0}, but must be a text, an array of texts, or an object of objects")]
    Type(&'static str),
    #[error("has a value that no region has in `home_region` with the approval of the others")]
    Unlisted,
    #[error(
        "cannot be read, because its path leads through a value that is not an object, or the \
         provider sends only a reference to it: for an array, name the array itself"
    )]
    Unreadable,
}

/// Returns the region on which all values of a claim agree. A value that is not listed may be that of
/// a region which still waits for approval, so it is not ignored.
fn claimed_home<'p>(
    claims: &GlobalClaims,
    HomeClaim { from, map }: &'p HomeClaim,
) -> Result<&'p RegionId, HomeFault> {
    let region = |value: &str| map.get(value).ok_or(HomeFault::Unlisted);
    let values: Vec<&str> = match claims.at(from) {
        None => return Err(HomeFault::Unreadable),
        Some(Value::String(value)) => return region(value),
        Some(Value::Array(items)) => {
            let texts: Option<_> = items.iter().map(Value::as_str).collect();
            texts.ok_or(HomeFault::Type("an array with other values than texts"))?
        }
        // Keycloak writes organizations so if it adds their ids or attributes.
        Some(Value::Object(members)) if members.values().all(Value::is_object) => {
            members.keys().map(String::as_str).collect()
        }
        Some(Value::Object(_)) => {
            return Err(HomeFault::Type("an object with other values than objects"));
        }
        Some(Value::Bool(_)) => return Err(HomeFault::Type("a Boolean")),
        Some(Value::Number(_)) => return Err(HomeFault::Type("a number")),
        Some(Value::Null) => return Err(HomeFault::Type("null")),
    };
    let regions = values.into_iter().map(region).collect::<Result<Vec<_>, _>>()?;
    let (home, others) = regions.split_first().ok_or(HomeFault::Type("empty"))?;
    if others.iter().all(|other| other == home) { Ok(home) } else { Err(HomeFault::Disagreement) }
}
