//! Refresh tokens (RFC 6749 section 6). They let a client obtain tokens for a user after the global
//! token has expired, and while the provider is unavailable. Every rule is checked again on each
//! use. A logout at the provider or in the region ends the login.
//!
//! A refresh token is valid once, and the response contains the next one. A client that missed the
//! response can repeat the request within a minute and gets the same one. Later reuse, and reuse
//! after the next one was used, mean that two parties have the token: the login ends, and all
//! tokens issued from it are revoked (RFC 9700 section 4.14.2).

use std::sync::Arc;

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal, RefusalId},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{
    claims::GlobalClaims,
    client::ClientId,
    freshness::{self, DataScope},
    region_policy::Resource,
};
use exequatur_verify::{
    jose::{KeyId, base64url, from_base64url},
    status_list::{ListId, StatusReference},
};
use serde_json::{Map, Value, json};

use crate::{
    authenticate::{Replay, replay_key},
    binding::{Bound, Confirmation, ProvedKey},
    checks::{TokenTarget, requester, scope},
    decision::{Authorization, Origin},
    grants::token_exchange::{self, Scopes},
    issue::IssueContext,
    revocation::{Revocable, Revocation},
    seal::Trailer,
    token::{OpaqueToken, OpaqueUse},
    verified::{Admitted, Party, VerifiedToken, admit_kept},
};

/// The time in which a client that missed the response may repeat the request.
const ASKED_AGAIN: Ttl = Ttl::from_seconds(60);
const UNACCEPTABLE: RefusalId = refusal::REFRESH_TOKEN_UNACCEPTABLE;

/// A stored login. It is personal data for the region's own database only.
#[derive(Clone)]
pub struct StoredLogin {
    client: ClientId,
    /// The declared type of the global token.
    kind: TokenType,
    token: Arc<VerifiedToken>,
    /// The key that the client must prove.
    bound_to: Option<Confirmation>,
    /// The client instance, if instances are attested.
    instance: Option<KeyId>,
    /// The resource of the first token, and its scopes before conditions, which apply to each token
    /// again. Later tokens for this resource have no other scopes.
    granted: (String, String),
    /// The authorization details of the first token, as a JSON array. Later tokens for the same
    /// resource have them too.
    details: Option<String>,
    /// The start of the login.
    began: UnixTime,
    /// The end of the login.
    until: UnixTime,
    /// The status list index of the login. Revoking it revokes all tokens issued for the login.
    reference: StatusReference,
    /// The trailer of the first token. A revocation that covers this token ends the login.
    trailer: Trailer,
    /// The time at which the current refresh token was issued.
    made: UnixTime,
    next: OpaqueToken,
}

/// The refresh token in a response, with the login to store for it.
#[derive(Clone, Debug)]
pub struct Continuation {
    /// The refresh token for the client.
    pub refresh_token: OpaqueToken,
    /// The login to store for the refresh token; `None` if a repeated request finds it stored.
    pub login: Option<StoredLogin>,
}

/// The earlier use of a refresh token that is presented again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierUse {
    /// The time of the use.
    pub at: UnixTime,
    /// True if the next refresh token was used as well, so the client has received it.
    pub is_next_used: bool,
}

/// The random values for a login, in case one is stored.
#[derive(Clone, Copy, Debug)]
pub struct Drawn<'a> {
    /// The status list index of a new login.
    pub reference: StatusReference,
    /// The first two refresh tokens of a new login. For a stored login, the first element is the
    /// token after the next one.
    pub refresh_tokens: &'a [OpaqueToken; 2],
}

impl StoredLogin {
    /// Adds scopes that the first token would have had by other rules. They apply to each token
    /// again.
    pub(crate) fn add_scopes(&mut self, scopes: &str) {
        let (_, granted) = &mut self.granted;
        let more = scopes.split(' ').filter(|name| !scope::is_named(name, granted));
        let all = granted.split(' ').chain(more).filter(|name| !name.is_empty());
        *granted = all.collect::<Vec<_>>().join(" ");
    }

    /// Returns the revocation that ends the login and revokes all tokens issued for it.
    #[must_use]
    pub const fn revocation(&self) -> Revocation {
        Revocation { status: self.reference, expires: self.until }
    }

    /// Returns the time at which the login expires.
    #[must_use]
    pub const fn until(&self) -> UnixTime {
        self.until
    }

