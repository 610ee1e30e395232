//! Tests revocation by clients (RFC 7009).

use exequatur_core::time::UnixTime;
use exequatur_exchange::{
    revocation::{NotRevocableError, RevokeDecision, revoke},
    token::{OpaqueOrigin, OpaqueToken, OpaqueUse, RegionalToken},
};
use exequatur_ledger::{Mode, Revoke, StatusTarget, Target};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::json;

use super::{
    ledger::region,
    world::{FEDERATION, ISSUER, NOW, REGION, US_ISSUER, World, ada, signed, signed_by, with},
};

fn decided(world: &World, caller: &str, token: Option<&RegionalToken>) -> RevokeDecision {
    revoke(&world.client(caller), token.ok_or(NotRevocableError::Unknown), world.now)
}

fn refused(decision: &RevokeDecision) -> &'static str {
    match decision {
        RevokeDecision::Refused(id) => id.as_str(),
        RevokeDecision::Nothing | RevokeDecision::Revoke { .. } => "",
    }
}

#[test]
fn a_client_revokes_its_own_token() {
    let world = World::new();
    let token = world.ask(&ada()).issued();
    let status = StatusTarget { list: token.status().list, index: token.status().index };
    let expected = RevokeDecision::Revoke {
        revocation: Revoke {
            owner: region(1),
            target: Target::Status(status),
            mode: Mode::Cutoff,
            expires_at: token.expires(),
        },
        token_id: token.token_id().to_owned(),
    };
    assert_eq!(decided(&world, "gateway-eu", Some(&token)), expected);
    // The request can be repeated, because the first response may have been lost.
    assert_eq!(decided(&world, "gateway-eu", Some(&token)), expected);
}

#[test]
fn only_the_owning_client_can_revoke_a_token() {
    let mut world = World::new();
    let token = world.ask(&ada()).issued();
    for seconds in [0, 1_000] {
        world.now = UnixTime::from_seconds(NOW + seconds);
        for caller in ["orders-only", "orders-api"] {
            let decision = decided(&world, caller, Some(&token));
            assert_eq!(refused(&decision), "token_of_another_client", "{caller}");
        }
    }
}

#[test]
fn revoking_expired_or_unknown_token_does_nothing() {
    let mut world = World::new();
    let token = world.ask(&ada()).issued();
    assert_eq!(decided(&world, "gateway-eu", None), RevokeDecision::Nothing);
    world.now = token.expires();
    assert_eq!(decided(&world, "gateway-eu", Some(&token)), RevokeDecision::Nothing);
}

/// A response of 200 would suggest that the global token is revoked.
#[test]
fn revoking_a_global_token_is_refused() {
    let world = World::new();
    let about = |text: &str| {
        let read = UnverifiedJws::parse(text).unwrap();
        let own = OpaqueOrigin { region: region(1), home: region(1) };
        let reason = NotRevocableError::by_form(&world.policy, own, text, Some(&read));
        revoke(
            &world.client("gateway-eu"),
            Err(reason.unwrap_or(NotRevocableError::Unknown)),
            world.now,
        )
    };
    assert_eq!(refused(&about(&signed(&ada()))), "token_type_not_revocable");
    // A token of another region is refused too, because only that region knows the token's client.
    let abroad = with(&ada(), &json!({"iss": US_ISSUER}));
    assert_eq!(refused(&about(&signed(&abroad))), "token_type_not_revocable");
    let unknown = with(&ada(), &json!({"iss": "https://unknown.example"}));
    assert_eq!(about(&signed(&unknown)), RevokeDecision::Nothing);
    // A forged token of this region is treated like any unknown token.
    let forged =
        signed_by("eve", &json!({"typ": "at+jwt"}), &with(&ada(), &json!({"iss": ISSUER})));
    assert_eq!(about(&forged), RevokeDecision::Nothing);
}

#[test]
fn foreign_and_unknown_opaque_tokens_are_distinguished() {
    let world = World::from_files(REGION, FEDERATION);
    let origin = |issuing, home| OpaqueOrigin { region: region(issuing), home: region(home) };
    let elsewhere = Some(NotRevocableError::Elsewhere);
    for (issuer, expected) in [
        (origin(1, 1), None),
        (origin(2, 2), elsewhere),
        (origin(2, 1), Some(NotRevocableError::OtherSide)),
        (origin(1, 2), elsewhere),
        (origin(999, 999), None),
    ] {
        for used in [OpaqueUse::Access, OpaqueUse::Refresh] {
            let token = OpaqueToken::new(used, &issuer.mark([7; 32]));
            let found =
                NotRevocableError::by_form(&world.policy, origin(1, 1), token.as_str(), None);
            assert_eq!(found, expected, "{issuer:?}");
        }
    }
}
