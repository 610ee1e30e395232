//! Decides whether a gateway may let a request through to the service behind it, and how the
//! gateway responds otherwise.

mod advice;
mod border;
mod forwarded;
mod home;
mod identity;
mod provider_key;
mod question;

use exequatur_core::{
    oauth::ErrorCode,
    refusal::{self, Hint, Refusal, RefusalId},
    time::{Ttl, UnixTime},
};
use exequatur_policy::{gateway::RouteBorder, region_policy::RegionPolicy};
use exequatur_verify::jose::{ProofRequest, UnverifiedJws, numeric_date, sha256};

use crate::{
    authenticate::AuthenticatedClient,
    authorization::{Authorization, Origin},
    binding::{Confirmation, KeyBinding, prove_to_service},
    cause,
    checks::scope,
    failover,
    introspection::{ActiveClaims, may_ask},
    single_use::Replay,
    token::{OpaqueToken, OpaqueUse, TokenId},
};

pub(crate) use advice::application_of_regional;
pub use advice::{advice, application_of_global};
pub use border::{BorderToken, refusal_of_receiver};
pub use home::{forwarding_home, other_home_of_global, other_home_of_regional};
pub use identity::{GatewayEvidence, identify};
pub use provider_key::ProviderKey;
pub use question::{PathQuestion, missing_header, of_route, only_client_id, read_exchange};

/// The minimum remaining lifetime of a token that a gateway passes on, unless a new token would end
/// at the same time. A service may need the token for a while.
const SPARE: Ttl = Ttl::from_seconds(30);
/// The same while the node has more exchanges than it can serve. The user would otherwise be refused.
const SPARE_UNDER_LOAD: Ttl = Ttl::from_seconds(10);

/// The period in which a gateway uses an issued token for further requests with the same global token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reuse {
    /// The time from which a request gets a new token, if the node has room for the exchange.
    pub renew_from: UnixTime,
    /// The time from which the token is not used in any case.
    pub until: UnixTime,
}

/// The requirements in a gateway's configuration for the requests to a service.
#[derive(Clone, Debug)]
pub struct CheckedRequirements<'policy> {
    /// The issuer of the service's region.
    issuer: &'policy str,
    /// The identifier of the service.
    resource: &'policy str,
    /// The border to the service's region, if that is another one.
    border: Option<&'policy RouteBorder>,
    scopes: Vec<String>,
    roles: Vec<String>,
}

/// The way in which a request presents its token.
#[derive(Clone, Copy, Debug)]
pub enum Presentation<'a> {
    /// `Authorization: Bearer` (RFC 6750 section 2.1).
    Bearer,
    /// `Authorization: DPoP` (RFC 9449 section 7.1).
    Dpop {
        /// The values of the `DPoP` headers.
        proofs: &'a [&'a str],
        /// The request that the gateway received.
        request: ProofRequest<'a>,
    },
}

/// The effect of a refusal on the request that a gateway has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The caller needs another token, or must prove its key: status 401 with a challenge that has
    /// this code (RFC 6750 section 3).
    Unauthorized(ErrorCode),
    /// Another token does not help: status 403.
    Forbidden,
    /// The region cannot decide now: status 503 with `Retry-After`.
    Unavailable,
    /// The gateway's request or credentials are wrong: status 500. The caller must not be blamed.
    Misconfigured,
}

impl<'policy> CheckedRequirements<'policy> {
    /// Checks the requirements that a gateway has sent. `resource` is the identifier or the short
    /// name of a service. All `scopes` and `roles` are required. The subject is not known yet, so
    /// the requirements can follow `other`, a version of the rules that applies to some subjects.
    ///
    /// # Errors
    /// Returns [`refusal::GATEWAY_NOT_ALLOWED`] if the gateway may not verify tokens of the
    /// service, [`refusal::PARAMETER_NOT_ACCEPTED`] if a scope or role is blank, and
    /// [`refusal::SCOPE_UNKNOWN`] if the service has no such scope.
    pub fn new(
        policy: &'policy RegionPolicy,
        gateway: &AuthenticatedClient<'_>,
        resource: &str,
        scopes: Vec<String>,
        roles: Vec<String>,
    ) -> Result<Self, Refusal> {
        // An unset variable in the gateway's configuration must not drop a requirement.
        if scopes.iter().chain(&roles).any(|name| name.trim().is_empty()) {
            let text = "a `role` is blank, or a `scope` has a space without a name on each side";
            return Err(refusal::PARAMETER_NOT_ACCEPTED.because(text));
        }
        let resource = policy.resource(resource);
        let resource = resource.filter(|resource| may_ask(gateway.client(), resource));
        let resource = resource.ok_or(refusal::GATEWAY_NOT_ALLOWED)?;
        // No token can have such a scope. The gateway's configuration is at fault, not its caller.
        if scopes.iter().any(|scope| !resource.scopes.contains(scope)) {
            let known = cause::format_names(&resource.scopes);
            let text = format!("the scopes of the resource are {known}");
            return Err(refusal::SCOPE_UNKNOWN.because(text));
        }
        Ok(Self { issuer: &policy.issuer, resource: &resource.id, border: None, scopes, roles })
    }

