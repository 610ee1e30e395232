//! Wall clocks that are wrong, or are set while a node runs. The age of a view is measured with the
//! uptime of the machine, so that neither makes an old view look fresh.
//!
//! In the drill `clock`, no client of another region may notice the wrong clock. Here a leader gets
//! one, and rejects the proposals of the others until it has handed over.

use std::{fs, path::PathBuf};

use exequatur_lab::cluster::{
    TestLab,
    http::{Addresses, wall_seconds},
    wait_for, wait_until,
};

const REFUSE: &str = r#"
[revocation]
max_staleness = "3s"
on_stale      = "refuse"
"#;

/// The library by which a process sees another wall clock, and no other clock differently.
fn library() -> String {
    let folders = fs::read_dir("/usr/lib").unwrap().map(|entry| entry.unwrap().path());
    let files = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1"));
    let found = files.filter(|file| file.exists()).map(|file| file.display().to_string()).next();
    found.expect("libfaketime is missing: install the package (`make test` does)")
}

/// The file that says by how much the clock of a node is wrong.
fn offset_file(lab: &TestLab, node: usize) -> PathBuf {
    lab.sites[node].path("clock")
}

/// Sets the clock of a node: how far it is from the machine's.
pub(super) fn set(lab: &TestLab, node: usize, offset: &str) {
    let file = offset_file(lab, node);
    // Whole or not at all: a node reads it all the time.
    let aside = file.with_extension("aside");
    fs::write(&aside, offset).unwrap();
    fs::rename(aside, file).unwrap();
}

/// Gives a node a wall clock of its own when it starts next.
pub(super) fn set_own_clock(lab: &mut TestLab, node: usize, offset: &str) {
    set(lab, node, offset);
    let file = offset_file(lab, node).display().to_string();
    lab.run_with(
        node,
        &[
            ("LD_PRELOAD", &library()),
            ("FAKETIME_TIMESTAMP_FILE", &file),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ],
    );
}

/// A federation in which one node has a wall clock of its own.
fn form(wrong: usize, offset: &str) -> (TestLab, Vec<Addresses>) {
    TestLab::form_serving(REFUSE, |lab| {
        // A node with a wrong clock cannot join.
        lab.start_all();
        lab.running().into_iter().for_each(|node| lab.stop(node));
        set_own_clock(lab, wrong, offset);
    })
}

/// A clock that is behind lets expired logins in, one that is ahead makes tokens that live too long;
/// and a leader with a wrong clock would take nothing from regions whose clocks are right.
fn assert_neither_issues_nor_leads(offset: &str) {
    let (mut lab, addresses) = form(1, "+0s");
    let node = &addresses[1];
    let refused = |node: &Addresses| node.exchange().error_id() == "clock_apart";
    let issues = |node: &Addresses| {
        !["clock_apart", "signing_key_waits"].contains(&node.exchange().error_id())
    };
    lab.hand_over(1);
    wait_until("every region to issue", || addresses.iter().all(issues));
    set(&lab, 1, offset);
    wait_until("the region to stop issuing", || refused(node));
    wait_until("the reason", || {
        let ready = node.readiness();
        let named = ready.body.contains("clock disagrees with every other region");
        // The region has no other node.
        ready.status == 200 && named
    });
    wait_until("another leader", || lab.leader() != 1);
    wait_until("the others to continue", || issues(&addresses[0]) && issues(&addresses[2]));
    set(&lab, 1, "+0s");
    wait_until("the region to issue again", || issues(node));
    lab.finish();
}

#[test]
fn a_region_whose_clock_is_ahead_issues_nothing_and_does_not_lead() {
    assert_neither_issues_nor_leads("+600s");
}

mod long {
    use exequatur_lab::{cluster::http::exchange_of, harness::files::REGIONS};
    use exequatur_testkit::jwt::with;
    use serde_json::{Value, json};

    use super::{
        super::{
            logout::{assert_saved, logout},
            revocation::{OF_PERSON, World},
            security_events::{push, with_transmitter},
        },
        *,
    };

    /// Returns three regions with clocks of their own. The second region leads.
    fn with_own_clocks() -> World {
        let mut world = World::form_after(|lab| lab.edit(0, |text| with_transmitter(text, false)));
        for node in 0..3 {
            world.lab.stop(node);
            set_own_clock(&mut world.lab, node, "+0s");
            world.lab.start(node);
        }
        world.lab.hand_over(1);
        world
    }

    fn wait_until_clock_is_known_wrong(world: &World) {
        wait_until("the region to stop issuing", || {
            world.try_exchange(0, "anyone", 60).error_id() == "clock_apart"
        });
    }

