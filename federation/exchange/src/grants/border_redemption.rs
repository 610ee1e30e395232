//! Exchanges a border grant of another region for an access token of this region (RFC 7523 section
//! 2.1).
//!
//! This needs no call to the other region: regions share their public keys and revocations, and the
//! grant contains the rest in sealed form.

use exequatur_core::{
    refusal::{self, Refusal},
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{
    Ledger,
    freshness::DataScope,
    revocation::RevocableToken,
    trailer::{Ancestor, Trailer},
};
use exequatur_policy::{
    client::{ActorMode, Client},
    region_policy::{RegionPolicy, Resource},
    residency::{AcceptedBorder, BorderPurpose, ClaimedBorder},
    subject::Subject,
    trust::{check_times, issued_at},
};
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::{Map, Value};

use crate::{
    authorization::{Authorization, Origin, RedemptionOrigin, TokenContent},
    binding::KeyBinding,
    cause,
    checks::{
        TokenTarget,
        actor::Actors,
        authentication::{Floor, Login},
        requester, scope,
    },
    context::IssueContext,
    foreign::{CLOCK_SLACK, ForeignToken, ForeignTokenError},
    grants::border_grant::GRANT_TTL,
    party::{KnownParty, Pseudonyms},
    provider_id,
    seal::{SEALED_CLAIM, UnsealError},
    sealing,
    single_use::{Replay, replay_key},
    stored_subject::StoredSubject,
    token::{CALLS_CLAIM, GRANT_PROFILE},
    verified::SUBJECT_BYTES_MAX,
};

/// The time by which a call that issues a grant can follow an erasure. By then the home region has deleted
/// the stored subject that the call needs, even if the operator's command was interrupted.
const CALLED_WITHIN: Ttl = Ttl::from_seconds(120);

/// A border grant that this region accepts from this client.
pub(crate) struct Grant<'policy> {
    /// What the inbound border and the approved border let a token have.
    accepted: AcceptedBorder,
    region: &'policy RegionId,
    issuer: &'policy str,
    token: ForeignToken,
    /// The data that the home region has sealed for this one.
    trailer: Trailer,
    digest: [u8; 32],
    purpose: BorderPurpose,
    subject: String,
    /// The time at which its region has issued it.
    issued: UnixTime,
    replay: Replay,
}

