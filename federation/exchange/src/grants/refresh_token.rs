//! Refresh tokens (RFC 6749 section 6). They let a client obtain tokens for a user after the global
//! token has expired, and while the provider is unavailable. Every rule is checked again on each
//! use, on the [newest claims](crate::sessions::NewestClaims) of the session. A logout at the provider or in the region ends the login.
//!
//! A refresh token is valid once, and the response contains the next one. A client that missed the
//! response can repeat the request within a minute and gets the same one. Later reuse, and reuse
//! after the next one was used, mean that two parties have the token: the login ends, and all
//! tokens issued from it are revoked (RFC 9700 section 4.14.2).

use std::sync::Arc;

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal, RefusalId},
    time::Ttl,
};
use exequatur_ledger::{
    freshness::{self, DataScope},
    revocation::RevocableToken,
};
use exequatur_policy::region_policy::Resource;

use crate::{
    account::{AccountFacts, account_id},
    authorization::{Authorization, Origin},
    binding::{Confirmation, ProvedKey},
    checks::{TokenTarget, requester, scope},
    context::{IssueContext, LoginIds},
    grants::token_exchange::{self, Scopes},
    stored_login::{Continuation, EarlierUse, StoredLogin},
    verified::{AdmittedToken, Party, admit_kept},
};

/// The time in which a client that missed the response may repeat the request.
const ASKED_AGAIN: Ttl = Ttl::from_seconds(60);
const UNACCEPTABLE: RefusalId = refusal::REFRESH_TOKEN_UNACCEPTABLE;

/// Returns whether a login is stored, so that its tokens name it as an ancestor. It must be a user's
/// login for a service of this region, without an actor. If the provider sends logout tokens, its
/// tokens must name a session, because a logout may name only the session.
pub(crate) fn keeps(
    context: &IssueContext<'_>,
    target: &TokenTarget<'_>,
    subject: &AdmittedToken<'_>,
    actor: Option<&AdmittedToken<'_>>,
) -> bool {
    let logs_out = !subject.provider.logout_audience.is_empty()
        || subject.provider.transmitter.as_ref().is_some_and(|transmitter| transmitter.session_ids);
    // Under a stale view, the login may already be revoked.
    let is_known_to_stand = match target {
        TokenTarget::Resource(resource) => {
            !freshness::judge(&resource.freshness, DataScope::Resident, &context.view).is_stale()
        }
        TokenTarget::Beyond(_) => false,
    };
    let user_api = subject.provider.user_api.as_ref();
    context.client.client().refresh_for.is_some()
        // Such a provider does not report the end of a login.
        && !subject.provider.introspected
        && (subject.session().is_some() || !logs_out)
        && is_known_to_stand
        && matches!(subject.party, Party::Person(_))
        // No refresh asks whether an actor has left, also one that the provider names.
        && actor.is_none()
        && !subject.token.claims().members().contains_key("act")
        && user_api.is_none_or(|api| account_id(api, &subject.token).is_some())
}

/// Starts a login with the global token of an exchange, if the login is to be stored. `kind` is the
/// declared type of the token.
pub(crate) fn begin(
    context: &IssueContext<'_>,
    authorization: &Authorization,
    kind: TokenType,
) -> Option<Continuation> {
    let drawn = context.login?;
    let Origin::Exchange(exchanged) = &authorization.origin else { return None };
    let client = context.client.client();
    let [refresh_token, next] = drawn.refresh_tokens.clone();
    let login = StoredLogin {
        client: client.id.clone(),
        kind,
        token: Arc::clone(&exchanged.subject_token),
        bound_to: authorization.token.bound_to.clone(),
        instance: context.client.instance().cloned(),
        granted: (authorization.token.audience.clone(), authorization.granted.clone()?),
        // Details that were not requested follow from the global token again at each refresh.
        details: context
            .details
            .and(authorization.token.authorization_details())
            .map(|details| details.to_string()),
        began: context.now,
        until: exchanged.subject_token.within_session(context.now.plus(client.refresh_for?)),
        reference: drawn.reference,
        trailer: authorization.trailer.clone(),
        made: context.now,
        next,
        unconfirmed_since: None,
        newest: None,
    };
    Some(Continuation { refresh_token, login: Some(login) })
}

