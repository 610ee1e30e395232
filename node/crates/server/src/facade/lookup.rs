//! Finds the tokens of an issuer, and what this region has stored about them.
//!
//! A JWT may be signed by the issuer's region or by a stand-in, whichever of them runs this code.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use exequatur_core::{oauth::TYPS_ACCESS_TOKEN, refusal, region::RegionNumber};
use exequatur_exchange::{
    failover::may_be_ahead_of_view,
    forgery::Forgery,
    seal::UnsealError,
    stored_login::StoredLogin,
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, RegionalToken},
};
use exequatur_issuance::stored_tokens::{LookupSender, StoredTokenError};
use exequatur_ledger::{NoTokenKey, freshness::ViewCompleteness};
use exequatur_platform::clock::within;
use exequatur_verify::jose::{JwkSet, UnverifiedJws, sha256};
use serde_json::{Map, Value};
use tokio::time::sleep;

use super::{
    message::refused::RequestRefusal,
    state::{Facade, cache::Retention},
};

/// The maximum time that a request waits for the ledger. The node probes its view every 2 s at least.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
/// The interval at which a waiting request looks at the ledger.
const CATCH_UP_LOOK: Duration = Duration::from_millis(10);

/// The forged token that a request has presented. A lookup does not find such a token, and sets this value.
/// The owner of the request reports it.
pub(super) type SeenForgery = OnceLock<Forgery>;

impl From<StoredTokenError> for RequestRefusal {
    fn from(error: StoredTokenError) -> Self {
        Self::because(refusal::TOKEN_UNREADABLE, &error)
    }
}

/// Finds a token of this issuer that a client has sent. A signed token must have been signed by this node, or its
/// signature must verify; its key must still be valid. An opaque token
/// must have been issued in this region.
pub(super) async fn find(
    facade: &Facade,
    text: &str,
    forgery: &SeenForgery,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
        find_opaque(facade, text, LookupSender::Client).await
    } else {
        Ok(find_signed(facade, text, forgery).0)
    }
}

/// Finds an opaque access token of this issuer, in the cache or in the database.
pub(super) async fn find_opaque(
    facade: &Facade,
    text: &str,
    sender: LookupSender,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    let digest = sha256(text.as_bytes());
    let cache = &facade.caches.opaque;
    let now = facade.shared.clock.now();
    if let Some(known) = cache.find(&digest, now) {
        return Ok(Some(known));
    }
    // Take the generation before the query, so that claims which are erased meanwhile are not
    // cached.
    let retention = Retention::of_verified(now, true, cache.generation());
    let stored = find_stored(facade, digest, sender).await?;
    // A stand-in stores the tokens of all its issuers in one database.
    let issuer = facade.policy.issuer.as_str();
    let stored = stored.filter(|stored| stored.get("iss").and_then(Value::as_str) == Some(issuer));
    let token = stored.and_then(|stored| RegionalToken::from_stored(&stored, issuer));
    let Some(token) = token else { return Ok(None) };
    let token = Arc::new(token.open(&facade.seal));
    cache.keep_if_reused(&digest, &token, retention);
    Ok(Some(token))
}

/// Adds the stored claims to a token. If they were deleted, the token is no longer active. A token
/// of the other side of a failover stays as it is.
pub(super) async fn add_stored_claims(
    facade: &Facade,
    token: Arc<RegionalToken>,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    // The other side chooses its `jti`, and could name that of any token in this database.
    let id = token.stored_id().filter(|_| token.signer() == Some(facade.seal.region));
    let Some(id) = id else { return Ok(Some(token)) };
    let stored = find_stored(facade, id, LookupSender::Stranger).await?;
    Ok(stored.map(|stored| Arc::new(Arc::unwrap_or_clone(token).complete(stored))))
}

/// Finds the login of a refresh token. A text of another form causes no lookup.
pub(super) async fn find_login(
    facade: &Facade,
    refresh_token: &str,
) -> Result<Option<StoredLogin>, StoredTokenError> {
    if !OpaqueToken::is_well_formed(OpaqueUse::Refresh, refresh_token) {
        return Ok(None);
    }
    let stored =
        find_stored(facade, sha256(refresh_token.as_bytes()), LookupSender::Client).await?;
    Ok(stored.as_ref().and_then(StoredLogin::from_stored))
}

/// Finds what the region has stored about the subject of a token.
pub(super) async fn find_subject(
    facade: &Facade,
    token: &str,
) -> Result<Option<StoredSubject>, StoredTokenError> {
    let shared = &facade.shared;
    shared.stored_tokens.find_subject(token, shared.revocations.past(shared.clock.now())).await
}

/// Returns the decrypted data that the database has under this id.
pub(super) async fn find_stored(
    facade: &Facade,
    id: [u8; 32],
    sender: LookupSender,
) -> Result<Option<Map<String, Value>>, StoredTokenError> {
    // A token may still be valid although it has expired by this machine's clock, which may be
    // ahead.
    let past = facade.shared.revocations.past(facade.shared.clock.now());
    facade.shared.stored_tokens.find(id, past, sender).await
}

