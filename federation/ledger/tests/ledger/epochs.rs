//! Tests which nodes follow into the next epoch by themselves.

use std::time::Duration;

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{
    LogId,
    membership::{
        Ballot, BallotContent, EpochNotice, EpochStart, FollowError, FollowerFacts, LEADERLESS_MIN,
        LogEnd, NodeId,
    },
};

use super::world::{LEDGER, description, identity, identity_pair, node, region, sign};

fn last(term: u64, index: u64) -> LogId {
    LogId { term, leader: node(5, 0), index }
}

/// Returns the notice of an epoch that the voter of region 2 founded.
fn notice(change: impl FnOnce(&mut EpochStart)) -> EpochNotice {
    let mut start = EpochStart {
        cluster: LEDGER.cluster,
        epoch: 1,
        genesis: FixedBytes([2; 32]),
        previous: FixedBytes([1; 32]),
        last: last(9, 300),
        committed: 299,
        region: region(2),
        founder: node(2, 0),
        key: description(2, 0).key,
    };
    change(&mut start);
    EpochNotice { start, signature: sign(&identity_pair(2), &start.signing_bytes()) }
}

/// Returns the facts of a learner that has waited long enough.
fn learner() -> FollowerFacts<'static> {
    FollowerFacts {
        id: LEDGER,
        genesis: FixedBytes([1; 32]),
        last: Some(last(9, 280)),
        votes: false,
        leaderless: LEADERLESS_MIN,
        identity: Some(identity(2)),
        given: None,
    }
}

fn ballot_for(to: NodeId) -> Ballot {
    let cluster = LEDGER.cluster;
    let epoch = LEDGER.epoch;
    let yielding = BallotContent { cluster, epoch, node: node(3, 0), last: last(9, 280), to };
    Ballot { yielding, signature: FixedBytes([0; 64]) }
}

#[test]
fn a_learner_follows_once_its_own_epoch_has_no_leader() {
    let good = notice(|_| ());
    assert_eq!(learner().may_follow(&good), Ok(()));
    let fresh = FollowerFacts { last: None, ..learner() };
    assert_eq!(fresh.may_follow(&good), Ok(()), "a node that never had the ledger");
    let leaderless = LEADERLESS_MIN - Duration::from_millis(1);
    let led = FollowerFacts { leaderless, ..learner() };
    let refused = FollowError::HasLeader { founder: node(2, 0), epoch: 1 };
    assert_eq!(led.may_follow(&good), Err(refused));
}

#[test]
fn node_with_a_longer_log_refuses_to_follow() {
    let good = notice(|_| ());
    let its = LogEnd { term: 9, index: 300 };
    for (term, index, more) in [(9, 300, false), (8, 999, false), (9, 301, true), (10, 5, true)] {
        let facts = FollowerFacts { last: Some(last(term, index)), ..learner() };
        let own = LogEnd { term, index };
        let refused = FollowError::HasMore { founder: node(2, 0), epoch: 1, own, its };
        let expected = if more { Err(refused) } else { Ok(()) };
        assert_eq!(facts.may_follow(&good), expected, "{own}");
    }
}

#[test]
fn a_voter_follows_only_the_node_to_which_it_yielded() {
    let good = notice(|_| ());
    let founder = node(2, 0);
    let epoch = 1;
    let voter = FollowerFacts { votes: true, ..learner() };
    assert_eq!(voter.may_follow(&good), Err(FollowError::Votes { founder, epoch }));
    for (to, expected) in [
        (founder, Ok(())),
        (node(4, 0), Err(FollowError::OtherCandidate { given: node(4, 0), founder, epoch })),
    ] {
        let given = ballot_for(to);
        // A node that has yielded does not take part in its epoch, so it waits for nothing.
        let facts = FollowerFacts { given: Some(&given), leaderless: Duration::ZERO, ..voter };
        assert_eq!(facts.may_follow(&good), expected);
    }
}

#[test]
fn a_notice_that_is_old_forged_or_of_another_history_is_refused() {
    let facts = learner();
    let refused = |notice: &EpochNotice| facts.may_follow(notice).unwrap_err();
    for stale in
        [notice(|start| start.epoch = 0), notice(|start| start.cluster = FixedBytes([7; 16]))]
    {
        let EpochStart { cluster, epoch, .. } = stale.start;
        assert_eq!(refused(&stale), FollowError::NotLater { cluster, epoch });
    }
    // The second of two survivors, and an epoch that follows one which this node missed.
    for (epoch, previous) in [(1, 9), (2, 2)] {
        let other =
            notice(|start| (start.epoch, start.previous) = (epoch, FixedBytes([previous; 32])));
        let founder = node(2, 0);
        assert_eq!(refused(&other), FollowError::OtherHistory { founder, epoch });
    }
    let signature = FollowError::Signature { region: region(2), epoch: 1 };
    let mut forged = notice(|_| ());
    forged.start.last = last(99, 1);
    assert_eq!(refused(&forged), signature);
    for identity in [None, Some(identity(3))] {
        let facts = FollowerFacts { identity, ..learner() };
        assert_eq!(facts.may_follow(&notice(|_| ())), Err(signature), "a revoked region");
    }
}
