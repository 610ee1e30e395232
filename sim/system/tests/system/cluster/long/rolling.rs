//! A leader is drained before its restart. The drill `rolling-upgrade` restarts every node under load.

use exequatur_lab::cluster::{Plan, TestLab, load::Answer};

#[test]
fn a_leader_that_is_drained_hands_over_and_refuses_proposals_of_its_own() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    let drained = lab.leader();
    lab.sites[drained].exequatur(&["node", "drain"]).done();
    let leader = lab.leader();
    assert_ne!(leader, drained);
    let answer = lab.revoke(drained);
    assert!(matches!(&answer, Answer::Failed(_)), "{answer:?}");
    lab.revoke_until_acknowledged(leader);
    let status = lab.status(drained).unwrap();
    assert!(status.warnings.iter().any(|w| w.contains("drained")), "{status:?}");
    lab.finish();
}
