//! Exchanges a token of this region for a token for the next service (RFC 8693): a service that has
//! received a token calls another service for the same user.
//!
//! The next token never permits more than the presented one. Its scopes follow from the policy, its
//! claims and its lifetime can only shrink, and it names every client on the way as an actor. It is
//! sealed with all tokens before it, so the revocation of any of them ends it.

use std::sync::Arc;

use exequatur_core::{
    oauth::{TYP_BORDER_GRANT, TYPS_ACCESS_TOKEN, TokenType},
    refusal::{self, Refusal, RefusalCause},
    time::UnixTime,
};
use exequatur_ledger::{freshness::DataScope, trailer::Trailer};
use exequatur_policy::{
    calls::{CALLS_MAX, Call, Callee},
    client::Client,
    details::DetailTypes,
    region_policy::{RegionPolicy, Resource},
    residency::{BorderPurpose, BorderRule, requested_purpose},
    trust::{Provider, issued_at},
};
use exequatur_verify::jose::JwsError;
use serde_json::Value;

use crate::{
    authorization::{Authorization, CallOrigin, Origin, TokenContent},
    binding::KeyBinding,
    cause,
    checks::{
        Crossing, TokenTarget, actor,
        authentication::{Floor, Login},
        crossing::find_crossing,
        release, requester, revocation_check, scope,
        target::{infer, is_external_issuer},
    },
    context::IssueContext,
    failover,
    foreign::CLOCK_SLACK,
    grants::border_grant::{grant_content, outermost, permit, sector},
    party::{KnownParty, Pseudonyms},
    provider_id,
    request::ExchangeRequest,
    revocation::is_other_region,
    sealing::{Trailers, trailers_for_call},
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, RegionalToken},
    verified::{PresentedToken, unreadable},
};

/// A subject token that a region of the federation should have issued.
#[derive(Clone, Debug)]
pub enum RegionalSubject {
    /// An access token with this region's issuer; `None` if it is not genuine.
    Own(Option<Arc<RegionalToken>>),
    /// An access token of this region, from a client that represents no service.
    NotReceived,
    /// A token of this region that is not an access token.
    OtherKind,
    /// An access token of another region.
    Elsewhere,
    /// A border grant of another region. It can only be redeemed.
    BorderGrant,
    /// A text that is not a token, from a client that can exchange only tokens of this region.
    Unreadable(JwsError),
}

/// The parameters of an exchange of a token that a service has received.
#[derive(Clone, Copy, Debug)]
pub struct RequestedCall<'policy> {
    /// The service that has received the token.
    caller: &'policy Resource,
    /// The rule that permits the call.
    call: &'policy Call,
    pub(crate) target: TokenTarget<'policy>,
    /// True if the user comes from another region.
    is_visitor: bool,
}

impl RegionalSubject {
    /// Returns the kind of a subject token, or `None` if a provider should have issued it. The caller
    /// must find the token of [`Self::Own`].
    #[must_use]
    pub fn classify(
        policy: &RegionPolicy,
        client: &Client,
        text: &str,
        presented: &PresentedToken,
    ) -> Option<Self> {
        // A client that has received no token learns nothing about it.
        let own = || {
            let mut services = policy.resources.values();
            let is_service = services.any(|service| service.exchange_as.contains(&client.id));
            if is_service { Self::Own(None) } else { Self::NotReceived }
        };
        if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
            return Some(own());
        }
        if OpaqueToken::is_well_formed(OpaqueUse::Refresh, text) {
            return Some(Self::OtherKind);
        }
        let jws = match presented {
            PresentedToken::Read(Ok(jws)) => jws,
            PresentedToken::Read(Err(fault)) => {
                let has_no_targets = client.resources.is_empty() && client.borders.is_empty();
                return has_no_targets.then_some(Self::Unreadable(*fault));
            }
            PresentedToken::Introspected(_)
            | PresentedToken::Known(_)
            | PresentedToken::Verified(_) => {
                return None;
            }
        };
        let issuer = jws.issuer()?;
        let typ = jws.typ();
        if issuer == policy.issuer {
            let is_access_token = typ.is_some_and(|typ| TYPS_ACCESS_TOKEN.contains(&typ));
            return Some(if is_access_token { own() } else { Self::OtherKind });
        }
        let is_grant = typ == Some(TYP_BORDER_GRANT);
        let kind = if is_grant { Self::BorderGrant } else { Self::Elsewhere };
        is_other_region(policy, issuer).then_some(kind)
    }

    /// Returns the token, if a service may have received it. `kind` is its declared type.
    fn access_token(&self, kind: TokenType) -> Result<&RegionalToken, Refusal> {
        let token = match self {
            Self::Own(token) if kind != TokenType::IdToken => token,
            Self::Own(_) | Self::OtherKind => {
                let text = "only access tokens of this region can be exchanged";
                return Err(refusal::SUBJECT_TOKEN_KIND.because(text));
            }
            Self::BorderGrant => {
                let text = "a border grant is redeemed with the grant type `jwt-bearer`";
                return Err(refusal::SUBJECT_TOKEN_KIND.because(text));
            }
            Self::NotReceived => return Err(not_received()),
            Self::Elsewhere => {
                let cause = RefusalCause::from("`iss` is another region");
                return Err(refusal::SUBJECT_TOKEN_ELSEWHERE.because(cause.at(["/iss"])));
            }
            Self::Unreadable(fault) => return Err(unreadable(*fault)),
        };
        let text = "this region has not issued the token, or it was altered";
        token.as_deref().ok_or_else(|| refusal::SUBJECT_TOKEN_UNTRUSTED.because(text))
    }
}

