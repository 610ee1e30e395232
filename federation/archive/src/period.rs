//! Decides whether a bundle has every record of a period (`reference/audit-format.md`, section "Periods").
//!
//! The exporter chooses the checkpoints, the tiles and the heartbeats. A checkpoint that has not grown
//! may be that of a node which served while it was cut off. So nothing follows from the time of a
//! cosignature or of a list of keys. Each log must show a record from before the period, one from after
//! it, and all between them. A heartbeat from after the period says which logs there are.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

use exequatur_audit::{EventKind, Heartbeat, LogEnd, ORDER_MARGIN, RegionLog};
use exequatur_core::time::UnixTime;
use serde::Serialize;

use crate::{
    Findings, Keys, LogFindings, LogPath, ProvenRecord, Repository, archive_regions,
    layout::is_object,
};

/// The name of the file in a region's folder that names the period for which a bundle was made.
pub const PERIOD: &str = "period";
/// The maximum length of that file.
const PERIOD_BYTES_MAX: u64 = 1_024;

/// Gathers what the proven records say about one period.
#[derive(Clone, Debug)]
pub struct PeriodCheck {
    period: Range<UnixTime>,
    logs: BTreeMap<LogPath, (Borders, Heartbeats)>,
}

/// Whether a bundle has every record of a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Completeness {
    /// The period. `end` is the first second after it.
    pub period: Range<UnixTime>,
    /// The worst verdict of a region.
    pub verdict: PeriodVerdict,
    /// Each region of which the bundle has a file, or that is demanded. Nothing is said about others, such
    /// as a stand-in.
    pub regions: Vec<RegionCompleteness>,
}

/// Whether a bundle has every record that the logs of one region got in a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RegionCompleteness {
    /// The name of the region.
    pub region: String,
    /// The verdict.
    pub verdict: PeriodVerdict,
    /// The number of records that were deleted on time, and that may belong to the period.
    pub deleted: u64,
    /// Why the period is not proven.
    pub obstacles: Vec<Obstacle>,
    /// The time after which a log has no record, for each log that has ended. It only decides advice.
    #[serde(skip)]
    pub ended: BTreeMap<String, UnixTime>,
}

/// The verdict on a period, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PeriodVerdict {
    /// The bundle has every record of the period.
    Complete,
    /// It has every record but those that were deleted on time.
    PartlyDeleted,
    /// Records of the period may be missing.
    NotProven,
}

/// A reason why a period is not proven. `log` is 16 hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "reason", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the comments of the variants explain the fields")]
pub enum Obstacle {
    /// No heartbeat names the logs of a time after the period. The latest one names those of `known_at`.
    NoRoster { known_at: Option<UnixTime> },
    /// The bundle lacks a log. A heartbeat shows that it had not begun at `unnamed_at`.
    MissingLog { log: String, unnamed_at: Option<UnixTime> },
    /// A log breaks a rule, so nothing in it counts.
    Refused { log: String },
    /// An archive has nothing of a log that can be verified, as after its expiry.
    ExpiredLog { log: String },
    /// These records may belong to the period, and are absent from the part of an archive that has expired.
    Expired { log: String, records: Range<u64> },
    /// A log may have lost records from `from` to `until`, both included.
    Lost { log: String, from: UnixTime, until: UnixTime },
    /// These records are absent, and may belong to the period. Later ones may be absent too.
    Gap { log: String, records: Range<u64> },
    /// The bundle has neither a record from after the period nor the last one of a log that has ended.
    /// The last proven record is from `last_at`.
    Unfinished { log: String, last_at: Option<UnixTime> },
    /// A heartbeat says that a log has ended with `records` records and no loss, but it has `size`.
    FalseEnd { log: String, records: u64, size: u64 },
}

/// The period that the [`PERIOD`] files of a bundle claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimedPeriod {
    /// The time that the periods of the regions share. It is `None` if there is no such time, or if a region
    /// names no period.
    pub period: Option<Range<UnixTime>>,
    /// The regions whose file is malformed. They have no part in `period`.
    pub malformed: BTreeSet<String>,
}

/// The reason why the period of a bundle is unknown.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum PeriodFileError {
    #[error("`{file}` cannot be read")]
    Unread { file: String, source: io::Error },
    #[error("`{file}` is malformed: it must be JSON with a `start` and a later `end`")]
    Malformed { file: String },
}

