//! `POST /introspect` (RFC 7662) and its signed responses (RFC 9701).

pub(super) mod offline;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use exequatur_core::{
    refusal::{self, RefusalId},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    failover,
    foreign::{ForeignToken, ForeignTokenError},
    introspection::{
        Introspection, introspect, introspect_foreign, introspect_unknown, judge_view,
    },
    token::{CompactToken, OpaqueToken, OpaqueUse, RegionalToken},
    withdrawal::withdrawal,
};
use exequatur_issuance::stored_tokens::LookupSender;
use exequatur_ledger::{Ledger, freshness::ViewFacts};
use exequatur_platform::{net::is_media_type, telemetry::metrics::Endpoint};
use exequatur_verify::jose::{UnverifiedJws, sha256};
use http::{HeaderMap, Uri, header::ACCEPT, request::Parts};

use super::{
    call::{Call, signing_refusal},
    lookup::{
        add_stored_claims, catch_up_with_key, find_opaque, find_parsed, find_signed, key_owner,
        refuse_unreadable,
    },
    message::{
        answer::{Answer, JSON},
        form::Form,
        refused::RequestRefusal,
    },
    state::{Facade, cache::Retention},
};

/// The media type of a signed response (RFC 9701 section 4).
const SIGNED: &str = "application/token-introspection+jwt";
/// The cause for a forged token.
const FORGED: &str = "the token is forged: its signature is valid, but no node has issued it";

pub(super) async fn answer(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    parts: &Parts,
    form: &Form,
) -> Result<Answer, RequestRefusal> {
    // The parameter `token_type_hint` is ignored, because a wrong hint must not change the result
    // (RFC 7662 section 2.1).
    let text = form.required("token")?;
    let is_signed = wants_signed(&parts.headers);
    if is_signed {
        // A failover key signs only access tokens.
        failover::check_at_home(call.policy(), "a signed introspection response")?;
    }
    call.save_replay(client).await?;
    let found = TokenLookup::find(call, text).await?;
    let (answer, as_of) = found.judge(call, client, text)?;
    let answer = match resource_in_url(&parts.uri) {
        Some(resource) => answer.restricted_to(call.policy(), &resource),
        None => answer,
    };
    if let Err(refusal) = answer.claims() {
        call.log(Some(&client.client().id), &refusal);
    }
    let (media, body) = if is_signed {
        (SIGNED, sign_response(call, client, &answer, as_of).await?)
    } else {
        (JSON, answer.json().into())
    };
    // Check the view again, because signing may have taken long.
    found.permit(call, &call.view())?;
    Ok(Answer::Introspection { media, body, as_of })
}

/// Returns the resource that the URL names, if its query is one `resource` with a value and nothing
/// else. Any other query is refused, so that a mistake in it cannot turn the check off.
///
/// The parameter is in the URL because the address is all that Spring lets a service configure. It is no
/// secret, and it can only make the response stricter.
pub(super) fn resource_in_url(uri: &Uri) -> Option<String> {
    let query = Form::read(uri.query()?.as_bytes()).ok()?;
    let resource = query.required("resource").ok()?;
    query.has_only(&["resource"]).then(|| resource.to_owned())
}

/// The result of looking up the text of a token.
pub(super) struct TokenLookup {
    /// The token with all claims that this region has, if it is a valid one of this issuer.
    token: Option<Arc<CompactToken>>,
    /// The parsed text, if it is no valid token of this region. It may be a token of another
    /// region.
    read: Option<UnverifiedJws>,
    /// The cause if the policy no longer permits the token.
    withdrawn: Option<&'static str>,
}

impl TokenLookup {
    /// Finds the token with this text, with its stored claims.
    pub(super) async fn find(call: &Call<'_>, text: &str) -> Result<Self, RequestRefusal> {
        let digest = sha256(text.as_bytes());
        let known = call.facade.caches.regional.find(&digest, call.now);
        match known.and_then(|known| Self::from_known(call.facade, known)) {
            Some(found) => Ok(found),
            // Most requests are hits, and need not carry the state of a lookup.
            None => Box::pin(Self::load(call, text, &digest)).await,
        }
    }

