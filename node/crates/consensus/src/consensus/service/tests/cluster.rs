//! Tests of consensus over real connections: elections, replication, leadership transfers and
//! forwarding.

use std::{sync::atomic::Ordering, time::Duration};

use exequatur_ledger::{BATCH_BYTES_MAX, Batch, BatchBuilder, Outcome};
use futures_util::FutureExt as _;

use super::{
    federation::{Federation, Member, batch, raft_id, tick},
    proxy::Path,
};
use crate::{
    consensus::{
        Answer, ENTRIES_MAX, ForwardError, ForwardResponse, leader::wait_for_leader_change,
    },
    peer::testing::{node_id, until},
};

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn three_nodes_elect_and_every_entry_reaches_all() {
    let federation = Federation::with_stable_leader().await;
    federation.write(0).await;
    let leader = federation.leader().await;
    let raft = federation.raft(leader);
    let writes = (1..=500_u64).map(|serial| {
        let batch = Batch::from_proposal(&tick(1, 1, serial)).unwrap();
        async move { raft.client_write(batch).await.map(|written| written.log_id.index) }
    });
    let indexes = futures_util::future::try_join_all(writes).await.unwrap();
    let last = *indexes.iter().max().unwrap();
    for number in 1..=3 {
        federation.applied(number, last).await;
    }
    let observations = &federation.members[&leader].node.greeter.observations;
    let follower = if leader == 1 { 2 } else { 1 };
    until("the leader has witnessed what the follower holds", || {
        observations.progress(node_id(follower)).held > 0
    })
    .await;
    assert!(observations.progress(node_id(follower)).held <= last);
}

#[tokio::test]
async fn the_lead_is_transferred_when_the_leader_asks() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let index = federation.write(0).await;
    for number in 1..=3 {
        federation.applied(number, index).await;
    }
    let leader = federation.leader().await;
    let next = if leader == 3 { 1 } else { leader + 1 };
    federation.raft(leader).trigger().transfer_leader(raft_id(next)).await.unwrap();
    let raft = federation.raft(next);
    until("the next leads", || raft.is_leader()).await;
    federation.write(1).await;
}

#[tokio::test]
async fn a_new_leader_does_not_search_the_log_of_a_follower() {
    require_no_search(0).await;
}

/// This follower refuses the new leader's first append. Its answer has a hint where its log ends.
#[tokio::test]
async fn a_new_leader_does_not_search_the_log_of_a_follower_that_lags() {
    require_no_search(20).await;
}

/// Moves the leadership while a follower lacks the last `lag` entries, which are small.
///
/// A search for the end of a follower's log by halving takes a round trip and eight entries for
/// each step. So this counts the large entries that the new leader sends until the follower has caught
/// up: a search would send about 64 in the eight steps of this log.
async fn require_no_search(lag: u64) {
    let federation = Federation::with_stable_leader().await;
    federation.write(0).await;
    let leader = federation.leader().await;
    let entry = batch(&(1..=40).map(|serial| tick(1, 1, serial)).collect::<Vec<_>>());
    let writes = (0..2_048).map(|_| federation.raft(leader).client_write(entry.clone()));
    let written = futures_util::future::try_join_all(writes).await.unwrap();
    let last = written.iter().map(|written| written.log_id.index).max().unwrap();
    for number in 1..=3 {
        federation.applied(number, last).await;
    }

    let next = leader % 3 + 1;
    let follower = next % 3 + 1;
    let Member { free, proxy, .. } = &federation.members[&follower];
    // A follower without room refuses entries, and still takes part in an election.
    free.store(0, Ordering::Relaxed);
    for serial in 0..lag {
        federation.applied(next, federation.write(serial).await).await;
    }
    let before = proxy.passed.load(Ordering::Relaxed);
    federation.raft(leader).trigger().transfer_leader(raft_id(next)).await.unwrap();
    until("the next leads", || federation.raft(next).is_leader()).await;
    free.store(u64::MAX, Ordering::Relaxed);
    federation.applied(follower, federation.write(lag).await).await;
    let received = proxy.passed.load(Ordering::Relaxed) - before;
    let entries = usize::try_from(received).unwrap() / entry.sealed().len();
    assert!(entries < 32, "the follower has received about {entries} entries");
}