/// Where the proven records of a log enter and leave the period.
#[derive(Clone, Copy, Debug, Default)]
struct Borders {
    /// The latest time of a record.
    newest: UnixTime,
    /// The number of the first record that is not from before the period.
    first_inside: Option<u64>,
    /// The number of the last record before that one which no record of the period can precede.
    opener: Option<u64>,
    /// The number and time of the first record that no record of the period can follow.
    closer: Option<(u64, UnixTime)>,
}

/// What the proven heartbeats of a log, or of all logs of a region, say.
#[derive(Clone, Debug, Default)]
struct Heartbeats {
    /// The latest `known_at`.
    latest: Option<UnixTime>,
    /// The earliest `known_at` that is late enough for the period. A later heartbeat would only add
    /// logs that began after the period.
    roster_at: Option<UnixTime>,
    named: BTreeMap<String, NamedLog>,
}

/// What heartbeats say about a log.
#[derive(Clone, Copy, Debug)]
struct NamedLog {
    /// The earliest `known_at` of those that name it.
    since: UnixTime,
    /// The `known_at` of an earlier one that does not.
    unnamed_at: Option<UnixTime>,
    end: Option<LogEnd>,
    /// The earliest `known_at` of those that state an end.
    ended_since: Option<UnixTime>,
}

/// Returns whether a path is that of a region's [`PERIOD`].
pub(crate) fn is_period_file(path: &str) -> bool {
    path.split_once('/').is_some_and(|(_, file)| file == PERIOD)
}

/// Returns the period for which a bundle was made. An archive is made for none, so its file is not read.
///
/// No signature covers the file. It proves nothing, and only says which period to check.
///
/// # Errors
/// A file cannot be read, or that of every region is malformed.
pub fn claimed_period(files: &dyn Repository) -> Result<ClaimedPeriod, PeriodFileError> {
    let regions: BTreeSet<String> =
        files.paths().filter_map(LogPath::split).map(|(log, _)| log.region).collect();
    let archives = archive_regions(files);
    let mut periods = Vec::new();
    let mut malformed = BTreeSet::new();
    for region in regions.difference(&archives) {
        let file = format!("{region}/{PERIOD}");
        let bytes = match files.read(&file, PERIOD_BYTES_MAX + 1) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => continue,
            Err(source) => return Err(PeriodFileError::Unread { file, source }),
        };
        let period = serde_json::from_slice::<Range<UnixTime>>(&bytes).ok();
        let has_form = bytes.len() as u64 <= PERIOD_BYTES_MAX && is_object(&bytes);
        if let Some(period) = period.filter(|period| has_form && !period.is_empty()) {
            periods.push(period);
        } else {
            malformed.insert(region.clone());
        }
        if malformed.len() == regions.len() {
            return Err(PeriodFileError::Malformed { file });
        }
    }
    let has_all = periods.len() + malformed.len() == regions.len();
    let shared =
        periods.into_iter().reduce(|one, other| one.start.max(other.start)..one.end.min(other.end));
    Ok(ClaimedPeriod { period: shared.filter(|shared| has_all && !shared.is_empty()), malformed })
}

impl PeriodCheck {
    /// Begins to check a period. Its `end` is the first second after it.
    #[must_use]
    pub const fn new(period: Range<UnixTime>) -> Self {
        Self { period, logs: BTreeMap::new() }
    }

    /// Notes a record. It must get all that the [`Verifier`](crate::Verifier) shows, in that order.
    /// Those of a log that is refused in the end count for nothing.
    pub fn note(&mut self, ProvenRecord { log, seq, at, json }: ProvenRecord<'_>) {
        if !self.logs.contains_key(log) {
            self.logs.insert(log.clone(), (Borders::default(), Heartbeats::default()));
        }
        let Some((borders, heartbeats)) = self.logs.get_mut(log) else { return };
        borders.note(&self.period, seq, at);
        if EventKind::Heartbeat.may_be(json)
            && let Some(Heartbeat { known_at, logs, .. }) = Heartbeat::read(json)
        {
            // No node knows the logs of a time after its own record.
            heartbeats.note(&self.period, known_at.min(at), logs);
        }
    }

