//! Which logs a region has ever had, and which of them no node can write any more.
//!
//! The list only grows, and takes nothing from a row that has no HMAC. A writer of the database can
//! hide the row by which one log continues another. The earlier log then has no end, so no later
//! period counts as complete.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::time::{Ttl, UnixTime};
use serde::{Deserialize, Serialize};

use crate::{Heartbeat, LogEnd, ORDER_MARGIN, RegionLog};

/// The time after which a list is dated again although it has not changed. The date limits the loss
/// of a node that joins later and leaves no record.
const DATED_EVERY: Ttl = Ttl::from_seconds(3_600);

/// The logs of a region by number, as its nodes share them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogList {
    /// The list has the first log of every node that joined before this time.
    known_at: UnixTime,
    logs: BTreeMap<u64, ListedLog>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ListedLog {
    listed_at: UnixTime,
    /// For the first log of a node: a time at which the node had not joined.
    absent_at: UnixTime,
    predecessor: Option<u64>,
    /// The greatest authentic size beyond the anchor that another node has seen.
    seen: u64,
    has_loss: bool,
    /// The nodes that have said that they write another log.
    disowned_by: BTreeSet<u64>,
    /// True if the log has grown after an end, because its node was led back to it.
    is_reopened: bool,
    end: Option<LogEnd>,
}

/// What a node knows of its region's logs. The first log of a node has the node's number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSighting {
    /// The node's time.
    pub now: UnixTime,
    /// The time up to which the node's ledger is known to be current, or 0.
    pub known_at: UnixTime,
    /// The node.
    pub node: u64,
    /// The log that it writes.
    pub own_log: u64,
    /// The region's nodes in the ledger.
    pub members: BTreeSet<u64>,
    /// The region's nodes that have left the ledger.
    pub removed: BTreeSet<u64>,
    /// The anchored sizes of the region's logs.
    pub anchored: BTreeMap<u64, u64>,
    /// The region's logs in the history of keys, which includes earlier ledgers.
    pub earlier: BTreeSet<u64>,
    /// The predecessor of each log whose row says so with an HMAC.
    pub predecessors: BTreeMap<u64, u64>,
    /// The sizes of the logs whose end in the database has an HMAC.
    pub authentic_sizes: BTreeMap<u64, u64>,
    /// The logs for which the region has recorded a loss, or for whose loss the node has halted.
    pub losses: BTreeSet<u64>,
}

/// The reason why no node writes a log any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// Another log continues it.
    Continued {
        /// The log whose first record has the loss. It is absent if the log was continued twice.
        by: Option<u64>,
        /// The time at which that became known.
        since: UnixTime,
    },
    /// Its node has left the ledger.
    Removed,
    /// Every node of the region writes another log. It belongs to an earlier ledger, or the database
    /// has lost the row that links it with its node.
    Disowned,
}

/// A log that no node writes, and whose end is not decided yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoppedLog {
    /// The number of the log.
    pub log: u64,
    /// Why no node writes it.
    pub cause: StopCause,
    /// True if the region has recorded a loss of its records, or a node has halted for one.
    pub has_loss: bool,
    /// It has had at least this many records.
    pub seen: u64,
    /// None of its tokens is older. It is 0 if nothing is known.
    pub began_after: UnixTime,
}

impl LogList {
    /// Adds what a node has seen.
    pub fn update(&mut self, sighting: &LogSighting) {
        let before = self.clone();
        let nodes = || sighting.members.iter().chain(&sighting.removed);
        let anchored = sighting.anchored.keys().chain(&sighting.earlier);
        let linked = sighting.predecessors.keys().chain(sighting.predecessors.values());
        for log in nodes().chain(anchored).chain(linked).chain([&sighting.own_log]) {
            let is_first = nodes().any(|node| node == log);
            self.logs.entry(*log).or_insert_with(|| ListedLog {
                listed_at: sighting.now,
                absent_at: if is_first { before.known_at } else { UnixTime::default() },
                ..ListedLog::default()
            });
        }
        for (log, listed) in &mut self.logs {
            listed.predecessor = listed.predecessor.or(sighting.predecessors.get(log).copied());
            let anchored = sighting.anchored.get(log).copied().unwrap_or_default();
            if listed.end.is_some_and(|end| end.records < anchored) {
                listed.end = None;
                listed.is_reopened = true;
            }
            if listed.end.is_some() {
                continue;
            }
            listed.has_loss |= sighting.losses.contains(log);
            let size = sighting.authentic_sizes.get(log).copied().unwrap_or_default();
            if size > anchored && *log != sighting.own_log {
                listed.seen = listed.seen.max(size);
            }
        }
        self.disown(sighting);
        if *self != before || sighting.known_at >= self.known_at.plus(DATED_EVERY) {
            self.known_at = self.known_at.max(sighting.known_at);
        }
    }

