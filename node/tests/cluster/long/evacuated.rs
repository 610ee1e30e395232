//! A region is taken out of service and comes back: it issues nothing meanwhile, and still answers for what
//! it has issued.

use super::super::{
    lab::{files::REGIONS, wait_until},
    revocation::World,
};

const HOME: usize = 0;
const OTHER: usize = 1;

#[test]
fn evacuated_region_issues_nothing_until_two_regions_agree() {
    let mut world = World::form_product();
    let before = world.exchange(HOME, "ada");
    let set = |world: &World, at: usize, verb: &str| {
        let region = REGIONS[HOME].name;
        world.lab.sites[at].exequatur(&["region", verb, region])
    };

    let said = set(&world, OTHER, "evacuate").refused(4);
    assert!(said.contains("a second region must ask for the same"), "{said}");
    assert_eq!(world.try_exchange(HOME, "ada", 60).status, 200, "one other region is not enough");

    let said = set(&world, HOME, "evacuate").done();
    assert_eq!(
        said,
        format!("{} is evacuated, and no region stands in for it\n", REGIONS[HOME].name)
    );
    let refused = world.try_exchange(HOME, "ada", 60);
    assert_eq!(refused.status, 503);
    assert!(refused.body.contains("region_out_of_service"), "{refused:?}");
    let addresses = world.lab.addresses(HOME);
    wait_until("/readyz to say so", || {
        let ready = addresses.readiness();
        ready.status == 200 && ready.body.contains("out of service")
    });
    assert!(world.is_active(HOME, &before), "issued tokens stay valid");
    wait_until("the end abroad", || {
        let status = world.lab.sites[OTHER].exequatur(&["status"]);
        status.out.contains("is out of service")
    });
    wait_until("tokens of another region", || world.try_exchange(OTHER, "ada", 60).status == 200);

    set(&world, HOME, "return").refused(4);
    assert_eq!(world.try_exchange(HOME, "ada", 60).status, 503, "it cannot come back by itself");
    set(&world, OTHER, "return").done();
    wait_until("tokens of the region", || world.try_exchange(HOME, "ada", 60).status == 200);
    world.lab.finish();
}
