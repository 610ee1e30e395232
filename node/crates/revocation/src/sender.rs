//! Sends the rows of the outbox until the federation has decided, takes over the rows of nodes that
//! are gone, and removes pending revocations from the view once the ledger contains them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_consensus::consensus::{Answer, Consensus, ProposeError};
use exequatur_core::time::UnixTime;
use exequatur_exchange::revocation::DeliveryOutcome;
use exequatur_ledger::{LedgerPosition, Objection, Revoke};
use exequatur_platform::{
    clock::{Clock, every, rfc3339},
    entropy::Entropy,
    failpoint,
    telemetry::health::HealthCheck,
};
use exequatur_store::{
    Lease, LeaseRequest, OUTBOX_PAGE, OutboxChanges, OutboxKey, OutboxMoment, OutboxQuery,
    OutboxState, Store, StoreError, StoredRow,
};
use exequatur_verify::jose::base64url;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use super::{
    Outbox, SharedView, ViewAge,
    outbox::{LEASE, Notice},
    retry_queue::{DelayReason, RetryQueue},
};

/// The maximum number of waiting notices: four times the number of requests that may wait for the
/// audit log.
const NOTICES_MAX: usize = 4_096;
/// The interval at which outcomes are saved, so that many revocations share one sync of the disk.
const SETTLE_EVERY: Duration = Duration::from_millis(100);
/// The interval at which changes of the outbox are read. A query for them costs the database a few
/// pages, whatever the number of rows. Notifications of PostgreSQL would not help: every commit
/// with one waits for the others.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same interval if no other node uses the database.
const LOOK_EVERY_ALONE: Duration = Duration::from_secs(1);
/// The pause after a query for rows without a sender has found none. A row has no sender if its
/// node is gone, or has lost track of it.
const CLAIM_REST: Duration = Duration::from_secs(5);
/// The interval at which some of the postponed revocations are sent again.
const AGAIN_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of outcomes that are kept while they cannot be saved. The rows of further
/// outcomes remain pending, and are sent again.
const UNSETTLED_MAX: usize = 65_536;

/// The dependencies of the outbox.
pub struct OutboxParts {
    /// Proposes revocations, and returns the last applied entry.
    pub consensus: Arc<Consensus>,
    /// The revocation view, which includes the pending revocations.
    pub view: Arc<SharedView>,
    /// The database, which contains the rows.
    pub store: Arc<dyn Store>,
    /// The clock for leases.
    pub clock: Arc<dyn Clock>,
    /// The source of random receipts.
    pub entropy: Arc<dyn Entropy>,
    /// The number of rows that are not decided yet.
    pub pending: Gauge,
    /// The number of rows that the federation refused.
    pub rejected: Counter,
    /// The time of the region's last recovery, if its database may be a restored one.
    pub recovered_at: Option<UnixTime>,
}

/// Sends the rows of the outbox that no request waits for. The supervisor runs it.
pub struct OutboxSender {
    outbox: Outbox,
    store: Arc<dyn Store>,
    notices: mpsc::Receiver<Notice>,
    pending: Gauge,
    rejected: Counter,
    recovered_at: Option<UnixTime>,
    /// Rows that this node sends.
    mine: RetryQueue,
    /// Decided rows whose outcome is not saved yet.
    unsettled: Vec<(OutboxKey, OutboxState)>,
    /// Rows that are removed from the view once this node has applied the entry with this index.
    awaited: BTreeSet<(u64, OutboxKey)>,
    /// The moment up to which the changes of other nodes are known.
    seen: OutboxMoment,
    /// The time at which the node looks for rows without a sender again.
    claim_at: Instant,
}

type Answers = (Vec<(OutboxKey, Revoke)>, Result<Vec<Answer>, ProposeError>);

