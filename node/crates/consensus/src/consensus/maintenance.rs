//! Background tasks of consensus: writes the first entry, keeps the members in line with the
//! ledger, reports the time of an idle region, triggers snapshots, and moves leadership to better
//! placed nodes and away from nodes that no longer vote or whose disk is full. None of these tasks waits for
//! another one, because without a quorum some never end.

use std::{sync::Arc, time::Duration};

use exequatur_core::time::Ttl;
use exequatur_ledger::{
    Batch, CLOCK_SECONDS_APART_MAX, Command, Ledger, LogId, Rejection, Tick, membership::NodeId,
};
use exequatur_platform::clock::{every, next_tick};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

use super::{Answer, Consensus, RaftId, leader::wait_for_leader_change};

/// The interval of the maintenance tasks while entries are applied. It is much shorter than an
/// election.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while no entry is applied, so that only the time has changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a proposal after which a region reports its time.
const QUIET_MAX: Ttl = Ttl::from_seconds(10);
/// The time for which a leader's clock may disagree with those of the other regions. A new leader
/// receives their times much earlier.
const APART_MAX: Duration = Duration::from_secs(10);

/// The part of the node that reports a wrong clock.
const CLOCK: &str = "clock";
/// The part of the node that reports a full disk.
const DISK: &str = "disk";

/// The tasks' state.
pub(crate) struct Maintenance {
    pub(crate) consensus: Arc<Consensus>,
    /// The pinned first entry. Only the founder has all of it.
    pub(crate) genesis: Option<Batch>,
}

impl Maintenance {
    /// Runs the maintenance tasks until the node stops.
    pub(crate) async fn run(self) {
        tokio::join!(
            self.keep_members(),
            self.report_time(),
            self.keep_log_short(),
            self.replace_unfit_leader(),
            self.place_leader(),
            self.watch_disk(),
            self.arrange_voters(),
            self.await_vote(),
            self.remove_absent(),
            self.gossip()
        );
    }

    /// Writes the first entry of the ledger, and then keeps the Raft members in line with it.
    async fn keep_members(&self) {
        let consensus = &self.consensus;
        let mut applied = consensus.shared.applied();
        loop {
            if consensus.leads() {
                tokio::select! {
                    () = self.follow_ledger() => {}
                    // The next leader makes the change if this node could not commit it.
                    () = wait_for_leader_change(consensus.raft.server_metrics(), consensus.own.node) => {}
                }
            }
            next_look(&mut applied).await;
        }
    }

    async fn report_time(&self) {
        let mut applied = self.consensus.shared.applied();
        loop {
            self.tick().await;
            next_look(&mut applied).await;
        }
    }

    async fn keep_log_short(&self) {
        let mut applied = self.consensus.shared.applied();
        loop {
            self.consensus.compact().await;
            next_look(&mut applied).await;
        }
    }

    async fn replace_unfit_leader(&self) {
        let mut applied = self.consensus.shared.applied();
        let mut in_step = Instant::now();
        loop {
            self.hand_over_without_a_vote().await;
            if !self.consensus.leads() || self.is_in_step() {
                in_step = Instant::now();
            } else if in_step.elapsed() > APART_MAX {
                self.hand_over_with_a_wrong_clock().await;
            }
            next_look(&mut applied).await;
        }
    }

    /// Reports a full disk. While it is full, the node votes, but gives up leadership and starts no
    /// election.
    async fn watch_disk(&self) {
        let consensus = &self.consensus;
        let mut look = every(IDLE_INTERVAL);
        let mut was_full = false;
        loop {
            look.tick().await;
            let shortage = consensus.log.space().shortage();
            match (&shortage, was_full) {
                (Some(problem), false) => tracing::error!(problem, "this node accepts no entries"),
                (None, true) => tracing::info!("the disk of the ledger has space again"),
                (Some(_), true) | (None, false) => {}
            }
            was_full = shortage.is_some();
            consensus.raft.runtime_config().elect(!was_full);
            consensus.report(DISK, shortage);
            if was_full {
                self.hand_over_without_room().await;
            }
        }
    }

    /// The node continues to lead unless a majority can accept entries without it. No successor
    /// could commit its first entry, and this node can still confirm the views of the others.
    async fn hand_over_without_room(&self) {
        let consensus = &self.consensus;
        let Some(check) = consensus.check_members_here().await else { return };
        let voters = check.voters();
        let mut able = check.able_voters();
        able.remove(&consensus.own.node);
        let Some(successor) = consensus.successor(&able) else { return };
        if able.len() <= voters.len() / 2 {
            return;
        }
        match consensus.hand_over_from_here(Some(successor)).await {
            Ok(()) => tracing::warn!("the disk of this node is full: it handed over leadership"),
            Err(error) => {
                tracing::warn!(%error, "the disk of this node is full, but it still leads");
            }
        }
    }

    async fn follow_ledger(&self) {
        let consensus = &self.consensus;
        if consensus.ledger().id().is_none() {
            self.found().await;
        } else if let Err(error) = consensus.members.reconcile().await {
            tracing::warn!(%error, "the Raft members do not match the ledger yet");
        }
    }

