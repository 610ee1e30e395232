//! Tests the key exchange that real handshakes at the peer port negotiate. [`provider`] offers the
//! hybrid group last.

use std::sync::Arc;

use exequatur_ledger::membership::PEER_PROTOCOL;
use exequatur_platform::net::tls::provider;
use rustls::{
    CommonState, HandshakeKind, NamedGroup, ServerConfig,
    crypto::{CryptoProvider, aws_lc_rs::kx_group},
    sign::SingleCertAndKey,
};
use tokio::net::TcpListener;

use super::wire::{Stranger, two};
use crate::peer::{
    inquiry::INQUIRY_PROTOCOL,
    join::JOIN_PROTOCOL,
    testing::{World, clock, node_id},
    tls::connect_anonymously,
    transport::PeerConnector as _,
};

const HYBRID_AT_ONCE: (NamedGroup, HandshakeKind) =
    (NamedGroup::X25519MLKEM768, HandshakeKind::Full);

fn negotiated(tls: &CommonState) -> (NamedGroup, HandshakeKind) {
    (tls.negotiated_key_exchange_group().unwrap().name(), tls.handshake_kind().unwrap())
}

#[tokio::test]
async fn nodes_use_the_hybrid_key_exchange_in_one_round_trip() {
    let (_world, client, _server, _serving) = two().await;
    let connection = client.connector().connect(node_id(2)).await.unwrap();
    assert_eq!(negotiated(connection.io.get_ref().1), HYBRID_AT_ONCE);
    let clock = clock();
    for protocol in [JOIN_PROTOCOL, INQUIRY_PROTOCOL] {
        let connection = connect_anonymously(&client.directory, &clock, node_id(2), protocol).await;
        assert_eq!(negotiated(connection.unwrap().io.get_ref().1), HYBRID_AT_ONCE);
    }
}

#[tokio::test]
async fn a_caller_that_offers_the_hybrid_last_gets_it_too() {
    let (world, client, server, serving) = two().await;
    let caller = || Stranger::with(world.authority(1).sign(&World::uri(1, 1)));
    for protocol in [PEER_PROTOCOL, JOIN_PROTOCOL, INQUIRY_PROTOCOL] {
        let caller = Stranger { protocols: vec![protocol.to_vec()], ..caller() };
        let io = caller.connect(&serving).await.unwrap();
        let expected = (NamedGroup::X25519MLKEM768, HandshakeKind::FullWithHelloRetryRequest);
        assert_eq!(negotiated(io.get_ref().1), expected);
    }
    assert!(caller().answered(&serving, &client, &server).await);
}

#[tokio::test]
async fn a_caller_without_the_hybrid_is_still_served() {
    let (world, client, server, serving) = two().await;
    let classical =
        CryptoProvider { kx_groups: vec![kx_group::X25519], ..Arc::unwrap_or_clone(provider()) };
    let pair = world.authority(1).sign(&World::uri(1, 1));
    let caller = Stranger { provider: Arc::new(classical), ..Stranger::with(pair) };
    assert!(caller.answered(&serving, &client, &server).await);
}

#[tokio::test]
async fn a_server_that_lists_the_hybrid_last_uses_it_too() {
    let mut world = World::new();
    let server = world.node(2).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    world.settle(2, listener.local_addr().unwrap());
    let connector = world.node(1).await.connector();
    let certificate = SingleCertAndKey::from(Arc::clone(&server.current().load().own));
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certificate));
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let accept = async { acceptor.accept(listener.accept().await.unwrap().0).await };
    let (connection, _accepted) = tokio::join!(connector.connect(node_id(2)), accept);
    assert_eq!(negotiated(connection.unwrap().io.get_ref().1), HYBRID_AT_ONCE);
}