impl OutboxSender {
    /// Adds the stored revocations to the view, and returns the handle for requests and the sender
    /// to run.
    pub async fn open(parts: OutboxParts) -> Result<(Outbox, Self), StoreError> {
        let OutboxParts { consensus, view, store, clock, entropy, pending, rejected, recovered_at } =
            parts;
        let (sender, notices) = mpsc::channel(NOTICES_MAX);
        let shared = store.is_shared();
        let backlog = Arc::default();
        let outbox = Outbox { consensus, view, notices: sender, backlog, clock, entropy, shared };
        // Read the moment before the rows, so that no later change is missed.
        let OutboxChanges { until: seen, .. } = store.outbox_changes(None).await?;
        let mut opened = Self {
            outbox: outbox.clone(),
            store,
            notices,
            pending,
            rejected,
            recovered_at,
            mine: RetryQueue::default(),
            unsettled: Vec::new(),
            awaited: BTreeSet::new(),
            seen,
            claim_at: Instant::now(),
        };
        let rows = opened.read(outbox.applied()).await?;
        let own = outbox.consensus.own().node.bits();
        // The pending rows of this node's last run are sent at once, without waiting for their
        // leases.
        let left = rows.iter().filter(|row| row.holder == own && row.state == OutboxState::Pending);
        opened.mine.extend(left.map(|row| (row.key, row.revoke)));
        opened.add_to_view(rows);
        Ok((outbox, opened))
    }

    /// Sends the rows of the outbox, and reports in the health check `health_check` how many are
    /// waiting. Records in `age` when the rows of other nodes were read. Never returns.
    pub async fn run(mut self, health_check: HealthCheck, age: Arc<ViewAge>) {
        let mut settle = every(SETTLE_EVERY);
        let mut look = every(if self.outbox.shared { LOOK_EVERY } else { LOOK_EVERY_ALONE });
        let mut again = every(AGAIN_EVERY);
        let mut sending: JoinSet<Answers> = JoinSet::new();
        loop {
            tokio::select! {
                Some(notice) = self.notices.recv() => self.note(notice),
                Some(Ok((rows, answers))) = sending.join_next() => self.answered(rows, answers),
                _ = settle.tick(), if !self.unsettled.is_empty() || !self.awaited.is_empty() => {
                    self.settle().await;
                    self.release();
                }
                _ = again.tick(), if self.mine.delay_reason().is_some() => self.mine.try_again(),
                _ = look.tick() => {
                    self.poll(&age).await;
                    self.report(&health_check);
                }
            }
            // Only a node that has caught up can tell which rows of a restored database are outdated.
            let awaits_recovery = self.recovered_at.is_some() && age.is_withheld();
            // One batch at a time keeps the rows in order, and sends none of them twice at once.
            if sending.is_empty() && !awaits_recovery {
                self.settle_overtaken();
                self.send(&mut sending);
            }
        }
    }

    fn note(&mut self, notice: Notice) {
        match notice {
            Notice::Decided(decided) => {
                for (key, revoke, index, delivery_outcome) in decided {
                    self.decided(key, revoke, index, delivery_outcome);
                }
            }
            Notice::Left(rows) => self.mine.extend(rows),
        }
    }

    fn decided(
        &mut self,
        key: OutboxKey,
        revoke: Revoke,
        index: u64,
        delivery_outcome: DeliveryOutcome,
    ) {
        let state = match delivery_outcome {
            DeliveryOutcome::Committed => {
                // The pending revocation stays in the view until this node has applied the entry,
                // so that it is in force without a gap.
                self.awaited.insert((index, key));
                OutboxState::Committed { index }
            }
            DeliveryOutcome::Again(rejection) => {
                self.mine.postpone(key, revoke, DelayReason::Rejected(rejection));
                return;
            }
            DeliveryOutcome::Refused(objection) => {
                // A row has no name in it. These lead to the audit record of its request.
                let receipt = base64url(&key.receipt);
                let requested_at = rfc3339(key.requested_at());
                let home = self.outbox.consensus.region_name(revoke.owner);
                if revoke.is_lift() {
                    tracing::error!(%objection, receipt, requested_at, home,
                        "the federation refused the lift of a block: it has no effect");
                } else {
                    tracing::error!(%objection, receipt, requested_at, home,
                        "the federation refused a revocation, which applies in this region only \
                         until it expires: make sure that the region may revoke, then revoke \
                         again");
                }
                self.rejected.inc();
                self.refuse(key, index);
                OutboxState::Rejected { index }
            }
        };
        self.mine.remove(&key);
        if self.unsettled.len() < UNSETTLED_MAX {
            self.unsettled.push((key, state));
        }
    }

    /// Keeps the revocation of tokens that were issued until now in force in this region.
    fn refuse(&self, key: OutboxKey, index: u64) {
        // The ledger is still empty when the node has just followed into another epoch.
        let epoch = self.outbox.consensus.epoch();
        self.outbox.view.refuse(key, LedgerPosition { epoch, index: index.saturating_add(1) });
    }

