//! Puts the verdict on a period into sentences. No other place calls a bundle complete.

use exequatur_archive::{Completeness, Obstacle, PeriodVerdict};
use exequatur_audit::ORDER_MARGIN;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_server::node::rfc3339;

use super::name_records;
use crate::output::count_with_noun;

const SECOND: Ttl = Ttl::from_seconds(1);

/// What is said instead of a verdict.
pub(super) const NOT_CHECKED: &str = "Completeness was not checked, so records may be missing. To check a \
                                      period, give `--from` and `--to`, without `--log`.";

/// Returns a sentence with the verdict of each region, and one for each obstacle.
pub(super) fn describe(completeness: &Completeness) -> Vec<String> {
    let period = describe_period(completeness);
    let mut sentences = Vec::new();
    for found in &completeness.regions {
        let region = &found.region;
        sentences.push(match found.verdict {
            PeriodVerdict::Complete => {
                format!("{region}: complete. The bundle has every record {period}.")
            }
            PeriodVerdict::PartlyDeleted => format!(
                "{region}: partly deleted. The bundle has every record {period}, except for at most {} \
                 that the region has deleted on time.",
                count_with_noun(found.deleted, "record")
            ),
            PeriodVerdict::NotProven => {
                format!("{region}: not proven. The bundle may lack records {period}.")
            }
        });
        let reasons = found.obstacles.iter().map(|obstacle| advise(completeness, obstacle));
        sentences.extend(reasons.map(|reason| format!("{region}: {reason}")));
    }
    sentences
}

/// Returns the text of an error with the first obstacle, unless the period is proven.
pub(super) fn shortfall(completeness: &Completeness) -> Option<String> {
    if completeness.verdict != PeriodVerdict::NotProven {
        return None;
    }
    let first = completeness.regions.iter().find_map(|found| {
        Some(format!(". In {}, {}", found.region, advise(completeness, found.obstacles.first()?)))
    });
    let period = describe_period(completeness);
    Some(format!("the period {period} is not proven{}", first.unwrap_or_default()))
}

/// Describes an obstacle, and names the part of the period that it does not concern.
fn advise(completeness: &Completeness, obstacle: &Obstacle) -> String {
    let reason = describe_obstacle(obstacle);
    match obstacle.latest_end().filter(|end| *end > completeness.period.start) {
        // `--to` names the last second of a period.
        Some(end) => {
            format!(
                "{reason} This does not concern the time up to `--to {}`.",
                rfc3339(end.minus(SECOND))
            )
        }
        None => reason,
    }
}

/// Returns the reason and the next step. It begins in lower case.
pub(super) fn describe_obstacle(obstacle: &Obstacle) -> String {
    let margin = ORDER_MARGIN.seconds();
    match obstacle {
        Obstacle::NoRoster { known_at: None } => {
            "the bundle has no heartbeat, so it does not show which logs the region has. A node writes one \
             every `audit.heartbeat`, by default 4 minutes, and 0.2.0 writes none. Export the period \
             again, with a later release, when a checkpoint covers one."
                .to_owned()
        }
        Obstacle::NoRoster { known_at: Some(at) } => format!(
            "the latest heartbeat names the region's logs as of {}, and the period needs one from \
             {margin} s after its end. Export again when a checkpoint covers a later one; the region \
             must reach the ledger for that.",
            rfc3339(*at)
        ),
        Obstacle::MissingLog { log, .. } => format!(
            "the bundle lacks log {log}. Export again without `--log` when that log has a checkpoint. If \
             its machine is stopped, start it, or remove it with `exequatur node remove`."
        ),
        Obstacle::Refused { log } => format!(
            "log {log} is refused, so none of its records counts. Ask the region's operators why, and \
             check their database with `exequatur audit verify --log {log}`."
        ),
        Obstacle::ExpiredLog { log } => format!(
            "the period needs log {log}, which is absent from the archive and may have expired. Verify a \
             bundle or a copy of the archive that has it, or check a period after the end of that log."
        ),
        Obstacle::Expired { log, records } => format!(
            "the period needs {} of log {log}, in the part of the archive that counts as expired. Verify \
             a bundle or a copy of the archive that has that part, or begin a later period with `--from`.",
            name_records(records)
        ),
        Obstacle::Lost { log, from, until } => format!(
            "log {log} has lost records from {} to {}, or may have. No bundle can prove that time: \
             begin a period after it with `--from {}`.",
            rfc3339(*from),
            rfc3339(*until),
            rfc3339(until.plus(SECOND))
        ),
        Obstacle::Gap { log, records } => format!(
            "the bundle has a gap in log {log}: it lacks {}, and has no record that permits this. Export \
             this period again. If the gap stays, check the database with `exequatur audit verify --log \
             {log}`.",
            name_records(records)
        ),
        Obstacle::Unfinished { log, last_at } => format!(
            "log {log} needs a record from {margin} s after the period, and the bundle has {}. Export \
             again, with records, when a checkpoint covers its next heartbeat. If its machine is \
             stopped, start it, or remove it with `exequatur node remove`.",
            last_at.map_or_else(|| "none of it".to_owned(), |at| format!("none after {}", rfc3339(at)))
        ),
        Obstacle::FalseEnd { log, records, size } => format!(
            "a heartbeat says that log {log} has ended with {}, but it has {size}. Ask the region's \
             operators whether its database was restored or changed, and check it with `exequatur audit \
             verify --log {log}`.",
            count_with_noun(*records, "record")
        ),
    }
}

fn describe_period(Completeness { period, .. }: &Completeness) -> String {
    let is_whole = period.start == UnixTime::default();
    let from =
        if is_whole { "the beginning of the logs".to_owned() } else { rfc3339(period.start) };
    format!("from {from} to {}", rfc3339(period.end.minus(SECOND)))
}
