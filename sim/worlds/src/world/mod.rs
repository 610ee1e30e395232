//! Simulated worlds: complete nodes of the product on simulated machines, with a network, disks,
//! clocks, databases and key stores that fail. One seed always produces the same history.
//!
//! A process runs only one world, because libraries keep state in the process that would change a
//! second world.

mod address;
mod admin;
mod approvals;
mod console;
mod database;
mod disk;
mod failovers;
mod faults;
mod formation;
mod gateway;
mod guarantees;
mod history;
mod invariants;
mod keys;
mod kind;
mod loss;
mod machine;
mod network;
mod operations;
mod operator;
mod process;
mod provider;
mod recover;
mod region;
mod replacement;
mod scale;
mod setup;
mod sites;
mod steps;
#[cfg(test)]
mod stop_test;
mod survivors;
mod time;
mod tokens;
mod trace;
mod turns;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use exequatur_consensus::consensus::Consensus;
use exequatur_lab::load::request::SecretClient;
use exequatur_ledger::freshness::ViewCompleteness;
use exequatur_server::node::Node;
use exequatur_verify::jose::base64url;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use turmoil::Sim;

use self::{
    address::OneAddress,
    console::Console,
    failovers::Failovers,
    faults::{Order, PlannedFault},
    formation::form,
    gateway::Gateway,
    guarantees::Guarantees,
    invariants::{final_heads::FINAL_WITHIN, keys_awaited, one_federation},
    kind::Traits,
    loss::Loss,
    machine::SimulatedHost,
    network::Wire,
    operations::{Operations, Operators},
    provider::Provider,
    region::{OnStale, Region},
    replacement::Replacement,
    setup::{directory, put_nodes, simulation, simulation_with_tick},
    steps::Steps,
    survivors::Survivors,
    time::{ClockOffsets, SeededEntropy},
    tokens::Tokens,
    trace::Trace,
    watch::Watch,
};
use crate::lock;

pub(crate) use self::{
    invariants::{ALL as INVARIANTS, Invariant},
    kind::Kind,
    scale::{Load, ScaleReport, measure},
    sites::{SITES, Site},
    time::elapsed,
    trace::Violation,
};

#[cfg(not(any(tokio_unstable, doc)))]
compile_error!(
    "the simulator seeds tokio, which needs `--cfg tokio_unstable`: .cargo/config.toml sets it, and a \
     RUSTFLAGS in the environment replaces that file's: unset it, or add the flag"
);

/// Duration of one step of the simulation.
const TICK: Duration = Duration::from_millis(2);
/// The same in a world that lasts for many minutes. Most of a world's cost is that of its steps.
const LONG_TICK: Duration = Duration::from_millis(20);
/// Interval between two checks of every node. It grows with the duration of a step.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time from the end of the last fault until everything must work again. A region that never served
/// needs three decisions for its key, and pauses for ten seconds after each refusal.
const RECOVERY: Duration = Duration::from_secs(36);
/// Time after the recovery until status lists must mark all revoked tokens. Lists are published
/// every 3 s, and checked after the introspection of the revoked tokens.
const LISTED: Duration = Duration::from_secs(12);
/// Delay until a process that ended is started again, as by a supervisor.
const RESTART: Duration = Duration::from_secs(1);
/// The time at which every disk is copied.
const BACKUP_AT: Duration = Duration::from_secs(6);

/// One world to run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// The kind of the world.
    pub(crate) kind: Kind,
    /// The seed of all random values.
    pub(crate) seed: u64,
    /// The duration of client requests and faults, in simulated seconds. After that, all regions
    /// must recover.
    pub(crate) seconds: u64,
    /// The defect that is injected into every node (`exequatur_platform::failpoints`).
    pub(crate) mutant: Option<String>,
    /// The omitted faults, by their index in the seed's list.
    pub(crate) without: Vec<usize>,
}

/// The result of a world.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) violations: Vec<Violation>,
    /// The number of regions.
    pub(crate) regions: usize,
    /// The number of operations and results, by name.
    pub(crate) operations: BTreeMap<&'static str, u64>,
    /// The number of faults, by name.
    pub(crate) faults: BTreeMap<&'static str, u64>,
    /// The text of the trace.
    pub(crate) trace: String,
    /// The SHA-256 digest of the trace.
    pub(crate) digest: String,
    /// The duration of the world, in simulated time.
    pub(crate) simulated: Duration,
}

/// The reason why a world did not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WorldError {
    /// A file could not be read or written.
    #[error("cannot read or write a file of the simulated world: {0}")]
    Io(#[from] io::Error),
    /// The regions or their clients could not be set up.
    #[error("{0}")]
    Prepared(String),
    /// The simulation itself failed.
    #[error("the simulation failed: {0}")]
    Simulation(String),
}