    fn answered(
        &mut self,
        rows: Vec<(OutboxKey, Revoke)>,
        answers: Result<Vec<Answer>, ProposeError>,
    ) {
        match answers {
            Ok(answers) => {
                let ledger = self.outbox.consensus.ledger();
                let view = self.outbox.view.current();
                for ((key, revoke), answer) in rows.into_iter().zip(answers) {
                    let (index, delivery_outcome) = self.outbox.delivery_outcome(&revoke, &answer);
                    let delivery_outcome =
                        delivery_outcome.of_saved_row(&revoke, key.requested_at(), &ledger, &view);
                    // The target has a later block, so the row may have been made pending again.
                    let is_outdated = DeliveryOutcome::Refused(Objection::WrongState);
                    if revoke.is_lift() && delivery_outcome == is_outdated {
                        self.store.report_row("outbox");
                    }
                    self.decided(key, revoke, index, delivery_outcome);
                }
            }
            // Only lifts are signed. They are postponed, so that a failing key store delays no
            // revocation.
            Err(ProposeError::Signing(_)) => {
                for (key, revoke) in rows {
                    self.mine.postpone(key, revoke, DelayReason::Unsigned);
                }
            }
            Err(error) => tracing::debug!(%error,
                "cannot propose revocations: they stay in the outbox"),
        }
    }

    /// Settles the next rows that a restored database has as pending, although the ledger has gone past
    /// them. Sent again, they would bring back a lifted block, or end the tokens of the stand-in.
    fn settle_overtaken(&mut self) {
        let Some(recovered_at) = self.recovered_at else { return };
        loop {
            let mut rows = self.mine.batch();
            rows.retain(|(key, revoke)| {
                key.requested_at() <= recovered_at
                    && self.outbox.view.current().has_overtaken(revoke)
            });
            if rows.is_empty() {
                return;
            }
            let index = self.outbox.applied();
            for (key, revoke) in rows {
                self.decided(key, revoke, index, DeliveryOutcome::Committed);
            }
        }
    }

    /// Sends this node's rows if there is a leader.
    fn send(&self, sending: &mut JoinSet<Answers>) {
        failpoint!("outbox-not-sent", ());
        failpoint!("outbox-send");
        let consensus = &self.outbox.consensus;
        let rows = self.mine.batch();
        if rows.is_empty() || consensus.is_draining() || consensus.present_leader().is_none() {
            return;
        }
        let consensus = Arc::clone(consensus);
        sending.spawn(async move {
            let revocations = rows.iter().map(|(_, revoke)| *revoke).collect::<Vec<_>>();
            let answers = consensus.revoke_many(revocations).await;
            (rows, answers)
        });
    }

    /// Saves the outcomes of decided rows. If they are lost, the rows are sent again, which is
    /// harmless.
    async fn settle(&mut self) {
        if self.unsettled.is_empty() {
            return;
        }
        failpoint!("outbox-settle");
        match self.store.settle_outbox(self.unsettled.clone()).await {
            Ok(()) => self.unsettled.clear(),
            Err(error) => tracing::debug!(%error,
                "cannot save the outcome of revocations in the outbox: the node tries again"),
        }
    }

    /// Removes pending revocations that this node has applied from the ledger.
    fn release(&mut self) {
        let applied = self.outbox.applied();
        let mut done = Vec::new();
        while let Some((index, key)) = self.awaited.first().copied()
            && index <= applied
        {
            self.awaited.pop_first();
            done.push(key);
        }
        if !done.is_empty() {
            self.outbox.view.release(done);
        }
    }

    async fn poll(&mut self, age: &ViewAge) {
        let followed = if self.outbox.shared { self.follow(age).await } else { Ok(()) };
        let looked = match followed {
            Ok(()) => self.claim().await,
            Err(error) => Err(error),
        };
        if let Err(error) = looked {
            tracing::debug!(%error, "cannot read the outbox");
        }
        // Rows are dropped only by a confirmed clock, because a fast one would drop revocations of
        // tokens that are still valid.
        if let Some(past) = self.outbox.view.deletable_before(self.outbox.clock.now()) {
            self.mine.retain(|revoke| revoke.expires_at >= past);
        }
    }

