//! Tests the tokens for a service that gets the provider's ids of users.

use exequatur_core::{
    oauth::{GRANT_REFRESH_TOKEN, TOKEN_TYPE_IDENTITY_ASSERTION},
    time::{Ttl, UnixTime},
};
use exequatur_exchange::{
    account::AccountFacts, decision::GrantInput, record::authorization_record,
    request::ExchangeRequest,
};
use exequatur_fixtures::region::RegionFiles;
use exequatur_policy::client::ClientId;
use serde_json::{Value, json};

use super::world::{BANK, FEDERATION, NOW, ORDERS, REGION, World, ada, batch, with};

const KEEP: &str = "subject = 'provider'";
const MOVE: &str = "sector = 'orders'\nprovider_subject_until = 2027-06-30";
/// An id that no random text contains.
const ID: &str = "auth0|Zoë \"O'Neil\", 100%";

/// Returns the files of a region with users of one provider, and further keys of the orders service.
fn files(keys: &str) -> RegionFiles {
    RegionFiles::new(REGION, FEDERATION)
        .replace("{ services = \"us-east\" }", "{ values = [], services = \"us-east\" }")
        .replace("{ services = \"here\" }", "{ values = [], services = \"here\" }")
        .replace("audience      = \"orders\"", &format!("audience = \"orders\"\n{keys}"))
}

fn world(keys: &str) -> World {
    World::compile(&files(keys))
}

fn user(id: &str) -> Value {
    with(&ada(), &json!({"sub": id}))
}

#[test]
fn only_the_service_that_asks_gets_the_id() {
    let plain = world("");
    let kept = world(KEEP);
    let token = kept.ask(&user(ID)).payload();
    assert_eq!([&token["sub"], &token["provider_sub"]], [ID, ID]);
    let for_bank = |world: &World| world.ask(&user(ID)).to(&[BANK], &[]).payload();
    assert_eq!(for_bank(&kept), for_bank(&plain));
}

#[test]
fn the_id_is_beside_the_pseudonym_until_the_last_day_ends() {
    let pseudonym = world("sector = 'orders'").ask(&user(ID)).payload()["sub"].clone();
    let mut moved = world(MOVE);
    let end = 1_814_400_000;
    for (now, expected) in [(end - 1, Some(json!(ID))), (end, None)] {
        moved.now = UnixTime::from_seconds(now);
        let token = moved.ask(&with(&user(ID), &json!({"iat": now, "exp": now + 600}))).payload();
        assert_eq!((&token["sub"], token.get("provider_sub")), (&pseudonym, expected.as_ref()));
        assert_eq!(token["exp"], now + 300);
    }
}

#[test]
fn a_wrapped_token_keeps_the_id_from_its_holder() {
    let wrapped = world(&format!("{MOVE}\ntoken = 'wrapped'"));
    let token = wrapped.ask(&user(ID)).decide().unwrap().token;
    assert!(!Value::Object(token.to_payload()).to_string().contains("O'Neil"));
    assert_eq!(token.to_stored().unwrap()["provider_sub"], ID);
}

#[test]
fn no_user_gets_the_name_of_a_client_or_service() {
    let kept = world(KEEP);
    let moved = world(MOVE);
    let service = kept.ask(&batch()).payload();
    assert_eq!(
        (&service["sub"], service.get("provider_sub")),
        (&json!("client:global:batch"), None)
    );
    for id in ["client:global:batch", "Client:gateway-eu", "client-sha256:x", "ada\0x"] {
        assert_eq!(kept.ask(&user(id)).refusal(), "subject_id_unusable", "{id}");
        assert_eq!(moved.ask(&user(id)).payload().get("provider_sub"), None, "{id}");
    }
    assert_eq!(kept.ask(&user("clientèle")).payload()["sub"], "clientèle");
}

/// The provider's `act` may name a user of another region, or a client by an id that a user has too.
#[test]
fn actors_keep_their_pseudonyms() {
    let claims = with(&ada(), &json!({"act": {"sub": ID}}));
    let act = world(KEEP).ask(&claims).payload()["act"].clone();
    assert!(act.is_object());
    assert_eq!(act, world("").ask(&claims).payload()["act"]);
}

#[test]
fn an_outside_server_gets_a_pseudonym() {
    let border = "[[border]]\nid = 'payroll'\nto = 'https://payroll.example'\n\
                    clients = { gateway-eu = 'eu' }\npurposes = ['employment']\nowner = 'privacy'\n\
                    legal_basis = { code = 'contract' }\nlimits = { expires = 2027-06-30 }";
    let [kept, plain] = [KEEP, ""].map(|keys| {
        let world = World::compile(&files(keys).append(border));
        let claims = with(&user(ID), &json!({"auth_time": NOW - 130}));
        let mut ask = world.ask(&claims).to(&[], &["https://payroll.example"]);
        ask.request.requested_token_type = Some(TOKEN_TYPE_IDENTITY_ASSERTION.to_owned());
        ask.payload()
    });
    assert_eq!(kept, plain);
}

#[test]
fn a_stored_login_follows_each_step() {
    let refreshing = |keys: &str| {
        let mut world = world(keys);
        let gateway = world.policy.clients.get_mut(&ClientId::new("gateway-eu")).unwrap();
        gateway.refresh_for = Some(Ttl::from_seconds(8 * 3_600));
        world
    };
    let first = refreshing(KEEP).ask(&user(ID)).decide().unwrap();
    let login = first.continuation.unwrap().login.map(Box::new);
    for keys in [KEEP, MOVE, "sector = 'orders'"] {
        let world = refreshing(keys);
        let mut ask = world.ask(&user(ID));
        let exchanged = ask.decide().unwrap().token;
        ask.request = ExchangeRequest {
            grant_type: GRANT_REFRESH_TOKEN.to_owned(),
            resource: vec![ORDERS.to_owned()],
            ..ExchangeRequest::default()
        };
        let account = AccountFacts::NotAsked;
        let input = GrantInput::Login { login: login.clone(), used: None, account };
        let refreshed = ask.decide_by(input).unwrap().token;
        assert_eq!(refreshed.subject, exchanged.subject, "{keys}");
        assert_eq!(refreshed.provider_subject, exchanged.provider_subject, "{keys}");
    }
}

#[test]
fn the_longest_id_does_not_make_a_token_too_large() {
    // JSON needs two bytes for each of these characters.
    let id = "\"".repeat(255);
    assert_eq!(world(KEEP).ask(&user(&id)).payload()["sub"], id.as_str());
}

#[test]
fn the_public_part_of_a_record_names_the_claim_without_its_value() {
    for keys in [KEEP, MOVE] {
        let world = world(keys);
        let issued = world.ask(&user(ID)).decide().unwrap();
        let record = authorization_record(&world.policy, &issued.token.client, &issued, "r-1");
        let public = String::from_utf8(record.to_json().unwrap()).unwrap();
        assert!(public.contains("\"provider_sub\"") && !public.contains("O'Neil"), "{public}");
    }
}

#[test]
fn a_stand_in_gives_the_same_names() {
    for keys in [KEEP, MOVE] {
        let home = world(keys);
        let away = world(keys).at_stand_in();
        let [ours, theirs] = [home, away].map(|world| world.ask(&user(ID)).payload());
        assert_eq!(theirs["exq_home"], "eu-central");
        assert_eq!((&theirs["sub"], &theirs["provider_sub"]), (&ours["sub"], &json!(ID)));
    }
}
