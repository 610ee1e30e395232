//! Remembers the sessions of the global tokens in a request: see [`exequatur_exchange::sessions`]. A region
//! that stores no logins reads and writes nothing for a token with `auth_time`.

use std::sync::Arc;

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal},
};
use exequatur_exchange::{
    authorization::{ExchangeOrigin, Origin},
    request::ExchangeRequest,
    sessions::{
        NewestClaims, SESSIONS_LEVEL, Said, SessionRow, SessionStart, SessionToken, is_undated,
    },
    stored_login::StoredLogin,
    verified::{Party, PresentedToken, TokenFacts, TokenRole, VerifiedToken, admit},
};
use exequatur_issuance::stored_tokens::{LookupSender, StoredTokenError};
use futures_util::future::try_join;

use super::{decision::Decision, grant_input::PresentedTokens};
use crate::facade::{call::Call, lookup::find_stored, message::refused::RequestRefusal};

/// The subject token of an exchange, if the region may have to remember it.
pub(super) struct Presented {
    facts: TokenFacts,
    token: Arc<VerifiedToken>,
    kind: TokenType,
}

impl Presented {
    pub(super) fn of(
        call: &Call<'_>,
        request: &ExchangeRequest,
        tokens: &PresentedTokens,
    ) -> Option<Box<Self>> {
        let PresentedTokens::Tokens(facts, _) = tokens else { return None };
        let token = match &facts.presented {
            PresentedToken::Introspected(Some(token))
            | PresentedToken::Known(token)
            | PresentedToken::Verified(token) => token,
            PresentedToken::Introspected(None) | PresentedToken::Read(_) => return None,
        };
        if call.facade.longest_login.is_none() && !is_undated(token) {
            return None;
        }
        let kind = TokenType::from_urn(&request.subject_token_type)?;
        Some(Box::new(Self { facts: (**facts).clone(), token: Arc::clone(token), kind }))
    }
}

/// Remembers the sessions of a decided request, and refuses a token whose session began before its person's
/// logins ended. No token is issued unless its session is saved.
pub(super) async fn remember<'f>(
    call: &Call<'f>,
    presented: Option<Box<Presented>>,
    decided: Result<Decision<'f>, Refusal>,
) -> Result<Decision<'f>, RequestRefusal> {
    // The futures are boxed, because every token request would otherwise need room for them.
    match decided {
        Ok(decision) => {
            if let Origin::Exchange(exchanged) = &decision.authorization.origin
                && (presented.is_some() || undated(exchanged).next().is_some())
                && are_stored(call)
            {
                Box::pin(remember_issued(call, presented.as_deref(), exchanged)).await?;
            }
            Ok(decision)
        }
        Err(refusal) => {
            // The refusal stands either way, and a gateway may need it to forward the request.
            if let Some(presented) = presented.filter(|_| are_stored(call))
                && let Err(error) = Box::pin(remember_refused(call, &presented, &refusal)).await
            {
                tracing::debug!(%error, "cannot remember the session of a refused token");
            }
            Err(refusal.into())
        }
    }
}

/// Adds the newest claims of its session to a login that is to be refreshed.
pub(super) async fn add_newest_claims(
    call: &Call<'_>,
    login: &mut StoredLogin,
) -> Result<(), StoredTokenError> {
    if let Some(token) = SessionToken::of_login(call.policy(), login).filter(|_| are_stored(call)) {
        login.newest = find_claims(call, &token).await?;
    }
    Ok(())
}

fn are_stored(call: &Call<'_>) -> bool {
    call.shared.revocations.ledger().load().ledger.level() >= SESSIONS_LEVEL
}

/// Returns the tokens of persons that lack `auth_time`: the subject's, and the actor's.
fn undated(exchanged: &ExchangeOrigin) -> impl Iterator<Item = &Arc<VerifiedToken>> {
    let actor = exchanged.actor.as_ref().map(|actor| (&actor.token, &actor.party));
    let all = [Some((&exchanged.subject_token, &exchanged.party)), actor].into_iter().flatten();
    all.filter_map(|(token, party)| {
        (matches!(party, Party::Person(_)) && is_undated(token)).then_some(token)
    })
}

