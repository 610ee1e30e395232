//! A provider notifies a region of a logout.

use exequatur_lab::{
    cluster::{TestLab, http::Answer, wait_until},
    harness::files::REGIONS,
};
use exequatur_testkit::jwt::with;
use serde_json::{Value, json};

use super::{
    clocks,
    revocation::{TrackedToken, World},
};

/// A logout token for the first two regions, with claims changed; `null` removes one.
pub(super) fn logout(world: &World, region: usize, changes: &Value) -> String {
    let mut claims = world.claims("ada", REGIONS[region].name, 0);
    claims["aud"] = json!([REGIONS[0].name, REGIONS[1].name]);
    claims["events"] = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    claims["jti"] = "1".into();
    world.sign(&with(&claims, changes))
}

/// What the first region answers to the provider, once the ledger has decided.
pub(super) fn post_logout(world: &World, token: &str) -> Answer {
    let form = [("logout_token", token)];
    world.ask_until(0, "/logout", &form, |answer| answer.error_id() != "revocation_pending")
}

/// Requires that a node has saved a logout or event, although the ledger may refuse its clock for now.
#[track_caller]
pub(super) fn assert_saved(answer: &Answer) {
    assert!(answer.status < 300 || answer.error_id() == "revocation_pending", "{answer:?}");
}

/// Has the first region pass logouts on to the second, and the second back to the first.
pub(super) fn forward(lab: &TestLab) {
    for (from, to) in [(0, 1), (1, 0)] {
        let name = REGIONS[to].name;
        let address = lab.sites[to].public();
        let line = format!("forward_logouts = {{ {name} = \"http://{address}/logout\" }}\n");
        lab.edit(from, |text| text.replacen("\n[[claim]]", &format!("{line}\n[[claim]]"), 1));
    }
}

#[test]
fn logout_is_forwarded_only_to_the_home_region() {
    let mut world = World::form_after(forward);
    let issued = world.exchange(1, "ada");
    let mut unnamed = world.claims("ada", REGIONS[1].name, 0);
    unnamed.as_object_mut().unwrap().remove("sid");
    let unnamed = world.exchange_token(1, &world.sign(&unnamed));
    let unsigned = post_logout(&world, "no logout token");
    assert_eq!((unsigned.status, unsigned.error_id()), (400, "logout_token_untrusted"));
    // Several providers omit `exp`.
    let first = logout(&world, 1, &json!({"exp": null}));
    // A provider sends a logout again after 503.
    wait_until("the region's answer", || post_logout(&world, &first).status == 200);
    assert!(!world.is_active(1, &issued), "the provider has told the other region alone");
    assert!(
        !world.is_active(1, &unnamed),
        "many providers name the session in logout tokens alone"
    );
    log_out_while_home_is_down(&mut world);
    world.lab.finish();
}

/// Logs a user out whose home region is down for a moment. Returns the user's token and the logout
/// token, which the provider has to send again.
fn log_out_while_home_is_down(world: &mut World) -> (TrackedToken, String) {
    let next = world.claims("ada", REGIONS[1].name, 0);
    let next = world.exchange_token(1, &world.sign(&with_session(next, "the-next")));
    world.lab.kill(1);
    let token = logout(world, 1, &json!({"jti": "2", "sid": "the-next"}));
    let refused = post_logout(world, &token);
    assert_eq!((refused.status, refused.error_id()), (503, "logout_not_forwarded"));
    world.lab.start(1);
    (next, token)
}

fn with_session(mut claims: Value, session: &str) -> Value {
    claims["sid"] = session.into();
    claims
}

mod long {
    use super::*;

    /// A region sends the same logout token to another region at most once in ten seconds.
    #[test]
    fn a_provider_repeats_a_logout_until_the_home_region_is_available() {
        let mut world = World::form_after(forward);
        let (issued, token) = log_out_while_home_is_down(&mut world);
        world.lab.settle();
        wait_until("the region's answer", || post_logout(&world, &token).status == 200);
        assert!(!world.is_active(1, &issued));
        world.lab.finish();
    }

