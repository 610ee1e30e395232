//! Refusals of requests, and their HTTP answers.

use std::fmt;

use exequatur_verify::jose::ProofError;
use http::{HeaderMap, HeaderValue, StatusCode, header};

use crate::service::Document;

/// The time after which a client may try again if revocations are not known. The feed reports its
/// age as often.
const RETRY_AFTER: HeaderValue = HeaderValue::from_static("5");
/// The algorithms of proofs, as in the metadata of a region.
const PROOF_ALGORITHMS: &str = "ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512";

/// The reason why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The token is for another service.
    Audience,
    /// The token's `cnf` is not supported, or the request presents the token in the wrong way.
    Binding,
    /// The token is bound to another certificate than that of the connection.
    Certificate,
    /// The token has expired.
    Expired,
    /// The token is from an issuer that is not configured.
    Issuer,
    /// The issuer does not publish the token's key.
    KeyUnknown,
    /// The text is not a token, or a claim is missing.
    Malformed,
    /// The request has no access token.
    Missing,
    /// The token was issued in the future: one of the clocks is wrong.
    NotYetValid,
    /// The token is opaque, and can only be verified by introspection.
    Opaque,
    /// The proof of possession is invalid.
    ProofInvalid,
    /// The token needs a proof of possession.
    ProofMissing,
    /// The proof of possession was used before.
    ProofReplayed,
    /// The token is revoked.
    Revoked,
    /// The token lacks a scope.
    Scope,
    /// The signature is invalid.
    Signature,
    /// Revocations of this token are unknown for too long, and only a new token helps: it is in no
    /// status list, or the address of its list answers 410.
    Stale,
    /// The issuer's keys or its status list are not available.
    Unavailable,
    /// Revocations are not known up to now.
    Unknown,
    /// The token is not an access token of the configured type.
    WrongType,
}

/// A request that must not be served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{detail}", .reason.texts().1)]
pub struct Refusal {
    reason: Reason,
    detail: &'static str,
    scopes: Vec<String>,
    since: Option<u64>,
    due: Option<Document>,
    scheme: Scheme,
}