async fn remember_issued(
    call: &Call<'_>,
    presented: Option<&Presented>,
    exchanged: &ExchangeOrigin,
) -> Result<(), RequestRefusal> {
    let unsaved =
        |error: StoredTokenError| RequestRefusal::because(refusal::AUDIT_UNAVAILABLE, &error);
    let session = |token, kind| SessionToken::new(call.policy(), token, kind, call.now);
    // The kind of a token does not matter to the start of its session.
    let tokens: Vec<_> =
        undated(exchanged).filter_map(|token| session(token, TokenType::Jwt)).collect();
    for token in &tokens {
        if let Some(start) = note_start(call, token).await.map_err(unsaved)? {
            let revocations = call.shared.revocations.current();
            token.check_start(&start, &call.facade.seal, &revocations, call.now)?;
        }
    }
    let presented = presented.filter(|_| matches!(exchanged.party, Party::Person(_)));
    if let Some(token) = presented.and_then(|presented| session(&presented.token, presented.kind)) {
        note_claims(call, &token, Said::Accepted).await.map_err(unsaved)?;
    }
    Ok(())
}

/// A refused token may still be the provider's latest word on its user, or show that its session is older
/// than a cut-off.
async fn remember_refused(
    call: &Call<'_>,
    Presented { facts, token, kind }: &Presented,
    refused: &Refusal,
) -> Result<(), StoredTokenError> {
    // The application of a blocked person keeps trying, and must not store again what an erasure deletes.
    if refused.id == refusal::SUBJECT_BLOCKED {
        return Ok(());
    }
    let Some(session) = SessionToken::new(call.policy(), token, *kind, call.now) else {
        return Ok(());
    };
    let said = match admit(call.policy(), TokenRole::Subject, *kind, facts.clone(), call.now) {
        Ok(admitted) => matches!(admitted.party, Party::Person(_)).then_some(Said::Accepted),
        Err(refusal) => Said::of_refusal(refusal.id),
    };
    let Some(said) = said else { return Ok(()) };
    let start = async {
        if said == Said::Accepted && is_undated(token) {
            note_start(call, &session).await?;
        }
        Ok(())
    };
    let claims = async {
        // Such a session has no login left.
        if refused.id == refusal::LOGIN_REVOKED {
            return Ok(());
        }
        note_claims(call, &session, said).await
    };
    try_join(start, claims).await.map(drop)
}

/// Saves the start of a session, and returns the one that was stored before.
async fn note_start(
    call: &Call<'_>,
    token: &SessionToken<'_>,
) -> Result<Option<SessionStart>, StoredTokenError> {
    let facade = call.facade;
    let stored = find_stored(facade, token.start_id(&facade.seal), LookupSender::Client).await?;
    let stored = stored.as_ref().and_then(SessionStart::from_stored);
    save(call, token.note_start(stored.as_ref(), &facade.seal, &facade.pairwise)).await?;
    Ok(stored)
}

async fn note_claims(
    call: &Call<'_>,
    token: &SessionToken<'_>,
    said: Said,
) -> Result<(), StoredTokenError> {
    let facade = call.facade;
    let Some(longest) = facade.longest_login else { return Ok(()) };
    let stored = find_claims(call, token).await?;
    save(call, token.note_claims(said, stored, longest, &facade.seal, &facade.pairwise)).await
}

async fn find_claims(
    call: &Call<'_>,
    token: &SessionToken<'_>,
) -> Result<Option<NewestClaims>, StoredTokenError> {
    let id = token.claims_id(&call.facade.seal);
    let stored = find_stored(call.facade, id, LookupSender::Client).await?;
    Ok(stored.as_ref().and_then(NewestClaims::from_stored))
}

async fn save(call: &Call<'_>, row: Option<SessionRow>) -> Result<(), StoredTokenError> {
    let Some(row) = row else { return Ok(()) };
    call.shared.stored_tokens.save_session(row).await
}
