//! Puts the verdict on a period into sentences. No other place calls a bundle complete.

use std::collections::BTreeMap;

use exequatur_archive::{Completeness, Findings, Obstacle, PeriodVerdict, RegionCompleteness};
use exequatur_audit::ORDER_MARGIN;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::{clock::rfc3339, text::count_with_noun};

use super::wording::{describe_loss_start, name_records};

const SECOND: Ttl = Ttl::from_seconds(1);

/// The text that replaces a verdict if there is no period.
pub(super) const NOT_CHECKED: &str = "Completeness was not checked, so records may be missing. To check a \
                                      period, give `--from` and `--to`, without `--log`.";

/// The next step for files that an archive lacks, or that were changed there. No export brings them back.
pub(super) const RESTORE: &str = "Look for earlier versions of the files, also behind delete markers, and find \
                                  in the log of the bucket or the file server who has changed them. Another \
                                  archive or a bundle may have the records";

/// The other cause of records that an archive lacks. Its writers could forge any note about that, so only the
/// region can confirm it, and the verdict stays.
const WITHHELD: &str = "The region withholds records of other regions' users until their home region approves \
                        the archive, and the archive cannot show that. `exequatur region flows` in the \
                        region says whether the archive is in force for all of them. If it is not, verify a \
                        bundle, or verify again after the approval and the next turn";

/// The next step if an archive may only be late.
const WAIT: &str = "Verify again after the archive's next turn. If that does not help, see whether \
                    `exequatur status` in the region reports `audit_archives`, and whether `content` is \
                    `records`";

/// Returns a sentence with the verdict of each region, and one for each obstacle. `findings` may show the true
/// cause of an obstacle. They are empty for a bundle that is being exported.
pub(super) fn describe(completeness: &Completeness, findings: &Findings) -> Vec<String> {
    let period = describe_period(completeness);
    let mut sentences = Vec::new();
    for found in &completeness.regions {
        let region = &found.region;
        let source = name_source(findings, region);
        sentences.push(match found.verdict {
            PeriodVerdict::Complete => {
                format!("{region}: complete. The {source} has every record {period}.")
            }
            PeriodVerdict::PartlyDeleted => format!(
                "{region}: partly deleted. The {source} has every record {period}, except for at most {} \
                 that the region has deleted on time.",
                count_with_noun(found.deleted, "record")
            ),
            PeriodVerdict::NotProven => {
                format!("{region}: not proven. The {source} may lack records {period}.")
            }
        });
        let reasons = give_reasons(completeness, found, findings).into_iter();
        sentences.extend(reasons.map(|reason| format!("{region}: {reason}")));
    }
    if !findings.other_regions.is_empty() {
        let names: Vec<&str> = findings.other_regions.iter().map(String::as_str).collect();
        sentences.push(format!(
            "Nothing is said about these regions, which the keys name too: {}. `--region` demands a \
             verdict on a region.",
            names.join(", ")
        ));
    }
    sentences
}

/// Returns the text of an error with the first obstacle, unless the period is proven. `findings` are as for
/// [`describe`].
pub(super) fn shortfall(completeness: &Completeness, findings: &Findings) -> Option<String> {
    if completeness.verdict != PeriodVerdict::NotProven {
        return None;
    }
    let first = completeness.regions.iter().find_map(|found| {
        let reason = give_reasons(completeness, found, findings).into_iter().next()?;
        Some(format!(". In {}, {reason}", found.region))
    });
    let period = describe_period(completeness);
    Some(format!("the period {period} is not proven{}", first.unwrap_or_default()))
}

/// Returns the text of an error for findings without a period that have gaps.
pub(super) fn describe_gaps(findings: &Findings) -> String {
    let text = if findings.archives.is_empty() {
        "the bundle reports a loss, has a gap between its records, or lacks a log: ask the region's \
         operators why. A log may also have begun after the export"
            .to_owned()
    } else {
        format!(
            "the archive reports a loss, lacks records, or lacks a log. A new log appears with its first \
             turn. {WITHHELD}. If that does not explain it, files may have been removed. {RESTORE}"
        )
    };
    let names: Vec<&str> = findings.missing_regions.iter().map(String::as_str).collect();
    let regions = (!names.is_empty()).then(|| format!(" There is no log of {}.", names.join(", ")));
    let regions = regions.unwrap_or_default();
    format!("{text}.{regions} With `--from` and `--to`, only that period counts")
}

fn name_source(findings: &Findings, region: &str) -> &'static str {
    if findings.archives.contains(region) { "archive" } else { "bundle" }
}

