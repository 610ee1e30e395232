//! Watches the logs of the region's other nodes. A node that has failed together with the
//! database's primary cannot record what was lost, so a surviving node does. This module does no
//! I/O.

use std::collections::BTreeMap;

use exequatur_audit::{Continuity, Gap, LossEvidence};
use exequatur_core::time::UnixTime;
use exequatur_store::{LogId, ServerIdentity, StoredLog};

/// The number of surveys in which a log must lack records before that counts as a loss. A running
/// node saves them again much sooner.
const GRACE_LOOKS: usize = 6;

/// The number of surveys without a new claim after which a log counts as having no writer. By then
/// every standby has its records, so a later failover loses none of them.
const SILENT_LOOKS: usize = 12;

/// The results of the surveys of the other logs so far.
#[derive(Default)]
pub(super) struct OtherLogs(BTreeMap<LogId, Observation>);

#[derive(Clone, Copy, Default)]
struct Observation {
    claims: u64,
    /// The numbers of consecutive looks without a new claim, and with a gap.
    silent: usize,
    lacking: usize,
}

/// The time that the writers of logs with a gap get to fill it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Grace {
    Full,
    None,
}

/// The facts of one survey.
pub(super) struct LogSurvey {
    pub(super) own: LogId,
    pub(super) server: ServerIdentity,
    /// The logs of the region, each with the number of its anchored records.
    pub(super) logs: Vec<(StoredLog, u64)>,
    pub(super) now: UnixTime,
}

impl OtherLogs {
    /// Returns the logs that are to be closed, each with the gap to record first.
    pub(super) fn observe(
        &mut self,
        look: &LogSurvey,
        grace: Grace,
    ) -> Vec<(StoredLog, Option<Gap>)> {
        let all = look.logs.iter().map(|(stored, _)| stored);
        let is_continued = |log| all.clone().any(|stored| stored.predecessor == Some(log));
        // The running nodes wait for different times, in the order of their logs, so that only one
        // of them records a loss.
        let lives = |stored: &&StoredLog| {
            stored.timeline == look.server.timeline && !is_continued(stored.log)
        };
        let turn = all.clone().filter(lives).filter(|stored| stored.log < look.own).count();
        let before = std::mem::take(&mut self.0);
        let mut due = Vec::new();
        for (stored, anchored) in &look.logs {
            // A recorded loss or a successor already accounts for the end of a log.
            if stored.log == look.own || stored.loss.is_some() || is_continued(stored.log) {
                continue;
            }
            let gap = gap(stored, *anchored, look);
            let last = before.get(&stored.log).copied().unwrap_or_default();
            // Without a grace period, the count starts above the wait of the last node in turn.
            let waited = if grace == Grace::None { 2 * GRACE_LOOKS } else { last.lacking };
            let seen = Observation {
                claims: stored.claims,
                silent: if stored.claims == last.claims { last.silent + 1 } else { 0 },
                lacking: if gap.is_some() { waited + 1 } else { 0 },
            };
            self.0.insert(stored.log, seen);
            let is_due = match gap {
                Some(_) => seen.lacking > GRACE_LOOKS + turn.min(GRACE_LOOKS),
                None => stored.timeline.is_some() && seen.silent > SILENT_LOOKS,
            };
            if is_due {
                due.push((stored.clone(), gap));
            }
        }
        due
    }
}

fn gap(stored: &StoredLog, anchored: u64, look: &LogSurvey) -> Option<Gap> {
    let evidence = LossEvidence {
        continuity: match anchored.saturating_sub(stored.edge.size()) {
            0 => Continuity::Whole,
            missing => Continuity::Shorter(missing),
        },
        has_failed_over: stored.missed_failover(look.server),
        lacks_rows: false,
        last_recorded_at: stored.last_recorded_at,
    };
    evidence.gap(look.now)
}

#[cfg(test)]
mod tests {
    use exequatur_store::RecordId;

    use super::*;

    fn log(number: u64, timeline: Option<i64>) -> StoredLog {
        StoredLog { timeline, ..StoredLog::empty(LogId(number)) }
    }

    /// Returns the number of the first look that finds something due, and the lost records.
    fn first_due(
        own: u64,
        logs: impl Fn(u64) -> Vec<(StoredLog, u64)>,
    ) -> Option<(u64, Option<u64>)> {
        let server = ServerIdentity { started: 1, timeline: Some(2) };
        let mut others = OtherLogs::default();
        (1..100).find_map(|n| {
            let look =
                LogSurvey { own: LogId(own), server, logs: logs(n), now: UnixTime::default() };
            let (_, gap) = others.observe(&look, Grace::Full).pop()?;
            Some((n, gap.map(|gap| gap.lost_records)))
        })
    }

    #[test]
    fn a_log_whose_writer_missed_a_failover_may_lack_records() {
        assert_eq!(first_due(1, |_| vec![(log(9, Some(1)), 0)]), Some((7, Some(0))));
        assert_eq!(first_due(1, |_| vec![(log(9, None), 4)]), Some((7, Some(4))));
        let living = |n| (StoredLog { claims: n, ..log(1, Some(2)) }, 0);
        assert_eq!(first_due(2, |n| vec![living(n), (log(9, Some(1)), 0)]), Some((8, Some(0))));
    }

    #[test]
    fn finished_or_active_logs_are_left_alone() {
        let loss = Some(RecordId { log: LogId(1), seq: 3 });
        let logs = |n| {
            vec![
                (log(1, Some(1)), 9),
                (log(2, None), 0),
                (log(3, Some(1)), 9),
                (StoredLog { predecessor: Some(LogId(3)), ..log(4, None) }, 0),
                (StoredLog { loss, ..log(5, None) }, 9),
                (StoredLog { claims: n / 3, ..log(6, Some(if n < 6 { 1 } else { 2 })) }, 0),
            ]
        };
        assert_eq!(first_due(1, logs), None);
    }

    #[test]
    fn the_log_of_a_node_that_died_is_closed_before_a_later_failover() {
        assert_eq!(first_due(1, |_| vec![(log(9, Some(2)), 0)]), Some((13, None)));
    }
}
