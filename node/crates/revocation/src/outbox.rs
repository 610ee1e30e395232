//! Sends the revocations of a request to the federation: saves them as durable rows and proposes
//! them at once.
//!
//! The caller holds a [`Delivery`] until the outcome is known. If the [`Delivery`] is dropped
//! earlier, the [`OutboxSender`](super::OutboxSender) takes over its rows, and continues until the
//! federation has decided.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::consensus::{Answer, Consensus};
use exequatur_core::time::Ttl;
use exequatur_exchange::revocation::DeliveryOutcome;
use exequatur_issuance::audit::{AuditItem, AuditLog, RecordError};
use exequatur_ledger::{Mode, Objection, Revoke, StatusTarget, Target, revocation::Revocation};
use exequatur_platform::{
    clock::Clock,
    entropy::{Entropy, EntropyError, draw},
    failpoint,
    sync::lock,
    telemetry::spans::{Awaited, Outcome, Span},
};
use exequatur_store::{Lease, OutboxKey, OutboxRow};
use exequatur_verify::{jose::base64url, status_list::StatusReference};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    Requester, SharedView, ViewAge,
    backlog::{Backlog, repeatable},
};

/// The maximum time that a caller waits for the federation.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The time for which a row belongs to the node that sends it. It is longer than several checks by
/// other nodes, and longer than most proposals take.
pub(super) const LEASE: Ttl = Ttl::from_seconds(10);

/// The time after which every node of the region that can reach the database applies a saved row:
/// two checks of the outbox.
const APPLIED_WITHIN: Duration = Duration::from_secs(1);

/// A message to the [`OutboxSender`](super::OutboxSender) about rows that a request has proposed.
#[derive(Debug)]
pub(super) enum Notice {
    /// The federation has decided. Each row has the index of the entry that decided it.
    Decided(Vec<(OutboxKey, Revoke, u64, DeliveryOutcome)>),
    /// The caller no longer waits, and the outcome is unknown.
    Left(Vec<(OutboxKey, Revoke)>),
}

/// Accepts revocations to send to the federation. It is cheap to clone.
#[derive(Clone)]
pub struct Outbox {
    pub(super) consensus: Arc<Consensus>,
    pub(super) view: Arc<SharedView>,
    pub(super) notices: mpsc::Sender<Notice>,
    pub(super) backlog: Arc<Mutex<Backlog>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    /// True if other nodes of the region read the outbox.
    pub(super) shared: bool,
}

/// The revocations of one request, to be saved and sent.
#[derive(Clone, Debug)]
pub struct Draft {
    receipt: [u8; 16],
    rows: Vec<OutboxRow>,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The federation has accepted all revocations.
    Committed,
    /// The federation refused some of the revocations, which apply in this region only.
    Refused(Objection),
    /// The outcome is unknown. The node continues to send the revocation.
    Unknown,
    /// Neither the database nor the federation has confirmed the revocation. The node enforces it,
    /// sends it and records it later, unless it ends before.
    Unsaved,
}

/// A request whose outcome is not known yet.
pub struct Delivery {
    outbox: Outbox,
    rows: Vec<(OutboxKey, Revoke)>,
    until: Instant,
    decided: Option<Vec<(OutboxKey, Revoke, u64, DeliveryOutcome)>>,
    /// True if this node has applied the request's cut-offs.
    applied: bool,
    /// The number of the request's record in the backlog.
    record: Option<u64>,
}

impl Outbox {
    /// Returns the federation's revocation for a token of this region.
    #[must_use]
    pub fn token_revocation(&self, revocation: Revocation) -> Revoke {
        let StatusReference { list, index } = revocation.status;
        Revoke {
            owner: self.consensus.own().region,
            target: Target::Status(StatusTarget { list, index }),
            mode: Mode::Cutoff,
            expires_at: revocation.expires,
        }
    }

    /// Creates the rows for the revocations of one request.
    pub fn draft(&self, revocations: Vec<Revoke>) -> Result<Draft, EntropyError> {
        let holder = self.consensus.own().node.bits();
        let now = self.clock.now();
        let receipt = receipt(self.clock.moment().wall, draw(self.entropy.as_ref())?);
        // The rows begin with this node's lease, so that other nodes do not send them while this
        // request does.
        let lease = Lease { holder, until: now.plus(LEASE) };
        let rows = (0..).zip(revocations).map(|(position, revoke)| {
            OutboxRow::new(OutboxKey { receipt, position }, revoke, now, lease)
        });
        Ok(Draft { receipt, rows: rows.collect() })
    }