/// Returns why the period of a region is not proven. An obstacle that only follows from another one is left out,
/// because its next step would not help.
fn give_reasons(
    completeness: &Completeness,
    found: &RegionCompleteness,
    findings: &Findings,
) -> Vec<String> {
    let region = found.region.as_str();
    if findings.missing_regions.contains(region) || findings.expired_regions.contains(region) {
        let reason = if findings.archives.contains(region) {
            format!(
                "the archive has files of this region, but no log that can be verified. {RESTORE}."
            )
        } else {
            "there is no log of this region. Check its name and the place, or ask it for its bundle.".to_owned()
        };
        return vec![reason];
    }
    let has_refused =
        found.obstacles.iter().any(|obstacle| matches!(obstacle, Obstacle::Refused { .. }));
    let mut reasons = Vec::new();
    for obstacle in &found.obstacles {
        if has_refused && matches!(obstacle, Obstacle::NoRoster { .. }) {
            continue;
        }
        let mut reason = blame_cosignatures(obstacle, region, findings)
            .or_else(|| {
                describe_in_archive(obstacle).filter(|_| findings.archives.contains(region))
            })
            .unwrap_or_else(|| describe_obstacle(obstacle, &found.ended));
        if let Some(end) = obstacle.latest_end().filter(|end| *end > completeness.period.start) {
            // `--to` names the last second of a period.
            let last = rfc3339(end.minus(SECOND));
            reason = format!("{reason} This does not concern the time up to `--to {last}`.");
        }
        reasons.push(reason);
    }
    reasons
}

/// Describes an obstacle that missing cosignatures may have caused.
fn blame_cosignatures(obstacle: &Obstacle, region: &str, findings: &Findings) -> Option<String> {
    if let Obstacle::Refused { log } = obstacle {
        let refused = findings.refused.iter().find(|refused| {
            refused.lacks_cosignatures && refused.path.region == region && refused.path.log == *log
        })?;
        return Some(format!("log {log} does not count, because {}.", refused.reason));
    }
    let only = if let Obstacle::Unfinished { log, .. } = obstacle { Some(log) } else { None };
    if only.is_none() && !matches!(obstacle, Obstacle::NoRoster { .. }) {
        return None;
    }
    let held_back = findings.logs.iter().find(|found| {
        found.unwitnessed_size.is_some()
            && found.path.region == region
            && only.is_none_or(|log| *log == found.path.log)
    })?;
    let needed = if only.is_some() { "a record" } else { "a heartbeat" };
    Some(format!(
        "the period needs {needed} from after its end, and the newest tree heads of log {} have too few \
         cosignatures, so their records do not count. Verify again when the witnesses are back, or demand \
         fewer with `--quorum`.",
        held_back.path.log
    ))
}

/// Returns the reason and the next step for an archive, if they differ from those for a bundle.
fn describe_in_archive(obstacle: &Obstacle) -> Option<String> {
    let margin = ORDER_MARGIN.seconds();
    Some(match obstacle {
        Obstacle::NoRoster { known_at: None } => format!(
            "the archive has no heartbeat, so it does not show which logs the region has. An archive of \
             hashes has none. {WAIT}. {WITHHELD}."
        ),
        Obstacle::NoRoster { known_at: Some(at) } => format!(
            "the latest heartbeat names the region's logs as of {}, and the period needs one from \
             {margin} s after its end, for which the region must reach the ledger. {WAIT}. {WITHHELD}.",
            rfc3339(*at)
        ),
        Obstacle::MissingLog { log, .. } => format!(
            "the archive lacks log {log}. A new log appears with its first turn, and that of a stopped \
             machine may need its start or `exequatur node remove`. Otherwise its files were removed. \
             {RESTORE}."
        ),
        Obstacle::Refused { log } => {
            format!("log {log} is refused, so none of its records counts. {RESTORE}.")
        }
        Obstacle::Gap { log, records } => format!(
            "the archive has a gap in log {log}: it lacks {}, and has no record that permits this. \
             {WITHHELD}. If that does not explain it, files may have been removed. {RESTORE}.",
            name_records(records)
        ),
        Obstacle::Unfinished { log, last_at } => format!(
            "log {log} needs a record from {margin} s after the period, and the archive has {}. {WAIT}. If \
             the log's machine is stopped, start it, or remove it with `exequatur node remove`. \
             {WITHHELD}.",
            describe_last(*last_at)
        ),
        Obstacle::ExpiredLog { .. }
        | Obstacle::Expired { .. }
        | Obstacle::Lost { .. }
        | Obstacle::FalseEnd { .. } => return None,
    })
}

fn describe_last(last_at: Option<UnixTime>) -> String {
    last_at.map_or_else(|| "none of it".to_owned(), |at| format!("none after {}", rfc3339(at)))
}