    /// Returns the requirements of a route to a service of another region. `resource` is its identifier
    /// there. The border decides later, when the gateway asks for a border grant.
    ///
    /// # Errors
    /// Returns [`refusal::HOME_REGION_NEEDED`] at a stand-in, and [`refusal::BORDER_NOT_ALLOWED`] if
    /// the federation has no such region.
    pub fn across(
        policy: &'policy RegionPolicy,
        border: &'policy RouteBorder,
        resource: &'policy str,
        scopes: Vec<String>,
        roles: Vec<String>,
    ) -> Result<Self, Refusal> {
        failover::check_at_home(policy, "a route with a border")?;
        let issuer = policy.region_issuers.get(&border.to).filter(|_| border.to != policy.region);
        let issuer = issuer.ok_or_else(|| {
            refusal::BORDER_NOT_ALLOWED.because("`border.to` of the route is no other region")
        })?;
        Ok(Self { issuer, resource, border: Some(border), scopes, roles })
    }

    /// Returns the issuer of the service's region.
    #[must_use]
    pub const fn issuer(&self) -> &str {
        self.issuer
    }

    /// Returns the border to the service's region, if that is another one.
    #[must_use]
    pub const fn border(&self) -> Option<&RouteBorder> {
        self.border
    }

    /// Returns the identifier of the service.
    #[must_use]
    pub const fn resource(&self) -> &str {
        self.resource
    }

    /// Returns the required scopes, separated by spaces.
    #[must_use]
    pub fn scope(&self) -> String {
        self.scopes.join(" ")
    }

    /// Checks the claims of a token that is active for the gateway against the requirements.
    /// Returns the replay entry of the request's proof, if there is one. The caller must ensure
    /// that the proof was not used before.
    ///
    /// # Errors
    /// Returns the refusal of the first requirement that the request does not meet.
    pub fn check(
        &self,
        token: &ActiveClaims,
        presented: &Presentation<'_>,
    ) -> Result<Option<Replay>, Refusal> {
        // An `[[inbound_border]]` limits only the scopes of another region's token, and a gateway need not
        // require any.
        if token.issuer() != self.issuer {
            return Err(
                refusal::ACCESS_TOKEN_INVALID.because("`iss` of the token is another region")
            );
        }
        // A gateway may introspect the tokens of several services, so an active token may be for
        // another one.
        if token.audience() != self.resource {
            let text = "`aud` of the token is not the `id` of the `[[resource]]`";
            return Err(refusal::ACCESS_TOKEN_INVALID.because(text));
        }
        let replay = check_binding(token, presented)?;
        let granted = token.scope();
        if self.scopes.iter().any(|scope| !scope::is_named(scope, granted)) {
            let hint = Some(Hint::Scope(self.scope()));
            let text = "`scope` of the token lacks a scope that the gateway requires";
            return Err(Refusal { hint, ..refusal::ACCESS_TOKEN_SCOPE.because(text) });
        }
        if !self.roles.iter().all(|role| token.has_role(role)) {
            let text = "`roles` of the token lacks a role that the gateway requires";
            return Err(refusal::ACCESS_TOKEN_ROLE.because(text));
        }
        Ok(replay)
    }

    /// Returns the key under which a gateway's regional token for a global token is cached. `token` is
    /// SHA-256 of the global token, and `situation` has the facts of the request that conditions read.
    #[must_use]
    pub fn cache_key(
        &self,
        gateway: &AuthenticatedClient<'_>,
        token: &[u8; 32],
        situation: &str,
    ) -> [u8; 32] {
        let purpose = self.border.map_or("", |border| &border.purpose);
        let gateway = gateway.client().id.as_str();
        let texts = [gateway, self.issuer, purpose, self.resource, &self.scope(), situation];
        // None of these texts contains a NUL character.
        sha256(&[token.as_slice(), texts.join("\0").as_bytes()].concat())
    }
}

