//! Tests how long a node takes to stop while everything around it hangs.

use std::{
    error::Error,
    net::Ipv4Addr,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::consensus::SeededRuntime;
use exequatur_lab::load::request::SecretClient;
use exequatur_server::node::Node;
use tokio::io::AsyncWriteExt as _;
use turmoil::net::TcpStream;

use super::{
    LOOK_EVERY, WorldState, directory, form, lock,
    machine::SimulatedHost,
    process,
    region::{Layout, OnStale, PUBLIC_PORT, Region},
    simulation,
    time::elapsed,
};

const SEED: u64 = 1;
/// The time after which container runtimes kill a process.
const KILLED_AFTER: Duration = Duration::from_secs(10);
/// A request whose body never arrives.
const INCOMPLETE: &[u8] =
    b"POST /token HTTP/1.1\r\nHost: eu-central.id.example\r\nContent-Length: 9\r\n\r\n";

#[test]
fn leader_stops_in_time_while_dependencies_hang() {
    let client = SecretClient::generate("gateway").unwrap();
    let directory = directory().unwrap();
    let regions =
        form(directory.path(), SEED, Layout::new(3, 3), &client, OnStale::Refuse).unwrap();
    let shared = Arc::new(WorldState::new(client, &regions, None, Vec::new()).unwrap());
    let mut world = simulation(SEED);
    for (place, region) in regions.iter().enumerate().skip(1) {
        let all = regions.clone();
        let shared = Arc::clone(&shared);
        let seed = SEED + place as u64;
        world.host(region.site.name, move || {
            // Its operator does nothing.
            let until = Duration::ZERO;
            let node = process::node(all.clone(), Arc::clone(&shared), place, seed, until);
            SeededRuntime::scope(seed, node)
        });
    }
    let took = Arc::new(Mutex::new(None));
    let name = regions[0].site.name;
    let measured = Arc::clone(&took);
    let stopping = async move {
        *lock(&measured) = Some(stop_alone(&regions, &shared).await?);
        Ok::<(), Box<dyn Error>>(())
    };
    world.client(name, SeededRuntime::scope(SEED, stopping));
    world.run().unwrap();
    let took = lock(&took).unwrap();
    assert!(took < KILLED_AFTER, "the node stopped after {took:?}");
}

/// Runs the first region's node until it leads, and stops it when nothing answers it any longer.
/// Returns the time that the stop took.
async fn stop_alone(
    regions: &[Arc<Region>],
    shared: &WorldState,
) -> Result<Duration, Box<dyn Error>> {
    let region = &regions[0];
    let machine = SimulatedHost::new(region, &shared.provider, &shared.wire, SEED);
    let node = Box::pin(Node::start_on(region.configured()?, Arc::new(machine))).await?;
    let consensus = node.consensus();
    let own = consensus.own().node;
    let asked = Mutex::new(None);
    let connection = Mutex::new(None);
    let stop = async {
        while consensus.present_leader() != Some(own) {
            let _ = consensus.hand_over(Some(own)).await;
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let mut client = TcpStream::connect((Ipv4Addr::LOCALHOST, PUBLIC_PORT)).await.unwrap();
        client.write_all(INCOMPLETE).await.unwrap();
        *lock(&connection) = Some(client);
        // In simulated time, the node has then read the request's head.
        tokio::time::sleep(LOOK_EVERY).await;
        for other in regions.iter().skip(1) {
            turmoil::partition(region.site.name, other.site.name);
        }
        region.database.hang();
        *lock(&asked) = Some(elapsed());
    };
    let _ = Box::pin(node.serve_on(stop)).await; // Only the time that the stop takes matters.
    let asked = lock(&asked).ok_or("the node ended before it was asked to stop")?;
    Ok(elapsed() - asked)
}
