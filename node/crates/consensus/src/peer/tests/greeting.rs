//! Tests which nodes the greeting accepts after the TLS handshake, and for how long.

use std::sync::Arc;

use exequatur_core::fixed::FixedBytes;
use exequatur_ledger::{
    LogId,
    membership::{
        CertifiedNode, EpochNotice, EpochStart, HELLO_BYTES_MAX, HelloRefusal, WitnessedProgress,
    },
};
use tokio::io::AsyncWriteExt as _;

use super::wire::{Calls, Stranger, channel, greet, hello, two, verdict};
use crate::peer::{
    DialError, GreetError, LocalPeerState as _, Observations,
    testing::{TestNode, TestPeerFacts, World, node_id, until},
    transport::SecuredConnection,
};

/// Returns the refusal by the server after a change of the client's state.
async fn refusal(change: impl FnOnce(&mut TestPeerFacts)) -> HelloRefusal {
    let (_world, client, _server, _serving) = two().await;
    client.local_peer_state.change(change);
    refused(&client).await
}

async fn refused(client: &TestNode) -> HelloRefusal {
    let error = client.dialer().dial(node_id(2)).await.unwrap_err();
    let DialError::Greet { source: GreetError::RefusedByPeer(refused), .. } = error else {
        panic!("{error:?}");
    };
    refused
}

#[tokio::test]
async fn another_cluster_epoch_genesis_or_level_is_refused() {
    assert_eq!(refusal(|k| k.own.cluster = FixedBytes([9; 16])).await, HelloRefusal::Cluster);
    assert_eq!(refusal(|k| k.own.epoch = 1).await, HelloRefusal::Cluster);
    assert_eq!(refusal(|k| k.own.genesis = FixedBytes([9; 32])).await, HelloRefusal::Genesis);
    assert_eq!(
        refusal(|k| (k.own.levels.lowest, k.own.levels.highest) = (2, 3)).await,
        HelloRefusal::Level
    );
}

#[tokio::test]
async fn a_certificate_of_one_node_and_the_greeting_of_another_are_refused() {
    assert_eq!(refusal(|k| k.own.node = node_id(3)).await, HelloRefusal::Certificate);
    let region = exequatur_core::region::RegionNumber::new(3).unwrap();
    assert_eq!(refusal(|k| k.own.region = region).await, HelloRefusal::Certificate);
}

#[tokio::test]
async fn a_node_that_is_no_member_or_has_another_key_is_refused() {
    let (world, client, server, _serving) = two().await;
    server.local_peer_state.change(|known| {
        known.members.remove(&node_id(1));
    });
    assert_eq!(refused(&client).await, HelloRefusal::Member);
    let other = world.members[&node_id(3)].key;
    server.local_peer_state.change(|known| {
        let mut member = world.members[&node_id(1)];
        member.key = other;
        known.members.insert(node_id(1), member);
    });
    assert_eq!(refused(&client).await, HelloRefusal::Proof);
}

#[tokio::test]
async fn the_client_judges_the_server_by_the_same_rules() {
    let (_world, client, _server, _serving) = two().await;
    client.local_peer_state.change(|known| {
        known.members.remove(&node_id(2));
    });
    let error = client.dialer().dial(node_id(2)).await.unwrap_err();
    let refused =
        matches!(error, DialError::Greet { source: GreetError::Refused(HelloRefusal::Member), .. });
    assert!(refused, "{error:?}");
}

#[tokio::test]
async fn a_greeting_that_was_recorded_on_another_connection_is_refused() {
    let (world, client, server, serving) = two().await;
    let stranger = || Stranger::with(world.authority(1).sign(&World::uri(1, 1)));
    let mut first = stranger().connect(&serving).await.unwrap();
    let recorded = hello(&client, &server, &channel(&first)).seal();
    let answer = greet(&mut first, &recorded).await.unwrap();
    assert_eq!(verdict(&answer), Ok(()));
    let mut second = stranger().connect(&serving).await.unwrap();
    let answer = greet(&mut second, &recorded).await.unwrap();
    assert_eq!(verdict(&answer), Err(HelloRefusal::Proof));
}

#[tokio::test]
async fn malformed_greeting_is_not_answered() {
    let (world, client, server, serving) = two().await;
    let stranger = || Stranger::with(world.authority(1).sign(&World::uri(1, 1)));
    let good = hello(&client, &server, &FixedBytes([0; 32])).seal();
    let mut flipped = good.clone();
    flipped[20] ^= 1;
    for frame in [&[][..], &good[..good.len() - 1], &flipped, &vec![0; HELLO_BYTES_MAX + 1]] {
        let mut io = stranger().connect(&serving).await.unwrap();
        assert_eq!(greet(&mut io, frame).await, None, "{} bytes", frame.len());
    }
    // Without a greeting, the preface of HTTP/2 is read as the length of a frame and rejected.
    let mut io = stranger().connect(&serving).await.unwrap();
    io.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    until("counted", || serving.meters.handshake_failures.get() == 5).await;
}