/// Returns the URL of the request that a gateway has received (RFC 9449 section 4.3). The caller of
/// the gateway chooses `host` and `path`, so neither may stand in for another part. `path` may end
/// with a query.
///
/// # Errors
/// Returns [`refusal::PROOF_INVALID`] if `scheme` is not `http` or `https`, if `host` is more than a
/// host with a port, or if `path` does not begin with `/` or has a fragment.
pub fn forwarded_url(scheme: &str, host: &str, path: &str) -> Result<String, Refusal> {
    let is_of_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:[]".contains(&byte);
    let fault = if !["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) {
        "the scheme of the request (`X-Forwarded-Proto`) is neither `http` nor `https`"
    } else if host.is_empty() || !host.bytes().all(is_of_host) {
        "the host of the request (`X-Forwarded-Host`) is not a name or address with an optional port"
    } else if !path.starts_with('/') || path.contains('#') {
        "the path of the request (`X-Forwarded-Uri`) does not begin with `/`, or contains `#`"
    } else {
        return Ok(format!("{scheme}://{host}{path}"));
    };
    Err(refusal::PROOF_INVALID.because(fault))
}

fn check_binding(
    token: &ActiveClaims,
    presented: &Presentation<'_>,
) -> Result<Option<Replay>, Refusal> {
    let bound = token.binding();
    match (bound, presented) {
        (KeyBinding::No, Presentation::Bearer) => Ok(None),
        (KeyBinding::No, Presentation::Dpop { .. }) => {
            let text = "the token was sent as `DPoP`, but it is not bound to a key";
            Err(refusal::ACCESS_TOKEN_INVALID.because(text))
        }
        (KeyBinding::To(Confirmation::Key(_)), Presentation::Dpop { proofs, request }) => {
            let proved = prove_to_service(proofs, request)?;
            if !bound.is_held(proved.as_ref()) {
                let text = "the proof is missing, or is signed with another key";
                return Err(refusal::ACCESS_TOKEN_BOUND.because(text));
            }
            Ok(proved.and_then(|key| key.replay))
        }
        // A thief would send a bound token as a bearer token (RFC 9449 section 7.2).
        (KeyBinding::To(Confirmation::Key(_)), Presentation::Bearer) => {
            let text = "the token is bound to a key, but it was sent as `Bearer`";
            Err(refusal::ACCESS_TOKEN_BOUND.because(text))
        }
        // The region does not see the TLS connection between the gateway and its caller.
        (KeyBinding::To(Confirmation::Certificate(_)) | KeyBinding::Otherwise, _) => {
            let text = "the token is bound to a certificate, or in a way that is not supported";
            Err(refusal::ACCESS_TOKEN_BOUND.because(text))
        }
    }
}

/// Returns whether a text claims to be a token of a region of this federation. A
/// gateway exchanges only other tokens. Nothing is verified.
#[must_use]
pub fn claims_regional_issuer(policy: &RegionPolicy, text: &str) -> bool {
    if OpaqueToken::is_well_formed(OpaqueUse::Access, text) {
        return true;
    }
    let Ok(jws) = UnverifiedJws::parse(text) else { return false };
    jws.issuer().is_some_and(|issuer| policy.region_issuers.values().any(|known| known == issuer))
}

impl Reuse {
    /// Returns the period for a token of this region.
    #[must_use]
    pub fn of(issued: &Authorization) -> Self {
        Self::before(issued.token.expires, issued)
    }

    /// Returns the period for a token that `expires` then, and that was issued or redeemed for `issued`.
    fn before(expires: UnixTime, issued: &Authorization) -> Self {
        let token = &issued.token;
        let Origin::Exchange(exchanged) = &issued.origin else {
            return Self { renew_from: token.issued, until: token.issued };
        };
        let ends = exchanged.subject_token.claims().members().get("exp").and_then(numeric_date);
        let lifetime = expires.since(token.issued);
        // If the global token ends then too, another exchange would yield no longer token.
        let seconds = if ends.is_some_and(|ends| ends <= expires) {
            [lifetime; 2]
        } else {
            // A short-lived token is used for half of its lifetime.
            let [used, under_load] = [SPARE, SPARE_UNDER_LOAD]
                .map(|spare| lifetime - u64::from(spare.seconds()).min(lifetime / 2));
            [used - jitter(&token.id, used), under_load]
        };
        let [renew_from, until] = seconds.map(|seconds| {
            let end = UnixTime::from_seconds(token.issued.seconds() + seconds);
            issued.holds_until.map_or(end, |holds| holds.min(end))
        });
        Self { renew_from, until }
    }
}

