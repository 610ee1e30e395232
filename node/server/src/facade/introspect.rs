//! `POST /introspect` (RFC 7662) and its signed responses (RFC 9701).

use std::sync::Arc;

use exequatur_core::{
    refusal::{self, RefusalId},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    foreign::{ForeignToken, NotForeign},
    grants::StoredLogin,
    introspection::{
        Introspection, introspect, introspect_foreign, introspect_unknown, judge_view,
    },
    seal::UnsealError,
    stored_subject::StoredSubject,
    token::{OpaqueToken, OpaqueUse, RegionalToken},
};
use exequatur_issuance::stored_tokens::{LookupSender, StoredTokenError};
use exequatur_ledger::Ledger;
use exequatur_platform::net::is_media_type;
use exequatur_policy::freshness::ViewFacts;
use exequatur_verify::jose::{JwkSet, UnverifiedJws, sha256};
use http::{HeaderMap, header::ACCEPT};
use serde_json::{Map, Value};

use super::{
    Facade,
    form::Form,
    pipeline::{Answer, Call, JSON, Refused, unsigned},
};

/// The media type of a signed response (RFC 9701 section 4).
const SIGNED: &str = "application/token-introspection+jwt";

pub(super) async fn answer(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    headers: &HeaderMap,
    form: &Form,
) -> Result<Answer, Refused> {
    // The parameter `token_type_hint` is ignored, because a wrong hint must not change the result
    // (RFC 7662 section 2.1).
    let text = form.required("token")?;
    call.save_replay(client).await?;
    let found = TokenLookup::of(call.facade, text).await?;
    let (answer, as_of) = found.judge(call, client, text)?;
    if let Some(refusal) = answer.refusal() {
        call.log(Some(&client.client().id), &refusal);
    }
    let (media, body) = if wants_signed(headers) {
        (SIGNED, signed(call, client, &answer, as_of).await?)
    } else {
        let body = serde_json::to_vec(answer.members()).map_err(|_| refusal::INTERNAL_FAULT)?;
        (JSON, body)
    };
    // Check the view again, because signing may have taken long.
    found.permit(call, &call.view())?;
    Ok(Answer::Introspection { media, body, as_of })
}

/// What a text is that should be a token.
pub(super) struct TokenLookup {
    /// The token with all of its claims, if it is a valid one of this region.
    token: Option<Arc<RegionalToken>>,
    /// The parsed text, if it is not. It may be a token of another region.
    read: Option<UnverifiedJws>,
}

impl TokenLookup {
    /// Looks a text up.
    pub(super) async fn of(facade: &Facade, text: &str) -> Result<Self, Refused> {
        let (found, read) = if OpaqueToken::is_one(OpaqueUse::Access, text) {
            (find_opaque(facade, text, LookupSender::Stranger).await?, None)
        } else {
            find_signed(facade, text)
        };
        let token = match found {
            Some(token) => completed(facade, text, token).await?,
            None => None,
        };
        refuse_unreadable(token.as_deref())?;
        let read = token.is_none().then(|| read.or_else(|| UnverifiedJws::parse(text).ok()));
        Ok(Self { token, read: read.flatten() })
    }

    /// Returns the result for a token that was found before. Its key may have been revoked since.
    pub(super) fn again(facade: &Facade, token: &Arc<RegionalToken>) -> Self {
        let keys = facade.issuer.keys();
        let is_valid = token.key().is_none_or(|kid| keys.verifying_token(kid).is_some());
        Self { token: is_valid.then(|| Arc::clone(token)), read: None }
    }

    /// Returns the token, if it is a valid one of this region.
    pub(super) const fn token(&self) -> Option<&Arc<RegionalToken>> {
        self.token.as_ref()
    }

