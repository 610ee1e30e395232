//! Tests that a handshake with another node does not wait for the disk.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Empty;
use hyper::body::Incoming;
use tokio::task::JoinSet;

use super::fixture::{append, blank, node, parts_with, submit};
use crate::{
    consensus::{
        DiskThread, LogStore,
        disk::simulated::{Event, SimulatedDisk},
    },
    peer::{
        PeerHandler,
        limits::PeerLimits,
        testing::{World, node_id, until},
    },
};

/// A service without calls.
fn service() -> impl PeerHandler {
    tower::service_fn(|_: Request<Incoming>| async {
        Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_while_the_disk_hangs() {
    let mut world = World::new();
    let server = world.node(2).await;
    let serving = server.serve(PeerLimits::default(), service()).await;
    world.settle(2, serving.address);
    let client = world.node(1).await;
    let disk = SimulatedDisk::default();
    LogStore::create(&disk, node()).unwrap();
    let writer = Arc::new(DiskThread::start("log").unwrap());
    let store = LogStore::open(parts_with(&disk, writer)).unwrap().store;
    append(&store, vec![blank(1, 0), blank(1, 1)]).await.unwrap();
    for peer in [&client, &server] {
        let reader = store.reader();
        let flushed = move || reader.flushed().map_or(0, |id| id.index);
        assert!(peer.local_peer_state.flushed.set(Box::new(flushed)).is_ok());
    }
    // The server refuses a node that has lost this entry.
    server.greeter.observations.held(node_id(1), 1);

    disk.take_events();
    disk.set_hanging(true);
    let waiting = submit(&store, vec![blank(1, 2)]).await.unwrap();
    until("the write has begun", || disk.take_events().contains(&Event::Write)).await;
    let dialer = client.dialer();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { dialer.dial(node_id(2)).await.map(drop) });
    let dialled = tokio::time::timeout(Duration::from_secs(60), tasks.join_next()).await;
    // The test can end only after the writer.
    disk.set_hanging(false);
    dialled.expect("the handshake waits for the disk").unwrap().unwrap().unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(store.reader().flushed().map(|id| id.index), Some(2));
}
