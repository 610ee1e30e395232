//! Decides on every token request, from the client's parameters and the facts that the node has
//! collected.
//!
//! The order is fixed. The client is authenticated before any token is read. The subject token is
//! verified and admitted, its home region first. Then follow requester, actor, target,
//! authentication context, claim rules, scope and lifetime; each can only restrict the result. The
//! result is a token to be recorded and signed, or a refusal. A decision has no side effects.

use std::sync::Arc;

use exequatur_core::{
    oauth::{TOKEN_TYPE_IDENTITY_ASSERTION, TokenType},
    refusal::{self, Refusal},
    region::RegionId,
};
use exequatur_ledger::Ledger;
use exequatur_policy::{
    claims::RegionalClaims,
    freshness::{self, DataScope, Freshness, ViewFacts},
    region_policy::RegionPolicy,
    residency::{Destination, RuleEffect, TransferRule},
};
use exequatur_verify::{
    jose::{JwsError, KeyId, SigningInput, UnverifiedJws},
    status_list::StatusReference,
};

use crate::{
    authenticate::Replay,
    binding::token_type,
    checks::{TokenTarget, actor, requester, revocation_check},
    grants::{
        Continuation, EarlierUse, RegionalSubject, StoredLogin, border_grant, border_redemption,
        call, client_credentials, identity_assertion, refresh_token,
        token_exchange::{self, Scopes},
    },
    issue::IssueContext,
    party::KnownParty,
    requested_grant::{Asked, AskedExchange},
    seal::Trailer,
    stored_subject::StoredSubject,
    token::{Authentication, RegionalToken, TokenId, TokenKind, UnsignedToken},
    verified::{
        Admitted, IssuerKeys, Party, Presented, TokenRole, VerifiedToken, admit,
        is_identity_assertion,
    },
};

/// The parameters of a token request (RFC 8693 section 2.1, RFC 7523 section 2.1) that a decision
/// reads, parsed once. Client credentials and the tokens themselves come separately.
#[derive(Clone, Debug, Default)]
pub struct ExchangeRequest {
    /// `grant_type`
    pub grant_type: String,
    /// `subject_token_type`
    pub subject_token_type: String,
    /// `actor_token_type`
    pub actor_token_type: Option<String>,
    /// All values of `resource`.
    pub resource: Vec<String>,
    /// All values of `audience`.
    pub audience: Vec<String>,
    /// `scope`
    pub scope: Option<String>,
    /// `requested_token_type`
    pub requested_token_type: Option<String>,
    /// `authorization_details` (RFC 9396 section 2)
    pub authorization_details: Option<String>,
}

impl ExchangeRequest {
    /// Returns the declared type of the subject token, which a token exchange requires.
    pub(crate) fn subject_type(&self) -> Result<TokenType, Refusal> {
        if self.subject_token_type.is_empty() {
            return Err(refusal::PARAMETER_MISSING.of_parameter("subject_token_type"));
        }
        let kind = TokenType::from_urn(&self.subject_token_type);
        Ok(kind.ok_or(refusal::SUBJECT_TOKEN_TYPE_UNSUPPORTED)?)
    }
}

/// A presented token with its issuer's keys.
#[derive(Clone, Debug)]
pub struct TokenFacts {
    /// The token.
    pub presented: Presented,
    /// The keys of the issuer that the token claims; `None` if this region does not trust the
    /// issuer.
    pub keys: Option<IssuerKeys>,
}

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

/// A token that may be issued after it is recorded.
#[derive(Clone)]
pub struct Authorization {
    /// The token.
    pub token: UnsignedToken,
    /// The token's sealed data for this region.
    pub trailer: Trailer,
    /// The input of the signature.
    pub signing_input: SigningInput,
    /// The freshness of the view of revocations at the decision.
    pub freshness: Freshness,
    /// The scope of the data that the token concerns.
    pub data_scope: DataScope,
    /// The id of the signing key.
    pub key: KeyId,
    /// The replay entries of the client's assertion, the proof and the border grant.
    pub replays: Vec<Replay>,
    /// The origin of the token.
    pub origin: Origin,
    /// The subject to store, if the service that receives the token may exchange it.
    pub stored: Option<Box<StoredSubject>>,
    /// The refresh token for the client, if it gets one.
    pub continuation: Option<Continuation>,
    /// The scopes that the token would have without conditions, if it may begin a login.
    pub(crate) granted: Option<String>,
    /// The names of the conditions that have restricted the token.
    pub conditions: Vec<String>,
    /// The names of the claims that could not be read. No condition that applies reads them.
    pub unreadable: Vec<String>,
}

