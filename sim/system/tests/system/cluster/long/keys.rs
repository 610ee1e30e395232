//! A key in memory signs in place of a slow key store. The drill `key-compromise` revokes a stolen key.

use exequatur_lab::{
    cluster::{wait_for, wait_until},
    harness::files::REGIONS,
};
use exequatur_platform::failpoints::DELEGATED_AT_ONCE;
use exequatur_testkit::jwt::header_of;
use serde_json::Value;

use super::super::revocation::World;

const HOME: usize = 0;
const ABROAD: usize = 1;

fn kid(token: &str) -> String {
    header_of(token)["kid"].as_str().unwrap().to_owned()
}

/// The keys of a region with how far they are, as a node tells them.
fn listed(world: &World, node: usize) -> Vec<(String, String, String)> {
    let message = world.lab.sites[node].exequatur(&["--output", "json", "keys", "list"]).done();
    let message: Value = serde_json::from_str(&message).unwrap();
    let home = message.as_array().unwrap().iter().filter(|key| key["region"] == REGIONS[HOME].name);
    let text = |key: &Value, name: &str| key[name].as_str().unwrap().to_owned();
    home.map(|key| (text(key, "purpose"), text(key, "kid"), text(key, "state"))).collect()
}

#[test]
fn delegated_key_signs_for_a_slow_key_store() {
    let mut world = World::form_after(|lab| {
        lab.edit(HOME, |text| {
            let keys = "[keys]\n";
            text.replacen(keys, &format!("{keys}access_token = {{ signing = \"delegated\" }}\n"), 1)
        });
    });
    let of = |world: &World, kid: &str| {
        let keys = listed(world, ABROAD);
        keys.into_iter().find(|key| key.1 == kid).map(|(purpose, _, state)| (purpose, state))
    };
    let delegated = |world: &World| {
        wait_for("a token of a key in memory", || {
            let token = world.exchange(HOME, "ada");
            let (purpose, _) = of(world, &kid(&token.token))?;
            (purpose == "access_token_delegated").then_some(token)
        })
    };
    // It ends with its process. Others have 17 minutes to fetch the next, in which the key store signs.
    let before = world.exchange(HOME, "ada");
    wait_until("the key store's own key", || {
        let signs = |key: &(String, String, String)| key.0 == "access_token" && key.2 == "active";
        listed(&world, ABROAD).iter().any(signs)
    });
    world.lab.kill(HOME);
    world.lab.start(HOME);
    let kept = world.exchange(HOME, "ada");
    assert_eq!(
        of(&world, &kid(&kept.token)),
        Some(("access_token".to_owned(), "active".to_owned()))
    );
    let metadata = world.get_public(HOME, "/.well-known/oauth-authorization-server").unwrap().json;
    assert_eq!(metadata["access_token_signing"], "delegated");
    let at_once = format!("{DELEGATED_AT_ONCE}=return;issuance-not-checked=return");
    world.lab.kill(HOME);
    world.lab.run_with(HOME, &[("FAILPOINTS", &at_once)]);
    world.lab.start(HOME);
    let first = delegated(&world);
    assert!(world.is_active(HOME, &kept) && world.is_active(HOME, &before));
    // What it signed does not end with it.
    world.lab.kill(HOME);
    world.lab.start(HOME);
    let second = delegated(&world);
    assert!(world.is_active(HOME, &first) && world.is_active(HOME, &second));
    assert_ne!(kid(&second.token), kid(&first.token));
    // One that was stolen from memory is ended like any other.
    world.lab.sites[HOME].exequatur(&["keys", "revoke", "--", &kid(&first.token)]).done();
    assert!(!world.is_active(HOME, &first) && world.is_active(HOME, &second));
    world.lab.finish();
}
