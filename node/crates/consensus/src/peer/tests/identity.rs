//! Tests of nodes that the identity keys of their regions certify.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use exequatur_keystore::{Outage, SignError, SignFuture, Signer};
use exequatur_platform::{
    clock::{Clock, testing::HandClock},
    telemetry::metrics::Metrics,
};
use exequatur_verify::jose::{Algorithm, KeyId, PublicKey};

use super::wire::{Calls, whoami};
use crate::peer::{
    CertificateSource, CredentialError, CredentialFiles, CredentialWatch,
    limits::PeerLimits,
    testing::{World, clock, node_id, signer, until},
};

#[tokio::test]
async fn only_the_identity_key_of_its_region_certifies_a_node() {
    // Regions with and without a CA connect with each other.
    for regions in [&[1][..], &[2], &[1, 2]] {
        let mut world = World::new();
        for region in regions {
            world.use_identity(*region, signer());
        }
        let server = world.node(2).await;
        let serving = server.serve(PeerLimits::default(), whoami()).await;
        world.settle(2, serving.address);
        let client = world.node(1).await;
        let mut calls = Calls::from_io(client.dialer().dial(node_id(2)).await.unwrap()).await;
        assert_eq!(calls.call().await.unwrap(), "0000000000000001", "{regions:?}");

        for region in regions {
            world.use_identity(*region, signer());
        }
        let stranger = world.node(1).await;
        stranger.dialer().dial(node_id(2)).await.unwrap_err();
        until("counted", || serving.meters.handshake_failures.get() == 1).await;
    }
}

/// An identity key whose key store can be away.
struct RemoteKey {
    key: Arc<dyn Signer>,
    is_away: AtomicBool,
}

impl Signer for RemoteKey {
    fn key_id(&self) -> &KeyId {
        self.key.key_id()
    }

    fn algorithm(&self) -> Algorithm {
        self.key.algorithm()
    }

    fn public_key(&self) -> &PublicKey {
        self.key.public_key()
    }

    fn sign<'a>(&'a self, message: &'a [u8]) -> SignFuture<'a> {
        if self.is_away.load(Ordering::SeqCst) {
            return Box::pin(async { Err(SignError::Unavailable(Outage::BreakerOpen)) });
        }
        self.key.sign(message)
    }
}

#[tokio::test]
async fn a_node_renews_its_certificate_before_the_end_and_tries_again() {
    let mut world = World::new();
    let key = Arc::new(RemoteKey { key: signer(), is_away: AtomicBool::new(false) });
    world.use_identity(1, Arc::<RemoteKey>::clone(&key));
    let hands = Arc::new(HandClock::default());
    let clock: Arc<dyn Clock> = Arc::<HandClock>::clone(&hands);
    let files = world.credential_files(1);
    let metrics = Arc::new(Metrics::new());
    let mut watch = CredentialWatch::open(files, clock, metrics).await.unwrap();
    let first = watch.current().load();
    assert!(!watch.reload_if_changed().await.unwrap());

    hands.pass(Duration::from_secs(12 * 3_600));
    key.is_away.store(true, Ordering::SeqCst);
    let error = watch.reload_if_changed().await.unwrap_err();
    assert!(matches!(error, CredentialError::NotCertified(_)), "{error}");
    assert!(!watch.reload_if_changed().await.unwrap(), "it waits before the next attempt");
    assert_eq!(watch.current().load().own.cert, first.own.cert);

    key.is_away.store(false, Ordering::SeqCst);
    hands.pass(Duration::from_secs(300));
    assert!(watch.reload_if_changed().await.unwrap());
    let second = watch.current().load();
    assert_ne!(second.own.cert, first.own.cert);
    assert!(!watch.reload_if_changed().await.unwrap());

    // The clock was a day ahead, so the certificate is not valid yet.
    hands.set_back(Duration::from_secs(24 * 3_600));
    assert!(watch.reload_if_changed().await.unwrap());
    assert_ne!(watch.current().load().own.cert, second.own.cert);
    assert!(!watch.reload_if_changed().await.unwrap());
}

#[tokio::test]
async fn identity_key_that_the_document_lacks_is_refused() {
    let world = World::new();
    let certificate = CertificateSource::Identity(signer());
    let files = CredentialFiles { certificate, ..world.credential_files(1) };
    let error = CredentialWatch::open(files, clock(), Arc::new(Metrics::new())).await.unwrap_err();
    assert!(error.to_string().contains("other nodes would refuse"), "{error}");
}
