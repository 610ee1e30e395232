//! The faults between regions in `reference/faults.md` in which no region must be evacuated,
//! or in which a second fault meets the first. The first region has automatic failover to the second.

use std::fs;

use exequatur_lab::{
    cluster::{
        Plan,
        http::{Answer, exchange_of},
        wait_until,
    },
    harness::{files::REGIONS, postgres::database},
};
use exequatur_testkit::{jwt::payload_of, wait::retry};
use serde_json::json;

use super::{
    super::{logout::logout, revocation::World},
    failover::turn_on,
};

const HOME: usize = 0;
const STAND_IN: usize = 1;
const THIRD: usize = 2;
const NAME: &str = REGIONS[HOME].name;

fn form(plan: Plan) -> World {
    let world = World::form_with(plan, turn_on);
    world.wait_until_ready_to_fail_over(Some(10));
    world
}

impl World {
    /// Checks that no second region finds the first one lost, for longer than its `after`. A request gets
    /// its confirmation by the same evidence as an automatic evacuation.
    #[track_caller]
    fn require_no_confirmation(&self, asking: usize) {
        let said = self.region_command(asking, "evacuate", &["--wait", "15s"]).refused(4);
        self.home_when(asking, &format!("a region in service: {said}"), |home| {
            home["serves"] == true
        });
    }

    /// Waits until a region issues a token to one of its own users in local mode.
    fn wait_for_local_mode(&self, node: usize) {
        wait_until("a token of local mode", || {
            payload_of(&self.exchange(node, "edsger").token).get("exq_stale").is_some()
        });
    }

    /// Asks the stand-in for a token once, whatever the age of its view.
    fn try_stand_in(&self) -> Answer {
        let subject = self.sign(&self.claims("edsger", NAME, 60));
        self.ask_until(STAND_IN, &format!("/for/{NAME}/token"), &exchange_of(&subject), |_| true)
    }

    /// Checks that not even an operator makes a stand-in without a quorum serve.
    fn require_no_failover(&self) {
        let mut command = self.lab.sites[STAND_IN].command(&["region", "evacuate", NAME]);
        let said = command.output().unwrap();
        assert_eq!(said.status.code(), Some(2), "{said:?}");
        assert!(String::from_utf8_lossy(&said.stderr).contains("too few voters"), "{said:?}");
        assert_eq!(self.try_stand_in().status, 503);
    }

    /// Waits until the status of the first region has this text.
    fn wait_until_home_says(&self, text: &str) {
        retry(text, || {
            let said = self.lab.sites[HOME].exequatur(&["status"]);
            if said.out.contains(text) { Ok(()) } else { Err(said) }
        });
    }
}

#[test]
fn a_cut_link_to_the_stand_in_moves_no_user_and_a_region_that_is_cut_off_serves_beside_it() {
    let mut world = form(Plan { networks: true, ..Plan::PRODUCT });
    world.lab.hand_over(THIRD);
    world.lab.network().cut(HOME, STAND_IN).unwrap();
    world.home_when(THIRD, "a request", |home| home["requests"][0]["by"] == "us-east");
    world.require_no_confirmation(STAND_IN);
    world.exchange(HOME, "ada");
    assert_eq!(world.ask_stand_in("ada", NAME).error_id(), "stand_in_not_asked");

    world.lab.network().cut(HOME, THIRD).unwrap();
    world.wait_for_automatic_evacuation();
    world.wait_for_local_mode(HOME);
    let token = logout(&world, HOME, &json!({}));
    let form = [("logout_token", token.as_str())];
    let answer = world.ask(HOME, "/logout", &form).unwrap();
    assert_eq!(answer.error(), (503, "revocation_pending".to_owned()));
    assert_eq!(world.ask_stand_in("ada", NAME).status, 200, "the stand-in has not heard it");

    world.lab.network().heal().unwrap();
    wait_until("the end of local mode", || {
        world.try_exchange(HOME, "edsger", 60).error_id() == "region_out_of_service"
    });
    wait_until("the logout at the stand-in", || {
        world.ask_stand_in("ada", NAME).error_id() == "login_revoked"
    });
    world.ask_until(HOME, "/logout", &form, |answer| answer.status == 200);
    world.region_command(THIRD, "return", &[]).done();
    world.exchange(HOME, "edsger");
    world.lab.finish();
}