    /// Takes over rows whose sender is gone. If a lease expires while its node still tries to send
    /// the row, the row is sent twice, which is harmless.
    ///
    /// Without a leader, or with enough rows of its own to send, the node leaves the others alone.
    /// Otherwise the nodes of a region would take over the whole backlog from each other, again and
    /// again.
    async fn claim(&mut self) -> Result<(), StoreError> {
        let consensus = &self.outbox.consensus;
        let is_due = Instant::now() >= self.claim_at;
        if !is_due || self.mine.is_busy() || consensus.present_leader().is_none() {
            return Ok(());
        }
        failpoint!("outbox-claim");
        let now = self.outbox.clock.now();
        let holder = consensus.own().node.bits();
        let lease = Lease { holder, until: now.plus(LEASE) };
        let request = LeaseRequest { lease, now, limit: OUTBOX_PAGE };
        let claimed = self.store.lease_outbox(request).await?;
        if claimed.iter().all(|row| self.mine.contains(&row.key)) {
            self.claim_at = Instant::now() + CLAIM_REST;
        }
        self.outbox.view.hold(claimed.iter().map(|row| (row.key, row.revoke)));
        self.mine.extend(claimed.into_iter().map(|row| (row.key, row.revoke)));
        Ok(())
    }

    /// Adds revocations that other nodes of the region have received, and removes those that were
    /// decided.
    async fn follow(&mut self, age: &ViewAge) -> Result<(), StoreError> {
        // The time is taken before the query, so that the view never counts as more recent than it
        // is.
        let asked = age.now();
        let since = Some(self.seen.clone());
        let OutboxChanges { rows, until } = self.store.outbox_changes(since).await?;
        if until.has_same_server(&self.seen) {
            self.add_to_view(rows);
        } else {
            // After a failover, the old server's position says nothing about the changes of the new
            // one.
            let rows = self.read(self.outbox.applied()).await?;
            self.add_to_view(rows);
        }
        self.seen = until;
        age.followed(asked);
        Ok(())
    }

    /// Adds the revocations of rows to the view, until this node has applied them from the ledger.
    fn add_to_view(&mut self, mut rows: Vec<StoredRow>) {
        let applied = self.outbox.applied();
        let past = self.outbox.view.past(self.outbox.clock.now());
        rows.retain(|row| row.revoke.expires_at >= past);
        let is_applied =
            |state| matches!(state, OutboxState::Committed { index } if index <= applied);
        let missing = rows.iter().filter(|row| !is_applied(row.state));
        // Add all rows at once, because each change copies a part of the view.
        self.outbox.view.hold(missing.map(|row| (row.key, row.revoke)));
        for StoredRow { key, state, .. } in rows {
            match state {
                OutboxState::Pending => {}
                OutboxState::Committed { index } => {
                    self.mine.remove(&key);
                    if self.outbox.view.holds(&key) {
                        self.awaited.insert((index, key));
                    }
                }
                OutboxState::Rejected { index } => {
                    self.mine.remove(&key);
                    self.refuse(key, index);
                }
            }
        }
    }

    /// Reads all pending and refused rows, and those that were committed after the entry `beyond`.
    async fn read(&self, beyond: u64) -> Result<Vec<StoredRow>, StoreError> {
        let past = self.outbox.view.past(self.outbox.clock.now());
        let mut which = OutboxQuery { after: None, beyond: Some(beyond), now: past };
        let mut rows = Vec::new();
        loop {
            let page = self.store.outbox(which).await?;
            let Some(last) = page.last() else { return Ok(rows) };
            which.after = Some(last.key);
            rows.extend(page);
        }
    }

    fn report(&self, health_check: &HealthCheck) {
        let waiting = self.mine.len();
        self.pending.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        let unrecorded = self.outbox.unrecorded();
        if unrecorded > 0 {
            health_check.degraded(format!(
                "{unrecorded} audit records of revocations wait in memory, and {waiting} \
                 revocations are not in the ledger yet: repair the database before you stop this node"
            ));
        } else if waiting == 0 {
            health_check.ready();
        } else {
            let why = self.mine.delay_reason().map(|why| format!(": {why}")).unwrap_or_default();
            let wait = "revocations apply in this region and are not in the ledger yet";
            health_check.degraded(format!("{waiting} {wait}{why}"));
        }
    }
}
