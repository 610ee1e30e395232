//! Worlds in which clients and services know only the address of one region, which has two [balancers] and
//! two stand-ins.
//!
//! An [operator] moves that region's users to a stand-in and back, by commands and by faults. Meanwhile
//! [clients] get and revoke [tokens], and [services] verify them. The [key sets](key_sets) and the answers about
//! tokens are also read at each side directly, because a balancer shows only one side at a time.
//!
//! The invariants judge by the [duties] in the ledger, and by the simulated key stores, which tell who owns a
//! key and when it was made.

mod balancers;
mod clients;
mod duties;
mod key_sets;
mod operator;
mod services;
mod tokens;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};

use exequatur_dev::kit::routing::Check;
use exequatur_lab::load::request::in_place_of;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::sleep;

use self::{
    balancers::Probe,
    duties::Duties,
    key_sets::KnownKey,
    services::StockVerifier,
    tokens::{Cutoff, IssuedToken},
};
pub(super) use self::{clients::Attempt, duties::Duty};
use super::{
    LONG_TICK, WorldError, WorldState,
    gateway::{Answer, host, name, send},
    region::Region,
    time::elapsed,
};

/// The region whose address clients know.
const HOME: usize = 0;
/// Its stand-ins. The second one also stands in for the first.
const STAND_INS: [usize; 2] = [1, 2];
/// The pause between two requests of each client while the world only waits for time to pass.
const IDLE_PAUSE: Duration = Duration::from_secs(10);
/// The time for which a world goes on after a violation, so that its trace shows what follows.
const AFTER_VIOLATION: Duration = Duration::from_secs(3);

/// The balancers, clients, services and operators of a world. They outlive the crashes of all machines.
pub(super) struct OneAddress {
    shared: Arc<WorldState>,
    machines: Vec<Arc<Region>>,
    /// The time after which the operator begins no further random failover.
    until: Duration,
    /// `true` while the world only waits for time to pass.
    is_idle: Cell<bool>,
    duties: RefCell<Duties>,
    /// The result of each balancer's last check of each address.
    checks: RefCell<BTreeMap<(usize, Probe), Check>>,
    /// The number of requests to the address.
    turn: Cell<usize>,
    /// The requests for a token through each balancer.
    attempts: RefCell<[Vec<Attempt>; 2]>,
    /// The times at which commands began that take users from the home region.
    commands: RefCell<Vec<Duration>>,
    tokens: RefCell<Vec<IssuedToken>>,
    cutoffs: RefCell<Vec<Cutoff>>,
    /// The keys that have appeared in a token or a key set, by `kid`.
    keys: RefCell<BTreeMap<String, KnownKey>>,
    /// The service that fetches keys by a timer.
    timed: StockVerifier,
    /// The service that fetches keys only for an unknown `kid`.
    lazy: StockVerifier,
}

/// The answer of a node, with what that node knew when it was asked.
struct Reply {
    machine: usize,
    asked: Duration,
    /// The time up to which its view was complete.
    known_until: Option<Duration>,
    status: u16,
    body: Vec<u8>,
}

impl OneAddress {
    pub(super) fn new(
        shared: Arc<WorldState>,
        machines: Vec<Arc<Region>>,
        until: Duration,
    ) -> Self {
        Self {
            shared,
            machines,
            until,
            is_idle: Cell::new(false),
            duties: RefCell::default(),
            checks: RefCell::default(),
            turn: Cell::new(0),
            attempts: RefCell::default(),
            commands: RefCell::default(),
            tokens: RefCell::default(),
            cutoffs: RefCell::default(),
            keys: RefCell::default(),
            timed: StockVerifier::default(),
            lazy: StockVerifier::default(),
        }
    }

    /// Runs the world until the operator has finished, or an invariant is violated.
    pub(super) async fn run(self, seed: u64) -> Result<(), WorldError> {
        let mut draws = SmallRng::seed_from_u64(!seed);
        let mut fork = || SmallRng::seed_from_u64(draws.random());
        let operator = Box::pin(self.operate(seed, fork()));
        let revocations = Box::pin(self.revoke_tokens(fork()));
        let introspections = Box::pin(self.introspect_tokens(fork()));
        tokio::select! {
            biased;
            done = operator => done?,
            () = self.watch_ledger() => return Ok(()),
            never = Box::pin(self.run_balancers()) => match never {},
            Err(error) = Box::pin(self.exchange_tokens(0)) => return Err(error),
            Err(error) = Box::pin(self.exchange_tokens(1)) => return Err(error),
            Err(error) = Box::pin(self.refresh_logins()) => return Err(error),
            Err(error) = Box::pin(self.repeat_assertions()) => return Err(error),
            Err(error) = revocations => return Err(error),
            never = introspections => match never {},
            Err(error) = Box::pin(self.read_key_sets()) => return Err(error),
            never = Box::pin(self.run_stock_verifiers()) => match never {},
            never = Box::pin(self.run_library()) => match never {},
        }
        self.check_returns();
        self.check_records();
        Ok(())
    }

    /// Follows the ledger, and returns soon after the first violation. These worlds are long, and the rest would
    /// mostly repeat it.
    async fn watch_ledger(&self) {
        while self.shared.trace.violations().is_empty() {
            self.follow_ledger();
            self.pause(2 * LONG_TICK).await;
        }
        sleep(AFTER_VIOLATION).await;
    }

    /// Waits for `pause`, or for longer while the world is idle.
    async fn pause(&self, pause: Duration) {
        let end = elapsed() + IDLE_PAUSE;
        sleep(pause).await;
        while self.is_idle.get() && elapsed() < end {
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn machine(&self, place: usize) -> Result<&Arc<Region>, WorldError> {
        self.machines.get(place).ok_or_else(|| WorldError::prepared("no such machine"))
    }

    fn region_of(&self, machine: usize) -> usize {
        self.shared.homes.get(machine).copied().unwrap_or_default()
    }

    fn machines_of(&self, region: usize) -> Vec<usize> {
        (0..self.machines.len()).filter(|place| self.region_of(*place) == region).collect()
    }

    /// Sends a request for the issuer of `home` to a machine of that region or of a stand-in, past the
    /// balancers.
    async fn ask_for(&self, home: usize, machine: usize, request: &[u8]) -> Option<Reply> {
        let request = forwarded(home, self.region_of(machine), request);
        let asked = elapsed();
        let known_until = self.shared.known_until(machine);
        let Answer { status, body, .. } = send(&self.shared, machine, &request).await.ok()?;
        Some(Reply { machine, asked, known_until, status, body })
    }

    /// Returns a running machine of the home region and one of the stand-in that serves, as far as there are
    /// any.
    fn both_sides(&self) -> Vec<usize> {
        let regions = [HOME].into_iter().chain(self.stand_in_of(HOME));
        let running = regions.filter(|region| !self.shared.running_in(*region).is_empty());
        running.map(|region| self.shared.machine_of(region)).collect()
    }
}

/// Returns a request for the issuer of `home` in the form for `region`. A stand-in needs its prefix, and its own
/// name in `Host`.
fn forwarded(home: usize, region: usize, request: &[u8]) -> Vec<u8> {
    if region == home {
        return request.to_vec();
    }
    let request = String::from_utf8_lossy(request).replacen(&host(home), &host(region), 1);
    in_place_of(name(home), request.as_bytes())
}
