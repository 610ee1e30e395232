//! Sets of public keys (RFC 7517 section 5).
//!
//! A set that is fetched from a global issuer is untrusted. Unusable keys are ignored, as the
//! standard requires, and reported with the reason. A set without any usable key is an error, so
//! the caller keeps its previous set.

use serde_json::{Map, Value};

use super::{
    Algorithm, JsonError, JwkError, PublicKey, UnverifiedJws, VerifiableAlgorithm, jwk::is_secret,
    parse_object,
};

/// The maximum number of keys in a set. Providers publish two to ten.
pub const JWK_SET_KEYS_MAX: usize = 100;
/// The maximum number of keys that are tried for a signature.
const KEYS_TRIED_MAX: usize = 4;

/// A signing key of a JWK set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwk {
    /// The `kid` under which the issuer publishes the key.
    pub kid: Option<String>,
    /// The algorithm that the issuer declares for the key (`alg`).
    pub declared: Option<VerifiableAlgorithm>,
    /// The public key.
    pub key: PublicKey,
}

impl Jwk {
    /// Returns whether the key may verify signatures of `algorithm`: the declared algorithm or, if
    /// none is declared, any that fits the key's type.
    #[must_use]
    pub fn verifies(&self, algorithm: VerifiableAlgorithm) -> bool {
        self.declared.map_or_else(|| self.key.fits(algorithm), |declared| declared == algorithm)
    }
}

/// The signing keys of an issuer.
#[derive(Clone, Debug, Default)]
pub struct JwkSet {
    keys: Vec<Jwk>,
    ignored: Vec<IgnoredKey>,
}

/// A key of a set that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("key {index} of the set: {cause}")]
pub struct IgnoredKey {
    /// The position in `keys`, from 0.
    pub index: usize,
    /// The reason.
    pub cause: JwkError,
}

/// The reason why a whole set was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwkSetError {
    /// The text is not an acceptable JSON object, or `keys` is not an array.
    #[error("not a JWK set: {0}")]
    Malformed(String),
    /// No key of the set can verify signatures here.
    #[error("no key of the set can verify a signature here{}", reason_suffix(.0.as_ref()))]
    NoKey(Option<IgnoredKey>),
    /// The set has more than [`JWK_SET_KEYS_MAX`] keys.
    #[error("more than {JWK_SET_KEYS_MAX} keys")]
    TooLarge,
}

impl From<JsonError> for JwkSetError {
    fn from(error: JsonError) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// The reason why no key of a set verified a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerificationError {
    /// The caller does not accept the token's algorithm.
    #[error("the algorithm in the token's `alg` is not accepted")]
    Algorithm,
    /// No key has the token's `kid` and fits its `alg`.
    #[error("no key of the set has the token's `kid` and fits its `alg`")]
    KeyUnknown,
    /// The signature is invalid under all keys that fit the token.
    #[error("the signature does not verify under the issuer's key")]
    Signature,
    /// More keys fit the token than are tried, and those that were tried do not verify it.
    #[error("more than {KEYS_TRIED_MAX} keys fit the token, and the first ones do not verify it")]
    TooManyKeys,
}

fn reason_suffix(ignored: Option<&IgnoredKey>) -> String {
    ignored.map(|ignored| format!(": {ignored}")).unwrap_or_default()
}

