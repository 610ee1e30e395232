//! Finds the token or the login that a client or an operator wants to revoke. A text is unknown only
//! if nothing that this federation accepts can depend on it.

use std::{sync::Arc, time::Duration};

use exequatur_core::oauth::TYP_BORDER_GRANT;
use exequatur_exchange::{
    revocation::{NotRevocableError, bare_token},
    seal::UnsealError,
    stored_login::StoredLogin,
    token::{OpaqueToken, OpaqueUse, RegionalToken},
};
use exequatur_issuance::stored_tokens::{LookupSender, StoredTokenError};
use exequatur_ledger::KeyPurpose;
use exequatur_platform::{
    clock::within,
    telemetry::spans::{DatabaseOperation, Span},
};
use exequatur_store::StoreError;
use exequatur_verify::jose::{JwkSet, UnverifiedJws, sha256};

use crate::facade::{
    lookup::{SeenForgery, find, find_stored, key_owner, note_if_incomplete, open_signed},
    state::Facade,
};

/// The maximum time for reading the state of the audit logs.
const LOOK_MAX: Duration = Duration::from_secs(2);

/// What a text revokes.
pub(super) enum RevocableText {
    /// An access token or a border grant, with the tokens that were issued for it.
    Token(Arc<RegionalToken>),
    /// The login of a refresh token.
    Login(Box<StoredLogin>),
    /// Nothing, for this reason.
    Nothing(NotRevocableError),
}

/// Finds what a text revokes.
pub(super) async fn find_revocable(
    facade: &Facade,
    text: &str,
    forgery: &SeenForgery,
) -> Result<RevocableText, StoredTokenError> {
    use RevocableText::{Login, Nothing, Token};
    let text = bare_token(text);
    let read = UnverifiedJws::parse(text).ok();
    let own = facade.opaque_origin();
    if let Some(reason) = NotRevocableError::by_form(&facade.policy, own, text, read.as_ref()) {
        return Ok(Nothing(reason));
    }
    if OpaqueToken::is_well_formed(OpaqueUse::Refresh, text) {
        let stored = find_stored(facade, sha256(text.as_bytes()), LookupSender::Client).await?;
        return Ok(match stored.as_ref().map(StoredLogin::from_stored) {
            Some(Some(login)) => Login(Box::new(login)),
            // The login exists but cannot be read. "Unknown" would tell the client that nothing is
            // left to revoke.
            Some(None) => Nothing(NotRevocableError::Unconfirmed),
            None => confirm_unknown(facade).await?,
        });
    }
    let kid = read.as_ref().and_then(UnverifiedJws::kid).unwrap_or_default();
    // A failover key may become valid during the lookup. Its token must not count as altered then.
    let lacked_key = key_owner(facade, kid).is_err();
    if let Some(token) = find(facade, text, forgery).await? {
        return Ok(Token(token));
    }
    if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
        return confirm_unknown(facade).await;
    }
    let issuer = &facade.policy.issuer;
    let Some(jws) = read.filter(|jws| jws.issuer() == Some(issuer)) else {
        return Ok(Nothing(NotRevocableError::Unknown));
    };
    let kid = jws.kid().unwrap_or_default();
    // A stand-in's key for its own border grants must not count for this issuer.
    let for_grants = facade.issuer.keys().verifying(KeyPurpose::BorderGrant, kid);
    let for_grants = for_grants.filter(|_| facade.policy.home_elsewhere().is_none());
    if for_grants.is_none() && (lacked_key || key_owner(facade, kid).is_err()) {
        return Ok(find_by_trailer(facade, &jws));
    }
    // `find` has tried the keys for access tokens, so only a border grant remains.
    let for_grants = JwkSet::from_keys(for_grants);
    let here = facade.seal.region;
    note_if_incomplete(facade, &jws, (here, &for_grants), &[TYP_BORDER_GRANT], forgery);
    let grant = RegionalToken::verify_grant(&jws, &for_grants, issuer);
    let grant = grant.and_then(|grant| open_signed(facade, grant, here, forgery));
    let reason = forgery.get().map_or(NotRevocableError::Unknown, |_| NotRevocableError::Forged);
    Ok(grant.map_or(Nothing(reason), Token))
}

/// Confirms that a token which the database lacks is unknown. After a failover, the machine that
/// issued it may be about to save it again.
async fn confirm_unknown(facade: &Facade) -> Result<RevocableText, StoredTokenError> {
    let store = facade.shared.store.as_ref();
    if store.is_shared() {
        let read = async { Ok((store.log_state().await?.server, store.audit_logs().await?)) };
        let span = Span::database(DatabaseOperation::ReadAuditLogs);
        let read: Result<Result<_, StoreError>, _> = within(LOOK_MAX, read).await;
        span.end_within(&read);
        let read = read.map_err(|_| StoredTokenError::Late)?;
        let (server, logs) = read?;
        // A log with a successor has no writer, so it will save nothing again.
        let is_written = |log| !logs.iter().any(|next| next.predecessor == Some(log));
        if logs.iter().any(|stored| stored.missed_failover(server) && is_written(stored.log)) {
            return Err(StoredTokenError::Restoring);
        }
    }
    Ok(RevocableText::Nothing(NotRevocableError::Unknown))
}

/// Finds a token whose key is revoked, or is not known to this node yet. The token, or others that
/// were issued for it, may still be valid. Its trailer proves that this region has issued these claims.
/// Anyone can have made any other such text, so it raises no alert.
fn find_by_trailer(facade: &Facade, jws: &UnverifiedJws) -> RevocableText {
    use RevocableText::{Nothing, Token};
    let claimed = RegionalToken::from_stored(jws.payload(), &facade.policy.issuer);
    let past = facade.shared.revocations.past(facade.shared.clock.now());
    let Some(token) = claimed.filter(|token| token.expires() > past) else {
        return Nothing(NotRevocableError::Unknown);
    };
    // Both sides of a failover can seal a trailer. Without the key, nothing says whose index this is.
    if token.is_of_stand_in() || facade.policy.home_elsewhere().is_some() {
        return Nothing(NotRevocableError::OtherSide);
    }
    let token = token.open(&facade.seal);
    match token.sealed().err() {
        None => Token(Arc::new(token)),
        Some(UnsealError::Missing | UnsealError::Malformed) => Nothing(NotRevocableError::Unknown),
        // Another node may have a newer secret, or the unaltered token may still be valid.
        Some(_) => Nothing(NotRevocableError::Unconfirmed),
    }
}
