//! `/verify` and the paths below it: tells a gateway whether it may let a request through, and who has sent
//! it. With `exchange=true`, a global token is exchanged for a regional one in the gateway's name. On a route
//! with a border, it is exchanged for a token of the service's region.

mod border;
pub(super) mod ext_authz;
mod forwarded;
mod request;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    gateway::{
        CheckedRequirements, Denial, Presentation, ProviderKey, Reuse, claims_regional_issuer,
        forwarded_url, forwarding_home, missing_header, other_home_of_global,
        other_home_of_regional,
    },
    introspection::{Introspection, percent_encode_name},
    token::{CompactToken, PackedText, RegionalToken},
};
use exequatur_policy::{
    gateway::GatewayRequirements,
    region_policy::{RegionPolicy, TokenForm},
};
use exequatur_verify::jose::{ProofRequest, base64url, sha256};
use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION, request::Parts};

use self::forwarded::{FORWARDED_HOST, FORWARDED_METHOD, FORWARDED_PROTO, FORWARDED_URI};
use super::{
    call::{Call, PROOF},
    introspect::TokenLookup,
    message::{
        answer::{AS_OF, Answer},
        form::Form,
        refused::{RequestRefusal, internal_fault},
    },
    state::{
        cache::Retention,
        exchanged_tokens::{ExchangedToken, ServiceToken},
        recent_users::UserTag,
    },
    token::{exchange_for_gateway, gather_global_token, proofs},
};

pub(super) use self::request::{credentials, is_asked_by_path, read_path, url_parameters};

const SUBJECT: HeaderName = HeaderName::from_static("exequatur-subject");
const CLIENT: HeaderName = HeaderName::from_static("exequatur-client");
const SCOPE: HeaderName = HeaderName::from_static("exequatur-scope");
const ROLES: HeaderName = HeaderName::from_static("exequatur-roles");
const CLAIMS: HeaderName = HeaderName::from_static("exequatur-claims");
/// The header of a refusal with the region to which the gateway may forward the request.
const HOME: HeaderName = HeaderName::from_static("exequatur-home");

/// The value of a header in place of an empty one. Several gateways ignore an empty header, and the
/// service would then get the one that the client has sent.
const NOTHING: &str = "\"\"";

/// The cause for a token that cannot be part of a header.
const NOT_ASCII: &str = "the token contains characters that are not visible ASCII";

/// The token of the request that the gateway asks about.
struct SentToken<'r> {
    text: &'r str,
    /// True for `Authorization: DPoP`.
    is_dpop: bool,
    authorization: HeaderValue,
}

/// A token with what the region knows of it.
struct TokenVerdict {
    token: Introspection,
    /// The time up to which all revocations are known.
    as_of: UnixTime,
    /// The header that passes the token on to the service.
    authorization: HeaderValue,
}

/// The token that an exchange has yielded.
struct NewToken {
    token: ServiceToken,
    text: String,
    reuse: Reuse,
    /// True if the token is opaque or wrapped, so that its claims are in the database.
    is_stored: bool,
    provider_key: Option<ProviderKey>,
}

/// Decides whether a gateway may pass a request on, and returns the headers for the service.
pub(super) async fn answer(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    parts: &Parts,
    form: &Form,
) -> Result<Answer, RequestRefusal> {
    let is_form = !call.is_asked_by_url(parts);
    let requirements = request::requirements(client, parts, form, is_form)?;
    let sent = if is_form { in_form(parts, form) } else { in_header(parts) };
    match decide(call, client, &requirements, &sent, &parts.headers).await {
        Ok(verdict) => {
            call.save_replay(client).await?;
            Ok(Answer::Allowed(headers(verdict)?))
        }
        Err(refused) => {
            let Ok(sent) = sent else { return Err(refused) };
            let other = Box::pin(other_home(call, client, &requirements, &sent, &refused.refusal));
            Err(other.await.map_or(refused, RequestRefusal::from))
        }
    }
}