impl RequestedCall<'_> {
    /// Returns the scope of the data that the request concerns.
    pub(crate) const fn data_scope(&self) -> DataScope {
        if self.is_visitor { DataScope::Border } else { DataScope::Resident }
    }
}

/// Checks the parts of a request that depend only on the service that has received the token. The
/// client must represent this service. Until that is established, nothing about the token is
/// answered.
pub(crate) fn precheck<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
    subject: &RegionalSubject,
) -> Result<RequestedCall<'policy>, Refusal> {
    let kind = request.subject_type()?;
    if request.actor_token_type.is_some() {
        return Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into());
    }
    // A grant is refused in any case. If it is sent on to another region, the refusal names the
    // rule that forbids this.
    let mut targets = request.resource.iter().chain(&request.audience);
    if matches!(subject, RegionalSubject::BorderGrant)
        && targets.any(|target| is_external_issuer(policy, target))
    {
        return Err(refusal::SECOND_BORDER.into());
    }
    let token = subject.access_token(kind)?;
    let caller = policy.resources.get(token.audience());
    let caller = caller.filter(|caller| caller.exchange_as.contains(&client.id));
    let caller = caller.ok_or_else(not_received)?;
    failover::check_token(policy, token)?;
    // Only the region that has issued a token has stored its subject.
    if token.signer() != Some(policy.serving_region()) {
        let text = "the other side of a failover has issued the token";
        return Err(refusal::SUBJECT_TOKEN_ELSEWHERE.because(text));
    }
    let call = find_call(policy, caller, request)?;
    let target = target(policy, client, call, request)?;
    let issued = match target {
        TokenTarget::Resource(_) => TokenType::AccessToken,
        TokenTarget::Beyond(_) => TokenType::Jwt,
    };
    request.check_requested_type(issued.urn())?;
    Ok(RequestedCall { caller, call, target, is_visitor: token.is_of_guest() })
}

fn not_received() -> Refusal {
    let text = "the client is not in `exchange_as` of the service that the token is for";
    refusal::REQUESTER_NOT_ALLOWED.because(text)
}

/// Finds the call that a request names, or the only one, or the only one in this region that gives
/// the requested scopes. The client's own `resources` do not matter.
fn find_call<'policy>(
    policy: &RegionPolicy,
    caller: &'policy Resource,
    request: &ExchangeRequest,
) -> Result<&'policy Call, Refusal> {
    let choices = || {
        let targets = caller.calls.iter().map(|call| call.to.as_str());
        format!("`{}` may call {}", caller.id, cause::format_names(targets))
    };
    let by_id = request.resource.iter().map(|id| (id, policy.resource_by_id(id)));
    let by_name = request.audience.iter().map(|name| (name, policy.resource(name)));
    let named = by_id.chain(by_name).map(|(name, resource)| callee(policy, name, resource));
    let named: Option<Vec<Callee>> = named.collect();
    let named = named.ok_or_else(|| refusal::TARGET_UNKNOWN.because(choices()))?;
    let Some((first, others)) = named.split_first() else {
        return match caller.calls.as_slice() {
            [only] => Ok(only),
            calls => {
                let here = calls.iter().filter(|call| matches!(call.to, Callee::Resource(_)));
                let gives = |call: &Call, name: &str| {
                    call.scopes.values().flatten().any(|given| given == name)
                };
                infer(request.scope.as_deref(), here, gives, choices)
            }
        };
    };
    if others.iter().any(|other| other != first) {
        return Err(refusal::TARGET_AMBIGUOUS.into());
    }
    let call = caller.calls.iter().find(|call| call.to == *first);
    call.ok_or_else(|| refusal::CALL_NOT_ALLOWED.because(choices()))
}

