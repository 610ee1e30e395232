//! Keys and signatures with a fixed width, as stored in the ledger.

use std::fmt;

use exequatur_core::{fixed::FixedBytes, replicable};
use exequatur_verify::jose::{Algorithm, JwkError, PublicKey, base64url, from_base64url};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A signature of P-256 (`r || s`, `s` in the lower half of the order) or Ed25519.
pub type Signature = FixedBytes<64>;

/// A key's id: the SHA-256 of its RFC 7638 thumbprint input, as bytes.
pub type KeyThumbprint = FixedBytes<32>;

replicable! {
    /// A public key that verifies tokens, documents or checkpoints.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum LedgerKey {
        /// P-256, compressed point (SEC 1 section 2.3.3).
        P256(FixedBytes<33>),
        /// Ed25519 (RFC 8032).
        Ed25519(FixedBytes<32>),
        /// RSA of 2048 bits with exponent 65537: the modulus.
        Rsa2048(Box<FixedBytes<256>>),
        /// RSA of 3072 bits with exponent 65537: the modulus.
        Rsa3072(Box<FixedBytes<384>>),
    }
}

replicable! {
    /// The algorithm of a key's signatures. The type of an RSA key does not determine it.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum KeyAlgorithm {
        /// See [`Algorithm::Es256`].
        Es256,
        /// See [`Algorithm::EdDsa`].
        EdDsa,
        /// See [`Algorithm::Ps256`].
        Ps256,
        /// See [`Algorithm::Rs256`].
        Rs256,
    }
}

impl KeyAlgorithm {
    /// Converts the algorithm to the form of tokens and JWK sets.
    #[must_use]
    pub const fn to_jose(self) -> Algorithm {
        match self {
            Self::Es256 => Algorithm::Es256,
            Self::EdDsa => Algorithm::EdDsa,
            Self::Ps256 => Algorithm::Ps256,
            Self::Rs256 => Algorithm::Rs256,
        }
    }
}

impl From<Algorithm> for KeyAlgorithm {
    fn from(algorithm: Algorithm) -> Self {
        match algorithm {
            Algorithm::Es256 => Self::Es256,
            Algorithm::EdDsa => Self::EdDsa,
            Algorithm::Ps256 => Self::Ps256,
            Algorithm::Rs256 => Self::Rs256,
        }
    }
}

replicable! {
    /// A public key that verifies proposals, tickets and handshakes. It identifies a region or a
    /// node.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    pub enum IdentityKey {
        /// P-256, compressed point.
        P256(FixedBytes<33>),
        /// Ed25519.
        Ed25519(FixedBytes<32>),
    }
}

replicable! {
    /// The purpose of a published key.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum KeyPurpose {
        /// Access tokens.
        AccessToken,
        /// Border grants.
        BorderGrant,
        /// Signed introspection responses.
        Response,
        /// Status lists.
        StatusList,
        /// Checkpoints of the region's audit logs, and statements for auditors.
        Audit,
        /// Access tokens for services that require PS256.
        AccessTokenPs256,
        /// Access tokens for services that require RS256.
        AccessTokenRs256,
        /// Access tokens, signed with a key that exists for some hours in memory, because the key
        /// store is too slow.
        AccessTokenDelegated,
        /// Cosignatures of other regions' checkpoints. They have a key of their own, because a
        /// reader must be able to tell a cosigner from a log (C2SP signed-note).
        Witness,
    }
}

impl KeyPurpose {
    /// Every purpose.
    pub const ALL: [Self; 9] = [
        Self::AccessToken,
        Self::AccessTokenDelegated,
        Self::AccessTokenPs256,
        Self::AccessTokenRs256,
        Self::BorderGrant,
        Self::Response,
        Self::StatusList,
        Self::Audit,
        Self::Witness,
    ];

    /// The purposes of keys for access tokens: with the region's own algorithm, or one that a
    /// service requires.
    pub const OF_TOKENS: [Self; 4] = [
        Self::AccessToken,
        Self::AccessTokenDelegated,
        Self::AccessTokenPs256,
        Self::AccessTokenRs256,
    ];

