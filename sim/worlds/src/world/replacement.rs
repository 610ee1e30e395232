//! Worlds in which the only voter of a region is cut off from the database and from the second machine. An
//! operator continues the region on that one, with `recover --database-intact`. The first
//! node still runs, and reaches the database again later.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_control::recovery::{DatabaseClaim, RecoveryAction};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    LOOK_EVERY, WorldError, WorldState,
    invariants::{later_epoch, recovery, replaced, revoked_everywhere::STALENESS_MAX},
    lock,
    machine::SimulatedHost,
    recover::{RecoverCommand, recover},
    region::Region,
    time::elapsed,
};

/// The machine that founds the region.
const FORMER: usize = 0;
/// The machine that continues it.
const NEXT: usize = 1;
/// Time until the operator declares the first machine lost, in milliseconds.
const DECIDES_MS: (u64, u64) = (500, 5_000);

/// The observations of both machines.
#[derive(Debug, Default)]
pub(super) struct Replacement {
    /// The time from which on the database no longer contains the former node.
    at: Option<Duration>,
    /// The epoch of each machine's node.
    epochs: BTreeMap<usize, u32>,
    /// The latest time up to which each machine's node has claimed to know all revocations.
    known_until: BTreeMap<usize, Duration>,
}

/// Returns when the node of a machine may start. The second machine waits until the first one does
/// not reach the database, and founds the region's ledger again.
pub(super) async fn take_over(
    machines: &[Arc<Region>],
    shared: &WorldState,
    place: usize,
    seed: u64,
) -> Result<(), WorldError> {
    let (Some(former), Some(next)) = (machines.get(FORMER), machines.get(NEXT)) else {
        return Ok(());
    };
    if place != NEXT || lock(&shared.replacement).at.is_some() {
        return Ok(());
    }
    while !former.is_cut_off.load(Ordering::Relaxed) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let mut draws = SmallRng::seed_from_u64(seed);
    tokio::time::sleep(Duration::from_millis(draws.random_range(DECIDES_MS.0..DECIDES_MS.1))).await;
    let machine = SimulatedHost::new(next, &shared.provider, &shared.wire, draws.random());
    let command = RecoverCommand {
        database: DatabaseClaim::Intact,
        expected: RecoveryAction::Restore,
        ..RecoverCommand::default()
    };
    Box::pin(recover(&machine, next, &shared.trace, &command))
        .await
        .map_err(WorldError::prepared)?;
    lock(&shared.replacement).at = Some(elapsed());
    shared.trace.note(format_args!("{} operator: ledger founded again", next.host));
    shared.trace.count("epoch founded");
    Ok(())
}

/// Records the epoch and the view of a node. This must run on its machine, because the view of a
/// registered node depends on the present time.
pub(super) fn record_view(shared: &WorldState, place: usize, consensus: &Consensus) {
    let known_until = shared.running().known_until.get(&place).and_then(|until| until());
    let mut seen = lock(&shared.replacement);
    seen.epochs.insert(place, consensus.epoch());
    seen.known_until.extend(known_until.map(|until| (place, until)));
}

/// Checks both machines at the end of the world.
pub(super) fn end(shared: &WorldState, nodes: &BTreeMap<usize, Arc<Consensus>>, at: Duration) {
    let seen = lock(&shared.replacement);
    let trace = &shared.trace;
    let known_until = |place: usize| seen.known_until.get(&place).copied();
    let runs = nodes.contains_key(&FORMER);
    if let Some(found) = seen.at.and_then(|at| replaced::check(at, known_until(FORMER), runs)) {
        trace.violated(&replaced::IS, at, found);
    }
    let epochs = seen.epochs.get(&FORMER).zip(seen.epochs.get(&NEXT));
    if let Some(found) = epochs.and_then(|(earlier, next)| later_epoch::check(*earlier, *next)) {
        trace.violated(&later_epoch::IS, at, found);
    }
    let serving = if seen.at.is_some() { NEXT } else { FORMER };
    let is_fresh = known_until(serving).is_some_and(|until| until + STALENESS_MAX > at);
    for found in recovery::check(0, is_fresh && nodes.contains_key(&serving), 0) {
        trace.violated(&recovery::IS, at, found);
    }
}
