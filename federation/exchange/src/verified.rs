//! Global tokens in three stages: parsed, verified, admitted.
//!
//! An [`UnverifiedJws`] becomes a [`VerifiedToken`] only by a signature check with a key of the
//! exact issuer. It becomes [`AdmittedToken`] only if it has the declared type, is valid now, is
//! intended for this federation, and its subject's home region is this one. The home region is
//! checked before any other claim of a user is read.

mod assertion;
mod home;
mod introspected;
mod kind;
mod logout;
mod mismatch;
mod presented;
mod refusals;

use std::sync::Arc;

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal, RefusalCause},
    time::UnixTime,
};
use exequatur_policy::{
    claims::{GlobalClaims, Pointer},
    region_policy::RegionPolicy,
    trust::{Provider, TimeFault, check_expiry, check_times},
};
use exequatur_verify::jose::{
    JwkSet, JwsError, PublicKey, UnverifiedJws, VerifiableAlgorithm, VerificationError,
    numeric_date,
};
use serde_json::Value;

use self::{
    home::{at_home, is_service},
    kind::check_kind,
    refusals::Ids,
};
use crate::{binding::KeyBinding, cause};

pub(crate) use self::{
    assertion::admit_assertion,
    home::is_token_of_service,
    logout::{AHEAD_MAX, LOGGED_OUT, has_audience},
};
pub use self::{
    assertion::{is_identity_assertion, resources_of_assertion},
    introspected::NoAnswer,
    logout::{Logout, LogoutFault, RefusedLogout, logged_out, takes_logouts},
    mismatch::Mismatch,
    presented::{PresentedToken, TokenFacts},
};

/// Longest accepted subject, in bytes (OpenID Connect Core section 2 allows 255 characters).
pub const SUBJECT_BYTES_MAX: usize = 255;
/// Longest accepted name of a service or a client, in bytes (SPIFFE ID section 2.3).
const SERVICE_BYTES_MAX: usize = 2_048;
/// Longest accepted id of a session, in bytes. No standard has a limit, and a UUID has 36.
const SESSION_BYTES_MAX: usize = 1_024;

/// The cause for a token whose session has ended.
const SESSION_ENDED: &str = "`session_expiry` has passed, or is not a number of seconds";

/// A global token whose signature was checked. It can be kept and presented again: every use checks
/// again that the issuer still publishes the key and that the token is valid now.
#[derive(Clone, Debug)]
pub struct VerifiedToken {
    digest: [u8; 32],
    issuer: String,
    kid: Option<String>,
    /// The key that verified the signature. `None` if no signature was checked, and the token
    /// cannot be verified again.
    verified_by: Option<(PublicKey, VerifiableAlgorithm)>,
    typ: Option<String>,
    claims: GlobalClaims,
}

impl VerifiedToken {
    /// Returns SHA-256 of the token's text.
    #[must_use]
    pub const fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Returns the exact issuer.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the payload.
    #[must_use]
    pub const fn claims(&self) -> &GlobalClaims {
        &self.claims
    }

    /// Returns `expires`, or the end of the session that the provider allows if that is earlier:
    /// `session_expiry` (OpenID Connect Enterprise Extensions 1.0 section 2.1). A session whose end
    /// cannot be read has ended.
    pub(crate) fn within_session(&self, expires: UnixTime) -> UnixTime {
        let end = self.claims.members().get("session_expiry").filter(|end| !end.is_null());
        end.map_or(expires, |end| numeric_date(end).unwrap_or_default().min(expires))
    }

    /// Returns the key that has verified the signature, if one was checked.
    pub(crate) fn signing_key(&self) -> Option<&PublicKey> {
        self.verified_by.as_ref().map(|(key, _)| key)
    }

    /// Returns `typ` of the header.
    pub(crate) fn typ(&self) -> Option<&str> {
        self.typ.as_deref()
    }

    /// Creates a token from data that this region stored after it had verified the token. The
    /// signature is not checked again.
    pub(crate) fn from_stored(
        digest: [u8; 32],
        issuer: &str,
        typ: Option<String>,
        claims: GlobalClaims,
    ) -> Self {
        Self { digest, issuer: issuer.to_owned(), kid: None, verified_by: None, typ, claims }
    }

