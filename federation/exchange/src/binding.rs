//! Sender-constrained tokens: a stolen token is useless without its key.
//!
//! A request proves possession of a key by a DPoP proof (RFC 9449) or by the certificate of its TLS
//! connection (RFC 8705). The issued token is bound to that key (`cnf`). A bound subject token is
//! never exchanged for an unbound token.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use exequatur_core::{
    refusal::{self, Refusal, RefusalCause},
    time::{Ttl, UnixTime},
};
use exequatur_verify::jose::{KeyId, Proof, ProofRequest, base64url, from_base64url};
use serde_json::{Map, Value, json};

use crate::{
    seal::{DigestKey, Versions},
    single_use::{Replay, replay_key},
};

/// Lifetime of a nonce, and thus of a proof that was created in advance.
const NONCE_TTL: Ttl = Ttl::from_seconds(300);
/// Largest accepted difference between the clocks of client and region, or of two nodes. The nonce
/// contains the time.
pub(crate) const CLIENT_CLOCK_SLACK: Ttl = Ttl::from_seconds(300);
/// Largest accepted difference between this node's clock and the time of a proof for a service.
/// Services do not issue nonces, so the caller remembers the proofs of this time.
const SERVICE_CLOCK_SLACK: Ttl = Ttl::from_seconds(60);

/// The members of `cnf` that bind a token: IANA's JWT Confirmation Methods, the SHA-1 form of a
/// certificate's digest, and Token Binding.
const CONFIRMATION_METHODS: [&str; 9] =
    ["jkt", "jku", "jwe", "jwk", "kid", "osc", "tbh", "x5t", "x5t#S256"];

/// The values that a proof is checked against.
#[derive(Clone, Copy, Debug)]
pub struct ProofFacts<'a> {
    /// The method of the request.
    pub method: &'static str,
    /// The URI of the endpoint, as published in the metadata.
    pub uri: &'a str,
    /// The current time.
    pub now: UnixTime,
    /// The keys of the region's nonces.
    pub nonces: &'a Versions<DigestKey>,
}

/// A key whose possession the sender of a request has proved.
#[derive(Clone, PartialEq, Eq)]
pub struct ProvedKey {
    /// Issued tokens are bound to this key.
    pub confirmation: Confirmation,
    /// The replay entry of the proof; `None` for a certificate.
    pub replay: Option<Replay>,
}

/// The reference to a key in a token: the claim `cnf` (RFC 7800 section 3.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// `jkt`: the key's RFC 7638 thumbprint (RFC 9449 section 6.1).
    Key(KeyId),
    /// `x5t#S256`: SHA-256 of the certificate, in base64url (RFC 8705 section 3.1).
    Certificate(String),
}

impl Confirmation {
    const KEY: &str = "jkt";
    const CERTIFICATE: &str = "x5t#S256";

    /// Returns the reference to a certificate, given SHA-256 of its DER form.
    #[must_use]
    pub fn from_certificate_digest(sha256: &[u8; 32]) -> Self {
        Self::Certificate(base64url(sha256))
    }

    /// Returns the value of `cnf`.
    #[must_use]
    pub fn to_claim(&self) -> Value {
        match self {
            Self::Key(thumbprint) => json!({Self::KEY: thumbprint}),
            Self::Certificate(thumbprint) => json!({Self::CERTIFICATE: thumbprint}),
        }
    }
}

impl fmt::Debug for ProvedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProvedKey(redacted)")
    }
}

/// Checks the DPoP proof of a request (RFC 9449 section 4.3). Returns `None` if there is no proof.
///
/// # Errors
/// Returns the refusal. A nonce that is missing, too old or from another region has its own
/// refusal, so that the client can retry.
pub fn prove(proofs: &[&str], facts: &ProofFacts<'_>) -> Result<Option<ProvedKey>, Refusal> {
    let Some(proof) = read(proofs)? else { return Ok(None) };
    let ProofFacts { method, uri, now, nonces } = *facts;
    let request = ProofRequest { method, url: uri, token: None, now };
    let (jti, issued) = proof.check(&request, CLIENT_CLOCK_SLACK).map_err(|fault| {
        // The URL of the endpoint is public, unlike that of a request to a service.
        let is_url = fault.member == "`htu`";
        let text = if is_url { format!("`htu` is not `{uri}`") } else { fault.to_string() };
        refusal::PROOF_INVALID.because(text)
    })?;
    // The nonce shows that the proof was not made in advance (RFC 9449 section 11.2). The proof is
    // useless once its nonce has expired, so the replay entry can expire then too.
    let expires = proof.nonce().and_then(|nonce| nonce_expiry(nonce, nonces, now));
    Ok(Some(proved_key(&proof.key, jti, issued, expires.ok_or(refusal::PROOF_NONCE_NEEDED)?)))
}

