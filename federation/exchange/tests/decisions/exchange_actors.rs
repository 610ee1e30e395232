//! Tests the actor, which acts for the subject (RFC 8693 sections 4.1 and 4.4).

use serde_json::{Value, json};

use super::world::{GLOBAL, ORDERS, World, ada, batch, with};

fn bob() -> Value {
    with(&ada(), &json!({"sub": "bob"}))
}

fn subject_client() -> World {
    World::edited(
        "provider_ids = [\"gateway\"]\n\n[[client]]\nid           = \"orders-only\"",
        "provider_ids = [\"gateway\"]\nacts_as = \"subject\"\n\n[[client]]\nid = \"orders-only\"",
    )
}

#[test]
fn only_a_delegating_client_appears_in_act() {
    assert_eq!(World::new().ask(&ada()).payload()["act"], json!({"sub": "client:gateway-eu"}));
    assert!(subject_client().ask(&ada()).payload().get("act").is_none());
}

#[test]
fn actor_token_replaces_the_client_in_act() {
    let world = World::new();
    let person = world.ask(&ada()).actor(&bob()).payload();
    let bob_himself = world.ask(&bob()).payload();
    assert_eq!(person["act"], json!({"sub": bob_himself["sub"]}));
    let service = world.ask(&ada()).actor(&batch()).payload();
    assert_eq!(service["act"], json!({"sub": "client:global:batch"}));
    assert_eq!(service["client_id"], "gateway-eu");
}

#[test]
fn earlier_actors_are_kept_under_new_pseudonyms() {
    let act = json!({"sub": "first-actor", "iss": GLOBAL, "act": {"client_id": "second-actor"}});
    let token = with(&ada(), &json!({ "act": act }));
    let payload = World::new().ask(&token).payload();
    assert_eq!(payload["act"]["sub"], "client:gateway-eu");
    let history = &payload["act"]["act"];
    assert_eq!(history["sub"].as_str().unwrap().len(), 43);
    assert_eq!(history["act"]["sub"].as_str().unwrap().len(), 43);
    assert_eq!(history.as_object().unwrap().len(), 2);
    assert!(!payload.to_string().contains("-actor"));
    let alone = subject_client().ask(&token).payload();
    assert_eq!(alone["act"], *history);
}

/// The token contains no other members of the actor.
#[test]
fn actor_is_identified_only_by_a_pseudonym() {
    let act = json!({"sub": "x", "email": "canary@example.com", "canary": {"canary": "canary"}});
    let payload = World::new().ask(&with(&ada(), &json!({ "act": act }))).payload();
    assert!(!payload.to_string().contains("canary"));
}

#[test]
fn an_actor_token_whose_own_actors_cannot_be_read_is_refused() {
    let deep = (0..4).fold(json!({"sub": "eve"}), |act, _| json!({"sub": "a", "act": act}));
    for act in [json!("eve"), json!([{"sub": "eve"}]), json!({"sub": 7}), deep] {
        let actor = with(&bob(), &json!({ "act": act }));
        assert_eq!(World::new().ask(&ada()).actor(&actor).refusal(), "actor_token_claims", "{act}");
    }
}

/// With `provider_ids = ["*"]`, the region knows no name of the client at the provider.
#[test]
fn may_act_must_name_the_id_of_a_client_that_accepts_every_token() {
    let world = World::with(&format!(
        "[[client]]\nid = \"any\"\nauth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\n\
         grants = [\"token-exchange\"]\nresources = [\"{ORDERS}\"]\nprovider_ids = [\"*\"]"
    ));
    for (may_act, expected) in [
        (json!({"sub": "any"}), ""),
        (json!({"client_id": "any", "iss": GLOBAL}), ""),
        (json!({"sub": "gateway"}), "actor_not_allowed"),
        (json!({"sub": "*"}), "actor_not_allowed"),
        (json!({"sub": "any", "department": "any"}), "actor_not_allowed"),
    ] {
        let token = with(&ada(), &json!({ "may_act": may_act }));
        assert_eq!(world.ask(&token).by_client("any").refusal(), expected, "{may_act}");
    }
}
