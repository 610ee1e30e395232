//! Writes the node's heartbeats, and ends the logs that no node writes any more.
//!
//! A verifier takes a [`Heartbeat`] as the list of all logs of the region, and an end in it as the last
//! word about a log. So both come only from the ledger, from notes and rows with an HMAC, and from proven
//! records. The list with the ends is in a note. All machines then say the same, also after the records
//! from which an end was decided are deleted.

mod ending;
mod ledger;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, Event, Heartbeat, LogList, LogSighting};
use exequatur_core::{region::RegionId, time::UnixTime};
use exequatur_issuance::audit::{AuditLog, logs_with_losses};
use exequatur_platform::{
    clock::{Clock, within},
    error_chain::with_causes,
};
use exequatur_store::{Head, LogId, Note, NoteChange, NoteKind, Store, StoreError};
use tokio::time::{Instant, sleep, sleep_until};

pub use self::ledger::{LedgerLogs, NodeLedger, RegionLedger, last_checkpoint};
use crate::anchors::AnchorError;
use crate::{
    checkpoints::restore_last_checkpoint,
    key_history::{KeyHistory, KeyHistoryError},
    recheck::CheckNote,
};

/// The interval at which the settings are read.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between two checks for logs that have stopped.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// The time between two attempts to end a log.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The number of failed attempts after which the pause grows. They outlast an election or a failover.
const PROMPT_RETRIES: u32 = 30;
/// The time limit for reading the list. A heartbeat does not wait longer, because other nodes take a
/// log for abandoned after five minutes without a record.
const SURVEY_MAX: Duration = Duration::from_secs(10);

/// Writes the heartbeats of a node.
pub struct HeartbeatWriter {
    /// The node's region.
    pub region: RegionId,
    /// The ledger.
    pub ledger: Arc<dyn RegionLedger>,
    /// The node's [`AuthenticatedStore`](exequatur_store::AuthenticatedStore).
    pub store: Arc<dyn Store>,
    /// The node's log.
    pub log: AuditLog,
    /// The node's clock.
    pub clock: Arc<dyn Clock>,
    /// Returns `audit.heartbeat` of the revision in force.
    pub interval: Box<dyn Fn() -> Duration + Send + Sync>,
    /// Returns the guarantees of the configuration that the node serves, as records have them.
    pub guarantees: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The time of the region's last recovery, if the database may have lost commits before it.
    pub recovered_at: Option<UnixTime>,
}

