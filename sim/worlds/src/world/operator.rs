//! The operator of a region, who revokes users and their sessions, transfers leadership, requests
//! snapshots, and takes the region out of service, also during faults.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::CallError;
use exequatur_consensus::consensus::Consensus;
use exequatur_core::time::Ttl;
use exequatur_ledger::{
    RegionState,
    drill::{Drill, DrillPlan},
};
use exequatur_server::admin::{
    drills::BeginDrill,
    failover::{self, Evacuation, Return, StandInChoice},
    nodes::{TransferLeader, WriteSnapshot},
    revocations::{RevokeSession, RevokeSubject},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    WorldError, WorldState,
    admin::{personal, region_id},
    faults::Order,
    lock,
    provider::{PEOPLE, PROVIDER_NAME, markers},
    region::Region,
    scale,
    sites::neighbour,
    time::elapsed,
    tokens::{LogoutRecord, RevocationExtent, TokenIndex},
};

/// Pause between two actions, in milliseconds.
const PAUSE_MS: (u64, u64) = (2_000, 9_000);
/// Interval at which the operator looks for orders.
const HEARS_WITHIN: Duration = Duration::from_millis(250);
/// Time for which a command waits for a region to agree to its return.
const RETURN_WAIT: Ttl = Ttl::from_seconds(5);
/// Number of log entries that a leader without followers writes.
const ENTRIES: u64 = 8;
/// Time after which the next of these entries is written, without an answer for the last one.
const ENTRY_EVERY: Duration = Duration::from_millis(10);

/// The operator of one machine.
pub(crate) struct MachineOperator {
    /// The index of the machine.
    pub(crate) place: usize,
    /// The index of its region.
    pub(crate) region: usize,
    pub(crate) regions: Vec<Arc<Region>>,
    pub(crate) shared: Arc<WorldState>,
    /// The machine, whose admin API gets all commands.
    machine: Arc<Region>,
    /// Shows the right moment for a command, and takes the loads that no command can cause.
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) seed: u64,
    /// The time from which on the operator only returns regions to service.
    pub(crate) until: Duration,
}

impl MachineOperator {
    pub(crate) fn new(
        consensus: Arc<Consensus>,
        place: usize,
        regions: Vec<Arc<Region>>,
        shared: Arc<WorldState>,
        seed: u64,
        until: Duration,
    ) -> Result<Self, WorldError> {
        let machine = regions.get(place).cloned();
        let machine = machine.ok_or_else(|| WorldError::prepared("an operator has no machine"))?;
        Ok(Self { place, region: machine.home, regions, shared, machine, consensus, seed, until })
    }

