//! Decides on introspection requests (RFC 7662) and builds the response, signed if requested (RFC
//! 9701).

mod claims;

use std::{ops::Range, sync::Arc};

use exequatur_core::{
    oauth::TYPS_ACCESS_TOKEN,
    refusal::{self, Refusal, RefusalCause, RefusalId},
    time::UnixTime,
};
use exequatur_ledger::{
    Ledger,
    freshness::{self, DataScope, Freshness, ViewFacts},
    revocation::{RevocableToken, RevocationView},
};
use exequatur_policy::{
    client::{Client, Grant},
    region_policy::{RegionPolicy, Resource},
    residency::PRIVATE_PREFIX,
};
use exequatur_verify::jose::{BACKDATING, UnverifiedJws};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::{
    authenticate::AuthenticatedClient,
    checks::revocation_check::has_registered_clients,
    foreign::{ForeignToken, KEY_ENDED},
    grants::border_redemption::carried_scopes,
    token::{CompactToken, HOME_CLAIM, OpaqueToken, OpaqueUse, RegionalToken},
};

pub use claims::{ActiveClaims, percent_encode_name};

/// Returns whether a token's member appears in the response. The status reference is omitted,
/// because it is for offline verifiers, and so are members that are private to the regions.
fn is_answered(name: &str) -> bool {
    name == HOME_CLAIM || name != "status" && !name.starts_with(PRIVATE_PREFIX)
}

/// Members of another region's token that a response contains unchanged.
const ANSWERED_ABROAD: [&str; 6] = ["iss", "aud", "exp", "iat", "client_id", "cnf"];

/// The cause for a token that has expired by this node's clock.
pub(crate) const EXPIRED: &str = "`exp` has passed";
/// The cause for a token that the caller may not ask about.
const OTHER_AUDIENCE: &str = "`aud` is not a `[[resource]]` whose tokens the client may introspect";
/// The cause for another region's token whose resource is in no approved border.
const NOT_APPROVED: &str =
    "this region has not approved to introspect that region's tokens for `aud`";
/// The cause for a stand-in's token from the future.
const POSTDATED: &str = "`iat` of a stand-in's token is in the future";
/// The cause for a token that a revocation covers.
pub(crate) const REVOKED: &str =
    "the token is revoked, or its login, its client or a token before it";
/// The cause for a token whose revocations cannot be checked.
const UNSEALED: &str = "the token has no sealed data that this region can read";

/// An introspection response. For an inactive token, `active` is its only member (RFC 9701 section
/// 5).
#[derive(Clone, PartialEq)]
pub struct Introspection {
    /// The error is the reason why the token is not active. It is not part of the response.
    claims: Result<Arc<ActiveClaims>, &'static str>,
}

impl ActiveClaims {
    /// Returns the response about a token of this region, with all its claims.
    pub(crate) fn of(token: &RegionalToken) -> Self {
        let answered = token.payload().iter().filter(|(name, _)| is_answered(name));
        let mut members: Map<String, Value> =
            answered.map(|(name, value)| (name.clone(), value.clone())).collect();
        if token.accepted_until() < token.expires() {
            // Callers keep a response until this time.
            members.insert("exp".to_owned(), json!(token.accepted_until()));
        }
        Self::new(members)
    }
}

impl Introspection {
    /// Returns whether the token is active.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.claims.is_ok()
    }

    /// Returns whether another time could change the response. A token that is unknown or revoked is
    /// inactive at any time.
    #[must_use]
    pub fn depends_on_clock(&self) -> bool {
        matches!(self.claims, Ok(_) | Err(EXPIRED | KEY_ENDED | POSTDATED))
    }

    /// Returns the claims of an active token.
    ///
    /// # Errors
    /// The token is not active. The cause of the refusal is for the log, and the caller must not learn
    /// it (RFC 7662 section 2.2).
    pub fn claims(&self) -> Result<&ActiveClaims, Refusal> {
        self.claims.as_deref().map_err(|text| {
            let cause = RefusalCause::from(*text).at((*text == EXPIRED).then_some("/exp"));
            refusal::ACCESS_TOKEN_INVALID.because(cause)
        })
    }

    /// Returns the response, as the text of a JSON object.
    #[must_use]
    pub fn json(&self) -> &str {
        self.claims.as_deref().map_or(r#"{"active":false}"#, ActiveClaims::json)
    }

    /// Parses the members of the response.
    #[must_use]
    pub fn members(&self) -> Map<String, Value> {
        // The text was written from an object, and a response without `active` grants nothing.
        serde_json::from_str(self.json()).unwrap_or_default()
    }

    /// Returns the payload of a signed response: `iss`, `aud`, `iat` and the response under
    /// `token_introspection` (RFC 9701 section 5). `aud` is the caller's client id. `as_of` is the
    /// time at which the view of revocations was last complete.
    #[must_use]
    pub fn to_signed_payload(
        &self,
        policy: &RegionPolicy,
        caller: &str,
        now: UnixTime,
        as_of: UnixTime,
    ) -> impl Serialize + use<> {
        json!({
            "iss": policy.issuer,
            "aud": caller,
            "iat": now.minus(BACKDATING),
            "as_of": as_of,
            "token_introspection": self.members(),
        })
    }

    /// Returns the response for an active token.
    pub(crate) fn active(claims: &Arc<ActiveClaims>) -> Self {
        Self { claims: Ok(Arc::clone(claims)) }
    }

    /// Returns the response for a token that is not active. `cause` is for the log.
    #[must_use]
    pub const fn inactive(cause: &'static str) -> Self {
        Self { claims: Err(cause) }
    }

    /// Returns the response for a caller that has named its resource, by identifier or short name: a
    /// token for any other resource is not active. Some frameworks never read `aud` of a response.
    #[must_use]
    pub fn restricted_to(self, policy: &RegionPolicy, resource: &str) -> Self {
        let Ok(claims) = &self.claims else { return self };
        match policy.resource(resource) {
            Some(resource) if claims.audience() == resource.id => self,
            Some(_) => Self::inactive("`aud` is not the `resource` that the request's URL names"),
            None => Self::inactive("`resource` in the request's URL is not a `[[resource]]`"),
        }
    }
}