impl WorldError {
    pub(crate) fn prepared(error: impl Display) -> Self {
        Self::Prepared(error.to_string())
    }
}

/// The state that all parts of a world share.
struct WorldState {
    trace: Trace,
    tokens: Tokens,
    failovers: Failovers,
    client: SecretClient,
    provider: Arc<Provider>,
    wire: Arc<Wire>,
    /// The faults. The operators of a world add some, and end others early.
    faults: Mutex<Vec<PlannedFault>>,
    /// The state of a world with operators.
    operations: Option<Arc<Operations>>,
    /// The number of regions with users.
    regions: usize,
    /// The region of each machine.
    homes: Vec<usize>,
    /// The name of each machine.
    hosts: Vec<&'static str>,
    /// The number of requests that were sent to regions with several machines.
    balanced: AtomicUsize,
    traits: Traits,
    steps: Arc<Steps>,
    /// The time at which each region starts that has not joined before the world begins.
    joins_at: BTreeMap<usize, Duration>,
    approvals: approvals::Approvals,
    /// The load in a world without clients.
    load: Option<scale::LoadState>,
    /// The pending operator commands, by region.
    orders: Mutex<Vec<(usize, Order)>>,
    /// Regions that need not recover in the end.
    lost: Vec<usize>,
    /// The survivors in a world whose majority is lost.
    survivors: Option<Survivors>,
    /// The observations in a world in which one machine replaces another.
    replacement: Mutex<Replacement>,
    /// Regions whose evacuation was proposed. The proposal may take effect late.
    may_leave: Mutex<BTreeSet<usize>>,
    /// The clocks of each machine.
    clocks: Vec<Arc<ClockOffsets>>,
    running: Mutex<RunningNodes>,
    console: Console,
}

/// Returns the time up to which a node knows all revocations, since the world began.
type KnownUntilFn = dyn Fn() -> Option<Duration> + Send + Sync;

#[derive(Default)]
struct RunningNodes {
    /// The running nodes, by machine.
    nodes: BTreeMap<usize, Arc<Consensus>>,
    /// The function of each machine's last node.
    known_until: BTreeMap<usize, Arc<KnownUntilFn>>,
    /// The number of starts of each machine's node.
    starts: BTreeMap<usize, u64>,
    /// Machines whose process ended by itself, and the time.
    ended: Vec<(usize, Duration)>,
    /// The last time at which a leader was in contact with a majority.
    led: Option<Duration>,
}

impl WorldState {
    fn new(
        client: SecretClient,
        regions: &[Arc<Region>],
        load: Option<scale::LoadState>,
        lost: Vec<usize>,
    ) -> Result<Self, WorldError> {
        Ok(Self {
            trace: Trace::default(),
            tokens: Tokens::default(),
            failovers: Failovers::new(regions, &[]),
            client,
            provider: Arc::new(Provider::new().map_err(WorldError::prepared)?),
            wire: Arc::default(),
            regions: regions
                .iter()
                .enumerate()
                .filter(|(place, r)| r.home == *place && !r.is_tiebreaker)
                .count(),
            faults: Mutex::default(),
            operations: None,
            homes: regions.iter().map(|region| region.home).collect(),
            hosts: regions.iter().map(|region| region.host).collect(),
            balanced: AtomicUsize::new(0),
            traits: Traits::default(),
            steps: Arc::default(),
            joins_at: BTreeMap::new(),
            approvals: approvals::Approvals::default(),
            load,
            orders: Mutex::default(),
            lost,
            survivors: None,
            replacement: Mutex::default(),
            may_leave: Mutex::default(),
            clocks: regions.iter().map(|region| Arc::clone(&region.clock)).collect(),
            running: Mutex::default(),
            console: Console::default(),
        })
    }