    /// Checks the revocations against this node's copy of the ledger. A revocation that finds a full
    /// table is accepted: the region enforces it, and sends it again until there is room.
    ///
    /// # Errors
    /// Returns the first other objection that the ledger would raise now.
    pub fn check(&self, draft: &Draft) -> Result<(), Objection> {
        let view = self.consensus.view();
        // A lift is signed only when it is sent. It needs the authority of a block of its target.
        let unsigned = draft.rows.iter().map(|OutboxRow { revoke, .. }| {
            let Mode::Lift(id) = revoke.mode else { return *revoke };
            Revoke { mode: Mode::Block(id), ..*revoke }
        });
        self.consensus.draft(unsigned).iter().try_for_each(|proposal| {
            match view.ledger.check(proposal) {
                Err(Objection::TableFull) => Ok(()),
                checked => checked,
            }
        })
    }

    /// Starts a delivery.
    #[must_use]
    pub fn deliver(&self, draft: &Draft) -> Delivery {
        Delivery {
            outbox: self.clone(),
            rows: draft.rows.iter().map(|row| (row.key, row.revoke)).collect(),
            until: Instant::now() + ANSWER_MAX,
            decided: None,
            applied: false,
            record: None,
        }
    }

    /// Saves a request's record with its rows, and proposes them at the same time. The first of the
    /// two to succeed adds the revocations to the view. If the log cannot be written, the record is
    /// saved later. `item` comes from [`Draft::attach`], and has no other single-use value.
    ///
    /// # Errors
    /// Too many records wait for the database. Nothing was done.
    pub async fn send(
        &self,
        draft: &Draft,
        item: AuditItem,
        requester: Requester,
        audit: &AuditLog,
        age: &ViewAge,
    ) -> Result<SendOutcome, RecordError> {
        // The record enters the backlog before the proposal, so that a cancelled request leaves no
        // revocation without a record.
        let record = lock(&self.backlog).add(&item, requester)?;
        let mut delivery = self.deliver(draft);
        delivery.record = record;
        let saving = async { audit.record(item).await.map(|_| Instant::now()) };
        Ok(match tokio::join!(saving, delivery.propose()).0 {
            Ok(saved) => {
                record.and_then(|number| lock(&self.backlog).remove(number));
                delivery.end(saved).await
            }
            Err(_) => delivery.end_unrecorded(age),
        })
    }

    /// Proposes the revocations of a request whose record the log has just refused, and saves the
    /// record later. Does nothing and returns `None` if the same request waits already, or too many
    /// others do.
    pub async fn send_unrecorded(
        &self,
        draft: &Draft,
        item: &AuditItem,
        age: &ViewAge,
    ) -> Option<SendOutcome> {
        let record = lock(&self.backlog).add(item, Requester::Client).ok()??;
        let mut delivery = self.deliver(draft);
        delivery.record = Some(record);
        delivery.propose().await;
        Some(delivery.end_unrecorded(age))
    }

    /// Waits until this node's view has the rows that other nodes of the region have saved so far.
    pub async fn wait_for_other_nodes(&self) {
        if self.shared {
            wait_until_applied(Instant::now()).await;
        }
    }

    /// Returns true if a durable row is in force on every node of the region, and not only on this
    /// one.
    #[must_use]
    pub const fn is_shared(&self) -> bool {
        self.shared
    }
}

impl Draft {
    /// Adds the rows to the audit record of the request.
    #[must_use]
    pub fn attach(&self, item: AuditItem) -> AuditItem {
        repeatable(item.leaving(self.rows()))
    }

    /// Returns the rows.
    #[must_use]
    pub fn rows(&self) -> Vec<OutboxRow> {
        failpoint!("outbox-not-saved", Vec::new());
        self.rows.clone()
    }

    /// Returns the receipt for the caller. It consists of the time and random bits, and so reveals
    /// nothing else.
    #[must_use]
    pub fn receipt(&self) -> String {
        base64url(&self.receipt)
    }
}

impl Delivery {
    /// Shortens the time for which the caller waits for the federation.
    #[must_use]
    pub fn within(mut self, limit: Duration) -> Self {
        self.until = self.until.min(Instant::now() + limit);
        self
    }

