//! Tests the requirements that gateways set for requests, and what a refusal means for a gateway.

use std::collections::BTreeSet;

use exequatur_core::{
    oauth::ErrorCode,
    refusal::{self, Hint, Refusal, RefusalId},
};
use exequatur_exchange::{
    gateway::{CheckedRequirements, Denial, Presentation, Reuse, claims_regional_issuer},
    introspection::introspect,
    token::{CompactToken, RegionalToken},
};
use exequatur_ledger::revocation::RevocationView;
use exequatur_verify::jose::ProofRequest;
use serde_json::json;

use super::{
    bound,
    world::{BANK, ISSUER, NOW, ORDERS, US_ISSUER, World, ada, signed, signed_by, with},
};

/// Returns the requirements of a gateway that represents the orders service.
fn conditions<'w>(
    world: &'w World,
    resource: &str,
    scopes: &[&str],
    roles: &[&str],
) -> Result<CheckedRequirements<'w>, Refusal> {
    let owned = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let gateway = world.client("orders-api");
    CheckedRequirements::new(&world.policy, &gateway, resource, owned(scopes), owned(roles))
}

fn check(
    world: &World,
    (scopes, roles): (&[&str], &[&str]),
    token: Option<&RegionalToken>,
    presented: &Presentation<'_>,
) -> Result<(), Refusal> {
    let gateway = world.client("orders-api");
    let view = RevocationView::default();
    let token = token.map(CompactToken::new);
    let token = introspect(&world.policy, &gateway, token.as_ref(), &view, world.now);
    conditions(world, ORDERS, scopes, roles)?.check(token.claims()?, presented).map(drop)
}

#[test]
fn a_request_needs_a_valid_token_with_every_scope_and_role() {
    let world = World::new();
    let token = world.ask(&ada()).scope("orders:read").issued();
    let for_bank = world.ask(&ada()).to(&[BANK], &[]).issued();
    type Case<'a> = (Option<&'a RegionalToken>, &'a [&'a str], &'a [&'a str], Option<RefusalId>);
    let cases: [Case<'_>; 8] = [
        (Some(&token), &[], &[], None),
        (Some(&token), &["orders:read"], &["reader", "editor"], None),
        (Some(&token), &["orders:write"], &[], Some(refusal::ACCESS_TOKEN_SCOPE)),
        (Some(&token), &["orders:read", "orders:write"], &[], Some(refusal::ACCESS_TOKEN_SCOPE)),
        (Some(&token), &[], &["reader", "admin"], Some(refusal::ACCESS_TOKEN_ROLE)),
        (Some(&token), &[], &["read"], Some(refusal::ACCESS_TOKEN_ROLE)),
        (Some(&for_bank), &[], &[], Some(refusal::ACCESS_TOKEN_INVALID)),
        (None, &[], &[], Some(refusal::ACCESS_TOKEN_INVALID)),
    ];
    for (token, scopes, roles, refused) in cases {
        let found = check(&world, (scopes, roles), token, &Presentation::Bearer);
        assert_eq!(found.err().map(|refusal| refusal.id), refused, "{scopes:?} {roles:?}");
    }
    let scopes: &[&str] = &["orders:read", "orders:write"];
    let lacking = check(&world, (scopes, &[]), Some(&token), &Presentation::Bearer).unwrap_err();
    assert_eq!(lacking.hint, Some(Hint::Scope("orders:read orders:write".to_owned())));
}

#[test]
fn a_gateway_that_serves_two_services_accepts_only_the_token_of_each() {
    let world = World::edited(
        "introspect_as = [\"bank-api\"]",
        "introspect_as = [\"bank-api\", \"orders-api\"]",
    );
    let for_bank = world.ask(&ada()).to(&[BANK], &[]).issued();
    let refused = check(&world, (&[], &[]), Some(&for_bank), &Presentation::Bearer).unwrap_err();
    assert_eq!(refused.id, refusal::ACCESS_TOKEN_INVALID);
    assert!(refused.cause.unwrap().to_string().starts_with("`aud`"));
}

#[test]
fn a_token_of_another_region_does_not_pass() {
    let world = World::new();
    let gateway = world.client("orders-api");
    let view = RevocationView::default();
    let token = CompactToken::new(&world.ask(&ada()).issued());
    let token = introspect(&world.policy, &gateway, Some(&token), &view, world.now);
    let mut there = world.policy.clone();
    for (issuer, passes) in [(ISSUER, true), (US_ISSUER, false)] {
        there.issuer = issuer.to_owned();
        let conditions =
            CheckedRequirements::new(&there, &gateway, ORDERS, vec![], vec![]).unwrap();
        let found = conditions.check(token.claims().unwrap(), &Presentation::Bearer);
        assert_eq!(found.is_ok(), passes, "{issuer}: {found:?}");
    }
}

#[test]
fn binding_and_authorization_scheme_must_match() {
    let world = World::new();
    let mut ask = world.ask(&ada());
    let free = ask.issued();
    ask.proved = Some(bound::key("k-1"));
    let token = ask.issued();
    let request = ProofRequest { method: "GET", url: "", token: Some(&[0; 32]), now: world.now };
    let dpop = Presentation::Dpop { proofs: &[], request };
    for (token, presented, refused) in [
        (&token, &Presentation::Bearer, refusal::ACCESS_TOKEN_BOUND),
        (&token, &dpop, refusal::ACCESS_TOKEN_BOUND),
        (&free, &dpop, refusal::ACCESS_TOKEN_INVALID),
    ] {
        let found = check(&world, (&[], &[]), Some(token), presented).unwrap_err();
        assert_eq!(found.id, refused);
    }
}