async fn decide(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    requirements: &GatewayRequirements,
    sent: &Result<SentToken<'_>, Refusal>,
    headers: &HeaderMap,
) -> Result<TokenVerdict, RequestRefusal> {
    let GatewayRequirements { resource, scopes, roles, exchange, border } = requirements;
    let policy = call.policy();
    let conditions = match border {
        Some(border) => {
            CheckedRequirements::across(policy, border, resource, scopes.clone(), roles.clone())?
        }
        None => CheckedRequirements::new(policy, client, resource, scopes.clone(), roles.clone())?,
    };
    // A wrong question is reported before a missing token, so that a probe without one finds it.
    let sent = sent.as_ref().map_err(Refusal::clone)?;
    // An exchanged token is a bearer token, so a request that proves a key is never exchanged.
    let judged = if (*exchange || border.is_some()) && !sent.is_dpop {
        exchange_if_global(call, client, &conditions, sent).await?
    } else {
        judge(call, client, &conditions, sent, &TokenLookup::find(call, sent.text).await?)?
    };
    check(call, &conditions, &judged.token, sent, headers)?;
    Ok(judged)
}

/// Returns the refusal that lets the gateway forward a refused request to its user's home region. That
/// region may serve it, whatever has kept this one from doing so.
async fn other_home(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    requirements: &GatewayRequirements,
    sent: &SentToken<'_>,
    refused: &Refusal,
) -> Option<Refusal> {
    let policy = call.policy();
    if policy.gateways.is_empty() {
        return None;
    }
    if claims_regional_issuer(policy, sent.text) {
        return other_home_of_regional(policy, sent.text);
    }
    let takes_global = (requirements.exchange || requirements.border.is_some()) && !sent.is_dpop;
    // With such a refusal, the exchange has read the token already.
    let is_read = refused.id.concerns_presented_token() || call.application().is_some();
    if !takes_global || is_read {
        return None;
    }
    let token = gather_global_token(call, client, sent.text).await.ok()?;
    other_home_of_global(policy, token, call.now)
}

/// Adds the region to which the gateway may forward a refused request, if there is one.
pub(super) fn name_home(policy: &RegionPolicy, refusal: &Refusal, headers: &mut HeaderMap) {
    let home = forwarding_home(policy, refusal).and_then(|home| home.as_str().try_into().ok());
    if let Some(home) = home {
        headers.insert(HOME, home);
    }
}

/// Returns the text of the token that the gateway asks about.
pub(super) fn sent_text<'r>(call: &Call<'_>, parts: &'r Parts, form: &'r Form) -> Option<&'r str> {
    let sent = if call.is_asked_by_url(parts) { in_header(parts) } else { in_form(parts, form) };
    Some(sent.ok()?.text)
}

/// Reads the token from the header `Authorization`. Another scheme is for the service.
fn in_header(parts: &Parts) -> Result<SentToken<'_>, Refusal> {
    let mut values = parts.headers.get_all(AUTHORIZATION).iter();
    // With several headers, the service could read another token than the one that was checked.
    let (value, None) = (values.next().ok_or(refusal::ACCESS_TOKEN_MISSING)?, values.next()) else {
        let text = "the request has several `Authorization` headers";
        return Err(refusal::ACCESS_TOKEN_INVALID.because(text));
    };
    let text = value.to_str().map_err(|_| refusal::ACCESS_TOKEN_INVALID.because(NOT_ASCII))?;
    let (scheme, text) = text.split_once(' ').ok_or(refusal::ACCESS_TOKEN_MISSING)?;
    // The name of a scheme is case-insensitive (RFC 9110 section 11.1).
    let is_dpop = scheme.eq_ignore_ascii_case("dpop");
    // A gateway that builds the header from another one sends the scheme alone if that is missing.
    if text.trim().is_empty() || (!is_dpop && !scheme.eq_ignore_ascii_case("bearer")) {
        return Err(refusal::ACCESS_TOKEN_MISSING.into());
    }
    Ok(SentToken { text: text.trim(), is_dpop, authorization: value.clone() })
}

