//! The results of a run: a table with targets for people, and one JSON object for programs. Rows
//! that were not measured are null.

use std::{cmp::Ordering, fmt::Write as _};

use serde::Serialize;

pub(crate) use exequatur_drill::{milliseconds_at, rounded};

/// The target for `exchange_per_s`, relative to the floor. `CACHED_FACTOR` is relative to the floor
/// too, and `FSYNC_FACTOR` to a durable write. The other targets are absolute.
const RATIO_TARGET: f64 = 0.80;
const CACHED_FACTOR: f64 = 1.6;
const SOFTHSM_TARGET: f64 = 4_800.0;
const INTROSPECTION_TARGET: f64 = 25_000.0;
const P99_TARGET_US: f64 = 10_000.0;
const FSYNC_FACTOR: f64 = 1.5;
const SINGLE_EXTRA_US: f64 = 180.0;
const IDLE_TARGET_MIB: f64 = 40.0;
const READY_TARGET_MS: f64 = 300.0;
const POLICY_TARGET: f64 = 0.95;
const SHADOW_TARGET: f64 = 0.90;
const CHAIN_RATIO_TARGET: f64 = 1.15;
const CHAIN_OF_FIVE_TARGET: f64 = 1.2;
const CHAINS_REVOKED_TARGET_MS: f64 = 2_000.0;

/// All rows of a run. The fields are the JSON members, in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Report {
    /// Token exchanges per second, with new subject tokens, `client_secret_basic`, a software key
    /// and SQLite.
    pub(crate) exchange_per_s: Option<u64>,
    /// The same requests per second at the floor.
    pub(crate) floor_per_s: Option<u64>,
    /// `exchange_per_s` divided by `floor_per_s`.
    pub(crate) ratio: Option<f64>,
    /// Exchanges per second of the same subject token.
    pub(crate) cached_subject_per_s: Option<u64>,
    /// Exchanges per second with the signing key in SoftHSM2.
    pub(crate) softhsm_per_s: Option<u64>,
    /// Exchanges per second with `private_key_jwt`, each with its own assertion.
    pub(crate) private_key_jwt_per_s: Option<u64>,
    pub(crate) introspection_per_s: Option<u64>,
    /// Median latency of the exchanges in `exchange_per_s`, in microseconds.
    pub(crate) p50_us: Option<u64>,
    /// 99th percentile of the same latency, in microseconds.
    pub(crate) p99_us: Option<u64>,
    /// Median latency of exchanges on one connection.
    pub(crate) single_p50_us: Option<u64>,
    /// Median time of a durable write of 4 KiB in the same directory.
    pub(crate) fsync_p50_us: Option<u64>,
    /// Resident memory after the measurement of `exchange_per_s`.
    pub(crate) rss_mib: Option<f64>,
    /// Resident memory of a node that is ready and has had no request.
    pub(crate) idle_rss_mib: Option<f64>,
    /// Time from the start of the process until `/readyz` answers 200: the shortest of several
    /// starts.
    pub(crate) ready_ms: Option<f64>,
    /// Exchanges per second of CPU time with twenty policies, divided by those without any.
    pub(crate) policy_ratio: Option<f64>,
    /// The same if the policies read a claim that differs in every request.
    pub(crate) policy_unique_ratio: Option<f64>,
    /// The same with a next version of the rules.
    pub(crate) shadow_ratio: Option<f64>,
    /// The cost of exchanging a token that a service has received, over that of exchanging a new
    /// global token.
    pub(crate) chain_ratio: Option<f64>,
    /// The time to get the tokens of five services that call each other, over that of five
    /// exchanges of global tokens.
    pub(crate) chain_of_five_ratio: Option<f64>,
    /// The time until the revocation of a client has marked the tokens of the 10,000 chains of five
    /// that it began.
    pub(crate) chains_revoked_ms: Option<f64>,
    /// Requests per second at the floor that also verifies assertions. Only in the table, because
    /// the JSON members are fixed.
    #[serde(skip)]
    pub(crate) private_key_jwt_floor_per_s: Option<u64>,
    /// CPU time of one exchange at the node, in microseconds. Only in the table.
    #[serde(skip)]
    pub(crate) exchange_core_us: Option<u64>,
    /// CPU time of one exchange at the floor, in microseconds. Only in the table.
    #[serde(skip)]
    pub(crate) floor_core_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
    None,
}

struct Row {
    name: &'static str,
    measured: Option<f64>,
    target: Target,
}

impl Report {
    /// Returns a table of the measured rows with their targets.
    pub(crate) fn table(&self) -> String {
        let mut table = format!("\n{:<28}{:>12}   target\n", "row", "measured");
        for Row { name, measured, target } in self.rows() {
            let Some(measured) = measured else { continue };
            let said = match target {
                Target::AtLeast(target) => {
                    format!("at least {target:.2}{}", verdict(measured >= target))
                }
                Target::AtMost(target) => {
                    format!("at most {target:.2}{}", verdict(measured <= target))
                }
                Target::None => "-".to_owned(),
            };
            writeln!(table, "{name:<28}{measured:>12.2}   {said}").ok();
        }
        table
    }