    /// Returns the algorithm of all keys with this purpose, or `None` if the region chooses it.
    #[must_use]
    pub const fn algorithm(self) -> Option<Algorithm> {
        match self {
            Self::AccessTokenPs256 => Some(Algorithm::Ps256),
            Self::AccessTokenRs256 => Some(Algorithm::Rs256),
            Self::AccessToken
            | Self::AccessTokenDelegated
            | Self::Audit
            | Self::BorderGrant
            | Self::Response
            | Self::StatusList
            | Self::Witness => None,
        }
    }

    /// Returns the purpose of keys for access tokens of a service. `algorithm` is the one that the
    /// service requires, if any.
    #[must_use]
    pub const fn for_tokens(algorithm: Option<Algorithm>) -> Self {
        match algorithm {
            Some(Algorithm::Ps256) => Self::AccessTokenPs256,
            Some(Algorithm::Rs256) => Self::AccessTokenRs256,
            Some(Algorithm::EdDsa | Algorithm::Es256) | None => Self::AccessToken,
        }
    }

    /// Returns whether the region always publishes a spare key of this purpose, which signs next.
    /// Services that verify access tokens offline cache the JWK set. They accept tokens of the next
    /// key at once, even if the current key is revoked.
    #[must_use]
    pub const fn has_spare(self) -> bool {
        match self {
            Self::AccessToken | Self::AccessTokenPs256 | Self::AccessTokenRs256 => true,
            // The key store's key replaces a delegated key.
            Self::AccessTokenDelegated
            | Self::Audit
            | Self::BorderGrant
            | Self::Response
            | Self::StatusList
            | Self::Witness => false,
        }
    }

    /// Returns whether the JWK set at `jwks_uri` has the keys of this purpose. Standards send the
    /// verifiers of signed introspection responses there too (RFC 9701).
    #[must_use]
    pub const fn is_at_jwks_uri(self) -> bool {
        match self {
            Self::AccessToken
            | Self::AccessTokenDelegated
            | Self::AccessTokenPs256
            | Self::AccessTokenRs256
            | Self::Response => true,
            Self::Audit | Self::BorderGrant | Self::StatusList | Self::Witness => false,
        }
    }

    /// Returns whether keys of this purpose sign heads of audit logs. Auditors verify these
    /// signatures, so a JWK set does not contain the keys, and a replaced key is kept for longer.
    #[must_use]
    pub const fn signs_heads(self) -> bool {
        matches!(self, Self::Audit | Self::Witness)
    }

    /// Returns the name in records, reports and labels of key stores.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AccessToken => "access_token",
            Self::AccessTokenDelegated => "access_token_delegated",
            Self::AccessTokenPs256 => "access_token_ps256",
            Self::AccessTokenRs256 => "access_token_rs256",
            Self::Audit => "audit",
            Self::BorderGrant => "border_grant",
            Self::Response => "response",
            Self::StatusList => "status_list",
            Self::Witness => "witness",
        }
    }
}

/// The exponent 65537, the only one that RSA keys in the ledger have.
const RSA_EXPONENT: [u8; 3] = [1, 0, 1];

/// The order of P-256, halved and rounded down (SEC 2 section 2.4.2).
const P256_HALF_ORDER: [u8; 32] = [
    0x7f, 0xff, 0xff, 0xff, 0x80, 0x00, 0x00, 0x00, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xde, 0x73, 0x7d, 0x56, 0xd3, 0x8b, 0xcf, 0x42, 0x79, 0xdc, 0xe5, 0x61, 0x7e, 0x31, 0x92, 0xa8,
];
/// The order of P-256 (SEC 2 section 2.4.2).
const P256_ORDER: [u8; 32] = [
    0xff, 0xff, 0xff, 0xff, 0x00, 0x00, 0x00, 0x00, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
    0xbc, 0xe6, 0xfa, 0xad, 0xa7, 0x17, 0x9e, 0x84, 0xf3, 0xb9, 0xca, 0xc2, 0xfc, 0x63, 0x25, 0x51,
];

/// The reason why a text is not an identity key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityKeyError {
    /// The text has another form.
    #[error("it is not `p256:` or `ed25519:` and the key in base64url without padding")]
    Form,
    /// The text has the right form, but its bytes are not a key.
    #[error("its bytes are not a point on the curve")]
    Point,
}

