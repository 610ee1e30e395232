//! Compact JWS (RFC 7515 section 7.1): parses untrusted tokens, verifies a signature with a key
//! that the caller has chosen, and builds the input for a signer.

use std::{fmt, sync::Arc};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Map, Value};

use super::{
    Algorithm, JsonError, PublicKey, VerifiableAlgorithm, base64url, from_base64url,
    jwk_set::decode_loosely, parse_object, sha256,
};

/// The maximum size of a token in bytes. Real access tokens with many groups have less than 12 KiB.
pub const TOKEN_BYTES_MAX: usize = 16 * 1024;
/// The maximum length of a `kid` in bytes. Thumbprints have 43 characters, and certificate names
/// rarely more than 200.
const KID_BYTES_MAX: usize = 256;

/// The reason why a text was not accepted as a JWS. Messages never contain a part of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwsError {
    /// `alg` is missing, is not a string, or names an unsupported algorithm.
    #[error("the header's `alg` is not one of {}", algorithm_names())]
    AlgorithmUnknown,
    /// The header has `crit`. No critical extension is supported, so all are refused (RFC 7515
    /// section 4.1.11).
    #[error("the header has `crit`, but no critical extension is supported")]
    Critical,
    /// A part is not canonical base64url without padding.
    #[error("a part is not canonical base64url")]
    Encoding,
    /// The header or the payload is not an acceptable JSON object.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The text does not have exactly three parts.
    #[error("not three parts separated by dots")]
    Parts,
    /// The signature is invalid, or the header names another algorithm than the key's.
    #[error("the signature does not verify under the key")]
    Signature,
    /// The token has more than [`TOKEN_BYTES_MAX`] bytes.
    #[error("it has more than {TOKEN_BYTES_MAX} bytes")]
    TooLarge,
    /// `kid` or `typ` is not a string, or `jwk` is not a public key.
    #[error("the header's `kid` or `typ` is not a string, or its `jwk` is not a public key")]
    HeaderMember,
    /// `kid` or `typ` is too long.
    #[error("the header's `kid` or `typ` has more than {KID_BYTES_MAX} bytes")]
    HeaderMemberTooLong,
    /// The text contains a space or a line break, such as that at the end of a file.
    #[error("the text contains a space or a line break: expected the token alone")]
    WhiteSpace,
}

impl JwsError {
    /// Returns whether the text may be a valid JWS, and is refused only for a limit of this reader.
    #[must_use]
    pub const fn exceeds_limit(self) -> bool {
        match self {
            Self::HeaderMemberTooLong | Self::TooLarge => true,
            Self::Json(fault) => fault.exceeds_limit(),
            Self::AlgorithmUnknown
            | Self::Critical
            | Self::Encoding
            | Self::HeaderMember
            | Self::Parts
            | Self::Signature
            | Self::WhiteSpace => false,
        }
    }
}

/// A JWS whose signature has not been verified. Its members may be used to find the issuer and the
/// key, but not for a decision.
#[derive(Clone)]
pub struct UnverifiedJws {
    text: String,
    signed_bytes: usize,
    algorithm: VerifiableAlgorithm,
    kid: Option<String>,
    /// `x5t#S256` or `x5t`, if there is no `kid`.
    certificate_digest: Option<String>,
    typ: Option<String>,
    payload: Arc<Map<String, Value>>,
    signature: Vec<u8>,
}