impl JwkSet {
    /// Reads a JWK set (RFC 7517 section 5) and keeps the keys that can verify signatures here.
    ///
    /// # Errors
    /// See [`JwkSetError`]. The whole set is then unusable.
    pub fn parse(bytes: &[u8]) -> Result<Self, JwkSetError> {
        let object = parse_object(bytes)?;
        let Some(Value::Array(entries)) = object.get("keys") else {
            return Err(JwkSetError::Malformed("`keys` is not an array".to_owned()));
        };
        if entries.len() > JWK_SET_KEYS_MAX {
            return Err(JwkSetError::TooLarge);
        }
        let mut set = Self::default();
        let mut exposed = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            match entry.as_object().ok_or(JwkError::Malformed).and_then(read_entry) {
                Ok(key) => set.add(key),
                Err(JwkError::Purpose) => {}
                Err(cause) => {
                    let secret = entry.as_object().filter(|_| cause == JwkError::Private);
                    exposed.extend(secret.and_then(|jwk| PublicKey::from_public_members(jwk).ok()));
                    set.ignored.push(IgnoredKey { index, cause });
                }
            }
        }
        // Anyone can sign with a key whose private part is published, whatever its `kid`.
        set.keys.retain(|jwk| !exposed.contains(&jwk.key));
        if set.keys.is_empty() {
            return Err(JwkSetError::NoKey(set.ignored.first().copied()));
        }
        Ok(set)
    }

    /// Creates a set of the given keys. Each has its thumbprint as `kid`.
    #[must_use]
    pub fn from_keys(keys: impl IntoIterator<Item = (Algorithm, PublicKey)>) -> Self {
        let jwk = |(algorithm, key): (Algorithm, PublicKey)| Jwk {
            kid: Some(key.thumbprint().as_str().to_owned()),
            declared: Some(algorithm.into()),
            key,
        };
        Self { keys: keys.into_iter().map(jwk).collect(), ignored: Vec::new() }
    }

    /// Returns the keys with the `kid` of a token. Issuers may use a `kid` for several keys (RFC
    /// 7517 section 4.5). Without a `kid`, returns all keys (RFC 7515 section 4.1.4).
    pub fn named(&self, kid: Option<&str>) -> impl Iterator<Item = &Jwk> {
        self.keys.iter().filter(move |jwk| kid.is_none() || jwk.kid.as_deref() == kid)
    }

    /// Returns the first key that [`Self::named`] returns.
    #[must_use]
    pub fn select(&self, kid: Option<&str>) -> Option<&Jwk> {
        self.named(kid).next()
    }

    /// Returns the key that verifies a token's signature, and its algorithm. Tries the first four
    /// keys that match the token's `kid` and `alg` (RFC 7515 appendix D).
    pub fn verify(
        &self,
        jws: &UnverifiedJws,
        allowed: &[VerifiableAlgorithm],
    ) -> Result<(&PublicKey, VerifiableAlgorithm), VerificationError> {
        let algorithm = jws.claimed_algorithm();
        if !allowed.contains(&algorithm) {
            return Err(VerificationError::Algorithm);
        }
        let fitting = self.named(jws.kid()).filter(|jwk| jwk.verifies(algorithm));
        let mut cause = VerificationError::KeyUnknown;
        for (tried, jwk) in fitting.enumerate() {
            if tried == KEYS_TRIED_MAX {
                return Err(VerificationError::TooManyKeys);
            }
            if jws.verify(&jwk.key, algorithm).is_ok() {
                return Ok((&jwk.key, algorithm));
            }
            cause = VerificationError::Signature;
        }
        Err(cause)
    }

    /// Returns the keys, in the set's order.
    #[must_use]
    pub fn keys(&self) -> &[Jwk] {
        &self.keys
    }

    /// Returns the keys that cannot be used here, except keys for another purpose than signatures.
    #[must_use]
    pub fn ignored(&self) -> &[IgnoredKey] {
        &self.ignored
    }

    /// Adds a key unless the set already contains it.
    fn add(&mut self, key: Jwk) {
        if !self.keys.contains(&key) {
            self.keys.push(key);
        }
    }
}

fn read_entry(jwk: &Map<String, Value>) -> Result<Jwk, JwkError> {
    let text = |name| jwk.get(name).and_then(Value::as_str);
    // A published private key is reported even if it is not for signatures.
    if is_secret(jwk) {
        return Err(JwkError::Private);
    }
    // In a SPIFFE bundle, `use` names the kind of document that the key signs.
    if jwk.get("use").is_some_and(|u| u != "sig" && u != "jwt-svid") {
        return Err(JwkError::Purpose);
    }
    if let Some(operations) = jwk.get("key_ops") {
        let verifies = |ops: &Vec<Value>| ops.iter().any(|op| op == "verify");
        if !operations.as_array().is_some_and(verifies) {
            return Err(JwkError::Purpose);
        }
    }
    let declared = match jwk.get("alg") {
        None => None,
        Some(alg) => {
            let named = alg.as_str().and_then(VerifiableAlgorithm::from_name);
            Some(named.ok_or(JwkError::Unusable)?)
        }
    };
    let key = PublicKey::from_jwk(jwk)?;
    if declared.is_some_and(|alg| !key.fits(alg)) {
        return Err(JwkError::Malformed);
    }
    Ok(Jwk { kid: text("kid").map(str::to_owned), declared, key })
}
