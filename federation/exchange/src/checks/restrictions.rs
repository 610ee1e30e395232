//! The authorization details of a global token (RFC 9396), as restrictions of its scopes.
//!
//! A provider that grants `payments` together with a detail about the amount has not granted all
//! payments. So scopes never leave such details behind: the regional token carries them, or the
//! request is refused.

use std::collections::BTreeSet;

use exequatur_core::refusal::{self, Refusal, RefusalCause};
use exequatur_policy::{
    claims::elements,
    details::Detail,
    region_policy::{RegionPolicy, Resource},
    trust::ScopeRule,
    url::is_same_resource,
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
    all(assertion)?.iter().map(|detail| carry(resource, detail)).collect()
}

/// Returns the details of an access token or ID token that a token for `resource` must carry besides
/// the `requested` ones, which replace those of their type.
pub(crate) fn of_token(
    policy: &RegionPolicy,
    token: &AdmittedToken<'_>,
    resource: &Resource,
    requested: &[Detail],
) -> Result<Vec<Detail>, Refusal> {
    let is_replaced = |detail: &Value| requested.iter().any(|other| other.kind() == kind(detail));
    counted(token)?
        .iter()
        .filter(|detail| concerns(policy, detail, resource) && !is_replaced(detail))
        .map(|detail| carry(resource, detail))
        .collect()
}

/// Checks that a token may cross a border. This region does not know the services beyond it, so any
/// detail may concern them.
pub(crate) fn check_border(token: &AdmittedToken<'_>) -> Result<(), Refusal> {
    if counted(token)?.is_empty() { Ok(()) } else { Err(stays_in_region()) }
}

/// The targets that a chain of calls may reach without leaving a detail of its global token behind.
///
/// A later token carries no details: they would grant what the token before it did not. The region
/// stores the targets instead of the details, which can be personal data.
#[derive(Clone, Debug, Default)]
pub(crate) enum Reach {
    /// The global token has no details.
    #[default]
    Unrestricted,
    /// The ids of the services that no detail concerns.
    Only(BTreeSet<String>),
}

impl Reach {
    /// Returns the reach of a chain that begins at the service `first`. The scopes of later tokens
    /// follow from those of the first, so a detail that concerns that service restricts all of them.
    pub(crate) fn of_token(
        policy: &RegionPolicy,
        token: &AdmittedToken<'_>,
        first: &Resource,
    ) -> Result<Self, Refusal> {
        let details = counted(token)?;
        if details.is_empty() {
            return Ok(Self::Unrestricted);
        }
        let is_free =
            |service: &&Resource| !details.iter().any(|detail| concerns(policy, detail, service));
        let free = policy.resources.values().filter(|_| is_free(&first)).filter(is_free);
        Ok(Self::Only(free.map(|service| service.id.clone()).collect()))
    }

    /// Returns the reach of a chain that begins with an identity assertion.
    pub(crate) fn of_assertion(assertion: &AdmittedToken<'_>) -> Result<Self, Refusal> {
        let is_restricted = !all(assertion)?.is_empty();
        Ok(if is_restricted { Self::Only(BTreeSet::new()) } else { Self::Unrestricted })
    }

    /// Checks that the chain may go on to a service of this region.
    pub(crate) fn check_service(&self, service: &Resource) -> Result<(), Refusal> {
        match self {
            Self::Only(ids) if !ids.contains(&service.id) => Err(unsupported(format!(
                "`authorization_details` of the global token restricts this call, and a token for \
                 the next service cannot carry it: exchange the global token for `{}`",
                service.id
            ))),
            Self::Only(_) | Self::Unrestricted => Ok(()),
        }
    }

    /// Checks that the chain may cross a border.
    pub(crate) fn check_border(&self) -> Result<(), Refusal> {
        match self {
            Self::Unrestricted => Ok(()),
            Self::Only(_) => Err(stays_in_region()),
        }
    }

    /// Returns the data to store.
    pub(crate) fn to_stored(&self) -> Value {
        match self {
            Self::Unrestricted => Value::Null,
            Self::Only(ids) => ids.iter().map(String::as_str).collect(),
        }
    }

