//! Tests that a token whose signature was verified before the decision, in this request or in an
//! earlier one, gives the same result as its text.

use std::sync::Arc;

use exequatur_core::time::UnixTime;
use exequatur_exchange::verified::{PresentedToken, VerifiedToken};
use exequatur_verify::jose::Algorithm;
use serde_json::json;

use super::world::{GLOBAL, NOW, PARTNER, World, ada, exchanged, jwks, signed_by, with};

fn kept(world: &World) -> Arc<VerifiedToken> {
    exchanged(&world.ask(&ada()).decide().unwrap()).subject_token.clone()
}

/// Decides on the text, before and after its signature is verified, and on the cached token. The
/// results must be equal.
fn both(world: &World, token: &Arc<VerifiedToken>) -> &'static str {
    let fresh = world.ask(&ada());
    if let Some(keys) = world.keys.get(GLOBAL) {
        let mut verified = world.ask(&ada());
        verified.subject = verified.subject.verified(&world.policy, keys);
        assert_eq!(verified.refusal(), fresh.refusal());
    }
    let known = world.ask(&ada()).known(Arc::clone(token));
    match (fresh.decide(), known.decide()) {
        (Ok(a), Ok(b)) => {
            assert!(a.signing_input == b.signing_input);
            assert_eq!(exchanged(&a).subject_token.digest(), exchanged(&b).subject_token.digest());
        }
        (a, b) => assert_eq!(a.unwrap_err().id, b.unwrap_err().id),
    }
    known.refusal()
}

#[test]
fn a_signature_can_be_verified_before_the_decision() {
    let World { policy, keys, .. } = &World::new();
    let read = || super::world::read(&super::world::signed(&ada()));
    let own = &keys[GLOBAL];
    let other = &jwks(&["next"]);
    assert!(read().is_signed_by(policy, own) && !read().is_signed_by(policy, other));
    assert!(matches!(read().verified(policy, own), PresentedToken::Verified(_)));
    assert!(matches!(read().verified(policy, other), PresentedToken::Read(Ok(_))));
}

#[test]
fn a_token_names_the_same_key_before_and_after_its_verification() {
    let world = World::new();
    let kid = super::world::public_key(GLOBAL).thumbprint();
    let fresh = world.ask(&ada()).subject;
    let verified = fresh.clone().verified(&world.policy, &world.keys[GLOBAL]);
    for token in [fresh, verified, PresentedToken::Known(kept(&world))] {
        assert_eq!((token.issuer(), token.kid()), (Some(GLOBAL), Some(kid.as_str())));
        assert!(token.has_accepted_algorithm(&world.policy));
    }
    let nameless = signed_by(GLOBAL, &json!({"kid": null}), &ada());
    assert_eq!(super::world::read(&nameless).kid(), None);
}

/// A node fetches no newer keys for a token whose algorithm is not accepted.
#[test]
fn an_algorithm_is_accepted_only_if_the_issuer_of_the_token_has_it() {
    let world = World::new();
    for (issuer, algorithm, expected) in [
        (GLOBAL, "ES256", true),
        (GLOBAL, "ES384", false),
        (PARTNER, "EdDSA", true),
        (PARTNER, "ES256", false),
        ("https://elsewhere.example", "EdDSA", false),
    ] {
        let text = signed_by(issuer, &json!({"alg": algorithm}), &json!({"iss": issuer}));
        let is_accepted = super::world::read(&text).has_accepted_algorithm(&world.policy);
        assert_eq!(is_accepted, expected, "{issuer} {algorithm}");
    }
}

#[test]
fn cached_token_is_accepted_while_still_valid() {
    let world = World::new();
    assert_eq!(both(&world, &kept(&world)), "");
}

#[test]
fn cached_token_is_refused_after_expiry() {
    let mut world = World::new();
    let token = kept(&world);
    for (seconds, id) in [(3_499, ""), (3_500, "subject_token_expired")] {
        world.now = UnixTime::from_seconds(NOW + seconds);
        assert_eq!(both(&world, &token), id);
    }
}

#[test]
fn cached_token_is_refused_after_key_removal() {
    let mut world = World::new();
    let token = kept(&world);
    world.keys.insert(GLOBAL.to_owned(), jwks(&["next"]));
    assert_eq!(both(&world, &token), "subject_token_untrusted");
    // Another key with the same id does not verify the token.
    let renamed = with(
        &super::world::public_key("next").to_jwk(Algorithm::EdDsa),
        &json!({
            "kid": super::world::public_key(GLOBAL).thumbprint()
        }),
    );
    let set = json!({ "keys": [renamed] }).to_string();
    let set = exequatur_verify::jose::JwkSet::parse(set.as_bytes()).unwrap();
    world.keys.insert(GLOBAL.to_owned(), set);
    assert_eq!(both(&world, &token), "subject_token_untrusted");
    world.keys.insert(GLOBAL.to_owned(), jwks(&["next", GLOBAL]));
    assert_eq!(both(&world, &token), "");
    world.keys.remove(GLOBAL);
    assert_eq!(both(&world, &token), "issuer_keys_unavailable");
}

#[test]
fn cached_token_is_refused_after_algorithm_or_issuer_removal() {
    let token = kept(&World::new());
    let preset = "preset = \"keycloak\"";
    let rsa = World::edited(preset, "preset = \"keycloak\"\nalgorithms = [\"RS256\"]");
    assert_eq!(both(&rsa, &token), "subject_token_algorithm");
    let mut gone = World::new();
    gone.policy.providers.remove(GLOBAL);
    assert_eq!(both(&gone, &token), "subject_token_untrusted");
}

#[test]
fn cached_token_is_rechecked_against_current_policy() {
    let token = kept(&World::new());
    let strict =
        World::edited("preset = \"keycloak\"", "preset = \"keycloak\"\nlifetime_max = \"10m\"");
    assert_eq!(both(&strict, &token), "subject_token_lifetime");
    let moved = World::edited("values = [\"eu\"]", "values = [\"uk\"]");
    assert_eq!(both(&moved, &token), "home_region_unknown");
    let other = World::edited("\"https://exequatur.example\", \"gateway\"", "\"another\"");
    assert_eq!(both(&other, &token), "subject_token_audience");
}

#[test]
fn cached_access_token_is_refused_as_id_token() {
    let world = World::new();
    let urn = "urn:ietf:params:oauth:token-type:id_token";
    let ask = world.ask(&ada()).with_token_type(urn).known(kept(&world));
    assert_eq!(ask.refusal(), "subject_token_kind");
}
