//! A node cannot speak for another node, and only a voter can raise the term.

use std::time::Duration;

use exequatur_ledger::membership::NodeId;
use tonic::Code;

use super::{
    federation::{Federation, SILENCE_MAX, raft_id},
    raw::{append, ballot, client, vote},
};
use crate::{
    consensus::convert::proto,
    peer::testing::{node_id, until},
};

/// Returns a federation, the number of its leader, and that of a follower whose connection the test
/// misuses.
async fn disturbed() -> (Federation, u64, u64) {
    let federation = Federation::with_stable_leader().await;
    federation.write(0).await;
    let leader = federation.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    (federation, leader, follower)
}

fn transfer(from: u64, to: u64) -> proto::TransferLeaderRequest {
    let from = vote(99, from, true);
    proto::TransferLeaderRequest { from, to: node_id(to).bits(), last: None }
}

fn offer(leader: u64) -> impl tonic::IntoStreamingRequest<Message = proto::SnapshotPiece> {
    let offer = proto::SnapshotOffer {
        vote: vote(99, leader, true),
        digest: vec![0; 32].into(),
        length: 1,
        last: None,
        membership: bytes::Bytes::new(),
    };
    let piece = Some(proto::snapshot_piece::Piece::Offer(offer));
    futures_util::stream::iter([proto::SnapshotPiece { piece }])
}

/// Makes every type of call with a high term on the connection of `caller`, in the name of `name`.
/// Returns the status codes.
async fn codes(federation: &Federation, caller: u64, to: NodeId, name: u64) -> Vec<Code> {
    let leader = federation.leader().await;
    let current = vote(federation.term(leader), leader, true);
    let mut client = client(&federation.members[&caller].node, to);
    let appends = futures_util::stream::iter([append(99, name, &[])]);
    let in_stream = match client.append_stream(appends).await {
        Ok(answers) => answers.into_inner().message().await.map(drop),
        Err(status) => Err(status),
    };
    let snapshot = match client.install_snapshot(offer(name)).await {
        Ok(answers) => answers.into_inner().message().await.map(drop),
        Err(status) => Err(status),
    };
    [
        client.append(append(99, name, &[])).await.map(drop),
        in_stream,
        client.vote(ballot(99, name, &current)).await.map(drop),
        client.pre_vote(ballot(99, name, &current)).await.map(drop),
        client.transfer_leader(transfer(name, caller)).await.map(drop),
        snapshot,
    ]
    .map(|result| result.err().map_or(Code::Ok, |status| status.code()))
    .to_vec()
}

#[tokio::test]
async fn impersonating_node_is_refused_without_term_change() {
    let (federation, leader, follower) = disturbed().await;
    let term = federation.term(leader);
    let third = 6 - leader - follower;
    let codes = codes(&federation, follower, node_id(leader), third).await;
    assert_eq!(codes, [Code::PermissionDenied; 6]);
    federation.write(1).await;
    assert_eq!((federation.term(leader), federation.leader().await), (term, leader));
}

#[tokio::test]
async fn a_learner_neither_campaigns_nor_leads_and_no_term_rises() {
    let (federation, leader, follower) = disturbed().await;
    let term = federation.term(leader);
    federation.members[&leader].node.local_peer_state.change(|known| {
        known.voters.remove(&node_id(follower));
    });
    let codes = codes(&federation, follower, node_id(leader), follower).await;
    assert_eq!(codes, [Code::PermissionDenied; 6]);
    federation.write(1).await;
    assert_eq!((federation.term(leader), federation.leader().await), (term, leader));
}

#[tokio::test]
async fn leaderless_node_follows_member_not_known_as_voter() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let old = federation.leader().await;
    federation.write(0).await;
    let new = old % 3 + 1;
    let behind = (old + 1) % 3 + 1;
    federation.members[&behind].node.local_peer_state.change(|known| {
        known.voters.remove(&node_id(new));
    });
    federation.raft(old).trigger().transfer_leader(raft_id(new)).await.unwrap();
    until("the new leader", || federation.raft(new).is_leader()).await;
    let index = federation.write(1).await;
    federation.applied(behind, index).await;
}

