//! The operator of a region, who revokes users and their sessions, transfers leadership, requests
//! snapshots, and takes the region out of service, also during faults.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_cluster::consensus::{Consensus, StandInQuestion};
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::Ttl,
};
use exequatur_exchange::revocation::{RevocationTarget, RevokedParty};
use exequatur_issuance::drills::Drills;
use exequatur_ledger::{Command, KeyPurpose, KeyRow, KeyState, RegionState, SetRegionState};
use exequatur_operator::{AdminError, Durability, Intent, Recorder};
use exequatur_policy::{
    drill::{Drill, DrillPlan, StandInState},
    operator::Operator,
};
use exequatur_server::admin::revocations::{RequestedRevocation, RevocationReceipt, Revoker};
use exequatur_server::node::Node;
use exequatur_verify::jose::base64url;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{
    WorldError, WorldState,
    faults::Order,
    lock,
    machine::SimulatedHost,
    provider::{PEOPLE, UPSTREAM, markers},
    region::Region,
    scale,
    sites::{SITES, neighbour},
    time::elapsed,
    tokens::{LogoutRecord, RevocationExtent, TokenIndex},
};

/// Pause between two actions, in milliseconds.
const PAUSE_MS: (u64, u64) = (2_000, 9_000);
/// Interval at which the operator looks for orders.
const HEARS_WITHIN: Duration = Duration::from_millis(250);
/// Number of log entries that a leader without followers writes.
const ENTRIES: u64 = 8;
/// Time after which the next of these entries is written, without an answer for the last one.
const ENTRY_EVERY: Duration = Duration::from_millis(10);
/// Time within which a region must leave service for a drill.
const DRILL_BEGINS_WITHIN: Duration = Duration::from_secs(30);

/// The operator of one machine.
pub(crate) struct MachineOperator {
    /// The index of the machine.
    pub(crate) place: usize,
    /// The index of its region.
    pub(crate) region: usize,
    pub(crate) regions: Vec<Arc<Region>>,
    pub(crate) shared: Arc<WorldState>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) revoker: Revoker,
    pub(crate) recorder: Recorder,
    pub(crate) drills: Arc<Drills>,
    pub(crate) seed: u64,
    /// The time from which on the operator only returns regions to service.
    pub(crate) until: Duration,
}

impl MachineOperator {
    pub(crate) fn new(
        node: &Node<SimulatedHost>,
        place: usize,
        regions: Vec<Arc<Region>>,
        shared: Arc<WorldState>,
        seed: u64,
        until: Duration,
    ) -> Self {
        let (consensus, revoker, drills) = (node.consensus(), node.revoker(), node.drills());
        let region = regions.get(place).map_or(place, |machine| machine.home);
        Self {
            place,
            region,
            regions,
            shared,
            consensus,
            revoker,
            recorder: node.recorder(),
            drills,
            seed,
            until,
        }
    }