/// Returns the target with a name: a service, or another region by its issuer.
fn callee(policy: &RegionPolicy, name: &str, resource: Option<&Resource>) -> Option<Callee> {
    let mut others = policy.region_issuers.iter().filter(|(region, _)| **region != policy.region);
    match others.find(|(_, issuer)| *issuer == name) {
        Some((region, _)) => Some(Callee::Region(region.clone())),
        None => resource.map(|resource| Callee::Resource(resource.id.clone())),
    }
}

fn target<'policy>(
    policy: &'policy RegionPolicy,
    client: &Client,
    call: &Call,
    request: &ExchangeRequest,
) -> Result<TokenTarget<'policy>, Refusal> {
    let details = request.authorization_details.as_deref();
    match &call.to {
        Callee::Resource(id) => {
            // No type of detail is known here, because a detail would grant what the presented
            // token does not.
            DetailTypes::default().read(details)?;
            Ok(TokenTarget::Resource(policy.resources.get(id).ok_or(refusal::TARGET_UNKNOWN)?))
        }
        Callee::Region(region) => {
            failover::check_at_home(policy, "a call to another region")?;
            let purpose = requested_purpose(details)
                .map_err(|_| refusal::AUTHORIZATION_DETAILS_UNSUPPORTED)?;
            let issuer = policy.region_issuers.get(region).ok_or(refusal::TARGET_UNKNOWN)?;
            Ok(TokenTarget::Beyond(find_crossing(policy, client, issuer, purpose.as_deref())?))
        }
    }
}

/// A token that a service has received, with everything that the region knows about it.
struct Parent<'a> {
    token: &'a RegionalToken,
    trailer: &'a Trailer,
    subject: &'a StoredSubject,
    /// The provider at which the user logged in; `None` for a user of another region, and for a
    /// client's own token.
    provider: Option<&'a Provider>,
}

/// Issues a token for the next service, or a border grant for the next region.
pub(crate) fn issue(
    context: &IssueContext<'_>,
    asked: RequestedCall<'_>,
    token: &RegionalToken,
    subject: Option<Box<StoredSubject>>,
) -> Result<Authorization, Refusal> {
    let IssueContext { policy, client, now, .. } = *context;
    if token.accepted_until() <= now {
        let cause = RefusalCause::from("`exp` has passed").at(["/exp"]);
        return Err(refusal::SUBJECT_TOKEN_EXPIRED.because(cause));
    }
    revocation_check::check(context, [])?;
    let subject = subject.ok_or_else(|| {
        let text = "the region has not issued the token, its service had no `calls` then, or its subject was erased";
        refusal::SUBJECT_TOKEN_NOT_KEPT.because(text)
    })?;
    let trailer = token.sealed();
    let trailer = trailer.map_err(|e| refusal::SUBJECT_TOKEN_UNTRUSTED.because(e.to_string()))?;
    revocation_check::check_token(context, token)?;
    check_bound(context, token)?;
    let provider = provider(policy, &subject, trailer)?;
    // `may_act` of the global token restricts every client of the chain, not only the first.
    if let Some((provider, may_act)) = provider.zip(subject.may_act.as_ref()) {
        actor::check_client(client.client(), provider, may_act)?;
    }
    requester::check_tenants(client, &asked.target, subject.tenant(policy))?;
    if subject.calls >= CALLS_MAX {
        let text = format!(
            "{CALLS_MAX} calls between services have led to the subject token, or the user came \
             from another region with a global token that has `may_act`"
        );
        return Err(refusal::CHAIN_TOO_LONG.because(text));
    }
    let parent = Parent { token, trailer, subject: &subject, provider };
    // The exchange begins no login of its own.
    let context = &IssueContext { login: None, ..*context };
    match asked.target {
        TokenTarget::Resource(resource) => for_service(context, &asked, resource, &parent),
        TokenTarget::Beyond(crossing) => {
            let subject = subject.at_border(policy);
            for_region(context, &asked, crossing, &Parent { subject: &subject, ..parent })
        }
    }
}

