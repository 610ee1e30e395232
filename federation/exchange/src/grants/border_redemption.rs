//! Exchanges a border grant of another region for an access token of this region (RFC 7523 section
//! 2.1).
//!
//! This needs no call to the other region: regions share their public keys and revocations, and the
//! grant contains the rest in sealed form.

use exequatur_core::{
    refusal::{self, Refusal},
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_ledger::Ledger;
use exequatur_policy::{
    claims::RegionalClaims,
    client::{ActsAs, Client},
    freshness::DataScope,
    region_policy::{RegionPolicy, Resource},
    residency::{ImportRule, TransferPurpose, TransferRule},
    subject::Subject,
    trust::check_times,
};
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::{Map, Value};

use crate::{
    authenticate::{Replay, replay_key},
    binding::Bound,
    cause,
    checks::{
        TokenTarget,
        actor::Actors,
        authentication::{Floor, Login},
        requester, scope,
    },
    decision::{Authorization, Origin, Redeemed},
    foreign::{ForeignToken, NotForeign},
    grants::border_grant::GRANT_TTL,
    issue::{IssueContext, TokenContent},
    party::{KnownParty, Pseudonyms},
    revocation::Revocable,
    seal::{Ancestor, SEALED_CLAIM, TokenName, Trailer, UnsealError},
    sealing,
    stored_subject::StoredSubject,
    token::{CALLS_CLAIM, GRANT_PROFILE, ONWARD_CLAIM, ORIGIN_CLAIM},
    verified::SUBJECT_BYTES_MAX,
};

/// Maximum time that the clock of the other region may be ahead.
pub(crate) const CLOCK_SLACK: Ttl = Ttl::from_seconds(30);

/// A border grant that this region accepts from this client.
pub(crate) struct Grant<'policy> {
    /// The import rule for users of the issuing region.
    rule: &'policy ImportRule,
    /// The import rule for users of the home region, if another region issued the grant.
    home: Option<&'policy ImportRule>,
    region: &'policy RegionId,
    pub(crate) issuer: &'policy str,
    token: ForeignToken,
    /// The combined sealed data of the regions that the subject came through.
    pub(crate) trailer: Trailer,
    digest: [u8; 32],
    pub(crate) purpose: TransferPurpose,
    pub(crate) subject: String,
    /// The latest expiry time of a token for this grant.
    pub(crate) until: UnixTime,
    pub(crate) replay: Replay,
}