    fn read(
        jws: UnverifiedJws,
        provider: &Provider,
        verified_by: Option<(PublicKey, VerifiableAlgorithm)>,
    ) -> Self {
        Self {
            digest: jws.digest(),
            issuer: provider.iss.clone(),
            kid: jws.kid().map(str::to_owned),
            verified_by,
            typ: jws.short_typ(),
            claims: GlobalClaims::new(jws.into_payload()),
        }
    }

    /// Checks that the issuer still publishes the key that verified the signature, and that the
    /// region still accepts the algorithm.
    fn check_key(&self, provider: &Provider, keys: &JwkSet) -> Result<(), VerificationError> {
        let (key, algorithm) = self.verified_by.as_ref().ok_or(VerificationError::KeyUnknown)?;
        if !provider.algorithms.contains(algorithm) {
            return Err(VerificationError::Algorithm);
        }
        let mut named = keys.named(self.kid.as_deref());
        let is_published = named.any(|jwk| jwk.key == *key && jwk.verifies(*algorithm));
        if is_published { Ok(()) } else { Err(VerificationError::KeyUnknown) }
    }
}

/// The keys of the issuer that a presented token claims.
#[derive(Clone, Debug)]
pub enum IssuerKeys {
    /// The issuer's current set.
    Available(Arc<JwkSet>),
    /// The set is not available now.
    Unavailable,
}

/// The role of a token in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenRole {
    /// `subject_token`
    Subject,
    /// `actor_token`
    Actor,
}

/// A verified token that may be acted on in this region.
#[derive(Clone, Debug)]
pub struct AdmittedToken<'policy> {
    /// The provider that issued the token.
    pub provider: &'policy Provider,
    /// The token.
    pub token: Arc<VerifiedToken>,
    /// The expiry time of the token, or of the stored login.
    pub expires: UnixTime,
    /// The subject: a user or a service.
    pub party: Party,
    /// The declared type of the token.
    pub kind: TokenType,
    /// The key that a user of the token must prove.
    pub bound: KeyBinding,
}

/// The subject of a token: a user or a service.
#[derive(Clone, PartialEq, Eq)]
pub enum Party {
    /// A person, by the subject's value at the issuer.
    Person(String),
    /// A service, by its client id at the issuer.
    Service(String),
}

impl Party {
    /// Returns the party's value at the issuer. For a person, it is personal data.
    #[must_use]
    pub fn value(&self) -> &str {
        let (Self::Person(value) | Self::Service(value)) = self;
        value
    }
}

impl std::fmt::Debug for Party {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Person(_) => "Person(redacted)",
            Self::Service(_) => "Service(redacted)",
        })
    }
}

impl AdmittedToken<'_> {
    /// Returns the expiry time of this token or of the actor token, whichever is earlier.
    pub(crate) fn expires_with(&self, actor: Option<&AdmittedToken<'_>>) -> UnixTime {
        actor.map_or(self.expires, |actor| self.expires.min(actor.expires))
    }

    /// Returns the token's audience, from the claim in which the provider puts it.
    pub fn audience(&self) -> impl Iterator<Item = &str> {
        token_audience(self.provider, self.kind, self.token.claims())
    }

    /// Returns the client that got the token from the provider.
    pub(crate) fn authorized_party(&self) -> Option<&str> {
        self.token.claims().first_text(&self.provider.profile.client)
    }

    /// Returns the [authorized party](Self::authorized_party), if it can be `azp` of a regional token. Some
    /// providers write a person's id there, which a service with pseudonyms must not learn.
    pub(crate) fn application(&self) -> Option<&str> {
        let is_person = |id: &str| matches!(&self.party, Party::Person(own) if own == id);
        self.authorized_party().filter(|id| !id.is_empty() && !is_person(id))
    }

    /// Returns the login session at the provider, if it names one.
    #[must_use]
    pub fn session(&self) -> Option<&str> {
        session(self.provider, self.token.claims()).and_then(Value::as_str)
    }

    /// Returns the scopes of the token.
    #[must_use]
    pub fn scopes(&self) -> Vec<&str> {
        match self.token.claims().first(&self.provider.profile.scope) {
            Some(Value::String(list)) => list.split(' ').filter(|s| !s.is_empty()).collect(),
            Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        }
    }
}

