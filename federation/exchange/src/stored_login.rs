//! The login that a region stores for a refresh token.

use std::sync::Arc;

use exequatur_core::{oauth::TokenType, refusal, time::UnixTime};
use exequatur_ledger::{revocation::Revocation, trailer::Trailer};
use exequatur_policy::{claims::GlobalClaims, client::ClientId};
use exequatur_verify::{
    jose::{KeyId, base64url, from_base64url},
    status_list::{ListId, StatusReference},
};
use serde_json::{Map, Value, json};

use crate::{
    binding::{Confirmation, KeyBinding},
    checks::scope,
    sessions::NewestClaims,
    single_use::{Replay, replay_key},
    token::{OpaqueToken, OpaqueUse},
    verified::VerifiedToken,
};

/// A stored login. It is personal data for the region's own database only.
#[derive(Clone)]
pub struct StoredLogin {
    pub(crate) client: ClientId,
    /// The declared type of the global token.
    pub(crate) kind: TokenType,
    pub(crate) token: Arc<VerifiedToken>,
    /// The key that the client must prove.
    pub(crate) bound_to: Option<Confirmation>,
    /// The client instance, if instances are attested.
    pub(crate) instance: Option<KeyId>,
    /// The resource of the first token, and its scopes before conditions, which apply to each token
    /// again. Later tokens for this resource have no other scopes.
    pub(crate) granted: (String, String),
    /// The authorization details of the first token, as a JSON array. Later tokens for the same
    /// resource have them too.
    pub(crate) details: Option<String>,
    /// The start of the login.
    pub(crate) began: UnixTime,
    /// The end of the login.
    pub(crate) until: UnixTime,
    /// The status list index of the login. Revoking it revokes all tokens issued for the login.
    pub(crate) reference: StatusReference,
    /// The trailer of the first token. A revocation that covers this token ends the login.
    pub(crate) trailer: Trailer,
    /// The time at which the current refresh token was issued.
    pub(crate) made: UnixTime,
    pub(crate) next: OpaqueToken,
    /// The time since which the login is refreshed without an answer of the user API.
    pub(crate) unconfirmed_since: Option<UnixTime>,
    /// The newest claims of the session, which the node adds for a refresh. They have a row of their own.
    pub newest: Option<NewestClaims>,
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
    pub const fn rotated_at(&self) -> UnixTime {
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

    /// Returns the replay entry of the refresh token. Only one of several simultaneous requests can
    /// save it.
    pub(crate) fn used(&self) -> Replay {
        Replay {
            key: self.next.stored_id(),
            made_at: None,
            expires: self.until,
            refusal: refusal::REFRESH_TOKEN_REUSED,
        }
    }

    /// Returns the client of the login.
    #[must_use]
    pub const fn client(&self) -> &ClientId {
        &self.client
    }

    /// Returns `iss` of the global token that started the login.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.token.issuer()
    }

    /// Returns the global token that started the login.
    #[must_use]
    pub fn token(&self) -> &VerifiedToken {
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
            unconfirmed_since,
            newest: _,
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
        let unconfirmed = unconfirmed_since.map(|since| ("unconfirmed_since", json!(since)));
        let bounds = bound_to.into_iter().chain(instance).chain(details).chain(unconfirmed);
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
        let bound_to = match KeyBinding::from_claims(stored) {
            KeyBinding::No => None,
            KeyBinding::To(key) => Some(key),
            // A later release stored this binding, and this release cannot check it.
            KeyBinding::Otherwise => return None,
        };
        let trailer = from_base64url(text("trailer")?)?.try_into().ok()?;
        Some(Self {
            client: ClientId::new(text("client")?),
            kind: TokenType::from_urn(text("kind")?)?,
            token: Arc::new(VerifiedToken::from_stored(digest, text("issuer")?, typ, claims)),
            bound_to,
            instance: text("instance").map(KeyId::new),
            granted: (text("resource")?.to_owned(), text("scope")?.to_owned()),
            details: text("details").map(str::to_owned),
            began: time("began")?,
            until: time("until")?,
            made: time("made")?,
            unconfirmed_since: time("unconfirmed_since"),
            newest: None,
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
        made_at: None,
        expires,
        refusal: refusal::REFRESH_TOKEN_REUSED,
    }
}

impl std::fmt::Debug for StoredLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StoredLogin(redacted)")
    }
}