#[tokio::test]
async fn a_node_without_a_leader_refuses_a_member_that_may_not_vote() {
    // The others are not in the membership of node 1, so it does not contact them.
    let federation = Federation::start(&[1]).await;
    let term = federation.term(2);
    federation.members[&2].node.local_peer_state.change(|known| {
        known.voters.remove(&node_id(3));
        known.barred.insert(node_id(3));
    });
    let codes = codes(&federation, 3, node_id(2), 3).await;
    assert_eq!(codes, [Code::PermissionDenied; 6]);
    assert_eq!(federation.term(2), term);
}

/// A leader that was cut off missed two changes of the membership: another node votes now, and the
/// old leader itself is no longer a member, so that the others refuse its calls.
#[tokio::test]
async fn deposed_leader_follows_member_not_known_as_voter() {
    let federation = Federation::start(&[1, 2, 3]).await;
    federation.write(0).await;
    let old = federation.leader().await;
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    let local_peer_state = |number: u64| &federation.members[&number].node.local_peer_state;
    let member = federation.world.members[&node_id(old)];
    local_peer_state(old).change(|known| known.voters.clear());
    for other in others {
        local_peer_state(other).change(|known| {
            known.members.remove(&node_id(old));
            known.voters.remove(&node_id(old));
        });
    }
    until("another leads", || others.iter().any(|number| federation.raft(*number).is_leader()))
        .await;
    // After this time without a message, the other nodes no longer follow the old leader and refuse
    // it.
    tokio::time::sleep(SILENCE_MAX).await;
    for other in others {
        local_peer_state(other).change(|known| _ = known.members.insert(node_id(old), member));
    }
    until("the old leader follows", || !federation.raft(old).is_leader()).await;
    let index = federation.write(1).await;
    federation.applied(old, index).await;
}

#[tokio::test]
async fn removed_node_is_refused_and_disconnected() {
    let (federation, leader, follower) = disturbed().await;
    let term = federation.term(leader);
    let mut client = client(&federation.members[&follower].node, node_id(leader));
    let (requests, outbound) = tokio::sync::mpsc::channel(1);
    let outbound = futures_util::stream::unfold(outbound, |mut outbound| async {
        Some((outbound.recv().await?, outbound))
    });
    let mut answers = client.append_stream(outbound).await.unwrap().into_inner();
    let own_name = || append(99, follower, &[]);
    federation.members[&leader].node.local_peer_state.change(|known| {
        known.members.remove(&node_id(follower));
    });
    let refused = client.append(own_name()).await.unwrap_err();
    let cut = [Code::PermissionDenied, Code::Unavailable, Code::Unknown, Code::Cancelled];
    assert!(cut.contains(&refused.code()), "{refused}");
    let _ = requests.send(own_name()).await; // The stream may be closed already.
    assert!(answers.message().await.is_err());
    // The gate refuses calls until the connection is cut. Afterwards the greeting fails.
    let meters = &federation.members[&leader].serving.meters;
    while meters.handshake_failures.get() == 0 {
        let refused = client.append(own_name()).await.unwrap_err();
        assert!(cut.contains(&refused.code()), "{refused}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    federation.write(1).await;
    assert_eq!((federation.term(leader), federation.leader().await), (term, leader));
}

#[tokio::test]
async fn invalid_vote_is_refused() {
    let (federation, leader, follower) = disturbed().await;
    let term = federation.term(leader);
    let mut client = client(&federation.members[&follower].node, node_id(leader));
    let asked = ballot(99, follower, &vote(term, leader, true));
    let granted = proto::VoteRequest { vote: vote(99, follower, true), ..asked };
    let status = client.vote(granted).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    let ungranted = proto::AppendRequest { vote: vote(99, follower, false), ..append(9, 9, &[]) };
    let status = client.append(ungranted).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    federation.write(1).await;
    assert_eq!((federation.term(leader), federation.leader().await), (term, leader));
}
