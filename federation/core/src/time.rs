//! Time as a value. This module has no `now()`: decisions receive the time as an argument, so they
//! can be repeated, simulated and audited.

use std::{fmt, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Seconds since 1970-01-01T00:00:00Z without leap seconds (RFC 7519 section 2, `NumericDate`).
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
#[schemars(extend("maximum" = u64::MAX))]
pub struct UnixTime(u64);

/// A duration in whole seconds.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
#[schemars(extend("maximum" = u32::MAX))]
pub struct Ttl(u32);

impl UnixTime {
    /// Returns the time `seconds` after the epoch.
    #[must_use]
    pub const fn from_seconds(seconds: u64) -> Self {
        Self(seconds)
    }

    /// Returns the seconds since the epoch.
    #[must_use]
    pub const fn seconds(self) -> u64 {
        self.0
    }

    /// Returns the time that is later by `ttl`.
    #[must_use]
    pub const fn plus(self, ttl: Ttl) -> Self {
        Self(self.0.saturating_add(ttl.0 as u64))
    }

    /// Returns the time that is earlier by `ttl`, but not before the epoch.
    #[must_use]
    pub const fn minus(self, ttl: Ttl) -> Self {
        Self(self.0.saturating_sub(ttl.0 as u64))
    }

    /// Returns the whole seconds since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Ttl {
    /// Creates a duration of `seconds`.
    #[must_use]
    pub const fn from_seconds(seconds: u32) -> Self {
        Self(seconds)
    }

    /// Returns the duration in seconds.
    #[must_use]
    pub const fn seconds(self) -> u32 {
        self.0
    }

    /// Reads a duration such as `90s`, `15m`, `2h` or `30d`.
    ///
    /// # Errors
    /// The text is not a whole number with one of these units, or the duration is longer than 136
    /// years.
    pub fn parse(text: &str) -> Result<Self, TtlError> {
        let error = || TtlError { text: text.chars().take(32).collect() };
        let unit = text.chars().last().ok_or_else(error)?;
        let digits = text.strip_suffix(unit).ok_or_else(error)?;
        let factor: u32 = match unit {
            's' => 1,
            'm' => 60,
            'h' => 3_600,
            'd' => 86_400,
            _ => return Err(error()),
        };
        // `parse` would also accept a leading `+`.
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return Err(error());
        }
        let count: u32 = digits.parse().map_err(|_| error())?;
        count.checked_mul(factor).map(Self).ok_or_else(error)
    }
}

/// The error for an invalid duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a duration: write a whole number and s, m, h or d, as in `90s` or `30d`")]
pub struct TtlError {
    text: String,
}

impl fmt::Display for UnixTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}s", self.0)
    }
}

/// The largest drift between the wall clock and the boot clock between two probes. A larger drift
/// means that a clock was set, so neither clock shows the age of the revocation view.
const WALL_CLOCK_DRIFT_MAX: Duration = Duration::from_secs(1);

/// A reading of the boot clock and the wall clock at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// The time since the machine started, including the time in suspend (`CLOCK_BOOTTIME`). This
    /// clock never jumps.
    pub boottime: Duration,
    /// The time since 1970 by the wall clock, which may be set.
    pub wall: Duration,
}

impl Moment {
    /// Returns whether both clocks advanced by the same amount between this moment and `later`.
    #[must_use]
    pub fn is_in_step_with(&self, later: &Self) -> bool {
        let passed = later.boottime.saturating_sub(self.boottime);
        let expected = self.wall.saturating_add(passed);
        expected.abs_diff(later.wall) <= WALL_CLOCK_DRIFT_MAX
    }

    /// Returns the wall clock in whole seconds.
    #[must_use]
    pub const fn unix_time(&self) -> UnixTime {
        UnixTime::from_seconds(self.wall.as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_four_duration_units() {
        let seconds = |text| Ttl::parse(text).unwrap().seconds();
        assert_eq!(seconds("90s"), 90);
        assert_eq!(seconds("15m"), 900);
        assert_eq!(seconds("2h"), 7_200);
        assert_eq!(seconds("30d"), 2_592_000);
    }

    #[test]
    fn refuses_invalid_durations() {
        for text in ["", "s", "10", "-1s", "1.5h", "+1s", " 1s", "1 s", "9999999999d", "1w", "1é"]
        {
            assert!(Ttl::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn arithmetic_saturates() {
        let hour = Ttl::from_seconds(3_600);
        assert_eq!(UnixTime::from_seconds(5).minus(hour).seconds(), 0);
        assert_eq!(UnixTime::from_seconds(u64::MAX).plus(hour).seconds(), u64::MAX);
        assert_eq!(UnixTime::from_seconds(5).since(UnixTime::from_seconds(9)), 0);
    }
}
