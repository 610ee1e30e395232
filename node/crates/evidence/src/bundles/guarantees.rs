//! Puts the guarantees of a period into sentences.

use std::ops::Range;

use exequatur_archive::{GuaranteeObstacle, PartialGuarantee, RecordedWeakening, RegionGuarantees};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::clock::rfc3339;
use exequatur_policy::flows::NOT_COVERED;
use serde::Serialize;

/// Which guarantees were in force in a period, according to the proven records.
#[derive(Serialize)]
pub struct PeriodGuarantees {
    /// The findings for each region.
    pub regions: Vec<RegionGuarantees>,
    /// The same in sentences.
    pub sentences: Vec<String>,
    /// What no guarantee covers. It is empty if the sentences name no guarantee.
    pub not_covered: Vec<&'static str>,
}

impl PeriodGuarantees {
    pub(super) fn new(regions: Vec<RegionGuarantees>) -> Self {
        let names_any =
            regions.iter().any(|found| !found.throughout.is_empty() || !found.partly.is_empty());
        Self {
            sentences: regions.iter().flat_map(describe).collect(),
            not_covered: if names_any { NOT_COVERED.to_vec() } else { Vec::new() },
            regions,
        }
    }
}

fn describe(found: &RegionGuarantees) -> Vec<String> {
    let RegionGuarantees { region, cannot_be_said, throughout, partly, weakenings } = found;
    let mut sentences = Vec::new();
    match cannot_be_said {
        Some(GuaranteeObstacle::Incomplete) => sentences.push(
            "which guarantees were in force cannot be said, because records of the period may be absent."
                .to_owned(),
        ),
        Some(GuaranteeObstacle::NoRecord) => sentences.push(
            "which guarantees were in force cannot be said, because no record shows what each machine served \
             when the period began. If a node ran then, export from five minutes earlier, and name this \
             period with `--from` and `--to`."
                .to_owned(),
        ),
        None if throughout.is_empty() && partly.is_empty() => {
            sentences.push("no guarantee was in force.".to_owned());
        }
        None => {}
    }
    for guarantee in throughout {
        sentences.push(format!("in force throughout, on every machine that served: {guarantee}."));
    }
    for PartialGuarantee { guarantee, in_force } in partly {
        let times: Vec<String> = in_force.iter().map(describe_time).collect();
        sentences.push(if times.is_empty() {
            format!("never in force on all machines at once: {guarantee}.")
        } else {
            format!("in force only {}: {guarantee}.", times.join(", and "))
        });
    }
    for RecordedWeakening { at, operator, request_id } in weakenings {
        let request = request_id.as_ref().map(|id| format!(" (request {id})")).unwrap_or_default();
        sentences
            .push(format!("{operator} consented to a weakening at {}{request}.", rfc3339(*at)));
    }
    // The texts come from the audited region, and must not begin a line of their own.
    sentences.iter().map(|text| format!("{region}: {}", text.replace('\n', "\\n"))).collect()
}

fn describe_time(time: &Range<UnixTime>) -> String {
    format!("from {} to {}", rfc3339(time.start), rfc3339(time.end.minus(Ttl::from_seconds(1))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_guarantee_comes_with_what_is_not_covered() {
        let at = UnixTime::from_seconds;
        let none = RegionGuarantees { region: "eu".to_owned(), ..RegionGuarantees::default() };
        let found = RegionGuarantees {
            throughout: vec!["a\nb".to_owned()],
            partly: vec![PartialGuarantee {
                guarantee: "c".to_owned(),
                in_force: vec![at(0)..at(60)],
            }],
            weakenings: vec![RecordedWeakening {
                at: at(59),
                operator: "login:ada".to_owned(),
                request_id: Some("r1".to_owned()),
            }],
            ..none.clone()
        };
        let said = PeriodGuarantees::new(vec![found]);
        assert_eq!(
            said.sentences,
            [
                "eu: in force throughout, on every machine that served: a\\nb.",
                "eu: in force only from 1970-01-01T00:00:00Z to 1970-01-01T00:00:59Z: c.",
                "eu: login:ada consented to a weakening at 1970-01-01T00:00:59Z (request r1).",
            ]
        );
        assert_eq!(said.not_covered, NOT_COVERED);

        let cannot_be_said = Some(GuaranteeObstacle::Incomplete);
        let unknown = RegionGuarantees { cannot_be_said, ..none.clone() };
        let said = PeriodGuarantees::new(vec![none, unknown]);
        assert_eq!(said.sentences.len(), 2);
        assert_eq!(said.sentences[0], "eu: no guarantee was in force.");
        assert!(said.sentences[1].contains("cannot be said") && said.not_covered.is_empty());
    }
}
