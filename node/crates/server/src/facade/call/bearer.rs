//! Finds the user of a request for the count of [recent users](crate::facade::state::recent_users).
//!
//! Only a token that a provider or this region has signed, and that has not expired, has a user. So a
//! stranger adds nothing to the count, through whichever client.

use std::sync::{Arc, OnceLock};

use exequatur_core::refusal::{self, RefusalId};
use exequatur_exchange::verified::{IssuerKeys, PresentedToken, TokenFacts, VerifiedToken};
use exequatur_policy::{
    claims::GlobalClaims,
    trust::{Provider, TimeFault, check_expiry},
};
use exequatur_verify::jose::UnverifiedJws;

use super::Call;
use crate::facade::{lookup::find_parsed, state::recent_users::UserTag};

/// The refusals that show no fault: the user belongs elsewhere, the token or login has ended, an operator has
/// decided so, or the protocol asks for a second request.
const INTENDED: [RefusalId; 15] = [
    refusal::HOME_REGION_ELSEWHERE,
    refusal::SUBJECT_TOKEN_ELSEWHERE,
    refusal::SUBJECT_TOKEN_EXPIRED,
    refusal::SUBJECT_TOKEN_REVOKED,
    refusal::REFRESH_TOKEN_UNACCEPTABLE,
    refusal::REFRESH_TOKEN_REUSED,
    refusal::LOGIN_REVOKED,
    refusal::ACCOUNT_IN_DOUBT,
    refusal::SUBJECT_BLOCKED,
    refusal::CLIENT_BLOCKED,
    refusal::BORDER_SUSPENDED,
    refusal::REGION_OUT_OF_SERVICE,
    refusal::STAND_IN_NOT_ASKED,
    refusal::HOME_REGION_NEEDED,
    refusal::PROOF_NONCE_NEEDED,
];

/// What a request has shown of its user.
pub(super) enum Bearer {
    /// A provider's token. Its subject is not read before the outcome is known, because the user may
    /// belong to another region.
    Token(Arc<VerifiedToken>),
    User(UserTag),
}

/// Returns the tag of a provider's user. Tokens without a subject each have their own, because a provider
/// that stops sending it locks everybody out.
fn tag(provider: &Provider, claims: &GlobalClaims, digest: &[u8; 32]) -> UserTag {
    let profile = &provider.profile;
    claims
        .first_text(&profile.subject)
        .or_else(|| claims.members().get("sub")?.as_str())
        .map_or_else(|| UserTag::new(digest), |name| UserTag::new((&provider.issuer, name)))
}

impl Call<'_> {
    /// Notes the user of the request, if that is known.
    pub(in crate::facade) fn note_user(&self, user: Option<UserTag>) {
        if let Some(user) = user {
            self.bearer.get_or_init(|| Bearer::User(user));
        }
    }

    /// Notes the subject token of an exchange, if it is genuine.
    pub(in crate::facade) fn note_subject_token(&self, subject: &TokenFacts) {
        let token = match &subject.presented {
            PresentedToken::Introspected(Some(token))
            | PresentedToken::Known(token)
            | PresentedToken::Verified(token) => token,
            PresentedToken::Introspected(None) | PresentedToken::Read(_) => return,
        };
        let Some(provider) = self.policy().providers.get(token.issuer()) else { return };
        self.bearer.get_or_init(|| Bearer::Token(Arc::clone(token)));
        // A token from the cache says nothing about the present keys.
        if let (PresentedToken::Verified(_), Some(IssuerKeys::Available(keys))) =
            (&subject.presented, &subject.keys)
        {
            self.facade.memory.signers.remember(provider, keys);
        }
    }

    /// Notes the global token that has begun a stored login. The login outlives it.
    pub(in crate::facade) fn note_login(&self, token: &VerifiedToken) {
        self.note_user(self.user_of(token));
    }

    /// Returns the user that the request has shown.
    pub(in crate::facade) fn user(&self) -> Option<UserTag> {
        match self.bearer.get()? {
            Bearer::Token(token) if self.has_expired(token.claims()) => None,
            Bearer::Token(token) => self.user_of(token),
            Bearer::User(user) => Some(*user),
        }
    }

    /// Counts the outcome for the request's user. `sent` returns the text of the token that it presents.
    pub(in crate::facade) fn count_user<'t>(
        &self,
        refused: Option<RefusalId>,
        sent: impl FnOnce() -> Option<&'t str>,
    ) {
        let user = match refused {
            Some(id) if INTENDED.contains(&id) => None,
            Some(id) if self.bearer.get().is_none() => {
                sent().and_then(|text| self.examine(text, id))
            }
            Some(_) | None => self.user(),
        };
        if let Some(user) = user {
            self.facade.memory.users.note(user, refused, &self.policy().digest, self.started);
        }
    }

    fn user_of(&self, token: &VerifiedToken) -> Option<UserTag> {
        Some(tag(self.policy().providers.get(token.issuer())?, token.claims(), token.digest()))
    }

    fn has_expired(&self, claims: &GlobalClaims) -> bool {
        matches!(check_expiry(claims.members(), self.now), Err(TimeFault::Expired))
    }

    /// Returns the user of a token that was refused without a valid signature, as when a gateway's secret
    /// is wrong or the provider is no longer trusted. This fetches nothing, and changes no answer.
    fn examine(&self, text: &str, refused: RefusalId) -> Option<UserTag> {
        let signers = &self.facade.memory.signers;
        // Texts that are plainly no JWT must not use up the examinations.
        if text.bytes().filter(|byte| *byte == b'.').count() != 2
            || !signers.may_examine(self.started)
        {
            return None;
        }
        let jws = UnverifiedJws::parse(text).ok()?;
        let issuer = jws.issuer()?;
        check_expiry(jws.payload(), self.now).ok()?;
        if issuer == self.policy().issuer {
            // This refusal is that of a revoked token.
            if refused == refusal::ACCESS_TOKEN_INVALID {
                return None;
            }
            let token = find_parsed(self.facade, &jws, &OnceLock::new())?;
            return token.sealed().ok()?.subject.map(UserTag::new);
        }
        let known = signers.find(issuer);
        let known = known.iter().map(|known| (&known.provider, Arc::clone(&known.keys)));
        let present = self.policy().providers.get(issuer).zip(self.facade.keys.current(issuer));
        let (provider, _) = known
            .chain(present)
            .find(|(provider, keys)| keys.verify(&jws, &provider.algorithms).is_ok())?;
        let digest = jws.digest();
        Some(tag(provider, &GlobalClaims::new(jws.into_payload()), &digest))
    }
}
