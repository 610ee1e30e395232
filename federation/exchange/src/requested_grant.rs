//! Checks the parts of a request that need no token: grant type, token types and target.

use exequatur_core::{
    oauth::{
        GRANT_CLIENT_CREDENTIALS, GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE,
        TOKEN_TYPE_IDENTITY_ASSERTION, TokenType,
    },
    refusal::{self, Refusal},
};
use exequatur_ledger::{
    KeyPurpose,
    freshness::{self, DataScope, Freshness, ViewFacts},
};
use exequatur_policy::{
    client::Grant,
    region_policy::{RegionPolicy, Resource},
};

use crate::{
    authenticate::AuthenticatedClient,
    checks::{Crossing, TokenTarget, scope, target},
    failover,
    grants::{RegionalSubject, RequestedCall, call},
    request::ExchangeRequest,
    stored_login::StoredLogin,
};

/// The token that a request asks for, by grant type.
#[derive(Clone, Copy, Debug)]
pub enum RequestedGrant<'policy> {
    /// A token for a presented global token.
    Exchange(RequestedExchange<'policy>),
    /// A token for the next service, for a token that a service has received.
    Call(RequestedCall<'policy>),
    /// An access token for this resource, for a border grant or an identity assertion.
    Redemption(&'policy Resource),
    /// An access token for this resource, for the client itself.
    Own(&'policy Resource),
    /// An access token for this resource, for a refresh token.
    Refresh(&'policy Resource),
}

/// The parameters of a token exchange.
#[derive(Clone, Copy, Debug)]
pub struct RequestedExchange<'policy> {
    /// Declared kind of the subject token.
    pub subject_type: TokenType,
    /// Declared kind of the actor token.
    pub actor_type: Option<TokenType>,
    /// The target.
    pub target: TokenTarget<'policy>,
}

impl RequestedGrant<'_> {
    /// Judges whether the view of revocations is fresh enough for this request.
    #[must_use]
    pub fn freshness(&self, policy: &RegionPolicy, view: &ViewFacts) -> Freshness {
        let (bounds, data_scope) = match self {
            Self::Exchange(RequestedExchange {
                target: TokenTarget::Resource(resource), ..
            }) => (&resource.freshness, DataScope::Resident),
            Self::Call(call @ RequestedCall { target: TokenTarget::Resource(resource), .. }) => {
                (&resource.freshness, call.data_scope())
            }
            Self::Exchange(RequestedExchange { target: TokenTarget::Beyond(_), .. })
            | Self::Call(RequestedCall { target: TokenTarget::Beyond(_), .. }) => {
                (&policy.freshness, DataScope::Border)
            }
            // A refresh does not ask the provider. It therefore needs a current view of the other
            // regions' revocations.
            Self::Refresh(resource) => (&resource.freshness, DataScope::Border),
            // If the grant is a border grant, its redemption is judged again as border traffic.
            Self::Redemption(resource) | Self::Own(resource) => {
                (&resource.freshness, DataScope::Resident)
            }
        };
        freshness::judge(bounds, data_scope, view)
    }

    /// Returns whether the requested token is for a server outside the federation, which receives
    /// no revocations.
    #[must_use]
    pub const fn is_for_external_server(&self) -> bool {
        matches!(
            self,
            Self::Exchange(RequestedExchange {
                target: TokenTarget::Beyond(Crossing { there: None, .. }),
                ..
            })
        )
    }

    /// Returns the service that the requested token is for; `None` for a target beyond the border.
    #[must_use]
    pub const fn resource(&self) -> Option<&Resource> {
        match self {
            Self::Exchange(RequestedExchange { target, .. })
            | Self::Call(RequestedCall { target, .. }) => match target {
                TokenTarget::Resource(resource) => Some(*resource),
                TokenTarget::Beyond(_) => None,
            },
            Self::Redemption(resource) | Self::Own(resource) | Self::Refresh(resource) => {
                Some(*resource)
            }
        }
    }

    /// Returns the purpose of the key that signs the requested token.
    #[must_use]
    pub fn key_purpose(&self) -> KeyPurpose {
        match self {
            Self::Exchange(RequestedExchange { target: TokenTarget::Beyond(crossing), .. })
            | Self::Call(RequestedCall { target: TokenTarget::Beyond(crossing), .. })
                if crossing.there.is_some() =>
            {
                KeyPurpose::BorderGrant
            }
            Self::Exchange(RequestedExchange { target: TokenTarget::Beyond(_), .. })
            | Self::Call(RequestedCall { target: TokenTarget::Beyond(_), .. }) => {
                KeyPurpose::AccessToken
            }
            Self::Exchange(RequestedExchange {
                target: TokenTarget::Resource(resource), ..
            })
            | Self::Call(RequestedCall { target: TokenTarget::Resource(resource), .. })
            | Self::Redemption(resource)
            | Self::Own(resource)
            | Self::Refresh(resource) => KeyPurpose::for_tokens(resource.algorithm),
        }
    }
}

/// Checks what can be checked without a token: the grant, its types, the target and the grammar of
/// the scopes. The caller then fetches no keys for a request that cannot succeed.
/// [`decide`](crate::decision::decide) takes the result and does not check this again. `subject` is
/// the subject token, if a region issued it: the service that it is for determines the possible
/// targets.
///
/// # Errors
/// Returns the refusal of the first check that fails.
pub fn precheck<'policy>(
    policy: &'policy RegionPolicy,
    client: &AuthenticatedClient<'policy>,
    request: &ExchangeRequest,
    subject: Option<&RegionalSubject>,
) -> Result<RequestedGrant<'policy>, Refusal> {
    failover::check_request(policy, request)?;
    if request.grant_type == GRANT_REFRESH_TOKEN {
        return refresh(policy, client, request);
    }
    let grant = match request.grant_type.as_str() {
        GRANT_TOKEN_EXCHANGE => Grant::TokenExchange,
        GRANT_CLIENT_CREDENTIALS if policy.grants(Grant::ClientCredentials) => {
            Grant::ClientCredentials
        }
        GRANT_JWT_BEARER
            if !policy.inbound_borders.is_empty() || policy.takes_identity_assertions() =>
        {
            Grant::JwtBearer
        }
        _ => return Err(refusal::GRANT_TYPE_UNSUPPORTED.into()),
    };
    if !client.client().grants.contains(&grant) {
        return Err(refusal::GRANT_NOT_ALLOWED.into());
    }
    let asked = match grant {
        Grant::TokenExchange => match subject {
            Some(subject) => {
                RequestedGrant::Call(call::precheck(policy, client.client(), request, subject)?)
            }
            None => RequestedGrant::Exchange(exchange(policy, client, request)?),
        },
        Grant::JwtBearer | Grant::ClientCredentials => {
            match target::resolve(policy, client.client(), request)? {
                TokenTarget::Resource(resource) if grant == Grant::JwtBearer => {
                    RequestedGrant::Redemption(resource)
                }
                TokenTarget::Resource(resource) => RequestedGrant::Own(resource),
                // Only a token exchange can lead to another region.
                TokenTarget::Beyond(_) => return Err(refusal::BORDER_NOT_ALLOWED.into()),
            }
        }
    };
    scope::check_grammar(request.scope.as_deref())?;
    Ok(asked)
}