    /// After an outage the view is fresh before any region has reported the time. A clock that moves
    /// before those of the others causes the same state, and keeps it for as long as the test needs.
    #[test]
    fn a_revocation_is_dated_by_the_clock_while_replicated_time_is_behind() {
        const AHEAD: u64 = 3 * 3_600;
        let world = with_own_clocks();
        let now = wall_seconds() + AHEAD;
        set(&world.lab, 0, &format!("+{AHEAD}s"));
        wait_until_clock_is_known_wrong(&world);
        let login = |person: &str, at: u64| {
            let times = json!({"auth_time": at, "iat": at, "exp": now + 3_000});
            with(&world.claims(person, REGIONS[0].name, 0), &times)
        };
        let times = json!({"iat": now - 30, "exp": now + 90, "sid": null});
        let token = logout(&world, 0, &times);
        assert_saved(&world.ask(0, "/logout", &[("logout_token", &token)]).unwrap());
        let issuer = &login("grace", now)["iss"];
        let event = world.sign(&json!({
            "iss": issuer, "aud": "stream", "iat": now - 30, "jti": "1",
            "sub_id": {"format": "iss_sub", "iss": issuer, "sub": "grace"},
            "events": {"https://schemas.openid.net/secevent/risc/event-type/sessions-revoked": {}},
        }));
        assert_saved(&push(&world, 0, &event));
        // The leader refuses the time of the proposal, so it is in force only in this region for now.
        let node = &world.lab.sites[0].node;
        node.write("value", "joan\n").unwrap();
        let revoked = node.command(&[&["revoke"], &OF_PERSON[..]].concat()).output().unwrap();
        assert_eq!(revoked.status.code(), Some(4), "{revoked:?}");

        (1..3).for_each(|node| set(&world.lab, node, &format!("+{AHEAD}s")));
        let refusal = |claims: Value| {
            let token = world.sign(&claims);
            let answer = world.ask_until(0, "/token", &exchange_of(&token), |a| a.status != 503);
            answer.error_id().to_owned()
        };
        let earlier = ["ada", "grace", "joan"].map(|person| refusal(login(person, now - 60)));
        assert_eq!(earlier, ["login_revoked"; 3]);
        // The time that a logout or an event states sets its cut-off.
        assert_eq!(["ada", "grace"].map(|person| refusal(login(person, now - 20))), [""; 2]);
    }

    #[test]
    fn a_node_that_knows_its_clock_to_be_wrong_judges_no_expiry() {
        let world = with_own_clocks();
        let [token, revoked] = ["ada", "grace"].map(|person| world.exchange(0, person));
        world.revoke_until_acknowledged(0, &revoked.token);
        let audience = exequatur_testkit::jwt::payload_of(&token.token)["aud"].clone();
        let ask = |path: &str, token: &str| {
            let form = [("token", token), ("resource", audience.as_str().unwrap())];
            world.ask_until(0, path, &form, |answer| answer.error_id() != "view_stale")
        };
        for offset in ["-600s", "+3600s"] {
            set(&world.lab, 0, offset);
            wait_until_clock_is_known_wrong(&world);
            for path in ["/introspect", "/verify"] {
                assert_eq!(ask(path, &token.token).error_id(), "clock_apart", "{path} {offset}");
            }
            // These answers need no clock.
            for text in [revoked.token.as_str(), "no token"] {
                assert_eq!(ask("/introspect", text).json, json!({"active": false}), "{offset}");
            }
        }
        set(&world.lab, 0, "+0s");
        wait_until("an answer", || ask("/introspect", &token.token).json["active"] == true);
    }

    #[test]
    fn a_region_whose_clock_is_behind_issues_nothing_and_does_not_lead() {
        assert_neither_issues_nor_leads("-600s");
    }

    #[test]
    fn a_node_whose_clock_is_ten_minutes_ahead_is_as_fresh_as_the_others() {
        let (lab, addresses) = form(2, "+600s");
        let now = wall_seconds();
        let as_of = addresses[2].introspect().as_of();
        assert!(as_of.is_none_or(|as_of| as_of > now + 300), "the clock is not wrong: {as_of:?}");
        for _ in 0..2 {
            let now = wall_seconds();
            wait_for("views that continue", || {
                let right = addresses[0].introspect().as_of()? > now;
                let wrong = addresses[2].introspect().as_of()? > now + 600;
                (right && wrong).then_some(())
            });
        }
        lab.finish();
    }

    #[test]
    fn a_wall_clock_that_is_set_makes_the_view_stale_until_the_node_is_confirmed_again() {
        for offset in ["+300s", "-300s"] {
            let (mut lab, addresses) = form(1, "+0s");
            let node = &addresses[1];
            // The other nodes can no longer confirm the view, but it is still fresh.
            for other in [0, 2] {
                lab.node(other).pause();
            }
            set(&lab, 1, offset);
            let answer = node.introspect();
            assert!(answer.is_stale(), "{offset}: {answer:?}");
            for other in [0, 2] {
                lab.node(other).resume();
            }
            wait_until("a fresh view", || node.introspect().status == 200);
            set(&lab, 1, "+0s");
            wait_until("a fresh view", || node.introspect().status == 200);
            lab.finish();
        }
    }
}