/// The authentication scheme of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Bearer,
    Dpop,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 20] = [
        Self::Audience,
        Self::Binding,
        Self::Certificate,
        Self::Expired,
        Self::Issuer,
        Self::KeyUnknown,
        Self::Malformed,
        Self::Missing,
        Self::NotYetValid,
        Self::Opaque,
        Self::ProofInvalid,
        Self::ProofMissing,
        Self::ProofReplayed,
        Self::Revoked,
        Self::Scope,
        Self::Signature,
        Self::Stale,
        Self::Unavailable,
        Self::Unknown,
        Self::WrongType,
    ];

    /// Returns the name, for metrics and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.texts().0
    }

    /// Returns the name and the description.
    const fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Audience => ("audience", "the token is for another service"),
            Self::Binding => ("binding", "the token's `cnf` does not fit the request"),
            Self::Certificate => ("certificate", "the token is bound to another certificate"),
            Self::Expired => ("expired", "the token has expired"),
            Self::Issuer => ("issuer", "the token is from another issuer"),
            Self::KeyUnknown => ("key_unknown", "the issuer does not publish the token's key"),
            Self::Malformed => ("malformed", "the token is malformed"),
            Self::Missing => ("missing", "the request has no access token"),
            Self::NotYetValid => {
                ("not_yet_valid", "the token is not valid yet: compare the clocks")
            }
            Self::Opaque => ("opaque", "an opaque token can only be verified by introspection"),
            Self::ProofInvalid => ("proof_invalid", "the proof is invalid: "),
            Self::ProofMissing => ("proof_missing", "the token needs one proof of its key"),
            Self::ProofReplayed => ("proof_replayed", "the proof was used before"),
            Self::Revoked => ("revoked", "the token is revoked"),
            Self::Scope => ("scope", "the token lacks a scope"),
            Self::Signature => ("signature", "the signature is invalid"),
            Self::Stale => {
                ("stale", "the token's status can no longer be checked: get a new token")
            }
            Self::Unavailable => {
                ("unavailable", "the issuer's keys or its status list are not available")
            }
            Self::Unknown => ("unknown", "revocations are not known up to now"),
            Self::WrongType => ("wrong_type", "the token is of another type"),
        }
    }

    /// Returns the status of the answer, and the error code of the challenge (RFC 6750 section 3.1,
    /// RFC 9449 section 7.1). There is no code if the request has no token, or the token is not the
    /// reason.
    const fn answer(self) -> (StatusCode, Option<&'static str>) {
        match self {
            Self::Missing => (StatusCode::UNAUTHORIZED, None),
            Self::Unavailable | Self::Unknown => (StatusCode::SERVICE_UNAVAILABLE, None),
            Self::ProofInvalid | Self::ProofMissing | Self::ProofReplayed => {
                (StatusCode::UNAUTHORIZED, Some("invalid_dpop_proof"))
            }
            Self::Scope => (StatusCode::FORBIDDEN, Some("insufficient_scope")),
            Self::Audience
            | Self::Binding
            | Self::Certificate
            | Self::Expired
            | Self::Issuer
            | Self::KeyUnknown
            | Self::Malformed
            | Self::NotYetValid
            | Self::Opaque
            | Self::Revoked
            | Self::Signature
            | Self::Stale
            | Self::WrongType => (StatusCode::UNAUTHORIZED, Some("invalid_token")),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Self {
        Self {
            reason,
            detail: "",
            scopes: Vec::new(),
            since: None,
            due: None,
            scheme: Scheme::Bearer,
        }
    }
}

impl From<ProofError> for Refusal {
    fn from(fault: ProofError) -> Self {
        Self::proof(fault.member)
    }
}

impl Refusal {
    /// Creates the refusal of a proof, given what is wrong with it.
    pub(crate) fn proof(detail: &'static str) -> Self {
        Self { detail, ..Reason::ProofInvalid.into() }
    }

    /// Creates the refusal of a token that lacks one of the scopes.
    pub(crate) fn scope(needed: &[&str]) -> Self {
        let scopes = needed.iter().map(|&scope| scope.to_owned()).collect();
        Self { scopes, ..Reason::Scope.into() }
    }

    /// Adds a document that could change the answer.
    pub(crate) fn until(self, due: Option<Document>) -> Self {
        Self { due, ..self }
    }

    pub(crate) fn with_since(self, since: Option<u64>) -> Self {
        Self { since, ..self }
    }

    pub(crate) fn with_scheme(self, scheme: Scheme) -> Self {
        Self { scheme, ..self }
    }

    pub(crate) const fn due(&self) -> Option<Document> {
        self.due
    }

    /// Returns the reason.
    #[must_use]
    pub const fn reason(&self) -> Reason {
        self.reason
    }

    /// Returns the time since which revocations are not known, in seconds since 1970. `None` for
    /// other reasons than [`Reason::Unknown`], and if the region has never known.
    #[must_use]
    pub const fn since(&self) -> Option<u64> {
        self.since
    }

    /// Returns the status of the answer.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.reason.answer().0
    }

    /// Returns the headers of the answer: a challenge, or the time after which to try again.
    #[must_use]
    pub fn headers(&self) -> HeaderMap {
        let header = if self.status() == StatusCode::SERVICE_UNAVAILABLE {
            (header::RETRY_AFTER, RETRY_AFTER)
        } else {
            let challenge = HeaderValue::try_from(self.challenge());
            let plain = HeaderValue::from_static("Bearer");
            (header::WWW_AUTHENTICATE, challenge.unwrap_or(plain))
        };
        HeaderMap::from_iter([header])
    }

    fn challenge(&self) -> String {
        let (_, error) = self.reason.answer();
        let mut parameters = Vec::new();
        if let Some(error) = error {
            parameters.push(format!("error=\"{error}\", error_description=\"{self}\""));
        }
        if !self.scopes.is_empty() {
            parameters.push(format!("scope=\"{}\"", self.scopes.join(" ")));
        }
        let is_proof = error == Some("invalid_dpop_proof");
        let scheme = if is_proof || self.scheme == Scheme::Dpop {
            parameters.push(format!("algs=\"{PROOF_ALGORITHMS}\""));
            "DPoP"
        } else {
            "Bearer"
        };
        format!("{scheme} {}", parameters.join(", ")).trim_end().to_owned()
    }
}
