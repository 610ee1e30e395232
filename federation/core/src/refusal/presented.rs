//! Refusals that concern a presented token. A client that passes on the tokens of others can cause
//! them, but cannot avoid them.

use super::{
    ACCESS_TOKEN_BOUND, ACCESS_TOKEN_INVALID, ACCESS_TOKEN_MISSING, ACCESS_TOKEN_ROLE,
    ACCESS_TOKEN_SCOPE, ACTOR_TOKEN_AUDIENCE, ACTOR_TOKEN_KIND, ACTOR_TOKEN_MALFORMED,
    ACTOR_TOKEN_TIME, ACTOR_TOKEN_UNTRUSTED, CLAIMS_NOT_ACCEPTED, GRANT_UNACCEPTABLE,
    HOME_REGION_ELSEWHERE, HOME_REGION_UNKNOWN, ISSUER_KEYS_UNAVAILABLE, ISSUER_REFUSES_REGION,
    ISSUER_SILENT, REGION_KEY_UNKNOWN, RefusalId, SUBJECT_TOKEN_ALGORITHM, SUBJECT_TOKEN_AUDIENCE,
    SUBJECT_TOKEN_ELSEWHERE, SUBJECT_TOKEN_EXPIRED, SUBJECT_TOKEN_KEY_AMBIGUOUS,
    SUBJECT_TOKEN_KIND, SUBJECT_TOKEN_LIFETIME, SUBJECT_TOKEN_MALFORMED, SUBJECT_TOKEN_NOT_KEPT,
    SUBJECT_TOKEN_NOT_YET_VALID, SUBJECT_TOKEN_REVOKED, SUBJECT_TOKEN_TIMES_INVALID,
    SUBJECT_TOKEN_TOO_LARGE, SUBJECT_TOKEN_UNTRUSTED, SUBJECT_TOKEN_WHITE_SPACE,
};

impl RefusalId {
    /// Returns whether the refusal concerns only a presented token. Clients that pass on tokens of
    /// unknown parties cannot avoid these refusals, so the audit log counts them. Every other
    /// refusal has its own record.
    #[must_use]
    pub fn concerns_presented_token(self) -> bool {
        let ids = [
            SUBJECT_TOKEN_MALFORMED,
            SUBJECT_TOKEN_WHITE_SPACE,
            SUBJECT_TOKEN_TOO_LARGE,
            SUBJECT_TOKEN_ALGORITHM,
            SUBJECT_TOKEN_UNTRUSTED,
            SUBJECT_TOKEN_KEY_AMBIGUOUS,
            SUBJECT_TOKEN_KIND,
            SUBJECT_TOKEN_TIMES_INVALID,
            SUBJECT_TOKEN_EXPIRED,
            SUBJECT_TOKEN_NOT_YET_VALID,
            SUBJECT_TOKEN_LIFETIME,
            SUBJECT_TOKEN_AUDIENCE,
            SUBJECT_TOKEN_ELSEWHERE,
            SUBJECT_TOKEN_NOT_KEPT,
            SUBJECT_TOKEN_REVOKED,
            ACTOR_TOKEN_MALFORMED,
            ACTOR_TOKEN_UNTRUSTED,
            ACTOR_TOKEN_KIND,
            ACTOR_TOKEN_TIME,
            ACTOR_TOKEN_AUDIENCE,
            HOME_REGION_ELSEWHERE,
            HOME_REGION_UNKNOWN,
            CLAIMS_NOT_ACCEPTED,
            GRANT_UNACCEPTABLE,
            REGION_KEY_UNKNOWN,
            ISSUER_KEYS_UNAVAILABLE,
            ISSUER_SILENT,
            ISSUER_REFUSES_REGION,
            ACCESS_TOKEN_MISSING,
            ACCESS_TOKEN_INVALID,
            ACCESS_TOKEN_BOUND,
            ACCESS_TOKEN_SCOPE,
            ACCESS_TOKEN_ROLE,
        ];
        ids.contains(&self)
    }
}
