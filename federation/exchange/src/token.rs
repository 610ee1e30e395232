//! Tokens of a region: access tokens (RFC 9068) and border grants, both before they are signed and
//! when they are introspected, revoked or redeemed.

mod compact;
mod opaque;
mod packed;
mod payload;

use std::{fmt, ops::Range, sync::Arc};

use exequatur_core::{
    oauth::{TYP_ACCESS_TOKEN, TYP_BORDER_GRANT, TYP_IDENTITY_ASSERTION, TYPS_ACCESS_TOKEN},
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::{CLOCK_SECONDS_APART_MAX, revocation::RevocableToken, trailer::Trailer};
use exequatur_policy::{
    claims::RegionalClaims, client::ClientId, details::Detail, region_policy::TokenForm,
    residency::BorderPurpose, trust::issued_at,
};
use exequatur_verify::{
    jose::{
        JwkSet, PublicKey, SigningInput, UnverifiedJws, VerifiableAlgorithm, base64url,
        from_base64url, sha256,
    },
    status_list::StatusReference,
};
use serde_json::{Map, Value};

use crate::{
    authorization::Authorization,
    binding::Confirmation,
    seal::{SealKeys, UnsealError},
    signature_cache::GenuineJws,
};

pub use compact::CompactToken;
pub use opaque::{OpaqueOrigin, OpaqueToken, OpaqueUse};
pub use packed::PackedText;

/// Marks a token about which introspection returns more than the token contains.
const STORED_CLAIM: &str = "exq_stored";

/// The subject's home region, if a stand-in issued the token.
pub(crate) const HOME_CLAIM: &str = "exq_home";

/// The status reference in a stand-in's token. It is not `status`, because libraries would ask the
/// issuer for a list that does not exist.
pub(crate) const PRIVATE_STATUS_CLAIM: &str = "exq_status";

/// The longest time from `iat` to `exp` of a stand-in's token. It is in no status list, so only `exp` ends
/// it at a service that verifies offline.
pub const STAND_IN_TTL_MAX: Ttl = Ttl::from_seconds(120);

/// The maximum difference between the clocks of two regions, in seconds. The leader's clock is
/// between them.
pub(crate) const CLOCKS_APART_MAX: u64 = 2 * CLOCK_SECONDS_APART_MAX;

/// The number of calls between services that have led to the token for a border grant.
pub(crate) const CALLS_CLAIM: &str = "exq_calls";

/// `exq_profile` of a border grant, which distinguishes it from other tokens with the same `typ`.
pub const GRANT_PROFILE: &str = "border-grant";

/// A token's `jti`: 128 random bits in base64url, so unique over regions and restarts. The `txn` of
/// a chain of calls has the same form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenId([u8; 22]);

impl TokenId {
    /// Creates an id from 128 random bits.
    #[must_use]
    pub fn new(bytes: [u8; 16]) -> Self {
        let mut text = [0; 22];
        text.iter_mut().zip(base64url(&bytes).bytes()).for_each(|(to, byte)| *to = byte);
        Self(text)
    }

    /// Returns the `txn` of the chain of calls that begins with this token. It does not reveal the
    /// `jti`.
    pub(crate) fn chain(&self) -> Self {
        let digest = sha256(format!("txn {self}").as_bytes());
        Self::new(digest.first_chunk().copied().unwrap_or_default())
    }

    /// Reads the text of an id; `None` for a text of another form.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        from_base64url(text)?.try_into().ok().map(Self::new)
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        // Base64url is ASCII.
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Returns the key of the data that a region stores for a token: SHA-256 of the opaque token, or of
/// the `jti` with a prefix that no opaque token has.
#[must_use]
pub fn stored_id(token: &UnsignedToken, opaque: Option<&OpaqueToken>) -> [u8; 32] {
    match opaque {
        Some(opaque) => opaque.stored_id(),
        None => stored_id_for_jti(token.id.as_str()),
    }
}

/// Returns the key of the data that a region stores about the subject of a token that it is about
/// to issue. Introspection never finds this data.
///
/// The key depends on everything that is signed. So nothing is stored for a token that is forged
/// with a stolen signing key, even if it has the `jti` of a real one.
#[must_use]
pub fn stored_subject_id(input: &SigningInput, opaque: Option<&OpaqueToken>) -> [u8; 32] {
    subject_id(opaque.map_or(input.as_bytes(), |opaque| opaque.as_str().as_bytes()))
}

/// Returns the same key for the text of a presented token.
#[must_use]
pub fn presented_subject_id(token: &str) -> [u8; 32] {
    // An opaque token has no signature.
    let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
    subject_id(signed.as_bytes())
}

fn subject_id(content: &[u8]) -> [u8; 32] {
    sha256(&[b"subject ".as_slice(), content].concat())
}

fn stored_id_for_jti(token_id: &str) -> [u8; 32] {
    sha256(format!("jti {token_id}").as_bytes())
}

/// A token before it is signed.
#[derive(Clone)]
pub struct UnsignedToken {
    /// The kind of the token, which depends on its recipient.
    pub kind: TokenKind,
    /// `typ` of the header.
    pub typ: &'static str,
    /// The form in which the client receives the token.
    pub form: TokenForm,
    /// The issuer of the region whose service the token is for, also if a stand-in issues it.
    pub issuer: String,
    /// The subject's home region, if the issuing region is its stand-in (`exq_home`).
    pub home: Option<RegionId>,
    /// A person's pseudonym for the resource's sector or the other region, or a service's name. For a
    /// resource that keeps the provider's ids, it is the person's id.
    pub subject: String,
    /// The person's id at the provider (`provider_sub`), if the resource gets it.
    pub provider_subject: Option<String>,
    /// The resource that the token is for, or the issuer of the other region or server.
    pub audience: String,
    /// The service behind that server which an identity assertion is for.
    pub resource: Option<String>,
    /// The client that may use the token. In a border grant, this is its id in the other region.
    pub client: ClientId,
    /// The provider's id of the application that got the global token (`azp`), if the resource gets it.
    pub application: Option<String>,
    /// The true time of issue. `iat` is [earlier](exequatur_verify::jose::BACKDATING), except in a border grant.
    pub issued: UnixTime,
    /// The expiry time.
    pub expires: UnixTime,
    /// The `jti`.
    pub id: TokenId,
    /// The chain of calls that the token belongs to (`txn`); `None` if it can have no other token.
    pub txn: Option<TokenId>,
    /// Space-separated scopes; empty if the resource knows none.
    pub scope: String,
    /// The actor, which acts for the subject (RFC 8693 section 4.1).
    pub actor: Option<Value>,
    /// The authentication context class and time, where the resource asks for them.
    pub authentication: Authentication,
    /// True if the view of revocations was possibly incomplete (`exq_stale`).
    pub stale: bool,
    /// The token's status list index.
    pub status: StatusReference,
    /// The sealed data for regions: the claim `exq`.
    pub sealed: Value,
    /// The sealed digests of the parties that act for the subject: the claim `exq_act`.
    pub sealed_actors: Option<Value>,
    /// Claims that the region releases to this resource or region.
    pub claims: RegionalClaims,
    /// The purpose of a border crossing; `None` without one.
    pub purpose: Option<BorderPurpose>,
    /// The authorization details for the resource (RFC 9396).
    pub details: Vec<Detail>,
    /// The key that a user of the token must prove; `None` for a bearer token.
    pub bound_to: Option<Confirmation>,
}

/// The kind of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TokenKind {
    /// An access token for a resource of this region (RFC 9068).
    #[default]
    AccessToken,
    /// A grant for another region, which exchanges it for its own access token (RFC 7523 section
    /// 2.1).
    BorderGrant {
        /// The latest expiry time of that access token (`exq_until`).
        until: UnixTime,
        /// The number of calls between services that have led to that access token (`exq_calls`).
        calls: u8,
    },
    /// An assertion for an authorization server outside the federation, which exchanges it for its
    /// own token (draft-ietf-oauth-identity-assertion-authz-grant).
    IdentityAssertion,
}

impl TokenKind {
    /// Returns `typ` of the header, unless the recipient requires another one.
    #[must_use]
    pub const fn typ(&self) -> &'static str {
        match self {
            Self::AccessToken => TYP_ACCESS_TOKEN,
            Self::BorderGrant { .. } => TYP_BORDER_GRANT,
            Self::IdentityAssertion => TYP_IDENTITY_ASSERTION,
        }
    }
}

