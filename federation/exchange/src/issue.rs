//! The facts about one grant, and the token that is built from them.

use exequatur_core::{
    refusal::{self, Refusal, RefusalId},
    time::UnixTime,
};
use exequatur_policy::{
    claims::RegionalClaims,
    conditions::CallerAddress,
    details::Detail,
    freshness::{self, Bounds, DataScope, Freshness, ViewFacts},
    region_policy::{RegionPolicy, Resource, TokenForm},
    residency::{Projection, ProjectionInput, TransferPurpose, project},
    subject::PairwiseKey,
};
use exequatur_verify::{
    jose::{Algorithm, KeyId},
    status_list::StatusReference,
};
use serde_json::Value;

use crate::{
    authenticate::AuthenticatedClient,
    binding::ProvedKey,
    cause,
    checks::{TokenTarget, authentication},
    conditions,
    decision::{Authorization, Origin},
    grants::Drawn,
    party::subject_of,
    revocation::RevocationView,
    sealing::{Sealed, Sealing},
    signing_input::laid_out,
    stored_subject::StoredSubject,
    token::{Authentication, TokenId, TokenKind, UnsignedToken},
    verified::Admitted,
};

/// The facts with which a request is decided, apart from the presented tokens. They are borrowed
/// until the token is built.
#[derive(Clone, Copy, Debug)]
pub struct IssueContext<'a> {
    /// The region's policy.
    pub policy: &'a RegionPolicy,
    /// The client that sent the request.
    pub client: &'a AuthenticatedClient<'a>,
    /// The requested scopes.
    pub scope: Option<&'a str>,
    /// The requested authorization details.
    pub details: Option<&'a str>,
    /// The time of the decision.
    pub now: UnixTime,
    /// The `jti` of the token.
    pub token_id: TokenId,
    /// The token's status list index.
    pub status: StatusReference,
    /// The random values for a stored login; `None` if the client gets no refresh tokens.
    pub login: Option<Drawn<'a>>,
    /// The age of the view of revocations.
    pub view: ViewFacts,
    /// The address from which the client sent the request; `None` if it is unknown.
    pub network: Option<CallerAddress>,
    /// The key that the client proved. The token is bound to it.
    pub proved: Option<&'a ProvedKey>,
    /// The id of the signing key: see
    /// [`Asked::key_purpose`](crate::requested_grant::Asked::key_purpose).
    pub key: &'a KeyId,
    /// The algorithm of the signing key.
    pub algorithm: Algorithm,
    /// The key for pseudonyms.
    pub pairwise: &'a PairwiseKey,
    /// The keys and the ledger position with which the token is sealed.
    pub sealing: Sealing<'a>,
    /// The view of revocations, which must be read after the ledger position in `sealing`.
    pub revocations: &'a RevocationView,
}

/// The parts of a token that depend on its grant. All others follow from the context and the
/// target.
#[derive(Default)]
pub(crate) struct TokenContent {
    pub(crate) kind: TokenKind,
    pub(crate) subject: String,
    pub(crate) expires: UnixTime,
    pub(crate) scope: String,
    pub(crate) actor: Option<Value>,
    pub(crate) authentication: Authentication,
    /// All claims that the region releases. The target gets those that its rule lists.
    pub(crate) claims: RegionalClaims,
    pub(crate) purpose: Option<TransferPurpose>,
    pub(crate) details: Vec<Detail>,
    /// The subject of a token that belongs to a chain of calls. Its claims follow from the token.
    pub(crate) chain: Option<Box<StoredSubject>>,
}

