//! The clock of a region's database server. It is the second clock of a region without others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_core::time::UnixTime;

use crate::{CLOCK_SECONDS_APART_MAX, Rejection, clocks_agree, membership::NodeId};

/// A node's knowledge of the clock of its region's database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DatabaseClock {
    /// The database has no clock of its own, as with SQLite.
    #[default]
    Absent,
    /// The node has not read the clock since its start.
    Unread,
    /// The node has read the clock.
    Read {
        /// The time that the clock showed last.
        time: UnixTime,
        /// The uptime of the node's machine at that time.
        boottime: Duration,
    },
}

impl DatabaseClock {
    /// Returns the time of the database at an uptime of the node's machine, if it is known. The
    /// machine's wall clock has no influence on it.
    #[must_use]
    pub const fn at(self, uptime: Duration) -> Option<UnixTime> {
        let Self::Read { time, boottime } = self else { return None };
        let passed = uptime.saturating_sub(boottime).as_secs();
        Some(UnixTime::from_seconds(time.seconds().saturating_add(passed)))
    }

    /// Checks that the time of a proposal is not ahead of the database's. Replicated time never
    /// goes back, so such a proposal would make the ledger purge revocations too early.
    ///
    /// # Errors
    /// Returns [`Rejection::ClocksApart`] if the time is more than a minute ahead.
    pub fn admit(self, proposed_at: UnixTime, uptime: Duration) -> Result<(), Rejection> {
        let seconds = self.at(uptime).map_or(0, |database| proposed_at.since(database));
        if seconds > CLOCK_SECONDS_APART_MAX {
            return Err(Rejection::ClocksApart { seconds });
        }
        Ok(())
    }
}

/// The nodes whose clocks agree with the database's, with the time of their last proposal. A leader
/// that disagrees with the database learns from them which of the two clocks is wrong.
#[derive(Debug, Default)]
pub struct AgreeingClocks(BTreeMap<NodeId, UnixTime>);

impl AgreeingClocks {
    /// Notes the time of a node's proposal, which arrived when the database showed `database`.
    pub fn note(&mut self, node: NodeId, proposed_at: UnixTime, database: UnixTime) {
        if clocks_agree(proposed_at, database, proposed_at) {
            self.0.insert(node, proposed_at);
        } else {
            self.0.remove(&node);
        }
    }

    /// Returns the voters that have recently agreed with the database, if they are a majority. One
    /// is not enough: it may share a machine, and so a wrong clock, with the database.
    #[must_use]
    pub fn majority(&self, voters: &BTreeSet<NodeId>, database: UnixTime) -> BTreeSet<NodeId> {
        let agrees =
            |node: &NodeId| self.0.get(node).is_some_and(|at| clocks_agree(*at, database, *at));
        let agreeing: BTreeSet<NodeId> = voters.iter().copied().filter(agrees).collect();
        if agreeing.len() > voters.len() / 2 { agreeing } else { BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    #[test]
    fn a_proposal_is_at_most_a_minute_ahead_of_the_database() {
        let clock = DatabaseClock::Read { time: at(10_000), boottime: Duration::from_secs(5) };
        // The database was last read 100 s ago.
        let uptime = Duration::from_secs(105);
        for seconds in [0, 10_100, 10_160] {
            assert_eq!(clock.admit(at(seconds), uptime), Ok(()), "{seconds}");
        }
        for seconds in [61, 7_200] {
            let refused = Err(Rejection::ClocksApart { seconds });
            assert_eq!(clock.admit(at(10_100 + seconds), uptime), refused);
        }
        assert_eq!(DatabaseClock::Absent.admit(at(17_300), uptime), Ok(()));
    }

    #[test]
    fn leadership_moves_only_to_a_majority_that_agrees_with_the_database() {
        let [leader, second, third, learner] = [1, 2, 3, 4].map(|id| NodeId::new(id).unwrap());
        let voters = BTreeSet::from([leader, second, third]);
        let database = at(10_000);
        let mut clocks = AgreeingClocks::default();
        for node in [leader, second, third] {
            clocks.note(node, at(9_955), database);
        }
        assert!(clocks.majority(&voters, database).is_empty(), "the database is wrong");
        for node in [second, learner] {
            clocks.note(node, database, database);
        }
        assert!(clocks.majority(&voters, database).is_empty(), "one voter may be wrong with it");
        clocks.note(third, database, database);
        assert_eq!(clocks.majority(&voters, at(10_030)), BTreeSet::from([second, third]));
        assert!(clocks.majority(&voters, at(10_031)).is_empty(), "the proposals are too old");
        clocks.note(third, at(10_600), database);
        assert!(clocks.majority(&voters, database).is_empty(), "a clock was set");
    }
}
