//! The authorization details of a global token (RFC 9396), as restrictions of its scopes.
//!
//! A provider that grants `payments` together with a detail about the amount has not granted all
//! payments. So scopes never leave such details behind: the regional token carries them, or the
//! request is refused.

use exequatur_core::refusal::{self, Refusal, RefusalCause};
use exequatur_policy::{
    details::Detail,
    region_policy::{RegionPolicy, Resource},
    trust::ScopeRule,
};
use serde_json::Value;

use crate::verified::AdmittedToken;

const CLAIM: &str = "authorization_details";

/// Returns the details of an identity assertion. It is a grant for this resource, so all of them apply,
/// whatever the policy says about the provider's scopes.
pub(crate) fn of_assertion(
    assertion: &AdmittedToken<'_>,
    resource: &Resource,
) -> Result<Vec<Detail>, Refusal> {
    all(assertion)?.iter().map(|detail| carry(Some(resource), detail)).collect()
}

/// Returns the details of an access token or ID token that a token for `resource` must carry besides
/// the `requested` ones, which replace those of their type. Without a resource the token leaves the
/// region, and can carry none.
///
/// Such a token is meant for several services, so details that concern another one do not apply. With
/// `scopes = "policy"`, the policy alone decides what the provider's tokens permit.
pub(crate) fn of_token(
    policy: &RegionPolicy,
    token: &AdmittedToken<'_>,
    resource: Option<&Resource>,
    requested: &[Detail],
) -> Result<Vec<Detail>, Refusal> {
    if matches!(token.upstream.scopes, ScopeRule::ByPolicy) {
        return Ok(Vec::new());
    }
    let applies = |detail: &&Value| {
        let kind = detail.get("type").and_then(Value::as_str).unwrap_or_default();
        let defines = |resource: &Resource| resource.details.iter().any(|(known, _)| known == kind);
        let is_of_other_service =
            !resource.is_some_and(defines) && policy.resources.values().any(defines);
        !is_of_other_service
            && !resource.is_some_and(|resource| is_located_elsewhere(detail, resource))
            && !requested.iter().any(|requested| requested.kind() == kind)
    };
    all(token)?.iter().filter(applies).map(|detail| carry(resource, detail)).collect()
}

fn all<'t>(token: &'t AdmittedToken<'_>) -> Result<&'t [Value], Refusal> {
    match token.token.claims().members().get(CLAIM) {
        None | Some(Value::Null) => Ok(&[]),
        Some(Value::Array(details)) => Ok(details),
        Some(_) => Err(unsupported("`authorization_details` of the token is not an array")),
    }
}

fn carry(resource: Option<&Resource>, detail: &Value) -> Result<Detail, Refusal> {
    let resource = resource.ok_or_else(|| {
        unsupported("`authorization_details` restricts the token, and cannot leave the region")
    })?;
    resource.details.carry(detail).ok_or_else(|| {
        unsupported(format!(
            "`authorization_details` restricts the token by a detail that `authorization_details` of \
             `{}` cannot express: it must list the type, exactly its members, and a value of each",
            resource.id
        ))
    })
}

/// Returns whether `locations` of a detail names only other services (RFC 9396 section 2.2). A
/// location above or below the id of the resource may mean the resource, and so may one that is no URL.
fn is_located_elsewhere(detail: &Value, resource: &Resource) -> bool {
    let normal = |url: &str| url.trim_end_matches('/').to_ascii_lowercase();
    let id = normal(&resource.id);
    let is_other = |location: &Value| {
        location
            .as_str()
            .filter(|url| url.contains("://"))
            .map(normal)
            .is_some_and(|location| !location.starts_with(&id) && !id.starts_with(&location))
    };
    let locations = detail.get("locations").and_then(Value::as_array);
    locations.is_some_and(|locations| !locations.is_empty() && locations.iter().all(is_other))
}

fn unsupported(text: impl Into<RefusalCause>) -> Refusal {
    refusal::AUTHORIZATION_DETAILS_UNSUPPORTED.because(text)
}