/// The context class and the time of the user's authentication (RFC 9068 section 2.2.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Authentication {
    /// `acr`
    pub acr: Option<String>,
    /// `auth_time`
    pub time: Option<UnixTime>,
}

impl fmt::Debug for UnsignedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnsignedToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// A verified token that a region issued.
#[derive(Clone)]
pub struct RegionalToken {
    payload: Arc<Map<String, Value>>,
    key: Option<String>,
    client_id: String,
    audience: String,
    token_id: String,
    expires: UnixTime,
    status: StatusReference,
    /// The region that has signed or stored the token; `None` until the token is opened.
    signer: Option<RegionNumber>,
    sealed: Result<Trailer, UnsealError>,
}

impl RegionalToken {
    /// Verifies an access token that `issuer` should have issued. Anything else is `None`: callers
    /// do not distinguish between malformed and foreign tokens.
    #[must_use]
    pub fn verify(jws: &UnverifiedJws, keys: &JwkSet, issuer: &str) -> Option<Self> {
        Self::verify_typ(jws, keys, &TYPS_ACCESS_TOKEN, issuer)
    }

    /// Verifies a border grant, as [`Self::verify`] does for access tokens.
    #[must_use]
    pub fn verify_grant(jws: &UnverifiedJws, keys: &JwkSet, issuer: &str) -> Option<Self> {
        Self::verify_typ(jws, keys, &[TYP_BORDER_GRANT], issuer)
    }