    /// Returns the time at which the current refresh token was issued and the previous one was
    /// used.
    #[must_use]
    pub const fn made(&self) -> UnixTime {
        self.made
    }

    /// Returns the next refresh token.
    #[must_use]
    pub const fn next(&self) -> &OpaqueToken {
        &self.next
    }

    /// Returns the replay entry of a repeated request, which gets the next refresh token again. If
    /// the entry exists, [the token stays valid](Continuation::undelivered) even if the first
    /// request fails.
    #[must_use]
    pub fn returned_again(&self) -> Replay {
        returned_again(&self.next, self.until)
    }

    /// Returns the client of the login.
    #[must_use]
    pub const fn client(&self) -> &ClientId {
        &self.client
    }

    /// Returns the global token that started the login.
    pub(crate) fn token(&self) -> &VerifiedToken {
        &self.token
    }

    /// Returns SHA-256 of the global token that started the login, as in the audit records.
    #[must_use]
    pub fn parent(&self) -> &[u8; 32] {
        self.token.digest()
    }

    /// Returns the data to store.
    #[must_use]
    pub fn to_stored(&self) -> Map<String, Value> {
        let Self {
            client,
            kind,
            token,
            bound_to,
            instance,
            granted: (resource, scope),
            details,
            began,
            until,
            reference,
            trailer,
            made,
            next,
        } = self;
        let mut members = json!({
            "client": client,
            "kind": kind,
            "issuer": token.issuer(),
            "typ": token.typ(),
            "claims": token.claims().members(),
            "digest": base64url(token.digest()),
            "resource": resource,
            "scope": scope,
            "began": began,
            "until": until,
            "made": made,
            "next": next.as_str(),
            "list": reference.list.bits(),
            "index": reference.index,
            "trailer": base64url(&trailer.to_bytes()),
        });
        let Some(members) = members.as_object_mut().map(std::mem::take) else { return Map::new() };
        let bound_to = bound_to.as_ref().map(|key| ("cnf", key.to_claim()));
        let instance = instance.as_ref().map(|key| ("instance", json!(key)));
        let details = details.as_ref().map(|details| ("details", json!(details)));
        let bounds = bound_to.into_iter().chain(instance).chain(details);
        members.into_iter().chain(bounds.map(|(name, value)| (name.to_owned(), value))).collect()
    }

    /// Reads stored data; `None` if it does not describe a login.
    #[must_use]
    pub fn from_stored(stored: &Map<String, Value>) -> Option<Self> {
        let text = |name: &str| stored.get(name)?.as_str();
        let number = |name: &str| stored.get(name)?.as_u64();
        let time = |name: &str| number(name).map(UnixTime::from_seconds);
        let claims = GlobalClaims::new(stored.get("claims")?.as_object()?.clone());
        let digest = from_base64url(text("digest")?)?.try_into().ok()?;
        let typ = text("typ").map(str::to_owned);
        let reference = StatusReference {
            list: ListId::new(number("list")?),
            index: number("index")?.try_into().ok()?,
        };
        let bound_to = match Bound::of(stored) {
            Bound::No => None,
            Bound::To(key) => Some(key),
            // A later release stored this binding, and this release cannot check it.
            Bound::Otherwise => return None,
        };
        let trailer = from_base64url(text("trailer")?)?.try_into().ok()?;
        Some(Self {
            client: ClientId::new(text("client")?),
            kind: TokenType::from_urn(text("kind")?)?,
            token: Arc::new(VerifiedToken::of_kept(digest, text("issuer")?, typ, claims)),
            bound_to,
            instance: text("instance").map(KeyId::new),
            granted: (text("resource")?.to_owned(), text("scope")?.to_owned()),
            details: text("details").map(str::to_owned),
            began: time("began")?,
            until: time("until")?,
            made: time("made")?,
            next: OpaqueToken::parse(OpaqueUse::Refresh, text("next")?)?,
            reference,
            trailer: Trailer::from_bytes(&trailer)?,
        })
    }
}

impl Continuation {
    /// Returns the replay entry of a request that takes the refresh token back, because the client
    /// did not receive it; `None` if the request did not store it. The entry exists already if a
    /// [repeated request](StoredLogin::returned_again) has returned the refresh token.
    #[must_use]
    pub fn undelivered(&self) -> Option<Replay> {
        Some(returned_again(&self.refresh_token, self.login.as_ref()?.until))
    }
}