/// Returns the reason and the next step for a bundle. It begins in lower case.
/// `ended` is that of the obstacle's region.
pub(super) fn describe_obstacle(obstacle: &Obstacle, ended: &BTreeMap<String, UnixTime>) -> String {
    if let Obstacle::MissingLog { log, .. } | Obstacle::Unfinished { log, .. } = obstacle
        && let Some(until) = ended.get(log)
    {
        let is_missing = matches!(obstacle, Obstacle::MissingLog { .. });
        return format!(
            "the bundle lacks {}log {log}, which has ended. Check it in the database with `exequatur \
             audit verify --log {log}`, or begin a period after it with `--from {}`.",
            if is_missing { "" } else { "the last records of " },
            rfc3339(until.plus(SECOND))
        );
    }
    let margin = ORDER_MARGIN.seconds();
    match obstacle {
        Obstacle::NoRoster { known_at: None } => {
            "the bundle has no heartbeat, so it does not show which logs the region has. A node writes one \
             every `audit.heartbeat`, by default 4 minutes. Export the period \
             again when a checkpoint covers one."
                .to_owned()
        }
        Obstacle::NoRoster { known_at: Some(at) } => format!(
            "the latest heartbeat names the region's logs as of {}, and the period needs one from \
             {margin} s after its end. Export again when a checkpoint covers a later one; the region \
             must reach the ledger for that.",
            rfc3339(*at)
        ),
        Obstacle::MissingLog { log, .. } => format!(
            "the bundle lacks log {log}. An export of all logs has it once it has a checkpoint, or says \
             why not. If its machine is stopped, start it, or remove it with `exequatur node remove`."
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
            describe_loss_start(*from),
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
            describe_last(*last_at)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_an_archive_lacks_may_be_withheld_or_removed() {
        let gap = describe_in_archive(&Obstacle::Gap { log: "1".to_owned(), records: 3..9 });
        let findings = Findings { archives: ["us".to_owned()].into(), ..Findings::default() };
        for text in [gap.unwrap(), describe_gaps(&findings)] {
            assert!(text.contains(WITHHELD) && text.contains(RESTORE), "{text}");
        }
        // A withheld record holds back the heartbeats of its partial tile.
        let late = Obstacle::Unfinished { log: "1".to_owned(), last_at: None };
        for obstacle in [late, Obstacle::NoRoster { known_at: None }] {
            assert!(describe_in_archive(&obstacle).unwrap().contains(WITHHELD));
        }
        assert!(
            !describe_gaps(&Findings::default()).contains(WITHHELD),
            "a bundle has all records"
        );
    }

    fn say(obstacles: Vec<Obstacle>, findings: &Findings) -> String {
        let verdict = PeriodVerdict::NotProven;
        let region = RegionCompleteness {
            region: "eu".to_owned(),
            verdict,
            deleted: 0,
            obstacles,
            ended: BTreeMap::new(),
        };
        let period = UnixTime::from_seconds(1)..UnixTime::from_seconds(2);
        describe(&Completeness { period, verdict, regions: vec![region] }, findings).join("\n")
    }

    #[test]
    fn a_loss_of_all_records_has_no_first_date() {
        for (from, expected) in
            [(0, "from the log's beginning to"), (1, "from 1970-01-01T00:00:01Z to")]
        {
            let [from, until] = [from, 9].map(UnixTime::from_seconds);
            let said = say(
                vec![Obstacle::Lost { log: "1".to_owned(), from, until }],
                &Findings::default(),
            );
            assert!(said.contains(expected), "{said}");
        }
    }

    #[test]
    fn the_next_step_for_an_archive_is_no_export_and_no_check_of_the_database() {
        let findings = Findings { archives: ["eu".to_owned()].into(), ..Findings::default() };
        let log = || "1".to_owned();
        for obstacle in [
            Obstacle::NoRoster { known_at: None },
            Obstacle::NoRoster { known_at: Some(UnixTime::default()) },
            Obstacle::MissingLog { log: log(), unnamed_at: None },
            Obstacle::Refused { log: log() },
            Obstacle::Gap { log: log(), records: 0..256 },
            Obstacle::Unfinished { log: log(), last_at: None },
        ] {
            let said = say(vec![obstacle], &findings);
            assert!(!said.contains("Export") && !said.contains("database"), "{said}");
        }
    }

    #[test]
    fn a_refused_log_is_not_blamed_on_heartbeats_and_unjudged_regions_are_named() {
        let findings = Findings { other_regions: ["us".to_owned()].into(), ..Findings::default() };
        let obstacles =
            vec![Obstacle::Refused { log: "1".to_owned() }, Obstacle::NoRoster { known_at: None }];
        let said = say(obstacles, &findings);
        assert!(said.contains("is refused") && !said.contains("heartbeat"), "{said}");
        assert!(said.contains("which the keys name too: us."), "{said}");
    }

    #[test]
    fn the_next_step_for_an_ended_log_is_not_to_wait() {
        let log = || "a".to_owned();
        let ended = BTreeMap::from([(log(), UnixTime::from_seconds(9))]);
        for obstacle in [
            Obstacle::MissingLog { log: log(), unnamed_at: None },
            Obstacle::Unfinished { log: log(), last_at: None },
        ] {
            assert!(describe_obstacle(&obstacle, &BTreeMap::new()).contains("start it"));
            let said = describe_obstacle(&obstacle, &ended);
            assert!(
                !said.contains("start it") && said.contains("--from 1970-01-01T00:00:10Z"),
                "{said}"
            );
        }
    }
}