/// Issues a token for a stored login. `used` is the earlier use of the refresh token, if any.
pub(crate) fn refresh(
    context: &IssueContext<'_>,
    resource: &Resource,
    login: Option<Box<StoredLogin>>,
    used: Option<EarlierUse>,
    account: AccountFacts,
) -> Result<Authorization, Refusal> {
    // The provider is not asked about the session, so the view must be as fresh as for border traffic.
    context.check_freshness(&resource.freshness, DataScope::Border)?;
    let now = context.now;
    let (Some(login), Some(drawn)) = (login, context.login) else {
        return Err(UNACCEPTABLE.because("no login is stored for the token, or it has expired"));
    };
    // This comes before the check for reuse, which ends the login. A sender without the client's
    // credentials and key must not be able to cause that.
    let subject = accept(context, &login)?;
    if used.is_some_and(|used| used.is_next_used || used.at.plus(ASKED_AGAIN) < now) {
        return Err(refusal::REFRESH_TOKEN_REUSED.into());
    }
    let unconfirmed_since = account.check(subject.provider, &login, now)?;
    let (first, granted) = &login.granted;
    // The stored scopes and details are those of the first resource, and mean nothing at another.
    let is_first = *first == resource.id;
    let context = &IssueContext {
        login: Some(LoginIds { reference: login.reference, ..drawn }),
        details: login.details.as_deref().filter(|_| is_first),
        ..*context
    };
    let granted = Some(granted.as_str())
        .filter(|granted| is_first && (!granted.is_empty() || login.details.is_some()));
    let mut token = if let Some(newest) = &login.newest {
        // A newer token may have scopes that the login never had (RFC 6749 section 6).
        let mut had = scope::carried_scopes(&resource.scopes, &subject);
        had.retain(|name| granted.is_none_or(|granted| scope::is_named(name, granted)));
        let had = had.join(" ");
        newest.issue(context.policy, subject, now, |subject| {
            token_exchange::issue_without_actor(context, resource, subject, Scopes::Within(&had))
        })?
    } else {
        let scopes = granted.map_or(Scopes::OfToken, Scopes::Within);
        token_exchange::issue_without_actor(context, resource, subject, scopes)?
    };
    if let Origin::Exchange(exchanged) = &mut token.origin {
        exchanged.refreshed = true;
        exchanged.login_began = Some(login.began);
    }
    if let Some(stored) = &mut token.stored {
        stored.began = Some(login.began);
    }
    // The check of freshness after the signature must be as strict as the one above.
    token.data_scope = DataScope::Border;
    let refresh_token = login.next.clone();
    // A repeated request gets the same next token and stores nothing, so that a login never has two
    // valid successors.
    let login = used.is_none().then(|| {
        token.replays.push(login.used());
        let [next, _] = drawn.refresh_tokens.clone();
        StoredLogin { made: now, next, unconfirmed_since, newest: None, ..*login }
    });
    token.continuation = Some(Continuation { refresh_token, login });
    Ok(token)
}

/// Checks a refresh token against the stored login.
fn accept<'a>(
    context: &IssueContext<'a>,
    login: &StoredLogin,
) -> Result<AdmittedToken<'a>, Refusal> {
    let IssueContext { policy, client, now, .. } = *context;
    let first = RevocableToken::from_trailer(login.reference, &login.trailer);
    // The policy may have become stricter since the login began.
    let refresh_for = client.client().refresh_for;
    let refresh_for = refresh_for
        .ok_or_else(|| UNACCEPTABLE.because("the client no longer has `refresh_for`"))?;
    let until = login.until.min(login.began.plus(refresh_for));
    let until = login.token.within_session(until);
    let ended = until <= now || context.revocations.is_revoked(&first, now);
    let is_other = login.instance.as_ref().is_some_and(|key| client.instance() != Some(key));
    let is_held = !is_other && is_held(login.bound_to.as_ref(), context.proved);
    let fault = if login.client != client.client().id {
        Some("another client has got the token")
    } else if ended {
        Some("the login has ended or is revoked")
    } else {
        (!is_held).then_some("the request does not prove the key of the login")
    };
    if let Some(fault) = fault {
        return Err(UNACCEPTABLE.because(fault));
    }
    // The policy may no longer accept the global token.
    let refused = |refusal: Refusal| Refusal { id: UNACCEPTABLE, hint: None, ..refusal };
    let subject = admit_kept(policy, login.kind, Arc::clone(&login.token), until);
    let subject = subject.map_err(refused)?;
    requester::check(client, &subject).map_err(refused)?;
    Ok(subject)
}

/// Returns whether a request proves the key of a login. Certificates are renewed more often than
/// users log in, so another certificate of the same client is accepted, but a certificate is
/// required (RFC 8705 section 7.1).
fn is_held(bound_to: Option<&Confirmation>, proved: Option<&ProvedKey>) -> bool {
    let proved = proved.map(|key| &key.confirmation);
    match bound_to {
        None => true,
        Some(Confirmation::Certificate(_)) => matches!(proved, Some(Confirmation::Certificate(_))),
        Some(key) => proved == Some(key),
    }
}