/// A call to a failed leader ends as soon as the other nodes elect a new one, not after the time
/// limit for a running leader.
#[tokio::test]
async fn waiter_learns_of_the_next_leader() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let index = federation.write(0).await;
    let leader = federation.leader().await;
    let waits = if leader == 1 { 2 } else { 1 };
    federation.applied(waits, index).await;
    let mut gone = std::pin::pin!(wait_for_leader_change(
        federation.raft(waits).server_metrics(),
        node_id(leader)
    ));
    assert!(gone.as_mut().now_or_never().is_none(), "it leads");
    federation.raft(leader).shutdown().await.unwrap();
    gone.await;
}

#[tokio::test]
async fn isolated_node_does_not_raise_the_term() {
    let federation = Federation::start(&[1, 2, 3]).await;
    // A pause of the machine raises the term too, but not each time.
    for first in (0..30).step_by(3) {
        if keeps_its_leader(&federation, first).await {
            return;
        }
    }
    panic!("the term rose each time");
}

/// Cuts a follower off until it has asked for votes twice. Returns true if the term did not rise.
async fn keeps_its_leader(federation: &Federation, first: u64) -> bool {
    federation.write(first).await;
    let leader = federation.leader().await;
    let term = federation.term(leader);
    let deaf = if leader == 1 { 2 } else { 1 };
    let asked = |number: u64| federation.members[&number].proxy.passed.load(Ordering::Relaxed);
    let before = asked(leader);
    federation.members[&deaf].proxy.set(Path::Silent);
    until("the deaf node asks the leader", || asked(leader) > before).await;
    let before = asked(leader);
    until("and asks again", || asked(leader) > before).await;
    federation.write(first + 1).await;
    let leads = || federation.raft(leader).is_leader() && federation.term(leader) == term;
    let denied = leads() && federation.term(deaf) == term;
    federation.members[&deaf].proxy.set(Path::Open);
    let index = federation.write(first + 2).await;
    federation.applied(deaf, index).await;
    denied && leads()
}

#[tokio::test]
async fn the_largest_append_fits_a_message_so_that_no_follower_is_stuck() {
    let federation = Federation::with_stable_leader().await;
    federation.write(0).await;
    let leader = federation.leader().await;
    let behind = if leader == 1 { 2 } else { 1 };
    federation.members[&behind].proxy.set(Path::Silent);
    let mut builder = BatchBuilder::default();
    let mut serial = 0;
    while builder.push(&tick(1, 1, serial)) {
        serial += 1;
    }
    let batch = builder.finish();
    assert!(batch.sealed().len() > BATCH_BYTES_MAX - 128, "{batch}");
    let raft = federation.raft(leader);
    let writes = (0..2 * ENTRIES_MAX).map(|_| {
        let batch = batch.clone();
        async move { raft.client_write(batch).await.map(|written| written.log_id.index) }
    });
    let indexes = futures_util::future::try_join_all(writes).await.unwrap();
    federation.members[&behind].proxy.set(Path::Open);
    federation.applied(behind, *indexes.iter().max().unwrap()).await;
}

#[tokio::test]
async fn proposals_are_handed_to_the_leader_and_their_outcomes_come_back() {
    let federation = Federation::with_stable_leader().await;
    let index = federation.write(0).await;
    let leader = federation.leader().await;
    let from = if leader == 1 { 2 } else { 1 };
    let region = u16::try_from(from).unwrap();
    let forwarder = &federation.members[&from].forwarder;
    let proposals = batch(&[tick(from, region, 1), tick(from, region, 2)]);
    let forwarded = forwarder.propose(node_id(leader), &proposals, LIMIT).await.unwrap();
    let ForwardResponse::Answered(answers) = forwarded else { panic!("{forwarded:?}") };
    assert_eq!(answers.len(), 2);
    for answer in answers {
        assert!(matches!(answer, Answer::Decided { outcome: Outcome::Applied, .. }), "{answer:?}");
    }

    let third = 6 - leader - from;
    federation.applied(third, index).await;
    let forwarded = forwarder.propose(node_id(third), &proposals, LIMIT).await.unwrap();
    assert_eq!(forwarded, ForwardResponse::NotLeader { leader: Some(node_id(leader)) });

    let foreign = batch(&[tick(leader, u16::try_from(leader).unwrap(), 3)]);
    let refused = forwarder.propose(node_id(leader), &foreign, LIMIT).await.unwrap_err();
    assert!(matches!(refused, ForwardError::Refused { .. }), "{refused}");
    assert!(refused.to_string().contains("of region"), "{refused}");
}