/// Returns the seconds by which a token that could be `used` that long is renewed earlier: up to a
/// quarter. Otherwise the tokens that fill an empty cache together would all be renewed in the same
/// second, again and again. The id of a token is random.
fn jitter(id: &TokenId, used: u64) -> u64 {
    let digest = sha256(id.as_str().as_bytes());
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()) % (used / 4 + 1)
}

impl Denial {
    /// Returns the effect of a refusal. A refusal that is about the caller's token affects the
    /// caller. Every other one is the gateway's or the region's.
    #[must_use]
    pub fn from_refusal(refusal: RefusalId) -> Self {
        const TOKEN: [RefusalId; 18] = [
            refusal::SUBJECT_TOKEN_MALFORMED,
            refusal::SUBJECT_TOKEN_WHITE_SPACE,
            refusal::SUBJECT_TOKEN_TOO_LARGE,
            refusal::SUBJECT_TOKEN_ALGORITHM,
            refusal::SUBJECT_TOKEN_UNTRUSTED,
            refusal::SUBJECT_TOKEN_KEY_AMBIGUOUS,
            refusal::SUBJECT_TOKEN_KIND,
            refusal::SUBJECT_TOKEN_TIMES_INVALID,
            refusal::SUBJECT_TOKEN_EXPIRED,
            refusal::SUBJECT_TOKEN_NOT_YET_VALID,
            refusal::SUBJECT_TOKEN_LIFETIME,
            refusal::SUBJECT_TOKEN_AUDIENCE,
            refusal::SUBJECT_TOKEN_BOUND,
            refusal::SUBJECT_TOKEN_SUBJECT_MISSING,
            refusal::SUBJECT_TOKEN_ELSEWHERE,
            refusal::SUBJECT_TOKEN_NOT_KEPT,
            refusal::SUBJECT_TOKEN_REVOKED,
            refusal::REQUESTER_NOT_ALLOWED,
        ];
        const USER: [RefusalId; 21] = [
            refusal::ACTOR_NOT_ALLOWED,
            refusal::AUTHORIZATION_DETAILS_NOT_ALLOWED,
            refusal::AUTHORIZATION_DETAILS_UNSUPPORTED,
            refusal::CHAIN_TOO_LONG,
            refusal::CLAIMS_NOT_ACCEPTED,
            refusal::CONDITION_NOT_MET,
            refusal::HOME_REGION_ELSEWHERE,
            refusal::HOME_REGION_UNKNOWN,
            refusal::SCOPE_NOT_ALLOWED,
            refusal::SECOND_BORDER,
            refusal::SERVICE_NOT_ALLOWED,
            refusal::SUBJECT_AMBIGUOUS,
            refusal::SUBJECT_BLOCKED,
            refusal::SUBJECT_ID_UNUSABLE,
            refusal::SUBJECT_TOKEN_CLAIMS,
            refusal::TARGET_TENANT,
            refusal::PURPOSE_NOT_ALLOWED,
            refusal::BORDER_EXPIRED,
            refusal::BORDER_NOT_ALLOWED,
            refusal::BORDER_OF_SERVICE,
            refusal::BORDER_SUSPENDED,
        ];
        match refusal.code() {
            _ if refusal == refusal::TARGET_REGION_CLOSED => Self::Unavailable,
            ErrorCode::TemporarilyUnavailable => Self::Unavailable,
            ErrorCode::InsufficientScope => Self::Forbidden,
            code @ (ErrorCode::InsufficientUserAuthentication
            | ErrorCode::InvalidDpopProof
            | ErrorCode::InvalidToken) => Self::Unauthorized(code),
            ErrorCode::InvalidAuthorizationDetails
            | ErrorCode::InvalidClient
            | ErrorCode::InvalidGrant
            | ErrorCode::InvalidRequest
            | ErrorCode::InvalidScope
            | ErrorCode::InvalidTarget
            | ErrorCode::UnauthorizedClient
            | ErrorCode::UnsupportedGrantType
            | ErrorCode::UnsupportedTokenType
            | ErrorCode::UseAttestationChallenge
            | ErrorCode::UseFreshAttestation
            | ErrorCode::UseDpopNonce => {
                if TOKEN.contains(&refusal) {
                    Self::Unauthorized(ErrorCode::InvalidToken)
                } else if USER.contains(&refusal) {
                    Self::Forbidden
                } else {
                    Self::Misconfigured
                }
            }
        }
    }

    /// Returns the HTTP status for the gateway.
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::Unauthorized(_) => 401,
            Self::Forbidden => 403,
            Self::Misconfigured => 500,
            Self::Unavailable => 503,
        }
    }
}
