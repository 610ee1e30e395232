//! Tests of certificates and CAs that are replaced while nodes are connected.

use std::{fs, sync::Arc};

use exequatur_platform::test_certificates::Authority;
use rcgen::date_time_ymd;

use super::wire::{Calls, Stranger, two};
use crate::peer::{
    CredentialWatch,
    testing::{World, clock, node_id},
};

#[tokio::test]
async fn a_new_certificate_is_used_by_new_connections_and_the_old_ones_stay() {
    let (world, mut client, mut server, serving) = two().await;
    let mut calls = Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await;
    calls.call().await.unwrap();
    for (node, region) in [(1, 1), (2, 2)] {
        let pair = world.authority(region).sign_after(&World::uri(region, node), |params| {
            params.not_after = date_time_ymd(2100, 1, 1);
        });
        world.certify(node, &pair);
    }
    let before = server.metrics.peer_certificate_not_after_seconds.get();
    assert!(server.credentials.reload_if_changed().await.unwrap());
    assert!(client.credentials.reload_if_changed().await.unwrap());
    assert!(!client.credentials.reload_if_changed().await.unwrap());
    assert_ne!(server.metrics.peer_certificate_not_after_seconds.get(), before);
    assert_eq!(server.metrics.peer_certificate_not_after_seconds.get(), 4_102_444_800);

    assert_eq!(calls.call().await.unwrap(), "0000000000000001", "the old connection");
    let mut new = Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await;
    assert_eq!(new.call().await.unwrap(), "0000000000000001");
    assert_eq!(serving.meters.handshake_failures.get(), 0);
}

#[tokio::test]
async fn ca_rotation_drops_no_connection() {
    let (world, mut client, mut server, serving) = two().await;
    let mut calls = Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await;
    let next = Authority::new("r1 next");
    let both = format!("{}{}", world.authority(1).pem, next.pem);
    let old_pair = || world.authority(1).sign(&World::uri(1, 1));

    // First install both CAs on all nodes, then the new certificate, then only the new CA.
    for node in [&server, &client] {
        node.credentials.regions().set_ca("r1", &both);
    }
    assert!(server.credentials.reload_if_changed().await.unwrap());
    assert!(client.credentials.reload_if_changed().await.unwrap());
    world.certify(1, &next.sign(&World::uri(1, 1)));
    assert!(client.credentials.reload_if_changed().await.unwrap());
    Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await.call().await.unwrap();
    let old = Stranger::with(old_pair());
    assert!(old.answered(&serving, &client, &server).await, "both are trusted");

    for node in [&server, &client] {
        node.credentials.regions().set_ca("r1", &next.pem);
    }
    assert!(server.credentials.reload_if_changed().await.unwrap());
    assert!(client.credentials.reload_if_changed().await.unwrap());
    Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await.call().await.unwrap();
    let old = Stranger::with(old_pair());
    assert!(!old.answered(&serving, &client, &server).await, "the old one is not trusted");
    assert_eq!(calls.call().await.unwrap(), "0000000000000001", "the first connection");
}

#[tokio::test]
async fn invalid_new_credentials_leave_the_old_in_use() {
    let (world, mut client, _server, _serving) = two().await;
    let region = world.authority(1);
    let uri = World::uri(1, 1);
    let expired = region.sign_after(&uri, |params| params.not_after = date_time_ymd(2020, 1, 1));
    let foreign = Authority::new("unknown").sign(&uri);
    let misnamed = region.sign(&World::uri(1, 9));
    let unmeant = region.sign_after(&uri, |params| params.extended_key_usages.truncate(1));
    for (pair, named) in [
        (expired, "the certificate of this node"),
        (foreign, "other nodes would refuse the certificate"),
        (misnamed, "other nodes would refuse the certificate"),
        (unmeant, "other nodes would refuse the certificate"),
    ] {
        world.certify(1, &pair);
        let error = client.credentials.reload_if_changed().await.unwrap_err();
        assert!(error.to_string().contains(named), "{error}");
    }
    Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await.call().await.unwrap();
}

#[tokio::test]
async fn a_certificate_that_is_no_ca_certifies_no_node() {
    let (world, mut client, _server, _serving) = two().await;
    let leaf = fs::read_to_string(world.path("2.pem")).unwrap();
    for ca in ["no PEM", &leaf] {
        client.credentials.regions().set_ca("r2", ca);
        assert!(client.credentials.reload_if_changed().await.unwrap());
        assert!(client.dialer().dial(node_id(2)).await.is_err());
    }
}

#[tokio::test]
async fn a_node_does_not_start_with_a_certificate_of_another_node() {
    let world = World::new();
    world.certify(1, &world.authority(2).sign(&World::uri(2, 2)));
    let files = world.credential_files(1);
    let metrics = Arc::new(exequatur_platform::telemetry::metrics::Metrics::new());
    let error = CredentialWatch::open(files, clock(), metrics).await.unwrap_err();
    assert!(error.to_string().contains(&World::uri(1, 1)), "{error}");
}