    /// Works until the node ends.
    pub(crate) async fn run(self) -> Result<Infallible, WorldError> {
        if let Some(load) = &self.shared.load {
            return load.run(&self).await;
        }
        let mut draws = SmallRng::seed_from_u64(self.seed);
        let operator = Operator::local(0, 0).map_err(WorldError::prepared)?;
        loop {
            let pause = Duration::from_millis(draws.random_range(PAUSE_MS.0..PAUSE_MS.1));
            match self.rest(pause).await {
                Some(Order::EndKey) => self.end_key(&operator).await,
                Some(Order::Evacuate) => self.evacuate().await,
                Some(Order::Write) => self.write_alone().await,
                Some(Order::Snapshot) => self.note("snapshot", &self.consensus.snapshot().await),
                Some(Order::HandOver) => self.hand_over_from_here().await,
                None => {}
            }
            if self.shared.traits.is_quiet {
                continue;
            }
            let act = if elapsed() < self.until { draws.random_range(0..100_u32) } else { 100 };
            match act {
                0..36 => self.revoke(&mut draws, &operator).await,
                36..55 => self.note("hand-over", &self.consensus.hand_over(None).await),
                55..90 if self.shared.traits.has_stand_ins => self.drill(&mut draws).await,
                55..74 => self.note("snapshot", &self.consensus.snapshot().await),
                74..81 => self.evacuate().await,
                81..86 => self.drill(&mut draws).await,
                86..92 => self.end_key(&operator).await,
                _ => self.propose_returns().await,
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

    fn note<T, E: std::fmt::Display>(&self, what: &'static str, done: &Result<T, E>) {
        let name = self.shared.host(self.place);
        match done {
            Ok(_) => {
                self.shared.trace.note(format_args!("{name} operator: {what} done"));
                self.shared.trace.count(what);
            }
            Err(error) => {
                self.shared.trace.note(format_args!("{name} operator: {what} refused: {error}"));
            }
        }
    }

    /// Revokes all tokens of a user, or one of the user's sessions.
    async fn revoke(&self, draws: &mut SmallRng, operator: &Operator) {
        let tokens = &self.shared.tokens;
        let Some(site) = SITES.get(self.region) else { return };
        let number = draws.random_range(0..PEOPLE);
        let person = (self.region, number);
        tokens.sentence(person);
        let mut session = None;
        let (value, concerned): (String, Vec<TokenIndex>) = if draws.random() {
            let [subject, ..] = markers(site, number);
            (subject, tokens.for_person(person))
        } else {
            let all = tokens.for_person(person);
            let Some(token) = all.get(draws.random_range(0..all.len().max(1))) else {
                return;
            };
            let ended = tokens.session(*token).unwrap_or_default();
            session = Some(ended.clone());
            let all = tokens.for_session(&ended);
            (ended, all)
        };
        let asked = elapsed();
        tokens.asked(&concerned, asked);
        let party =
            RevokedParty { upstream: UPSTREAM, tenant: None, value: &value, service: false };
        let (kind, target) = if session.is_some() {
            ("session revoked", RevocationTarget::Session(party))
        } else {
            ("person revoked", RevocationTarget::Subject(party))
        };
        let done = self.cut_off(operator, target).await;
        self.note(kind, &done);
        let how = match done {
            Ok(revoked) if revoked.agreed => RevocationExtent::Everywhere,
            Ok(_) => RevocationExtent::AtHome,
            Err(_) => return,
        };
        let answered = elapsed();
        tokens.logged_out(LogoutRecord { person, session, asked, answered, how, by: self.place });
        for token in concerned {
            tokens.revoked(token, self.place, how, asked, answered);
        }
    }

    /// Revokes a target, with the records of an operator's request.
    async fn cut_off(
        &self,
        operator: &Operator,
        target: RevocationTarget<'_>,
    ) -> Result<RevocationReceipt, AdminError> {
        let intent = Intent { durability: Durability::Deferrable, ..Intent::new("revoke", None) };
        let revoke = |action| async move {
            self.revoker.revoke(&action, &RequestedRevocation::cutoff(target)).await
        };
        Box::pin(self.recorder.act(operator, intent, revoke)).await
    }

    /// Writes entries to the log if this node leads and has lost its followers. The next leader
    /// replaces them.
    async fn write_alone(&self) {
        if !self.consensus.leads() || self.consensus.present_leader().is_some() {
            return;
        }
        let owner = self.consensus.own().region;
        for number in 0..ENTRIES {
            let proposal = self.consensus.revoke_many([scale::revoke(owner, 0, number)]);
            let _ = tokio::time::timeout(ENTRY_EVERY, proposal).await;
        }
        self.shared.trace.count("written alone");
    }

    /// Transfers leadership if this node leads a majority.
    async fn hand_over_from_here(&self) {
        if self.consensus.present_leader() == Some(self.consensus.own().node) {
            self.note("hand-over", &self.consensus.hand_over(None).await);
        }
    }

    /// Revokes the key that signs the region's tokens, as if it had been stolen.
    async fn end_key(&self, operator: &Operator) {
        let (tokens, ledger) = (&self.shared.tokens, self.consensus.ledger());
        let (Some(site), Some(region)) = (SITES.get(self.region), self.regions.get(self.region))
        else {
            return;
        };
        let signs =
            |row: &KeyRow| row.purpose == KeyPurpose::AccessToken && row.state == KeyState::Active;
        let key = ledger.keys().find(|(of, _, row)| *of == region.number && signs(row));
        let Some((_, kid, _)) = key else { return };
        let name = base64url(kid.bytes());
        tokens.key_ends(&name);
        let asked = elapsed();
        tokens.asked(&tokens.signed_by(&name), asked);
        let done = self.cut_off(operator, RevocationTarget::Key(site.name, kid)).await;
        self.note("key ended", &done);
        if done.is_ok_and(|ended| ended.agreed) {
            for token in tokens.signed_by(&name) {
                tokens.revoked(token, self.place, RevocationExtent::Everywhere, asked, elapsed());
            }
        }
    }

    /// Returns the number of this region, if it may leave service. Operators agree that one region
    /// stays in service and is never lost. Without it, only `node recover` could bring the
    /// others back.
    fn leaving(&self) -> Option<RegionNumber> {
        let region = self.regions.get(self.region).filter(|_| self.shared.traits.evacuates)?.number;
        let mut may_leave = lock(&self.shared.may_leave);
        let stays = |place: &usize| !self.shared.lost.contains(place) && !may_leave.contains(place);
        let mut others = (0..self.shared.regions).filter(|place| *place != self.region);
        if !others.any(|place| stays(&place)) {
            return None;
        }
        may_leave.insert(self.region);
        Some(region)
    }

    /// Begins a drill in which the next region stands in for this one. Its node ends the drill.
    async fn drill(&self, draws: &mut SmallRng) {
        if self.leaving().is_none() {
            return;
        }
        let other = self.regions.get(neighbour(self.region, self.shared.regions));
        let Some(other) = other else { return };
        let Ok(stand_in) = RegionId::new(other.site.name) else { return };
        if self.shared.traits.has_stand_ins && !self.is_ready(other.number).await {
            return;
        }
        // Like the faults, a drill ends before the recovery begins.
        let left = self.until.saturating_sub(elapsed()).as_secs();
        let left = u32::try_from(left).unwrap_or(u32::MAX).max(1);
        let length = Ttl::from_seconds(draws.random_range(1..15).min(left));
        let plan =
            DrillPlan { drill: Drill::RegionLoss, length, stand_in: Some(stand_in), silent: false };
        let Some(departure) = self.drills.begin(plan, "operator") else { return };
        // Like a node's operator service, the operator stops waiting, which cancels the drill.
        if let Ok(Ok(done)) = tokio::time::timeout(DRILL_BEGINS_WITHIN, departure).await {
            self.note("drill", &done);
        }
    }

    /// Returns whether a region would serve the users of this one, as a node checks before a drill.
    async fn is_ready(&self, stand_in: RegionNumber) -> bool {
        let question = StandInQuestion { begins: true, attest: None };
        self.consensus.ask_region(stand_in, question).await.is_ok_and(|answer| {
            let state =
                StandInState::from_answer(answer.refusal.as_deref(), !answer.faults.is_empty());
            state.obstacle().is_none()
        })
    }

    /// Evacuates this region while its clients do not know it yet.
    async fn evacuate(&self) {
        let Some(region) = self.leaving() else { return };
        let evacuated = SetRegionState { region, state: RegionState::Evacuated, stand_in: None };
        let done = self.consensus.propose(Command::SetRegionState(evacuated)).await;
        self.note("evacuation", &done);
    }

    /// Proposes that regions return to service. This takes effect when the region itself and
    /// another region have proposed it. A region returns from a drill by itself.
    async fn propose_returns(&self) {
        for region in self.regions.iter().map(|region| region.number) {
            let ledger = self.consensus.ledger();
            let state = ledger.region(region).map(|row| row.state);
            if state.is_none_or(|state| state == RegionState::Active)
                || ledger.drill(region).is_some()
            {
                continue;
            }
            let back = SetRegionState { region, state: RegionState::Active, stand_in: None };
            let done = self.consensus.propose(Command::SetRegionState(back)).await;
            self.note("return", &done);
        }
    }
}
