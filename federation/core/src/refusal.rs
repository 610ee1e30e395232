//! The error catalogue: every reason for which a region refuses a request, with a stable id, an
//! OAuth error code and a text that explains it. Clients, operators, audit records, metrics and the
//! documentation use this table.
//!
//! Ids are coarse on purpose: causes that differ only in a fact about a person share an id. The
//! texts are fixed and contain nothing from a request.

mod id;
mod presented;
mod refused;

use self::id::Entry;
use crate::oauth::ErrorCode;

pub use id::RefusalId;
pub use refused::{Hint, Refusal, RefusalCause};

macro_rules! catalogue {
    ($($name:ident = $id:literal, $status:literal $code:ident, $description:literal, $remedy:literal;)*) => {
        $(
            #[doc = concat!("`", $id, "`: ", $description)]
            pub const $name: RefusalId = RefusalId(&Entry {
                id: $id,
                status: $status,
                code: ErrorCode::$code,
                description: $description,
                remedy: $remedy,
            });
        )*
        static CATALOGUE: &[RefusalId] = &[$($name),*];
    };
}

catalogue! {
    REQUEST_MALFORMED = "request_malformed", 400 InvalidRequest,
        "The request body is not a valid form.",
        "Send `application/x-www-form-urlencoded` in UTF-8, at most 64 KiB and 64 parameters.";
    CONTENT_TYPE_UNSUPPORTED = "content_type_unsupported", 415 InvalidRequest,
        "The content type or encoding of the request is not supported.",
        "Send `Content-Type: application/x-www-form-urlencoded` without a content encoding.";
    BODY_TOO_LARGE = "body_too_large", 413 InvalidRequest,
        "The request body is too large.",
        "Send at most 64 KiB; a token has at most 16 KiB.";
    BODY_TOO_SLOW = "body_too_slow", 408 InvalidRequest,
        "The request body did not arrive in time.",
        "Send the whole request at once.";
    PARAMETER_IN_QUERY = "parameter_in_query", 400 InvalidRequest,
        "The URL contains parameters.",
        "Send every parameter in the body. Proxies log URLs.";
    PARAMETER_MISSING = "parameter_missing", 400 InvalidRequest,
        "A required parameter is missing.",
        "Send the parameter with a value. An empty value counts as missing, such as that of a shell variable that is not set. RFC 8693 section 2.1, RFC 7662 section 2.1 and RFC 7009 section 2.1 list the parameters.";
    PARAMETER_REPEATED = "parameter_repeated", 400 InvalidRequest,
        "A parameter is repeated.",
        "Send each parameter once. Only `resource` and `audience` may repeat, and all values must name the same target.";
    GRANT_TYPE_UNSUPPORTED = "grant_type_unsupported", 400 UnsupportedGrantType,
        "This region does not support the grant type. Token exchange is `urn:ietf:params:oauth:grant-type:token-exchange`.",
        "Use the whole URN, or `…:jwt-bearer` with a border grant: the region file needs an `[[inbound_border]]` and `listen.peer` for that. `client_credentials` is offered where `grants` of a client name it.";
    GRANT_NOT_ALLOWED = "grant_not_allowed", 400 UnauthorizedClient,
        "This client may not use this grant.",
        "Add the grant to `grants` of the client in the region file.";
    CLIENT_AUTHENTICATION_MISSING = "client_authentication_missing", 401 InvalidClient,
        "The client did not authenticate.",
        "Use the authentication method that is registered for the client. At `/verify`, the client is the gateway, which sends its secret in `Exequatur-Authorization`: many proxies drop `Proxy-Authorization`. With a certificate, connect to the address in `mtls_endpoint_aliases` and send `client_id`, which a gateway may leave out.";
    INTROSPECTION_UNAUTHENTICATED = "introspection_unauthenticated", 400 InvalidRequest,
        "The introspection request carries no client authentication.",
        "Authenticate the client, as RFC 9701 section 4 requires.";
    CLIENT_AUTHENTICATION_FAILED = "client_authentication_failed", 401 InvalidClient,
        "Client authentication failed.",
        "Check the client id, the method it is registered for, and its secret, key or certificate. The node's log names the cause. If the signature of an assertion is valid, the answer names it too. An assertion needs `iss`, `sub`, `aud`, `exp` and `jti`: Kafka sends `jti` only with `sasl.oauthbearer.assertion.claim.jti.include=true`.";
    CLIENT_AUTHENTICATION_SCHEME = "client_authentication_scheme", 401 InvalidClient,
        "The header that must contain the client's credentials has another scheme than `Basic`.",
        "Send no access token in `Authorization`: a request authenticates in one way only (RFC 6749 section 2.3). Some libraries add their expired token when they ask for a new one. At `/verify`, this is about `Exequatur-Authorization` or `Proxy-Authorization`.";
    CLIENT_AUTHENTICATION_REPEATED = "client_authentication_repeated", 400 InvalidRequest,
        "The request uses more than one client authentication method.",
        "Send either the Authorization header, or a client assertion, or a secret in the body. A gateway sends one of `Exequatur-Authorization`, `Proxy-Authorization` and its certificate, and must not pass on these headers of its caller.";
    CLIENT_ASSERTION_AUDIENCE = "client_assertion_audience", 401 InvalidClient,
        "The client assertion must have this region's issuer as its only audience.",
        "Set `aud` to the `issuer` of the metadata, as a single value (RFC 10070). In Quarkus, set `credentials.jwt.audience`. In Spring Security, call `setJwtClientAssertionCustomizer` of `NimbusJwtClientAuthenticationParametersConverter`. In Kafka, set `sasl.oauthbearer.assertion.claim.aud`. Or accept the token endpoint, which Spring and Quarkus send by default, with `assertion_audience = \"issuer-or-token-endpoint\"` in `auth` of the client. If a platform does not let its jobs choose `aud`, list its value in `client_assertion.audience` of the `[[provider]]`.";
    CLIENT_ASSERTION_CLAIMS = "client_assertion_claims", 401 InvalidClient,
        "The client's token does not meet the requirements on its claims.",
        "Compare the token's claims with `required_claims` of the client's `auth` and of its `[[provider]]`.";
    CLIENT_ASSERTION_TIME = "client_assertion_time", 401 InvalidClient,
        "The client assertion is expired, not yet valid, or valid for too long.",
        "Set `exp` a minute ahead, one hour at most, and check the client's clock. A token of a `[[provider]]` must be younger than its `client_assertion.age_max`, an hour by default: get a new one.";
    CLIENT_ASSERTION_REPLAYED = "client_assertion_replayed", 401 InvalidClient,
        "The client assertion was used before, or is older than a loss of the region's records.",
        "Create an assertion with a new `jti` and the current time as `iat` for each request.";
    ATTESTATION_CHALLENGE_NEEDED = "attestation_challenge_needed", 400 UseAttestationChallenge,
        "The proof of this client instance does not contain a current challenge of this region.",
        "Create a new proof with the value of the `OAuth-Client-Attestation-Challenge` header as `challenge`, and send the request again.";
    ATTESTATION_NOT_FRESH = "attestation_not_fresh", 400 UseFreshAttestation,
        "The client attestation is expired, not yet valid, or valid for more than a day.",
        "Get a new attestation from the client's attester.";
    SUBJECT_TOKEN_TYPE_UNSUPPORTED = "subject_token_type_unsupported", 400 InvalidRequest,
        "This region does not accept the subject token's type.",
        "Use the type `access_token`, `jwt` or `id_token` of RFC 8693 section 3.";
    SUBJECT_TOKEN_MALFORMED = "subject_token_malformed", 400 InvalidRequest,
        "The subject token is not a valid JWT.",
        "Send the token exactly as the provider issued it. Opaque tokens need `introspection` of the `[[provider]]`. Encrypted tokens are not accepted.";
    SUBJECT_TOKEN_WHITE_SPACE = "subject_token_white_space", 400 InvalidRequest,
        "The subject token contains a space or a line break.",
        "Send the token alone, without `Bearer` in front of it and without a line break at its end.";
    SUBJECT_TOKEN_TOO_LARGE = "subject_token_too_large", 400 InvalidRequest,
        "The subject token exceeds a limit.",
        "A token has at most 16 KiB, 2,000 JSON values and 16 levels, and 256 bytes in `kid` and in `typ`. Configure the provider to put less into the token or its introspection response, such as only the groups that this region's rules read.";
    SUBJECT_TOKEN_ALGORITHM = "subject_token_algorithm", 400 InvalidRequest,
        "This region does not accept the signature algorithm of the subject token.",
        "If `alg` begins with HS, the token is for its provider alone, as a refresh token of Keycloak is: send the access token. Otherwise add `alg` of the token's header to `algorithms` of the `[[provider]]`. `exequatur config explain provider.algorithms` lists the possible values. If it is none of them, choose another algorithm at the provider.";
    SUBJECT_TOKEN_UNTRUSTED = "subject_token_untrusted", 400 InvalidRequest,
        "The issuer or signature of the subject token does not belong to a trusted provider.",
        "Compare `iss` with the `[[provider]]` entries and the token's key with the provider's JWKS.";
    SUBJECT_TOKEN_KEY_AMBIGUOUS = "subject_token_key_ambiguous", 400 InvalidRequest,
        "More than four keys of the provider fit the subject token, and the first four do not verify it.",
        "Configure the provider to write `kid` into its tokens, and to publish each key under its own `kid`.";
    SUBJECT_TOKEN_KIND = "subject_token_kind", 400 InvalidRequest,
        "The subject token does not match `subject_token_type`.",
        "Send access tokens as `access_token` or `jwt`, and ID tokens as `id_token`. If the type is right, the provider marks its tokens differently: correct `access_typ` and the markers in `provider.profile`. `exequatur config try TOKEN` names the requirement that the token does not meet.";
    SUBJECT_TOKEN_TIMES_INVALID = "subject_token_times_invalid", 400 InvalidRequest,
        "The subject token has no `exp` or `iat`, or one of its times is invalid.",
        "Configure the provider to send `exp` and `iat` as numbers of seconds since 1970 (RFC 7519 section 2).";
    SUBJECT_TOKEN_EXPIRED = "subject_token_expired", 400 InvalidRequest,
        "The subject token has expired, or its provider reports that it is not active.",
        "Get a fresh token from the provider. With `introspection`, Keycloak calls a token active only if its `aud` has the region's client: add an Audience mapper.";
    SUBJECT_TOKEN_NOT_YET_VALID = "subject_token_not_yet_valid", 400 InvalidRequest,
        "The subject token is not valid yet: its `iat` or `nbf` is in the future.",
        "Correct the clock of the provider or of this node. `clock_slack` of the `[[provider]]` sets how far the provider's clock may be ahead.";
    SUBJECT_TOKEN_LIFETIME = "subject_token_lifetime", 400 InvalidRequest,
        "The subject token is valid for longer than this region accepts.",
        "Configure a shorter lifetime at the provider, or raise `lifetime_max` of the `[[provider]]`.";
    SUBJECT_TOKEN_AUDIENCE = "subject_token_audience", 400 InvalidRequest,
        "The subject token has no audience of this federation.",
        "Configure the provider to add a value of `audience` of the `[[provider]]` to the token's `aud`: in Keycloak, with an Audience mapper. If its introspection responses name no audience, see `audience_optional` of `introspection`.";
    SUBJECT_TOKEN_BOUND = "subject_token_bound", 400 InvalidRequest,
        "The subject token is bound to a key (`cnf`) that this request does not prove.",
        "Send a `DPoP` header with a proof that is signed by the token's key. A gateway that exchanges other clients' tokens needs `bound_subject = \"recipient\"`. If the token is bound to a certificate, authenticate with that certificate. A service that exchanges a token of this region proves a key of its own, and authenticates with a key.";
    SUBJECT_TOKEN_CLAIMS = "subject_token_claims", 400 InvalidRequest,
        "The subject token's claims do not satisfy a rule of this region.",
        "`exequatur config try TOKEN` names the rule: a required claim is missing, the rule cannot read all of a claim that the target gets, a claim would take a guaranteed value across a border, or what the rules release would make a token larger than `token_bytes_max` of the resource. Entra ID leaves out `groups` for a user with more than 200: see `node/docs/providers/entra.md`.";
    SUBJECT_TOKEN_SUBJECT_MISSING = "subject_token_subject_missing", 400 InvalidRequest,
        "The subject token names no subject (`sub`).",
        "Configure the provider to send `sub`, in the token or in its introspection response. If another claim identifies persons, set `subject` in `provider.profile`.";
    SUBJECT_ID_UNUSABLE = "subject_id_unusable", 400 InvalidRequest,
        "The target gets the provider's ids as `sub`, and this user's id could be taken for another party's.",
        "An id must not begin with `client:` or `client-sha256:`, or contain a control character. Give the user another id at the provider, or move the service to pseudonyms with `provider_subject_until`.";
    SUBJECT_TOKEN_ELSEWHERE = "subject_token_elsewhere", 400 InvalidRequest,
        "The subject token was issued by another region, or by the other side of a failover.",
        "If `iss` of the token is this issuer, answer your caller with 401 `invalid_token`: it gets a new token. Otherwise exchange the token at the region that `iss` names. For a service of this region, get a border grant there.";
    SUBJECT_TOKEN_NOT_KEPT = "subject_token_not_kept", 400 InvalidRequest,
        "This region stores nothing about the subject token, so it cannot be exchanged.",
        "Get a new token. The region stores what an exchange needs only for tokens that it issued after their service got `calls`.";
    SUBJECT_TOKEN_REVOKED = "subject_token_revoked", 400 InvalidRequest,
        "The subject token is revoked, or a token from which it was derived.",
        "Answer your caller with 401 `invalid_token`, as for an expired token. The caller gets a new one.";
    ACTOR_TOKEN_TYPE_UNSUPPORTED = "actor_token_type_unsupported", 400 InvalidRequest,
        "One of `actor_token` and `actor_token_type` is missing, or the type is not accepted.",
        "Send both, with the type `access_token` or `jwt`, or neither.";
    ACTOR_TOKEN_MALFORMED = "actor_token_malformed", 400 InvalidRequest,
        "The actor token is not a valid JWT, or exceeds a limit.",
        "Send the token exactly as the provider issued it. The limits are those of `subject_token_too_large`.";
    ACTOR_TOKEN_UNTRUSTED = "actor_token_untrusted", 400 InvalidRequest,
        "The issuer, algorithm or signature of the actor token does not belong to a trusted provider.",
        "Compare `iss` and `alg` with the `[[provider]]` entries and the token's key with the provider's JWKS.";
    ACTOR_TOKEN_KIND = "actor_token_kind", 400 InvalidRequest,
        "The actor token does not match `actor_token_type`.",
        "Send an access token as actor token.";
    ACTOR_TOKEN_TIME = "actor_token_time", 400 InvalidRequest,
        "The actor token is expired, not yet valid or valid for too long, or it has no `exp` or `iat`.",
        "Get a fresh token from the provider. If it is refused too, compare its times with the clock of this node and with `lifetime_max` of the `[[provider]]`.";
    ACTOR_TOKEN_AUDIENCE = "actor_token_audience", 400 InvalidRequest,
        "The actor token has no audience of this federation.",
        "Configure the provider to add a value of `audience` of the `[[provider]]` to the token's `aud`.";
    ACTOR_TOKEN_BOUND = "actor_token_bound", 400 InvalidRequest,
        "The actor token is bound to a key (`cnf`) that this request does not prove.",
        "Send a `DPoP` header with a proof under the token's key.";
    ACTOR_TOKEN_CLAIMS = "actor_token_claims", 400 InvalidRequest,
        "The actor token does not name an actor.",
        "Send an actor token with a valid `sub` claim.";
    ACTOR_NOT_ALLOWED = "actor_not_allowed", 400 InvalidRequest,
        "The subject token does not allow this actor.",
        "The subject token's `may_act` claim must match the actor token, or the client if there is no actor token.";
    REQUESTER_NOT_ALLOWED = "requester_not_allowed", 400 InvalidRequest,
        "The token was not issued to this client.",
        "Add the token's `aud`, `azp` or `client_id` to the client's `provider_ids` for this provider. An ID token with several audiences is checked by `azp`. A token of this region is exchanged only by a client in `exchange_as` of the service that the token is for.";
    HOME_REGION_ELSEWHERE = "home_region_elsewhere", 400 InvalidRequest,
        "The home region of the token's subject is another region.",
        "Exchange the token at its home region. `home_issuer` names it: compare it with your own configuration first. To use a service of this region, get a border grant there.";
    HOME_REGION_UNKNOWN = "home_region_unknown", 400 InvalidRequest,
        "The token does not name the home region of its subject.",
        "`exequatur config try TOKEN` says whether the claim is missing, has a wrong type, has a value that no region lists in `provider.home_region.values`, or has values of different regions. Keycloak sends `organization` only with that client scope.";
    SERVICE_NOT_ALLOWED = "service_not_allowed", 400 InvalidRequest,
        "Tokens of services are not accepted from this provider.",
        "Set `provider.home_region.services` in the file of the service's region. If the token is a person's, correct `service` in `provider.profile`.";
    SUBJECT_AMBIGUOUS = "subject_ambiguous", 400 InvalidRequest,
        "The token may be a person's or a service's. The region's `provider.profile.service` and `provider.profile.person` do not decide it.",
        "`exequatur config try TOKEN` names the marks of the token. In the `[[provider]]`, set `profile.service` to marks that only services have, or `profile.person` to marks that only people have.";
    CLAIMS_NOT_ACCEPTED = "claims_not_accepted", 400 InvalidRequest,
        "The token does not meet the requirements that this region sets for tokens of its provider.",
        "Compare the token's claims with `required_claims` of the `[[provider]]`. `exequatur config try TOKEN` names the requirement.";
    TARGET_MISSING = "target_missing", 400 InvalidTarget,
        "The request names no target, and the region cannot infer one.",
        "Name one service by `resource` or `audience`, or ask for scopes that only one of the client's services has. For a border grant, name the other region's issuer by `audience`. For an identity assertion whose rule has several `resources`, also name one by `resource`.";
    TARGET_UNKNOWN = "target_unknown", 400 InvalidTarget,
        "The client may not get a token for this target.",
        "Check `resource` or `audience` against the client's `resources`. For a border grant, name the other region's issuer, not the service there. For an identity assertion, `resource` must be in `resources` of the `[[border]]`.";
    TARGET_AMBIGUOUS = "target_ambiguous", 400 InvalidTarget,
        "The request names more than one target.",
        "Request a token for one service. If both `resource` and `audience` are present, they must name the same one. For a border grant, name only the other region's issuer.";
    CALL_NOT_ALLOWED = "call_not_allowed", 400 InvalidTarget,
        "The service that received the subject token may not call the target.",
        "Add the target to `calls` of the `[[resource]]` that the subject token is for.";
    TARGET_TENANT = "target_tenant", 400 InvalidTarget,
        "The target belongs to another tenant.",
        "Name a service of the tenant that the subject and the client belong to.";
    TARGET_FOR_RESIDENTS = "target_for_residents", 400 InvalidTarget,
        "The target knows its users by their ids at the provider, so it accepts no user of another region.",
        "Move the service to pseudonyms: replace `subject` of its `[[resource]]` by `provider_subject_until` and a `sector`.";
    BORDER_NOT_ALLOWED = "border_not_allowed", 400 InvalidTarget,
        "No approved border allows this client to get a border grant for that region.",
        "Add a `[[border]]` that names the region and the client. Both regions must approve it: see `exequatur approve`.";
    SECOND_BORDER = "second_border", 400 InvalidTarget,
        "The user comes from another region, and cannot cross a second border.",
        "Get a border grant for that region at the user's home region, with the global token. The home region needs a `[[border]]` to that region.";
    BORDER_EXPIRED = "border_expired", 400 InvalidTarget,
        "The border has expired.",
        "Ask the rule's owner to review it and to set a new `limits.expires`.";
    BORDER_SUSPENDED = "border_suspended", 400 InvalidTarget,
        "The border is suspended.",
        "An operator of the region can resume it with `exequatur revoke lift --border`.";
    BORDER_OF_SERVICE = "border_of_service", 400 InvalidTarget,
        "The subject of the token is a service. Border grants are for people only.",
        "Exchange the service's global token in the other region.";
    TARGET_REGION_CLOSED = "target_region_closed", 400 InvalidTarget,
        "The target region is out of service.",
        "Ask the operators of the federation.";
    AUTHORIZATION_DETAILS_UNSUPPORTED = "authorization_details_unsupported", 400 InvalidAuthorizationDetails,
        "The authorization details are malformed, or the target does not support their type, a member or a value. This also holds for details that restrict the subject token or the assertion.",
        "Compare them with `authorization_details` of the `[[resource]]`. The request for a border grant has one, `[{\"type\":\"exequatur_purpose\",\"purpose\":\"…\"}]`; a grant that is redeemed, a refresh token and a client's own token have none.";
    AUTHORIZATION_DETAILS_NOT_ALLOWED = "authorization_details_not_allowed", 400 InvalidAuthorizationDetails,
        "The global token does not contain these authorization details.",
        "Get a token with these details from the provider. If the provider's tokens are not to limit them, set `scopes = \"policy\"` in its `[[provider]]`.";
    PURPOSE_MISSING = "purpose_missing", 400 InvalidAuthorizationDetails,
        "The request does not name the purpose of the border crossing.",
        "Name one of the client's purposes in `authorization_details`.";
    PURPOSE_NOT_ALLOWED = "purpose_not_allowed", 400 InvalidAuthorizationDetails,
        "No border allows this client this purpose for that region.",
        "Compare `authorization_details` with `purposes` of the client's `[[border]]` tables.";
    SENDER_CONSTRAINT_REQUIRED = "sender_constraint_required", 400 InvalidTarget,
        "The target accepts only sender-constrained tokens.",
        "Send a `DPoP` header with a proof of possession (RFC 9449), or authenticate with a certificate. The token is then bound to that key.";
    PROOF_INVALID = "proof_invalid", 400 InvalidDpopProof,
        "The `DPoP` header is not a valid proof for this request.",
        "Create a proof for each request: `htm` is its method, `htu` its URL, `jti` is new, and `iat` is the current time (RFC 9449 section 4.2). The URL of a token request is the token endpoint of the metadata. A request to a service also needs `ath`, the digest of the access token.";
    PROOF_NONCE_NEEDED = "proof_nonce_needed", 400 UseDpopNonce,
        "The proof of possession must contain a nonce of this region.",
        "Send the request again with a proof that has the nonce of the `DPoP-Nonce` header of this answer. The client assertion may be the same.";
    PROOF_REPLAYED = "proof_replayed", 400 InvalidDpopProof,
        "The proof of possession was used before, or is older than a loss of the region's records.",
        "Create a proof with a new `jti` for each request.";
    REQUESTED_TOKEN_TYPE_UNSUPPORTED = "requested_token_type_unsupported", 400 InvalidRequest,
        "The requested token type is not issued for this target.",
        "Leave `requested_token_type` out, or ask for `access_token`; for another region, for `jwt`; for a server outside the federation, for `id-jag`.";
    SCOPE_MALFORMED = "scope_malformed", 400 InvalidScope,
        "The scope is malformed.",
        "Send at most 64 names of visible ASCII characters, separated by single spaces.";
    SCOPE_UNKNOWN = "scope_unknown", 400 InvalidScope,
        "The target has no scope with a requested name.",
        "Ask for scopes that `scopes` of the resource lists. For a border grant, `scopes` of the `[[border]]` lists them. `openid` and `offline_access` are left out, so a request needs another scope beside them.";
    SCOPE_NOT_ALLOWED = "scope_not_allowed", 400 InvalidScope,
        "The target has the requested scope, but the subject token or the client's policy does not allow it.",
        "Ask for scopes that the subject token carries: in Keycloak, each is a client scope that is assigned to the client. Behind a gateway, add one of the token's scopes to `scopes` of the `[[resource]]`. If the provider's tokens have other scopes, set `scopes` of its `[[provider]]`. Over a border, `scopes` of the `[[border]]` there and of the `[[inbound_border]]` here must list them too. The node's log names the scope.";
    AUTHENTICATION_INSUFFICIENT = "authentication_insufficient", 400 InsufficientUserAuthentication,
        "The user's authentication is too weak or too old for the target.",
        "Have the user authenticate again with `acr_values` and `max_age` of this answer. A border grant names only `limits.acr` of its `[[border]]`: where that is weaker, no login helps.";
    CONDITION_NOT_MET = "condition_not_met", 400 InvalidTarget,
        "A condition of this region does not allow a token for this target in this situation.",
        "The node's log names the policy, by the request id. Whether another time, network, client or login helps depends on it: see the `[[condition]]` tables of the region file.";
    GRANT_UNACCEPTABLE = "grant_unacceptable", 400 InvalidGrant,
        "The assertion is not a valid grant for this region: it is altered, expired, revoked, or for another region or resource.",
        "Get a new grant from the home region or the provider that issued it. Its answer says if the person must log in again.";
    GRANT_OF_ANOTHER_CLIENT = "grant_of_another_client", 400 InvalidGrant,
        "The grant was made for another client.",
        "The home region's `[[border]]` names in `clients` the client that can redeem a border grant. An identity assertion names it in `client_id`.";
    GRANT_BOUND = "grant_bound", 400 InvalidGrant,
        "The grant is bound to a key that this request does not prove.",
        "Send a `DPoP` header with a proof that is signed with the key for which the grant was issued.";
    GRANT_REPLAYED = "grant_replayed", 400 InvalidGrant,
        "The grant was used before, or is older than a loss of the region's records.",
        "Get a new grant. Each is valid for one token.";
    CHAIN_TOO_LONG = "chain_too_long", 400 InvalidRequest,
        "The token or grant came through too many services or regions.",
        "Let an earlier service make the call: a chain has four calls after the first service. For a border grant, exchange the person's global token at the home region.";
    REFRESH_TOKEN_UNACCEPTABLE = "refresh_token_unacceptable", 400 InvalidGrant,
        "The refresh token is not valid for this client: it is unknown, its login has ended, or it is bound to another key.",
        "Exchange a global token again. If there is none, the person must log in.";
    REFRESH_TOKEN_REUSED = "refresh_token_reused", 400 InvalidGrant,
        "The refresh token was used before.",
        "Exchange a global token again. The login and all of its tokens have ended, because another party may have the refresh token. A client that receives no answer may repeat its request within a minute.";
    INBOUND_BORDER_NOT_ALLOWED = "inbound_border_not_allowed", 400 InvalidGrant,
        "This region has approved no border from that region with the grant's client, purpose and legal basis, or its last day has passed.",
        "The home region's `[[border]]` must name them, and this region must approve it: see `exequatur approve`. The node's log names the term that is not met.";
    LOGOUT_TOKEN_UNACCEPTABLE = "logout_token_unacceptable", 400 InvalidRequest,
        "The provider has signed the token, but it is no logout token for this region, or it names nothing that can end.",
        "`/readyz` names the fault. The token needs `iss`, `aud` (one of `logout_audience` of the `[[provider]]`), `events` with `http://schemas.openid.net/event/backchannel-logout`, and `sub` or `sid` as in `profile`. Without `sid`, its `iat` must not be older than all tokens that are still valid.";
    LOGOUT_TOKEN_UNTRUSTED = "logout_token_untrusted", 400 InvalidRequest,
        "The issuer or signature of the logout token does not belong to a trusted provider.",
        "Compare `iss` with the `[[provider]]` entries and the token's key with the provider's JWKS.";
    LOGOUT_NOT_FORWARDED = "logout_not_forwarded", 503 TemporarilyUnavailable,
        "The logout or security event is in force in this region, but another region has not accepted it yet.",
        "Send it again. The node's log says which region did not answer, and how it answered.";
    EVENT_ISSUER = "event_issuer", 400 InvalidRequest,
        "The security event is from an unknown transmitter.",
        "Write its exact `iss` as `security_events.issuer` of the `[[provider]]`. It often differs from that of the provider's other tokens, if only by a slash.";
    EVENT_SIGNATURE = "event_signature", 400 InvalidRequest,
        "The signature of the security event is not valid.",
        "Write the URL of the transmitter's keys as `security_events.jwks_uri` of the `[[provider]]`, and its algorithm in `algorithms`.";
    EVENT_AUDIENCE = "event_audience", 400 InvalidRequest,
        "The security event is for another receiver.",
        "Add `aud` of the stream to `security_events.audience` of the `[[provider]]`. A region that gets forwarded events needs that of the first region's stream.";
    EVENT_UNACCEPTABLE = "event_unacceptable", 400 InvalidRequest,
        "The security event or the request for Global Token Revocation has no effect.",
        "The description in the answer names the fault and the setting. Until it is repaired, `exequatur revoke subject` ends the user's tokens.";
    LOGOUT_NO_ROOM = "logout_no_room", 503 TemporarilyUnavailable,
        "Providers have used up their share of a table of the ledger, so the logout or event has no effect.",
        "Send it again later: rows expire. An operator can end the login with `exequatur revoke`, and should set `lifetime_max` of the `[[provider]]` to the real lifetime of its tokens, at most 48 h.";
    RELEASE_PENDING = "release_pending", 503 TemporarilyUnavailable,
        "The event is stored, but a block of the account stays until the federation has agreed.",
        "The node sends the release until it has. To learn when it does, repeat the request after `Retry-After`.";
    TRANSMITTER_UNAUTHENTICATED = "transmitter_unauthenticated", 401 InvalidClient,
        "The request for Global Token Revocation has no valid token of a transmitter.",
        "Send `Authorization: Bearer` with an unused JWT of the type `global-token-revocation+jwt`. Compare its `iss`, `aud` and `sub` with `issuer`, `audience` and `revocation_clients` in `security_events` of the `[[provider]]`.";
    TOKEN_OF_ANOTHER_CLIENT = "token_of_another_client", 400 InvalidGrant,
        "The token was issued to another client.",
        "A client can revoke its own tokens only.";
    TOKEN_TYPE_NOT_REVOCABLE = "token_type_not_revocable", 400 UnsupportedTokenType,
        "Tokens of this type cannot be revoked here.",
        "Revoke the token at the region or provider that issued it. An assertion for a server outside the federation cannot be revoked.";
    TOKEN_UNCONFIRMED = "token_unconfirmed", 400 InvalidGrant,
        "Nothing was revoked: the token may be one of this region, but neither a key nor the database confirms it.",
        "Send the token as it was issued. If it is unchanged, an operator must revoke its subject or its client with `exequatur revoke`.";
    REVOCATION_PENDING = "revocation_pending", 503 TemporarilyUnavailable,
        "The revocation is in force in this region. The other regions do not have it yet.",
        "The node sends it until they have it. To learn when they do, repeat the request after `Retry-After`.";
    REVOCATION_PENDING_HERE = "revocation_pending_here", 503 TemporarilyUnavailable,
        "The revocation is in force on this node. The other regions do not have it yet.",
        "The node sends it until they have it. To learn when they do, repeat the request after `Retry-After`.";
    REVOCATION_REFUSED = "revocation_refused", 503 TemporarilyUnavailable,
        "The federation refuses revocations of this region. This one is in force in this region only.",
        "An operator must find the cause: the log has the reason, and `exequatur status` shows the region's state.";
    REVOCATION_ELSEWHERE = "revocation_elsewhere", 503 TemporarilyUnavailable,
        "Nothing was revoked: only the other side of a failover can end this token.",
        "Repeat the request later. A token of the home region can be revoked once that region is back, and a token of a stand-in expires within 120 s. An operator can end the session or the subject at once with `exequatur revoke`.";
    LOGIN_REVOKED = "login_revoked", 400 InsufficientUserAuthentication,
        "The login session behind this token has been revoked.",
        "The person must log in again (`max_age` 0).";
    SUBJECT_BLOCKED = "subject_blocked", 400 InvalidRequest,
        "The person or service behind this token, or one that acts for them, is blocked.",
        "Show an error, and do not ask for a new login: it would be refused too. `exequatur revoke check` tells an operator who has made the block, and when it ends.";
    CLIENT_BLOCKED = "client_blocked", 400 UnauthorizedClient,
        "This client is blocked in the region.",
        "An operator of the region can end the block with `exequatur revoke lift`.";
    REVOCATION_UNDECIDED = "revocation_undecided", 503 TemporarilyUnavailable,
        "A revocation that affects this request is in progress.",
        "Repeat the request after `Retry-After`.";
    WRONG_REGION = "wrong_region", 421 InvalidRequest,
        "The request names a host of another region.",
        "Send it to the endpoint of that region's own metadata.";
    RATE_LIMITED = "rate_limited", 429 TemporarilyUnavailable,
        "The client or the transmitter of security events exceeds its request rate.",
        "Wait as `Retry-After` says, or raise the limit. The node's log names a client's `rate` or `check_rate`, and a transmitter has `security_events.rate`.";
    OVERLOADED = "overloaded", 503 TemporarilyUnavailable,
        "The node is overloaded.",
        "Repeat the request after `Retry-After`.";
    VIEW_STALE = "view_stale", 503 TemporarilyUnavailable,
        "The node's revocation data is too old to use.",
        "Wait as `Retry-After` says, or ask another node of the region; `/readyz` says since when and why.";
    ISSUER_KEYS_UNAVAILABLE = "issuer_keys_unavailable", 503 TemporarilyUnavailable,
        "The provider's keys cannot be fetched now, and no known key verifies the token.",
        "Wait as `Retry-After` says. If a fetch has failed, `/readyz` names the issuer and the reason. Otherwise the token waits for the next fetch: there is one in 30 s at most.";
    CLIENT_KEYS_UNAVAILABLE = "client_keys_unavailable", 503 TemporarilyUnavailable,
        "The client's keys cannot be fetched now, and no known key verifies the assertion.",
        "Wait as `Retry-After` says, and check that the region can reach the URL of the client's keys.";
    USER_API_UNAVAILABLE = "user_api_unavailable", 503 TemporarilyUnavailable,
        "The provider's user API fails for this account, or has been down for too long.",
        "Keep the refresh token and repeat the request after `Retry-After`, or exchange a fresh global token. `exequatur status` names the fault of the provider's `user_api`.";
    ACCOUNT_IN_DOUBT = "account_in_doubt", 503 TemporarilyUnavailable,
        "The provider reports the user's account as disabled, locked or missing. That can be a passing fault, so the login has not ended.",
        "Keep the refresh token and repeat the request after `Retry-After`, or let the person log in again. The login continues if the account returns, and ends if the report is confirmed.";
    ISSUER_SILENT = "issuer_silent", 503 TemporarilyUnavailable,
        "The provider does not answer the introspection of the subject token.",
        "Repeat the request after `Retry-After`.";
    ISSUER_REFUSES_REGION = "issuer_refuses_region", 503 TemporarilyUnavailable,
        "The provider refuses the region's credentials, so the subject token cannot be introspected.",
        "An operator must correct the credentials in `introspection` of the `[[provider]]`; `/readyz` says how.";
    AUDIT_UNAVAILABLE = "audit_unavailable", 503 TemporarilyUnavailable,
        "The audit log cannot be written, so nothing is issued.",
        "Wait as `Retry-After` says; `/readyz` shows what is wrong with the database.";
    AUDIT_HALTED = "audit_halted", 503 TemporarilyUnavailable,
        "An audit log has lost records or was changed, so nothing is issued.",
        "Ask another node of the region. The operator runs `exequatur audit new-origin`; `/readyz` says what is missing.";
    TOKEN_UNREADABLE = "token_unreadable", 503 TemporarilyUnavailable,
        "The region's database cannot be read, so the token cannot be checked.",
        "Wait as `Retry-After` says; `/readyz` shows what is wrong with the database.";
    SIGNING_UNAVAILABLE = "signing_unavailable", 503 TemporarilyUnavailable,
        "The signing key cannot be used at the moment.",
        "Wait as `Retry-After` says; `exequatur keys doctor` shows the cause.";
    SIGNING_KEY_WAITS = "signing_key_waits", 503 TemporarilyUnavailable,
        "Other regions have not accepted this region's signing key yet, or the key was revoked.",
        "Repeat the request after `Retry-After`. A region publishes a key before it signs with it. `/readyz` names the health check that fails.";
    REGION_OUT_OF_SERVICE = "region_out_of_service", 503 TemporarilyUnavailable,
        "The federation has taken this region out of service.",
        "Repeat the request after `Retry-After`, at the region's issuer: its balancer sends it to the stand-in, if one serves. Operators bring the region back with `exequatur region return`.";
    STAND_IN_NOT_ASKED = "stand_in_not_asked", 503 TemporarilyUnavailable,
        "This region does not stand in for the client's home region at present. That does not mean that the home region answers.",
        "Send the request to the issuer of the home region. If that is lost, a stand-in serves only after the federation has evacuated it: see `exequatur status` and `exequatur region evacuate`.";
    STAND_IN_OUTDATED = "stand_in_outdated", 503 TemporarilyUnavailable,
        "This region's copy of the home region's configuration is out of date.",
        "The home region sends the next copy by itself, as soon as one of its nodes reaches this region. If it is lost, an operator here can run `exequatur region evacuate REGION --older-copy`.";
    HOME_REGION_NEEDED = "home_region_needed", 503 TemporarilyUnavailable,
        "A stand-in serves this issuer at present, and only the home region can answer this request.",
        "Repeat the request when the home region is back. Keep a refresh token, which is valid again then, and exchange a global token meanwhile. Ask for introspection responses as JSON, because a stand-in signs none.";
    CLOCK_APART = "clock_apart", 503 TemporarilyUnavailable,
        "The clock of this node disagrees with the region's database or with the times that regions have reported, so the node issues nothing and cannot tell what has expired.",
        "Ask another node of the region. The operator sets the clock, and issuing resumes by itself.";
    POLICY_CHANGING = "policy_changing", 503 TemporarilyUnavailable,
        "The federation document has changed, and this node does not have it yet.",
        "Repeat the request after `Retry-After`. The node fetches the document from other regions. If the error stays, run `exequatur status`.";
    REVISION_MISSING = "revision_missing", 503 TemporarilyUnavailable,
        "This node cannot load the revision of the configuration that is in force in its region.",
        "Ask another node of the region. `exequatur status` tells the operator the cause and the next step.";
    REGION_KEY_UNKNOWN = "region_key_unknown", 503 TemporarilyUnavailable,
        "The token names a key of its region that this node does not know yet.",
        "Repeat the request after `Retry-After`. A region publishes a key before it signs with it.";
    SEAL_KEY_MISSING = "seal_key_missing", 503 TemporarilyUnavailable,
        "This node lacks the key that it needs to check whether the token is revoked.",
        "Wait as `Retry-After` says; the operator copies the region's secrets to this node and restarts it. The key for tokens of another region arrives after `exequatur approve`.";
    INTERNAL_FAULT = "internal_fault", 503 TemporarilyUnavailable,
        "The node failed to process the request.",
        "Repeat the request. The operator finds the cause in the log by the request id.";
    STATUS_LIST_UNKNOWN = "status_list_unknown", 404 InvalidRequest,
        "This region publishes no status list with this id.",
        "Take the address from the `status` claim of a valid token. A list is removed when its last token has expired. Other nodes may know a new list some seconds later.";
    STATUS_LIST_GONE = "status_list_gone", 410 InvalidRequest,
        "A stand-in serves this issuer at present, and it publishes no status lists.",
        "When your copy of the list is too old, answer its tokens with 401 `invalid_token`. The client then gets a token of the stand-in, which needs no list. The lists return with the home region.";
    STATUS_LIST_HISTORY = "status_list_history", 501 InvalidRequest,
        "The region does not keep past versions of status lists.",
        "Omit `time` to get the current list.";
    FEED_NOT_ALLOWED = "feed_not_allowed", 400 UnauthorizedClient,
        "This client may not read the revocation feed.",
        "Add the client to `introspect_as` of the resource that it serves.";
    ACCESS_TOKEN_MISSING = "access_token_missing", 401 InvalidToken,
        "The request has no access token.",
        "Send the token in the header `Authorization: Bearer TOKEN`.";
    ACCESS_TOKEN_INVALID = "access_token_invalid", 401 InvalidToken,
        "The access token is not valid for this service: it is altered, expired, revoked, or for another service.",
        "Get a new token for this service. If that is refused too, compare `aud` of the token with the `id` of the `[[resource]]` that the gateway names.";
    ACCESS_TOKEN_BOUND = "access_token_bound", 401 InvalidToken,
        "The access token is bound to a key that the request does not prove.",
        "Send `Authorization: DPoP TOKEN` and a `DPoP` header with a proof that is signed with the token's key. A gateway cannot accept tokens that are bound to a certificate.";
    ACCESS_TOKEN_SCOPE = "access_token_scope", 403 InsufficientScope,
        "The access token lacks a scope that the service requires.",
        "Get a token with the scopes that the `WWW-Authenticate` header of this answer names.";
    ACCESS_TOKEN_ROLE = "access_token_role", 403 InsufficientScope,
        "The user lacks a role that the service requires.",
        "Compare `roles` of the token with `role` of the gateway's request. The roles come from the provider's token and the region's `[[claim]]` rules, which `exequatur config try TOKEN` shows.";
    GATEWAY_NOT_ALLOWED = "gateway_not_allowed", 400 UnauthorizedClient,
        "This client may not verify tokens for this resource.",
        "Compare `resource` of the request with `id` and `audience` of the `[[resource]]`, and add the client to its `introspect_as`.";
    GATEWAY_ROUTE_UNKNOWN = "gateway_route_unknown", 403 InsufficientScope,
        "The gateway protects no service at this host and path.",
        "Add a `[[client.route]]` to the gateway's client, and export the gateway's file again. A gateway that asks at `/verify/-` must send the host in one `X-Forwarded-Host` header, which replaces that of its caller, and no route of that host may have a `path`. Over gRPC, the host counts only if the context extension `query` is missing.";
    BORDER_REFUSED = "border_refused", 403 InsufficientScope,
        "The region of the service has refused the user.",
        "The log of the gateway's region names the other region's error id under this request id. `exequatur help` explains that id.";
    BORDER_MISCONFIGURED = "border_misconfigured", 400 InvalidRequest,
        "The gateway's route does not fit the configuration of the service's region.",
        "The log of the gateway's region has the cause. In the other region, the client to which the `[[border]]` maps the gateway needs the secret in `border.secret_file`, the grant `jwt-bearer`, and the route's `resource` in its `resources`. That resource must take guests, and its tokens must be neither opaque nor bound to a key.";
    BORDER_UNAVAILABLE = "border_unavailable", 503 TemporarilyUnavailable,
        "The region of the service cannot issue a token now.",
        "Repeat the request after `Retry-After`. The node must reach the token endpoint at the other region's issuer, and the system must trust its certificate. A border is closed during a failover of either region.";
    PARAMETER_NOT_ACCEPTED = "parameter_not_accepted", 400 InvalidRequest,
        "The request has a parameter that this endpoint does not accept, or a parameter without a valid value.",
        "Send `route` and `client_id` only, or `resource`, `scope`, `role`, `exchange` and `client_id`, and leave a parameter out instead of sending it without a value or with a blank one. One space separates two scopes. `exchange` is `true` or `false`. In a path, begin with `/verify/route=` or `/verify/resource=`, percent-encode each value, and give `/verify/-` only `client_id`.";
    TOO_MANY_FEEDS = "too_many_feeds", 429 TemporarilyUnavailable,
        "There are too many open revocation feeds, of this client or in total.",
        "Open one feed for each process, and close feeds that are not read.";
    LOGIN_NOT_OFFERED = "login_not_offered", 400 InvalidRequest,
        "This region has no login page.",
        "Log in at the application's identity provider. The application then exchanges the provider's token at this region's token endpoint.";
    NOT_FOUND = "not_found", 404 InvalidRequest,
        "The address does not exist.",
        "Take addresses from the region's metadata. `/logout` exists if a `[[provider]]` has `logout_audience`, and `/events` and `/global-token-revocation` if one has `security_events`.";
    METHOD_NOT_ALLOWED = "method_not_allowed", 405 InvalidRequest,
        "The address does not support this method.",
        "Use the method of the `Allow` header.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_unique_words_and_resolve() {
        let ids: Vec<_> = RefusalId::catalogue().map(RefusalId::as_str).collect();
        let unique: BTreeSet<_> = ids.iter().collect();
        assert_eq!(unique.len(), ids.len());
        for id in ids {
            assert!(id.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{id}");
            assert_eq!(RefusalId::find(id).unwrap().as_str(), id);
        }
    }

    #[test]
    fn only_refusals_of_presented_tokens_are_aggregated() {
        // A stranger's token can cause each of these.
        for counted in [SUBJECT_TOKEN_MALFORMED, ISSUER_KEYS_UNAVAILABLE, ISSUER_SILENT] {
            assert!(counted.concerns_presented_token(), "{counted}");
        }
        let recorded = [
            CLIENT_ASSERTION_REPLAYED,
            GRANT_REPLAYED,
            PROOF_REPLAYED,
            REFRESH_TOKEN_REUSED,
            REFRESH_TOKEN_UNACCEPTABLE,
            LOGIN_REVOKED,
            SUBJECT_BLOCKED,
            SCOPE_NOT_ALLOWED,
            TOKEN_OF_ANOTHER_CLIENT,
        ];
        for refusal in recorded {
            assert!(!refusal.concerns_presented_token(), "{refusal}");
        }
    }

    #[test]
    fn http_status_matches_the_error_code() {
        for refusal in RefusalId::catalogue() {
            match refusal.code() {
                ErrorCode::InvalidClient | ErrorCode::InvalidToken => {
                    assert_eq!(refusal.status(), 401, "{refusal}");
                }
                ErrorCode::InsufficientScope => assert_eq!(refusal.status(), 403, "{refusal}"),
                ErrorCode::TemporarilyUnavailable => {
                    assert!(matches!(refusal.status(), 429 | 503), "{refusal}");
                }
                ErrorCode::InvalidGrant
                | ErrorCode::InvalidTarget
                | ErrorCode::InvalidScope
                | ErrorCode::UnauthorizedClient
                | ErrorCode::UnsupportedGrantType
                | ErrorCode::UnsupportedTokenType
                | ErrorCode::InvalidAuthorizationDetails
                | ErrorCode::InvalidDpopProof
                | ErrorCode::UseAttestationChallenge
                | ErrorCode::UseDpopNonce
                | ErrorCode::UseFreshAttestation
                | ErrorCode::InsufficientUserAuthentication => {
                    assert_eq!(refusal.status(), 400, "{refusal}");
                }
                ErrorCode::InvalidRequest => assert!(refusal.status() >= 400, "{refusal}"),
            }
            assert!(refusal.description().ends_with('.') && refusal.remedy().ends_with('.'));
        }
    }
}