    /// Verifies a token or reads it from the database, and caches it.
    async fn load(call: &Call<'_>, text: &str, digest: &[u8; 32]) -> Result<Self, RequestRefusal> {
        let facade = call.facade;
        // Take the generation before the queries, so that claims which are erased meanwhile are not
        // cached.
        let generation = facade.caches.regional.generation();
        let (found, read) = if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
            // A service passes on whatever its callers send, so this lookup must not share the
            // queue of clients.
            (find_opaque(facade, text, LookupSender::Stranger).await?, None)
        } else {
            find_signed(facade, text, &call.forgery)
        };
        let found = match (found, &read) {
            (None, Some(jws)) if call.forgery.get().is_none() => {
                let has_key = Box::pin(catch_up_with_key(facade, jws)).await?;
                has_key.then(|| find_parsed(facade, jws, &call.forgery)).flatten()
            }
            (found, _) => found,
        };
        exequatur_platform::failpoint!(
            "other-side-refused",
            if found.as_ref().and_then(|token| token.signer()).is_some_and(|of| of != facade.seal.region)
                => Ok(Self { token: None, read: None, withdrawn: None })
        );
        if let Some(token) = found.as_deref().filter(|token| call.now < token.expires()) {
            failover::check_token(call.policy(), token)?;
        }
        let is_stored =
            |token: &RegionalToken| token.key().is_none() || token.stored_id().is_some();
        let retention =
            Retention::of_verified(call.now, found.as_deref().is_some_and(is_stored), generation);
        let token = match found {
            Some(token) => add_stored_claims(facade, token).await?,
            None => None,
        };
        refuse_unreadable(token.as_deref())?;
        let Some(token) = token else {
            return Ok(Self {
                token: None,
                read: read.or_else(|| UnverifiedJws::parse(text).ok()),
                withdrawn: None,
            });
        };
        let withdrawn = withdrawal(call.policy(), &token);
        let token = Arc::new(CompactToken::new(&token));
        // INVARIANT: a cached token is permitted, because a policy that takes something away begins with
        // empty caches.
        if withdrawn.is_none() {
            keep(call, digest, &token, retention);
        }
        Ok(Self { token: Some(token), read: None, withdrawn })
    }

    /// Returns the result for a token that was found or made before, unless its key is no longer valid.
    pub(super) fn from_known(facade: &Facade, token: Arc<CompactToken>) -> Option<Self> {
        let is_valid = token.key().is_none_or(|kid| {
            key_owner(facade, kid).is_ok_and(|owner| Some(owner) == token.signer())
        });
        is_valid.then_some(Self { token: Some(token), read: None, withdrawn: None })
    }

    /// Returns the token, if it is a valid one of this region.
    pub(super) fn token(&self) -> Option<&CompactToken> {
        self.token.as_deref()
    }

    /// Returns what a client may know of the token, and the time up to which all revocations are
    /// known.
    pub(super) fn judge(
        &self,
        call: &Call<'_>,
        client: &AuthenticatedClient<'_>,
        text: &str,
    ) -> Result<(Introspection, UnixTime), RequestRefusal> {
        let shared = call.shared;
        let policy = call.policy();
        // INVARIANT: read the age of the view before the view itself. In the reverse order, the
        // response could lack a revocation that its `as_of` time claims to include.
        let view = call.view();
        self.permit(call, &view)?;
        let as_of = view.as_of().ok_or(refusal::VIEW_STALE)?;
        let is_own = |read: &UnverifiedJws| read.issuer() == Some(policy.issuer.as_str());
        let read = self.read.as_ref().filter(|read| !is_own(read));
        if let Some(read) = read {
            failover::check_other_issuer(policy, read)?;
        }
        let read = read.filter(|_| policy.home_elsewhere().is_none());
        let ledger_view = shared.revocations.ledger().load();
        let ledger = &ledger_view.ledger;
        let foreign = read.map(|read| find_foreign(call, text, read, ledger)).transpose()?;
        let revocations = shared.revocations.current();
        let answer = match (self.token.as_deref(), foreign) {
            (token @ Some(_), _) => self.withdrawn.map_or_else(
                || introspect(policy, client, token, &revocations, call.now),
                Introspection::inactive,
            ),
            (None, _) if call.forgery.get().is_some() => Introspection::inactive(FORGED),
            (None, Some(Ok(foreign))) => {
                introspect_foreign(policy, client, &foreign, ledger, &revocations, call.now)
            }
            (None, Some(Err(cause))) => Introspection::inactive(cause),
            (None, None) => introspect_unknown(policy, text, self.read.as_ref(), |kid| {
                key_owner(call.facade, kid).is_ok()
            }),
        };
        // A slow clock would call an expired token active, and a fast one a valid token inactive.
        if answer.depends_on_clock() && !call.facade.issuance_gate.is_in_step() {
            return Err(refusal::CLOCK_APART.into());
        }
        Ok((answer, as_of))
    }

    /// Checks that the view of revocations is fresh enough for the token.
    fn permit(&self, call: &Call<'_>, view: &ViewFacts) -> Result<(), RefusalId> {
        judge_view(call.policy(), self.token.as_deref(), self.read.as_ref(), view).permit()
    }
}

