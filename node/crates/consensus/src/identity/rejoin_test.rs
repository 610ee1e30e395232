//! Tests which combinations of directory and rollback guard are accepted, and that every restored
//! backup is rejected.

use exequatur_core::fixed::FixedBytes;
use proptest::prelude::*;

use super::*;

fn node(bits: u64) -> NodeId {
    NodeId::new(bits).unwrap()
}

fn vote(term: u64, bits: u64, committed: bool) -> Vote {
    Vote { term, node: node(bits), committed }
}

fn entry(term: u64, index: u64) -> LogId {
    LogId { term, leader: node(1), index }
}

fn facts() -> DirectoryFacts {
    DirectoryFacts {
        node: node(7),
        starts: 5,
        genesis: Some(FixedBytes([1; 32])),
        vote: Some(vote(3, 2, true)),
        last: Some(entry(3, 100)),
    }
}

fn guard() -> RollbackGuard {
    let DirectoryFacts { node, starts, genesis, vote, last } = facts();
    RollbackGuard { node, starts, genesis, vote, flushed: last }
}

fn judged(change: impl FnOnce(&mut DirectoryFacts, &mut RollbackGuard)) -> Result<(), Rejoin> {
    let mut facts = facts();
    let mut guard = guard();
    change(&mut facts, &mut guard);
    examine(&DirectoryState::Present(facts), Some(&guard))
}

#[test]
fn unchanged_directory_is_accepted() {
    assert_eq!(judged(|_, _| {}), Ok(()));
}

#[test]
fn a_rollback_guard_that_a_crash_left_behind_is_accepted() {
    assert_eq!(judged(|directory, _| directory.starts = 6), Ok(()));
    assert_eq!(judged(|directory, _| directory.vote = Some(vote(4, 1, false))), Ok(()));
    assert_eq!(judged(|directory, _| directory.last = Some(entry(4, 101))), Ok(()));
    assert_eq!(judged(|_, guard| guard.genesis = None), Ok(()));
    assert_eq!(judged(|_, guard| (guard.vote, guard.flushed) = (None, None)), Ok(()));
}

#[test]
fn a_log_may_have_lost_entries_that_were_not_committed() {
    // Entry 100 was committed. A new leader has replaced the entries after it.
    assert_eq!(judged(|directory, _| directory.last = Some(entry(9, 101))), Ok(()));
}

#[test]
fn each_missing_part_has_its_own_error() {
    let guard = guard();
    let present = DirectoryState::Present(facts());
    let node = node(7);
    let cases = [
        (DirectoryState::Missing, None, Rejoin::NeverMade),
        (DirectoryState::Empty, None, Rejoin::NeverMade),
        (DirectoryState::Missing, Some(&guard), Rejoin::DirectoryMissing { node }),
        (DirectoryState::Empty, Some(&guard), Rejoin::DirectoryEmpty { node }),
        (present, None, Rejoin::GuardMissing { node }),
    ];
    for (directory, guard, expected) in cases {
        assert_eq!(examine(&directory, guard), Err(expected));
    }
}

#[test]
fn directory_older_than_its_rollback_guard_is_refused() {
    let starts = judged(|directory, _| directory.starts = 4);
    assert_eq!(starts, Err(Rejoin::StartsForgotten { directory: 4, guard: 5 }));
    let had = vote(3, 2, true);
    let now = vote(3, 2, false);
    for now in [Some(now), Some(vote(3, 1, true)), Some(vote(2, 9, true)), None] {
        let forgotten = judged(|directory, _| directory.vote = now);
        assert_eq!(forgotten, Err(Rejoin::VoteForgotten { directory: now, guard: had }));
    }
    for now in [Some(entry(3, 99)), Some(entry(2, 500)), None] {
        let forgotten = judged(|directory, _| directory.last = now);
        let guard = entry(3, 100);
        assert_eq!(forgotten, Err(Rejoin::EntriesForgotten { directory: now, guard }));
    }
    let genesis = judged(|directory, _| directory.genesis = None);
    assert_eq!(genesis, Err(Rejoin::GenesisForgotten { guard: FixedBytes([1; 32]) }));
}