const P256_PREFIX: &str = "p256:";
const ED25519_PREFIX: &str = "ed25519:";

impl LedgerKey {
    /// Converts a public key to the form in the ledger. Returns `None` for an RSA key with a size
    /// other than 2048 or 3072 bits, or with an exponent other than 65537.
    #[must_use]
    pub fn from_public(key: &PublicKey) -> Option<Self> {
        match IdentityKey::from_public(key) {
            Some(IdentityKey::P256(point)) => Some(Self::P256(point)),
            Some(IdentityKey::Ed25519(x)) => Some(Self::Ed25519(x)),
            None => {
                let (n, e) = key.rsa_components()?;
                if e != RSA_EXPONENT {
                    return None;
                }
                let rsa2048 = n.try_into().ok().map(|n| Self::Rsa2048(Box::new(FixedBytes(n))));
                rsa2048
                    .or_else(|| n.try_into().ok().map(|n| Self::Rsa3072(Box::new(FixedBytes(n)))))
            }
        }
    }

    /// Converts the key to the form that verifies tokens.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a point on the curve, or not a modulus of the key's
    /// size.
    pub fn to_public(&self) -> Result<PublicKey, JwkError> {
        match self {
            Self::P256(point) => PublicKey::p256_from_point(point.bytes()),
            Self::Ed25519(x) => PublicKey::ed25519(*x.bytes()),
            Self::Rsa2048(modulus) => PublicKey::rsa(modulus.bytes(), &RSA_EXPONENT),
            Self::Rsa3072(modulus) => PublicKey::rsa(modulus.bytes(), &RSA_EXPONENT),
        }
    }

    /// Returns the key as one that signs documents of the ledger, or `None` for an RSA key, because
    /// the ledger contains no RSA signatures.
    #[must_use]
    pub const fn to_identity(&self) -> Option<IdentityKey> {
        match self {
            Self::P256(point) => Some(IdentityKey::P256(*point)),
            Self::Ed25519(x) => Some(IdentityKey::Ed25519(*x)),
            Self::Rsa2048(_) | Self::Rsa3072(_) => None,
        }
    }

    /// Returns whether `signature` is this key's signature of `message`, by the strict rules of
    /// [`IdentityKey::verify`]. The result is always `false` for an RSA key.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &Signature) -> bool {
        self.to_identity().is_some_and(|key| key.verify(message, signature))
    }
}

impl IdentityKey {
    /// Converts a public key to an identity key. Returns `None` for an RSA key.
    #[must_use]
    pub fn from_public(key: &PublicKey) -> Option<Self> {
        let p256 = key.p256_compressed().map(|point| Self::P256(FixedBytes(point)));
        p256.or_else(|| key.ed25519_bytes().map(|x| Self::Ed25519(FixedBytes(x))))
    }

    /// Parses the text that [`fmt::Display`] writes: `p256:` with the compressed point, or
    /// `ed25519:` with the 32 bytes, in base64url.
    ///
    /// # Errors
    /// Returns an error if the text has another form, or if the bytes are not a point on the curve.
    pub fn parse(text: &str) -> Result<Self, IdentityKeyError> {
        let key = if let Some(point) = text.strip_prefix(P256_PREFIX) {
            Self::P256(FixedBytes(decode_key_bytes(point)?))
        } else if let Some(x) = text.strip_prefix(ED25519_PREFIX) {
            Self::Ed25519(FixedBytes(decode_key_bytes(x)?))
        } else {
            return Err(IdentityKeyError::Form);
        };
        key.to_public().map_err(|_| IdentityKeyError::Point)?;
        Ok(key)
    }

    /// Converts the key to the form that verifies signatures.
    ///
    /// # Errors
    /// Returns an error if the bytes are not a point on the curve.
    pub fn to_public(&self) -> Result<PublicKey, JwkError> {
        match self {
            Self::P256(point) => PublicKey::p256_from_point(point.bytes()),
            Self::Ed25519(x) => PublicKey::ed25519(*x.bytes()),
        }
    }

