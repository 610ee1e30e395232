//! Nodes that end without warning.
//!
//! The drill `leader-loss` also kills a leader, but needs network namespaces and minutes. So one such
//! test stays here for `make test`. The long tests kill a follower, all nodes, or a node within a
//! write.

use exequatur_lab::cluster::{Plan, TestLab};
use exequatur_testkit::wait::wait_for;

/// Acknowledged proposals that show that a federation works.
const SOME: usize = 20;

/// Calls a second of a node that is gone: pauses between them grow to a second, and heartbeats continue. Without
/// pauses there would be thousands.
const CALLS_A_SECOND_MAX: usize = 100;

#[test]
fn killed_leader_loses_no_acknowledged_revocation() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    let load = lab.load();
    lab.acknowledged.wait_for_more(SOME);
    let killed = lab.leader();
    lab.kill(killed);
    let survivors = lab.running();
    let next = lab.leader_among(&survivors);
    assert_ne!(next, killed);
    lab.acknowledged.wait_for_more(SOME);
    lab.start(killed);
    lab.settle();
    load.stop();
    lab.finish();
}

mod long {
    use super::*;

    const SILENT: &str = "a node does not answer";

    #[test]
    fn a_follower_that_is_killed_does_not_stop_the_others() {
        let mut lab = TestLab::form(Plan::DRIVEN);
        let load = lab.load();
        let leader = lab.leader();
        let term = lab.status(leader).unwrap().term;
        let follower = lab.others(leader)[0];
        let id = lab.sites[follower].id().unwrap().to_owned();
        let before = lab.node(leader).log().len();
        let logged = |lab: &mut TestLab| lab.node(leader).log().split_off(before);
        // Returns the first complete line with this message since the follower became silent.
        let wait_for_message = |lab: &mut TestLab, message: &str| {
            wait_for(message, || {
                let log = logged(lab);
                let since = log.get(log.find(&format!("{SILENT} node={id}"))?..)?;
                let wanted = format!("{message} node={id}");
                let mut lines = since.split_inclusive('\n');
                lines.find(|line| line.contains(&wanted) && line.ends_with('\n')).map(str::to_owned)
            })
        };
        lab.kill(follower);
        lab.acknowledged.wait_for_more(10 * SOME);
        wait_for_message(&mut lab, SILENT);
        let status = lab.status(leader).unwrap();
        assert!(status.leads() && status.term == term, "{status:?}");
        lab.start(follower);

        let back = wait_for_message(&mut lab, "a node answers again");
        let field = |name: &str| -> usize {
            back.split_whitespace()
                .find_map(|word| word.strip_prefix(name))
                .unwrap()
                .parse()
                .unwrap()
        };
        let seconds = field("seconds=") + 2;
        assert!(field("failed_calls=") < CALLS_A_SECOND_MAX * seconds, "{back}");
        let log = logged(&mut lab);
        let warnings = log.matches(&format!("does not answer node={id}")).count();
        assert!(warnings <= 2 + seconds / 20 && !log.contains("WARN openraft"), "{log}");
        lab.settle();
        load.stop();
        lab.finish();
    }

    #[test]
    fn nodes_that_are_killed_at_once_come_back_in_every_order() {
        let mut lab = TestLab::form(Plan::DRIVEN);
        for [first, second, third] in
            [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]
        {
            let load = lab.load();
            lab.acknowledged.wait_for_more(SOME);
            for node in lab.running() {
                lab.kill(node);
            }
            load.stop();
            lab.start(first);
            lab.status_when(first, "an answer", |_| true);
            lab.start(second);
            lab.leader_among(&[first, second]);
            lab.revoke_until_acknowledged(first);
            lab.start(third);
            lab.settle();
        }
        lab.finish();
    }

    #[test]
    fn node_recovers_from_a_crash_at_each_step() {
        let mut lab = TestLab::form(Plan::DRIVEN);
        for step in ["log-sync", "log-answer", "published"] {
            let load = lab.load();
            let leader = lab.leader();
            let node = lab.others(leader)[0];
            lab.stop(node);
            lab.run_with(node, &[("FAILPOINTS", &format!("{step}=30*off->panic"))]);
            lab.start(node);
            let status = lab.node(node).ended();
            assert!(!status.success(), "{step}: {status}");
            lab.kill(node);
            lab.run_with(node, &[]);
            lab.acknowledged.wait_for_more(SOME);
            lab.start(node);
            lab.settle();
            load.stop();
        }
        lab.finish();
    }
}
