//! A user who moves, as `node/docs/operate/move-a-user.md` describes it.

use exequatur_lab::{cluster::http::exchange_of, harness::files::REGIONS};
use exequatur_testkit::jwt::payload_of;

use super::super::revocation::{OF_PERSON, World};

const OLD: usize = 0;
const NEW: usize = 1;

#[test]
fn a_user_with_another_home_region_is_a_new_user_there() {
    let world = World::form_product();
    let [earlier, later] =
        [OLD, NEW].map(|node| world.sign(&world.claims("ada", REGIONS[node].name, 60)));
    let refusal = |node, token: &str| {
        let is_final = |id: &str| !["view_stale", "issuer_keys_unavailable"].contains(&id);
        let answer = world
            .ask_until(node, "/token", &exchange_of(token), |answer| is_final(answer.error_id()));
        answer.error_id().to_owned()
    };
    let old = world.exchange_token(OLD, &earlier);
    let new = world.exchange_token(NEW, &later);
    assert_ne!(payload_of(&old.token)["sub"], payload_of(&new.token)["sub"]);
    assert_eq!(refusal(OLD, &later), "home_region_elsewhere");
    assert_eq!(refusal(NEW, &earlier), "home_region_elsewhere");

    // The old region does not learn of the move.
    assert!(world.is_active(OLD, &old));
    world.exchange_token(OLD, &earlier);

    let block = [&OF_PERSON[..], &["--mode", "block", "--for", "30d"]].concat();
    world.operate(OLD, "ada", &block).done();
    assert!(!world.is_active(OLD, &old));
    assert_eq!(refusal(OLD, &earlier), "subject_blocked");
    assert!(world.is_active(NEW, &new), "a block belongs to one region");
    world.exchange_token(NEW, &later);
    world.lab.finish();
}
