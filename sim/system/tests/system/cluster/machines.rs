//! A region grows to several machines, or to several regions, and keeps what it has.

use exequatur_lab::{cluster::wait_until, harness::postgres::database};

use super::revocation::World;

#[test]
fn three_machine_region_survives_any_single_loss() {
    let url = database("machines");
    let mut world = World::single_region(&url);
    world.lab.start(0);
    let ada = world.exchange(0, "ada");
    for _ in 0..2 {
        let machine = world.lab.add_machine(&url);
        world.lab.start(machine);
    }
    for machine in 0..3 {
        world.lab.status_when(machine, "three voters", |status| status.voters.len() == 3);
    }
    let grace = world.exchange(2, "grace");
    assert!((0..3).all(|machine| world.is_active(machine, &ada)));

    let leader = world.lab.leader();
    world.lab.kill(leader);
    let others = world.lab.others(leader);
    let joan = world.exchange(others[0], "joan");
    assert_eq!(world.revoke_until_acknowledged(others[0], &ada.token).status, 200);
    wait_until("a revocation on the other machine", || !world.is_active(others[1], &ada));
    assert!([&grace, &joan].iter().all(|issued| world.is_active(others[1], issued)));

    world.lab.start(leader);
    wait_until("a revocation on the machine that was away", || !world.is_active(leader, &ada));
    world.lab.finish();
}

#[test]
fn another_region_joins_by_an_invite_and_may_be_lost() {
    let mut world = World::single_region("sqlite:region.db");
    world.lab.start(0);
    let ada = world.exchange(0, "ada");
    let second = world.lab.add_region(1, None);
    let grace = world.exchange(second, "grace");
    assert_eq!(world.revoke_until_acknowledged(second, &grace.token).status, 200);
    assert!(!world.is_active(second, &grace) && world.is_active(0, &ada));
    world.lab.kill(second);
    assert_eq!(world.revoke_until_acknowledged(0, &ada.token).status, 200);
    world.lab.start(second);
    world.lab.finish();
}
