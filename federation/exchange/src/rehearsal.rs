//! Evaluates a request without issuing a token, for `exequatur config try`.
//!
//! It makes the same checks in the same order as [`decide`], but without
//! client credentials and, if no keys are given, without verifying the signature. Its result cannot
//! be recorded or signed.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, TokenType},
    refusal::{self, Refusal},
    time::{Moment, UnixTime},
};
use exequatur_ledger::{
    KeyPurpose, LedgerPosition, freshness::ViewFacts, revocation::RevocationView,
};
use exequatur_policy::{
    claims::elements,
    client::{Client, Grant},
    conditions::CallerAddress,
    region_policy::{RegionPolicy, Resource},
    residency::{Explanation, explain},
    reusable_subject,
    subject::PairwiseKey,
    trust::Provider,
};
use exequatur_verify::{
    jose::{Algorithm, JwkSet, JwsError, KeyId, UnverifiedJws, base64url, parse_object},
    status_list::{LIST_SIZE, ListId, StatusReference},
};
use serde_json::Value;

use crate::{
    account::account_id,
    authenticate::{AuthenticatedClient, workload},
    authorization::Authorization,
    binding::ProvedKey,
    checks::requester,
    context::{IssueContext, SealingContext},
    decision::{GrantInput, decide, exchange},
    grants::RegionalSubject,
    request::ExchangeRequest,
    requested_grant::{RequestedExchange, RequestedGrant, precheck},
    seal::{DigestKey, ReaderKey, SealKeys, Versions},
    token::{RegionalToken, TokenId, UnsignedToken},
    verified::{
        AdmittedToken, IssuerKeys, Party, PresentedToken, TokenFacts, TokenRole, admit,
        admit_unsigned,
    },
};

/// The status reference that makes a token longest, so that a node refuses no token for its size that a
/// rehearsal accepts.
pub(crate) const LONGEST_STATUS: StatusReference =
    StatusReference { list: ListId::new(0), index: LIST_SIZE - 1 };

/// Returns a key id as long as a real one, which is a thumbprint.
pub(crate) fn placeholder_key_id() -> KeyId {
    KeyId::new(&base64url(&[0; 32]))
}

/// The input of a rehearsal.
#[derive(Clone, Debug)]
pub struct RehearsalFacts<'a> {
    /// The assumed time.
    pub now: UnixTime,
    /// The subject token. In a request for `client_credentials`, it is the client assertion.
    pub subject: Result<UnverifiedJws, JwsError>,
    /// The keys of the token's issuer. Without them, the signature is not checked.
    pub keys: Option<Arc<JwkSet>>,
    /// The key for pseudonyms. If it is not the region's own key, the pseudonyms are only examples.
    pub pairwise: &'a PairwiseKey,
    /// The region's default algorithm for access tokens. The size of a token depends on it.
    pub algorithm: Algorithm,
    /// The address from which the client would connect. Without it, a condition that reads it
    /// refuses the request.
    pub network: Option<CallerAddress>,
    /// The clients of the services through which the request reaches its target, in this order.
    pub via: &'a [&'a Client],
}

/// The result of a rehearsal.
#[derive(Clone, Debug)]
pub struct Rehearsal {
    /// The token that would be issued, or the refusal that the client would see. `jti`, `status`
    /// and `exq` of the token are made up.
    pub outcome: Result<UnsignedToken, Refusal>,
    /// The explanation of the token, if it is admitted. The claims of a user from another region
    /// are not read here either.
    pub admitted: Option<AdmittedSubject>,
    /// The names of the conditions that restrict the token.
    pub conditions: Vec<String>,
}

/// The explanation of an admitted token.
#[derive(Clone, Debug)]
pub struct AdmittedSubject {
    /// Name of the provider.
    pub provider: String,
    /// True if the subject is a service, not a person.
    pub is_service: bool,
    /// The effect of every claim rule.
    pub explanation: Explanation,
    /// What an operator must know about a person's token before the region issues the first one.
    pub warnings: Vec<String>,
}