/// Verifies and admits a presented token.
///
/// INVARIANT: until `at_home` succeeds, nothing is read but `iss`, `aud`, `exp`, the home member,
/// and the marks by which the profile distinguishes kinds of tokens, and people from services.
///
/// # Errors
/// The refusal for the first check that fails; its id names the role.
pub fn admit(
    policy: &RegionPolicy,
    role: TokenRole,
    kind: TokenType,
    token: TokenFacts,
    now: UnixTime,
) -> Result<AdmittedToken<'_>, Refusal> {
    let ids = Ids::for_role(role);
    let (provider, token) = verify(policy, token, &ids)?;
    admit_verified(policy, &ids, kind, provider, token, now)
}

/// Returns the refusal of a subject token that cannot be parsed.
pub(crate) fn unreadable(fault: JwsError) -> Refusal {
    Ids::for_role(TokenRole::Subject).parse_refusal(fault)
}

/// Admits a subject token without verifying its signature. Only for rehearsals, which issue
/// nothing.
pub(crate) fn admit_unsigned(
    policy: &RegionPolicy,
    kind: TokenType,
    read: Result<UnverifiedJws, JwsError>,
    now: UnixTime,
) -> Result<AdmittedToken<'_>, Refusal> {
    let ids = Ids::for_role(TokenRole::Subject);
    let jws = read.map_err(|fault| ids.parse_refusal(fault))?;
    let provider = policy.providers.get(jws.issuer().unwrap_or_default());
    let provider =
        provider.ok_or_else(|| ids.untrusted.because(cause::for_unknown_issuer(policy)))?;
    if !provider.algorithms.contains(&jws.claimed_algorithm()) {
        return Err(ids.algorithm.because(cause::for_algorithm(&provider.algorithms)));
    }
    let token = VerifiedToken::read(jws, provider, None);
    admit_verified(policy, &ids, kind, provider, Arc::new(token), now)
}

/// Admits a stored token by the current policy. The caller has already checked who may use it.
pub(crate) fn admit_kept(
    policy: &RegionPolicy,
    kind: TokenType,
    token: Arc<VerifiedToken>,
    expires: UnixTime,
) -> Result<AdmittedToken<'_>, Refusal> {
    let ids = Ids::for_role(TokenRole::Subject);
    let provider = policy.providers.get(token.issuer());
    let provider =
        provider.ok_or_else(|| ids.untrusted.because(cause::for_unknown_issuer(policy)))?;
    // A stored login outlives its global token, so the token's times are not checked.
    let service = check_addressing(policy, &ids, kind, provider, &token, |_| Ok(()))?;
    let party = party(provider, token.claims(), service);
    let party = party.map_err(|cause| ids.claims.because(cause))?;
    Ok(AdmittedToken { provider, token, expires, party, kind, bound: KeyBinding::No })
}

/// Returns the value that names the subject of a provider's token. If the subject's home region is
/// another one, the value is not read, and the token is refused later. An identity assertion is
/// always for a person, although it names a client as the tokens of services do.
pub(crate) fn subject_at_home<'c>(
    policy: &RegionPolicy,
    issuer: &str,
    claims: &'c GlobalClaims,
    is_assertion: bool,
) -> Option<&'c str> {
    let provider = policy.providers.get(issuer)?;
    let service = !is_assertion && is_service(provider, claims).ok()?;
    at_home(policy, provider, claims, service).ok()?;
    let profile = &provider.profile;
    claims.first_text(if service { profile.service_name() } else { &profile.subject })
}

/// Checks that a token has the declared type and is meant for this federation, and that its
/// subject's home region is this one. Returns whether the subject is a service.
fn check_addressing(
    policy: &RegionPolicy,
    ids: &Ids,
    kind: TokenType,
    provider: &Provider,
    token: &VerifiedToken,
    in_time: impl FnOnce(&GlobalClaims) -> Result<(), Refusal>,
) -> Result<bool, Refusal> {
    let claims = token.claims();
    check_kind(provider, kind, token.typ.as_deref(), claims.members())
        .map_err(|fault| ids.kind.because(fault.cause()))?;
    in_time(claims)?;
    let ours =
        token_audience(provider, kind, claims).any(|a| provider.audience.iter().any(|o| o == a));
    let unnamed = provider.audience_optional && claims.first(&provider.profile.audience).is_none();
    if !ours && !unnamed {
        let accepted = cause::format_names(&provider.audience);
        let text = format!("the audience is not in `audience` of the `[[provider]]`: {accepted}");
        let members = audience_members(provider, kind);
        return Err(ids
            .audience
            .because(RefusalCause::from(text).at(members))
            .with_remedy(provider.remedies.audience));
    }
    let service = is_service(provider, claims)?;
    at_home(policy, provider, claims, service)?;
    Ok(service)
}

