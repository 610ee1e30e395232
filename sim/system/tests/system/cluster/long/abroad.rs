//! A token of one region is judged in another, from what both hold: its region's keys, what was
//! revoked, and the block that is sealed in it for the other.

use exequatur_lab::{
    cluster::{TestLab, http::CLIENT, wait_until},
    harness::files::REGIONS,
};
use serde_json::{Value, json};

use super::super::{
    long::logins::keep,
    revocation::{OF_PERSON, TrackedToken, World},
};

/// Where tokens come from, and where they are asked about.
const HOME: usize = 0;
const ABROAD: usize = 1;
/// A region that knows the service, and for which nothing is sealed.
const ELSEWHERE: usize = 2;

/// Lets the service of the first region ask in the second, which is given a key for it, and in the
/// third, which is not. The service gets a claim, so its tokens must be wrapped.
fn open_the_border(lab: &TestLab) {
    let orders = format!("https://api.{}.example/orders", REGIONS[HOME].name);
    for node in [ABROAD, ELSEWHERE] {
        let table = format!(
            "\n[[resource]]\nid = \"{orders}\"\nscopes = [\"orders:read\"]\nclaims = []\n\
             introspect_as = [\"{CLIENT}\"]\n"
        );
        lab.edit(node, |text| format!("{text}{table}"));
    }
    lab.edit(HOME, |text| {
        let named = format!("introspect_as = [\"{CLIENT}\"]\n");
        assert!(text.contains(&named), "{text}");
        let abroad = REGIONS[ABROAD].name;
        let wrapped = format!("{named}token = \"wrapped\"\nintrospect_in = [\"{abroad}\"]\n");
        text.replacen(&named, &wrapped, 1)
    });
}

/// What a region says of a token, once it has heard of the key and knows how old its view is.
fn introspect_when_known(world: &World, node: usize, issued: &TrackedToken) -> Value {
    let reply = world.ask_until(node, "/introspect", &[("token", &issued.token)], |reply| {
        !["view_stale", "region_key_unknown"].contains(&reply.error_id())
    });
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.json
}

fn is_dead(world: &World, node: usize, issued: &TrackedToken) -> bool {
    introspect_when_known(world, node, issued) == json!({"active": false})
}

#[test]
fn revoking_a_login_ends_its_tokens_everywhere() {
    let world = World::form_after(|lab| {
        open_the_border(lab);
        keep(lab, HOME);
    });
    let (issued, refresh_token) = world.exchange_and_keep(HOME, "ada");
    let other = world.exchange(HOME, "ada");
    assert!(!is_dead(&world, ABROAD, &issued));
    let ended = world.revoke_until_acknowledged(HOME, &refresh_token);
    assert_eq!(ended.status, 200, "{ended:?}");
    assert!(!world.is_active(HOME, &issued));
    wait_until("the end of a login abroad", || is_dead(&world, ABROAD, &issued));
    assert!(world.is_active(HOME, &other), "her other login is still valid");
    world.lab.finish();
}

#[test]
fn foreign_token_is_judged_from_the_replicated_ledger() {
    let world = World::form_after(open_the_border);
    let first = world.exchange(HOME, "ada");
    let second = world.exchange(HOME, "grace");
    let third = world.exchange(HOME, "ada");
    let answer = introspect_when_known(&world, ABROAD, &first);
    let mut names: Vec<&str> = answer.as_object().unwrap().keys().map(String::as_str).collect();
    names.sort_unstable();
    let protocol = ["active", "aud", "client_id", "exp", "iat", "iss", "scope", "token_type"];
    assert_eq!(names, protocol, "claims stay at home");
    assert_eq!((&answer["active"], &answer["client_id"]), (&json!(true), &json!(CLIENT)));
    assert!(is_dead(&world, ELSEWHERE, &first), "nothing is sealed for it");
    let altered = TrackedToken { token: format!("{}A", first.token), status: first.status };
    assert!(is_dead(&world, ABROAD, &altered));
    // A token of the region that is asked, for its own service, is not the other's affair.
    let theirs = world.exchange(ABROAD, "edsger");
    assert!(is_dead(&world, HOME, &theirs));

    assert_eq!(world.revoke_until_acknowledged(HOME, &first.token).status, 200);
    wait_until("the end of a token abroad", || is_dead(&world, ABROAD, &first));
    assert!(!is_dead(&world, ABROAD, &second) && !is_dead(&world, ABROAD, &third));
    // By the digest that the home region made for this reader.
    world.operate(HOME, "ada", &OF_PERSON).done();
    wait_until("the end of a person abroad", || is_dead(&world, ABROAD, &third));
    assert!(!is_dead(&world, ABROAD, &second));
    world.operate(HOME, "", &["region", REGIONS[HOME].name]).done();
    wait_until("the end of a region abroad", || is_dead(&world, ABROAD, &second));
    world.lab.finish();
}