#[test]
fn a_foreign_directory_an_old_rollback_guard_and_another_federation_are_refused() {
    let foreign = judged(|directory, _| directory.node = node(8));
    assert_eq!(foreign, Err(Rejoin::Foreign { directory: node(8), guard: node(7) }));
    let behind = judged(|directory, _| directory.starts = 7);
    assert_eq!(behind, Err(Rejoin::GuardBehind { directory: 7, guard: 5 }));
    let other = judged(|directory, _| directory.genesis = Some(FixedBytes([2; 32])));
    let directory = FixedBytes([2; 32]);
    let guard = FixedBytes([1; 32]);
    assert_eq!(other, Err(Rejoin::OtherGenesis { directory, guard }));
}

#[test]
fn every_refusal_names_the_remedy() {
    let rolled_back = judged(|directory, _| directory.vote = None).unwrap_err().to_string();
    assert!(
        rolled_back.starts_with(
            "rolled back: the directory has none as its last vote, its rollback guard term 3 for node \
             0000000000000002: rejoin as a new node: "
        ),
        "{rolled_back}"
    );
    assert!(rolled_back.contains("`exequatur recover`"), "{rolled_back}");
}

/// An action of a node, which writes first to the directory and then to the rollback guard.
#[derive(Clone, Copy, Debug)]
enum Step {
    Start,
    Vote,
    Commit,
    Pin,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step =
        prop_oneof![Just(Step::Start), Just(Step::Vote), Just(Step::Commit), Just(Step::Pin)];
    prop::collection::vec(step, 0..24)
}

fn take(step: Step, facts: &mut DirectoryFacts) {
    match step {
        Step::Start => facts.starts += 1,
        Step::Vote => {
            let term = facts.vote.map_or(1, |vote| vote.term + 1);
            facts.vote = Some(Vote { term, node: node(2), committed: false });
        }
        Step::Commit => {
            let index = facts.last.map_or(0, |last| last.index + 1);
            let term = facts.vote.map_or(0, |vote| vote.term);
            facts.last = Some(LogId { term, leader: node(2), index });
        }
        Step::Pin => facts.genesis = Some(FixedBytes([1; 32])),
    }
}

fn remembered(facts: &DirectoryFacts) -> RollbackGuard {
    let DirectoryFacts { node, starts, genesis, vote, last } = *facts;
    RollbackGuard { node, starts, genesis, vote, flushed: last }
}

proptest! {
    /// A node continues after a stop at any time, and after a crash between its two writes.
    #[test]
    fn node_restarts_after_a_crash_at_any_step(steps in steps()) {
        let mut facts = DirectoryFacts {
            node: node(7), starts: 0, genesis: None, vote: None, last: None,
        };
        let mut guard = remembered(&facts);
        for step in steps {
            take(step, &mut facts);
            let state = DirectoryState::Present(facts);
            prop_assert_eq!(examine(&state, Some(&guard)), Ok(()));
            guard = remembered(&facts);
            prop_assert_eq!(examine(&state, Some(&guard)), Ok(()));
        }
    }

    /// A restored directory is rejected if anything was written after the backup. A restored
    /// rollback guard is rejected if the node has started at least twice since.
    #[test]
    fn restored_backup_is_always_detected(before in steps(), after in steps()) {
        let mut facts = DirectoryFacts {
            node: node(7), starts: 0, genesis: None, vote: None, last: None,
        };
        before.into_iter().for_each(|step| take(step, &mut facts));
        let backup = facts;
        after.into_iter().for_each(|step| take(step, &mut facts));
        let old = DirectoryState::Present(backup);
        let accepted = examine(&old, Some(&remembered(&facts))).is_ok();
        prop_assert_eq!(accepted, backup == facts);
        let restored = examine(&DirectoryState::Present(facts), Some(&remembered(&backup)));
        prop_assert_eq!(restored.is_ok(), facts.starts - backup.starts <= 1);
    }
}