    fn rows(&self) -> Vec<Row> {
        let floor = self.floor_per_s.map(number);
        let fsync = self.fsync_p50_us.map(number);
        let at_least = |factor, value: Option<f64>| {
            value.map_or(Target::None, |value| Target::AtLeast(factor * value))
        };
        let single = fsync
            .map_or(Target::None, |fsync| Target::AtMost(FSYNC_FACTOR * fsync + SINGLE_EXTRA_US));
        let row = |name, measured, target| Row { name, measured, target };
        let count = |value: Option<u64>| value.map(number);
        vec![
            row("exchange_per_s", count(self.exchange_per_s), at_least(RATIO_TARGET, floor)),
            row("floor_per_s", floor, Target::None),
            row("  core time, us", count(self.exchange_core_us), Target::None),
            row("  core time of the floor, us", count(self.floor_core_us), Target::None),
            row("ratio", self.ratio, Target::AtLeast(RATIO_TARGET)),
            row(
                "cached_subject_per_s",
                count(self.cached_subject_per_s),
                at_least(CACHED_FACTOR, floor),
            ),
            row("softhsm_per_s", count(self.softhsm_per_s), Target::AtLeast(SOFTHSM_TARGET)),
            row("private_key_jwt_per_s", count(self.private_key_jwt_per_s), Target::None),
            row("  its floor", count(self.private_key_jwt_floor_per_s), Target::None),
            row(
                "introspection_per_s",
                count(self.introspection_per_s),
                Target::AtLeast(INTROSPECTION_TARGET),
            ),
            row("p50_us", count(self.p50_us), Target::None),
            row("p99_us", count(self.p99_us), Target::AtMost(P99_TARGET_US)),
            row("single_p50_us", count(self.single_p50_us), single),
            row("fsync_p50_us", fsync, Target::None),
            row("rss_mib", self.rss_mib, Target::None),
            row("idle_rss_mib", self.idle_rss_mib, Target::AtMost(IDLE_TARGET_MIB)),
            row("ready_ms", self.ready_ms, Target::AtMost(READY_TARGET_MS)),
            row("policy_ratio", self.policy_ratio, Target::AtLeast(POLICY_TARGET)),
            row("policy_unique_ratio", self.policy_unique_ratio, Target::None),
            row("shadow_ratio", self.shadow_ratio, Target::AtLeast(SHADOW_TARGET)),
            row("chain_ratio", self.chain_ratio, Target::AtMost(CHAIN_RATIO_TARGET)),
            row(
                "chain_of_five_ratio",
                self.chain_of_five_ratio,
                Target::AtMost(CHAIN_OF_FIVE_TARGET),
            ),
            row(
                "chains_revoked_ms",
                self.chains_revoked_ms,
                Target::AtMost(CHAINS_REVOKED_TARGET_MS),
            ),
        ]
    }
}

const fn verdict(reached: bool) -> &'static str {
    if reached { "" } else { "   MISSED" }
}

/// Converts a count to a floating-point number. Counts above four billion are cut off, which makes
/// no difference here.
pub(crate) fn number(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Converts KiB to MiB.
pub(crate) fn mib(kib: u64) -> f64 {
    rounded(number(kib) / 1_024.0)
}

/// Returns the median, or zero without values.
pub(crate) fn median<T: PartialOrd + Copy + Default>(values: impl IntoIterator<Item = T>) -> T {
    let mut values: Vec<T> = values.into_iter().collect();
    values.sort_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_one_in_the_middle() {
        assert_eq!(median([9, 1, 5]), 5);
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median([0; 0]), 0);
    }

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let json = serde_json::to_string(&Report::default()).unwrap();
        let members = [
            "exchange_per_s",
            "floor_per_s",
            "ratio",
            "cached_subject_per_s",
            "softhsm_per_s",
            "private_key_jwt_per_s",
            "introspection_per_s",
            "p50_us",
            "p99_us",
            "single_p50_us",
            "fsync_p50_us",
            "rss_mib",
            "idle_rss_mib",
            "ready_ms",
            "policy_ratio",
            "policy_unique_ratio",
            "shadow_ratio",
            "chain_ratio",
            "chain_of_five_ratio",
            "chains_revoked_ms",
        ];
        let expected: Vec<String> = members.iter().map(|name| format!("\"{name}\":null")).collect();
        assert_eq!(json, format!("{{{}}}", expected.join(",")));
    }

    #[test]
    fn counts_are_whole_numbers() {
        let report =
            Report { exchange_per_s: Some(8_123), ratio: Some(0.812), ..Report::default() };
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!((&json["exchange_per_s"], &json["ratio"]), (&8_123.into(), &0.812.into()));
    }

    #[test]
    fn a_missed_target_is_named_and_a_reached_one_is_not() {
        let line = |report: &Report, name: &str| {
            report.table().lines().find(|line| line.starts_with(name)).unwrap().to_owned()
        };
        let mut report = Report {
            floor_per_s: Some(10_000),
            cached_subject_per_s: Some(15_999),
            fsync_p50_us: Some(100),
            single_p50_us: Some(330),
            ..Report::default()
        };
        assert!(line(&report, "cached_subject_per_s").ends_with("at least 16000.00   MISSED"));
        assert!(line(&report, "single_p50_us").ends_with("at most 330.00"));
        report.single_p50_us = Some(331);
        assert!(line(&report, "single_p50_us").ends_with("MISSED"));
    }

    #[test]
    fn rows_that_were_not_measured_are_left_out_of_the_table() {
        assert_eq!(Report::default().table().trim().lines().count(), 1);
    }
}