    /// Returns whether `signature` is this key's signature of `message`. ECDSA is malleable: with
    /// `(r, s)`, `(r, n - s)` is valid too. So a P-256 signature with `s` in the upper half of the
    /// order is refused, and each signature has only one valid encoding.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &Signature) -> bool {
        let algorithm = match self {
            Self::P256(_) => Algorithm::Es256,
            Self::Ed25519(_) => Algorithm::EdDsa,
        };
        let strict = match self {
            Self::P256(_) => is_low(signature),
            Self::Ed25519(_) => true,
        };
        strict
            && self.to_public().is_ok_and(|key| key.verify(algorithm, message, signature.bytes()))
    }
}

fn decode_key_bytes<const N: usize>(text: &str) -> Result<[u8; N], IdentityKeyError> {
    let bytes = from_base64url(text).and_then(|bytes| bytes.try_into().ok());
    bytes.ok_or(IdentityKeyError::Form)
}

impl fmt::Display for IdentityKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::P256(point) => write!(f, "{P256_PREFIX}{}", base64url(point.bytes())),
            Self::Ed25519(x) => write!(f, "{ED25519_PREFIX}{}", base64url(x.bytes())),
        }
    }
}

/// Converts a P-256 signature to the form that the ledger accepts, with `s` in the lower half of
/// the order. Key stores return either form.
#[must_use]
pub fn with_low_s(signature: &Signature) -> Signature {
    if is_low(signature) {
        return *signature;
    }
    let mut low = *signature;
    let mut borrow = false;
    let (_, s) = low.0.split_at_mut(32);
    for (byte, order) in s.iter_mut().zip(P256_ORDER).rev() {
        let (difference, under) = order.overflowing_sub(*byte);
        let (difference, under_again) = difference.overflowing_sub(u8::from(borrow));
        *byte = difference;
        borrow = under || under_again;
    }
    low
}