/// The origin of a token.
#[derive(Clone, Debug)]
pub enum Origin {
    /// A global token.
    Exchange(Box<Exchanged>),
    /// A token of this region that a service has received.
    Call(Box<Called>),
    /// The border grant of another region.
    Grant(Redeemed),
    /// The client's own request, without a user.
    Own,
}

/// A global token that was exchanged.
#[derive(Clone, Debug)]
pub struct Exchanged {
    /// The verified subject token, which the caller may cache.
    pub subject_token: Arc<VerifiedToken>,
    /// Name of the upstream that issued the subject token.
    pub upstream: String,
    /// True if the subject token names its login session.
    pub names_session: bool,
    /// The subject's value at the upstream. It belongs to the personal part of the record.
    pub party: Party,
    /// The actor, if the request had an actor token.
    pub actor: Option<Actor>,
    /// The effects of the claim rules, for the record.
    pub effects: Vec<RuleEffect>,
    /// The transfer rule and its destination, if the token leaves the region.
    pub transfer: Option<(String, Destination)>,
    /// True if the client used a refresh token.
    pub refreshed: bool,
}

/// A token of this region that was exchanged for the next service.
#[derive(Clone)]
pub struct Called {
    /// The `jti` of the exchanged token.
    pub parent: String,
    /// The chain of calls. A border grant does not contain it.
    pub txn: TokenId,
    /// The name of the provider at which the subject logged in, if this region is the home region.
    pub upstream: Option<String>,
    /// The tenant of that provider.
    pub tenant: Option<String>,
    /// The subject, which is personal data.
    pub(crate) party: KnownParty,
    /// The login at that provider.
    pub authentication: Authentication,
    /// The methods of the login (`amr`), if they are known, for conditions.
    pub methods: Option<Vec<String>>,
    /// All claims that the region releases about the subject, for conditions. The exchanged token
    /// may lack some of them.
    pub released: RegionalClaims,
    /// The transfer rule and its destination, if the token leaves the region.
    pub transfer: Option<(String, Destination)>,
}

/// A border grant that was redeemed.
#[derive(Clone)]
pub struct Redeemed {
    /// SHA-256 of the grant's text.
    pub digest: [u8; 32],
    /// The region that issued it.
    pub region: RegionId,
    /// The issuer of that region.
    pub issuer: String,
    /// `sub` of the grant. It belongs to the personal part of the record.
    pub subject: String,
    /// The login that the grant describes.
    pub authentication: Authentication,
}

/// The party of an actor token, for the record.
#[derive(Clone, Debug)]
pub struct Actor {
    /// The actor token, verified.
    pub token: Arc<VerifiedToken>,
    /// The actor's value at the upstream, which is personal data.
    pub party: Party,
}

impl Authorization {
    /// Adds the replay entry of the grant, which can be used once.
    pub(crate) fn once(mut self, used: Replay) -> Self {
        self.replays.push(used);
        self
    }

    /// Lets a login that begins with this token have the scopes of another decision about the same
    /// request, by the rules that apply after a revert. Otherwise its later tokens would lack them.
    pub fn keep_scopes_of(&mut self, reverted: &Self) {
        let login = self.continuation.as_mut().and_then(|next| next.login.as_mut());
        if let Some((login, granted)) = login.zip(reverted.granted.as_ref()) {
            login.add_scopes(granted);
        }
    }

    /// Returns whether the token can be revoked by this status list index: by its own, or by that
    /// of its login.
    #[must_use]
    pub fn uses(&self, status: StatusReference) -> bool {
        let ancestors = self.trailer.ancestors.items();
        self.token.status == status || ancestors.iter().any(|ancestor| ancestor.status == status)
    }

    /// Checks whether the signed token may still be sent. Signing may have taken so long that the
    /// view of revocations is now stale.
    ///
    /// # Errors
    /// The view is now too old for this token.
    pub fn permit_to_leave(&self, policy: &RegionPolicy, view: &ViewFacts) -> Result<(), Refusal> {
        let resource = policy.resources.get(&self.token.audience);
        let bounds = resource.map_or(&policy.freshness, |resource| &resource.freshness);
        let now = freshness::judge(bounds, self.data_scope, view);
        Ok(self.freshness.permit_token(now)?)
    }