    fn running(&self) -> MutexGuard<'_, RunningNodes> {
        lock(&self.running)
    }

    /// Returns the name of a machine.
    fn host(&self, machine: usize) -> &'static str {
        self.hosts.get(machine).copied().unwrap_or_default()
    }

    /// Returns whether a region may have issued tokens that had expired already.
    fn may_issue_expired(&self, region: usize) -> bool {
        let machines = faults::behind_together(&lock(&self.faults), elapsed());
        machines.iter().any(|machine| self.homes.get(*machine) == Some(&region))
    }

    /// Returns the machine that gets the next request to a region. Like a load balancer, it chooses
    /// among the machines whose node runs.
    fn machine_of(&self, region: usize) -> usize {
        let machines = self.homes.iter().enumerate().filter(|(_, home)| **home == region);
        let machines: Vec<usize> = machines.map(|(place, _)| place).collect();
        if machines.len() < 2 {
            return region;
        }
        let running = self.running();
        let machines: Vec<usize> =
            machines.into_iter().filter(|place| running.nodes.contains_key(place)).collect();
        let turn = self.balanced.fetch_add(1, Ordering::Relaxed);
        machines.get(turn % machines.len().max(1)).copied().unwrap_or(region)
    }

    /// Returns the machines of a region whose node runs.
    fn running_in(&self, region: usize) -> Vec<usize> {
        let is_there = |place: &usize| self.homes.get(*place) == Some(&region);
        self.running().nodes.keys().copied().filter(is_there).collect()
    }

    /// Returns the time up to which the view of a machine's node is complete.
    fn known_until(&self, place: usize) -> Option<Duration> {
        let known_until = self.running().known_until.get(&place).cloned();
        known_until.and_then(|until| until())
    }

    /// Records that the node of a machine serves.
    fn serves(&self, region: usize, node: &Node<SimulatedHost>) {
        let facts = node.view_facts();
        let known_until = move || match facts().as_of {
            ViewCompleteness::Probe(sent) => Some(time::since_beginning(sent)),
            ViewCompleteness::Alone | ViewCompleteness::Unheld | ViewCompleteness::Never => None,
        };
        let mut running = self.running();
        running.known_until.insert(region, Arc::new(known_until));
        running.nodes.insert(region, node.consensus());
    }

    /// Records that the process of a machine's node has ended by itself.
    fn ended(&self, region: usize) {
        let mut running = self.running();
        running.nodes.remove(&region);
        running.ended.push((region, elapsed()));
        self.failovers.note_end(region, elapsed());
    }
}

/// Runs a world.
pub(crate) fn run(plan: &Plan) -> Result<Outcome, WorldError> {
    if plan.kind == Kind::MajorityLost {
        return survivors::run(plan);
    }
    let mut draws = SmallRng::seed_from_u64(plan.seed);
    let mut layout = plan.kind.layout(&mut draws);
    let loss = plan.kind.traits().recovers.then_some(Loss::of_seed(plan.seed));
    if loss == Some(Loss::OneDisk) {
        layout.machines = 3;
    }
    let snapshots_often: bool = draws.random();
    // With `local`, a node may continue to accept tokens that another node of its region has
    // revoked.
    let on_stale = if draws.random() && layout.homes().count() == layout.all_regions() {
        OnStale::Local
    } else {
        OnStale::Refuse
    };
    let client = SecretClient::draw("gateway", &SeededEntropy::new(plan.seed));
    let client = client.map_err(WorldError::prepared)?;
    let directory = directory()?;
    let regions = form(directory.path(), plan.seed, layout, &client, on_stale)?;
    steps::break_all(plan.mutant.as_deref())?;
    if snapshots_often {
        steps::snapshots_often()?;
    }
    let until = Duration::from_secs(plan.seconds);
    let planned = plan.kind.faults(draws.random(), layout, until);
    let kept = planned.into_iter().enumerate().filter(|(place, _)| !plan.without.contains(place));
    let faults: Vec<PlannedFault> = kept.map(|(_, planned)| planned).collect();
    let shared = WorldState::new(client, &regions, None, faults::lost(&faults))?;
    let traits = plan.kind.traits();
    let failovers = Failovers::new(&regions, &faults);
    let tokens = Tokens::new(traits.fails_over);
    let late = layout.joined..layout.regions;
    let joins_at = late.map(|region| (region, plan.kind.joins_at(&mut draws))).collect();
    let operations = layout
        .has_operators
        .then(|| Arc::new(Operations::new(layout, on_stale, plan.kind.incident(), loss)));
    let faults = faults.into();
    let shared =
        Arc::new(WorldState { tokens, failovers, traits, joins_at, faults, operations, ..shared });
    let mut world = World {
        simulation: simulation_with_tick(plan.seed, traits.tick()),
        lost: Vec::new(),
        regions,
        shared,
        draws,
        watch: Watch::default(),
        until,
        deposed: None,
        back_soon: Vec::new(),
    };
    world.trace(format_args!("{layout:?}, {on_stale:?}"));
    world.populate(plan.seed);
    world.live()
}

struct World {
    simulation: Sim<'static>,
    /// The regions whose machines must not start, once for each fault that says so.
    lost: Vec<usize>,
    regions: Vec<Arc<Region>>,
    shared: Arc<WorldState>,
    draws: SmallRng,
    watch: Watch,
    until: Duration,
    /// The leader that a fault has disconnected from the other regions.
    deposed: Option<usize>,
    /// Regions that start again, and the time.
    back_soon: Vec<(usize, Duration)>,
}

impl World {
    fn trace(&self, what: std::fmt::Arguments<'_>) {
        self.shared.trace.note_at(self.simulation.elapsed(), what);
    }