/// Checks a border grant, and that no revocation covers it.
pub(crate) fn accept<'a>(
    context: &IssueContext<'a>,
    assertion: Result<UnverifiedJws, JwsError>,
    ledger: &Ledger,
) -> Result<Grant<'a>, Refusal> {
    let IssueContext { policy, now, .. } = *context;
    let unacceptable = refusal::GRANT_UNACCEPTABLE;
    let jws = assertion.map_err(|fault| cause::refuse_unread(unacceptable, fault))?;
    let verified = ForeignToken::verify_grant(&jws, policy, ledger, now);
    let token = verified.map_err(|error| {
        let id = match error {
            ForeignTokenError::KeyUnknown => refusal::REGION_KEY_UNKNOWN,
            ForeignTokenError::Forged(_) | ForeignTokenError::NoToken(_) => unacceptable,
        };
        id.because(error.to_string())
    })?;
    let payload = token.token().payload();
    let text = |name: &str| payload.get(name).and_then(Value::as_str);
    // Each region has its own replay entries, so a grant must be valid in only one of them.
    if text("aud") != Some(&policy.issuer) {
        return Err(unacceptable.because("`aud` is not this region"));
    }
    if text("exq_profile") != Some(GRANT_PROFILE) {
        return Err(unacceptable.because("`exq_profile` is of another version of the program"));
    }
    let expires = check_times(payload, now, CLOCK_SLACK, GRANT_TTL)
        .map_err(|fault| unacceptable.because(cause::for_time(fault, CLOCK_SLACK, GRANT_TTL)))?;
    // A grant that has leaked is of no use to another client.
    if token.token().client_id() != context.client.client().id.as_str() {
        return Err(refusal::GRANT_OF_ANOTHER_CLIENT.into());
    }
    let until = payload.get("exq_until").and_then(Value::as_u64).map(UnixTime::from_seconds);
    let missing = |name| unacceptable.because(format!("`{name}` is missing or is not valid"));
    let until = until.filter(|until| *until > now).ok_or_else(|| missing("exq_until"))?;
    let subject = text("sub").filter(|sub| (1..=SUBJECT_BYTES_MAX).contains(&sub.len()));
    let subject = subject.ok_or_else(|| missing("sub"))?.to_owned();
    let purpose = payload.get("authorization_details").and_then(BorderPurpose::from_details);
    let purpose = purpose.ok_or_else(|| missing("authorization_details"))?;
    let (region, issuer) = source(policy, &token).ok_or_else(|| missing("iss"))?;
    // This comes before the sealed data, whose key the region drops with its last approved purpose.
    let rule =
        policy.inbound_borders.get(region).filter(|rule| rule.purposes.contains(&purpose.name));
    let rule = rule.ok_or(refusal::INBOUND_BORDER_NOT_ALLOWED)?;
    let issued = issued_at(payload).unwrap_or(now);
    let token = token.open(context.sealing.keys);
    let trailer = token.token().sealed().map_err(unseal_refusal)?;
    if !is_from_home(trailer, token.source()) {
        return Err(missing(SEALED_CLAIM));
    }
    let trailer = trailer.clone();
    // The home region could sign any grant, so this region compares the grant with the border
    // that its own operators have approved.
    let claimed = ClaimedBorder {
        rule: trailer.rule.ok_or_else(|| missing(SEALED_CLAIM))?.number,
        home_client: trailer.client.number,
        client: token.token().client_id(),
        purpose: &purpose,
        acr: Login::from_grant(token.token().payload(), CLOCK_SLACK).acr,
        issued,
        until,
    };
    let accepted = rule.accept(&claimed, now)?;
    let revocable = RevocableToken::from_trailer(token.token().status(), &trailer);
    let revocable = RevocableToken { issuer: Some(token.source()), ..revocable };
    if context.revocations.is_revoked(&revocable, now) {
        return Err(unacceptable.because("the grant, its login or its region is revoked"));
    }
    // Each region chooses its own `jti` values. With the issuer in the key, one region cannot use
    // up the grants of another.
    let key = replay_key("border_grant", issuer, token.token().token_id());
    let made_at = issued_at(token.token().payload()).or(Some(expires.minus(GRANT_TTL)));
    Ok(Grant {
        accepted,
        region,
        issuer,
        digest: jws.digest(),
        token,
        trailer,
        purpose,
        subject,
        issued: made_at.unwrap_or(issued),
        replay: Replay { key, made_at, expires, refusal: refusal::GRANT_REPLAYED },
    })
}

fn source<'policy>(
    policy: &'policy RegionPolicy,
    token: &ForeignToken,
) -> Option<(&'policy RegionId, &'policy str)> {
    let mut numbers = policy.region_numbers.iter();
    let (region, _) = numbers.find(|(_, number)| **number == token.source())?;
    Some((region, policy.region_issuers.get(region)?))
}

/// Returns the refusal for a sealed block that does not open.
fn unseal_refusal(error: UnsealError) -> Refusal {
    let waits = matches!(error, UnsealError::KeyUnknown { .. });
    let id = if waits { refusal::SEAL_KEY_MISSING } else { refusal::GRANT_UNACCEPTABLE };
    id.because(error.to_string())
}

/// Returns whether a trailer names `source` as the subject's home, with a rule and a client of that
/// region. Without a rule, the subject would count as a resident. With the rule or the client of
/// another region, `source` could not revoke the tokens.
fn is_from_home(trailer: &Trailer, source: RegionNumber) -> bool {
    let regions = [trailer.home, trailer.rule.map(|rule| rule.region), trailer.client.region];
    regions == [Some(source); 3]
}

impl Grant<'_> {
    fn payload(&self) -> &Map<String, Value> {
        self.token.token().payload()
    }

    /// Returns the number of calls between services that have led to a token for this grant. If it
    /// is not valid, no further call is possible.
    fn calls(&self) -> u8 {
        let calls = self.payload().get(CALLS_CLAIM);
        let valid = |calls: &Value| calls.as_u64().and_then(|calls| calls.try_into().ok());
        calls.map_or(0, |calls| valid(calls).unwrap_or(u8::MAX))
    }

    /// Returns the time by which an erasure covers the tokens for this grant. A grant does not say when its
    /// chain of calls began, so one from a call counts as older than it is.
    fn began(&self) -> UnixTime {
        if self.calls() == 0 { self.issued } else { self.issued.minus(CALLED_WITHIN) }
    }

    /// Returns the ancestor entry for tokens derived from this grant. Revoking the grant or its
    /// client revokes them too.
    const fn ancestor(&self) -> Ancestor {
        let region = self.token.source();
        let status = self.token.token().status();
        Ancestor { region, status, client: self.trailer.client }
    }

    /// Returns the target's scopes that the grant carries and this region accepts.
    fn scopes<'k>(&self, known: &'k [String]) -> Vec<&'k str> {
        let mut scopes = carried_scopes(known, self.payload());
        scopes.retain(|scope| self.accepted.scopes.contains(*scope));
        scopes
    }

    /// Returns the grant's data for the record.
    fn redeemed(&self) -> RedemptionOrigin {
        RedemptionOrigin {
            digest: self.digest,
            region: self.region.clone(),
            issuer: self.issuer.to_owned(),
            subject: self.subject.clone(),
            began: self.began(),
            authentication: Login::from_grant(self.payload(), CLOCK_SLACK).facts(),
        }
    }
}

