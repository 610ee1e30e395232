//! Periods of time as an auditor names them. Both ends belong to a period.

use std::ops::Range;

use exequatur_core::time::UnixTime;
use jiff::{Timestamp, civil::Date, tz::TimeZone};

use super::error::{AuditError, Failure};

const DAY_SECONDS: u64 = 86_400;

/// A day or a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    start: u64,
    seconds: u64,
}

impl Moment {
    /// Reads a day in UTC, or a time of RFC 3339.
    ///
    /// # Errors
    /// The text is neither. The error shows both forms.
    pub fn parse(text: &str) -> Result<Self, String> {
        let day = || text.parse::<Date>().and_then(|day| day.to_zoned_datetime(TimeZone::UTC)).ok();
        let read = match text.len() {
            10 => day().map(|day| (day.timestamp(), DAY_SECONDS)),
            _ => text.parse::<Timestamp>().ok().map(|time| (time, 1)),
        };
        let moment = |(time, seconds): (Timestamp, u64)| {
            Some(Self { start: time.as_second().try_into().ok()?, seconds })
        };
        let expected =
            "write a day or a time of the years 1970 to 9998: 2026-10-01 or 2026-10-01T08:00:00Z";
        read.and_then(moment).ok_or_else(|| expected.to_owned())
    }
}

/// Returns the seconds from the start of one moment to the end of another. A missing end is open.
///
/// # Errors
/// The period ends before it begins.
pub fn period(from: Option<Moment>, to: Option<Moment>) -> Result<Range<UnixTime>, AuditError> {
    with_defaults(from, to, &(0..u64::MAX))
}

/// Returns the period of a bundle with the ends that were given instead of its own, or `None` if there
/// is no period at all.
pub(crate) fn period_within(
    from: Option<Moment>,
    to: Option<Moment>,
    claimed: Option<Range<UnixTime>>,
) -> Result<Option<Range<UnixTime>>, AuditError> {
    match (claimed, from, to) {
        (Some(claimed), ..) => {
            with_defaults(from, to, &(claimed.start.seconds()..claimed.end.seconds())).map(Some)
        }
        (None, _, Some(_)) => period(from, to).map(Some),
        (None, Some(_), None) => Err(AuditError::new(
            Failure::Local,
            "the bundle names no end for the period: add `--to`",
        )),
        (None, None, None) => Ok(None),
    }
}

fn with_defaults(
    from: Option<Moment>,
    to: Option<Moment>,
    defaults: &Range<u64>,
) -> Result<Range<UnixTime>, AuditError> {
    let start = from.map_or(defaults.start, |first| first.start);
    let end = to.map_or(defaults.end, |last| last.start + last.seconds);
    if start >= end {
        let text = if from.is_some() && to.is_some() {
            "the period ends before it begins: swap its ends"
        } else {
            "that time is outside the bundle's period: give both `--from` and `--to`"
        };
        return Err(AuditError::new(Failure::Local, text));
    }
    Ok(UnixTime::from_seconds(start)..UnixTime::from_seconds(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_replaces_one_end_of_the_period_of_a_bundle() {
        let at = UnixTime::from_seconds;
        let second = Moment::parse("1970-01-01T00:00:15Z").ok();
        let within = |from, to, claimed| period_within(from, to, claimed).ok();
        assert_eq!(within(second, None, Some(at(10)..at(20))), Some(Some(at(15)..at(20))));
        assert_eq!(within(None, second, Some(at(10)..at(20))), Some(Some(at(10)..at(16))));
        assert_eq!(within(None, second, None), Some(Some(at(0)..at(16))));
        assert_eq!(within(None, None, None), Some(None));
        assert_eq!(within(second, None, None), None);
    }

    #[test]
    fn a_period_includes_its_last_day_or_second() {
        let seconds = |from, to| {
            let [from, to] = [from, to].map(|text| Moment::parse(text).ok());
            period(from, to).ok().map(|period| period.start.seconds()..period.end.seconds())
        };
        assert_eq!(seconds("1970-01-02", "1970-01-02"), Some(86_400..172_800));
        assert_eq!(seconds("1970-01-01T01:00:07+01:00", "1970-01-01T00:00:09Z"), Some(7..10));
        assert_eq!(seconds("1970-01-03", "1970-01-02"), None);
        for text in ["", "1969-12-31", "2026-02-30", "2026-10-01T08:00:00", "yesterday!"] {
            assert!(Moment::parse(text).is_err(), "{text}");
        }
    }
}