    fn name(&self, machine: usize) -> &'static str {
        self.shared.host(machine)
    }

    /// Adds nodes and clients to the simulation.
    fn populate(&mut self, seed: u64) {
        put_nodes(&mut self.simulation, &self.regions, &self.shared, seed, self.until);
        if self.shared.traits.is_quiet {
            let end = self.until + RECOVERY;
            self.simulation.client("end", async move {
                tokio::time::sleep(end).await;
                Ok(())
            });
            return;
        }
        if self.shared.traits.has_balancers {
            let world = OneAddress::new(Arc::clone(&self.shared), self.regions.clone(), self.until);
            self.simulation.client("address", async move { Ok(Box::pin(world.run(seed)).await?) });
            return;
        }
        if self.shared.traits.has_guarantees {
            let world = Guarantees::new(Arc::clone(&self.shared), self.regions.clone(), self.until);
            self.simulation
                .client("guarantees", async move { Ok(Box::pin(world.run(seed)).await?) });
            return;
        }
        if let Some(state) = self.shared.operations.clone() {
            let shared = Arc::clone(&self.shared);
            let machines = self.regions.clone();
            let operators = Operators { state, shared, machines, until: self.until };
            self.simulation
                .client("operators", async move { Ok(Box::pin(operators.run(!seed)).await?) });
        }
        for place in 0..self.shared.regions {
            let gateway = Gateway {
                region: place,
                shared: Arc::clone(&self.shared),
                seed: seed ^ ((place as u64 + 1) << 40),
                until: self.until,
            };
            let deadline = self.until + RECOVERY;
            self.simulation.client(format!("clients-{}", self.name(place)), async move {
                Ok(process::clients(gateway, deadline).await?)
            });
        }
    }

    /// Runs the simulation until every client has finished.
    fn live(mut self) -> Result<Outcome, WorldError> {
        let tick = self.shared.traits.tick();
        let look_every = LOOK_EVERY.mul_f64(tick.div_duration_f64(TICK));
        let mut look = Duration::ZERO;
        loop {
            let now = self.simulation.elapsed();
            self.turn(now)?;
            self.supervise(now);
            if now >= BACKUP_AT && now < BACKUP_AT + tick {
                self.back_up()?;
            }
            if now >= look {
                self.poll(now);
                look = now + look_every;
            }
            let done = self.simulation.step();
            if done.map_err(|error| WorldError::Simulation(error.to_string()))? {
                break;
            }
        }
        let now = self.simulation.elapsed();
        let shared = &self.shared;
        let nodes = shared.running().nodes.clone();
        watch::audit(&self.regions, &nodes, shared, now);
        shared.tokens.examine(now, &shared.trace);
        if let Some(operations) = &shared.operations {
            operations.examine(shared);
        }
        watch::residency(&self.regions, shared, now);
        self.watch.end(&self.regions, &nodes, shared, now);
        if let Some(seen) = shared.survivors.as_ref().and_then(|all| all.check(&nodes)) {
            shared.trace.violated(&one_federation::IS, now, seen);
        }
        let trace = &shared.trace;
        Ok(Outcome {
            violations: trace.violations(),
            regions: shared.homes.iter().max().map_or(0, |last| last + 1),
            operations: trace.operations(),
            faults: trace.faults(),
            trace: trace.text(),
            digest: trace.digest(),
            simulated: now,
        })
    }

    fn poll(&mut self, now: Duration) {
        let (nodes, starts, known_until, led) = {
            let RunningNodes { nodes, starts, known_until, led, .. } = &*self.shared.running();
            (nodes.clone(), starts.clone(), known_until.clone(), *led)
        };
        for (region, consensus) in &nodes {
            let start = starts.get(region).copied().unwrap_or_default();
            let until = known_until.get(region).and_then(|until| until());
            let trace = &self.shared.trace;
            self.watch.poll(*region, start, consensus, until, trace, now);
            // The keys of a lost key store stay active beside the new ones.
            if !self.shared.traits.recovers
                && let Some(seen) = keys_awaited::check(&consensus.ledger(), |kid| {
                    self.shared.tokens.is_key_stolen(&base64url(kid.bytes()))
                })
            {
                trace.violated(&keys_awaited::IS, now, seen);
            }
            if let Some(machine) = self.regions.get(*region) {
                self.watch.check_disk(*region, start, machine, consensus, trace, now);
            }
        }
        if let Some(operations) = &self.shared.operations {
            operations.poll(&self.shared, now);
        }
        if self.shared.traits.has_majority && now < self.until {
            self.watch.check_leader(led, &self.shared.trace, now);
        }
        let calm_from = self.until.saturating_sub(FINAL_WITHIN);
        if self.shared.traits.has_witnesses
            && lock(&self.shared.faults).iter().all(|planned| planned.until <= calm_from)
            && (calm_from..calm_from + LOOK_EVERY).contains(&now)
        {
            self.watch.expect_final_heads(&nodes);
        }
    }
}
