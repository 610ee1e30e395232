//! Creates the simulation of a world, and puts the nodes into it.

use std::{io, sync::Arc, time::Duration};

use exequatur_consensus::consensus::SeededRuntime;
use tempfile::TempDir;
use turmoil::{Builder, Sim};

use super::{Region, TICK, WorldState, process, sites::one_way_ms};

/// Latency between clients and their region's node.
const NEAR: Duration = Duration::from_millis(2);
/// Capacity of a connection's buffer in segments. It is never reached.
const SEGMENTS: usize = 65_536;

/// Creates the directory for the few real files of nodes. It is in memory if possible, because the
/// files are synced often.
pub(super) fn directory() -> io::Result<TempDir> {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())
}

pub(super) fn simulation(seed: u64) -> Sim<'static> {
    simulation_with_tick(seed, TICK)
}

pub(super) fn simulation_with_tick(seed: u64, tick: Duration) -> Sim<'static> {
    let mut builder = Builder::new();
    builder
        .rng_seed(seed)
        .tick_duration(tick)
        .simulation_duration(Duration::MAX)
        .min_message_latency(NEAR)
        .max_message_latency(NEAR)
        .tcp_capacity(SEGMENTS)
        .enable_random_order();
    builder.build()
}

/// Adds every region's node to the simulation, and sets the latency between them.
pub(super) fn put_nodes(
    simulation: &mut Sim<'static>,
    regions: &[Arc<Region>],
    shared: &Arc<WorldState>,
    seed: u64,
    until: Duration,
) {
    for (place, region) in regions.iter().enumerate() {
        let regions = regions.to_vec();
        let shared = Arc::clone(shared);
        simulation.host(region.host, move || {
            let starts = {
                let mut running = shared.running();
                let starts = running.starts.entry(place).or_default();
                *starts += 1;
                *starts
            };
            let own = seed ^ ((place as u64 + 1) << 48) ^ (starts << 32);
            let process = process::node(regions.clone(), Arc::clone(&shared), place, own, until);
            SeededRuntime::scope(own, process)
        });
    }
    for (place, from) in regions.iter().enumerate() {
        for to in regions.iter().skip(place + 1) {
            let one_way = Duration::from_millis(one_way_ms(from.home, to.home));
            simulation.set_link_latency(from.host, to.host, one_way);
        }
    }
}
