//! What clients may notice of a failover of the database. The judgement uses the requests of the
//! clients, the times of the faults, and the audit logs as an auditor reads them. It uses no state
//! of a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_store::{LogId, StoredRecord};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::Value;

use super::{
    database::Database,
    faults::{Fault, PlannedFault},
    lock,
    region::Region,
    time,
};

/// The time within which a running node saves its batches again, once the database accepts writes.
pub(super) const SAVED_AGAIN_WITHIN: Duration = Duration::from_secs(3);
/// The time within which a revocation is committed without faults, including an election.
const COMMITTED_WITHIN: Duration = Duration::from_secs(10);

/// A request that a machine has answered with a token or a grant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Issuance {
    pub(super) machine: usize,
    pub(super) asked: Duration,
    pub(super) answered: Duration,
}

/// The failovers of a world, and the requests that they can affect.
#[derive(Debug, Default)]
pub(super) struct Failovers {
    /// The region of each machine.
    homes: Vec<usize>,
    /// The database of each machine.
    databases: Vec<Arc<Database>>,
    /// The faults of databases with their regions, ordered by their start.
    faults: Vec<(usize, PlannedFault)>,
    /// All faults, ordered by their start.
    planned: Vec<PlannedFault>,
    /// The machines whose node was ended by a fault, and the time.
    deaths: Mutex<Vec<(usize, Duration)>>,
    /// The request for each token, by the text of the token.
    issuances: Mutex<BTreeMap<String, Issuance>>,
}

/// The audit logs of a region, as an auditor reads them.
#[derive(Debug, Default)]
pub(super) struct AuditFindings {
    /// The number of records for each token id.
    pub(super) recorded: BTreeMap<String, u32>,
    pub(super) losses: Vec<RecordedLoss>,
}

/// A record that says that records were lost.
#[derive(Debug)]
pub(super) struct RecordedLoss {
    /// The log that has lost them.
    pub(super) log: LogId,
    /// The time in which they were written, since the world began.
    pub(super) interval: RangeInclusive<Duration>,
    /// The time of this record.
    pub(super) at: Duration,
}

impl Failovers {
    pub(super) fn new(machines: &[Arc<Region>], planned: &[PlannedFault]) -> Self {
        let homes: Vec<usize> = machines.iter().map(|machine| machine.home).collect();
        let of_database =
            |planned: &PlannedFault| Some((*homes.get(planned.fault.database()?)?, *planned));
        Self {
            faults: planned.iter().filter_map(of_database).collect(),
            planned: planned.to_vec(),
            databases: machines.iter().map(|machine| Arc::clone(&machine.database)).collect(),
            homes,
            ..Self::default()
        }
    }

    /// Notes that a machine has lost its power while its node ran.
    pub(super) fn note_crash(&self, machine: usize, at: Duration) {
        lock(&self.deaths).push((machine, at));
    }

    /// Notes that a node has ended by itself. That excuses a loss only if its disk can be the cause.
    pub(super) fn note_end(&self, machine: usize, at: Duration) {
        let is_of_disk = |planned: &PlannedFault| {
            matches!(planned.fault, Fault::DiskFull { .. } | Fault::SyncFails { .. })
        };
        if self.planned.iter().any(is_of_disk) {
            self.note_crash(machine, at);
        }
    }

    /// Notes the request for which a client got a token.
    pub(super) fn note_issuance(&self, token: String, issuance: Issuance) {
        lock(&self.issuances).insert(token, issuance);
    }

    /// Returns the request for which a client got a token.
    pub(super) fn issuance(&self, token: &str) -> Option<Issuance> {
        lock(&self.issuances).get(token).copied()
    }

    /// Returns the times at which a new primary of a region begins to accept writes.
    pub(super) fn promotions(&self, region: usize) -> BTreeSet<Duration> {
        let is_loss = |planned: &&PlannedFault| matches!(planned.fault, Fault::CommitsLost { .. });
        let is_outage = |planned: &&PlannedFault| {
            matches!(planned.fault, Fault::DatabaseDown { .. } | Fault::DatabaseReadOnly { .. })
        };
        let writable = |loss: &PlannedFault| {
            let outages = self.for_region(region).filter(is_outage);
            outages.fold(
                loss.until,
                |at, planned| if planned.from <= at { at.max(planned.until) } else { at },
            )
        };
        self.for_region(region).filter(is_loss).map(writable).collect()
    }

    fn for_region(&self, region: usize) -> impl Iterator<Item = &PlannedFault> {
        self.faults.iter().filter(move |(of, _)| *of == region).map(|(_, planned)| planned)
    }

    /// If the database may have lost the commit of a request, returns the time by which a running
    /// node has saved it again permanently.
    pub(super) fn lost_until(&self, request: Issuance) -> Option<Duration> {
        let region = *self.homes.get(request.machine)?;
        let lost = self.for_region(region).find(|planned| {
            matches!(planned.fault, Fault::CommitsLost { .. })
                && planned.from <= request.answered
                && request.asked <= planned.until
        })?;
        Some(end_of_calm(self.for_region(region), lost.until, SAVED_AGAIN_WITHIN))
    }

    /// Returns the time by which the ledger has the revocations of a recorded loss. They also end the
    /// tokens that are issued until then.
    pub(super) fn committed_by(&self, loss: &RecordedLoss) -> Duration {
        end_of_calm(self.planned.iter(), loss.at, COMMITTED_WITHIN)
    }

