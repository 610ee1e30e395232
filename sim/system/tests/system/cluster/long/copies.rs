//! A stand-in serves by its newest copy while its home region changes, is restored, or gets a new key.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use exequatur_lab::{
    cluster::{
        Plan, TestLab,
        http::{Answer, exchange_of, post},
        pause, wait_until,
    },
    harness::{postgres::database, site::copy_directory},
};
use exequatur_testkit::{jwt::payload_of, wait::retry};

use super::super::{revocation::World, stand_in::prepare};

const EU: usize = 0;
const US: usize = 1;
const THIRD: usize = 2;

/// Releases the claim that [`has_claim`] looks for, or the same under another name. Both changes withdraw
/// a claim, and neither needs the stand-in's approval, because the class stays.
fn set_claim(lab: &TestLab, node: usize, is_released: bool) {
    let claim = "\"email_domain\"";
    let other = "\"domain\"";
    let (from, to) = if is_released { (other, claim) } else { (claim, other) };
    lab.edit(node, |text| text.replace(from, to));
}

/// Returns a function that asks the machine `at` for a token of a user of the region of `home`.
fn asker(world: &World, at: usize, home: usize) -> impl Fn() -> Answer + Send + Sync + use<> {
    let address = world.lab.sites[at].public();
    let home = world.lab.sites[home].region().name;
    let subject = world.sign(&world.claims("ada", home, 900));
    move || {
        // A machine that pauses has a stale view, whatever its copy.
        retry("an answer about the copy", || {
            match post(&address, &format!("/for/{home}/token"), &exchange_of(&subject)) {
                Ok(reply) if reply.error_id().starts_with("stand_in_") => Ok(reply),
                Ok(reply) if ![429, 503].contains(&reply.status) => Ok(reply),
                other => Err(Box::new(other)),
            }
        })
    }
}

#[track_caller]
fn has_claim(reply: &Answer) -> bool {
    assert_eq!(reply.status, 200, "{reply:?}");
    payload_of(reply.json["access_token"].as_str().unwrap()).get("email_domain").is_some()
}

/// Runs `work` while each function asks again and again, and fails if one gets no token.
fn without_a_refusal(askers: &[impl Fn() -> Answer + Sync], work: impl FnOnce()) {
    /// Also ends the load if `work` fails.
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = Stop(is_over);
        for ask in askers {
            scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    has_claim(&ask());
                    pause();
                }
                has_claim(&ask());
            });
        }
        work();
    });
}

/// Evacuates the region of a node from there, and waits until each function gets a token.
fn evacuate(world: &World, home: usize, askers: &[impl Fn() -> Answer]) {
    let site = &world.lab.sites[home];
    for ask in askers {
        wait_until("a copy", || ask().error_id() == "stand_in_not_asked");
    }
    wait_until("the evacuation", || {
        let said = site.exequatur(&["region", "evacuate", site.region().name]);
        said.code == Some(0) && !said.out.contains("no region stands in")
    });
    for ask in askers {
        wait_until("a token of the stand-in", || ask().status == 200);
    }
}

#[test]
fn applies_in_an_evacuated_region_fail_no_request_on_any_machine_of_the_stand_in() {
    let url = database("copies_applies");
    let mut world = World::start(Plan::PRODUCT, Some(&url), |lab| lab.name_stand_in(US, EU));
    let second = world.lab.add_machine(&url);
    world.lab.start(second);
    let id = world.lab.sites[second].id().unwrap().to_owned();
    world.lab.status_when(US, "a learner", |status| status.learners.contains(&id));
    let askers = [EU, second].map(|machine| asker(&world, machine, US));
    evacuate(&world, US, &askers);

    without_a_refusal(&askers, || {
        for round in 0..20 {
            let is_released = round % 2 == 1;
            set_claim(&world.lab, US, is_released);
            let said = world.lab.sites[US].exequatur(&["apply", "--yes", "--overwrite"]).done();
            assert!(said.contains("eu-central has its copy"), "{said}");
            for ask in &askers {
                assert_eq!(has_claim(&ask()), is_released, "round {round}");
            }
        }
    });
}

#[test]
fn an_older_copy_is_served_only_on_request_and_until_a_current_one_arrives() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    let ask = asker(&world, US, EU);
    wait_until("a copy", || ask().error_id() == "stand_in_not_asked");
    world.lab.stop(US);
    set_claim(&world.lab, EU, false);
    let apply = || world.lab.sites[EU].exequatur(&["apply", "--yes"]).refused(4);
    let said = retry("the announcement", || {
        let said = apply();
        if said.contains("the ledger") { Err(said) } else { Ok(said) }
    });
    assert!(said.contains("no failover is possible") && said.contains("--older-copy"), "{said}");
    world.lab.sites[EU]
        .exequatur(&["region", "evacuate", "eu-central", "--stand-in", "us-east"])
        .refused(4);
    let older = ["region", "evacuate", "eu-central", "--older-copy"];
    assert!(world.lab.sites[EU].exequatur(&older).refused(3).contains("only a stand-in"));

    world.lab.kill(EU);
    world.lab.start(US);
    wait_until("a refusal", || ask().error_id() == "stand_in_outdated");
    let said = retry("the older copy", || {
        let said = world.lab.sites[US].exequatur(&older);
        if said.code == Some(0) { Ok(said.out) } else { Err(said) }
    });
    assert!(said.contains("warning: it serves the copy of revision"), "{said}");
    assert!(has_claim(&ask()));
    let records = world.lab.sites[US].exequatur(&["audit", "show", "--event", "operator_acted"]);
    assert!(records.done().contains("accept_older_copy"));

    world.lab.stop(US);
    world.lab.start(US);
    wait_until("the older copy after a restart", || ask().status == 200);
    world.wait_for_status("an operator has accepted the copy of revision");

    world.lab.start(EU);
    without_a_refusal(std::slice::from_ref(&ask), || {
        wait_until("the current copy", || !has_claim(&ask()));
    });
    wait_until("the end of the warning", || {
        !world.lab.sites[US].exequatur(&["status"]).out.contains("an operator has accepted")
    });
    world.lab.finish();
}