    /// Reads an access token that this node has signed, without verifying the signature again.
    #[must_use]
    pub fn from_genuine(jws: GenuineJws<'_>, issuer: &str) -> Option<Self> {
        Self::read(jws.jws(), &TYPS_ACCESS_TOKEN, issuer)
    }

    /// Returns the access token that `signer` has just issued, as a lookup of its text would: opened, and
    /// with its stored claims. That needs no parser, no decryption and no database.
    #[must_use]
    pub fn from_issued(issued: &Authorization, signer: RegionNumber) -> Option<Self> {
        let token = &issued.token;
        let key = (token.form != TokenForm::Opaque).then(|| issued.key.as_str());
        let mut made = Self::from_payload(Arc::new(token.to_payload()), key, &token.issuer)?;
        if token.form == TokenForm::Wrapped {
            made = made.complete(token.to_stored()?);
        }
        let made = Self { signer: Some(signer), sealed: Ok(issued.trailer.clone()), ..made };
        (token.kind == TokenKind::AccessToken).then_some(made)
    }

    fn verify_typ(jws: &UnverifiedJws, keys: &JwkSet, typs: &[&str], issuer: &str) -> Option<Self> {
        // A region's own keys always have `kid` and `alg`, so the header does not choose the
        // algorithm.
        let jwk = keys.select(Some(jws.kid()?))?;
        Self::verified(jws, &jwk.key, jwk.declared?, typs, issuer)
    }

    fn verified(
        jws: &UnverifiedJws,
        key: &PublicKey,
        algorithm: VerifiableAlgorithm,
        typs: &[&str],
        issuer: &str,
    ) -> Option<Self> {
        let read = Self::read(jws, typs, issuer)?;
        jws.verify(key, algorithm).ok()?;
        Some(read)
    }