/// Checks that a token that is bound to a key does not become a bearer token. The service cannot
/// prove the key of its caller, so it must authenticate with a key and prove one of its own.
fn check_bound(context: &IssueContext<'_>, token: &RegionalToken) -> Result<(), Refusal> {
    let is_bound = KeyBinding::from_claims(token.payload()) != KeyBinding::No;
    let has_keys = context.client.client().has_key() && context.proved.is_some();
    if !is_bound || has_keys {
        return Ok(());
    }
    let text = "the token is bound to a key, and the client does not authenticate with a key or \
                proves none of its own";
    Err(refusal::SUBJECT_TOKEN_BOUND.because(text))
}

/// Returns the provider at which the subject of a token logged in.
fn provider<'policy>(
    policy: &'policy RegionPolicy,
    subject: &StoredSubject,
    trailer: &Trailer,
) -> Result<Option<&'policy Provider>, Refusal> {
    // The issuer of a visitor is the home region, which is no provider.
    let Some(party) = subject.party.subject().filter(|_| trailer.rule.is_none()) else {
        return Ok(None);
    };
    let provider = policy.providers.get(party.issuer).ok_or_else(|| {
        refusal::SUBJECT_TOKEN_UNTRUSTED.because("the region no longer trusts the provider")
    })?;
    Ok(Some(provider))
}

impl Parent<'_> {
    fn login(&self) -> Login<'_> {
        let slack = self.provider.map_or(CLOCK_SLACK, |provider| provider.clock_slack);
        self.subject.login(slack)
    }

    /// Returns the time of the exchange from which the token derives.
    fn began(&self) -> Option<UnixTime> {
        self.subject.began.or_else(|| issued_at(self.token.payload()))
    }

    /// Returns the context classes of each provider at which the user may have logged in.
    fn orders<'p>(&self, policy: &'p RegionPolicy) -> impl Iterator<Item = &'p [String]> {
        let own = self.provider;
        let all = policy.providers.values();
        let all = all.filter(move |provider| own.is_none_or(|own| own.issuer == provider.issuer));
        all.map(|provider| provider.acr_order.as_slice())
    }

    /// Returns the scopes of the target that the token permits, out of `known`.
    fn scope(
        &self,
        context: &IssueContext<'_>,
        asked: &RequestedCall<'_>,
        known: &[String],
    ) -> Result<String, Refusal> {
        let payload = self.token.payload();
        let had = payload.get("scope").and_then(Value::as_str).unwrap_or_default();
        // A token for authorization details alone has no scope. It must not give access to all of a
        // service without scopes. The purpose of a border crossing is not such a detail.
        let details = payload.get("authorization_details");
        let has_details =
            details.is_some_and(|details| BorderPurpose::from_details(details).is_none());
        let is_bare = had.is_empty() && (has_details || !asked.caller.scopes.is_empty());
        let carried = asked.call.allowed(had, known).filter(|_| !is_bare);
        let carried = carried.ok_or_else(|| {
            let text = "no scope of the subject token permits the call (`scopes` in `calls`)";
            refusal::SCOPE_NOT_ALLOWED.because(text)
        })?;
        scope::narrow(context.scope, known, carried)
    }

    /// Returns the trailers of a token that is issued for this one.
    fn trailers(
        &self,
        context: &IssueContext<'_>,
        target: TokenTarget<'_>,
    ) -> Result<Trailers, Refusal> {
        let Self { token, trailer, subject, .. } = *self;
        let identity = subject.party.identity(subject.session.as_deref());
        trailers_for_call(context, token, trailer, identity, &subject.acting, target)
    }

    fn origin(&self, rule: Option<&BorderRule>) -> Origin {
        Origin::Call(Box::new(CallOrigin {
            parent: self.token.token_id().to_owned(),
            txn: self.subject.txn,
            began: self.began(),
            provider: self.provider.map(|provider| provider.name.clone()),
            tenant: self.provider.and_then(|provider| provider.tenant.clone()),
            party: self.subject.party.clone(),
            authentication: self.login().facts(),
            methods: self.subject.methods.clone(),
            released: self.subject.released.clone(),
            border: rule.map(|rule| (rule.id.clone(), rule.to.clone())),
        }))
    }
}

