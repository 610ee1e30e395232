//! Decides on every token request, from the client's parameters and the facts that the node has
//! collected.
//!
//! The order is fixed. The client is authenticated before any token is read. The subject token is
//! verified and admitted, its home region first. Then follow requester, actor, target,
//! authentication context, claim rules, scope and lifetime; each can only restrict the result. The
//! result is a token to be recorded and signed, or a refusal. A decision has no side effects.

use std::sync::Arc;

use exequatur_core::refusal::{self, Refusal};
use exequatur_ledger::Ledger;
use exequatur_verify::jose::{JwsError, UnverifiedJws};

use crate::{
    account::AccountFacts,
    authorization::Authorization,
    checks::{TokenTarget, actor, requester, revocation_check},
    context::IssueContext,
    failover,
    grants::{
        RegionalSubject, border_grant, border_redemption, call, client_credentials,
        identity_assertion, refresh_token,
        token_exchange::{self, Scopes},
    },
    requested_grant::{RequestedExchange, RequestedGrant},
    stored_login::{EarlierUse, StoredLogin},
    stored_subject::StoredSubject,
    token::RegionalToken,
    verified::{AdmittedToken, IssuerKeys, TokenFacts, TokenRole, admit, is_identity_assertion},
};

/// The tokens or grants with which a request asks for a token.
#[derive(Clone, Debug)]
pub enum GrantInput<'a> {
    /// Token exchange.
    Tokens {
        /// `subject_token`
        subject: TokenFacts,
        /// `actor_token`
        actor: Option<TokenFacts>,
    },
    /// The border grant of another region, or a provider's identity assertion.
    Grant {
        /// `assertion`
        assertion: Result<UnverifiedJws, JwsError>,
        /// The keys of the provider that the assertion claims; `None` if this region does not
        /// accept the provider's assertions.
        keys: Option<IssuerKeys>,
        /// The ledger, which contains the other regions' keys.
        ledger: &'a Ledger,
    },
    /// A token of this region that a service has received.
    Call {
        /// `subject_token`
        token: Arc<RegionalToken>,
        /// The data that is stored about its subject, if any.
        subject: Option<Box<StoredSubject>>,
        /// True if the request also has an actor token.
        has_actor: bool,
    },
    /// A refresh token.
    Login {
        /// The login that is stored for the refresh token, if any.
        login: Option<Box<StoredLogin>>,
        /// The earlier use of the refresh token, if any.
        used: Option<EarlierUse>,
        /// What the provider says about the user's account.
        account: AccountFacts,
    },
    /// No evidence: the client requests a token for itself.
    Nothing,
}

impl GrantInput<'_> {
    /// Returns the token of this region that a service has received, if that is the evidence.
    #[must_use]
    pub fn regional(&self) -> Option<RegionalSubject> {
        match self {
            Self::Call { token, .. } => Some(RegionalSubject::Own(Some(Arc::clone(token)))),
            Self::Tokens { .. } | Self::Grant { .. } | Self::Login { .. } | Self::Nothing => None,
        }
    }
}

/// Decides about a token request of an authenticated client. `asked` is what
/// [`precheck`](crate::requested_grant::precheck) returned for this request.
///
/// # Errors
/// Returns the refusal of the first check that fails.
pub fn decide(
    asked: RequestedGrant<'_>,
    grant_input: GrantInput<'_>,
    context: IssueContext<'_>,
) -> Result<Authorization, Refusal> {
    let context = &context;
    failover::check_last_day(context.policy, context.now)?;
    match (asked, grant_input) {
        (RequestedGrant::Exchange(asked), GrantInput::Tokens { subject, actor }) => {
            if asked.actor_type.is_some() != actor.is_some() {
                return Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into());
            }
            let IssueContext { policy, now, .. } = *context;
            let subject = admit(policy, TokenRole::Subject, asked.subject_type, subject, now)?;
            requester::check_subject(context, &subject)?;
            let actor = match asked.actor_type.zip(actor) {
                Some((kind, token)) => Some(admit(policy, TokenRole::Actor, kind, token, now)?),
                None => None,
            };
            if let Some(actor) = &actor {
                requester::check_actor(context, actor)?;
            }
            exchange(context, asked, subject, actor)
        }
        (RequestedGrant::Redemption(resource), GrantInput::Grant { assertion, keys, .. })
            if is_identity_assertion(&assertion) =>
        {
            identity_assertion::redeem(context, resource, assertion, keys.as_ref())
        }
        (RequestedGrant::Redemption(resource), GrantInput::Grant { assertion, ledger, .. }) => {
            failover::check_at_home(context.policy, "a border grant")?;
            revocation_check::check(context, [])?;
            let grant = border_redemption::accept(context, assertion, ledger)?;
            border_redemption::redeem(context, resource, &grant)
        }
        (RequestedGrant::Call(asked), GrantInput::Call { token, subject, has_actor }) => {
            if has_actor {
                return Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into());
            }
            call::issue(context, asked, &token, subject)
        }
        (RequestedGrant::Refresh(resource), GrantInput::Login { login, used, account }) => {
            refresh_token::refresh(context, resource, login, used, account)
        }
        (RequestedGrant::Own(resource), GrantInput::Nothing) => {
            revocation_check::check(context, [])?;
            client_credentials::issue(context, resource)
        }
        (
            RequestedGrant::Exchange(_)
            | RequestedGrant::Call(_)
            | RequestedGrant::Redemption(_)
            | RequestedGrant::Own(_)
            | RequestedGrant::Refresh(_),
            _,
        ) => {
            Err(refusal::INTERNAL_FAULT.because("the presented tokens are those of another grant"))
        }
    }
}

/// Issues a token for global tokens that the client may use, and a refresh token if the client may
/// have one.
pub(crate) fn exchange(
    context: &IssueContext<'_>,
    asked: RequestedExchange<'_>,
    subject: AdmittedToken<'_>,
    actor: Option<AdmittedToken<'_>>,
) -> Result<Authorization, Refusal> {
    actor::check_may_act(context.client.client(), &subject, actor.as_ref())?;
    requester::check_tenants(context.client, &asked.target, subject.provider.tenant.as_ref())?;
    // The actor is checked too, because its revocation ends what it does for others.
    revocation_check::check(context, std::iter::once(&subject).chain(&actor))?;
    let keeps = refresh_token::keeps(context, &asked.target, &subject, actor.as_ref());
    // Whether a login is stored must be known before the token is sealed, because the token names
    // the login as an ancestor.
    let context = &IssueContext { login: context.login.filter(|_| keeps), ..*context };
    match asked.target {
        TokenTarget::Resource(resource) => {
            let scopes = Scopes::OfToken;
            let mut token = token_exchange::issue(context, resource, subject, actor, scopes)?;
            token.continuation = refresh_token::begin(context, &token, asked.subject_type);
            Ok(token)
        }
        TokenTarget::Beyond(crossing) => {
            revocation_check::check_border(context, &crossing)?;
            border_grant::issue(context, crossing, subject, actor)
        }
    }
}