    /// Proposes the revocations and waits for the federation, for 2 s at most. This node enforces
    /// accepted revocations immediately, even if it has not applied their ledger entries yet.
    pub async fn propose(&mut self) {
        let revocations = self.rows.iter().map(|(_, revoke)| *revoke).collect::<Vec<_>>();
        let proposed = self.outbox.consensus.revoke_many(revocations);
        let span = Span::wait(Awaited::Ledger);
        let answered = timeout_at(self.until, proposed).await;
        span.end_within(&answered);
        match answered {
            Ok(Ok(answers)) => {
                let rows = self.rows.iter().zip(answers);
                let decided = rows.map(|((key, revoke), answer)| {
                    let (index, delivery_outcome) = self.outbox.delivery_outcome(revoke, &answer);
                    (*key, *revoke, index, delivery_outcome)
                });
                let decided: Vec<_> = decided.collect();
                // The others may not be saved, so the audit log's writer adds them.
                let accepted =
                    decided.iter().filter(|(.., outcome)| *outcome == DeliveryOutcome::Committed);
                self.outbox.view.hold(accepted.map(|(key, revoke, ..)| (*key, *revoke)));
                if let Some(index) = last_cut(&decided) {
                    self.applied = self.is_applied(index).await;
                }
                self.decided = Some(decided);
            }
            Ok(Err(error)) => tracing::debug!(%error,
                "cannot propose a revocation: it stays in the outbox"),
            Err(_late) => tracing::debug!(
                "no answer to a proposed revocation in time: it stays in the outbox"
            ),
        }
    }

    /// Waits until a cut-off is applied on this node. Until then, no token is issued to users and
    /// clients that the cut-off may affect. That restriction must have ended when the caller gets
    /// its response.
    async fn is_applied(&self, index: u64) -> bool {
        let mut applied = self.outbox.consensus.shared().applied();
        let there = applied.wait_for(|last| last.is_some_and(|last| last.index >= index));
        let span = Span::wait(Awaited::Ledger);
        let reached = timeout_at(self.until, there).await;
        span.end_within(&reached);
        matches!(reached, Ok(Ok(_)))
    }

    /// Waits for the outcome. The rows were saved at `saved`.
    pub async fn end(mut self, saved: Instant) -> SendOutcome {
        let sent = self.sent();
        if self.applied {
            // The ledger's copy is in the view now, so the pending one is no longer needed.
            self.outbox.view.release(self.rows.iter().map(|(key, _)| *key));
        }
        match self.decided.take() {
            Some(decided) if sent != SendOutcome::Unknown => {
                self.outbox.notify(Notice::Decided(decided));
            }
            _ => {
                self.leave();
                // Without the ledger, other nodes of the region learn of the rows only from the
                // database. The response waits until they have.
                if self.outbox.shared {
                    wait_until_applied(saved).await;
                }
            }
        }
        self.rows.clear();
        sent
    }

    /// Ends a request whose rows are not saved, and leaves its record to the backlog.
    fn end_unrecorded(mut self, age: &ViewAge) -> SendOutcome {
        let sent = self.sent();
        let view = &self.outbox.view;
        let decided = self.decided.take().filter(|_| sent != SendOutcome::Unknown);
        let rows = std::mem::take(&mut self.rows);
        if let Some(number) = self.record {
            let committed = decided.clone().filter(|_| sent == SendOutcome::Committed);
            lock(&self.outbox.backlog).take_over(number, committed.map(Notice::Decided));
            // No saved row will add the revocations to the view, so this request does.
            view.hold(rows.iter().copied());
        }
        if self.applied {
            view.release(rows.iter().map(|(key, _)| *key));
        }
        match decided {
            Some(decided) => self.outbox.notify(Notice::Decided(decided)),
            None if self.record.is_some() => self.outbox.notify(Notice::Left(rows)),
            // The node sends the rows of the first such request.
            None => {}
        }
        // A node that may have been replaced may write to a ledger that no other node reads.
        let is_replaceable = age.facts().as_of().is_none();
        match sent {
            SendOutcome::Committed if !is_replaceable => sent,
            SendOutcome::Refused(_) => sent,
            SendOutcome::Committed | SendOutcome::Unknown | SendOutcome::Unsaved => {
                SendOutcome::Unsaved
            }
        }
    }