/// Issues an access token for the next service of this region.
fn for_service(
    context: &IssueContext<'_>,
    asked: &RequestedCall<'_>,
    resource: &Resource,
    parent: &Parent<'_>,
) -> Result<Authorization, Refusal> {
    let Parent { token, subject, .. } = *parent;
    let data_scope = asked.data_scope();
    let freshness = context.check_freshness(&resource.freshness, data_scope)?;
    resource.permit_bearer(context.proved.is_some())?;
    let floor = Floor::for_resource(resource);
    let login = parent.login();
    floor.check(&login, parent.orders(context.policy), context.now)?;
    let pseudonyms = Pseudonyms::for_resource(resource, context.pairwise);
    let actors = subject.actors.then(&context.client.client().id);
    let identity = subject.party.identity(subject.session.as_deref());
    let trailers = parent.trailers(context, asked.target)?;
    let scope = parent.scope(context, asked, &resource.scopes)?;
    subject.reach.check_service(resource)?;
    if let Some(provider) = parent.provider.filter(|_| !resource.introspect_in.is_empty()) {
        subject.check_fields(context.policy, provider)?;
    }
    let provider_subject = match identity {
        Some(service) if service.is_service => {
            provider_id::of_service(context, resource, &service.subject, subject.account_id.clone())
        }
        Some(_) if asked.is_visitor => provider_id::admit_visitor(resource).map(|()| None)?,
        Some(person) => provider_id::of_resident(context, resource, &person.subject)?,
        None => None,
    };
    let content = TokenContent {
        subject: pseudonyms.known(&subject.party),
        provider_subject,
        application: subject.application.clone(),
        // A service must not be able to extend its access by exchanging the token.
        expires: context.expiry(resource, freshness).min(token.accepted_until()),
        scope,
        actor: actors.claim(&pseudonyms),
        authentication: floor.disclosed(&login),
        // These are the claims of the presented token. The caller receives the next token, and must
        // not read more in it than in its own.
        claims: subject.claims.clone(),
        // The purpose with which a user of another region came stays in every token.
        purpose: token.payload().get("authorization_details").and_then(BorderPurpose::from_details),
        chain: Some(Box::new(StoredSubject {
            actors,
            calls: subject.calls + 1,
            began: parent.began(),
            ..subject.clone()
        })),
        ..TokenContent::default()
    };
    context.issue(asked.target, content, trailers, freshness, data_scope, parent.origin(None))
}

/// Issues a border grant with which a service calls another region for the user. The border
/// applies as if the user's own client had asked for the grant.
fn for_region(
    context: &IssueContext<'_>,
    asked: &RequestedCall<'_>,
    crossing: Crossing<'_>,
    parent: &Parent<'_>,
) -> Result<Authorization, Refusal> {
    let Parent { token, subject, .. } = *parent;
    let rule = crossing.rule;
    revocation_check::check_border(context, &crossing)?;
    // A person crosses one border at most, so that the rules of the home region name every region
    // that gets the person's data.
    if asked.is_visitor {
        return Err(refusal::SECOND_BORDER.into());
    }
    // A grant carries no authorization details of the global token, so it would lift the
    // restriction that they express.
    subject.reach.check_border()?;
    if let Some(provider) = parent.provider {
        subject.check_fields(context.policy, provider)?;
    }
    let login = parent.login();
    // Only people cross a border: `permit` refuses services and a client's own token.
    let is_person = matches!(subject.party, KnownParty::Person { .. });
    let freshness = permit(context, rule, is_person, &login, parent.orders(context.policy))?;
    subject.check_sources(context.policy, &rule.claims)?;
    if let Some(copies) = &subject.copies {
        release::check_copies(context.policy, rule, copies, &subject.claims)?;
    }
    // The sector is that of a direct grant, so the other region knows the person by one `sub`,
    // whichever way the request has taken.
    let sector = sector(rule);
    let pseudonyms = Pseudonyms::for_destination(&sector, context.pairwise);
    // The presented token becomes an ancestor, so its revocation also ends the tokens that the
    // other region issues.
    let trailers = parent.trailers(context, asked.target)?;
    let ends = token.expires();
    let may_act = subject.may_act.as_ref();
    let content = TokenContent {
        subject: pseudonyms.known(&subject.party),
        scope: parent.scope(context, asked, &rule.scopes)?,
        actor: outermost(&pseudonyms, &context.policy.issuer, &subject.actors),
        // Only the claims that both the presented token and the rule have leave the region.
        claims: subject.claims.clone(),
        ..grant_content(context, &crossing, &login, ends, subject.calls + 1, may_act)
    };
    let origin = parent.origin(Some(rule));
    context.issue(asked.target, content, trailers, freshness, DataScope::Border, origin)
}
