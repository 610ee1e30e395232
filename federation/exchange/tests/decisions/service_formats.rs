//! Tests tokens in the forms that some services require: another `typ`, and names that can be
//! account names.

use exequatur_core::oauth::GRANT_CLIENT_CREDENTIALS;
use exequatur_exchange::{
    decision::GrantInput, introspection::introspect, request::ExchangeRequest, token::CompactToken,
};
use exequatur_verify::jose::{UnverifiedJws, from_base64url};
use serde_json::{Value, json};

use super::world::{BANK, ORDERS, World, ada, batch, signed_as_issued, with};

/// The orders service requires these forms, and the bank does not.
const KEYS: &str = "typ = \"JWT\"\nsubject = \"lowercase\"";

fn world(clients: &str) -> World {
    let region = super::world::REGION.replace("audience      = \"orders\"", KEYS);
    World::from_files(&(region + clients), super::world::FEDERATION)
}

#[test]
fn a_service_gets_the_typ_that_it_requires_and_may_introspect_the_token() {
    let world = world("");
    let typ = |resource: &str| {
        let authorization = world.ask(&ada()).to(&[resource], &[]).decide().unwrap();
        let token = UnverifiedJws::parse(&signed_as_issued(&authorization)).unwrap();
        token.typ().unwrap().to_owned()
    };
    assert_eq!((typ(ORDERS), typ(BANK)), ("JWT".to_owned(), "at+jwt".to_owned()));
    let token = world.ask(&ada()).issued();
    let service = world.client("orders-api");
    let answer = introspect(
        &world.policy,
        &service,
        Some(&CompactToken::new(&token)),
        &world.revocations,
        world.now,
    );
    assert!(answer.is_active());
    assert_eq!(answer.members()["sub"], token.payload()["sub"]);
}

#[test]
fn lower_case_pseudonym_identifies_the_same_person() {
    let plain = World::new();
    let lowercase = world("");
    let sub = |world: &World, resource: &str| {
        world.ask(&ada()).to(&[resource], &[]).payload()["sub"].as_str().unwrap().to_owned()
    };
    let digits = |sub: &str| hex::encode(from_base64url(sub).unwrap());
    assert_eq!(sub(&lowercase, ORDERS), digits(&sub(&plain, ORDERS)));
    assert_eq!(sub(&lowercase, BANK), sub(&plain, BANK));
    let bob = with(&ada(), &json!({"sub": "bob"}));
    let acted = lowercase.ask(&ada()).actor(&bob).payload();
    assert_eq!(acted["act"]["sub"], lowercase.ask(&bob).payload()["sub"]);
}

#[test]
fn client_names_are_lower_case_and_unique() {
    let client = |id: &str| {
        format!(
            "\n[[client]]\nid = \"{id}\"\nauth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\n\
             grants = [\"client-credentials\"]\nresources = [\"{ORDERS}\"]\n\
             scopes = [\"orders:read\"]\n"
        )
    };
    let ids = ["nightly", "Nightly", "n/ghtly"];
    let world = world(&ids.map(client).concat());
    let own = |id: &'static str| {
        let mut ask = world.ask(&ada()).by_client(id);
        ask.request = ExchangeRequest {
            grant_type: GRANT_CLIENT_CREDENTIALS.to_owned(),
            resource: vec![ORDERS.to_owned()],
            ..ExchangeRequest::default()
        };
        let authorization = ask.decide_by(GrantInput::Nothing).unwrap();
        Value::Object(authorization.token.to_payload())["sub"].clone()
    };
    let mut names = ids.map(own).to_vec();
    assert_eq!(names[0], "client-nightly");
    assert_eq!(world.ask(&ada()).payload()["act"], json!({"sub": "client-gateway-eu"}));
    names.push(world.ask(&ada()).actor(&batch()).payload()["act"]["sub"].clone());
    for (place, name) in names.iter().enumerate() {
        let text = name.as_str().unwrap();
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b);
        assert!(text.bytes().all(allowed), "{text}");
        assert!(!names[..place].contains(name), "{text}");
    }
}