    /// Returns `issued_token_type`, which only a token exchange has, and `token_type` (RFC 8693
    /// section 2.2.1).
    #[must_use]
    pub fn types(&self) -> (Option<&'static str>, &'static str) {
        let used_as = token_type(self.token.bound_to.as_ref());
        match (&self.token.kind, &self.origin) {
            // These are not access tokens, so `token_type` does not apply.
            (TokenKind::BorderGrant { .. }, _) => (Some(TokenType::Jwt.urn()), "N_A"),
            (TokenKind::IdentityAssertion, _) => (Some(TOKEN_TYPE_IDENTITY_ASSERTION), "N_A"),
            (TokenKind::AccessToken, Origin::Exchange(_) | Origin::Call(_)) => {
                (Some(TokenType::AccessToken.urn()), used_as)
            }
            (TokenKind::AccessToken, Origin::Grant(_) | Origin::Own) => (None, used_as),
        }
    }
}

impl Origin {
    /// Returns the origin of a token for global tokens. `rule` is the transfer rule, if the token
    /// leaves the region.
    pub(crate) fn exchange(
        subject: Admitted<'_>,
        actor: Option<Admitted<'_>>,
        effects: Vec<RuleEffect>,
        rule: Option<&TransferRule>,
    ) -> Self {
        Self::Exchange(Box::new(Exchanged {
            upstream: subject.upstream.name.clone(),
            names_session: subject.session().is_some(),
            party: subject.party,
            actor: actor.map(|actor| Actor { token: actor.token, party: actor.party }),
            subject_token: subject.token,
            effects,
            transfer: rule.map(|rule| (rule.id.clone(), rule.to.clone())),
            refreshed: false,
        }))
    }
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorization").field("token", &self.token).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Called {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Called").field("parent", &self.parent).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Redeemed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redeemed").field("region", &self.region).finish_non_exhaustive()
    }
}

/// Decides about a token request of an authenticated client. `asked` is what
/// [`precheck`](crate::requested_grant::precheck) returned for this request.
///
/// # Errors
/// Returns the refusal of the first check that fails.
pub fn decide(
    asked: Asked<'_>,
    grant_input: GrantInput<'_>,
    context: IssueContext<'_>,
) -> Result<Authorization, Refusal> {
    let context = &context;
    match (asked, grant_input) {
        (Asked::Exchange(asked), GrantInput::Tokens { subject, actor }) => {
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
        (Asked::Redemption(resource), GrantInput::Grant { assertion, keys, .. })
            if is_identity_assertion(&assertion) =>
        {
            identity_assertion::redeem(context, resource, assertion, keys.as_ref())
        }
        (Asked::Redemption(resource), GrantInput::Grant { assertion, ledger, .. }) => {
            revocation_check::check(context, [])?;
            let grant = border_redemption::accept(context, assertion, ledger)?;
            border_redemption::redeem(context, resource, &grant)
        }
        (Asked::Call(asked), GrantInput::Call { token, subject, has_actor }) => {
            if has_actor {
                return Err(refusal::ACTOR_TOKEN_TYPE_UNSUPPORTED.into());
            }
            call::issue(context, asked, &token, subject)
        }
        (Asked::Refresh(resource), GrantInput::Login { login, used }) => {
            refresh_token::go_on(context, resource, login, used)
        }
        (Asked::Own(resource), GrantInput::Nothing) => {
            revocation_check::check(context, [])?;
            client_credentials::issue(context, resource)
        }
        (
            Asked::Exchange(_)
            | Asked::Call(_)
            | Asked::Redemption(_)
            | Asked::Own(_)
            | Asked::Refresh(_),
            _,
        ) => Err(refusal::INTERNAL_FAULT.into()),
    }
}

/// Issues a token for global tokens that the client may use, and a refresh token if the client may
/// have one.
pub(crate) fn exchange(
    context: &IssueContext<'_>,
    asked: AskedExchange<'_>,
    subject: Admitted<'_>,
    actor: Option<Admitted<'_>>,
) -> Result<Authorization, Refusal> {
    actor::check_may_act(context.client.client(), &subject, actor.as_ref())?;
    requester::check_tenants(context.client, &asked.target, subject.upstream.tenant.as_ref())?;
    revocation_check::check(context, std::iter::once(&subject).chain(&actor))?;
    let keeps = refresh_token::keeps(context, &asked.target, &subject, actor.as_ref());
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