#[test]
fn the_faults_of_a_gateway_have_their_own_refusals() {
    let world = World::new();
    assert!(conditions(&world, "orders", &[], &[]).is_ok(), "the short name");
    for resource in [BANK, "bank", "https://api.eu.example/none", ""] {
        let refused = conditions(&world, resource, &[], &[]).unwrap_err();
        assert_eq!(refused.id, refusal::GATEWAY_NOT_ALLOWED, "{resource}");
    }
    let refused = conditions(&world, ORDERS, &["orders:raed"], &[]).unwrap_err();
    assert_eq!(refused.id, refusal::SCOPE_UNKNOWN);
}

#[test]
fn a_refusal_blames_the_client_only_for_its_token() {
    let invalid = Denial::Unauthorized(ErrorCode::InvalidToken);
    for (refusal, denial) in [
        (refusal::ACCESS_TOKEN_MISSING, invalid),
        (refusal::SUBJECT_TOKEN_EXPIRED, invalid),
        (refusal::SUBJECT_TOKEN_UNTRUSTED, invalid),
        (refusal::SUBJECT_TOKEN_BOUND, invalid),
        (refusal::REQUESTER_NOT_ALLOWED, invalid),
        (refusal::LOGIN_REVOKED, Denial::Unauthorized(ErrorCode::InsufficientUserAuthentication)),
        (refusal::PROOF_REPLAYED, Denial::Unauthorized(ErrorCode::InvalidDpopProof)),
        (refusal::SUBJECT_BLOCKED, Denial::Forbidden),
        (refusal::HOME_REGION_ELSEWHERE, Denial::Forbidden),
        (refusal::SCOPE_NOT_ALLOWED, Denial::Forbidden),
        (refusal::CONDITION_NOT_MET, Denial::Forbidden),
        (refusal::RATE_LIMITED, Denial::Unavailable),
        (refusal::VIEW_STALE, Denial::Unavailable),
        (refusal::CLIENT_AUTHENTICATION_FAILED, Denial::Misconfigured),
        (refusal::GRANT_NOT_ALLOWED, Denial::Misconfigured),
        (refusal::TARGET_UNKNOWN, Denial::Misconfigured),
        (refusal::PARAMETER_MISSING, Denial::Misconfigured),
    ] {
        assert_eq!(Denial::from_refusal(refusal), denial, "{refusal}");
    }
    for refusal in RefusalId::catalogue() {
        let status = Denial::from_refusal(refusal).status();
        assert!([401, 403, 500, 503].contains(&status), "{refusal}: {status}");
        // A refusal that asks for patience stays one. An application cannot choose another target.
        let waits =
            matches!(refusal.status(), 429 | 503) || refusal == refusal::TARGET_REGION_CLOSED;
        assert_eq!(waits, status == 503, "{refusal}");
    }
}

#[test]
fn only_tokens_of_other_issuers_are_exchanged() {
    let world = World::new();
    let of = |issuer: &str| signed_by(issuer, &json!({}), &with(&ada(), &json!({"iss": issuer})));
    let opaque = format!("exq_{}", "A".repeat(43));
    for regional in [of(ISSUER), of(US_ISSUER), opaque] {
        assert!(claims_regional_issuer(&world.policy, &regional));
    }
    for other in [signed(&ada()), "x".to_owned(), String::new()] {
        assert!(!claims_regional_issuer(&world.policy, &other));
    }
}

#[test]
fn cached_exchange_is_renewed_before_expiry() {
    let world = World::new();
    let until = |expires: u64| {
        let issued = world.ask(&with(&ada(), &json!({"exp": expires}))).decide().unwrap();
        let Reuse { renew_from, until } = Reuse::of(&issued);
        [renew_from, until].map(|time| time.seconds() - NOW)
    };
    assert!(matches!(until(NOW + 3_500), [203..=270, 290]), "the token lives for 300 s");
    assert_eq!(until(NOW + 300), [300; 2], "so does the global token");
    assert_eq!(until(NOW + 20), [20; 2]);
}

#[test]
fn tokens_that_were_made_together_are_renewed_apart_and_never_later() {
    let world = World::new();
    let claims = with(&ada(), &json!({"exp": NOW + 3_500}));
    let until =
        |byte| Reuse::of(&world.ask(&claims).with_random_byte(byte).decide().unwrap()).renew_from;
    let seconds: BTreeSet<u64> = (0..64).map(|byte| until(byte).seconds() - NOW).collect();
    assert!(seconds.len() > 30, "{seconds:?}");
    assert!(seconds.iter().all(|second| (203..=270).contains(second)), "{seconds:?}");
}

/// nginx turns status 500 into 503 with `Retry-After`, so a user's token must never cause it.
#[test]
fn a_lasting_refusal_of_a_token_invites_no_repetition() {
    // The type is a parameter, which the gateway does not take from its caller.
    let of_token = RefusalId::catalogue().filter(|id| {
        id.as_str().starts_with("subject_") && *id != refusal::SUBJECT_TOKEN_TYPE_UNSUPPORTED
    });
    let further = [
        refusal::AUTHORIZATION_DETAILS_NOT_ALLOWED,
        refusal::AUTHORIZATION_DETAILS_UNSUPPORTED,
        refusal::CHAIN_TOO_LONG,
        refusal::SECOND_BORDER,
    ];
    let invites = |id: &RefusalId| Denial::from_refusal(*id).status() >= 500;
    assert_eq!(Vec::from_iter(of_token.chain(further).filter(invites)), []);
}
