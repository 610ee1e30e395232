//! What clients are promised about each error id: status and OAuth code. Written down a second
//! time, after the table of the OAuth decisions, so that a change of the product's own catalogue
//! does not pass unseen.

/// Status, `error`, and their error ids.
const PROMISES: &[(u16, &str, &str)] = &[
    (400, "insufficient_user_authentication", "authentication_insufficient login_revoked"),
    (
        400,
        "invalid_authorization_details",
        "authorization_details_not_allowed authorization_details_unsupported purpose_missing \
         purpose_not_allowed",
    ),
    (400, "invalid_dpop_proof", "proof_invalid"),
    (
        400,
        "invalid_grant",
        "grant_bound grant_of_another_client token_of_another_client token_unconfirmed",
    ),
    (
        400,
        "invalid_request",
        "actor_not_allowed actor_token_audience actor_token_bound actor_token_claims \
         actor_token_kind actor_token_malformed actor_token_time actor_token_type_unsupported \
         actor_token_untrusted chain_too_long claims_not_accepted client_authentication_repeated \
         home_region_elsewhere home_region_unknown introspection_unauthenticated \
         parameter_in_query parameter_missing parameter_repeated request_malformed \
         requested_token_type_unsupported requester_not_allowed service_not_allowed \
         subject_ambiguous subject_blocked subject_id_unusable \
         subject_token_algorithm subject_token_audience subject_token_bound \
         subject_token_claims subject_token_elsewhere subject_token_expired \
         subject_token_key_ambiguous subject_token_kind subject_token_lifetime \
         subject_token_malformed subject_token_not_kept \
         subject_token_not_yet_valid subject_token_revoked subject_token_subject_missing \
         subject_token_times_invalid subject_token_too_large subject_token_type_unsupported \
         subject_token_untrusted subject_token_white_space",
    ),
    (400, "invalid_scope", "scope_malformed scope_not_allowed scope_unknown"),
    (
        400,
        "invalid_target",
        "call_not_allowed condition_not_met sender_constraint_required target_ambiguous \
         target_for_residents \
         target_missing target_tenant target_unknown border_expired border_not_allowed \
         border_of_service",
    ),
    (400, "unauthorized_client", "client_blocked feed_not_allowed grant_not_allowed"),
    (400, "unsupported_grant_type", "grant_type_unsupported"),
    (400, "unsupported_token_type", "token_type_not_revocable"),
    (
        401,
        "invalid_client",
        "client_assertion_audience client_assertion_claims client_assertion_replayed \
         client_assertion_time client_authentication_failed client_authentication_missing \
         client_authentication_scheme",
    ),
    (404, "invalid_request", "not_found status_list_unknown"),
    (405, "invalid_request", "method_not_allowed"),
    (413, "invalid_request", "body_too_large"),
    (415, "invalid_request", "content_type_unsupported"),
    (421, "invalid_request", "wrong_region"),
    (429, "temporarily_unavailable", "rate_limited too_many_feeds"),
    (501, "invalid_request", "status_list_history"),
    (
        503,
        "temporarily_unavailable",
        "audit_unavailable issuer_keys_unavailable region_key_unknown revocation_pending \
         revision_missing revocation_pending_here revocation_refused revocation_undecided \
         seal_key_missing signing_unavailable",
    ),
];

/// Status and `error` that go with an error id.
pub(crate) fn promise(error_id: &str) -> (u16, &'static str) {
    let mut promises = PROMISES.iter();
    let found = promises.find(|(.., ids)| ids.split_whitespace().any(|id| id == error_id));
    let Some((status, error, _)) = found else { panic!("nothing is promised about `{error_id}`") };
    (*status, error)
}