    /// Returns the verdict. `findings` are those of the verification whose records were noted. `keys`
    /// can only add logs that the bundle needs.
    #[must_use]
    pub fn decide(&self, findings: &Findings, keys: Option<&Keys>) -> Completeness {
        let verified = findings.logs.iter().map(|log| &log.path);
        let refused = findings.refused.iter().map(|log| &log.path);
        let without_log = findings.missing_regions.iter().chain(&findings.expired_regions);
        let all = verified.chain(refused).map(|log| &log.region).chain(without_log);
        let names: BTreeSet<&str> = all.map(String::as_str).collect();
        let regions: Vec<_> =
            names.into_iter().map(|region| self.decide_region(region, findings, keys)).collect();
        let worst = regions.iter().map(|region| region.verdict).max();
        Completeness {
            period: self.period.clone(),
            verdict: worst.unwrap_or(PeriodVerdict::NotProven),
            regions,
        }
    }

    fn decide_region(
        &self,
        region: &str,
        findings: &Findings,
        keys: Option<&Keys>,
    ) -> RegionCompleteness {
        let in_region = findings.logs.iter().filter(|log| log.path.region == region);
        let found: BTreeMap<&str, &LogFindings> =
            in_region.map(|log| (log.path.log.as_str(), log)).collect();
        let mut heartbeats = Heartbeats::default();
        for (_, of_log) in found.values().filter_map(|log| self.logs.get(&log.path)) {
            heartbeats.extend(of_log);
        }
        let mut result = RegionCompleteness {
            region: region.to_owned(),
            verdict: PeriodVerdict::NotProven,
            deleted: 0,
            obstacles: Vec::new(),
            ended: (heartbeats.named.iter())
                .filter_map(|(log, named)| Some((log.clone(), named.end?.until)))
                .collect(),
        };
        // The exporter could have left out a log with too few cosignatures. The last checkpoint of a lost
        // log may never get more, and must not spoil every later period.
        let refused = findings.refused.iter();
        let refused = refused.filter(|log| log.path.region == region && !log.is_dispensable);
        let refused: BTreeSet<&str> = refused.map(|log| log.path.log.as_str()).collect();
        result
            .obstacles
            .extend(refused.iter().map(|&log| Obstacle::Refused { log: log.to_owned() }));
        if heartbeats.roster_at.is_none() {
            result.obstacles.push(Obstacle::NoRoster { known_at: heartbeats.latest });
        }
        // Any log of the region may report the loss of another one.
        for loss in found.values().flat_map(|log| &log.losses) {
            self.check_loss(&loss.of_log, loss.gap.lost_from, loss.gap.lost_until, &mut result);
        }

        let mut logs: BTreeSet<&str> = found.keys().copied().collect();
        if let Some(keys) = keys {
            let is_needed = |log: &&LogPath| {
                log.region == region && keys.began_after(log) < Some(self.period.end)
            };
            logs.extend(keys.logs().into_iter().filter(is_needed).map(|log| log.log.as_str()));
        }
        heartbeats.add_roster(&mut logs, |log| {
            let noted = found.get(log).and_then(|found| self.logs.get(&found.path));
            noted.is_none_or(|(borders, _)| borders.closer.is_none())
        });
        for &log in logs.difference(&refused) {
            let path = LogPath { region: region.to_owned(), log: log.to_owned() };
            let anchored = keys.map_or(0, |keys| keys.anchored_size(&path));
            let named = heartbeats.named.get(log);
            let if_lacking = if findings.refused.iter().any(|refused| refused.path == path) {
                Obstacle::Refused { log: log.to_owned() }
            } else if findings.expired_logs.contains(&path) {
                Obstacle::ExpiredLog { log: log.to_owned() }
            } else {
                let unnamed_at = named.and_then(|named| named.unnamed_at);
                Obstacle::MissingLog { log: log.to_owned(), unnamed_at }
            };
            self.check_log(
                &path,
                found.get(log).copied(),
                named,
                anchored,
                if_lacking,
                &mut result,
            );
        }
        result.verdict = match (result.obstacles.is_empty(), result.deleted) {
            (true, 0) => PeriodVerdict::Complete,
            (true, _) => PeriodVerdict::PartlyDeleted,
            (false, _) => PeriodVerdict::NotProven,
        };
        result
    }

