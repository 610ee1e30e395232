//! Public keys as JWK (RFC 7517), and their thumbprints (RFC 7638).

use std::{fmt, sync::Arc};

use aws_lc_rs::{
    encoding::{AsDer, PublicKeyX509Der},
    rsa::PublicKeyComponents,
    signature::{
        ECDSA_P256_SHA256_FIXED, ED25519, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256,
        RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
        RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use curve25519_dalek::edwards::CompressedEdwardsY;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{Algorithm, VerifiableAlgorithm, base64url, curve::Curve, from_base64url, sha256};

/// The accepted sizes of an RSA modulus in bytes (2048 to 4096 bits). Larger keys are slow to
/// verify.
const RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=512;
/// Members that only private and symmetric keys have (RFC 7518 sections 6.2.2, 6.3.2 and 6.4.1).
const PRIVATE_MEMBERS: [&str; 8] = ["d", "p", "q", "dp", "dq", "qi", "oth", "k"];

/// The length of a line in PEM (RFC 7468 section 2).
const PEM_LINE: usize = 64;

/// A key id. For this service's own keys it is the RFC 7638 SHA-256 thumbprint in base64url.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct KeyId(Arc<str>);

impl KeyId {
    /// Creates a key id from the text of a `kid`.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns the id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A public key that was validated when it was read: its point is on the curve, or its size is
/// acceptable.
#[derive(Clone)]
pub struct PublicKey(Arc<Material>);

enum Material {
    /// The point is uncompressed (`04 || x || y`).
    Ec {
        curve: Curve,
        point: Vec<u8>,
        parsed: ParsedPublicKey,
    },
    Ed25519 {
        x: [u8; 32],
        parsed: ParsedPublicKey,
    },
    /// The parsed keys are for SHA-256, which most issuers use.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
        pkcs1: ParsedPublicKey,
        pss: ParsedPublicKey,
    },
}

/// The reason why a key cannot verify signatures here. Messages never contain the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwkError {
    /// A member is missing, of the wrong type or length, or not base64url.
    #[error("a member of the key is missing or malformed")]
    Malformed,
    /// The point is not on its curve, or the RSA key is of unacceptable size or form.
    #[error("the key is not a point on its curve, or is an RSA key outside 2048 to 4096 bits")]
    OutOfRange,
    /// The key is symmetric or has a private member.
    #[error("the key is symmetric or has a private part")]
    Private,
    /// `use` or `key_ops` does not allow the verification of signatures.
    #[error("the key is not for verifying signatures")]
    Purpose,
    /// `kty`, `crv` or `alg` names an unsupported type, curve or algorithm.
    #[error("the key's `kty`, `crv` or `alg` is not supported")]
    Unusable,
}

impl PublicKey {
    /// Creates a P-256 key from its affine coordinates.
    ///
    /// # Errors
    /// [`JwkError::OutOfRange`] if the point is not on the curve.
    pub fn p256(x: [u8; 32], y: [u8; 32]) -> Result<Self, JwkError> {
        Self::ec(Curve::P256, &x, &y)
    }

    /// Creates a key from the affine coordinates of its point, which may lack leading zeros.
    fn ec(curve: Curve, x: &[u8], y: &[u8]) -> Result<Self, JwkError> {
        let length = curve.coordinate_bytes();
        let mut point = Vec::with_capacity(1 + 2 * length);
        // The prefix of an uncompressed point (SEC 1 section 2.3.3).
        point.push(0x04);
        for number in [digits(x), digits(y)] {
            let zeros = length.checked_sub(number.len()).ok_or(JwkError::Malformed)?;
            point.resize(point.len() + zeros, 0);
            point.extend_from_slice(number);
        }
        let parsed =
            ParsedPublicKey::new(curve.verification(), &point).map_err(|_| JwkError::OutOfRange)?;
        Ok(Self(Arc::new(Material::Ec { curve, point, parsed })))
    }

    /// Creates a P-256 key from its encoded point, uncompressed (`04 || x || y`) or compressed (`02
    /// || x` or `03 || x`, SEC 1 section 2.3.3).
    ///
    /// # Errors
    /// The encoding has another form, or the point is not on the curve.
    pub fn p256_from_point(point: &[u8]) -> Result<Self, JwkError> {
        if let (Some(&[0x02 | 0x03]), 33) = (point.first_chunk(), point.len()) {
            return Self::p256_from_point(&decompress_point(point)?);
        }
        let (Some(&[0x04]), Some(x), Some(y), 65) =
            (point.first_chunk(), point.get(1..33), point.get(33..), point.len())
        else {
            return Err(JwkError::Malformed);
        };
        Self::ec(Curve::P256, x, y)
    }

    /// Returns the compressed point of a P-256 key, or `None` for a key of another type.
    #[must_use]
    pub fn p256_compressed(&self) -> Option<[u8; 33]> {
        let Material::Ec { curve: Curve::P256, point, .. } = &*self.0 else { return None };
        let (x, y) = coordinates(point);
        let mut point = [0x02; 33];
        let (sign, rest) = point.split_first_mut()?;
        *sign |= y.last()? & 1;
        rest.copy_from_slice(x);
        Some(point)
    }

    /// Returns the uncompressed point of a P-256 key (`04 || x || y`), or `None` for a key of
    /// another type.
    #[must_use]
    pub fn p256_point(&self) -> Option<[u8; 65]> {
        let Material::Ec { curve: Curve::P256, point, .. } = &*self.0 else { return None };
        point.as_slice().try_into().ok()
    }

    /// Returns the bytes of an Ed25519 key, or `None` for a key of another type.
    #[must_use]
    pub fn ed25519_bytes(&self) -> Option<[u8; 32]> {
        let Material::Ed25519 { x, .. } = &*self.0 else { return None };
        Some(*x)
    }

    /// Returns the big-endian modulus and exponent of an RSA key, or `None` for a key of another
    /// type.
    #[must_use]
    pub fn rsa_components(&self) -> Option<(&[u8], &[u8])> {
        let Material::Rsa { n, e, .. } = &*self.0 else { return None };
        Some((n, e))
    }

    /// Creates an Ed25519 key from its 32 bytes (RFC 8032 section 5.1.5).
    ///
    /// # Errors
    /// [`JwkError::OutOfRange`] if the bytes do not encode a point, are not its canonical encoding,
    /// or encode a point of small order.
    pub fn ed25519(x: [u8; 32]) -> Result<Self, JwkError> {
        // aws-lc-rs accepts any 32 bytes. Anyone can forge signatures for a key of small order, and
        // a second encoding of a key would have a second thumbprint.
        let point = CompressedEdwardsY(x).decompress().ok_or(JwkError::OutOfRange)?;
        if point.is_small_order() || point.compress().to_bytes() != x {
            return Err(JwkError::OutOfRange);
        }
        let parsed = ParsedPublicKey::new(&ED25519, x).map_err(|_| JwkError::OutOfRange)?;
        Ok(Self(Arc::new(Material::Ed25519 { x, parsed })))
    }

    /// Creates an RSA key from its big-endian modulus and exponent, without leading zeros.
    ///
    /// # Errors
    /// The modulus has fewer than 2048 or more than 4096 bits, or the exponent is even, 1, or
    /// longer than 32 bits.
    pub fn rsa(n: &[u8], e: &[u8]) -> Result<Self, JwkError> {
        // A leading zero would give the key a second thumbprint (RFC 7638 section 7), and would
        // count towards its size.
        let minimal = |bytes: &[u8]| bytes.first().is_some_and(|b| *b != 0);
        let odd = |bytes: &[u8]| bytes.last().is_some_and(|b| b % 2 == 1);
        // With the exponent 1, the padded digest of a message is its own signature.
        let exponent_fits = e.len() <= 4 && e != [1];
        let sized = RSA_MODULUS_BYTES.contains(&n.len());
        if !(minimal(n) && odd(n) && sized && minimal(e) && odd(e) && exponent_fits) {
            return Err(JwkError::OutOfRange);
        }
        let components = PublicKeyComponents { n, e };
        let parsed = |p| components.to_parsed_public_key(p).map_err(|_| JwkError::OutOfRange);
        let pkcs1 = parsed(&RSA_PKCS1_2048_8192_SHA256)?;
        let pss = parsed(&RSA_PSS_2048_8192_SHA256)?;
        Ok(Self(Arc::new(Material::Rsa { n: n.to_vec(), e: e.to_vec(), pkcs1, pss })))
    }

    /// Reads a public key from a JWK. A JWK with a private member is refused, because every reader
    /// of it could sign.
    pub fn from_jwk(jwk: &Map<String, Value>) -> Result<Self, JwkError> {
        if is_secret(jwk) { Err(JwkError::Private) } else { Self::from_public_members(jwk) }
    }

    pub(super) fn from_public_members(jwk: &Map<String, Value>) -> Result<Self, JwkError> {
        let text = |name| jwk.get(name).and_then(Value::as_str);
        let kty = text("kty").ok_or(JwkError::Malformed)?;
        let bytes = |name| text(name).and_then(from_base64url).ok_or(JwkError::Malformed);
        match (kty, text("crv")) {
            // Some issuers add a leading zero to RSA numbers or omit the leading zeros of
            // coordinates.
            ("RSA", _) => Self::rsa(digits(&bytes("n")?), digits(&bytes("e")?)),
            ("EC", Some(crv)) => {
                let curve = Curve::from_name(crv).ok_or(JwkError::Unusable)?;
                Self::ec(curve, &bytes("x")?, &bytes("y")?)
            }
            ("OKP", Some("Ed25519")) => {
                let x = bytes("x")?.try_into().map_err(|_| JwkError::Malformed)?;
                Self::ed25519(x)
            }
            _ => Err(JwkError::Unusable),
        }
    }

    /// Returns the algorithms with which a region can sign with a key of this type.
    #[must_use]
    pub fn signing_algorithms(&self) -> &'static [Algorithm] {
        match *self.0 {
            Material::Ec { curve: Curve::P256, .. } => &[Algorithm::Es256],
            Material::Ec { curve: Curve::P384 | Curve::P521, .. } => &[],
            Material::Ed25519 { .. } => &[Algorithm::EdDsa],
            Material::Rsa { .. } => &[Algorithm::Ps256, Algorithm::Rs256],
        }
    }

    /// Returns whether a key of this type can verify signatures of `algorithm`.
    #[must_use]
    pub fn fits(&self, algorithm: VerifiableAlgorithm) -> bool {
        match &*self.0 {
            Material::Ec { curve, .. } => curve.algorithm() == algorithm,
            Material::Ed25519 { .. } => algorithm == VerifiableAlgorithm::EdDsa,
            Material::Rsa { .. } => match algorithm {
                VerifiableAlgorithm::Ps256
                | VerifiableAlgorithm::Ps384
                | VerifiableAlgorithm::Ps512
                | VerifiableAlgorithm::Rs256
                | VerifiableAlgorithm::Rs384
                | VerifiableAlgorithm::Rs512 => true,
                VerifiableAlgorithm::EdDsa
                | VerifiableAlgorithm::Es256
                | VerifiableAlgorithm::Es384
                | VerifiableAlgorithm::Es512 => false,
            },
        }
    }

    /// Returns whether `signature` is valid for `message`. ECDSA signatures have the form `r || s`
    /// (RFC 7518 section 3.4).
    #[must_use]
    pub fn verify(
        &self,
        algorithm: impl Into<VerifiableAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let algorithm: VerifiableAlgorithm = algorithm.into();
        let (n, e, pkcs1, pss) = match &*self.0 {
            Material::Ec { parsed, .. } | Material::Ed25519 { parsed, .. } => {
                // A parsed key is bound to one algorithm, so the library ignores the requested one.
                return self.fits(algorithm) && parsed.verify_sig(message, signature).is_ok();
            }
            Material::Rsa { n, e, pkcs1, pss } => (n, e, pkcs1, pss),
        };
        let parameters = match algorithm {
            VerifiableAlgorithm::Ps256 => return pss.verify_sig(message, signature).is_ok(),
            VerifiableAlgorithm::Rs256 => return pkcs1.verify_sig(message, signature).is_ok(),
            VerifiableAlgorithm::Ps384 => &RSA_PSS_2048_8192_SHA384,
            VerifiableAlgorithm::Ps512 => &RSA_PSS_2048_8192_SHA512,
            VerifiableAlgorithm::Rs384 => &RSA_PKCS1_2048_8192_SHA384,
            VerifiableAlgorithm::Rs512 => &RSA_PKCS1_2048_8192_SHA512,
            VerifiableAlgorithm::EdDsa
            | VerifiableAlgorithm::Es256
            | VerifiableAlgorithm::Es384
            | VerifiableAlgorithm::Es512 => return false,
        };
        PublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
    }

    /// Returns the RFC 7638 SHA-256 thumbprint in base64url.
    #[must_use]
    pub fn thumbprint(&self) -> KeyId {
        // RFC 7638 section 3.2 requires only the required members, in lexicographic order, without
        // white space.
        let canonical = match &*self.0 {
            Material::Ec { curve, point, .. } => {
                let (x, y) = coordinates(point);
                format!(
                    r#"{{"crv":"{}","kty":"EC","x":"{}","y":"{}"}}"#,
                    curve.name(),
                    base64url(x),
                    base64url(y)
                )
            }
            Material::Ed25519 { x, .. } => {
                format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, base64url(x))
            }
            Material::Rsa { n, e, .. } => {
                format!(r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#, base64url(e), base64url(n))
            }
        };
        KeyId::new(&base64url(&sha256(canonical.as_bytes())))
    }

    /// Returns the key as `SubjectPublicKeyInfo` (RFC 5280 section 4.1).
    ///
    /// # Errors
    /// The cryptographic library cannot encode the key.
    pub fn to_der(&self) -> Result<Vec<u8>, JwkError> {
        let (Material::Ed25519 { parsed, .. }
        | Material::Ec { parsed, .. }
        | Material::Rsa { pkcs1: parsed, .. }) = &*self.0;
        let der: PublicKeyX509Der<'_> = parsed.as_der().map_err(|_| JwkError::OutOfRange)?;
        Ok(der.as_ref().to_vec())
    }

    /// Returns the key as PEM (RFC 7468 section 13), for software that reads no JWK.
    ///
    /// # Errors
    /// The cryptographic library cannot encode the key.
    pub fn to_pem(&self) -> Result<String, JwkError> {
        let text = STANDARD.encode(self.to_der()?);
        let mut pem = "-----BEGIN PUBLIC KEY-----\n".to_owned();
        for (position, character) in text.chars().enumerate() {
            if position > 0 && position.is_multiple_of(PEM_LINE) {
                pem.push('\n');
            }
            pem.push(character);
        }
        pem.push_str("\n-----END PUBLIC KEY-----\n");
        Ok(pem)
    }

    /// Returns the public JWK for `algorithm`, with `kid`, `alg` and `use`.
    #[must_use]
    pub fn to_jwk(&self, algorithm: impl Into<VerifiableAlgorithm>) -> Value {
        let algorithm: VerifiableAlgorithm = algorithm.into();
        let mut jwk = match &*self.0 {
            Material::Ec { curve, point, .. } => {
                let (x, y) = coordinates(point);
                json!({"kty": "EC", "crv": curve.name(), "x": base64url(x), "y": base64url(y)})
            }
            Material::Ed25519 { x, .. } => {
                json!({"kty": "OKP", "crv": "Ed25519", "x": base64url(x)})
            }
            Material::Rsa { n, e, .. } => {
                json!({"kty": "RSA", "n": base64url(n), "e": base64url(e)})
            }
        };
        if let Some(members) = jwk.as_object_mut() {
            members.insert("kid".to_owned(), json!(self.thumbprint()));
            members.insert("alg".to_owned(), json!(algorithm));
            members.insert("use".to_owned(), json!("sig"));
        }
        jwk
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PublicKey").field(&self.thumbprint()).finish()
    }
}