    /// Works until the node ends.
    pub(crate) async fn run(self) -> Result<Infallible, WorldError> {
        if let Some(load) = &self.shared.load {
            return load.run(&self).await;
        }
        let mut draws = SmallRng::seed_from_u64(self.seed);
        loop {
            let pause = Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1));
            match self.rest(pause).await {
                Some(Order::EndKey) => self.end_key().await?,
                Some(Order::Evacuate) => self.evacuate().await?,
                Some(Order::Write) => self.write_alone().await,
                Some(Order::Snapshot) => self.snapshot().await,
                Some(Order::HandOver) => self.hand_over_from_here().await,
                None => {}
            }
            if self.shared.traits.is_quiet {
                continue;
            }
            let act = if elapsed() < self.until { draws.random_range(0..100_u32) } else { 100 };
            let is_last = self.region + 1 == self.shared.regions;
            match act {
                // The region that has rejected a change leaves service most often, and no other does.
                30..100 if self.shared.traits.rejects_changes && is_last => {
                    self.drill(&mut draws).await?;
                }
                55..90 if self.shared.traits.rejects_changes => {}
                0..36 => self.revoke(&mut draws).await?,
                36..55 => self.hand_over().await,
                55..90 if self.shared.traits.has_stand_ins => self.drill(&mut draws).await?,
                55..74 => self.snapshot().await,
                74..81 => self.evacuate().await?,
                81..86 => self.drill(&mut draws).await?,
                86..92 => self.end_key().await?,
                _ => self.propose_returns().await?,
            }
        }
    }

    /// Waits for `pause`, or until there is an order.
    async fn rest(&self, pause: Duration) -> Option<Order> {
        let end = elapsed() + pause;
        while elapsed() < end {
            tokio::time::sleep(HEARS_WITHIN).await;
            let mut orders = lock(&self.shared.orders);
            if let Some(place) = orders.iter().position(|(machine, _)| *machine == self.place) {
                return Some(orders.remove(place).1);
            }
        }
        None
    }

    fn note<T>(&self, what: &'static str, done: &Result<T, CallError>) {
        self.machine.note(&self.shared.trace, what, done);
    }

    async fn snapshot(&self) {
        self.note("snapshot", &self.machine.send(&WriteSnapshot {}).await);
    }

    async fn hand_over(&self) {
        self.note("hand-over", &self.machine.send(&TransferLeader { to: None }).await);
    }

    /// Revokes all tokens of a user, or one of the user's sessions.
    async fn revoke(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let tokens = &self.shared.tokens;
        let number = draws.random_range(0..PEOPLE);
        let person = (self.region, number);
        tokens.sentence(person);
        let mut session = None;
        let (value, concerned): (String, Vec<TokenIndex>) = if draws.random() {
            let [subject, ..] = markers(&self.machine.site, number);
            (subject, tokens.for_person(person))
        } else {
            let all = tokens.for_person(person);
            let Some(token) = all.get(draws.random_range(0..all.len().max(1))) else {
                return Ok(());
            };
            let ended = tokens.session(*token).unwrap_or_default();
            session = Some(ended.clone());
            let all = tokens.for_session(&ended);
            (ended, all)
        };
        let asked = elapsed();
        tokens.asked(&concerned, asked);
        let provider = PROVIDER_NAME.to_owned();
        let value = personal(value)?;
        let (kind, done) = if session.is_some() {
            let request = RevokeSession { provider, tenant: None, value, home: None, reason: None };
            ("session revoked", self.machine.send(&request).await)
        } else {
            let request = RevokeSubject {
                provider,
                tenant: None,
                value,
                service: false,
                block: None,
                home: None,
                reason: None,
            };
            ("person revoked", self.machine.send(&request).await)
        };
        self.note(kind, &done);
        let how = match done {
            Ok(revoked) if revoked.agreed => RevocationExtent::Everywhere,
            Ok(_) => RevocationExtent::AtHome,
            Err(_) => return Ok(()),
        };
        let answered = elapsed();
        tokens.logged_out(LogoutRecord { person, session, asked, answered, how, by: self.place });
        for token in concerned {
            tokens.revoked(token, self.place, how, asked, answered);
        }
        Ok(())
    }

    /// Writes entries to the log if this node leads. It has just lost its followers, so the next
    /// leader replaces them.
    async fn write_alone(&self) {
        if !self.consensus.leads() {
            return;
        }
        let owner = self.consensus.own().region;
        let before = self.consensus.last_entry();
        for number in 0..ENTRIES {
            let proposal = self.consensus.revoke_many([scale::revoke(owner, 0, number)]);
            let _ = tokio::time::timeout(ENTRY_EVERY, proposal).await;
        }
        // A proposal without an answer may have been refused.
        if self.consensus.last_entry() > before {
            self.shared.trace.count("written alone");
        }
    }

    /// Transfers leadership if this node leads a majority.
    async fn hand_over_from_here(&self) {
        if self.consensus.present_leader() == Some(self.consensus.own().node) {
            self.hand_over().await;
        }
    }

    async fn end_key(&self) -> Result<(), WorldError> {
        let request =
            self.machine.end_key(region_id(self.region)?, &self.shared.tokens, self.place);
        self.note("key ended", &request.await);
        Ok(())
    }

    /// Returns whether this region may leave service. Operators agree that one region stays in
    /// service and is never lost. Without it, only `recover` could bring the others back.
    fn may_leave(&self) -> bool {
        let mut may_leave = lock(&self.shared.may_leave);
        let stays = |place: &usize| !self.shared.lost.contains(place) && !may_leave.contains(place);
        let mut others = (0..self.shared.regions).filter(|place| *place != self.region);
        if !self.shared.traits.evacuates || !others.any(|place| stays(&place)) {
            return false;
        }
        may_leave.insert(self.region);
        true
    }

    /// Begins a drill in which the next region stands in for this one. Its node ends the drill.
    async fn drill(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        if !self.may_leave() {
            return Ok(());
        }
        let stand_in = region_id(neighbour(self.region, self.shared.regions))?;
        // Like the faults, a drill ends before the recovery begins.
        let left = self.until.saturating_sub(elapsed()).as_secs();
        let left = u32::try_from(left).unwrap_or(u32::MAX).max(1);
        let length = Ttl::from_seconds(draws.random_range(1..15).min(left));
        let plan =
            DrillPlan { drill: Drill::RegionLoss, length, stand_in: Some(stand_in), silent: false };
        self.note("drill", &self.machine.send(&BeginDrill(plan)).await);
        Ok(())
    }

    /// Evacuates this region while its clients do not know it yet.
    async fn evacuate(&self) -> Result<(), WorldError> {
        if self.may_leave() {
            let region = region_id(self.region)?;
            let command =
                Evacuation { region, stand_in: StandInChoice::None, wait: None, id: None };
            let evacuate =
                async { failover::evacuate(&self.machine.connect().await?, &command).await };
            self.note("evacuation", &evacuate.await);
        }
        Ok(())
    }

    /// Asks that other regions return to service. Each agrees by itself if it can issue tokens. A
    /// region returns from a drill without this.
    async fn propose_returns(&self) -> Result<(), WorldError> {
        for other in self.regions.iter().take(self.shared.regions) {
            let ledger = self.consensus.ledger();
            let state = ledger.region(other.number).map(|row| row.state);
            if state.is_none_or(|state| state == RegionState::Active)
                || ledger.drill(other.number).is_some()
                || other.home == self.region
            {
                continue;
            }
            let command =
                Return { region: region_id(other.home)?, wait: Some(RETURN_WAIT), id: None };
            let bring_back =
                async { failover::return_region(&self.machine.connect().await?, &command).await };
            self.note("return", &bring_back.await);
        }
        Ok(())
    }
}
