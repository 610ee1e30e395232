//! Reports the region's recorded losses on every machine, until an operator acknowledges them.
//!
//! The losses are in a note, so a restart ends no report, and one acknowledgement ends all of them. The
//! evidence of a loss is its record in the audit log, but the end of a log that the note names never counts
//! as whole. Each loss is one entry:
//!
//! ```text
//! log u64 | lost records u64 | acknowledged u8
//! ```

use std::{sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_platform::telemetry::health::HealthCheck;
use exequatur_store::{LogId, Note, NoteChange, NoteKind, Store, StoreError};
use tokio::time::Instant;

use super::{
    super::log::AuditFault,
    repair::{timed, timed_update},
};

const ENTRY_BYTES: usize = 17;
/// The maximum number of entries. The oldest ones make room.
const ENTRIES_MAX: usize = 256;
/// The maximum number of logs that the report names.
const NAMED_MAX: usize = 8;
/// The interval at which the note is read, if other nodes use the database.
const READ_INTERVAL: Duration = Duration::from_secs(5);

/// A log whose loss the region has recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedLoss {
    /// The log.
    pub log: LogId,
    /// The least number of lost records. With 0, the number is not known.
    pub lost_records: u64,
    is_acknowledged: bool,
}

impl RecordedLoss {
    fn to_bytes(self) -> Vec<u8> {
        let mut bytes = [self.log.0.to_be_bytes(), self.lost_records.to_be_bytes()].concat();
        bytes.push(self.is_acknowledged.into());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (log, rest) = bytes.split_first_chunk::<8>()?;
        let (lost_records, rest) = rest.split_first_chunk::<8>()?;
        Some(Self {
            log: LogId(u64::from_be_bytes(*log)),
            lost_records: u64::from_be_bytes(*lost_records),
            is_acknowledged: rest.first() == Some(&1),
        })
    }
}

/// The entries of the note, oldest first.
#[derive(Default)]
pub struct LossesNote(Vec<RecordedLoss>);

impl Note for LossesNote {
    const KIND: NoteKind = NoteKind::Losses;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.0.iter().flat_map(|loss| loss.to_bytes()).collect())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        Ok(Self(bytes.chunks(ENTRY_BYTES).filter_map(RecordedLoss::from_bytes).collect()))
    }
}

async fn read_losses(store: &dyn Store) -> Result<Vec<RecordedLoss>, StoreError> {
    Ok(LossesNote::of_region(store).get().await?.unwrap_or_default().value.0)
}

/// Returns the logs for which the region has recorded a loss, acknowledged or not.
///
/// # Errors
/// The database fails.
pub async fn logs_with_losses(store: &dyn Store) -> Result<Vec<LogId>, StoreError> {
    Ok(read_losses(store).await?.iter().map(|loss| loss.log).collect())
}

/// Keeps the note, and shows it in a health check.
pub(super) struct LossAlarm {
    store: Arc<dyn Store>,
    health_check: HealthCheck,
    read_at: Option<Instant>,
}

impl LossAlarm {
    pub(super) fn new(store: Arc<dyn Store>, health_check: HealthCheck) -> Self {
        health_check.show(None);
        Self { store, health_check, read_at: None }
    }

    /// Reads the note if that is due. If it cannot be read, the report stays as it is, and the next call
    /// tries again.
    pub(super) async fn refresh(&mut self) {
        let is_current = self
            .read_at
            .is_some_and(|read_at| !self.store.is_shared() || read_at.elapsed() < READ_INTERVAL);
        if is_current {
            return;
        }
        match timed(read_losses(&*self.store)).await {
            Ok(losses) => self.show(&losses),
            Err(error) => tracing::debug!(%error, "cannot read the region's recorded losses"),
        }
    }

    /// Adds a loss. `is_repeated` is true if another node has recorded it before. It is then reported
    /// again only if more records are missing than an operator has acknowledged.
    pub(super) async fn raise(
        &mut self,
        log: LogId,
        lost_records: u64,
        is_repeated: bool,
        now: UnixTime,
    ) -> Result<(), AuditFault> {
        let add = |losses: &mut Vec<RecordedLoss>| {
            let mut loss = RecordedLoss { log, lost_records, is_acknowledged: false };
            if let Some(known) = losses.extract_if(.., |known| known.log == log).last()
                && (is_repeated || !known.is_acknowledged)
                && known.lost_records >= lost_records
            {
                loss = known;
            }
            losses.push(loss);
            // The note has a bounded size, because every node keeps all notes in memory.
            losses.drain(..losses.len().saturating_sub(ENTRIES_MAX));
        };
        self.change(now, add).await.map(drop)
    }

    /// Acknowledges all losses, and returns those that were not acknowledged before.
    pub(super) async fn acknowledge(
        &mut self,
        now: UnixTime,
    ) -> Result<Vec<RecordedLoss>, AuditFault> {
        let acknowledge = |losses: &mut Vec<RecordedLoss>| {
            losses.iter_mut().for_each(|loss| loss.is_acknowledged = true);
        };
        let mut before = self.change(now, acknowledge).await?;
        before.retain(|loss| !loss.is_acknowledged);
        Ok(before)
    }

