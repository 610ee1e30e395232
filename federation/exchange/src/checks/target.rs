//! Determines the single target of a request (RFC 8693 section 2.1, RFC 8707 section 2).

use exequatur_core::{
    oauth::{GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE},
    refusal::{self, Hint, Refusal},
};
use exequatur_policy::{
    client::Client,
    details::DetailTypes,
    region_policy::{RegionPolicy, Resource},
    residency::{BorderRule, requested_purpose},
    url::is_same_resource,
};

use crate::{
    cause,
    checks::{
        crossing::{Crossing, find_crossing},
        scope::{self, LOGIN_SCOPES},
    },
    request::ExchangeRequest,
};

/// The target of a token.
#[derive(Clone, Copy, Debug)]
pub enum TokenTarget<'policy> {
    /// A service of this region.
    Resource(&'policy Resource),
    /// Another region, or a server outside the federation.
    Beyond(Crossing<'policy>),
}

/// Finds the one resource, region or outside server that a request is for. The client must be
/// allowed to use it.
///
/// `resource` names a service by its identifier, `audience` by identifier or logical name. All
/// values must name the same service, because a token has only one target. With an outside
/// server as `audience`, `resource` names a service behind that server
/// (draft-ietf-oauth-identity-assertion-authz-grant section 4.3).
pub(crate) fn resolve<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
) -> Result<TokenTarget<'policy>, Refusal> {
    let details = request.authorization_details.as_deref();
    let mut named = request.audience.iter().chain(&request.resource);
    if let Some(issuer) = named.find(|name| is_external_issuer(policy, name)) {
        let behind: Vec<&String> = request.resource.iter().filter(|name| *name != issuer).collect();
        let is_server = policy.borders.values().any(|rule| rule.to.is_server(issuer));
        let is_other_target = |name: &&String| {
            !is_server || request.audience.is_empty() || policy.resource_by_id(name).is_some()
        };
        if request.audience.iter().any(|name| name != issuer) || behind.iter().any(is_other_target)
        {
            return Err(refusal::TARGET_AMBIGUOUS.into());
        }
        let purpose =
            requested_purpose(details).map_err(|_| refusal::AUTHORIZATION_DETAILS_UNSUPPORTED)?;
        let crossing = find_crossing(policy, client, issuer, purpose.as_deref())?;
        let resource = service_behind(crossing.rule, &behind)?;
        return Ok(TokenTarget::Beyond(Crossing { resource, ..crossing }));
    }
    let resource = resource(policy, client, request)?;
    // Only a token exchange can request authorization details.
    let known = if request.grant_type == GRANT_TOKEN_EXCHANGE {
        &resource.details
    } else {
        &DetailTypes::default()
    };
    known.read(details)?;
    Ok(TokenTarget::Resource(resource))
}

/// Returns the service behind an outside server that a request names, or the rule's only one. If a
/// rule lists services, no assertion is for all of them.
fn service_behind<'policy>(
    rule: &'policy BorderRule,
    named: &[&String],
) -> Result<Option<&'policy str>, Refusal> {
    let choices = || {
        let listed = cause::format_names(&rule.resources);
        format!("`resources` of the `[[border]]` `{}` lists {listed}", rule.id)
    };
    let Some((first, others)) = named.split_first() else {
        return match rule.resources.as_slice() {
            [_, _, ..] => Err(refusal::TARGET_MISSING.because(choices())),
            listed => Ok(listed.first().map(String::as_str)),
        };
    };
    if others.iter().any(|other| !is_same_resource(first, other)) {
        return Err(
            refusal::TARGET_AMBIGUOUS.because("an identity assertion is for one `resource`")
        );
    }
    let found = rule.resources.iter().find(|listed| is_same_resource(listed, first));
    found
        .map(|listed| Some(listed.as_str()))
        .ok_or_else(|| refusal::TARGET_UNKNOWN.because(choices()))
}

