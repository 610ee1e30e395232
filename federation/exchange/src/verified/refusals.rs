//! Maps token faults to refusals. The same fault has different ids for subject and actor tokens.
//! The ids for actor tokens are coarser.

use exequatur_core::refusal::{self, Refusal, RefusalCause, RefusalId};
use exequatur_policy::trust::{Provider, TimeFault};
use exequatur_verify::jose::{JwsError, VerificationError};

use super::TokenRole;
use crate::cause;

/// The refusals of one role.
pub(super) struct Ids {
    malformed: RefusalId,
    white_space: RefusalId,
    too_large: RefusalId,
    pub(super) algorithm: RefusalId,
    pub(super) untrusted: RefusalId,
    key_ambiguous: RefusalId,
    pub(super) kind: RefusalId,
    times_invalid: RefusalId,
    pub(super) expired: RefusalId,
    not_yet_valid: RefusalId,
    lifetime: RefusalId,
    pub(super) audience: RefusalId,
    pub(super) claims: RefusalId,
    /// The token has no subject.
    pub(super) nameless: RefusalId,
}

impl Ids {
    pub(super) fn parse_refusal(&self, fault: JwsError) -> Refusal {
        let id = match fault {
            JwsError::AlgorithmUnknown => {
                let remedy = "A token with an HMAC, such as a refresh token of Keycloak, is for its \
                              provider alone: send the access token";
                return self.algorithm.because(fault.to_string()).with_remedy(remedy);
            }
            JwsError::HeaderMemberTooLong | JwsError::TooLarge => self.too_large,
            JwsError::Json(fault) if fault.exceeds_limit() => self.too_large,
            JwsError::WhiteSpace => self.white_space,
            JwsError::Critical
            | JwsError::Encoding
            | JwsError::HeaderMember
            | JwsError::Json(_)
            | JwsError::Parts
            | JwsError::Signature => self.malformed,
        };
        cause::refuse_unread(id, fault)
    }

    pub(super) fn signature_refusal(
        &self,
        fault: VerificationError,
        cause: RefusalCause,
    ) -> Refusal {
        let id = match fault {
            VerificationError::Algorithm => self.algorithm,
            VerificationError::KeyUnknown | VerificationError::Signature => self.untrusted,
            VerificationError::TooManyKeys => self.key_ambiguous,
        };
        id.because(cause)
    }

    pub(super) fn time_refusal(&self, fault: TimeFault, provider: &Provider) -> Refusal {
        let id = match fault {
            TimeFault::Expired => self.expired,
            TimeFault::Malformed(_) | TimeFault::Missing(_) | TimeFault::Reversed => {
                self.times_invalid
            }
            TimeFault::NotYetValid => self.not_yet_valid,
            TimeFault::TooLong => self.lifetime,
        };
        id.because(cause::for_time(fault, provider.clock_slack, provider.lifetime_max))
    }

    pub(super) const fn for_role(role: TokenRole) -> Self {
        match role {
            TokenRole::Subject => Self {
                malformed: refusal::SUBJECT_TOKEN_MALFORMED,
                white_space: refusal::SUBJECT_TOKEN_WHITE_SPACE,
                too_large: refusal::SUBJECT_TOKEN_TOO_LARGE,
                algorithm: refusal::SUBJECT_TOKEN_ALGORITHM,
                untrusted: refusal::SUBJECT_TOKEN_UNTRUSTED,
                key_ambiguous: refusal::SUBJECT_TOKEN_KEY_AMBIGUOUS,
                kind: refusal::SUBJECT_TOKEN_KIND,
                times_invalid: refusal::SUBJECT_TOKEN_TIMES_INVALID,
                expired: refusal::SUBJECT_TOKEN_EXPIRED,
                not_yet_valid: refusal::SUBJECT_TOKEN_NOT_YET_VALID,
                lifetime: refusal::SUBJECT_TOKEN_LIFETIME,
                audience: refusal::SUBJECT_TOKEN_AUDIENCE,
                claims: refusal::SUBJECT_TOKEN_CLAIMS,
                nameless: refusal::SUBJECT_TOKEN_SUBJECT_MISSING,
            },
            TokenRole::Actor => Self {
                malformed: refusal::ACTOR_TOKEN_MALFORMED,
                white_space: refusal::ACTOR_TOKEN_MALFORMED,
                too_large: refusal::ACTOR_TOKEN_MALFORMED,
                algorithm: refusal::ACTOR_TOKEN_UNTRUSTED,
                untrusted: refusal::ACTOR_TOKEN_UNTRUSTED,
                key_ambiguous: refusal::ACTOR_TOKEN_UNTRUSTED,
                kind: refusal::ACTOR_TOKEN_KIND,
                times_invalid: refusal::ACTOR_TOKEN_TIME,
                expired: refusal::ACTOR_TOKEN_TIME,
                not_yet_valid: refusal::ACTOR_TOKEN_TIME,
                lifetime: refusal::ACTOR_TOKEN_TIME,
                audience: refusal::ACTOR_TOKEN_AUDIENCE,
                claims: refusal::ACTOR_TOKEN_CLAIMS,
                nameless: refusal::ACTOR_TOKEN_CLAIMS,
            },
        }
    }
}