    /// Changes the note, and returns the losses that it had before.
    async fn change(
        &mut self,
        now: UnixTime,
        edit: impl Fn(&mut Vec<RecordedLoss>),
    ) -> Result<Vec<RecordedLoss>, AuditFault> {
        let (before, after) = timed_update(LossesNote::of_region(&*self.store).update(|found| {
            let mut note = found.unwrap_or_default();
            let before = note.value.0.clone();
            edit(&mut note.value.0);
            let after = note.value.0.clone();
            if after == before {
                NoteChange::Keep((before, after))
            } else {
                NoteChange::Save(note.advance_to(now), (before, after))
            }
        }))
        .await?;
        self.show(&after);
        Ok(before)
    }

    fn show(&mut self, losses: &[RecordedLoss]) {
        self.read_at = Some(Instant::now());
        match reason(losses) {
            Some(reason) => self.health_check.degraded(reason),
            None => self.health_check.ready(),
        }
    }
}

/// Describes the losses that are not acknowledged, or returns `None` if there are none.
fn reason(losses: &[RecordedLoss]) -> Option<String> {
    let open = || losses.iter().rev().filter(|loss| !loss.is_acknowledged);
    let latest = open().next()?.log;
    let total = match open().map(|loss| loss.lost_records).fold(0, u64::saturating_add) {
        0 => "may have lost audit records".to_owned(),
        1 => "has lost at least 1 audit record".to_owned(),
        records => format!("has lost at least {records} audit records"),
    };
    let describe = |loss: &RecordedLoss| match loss.lost_records {
        0 => format!("an unknown number in log {}", loss.log),
        records => format!("{records} in log {}", loss.log),
    };
    let mut logs: Vec<String> = open().take(NAMED_MAX).map(describe).collect();
    let others = open().count().saturating_sub(NAMED_MAX);
    if others > 0 {
        logs.push(format!("the rest in {others} more"));
    }
    Some(format!(
        "when you know the cause, `exequatur audit acknowledge-lost-records` ends this warning: the \
         region {total} ({}). It has ended its stored logins, and the tokens of the affected machines. \
         See `exequatur audit verify --log {latest}`, or leave out `--log` for all logs",
        logs.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::health::Health;

    use super::*;
    use crate::audit::faulty::FaultyStore;

    const NOW: UnixTime = UnixTime::from_seconds(1_000);

    fn machine(store: &FaultyStore) -> (LossAlarm, Health) {
        let health = Health::new();
        (LossAlarm::new(store.for_node(LogId(9)), health.add_check("audit_loss")), health)
    }

    /// Returns what a machine reports that starts now.
    async fn reported(store: &FaultyStore) -> Option<String> {
        let (mut alarm, health) = machine(store);
        alarm.refresh().await;
        health.faults().pop().map(|fault| fault.reason)
    }

    #[tokio::test]
    async fn every_machine_reports_the_sum_until_one_acknowledges_it() {
        let store = FaultyStore::new().await;
        let [(mut first, health), (mut second, _)] = [(); 2].map(|()| machine(&store));
        assert_eq!(reported(&store).await, None);
        first.raise(LogId(1), 235, false, NOW).await.unwrap();
        second.raise(LogId(2), 473, false, NOW).await.unwrap();
        // Two machines may record the same loss.
        second.raise(LogId(1), 200, false, NOW).await.unwrap();
        let reason = reported(&store).await.unwrap();
        assert!(reason.contains("at least 708 audit records"), "{reason}");
        assert!(reason.contains("235 in log 0000000000000001"), "{reason}");

        assert_eq!(second.acknowledge(NOW).await.unwrap().len(), 2);
        assert_eq!(reported(&store).await, None);
        assert_eq!(health.faults().len(), 1, "the other machine has not read the note yet");
        first.read_at = None;
        first.refresh().await;
        assert!(health.faults().is_empty());
        assert!(second.acknowledge(NOW).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn only_a_new_loss_is_reported_after_an_acknowledgement() {
        let store = FaultyStore::new().await;
        let (mut alarm, _health) = machine(&store);
        alarm.raise(LogId(1), 5, false, NOW).await.unwrap();
        for (log, lost_records, is_repeated, expected) in [
            (1, 5, true, None),
            (1, 6, true, Some("at least 6 audit records")),
            (1, 2, false, Some("at least 2 audit records")),
            (2, 0, false, Some("may have lost")),
        ] {
            alarm.acknowledge(NOW).await.unwrap();
            alarm.raise(LogId(log), lost_records, is_repeated, NOW).await.unwrap();
            match (reported(&store).await, expected) {
                (Some(reason), Some(expected)) => assert!(reason.contains(expected), "{reason}"),
                (reason, expected) => assert_eq!(reason.as_deref(), expected),
            }
        }
    }
}
