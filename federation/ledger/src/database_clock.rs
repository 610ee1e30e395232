//! The clock of a region's database server. It is the second clock of a region without others.

use std::time::Duration;

use exequatur_core::time::UnixTime;

use crate::{CLOCK_SECONDS_APART_MAX, Rejection};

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
}