#[tokio::test]
async fn rolled_back_or_cloned_node_is_refused() {
    let (_world, client, server, _serving) = two().await;
    client.local_peer_state.change(|known| (known.own.starts, known.own.flushed) = (4, 10));
    client.dialer().dial(node_id(2)).await.unwrap();
    server.greeter.observations.held(node_id(1), 10);
    client.dialer().dial(node_id(2)).await.unwrap();
    client.local_peer_state.change(|known| known.own.flushed = 9);
    assert_eq!(refused(&client).await, HelloRefusal::RolledBack);
    client.local_peer_state.change(|known| (known.own.starts, known.own.flushed) = (3, 10));
    assert_eq!(refused(&client).await, HelloRefusal::RolledBack);
    // The server reports it, and a restarted one refuses the node too.
    let losses = server.greeter.observations.losses();
    let loss = losses.nodes[&node_id(1)];
    assert_eq!((loss.had.starts, loss.has.starts, loss.had.held), (4, 3, 10));
    assert_eq!(Observations::remembering(losses).progress(node_id(1)), loss.had);
    // It ends once the node has everything again.
    client.local_peer_state.change(|known| known.own.starts = 5);
    client.dialer().dial(node_id(2)).await.unwrap();
    assert!(server.greeter.observations.losses().nodes.is_empty());
}

#[tokio::test]
async fn progress_while_a_greeting_is_on_its_way_is_no_loss() {
    let (world, client, server, serving) = two().await;
    client.local_peer_state.change(|known| known.own.flushed = 10);
    let stranger = Stranger::with(world.authority(1).sign(&World::uri(1, 1)));
    let mut io = stranger.connect(&serving).await.unwrap();
    let greeting = hello(&client, &server, &channel(&io)).seal();
    server.greeter.observations.held(node_id(1), 11);
    assert_eq!(verdict(&greet(&mut io, &greeting).await.unwrap()), Ok(()));
    assert!(server.greeter.observations.losses().nodes.is_empty());
    // The next greeting must show that entry.
    assert_eq!(refused(&client).await, HelloRefusal::RolledBack);
}

#[tokio::test]
async fn progress_while_the_answer_to_a_greeting_is_on_its_way_is_no_loss() {
    let (_world, client, server, _serving) = two().await;
    server.local_peer_state.change(|known| known.own.flushed = 10);
    let towards = |other: &TestNode, io: tokio::io::DuplexStream| {
        let region = other.local_peer_state.greeting(other.id).region;
        let certified = CertifiedNode { region, node: other.id };
        SecuredConnection { io, certified, channel: FixedBytes([5; 32]) }
    };
    let (near, far) = tokio::io::duplex(2 * HELLO_BYTES_MAX);
    let mut at_client = towards(&server, near);
    let mut at_server = towards(&client, far);
    let answer = async {
        server.greeter.respond(&mut at_server, WitnessedProgress::default()).await.unwrap();
        // Both ends run in one task, so the client has not read the answer yet.
        client.greeter.observations.held(server.id, 11);
    };
    let (greeted, ()) = tokio::join!(client.greeter.initiate(&mut at_client, server.id), answer);
    greeted.unwrap();
    assert!(client.greeter.observations.losses().nodes.is_empty());
}

#[tokio::test]
async fn a_node_of_an_earlier_epoch_gets_the_notice_of_the_next_one() {
    let (_world, client, server, _serving) = two().await;
    let key = server.greeter.key.identity();
    let start = server.local_peer_state.greeting(node_id(1));
    let start = EpochStart {
        cluster: start.cluster,
        epoch: 1,
        genesis: FixedBytes([7; 32]),
        previous: start.genesis,
        last: LogId { term: 3, leader: node_id(2), index: 300 },
        committed: 299,
        region: start.region,
        founder: node_id(2),
        key,
    };
    let notice = EpochNotice { start, signature: FixedBytes([1; 64]) };
    server.local_peer_state.change(|known| (known.own.epoch, known.notice) = (1, Some(notice)));
    let error = client.dialer().dial(node_id(2)).await.unwrap_err();
    let later =
        matches!(error, DialError::Greet { source: GreetError::LaterEpoch { epoch: 1, .. }, .. });
    assert!(later, "{error:?}");
    assert_eq!(client.greeter.observations.notices(), [notice]);
    // A node that is refused for another reason than its epoch learns nothing.
    server.local_peer_state.change(|known| known.own.epoch = 0);
    client.local_peer_state.change(|known| known.own.genesis = FixedBytes([9; 32]));
    assert_eq!(refused(&client).await, HelloRefusal::Genesis);
}

#[tokio::test]
async fn the_live_connection_of_a_removed_node_is_cut() {
    let (_world, client, server, _serving) = two().await;
    let mut calls = Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await;
    calls.call().await.unwrap();
    server.local_peer_state.change(|known| {
        known.members.remove(&node_id(1));
    });
    calls.ended().await;
    assert!(calls.call().await.is_err());
    assert_eq!(refused(&client).await, HelloRefusal::Member);
    drop(Arc::clone(&server.greeter));
}