    /// Reads a JWS whose signature was verified, or is verified before the result is returned.
    pub(crate) fn read(jws: &UnverifiedJws, typs: &[&str], issuer: &str) -> Option<Self> {
        // `typ` keeps the other JWTs of a region from counting as this kind (RFC 8725
        // section 3.11). `iss` separates the tokens of the regions that one node serves.
        if !typs.contains(&jws.typ()?) || jws.issuer() != Some(issuer) {
            return None;
        }
        Self::from_payload(jws.shared_payload(), Some(jws.kid()?), issuer)
    }

    /// Reads the stored payload of an opaque token of this region.
    #[must_use]
    pub fn from_stored(payload: &Map<String, Value>, issuer: &str) -> Option<Self> {
        Self::from_payload(Arc::new(payload.clone()), None, issuer)
    }

    fn from_payload(
        payload: Arc<Map<String, Value>>,
        key: Option<&str>,
        issuer: &str,
    ) -> Option<Self> {
        let text = |name: &str| payload.get(name)?.as_str().map(str::to_owned);
        let time = |name: &str| payload.get(name)?.as_u64().map(UnixTime::from_seconds);
        let status = match payload.get("status") {
            Some(claim) => StatusReference::from_claim(claim, issuer),
            None => StatusReference::from_private_claim(payload.get(PRIVATE_STATUS_CLAIM)?),
        };
        Some(Self {
            key: key.map(str::to_owned),
            client_id: text("client_id")?,
            audience: text("aud")?,
            token_id: text("jti")?,
            // The revocation of a border grant must outlast the tokens that were issued for it.
            expires: time("exp")?.max(time("exq_until").unwrap_or_default()),
            status: status?,
            payload,
            signer: None,
            sealed: Err(UnsealError::Untried),
        })
    }