    /// In openraft, a leader that has lost its vote continues to lead. Its own log no longer
    /// counts for a majority, and the operator may be about to stop the replaced node.
    async fn hand_over_without_a_vote(&self) {
        let consensus = &self.consensus;
        // While the voters are being changed, the new set is not known, and the node continues to
        // lead.
        let unseated =
            consensus.members.voters().is_ok_and(|voters| !voters.contains(&consensus.own.node));
        if !consensus.leads() || !unseated || !self.are_voters_caught_up() {
            return;
        }
        // The voters have the change in their logs. They apply it with the next heartbeat, and only
        // then accept the new voter as a leader.
        tokio::time::sleep(LOOK_INTERVAL).await;
        match consensus.hand_over_from_here(None).await {
            Ok(()) => tracing::info!("this node no longer votes and has handed over leadership"),
            Err(error) => tracing::warn!(%error, "this node is no longer a voter but still leads"),
        }
    }

    fn is_in_step(&self) -> bool {
        let consensus = &self.consensus;
        consensus.shared.is_in_step(consensus.own.region, consensus.clock.now())
    }

    /// A leader refuses proposals whose time differs too much from its own, so a leader with a
    /// wrong clock refuses regions with correct clocks. It hands leadership to a region whose clock
    /// agrees with another one. If only two clocks disagree, it is impossible to tell which one is
    /// wrong. So a leader that disagrees only with its database stays, unless most voters agree
    /// with the database.
    async fn hand_over_with_a_wrong_clock(&self) {
        let consensus = &self.consensus;
        let ledger = self.consensus.ledger();
        let voters = consensus.members.voters().unwrap_or_default();
        let mut right = consensus.leader.voters_with_database(&voters);
        if !ledger.is_in_step(consensus.own.region, consensus.clock.now()) {
            right.extend(voters.into_iter().filter(|node| is_time_confirmed(&ledger, *node)));
        }
        let Some(successor) = consensus.successor(&right) else { return };
        match consensus.hand_over_from_here(Some(successor)).await {
            Ok(()) => tracing::warn!("the clock of this node is wrong: it handed over leadership"),
            Err(error) => {
                tracing::warn!(%error, "the clock of this node is wrong, but it still leads");
            }
        }
    }

    /// Returns whether every voter has the whole log.
    fn are_voters_caught_up(&self) -> bool {
        let consensus = &self.consensus;
        let metrics = consensus.raft.data_metrics().borrow_watched().clone();
        let last = metrics.last_log.map(|id| id.index);
        consensus.members.voters().is_ok_and(|voters| {
            voters.iter().all(|node| {
                let all = metrics.replication.as_ref();
                let matched = all.and_then(|all| all.get(&RaftId(*node)));
                matched.and_then(Option::as_ref).map(|id| id.index) == last
            })
        })
    }

    /// Writes the first entry of the ledger.
    async fn found(&self) {
        let Some(genesis) = self.genesis.clone() else { return };
        if let Err(error) = self.consensus.raft.client_write(genesis).await {
            tracing::warn!(%error, "failed to write the first entry of the ledger, retrying");
        }
    }

    /// Reports the time if the region has been idle. In a region with several nodes, each may
    /// report: the ledger keeps the latest time.
    async fn tick(&self) {
        let consensus = &self.consensus;
        let Some(reported) = consensus.reported_at() else { return };
        let now = consensus.clock.now();
        // Without this case, a region whose clock was ahead would not report until it has reached
        // that time again.
        let set_back = reported.since(now) > CLOCK_SECONDS_APART_MAX;
        if !set_back && now.since(reported) < u64::from(QUIET_MAX.seconds()) {
            consensus.report(CLOCK, None);
            return;
        }
        match consensus.propose(Command::Tick(Tick {})).await {
            Ok(answer) => {
                tracing::debug!(?answer, "the region has reported its time");
                consensus.report(CLOCK, clock_problem(&answer));
            }
            Err(error) => tracing::debug!(%error, "the region failed to report its time"),
        }
    }
}

/// Returns a sentence if the leader has refused a proposal because of its time.
fn clock_problem(answer: &Answer) -> Option<String> {
    let Answer::Rejected(Rejection::ClocksApart { seconds }) = answer else { return None };
    Some(format!(
        "the clock of this node is {seconds} s apart from that of the leader or of its database, so \
         the leader refuses its proposals: synchronise the clocks"
    ))
}

/// Waits until a maintenance task is due again.
async fn next_look(applied: &mut watch::Receiver<Option<LogId>>) {
    if let Ok(_changed) = timeout_at(next_tick(IDLE_INTERVAL), applied.changed()).await {
        sleep_until(next_tick(LOOK_INTERVAL)).await;
        applied.mark_unchanged();
    }
}

/// Returns whether another region has reported the same time as the node's region.
pub(super) fn is_time_confirmed(ledger: &Ledger, node: NodeId) -> bool {
    ledger.member(node).is_some_and(|row| ledger.is_time_confirmed(row.region))
}

#[cfg(test)]
#[path = "maintenance_test.rs"]
mod tests;
