//! Decides which server is the primary. All machines of a region apply these rules to the same
//! facts, so they choose the same server, also while two servers can write.
//!
//! Each promotion begins a higher timeline (PostgreSQL manual, "Timelines"). A server whose timeline
//! is lower than that of another one has been replaced. Among the rest, the order of the URL decides.

use super::{endpoint::Rank, fault::Fault};
use crate::{OpenMode, ServerIdentity};

/// A branch of a database's history. It is zero if the server does not reveal it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Timeline {
    /// The identifier that a primary shares with its standbys. Timelines of different systems
    /// cannot be compared.
    pub(super) system: i64,
    pub(super) number: u32,
}

/// One run of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) timeline: Timeline,
    /// The start of the server, in microseconds since 1970.
    pub(super) started: i64,
}

/// What a server says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) identity: Identity,
    pub(super) is_standby: bool,
    pub(super) is_read_only: bool,
}

impl Identity {
    /// Returns the identity as the writer of an audit log compares it.
    pub(super) fn server(self) -> ServerIdentity {
        let Timeline { system, number } = self.timeline;
        let timeline = (number > 0).then_some(system ^ i64::from(number));
        ServerIdentity { started: self.started, timeline }
    }
}

impl Status {
    /// Returns the reason why this server must not be used, given the timelines of all servers.
    /// Readers avoid a standby too: it would make the latest records look deleted.
    pub(super) fn fault(&self, access: OpenMode, timelines: &[Timeline]) -> Option<Fault> {
        if self.is_standby {
            Some(Fault::Standby)
        } else if self.is_read_only && access == OpenMode::Write {
            Some(Fault::ReadOnly)
        } else {
            timeline_fault(self.identity.timeline, timelines)
        }
    }
}

/// Returns the first server that may be used.
pub(super) fn choose(
    servers: &[(Rank, Status)],
    access: OpenMode,
    timelines: &[Timeline],
) -> Option<(Rank, Status)> {
    let usable = servers.iter().filter(|(_, status)| status.fault(access, timelines).is_none());
    usable.min_by_key(|(rank, _)| *rank).copied()
}

/// Returns the reason why a node must leave its server, given the servers that answered. That its
/// own server did not answer is no reason, because open connections may still work.
pub(super) fn reason_to_leave(
    (rank, identity): (Rank, Identity),
    servers: &[(Rank, Status)],
    timelines: &[Timeline],
) -> Option<Fault> {
    let own = servers.iter().find(|(_, status)| status.identity == identity);
    let best = choose(servers, OpenMode::Write, timelines);
    let is_replaced = best.is_some_and(|(at, status)| status.identity != identity && at <= rank);
    own.and_then(|(_, status)| status.fault(OpenMode::Write, timelines))
        .or_else(|| timeline_fault(identity.timeline, timelines))
        .or_else(|| is_replaced.then_some(Fault::Replaced))
}

fn timeline_fault(own: Timeline, timelines: &[Timeline]) -> Option<Fault> {
    let newest = timelines.iter().filter(|other| other.system == own.system).max()?.number;
    (newest > own.number).then_some(Fault::OldTimeline { found: own.number, newest })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the server at a position of the URL, which has started at the same number.
    fn primary(position: u8, number: u32) -> (Rank, Status) {
        let timeline = Timeline { system: 7, number };
        let identity = Identity { timeline, started: position.into() };
        ((position.into(), None), Status { identity, is_standby: false, is_read_only: false })
    }

    fn changed(mut server: (Rank, Status), change: fn(&mut Status)) -> (Rank, Status) {
        change(&mut server.1);
        server
    }

    fn timelines(servers: &[(Rank, Status)]) -> Vec<Timeline> {
        servers.iter().map(|(_, status)| status.identity.timeline).collect()
    }

    fn chosen(servers: &[(Rank, Status)], access: OpenMode) -> Option<usize> {
        choose(servers, access, &timelines(servers)).map(|((position, _), _)| position)
    }

    #[test]
    fn the_highest_timeline_wins_and_then_the_order_of_the_url() {
        let standby =
            |position, number| changed(primary(position, number), |s| s.is_standby = true);
        let foreign = changed(primary(1, 9), |status| status.identity.timeline.system = 8);
        for (servers, expected) in [
            ([primary(0, 1), primary(1, 2)], Some(1)),
            ([primary(1, 2), primary(0, 2)], Some(0)),
            ([standby(0, 1), primary(1, 1)], Some(1)),
            ([primary(0, 1), standby(1, 2)], None),
            ([primary(0, 1), foreign], Some(0)),
        ] {
            assert_eq!(chosen(&servers, OpenMode::Write), expected, "{servers:?}");
        }
    }

    #[test]
    fn a_reader_takes_a_read_only_primary_and_no_standby() {
        let standby = changed(primary(0, 1), |status| status.is_standby = true);
        let servers = [standby, changed(primary(1, 1), |status| status.is_read_only = true)];
        assert_eq!(chosen(&servers, OpenMode::Read), Some(1));
        assert_eq!(chosen(&servers, OpenMode::Write), None);
    }

    #[test]
    fn node_switches_server_only_for_a_listed_reason() {
        let own = primary(1, 2);
        let other_address = ((0, None), own.1);
        for (servers, expected) in [
            (vec![], None),
            (vec![primary(0, 1), own], None),
            (vec![primary(2, 2)], None),
            (vec![other_address, own], None),
            (vec![changed(own, |status| status.is_read_only = true)], Some(Fault::ReadOnly)),
            (vec![primary(0, 2), own], Some(Fault::Replaced)),
            (vec![changed(own, |status| status.identity.started = 9)], Some(Fault::Replaced)),
            (vec![primary(2, 3)], Some(Fault::OldTimeline { found: 2, newest: 3 })),
        ] {
            let reason = reason_to_leave((own.0, own.1.identity), &servers, &timelines(&servers));
            assert_eq!(reason, expected, "{servers:?}");
        }
    }
}
