//! Refuses single-use values from before the region's last recorded loss.
//!
//! A database that loses commits also loses their replay entries, so an assertion, grant or proof that
//! was used then would work again. No node knows which ones these were. So all machines of the region
//! refuse every such value that was made before the loss was recorded. The time is in a note.
//!
//! The order of steps makes this hold on every machine once the loss is in the audit log: a writer
//! saves the note, waits for [`ANNOUNCED`], and only then records the loss. Every writer reads the note
//! again before it accepts a value, if its last reading is older than [`KNOWN_FOR`].

use std::time::Duration;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_store::{Note, NoteChange, NoteKind, StoreError};
use tokio::time::{Instant, sleep};

use super::{
    super::log::{AuditFault, AuditItem},
    AuditWriter,
    repair::{timed, timed_update},
};

/// The time for which a reading of the note is current, if other nodes use the database.
const KNOWN_FOR: Duration = Duration::from_millis(500);
/// The time after which all other writers know a new note.
const ANNOUNCED: Duration = Duration::from_secs(1);
/// A note that is further in the future was written with a wrong clock. It is ignored until then,
/// because it would refuse every client that authenticates with a key.
const AHEAD_MAX: Ttl = Ttl::from_seconds(60);

/// The time before which values are refused, in seconds since 1970, most significant byte first.
#[derive(Default)]
pub struct LastLossNote(UnixTime);

impl Note for LastLossNote {
    const KIND: NoteKind = NoteKind::LastLoss;
    type Error = StoreError;

    fn encode(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.0.seconds().to_be_bytes().into())
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let seconds = bytes.first_chunk().copied().map_or(0, u64::from_be_bytes);
        Ok(Self(UnixTime::from_seconds(seconds)))
    }
}

/// What a writer knows of the note.
#[derive(Default)]
pub(super) struct LastLoss {
    /// Values that were made before this time are refused.
    refused_before: UnixTime,
    read_at: Option<Instant>,
}

impl AuditWriter {
    /// Makes all machines refuse the single-use values that were made up to `now`.
    pub(super) async fn announce_loss(&mut self, now: UnixTime) -> Result<(), AuditFault> {
        // Times are whole seconds, so a value of the current second may have been used too.
        let refused_before = now.plus(Ttl::from_seconds(1));
        let read_at = Some(Instant::now());
        timed_update(LastLossNote::of_region(&*self.store).update(|found| {
            let mut note = found.unwrap_or_default();
            note.value = LastLossNote(refused_before);
            NoteChange::Save(note.advance_to(refused_before), ())
        }))
        .await?;
        self.last_loss = LastLoss { refused_before, read_at };
        if self.store.is_shared() {
            sleep(ANNOUNCED).await;
        }
        Ok(())
    }

    /// Reads the note again if an item depends on it, and the last reading is not current.
    pub(super) async fn refresh_last_loss<'a>(
        &mut self,
        mut items: impl Iterator<Item = &'a AuditItem>,
    ) -> Result<(), AuditFault> {
        let is_current = self
            .last_loss
            .read_at
            .is_some_and(|read_at| !self.store.is_shared() || read_at.elapsed() < KNOWN_FOR);
        if !is_current && self.losses.is_some() && items.any(|item| item.oldest_value.is_some()) {
            self.read_last_loss().await?;
        }
        Ok(())
    }

    /// Returns whether a value that was made at this time may have been used in lost records.
    pub(super) fn predates_loss(&self, made_at: UnixTime) -> bool {
        let LastLoss { refused_before, .. } = self.last_loss;
        made_at < refused_before
            && self
                .losses
                .as_ref()
                .is_some_and(|losses| refused_before <= losses.clock.now().plus(AHEAD_MAX))
    }

    async fn read_last_loss(&mut self) -> Result<(), AuditFault> {
        // The time is taken before the query, so that a slow answer does not count as more recent
        // than it is.
        let read_at = Some(Instant::now());
        let note = timed(LastLossNote::of_region(&*self.store).get()).await?;
        let LastLossNote(refused_before) = note.unwrap_or_default().value;
        self.last_loss = LastLoss { refused_before, read_at };
        Ok(())
    }
}