fn warnings(subject: &AdmittedToken<'_>) -> Vec<String> {
    let AdmittedToken { provider, token, party, .. } = subject;
    if matches!(party, Party::Service(_)) {
        return Vec::new();
    }
    let lacks_id = provider.user_api.as_ref().is_some_and(|api| account_id(api, token).is_none());
    let lacks_id = lacks_id.then(|| {
        "the token lacks `id_claim` of `user_api`, so it gets no refresh token: let the provider add \
         that claim"
            .to_owned()
    });
    let reusable = reusable_subject::warning(provider, token.claims().members());
    reusable.into_iter().chain(lacks_id).collect()
}

/// Returns the client that a token is meant to authenticate, or `None` if it is a token to exchange.
/// `named` is the client that the operator has chosen.
#[must_use]
pub fn asserted_client<'policy>(
    policy: &'policy RegionPolicy,
    token: &UnverifiedJws,
    named: Option<&str>,
) -> Option<&'policy Client> {
    let provider = token.issuer().and_then(|issuer| policy.providers.get(issuer));
    let clients =
        || policy.clients.values().filter(|client| named.is_none_or(|id| client.id.as_str() == id));
    let is_exchanged = |provider: &Provider| {
        let audience = elements(token.payload().get("aud").unwrap_or(&Value::Null));
        provider.profile.is_service(token.payload()) != Ok(true)
            || audience.iter().any(|named| provider.audience.iter().any(|ours| named == ours))
    };
    let is_svid = token.issuer().is_none();
    if clients().any(|client| client.grants.contains(&Grant::TokenExchange))
        && provider.map_or(!is_svid, is_exchanged)
    {
        return None;
    }
    let workloads = clients().filter(|client| client.grants.contains(&Grant::ClientCredentials));
    let workloads = workloads.filter_map(|client| Some((client, client.workload()?)));
    let own = workloads
        .filter(|(_, workload)| provider.is_none_or(|provider| provider.name == workload.provider));
    // If none accepts the token, the rehearsal with any of them gives the cause.
    own.min_by_key(|(_, workload)| !workload.accepts(token.payload())).map(|(client, _)| client)
}

/// Rehearses a request as if `client` had authenticated, and had proved the key of a bound token. A
/// request with an actor token is refused.
#[must_use]
pub fn rehearse(
    policy: &RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
    facts: RehearsalFacts<'_>,
) -> Rehearsal {
    let seal = placeholder_keys(policy);
    let key = placeholder_key_id();
    let revocations = RevocationView::default();
    let context = IssueContext {
        policy,
        client: &AuthenticatedClient::rehearsed(client),
        scope: None,
        details: None,
        now: facts.now,
        token_id: TokenId::new([0; 16]),
        status: LONGEST_STATUS,
        login: None,
        view: ViewFacts::alone(Moment::default()),
        network: facts.network,
        proved: None,
        key: &key,
        algorithm: facts.algorithm,
        pairwise: facts.pairwise,
        sealing: SealingContext { keys: &seal, position: LedgerPosition::default() },
        revocations: &revocations,
    };
    let (outcome, admitted) = if request.grant_type == GRANT_CLIENT_CREDENTIALS {
        (rehearse_own(&context, request, facts), None)
    } else {
        rehearse_exchange(&context, request, facts)
    };
    let (outcome, conditions) = match outcome {
        Ok(authorization) => (Ok(authorization.token), authorization.conditions),
        Err(refusal) => (Err(refusal), Vec::new()),
    };
    Rehearsal { outcome, admitted, conditions }
}

/// Returns placeholders for the keys that a node would load.
fn placeholder_keys(policy: &RegionPolicy) -> SealKeys {
    let key = || Versions::only(ReaderKey::new(&[0; 32]));
    SealKeys {
        region: policy.serving_region(),
        home: policy.region_number,
        digest: Versions::only(DigestKey::new(&[0; 32])),
        own: key(),
        to: policy.region_numbers.values().map(|region| (*region, key())).collect(),
        from: BTreeMap::new(),
    }
}

