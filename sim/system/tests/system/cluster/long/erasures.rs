//! An erasure reaches a region that was away, without a second command.

use exequatur_lab::{cluster::wait_until, harness::site::CommandOutput};
use serde_json::Value;

use super::{super::revocation::World, borders::open_the_border};

const HOME: usize = 0;
const VISITED: usize = 1;
const THIRD: usize = 2;

/// Runs `subject erase` at a node.
pub(super) fn erase(world: &World, node: usize, person: &str) -> CommandOutput {
    let site = &world.lab.sites[node];
    std::fs::write(site.path("erased"), person).unwrap();
    site.exequatur(&["subject", "erase", "--provider", "global", "--from", "erased"])
}

/// Returns the personal parts in a node's log, or `None` while the node cannot show them.
pub(super) fn personal_parts(world: &World, node: usize) -> Option<Vec<String>> {
    let show = ["audit", "show", "--last", "10000", "--personal", "--output", "json"];
    let shown: Value = serde_json::from_str(&world.lab.sites[node].exequatur(&show).out).ok()?;
    let parts = shown["records"].as_array()?.iter().map(|record| &record["personal"]);
    Some(parts.filter(|part| !part.is_null()).map(Value::to_string).collect())
}

#[test]
fn what_an_earlier_grant_leads_to_is_erased_and_a_new_login_stays() {
    let world = World::form_after(open_the_border);
    let grant = world.ask_for_grant("ada").json["access_token"].as_str().unwrap().to_owned();
    erase(&world, HOME, "ada").done();
    wait_until("the end of the second pass", || {
        let show = ["audit", "show", "--event", "operator_acted", "--last", "99"];
        world.lab.sites[VISITED].exequatur(&show).out.matches("ordered erasures").count() >= 2
    });
    assert_eq!(world.redeem(VISITED, &grant).status, 200);
    world.cross("ada");
    let parts = || personal_parts(&world, VISITED).map(|parts| parts.len());
    assert_eq!(parts(), Some(2));
    // The next pass follows the end of the grant, which alone takes most of one wait's patience.
    let replayed = world.redeem(VISITED, &grant).error_id().to_owned();
    wait_until("an expired grant", || world.redeem(VISITED, &grant).error_id() != replayed);
    wait_until("only the record of the new login", || parts() == Some(1));
    world.lab.finish();
}

#[test]
fn a_region_that_was_away_erases_when_it_returns_and_when_its_hold_ends() {
    let mut world = World::form_after(open_the_border);
    world.cross("ada");
    world.cross("grace");
    let parts = |world: &World| personal_parts(world, VISITED).map(|parts| parts.len());
    assert_eq!(parts(&world), Some(2));
    let hold = ["audit", "hold", "add", "case", "--from", "2020-01-01"];
    world.lab.sites[VISITED].exequatur(&hold).done();
    world.lab.stop(VISITED);
    world.lab.settle();

    erase(&world, HOME, "ada").refused(4);
    let status = |world: &World| world.lab.sites[THIRD].exequatur(&["status"]).out;
    wait_until("an open erasure", || {
        status(&world).contains("us-east has not confirmed 1 erasure")
    });

    world.lab.start(VISITED);
    wait_until("a held erasure", || status(&world).contains("us-east holds back 1 erasure"));
    assert_eq!(parts(&world), Some(2));
    world.lab.sites[VISITED].exequatur(&["audit", "hold", "end", "case"]).done();
    wait_until("one guest's record", || parts(&world) == Some(1));
    wait_until("no open erasure", || {
        let status = status(&world);
        status.contains("this is") && !status.contains("erasure")
    });

    // The log of a region that the person has never visited says the same.
    for node in [VISITED, THIRD] {
        let show = ["audit", "show", "--event", "operator_acted", "--last", "99"];
        assert!(world.lab.sites[node].exequatur(&show).done().contains("ordered erasures"));
        world.lab.sites[node].exequatur(&["audit", "verify"]).done();
    }
    world.lab.finish();
}