fn admit_verified<'policy>(
    policy: &'policy RegionPolicy,
    ids: &Ids,
    kind: TokenType,
    provider: &'policy Provider,
    token: Arc<VerifiedToken>,
    now: UnixTime,
) -> Result<AdmittedToken<'policy>, Refusal> {
    let service = check_addressing(policy, ids, kind, provider, &token, |claims| {
        // Only `exp` may be read before the home region is known: see `admit`.
        check_expiry(claims.members(), now)
            .map(drop)
            .map_err(|fault| ids.time_refusal(fault, provider))
    })?;
    let claims = token.claims();
    // RFC 9068 section 2.2 and OpenID Connect Core section 2 both require `iat`. Without it, the
    // lifetime of the token is unknown.
    if !claims.members().contains_key("iat") {
        return Err(ids.time_refusal(TimeFault::Missing("iat"), provider));
    }
    let expires = check_times(claims.members(), now, provider.clock_slack, provider.lifetime_max)
        .map_err(|fault| ids.time_refusal(fault, provider))?;
    let expires = token.within_session(expires);
    if expires <= now {
        return Err(ids.expired.because(SESSION_ENDED));
    }
    let party = party(provider, claims, service).map_err(|cause| {
        let is_named = service || claims.first(&provider.profile.subject).is_some();
        if is_named {
            ids.claims.because(cause)
        } else {
            ids.nameless.because(cause).with_remedy(provider.remedies.subject)
        }
    })?;
    let bound = KeyBinding::from_claims(claims.members());
    Ok(AdmittedToken { provider, token, expires, party, kind, bound })
}

fn verify<'policy>(
    policy: &'policy RegionPolicy,
    TokenFacts { presented, keys }: TokenFacts,
    ids: &Ids,
) -> Result<(&'policy Provider, Arc<VerifiedToken>), Refusal> {
    let untrusted = || ids.untrusted.because(cause::for_unknown_issuer(policy));
    if let PresentedToken::Read(Err(fault)) = &presented {
        return Err(ids.parse_refusal(*fault));
    }
    if let PresentedToken::Introspected(token) = presented {
        let inactive = "the provider's introspection response says that the token is not active";
        let token = token.ok_or_else(|| {
            let remedy =
                policy.introspected_provider().map_or("", |provider| provider.remedies.inactive);
            ids.expired.because(inactive).with_remedy(remedy)
        })?;
        let provider =
            policy.providers.get(token.issuer()).filter(|provider| provider.introspected);
        return Ok((provider.ok_or_else(untrusted)?, token));
    }
    let issuer = presented.issuer().unwrap_or_default();
    let provider = policy.providers.get(issuer).ok_or_else(untrusted)?;
    // A valid signature must not get round the provider's answer that the token is not active.
    if provider.introspected {
        let text = "the provider's tokens are accepted by introspection, not by their signature";
        return Err(ids.untrusted.because(text));
    }
    let Some(IssuerKeys::Available(keys)) = &keys else {
        return Err(refusal::ISSUER_KEYS_UNAVAILABLE.into());
    };
    match presented {
        PresentedToken::Known(token) | PresentedToken::Verified(token) => {
            // The token may come from a cache, and the provider may have withdrawn its key since.
            let checked = token.check_key(provider, keys);
            let because = |fault| cause::for_key(fault, &provider.algorithms);
            checked.map_err(|fault| ids.signature_refusal(fault, because(fault)))?;
            Ok((provider, token))
        }
        PresentedToken::Introspected(_) => Err(ids.untrusted.into()),
        PresentedToken::Read(read) => {
            let jws = read.map_err(|fault| ids.parse_refusal(fault))?;
            let token = signed_by(jws, provider, keys);
            let token = token.map_err(|(fault, cause)| ids.signature_refusal(fault, cause))?;
            Ok((provider, Arc::new(token)))
        }
    }
}

