//! Worlds in which a majority is permanently lost. The operators of both survivors try to recover
//! the federation at the same time, in any order, while their machines lose power.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_control::recovery::RecoveryAction;
use exequatur_core::fixed::Digest;
use exequatur_lab::load::request::SecretClient;
use exequatur_ledger::membership::{BallotFile, LogEnd, NodeId};
use exequatur_membership::{Survivor, node_id};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    Outcome, Plan, World, WorldError, WorldState,
    faults::{Fault, PlannedFault},
    form,
    invariants::one_federation,
    lock,
    machine::SimulatedHost,
    put_nodes,
    recover::{RecoverCommand, recover},
    region::{Layout, OnStale, Region},
    scale::{BUSY_FROM, Load, LoadState},
    simulation, steps,
    time::elapsed,
    watch::Watch,
};

/// The number of regions, of which two survive.
pub(super) const REGIONS: usize = 5;
/// The revocations per second of all regions together. The logs of the survivors end at different
/// entries, because the regions are lost while they revoke.
const LOAD: Load = Load { regions: REGIONS, per_second: 100, seconds: 10, logouts: false };
/// The duration of a world. The last machine has its power back 40 s earlier.
const END: Duration = Duration::from_secs(140);
/// Pause of an operator between two commands, in milliseconds.
const PAUSE_MS: (u64, u64) = (500, 3_000);

/// The survivors, and what their operators have told each other.
#[derive(Debug)]
pub(super) struct Survivors {
    /// The time from which on no lost node runs.
    from: Duration,
    places: [usize; 2],
    lost: Vec<NodeId>,
    /// The end of each survivor's log.
    ends: Mutex<BTreeMap<NodeId, LogEnd>>,
    ballots: Mutex<BTreeMap<NodeId, BallotFile>>,
    /// The genesis of each federation that was founded.
    founded: Mutex<BTreeSet<Digest>>,
}

/// Runs a world.
pub(super) fn run(plan: &Plan) -> Result<Outcome, WorldError> {
    let mut draws = SmallRng::seed_from_u64(plan.seed);
    let client = SecretClient::generate("gateway").map_err(WorldError::prepared)?;
    let directory = super::directory()?;
    let layout = Layout::new(REGIONS, REGIONS);
    let regions = form(directory.path(), plan.seed, layout, &client, OnStale::Refuse)?;
    steps::break_all(plan.mutant.as_deref())?;

    let first = draws.random_range(0..REGIONS);
    let places = [first, (first + draws.random_range(1..REGIONS)) % REGIONS];
    let lost: Vec<usize> = (0..REGIONS).filter(|place| !places.contains(place)).collect();
    let from = BUSY_FROM + millis(&mut draws, 500, 3_000);
    let faults = faults(&mut draws, places, &lost, from);
    let kept = faults.into_iter().enumerate().filter(|(place, _)| !plan.without.contains(place));
    let faults: Vec<PlannedFault> = kept.map(|(_, planned)| planned).collect();
    let survivors = Survivors {
        from,
        places,
        lost: lost
            .iter()
            .filter_map(|place| regions.get(*place))
            .map(id)
            .collect::<Result<_, _>>()?,
        ends: Mutex::default(),
        ballots: Mutex::default(),
        founded: Mutex::default(),
    };
    let shared = WorldState::new(client, &regions, Some(LoadState::new(LOAD)), lost)?;
    let mut world = World {
        simulation: simulation(plan.seed),
        lost: Vec::new(),
        regions,
        shared: Arc::new(WorldState {
            survivors: Some(survivors),
            faults: faults.into(),
            ..shared
        }),
        draws,
        watch: Watch::default(),
        until: END,
        deposed: None,
        back_soon: Vec::new(),
    };
    put_nodes(&mut world.simulation, &world.regions, &world.shared, plan.seed, END);
    world.simulation.client("end", async {
        tokio::time::sleep(END).await;
        Ok(())
    });
    world.live()
}

/// Draws a time between two numbers of milliseconds.
fn millis(draws: &mut SmallRng, least: u64, most: u64) -> Duration {
    Duration::from_millis(draws.random_range(least..most))
}

fn id(region: &Arc<Region>) -> Result<NodeId, WorldError> {
    node_id(&region.configured()?).map_err(WorldError::prepared)
}

/// Returns the power failures: one without an end for each lost region, and up to three for each
/// survivor.
fn faults(
    draws: &mut SmallRng,
    survivors: [usize; 2],
    lost: &[usize],
    from: Duration,
) -> Vec<PlannedFault> {
    let crash = |region, from, until| PlannedFault { fault: Fault::Crash { region }, from, until };
    let mut faults = Vec::new();
    for region in lost {
        faults.push(crash(*region, from - millis(draws, 2, 200), Duration::MAX));
    }
    for region in survivors {
        let mut at = from + millis(draws, 100, 2_000);
        for _ in 0..draws.random_range(1..4_u32) {
            let until = at + millis(draws, 500, 2_500);
            faults.push(crash(region, at, until));
            at = until + millis(draws, 1_000, 9_000);
        }
    }
    faults
}