/// Checks a border grant, and that no revocation covers it.
pub(crate) fn accept<'a>(
    context: &IssueContext<'a>,
    assertion: Result<UnverifiedJws, JwsError>,
    ledger: &Ledger,
) -> Result<Grant<'a>, Refusal> {
    let IssueContext { policy, now, .. } = *context;
    let unacceptable = refusal::GRANT_UNACCEPTABLE;
    let jws = assertion.map_err(|fault| unacceptable.because(fault.to_string()))?;
    let verified = ForeignToken::verify_grant(&jws, policy, ledger, now);
    let token = verified.map_err(|error| {
        let id = match error {
            NotForeign::KeyUnknown => refusal::REGION_KEY_UNKNOWN,
            NotForeign::NoToken(_) => unacceptable,
        };
        id.because(error.to_string())
    })?;
    let payload = token.token().payload();
    let text = |name: &str| payload.get(name).and_then(Value::as_str);
    if text("aud") != Some(&policy.issuer) {
        return Err(unacceptable.because("`aud` is not this region"));
    }
    if text("exq_profile") != Some(GRANT_PROFILE) {
        return Err(unacceptable.because("`exq_profile` is of another version of the program"));
    }
    let expires = check_times(payload, now, CLOCK_SLACK, GRANT_TTL)
        .map_err(|fault| unacceptable.because(cause::of_time(fault, CLOCK_SLACK, GRANT_TTL)))?;
    if token.token().client_id() != context.client.client().id.as_str() {
        return Err(refusal::GRANT_OF_ANOTHER_CLIENT.into());
    }
    let until = payload.get("exq_until").and_then(Value::as_u64).map(UnixTime::from_seconds);
    let missing = |name| unacceptable.because(format!("`{name}` is missing or is not valid"));
    let until = until.filter(|until| *until > now).ok_or_else(|| missing("exq_until"))?;
    let subject = text("sub").filter(|sub| (1..=SUBJECT_BYTES_MAX).contains(&sub.len()));
    let subject = subject.ok_or_else(|| missing("sub"))?.to_owned();
    let purpose = payload.get("authorization_details").and_then(TransferPurpose::from_details);
    let purpose = purpose.ok_or_else(|| missing("authorization_details"))?;
    let (region, issuer) = source(policy, &token).ok_or_else(|| missing("iss"))?;
    let rule = policy.imports.get(region).filter(|rule| rule.purposes.contains(&purpose.name));
    let rule = rule.ok_or(refusal::IMPORT_NOT_ALLOWED)?;
    let origin = payload.get(ORIGIN_CLAIM);
    let origin = origin.map(|claim| home(context, claim, &purpose)).transpose()?;
    let (home, said) = origin.unzip();
    let token = token.open(context.sealing.keys);
    let trailer = token.token().sealed().map_err(unopened)?;
    let trailer = sealing::arrived(token.source(), trailer, said);
    let trailer = trailer.ok_or_else(|| missing(SEALED_CLAIM))?;
    let revocable = Revocable::of_trailer(token.token().status(), &trailer);
    let revocable = Revocable { issuer: Some(token.source()), ..revocable };
    if context.revocations.is_revoked(&revocable, now) {
        return Err(unacceptable.because("the grant, its login or its region is revoked"));
    }
    let key = replay_key("border_grant", issuer, token.token().token_id());
    Ok(Grant {
        rule,
        home,
        region,
        issuer,
        digest: jws.digest(),
        token,
        trailer,
        purpose,
        subject,
        until,
        replay: Replay { key, expires, refusal: refusal::GRANT_REPLAYED },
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
fn unopened(error: UnsealError) -> Refusal {
    let waits = matches!(error, UnsealError::KeyUnknown { .. });
    let id = if waits { refusal::SEAL_KEY_MISSING } else { refusal::GRANT_UNACCEPTABLE };
    id.because(error.to_string())
}

/// Reads the home region's part of a grant that another region issued. The import rules for both
/// regions apply, and only the home region identifies the subject.
fn home<'a>(
    context: &IssueContext<'a>,
    claim: &Value,
    purpose: &TransferPurpose,
) -> Result<(&'a ImportRule, Trailer), Refusal> {
    let IssueContext { policy, sealing, revocations, .. } = *context;
    let text = |name: &str| claim.get(name).and_then(Value::as_str);
    let name = text("iss").zip(text("jti")).map(|(issuer, id)| TokenName { issuer, id });
    let invalid =
        |why: &str| refusal::GRANT_UNACCEPTABLE.because(format!("`{ORIGIN_CLAIM}` {why}"));
    let name = name.ok_or_else(|| invalid("has no `iss` or no `jti`"))?;
    let mut others = policy.region_issuers.iter().filter(|(region, _)| **region != policy.region);
    let region = others.find(|(_, issuer)| *issuer == name.issuer).map(|(region, _)| region);
    let number = region.and_then(|region| policy.region_numbers.get(region));
    let (region, number) =
        region.zip(number).ok_or_else(|| invalid("does not name another region"))?;
    let rule = policy.imports.get(region).filter(|rule| rule.purposes.contains(&purpose.name));
    let rule = rule.ok_or(refusal::IMPORT_NOT_ALLOWED)?;
    let said = sealing.keys.open_from(*number, name, claim.get(SEALED_CLAIM)).map_err(unopened)?;
    if said.home != Some(*number) {
        return Err(invalid("names a region that is not the subject's home"));
    }
    if !revocations.serves(*number) {
        return Err(invalid("names a region that is out of service"));
    }
    Ok((rule, said))
}

impl Grant<'_> {
    /// Returns whether the home region and this one allow the subject to continue to a third
    /// region. The third region cannot issue a further grant.
    pub(crate) fn lets_go_on_to(&self, region: &RegionId) -> bool {
        let named = self.payload().get(ONWARD_CLAIM).and_then(Value::as_array);
        let named = named.is_some_and(|regions| regions.iter().any(|r| r == region.as_str()));
        named && self.home.is_none() && self.rule.onward.contains(region)
    }

    pub(crate) fn payload(&self) -> &Map<String, Value> {
        self.token.token().payload()
    }

    pub(crate) fn token_id(&self) -> &str {
        self.token.token().token_id()
    }

    /// Returns the number of calls between services that have led to a token for this grant. If it
    /// is not valid, no further call is possible.
    pub(crate) fn calls(&self) -> u8 {
        let calls = self.payload().get(CALLS_CLAIM);
        let valid = |calls: &Value| calls.as_u64().and_then(|calls| calls.try_into().ok());
        calls.map_or(0, |calls| valid(calls).unwrap_or(u8::MAX))
    }

    /// Returns the ancestor entry for tokens derived from this grant. Revoking the grant or its
    /// client revokes them too.
    pub(crate) const fn ancestor(&self) -> Ancestor {
        let (region, status) = (self.token.source(), self.token.token().status());
        Ancestor { region, status, client: self.trailer.client }
    }

    /// Returns the target's scopes that the grant carries and the import rule accepts. For users
    /// from a third region, both rules must name them.
    pub(crate) fn scopes<'k>(&self, known: &'k [String]) -> Vec<&'k str> {
        let rules = || std::iter::once(self.rule).chain(self.home);
        let mut scopes = carried(known, self.payload());
        scopes.retain(|scope| rules().all(|rule| rule.scopes.contains(*scope)));
        scopes
    }

    /// Returns the claims that the import rule accepts. For users from a third region, both rules
    /// must name them.
    pub(crate) fn taken(&self) -> RegionalClaims {
        let taken = self.rule.take(self.payload());
        taken.filter(|name| self.home.is_none_or(|home| home.claims.contains(name)))
    }

    /// Returns the grant's data for the record. `rule` is the transfer rule under which the subject
    /// continues to a third region.
    pub(crate) fn redeemed(&self, rule: Option<&TransferRule>) -> Redeemed {
        Redeemed {
            digest: self.digest,
            region: self.region.clone(),
            issuer: self.issuer.to_owned(),
            subject: self.subject.clone(),
            authentication: Login::of_grant(self.payload(), CLOCK_SLACK).facts(),
            transfer: rule.map(|rule| (rule.id.clone(), rule.to.clone())),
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
    if !Bound::of(payload).is_held(context.proved) {
        return Err(refusal::GRANT_BOUND.into());
    }
    // Tenants do not cross borders: clients and resources of a tenant accept no subject from
    // another region.
    let target = TokenTarget::Resource(resource);
    requester::check_tenants(context.client, &target, None)?;
    let floor = Floor::of(resource);
    let login = Login::of_grant(payload, CLOCK_SLACK);
    let orders = context.policy.upstreams.values().map(|upstream| upstream.acr_order.as_slice());
    floor.check(&login, orders, context.now)?;
    let scope = scope::narrow(context.scope, &resource.scopes, grant.scopes(&resource.scopes))?;
    let pseudonyms = Pseudonyms::of_resource(resource, context.pairwise);
    let sealed = sealing::of_grant(context, grant, target)?;
    let actors = actors(context.client.client(), grant);
    let actor_claim = actors.claim(&pseudonyms);
    let claims = grant.taken();
    // The last token of a chain names it too, although it cannot be exchanged.
    let chain = (!resource.calls.is_empty() || grant.calls() > 0).then(|| {
        let (issuer, value) = (grant.issuer.to_owned(), grant.subject.clone());
        let party = KnownParty::Person { issuer, tenant: None, value };
        let chain = StoredSubject::new(party, actors, context.token_id);
        Box::new(StoredSubject {
            acr: login.acr.map(str::to_owned),
            authenticated: login.time,
            released: claims.clone(),
            calls: grant.calls(),
            ..chain
        })
    });
    let content = TokenContent {
        subject: renamed(&pseudonyms, grant.issuer, &grant.subject),
        expires: context.expiry(resource, freshness).min(grant.until),
        scope,
        actor: actor_claim,
        authentication: floor.disclosed(&login),
        claims,
        purpose: Some(grant.purpose.clone()),
        chain,
        ..TokenContent::default()
    };
    let origin = Origin::Grant(grant.redeemed(None));
    let token = context.issue(target, content, sealed, freshness, DataScope::Border, origin)?;
    Ok(token.once(grant.replay))
}

/// Returns the resource's scopes that the grant carries.
pub(crate) fn carried<'k>(known: &'k [String], payload: &Map<String, Value>) -> Vec<&'k str> {
    let granted = payload.get("scope").and_then(Value::as_str).unwrap_or_default();
    scope::named(known, granted)
}

/// Returns this region's pseudonym for a party of the other region. Services of different sectors
/// cannot compare their pseudonyms.
pub(crate) fn renamed(pseudonyms: &Pseudonyms<'_>, issuer: &str, name: &str) -> String {
    let party = Subject { issuer, tenant: None, value: name };
    pseudonyms.person(&party)
}

/// Returns the delegating client, if any, and the actor from the home region.
fn actors(client: &Client, grant: &Grant<'_>) -> Actors {
    let at_home = grant.payload().get("act").and_then(|act| act.get("sub")?.as_str());
    let client = match client.acts_as {
        ActsAs::Subject => None,
        ActsAs::Delegate => Some(&client.id),
    };
    Actors::of_grant(client, grant.issuer, at_home)
}
