//! Tests of the call by which a machine without a certificate asks for a report.

use tokio::{
    io::copy,
    net::{TcpListener, TcpStream},
};

use super::wire::{two, whoami};
use crate::peer::{
    Directory, connect_for_inquiry,
    inquiry::REQUEST_BYTES_MAX,
    limits::PeerLimits,
    send_inquiry,
    testing::{World, clock, node_id, signer, until},
    tls::connect_anonymously,
};

/// Returns what a machine knows of the world as it is now.
async fn directory(world: &World) -> Directory {
    let regions = world.credential_files(1).regions;
    Directory { regions, ..Directory::clone(&world.node(1).await.directory) }
}

#[tokio::test]
async fn both_ends_of_an_inquiry_have_an_id_that_no_other_connection_has() {
    let (world, _client, _server, _serving) = two().await;
    let directory = directory(&world).await;
    let mut channels = Vec::new();
    for _ in 0..2 {
        let secured = connect_for_inquiry(&directory, &clock(), node_id(2)).await.unwrap();
        let answer = send_inquiry(secured.io, b"question").await.unwrap();
        assert_eq!(answer, [secured.channel.0.as_slice(), b"question".as_slice()].concat());
        channels.push(secured.channel);
    }
    assert_ne!(channels[0], channels[1]);
}

#[tokio::test]
async fn an_inquiry_goes_only_to_a_node_that_its_region_has_certified() {
    let mut world = World::new();
    world.use_identity(2, signer());
    let server = world.node(2).await;
    let serving = server.serve(PeerLimits::default(), whoami()).await;
    world.settle(2, serving.address);
    world.settle(3, serving.address);
    let known = directory(&world).await;
    connect_for_inquiry(&known, &clock(), node_id(2)).await.unwrap();
    assert!(connect_for_inquiry(&known, &clock(), node_id(3)).await.unwrap_err().is_other_node());

    world.use_identity(2, signer());
    let other = directory(&world).await;
    let error = connect_for_inquiry(&other, &clock(), node_id(2)).await.unwrap_err();
    assert!(!error.lacks_protocol(), "{error:?}");
}

#[tokio::test]
async fn a_node_that_lacks_the_protocol_differs_from_one_that_is_away() {
    let (world, _client, _server, _serving) = two().await;
    let directory = directory(&world).await;
    let other = connect_anonymously(&directory, &clock(), node_id(2), b"exequatur-inquiry/1").await;
    let error = other.unwrap_err();
    assert!(error.lacks_protocol() && error.to_string().contains("same release"), "{error}");
    let away = connect_for_inquiry(&directory, &clock(), node_id(3)).await;
    assert!(!away.unwrap_err().lacks_protocol());
}

#[tokio::test]
async fn an_inquiry_that_is_too_large_is_not_answered() {
    let (world, _client, _server, serving) = two().await;
    let directory = directory(&world).await;
    let secured = connect_for_inquiry(&directory, &clock(), node_id(2)).await.unwrap();
    let request = vec![0; REQUEST_BYTES_MAX + 1];
    assert!(send_inquiry(secured.io, &request).await.unwrap_or_default().is_empty());
    until("counted", || serving.meters.handshake_failures.get() == 1).await;
}

#[tokio::test]
async fn the_answer_passes_a_proxy_that_closes_both_directions_at_the_first_end() {
    let (mut world, _client, _server, serving) = two().await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    world.settle(2, proxy.local_addr().unwrap());
    let directory = directory(&world).await;
    let relay = async {
        let (mut near, _) = proxy.accept().await.unwrap();
        let mut far = TcpStream::connect(serving.address).await.unwrap();
        let (mut from_near, mut to_near) = near.split();
        let (mut from_far, mut to_far) = far.split();
        tokio::select! {
            biased;
            _ = copy(&mut from_near, &mut to_far) => {}
            _ = copy(&mut from_far, &mut to_near) => {}
        }
    };
    let ask = async {
        let secured = connect_for_inquiry(&directory, &clock(), node_id(2)).await.unwrap();
        send_inquiry(secured.io, b"question").await.unwrap()
    };
    let ((), answer) = tokio::join!(relay, ask);
    assert!(answer.ends_with(b"question"));
}