#[test]
fn a_lost_stand_in_stops_only_the_users_that_it_serves_and_the_return_needs_no_stand_in() {
    let mut world = form(Plan::PRODUCT);
    world.lab.kill(STAND_IN);
    world.wait_until_home_says("its stand-in us-east does not answer");
    let token = world.exchange(HOME, "ada");
    assert_eq!(world.revoke_until_acknowledged(HOME, &token.token).status, 200);

    world.lab.start(STAND_IN);
    world.wait_until_ready_to_fail_over(Some(10));
    world.lab.kill(HOME);
    world.wait_for_automatic_evacuation();
    world.lab.kill(STAND_IN);
    world.lab.start(HOME);
    world.lab.settle();
    wait_until("a refusal at home", || {
        world.try_exchange(HOME, "ada", 60).error_id() == "region_out_of_service"
    });
    world.region_command(THIRD, "return", &[]).done();
    world.exchange(HOME, "ada");
    world.lab.start(STAND_IN);
    wait_until("the end of the stand-in", || {
        world.ask_stand_in("ada", NAME).error_id() == "stand_in_not_asked"
    });
    world.lab.finish();
}

#[test]
fn without_the_third_region_a_failover_waits_for_the_quorum() {
    let mut world = form(Plan::PRODUCT);
    world.lab.kill(THIRD);
    world.wait_until_home_says("us-east is NOT READY");
    for node in [HOME, STAND_IN] {
        let token = world.exchange(node, "ada");
        assert_eq!(world.revoke_until_acknowledged(node, &token.token).status, 200);
    }

    let own = world.exchange(STAND_IN, "grace");
    world.lab.kill(HOME);
    world.wait_for_local_mode(STAND_IN);
    assert_eq!(world.revoke(STAND_IN, &own).error_id(), "revocation_pending_here");
    world.require_no_failover();

    world.lab.start(THIRD);
    wait_until("a token of the stand-in", || world.try_stand_in().status == 200);
    world.lab.start(HOME);
    world.return_home();
    world.lab.finish();
}

#[test]
fn of_two_regions_only_the_deciding_one_keeps_its_quorum() {
    let mut world = World::form_with(Plan { regions: 2, ..Plan::PRODUCT }, turn_on);
    wait_until("the copy", || world.try_stand_in().error_id() == "stand_in_not_asked");
    world.wait_until_home_says("us-east is NOT READY");
    world.lab.kill(STAND_IN);
    let token = world.exchange(HOME, "ada");
    assert_eq!(world.revoke_until_acknowledged(HOME, &token.token).status, 200);
    world.lab.start(STAND_IN);
    world.exchange(STAND_IN, "grace");

    world.lab.kill(HOME);
    world.wait_for_local_mode(STAND_IN);
    world.require_no_failover();
    world.lab.start(HOME);
    world.exchange(HOME, "ada");
    world.lab.finish();
}

#[test]
fn a_provider_that_is_down_for_all_causes_no_evacuation() {
    let mut world = form(Plan::PRODUCT);
    world.stop_provider();
    world.exchange(HOME, "ada");

    world.lab.stop(HOME);
    world.lab.start(HOME);
    world.exchange(HOME, "ada");

    // A new machine has no saved keys.
    for node in [STAND_IN, HOME] {
        world.lab.stop(node);
        fs::remove_file(world.lab.sites[node].path("cluster/key-sets")).unwrap();
        world.lab.start(node);
        if node == STAND_IN {
            world.wait_for_status("the keys of the provider `global` are not available here");
        }
    }
    let subject = world.sign(&world.claims("ada", NAME, 60));
    let is_refused = |answer: &Answer| answer.error_id() == "issuer_keys_unavailable";
    world.ask_until(HOME, "/token", &exchange_of(&subject), is_refused);
    world.require_no_confirmation(THIRD);
    world.lab.finish();
}

#[test]
fn a_lost_leader_and_a_rolling_restart_cause_no_evacuation() {
    let url = database("between_regions");
    let mut world = World::start(Plan::PRODUCT, Some(&url), turn_on);
    let second = world.lab.add_machine(&url);
    world.lab.start(second);
    world.exchange(second, "ada");
    world.wait_until_ready_to_fail_over(Some(10));

    world.lab.hand_over(HOME);
    world.lab.kill(HOME);
    world.lab.leader_among(&[STAND_IN, THIRD, second]);
    world.require_no_confirmation(THIRD);
    world.exchange(second, "ada");
    world.lab.start(HOME);
    world.exchange(HOME, "ada");
    for (machine, other) in [(second, HOME), (HOME, second)] {
        world.lab.stop(machine);
        world.exchange(other, "ada");
        world.lab.start(machine);
        world.exchange(machine, "ada");
    }
    for at in [STAND_IN, THIRD] {
        assert_eq!(world.acts(at, "confirm_evacuation"), Vec::<serde_json::Value>::new());
        world.home_when(at, "a region in service", |home| home["serves"] == true);
    }
    world.lab.finish();
}