    /// Notes which logs the node does not write. The first log of a member needs no such note.
    fn disown(&mut self, sighting: &LogSighting) {
        // A node that was led back to an earlier log must leave that one first. Until then, the open
        // end of its later log shows that something is missing.
        if !sighting.members.contains(&sighting.node) || self.has_ended(sighting.own_log) {
            return;
        }
        for (log, listed) in &mut self.logs {
            // The node may be about to write the log that continues its present one.
            let is_own = *log == sighting.own_log || listed.predecessor == Some(sighting.own_log);
            if listed.end.is_none() && !is_own && !sighting.members.contains(log) {
                listed.disowned_by.insert(sighting.node);
            }
        }
    }

    /// Returns the logs whose end is to be decided.
    #[must_use]
    pub fn stopped(&self, sighting: &LogSighting) -> Vec<StoppedLog> {
        if !sighting.members.contains(&sighting.node) {
            return Vec::new();
        }
        let open = self.logs.iter().filter(|(_, listed)| listed.end.is_none());
        open.filter(|(log, _)| **log != sighting.own_log)
            .filter_map(|(log, listed)| {
                let predecessor = listed.predecessor.and_then(|before| self.logs.get(&before));
                let continued_at = predecessor.and_then(|before| before.end?.lost_from);
                let joined_at = listed.absent_at.minus(ORDER_MARGIN);
                Some(StoppedLog {
                    log: *log,
                    cause: self.stop_cause(*log, listed, sighting)?,
                    has_loss: listed.has_loss,
                    seen: listed.seen,
                    began_after: continued_at.unwrap_or(joined_at),
                })
            })
            .collect()
    }

    fn stop_cause(
        &self,
        log: u64,
        listed: &ListedLog,
        sighting: &LogSighting,
    ) -> Option<StopCause> {
        let mut successors = self.logs.iter().filter(|(_, next)| next.predecessor == Some(log));
        if let Some((by, next)) = successors.next() {
            let is_only = successors.next().is_none() && !listed.is_reopened;
            return Some(StopCause::Continued {
                by: is_only.then_some(*by),
                since: next.listed_at,
            });
        }
        let earlier = |log: &u64| self.logs.get(log)?.predecessor;
        // The limit ends the walk even if the predecessors form a cycle.
        let mut chain = std::iter::successors(Some(log), earlier).take(self.logs.len());
        if chain.any(|first| sighting.removed.contains(&first)) {
            return Some(StopCause::Removed);
        }
        // An older view of the ledger may lack the log's node.
        let has_all_nodes = sighting.known_at >= listed.listed_at;
        (has_all_nodes && sighting.members.is_subset(&listed.disowned_by))
            .then_some(StopCause::Disowned)
    }

    /// Returns whether the end of a log is decided.
    #[must_use]
    pub fn has_ended(&self, log: u64) -> bool {
        self.logs.get(&log).is_some_and(|listed| listed.end.is_some())
    }

    /// Decides the end of a log, unless another node has done so.
    pub fn end(&mut self, log: u64, end: LogEnd) {
        let listed = self.logs.entry(log).or_default();
        listed.end.get_or_insert(end);
        listed.disowned_by.clear();
    }

