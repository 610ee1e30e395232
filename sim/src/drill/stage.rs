//! A running drill: injects faults and observes the regions.

use std::{
    io::{IsTerminal as _, stderr},
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_drill::{Class, Control, Criterion};
use tokio::time::{Instant, sleep};

use super::{
    Pace,
    database::Servers,
    report::DrillObservations,
    workload::{Clients, Operation, Outcome, STALE_AFTER},
};
use crate::lab::{Lab, LabError};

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

/// A key in the output of `exequatur keys list`.
#[derive(serde::Deserialize)]
struct Key {
    region: String,
    purpose: String,
    kid: String,
    state: String,
}

/// Returns the control sequence that clears the line of [`Clients::show`].
pub(super) fn cleared() -> &'static str {
    if stderr().is_terminal() { "\r\x1b[K" } else { "" }
}

/// A running drill.
pub(super) struct Stage<'a> {
    pub(super) lab: &'a mut Lab,
    /// The servers of the database, if the nodes are machines of one region.
    pub(super) servers: Option<Arc<Mutex<Servers>>>,
    pub(super) clients: Clients,
    pub(super) began: Instant,
    pub(super) pace: Pace,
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
        self.leader_other_than(None)
    }

    pub(super) fn leader_other_than(&self, deposed: Option<usize>) -> Result<usize, LabError> {
        // Clients continue while the nodes are queried.
        tokio::task::block_in_place(|| self.lab.leader(deposed))
    }

    pub(super) fn name(&self, region: usize) -> &'static str {
        self.lab.name(region)
    }

    /// Repeats revocations in a region until one is acknowledged or the time limit is reached.
    /// Returns the duration.
    pub(super) async fn until_acknowledged(&self, region: usize) -> Duration {
        let started = Instant::now();
        while started.elapsed() < GIVEN_UP_AFTER {
            if self.clients.once(region, Class::Issue, Instant::now()).await
                && self.clients.once(region, Class::Revoke, Instant::now()).await
            {
                break;
            }
            sleep(TRY_EVERY).await;
        }
        started.elapsed()
    }

    /// Repeats introspection in a region until it answers or the time limit is reached.
    pub(super) async fn until_judged(&self, region: usize) {
        let started = Instant::now();
        while started.elapsed() < GIVEN_UP_AFTER
            && !self.clients.once(region, Class::Introspect, Instant::now()).await
        {
            sleep(TRY_EVERY).await;
        }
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

    /// Returns the id of the key that signs a region's tokens.
    pub(super) fn signing_key(&self, region: usize) -> Result<String, LabError> {
        let list = ["keys", "list", "--output", "json"];
        let said = tokio::task::block_in_place(|| self.lab.node(region).run(&list))?;
        let keys: Vec<Key> = serde_json::from_str(&said)?;
        let signs = |key: &Key| {
            key.region == self.name(region)
                && key.purpose == "access_token"
                && key.state == "active"
        };
        let key = keys.into_iter().rfind(signs);
        Ok(key.ok_or("no key signs tokens")?.kid)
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
        let last = self.last_served(when.clone(), issued);
        let others = self.served(when.clone(), |o| own(o) && o.class != Class::Issue);
        let elsewhere = self.served(when.clone(), |o| !own(o));
        // A request that was due just before the end may have been served after it.
        let within = |o: &Operation| issued(o) && o.due + o.took < when.end;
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
        let lost = self.clients.lost().await;
        let seen = self.clients.seen();
        let none = |name, count: u64| Criterion::number(name, count as f64, 0.0, count == 0);
        let revocations = lost.len() as u64;
        self.observed.criteria.push(none("acknowledged_revocations_lost", revocations));
        self.observed.lost = lost;
        self.observed.criteria.push(none("stale_accepts", seen.stale));
        let last = seen.last_accept;
        self.observed.criteria.push(Criterion::at_most("last_accept_s", last, STALE_AFTER));
    }
}