/// Verifies a token with its provider's keys. An error consists of the fault and the cause of the
/// refusal.
pub(crate) fn signed_by(
    jws: UnverifiedJws,
    provider: &Provider,
    keys: &JwkSet,
) -> Result<VerifiedToken, (VerificationError, RefusalCause)> {
    let accepted = &provider.algorithms;
    let (key, algorithm) = keys
        .verify(&jws, accepted)
        .map_err(|fault| (fault, cause::for_signature(fault, &jws, accepted, keys)))?;
    let verified_by = (key.clone(), algorithm);
    Ok(VerifiedToken::read(jws, provider, Some(verified_by)))
}

fn token_audience<'c>(
    provider: &Provider,
    kind: TokenType,
    claims: &'c GlobalClaims,
) -> impl Iterator<Item = &'c str> + use<'c> {
    let found = match kind {
        TokenType::AccessToken | TokenType::Jwt => claims.first(&provider.profile.audience),
        TokenType::IdToken => claims.members().get("aud"),
    };
    let (one, many) = match found {
        Some(Value::String(one)) => (Some(one.as_str()), None),
        // RFC 7519 section 4.1.3 allows only strings. An array with other values is no audience.
        Some(Value::Array(many)) if many.iter().all(Value::is_string) => (None, Some(many)),
        _ => (None, None),
    };
    one.into_iter().chain(many.into_iter().flatten().filter_map(Value::as_str))
}

/// Returns the members that [`token_audience`] reads.
fn audience_members(provider: &Provider, kind: TokenType) -> Vec<&str> {
    match kind {
        TokenType::AccessToken | TokenType::Jwt => {
            provider.profile.audience.iter().map(Pointer::as_str).collect()
        }
        TokenType::IdToken => vec!["/aud"],
    }
}

/// Returns the first value that names a session. `null` and an empty text name none.
fn session<'c>(provider: &Provider, claims: &'c GlobalClaims) -> Option<&'c Value> {
    let mut values = provider.profile.session.iter().filter_map(|at| claims.at(at));
    values.find(|value| !value.is_null() && *value != "")
}

/// Returns the subject of a token, or the reason why the token names none.
fn party(provider: &Provider, claims: &GlobalClaims, service: bool) -> Result<Party, RefusalCause> {
    let text = |pointers: &[Pointer], bytes_max: usize| -> Result<String, String> {
        let places = || cause::format_names(pointers);
        let found = claims.first(pointers);
        let found = found.ok_or_else(|| format!("the token has no subject at {}", places()))?;
        let text = found.as_str().filter(|text| (1..=bytes_max).contains(&text.len()));
        text.map(str::to_owned).ok_or_else(|| {
            format!("the subject at {} is not a text of 1 to {bytes_max} bytes", places())
        })
    };
    let profile = &provider.profile;
    // The tenants of a provider may share its keys, so the token must name the tenant of its
    // issuer.
    if let (Some(at), Some(tenant)) = (&profile.tenant, &provider.tenant)
        && claims.at(at).and_then(Value::as_str) != Some(tenant)
    {
        let text = format!("`{at}` is not the tenant of the issuer, `{tenant}`");
        return Err(RefusalCause::from(text).at([at.as_str()]));
    }
    // No logout and no revocation could end such a session.
    let is_id = |session: &Value| session.as_str().is_some_and(|id| id.len() <= SESSION_BYTES_MAX);
    if !session(provider, claims).is_none_or(is_id) {
        let places = cause::format_names(&profile.session);
        let text = format!(
            "the session at {places} is not a text of at most {SESSION_BYTES_MAX} bytes; correct \
             `profile.session`"
        );
        return Err(RefusalCause::from(text).at(profile.session.iter().map(Pointer::as_str)));
    }
    if claims.first_text(&profile.client).is_some_and(|id| id.len() > SERVICE_BYTES_MAX) {
        let places = cause::format_names(&profile.client);
        return Err(RefusalCause::from(format!(
            "the client at {places} has more than {SERVICE_BYTES_MAX} bytes; correct `profile.client`"
        )));
    }
    let party = if service {
        text(profile.service_name(), SERVICE_BYTES_MAX).map(Party::Service)
    } else {
        text(&profile.subject, SUBJECT_BYTES_MAX).map(Party::Person)
    };
    party.map_err(RefusalCause::from)
}
