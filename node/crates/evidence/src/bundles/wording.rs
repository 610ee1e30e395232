//! The phrases that verdicts and exports share.

use std::ops::Range;

use exequatur_archive::{LogFindings, WindowRow};
use exequatur_core::time::UnixTime;
use exequatur_platform::{clock::rfc3339, text::count_with_noun};

/// The command that prints the keys.
pub(super) const COMMAND: &str = "`exequatur audit export keys --output json`";

pub(super) fn name_logs(region: &str) -> String {
    format!("the logs of {region}")
}

pub(super) fn describe_window(WindowRow { region, since, stand_in, until }: &WindowRow) -> String {
    let end = until.map_or_else(
        || "on, with no end in the keys".to_owned(),
        |until| format!("to {}", rfc3339(until)),
    );
    // The name may come from an archive, and goes to a terminal.
    let stand_in = stand_in.escape_debug();
    format!(
        "{stand_in} could sign under the issuer of {region} from {} {end}. Those tokens are only in the logs \
         of {stand_in}.",
        rfc3339(*since)
    )
}

/// Returns the words for the time at which a loss of records begins. That time is 0 if no record is left
/// to date the loss by.
#[must_use]
pub fn describe_loss_start(from: UnixTime) -> String {
    if from == UnixTime::default() { "the log's beginning".to_owned() } else { rfc3339(from) }
}

pub(super) fn describe_checkpoint(log: &LogFindings) -> String {
    let signed = format!("the region has signed a log of {}", count_with_noun(log.size, "record"));
    let all = count_with_noun(log.witnesses, "region");
    let Some(latest) = log.cosigners.values().max() else {
        return match log.witnesses {
            0 => format!("{signed}; no witness has cosigned it"),
            _ => format!("{signed}; cosigned by 0 of {all}"),
        };
    };
    let names = log.cosigners.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    let count = log.cosigners.len();
    format!("{signed}; cosigned by {count} of {all}: {names}, last at {}", rfc3339(*latest))
}

/// Names the records that a bundle has of a log, if there are any.
#[must_use]
pub fn describe_records(log: &LogFindings) -> Option<String> {
    Some(format!(
        "{}, from {} to {}",
        name_ranges(&log.proven),
        rfc3339(log.first_at?),
        rfc3339(log.last_at?)
    ))
}

/// Names each range, unless deletions have left many.
pub(super) fn name_ranges(ranges: &[Range<u64>]) -> String {
    if let [first, _, _, .., last] = ranges {
        let count: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        return format!("{count} of the {}", name_records(&(first.start..last.end)));
    }
    ranges.iter().map(name_records).collect::<Vec<_>>().join(", ")
}

pub(super) fn name_records(records: &Range<u64>) -> String {
    match records.end - records.start {
        1 => format!("record {}", records.start),
        _ => format!("records {} to {}", records.start, records.end - 1),
    }
}
