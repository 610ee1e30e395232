//! Proofs of possession of a key (DPoP, RFC 9449), for token requests and for requests to services.

use exequatur_core::time::{Ttl, UnixTime};
use serde_json::Value;

use super::{JwsError, KeyId, UnverifiedJws, base64url, numeric_date, same_uri::is_same_uri};

/// `typ` of a proof (RFC 9449 section 4.2).
const TYP: &str = "dpop+jwt";
/// Longest `jti` of a proof, in bytes.
const JTI_BYTES_MAX: usize = 512;

/// The request that a proof is checked against.
#[derive(Clone, Copy, Debug)]
pub struct ProofRequest<'a> {
    /// The method.
    pub method: &'a str,
    /// The URL to which the client sent the request.
    pub url: &'a str,
    /// SHA-256 of the access token, or `None` if the request is for a token.
    pub token: Option<&'a [u8; 32]>,
    /// The current time.
    pub now: UnixTime,
}

/// A proof whose signature is valid.
pub struct Proof {
    jws: UnverifiedJws,
    /// The thumbprint of the key that has signed it.
    pub key: KeyId,
}

/// The fault of a proof. The message contains no value of the request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ProofError {
    /// The member that does not fit, or a description if the proof cannot be read.
    pub member: &'static str,
    text: String,
}

impl Proof {
    /// Reads a proof, and verifies its signature with the key that it contains.
    ///
    /// # Errors
    /// The text is not a proof, or its signature is not valid.
    pub fn read(text: &str) -> Result<Self, ProofError> {
        let (jws, key) = UnverifiedJws::parse_with_own_key(text).map_err(|error| ProofError {
            member: match error {
                JwsError::AlgorithmUnknown | JwsError::Signature => "`signature`",
                JwsError::Critical
                | JwsError::Encoding
                | JwsError::HeaderMember
                | JwsError::HeaderMemberTooLong
                | JwsError::Json(_)
                | JwsError::Parts
                | JwsError::TooLarge
                | JwsError::WhiteSpace => "it is not a JWS with a public key",
            },
            text: error.to_string(),
        })?;
        // Another JWT that the same key has signed must not count as a proof (RFC 9449
        // section 11.5).
        if jws.short_typ().as_deref() != Some(TYP) {
            return Err(ProofError::new("`typ`", format!("is not `{TYP}`")));
        }
        Ok(Self { jws, key: key.thumbprint() })
    }

    /// Checks that the proof was made for this request (RFC 9449 section 4.3), and returns its `jti`
    /// and its time of issue. `apart_max` is the largest accepted difference between that time and
    /// the current one.
    ///
    /// # Errors
    /// Returns the first member that does not fit.
    pub fn check(
        &self,
        request: &ProofRequest<'_>,
        apart_max: Ttl,
    ) -> Result<(&str, UnixTime), ProofError> {
        let member = |name: &str| self.jws.payload().get(name);
        let text = |name: &str| member(name).and_then(Value::as_str);
        if text("htm") != Some(request.method) {
            return Err(ProofError::new("`htm`", "is not the method of the request"));
        }
        if text("htu").is_none_or(|url| !is_same_uri(url, request.url)) {
            return Err(ProofError::new("`htu`", "is not the URL of the request"));
        }
        // `ath` keeps a captured proof from being used with another token of the same key (RFC 9449
        // section 7).
        if request.token.is_some_and(|token| text("ath") != Some(base64url(token).as_str())) {
            return Err(ProofError::new("`ath`", "is not the digest of the access token"));
        }
        let missing = || ProofError::new("`iat`", "is missing or is not a number of seconds");
        let issued = member("iat").and_then(numeric_date).ok_or_else(missing)?;
        let apart_max = apart_max.seconds();
        if issued.seconds().abs_diff(request.now.seconds()) > apart_max.into() {
            let text = format!("differs from this node's clock by more than {apart_max} s");
            return Err(ProofError::new("`iat`", text));
        }
        // The caller remembers the `jti` to detect a replay, so its size is limited (RFC 9449
        // section 11.1).
        let jti = self.jws.payload().get("jti").and_then(Value::as_str);
        let jti = jti.filter(|jti| (1..=JTI_BYTES_MAX).contains(&jti.len()));
        let fault = || format!("is not a text of 1 to {JTI_BYTES_MAX} bytes");
        Ok((jti.ok_or_else(|| ProofError::new("`jti`", fault()))?, issued))
    }

    /// Returns the nonce, which is not verified.
    #[must_use]
    pub fn nonce(&self) -> Option<&str> {
        self.jws.payload().get("nonce").and_then(Value::as_str)
    }
}

impl ProofError {
    fn new(member: &'static str, fault: impl std::fmt::Display) -> Self {
        Self { member, text: format!("{member} {fault}") }
    }
}