    /// Returns what a client may know of the token, and the time up to which all revocations are
    /// known.
    pub(super) fn judge(
        &self,
        call: &Call<'_>,
        client: &AuthenticatedClient<'_>,
        text: &str,
    ) -> Result<(Introspection, UnixTime), Refused> {
        let shared = call.shared;
        // INVARIANT: read the age of the view before the view itself. In the reverse order, the
        // response could lack a revocation that its `as_of` time claims to include.
        let view = call.view();
        self.permit(call, &view)?;
        let as_of = view.as_of().ok_or(refusal::VIEW_STALE)?;
        // Only a token of another region needs the ledger's keys. The endpoints that serve another
        // region's users do not have them.
        let judges_others = call.policy().home_elsewhere().is_none();
        let is_own = |read: &UnverifiedJws| read.issuer() == Some(call.policy().issuer.as_str());
        let read = self.read.as_ref().filter(|read| judges_others && !is_own(read));
        let ledger = shared.revocations.ledger().load();
        let foreign =
            read.map(|read| find_foreign(call, text, read, &ledger.ledger)).transpose()?;
        let revocations = shared.revocations.current();
        let (policy, ledger) = (call.policy(), &ledger.ledger);
        let answer = match (self.token.as_deref(), foreign) {
            (token @ Some(_), _) => introspect(policy, client, token, &revocations, call.now),
            (None, Some(Ok(foreign))) => {
                introspect_foreign(policy, client, &foreign, ledger, &revocations, call.now)
            }
            (None, Some(Err(cause))) => Introspection::inactive(cause),
            (None, None) => introspect_unknown(policy, text, self.read.as_ref(), |kid| {
                call.facade.issuer.keys().verifying_token(kid).is_some()
            }),
        };
        Ok((answer, as_of))
    }

    /// Checks that the view of revocations is fresh enough for the token.
    fn permit(&self, call: &Call<'_>, view: &ViewFacts) -> Result<(), RefusalId> {
        judge_view(call.policy(), self.token.as_deref(), self.read.as_ref(), view).permit()
    }
}

async fn signed(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    answer: &Introspection,
    as_of: UnixTime,
) -> Result<Vec<u8>, Refused> {
    let (issuer, caller) = (&call.facade.issuer, client.client().id.as_str());
    match issuer.sign_introspection(call.policy(), caller, answer, call.now, as_of).await {
        Ok(signed) => Ok(signed.as_str().as_bytes().to_vec()),
        Err(error) => Err(Refused::because(unsigned(&error), &error)),
    }
}

impl From<StoredTokenError> for Refused {
    fn from(error: StoredTokenError) -> Self {
        Self::because(refusal::TOKEN_UNREADABLE, &error)
    }
}

/// Finds a token of this region that a client has sent. A signed token must have been signed by this node, or its
/// signature must verify or have been verified before; its key must still be valid. An opaque token
/// must have been issued in this region.
pub(super) async fn find(
    facade: &Facade,
    text: &str,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    if OpaqueToken::is_one(OpaqueUse::Access, text) {
        find_opaque(facade, text, LookupSender::Client).await
    } else {
        Ok(find_signed(facade, text).0)
    }
}

async fn find_opaque(
    facade: &Facade,
    text: &str,
    sender: LookupSender,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    let digest = sha256(text.as_bytes());
    if let Some(known) = facade.tokens.find(&digest) {
        return Ok(Some(known));
    }
    let stored = find_stored(facade, digest, sender).await?;
    // A stand-in stores the tokens of all its issuers in one database.
    let issuer = facade.policy.issuer.as_str();
    let stored = stored.filter(|stored| stored.get("iss").and_then(Value::as_str) == Some(issuer));
    let token = stored.and_then(|stored| RegionalToken::of_stored(&stored, issuer));
    let Some(token) = token else { return Ok(None) };
    let token = Arc::new(token.open(&facade.seal));
    facade.tokens.keep(&digest, &token);
    Ok(Some(token))
}

/// Adds the stored claims to a token. If they were deleted, the token is no longer active.
async fn completed(
    facade: &Facade,
    text: &str,
    token: Arc<RegionalToken>,
) -> Result<Option<Arc<RegionalToken>>, StoredTokenError> {
    let Some(id) = token.stored_id() else { return Ok(Some(token)) };
    let Some(stored) = find_stored(facade, id, LookupSender::Stranger).await? else {
        return Ok(None);
    };
    let token = Arc::new(Arc::unwrap_or_clone(token).complete(stored));
    facade.tokens.keep(&sha256(text.as_bytes()), &token);
    Ok(Some(token))
}

