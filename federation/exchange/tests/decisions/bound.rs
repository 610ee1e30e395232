//! Tests tokens that are bound to a key.

use exequatur_core::{refusal, time::UnixTime};
use exequatur_exchange::{
    binding::{Confirmation, ProvedKey},
    introspection::introspect,
    single_use::Replay,
    token::CompactToken,
};
use exequatur_ledger::revocation::RevocationView;
use exequatur_verify::jose::KeyId;
use serde_json::{Value, json};

use super::world::{FEDERATION, NOW, REGION, TestRequest, World, ada, with};

pub(crate) fn key(thumbprint: &str) -> ProvedKey {
    let expires = UnixTime::from_seconds(NOW + 300);
    let replay = Replay { key: [7; 32], made_at: None, expires, refusal: refusal::PROOF_REPLAYED };
    ProvedKey { confirmation: Confirmation::Key(KeyId::new(thumbprint)), replay: Some(replay) }
}

fn proving<'w>(mut ask: TestRequest<'w>, thumbprint: &str) -> TestRequest<'w> {
    ask.proved = Some(key(thumbprint));
    ask
}

fn bound_to(thumbprint: &str) -> Value {
    with(&ada(), &json!({"cnf": {"jkt": thumbprint}}))
}

#[test]
fn issued_token_is_bound_to_the_proved_key() {
    let world = World::new();
    let ask = proving(world.ask(&ada()), "k-1");
    assert_eq!(ask.payload()["cnf"], json!({"jkt": "k-1"}));
    assert_eq!(ask.decide().unwrap().replays, [key("k-1").replay.unwrap()]);
    let caller = world.client("orders-api");
    let token = CompactToken::new(&ask.issued());
    let answer =
        introspect(&world.policy, &caller, Some(&token), &RevocationView::default(), world.now);
    assert_eq!(answer.members()["token_type"], "DPoP");
    assert_eq!(answer.members()["cnf"], json!({"jkt": "k-1"}));
    assert!(world.ask(&ada()).payload().get("cnf").is_none());
}

#[test]
fn bound_token_needs_its_holder_and_stays_bound() {
    let world = World::new();
    let token = bound_to("k-1");
    assert_eq!(world.ask(&token).refusal(), "subject_token_bound");
    assert_eq!(proving(world.ask(&token), "k-2").refusal(), "subject_token_bound");
    assert_eq!(proving(world.ask(&token), "k-1").payload()["cnf"], json!({"jkt": "k-1"}));
    let actor = with(&bound_to("k-2"), &json!({"sub": "bob"}));
    let acted = world.ask(&ada()).actor(&actor);
    assert_eq!(acted.refusal(), "actor_token_bound");
    assert_eq!(proving(world.ask(&ada()).actor(&actor), "k-2").refusal(), "");
    let certified = with(&ada(), &json!({"cnf": {"x5t#S256": "AA"}}));
    assert_eq!(proving(world.ask(&certified), "k-1").refusal(), "subject_token_bound");
}

/// The gateway cannot prove the keys of its clients, and must authenticate by a key of its own.
#[test]
fn gateway_exchanges_bound_tokens_if_policy_allows() {
    let token = |audience: &str| {
        with(&bound_to("k-1"), &json!({"aud": ["https://exequatur.example", audience]}))
    };
    let gateway = "id           = \"gateway-eu\"\n";
    let recipient = format!("{gateway}bound_subject = \"recipient\"\n");
    let by_secret = World::edited(gateway, &recipient);
    let refused = proving(by_secret.ask(&token("gateway")), "k-9").refusal();
    assert_eq!(refused, "subject_token_bound", "it has a secret");
    let secret = format!("{recipient}auth         = {{ secret_sha256 = [\"SECRET_HASH\"] }}");
    let by_key = format!("{recipient}auth         = {{ private_key_jwt = \"gateway-eu\" }}");
    let region = REGION.replacen(gateway, &recipient, 1).replacen(&secret, &by_key, 1);
    let world = World::from_files(&region, FEDERATION);
    let issued = proving(world.ask(&token("gateway")), "k-9").payload();
    assert_eq!(issued["cnf"], json!({"jkt": "k-9"}));
    assert_eq!(world.ask(&token("gateway")).refusal(), "subject_token_bound", "it proves no key");
    let elsewhere = proving(world.ask(&token("another")), "k-9").refusal();
    assert_eq!(elsewhere, "subject_token_bound", "it is not meant for the gateway");
    let actor = with(&token("gateway"), &json!({"sub": "bob"}));
    let acted = proving(world.ask(&ada()).actor(&actor), "k-9").refusal();
    assert_eq!(acted, "actor_token_bound", "who acts proves their own key");
}

#[test]
fn service_requiring_binding_gets_no_bearer_token() {
    let world = World::edited("audience      = \"bank\"", "require_sender_constraint = true");
    let bank = |world: &World, proof: Option<&str>| {
        let mut ask = world.ask(&ada()).to(&["https://api.eu.example/bank"], &[]);
        ask.proved = proof.map(key);
        ask.refusal()
    };
    assert_eq!(bank(&world, None), "sender_constraint_required");
    assert_eq!(bank(&world, Some("k-1")), "");
    assert_eq!(world.ask(&ada()).refusal(), "");
}
