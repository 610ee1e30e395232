//! A running drill: injects faults and observes the regions.

use std::{
    cell::{Cell, RefCell},
    io::{IsTerminal as _, stderr},
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_drill::{Class, Control, Criterion};
use exequatur_lab::{LabError, federation::DrillLab, network::Place};
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

use super::{
    Pace,
    consensus::Statuses,
    database::Servers,
    report::DrillObservations,
    workload::{Clients, Operation, Outcome, STALE_AFTER},
};

/// Maximum time to wait for a condition. It is longer than every limit of a drill.
pub(super) const GIVEN_UP_AFTER: Duration = Duration::from_secs(45);
/// Interval between two attempts while waiting for recovery.
pub(super) const TRY_EVERY: Duration = Duration::from_millis(50);
/// Minimum share of requests that must be served, of those that a fault does not affect.
pub(super) const SERVED_MIN: f64 = 0.999;
/// Maximum time until a region stops issuing tokens. `SERVED_AGAIN_WITHIN` is the maximum time
/// until it issues tokens again.
const NOTICES_WITHIN: Duration = Duration::from_secs(1);
pub(super) const SERVED_AGAIN_WITHIN: Duration = Duration::from_secs(5);

/// Repeats a check until it holds. Returns false if [`GIVEN_UP_AFTER`] passes first.
pub(super) async fn eventually(mut holds: impl AsyncFnMut() -> bool) -> bool {
    let started = Instant::now();
    while started.elapsed() < GIVEN_UP_AFTER {
        if holds().await {
            return true;
        }
        sleep(TRY_EVERY).await;
    }
    false
}

/// Returns the control sequence that clears the line of [`Clients::show`].
pub(super) fn cleared() -> &'static str {
    if stderr().is_terminal() { "\r\x1b[K" } else { "" }
}

/// A running drill.
pub(super) struct Stage<'a> {
    pub(super) lab: &'a mut DrillLab,
    /// The servers of the database, if the nodes are machines of one region.
    pub(super) servers: Option<Arc<Mutex<Servers>>>,
    /// The address of the region that has a stand-in, if the drill needs its balancer.
    pub(super) balancer: Option<Place>,
    pub(super) clients: Clients,
    pub(super) began: Instant,
    pub(super) pace: Pace,
    /// The number of waits for a region's service that reached [`GIVEN_UP_AFTER`].
    pub(super) given_up: Cell<u64>,
    pub(super) statuses: RefCell<Statuses>,
    pub(super) observed: DrillObservations,
}