fn resource<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
) -> Result<&'policy Resource, Refusal> {
    let by_id = request.resource.iter().map(|id| policy.resource_by_id(id));
    let by_name = request.audience.iter().map(|name| policy.resource(name));
    // Forbidden and unknown targets get the same answer, so clients cannot probe for services.
    let permitted = |r: Option<&'policy Resource>| r.filter(|r| client.resources.contains(&r.id));
    let mut found = by_id.chain(by_name).map(permitted);
    let Some(first) = found.next() else { return only(policy, client, request) };
    let unknown = || refusal::TARGET_UNKNOWN.because(choices(client));
    let first = first.ok_or_else(unknown)?;
    // All names are read before the ambiguity is reported, so that a forbidden or unknown one
    // always gets the same answer.
    let is_one = found.try_fold(true, |is_one, other| Some(other?.id == first.id && is_one));
    let is_one = is_one.ok_or_else(unknown)?;
    if is_one { Ok(first) } else { Err(refusal::TARGET_AMBIGUOUS.into()) }
}

/// Returns the client's only resource, or its only one with the requested scopes, for a request
/// without a target.
fn only<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
) -> Result<&'policy Resource, Refusal> {
    // A scope must not lead a refresh beyond the original request (RFC 6749 section 6). The stored
    // login names the resource: see `resource_of_login`.
    if request.grant_type == GRANT_REFRESH_TOKEN && client.resources.len() != 1 {
        return Err(refusal::TARGET_MISSING.because(choices(client)));
    }
    inferred_resource(policy, client, request.scope.as_deref())
}

/// Returns the resource that a client gets if it names none: its only one, or its only one with the
/// requested scopes. `scope` is the parameter of the request.
///
/// # Errors
/// The scopes are malformed, or they fit none or several of the client's resources.
pub fn inferred_resource<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    scope: Option<&str>,
) -> Result<&'policy Resource, Refusal> {
    match client.resources.as_slice() {
        [id] => Ok(policy.resources.get(id).ok_or(refusal::TARGET_UNKNOWN)?),
        ids => {
            let resources = ids.iter().filter_map(|id| policy.resources.get(id));
            let has =
                |resource: &Resource, name: &str| resource.scopes.iter().any(|own| own == name);
            infer(scope, resources, has, || choices(client))
        }
    }
}

/// Returns the only service that has all requested scopes (RFC 9068 section 3). `services` must be
/// of this region, because a user crosses a border only where a request says so. `choices` is the
/// cause of a refusal.
///
/// Only the request and the policy decide, and never the user's token. So the same request leads to
/// the same service for every user.
pub(crate) fn infer<'policy, T>(
    requested: Option<&str>,
    services: impl Iterator<Item = &'policy T>,
    has_scope: impl Fn(&T, &str) -> bool,
    choices: impl FnOnce() -> String,
) -> Result<&'policy T, Refusal> {
    scope::check_grammar(requested)?;
    let requested = requested.into_iter().flat_map(|list| list.split(' '));
    // Libraries add these scopes unasked, so they say nothing about the target.
    let requested: Vec<&str> = requested.filter(|name| !LOGIN_SCOPES.contains(name)).collect();
    let mut found =
        services.filter(|&service| requested.iter().all(|name| has_scope(service, name)));
    let fault = match (found.next(), found.next()) {
        _ if requested.is_empty() => "send `resource`, or a `scope` that only one service has",
        (Some(service), None) => return Ok(service),
        (Some(_), Some(_)) => {
            "several of the client's services have these scopes, so send `resource`"
        }
        (None, _) => {
            "none of the client's services in this region has all these scopes, so correct `scope` or name the target"
        }
    };
    let refusal = refusal::TARGET_MISSING.because(choices());
    Err(Refusal { hint: Some(Hint::Fault(fault.to_owned())), ..refusal })
}

/// Names the services that the client may request tokens for.
fn choices(client: &Client) -> String {
    format!("`{}` may get tokens for {}", client.id, cause::format_names(&client.resources))
}

/// Returns whether `name` is the issuer of another region, or of a server that a border
/// leads to.
pub(crate) fn is_external_issuer(policy: &RegionPolicy, name: &str) -> bool {
    let mut others = policy.region_issuers.iter().filter(|(region, _)| **region != policy.region);
    others.any(|(_, issuer)| issuer == name)
        || policy.borders.values().any(|rule| rule.to.is_server(name))
}