/// Returns the token, and the parsed text.
pub(super) fn find_signed(
    facade: &Facade,
    text: &str,
    forgery: &SeenForgery,
) -> (Option<Arc<RegionalToken>>, Option<UnverifiedJws>) {
    let read = UnverifiedJws::parse(text).ok();
    (read.as_ref().and_then(|jws| find_parsed(facade, jws, forgery)), read)
}

/// Returns the region that owns a valid key for this issuer's access tokens.
pub(super) fn key_owner(facade: &Facade, kid: &str) -> Result<RegionNumber, NoTokenKey> {
    facade.issuer.keys().token_key_owner(facade.policy.region_number, kid)
}

/// Waits for the ledger if a token may be newer than this node's view, as in the first moments of a
/// failover. Returns true if the key of the token has become valid.
///
/// # Errors
/// The view is not confirmed in time. The token may be valid, so it must not be reported as inactive.
pub(super) async fn catch_up_with_key(
    facade: &Facade,
    jws: &UnverifiedJws,
) -> Result<bool, RequestRefusal> {
    let shared = &facade.shared;
    let kid = jws.kid().unwrap_or_default();
    let may_come =
        || matches!(key_owner(facade, kid), Err(NoTokenKey::Unknown | NoTokenKey::Waiting));
    if !may_be_ahead_of_view(&facade.policy, jws, shared.clock.now()) {
        return Ok(false);
    }
    let asked = shared.view_age.now();
    let is_confirmed = || match shared.view_age.facts().as_of {
        ViewCompleteness::Alone => true,
        ViewCompleteness::Probe(sent) => sent.boottime >= asked.boottime,
        ViewCompleteness::Never | ViewCompleteness::Unheld => false,
    };
    if may_come() {
        let behind = || {
            refusal::REGION_KEY_UNKNOWN.because("the node cannot confirm its view of the ledger")
        };
        let busy = |_| refusal::REGION_KEY_UNKNOWN.because("too many requests wait for the ledger");
        let _turn = facade.memory.key_waits.0.try_acquire().map_err(busy)?;
        let caught_up = async {
            while may_come() && !is_confirmed() {
                sleep(CATCH_UP_LOOK).await;
            }
        };
        within(CATCH_UP_MAX, caught_up).await.map_err(|_| behind())?;
    }
    Ok(key_owner(facade, kid).is_ok())
}

/// Finds a signed token of this issuer as [`find`] does, after its text was parsed.
pub(super) fn find_parsed(
    facade: &Facade,
    jws: &UnverifiedJws,
    forgery: &SeenForgery,
) -> Option<Arc<RegionalToken>> {
    // The key is looked up even for a token that this node remembers, because it may have been
    // revoked since the signature.
    let key = facade.issuer.keys().token_key(facade.policy.region_number, jws.kid()?).ok()?;
    // The set costs a thumbprint, which a remembered token does not need.
    let keys = || JwkSet::from_keys([(key.algorithm, key.key.clone())]);
    let issuer = &facade.policy.issuer;
    // A token that this node has signed recently needs no signature verification.
    let token = match facade.issuer.recognise(jws) {
        Some(genuine) => RegionalToken::from_genuine(genuine, issuer),
        None => RegionalToken::verify(jws, &keys(), issuer),
    };
    let Some(token) = token else {
        note_if_incomplete(facade, jws, (key.owner, &keys()), &TYPS_ACCESS_TOKEN, forgery);
        return None;
    };
    open_signed(facade, token, key.owner, forgery)
}

/// Opens the trailer of a token that a key of `signer` has signed. Returns `None` if the token is forged,
/// so that no caller can use or cache it.
pub(super) fn open_signed(
    facade: &Facade,
    token: RegionalToken,
    signer: RegionNumber,
    forgery: &SeenForgery,
) -> Option<Arc<RegionalToken>> {
    let token = token.open_signed_by(signer, &facade.seal);
    let Some(found) = Forgery::find(&token) else {
        return Some(Arc::new(token));
    };
    forgery.get_or_init(|| found);
    None
}

/// Notes a forgery if one of the `keys` of `owner` has signed a token that lacks claims.
pub(super) fn note_if_incomplete(
    facade: &Facade,
    jws: &UnverifiedJws,
    (owner, keys): (RegionNumber, &JwkSet),
    typs: &[&str],
    forgery: &SeenForgery,
) {
    let signer = (owner, facade.policy.issuer.as_str());
    if let Some(found) = Forgery::find_incomplete(jws, keys, typs, signer) {
        forgery.get_or_init(|| found);
    }
}

/// Refuses the request if the token's trailer is encrypted with a key that this node does not have.
/// Such a token must not be reported as inactive.
pub(super) fn refuse_unreadable(token: Option<&RegionalToken>) -> Result<(), RequestRefusal> {
    match token.map(RegionalToken::sealed) {
        Some(Err(error @ UnsealError::KeyUnknown { .. })) => {
            Err(RequestRefusal::because(refusal::SEAL_KEY_MISSING, &error))
        }
        _ => Ok(()),
    }
}