    /// Returns whether the commit of a request may be lost permanently: the database has lost it, and
    /// the node died before it could save it again.
    pub(super) fn may_be_lost(&self, request: Issuance) -> bool {
        let Some(safe) = self.lost_until(request) else { return false };
        let in_time = |(machine, at): &(usize, Duration)| {
            *machine == request.machine && (request.asked..=safe).contains(at)
        };
        lock(&self.deaths).iter().any(in_time)
    }

    /// Returns whether a single-use value may work in the request `second`, although `first` has
    /// used it. A node saves its own batches again before it issues, but not those of others.
    pub(super) fn may_repeat(&self, first: Issuance, second: Issuance) -> bool {
        let is_early = self.lost_until(first).is_some_and(|safe| second.asked <= safe);
        self.may_be_lost(first) || (is_early && first.machine != second.machine)
    }

    /// Reads all audit logs of a region. A record that was in its database when that was destroyed counts as
    /// written, and once only if a dump has brought it back.
    pub(super) fn read_logs(&self, region: usize) -> AuditFindings {
        let Some(database) = self.databases.get(region) else { return AuditFindings::default() };
        let mut reading = AuditFindings::read(database.records());
        let destroyed = database.destroyed_records().into_iter().map(AuditFindings::read);
        for (token, before) in destroyed.flat_map(|server| server.recorded) {
            let records = reading.recorded.entry(token).or_default();
            *records = before.max(*records);
        }
        reading
    }
}

impl AuditFindings {
    fn read(logs: Vec<(LogId, Vec<StoredRecord>)>) -> Self {
        let mut reading = Self::default();
        for record in logs.into_iter().flat_map(|(_, records)| records) {
            let said: Value = serde_json::from_slice(&record.sealed.record).unwrap_or_default();
            if said.get("signing_input_sha256").is_some()
                && let Some(token) = said.get("token_id").and_then(Value::as_str)
            {
                *reading.recorded.entry(token.to_owned()).or_default() += 1;
            }
            reading.losses.extend(RecordedLoss::from_record(&said));
        }
        reading
    }

    /// Returns the number of records of a token.
    pub(super) fn records(&self, token: &str) -> u32 {
        token_id(token).and_then(|id| self.recorded.get(&id).copied()).unwrap_or_default()
    }
}

impl RecordedLoss {
    fn from_record(record: &Value) -> Option<Self> {
        let text = |name| record.get(name).and_then(Value::as_str);
        let moment = |name| {
            let seconds = record.get(name).and_then(Value::as_u64)?;
            Some(Duration::from_secs(seconds).saturating_sub(time::EPOCH))
        };
        let log = match text("event")? {
            "log_continued" => text("predecessor")?,
            "records_lost" => text("of_log")?,
            _ => return None,
        };
        // Records have whole seconds.
        let second = Duration::from_secs(1);
        Some(Self {
            log: LogId(u64::from_str_radix(log, 16).ok()?),
            interval: moment("lost_from")?..=moment("lost_until")? + second,
            at: moment("at")? + second,
        })
    }

    /// Returns whether the record of a request can have been written in the interval.
    pub(super) fn covers(&self, request: Issuance) -> bool {
        *self.interval.start() <= request.answered && request.asked <= *self.interval.end()
    }
}

/// Returns the end of the first time of the length `calm`, from `from` on, that has none of these
/// faults. They are ordered by their start.
fn end_of_calm<'a>(
    faults: impl Iterator<Item = &'a PlannedFault>,
    from: Duration,
    calm: Duration,
) -> Duration {
    faults.fold(
        from + calm,
        |end, planned| if planned.from <= end { end.max(planned.until + calm) } else { end },
    )
}

/// Returns the `jti` of a token.
pub(super) fn token_id(token: &str) -> Option<String> {
    Some(UnverifiedJws::parse(token).ok()?.payload().get("jti")?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn request(machine: usize, second: u64) -> Issuance {
        let at = Duration::from_secs(second);
        Issuance { machine, asked: at, answered: at }
    }

    /// Machines 0 and 2 share a database. It loses the commits of the seconds 10 to 15, and is down
    /// until second 20.
    fn failovers() -> Failovers {
        let planned = |fault, from, until| {
            (
                0,
                PlannedFault {
                    fault,
                    from: Duration::from_secs(from),
                    until: Duration::from_secs(until),
                },
            )
        };
        let faults = vec![
            planned(Fault::CommitsLost { region: 0 }, 10, 15),
            planned(Fault::DatabaseDown { region: 2 }, 15, 20),
        ];
        Failovers { homes: vec![0, 1, 0], faults, ..Failovers::default() }
    }

    #[test]
    fn a_loss_needs_a_lost_commit_and_the_death_of_its_node() {
        for (machine, issued, dies, died, expected) in [
            (0, 12, 0, 15, true),
            (2, 12, 2, 22, true),
            (0, 9, 0, 15, false),
            (0, 12, 2, 15, false),
            (0, 12, 0, 11, false),
            (0, 12, 0, 24, false),
            (1, 12, 1, 15, false),
        ] {
            let failovers = failovers();
            failovers.note_crash(dies, Duration::from_secs(died));
            let judged = failovers.may_be_lost(request(machine, issued));
            assert_eq!(judged, expected, "{machine} {issued} {dies} {died}");
        }
    }

    #[test]
    fn reuse_is_allowed_only_after_a_lost_use() {
        let failovers = failovers();
        assert_eq!(failovers.promotions(0), BTreeSet::from([Duration::from_secs(20)]));
        assert!(failovers.may_repeat(request(0, 12), request(2, 20)));
        assert!(!failovers.may_repeat(request(0, 12), request(0, 20)));
        assert!(!failovers.may_repeat(request(0, 12), request(2, 24)));
        assert!(!failovers.may_repeat(request(0, 9), request(2, 20)));
    }
}