fn is_low(signature: &Signature) -> bool {
    signature.bytes().get(32..).is_some_and(|s| s <= &P256_HALF_ORDER[..])
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        rand::SystemRandom,
        signature::{
            ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair,
            KeyPair as _, UnparsedPublicKey,
        },
    };

    use super::*;

    fn p256() -> (EcdsaKeyPair, IdentityKey) {
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
        let public = PublicKey::p256_from_point(pair.public_key().as_ref()).unwrap();
        let key = IdentityKey::from_public(&public).unwrap();
        (pair, key)
    }

    fn signed(pair: &EcdsaKeyPair, message: &[u8]) -> Signature {
        let signature = pair.sign(&SystemRandom::new(), message).unwrap();
        FixedBytes(signature.as_ref().try_into().unwrap())
    }

    #[test]
    fn p256_identity_verifies_only_low_s_signatures() {
        let (pair, key) = p256();
        let mut high = None;
        for _ in 0..64 {
            let signature = signed(&pair, b"message");
            let low = with_low_s(&signature);
            assert!(key.verify(b"message", &low));
            assert!(!key.verify(b"massage", &low));
            if low != signature {
                high = Some(signature);
            }
        }
        let high = high.expect("one of 64 signatures lies in the upper half");
        assert!(!key.verify(b"message", &high));
        assert_eq!(with_low_s(&with_low_s(&high)), with_low_s(&high));
    }

    #[test]
    fn an_ed25519_identity_verifies() {
        let pair = Ed25519KeyPair::generate().unwrap();
        let public = PublicKey::ed25519(pair.public_key().as_ref().try_into().unwrap()).unwrap();
        let key = IdentityKey::from_public(&public).unwrap();
        let signature = FixedBytes(pair.sign(b"message").as_ref().try_into().unwrap());
        assert!(key.verify(b"message", &signature));
        assert!(!p256().1.verify(b"message", &signature));
        assert_eq!(IdentityKey::parse(&key.to_string()), Ok(key));
    }

    #[test]
    fn identity_text_is_canonical() {
        let (_, key) = p256();
        let text = key.to_string();
        assert_eq!(IdentityKey::parse(&text), Ok(key));
        let body = text.strip_prefix("p256:").unwrap();
        let others = [
            body.to_owned(),
            format!("P256:{body}"),
            format!("{text}="),
            format!("ed25519:{body}"),
        ];
        for other in others.iter().map(String::as_str).chain(["", "p256:", "p256:AA"]) {
            assert_eq!(IdentityKey::parse(other), Err(IdentityKeyError::Form), "{other}");
        }
        let off_curve =
            format!("p256:{}", base64url(&[[2; 1].as_slice(), &[0; 31], &[1]].concat()));
        assert_eq!(IdentityKey::parse(&off_curve), Err(IdentityKeyError::Point));
    }

    fn compressed(point: &[u8]) -> FixedBytes<33> {
        let mut bytes = [0; 33];
        bytes.copy_from_slice(&point[..33]);
        bytes[0] = 0x02 | (point[64] & 1);
        FixedBytes(bytes)
    }

    #[test]
    fn high_s_form_of_a_signature_is_refused() {
        let random = SystemRandom::new();
        let pkcs8 =
            EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref()).unwrap();
        let point = pair.public_key().as_ref();
        let key = IdentityKey::P256(compressed(point));
        let other = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
        let mut highs = 0;
        let mut lows = 0;
        for n in 0_u32..64 {
            let message = n.to_be_bytes();
            let made: [u8; 64] = pair.sign(&random, &message).unwrap().as_ref().try_into().unwrap();
            let made = FixedBytes(made);
            let low = with_low_s(&made);
            // Both s and n - s are valid. Negating the low value again gives the high one.
            let high = if low == made { negated(&low) } else { made };
            if low == made {
                lows += 1;
            } else {
                highs += 1;
            }
            assert!(is_low(&low) && !is_low(&high));
            assert_eq!(with_low_s(&high), low);
            assert_eq!(with_low_s(&low), low);
            for signature in [low, high] {
                other.verify(&message, signature.bytes()).unwrap();
            }
            assert!(key.verify(&message, &low));
            assert!(!key.verify(&message, &high));
            assert!(!key.verify(b"another", &low));
        }
        assert!(highs > 0 && lows > 0, "the library gives both");
    }

    fn negated(signature: &Signature) -> Signature {
        let mut bytes = *signature.bytes();
        let mut borrow = 0_i16;
        for at in (32..64).rev() {
            let difference = i16::from(P256_ORDER[at - 32]) - i16::from(bytes[at]) - borrow;
            borrow = i16::from(difference < 0);
            bytes[at] = u8::try_from(difference.rem_euclid(256)).unwrap();
        }
        FixedBytes(bytes)
    }

    #[test]
    fn low_s_boundary_is_half_the_order() {
        let with_s = |s: &[u8; 32]| {
            let mut bytes = [1; 64];
            bytes[32..].copy_from_slice(s);
            FixedBytes(bytes)
        };
        assert!(is_low(&with_s(&P256_HALF_ORDER)));
        let mut above = P256_HALF_ORDER;
        above[31] += 1;
        assert!(!is_low(&with_s(&above)));
        // n = 2 * half + 1, so half + 1 is the negative of half.
        assert_eq!(with_low_s(&with_s(&above)), with_s(&P256_HALF_ORDER));
    }

    #[test]
    fn ledger_key_converts_to_its_verifying_key() {
        let modulus = |bytes: usize| {
            let mut modulus = vec![0xa5; bytes];
            modulus[bytes - 1] |= 1;
            modulus
        };
        let key = LedgerKey::Rsa2048(Box::new(FixedBytes(modulus(256).try_into().unwrap())));
        assert_eq!(key.to_public().unwrap(), PublicKey::rsa(&modulus(256), &RSA_EXPONENT).unwrap());
        let key = LedgerKey::Rsa3072(Box::new(FixedBytes(modulus(384).try_into().unwrap())));
        assert_eq!(key.to_public().unwrap(), PublicKey::rsa(&modulus(384), &RSA_EXPONENT).unwrap());
        assert!(!key.verify(b"", &FixedBytes([0; 64])));
        // A modulus without its leading bit belongs to a smaller key.
        let short = LedgerKey::Rsa2048(Box::new(FixedBytes([0; 256])));
        assert_eq!(short.to_public(), Err(JwkError::OutOfRange));
        assert!(LedgerKey::Ed25519(FixedBytes([0; 32])).to_public().is_err());
        assert!(IdentityKey::P256(FixedBytes([0; 33])).to_public().is_err());
    }
}
