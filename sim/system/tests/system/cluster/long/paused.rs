//! A leader that is stopped and does not know it.

use exequatur_lab::cluster::{Plan, TestLab, load::Answer, status::Status};

#[test]
fn a_leader_that_wakes_up_writes_nothing_in_its_old_term() {
    let mut lab = TestLab::form(Plan::DRIVEN);
    let load = lab.load();
    lab.acknowledged.wait_for_more(20);
    let paused = lab.leader();
    let before = lab.status(paused).unwrap();
    load.stop();
    lab.node(paused).pause();

    // What is proposed at the sleeper waits in its standard input, and is the first that it sees.
    let switchboard = lab.switchboard.clone();
    let acknowledged = lab.acknowledged.clone();
    let asleep = std::thread::spawn(move || switchboard.revoke(paused, &acknowledged));
    let awake = lab.others(paused);
    lab.leader_among(&awake);
    let load = lab.load_at(&awake);
    lab.acknowledged.wait_for_more(100);
    lab.node(paused).resume();

    let follows = |status: &Status| !status.leads() && status.leader.is_some();
    let after = lab.status_when(paused, "that it follows", follows);
    assert!(after.term > before.term, "{before:?}, then {after:?}");
    // Either it was told so in time, or the new leader agreed to it: whatever was acknowledged is
    // looked for on every node at the end.
    let answer = asleep.join().unwrap();
    assert!(matches!(answer, Answer::Decided(_) | Answer::Failed(_)), "{answer:?}");
    load.stop();
    lab.finish();
}