fn returned_again(refresh_token: &OpaqueToken, expires: UnixTime) -> Replay {
    Replay {
        key: replay_key("returned refresh token", "", refresh_token.as_str()),
        expires,
        refusal: refusal::REFRESH_TOKEN_REUSED,
    }
}

impl std::fmt::Debug for StoredLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StoredLogin(redacted)")
    }
}

/// Returns whether a login is stored, so that its tokens name it as an ancestor. It must be a user's
/// login for a service of this region, without an actor. If the provider sends logout tokens, its
/// tokens must name a session, because a logout may name only the session.
pub(crate) fn keeps(
    context: &IssueContext<'_>,
    target: &TokenTarget<'_>,
    subject: &Admitted<'_>,
    actor: Option<&Admitted<'_>>,
) -> bool {
    let logs_out = !subject.upstream.logout_audience.is_empty();
    // Under a stale view, the login may already be revoked.
    let is_known_to_stand = match target {
        TokenTarget::Resource(resource) => {
            !freshness::judge(&resource.freshness, DataScope::Resident, &context.view).is_stale()
        }
        TokenTarget::Beyond(_) => false,
    };
    context.client.client().refresh_for.is_some()
        // Such a provider does not report the end of a login.
        && !subject.upstream.introspected
        && (subject.session().is_some() || !logs_out)
        && is_known_to_stand
        && matches!(subject.party, Party::Person(_))
        && actor.is_none()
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
        details: authorization.token.authorization_details().map(|details| details.to_string()),
        began: context.now,
        until: context.now.plus(client.refresh_for?),
        reference: drawn.reference,
        trailer: authorization.trailer.clone(),
        made: context.now,
        next,
    };
    Some(Continuation { refresh_token, login: Some(login) })
}

/// Issues a token for a stored login. `used` is the earlier use of the refresh token, if any.
pub(crate) fn go_on(
    context: &IssueContext<'_>,
    resource: &Resource,
    login: Option<Box<StoredLogin>>,
    used: Option<EarlierUse>,
) -> Result<Authorization, Refusal> {
    // The provider is not asked, so the view must be as fresh as for border traffic.
    context.check_freshness(&resource.freshness, DataScope::Border)?;
    let now = context.now;
    let (Some(login), Some(drawn)) = (login, context.login) else {
        return Err(UNACCEPTABLE.because("no login is stored for the token, or it has expired"));
    };
    let subject = accept(context, &login)?;
    if used.is_some_and(|used| used.is_next_used || used.at.plus(ASKED_AGAIN) < now) {
        return Err(refusal::REFRESH_TOKEN_REUSED.into());
    }
    let (first, granted) = &login.granted;
    let is_first = *first == resource.id;
    let context = &IssueContext {
        login: Some(Drawn { reference: login.reference, ..drawn }),
        details: login.details.as_deref().filter(|_| is_first),
        ..*context
    };
    let scopes = if is_first && (!granted.is_empty() || login.details.is_some()) {
        Scopes::Within(granted)
    } else {
        Scopes::OfToken
    };
    let mut token = token_exchange::issue_without_actor(context, resource, subject, scopes)?;
    if let Origin::Exchange(exchanged) = &mut token.origin {
        exchanged.refreshed = true;
    }
    token.data_scope = DataScope::Border;
    let refresh_token = login.next.clone();
    let login = used.is_none().then(|| {
        token.replays.push(login.used());
        let [next, _] = drawn.refresh_tokens.clone();
        StoredLogin { made: now, next, ..*login }
    });
    token.continuation = Some(Continuation { refresh_token, login });
    Ok(token)
}

impl StoredLogin {
    /// Returns the replay entry of the refresh token. Only one of several simultaneous requests can
    /// save it.
    fn used(&self) -> Replay {
        Replay {
            key: self.next.stored_id(),
            expires: self.until,
            refusal: refusal::REFRESH_TOKEN_REUSED,
        }
    }
}

/// Checks a refresh token against the stored login.
fn accept<'a>(context: &IssueContext<'a>, login: &StoredLogin) -> Result<Admitted<'a>, Refusal> {
    let IssueContext { policy, client, now, .. } = *context;
    let first = Revocable::of_trailer(login.reference, &login.trailer);
    // The policy may have become stricter since the login began.
    let refresh_for = client.client().refresh_for;
    let refresh_for = refresh_for
        .ok_or_else(|| UNACCEPTABLE.because("the client no longer has `refresh_for`"))?;
    let until = login.until.min(login.began.plus(refresh_for));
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