/// Caches a token of this issuer, at most until it ends.
fn keep(call: &Call<'_>, digest: &[u8; 32], token: &Arc<CompactToken>, retention: Retention) {
    let retention = Retention { until: retention.until.min(token.accepted_until()), ..retention };
    if retention.until <= call.now {
        return;
    }
    let cache = &call.facade.caches.regional;
    // A gateway asks about each request of a user. Many services ask once, and keep the answer.
    if call.endpoint == Endpoint::Verify {
        cache.keep(digest, token, retention);
    } else {
        cache.keep_if_reused(digest, token, retention);
    }
}

async fn sign_response(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    answer: &Introspection,
    as_of: UnixTime,
) -> Result<Vec<u8>, RequestRefusal> {
    let issuer = &call.facade.issuer;
    let caller = client.client().id.as_str();
    match issuer.sign_introspection(call.policy(), caller, answer, call.now, as_of).await {
        Ok(signed) => Ok(signed.as_str().as_bytes().to_vec()),
        Err(error) => Err(RequestRefusal::because(signing_refusal(&error), &error)),
    }
}

/// Finds a token of another region. Its signature must verify, or have been verified before, with a
/// key that the ledger has for that region. The inner error is the reason why the token is invalid.
fn find_foreign(
    call: &Call<'_>,
    text: &str,
    read: &UnverifiedJws,
    ledger: &Ledger,
) -> Result<Result<Arc<ForeignToken>, &'static str>, RequestRefusal> {
    let facade = call.facade;
    let digest = sha256(text.as_bytes());
    let forged = |forgery| {
        call.forgery.get_or_init(|| forgery);
        Ok(Err(FORGED))
    };
    let cache = &facade.caches.foreign;
    let found = match cache.find(&digest, call.now) {
        Some(known) => known,
        None => match ForeignToken::verify(read, call.policy(), ledger, call.now) {
            Ok(token) => {
                let token = Arc::new(token.open(&facade.seal));
                if let Some(forgery) = token.forgery() {
                    return forged(forgery);
                }
                let retention = Retention::of_verified(call.now, false, cache.generation());
                cache.keep_if_reused(&digest, &token, retention);
                token
            }
            Err(ForeignTokenError::Forged(forgery)) => return forged(forgery),
            Err(ForeignTokenError::NoToken(cause)) => return Ok(Err(cause)),
            // This node's ledger may not have a new key yet, so "inactive" could be wrong.
            Err(ForeignTokenError::KeyUnknown) => return Err(refusal::REGION_KEY_UNKNOWN.into()),
        },
    };
    refuse_unreadable(Some(found.token()))?;
    Ok(Ok(found))
}

/// Returns whether the `Accept` header asks for a signed response (RFC 9701 section 4). A wildcard
/// does not count, because most HTTP clients send `*/*` by default.
pub(super) fn wants_signed(headers: &HeaderMap) -> bool {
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