    fn check_loss(
        &self,
        log: &str,
        from: UnixTime,
        until: UnixTime,
        result: &mut RegionCompleteness,
    ) {
        let lost = Obstacle::Lost { log: log.to_owned(), from, until };
        if from < self.period.end && until >= self.period.start && !result.obstacles.contains(&lost)
        {
            result.obstacles.push(lost);
        }
    }

    /// Checks one log. `anchored` is the greatest size that the keys state. `if_lacking` is the obstacle if
    /// the period needs the log, and it was not verified.
    fn check_log(
        &self,
        path: &LogPath,
        found: Option<&LogFindings>,
        named: Option<&NamedLog>,
        anchored: u64,
        if_lacking: Obstacle,
        result: &mut RegionCompleteness,
    ) {
        let log = || path.log.clone();
        let noted = found.and_then(|_| self.logs.get(path));
        let borders = noted.map(|(borders, _)| *borders).unwrap_or_default();
        let size = found.map_or(0, |found| found.size).max(anchored);
        // Records behind the stated end are among the lost ones. Without a loss they refute that end.
        let is_refuted = |end: &LogEnd| end.lost_from.is_none() && size > end.records;
        let stated = named.and_then(|named| named.end);
        let end = stated.filter(|end| !is_refuted(end));
        if let Some(LogEnd { records, until, lost_from }) = end {
            if let Some(from) = lost_from {
                self.check_loss(&path.log, from, until, result);
            }
            if (records == 0 || until < self.period.start) && borders.first_inside.is_none() {
                return;
            }
        }
        let Some(found) = found else {
            result.obstacles.push(if_lacking);
            return;
        };

        let last = end.map(|end| end.records).filter(|records| *records <= found.size);
        let run_end = borders.closer.map(|(seq, _)| seq + 1).or(last);
        if run_end.is_none() {
            result.obstacles.push(match stated.filter(is_refuted) {
                Some(LogEnd { records, .. }) => Obstacle::FalseEnd { log: log(), records, size },
                None => Obstacle::Unfinished { log: log(), last_at: found.last_at },
            });
        }
        let run_end = run_end.or(found.proven.last().map(|records| records.end)).unwrap_or(0);
        let run = self.run_start(found, &borders)..run_end;
        let within = |records: &Range<u64>| records.start.max(run.start)..records.end.min(run.end);
        let first_absent = |among: Range<u64>| {
            let parts = found.absent.iter().map(within);
            parts
                .map(|part| part.start.max(among.start)..part.end.min(among.end))
                .find(|part| !part.is_empty())
        };
        if let Some(records) = first_absent(0..found.expired_before) {
            result.obstacles.push(Obstacle::Expired { log: log(), records });
        }
        if let Some(records) = first_absent(found.expired_before..found.size) {
            result.obstacles.push(Obstacle::Gap { log: log(), records });
        }
        for (records, _) in found.cutoffs.iter().filter(|(_, cutoff)| *cutoff > self.period.start) {
            let Range { start, end } = within(records);
            result.deleted = result.deleted.saturating_add(end.saturating_sub(start));
        }
    }

    /// Returns the number of the last record that no record of the period can precede, or 0.
    fn run_start(&self, found: &LogFindings, borders: &Borders) -> u64 {
        let limit = borders.first_inside.unwrap_or(found.size);
        let deleted = found.cutoffs.iter().rfind(|(records, cutoff)| {
            records.end <= limit && cutoff.plus(ORDER_MARGIN) <= self.period.start
        });
        deleted.map(|(records, _)| records.end - 1).max(borders.opener).unwrap_or(0)
    }
}

impl Findings {
    /// Moves each log with too few cosignatures from `refused` to `unwitnessed_logs`, unless the period
    /// needs it. `completeness` is the verdict on these findings.
    pub fn set_aside_unneeded(&mut self, completeness: &Completeness) {
        let is_needed = |path: &LogPath| {
            let refused = Obstacle::Refused { log: path.log.clone() };
            let mut regions = completeness.regions.iter();
            regions.any(|found| found.region == path.region && found.obstacles.contains(&refused))
        };
        let unneeded =
            self.refused.extract_if(.., |log| log.is_dispensable && !is_needed(&log.path));
        self.unwitnessed_logs.extend(unneeded.map(|log| log.path));
    }
}