/// Checks the DPoP proof of a request to a service (RFC 9449 section 7). Returns `None` if there is
/// no proof.
pub(crate) fn prove_to_service(
    proofs: &[&str],
    request: &ProofRequest<'_>,
) -> Result<Option<ProvedKey>, Refusal> {
    let Some(proof) = read(proofs)? else { return Ok(None) };
    let checked = proof.check(request, SERVICE_CLOCK_SLACK);
    let (jti, issued) = checked.map_err(|fault| {
        let time = (fault.member == "`iat`").then_some("/iat");
        refusal::PROOF_INVALID.because(RefusalCause::from(fault.to_string()).at(time))
    })?;
    Ok(Some(proved_key(&proof.key, jti, issued, issued.plus(SERVICE_CLOCK_SLACK))))
}

/// Reads the only proof of a request.
fn read(proofs: &[&str]) -> Result<Option<Proof>, Refusal> {
    let proof = match proofs {
        [] => return Ok(None),
        [proof] => Proof::read(proof),
        // RFC 9449 section 4.3 allows only one.
        _ => return Err(refusal::PROOF_INVALID.because("the request has several `DPoP` headers")),
    };
    proof.map(Some).map_err(|fault| refusal::PROOF_INVALID.because(fault.to_string()))
}

/// Returns the key that a proof has proved. The proof is refused from `expires` on.
fn proved_key(thumbprint: &KeyId, jti: &str, issued: UnixTime, expires: UnixTime) -> ProvedKey {
    // The thumbprint is part of the key, so one sender cannot use up the `jti` of another.
    let key = replay_key("dpop", thumbprint.as_str(), jti);
    let replay =
        Some(Replay { key, made_at: Some(issued), expires, refusal: refusal::PROOF_REPLAYED });
    ProvedKey { confirmation: Confirmation::Key(thumbprint.clone()), replay }
}

/// Returns a nonce for the next proof (RFC 9449 section 8), or a challenge for the next proof of an
/// attested client. It contains the time, and only nodes of this region can check it.
#[must_use]
pub fn nonce(keys: &Versions<DigestKey>, now: UnixTime) -> String {
    let time = now.seconds().to_be_bytes();
    let (_, key) = keys.newest();
    base64url(&[time.as_slice(), &key.nonce(time)].concat())
}

/// Returns the expiry time of a nonce, or `None` if the nonce has expired or is not from this
/// region.
pub(crate) fn nonce_expiry(
    nonce: &str,
    keys: &Versions<DigestKey>,
    now: UnixTime,
) -> Option<UnixTime> {
    let bytes = from_base64url(nonce)?;
    let (time, tag) = bytes.split_first_chunk::<8>()?;
    let made = UnixTime::from_seconds(u64::from_be_bytes(*time));
    let expires = made.plus(NONCE_TTL);
    let in_time = now < expires && made <= now.plus(CLIENT_CLOCK_SLACK);
    // Another node may have made the nonce with an older key. The comparison takes constant time,
    // because the tag is an HMAC.
    let ours = keys.all().any(|key| verify_slices_are_equal(&key.nonce(*time), tag).is_ok());
    (in_time && ours).then_some(expires)
}

/// Returns the `token_type` of a token (RFC 6749 section 7.1, RFC 9449 section 5). A token that is
/// bound to a certificate is sent as a bearer token (RFC 8705 section 3).
#[must_use]
pub const fn token_type(bound_to: Option<&Confirmation>) -> &'static str {
    match bound_to {
        Some(Confirmation::Key(_)) => "DPoP",
        Some(Confirmation::Certificate(_)) | None => "Bearer",
    }
}

/// The key that a token is bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyBinding {
    /// A bearer token: no key is needed to use it.
    No,
    /// The token is bound to this key.
    To(Confirmation),
    /// The token has a binding that this release does not support.
    Otherwise,
}

impl KeyBinding {
    /// Reads the claim `cnf` of a token.
    #[must_use]
    pub fn from_claims(payload: &Map<String, Value>) -> Self {
        let Some(confirmation) = payload.get("cnf") else { return Self::No };
        // Unknown members are ignored (RFC 7800 section 3.1). A token with two bindings requires
        // proof of both, which is not supported, and one with none that is known is no bearer token.
        let members = confirmation.as_object().filter(|members| {
            let is_used = |name: &&str| members.get(*name).is_some_and(|value| !value.is_null());
            CONFIRMATION_METHODS.into_iter().filter(is_used).count() == 1
        });
        let text = |name: &str| members?.get(name)?.as_str();
        let key = text(Confirmation::KEY).map(|text| Confirmation::Key(KeyId::new(text)));
        let certificate = || {
            text(Confirmation::CERTIFICATE).map(|text| Confirmation::Certificate(text.to_owned()))
        };
        key.or_else(certificate).map_or(Self::Otherwise, Self::To)
    }

    /// Returns the key, or `None` for a bearer token or an unsupported binding.
    #[must_use]
    pub const fn to(&self) -> Option<&Confirmation> {
        if let Self::To(confirmation) = self { Some(confirmation) } else { None }
    }

    /// Returns whether a request that proved this key may use the token.
    #[must_use]
    pub fn is_held(&self, proved: Option<&ProvedKey>) -> bool {
        match self {
            Self::No => true,
            Self::To(confirmation) => proved.is_some_and(|key| key.confirmation == *confirmation),
            // A binding that cannot be checked must not turn the token into a bearer token.
            Self::Otherwise => false,
        }
    }
}

#[cfg(test)]
mod tests;
