//! Saves checkpoints of this node's audit log in the region's database: its final tree heads, as
//! signed notes with their cosignatures. The ledger has only the newest one.
//!
//! Archives and deletions wait for these checkpoints, so they must go on whenever the ledger has a
//! quorum, also without any witness. But exports and archives take the newest checkpoint, and an archive
//! cannot replace it. So a head waits for its cosignatures as long as they are likely to come.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::{Consensus, SharedLedger};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::AuditLog;
use exequatur_ledger::{Cosigning, FinalHead, LogName, default_quorum};
use exequatur_platform::error_chain::with_causes;
use exequatur_store::{DatabaseLogs, Head, LogId, ProofError, Store, StoreError, prove_records};
use tokio::time::{Instant, timeout};

/// The time for which every final checkpoint is kept. Afterwards, the first one of each hour remains.
const ALL_KEPT: Ttl = Ttl::from_seconds(90 * 86_400);
/// The time before another attempt while the database fails, or a head waits for cosignatures.
const PAUSE: Duration = Duration::from_secs(1);
/// The interval at which the saved checkpoint is compared with its row. A writer of the database
/// may have damaged the row, and the next checkpoint of an idle log is minutes away.
const COMPARE_EVERY: Duration = Duration::from_secs(60);
/// The time for which a head that verifiers accept by default waits for the other witnesses in service.
/// A witness looks for heads once a second, and its last machine has its turn after four seconds.
const WAIT_FOR_ALL: Duration = Duration::from_secs(5);
/// The time for which heads that verifiers refuse by default wait for the witnesses in service. It spans
/// several marked heads, so that a witness that is slow or has just started can cosign any of them.
const WAIT_FOR_QUORUM: Duration = Duration::from_secs(40);

/// Saves the final checkpoints of this node's audit log.
pub struct HeadKeeper {
    /// Raft, whose ledger contains the newest final checkpoint.
    pub consensus: Arc<Consensus>,
    /// The database.
    pub store: Arc<dyn Store>,
    /// The log.
    pub log: AuditLog,
}