impl Survivors {
    /// Recovers the federation, as the operator of one survivor. Returns when the node may be
    /// started.
    pub(super) async fn recover(
        &self,
        region: &Arc<Region>,
        shared: &WorldState,
        seed: u64,
    ) -> Result<(), WorldError> {
        let mut draws = SmallRng::seed_from_u64(seed);
        while elapsed() >= self.from {
            tokio::time::sleep(millis(&mut draws, PAUSE_MS.0, PAUSE_MS.1)).await;
            let machine =
                SimulatedHost::new(region, &shared.provider, &shared.wire, draws.random());
            let acting = self.act(&machine, region, shared, draws.random());
            if Box::pin(acting).await? {
                break;
            }
        }
        Ok(())
    }

    /// Runs `recover` once: either to found the next epoch, or to yield to the other
    /// survivor. Returns whether the node may be started.
    async fn act(
        &self,
        machine: &SimulatedHost,
        region: &Region,
        shared: &WorldState,
        founds: bool,
    ) -> Result<bool, WorldError> {
        let name = region.site.name;
        let trace = &shared.trace;
        let refused = |what: &str, error: &dyn Display| {
            // The path of the directory differs between runs.
            let error = error.to_string().replace(&region.directory.display().to_string(), name);
            trace.note(format_args!("{name} operator: {what} refused: {error}"));
        };
        let configured = region.configured()?;
        let survivor = match Survivor::open(machine, &configured) {
            Ok(survivor) => survivor,
            Err(error) => {
                refused("recovery", &error);
                return Ok(true);
            }
        };
        if survivor.ledger().id().is_none() {
            // The node has followed into the next epoch, and has no ledger yet.
            return Ok(true);
        }
        if survivor.ledger().id().is_some_and(|id| id.epoch > 0) {
            lock(&self.founded).insert(survivor.ledger().genesis());
            return Ok(true);
        }
        let own = survivor.node();
        let has_looked = lock(&self.ends).contains_key(&own);
        let survivor = if has_looked {
            survivor
        } else {
            // The first command has no options. It must find nothing lost here, and turn to the quorum.
            drop(survivor);
            let expected = RecoveryAction::CheckQuorum;
            let command = RecoverCommand { expected, ..RecoverCommand::default() };
            Box::pin(recover(machine, region, trace, &command))
                .await
                .map_err(WorldError::prepared)?;
            Survivor::open(machine, &configured).map_err(WorldError::prepared)?
        };
        let running = shared.running().nodes.clone();
        let reached: BTreeSet<NodeId> =
            running.values().map(|node| node.own().node).chain([own]).collect();
        let registered = BTreeMap::new();
        let facts = survivor.facts(&registered, &reached);
        let other = {
            let mut ends = lock(&self.ends);
            ends.insert(own, facts.end());
            ends.iter().map(|(node, end)| (*node, *end)).find(|(node, _)| *node != own)
        };
        if founds {
            let ballots: Vec<BallotFile> = lock(&self.ballots).values().cloned().collect();
            let mandate = match facts.may_found(&ballots, &self.lost) {
                Ok(mandate) => mandate,
                Err(error) => {
                    refused("next epoch", &error);
                    return Ok(false);
                }
            };
            let next = Box::pin(survivor.found_next_epoch(&mandate))
                .await
                .map_err(WorldError::prepared)?;
            lock(&self.founded).insert(next.genesis);
            trace.note(format_args!("{name} operator: next epoch founded"));
            trace.count("epoch founded");
            return Ok(true);
        }
        let Some((to, end)) = other else { return Ok(false) };
        match facts.may_yield(to, end) {
            Ok(yielding) => {
                let path = survivor.yield_epoch(yielding).map_err(WorldError::prepared)?;
                let ballot = BallotFile { name: name.to_owned(), frame: fs::read(path)? };
                lock(&self.ballots).insert(own, ballot);
                trace.note(format_args!("{name} operator: yielded"));
                trace.count("ballot");
                Ok(true)
            }
            Err(error) => {
                refused("ballot", &error);
                Ok(false)
            }
        }
    }

    /// Checks the survivors at the end of the world.
    pub(super) fn check(&self, nodes: &BTreeMap<usize, Arc<Consensus>>) -> Option<String> {
        let takes_part = |place: &&usize| {
            nodes.get(*place).is_some_and(|node| {
                let ledger = node.ledger();
                node.present_leader().is_some()
                    && ledger.id().is_some_and(|id| id.epoch > 0)
                    && ledger.member(node.own().node).is_some()
            })
        };
        let taking_part = self.places.iter().filter(takes_part).count();
        one_federation::check(lock(&self.founded).len(), taking_part)
    }
}