impl std::fmt::Debug for Introspection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Introspection").field("active", &self.is_active()).finish_non_exhaustive()
    }
}

/// Decides on the response to `caller` about a token. `token` is `None` if the text is not a token
/// with a valid signature of this region, or of the other side of a failover.
#[must_use]
pub fn introspect(
    policy: &RegionPolicy,
    caller: &AuthenticatedClient<'_>,
    token: Option<&CompactToken>,
    revocations: &RevocationView,
    now: UnixTime,
) -> Introspection {
    let Some(token) = token else { return Introspection::inactive("the token is not known") };
    let resource = policy.resources.get(token.claims.audience());
    // The answer is the same as for an unknown token, so the caller learns nothing about the tokens
    // of other services (RFC 7662 section 2.2).
    if !resource.is_some_and(|resource| may_ask(caller.client(), resource)) {
        return Introspection::inactive(OTHER_AUDIENCE);
    }
    // The removal of a client ends its tokens at once, before its revocation is in the ledger.
    let revocable = token.revocable();
    let ancestors = revocable.as_ref().map(|token| token.ancestors).unwrap_or_default();
    if !has_registered_clients(policy, token.claims.client_id(), ancestors) {
        let cause = "the client that got the token, or one before it, is no longer registered";
        return Introspection::inactive(cause);
    }
    if let Some(cause) = inactive_cause(revocable.as_ref(), &token.accepted, revocations, now) {
        return Introspection::inactive(cause);
    }
    // Only a lookup by `jti` could complete it, with which one side could read what the other has
    // stored for any token.
    if token.signer() != Some(policy.serving_region()) && token.is_incomplete {
        return Introspection::inactive(
            "only the other side of a failover has the claims of this wrapped token",
        );
    }
    Introspection::active(&token.claims)
}

/// Decides on the response to `caller` about a token of another region. It contains only protocol
/// members, with the scopes that this region accepts, and only the token's audience in this region
/// gets it. Claims of other regions' users require a border grant.
#[must_use]
pub fn introspect_foreign(
    policy: &RegionPolicy,
    caller: &AuthenticatedClient<'_>,
    token: &ForeignToken,
    ledger: &Ledger,
    revocations: &RevocationView,
    now: UnixTime,
) -> Introspection {
    let whole = token.token();
    let resource = policy.resources.get(whole.audience());
    let Some(resource) = resource.filter(|resource| may_ask(caller.client(), resource)) else {
        return Introspection::inactive(OTHER_AUDIENCE);
    };
    // The token may come from a cache, and its key may have been revoked since.
    if !token.has_valid_key(ledger, now) {
        return Introspection::inactive(KEY_ENDED);
    }
    let revocable = whole.sealed().is_ok().then(|| token.revocable());
    if let Some(cause) = inactive_cause(revocable.as_ref(), &whole.accepted(), revocations, now) {
        return Introspection::inactive(cause);
    }
    // No `[[inbound_border]]` accepts details, and the scopes alone may permit more than the token does.
    if whole.payload().contains_key("authorization_details") {
        return Introspection::inactive(
            "a token with `authorization_details` holds only in its region",
        );
    }
    let Some(scopes) = accepted_scopes(policy, resource, token) else {
        return Introspection::inactive(NOT_APPROVED);
    };
    let mut members = whole.payload().clone();
    members.retain(|name, _| ANSWERED_ABROAD.contains(&name.as_str()));
    if !scopes.is_empty() {
        members.insert("scope".to_owned(), json!(scopes.join(" ")));
    }
    Introspection::active(&Arc::new(ActiveClaims::new(members)))
}