/// Finds the login of a refresh token. A text of another form causes no lookup.
pub(super) async fn find_login(
    facade: &Facade,
    refresh_token: &str,
) -> Result<Option<StoredLogin>, StoredTokenError> {
    if !OpaqueToken::is_one(OpaqueUse::Refresh, refresh_token) {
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

/// Returns the token, and the parsed text unless the cache had the token.
fn find_signed(facade: &Facade, text: &str) -> (Option<Arc<RegionalToken>>, Option<UnverifiedJws>) {
    let digest = sha256(text.as_bytes());
    if let Some(known) = facade.tokens.find(&digest) {
        return (with_valid_key(facade, known), None);
    }
    let read = UnverifiedJws::parse(text).ok();
    (read.as_ref().and_then(|jws| verify(facade, jws, &digest)), read)
}

/// Finds a signed token of this region as [`find`] does, after its text was parsed.
pub(super) fn find_parsed(facade: &Facade, jws: &UnverifiedJws) -> Option<Arc<RegionalToken>> {
    let digest = jws.digest();
    match facade.tokens.find(&digest) {
        Some(known) => with_valid_key(facade, known),
        None => verify(facade, jws, &digest),
    }
}

/// Returns a token that was verified before, unless its key is no longer valid.
fn with_valid_key(facade: &Facade, known: Arc<RegionalToken>) -> Option<Arc<RegionalToken>> {
    facade.issuer.keys().verifying_token(known.key()?).map(|_| known)
}

fn verify(facade: &Facade, jws: &UnverifiedJws, digest: &[u8; 32]) -> Option<Arc<RegionalToken>> {
    let jwk = facade.issuer.keys().verifying_token(jws.kid()?)?;
    let issuer = &facade.policy.issuer;
    let token = match facade.issuer.recognise(jws) {
        Some(genuine) => RegionalToken::of_genuine(genuine, issuer)?,
        None => RegionalToken::verify(jws, &JwkSet::from_keys([jwk]), issuer)?,
    };
    let token = Arc::new(token.open(&facade.seal));
    facade.tokens.keep(digest, &token);
    Some(token)
}

/// Finds a token of another region. Its signature must verify, or have been verified before, with a
/// key that the ledger has for that region. The inner error is the reason why the token is invalid.
fn find_foreign(
    call: &Call<'_>,
    text: &str,
    read: &UnverifiedJws,
    ledger: &Ledger,
) -> Result<Result<Arc<ForeignToken>, &'static str>, Refused> {
    let facade = call.facade;
    let digest = sha256(text.as_bytes());
    let found = match facade.foreign.find(&digest) {
        Some(known) => known,
        None => match ForeignToken::verify(read, call.policy(), ledger, call.now) {
            Ok(token) => {
                let token = Arc::new(token.open(&facade.seal));
                facade.foreign.keep(&digest, &token);
                token
            }
            Err(NotForeign::NoToken(cause)) => return Ok(Err(cause)),
            Err(NotForeign::KeyUnknown) => return Err(refusal::REGION_KEY_UNKNOWN.into()),
        },
    };
    refuse_unreadable(Some(found.token()))?;
    Ok(Ok(found))
}

/// Refuses the request if the token's trailer is encrypted with a key that this node does not have.
/// Such a token must not be reported as inactive.
pub(super) fn refuse_unreadable(token: Option<&RegionalToken>) -> Result<(), Refused> {
    match token.map(RegionalToken::sealed) {
        Some(Err(error @ UnsealError::KeyUnknown { .. })) => {
            Err(Refused::because(refusal::SEAL_KEY_MISSING, &error))
        }
        _ => Ok(()),
    }
}

fn wants_signed(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut ranges = accepted.flat_map(|list| list.split(','));
    ranges.any(|range| {
        let mut parameters = range.split(';').skip(1).map(str::trim);
        is_media_type(range, SIGNED) && !parameters.any(is_weight_of_zero)
    })
}

/// Returns true for `q=0` in any notation, which means "not acceptable" (RFC 9110 section 12.4.2).
fn is_weight_of_zero(parameter: &str) -> bool {
    let weight = parameter.strip_prefix(['q', 'Q']).and_then(|rest| rest.strip_prefix('='));
    weight.is_some_and(|weight| weight.parse() == Ok(0.0_f32))
}