impl Stage<'_> {
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn begins(&mut self, what: String) {
        self.observed.begin(self.began.elapsed(), what);
    }

    pub(super) fn ends(&mut self) {
        self.observed.end(self.began.elapsed());
    }

    pub(super) fn leader(&self) -> Result<usize, LabError> {
        // Clients continue while the nodes are queried.
        block_in_place(|| self.lab.leader(None))
    }

    pub(super) fn name(&self, region: usize) -> &'static str {
        self.lab.name(region)
    }

    /// Runs a command on a node, and returns its standard output. Fails unless it exits with 0.
    pub(super) fn run(&self, node: usize, words: &[&str]) -> Result<String, LabError> {
        Ok(block_in_place(|| self.lab.node(node).run(words))?)
    }

    /// Adds a criterion that holds or not.
    pub(super) fn require(&mut self, name: &'static str, holds: bool) {
        self.observed.criteria.push(Criterion::holds(name, holds));
    }

    /// Repeats revocations in a region until one is acknowledged or the time limit is reached.
    /// Returns the duration.
    pub(super) async fn until_acknowledged(&self, region: usize) -> Duration {
        let started = Instant::now();
        let is_served = eventually(async || {
            self.clients.once(region, Class::Issue, Instant::now()).await
                && self.clients.once(region, Class::Revoke, Instant::now()).await
        })
        .await;
        self.given_up.set(self.given_up.get() + u64::from(!is_served));
        started.elapsed()
    }

    /// Does the same once the region itself serves at its address again. Its stand-in goes on for a while.
    pub(super) async fn until_back(&self, region: usize) {
        let is_back = eventually(async || self.clients.is_served_at_home(region).await).await;
        self.given_up.set(self.given_up.get() + u64::from(!is_back));
        self.until_acknowledged(region).await;
    }

    /// Repeats introspection in a region until it answers or the time limit is reached.
    pub(super) async fn until_judged(&self, region: usize) {
        let is_served =
            eventually(async || self.clients.once(region, Class::Introspect, Instant::now()).await)
                .await;
        self.given_up.set(self.given_up.get() + u64::from(!is_served));
    }

    /// Repeats a request for a token until the region issues one. The clients do not get the token.
    pub(super) async fn until_issued(&self, region: usize) -> Result<String, LabError> {
        let started = Instant::now();
        loop {
            match self.clients.new_token(region).await {
                Err(_) if started.elapsed() < GIVEN_UP_AFTER => sleep(TRY_EVERY).await,
                result => return result,
            }
        }
    }

    /// Returns whether a region calls a token active in its first answer with status 200, or `None` if
    /// the time limit is reached without one.
    pub(super) async fn first_answer(&self, region: usize, token: &str) -> Option<bool> {
        let mut is_active = None;
        eventually(async || {
            is_active = self.clients.is_active(region, token).await;
            is_active.is_some()
        })
        .await;
        is_active
    }

    /// Checks that no revocation of a region's clients was acknowledged since it was disconnected.
    pub(super) fn is_cut(&self, region: usize, since: Duration) -> Control {
        let acknowledged = |o: &Operation| {
            let revocation = o.region == region && o.class == Class::Revoke;
            revocation && o.due >= since && o.outcome == Outcome::Served
        };
        let cut = !self.clients.seen().operations.iter().any(acknowledged);
        Control::new("the region reaches no majority", cut)
    }

    /// Checks that a region has refused a connection since the given time.
    pub(super) fn is_gone(&self, region: usize, since: Duration) -> Control {
        let alone = |o: &Operation| {
            o.region == region && o.due >= since && o.outcome == Outcome::Unreachable
        };
        let gone = self.clients.seen().operations.iter().any(alone);
        Control::new("the stopped node does not respond", gone)
    }

    /// Returns the time from `since` until the first acknowledgement of a revocation that was due
    /// after it.
    pub(super) fn first_acknowledged(&self, since: Duration) -> Option<Duration> {
        let seen = self.clients.seen();
        let acknowledged = |o: &&Operation| {
            o.class == Class::Revoke && o.due >= since && o.outcome == Outcome::Served
        };
        let answered = seen.operations.iter().filter(acknowledged).map(|o| o.due + o.took);
        answered.min().map(|at| at - since)
    }

    /// Returns the share of served requests, of those of a kind that were due in a period.
    pub(super) fn served(&self, when: Range<Duration>, kind: impl Fn(&Operation) -> bool) -> f64 {
        let seen = self.clients.seen();
        let all = seen.operations.iter().filter(|o| when.contains(&o.due) && kind(o));
        let (all, served) = all.fold((0_u32, 0_u32), |(all, served), operation| {
            (all + 1, served + u32::from(operation.outcome == Outcome::Served))
        });
        f64::from(served) / f64::from(all.max(1))
    }

    /// Returns the time from the start of a period until the last served request of a kind was due.
    pub(super) fn last_served(
        &self,
        when: Range<Duration>,
        kind: impl Fn(&Operation) -> bool,
    ) -> Duration {
        let seen = self.clients.seen();
        let served = |o: &&Operation| o.outcome == Outcome::Served && when.contains(&o.due);
        let last = seen.operations.iter().filter(served).filter(|o| kind(o)).map(|o| o.due).max();
        last.map_or(Duration::ZERO, |last| last - when.start)
    }

    /// Adds the criteria for a region that may issue no tokens in a period, but must introspect and
    /// revoke them, and for the other regions. `back` is the time after the period until the region
    /// served again.
    pub(super) fn judge_silence(&mut self, region: usize, when: Range<Duration>, back: Duration) {
        let own = |o: &Operation| o.region == region;
        let issued = |o: &Operation| own(o) && o.class == Class::Issue;
        let others = self.served(when.clone(), |o| own(o) && o.class != Class::Issue);
        let elsewhere = self.served(when.clone(), |o| !own(o));
        // A request that was due just before the end may have been served after it.
        let within = |o: &Operation| issued(o) && o.due + o.took < when.end;
        let last = self.last_served(when.clone(), within);
        let none = self.served(when.start + NOTICES_WITHIN..when.end, within);
        self.observed.recovery.push(back);
        self.observed.criteria.extend([
            Criterion::at_most("last_token_s", last, NOTICES_WITHIN),
            Criterion::at_most("served_again_s", back, SERVED_AGAIN_WITHIN),
            Criterion::at_least("judged_and_revoked", others, SERVED_MIN),
            Criterion::at_least("served_elsewhere", elsewhere, SERVED_MIN),
        ]);
        self.observed
            .controls
            .push(Control::new("no token is issued during the fault", none == 0.0));
    }

    /// Adds the criteria of every drill.
    pub(super) async fn judge(&mut self) {
        // The check asks about each revocation in turn. Beside the load, that takes minutes on a busy
        // machine.
        self.clients.end_load();
        let lost = self.clients.lost().await;
        let ledgers_agree = self.ledgers_agree().await;
        self.require("ledgers_agree", ledgers_agree);
        let seen = self.clients.seen();
        let none = |name, count: u64| Criterion::number(name, count as f64, 0.0, count == 0);
        let revocations = lost.len() as u64;
        self.observed.criteria.push(none("acknowledged_revocations_lost", revocations));
        self.observed.lost = lost;
        self.observed.criteria.push(none("stale_accepts", seen.stale));
        let last = seen.last_accept;
        self.observed.criteria.push(Criterion::at_most("last_accept_s", last, STALE_AFTER));
        // A region that never serves again must fail the drill also with `--no-time-limits`.
        self.observed.criteria.push(none("waits_given_up", self.given_up.get()));
    }
}