/// Returns the response about a text that is not a valid token of this region. `read` is the parsed
/// text. `is_key` returns whether a `kid` is that of a valid key for this region's access tokens.
#[must_use]
pub fn introspect_unknown(
    policy: &RegionPolicy,
    text: &str,
    read: Option<&UnverifiedJws>,
    is_key: impl FnOnce(&str) -> bool,
) -> Introspection {
    let Some(jws) = read else {
        return Introspection::inactive(if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
            "this region stores no such opaque token: it has expired, or was not issued here"
        } else {
            "the text is neither a JWT nor an opaque access token"
        });
    };
    Introspection::inactive(if jws.issuer() != Some(policy.issuer.as_str()) {
        "`iss` is not this region"
    } else if jws.typ().is_none_or(|typ| !TYPS_ACCESS_TOKEN.contains(&typ)) {
        "`typ` is not that of an access token"
    } else if jws.kid().is_some_and(is_key) {
        "the signature does not verify, or the token has expired and its stored claims are deleted"
    } else {
        "`kid` is not a valid key of this region for access tokens: it may be revoked or retired, or a failover key outside of its window"
    })
}

/// Returns the cause if a token has ended, or may have. `revocable` is `None` if it has no trailer.
fn inactive_cause(
    revocable: Option<&RevocableToken<'_>>,
    accepted: &Range<UnixTime>,
    revocations: &RevocationView,
    now: UnixTime,
) -> Option<&'static str> {
    // Without the trailer, nothing shows that a node has issued these claims, and revocations of user,
    // session and client cannot be checked.
    let Some(revocable) = revocable else { return Some(UNSEALED) };
    if revocations.is_revoked(revocable, now) {
        // This comes before the expiry, because a node with a wrong clock can still say it.
        Some(REVOKED)
    } else if now < accepted.start {
        Some(POSTDATED)
    } else {
        (accepted.end <= now).then_some(EXPIRED)
    }
}

/// Returns the scopes of another region's token that are valid in this region: scopes of the
/// service that this region has approved for it. The issuing region assigns scopes by its own file,
/// so they grant nothing here without that. Returns `None` if the service is not approved at all: one
/// key opens the sealed data of all tokens of a border, so the key does not show that.
fn accepted_scopes<'k>(
    policy: &RegionPolicy,
    resource: &'k Resource,
    token: &ForeignToken,
) -> Option<Vec<&'k str>> {
    let accepted = policy.inbound_border_from(token.source())?.introspected_scopes(&resource.id)?;
    let mut scopes = carried_scopes(&resource.scopes, token.token().payload());
    scopes.retain(|scope| accepted.contains(*scope));
    Some(scopes)
}

/// Judges whether the view of revocations is fresh enough for a response about a token. `token` is
/// as in [`introspect`]; if it is `None`, `read` is the parsed text. An issuer claim that names
/// another region is not verified, because it only makes the result stricter.
#[must_use]
pub fn judge_view(
    policy: &RegionPolicy,
    token: Option<&CompactToken>,
    read: Option<&UnverifiedJws>,
    view: &ViewFacts,
) -> Freshness {
    let Some(token) = token else {
        let issuer = read.and_then(UnverifiedJws::issuer).filter(|issuer| *issuer != policy.issuer);
        let elsewhere = policy.region_issuers.values().any(|region| issuer == Some(region));
        let data_scope = if elsewhere { DataScope::Border } else { DataScope::Resident };
        return freshness::judge(&policy.freshness, data_scope, view);
    };
    let resource = policy.resources.get(token.claims.audience());
    let bounds = resource.map_or(&policy.freshness, |resource| &resource.freshness);
    let data_scope = if token.is_shared { DataScope::Border } else { DataScope::Resident };
    freshness::judge(bounds, data_scope, view)
}

/// Checks whether a client may read the revocation feed: it must be allowed to introspect tokens
/// for a resource. The feed contains indexes of status lists, which belong to no tenant.
///
/// # Errors
/// Returns [`refusal::FEED_NOT_ALLOWED`] if the client may not introspect tokens of any resource.
pub fn may_follow(
    policy: &RegionPolicy,
    caller: &AuthenticatedClient<'_>,
) -> Result<(), RefusalId> {
    let mut resources = policy.resources.values();
    let named = resources.any(|resource| may_ask(caller.client(), resource));
    if named { Ok(()) } else { Err(refusal::FEED_NOT_ALLOWED) }
}

/// Returns the ids of the resources whose services appear to share a client for introspection, or none.
/// A service that does not read `aud` then accepts the tokens of all of them.
///
/// A client that lists all of them in its `resources` is their gateway, if it exchanges tokens or has no
/// grant. A gateway names the resource in each request to `/verify`.
#[must_use]
pub fn resources_sharing(policy: &RegionPolicy, client: &Client) -> Vec<String> {
    let resources = policy.resources.values().filter(|resource| may_ask(client, resource));
    let ids: Vec<String> = resources.map(|resource| resource.id.clone()).collect();
    let is_gateway = (client.grants.is_empty() || client.grants.contains(&Grant::TokenExchange))
        && ids.iter().all(|id| client.resources.contains(id));
    if ids.len() < 2 || is_gateway { Vec::new() } else { ids }
}

/// Returns whether a caller may introspect tokens for a resource. A caller of one tenant may not if
/// the resource also serves others.
#[must_use]
pub fn may_ask(caller: &Client, resource: &Resource) -> bool {
    resource.introspect_as.contains(&caller.id)
        && (caller.tenant.is_none() || caller.tenant == resource.tenant)
}