/// Rehearses the request of a workload, which authenticates with the token.
fn rehearse_own(
    context: &IssueContext<'_>,
    request: &ExchangeRequest,
    RehearsalFacts { subject, keys, now, .. }: RehearsalFacts<'_>,
) -> Result<Authorization, Refusal> {
    let policy = context.policy;
    let client = context.client.client();
    let token = subject
        .map_err(|fault| refusal::CLIENT_AUTHENTICATION_FAILED.because(fault.to_string()))?;
    let client = workload::rehearse(policy, token, client, keys.as_deref(), now)?;
    let asked = precheck(policy, &client, request, None)?;
    decide(asked, GrantInput::Nothing, request_context(context, request, &asked))
}

fn rehearse_exchange(
    context: &IssueContext<'_>,
    request: &ExchangeRequest,
    RehearsalFacts { now, subject, keys, via, .. }: RehearsalFacts<'_>,
) -> (Result<Authorization, Refusal>, Option<AdmittedSubject>) {
    let policy = context.policy;
    let client = context.client;
    let chain = chain(policy, client.client(), request, via);
    let asked = chain.and_then(|(request, calls)| {
        let asked = precheck(policy, client, &request, None).and_then(without_actor)?;
        Ok((asked, request, calls))
    });
    // The rules are explained even where the request itself cannot succeed.
    let kind = TokenType::from_urn(&request.subject_token_type);
    let admitted = match kind {
        None => Err(refusal::SUBJECT_TOKEN_TYPE_UNSUPPORTED.into()),
        Some(kind) => admit_subject(policy, kind, subject, keys, now),
    };
    let explained = admitted.as_ref().ok().map(|subject| AdmittedSubject {
        provider: subject.provider.name.clone(),
        is_service: matches!(subject.party, Party::Service(_)),
        explanation: explain(
            &policy.rules,
            subject.token.claims(),
            &context.projection_input(subject),
        ),
        warnings: warnings(subject),
    });
    let outcome = asked.and_then(|(asked, request, calls)| {
        let subject = admitted?;
        let grant = RequestedGrant::Exchange(asked);
        let proved = subject
            .bound
            .to()
            .cloned()
            .map(|confirmation| ProvedKey { confirmation, replay: None });
        let first =
            IssueContext { proved: proved.as_ref(), ..request_context(context, &request, &grant) };
        requester::check_subject(&first, &subject)?;
        let mut issued = exchange(&first, asked, subject, None)?;
        for (client, request) in calls {
            issued = call(context, client, &request, issued)?;
        }
        Ok(issued)
    });
    (outcome, explained)
}

fn request_context<'a>(
    context: &IssueContext<'a>,
    request: &'a ExchangeRequest,
    asked: &RequestedGrant<'_>,
) -> IssueContext<'a> {
    let algorithm = match asked.resource() {
        Some(resource) => resource.algorithm.unwrap_or(context.algorithm),
        // Border grants have a key of their own.
        None if asked.key_purpose() == KeyPurpose::BorderGrant => Algorithm::Es256,
        None => context.algorithm,
    };
    let scope = request.scope.as_deref();
    let details = request.authorization_details.as_deref();
    IssueContext { scope, details, algorithm, ..*context }
}

/// The requests of the services on the way, each with its client.
type Calls<'policy> = Vec<(&'policy Client, ExchangeRequest)>;