    /// Returns the heartbeat of a node that has [added](Self::update) its ledger as of `known_at`.
    #[must_use]
    pub fn heartbeat(&self, known_at: UnixTime) -> Heartbeat {
        let logs = self.logs.iter();
        let logs =
            logs.map(|(log, listed)| RegionLog { log: format!("{log:016x}"), ended: listed.end });
        Heartbeat { known_at, logs: logs.collect(), guarantees: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    const END: LogEnd = LogEnd { records: 5, until: at(900), lost_from: Some(at(700)) };

    /// Returns what node 1 sees of a region with the nodes 1 and 2.
    fn sighting() -> LogSighting {
        LogSighting {
            now: at(1_000),
            known_at: at(1_000),
            node: 1,
            own_log: 1,
            members: [1, 2].into(),
            ..LogSighting::default()
        }
    }

    fn causes(list: &LogList, sighting: &LogSighting) -> Vec<(u64, StopCause)> {
        list.stopped(sighting).iter().map(|stopped| (stopped.log, stopped.cause)).collect()
    }

    #[test]
    fn the_list_joins_all_trusted_sources_and_forgets_nothing() {
        let mut list = LogList::default();
        list.update(&LogSighting {
            removed: [3].into(),
            anchored: [(4, 1)].into(),
            earlier: [5].into(),
            predecessors: [(6, 7)].into(),
            authentic_sizes: [(8, 1)].into(),
            losses: [9].into(),
            ..sighting()
        });
        list.update(&sighting());
        let names: Vec<String> =
            list.heartbeat(at(1)).logs.into_iter().map(|row| row.log).collect();
        assert_eq!(names, (1..=7).map(|log| format!("{log:016x}")).collect::<Vec<_>>());
    }

    #[test]
    fn a_log_stops_if_it_is_continued_or_its_node_is_removed() {
        let continued = |by| StopCause::Continued { by, since: at(1_000) };
        let cases = [
            (sighting(), vec![]),
            (LogSighting { removed: [3].into(), ..sighting() }, vec![(3, StopCause::Removed)]),
            (
                LogSighting { predecessors: [(7, 2)].into(), ..sighting() },
                vec![(2, continued(Some(7)))],
            ),
            (
                LogSighting { predecessors: [(7, 2), (8, 2)].into(), ..sighting() },
                vec![(2, continued(None))],
            ),
            (
                LogSighting { removed: [3].into(), predecessors: [(7, 3)].into(), ..sighting() },
                vec![(3, continued(Some(7))), (7, StopCause::Removed)],
            ),
            // The node has not begun to write its next log.
            (
                LogSighting { members: [1].into(), predecessors: [(7, 1)].into(), ..sighting() },
                vec![],
            ),
            // A node that was removed decides nothing.
            (LogSighting { members: [2].into(), removed: [1, 3].into(), ..sighting() }, vec![]),
        ];
        for (sighting, expected) in cases {
            let mut list = LogList::default();
            list.update(&sighting);
            assert_eq!(causes(&list, &sighting), expected, "{sighting:?}");
        }
    }

    #[test]
    fn a_log_without_a_known_node_stops_once_every_node_writes_another_one() {
        let first = LogSighting { anchored: [(7, 1), (8, 1)].into(), ..sighting() };
        // The row that links log 8 with node 2 is hidden.
        let second = LogSighting { node: 2, own_log: 8, ..first.clone() };
        let mut list = LogList::default();
        list.update(&first);
        assert_eq!(causes(&list, &first), []);
        list.update(&second);
        assert_eq!(causes(&list, &first), [(7, StopCause::Disowned)]);
        assert_eq!(causes(&list, &LogSighting { known_at: at(999), ..first }), []);
    }

    #[test]
    fn an_end_stays_until_the_log_grows() {
        let mut sighting =
            LogSighting { predecessors: [(7, 2)].into(), anchored: [(2, 5)].into(), ..sighting() };
        let mut list = LogList::default();
        list.update(&sighting);
        list.end(2, END);
        list.end(2, LogEnd { lost_from: None, ..END });
        list.update(&sighting);
        assert_eq!(list.heartbeat(at(1)).logs[1].ended, Some(END));
        let saved = serde_json::to_vec(&list).unwrap();
        assert_eq!(serde_json::from_slice::<LogList>(&saved).unwrap(), list);

        sighting.anchored.insert(2, 6);
        list.update(&sighting);
        let cause = StopCause::Continued { by: None, since: at(1_000) };
        assert_eq!(causes(&list, &sighting), [(2, cause)]);
    }

    #[test]
    fn evidence_outlasts_the_rows_that_showed_it() {
        let mut list = LogList::default();
        list.update(&sighting());
        let later = LogSighting { now: at(2_000), known_at: at(2_000), ..sighting() };
        list.update(&LogSighting {
            members: [1, 2, 3].into(),
            authentic_sizes: [(3, 9)].into(),
            losses: [3].into(),
            ..later.clone()
        });
        let last = LogSighting { removed: [3].into(), authentic_sizes: [(3, 4)].into(), ..later };
        list.update(&last);
        let cause = StopCause::Removed;
        let expected = StoppedLog { log: 3, cause, has_loss: true, seen: 9, began_after: at(980) };
        assert_eq!(list.stopped(&last), [expected]);
    }
}
