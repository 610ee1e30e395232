//! Computes how many groups or roles fit into the tokens of a service, for `exequatur config check`.
//!
//! It lays out tokens with the code that issues them, so the figures follow the format. The token
//! is that of a person from an exchange, with every scope of the service and no other released claim.

use std::collections::BTreeSet;

use exequatur_core::time::UnixTime;
use exequatur_ledger::freshness::OnStale;
use exequatur_policy::{
    claims::RegionalClaims,
    client::{ActorMode, Client, Grant},
    region_policy::{RegionPolicy, Resource},
    residency::{ClaimAction, ClaimClass, ClaimRule, ITEMS_MAX, Selector},
    subject::{PairwiseKey, Subject},
};
use exequatur_verify::jose::{Algorithm, base64url};
use serde_json::{Map, Value};

use crate::{
    binding::Confirmation,
    checks::actor::Actors,
    party::Pseudonyms,
    rehearsal::{LONGEST_STATUS, placeholder_key_id},
    seal::BLOCK_BYTES,
    signing_input::build_signing_input,
    token::{Authentication, TokenId, TokenKind, UnsignedToken},
};

/// The length of a GUID, by which Entra ID names groups and applications.
pub const GUID_BYTES: usize = 36;
/// A time with as many digits as every time before the year 2286.
const TIME: UnixTime = UnixTime::from_seconds(9_999_999_999);
/// Any person. All pseudonyms have the same length.
const PERSON: Subject<'static> = Subject { issuer: "", tenant: None, value: "" };

/// The room for one list in the tokens of one service.
#[derive(Clone, Copy, Debug)]
pub struct ListCapacity<'policy> {
    /// The service.
    pub resource: &'policy Resource,
    /// The rule that releases the list.
    pub rule: &'policy ClaimRule,
    /// The assumed length of each value in bytes.
    pub value_bytes: usize,
    /// The number of values that fit.
    pub values: usize,
    /// The limit that one more value exceeds.
    pub limit: ListLimit,
}

/// A limit on the length of a list. A user with a longer list is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListLimit {
    /// `items_max` of the rule.
    Items,
    /// `token_bytes_max` of the resource.
    TokenBytes,
}

/// Returns the room for each list that can become too long for a service. `algorithm` is the region's
/// default for access tokens.
#[must_use]
pub fn list_capacities(policy: &RegionPolicy, algorithm: Algorithm) -> Vec<ListCapacity<'_>> {
    let mut found = Vec::new();
    for resource in policy.resources.values() {
        let algorithm = resource.algorithm.unwrap_or(algorithm);
        let may_exchange = |client: &&Client| {
            client.grants.contains(&Grant::TokenExchange) && client.resources.contains(&resource.id)
        };
        // The name of the client is in the token, so the one that leaves the least room counts.
        let clients = policy.clients.values().filter(may_exchange);
        let names = |client: &&Client| {
            client.id.as_str().len()
                + actor(client, resource).map_or(0, |act| act.to_string().len())
        };
        let Some(client) = clients.max_by_key(names) else { continue };
        let token = token_without_claims(policy, resource, client);
        let rules = policy.rules.iter().filter(|rule| resource.claims.contains(&rule.to));
        found.extend(rules.filter_map(|rule| capacity(resource, rule, &token, algorithm)));
    }
    found
}

fn capacity<'policy>(
    resource: &'policy Resource,
    rule: &'policy ClaimRule,
    empty: &UnsignedToken,
    algorithm: Algorithm,
) -> Option<ListCapacity<'policy>> {
    let (value_bytes, possible) = list_values(rule)?;
    let key = placeholder_key_id();
    let fits = |count: &usize| {
        let list = Value::Array(vec![Value::from("0".repeat(value_bytes)); *count]);
        let claims = RegionalClaims::new(Map::from_iter([(rule.to.clone(), list)]));
        let token = UnsignedToken { claims, ..empty.clone() };
        build_signing_input(&token, &key, algorithm, resource.token_limit()).is_ok()
    };
    let counts: Vec<usize> = (1..=rule.bounds.items_max).collect();
    let values = counts.partition_point(fits);
    let limit = if values < counts.len() { ListLimit::TokenBytes } else { ListLimit::Items };
    // No array of a global token has `ITEMS_MAX` values.
    (values < possible.min(ITEMS_MAX)).then_some(ListCapacity {
        resource,
        rule,
        value_bytes,
        values,
        limit,
    })
}

/// Returns the length of the values of a rule's list, and how many different ones there can be. It is
/// `None` if the rule is not meant for a list. Without a selector, only the class shows that.
fn list_values(rule: &ClaimRule) -> Option<(usize, usize)> {
    let is_whole = matches!(rule.selector, Selector::Members(_) | Selector::Whole);
    if is_whole && rule.class != ClaimClass::Entitlement {
        return None;
    }
    match &rule.action {
        ClaimAction::Keep | ClaimAction::Rename => {
            Some((GUID_BYTES.min(rule.bounds.bytes_max), usize::MAX))
        }
        ClaimAction::Map(map) => {
            let values: BTreeSet<&String> = map.values().collect();
            Some((values.iter().map(|value| value.len()).max()?, values.len()))
        }
        ClaimAction::Pseudonymise(_) => {
            Some((any_key().claim_of_region("", &PERSON, "").len(), usize::MAX))
        }
        ClaimAction::Coarsen(_) | ClaimAction::Constant(_) | ClaimAction::Drop => None,
    }
}

fn any_key() -> PairwiseKey {
    PairwiseKey::new(&[0; 32])
}

fn actor(client: &Client, resource: &Resource) -> Option<Value> {
    let acting = (client.acts_as == ActorMode::Delegate).then_some(&client.id);
    Actors::for_grant(acting, "", None).claim(&Pseudonyms::for_resource(resource, &any_key()))
}

/// Returns a token with all that the resource asks for, except released claims. It lacks what does not
/// count towards the limit: the provider's id, and the data that is sealed for other regions.
fn token_without_claims(
    policy: &RegionPolicy,
    resource: &Resource,
    client: &Client,
) -> UnsignedToken {
    let id = TokenId::new([0; 16]);
    let classes = policy.providers.values().flat_map(|provider| &provider.acr_order);
    let acr =
        resource.acr.as_ref().and_then(|floor| classes.chain([floor]).max_by_key(|acr| acr.len()));
    let key = || Confirmation::from_certificate_digest(&[0; 32]);
    UnsignedToken {
        kind: TokenKind::AccessToken,
        typ: resource.typ,
        form: resource.form,
        issuer: policy.issuer.clone(),
        home: None,
        subject: Pseudonyms::for_resource(resource, &any_key()).person(&PERSON),
        provider_subject: None,
        audience: resource.id.clone(),
        resource: None,
        client: client.id.clone(),
        application: resource.azp.then(|| "0".repeat(GUID_BYTES)),
        issued: TIME,
        expires: TIME,
        id,
        txn: (!resource.calls.is_empty()).then_some(id),
        scope: resource.scopes.join(" "),
        actor: actor(client, resource),
        authentication: Authentication {
            acr: acr.cloned(),
            time: resource.auth_age_max.map(|_| TIME),
        },
        // A user must not be refused only while the region is cut off.
        stale: resource.freshness.on_stale != OnStale::Refuse,
        status: LONGEST_STATUS,
        sealed: Value::from(vec![base64url(&[0; BLOCK_BYTES])]),
        sealed_actors: None,
        claims: RegionalClaims::default(),
        purpose: None,
        details: Vec::new(),
        bound_to: resource.require_sender_constraint.then(key),
    }
}

#[cfg(test)]
mod tests;