    /// Returns the outcome of the whole request. It is unknown as long as any row must be sent
    /// again.
    fn sent(&self) -> SendOutcome {
        let Some(decided) = &self.decided else { return SendOutcome::Unknown };
        let mut sent = SendOutcome::Committed;
        for (.., delivery_outcome) in decided {
            match delivery_outcome {
                DeliveryOutcome::Committed => {}
                DeliveryOutcome::Again(_) => return SendOutcome::Unknown,
                DeliveryOutcome::Refused(objection) => sent = SendOutcome::Refused(*objection),
            }
        }
        sent
    }

    /// Passes the rows on to the sender, unless that was done before.
    fn leave(&mut self) {
        let rows = std::mem::take(&mut self.rows);
        if !rows.is_empty() {
            self.outbox.notify(Notice::Left(rows));
        }
    }
}

impl Drop for Delivery {
    // A cancelled request must not leave its rows without a sender until their lease expires.
    fn drop(&mut self) {
        self.leave();
    }
}

impl Outbox {
    /// Applies and sends rows that were saved although their request has failed.
    pub fn resume(&self, rows: Vec<(OutboxKey, Revoke)>) {
        self.view.hold(rows.iter().copied());
        self.notify(Notice::Left(rows));
    }

    /// Sends a notice to the sender. A lost notice only costs time: the lease of its rows expires,
    /// and they are sent again.
    pub(super) fn notify(&self, notice: Notice) {
        let _ = self.notices.try_send(notice);
    }

    /// Returns the index of the last entry that this node has applied.
    pub(super) fn applied(&self) -> u64 {
        failpoint!("mark-dropped-early", u64::MAX);
        self.consensus.view().applied.map_or(0, |id| id.index)
    }

    /// Returns the outcome of a revocation from the federation's answer, with the index of the
    /// entry that decided it.
    pub(super) fn delivery_outcome(
        &self,
        revoke: &Revoke,
        answer: &Answer,
    ) -> (u64, DeliveryOutcome) {
        let expired = revoke.expires_at < self.view.past(self.clock.now());
        match *answer {
            Answer::Decided { index, outcome } => {
                (index, DeliveryOutcome::from_outcome(outcome, expired))
            }
            Answer::Rejected(rejection) => {
                (self.applied(), DeliveryOutcome::from_rejection(rejection, expired))
            }
        }
    }
}

/// Waits until every node of the region that can reach the database has applied the rows that were
/// saved up to `saved`.
async fn wait_until_applied(saved: Instant) {
    let span = Span::wait(Awaited::OtherNodes);
    sleep_until(saved + APPLIED_WITHIN).await;
    span.end(Outcome::Done);
}

/// Returns a new receipt. It begins with the time in microseconds, so that simultaneous rows are
/// adjacent in the database, and a block is sent again before its lift.
fn receipt(asked_at: Duration, random: [u8; 16]) -> [u8; 16] {
    // 32 bits of seconds and 20 bits of microseconds precede 76 random bits.
    let time = u128::from(asked_at.as_secs()) << 96 | u128::from(asked_at.subsec_micros()) << 76;
    (time | u128::from_be_bytes(random) >> 52).to_be_bytes()
}

/// Returns the index of the last entry that revoked more than a single token, if the federation has
/// accepted all revocations.
fn last_cut(decided: &[(OutboxKey, Revoke, u64, DeliveryOutcome)]) -> Option<u64> {
    let held = decided
        .iter()
        .all(|(.., delivery_outcome)| *delivery_outcome == DeliveryOutcome::Committed);
    let cuts = decided.iter().filter(|(_, revoke, ..)| !matches!(revoke.target, Target::Status(_)));
    cuts.map(|(.., index, _)| *index).max().filter(|_| held)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outbox_key_contains_the_request_time() {
        let receipt = receipt(Duration::from_micros(1_800_000_000_999_999), [u8::MAX; 16]);
        assert_eq!(OutboxKey { receipt, position: 0 }.requested_at().seconds(), 1_800_000_000);
    }

    #[test]
    fn receipts_of_the_same_second_keep_their_order() {
        let at = |micros: u64| Duration::from_micros(1_800_000_000_000_000 + micros);
        let all = [at(0), at(1), at(999_999), at(1_000_000)];
        for (earlier, later) in all.iter().zip(&all[1..]) {
            assert!(receipt(*earlier, [u8::MAX; 16]) < receipt(*later, [0; 16]), "{later:?}");
        }
    }
}