    #[test]
    fn logout_token_ends_a_session_once() {
        let world = World::form_product();
        let before = world.exchange(0, "ada");
        let other = world.exchange(0, "grace");

        let access = world.sign(&world.claims("ada", REGIONS[0].name, 0));
        let refused = post_logout(&world, &access);
        assert_eq!((refused.status, refused.error_id()), (400, "logout_token_unacceptable"));
        assert!(world.is_active(0, &before));

        let token = logout(&world, 0, &json!({}));
        assert_eq!(post_logout(&world, &token).status, 200);
        assert!(!world.is_active(0, &before), "the session is over");
        assert!(world.is_active(0, &other));
        let again = world.try_exchange(0, "ada", 60);
        assert_eq!((again.status, again.error_id()), (400, "login_revoked"));

        // Another session of the same person, and the provider sends the first logout once more.
        let session = |name: &str| {
            let mut claims = world.claims("ada", REGIONS[0].name, 0);
            claims["sid"] = name.into();
            world.exchange_token(0, &world.sign(&claims))
        };
        let next = session("the-next");
        assert_eq!(post_logout(&world, &token).status, 200);
        assert!(world.is_active(0, &next));
        let all = logout(&world, 0, &json!({"jti": "2", "sid": null}));
        assert_eq!(post_logout(&world, &all).status, 200);
        assert!(!world.is_active(0, &next), "every login is over");
        world.lab.finish();
    }

    /// Many providers send a logout only once, so an operator must learn why it was refused.
    #[test]
    fn logout_fault_is_shown_until_a_logout_succeeds() {
        let mut world = World::form_product();
        let node = world.lab.addresses(0);
        let issued = world.exchange(0, "ada");
        let refused = post_logout(&world, &logout(&world, 0, &json!({"aud": "other"})));
        assert_eq!((refused.status, refused.error_id()), (400, "logout_token_unacceptable"));
        assert!(world.is_active(0, &issued));
        let shows_fault = || node.readiness().body.contains("`aud` is not in");
        assert!(shows_fault());
        assert_eq!(node.readiness().status, 200);
        assert_eq!(post_logout(&world, &logout(&world, 0, &json!({}))).status, 200);
        assert!(!world.is_active(0, &issued));
        assert!(!shows_fault());

        // A logout token without `sub` is a fault only if global tokens name no session.
        let warns = |changes: Value| {
            assert_eq!(post_logout(&world, &logout(&world, 0, &changes)).status, 200);
            node.readiness().body.contains("may end nothing: it has `sid` but no `sub`")
        };
        assert!(!warns(json!({"jti": "2", "sub": null, "sid": "second"})));
        let unnamed = with(&world.claims("grace", REGIONS[0].name, 0), &json!({"sid": null}));
        world.exchange_token(0, &world.sign(&unnamed));
        assert!(warns(json!({"jti": "3", "sub": null, "sid": "third"})));
        assert!(!warns(json!({"jti": "4", "sid": "fourth"})));
        world.lab.finish();
    }

    /// Many providers do not send a logout again after 400.
    #[test]
    fn a_logout_at_a_node_whose_clock_is_wrong_ends_its_session() {
        let mut world = World::form_product();
        world.lab.kill(0);
        clocks::set_own_clock(&mut world.lab, 0, "+0s");
        world.lab.start(0);
        let issued = world.exchange(0, "ada");
        clocks::set(&world.lab, 0, "-600s");
        wait_until("the region to stop issuing", || {
            world.try_exchange(0, "grace", 60).error_id() == "clock_apart"
        });
        let token = logout(&world, 0, &json!({}));
        assert_saved(&world.ask(0, "/logout", &[("logout_token", &token)]).unwrap());
        clocks::set(&world.lab, 0, "+0s");
        assert!(!world.is_active(0, &issued));
        world.lab.finish();
    }
}
