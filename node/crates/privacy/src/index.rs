//! Keeps the index of persons up to date. A search is complete without it, but slow.

use std::{collections::BTreeMap, time::Duration};

use exequatur_audit::TILE_WIDTH;
use exequatur_evidence::retention::{RetentionError, legal_holds};
use exequatur_store::{IndexRules, IndexStep, LogId, RecordId};
use tokio::time::{Instant, sleep};

use crate::Custodian;

/// Background work rests three times as long as a step has taken, but no longer than this. On a busy machine
/// most of a step is waiting, and the index must still keep up with the log.
const REST_MAX: Duration = Duration::from_millis(500);
/// The pause after a step that another node has prevented.
const BUSY_PAUSE: Duration = Duration::from_millis(250);
/// The number of such steps in a row after which a log is left to the other node for now.
const BUSY_MAX: u32 = 8;

/// How far a pass over the index has come. A new one begins at the first record of each log.
#[derive(Default)]
pub struct IndexPass {
    /// The record with which the next step in each log begins.
    positions: BTreeMap<LogId, u64>,
    /// The number of tiles of each log for which nothing is left to do.
    finished: BTreeMap<LogId, u64>,
}

impl IndexPass {
    /// Returns whether the pass has done all that the first `size` records of a log need.
    #[must_use]
    pub fn has_finished(&self, log: LogId, size: u64) -> bool {
        self.finished.get(&log) == Some(&(size / TILE_WIDTH))
    }
}

/// The kind of work that a pass does.
#[derive(Clone, Copy)]
enum Work {
    /// It only indexes new records.
    Extension,
    /// It also renews existing runs.
    Review,
}

impl Custodian {
    /// Brings the index of all logs up to date from where `pass` has stopped, with pauses and in turns with
    /// other nodes. The last records of a log, which fill no tile, stay without it. Only a new pass looks at
    /// old runs, so only that removes what has expired.
    ///
    /// # Errors
    /// The database fails. The pass can go on later.
    pub async fn review_index(&self, pass: &mut IndexPass) -> Result<(), RetentionError> {
        for found in self.store.retention().indexed_logs().await? {
            if !pass.has_finished(found.log, found.size) {
                self.index_log(pass, found.log, found.size, Work::Review).await?;
            }
        }
        Ok(())
    }

    /// Indexes the first `size` records of one log in the background, and leaves existing runs to the review.
    ///
    /// # Errors
    /// The database fails. The pass can go on later.
    pub async fn extend_index(
        &self,
        pass: &mut IndexPass,
        log: LogId,
        size: u64,
    ) -> Result<(), RetentionError> {
        self.index_log(pass, log, size, Work::Extension).await
    }

    async fn index_log(
        &self,
        pass: &mut IndexPass,
        log: LogId,
        size: u64,
        work: Work,
    ) -> Result<(), RetentionError> {
        let review = match work {
            Work::Review => Some(legal_holds(self.store.as_ref()).await?.revision),
            Work::Extension => None,
        };
        let mut prevented = 0;
        while prevented < BUSY_MAX {
            let rules = IndexRules { now: self.clock.now(), keep: self.settings.keep, review };
            let from = RecordId { log, seq: pass.positions.get(&log).copied().unwrap_or_default() };
            let began = Instant::now();
            match self.store.retention().index_step(from, size, &rules, &self.persons).await? {
                IndexStep::Done(position) => {
                    pass.positions.insert(log, position);
                    pass.finished.insert(log, size / TILE_WIDTH);
                    break;
                }
                IndexStep::Next(position) => {
                    pass.positions.insert(log, position);
                    prevented = 0;
                    sleep((began.elapsed() * 3).min(REST_MAX)).await;
                }
                IndexStep::Busy => {
                    prevented += 1;
                    sleep(BUSY_PAUSE).await;
                }
            }
        }
        Ok(())
    }
}