impl UnverifiedJws {
    /// Reads a compact JWS.
    ///
    /// # Errors
    /// See [`JwsError`]. This function never returns [`JwsError::Signature`].
    pub fn parse(text: &str) -> Result<Self, JwsError> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(JwsError::TooLarge);
        }
        Self::parse_document(text)
    }

    /// Reads a compact JWS of any size, such as a status list. The caller has limited its size.
    ///
    /// # Errors
    /// See [`JwsError`]. This function never returns [`JwsError::Signature`] and
    /// [`JwsError::TooLarge`].
    pub fn parse_document(text: &str) -> Result<Self, JwsError> {
        let mut parts = text.split('.');
        let (Some(header), Some(payload), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(unreadable(text, JwsError::Parts));
        };
        let bytes = |part| from_base64url(part).ok_or_else(|| unreadable(text, JwsError::Encoding));
        let header_object = parse_object(&bytes(header)?)?;
        // `b64` changes the signing input (RFC 7797 section 3). It is refused even if `crit` does
        // not list it, because another reader might obey it.
        if header_object.contains_key("crit") || header_object.contains_key("b64") {
            return Err(JwsError::Critical);
        }
        let algorithm = header_object
            .get("alg")
            .and_then(Value::as_str)
            .and_then(VerifiableAlgorithm::from_name)
            .ok_or(JwsError::AlgorithmUnknown)?;
        let kid = header_text(&header_object, "kid")?.filter(|kid| !kid.is_empty());
        let digests = ["x5t#S256", "x5t"].into_iter().filter(|_| kid.is_none());
        let mut digests =
            digests.filter_map(|name| decode_loosely(header_object.get(name)?.as_str()?));
        Ok(Self {
            certificate_digest: digests.next().map(|digest| base64url(&digest)),
            signed_bytes: header.len() + 1 + payload.len(),
            algorithm,
            kid,
            typ: header_text(&header_object, "typ")?,
            payload: Arc::new(parse_object(&bytes(payload)?)?),
            signature: bytes(signature)?,
            text: text.to_owned(),
        })
    }

    /// Reads a JWS that contains its own key, and verifies the signature with that key. A valid
    /// signature proves that the sender has the key, but not who the sender is. Only proofs of
    /// possession are read this way (RFC 9449 section 4.2).
    pub(super) fn parse_with_own_key(text: &str) -> Result<(Self, PublicKey), JwsError> {
        let jws = Self::parse(text)?;
        let header = text.split('.').next().and_then(from_base64url).ok_or(JwsError::Encoding)?;
        let header = parse_object(&header)?;
        let jwk = header.get("jwk").and_then(Value::as_object).ok_or(JwsError::HeaderMember)?;
        let key = PublicKey::from_jwk(jwk).map_err(|_| JwsError::HeaderMember)?;
        jws.verify(&key, jws.algorithm)?;
        Ok((jws, key))
    }

    /// Returns the payload as sent. It is not verified.
    #[must_use]
    pub fn payload(&self) -> &Map<String, Value> {
        &self.payload
    }

    /// Returns the same payload for a value that outlives the JWS, without copying it.
    #[must_use]
    pub fn shared_payload(&self) -> Arc<Map<String, Value>> {
        Arc::clone(&self.payload)
    }

    /// Returns the `iss` of the payload, to find the issuer's keys. It is not verified.
    #[must_use]
    pub fn issuer(&self) -> Option<&str> {
        self.payload.get("iss").and_then(Value::as_str)
    }

    /// Returns the `kid` of the header. It is not verified and only selects among the keys of an
    /// issuer.
    #[must_use]
    pub fn kid(&self) -> Option<&str> {
        self.kid.as_deref()
    }

    /// Returns the digest by which a header without `kid` names a certificate (RFC 7515 sections
    /// 4.1.7 and 4.1.8). It only orders the keys of an issuer.
    pub(super) fn certificate_digest(&self) -> Option<&str> {
        self.certificate_digest.as_deref()
    }

    /// Returns the header's `typ`.
    #[must_use]
    pub fn typ(&self) -> Option<&str> {
        self.typ.as_deref()
    }

    /// Returns the header's `typ` in the form used for comparisons: in lower case and without the
    /// optional prefix `application/` (RFC 7515 section 4.1.9).
    #[must_use]
    pub fn short_typ(&self) -> Option<String> {
        let typ = self.typ.as_ref()?.to_ascii_lowercase();
        Some(typ.strip_prefix("application/").map_or_else(|| typ.clone(), str::to_owned))
    }

    /// Returns the algorithm that the header names. It is valid only if the key and the caller
    /// allow it.
    #[must_use]
    pub const fn claimed_algorithm(&self) -> VerifiableAlgorithm {
        self.algorithm
    }

    /// Returns the SHA-256 digest of the token text. Only canonical text is accepted, so a token
    /// has only one digest.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        sha256(self.text.as_bytes())
    }

    /// Verifies the signature with `key` under `algorithm`.
    ///
    /// # Errors
    /// [`JwsError::Signature`] if the header names another algorithm, the key is of another type,
    /// or the signature is invalid.
    pub fn verify(
        &self,
        key: &PublicKey,
        algorithm: impl Into<VerifiableAlgorithm>,
    ) -> Result<(), JwsError> {
        let algorithm: VerifiableAlgorithm = algorithm.into();
        // The signature covers the text as it was sent, not a new encoding (RFC 7515 section 5.2).
        let signed = self.text.get(..self.signed_bytes).ok_or(JwsError::Signature)?;
        // The caller chooses the algorithm, and the header must agree (RFC 8725 section 3.1).
        if self.algorithm == algorithm && key.verify(algorithm, signed.as_bytes(), &self.signature)
        {
            Ok(())
        } else {
            Err(JwsError::Signature)
        }
    }

    /// Converts the JWS into its payload.
    #[must_use]
    pub fn into_payload(self) -> Map<String, Value> {
        Arc::unwrap_or_clone(self.payload)
    }
}

