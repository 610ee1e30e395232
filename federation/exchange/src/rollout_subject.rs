//! Identifies a request's subject in a roll-out of rules, before the request is decided.

use exequatur_core::oauth::TYP_IDENTITY_ASSERTION;
use exequatur_policy::{
    claims::GlobalClaims,
    region_policy::RegionPolicy,
    rollout::{RolloutSubject, RulesVersion},
    subject::{PairwiseKey, Subject},
};
use exequatur_verify::jose::UnverifiedJws;

use crate::{
    decision::GrantInput,
    party::KnownParty,
    verified::{PresentedToken, VerifiedToken, subject_at_home},
};

/// Returns the digest of the subject. It is the same for all tokens of a person, and for the
/// refresh tokens of their logins. A client that requests a token for itself has one too.
///
/// The token may not be verified yet. An altered token has another digest, and is refused later,
/// and so is a user of another region.
#[must_use]
pub fn rollout_subject(
    policy: &RegionPolicy,
    client: &str,
    grant_input: &GrantInput<'_>,
    pairwise: &PairwiseKey,
    version: &RulesVersion,
) -> RolloutSubject {
    let at = |issuer: &str, value: &str| {
        let issuer = policy.issuer_of_subjects(issuer);
        pairwise.rollout_subject(version, &Subject { issuer, tenant: None, value })
    };
    let of_claims = |issuer: &str, claims: &GlobalClaims, is_assertion: bool| {
        subject_at_home(policy, issuer, claims, is_assertion).map(|value| at(issuer, value))
    };
    let of_token = |token: &VerifiedToken| of_claims(token.issuer(), token.claims(), false);
    let of_jws = |jws: &UnverifiedJws| {
        let issuer = jws.issuer()?;
        if policy.providers.contains_key(issuer) {
            let is_assertion = jws.short_typ().as_deref() == Some(TYP_IDENTITY_ASSERTION);
            return of_claims(issuer, &GlobalClaims::new(jws.payload().clone()), is_assertion);
        }
        // Another region issued it, with a pseudonym.
        Some(at(issuer, jws.payload().get("sub")?.as_str()?))
    };
    let found = match grant_input {
        GrantInput::Tokens { subject, .. } => match &subject.presented {
            PresentedToken::Read(read) => read.as_ref().ok().and_then(of_jws),
            PresentedToken::Verified(token) | PresentedToken::Known(token) => of_token(token),
            PresentedToken::Introspected(token) => token.as_deref().and_then(of_token),
        },
        GrantInput::Grant { assertion, .. } => assertion.as_ref().ok().and_then(of_jws),
        GrantInput::Call { subject, .. } => subject.as_ref().map(|stored| match &stored.party {
            KnownParty::Client(client) => at(&policy.issuer, client.as_str()),
            KnownParty::Person { issuer, value, .. }
            | KnownParty::Service { issuer, value, .. } => at(issuer, value),
        }),
        GrantInput::Login { login, .. } => login.as_ref().and_then(|login| of_token(login.token())),
        GrantInput::Nothing => None,
    };
    found.unwrap_or_else(|| at(&policy.issuer, client))
}