/// Reads the token from a form. It is bound to a key if the request has a proof.
fn in_form<'r>(parts: &Parts, form: &'r Form) -> Result<SentToken<'r>, Refusal> {
    let text = form.optional("token")?.ok_or(refusal::ACCESS_TOKEN_MISSING)?;
    let is_dpop = parts.headers.contains_key(&PROOF);
    let scheme = if is_dpop { "DPoP" } else { "Bearer" };
    Ok(SentToken { text, is_dpop, authorization: authorization(format!("{scheme} {text}"))? })
}

fn authorization(text: String) -> Result<HeaderValue, Refusal> {
    HeaderValue::try_from(text).map_err(|_| refusal::ACCESS_TOKEN_INVALID.because(NOT_ASCII))
}

/// Judges a token that is not exchanged.
fn judge(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    sent: &SentToken<'_>,
    found: &TokenLookup,
) -> Result<TokenVerdict, RequestRefusal> {
    call.note_application(found.token().map(CompactToken::application));
    // A regional token cannot be exchanged for a grant in the gateway's name, and must not go abroad itself.
    if conditions.border().is_some() {
        let text = "a route with a border accepts only a provider's bearer token";
        return Err(refusal::ACCESS_TOKEN_INVALID.because(text).into());
    }
    let (token, as_of) = found.judge(call, client, sent.text)?;
    if token.is_active() {
        call.note_user(found.token().and_then(CompactToken::subject_digest).map(UserTag::new));
    }
    Ok(TokenVerdict { token, as_of, authorization: sent.authorization.clone() })
}

/// Returns the regional token for a global one. A regional token passes unchanged.
async fn exchange_if_global(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    sent: &SentToken<'_>,
) -> Result<TokenVerdict, RequestRefusal> {
    let caches = &call.facade.caches;
    let digest = sha256(sent.text.as_bytes());
    let key = conditions.cache_key(client, &digest, &situation(call));
    // A renewal can wait while other users need the exchanges, so a wave of renewals flattens itself.
    let is_kept = |known: &ExchangedToken| {
        call.now < known.renew_from || call.shared.pending_exchanges.is_crowded()
    };
    let known = caches.exchanged.probe(&key, call.now, is_kept);
    if let Some(verdict) = active_verdict(call, client, known)? {
        return Ok(verdict);
    }
    let known = caches.regional.probe(&digest, call.now, |_| true);
    if let Some(found) = known.and_then(|known| TokenLookup::from_known(call.facade, known)) {
        return judge(call, client, conditions, sent, &found);
    }
    // A token that claims to be from a region is judged as such, even if it is invalid. Only the
    // tokens of providers are exchanged.
    if claims_regional_issuer(call.policy(), sent.text) {
        return judge(call, client, conditions, sent, &TokenLookup::find(call, sent.text).await?);
    }
    Box::pin(exchange_in_turn(call, client, conditions, key, sent.text)).await
}

/// Exchanges a global token. Simultaneous requests with the same token take turns, so that they cause one
/// exchange, one audit record and one signature.
async fn exchange_in_turn(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    key: [u8; 32],
    global_token: &str,
) -> Result<TokenVerdict, RequestRefusal> {
    let caches = &call.facade.caches;
    let turn = call.shared.pending_exchanges.turn((caches.partition, key));
    let turn = turn.ok_or(refusal::OVERLOADED)?;
    let mut refused = turn.begin().await;
    if let Some(refused) = &*refused {
        return Err(refused.clone());
    }
    // The request before this one may have exchanged the token.
    let known = caches.exchanged.probe(&key, call.now, |known| call.now < known.renew_from);
    if let Some(verdict) = active_verdict(call, client, known)? {
        return Ok(verdict);
    }
    caches.exchanged.count_miss();
    turn.give_way().await;
    let outcome = Box::pin(exchange(call, client, conditions, &key, global_token)).await;
    turn.end();
    // The requests that wait share a refusal of the token. They do not share a fault of this
    // request alone.
    let shared = outcome.as_ref().err();
    *refused =
        shared.filter(|r| Denial::from_refusal(r.refusal.id) != Denial::Misconfigured).cloned();
    outcome
}

