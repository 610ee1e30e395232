//! Finds the token or the login that a client or an operator wants to revoke. A text is unknown only
//! if nothing that this federation accepts can depend on it.

use std::{sync::Arc, time::Duration};

use exequatur_core::time::{Ttl, UnixTime};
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
use exequatur_store::{Store, StoreError};
use exequatur_verify::{
    jose::{JwkSet, UnverifiedJws, sha256},
    status_list::StatusReference,
};
use serde_json::Value;

use crate::facade::{
    lookup::{find, find_stored},
    state::Facade,
};

/// The maximum time for looking up the record of a token.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// The maximum time for which a border grant outlives the token that it is for: its own lifetime.
const GRANT_OUTLIVES: Ttl = Ttl::from_seconds(60);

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
    if let Some(token) = find(facade, text).await? {
        return Ok(Token(token));
    }
    if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
        return confirm_unknown(facade).await;
    }
    let issuer = &facade.policy.issuer;
    let keys = facade.issuer.keys();
    let Some(jws) = read.filter(|jws| jws.issuer() == Some(issuer)) else {
        return Ok(Nothing(NotRevocableError::Unknown));
    };
    let kid = jws.kid().unwrap_or_default();
    let for_grants = keys.verifying(KeyPurpose::BorderGrant, kid);
    if for_grants.is_none() && keys.verifying_token(kid).is_none() {
        return find_recorded(facade, &jws).await;
    }
    // `find` has tried the keys for access tokens, so only a border grant remains.
    let grant = RegionalToken::verify_grant(&jws, &JwkSet::from_keys(for_grants), issuer);
    let grant = grant.map(|grant| Arc::new(grant.open(&facade.seal)));
    Ok(grant.map_or(Nothing(NotRevocableError::Unknown), Token))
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
/// were issued for it, may still be valid. Its trailer proves that this region issued its `jti` to a
/// client, and the record with the same trailer confirms its index and its expiry.
async fn find_recorded(
    facade: &Facade,
    jws: &UnverifiedJws,
) -> Result<RevocableText, StoredTokenError> {
    use RevocableText::{Nothing, Token};
    let shared = &facade.shared;
    let claimed = RegionalToken::from_stored(jws.payload(), &facade.policy.issuer);
    let Some(token) = claimed.map(|token| token.open(&facade.seal)) else {
        return Ok(Nothing(NotRevocableError::Unknown));
    };
    let trailer = match token.sealed() {
        Ok(trailer) => trailer.to_bytes(),
        // Another node may have a newer secret, so the token may be genuine.
        Err(UnsealError::KeyUnknown { .. }) => return Ok(Nothing(NotRevocableError::Unconfirmed)),
        Err(_) => return Ok(Nothing(NotRevocableError::Unknown)),
    };
    // The record of a border grant lasts as long as the token that it is for.
    let until = jws.payload().get("exq_until").and_then(Value::as_u64);
    let until = until.map_or(token.expires(), UnixTime::from_seconds);
    if until <= shared.revocations.past(shared.clock.now()) {
        return Ok(Nothing(NotRevocableError::Unknown));
    }
    let is_recorded = has_record(shared.store.as_ref(), token.status(), until, &trailer);
    let span = Span::database(DatabaseOperation::FindIssuedTokens);
    let is_recorded = within(LOOK_MAX, is_recorded).await;
    span.end_within(&is_recorded);
    let is_recorded = is_recorded.map_err(|_| StoredTokenError::Late)??;
    // No key verifies this token, so its sender may have changed `exp`. The record bounds it, and
    // with it the time for which the revocation takes room in the ledger.
    let is_confirmed = is_recorded && token.expires() <= until.plus(GRANT_OUTLIVES);
    Ok(if is_confirmed { Token(Arc::new(token)) } else { Nothing(NotRevocableError::Unconfirmed) })
}

/// Returns whether the database has a token with this index, expiry time and trailer.
async fn has_record(
    store: &dyn Store,
    status: StatusReference,
    expires: UnixTime,
    trailer: &[u8],
) -> Result<bool, StoreError> {
    let mut last = None;
    loop {
        let mut page = store.issued(last, expires).await?;
        page.retain(|record| record.expires_at == expires);
        last = page.last().copied();
        let is_found =
            page.iter().any(|record| record.status() == status && record.trailer == trailer);
        if is_found || last.is_none() {
            return Ok(is_found);
        }
    }
}