/// Replaces the database of a stopped node by that in a directory.
fn restore_database(lab: &TestLab, node: usize, backup: &Path) {
    let url = lab.sites[node].store().unwrap();
    for suffix in ["", "-wal", "-shm"] {
        let name = format!("{}{suffix}", url.strip_prefix("sqlite:").unwrap());
        let _ = fs::remove_file(lab.sites[node].path(&name)); // A clean stop leaves no journal.
        if backup.join(&name).exists() {
            fs::copy(backup.join(&name), lab.sites[node].path(&name)).unwrap();
        }
    }
}

#[test]
fn a_stand_in_serves_through_a_restore_a_revocation_and_a_new_identity_key() {
    let mut world = World::form_with(Plan::PRODUCT, prepare);
    let askers = [asker(&world, US, EU)];
    let backups = tempfile::tempdir().unwrap();
    let backup = backups.path().join("eu");
    world.lab.stop(EU);
    copy_directory(world.lab.sites[EU].directory(), &backup);
    world.lab.start(EU);
    set_claim(&world.lab, EU, false);
    wait_until("a confirmed revision", || {
        world.lab.sites[EU].exequatur(&["apply", "--yes"]).code == Some(0)
    });
    evacuate(&world, EU, &askers);
    world.lab.kill(EU);

    restore_database(&world.lab, EU, &backup);
    world.lab.sites[EU].move_state_aside();
    let saved = fs::read_dir(world.lab.sites[EU].directory()).unwrap();
    for directory in saved.map(|entry| entry.unwrap().path()).chain([world.lab.sites[EU].path(".")])
    {
        let _ = fs::remove_file(directory.join("revision.json")); // Only one of them has it.
    }
    world.lab.sites[EU].init();
    let revoke = |world: &World, flags: &[&str]| {
        let words = [&["revoke", "region", "eu-central"], flags].concat();
        world.lab.sites[US].exequatur(&words).refused(4);
        world.lab.sites[THIRD].exequatur(&words).done()
    };
    without_a_refusal(&askers, || {
        world.lab.launch(EU);
        retry("a node that knows that it is behind", || {
            let said = world.lab.sites[EU].exequatur(&["status"]);
            if said.out.contains("the database does not have it") { Ok(()) } else { Err(said) }
        });
        assert!(!has_claim(&askers[0]()));
        retry("the newest files", || {
            let said = world.lab.sites[EU].exequatur(&["apply", "--yes", "--overwrite"]);
            if said.out.contains("us-east has its copy") { Ok(()) } else { Err(said) }
        });
        assert!(!has_claim(&askers[0]()));

        // The key store is lost too.
        world.lab.kill(EU);
        assert!(revoke(&world, &[]).contains("us-east still stands in"));
        let new = world.lab.add_region_files(EU);
        let host = world.lab.sites[US].node.clone();
        let request = world.lab.sites[new].init_invited(&host);
        let identity = |node: usize| {
            world.lab.sites[node].document()["regions"]["eu-central"]["identity"].clone()
        };
        let before = identity(US);
        let approve = ["approve", "eu-central", "--yes", "--fingerprint", &request.fingerprint];
        // The third region approves before it can have seen the request.
        let ahead = world.lab.sites[THIRD].exequatur(&approve).done();
        assert!(ahead.contains("has not seen its request yet"), "{ahead}");
        let said = world.lab.sites[US].exequatur(&approve);
        assert!(said.out.contains("us-east renews for the new key"), "{said:?}");
        let promise =
            "us-east stands in for eu-central now, and it goes on until eu-central returns";
        assert!(said.out.contains(promise), "{said:?}");
        wait_until("the new identity key", || identity(US) != before);
    });
    // What the stand-in holds is in its database.
    world.lab.stop(US);
    world.lab.start(US);
    wait_until("the stand-in after a restart", || askers[0]().status == 200);

    assert!(revoke(&world, &["--end-stand-in"]).contains("exequatur keys advice"));
    wait_until("the end of the stand-in", || askers[0]().status != 200);
    // One operator must not undo that by habit.
    let refusal =
        |command| world.lab.sites[THIRD].exequatur(&["region", command, "eu-central"]).refused(3);
    assert!(refusal("evacuate").contains("an attacker may have written the copy"));
    assert!(refusal("return").contains("only with a new identity key"));
}
