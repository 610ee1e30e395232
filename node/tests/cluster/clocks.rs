//! Wall clocks that are wrong, or are set while a node runs. The age of a view is measured with the
//! uptime of the machine, so that neither makes an old view look fresh.

use std::{fs, path::PathBuf};

use super::lab::{
    Lab,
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
fn offset_file(lab: &Lab, node: usize) -> PathBuf {
    lab.sites[node].path("clock")
}

/// Sets the clock of a node: how far it is from the machine's.
pub(super) fn set(lab: &Lab, node: usize, offset: &str) {
    let file = offset_file(lab, node);
    // Whole or not at all: a node reads it all the time.
    let aside = file.with_extension("aside");
    fs::write(&aside, offset).unwrap();
    fs::rename(aside, file).unwrap();
}

/// Gives a node a wall clock of its own when it starts next.
pub(super) fn set_own_clock(lab: &mut Lab, node: usize, offset: &str) {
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
fn form(wrong: usize, offset: &str) -> (Lab, Vec<Addresses>) {
    Lab::form_serving(REFUSE, |lab| {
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
    use super::*;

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
