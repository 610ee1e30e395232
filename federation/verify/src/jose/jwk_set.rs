//! Sets of public keys (RFC 7517 section 5).
//!
//! A set that is fetched from a global issuer is untrusted. Unusable keys are ignored, as the
//! standard requires, and reported with the reason. A set without any usable key is an error, so
//! the caller keeps its previous set. Loose notation is accepted, because an operator cannot change
//! what the provider publishes.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{
    Engine as _,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use serde_json::{Map, Value};

use super::{
    Algorithm, JsonError, JwkError, KeyId, PublicKey, UnverifiedJws, VerifiableAlgorithm,
    base64url, jwk::is_secret, parse_object, sha256,
};

/// The maximum number of keys in a set. Providers publish two to ten.
pub const JWK_SET_KEYS_MAX: usize = 100;
/// The maximum number of keys that are tried for a signature.
const KEYS_TRIED_MAX: usize = 4;

/// The members of a JWK that are numbers or digests in base64url.
const ENCODED: [&str; 6] = ["e", "n", "x", "y", "x5t", "x5t#S256"];
const LOOSE_BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A signing key of a JWK set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Jwk {
    /// The `kid` under which the issuer publishes the key.
    pub kid: Option<String>,
    /// The digests of the key's certificate in base64url (`x5t`, `x5t#S256`).
    pub certificate_digests: Vec<String>,
    /// The algorithm that the issuer declares for the key (`alg`).
    pub declared: Option<VerifiableAlgorithm>,
    /// The public key.
    pub key: PublicKey,
}

impl Jwk {
    /// Returns the thumbprint of the key (RFC 7638).
    #[must_use]
    pub fn thumbprint(&self) -> KeyId {
        self.key.thumbprint()
    }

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
        // A parser may ignore a byte order mark (RFC 8259 section 8.1).
        let object = parse_object(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))?;
        let Some(Value::Array(entries)) = object.get("keys") else {
            return Err(JwkSetError::Malformed("`keys` is not an array".to_owned()));
        };
        if entries.len() > JWK_SET_KEYS_MAX {
            return Err(JwkSetError::TooLarge);
        }
        let mut set = Self::default();
        let mut exposed = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            let entry = entry.as_object().map(normalise);
            match entry.as_ref().ok_or(JwkError::Malformed).and_then(read_entry) {
                Ok(key) => set.add(key),
                // A set may also contain encryption keys, which are no fault to report.
                Err(JwkError::Purpose) => {}
                Err(cause) => {
                    let secret = entry.as_ref().filter(|_| cause == JwkError::Private);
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
            certificate_digests: Vec::new(),
            declared: Some(algorithm.into()),
            key,
        };
        Self { keys: keys.into_iter().map(jwk).collect(), ignored: Vec::new() }
    }

    /// Returns the keys with the `kid` of a token, or if there are none, the keys that have no `kid`.
    /// Issuers may use a `kid` for several keys (RFC 7517 section 4.5). Without a `kid`, returns all
    /// keys (RFC 7515 section 4.1.4).
    pub fn named(&self, kid: Option<&str>) -> impl Iterator<Item = &Jwk> + Clone {
        let listed = kid.filter(|_| self.keys.iter().any(|jwk| jwk.kid.as_deref() == kid));
        self.keys.iter().filter(move |jwk| kid.is_none() || jwk.kid.as_deref() == listed)
    }

    /// Returns the first key that [`Self::named`] returns.
    #[must_use]
    pub fn select(&self, kid: Option<&str>) -> Option<&Jwk> {
        self.named(kid).next()
    }

    /// Returns the key that verifies a token's signature, and its algorithm. Tries the first four
    /// keys that match the token's `kid` and `alg` (RFC 7515 appendix D), beginning with those whose
    /// certificate the token names.
    pub fn verify(
        &self,
        jws: &UnverifiedJws,
        allowed: &[VerifiableAlgorithm],
    ) -> Result<(&PublicKey, VerifiableAlgorithm), VerificationError> {
        let algorithm = jws.claimed_algorithm();
        // The sender chooses `alg`, so the caller's list decides (RFC 8725 section 3.1).
        if !allowed.contains(&algorithm) {
            return Err(VerificationError::Algorithm);
        }
        let fitting = self.named(jws.kid()).filter(|jwk| jwk.verifies(algorithm));
        // AD FS and Entra use the digest as `kid`.
        let is_named = |jwk: &&Jwk| {
            let mut names = jwk.certificate_digests.iter().chain(&jwk.kid);
            jws.certificate_digest().is_some_and(|named| names.any(|name| name == named))
        };
        let fitting = fitting.clone().filter(is_named).chain(fitting.filter(|jwk| !is_named(jwk)));
        let mut cause = VerificationError::KeyUnknown;
        for (tried, jwk) in fitting.enumerate() {
            // A token without `kid` fits many keys, and anyone can send one. The limit bounds the
            // number of signature checks that a request can cause.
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
    // `Jwk::verifies` relies on a declared algorithm fitting the type of the key.
    if declared.is_some_and(|alg| !key.fits(alg)) {
        return Err(JwkError::Malformed);
    }
    let kid = text("kid").map(str::to_owned);
    Ok(Jwk { kid, certificate_digests: certificate_digests(jwk), declared, key })
}

/// Returns the digests that a JWK states, and those of its certificate.
fn certificate_digests(jwk: &Map<String, Value>) -> Vec<String> {
    let stated = ["x5t", "x5t#S256"].into_iter().filter_map(|name| jwk.get(name)?.as_str());
    let certificate = jwk.get("x5c").and_then(|chain| decode_loosely(chain.get(0)?.as_str()?));
    let computed = certificate.into_iter().flat_map(|der| {
        [base64url(digest(&SHA1_FOR_LEGACY_USE_ONLY, &der).as_ref()), base64url(&sha256(&der))]
    });
    stated.map(str::to_owned).chain(computed).collect()
}

/// Returns a JWK in the notation of RFC 7517: without members that are `null` or empty, and with
/// base64url in place of other forms of base64.
fn normalise(jwk: &Map<String, Value>) -> Map<String, Value> {
    let is_empty = |value: &Value| {
        value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
    };
    let members = jwk.iter().filter(|(_, value)| !is_empty(value)).map(|(name, value)| {
        let text = value.as_str().filter(|_| ENCODED.contains(&name.as_str()));
        let encoded = text.and_then(decode_loosely).map(|bytes| base64url(&bytes).into());
        (name.clone(), encoded.unwrap_or_else(|| value.clone()))
    });
    members.collect()
}

/// Decodes base64 of either alphabet, with or without padding and line breaks.
pub(super) fn decode_loosely(text: &str) -> Option<Vec<u8>> {
    let text = text.replace('+', "-").replace('/', "_");
    LOOSE_BASE64.decode(text.split_ascii_whitespace().collect::<String>()).ok()
}
