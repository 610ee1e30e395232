//! Finishes a recovery when the region's nodes run again.
//!
//! `recover` runs without a node, so it cannot change the ledger. It [leaves a note](note). A node that
//! finds an unfinished one answers no question about a token until its own ledger has the result:
//!
//! 1. One node claims the note, and records the recovery. Two nodes would each end the tokens, and the
//!    second one would end those that the first has issued meanwhile.
//! 2. It records the lost audit logs, cuts off the status lists that the database had, and then the
//!    region itself. That cut-off covers all that the region has issued, and what other regions have
//!    issued for it, whether or not the database knows of it. Cut-offs of clients would also end the
//!    tokens of the stand-in.
//! 3. Any node removes the lost nodes from the ledger. Their votes only count against a quorum, so the
//!    removal cannot cost one. With its last record, it saves the [blocks] that only the ledger has.
//!
//! Each step can be repeated after a crash. No node issues a token before the note says that the second
//! step is done, so repeating it ends none.

mod blocks;
mod note;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_audit::{Action, AuditRecord, Event};
use exequatur_consensus::consensus::control::ControlError;
use exequatur_core::time::UnixTime;
use exequatur_exchange::revocation::TOKENS_CUTOFF_LIFETIME;
use exequatur_issuance::audit::{AuditFault, AuditItem, AuditLog, RecordError, ReplayEntry};
use exequatur_ledger::{Bearer, Command, Leave, Ledger, Mode, Revoke, RevokeRegion, Target};
use exequatur_platform::{
    clock::{Clock, every},
    telemetry::health::HealthCheck,
};
use exequatur_store::{OutboxRow, Store, StoreError};
use exequatur_verify::{jose::sha256, status_list::ListId};
use futures_util::future::{BoxFuture, try_join_all};
use tokio::time::Instant;

use self::note::{Cutoff, Stage};
pub use self::note::{
    FoundRecovery, LostPart, RecoveredRevision, Recovery, RecoveryNote, RecoveryNoteError,
    RevisionOrigin, UsedBackup, leave_recovery_note,
};
use super::backup::read_outbox;
use crate::LedgerReader;

/// The interval at which a node tries the next step.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a node takes over another node's claim on the note. It is longer than the
/// time limit of a proposal.
const CLAIM_MAX: Duration = Duration::from_secs(30);

/// The operations of a running node that finishing a recovery needs.
pub trait RecoveryNode: LedgerReader {
    /// Proposes a command, and waits until this node has applied it.
    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Records the audit logs that the database lacks, and makes all machines refuse earlier single-use
    /// values. `sizes` are [those of the backup](Recovery::log_sizes).
    fn record_losses(&self, sizes: BTreeMap<u64, u64>) -> BoxFuture<'_, Result<(), AuditFault>>;

    /// Lets the node answer requests about tokens. Returns false, and does nothing, if the node has not
    /// caught up with the ledger since its start.
    fn begin_serving(&self) -> bool;
}

/// The task that finishes a recovery on one node.
pub struct RecoveryFinisher {
    node: Arc<dyn RecoveryNode>,
    store: Arc<dyn Store>,
    audit: AuditLog,
    clock: Arc<dyn Clock>,
    health_check: HealthCheck,
    is_serving: bool,
    /// The note, once it is finished and so no longer changes.
    finished: Option<RecoveryNote>,
    /// The revision of the note with another node's claim, and the time at which this one first saw it.
    foreign_claim: Option<(u64, Instant)>,
}