/// Issues an access token for a border grant. Each step can only restrict the result.
pub(crate) fn redeem(
    context: &IssueContext<'_>,
    resource: &Resource,
    grant: &Grant<'_>,
) -> Result<Authorization, Refusal> {
    let freshness = context.check_freshness(&resource.freshness, DataScope::Border)?;
    resource.permit_bearer(context.proved.is_some())?;
    let payload = grant.payload();
    if !KeyBinding::from_claims(payload).is_held(context.proved) {
        return Err(refusal::GRANT_BOUND.into());
    }
    // Tenants do not cross borders: clients and resources of a tenant accept no subject from
    // another region.
    let target = TokenTarget::Resource(resource);
    requester::check_tenants(context.client, &target, None)?;
    provider_id::admit_visitor(resource)?;
    let floor = Floor::for_resource(resource);
    let login = Login::from_grant(payload, CLOCK_SLACK);
    // A grant does not name the provider, so every provider's order must agree.
    let orders = context.policy.providers.values().map(|provider| provider.acr_order.as_slice());
    floor.check(&login, orders, context.now)?;
    let scope = scope::narrow(context.scope, &resource.scopes, grant.scopes(&resource.scopes))?;
    let pseudonyms = Pseudonyms::for_resource(resource, context.pairwise);
    let trailers = sealing::trailers_for_grant(context, grant.ancestor(), &grant.trailer)?;
    let actors = actors(context.client.client(), grant);
    let actor_claim = actors.claim(&pseudonyms);
    let claims = grant.accepted.take(payload);
    // The last token of a chain names it too, although it cannot be exchanged.
    let chain = (!resource.calls.is_empty() || grant.calls() > 0).then(|| {
        let party = KnownParty::Person {
            issuer: grant.issuer.to_owned(),
            tenant: None,
            value: grant.subject.clone(),
        };
        let chain = StoredSubject::new(party, actors, context.token_id);
        Box::new(StoredSubject {
            acr: login.acr.map(str::to_owned),
            authenticated: login.time,
            released: claims.clone(),
            calls: grant.calls(),
            began: Some(grant.began()),
            ..chain
        })
    });
    let content = TokenContent {
        subject: local_pseudonym(&pseudonyms, grant.issuer, &grant.subject),
        expires: context.expiry(resource, freshness).min(grant.accepted.until),
        scope,
        actor: actor_claim,
        authentication: floor.disclosed(&login),
        claims,
        purpose: Some(grant.purpose.clone()),
        chain,
        ..TokenContent::default()
    };
    let origin = Origin::Grant(grant.redeemed());
    let token = context.issue(target, content, trailers, freshness, DataScope::Border, origin)?;
    Ok(token.once(grant.replay))
}

/// Returns the resource's scopes that the grant carries.
pub(crate) fn carried_scopes<'k>(
    known: &'k [String],
    payload: &Map<String, Value>,
) -> Vec<&'k str> {
    let granted = payload.get("scope").and_then(Value::as_str).unwrap_or_default();
    scope::named_scopes(known, granted)
}

/// Returns this region's pseudonym for a party of the other region. Services of different sectors
/// cannot compare their pseudonyms.
fn local_pseudonym(pseudonyms: &Pseudonyms<'_>, issuer: &str, name: &str) -> String {
    let party = Subject { issuer, tenant: None, value: name };
    pseudonyms.person(&party)
}

/// Returns the delegating client, if any, and the actor from the home region.
fn actors(client: &Client, grant: &Grant<'_>) -> Actors {
    let at_home = grant.payload().get("act").and_then(|act| act.get("sub")?.as_str());
    let client = match client.acts_as {
        ActorMode::Subject => None,
        ActorMode::Delegate => Some(&client.id),
    };
    Actors::for_grant(client, grant.issuer, at_home)
}
