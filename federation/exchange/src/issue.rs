//! Builds the token of a grant: claim rules, conditions and layout.

use exequatur_core::refusal::{self, Refusal};
use exequatur_ledger::freshness::{DataScope, Freshness};
use exequatur_policy::{
    claims::RegionalClaims,
    region_policy::{TOKEN_BYTES_DEFAULT, TOKEN_BYTES_MAX, TokenForm},
    residency::{Projection, ProjectionInput, project},
    subject::SubjectForm,
};
use serde_json::Value;

use crate::{
    authorization::{Authorization, Origin, TokenContent},
    cause,
    checks::{TokenTarget, authentication, release},
    conditions::{self, RestrictedContent},
    context::IssueContext,
    party::token_subject,
    sealing::Trailers,
    signing_input::build_signing_input,
    stored_subject::StoredSubject,
    token::UnsignedToken,
    verified::AdmittedToken,
};

impl IssueContext<'_> {
    /// Returns the input of the claim rules.
    pub(crate) fn projection_input<'s>(
        &'s self,
        subject: &'s AdmittedToken<'_>,
    ) -> ProjectionInput<'s> {
        ProjectionInput {
            provider: &subject.provider.name,
            subject: token_subject(subject),
            pairwise: self.pairwise,
            now: self.now,
        }
    }

    /// Applies the claim rules to a global token, and marks the facts of its login that cannot be
    /// read.
    pub(crate) fn project(&self, subject: &AdmittedToken<'_>) -> Result<Projection, Refusal> {
        let input = self.projection_input(subject);
        let Projection { claims, effects } =
            project(&self.policy.rules, subject.token.claims(), &input).map_err(|fault| {
                refusal::SUBJECT_TOKEN_CLAIMS.because(cause::for_rule(self.policy, fault))
            })?;
        let claims = claims.with_unreadable(authentication::unreadable_claims(subject, self.now));
        Ok(Projection { claims, effects })
    }

    /// Adds to the subject of a chain what only the exchange that issues its token knows.
    fn with_token(
        &self,
        mut stored: Box<StoredSubject>,
        claims: &RegionalClaims,
        origin: &Origin,
    ) -> Box<StoredSubject> {
        stored.claims = claims.clone();
        // `iat` is dated back, so it does not tell the next exchange when the chain began.
        stored.began.get_or_insert(self.now);
        // A later call may cross any border, and has no global token to compare with.
        if let Origin::Exchange(exchanged) = origin {
            let guarded = self.policy.guarded.at_any_border();
            stored.copies = Some(release::copies(self.policy, guarded, exchanged, claims));
        }
        stored
    }

    /// Builds the token and its signing input. This is the only place where tokens are built.
    pub(crate) fn issue(
        &self,
        target: TokenTarget<'_>,
        content: TokenContent,
        trailers: Trailers,
        freshness: Freshness,
        data_scope: DataScope,
        origin: Origin,
    ) -> Result<Authorization, Refusal> {
        // A login stores the scopes from before the conditions, because these apply again at each
        // refresh.
        let granted = self.login.map(|_| content.scope.clone());
        let RestrictedContent { content, conditions, holds_until } =
            conditions::restrict(self, target, content, &origin)?;
        let age_max = match target {
            TokenTarget::Resource(resource) => resource.auth_age_max,
            TokenTarget::Beyond(_) => None,
        };
        let too_old = content.authentication.time.zip(age_max);
        let too_old = too_old.map(|(login, age_max)| authentication::too_old_from(login, age_max));
        let holds_until = holds_until.into_iter().chain(too_old).min();
        let (form, typ, audience, client) = match target {
            TokenTarget::Resource(resource) => {
                (resource.form, resource.typ, resource.id.as_str(), &self.client.client().id)
            }
            TokenTarget::Beyond(crossing) => {
                (TokenForm::Jwt, content.kind.typ(), crossing.issuer, crossing.client)
            }
        };
        let (given, behind) = match target {
            TokenTarget::Resource(resource) => (&resource.claims, None),
            TokenTarget::Beyond(crossing) => (&crossing.rule.claims, crossing.resource),
        };
        let unreadable = content.claims.unreadable().iter().cloned().collect();
        // This comes after the conditions, which may read claims that the target does not get.
        let claims = content.claims.only(given);
        release::check_whole(self.policy, &claims, given, &origin)?;
        release::check_exchange(self.policy, target, &claims, &origin)?;
        let txn = content.chain.as_ref().map(|chain| chain.txn);
        // The last token of a chain cannot be exchanged, so nothing is stored for it.
        let is_exchanged =
            matches!(target, TokenTarget::Resource(resource) if !resource.calls.is_empty());
        let stored = content.chain.filter(|_| is_exchanged);
        let stored = stored.map(|stored| self.with_token(stored, &claims, &origin));
        let keeps_ids = match target {
            TokenTarget::Resource(resource) => resource.subject == SubjectForm::Provider,
            TokenTarget::Beyond(_) => false,
        };
        let has_azp = matches!(target, TokenTarget::Resource(resource) if resource.azp);
        let kept_id = content.provider_subject.clone().filter(|_| keeps_ids);
        let mut token = UnsignedToken {
            kind: content.kind,
            typ,
            form,
            issuer: self.policy.issuer.clone(),
            home: self.policy.home_elsewhere().cloned(),
            subject: kept_id.unwrap_or(content.subject),
            provider_subject: content.provider_subject,
            audience: audience.to_owned(),
            resource: behind.map(str::to_owned),
            client: client.clone(),
            application: content.application.filter(|_| has_azp),
            issued: self.now,
            expires: content.expires,
            id: self.token_id,
            txn,
            scope: content.scope,
            actor: content.actor,
            authentication: content.authentication,
            stale: freshness.is_stale(),
            status: self.status,
            sealed: Value::Null,
            sealed_actors: None,
            claims,
            purpose: content.purpose,
            details: content.details,
            bound_to: self.proved.map(|key| key.confirmation.clone()),
        };
        trailers.seal(&mut token, self.sealing.keys)?;
        let of_proof = self.proved.and_then(|key| key.replay);
        Ok(Authorization {
            signing_input: build_signing_input(
                &token,
                self.key,
                self.algorithm,
                size_limit(target),
            )?,
            token,
            trailer: trailers.own,
            freshness,
            data_scope,
            key: self.key.clone(),
            replays: self.client.replay().into_iter().chain(of_proof).collect(),
            guest: crate::guest::guest(self, &origin),
            origin,
            stored,
            continuation: None,
            granted,
            conditions,
            holds_until,
            unreadable,
        })
    }
}

/// Returns the size limit of a token, in bytes.
fn size_limit(target: TokenTarget<'_>) -> usize {
    match target {
        TokenTarget::Resource(resource) => resource.token_limit(),
        // A border grant is in no header. The resource in the other region limits the token for it.
        TokenTarget::Beyond(crossing) if crossing.there.is_some() => TOKEN_BYTES_MAX,
        TokenTarget::Beyond(_) => TOKEN_BYTES_DEFAULT,
    }
}