impl PartialEq for PublicKey {
    fn eq(&self, other: &Self) -> bool {
        match (&*self.0, &*other.0) {
            // The length of a point determines its curve.
            (Material::Ec { point: a, .. }, Material::Ec { point: b, .. }) => a == b,
            (Material::Ed25519 { x: a, .. }, Material::Ed25519 { x: b, .. }) => a == b,
            (Material::Rsa { n: a, e: c, .. }, Material::Rsa { n: b, e: d, .. }) => {
                a == b && c == d
            }
            _ => false,
        }
    }
}

impl Eq for PublicKey {}

/// Returns the uncompressed form of a compressed P-256 point.
fn decompress_point(point: &[u8]) -> Result<Vec<u8>, JwkError> {
    let parsed = ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
    let parsed = parsed.map_err(|_| JwkError::OutOfRange)?;
    // aws-lc-rs does not return the bare point of a parsed key, but the SubjectPublicKeyInfo ends
    // with the point (RFC 5480 section 2).
    let der: PublicKeyX509Der<'_> = parsed.as_der().map_err(|_| JwkError::OutOfRange)?;
    let (_, point) = der.as_ref().split_last_chunk::<65>().ok_or(JwkError::Malformed)?;
    Ok(point.to_vec())
}

fn coordinates(point: &[u8]) -> (&[u8], &[u8]) {
    let both = point.get(1..).unwrap_or_default();
    both.split_at(both.len() / 2)
}

/// Returns a big-endian number without its leading zeros.
fn digits(number: &[u8]) -> &[u8] {
    let first = number.iter().position(|byte| *byte != 0);
    first.and_then(|first| number.get(first..)).unwrap_or_default()
}

/// Returns whether a JWK is symmetric or has a private member.
pub(super) fn is_secret(jwk: &Map<String, Value>) -> bool {
    jwk.get("kty").is_some_and(|kty| kty == "oct")
        || PRIVATE_MEMBERS.iter().any(|member| jwk.contains_key(*member))
}