impl HeadKeeper {
    /// Saves the marked head when it is due, and again when it has more cosignatures. This method never
    /// returns.
    pub async fn run(self) -> Infallible {
        let mut history = self.log.history();
        let mut applied = self.consensus.published();
        let mut saved = None;
        let mut logged = false;
        let mut wait = Wait::default();
        let mut compared_at = Instant::now();
        loop {
            if self.log.history() != history {
                // The database may have lost the head.
                history = self.log.history();
                saved = None;
            }
            let name = LogName { region: self.consensus.own().region, log: self.store.log().0 };
            let must_compare = compared_at.elapsed() >= COMPARE_EVERY;
            match self.save(name, &mut saved, &mut wait, must_compare).await {
                Ok(()) => logged = false,
                Err(error) => {
                    if !logged {
                        tracing::warn!(
                            error = with_causes(&error),
                            "cannot save a final checkpoint of the audit log: the node tries again"
                        );
                    }
                    logged = true;
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            }
            if must_compare {
                compared_at = Instant::now();
            }
            // The timeout ends the wait for cosignatures, and causes the next comparison, even if
            // the ledger does not change.
            let pause = if wait.looked_at.is_some() { PAUSE } else { COMPARE_EVERY };
            let _ = timeout(pause, SharedLedger::follow(&mut applied)).await;
        }
    }

    /// Saves the marked head of the ledger if it is due, and differs from `saved`, the one that was saved
    /// last. With `must_compare`, that one is saved again if its row differs.
    async fn save(
        &self,
        name: LogName,
        saved: &mut Option<SavedHead>,
        wait: &mut Wait,
        must_compare: bool,
    ) -> Result<(), StoreError> {
        // The database may lack records of a halted log. Their checkpoint would spoil every later export.
        if self.log.authentic_head(LogId(name.log)).is_none() {
            return Ok(());
        }
        let view = self.consensus.view();
        let Some(cosigning) = view.ledger.cosigning(name) else { return Ok(()) };
        let Cosigning { size, cosigners, .. } = cosigning;
        if let Some(same) = saved.filter(|saved| saved.size == size) {
            if same.cosigners >= cosigners && !must_compare {
                return Ok(());
            }
        } else {
            let waited = wait.advance(Instant::now(), self.consensus.present_leader().is_some());
            if !is_due(cosigning, waited) {
                return Ok(());
            }
        }
        let Some(mut head) = view.ledger.final_head(name) else { return Ok(()) };
        let store = self.store.as_ref();
        let earlier = readable_head(store, store.log(), size.checked_sub(1)).await?;
        if let Some(earlier) = &earlier {
            // Saving the row again must not drop cosignatures that it already has.
            head.keep_cosignatures_of(&earlier.note);
        }
        let before = match saved {
            Some(saved) => Some(saved.anchored_at),
            None => readable_head(store, store.log(), None).await?.map(|head| head.anchored_at),
        };
        let anchored_at = head.anchored_at;
        if earlier.is_none_or(|row| row.size != size || lines(&row.note) != lines(&head.note)) {
            store.keep_final_head(head, expires_at(before, anchored_at)).await?;
        }
        *saved = Some(SavedHead { size, cosigners, anchored_at });
        *wait = Wait::default();
        Ok(())
    }
}

/// Saves the ledger's last checkpoint of a log that has ended, unless the database has it with all its
/// signatures. `anchor` is the log's anchored head.
///
/// No later checkpoint follows. So nothing else makes up for a witness that was away, or for a row that a
/// writer of the database has deleted or spoiled, without which no export and no archive gets the log.
///
/// # Errors
/// The database fails.
pub async fn restore_last_checkpoint(
    store: &dyn Store,
    log: LogId,
    anchor: Head,
    mut head: FinalHead,
) -> Result<(), StoreError> {
    let last = head.size.saturating_sub(1);
    let saved =
        readable_head(store, log, Some(last)).await?.filter(|saved| saved.size == head.size);
    if let Some(saved) = saved {
        head.keep_cosignatures_of(&saved.note);
        // Cosignatures may be in any order.
        if lines(&head.note) == lines(&saved.note) {
            return Ok(());
        }
    } else {
        // A checkpoint of records that the database lacks would spoil the export of the others.
        match prove_records(&DatabaseLogs(store), log, last..head.size, &anchor).await {
            Ok(_) if head.size == anchor.size => {}
            Ok(_) | Err(ProofError::Mismatch { .. }) => return Ok(()),
            Err(ProofError::Store(error)) => return Err(error),
        }
    }
    // The last checkpoint of a log never expires, because no later one covers its records.
    store.keep_final_head_of(log, head, UnixTime::from_seconds(u64::MAX)).await
}

/// Reads a saved head. A malformed row counts as none, or it would prevent its own repair.
async fn readable_head(
    store: &dyn Store,
    log: LogId,
    record: Option<u64>,
) -> Result<Option<FinalHead>, StoreError> {
    match store.final_head(log, record).await {
        Err(StoreError::Damaged { .. }) => Ok(None),
        saved => saved,
    }
}

/// Returns the sorted lines of a note, because its cosignatures may be in any order.
fn lines(note: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = note.split_inclusive('\n').collect();
    lines.sort_unstable();
    lines
}

/// The time for which the heads since the last saved one have waited for cosignatures. It does not begin
/// again with each marked head, or a log that grows would wait forever.
#[derive(Debug, Default)]
struct Wait {
    length: Duration,
    /// The time of the last call of `advance`, or `None` if no tree head waits.
    looked_at: Option<Instant>,
}

impl Wait {
    /// Adds the time since the last look, and returns the sum. Only time in which a cosignature could
    /// have arrived counts: not without a leader, and not while this process stood still.
    fn advance(&mut self, now: Instant, has_leader: bool) -> Duration {
        if let Some(last) = self.looked_at.replace(now).filter(|_| has_leader) {
            self.length += now.duration_since(last).min(PAUSE * 2);
        }
        self.length
    }
}

/// Returns whether a marked tree head has waited long enough, and is saved with the cosignatures
/// that it has.
fn is_due(head: Cosigning, waited: Duration) -> bool {
    let is_accepted = head.cosigners >= default_quorum(head.witnesses);
    head.awaited == 0 || waited >= if is_accepted { WAIT_FOR_ALL } else { WAIT_FOR_QUORUM }
}

/// The head that was saved last.
#[derive(Clone, Copy, Debug)]
struct SavedHead {
    size: u64,
    cosigners: usize,
    anchored_at: UnixTime,
}

/// Returns the time until which a head is kept that was anchored at `at`. `before` is the time of the
/// final checkpoint before it. The first head of an hour has no end.
fn expires_at(before: Option<UnixTime>, at: UnixTime) -> UnixTime {
    let hour = |time: UnixTime| time.seconds() / 3_600;
    if before.is_some_and(|before| hour(before) == hour(at)) {
        return at.plus(ALL_KEPT);
    }
    UnixTime::from_seconds(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_waits_only_for_witnesses_in_service_and_never_forever() {
        for (case, witnesses, cosigners, awaited, seconds) in [
            ("a region alone", 0, 0, 0, 0),
            ("all have cosigned", 2, 2, 0, 0),
            ("one of three regions, or of two with a tiebreaker, is lost", 2, 1, 1, 5),
            ("it is evacuated", 2, 1, 0, 0),
            ("the only witness is lost, or lacks its key store", 1, 0, 1, 40),
            ("it is evacuated", 1, 0, 0, 0),
            ("the witnesses are slow, or have just started", 2, 0, 2, 40),
            ("too few of many have cosigned", 4, 1, 3, 40),
            ("two of five regions are lost", 4, 2, 2, 5),
        ] {
            let head = Cosigning { size: 9, witnesses, cosigners, awaited };
            let first = (0..100).find(|waited| is_due(head, Duration::from_secs(*waited)));
            assert_eq!(first, Some(seconds), "{case}");
        }
    }

    #[test]
    fn time_without_a_leader_and_pauses_do_not_count_as_waiting() {
        let start = Instant::now();
        let mut wait = Wait::default();
        for (second, has_leader, waited) in
            [(0, true, 0), (1, true, 1), (2, false, 1), (3, true, 2), (500, true, 4)]
        {
            let now = start + Duration::from_secs(second);
            assert_eq!(wait.advance(now, has_leader).as_secs(), waited, "{second}");
        }
    }

    #[test]
    fn the_first_head_of_each_hour_is_kept_and_the_others_for_90_days() {
        let at = UnixTime::from_seconds;
        let no_end = at(u64::MAX);
        let quarter = 90 * 86_400;
        for (before, time, expected) in [
            (None, 7_205, no_end),
            (Some(7_199), 7_205, no_end),
            (Some(7_200), 7_205, at(7_205 + quarter)),
            (Some(7_205), 10_799, at(10_799 + quarter)),
            (Some(10_799), 10_800, no_end),
            (Some(1), 10_800, no_end),
        ] {
            assert_eq!(expires_at(before.map(at), at(time)), expected, "{before:?} {time}");
        }
    }
}