/// The reason why a recovery is not finished yet.
#[derive(Debug, thiserror::Error)]
enum Delay {
    #[error("this node has not joined the ledger, or has not caught up with it")]
    Behind,
    #[error("another machine of the region works on it")]
    Claimed,
    #[error("cannot use its note in the database: {0}")]
    Note(#[from] RecoveryNoteError),
    #[error("cannot read the revocations in the database: {0}")]
    Outbox(#[from] StoreError),
    #[error("cannot record it: {0}")]
    Record(#[from] RecordError),
    #[error("cannot record the lost audit logs: {0}")]
    Losses(#[from] AuditFault),
    #[error("cannot change the ledger: {0}")]
    Ledger(#[from] ControlError),
}

/// How a node's ledger compares with the cut-off that a note names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CutoffState {
    Applied,
    Awaited,
    /// The ledger was founded again, or continued by a node that lacked the entry.
    Lost,
}

impl RecoveryFinisher {
    /// Creates the task for a node that [needs one](FoundRecovery::needs_finisher). `store` must be
    /// authenticated. `health_check` reports an unfinished recovery, and afterwards the steps that
    /// remain for operators.
    #[must_use]
    pub fn new(
        node: Arc<dyn RecoveryNode>,
        store: Arc<dyn Store>,
        audit: AuditLog,
        clock: Arc<dyn Clock>,
        health_check: HealthCheck,
    ) -> Self {
        Self {
            node,
            store,
            audit,
            clock,
            health_check,
            is_serving: false,
            finished: None,
            foreign_claim: None,
        }
    }

    /// Finishes the recovery. Never returns.
    pub async fn run(mut self) -> Infallible {
        let mut look = every(LOOK_INTERVAL);
        loop {
            look.tick().await;
            if Box::pin(self.poll()).await {
                break;
            }
        }
        std::future::pending().await
    }

    /// Takes the steps that are due, and reports the result. Returns whether nothing remains.
    async fn poll(&mut self) -> bool {
        match self.advance().await {
            Ok(None) => {
                self.health_check.ready();
                return true;
            }
            Ok(Some(remaining)) => self.health_check.degraded(remaining),
            Err(delay) if self.is_serving => self.health_check.degraded(format!(
                "the region's recovery has not removed its lost nodes yet, and the node tries again: \
                 {delay}"
            )),
            Err(delay) => self.health_check.cannot_introspect(format!(
                "tokens are neither issued nor introspected until this node knows that the region's \
                 recovery is in force, and the node tries again: {delay}"
            )),
        }
        false
    }

    /// Returns what remains for operators once the nodes have done their part.
    async fn advance(&mut self) -> Result<Option<String>, Delay> {
        let note = match self.finished.clone() {
            Some(note) => Some(note),
            None => note::read(self.store.as_ref()).await?,
        };
        // The notes could not be read at the start.
        let Some(mut note) = note else { return self.begin_serving().map(|()| None) };
        if !self.is_serving {
            self.put_in_force(&mut note).await?;
            self.begin_serving()?;
        }
        self.remove_lost_nodes(&note.recovery).await?;
        if let Stage::InForce(cutoff) = note.stage {
            let Recovery { operator, .. } = &note.recovery;
            let acted = Event::OperatorActed {
                operator: operator.clone(),
                action: Action::Recover,
                target: Some(note.recovery.describe_loss()),
                outcome: "done",
            };
            let rows = self.lacking_blocks(&note.recovery).await?;
            self.record_once(&note.recovery, "acted", acted, rows).await?;
            self.save(&mut note, Stage::Finished(cutoff)).await?;
        }
        let remaining =
            remaining_steps(&note.recovery, &self.node.ledger(), self.node.own(), self.clock.now());
        self.finished = Some(note).filter(RecoveryNote::is_finished);
        Ok(remaining)
    }

    fn begin_serving(&mut self) -> Result<(), Delay> {
        self.is_serving = self.node.begin_serving();
        if self.is_serving { Ok(()) } else { Err(Delay::Behind) }
    }

    /// Succeeds once the recovery is in the audit log, and this node's ledger has the cut-off that
    /// ends the earlier tokens, if the recovery needs one.
    async fn put_in_force(&mut self, note: &mut RecoveryNote) -> Result<(), Delay> {
        let own = self.node.own();
        let ledger = self.node.ledger();
        if ledger.member(own.node).is_none() {
            return Err(Delay::Behind);
        }
        match note.stage {
            Stage::Left => {}
            Stage::Claimed(node) if node == own.node || self.is_abandoned(note.revision) => {}
            Stage::Claimed(_) => return Err(Delay::Claimed),
            Stage::InForce(cutoff) | Stage::Finished(cutoff) => {
                // Once all tokens from before the recovery have expired, a lost cut-off does no
                // harm, and repeating it would only end later tokens.
                let cutoff = cutoff.filter(|_| note.recovery.is_recent(self.clock.now()));
                match cutoff.map(|cutoff| cutoff_state(cutoff, &ledger, own)) {
                    None | Some(CutoffState::Applied) => return Ok(()),
                    Some(CutoffState::Awaited) => return Err(Delay::Behind),
                    Some(CutoffState::Lost) => {}
                }
            }
        }
        if note.stage != Stage::Claimed(own.node) {
            self.save(note, Stage::Claimed(own.node)).await?;
        }
        // The record comes before the cut-offs, so that no token ends without a record of the
        // reason.
        let acting = Event::OperatorActing {
            operator: note.recovery.operator.clone(),
            action: Action::Recover,
            target: Some(note.recovery.describe_loss()),
            reason: Some(note.recovery.describe_details()),
        };
        self.record_once(&note.recovery, "acting", acting, Vec::new()).await?;
        let cutoff =
            if note.recovery.ends_tokens { Some(self.end_tokens(note).await?) } else { None };
        self.save(note, Stage::InForce(cutoff)).await
    }

    /// Returns whether another node's claim has lasted too long. The clocks of two machines may differ, so
    /// each one measures that itself.
    fn is_abandoned(&mut self, revision: u64) -> bool {
        // A new revision is a new claim, which gets the full time again.
        let known = self.foreign_claim.filter(|(known, _)| *known == revision);
        let since = known.map_or_else(Instant::now, |(_, since)| since);
        self.foreign_claim = Some((revision, since));
        since.elapsed() >= CLAIM_MAX
    }

    async fn end_tokens(&self, note: &RecoveryNote) -> Result<Cutoff, Delay> {
        self.node.record_losses(note.recovery.log_sizes.clone()).await?;
        let region = self.node.own().region;
        let expires_at = self.clock.now().plus(TOKENS_CUTOFF_LIFETIME);
        let lists = note.lists.iter().map(|list| {
            let target = Target::List(ListId::new(*list));
            Command::Revoke(Revoke { owner: region, target, mode: Mode::Cutoff, expires_at })
        });
        let proposals: Vec<_> = lists.map(|command| self.node.decide(command)).collect();
        try_join_all(proposals).await?;
        // Another node may have taken over meanwhile, and may have issued tokens since.
        if note::read(self.store.as_ref()).await?.as_ref() != Some(note) {
            return Err(Delay::Claimed);
        }
        // INVARIANT: this is the last entry, so a node that has it also has those of the lists.
        self.node.decide(Command::RevokeRegion(RevokeRegion { region })).await?;
        let ledger = self.node.ledger();
        let position = ledger.region(region).and_then(|row| row.cutoff);
        let (id, position) = ledger.id().zip(position).ok_or(Delay::Behind)?;
        Ok(Cutoff { cluster: id.cluster, position })
    }

    async fn remove_lost_nodes(&self, recovery: &Recovery) -> Result<(), Delay> {
        let own = self.node.own();
        for &node in &recovery.lost_nodes {
            let region = self.node.ledger().member(node).map(|row| row.region);
            // A node that has left has no row and is skipped, so the step can be repeated.
            if region == Some(own.region) && node != own.node {
                self.node.decide(Command::Leave(Leave { node })).await?;
            }
        }
        Ok(())
    }

    /// Returns the outbox rows for the blocks that only the ledger has. The node must have caught
    /// up with the ledger.
    async fn lacking_blocks(&self, recovery: &Recovery) -> Result<Vec<OutboxRow>, Delay> {
        if !recovery.lost.contains(&LostPart::Database) {
            return Ok(Vec::new());
        }
        let stored = read_outbox(self.store.as_ref(), recovery.at).await?;
        Ok(blocks::lacking_rows(&self.node.ledger(), self.node.own().region, &stored, recovery.at))
    }

    async fn save(&self, note: &mut RecoveryNote, stage: Stage) -> Result<(), Delay> {
        if note.advance(self.store.as_ref(), stage).await? { Ok(()) } else { Err(Delay::Claimed) }
    }

    /// Saves an audit record in one transaction with a replay entry, so that neither a crash nor a
    /// second machine repeats the record.
    async fn record_once(
        &self,
        recovery: &Recovery,
        step: &str,
        event: Event,
        rows: Vec<OutboxRow>,
    ) -> Result<(), Delay> {
        let now = self.clock.now();
        let record = AuditRecord::new(now, None, event);
        let mut item = AuditItem::from_record(&record).map_err(|_| RecordError::Unavailable)?;
        let name = format!("recovery\0{step}\0{}", recovery.describe_details());
        let expires_at = now.plus(TOKENS_CUTOFF_LIFETIME);
        item.append.replays.push(ReplayEntry { key: sha256(name.as_bytes()), expires_at });
        match self.audit.record(item.leaving(rows)).await {
            Ok(_) | Err(RecordError::Replayed { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn cutoff_state(cutoff: Cutoff, ledger: &Ledger, own: Bearer) -> CutoffState {
    let Some(id) = ledger.id() else { return CutoffState::Awaited };
    if id.cluster != cutoff.cluster {
        CutoffState::Lost
    } else if ledger.region(own.region).and_then(|row| row.cutoff) >= Some(cutoff.position) {
        CutoffState::Applied
    } else if id.epoch > cutoff.position.epoch {
        CutoffState::Lost
    } else {
        CutoffState::Awaited
    }
}

/// Names the commands that remain for operators. The hint ends after a day, because a region may go on
/// with fewer machines.
///
/// It leaves `region return` to `exequatur status`, which reads the ledger when it is asked. A health check
/// is only polled, so it would still advise that command after it has succeeded.
fn remaining_steps(
    recovery: &Recovery,
    ledger: &Ledger,
    own: Bearer,
    now: UnixTime,
) -> Option<String> {
    let machines = ledger.members().filter(|(_, row)| row.region == own.region).count();
    let lost = recovery.lost_machines.filter(|lost| machines < *lost && recovery.is_recent(now))?;
    Some(format!(
        "the region is recovered. It has lost {lost} machines and has {machines} now: run `exequatur \
         init` on each further one, and start its node."
    ))
}