impl fmt::Debug for UnverifiedJws {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnverifiedJws").field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

/// Returns [`JwsError::WhiteSpace`] for a text that contains white space, or else the given error.
fn unreadable(text: &str, otherwise: JwsError) -> JwsError {
    if text.contains(char::is_whitespace) { JwsError::WhiteSpace } else { otherwise }
}

fn algorithm_names() -> String {
    VerifiableAlgorithm::ALL.map(VerifiableAlgorithm::as_str).join(", ")
}

fn header_text(header: &Map<String, Value>, name: &str) -> Result<Option<String>, JwsError> {
    match header.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if text.len() <= KID_BYTES_MAX => Ok(Some(text.clone())),
        Some(Value::String(_)) => Err(JwsError::HeaderMemberTooLong),
        Some(_) => Err(JwsError::HeaderMember),
    }
}

/// The usual size of a token's header and payload as JSON.
const JSON_BYTES: usize = 1_024;

/// The text that a signer signs: `base64url(header) . base64url(payload)` (RFC 7515 section 5.1).
#[derive(Clone, PartialEq, Eq)]
pub struct SigningInput(String);

impl SigningInput {
    /// Encodes a header and a payload. `typ` and `kid` must be constants of this service, not user
    /// input.
    ///
    /// # Errors
    /// The payload cannot be serialised as JSON.
    pub fn new<T: serde::Serialize>(
        algorithm: Algorithm,
        typ: &str,
        kid: &super::KeyId,
        payload: &T,
    ) -> Result<Self, serde_json::Error> {
        #[derive(serde::Serialize)]
        struct Header<'a> {
            alg: Algorithm,
            typ: &'a str,
            kid: &'a str,
        }
        let mut json = Vec::with_capacity(JSON_BYTES);
        serde_json::to_writer(&mut json, &Header { alg: algorithm, typ, kid: kid.as_str() })?;
        let header_bytes = json.len();
        serde_json::to_writer(&mut json, payload)?;
        let (header, payload) = json.split_at(header_bytes);
        Ok(Self(with_part(&base64url(header), payload)))
    }

    /// Returns the bytes to sign.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns the SHA-256 digest of the bytes to sign. Audit records contain this digest instead
    /// of the token.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        sha256(self.as_bytes())
    }

    /// Returns the finished token with the signature over [`Self::as_bytes`].
    #[must_use]
    pub fn with_signature(&self, signature: &[u8]) -> SignedToken {
        SignedToken(with_part(&self.0, signature))
    }
}

/// Returns `parts`, a dot, and the next part in base64url.
fn with_part(parts: &str, part: &[u8]) -> String {
    let mut text = String::with_capacity(parts.len() + 1 + part.len().div_ceil(3) * 4);
    text.push_str(parts);
    text.push('.');
    URL_SAFE_NO_PAD.encode_string(part, &mut text);
    text
}

/// A signed token that can be sent to the client. Its text never appears in a log.
#[derive(Clone)]
pub struct SignedToken(String);

impl SignedToken {
    /// Returns the compact serialisation.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SigningInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningInput(redacted)")
    }
}

impl fmt::Debug for SignedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SignedToken(redacted)")
    }
}