/// Returns the policy, and a candidate that is tried. The subject is not known yet, so either may apply.
fn deciding_policies<'f>(call: &Call<'f>) -> impl Iterator<Item = &'f RegionPolicy> {
    let trial = call.facade.trial.as_ref().filter(|trial| trial.share > 0);
    std::iter::once(call.policy()).chain(trial.map(|trial| &*trial.candidate))
}

/// Returns the facts of the request that conditions read, which can change the decision about a global
/// token. The time is not among them: it ends the entry instead.
fn situation(call: &Call<'_>) -> String {
    let view_age = call.view().age().map(|age| age.as_secs());
    let of = |policy: &RegionPolicy| policy.conditions.situation(call.network, view_age);
    deciding_policies(call).map(of).collect()
}

/// Returns the verdict on a cached token, unless that token has expired or was revoked. The caller
/// then exchanges the global token again, so the policy and the revocations decide anew.
fn active_verdict(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    known: Option<Arc<ExchangedToken>>,
) -> Result<Option<TokenVerdict>, RequestRefusal> {
    // The cache saves an exchange, and must not stand in for one that an evacuated region would refuse.
    let known = known.filter(|_| !call.facade.issuance_gate.is_out_of_service());
    let Some(known) = known else { return Ok(None) };
    call.note_application(known.application);
    let Some((token, as_of)) = judge_exchanged(call, client, &known.token)? else {
        return Ok(None);
    };
    let Ok(claims) = token.claims() else { return Ok(None) };
    call.note_user(known.user);
    let Some(text) = known.text.unpack("Bearer ", claims) else { return Ok(None) };
    Ok(Some(TokenVerdict { token, as_of, authorization: authorization(text)? }))
}

/// Judges an exchanged token by the present revocations, and returns the time up to which these are known.
/// Returns `None` if the token's key is no longer valid.
fn judge_exchanged(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    token: &ServiceToken,
) -> Result<Option<(Introspection, UnixTime)>, RequestRefusal> {
    match token {
        ServiceToken::Own(own) => {
            let found = TokenLookup::from_known(call.facade, Arc::clone(own));
            found.map(|found| found.judge(call, client, "")).transpose()
        }
        ServiceToken::Abroad(abroad) => border::judge(call, abroad).map(Some),
    }
}

/// Exchanges a global token in the gateway's name, and caches the result if it is active.
async fn exchange(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    key: &[u8; 32],
    global_token: &str,
) -> Result<TokenVerdict, RequestRefusal> {
    let cache = &call.facade.caches.exchanged;
    // Take the generation before the exchange. If an erasure empties the cache meanwhile, the
    // erased claims must not enter it again.
    let since = cache.generation();
    let NewToken { token, text, reuse, is_stored, provider_key } = match conditions.border() {
        Some(border) => border::cross(call, client, conditions, border, global_token).await?,
        None => exchange_here(call, client, conditions, global_token).await?,
    };
    // A revocation may have arrived during the exchange.
    let (judged, as_of) = judge_exchanged(call, client, &token)?.ok_or_else(|| {
        refusal::SIGNING_UNAVAILABLE.because("the key has ended while it signed the token")
    })?;
    let packed = PackedText::new(&text, judged.claims()?);
    let Reuse { renew_from, until } = reuse;
    let application = call.application();
    let exchanged =
        ExchangedToken { token, text: packed, renew_from, application, user: call.user() };
    let changes =
        deciding_policies(call).filter_map(|policy| policy.conditions.constant_until(call.now));
    let until = changes.fold(until, UnixTime::min);
    cache.keep(key, &Arc::new(exchanged), Retention { until, is_stored, provider_key, since });
    Ok(TokenVerdict {
        token: judged,
        as_of,
        authorization: authorization(format!("Bearer {text}"))?,
    })
}

