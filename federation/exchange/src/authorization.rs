//! The result of every grant: a token that may be issued, and its origin.

use std::sync::Arc;

use exequatur_audit::Guest;
use exequatur_core::{
    oauth::{TOKEN_TYPE_IDENTITY_ASSERTION, TokenType},
    refusal::Refusal,
    region::RegionId,
    time::UnixTime,
};
use exequatur_ledger::{
    freshness::{self, DataScope, Freshness, ViewFacts},
    trailer::Trailer,
};
use exequatur_policy::{
    claims::RegionalClaims,
    details::Detail,
    region_policy::RegionPolicy,
    residency::{BorderPurpose, BorderRule, Destination, RuleEffect},
};
use exequatur_verify::{
    jose::{KeyId, SigningInput},
    status_list::StatusReference,
};
use serde_json::Value;

use crate::{
    binding::token_type,
    party::KnownParty,
    single_use::Replay,
    stored_login::Continuation,
    stored_subject::StoredSubject,
    token::{Authentication, TokenId, TokenKind, UnsignedToken},
    verified::{AdmittedToken, Party, VerifiedToken},
};

/// The parts of a token that depend on its grant. All others follow from the context and the
/// target.
#[derive(Default)]
pub(crate) struct TokenContent {
    pub(crate) kind: TokenKind,
    /// The subject's pseudonym, or the name of a service.
    pub(crate) subject: String,
    /// The person's id at the provider, if the target gets it.
    pub(crate) provider_subject: Option<String>,
    /// The application that got the global token. Only a resource with `azp` learns it.
    pub(crate) application: Option<String>,
    pub(crate) expires: UnixTime,
    pub(crate) scope: String,
    pub(crate) actor: Option<Value>,
    pub(crate) authentication: Authentication,
    /// All claims that the region releases. The target gets those that its rule lists.
    pub(crate) claims: RegionalClaims,
    pub(crate) purpose: Option<BorderPurpose>,
    pub(crate) details: Vec<Detail>,
    /// The subject of a token that belongs to a chain of calls. Its claims follow from the token.
    pub(crate) chain: Option<Box<StoredSubject>>,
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
    /// The subject's names for their home region, if that is another one.
    pub(crate) guest: Option<Guest>,
    /// The subject to store, if the service that receives the token may exchange it.
    pub stored: Option<Box<StoredSubject>>,
    /// The refresh token for the client, if it gets one.
    pub continuation: Option<Continuation>,
    /// The scopes that the token would have without conditions, if it may begin a login.
    pub(crate) granted: Option<String>,
    /// The names of the conditions that have restricted the token.
    pub conditions: Vec<String>,
    /// The time from which the same request may be decided differently because the login has grown older, or
    /// `None` if no limit of its age applies. The token may be valid for longer, but a cache must not
    /// return it for a new request from then on.
    pub holds_until: Option<UnixTime>,
    /// The names of the claims that could not be read. No condition that applies reads them.
    pub unreadable: Vec<String>,
}

/// The origin of a token.
#[derive(Clone, Debug)]
pub enum Origin {
    /// A global token.
    Exchange(Box<ExchangeOrigin>),
    /// A token of this region that a service has received.
    Call(Box<CallOrigin>),
    /// The border grant of another region.
    Grant(RedemptionOrigin),
    /// The client's own request, without a user.
    Own,
}

/// A global token that was exchanged.
#[derive(Clone, Debug)]
pub struct ExchangeOrigin {
    /// The verified subject token, which the caller may cache.
    pub subject_token: Arc<VerifiedToken>,
    /// Name of the provider that issued the subject token.
    pub provider: String,
    /// True if the subject token names its login session.
    pub names_session: bool,
    /// The subject's value at the provider. It belongs to the personal part of the record.
    pub party: Party,
    /// The actor, if the request had an actor token.
    pub actor: Option<Actor>,
    /// The effects of the claim rules, for the record.
    pub effects: Vec<RuleEffect>,
    /// The border and its destination, if the token leaves the region.
    pub border: Option<(String, Destination)>,
    /// True if the client used a refresh token.
    pub refreshed: bool,
    /// The time at which the login of that refresh token began.
    pub(crate) login_began: Option<UnixTime>,
}

/// A token of this region that was exchanged for the next service.
#[derive(Clone)]
pub struct CallOrigin {
    /// The `jti` of the exchanged token.
    pub parent: String,
    /// The chain of calls. A border grant does not contain it.
    pub txn: TokenId,
    /// The time of the exchange from which the chain derives.
    pub(crate) began: Option<UnixTime>,
    /// The name of the provider at which the subject logged in, if this region is the home region.
    pub provider: Option<String>,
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
    /// The border and its destination, if the token leaves the region.
    pub border: Option<(String, Destination)>,
}

/// A border grant that was redeemed.
#[derive(Clone)]
pub struct RedemptionOrigin {
    /// SHA-256 of the grant's text.
    pub digest: [u8; 32],
    /// The region that issued it.
    pub region: RegionId,
    /// The issuer of that region.
    pub issuer: String,
    /// `sub` of the grant. It belongs to the personal part of the record.
    pub subject: String,
    /// The earliest time of the exchange from which the grant derives, by the clock of its region.
    pub(crate) began: UnixTime,
    /// The login that the grant describes.
    pub authentication: Authentication,
}

/// The party of an actor token, for the record.
#[derive(Clone, Debug)]
pub struct Actor {
    /// The actor token, verified.
    pub token: Arc<VerifiedToken>,
    /// The actor's value at the provider, which is personal data.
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
    pub fn adopt_scopes(&mut self, reverted: &Self) {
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
    pub fn check_freshness(&self, policy: &RegionPolicy, view: &ViewFacts) -> Result<(), Refusal> {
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
    /// Returns the origin of a token for global tokens. `rule` is the border, if the token
    /// leaves the region.
    pub(crate) fn exchange(
        subject: AdmittedToken<'_>,
        actor: Option<AdmittedToken<'_>>,
        effects: Vec<RuleEffect>,
        rule: Option<&BorderRule>,
    ) -> Self {
        Self::Exchange(Box::new(ExchangeOrigin {
            provider: subject.provider.name.clone(),
            names_session: subject.session().is_some(),
            party: subject.party,
            actor: actor.map(|actor| Actor { token: actor.token, party: actor.party }),
            subject_token: subject.token,
            effects,
            border: rule.map(|rule| (rule.id.clone(), rule.to.clone())),
            refreshed: false,
            login_began: None,
        }))
    }
}

impl std::fmt::Debug for Authorization {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authorization").field("token", &self.token).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for CallOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CallOrigin").field("parent", &self.parent).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for RedemptionOrigin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedemptionOrigin").field("region", &self.region).finish_non_exhaustive()
    }
}