    /// Reads stored data; `None` if it is malformed.
    pub(crate) fn from_stored(stored: Option<&Value>) -> Option<Self> {
        let ids: Option<_> = serde_json::from_value(stored?.clone()).ok()?;
        Some(ids.map_or(Self::Unrestricted, Self::Only))
    }
}

/// Returns whether a detail may be meant for `resource`. An access token or ID token is meant for
/// several services, and so are its details.
fn concerns(policy: &RegionPolicy, detail: &Value, resource: &Resource) -> bool {
    let defines =
        |service: &Resource| service.details.iter().any(|(defined, _)| defined == kind(detail));
    let is_of_other_service = !defines(resource) && policy.resources.values().any(defines);
    // `locations` says more than the type does. The region's issuer stands for all of its services.
    match detail.get("locations") {
        None | Some(Value::Null) => !is_of_other_service,
        Some(_) => !is_located_elsewhere(detail, resource) || names_issuer(policy, detail),
    }
}

fn names_issuer(policy: &RegionPolicy, detail: &Value) -> bool {
    let mut locations =
        detail.get("locations").into_iter().flat_map(elements).filter_map(Value::as_str);
    locations.any(|location| is_same_resource(location, &policy.issuer))
}

fn kind(detail: &Value) -> &str {
    detail.get("type").and_then(Value::as_str).unwrap_or_default()
}

/// Returns the details of an access token or ID token. With `scopes = "policy"` none counts, because
/// the policy alone decides what the provider's tokens permit.
fn counted<'t>(token: &'t AdmittedToken<'_>) -> Result<&'t [Value], Refusal> {
    if matches!(token.provider.scopes, ScopeRule::ByPolicy) { Ok(&[]) } else { all(token) }
}

fn all<'t>(token: &'t AdmittedToken<'_>) -> Result<&'t [Value], Refusal> {
    match token.token.claims().members().get(CLAIM) {
        None | Some(Value::Null) => Ok(&[]),
        Some(Value::Array(details)) => Ok(details),
        // A restriction that cannot be read must not count as absent.
        Some(_) => Err(unsupported("`authorization_details` of the token is not an array")),
    }
}

fn carry(resource: &Resource, detail: &Value) -> Result<Detail, Refusal> {
    resource.details.carry(detail).ok_or_else(|| {
        unsupported(format!(
            "`authorization_details` restricts the token by a detail that `authorization_details` of \
             `{}` cannot express: it must list the type, exactly its members, and a value of each",
            resource.id
        ))
    })
}

/// Returns whether `locations` of a detail names only other services (RFC 9396 section 2.2). A
/// location above or below the id of the resource may mean the resource. So may one that is no URL, or
/// has a part that RFC 3986 section 6.2 lets a URL write in several ways.
fn is_located_elsewhere(detail: &Value, resource: &Resource) -> bool {
    let normal = |url: &str| {
        let url = format!("{}/", url.trim_end_matches('/').to_ascii_lowercase());
        let url = url.replacen(":443/", "/", 1).replacen(":80/", "/", 1);
        url.trim_end_matches('/').to_owned()
    };
    let is_plain = |url: &&str| {
        url.contains("://")
            && !["%", "/.", "./", "@", "?", "#"].iter().any(|part| url.contains(part))
    };
    // Each doubt counts as "may mean the resource", because the token then carries the detail or is
    // refused. The opposite mistake would drop a restriction.
    let id = normal(&resource.id);
    let is_other = |location: &Value| {
        location
            .as_str()
            .filter(is_plain)
            .map(normal)
            .is_some_and(|location| !location.starts_with(&id) && !id.starts_with(&location))
    };
    let locations = detail.get("locations").and_then(Value::as_array);
    locations.is_some_and(|locations| !locations.is_empty() && locations.iter().all(is_other))
}

fn stays_in_region() -> Refusal {
    unsupported("`authorization_details` restricts the global token, and cannot leave the region")
}

fn unsupported(text: impl Into<RefusalCause>) -> Refusal {
    refusal::AUTHORIZATION_DETAILS_UNSUPPORTED.because(text)
}