    /// Returns the id of the signing key, so that a cached token can be checked against the
    /// region's current keys. `None` for an opaque token, which has no signature.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref()
    }

    /// Returns the key of the stored claims that the token does not contain; `None` if it contains
    /// all, or has been [completed](Self::complete).
    #[must_use]
    pub fn stored_id(&self) -> Option<[u8; 32]> {
        self.payload.contains_key(STORED_CLAIM).then(|| stored_id_for_jti(&self.token_id))
    }

    /// Adds the stored claims. They never replace claims of the token itself.
    #[must_use]
    pub fn complete(mut self, stored: Map<String, Value>) -> Self {
        let payload = Arc::make_mut(&mut self.payload);
        payload.remove(STORED_CLAIM);
        for (name, value) in stored {
            payload.entry(name).or_insert(value);
        }
        self
    }

    /// Opens the first block of a token that this region has signed or stored. [`Self::sealed`]
    /// returns the result.
    #[must_use]
    pub fn open(self, keys: &SealKeys) -> Self {
        self.open_signed_by(keys.region, keys)
    }

    /// Opens the first block of a token of either side of a failover. `signer` is the region that
    /// owns the key, by the ledger. Both sides write the same `iss`, and can write any claim and any
    /// trailer, so only the key says whose status reference and whose cut-off apply.
    #[must_use]
    pub fn open_signed_by(mut self, signer: RegionNumber, keys: &SealKeys) -> Self {
        self.signer = Some(signer);
        self.sealed = keys.open(None, &self.payload).and_then(|trailer| {
            let is_sound = if signer == keys.home {
                self.has_marks_of_stand_in() == [false; 3]
            } else {
                // A stand-in serves no guests, and derives tokens only from its own.
                self.has_marks_of_stand_in() == [true; 3]
                    && trailer.rule.is_none()
                    && [trailer.home, trailer.client.region] == [Some(keys.home); 2]
                    && trailer.ancestors.items().iter().all(|ancestor| ancestor.region == signer)
            };
            if is_sound { Ok(trailer) } else { Err(UnsealError::OtherSigner) }
        });
        self
    }

    /// Returns each of the ways in which the claims of a stand-in differ from those of its home region.
    fn has_marks_of_stand_in(&self) -> [bool; 3] {
        let has = |name| self.payload.contains_key(name);
        [has(HOME_CLAIM), has(PRIVATE_STATUS_CLAIM), !has("status")]
    }

    /// Opens the block that is sealed for this region in a token of region `source`.
    pub(crate) fn open_from(mut self, source: RegionNumber, keys: &SealKeys) -> Self {
        self.signer = Some(source);
        self.sealed = keys.open(Some(source), &self.payload);
        self
    }

    /// Returns the region that has issued the token, or `None` if the token was not opened.
    #[must_use]
    pub const fn signer(&self) -> Option<RegionNumber> {
        self.signer
    }

    /// Returns whether the token says that a stand-in has issued it. If its [trailer](Self::sealed)
    /// has opened, that agrees with the owner of the key.
    #[must_use]
    pub fn is_of_stand_in(&self) -> bool {
        self.payload.contains_key(HOME_CLAIM)
    }

    /// Returns whether the subject has come over a border.
    #[must_use]
    pub fn is_of_guest(&self) -> bool {
        self.sealed.as_ref().is_ok_and(|trailer| trailer.rule.is_some())
    }

    /// Returns the client that the token names.
    #[must_use]
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Returns whether this region issued the token to `client`. The trailer decides, because a border
    /// grant names the client by its id in the other region.
    #[must_use]
    pub fn is_issued_to(&self, client: &ClientId) -> bool {
        self.sealed.as_ref().is_ok_and(|trailer| trailer.client.number == client.number())
    }

    /// Returns the resource that the token is for.
    #[must_use]
    pub fn audience(&self) -> &str {
        &self.audience
    }

    /// Returns the `jti`.
    #[must_use]
    pub fn token_id(&self) -> &str {
        &self.token_id
    }

    /// Returns the expiry time. For a border grant, it is the latest expiry time of a token issued
    /// for it.
    #[must_use]
    pub const fn expires(&self) -> UnixTime {
        self.expires
    }

    /// Returns the time from which regions no longer accept the token. That is before
    /// [`Self::expires`] if a stand-in has issued a longer token than it may. A revocation must
    /// still last until the expiry, because other verifiers know only `exp`.
    pub(crate) fn accepted_until(&self) -> UnixTime {
        if !self.is_of_stand_in() {
            return self.expires;
        }
        self.expires.min(issued_at(&self.payload).unwrap_or_default().plus(STAND_IN_TTL_MAX))
    }

    /// Returns the period in which regions accept the token. It has a beginning only if a stand-in has
    /// issued the token: the limit on the lifetime counts from `iat`, so one that is later than the
    /// stand-in's clock can be would prolong it.
    pub(crate) fn accepted(&self) -> Range<UnixTime> {
        let issued = issued_at(&self.payload).filter(|_| self.is_of_stand_in()).unwrap_or_default();
        let from = issued.seconds().saturating_sub(CLOCKS_APART_MAX);
        UnixTime::from_seconds(from)..self.accepted_until()
    }

    /// Returns the token's status list index.
    #[must_use]
    pub const fn status(&self) -> StatusReference {
        self.status
    }

    /// Returns the data that is sealed for this region.
    ///
    /// # Errors
    /// The trailer could not be opened. The token may then be forged, its revocation state is
    /// unknown, and it must not be accepted.
    pub const fn sealed(&self) -> Result<&Trailer, UnsealError> {
        match &self.sealed {
            Ok(trailer) => Ok(trailer),
            Err(error) => Err(*error),
        }
    }

    /// Returns the attributes that a revocation can match.
    #[must_use]
    pub fn revocable(&self) -> RevocableToken<'_> {
        let token = match &self.sealed {
            Ok(trailer) => RevocableToken::from_trailer(self.status, trailer),
            Err(_) => RevocableToken::from_status(self.status),
        };
        RevocableToken { issuer: self.signer, ..token }
    }

    /// Returns the payload, for the resource that the token names.
    #[must_use]
    pub fn payload(&self) -> &Map<String, Value> {
        &self.payload
    }
}

impl fmt::Debug for RegionalToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegionalToken(redacted)")
    }
}
