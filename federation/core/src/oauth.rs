//! The names that the OAuth RFCs define: grant types, token types and error codes.

use serde::{Deserialize, Serialize};

/// The refresh token grant (RFC 6749 section 6).
pub const GRANT_REFRESH_TOKEN: &str = "refresh_token";
/// The token exchange grant (RFC 8693 section 2.1).
pub const GRANT_TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
/// The client credentials grant, for a client that acts for itself (RFC 6749 section 4.4.2).
pub const GRANT_CLIENT_CREDENTIALS: &str = "client_credentials";
/// The JWT bearer grant: an assertion of another authorization server (RFC 7523 section 2.1).
pub const GRANT_JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
/// JWT bearer client assertions (RFC 7523 section 2.2).
pub const CLIENT_ASSERTION_JWT_BEARER: &str =
    "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Client assertions that are SPIFFE JWT-SVIDs (draft-ietf-oauth-spiffe-client-auth-02 section 3.1).
pub const CLIENT_ASSERTION_JWT_SPIFFE: &str =
    "urn:ietf:params:oauth:client-assertion-type:jwt-spiffe";
/// `typ` of a JWT access token (RFC 9068 section 2.1).
pub const TYP_ACCESS_TOKEN: &str = "at+jwt";
/// `typ` of a JWT that does not state its kind (RFC 7519 section 5.1). Some services require it.
pub const TYP_JWT: &str = "JWT";
/// Every `typ` of a region's access tokens. A region signs nothing else as [`TYP_JWT`].
pub const TYPS_ACCESS_TOKEN: [&str; 2] = [TYP_ACCESS_TOKEN, TYP_JWT];
/// `typ` of a border grant (RFC 10070, which updates RFC 7523).
pub const TYP_BORDER_GRANT: &str = "authorization-grant+jwt";
/// `typ` of an identity assertion (draft-ietf-oauth-identity-assertion-authz-grant).
pub const TYP_IDENTITY_ASSERTION: &str = "oauth-id-jag+jwt";
/// The token type identifier of an identity assertion (RFC 8693 section 3).
pub const TOKEN_TYPE_IDENTITY_ASSERTION: &str = "urn:ietf:params:oauth:token-type:id-jag";
/// The value in `authorization_grant_profiles_supported` of a server that accepts identity
/// assertions.
pub const PROFILE_IDENTITY_ASSERTION: &str = "urn:ietf:params:oauth:grant-profile:id-jag";
/// `typ` of a signed introspection response (RFC 9701 section 5).
pub const TYP_INTROSPECTION: &str = "token-introspection+jwt";
/// `typ` of a Token Status List (draft -21 section 5.1).
pub const TYP_STATUS_LIST: &str = "statuslist+jwt";
/// `typ` of a report on the tokens issued under a key. Exequatur defines this type.
pub const TYP_INCIDENT: &str = "exequatur-incident+jwt";
/// `typ` of a region's signed statement about a file that it recorded. Exequatur defines this type.
pub const TYP_EVIDENCE: &str = "exequatur-evidence+jwt";

/// Token type identifiers (RFC 8693 section 3) that a request may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TokenType {
    /// An access token of an authorization server. A global access token must be a JWT.
    #[serde(rename = "urn:ietf:params:oauth:token-type:access_token")]
    AccessToken,
    /// An OpenID Connect ID token.
    #[serde(rename = "urn:ietf:params:oauth:token-type:id_token")]
    IdToken,
    /// A token in JWT format. A global token of this type must be a JWT access token.
    #[serde(rename = "urn:ietf:params:oauth:token-type:jwt")]
    Jwt,
}

impl TokenType {
    /// Returns the identifier of RFC 8693 section 3.
    #[must_use]
    pub const fn urn(self) -> &'static str {
        match self {
            Self::AccessToken => "urn:ietf:params:oauth:token-type:access_token",
            Self::IdToken => "urn:ietf:params:oauth:token-type:id_token",
            Self::Jwt => "urn:ietf:params:oauth:token-type:jwt",
        }
    }

    /// Reads an identifier of RFC 8693 section 3. The comparison is byte for byte.
    #[must_use]
    pub fn from_urn(urn: &str) -> Option<Self> {
        [Self::AccessToken, Self::IdToken, Self::Jwt].into_iter().find(|t| t.urn() == urn)
    }
}