/// The reason why the list of logs cannot be read, or a log cannot be ended now.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ListError {
    #[error("this release cannot read the note `audit logs`: use the release that has written it")]
    Format(#[from] serde_json::Error),
    #[error("the region's database does not answer within {} s", SURVEY_MAX.as_secs())]
    Deadline,
    #[error(transparent)]
    Anchor(#[from] AnchorError),
    #[error(transparent)]
    History(#[from] KeyHistoryError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The list of logs, as JSON.
#[derive(Default)]
pub struct LogListNote(LogList);

impl Note for LogListNote {
    const KIND: NoteKind = NoteKind::LogList;
    type Error = ListError;

    fn encode(&self) -> Result<Vec<u8>, ListError> {
        Ok(serde_json::to_vec(&self.0)?)
    }

    fn decode(bytes: &[u8]) -> Result<Self, ListError> {
        Ok(Self(serde_json::from_slice(bytes)?))
    }
}

/// The state of the region's logs, as read at one time from the ledger and the database.
struct Survey {
    sighting: LogSighting,
    anchors: BTreeMap<LogId, Head>,
    history: KeyHistory,
}

/// Returns the pause after a number of failed attempts in a row. A fault may be permanent, as when the
/// ledger has no room for another log, and each attempt reads all logs and makes a proposal.
fn retry_pause(failures: u32) -> Duration {
    let doublings = failures.saturating_sub(PROMPT_RETRIES);
    RETRY_INTERVAL.saturating_mul(2_u32.saturating_pow(doublings)).min(SURVEY_INTERVAL)
}

impl HeartbeatWriter {
    /// Runs as long as the node does. This method never returns.
    pub async fn run(self) -> Infallible {
        // Ending a log waits for the ledger, and a node that is cut off must still write heartbeats.
        tokio::select! {
            biased;
            never = Box::pin(self.keep_beating()) => never,
            never = Box::pin(self.keep_ending()) => never,
        }
    }

    async fn keep_beating(&self) -> Infallible {
        let mut last = Heartbeat::default();
        let mut began = Instant::now();
        loop {
            self.wait(began, Duration::MAX, || false).await;
            began = Instant::now();
            self.beat(&mut last).await;
        }
    }

    async fn keep_ending(&self) -> Infallible {
        let mut is_done = true;
        let mut failures: u32 = 0;
        let mut was_halted = false;
        loop {
            let began = Instant::now();
            if !is_done {
                sleep(RETRY_INTERVAL).await;
            }
            let pause = if is_done { SURVEY_INTERVAL } else { retry_pause(failures) };
            // Only this node may know of the loss, so the list gets it at once.
            self.wait(began, pause, || !was_halted && self.log.halted().is_some()).await;
            was_halted = self.log.halted().is_some();
            let ended = Box::pin(self.end_stopped_logs()).await;
            // A series of failures is logged only once.
            if let Err(error) = &ended
                && failures == 0
            {
                tracing::warn!(
                    error = with_causes(error),
                    "cannot update the list of the region's audit logs: the node tries again"
                );
            }
            failures = if ended.is_err() { failures.saturating_add(1) } else { 0 };
            is_done = ended.unwrap_or(false);
        }
    }

    /// Waits until the interval in force has passed since `began`, or `max` has, or the work `is_urgent`.
    async fn wait(&self, began: Instant, max: Duration, is_urgent: impl Fn() -> bool + Send) {
        loop {
            let due = began + (self.interval)().min(max);
            if Instant::now() >= due || is_urgent() {
                return;
            }
            sleep_until(due.min(Instant::now() + LOOK_INTERVAL)).await;
        }
    }

    /// Writes a heartbeat. If the list cannot be read, it repeats `last`, which stays true as of its
    /// `known_at`.
    pub async fn beat(&self, last: &mut Heartbeat) {
        let reading = within(SURVEY_MAX, Box::pin(self.read_heartbeat(last.known_at))).await;
        match reading.unwrap_or(Err(ListError::Deadline)) {
            Ok(heartbeat) => *last = heartbeat,
            // The task that ends logs warns of the same fault.
            Err(error) => {
                tracing::debug!(%error, "cannot read the list of the region's audit logs");
            }
        }
        // A heartbeat behind a loss would prove a period that lacks records.
        if self.log.halted().is_some() {
            return;
        }
        let now = self.clock.now();
        // The clock may have been set back.
        last.known_at = last.known_at.min(now);
        last.guarantees = (self.guarantees)();
        let record = AuditRecord::new(now, None, Event::Heartbeat(last.clone()));
        if let Err(error) = self.log.record_only(&record).await {
            tracing::warn!(%error, "cannot write a heartbeat to the audit log: the node tries again");
        }
    }

    async fn read_heartbeat(&self, known_at: UnixTime) -> Result<Heartbeat, ListError> {
        let Survey { mut sighting, .. } = self.survey().await?;
        // The default means that the node cannot date its view of the ledger. The list is then
        // still true as of the last heartbeat's time.
        if sighting.known_at == UnixTime::default() {
            sighting.known_at = known_at;
        }
        let note = LogListNote::of_region(&*self.store).get().await?;
        let LogListNote(mut list) = note.unwrap_or_default().value;
        list.update(&sighting);
        Ok(list.heartbeat(sighting.known_at))
    }

    /// Updates the note, and takes the next steps for each log that has stopped. Returns false if steps
    /// remain. A log that fails holds back no other.
    ///
    /// # Errors
    /// The first fault of the database or the ledger. The call can be repeated.
    pub async fn end_stopped_logs(&self) -> Result<bool, ListError> {
        let history = self.log.history();
        let survey = self.survey().await?;
        let list = self.change_list(|list| list.update(&survey.sighting)).await?;
        if list.has_ended(history.log.0) && self.log.halted().is_none() {
            // The database has lost the log that continues this one. Verifiers ignore what is added.
            self.log.report_contradiction(history);
        }
        let mut is_done = true;
        let mut fault = None;
        for stopped in list.stopped(&survey.sighting) {
            match Box::pin(self.end_log(stopped, &survey)).await {
                Ok(Some(end)) => {
                    self.change_list(|list| list.end(stopped.log, end)).await?;
                    let log = LogId(stopped.log);
                    let may_lack_records = end.lost_from.is_some();
                    tracing::info!(%log, records = end.records, may_lack_records,
                        "an audit log of the region has ended");
                    Box::pin(self.empty_check_notes(&survey.sighting)).await?;
                }
                Ok(None) => is_done = false,
                Err(error) => fault = fault.or(Some(error)),
            }
        }
        for (log, anchor) in &survey.anchors {
            if list.has_ended(log.0)
                && let Some(head) = self.ledger.final_head(*log)
            {
                restore_last_checkpoint(self.store.as_ref(), *log, *anchor, head).await?;
            }
        }
        fault.map_or(Ok(is_done), Err)
    }

    /// Empties the notes with the background passes of removed nodes, which every node keeps in memory. A
    /// deleted note would come back, because nodes restore what they have seen.
    ///
    /// This reads a note for each removed node. So it runs only when a log ends, as one does after each removal.
    async fn empty_check_notes(&self, sighting: &LogSighting) -> Result<(), StoreError> {
        for node in &sighting.removed {
            CheckNote::of_node(&*self.store, format!("{node:016x}"))
                .update(|found| {
                    let mut note = found.unwrap_or_default();
                    if note.value.0.is_empty() {
                        return NoteChange::Keep(());
                    }
                    note.value.0.clear();
                    // The revision must exceed that of every copy, or a node would write the old content back.
                    NoteChange::Save(note.advance_to(sighting.now), ())
                })
                .await?;
        }
        Ok(())
    }

    async fn survey(&self) -> Result<Survey, ListError> {
        let LedgerLogs { known_at, node, members, removed, anchors } = self.ledger.logs();
        let history = self.ledger.history().await?;
        let rows = self.store.audit_logs().await?;
        // The store returns a predecessor only if its row has the HMAC for it.
        let predecessors: BTreeMap<LogId, LogId> =
            rows.iter().filter_map(|stored| Some((stored.log, stored.predecessor?))).collect();
        let mut losses = logs_with_losses(&*self.store).await?;
        // A halted node has recorded no loss yet. If it is removed before it does, its log must not look whole.
        let halted = self.log.halted().map(|halt| LogId(halt.log));
        losses.extend(halted.filter(|log| *log == self.store.log()));
        let authentic = rows.iter().filter(|stored| stored.is_authentic);
        let sighting = LogSighting {
            now: self.clock.now(),
            known_at: known_at.unwrap_or_default(),
            node,
            // INVARIANT: read this after the rows, or the node could disown a log that it has just begun.
            own_log: self.store.log().0,
            members,
            removed,
            anchored: anchors.iter().map(|(log, head)| (log.0, head.size)).collect(),
            earlier: history.logs_of(self.region.as_str()).map(|log| log.0).collect(),
            predecessors: predecessors.iter().map(|(log, before)| (log.0, before.0)).collect(),
            authentic_sizes: authentic.map(|stored| (stored.log.0, stored.edge.size())).collect(),
            losses: losses.into_iter().map(|log| log.0).collect(),
        };
        Ok(Survey { sighting, anchors, history })
    }

    /// Changes the note, and returns the list that it has afterwards.
    async fn change_list(
        &self,
        change: impl Fn(&mut LogList) + Send,
    ) -> Result<LogList, ListError> {
        LogListNote::of_region(&*self.store)
            .update(move |found| {
                let mut note = found.unwrap_or_default();
                let mut list = note.value.0.clone();
                change(&mut list);
                if list == note.value.0 {
                    return NoteChange::Keep(list);
                }
                note.value.0.clone_from(&list);
                NoteChange::Save(note.advance_to(self.clock.now()), list)
            })
            .await
    }
}