impl IssueContext<'_> {
    /// Checks that the view of revocations is fresh enough. The node has already done so with an
    /// earlier view, but reading the tokens and their issuers' keys may have taken long.
    pub(crate) fn check_freshness(
        &self,
        bounds: &Bounds,
        data_scope: DataScope,
    ) -> Result<Freshness, RefusalId> {
        let freshness = freshness::judge(bounds, data_scope, &self.view);
        freshness.permit().map(|()| freshness)
    }

    /// Returns the latest expiry time of an access token, which is soon if the view of revocations
    /// is stale.
    pub(crate) fn expiry(&self, resource: &Resource, freshness: Freshness) -> UnixTime {
        let ttl = resource.ttl.unwrap_or(self.policy.access_token_ttl);
        self.now.plus(freshness.ttl_max().map_or(ttl, |ttl_max| ttl.min(ttl_max)))
    }

    /// Returns the input of the claim rules.
    pub(crate) fn projection_input<'s>(&'s self, subject: &'s Admitted<'_>) -> ProjectionInput<'s> {
        ProjectionInput {
            upstream: &subject.upstream.name,
            subject: subject_of(subject),
            pairwise: self.pairwise,
            now: self.now,
        }
    }

    /// Applies the claim rules to a global token, and marks the facts of its login that cannot be
    /// read.
    pub(crate) fn project(&self, subject: &Admitted<'_>) -> Result<Projection, Refusal> {
        let input = self.projection_input(subject);
        let Projection { claims, effects } =
            project(&self.policy.rules, subject.token.claims(), &input).map_err(|fault| {
                refusal::SUBJECT_TOKEN_CLAIMS.because(cause::of_rule(self.policy, fault))
            })?;
        let claims = claims.with_unreadable(authentication::unreadable_claims(subject, self.now));
        Ok(Projection { claims, effects })
    }

    /// Builds the token and its signing input. This is the only place where tokens are built.
    pub(crate) fn issue(
        &self,
        target: TokenTarget<'_>,
        content: TokenContent,
        sealed: Sealed,
        freshness: Freshness,
        data_scope: DataScope,
        origin: Origin,
    ) -> Result<Authorization, Refusal> {
        let granted = self.login.map(|_| content.scope.clone());
        let (content, conditions) = conditions::restrict(self, target, content, &origin)?;
        let (form, typ, audience, client) = match target {
            TokenTarget::Resource(resource) => {
                (resource.form, resource.typ, resource.id.as_str(), &self.client.client().id)
            }
            TokenTarget::Beyond(crossing) => {
                (TokenForm::Jwt, content.kind.typ(), crossing.issuer, crossing.client)
            }
        };
        let given = match target {
            TokenTarget::Resource(resource) => &resource.claims,
            TokenTarget::Beyond(crossing) => &crossing.rule.claims,
        };
        let unreadable = content.claims.unreadable().iter().cloned().collect();
        let claims = content.claims.only(given);
        let txn = content.chain.as_ref().map(|chain| chain.txn);
        // The last token of a chain cannot be exchanged, so nothing is stored for it.
        let is_exchanged =
            matches!(target, TokenTarget::Resource(resource) if !resource.calls.is_empty());
        let stored = content.chain.filter(|_| is_exchanged).map(|mut stored| {
            stored.claims = claims.clone();
            stored
        });
        let token = UnsignedToken {
            kind: content.kind,
            typ,
            form,
            issuer: self.policy.issuer.clone(),
            home: self.policy.home_elsewhere().cloned(),
            subject: content.subject,
            audience: audience.to_owned(),
            client: client.clone(),
            issued: self.now,
            expires: content.expires,
            id: self.token_id,
            txn,
            scope: content.scope,
            actor: content.actor,
            authentication: content.authentication,
            stale: freshness.is_stale(),
            status: self.status,
            sealed: sealed.claim,
            claims,
            purpose: content.purpose,
            details: content.details,
            bound_to: self.proved.map(|key| key.confirmation.clone()),
        };
        let of_proof = self.proved.and_then(|key| key.replay);
        Ok(Authorization {
            signing_input: laid_out(&token, self.key, self.algorithm)?,
            token,
            trailer: sealed.own,
            freshness,
            data_scope,
            key: self.key.clone(),
            replays: self.client.replay().into_iter().chain(of_proof).collect(),
            origin,
            stored,
            continuation: None,
            granted,
            conditions,
            unreadable,
        })
    }
}