/// Returns a new token of this region. It is made from its authorization, and not read from its text: the
/// key store has checked the signature already.
async fn exchange_here(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    global_token: &str,
) -> Result<NewToken, RequestRefusal> {
    let scope = conditions.scope();
    let form = Form::from_iter([
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", global_token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("resource", conditions.resource()),
        ("scope", scope.as_str()),
    ]);
    let issued = exchange_for_gateway(call, client, &form).await?;
    let token = RegionalToken::from_issued(&issued.authorization, call.facade.seal.region)
        .ok_or_else(|| {
            refusal::INTERNAL_FAULT.because("the exchange has issued no access token")
        })?;
    Ok(NewToken {
        token: ServiceToken::Own(Arc::new(CompactToken::new(&token))),
        text: issued.token.as_str().to_owned(),
        reuse: Reuse::of(&issued.authorization),
        is_stored: issued.authorization.token.form != TokenForm::Jwt,
        provider_key: ProviderKey::of_exchange(&issued.authorization),
    })
}

/// Checks the gateway's requirements and, for a token that is bound to a key, the DPoP proof.
fn check(
    call: &Call<'_>,
    conditions: &CheckedRequirements<'_>,
    token: &Introspection,
    sent: &SentToken<'_>,
    headers: &HeaderMap,
) -> Result<(), RequestRefusal> {
    if !sent.is_dpop {
        conditions.check(token.claims()?, &Presentation::Bearer)?;
        return Ok(());
    }
    let forwarded = |name: HeaderName| {
        // The gateway may have appended its own value to one that its caller has sent. The caller
        // could then choose the method and the URL that the proof is compared with.
        if headers.get_all(&name).iter().nth(1).is_some() {
            let text = format!("the request has several `{name}` headers");
            return Err(refusal::PROOF_INVALID.because(text));
        }
        let value = headers.get(&name).and_then(|value| value.to_str().ok());
        value.ok_or_else(|| missing_header(name.as_str()))
    };
    let [scheme, host, path] = [FORWARDED_PROTO, FORWARDED_HOST, FORWARDED_URI].map(forwarded);
    // The proof is for the request to the service, not for this one, and names the token by its
    // hash (RFC 9449 section 4.3).
    let digest = sha256(sent.text.as_bytes());
    let request = ProofRequest {
        method: forwarded(FORWARDED_METHOD)?,
        url: &forwarded_url(scheme?, host?, path?)?,
        token: Some(&digest),
        now: call.now,
    };
    let presented = Presentation::Dpop { proofs: &proofs(headers)?, request };
    // A missing header is reported before an inactive token, so that a probe with any text finds it.
    let token = token.claims()?;
    if let Some(proof) = conditions.check(token, &presented)? {
        // The proof is remembered only after all checks, so that invalid requests take no room in
        // the table.
        call.facade.memory.proofs.use_up(&proof, token.subject(), call.now)?;
    }
    Ok(())
}

/// Returns the headers for the service. Each request has all of them, and none is empty.
fn headers(verdict: TokenVerdict) -> Result<HeaderMap, Refusal> {
    let token = verdict.token.claims()?;
    let texts = [
        (SUBJECT, percent_encode_name(token.subject())),
        (CLIENT, percent_encode_name(token.client_id())),
        (SCOPE, token.scope().to_owned()),
        (ROLES, token.encoded_roles().to_owned()),
        (CLAIMS, base64url(token.json().as_bytes())),
    ];
    // The response gets nine more headers, and should not have to grow for them.
    let mut headers = HeaderMap::with_capacity(texts.len() + 9);
    for (name, text) in texts {
        let text = if text.is_empty() { NOTHING.to_owned() } else { text };
        headers.insert(
            name,
            HeaderValue::try_from(text)
                .map_err(internal_fault("write a header for the service"))?,
        );
    }
    headers.insert(AUTHORIZATION, verdict.authorization);
    // Neither logs nor the compression of HTTP/2 may remember them.
    headers.values_mut().for_each(|value| value.set_sensitive(true));
    headers.insert(AS_OF, HeaderValue::from(verdict.as_of.seconds()));
    Ok(headers)
}