/// Error codes of the token, introspection and revocation endpoints, and of services (RFC 6750).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ErrorCode {
    /// The access token lacks a privilege that the service requires (RFC 6750 section 3.1).
    InsufficientScope,
    /// The user's authentication is too weak or too old (RFC 9470). ID-JAG defines this code for
    /// the token endpoint.
    InsufficientUserAuthentication,
    /// The authorization details are unknown, malformed or not allowed (RFC 9396 section 5).
    InvalidAuthorizationDetails,
    /// Client authentication failed (RFC 6749 section 5.2).
    InvalidClient,
    /// The proof of possession is invalid (RFC 9449 section 5).
    InvalidDpopProof,
    /// The grant is invalid, or the token belongs to another client (RFC 6749 section 5.2).
    InvalidGrant,
    /// The request is malformed or the token unacceptable (RFC 6749 section 5.2, RFC 8693 section
    /// 2.2.2).
    InvalidRequest,
    /// The scope exceeds what the token or the policy allows (RFC 6749 section 5.2).
    InvalidScope,
    /// The target is missing, unknown or not allowed (RFC 8693 section 2.2.2, RFC 8707 section 2).
    InvalidTarget,
    /// The access token is missing or not valid for the service (RFC 6750 section 3.1).
    InvalidToken,
    /// The region cannot answer now. RFC 6749 defines this code for the authorization endpoint
    /// only; here it is sent with status 503 or 429 and `Retry-After`.
    TemporarilyUnavailable,
    /// This client may not use this grant (RFC 6749 section 5.2).
    UnauthorizedClient,
    /// The server does not support the grant type (RFC 6749 section 5.2).
    UnsupportedGrantType,
    /// The token type cannot be revoked (RFC 7009 section 2.2.1).
    UnsupportedTokenType,
    /// The proof of an attested client must contain the challenge of this response
    /// (attestation-based client authentication, section 7.4).
    UseAttestationChallenge,
    /// An attested client needs a new attestation (attestation-based client authentication, section
    /// 7.4).
    UseFreshAttestation,
    /// The proof of possession must contain the nonce of this response (RFC 9449 section 8).
    UseDpopNonce,
}

impl ErrorCode {
    /// Returns the value of the `error` member.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InsufficientScope => "insufficient_scope",
            Self::InsufficientUserAuthentication => "insufficient_user_authentication",
            Self::InvalidAuthorizationDetails => "invalid_authorization_details",
            Self::InvalidClient => "invalid_client",
            Self::InvalidDpopProof => "invalid_dpop_proof",
            Self::InvalidGrant => "invalid_grant",
            Self::InvalidRequest => "invalid_request",
            Self::InvalidScope => "invalid_scope",
            Self::InvalidTarget => "invalid_target",
            Self::InvalidToken => "invalid_token",
            Self::TemporarilyUnavailable => "temporarily_unavailable",
            Self::UnauthorizedClient => "unauthorized_client",
            Self::UnsupportedGrantType => "unsupported_grant_type",
            Self::UnsupportedTokenType => "unsupported_token_type",
            Self::UseAttestationChallenge => "use_attestation_challenge",
            Self::UseFreshAttestation => "use_fresh_attestation",
            Self::UseDpopNonce => "use_dpop_nonce",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_types_round_trip() {
        for kind in [TokenType::AccessToken, TokenType::IdToken, TokenType::Jwt] {
            assert_eq!(TokenType::from_urn(kind.urn()), Some(kind));
        }
        assert_eq!(TokenType::from_urn("urn:ietf:params:oauth:token-type:refresh_token"), None);
        assert_eq!(TokenType::from_urn("URN:ietf:params:oauth:token-type:jwt"), None);
    }
}