/// Returns the client's own request, and those of the services through which it reaches its target.
/// Without any, the request itself is the only one.
fn chain<'policy>(
    policy: &RegionPolicy,
    client: &Client,
    request: &ExchangeRequest,
    via: &[&'policy Client],
) -> Result<(ExchangeRequest, Calls<'policy>), Refusal> {
    let is_first = |service: &Resource| client.resources.contains(&service.id);
    let target = request.resource.iter().chain(&request.audience).next();
    let target = target.and_then(|name| policy.resource(name));
    // Without a way to the target, the request shows which call is not allowed.
    let services = target
        .and_then(|target| way(policy, &is_first, via, Some(target)))
        .or_else(|| way(policy, &is_first, via, None));
    let services = services.ok_or_else(|| {
        let text = "a client in `via` represents no service that the one before it calls";
        refusal::REQUESTER_NOT_ALLOWED.because(text)
    })?;
    let mut requests = Vec::new();
    for service in services {
        requests.push(ExchangeRequest {
            grant_type: request.grant_type.clone(),
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            resource: vec![service.id.clone()],
            ..ExchangeRequest::default()
        });
    }
    requests.push(ExchangeRequest {
        subject_token_type: TokenType::AccessToken.urn().to_owned(),
        ..request.clone()
    });
    let mut requests = requests.into_iter();
    let first = ExchangeRequest {
        subject_token_type: request.subject_token_type.clone(),
        ..requests.next().unwrap_or_default()
    };
    Ok((first, via.iter().copied().zip(requests).collect()))
}

/// Finds the services that the clients in `via` represent, each called by the one before it. A client
/// can represent several services. The last one calls `target`, if it is given.
fn way<'policy>(
    policy: &'policy RegionPolicy,
    is_called: &dyn Fn(&Resource) -> bool,
    via: &[&Client],
    target: Option<&Resource>,
) -> Option<Vec<&'policy Resource>> {
    let Some((client, others)) = via.split_first() else {
        return target.is_none_or(is_called).then(Vec::new);
    };
    let services = policy.resources.values();
    let mut services =
        services.filter(|service| is_called(service) && service.exchange_as.contains(&client.id));
    services.find_map(|service| {
        let calls = |to: &Resource| service.calls.iter().any(|call| call.to.as_str() == to.id);
        let mut rest = way(policy, &calls, others, target)?;
        rest.insert(0, service);
        Some(rest)
    })
}

/// Exchanges a token that a service has received for a token for the next service.
fn call(
    context: &IssueContext<'_>,
    client: &Client,
    request: &ExchangeRequest,
    received: Authorization,
) -> Result<Authorization, Refusal> {
    let policy = context.policy;
    // The trailer is bound to the claims as they are read from the token's text.
    let text = serde_json::to_vec(&received.token.members()).ok();
    let payload = text.and_then(|text| parse_object(&text).ok());
    let token = payload.and_then(|payload| RegionalToken::from_stored(&payload, &policy.issuer));
    let unreadable = || refusal::INTERNAL_FAULT.because("the received token cannot be read back");
    let token = token.ok_or_else(unreadable)?.open(context.sealing.keys);
    let token = Arc::new(token);
    let client = AuthenticatedClient::rehearsed(client);
    let subject = RegionalSubject::Own(Some(Arc::clone(&token)));
    let asked = precheck(policy, &client, request, Some(&subject))?;
    let grant_input = GrantInput::Call { token, subject: received.stored, has_actor: false };
    decide(
        asked,
        grant_input,
        IssueContext { client: &client, ..request_context(context, request, &asked) },
    )
}

fn without_actor(asked: RequestedGrant<'_>) -> Result<RequestedExchange<'_>, Refusal> {
    match asked {
        RequestedGrant::Exchange(asked) if asked.actor_type.is_none() => Ok(asked),
        RequestedGrant::Exchange(_) => Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into()),
        RequestedGrant::Call(_)
        | RequestedGrant::Redemption(_)
        | RequestedGrant::Own(_)
        | RequestedGrant::Refresh(_) => Err(refusal::GRANT_TYPE_UNSUPPORTED.into()),
    }
}

fn admit_subject(
    policy: &RegionPolicy,
    kind: TokenType,
    subject: Result<UnverifiedJws, JwsError>,
    keys: Option<Arc<JwkSet>>,
    now: UnixTime,
) -> Result<AdmittedToken<'_>, Refusal> {
    match keys {
        None => admit_unsigned(policy, kind, subject, now),
        Some(keys) => {
            let keys = Some(IssuerKeys::Available(keys));
            let token = TokenFacts { presented: PresentedToken::Read(subject), keys };
            admit(policy, TokenRole::Subject, kind, token, now)
        }
    }
}

#[cfg(test)]
mod tests;