/// Returns whether a request is a refresh whose target only the stored login can tell. The caller
/// then adds [`resource_of_login`] to the request, before [`precheck`].
#[must_use]
pub fn needs_resource_of_login(
    client: &AuthenticatedClient<'_>,
    request: &ExchangeRequest,
) -> bool {
    request.grant_type == GRANT_REFRESH_TOKEN
        && request.resource.is_empty()
        && request.audience.is_empty()
        && client.client().refresh_for.is_some()
        && client.client().resources.len() > 1
}

/// Returns the id of the resource for which a login began. A refresh without a target is for that
/// one (RFC 6749 section 6).
///
/// # Errors
/// No login is stored, or it is that of another client.
pub fn resource_of_login(
    client: &AuthenticatedClient<'_>,
    login: Option<&StoredLogin>,
) -> Result<String, Refusal> {
    let own = login.filter(|login| login.client == client.client().id);
    own.map(|login| login.granted.0.clone()).ok_or_else(|| {
        refusal::REFRESH_TOKEN_UNACCEPTABLE
            .because("no login of this client is stored for the token, or it has expired")
    })
}

fn refresh<'policy>(
    policy: &'policy RegionPolicy,
    client: &AuthenticatedClient<'policy>,
    request: &ExchangeRequest,
) -> Result<RequestedGrant<'policy>, Refusal> {
    // RFC 6749 section 5.2 has different errors for a grant type that the server lacks and one that
    // the client may not use.
    if policy.clients.values().all(|client| client.refresh_for.is_none()) {
        return Err(refusal::GRANT_TYPE_UNSUPPORTED.into());
    }
    if client.client().refresh_for.is_none() {
        return Err(refusal::GRANT_NOT_ALLOWED.into());
    }
    let TokenTarget::Resource(resource) = target::resolve(policy, client.client(), request)? else {
        return Err(refusal::BORDER_NOT_ALLOWED.into());
    };
    scope::check_grammar(request.scope.as_deref())?;
    Ok(RequestedGrant::Refresh(resource))
}

fn exchange<'policy>(
    policy: &'policy RegionPolicy,
    client: &AuthenticatedClient<'policy>,
    request: &ExchangeRequest,
) -> Result<RequestedExchange<'policy>, Refusal> {
    let subject_type = request.subject_type()?;
    let actor_type = match request.actor_token_type.as_deref().map(TokenType::from_urn) {
        None => None,
        Some(Some(kind @ (TokenType::AccessToken | TokenType::Jwt))) => Some(kind),
        Some(Some(TokenType::IdToken) | None) => {
            return Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into());
        }
    };
    let target = target::resolve(policy, client.client(), request)?;
    let issued = match target {
        TokenTarget::Resource(_) => TokenType::AccessToken.urn(),
        TokenTarget::Beyond(Crossing { there: Some(_), .. }) => TokenType::Jwt.urn(),
        TokenTarget::Beyond(Crossing { there: None, .. }) => TOKEN_TYPE_IDENTITY_ASSERTION,
    };
    request.check_requested_type(issued)?;
    Ok(RequestedExchange { subject_type, actor_type, target })
}