impl Borders {
    /// Notes the next proven record of the log.
    ///
    /// If a clock was set back, the period may lie in several places of the log. So a record is a border
    /// only if the other proven records agree with its time.
    fn note(&mut self, period: &Range<UnixTime>, seq: u64, at: UnixTime) {
        let with_margin = at.plus(ORDER_MARGIN);
        if at >= period.start {
            self.first_inside = self.first_inside.or(Some(seq));
        }
        if self.first_inside.is_none() && with_margin < period.start && with_margin >= self.newest {
            self.opener = Some(seq);
        }
        self.closer = self.closer.filter(|(_, closed_at)| with_margin >= *closed_at);
        // Requests overtake each other, so only a record that is later by the margin shows that no
        // record of the period follows.
        if self.closer.is_none() && at >= period.end.plus(ORDER_MARGIN) {
            self.closer = Some((seq, at));
        }
        self.newest = self.newest.max(at);
    }
}

impl Heartbeats {
    fn note(&mut self, period: &Range<UnixTime>, known_at: UnixTime, logs: Vec<RegionLog>) {
        for RegionLog { log, ended } in logs {
            let ended_since = ended.map(|_| known_at);
            self.name(
                log,
                NamedLog { since: known_at, unnamed_at: self.latest, end: ended, ended_since },
            );
        }
        self.latest = self.latest.max(Some(known_at));
        if known_at >= period.end.plus(ORDER_MARGIN) {
            self.roster_at = earliest(self.roster_at, Some(known_at));
        }
    }

    fn extend(&mut self, other: &Self) {
        for (log, named) in &other.named {
            self.name(log.clone(), *named);
        }
        self.latest = self.latest.max(other.latest);
        self.roster_at = earliest(self.roster_at, other.roster_at);
    }

    /// Adds a statement about a log. Of two ends that differ, each member counts in the form that
    /// demands more of the bundle.
    fn name(&mut self, log: String, named: NamedLog) {
        let known = self.named.entry(log).or_insert(named);
        known.since = known.since.min(named.since);
        known.ended_since = earliest(known.ended_since, named.ended_since);
        let since = known.since;
        let earlier = known.unnamed_at.into_iter().chain(named.unnamed_at);
        known.unnamed_at = earlier.filter(|at| *at < since).max();
        known.end = known.end.into_iter().chain(named.end).reduce(|one, other| LogEnd {
            records: one.records.max(other.records),
            until: one.until.max(other.until),
            lost_from: earliest(one.lost_from, other.lost_from),
        });
    }

    /// Adds the logs that the roster or an earlier heartbeat names, or all if there is no roster.
    ///
    /// The log that continues another one may be named only together with that end. So if a log
    /// `rests_on_end`, the heartbeat that states its end counts as a roster too.
    fn add_roster<'a>(&'a self, logs: &mut BTreeSet<&'a str>, rests_on_end: impl Fn(&str) -> bool) {
        let mut roster_at = self.roster_at;
        loop {
            for (log, named) in &self.named {
                if roster_at.is_none_or(|at| named.since <= at) {
                    logs.insert(log);
                }
            }
            let open = logs.iter().copied().filter(|log| rests_on_end(log));
            let stated_at = open.filter_map(|log| self.named.get(log)?.ended_since).max();
            if roster_at.is_none() || stated_at <= roster_at {
                return;
            }
            roster_at = stated_at;
        }
    }
}

impl Obstacle {
    /// Returns the latest end of a period that this obstacle does not concern, if it shows one. Other
    /// obstacles may concern that period.
    #[must_use]
    pub fn latest_end(&self) -> Option<UnixTime> {
        match self {
            Self::NoRoster { known_at: at }
            | Self::MissingLog { unnamed_at: at, .. }
            | Self::Unfinished { last_at: at, .. } => at.map(|at| at.minus(ORDER_MARGIN)),
            Self::Lost { from, .. } => Some(*from),
            Self::Refused { .. }
            | Self::ExpiredLog { .. }
            | Self::Expired { .. }
            | Self::Gap { .. }
            | Self::FalseEnd { .. } => None,
        }
    }
}

fn earliest(one: Option<UnixTime>, other: Option<UnixTime>) -> Option<UnixTime> {
    one.into_iter().chain(other).min()
}
