//! The contents of a report, and the values in it.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::Duration,
};

use exequatur_core::{fixed::FixedBytes, time::UnixTime};
use exequatur_verify::jose::sha256;
use serde::{Deserialize, Serialize};

use super::{Charts, LiveReport};

/// The service level objective: the share of requests that succeed within a number of days.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Objective {
    /// The share of requests.
    pub served: f64,
    /// The number of days.
    pub days: u32,
}

/// A condition that must hold.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Criterion {
    /// The name. It ends with its unit, such as `_s`; others are counts and shares.
    pub name: &'static str,
    /// The limit of the value.
    pub limit: f64,
    /// The measured value, or `None` if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// False if the criterion does not hold.
    pub ok: bool,
    /// False if nothing happened that it applies to, or if the drill was run without judging it.
    pub tested: bool,
    /// The condition for people.
    pub requirement: String,
    /// The measured value for people, with its unit.
    pub finding: String,
}

/// A check that a fault took effect.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Control {
    /// The expected effect.
    pub name: &'static str,
    /// True if it was observed.
    pub ok: bool,
}

/// The result of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every criterion holds.
    Pass,
    /// A criterion does not hold.
    Fail,
    /// The result is not conclusive.
    Invalid,
    /// A stop condition has ended the drill, or its node was lost.
    Aborted,
}

/// The class of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// A request for a token.
    Issue,
    /// A question about a token.
    Introspect,
    /// The revocation of a token.
    Revoke,
}

/// The recovery point: acknowledged revocations that were lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct DataLoss {
    /// Their number.
    pub revocations: usize,
    /// The longest time in seconds from the acknowledgement of one of them until the next fault.
    pub seconds: f64,
}

/// The distribution of times, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The time that 99 % do not exceed.
    pub p99: f64,
    /// The time that 99.9 % do not exceed.
    #[serde(default)]
    pub p99_9: f64,
    /// The longest time.
    pub max: f64,
}

/// The share of a region's requests that were served.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Availability {
    /// The region.
    pub region: String,
    /// The class of the requests.
    pub class: Class,
    /// The number of requests, which is not 0.
    pub requests: u64,
    /// The number of those that were not served.
    pub failed: u64,
    /// The share of served requests.
    pub served: f64,
    /// The share of the objective's error budget that this drill alone has used.
    pub error_budget_used: f64,
}

/// A fault. Times are in seconds since the drill began.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Line {
    /// The beginning.
    pub from: f64,
    /// The end.
    pub until: f64,
    /// The description.
    pub what: String,
}

/// The contents of `report.json`.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The name of the drill.
    pub drill: String,
    /// The end of the drill.
    pub held_at: UnixTime,
    /// The promise that the drill tests.
    pub hypothesis: String,
    /// The result.
    pub verdict: Verdict,
    /// The reasons why the result is invalid.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub invalid_because: Vec<String>,
    /// The conditions that must hold.
    pub criteria: Vec<Criterion>,
    /// The checks that each fault took effect.
    pub controls: Vec<Control>,
    /// The duration of the drill.
    pub seconds: f64,
    /// The seed of the packet loss between the regions of a laboratory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// The regions.
    pub regions: Vec<String>,
    /// The number of requests.
    pub operations: usize,
    /// The share of requests without a response.
    pub unknown_share: f64,
    /// The time from each loss of a leader until another node detected it, in seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub noticed_s: Vec<f64>,
    /// The time from each loss of a leader until another node led, in seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub elected_s: Vec<f64>,
    /// The time from each fault until clients were served again, in seconds.
    pub recovery_s: Vec<f64>,
    /// Acknowledged revocations that were lost.
    pub lost: DataLoss,
    /// The time from an acknowledged revocation until another region refused the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visible_ms: Option<Percentiles>,
    /// The service level objective.
    pub objective: Objective,
    /// The share of requests that were served, by region and class.
    pub availability: Vec<Availability>,
    /// The faults.
    pub timeline: Vec<Line>,
    /// What the drill did not test, as sentences.
    pub not_tested: Vec<String>,
    /// The sources and limits of the figures.
    pub limits: String,
    /// The figures of a drill with real clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub live: Option<LiveReport>,
}

/// The report that a region signs, and the path of the signed statement.
#[derive(Debug)]
pub struct ReportFiles {
    /// `report.json`.
    pub json: PathBuf,
    /// `report.jwt`, which does not exist yet.
    pub statement: PathBuf,
}

impl Objective {
    /// The objective of every drill.
    pub const MONTHLY: Self = Self { served: 0.999, days: 30 };

    /// Returns the used share of the error budget, if the share `served` of all requests was served
    /// during `took`.
    #[must_use]
    pub fn used(self, served: f64, took: Duration) -> f64 {
        let allowed = (1.0 - self.served) * f64::from(self.days) * 86_400.0;
        rounded((1.0 - served) * took.as_secs_f64() / allowed)
    }
}

impl Criterion {
    /// Creates a criterion that was judged already.
    #[must_use]
    pub fn number(name: &'static str, value: f64, limit: f64, ok: bool) -> Self {
        let requirement = format!("`{name}`");
        let finding = format!("{value} (limit: {limit})");
        Self { name, limit, value: Some(value), ok, tested: true, requirement, finding }
    }

    /// Replaces the texts for people.
    pub(crate) fn worded(self, requirement: impl Into<String>, finding: impl Into<String>) -> Self {
        Self { requirement: requirement.into(), finding: finding.into(), ..self }
    }

    /// Marks the criterion as not tested, unless something happened that it applies to.
    pub(crate) fn tested_if(self, tested: bool) -> Self {
        if tested {
            self
        } else {
            Self { value: None, ok: true, tested, finding: String::new(), ..self }
        }
    }

    /// Creates a criterion for a duration.
    #[must_use]
    pub fn at_most(name: &'static str, took: Duration, limit: Duration) -> Self {
        Self::number(name, rounded(took.as_secs_f64()), limit.as_secs_f64(), took <= limit)
    }

    /// Creates a criterion for a share.
    #[must_use]
    pub fn at_least(name: &'static str, share: f64, limit: f64) -> Self {
        Self::number(name, share, limit, share >= limit)
    }

    /// Creates a criterion that holds or not.
    #[must_use]
    pub fn holds(name: &'static str, ok: bool) -> Self {
        Self::number(name, f64::from(u8::from(ok)), 1.0, ok)
    }
}

impl Availability {
    /// Creates the figures of a drill that took this long, or `None` if there was no request.
    #[must_use]
    pub fn new(
        region: &str,
        class: Class,
        requests: u64,
        failed: u64,
        took: Duration,
    ) -> Option<Self> {
        // Rounded down, so that only a drill without a failure has 1.
        let per_mille =
            requests.saturating_sub(failed).saturating_mul(1_000).checked_div(requests)?;
        let region = region.to_owned();
        let served = per_mille as f64 / 1_000.0;
        let error_budget_used = Objective::MONTHLY.used(served, took);
        Some(Self { region, class, requests, failed, served, error_budget_used })
    }
}

impl Control {
    /// Creates a check.
    #[must_use]
    pub const fn new(name: &'static str, ok: bool) -> Self {
        Self { name, ok }
    }
}

impl Percentiles {
    /// Returns the distribution of these times.
    #[must_use]
    pub fn from_durations(times: &[Duration]) -> Self {
        let mut times = times.to_vec();
        times.sort_unstable();
        let at = |per_mille| milliseconds_at(&times, per_mille);
        Self { p50: at(500), p99: at(990), p99_9: at(999), max: at(1_000) }
    }
}

impl Verdict {
    /// Returns the result that follows from the criteria, unless something makes it invalid.
    #[must_use]
    pub fn from_criteria(invalid_because: &[String], criteria: &[Criterion]) -> Self {
        match (invalid_because.is_empty(), criteria.iter().all(|criterion| criterion.ok)) {
            (false, _) => Self::Invalid,
            (true, true) => Self::Pass,
            (true, false) => Self::Fail,
        }
    }

    /// Returns the word for people.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Invalid => "invalid",
            Self::Aborted => "aborted",
        }
    }
}

impl Class {
    /// Returns what such requests are called at the beginning of a sentence.
    pub(crate) const fn plural(self) -> &'static str {
        match self {
            Self::Issue => "Token requests",
            Self::Introspect => "Introspections",
            Self::Revoke => "Revocations",
        }
    }
}

/// The content of `report.json`. Its signature covers the page too.
#[derive(Serialize)]
struct SignedPart<'a> {
    #[serde(flatten)]
    report: &'a Report,
    html_sha256: String,
}

impl Report {
    /// Writes the report in all formats to a folder, and replaces the files of an earlier drill.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, folder: &Path, charts: &Charts<'_>) -> io::Result<ReportFiles> {
        fs::create_dir_all(folder)?;
        // Nodes run in their own folders, so they need an absolute path.
        let folder = &folder.canonicalize()?;
        let [json, statement] = ["report.json", "report.jwt"].map(|name| folder.join(name));
        // The signature of an earlier report must not remain next to the new files.
        match fs::remove_file(&statement) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let html = self.html(charts).map_err(io::Error::other)?;
        let signed = SignedPart {
            report: self,
            html_sha256: FixedBytes(sha256(html.as_bytes())).to_string(),
        };
        fs::write(&json, serde_json::to_string_pretty(&signed)? + "\n")?;
        fs::write(folder.join("report.md"), self.markdown())?;
        fs::write(folder.join("junit.xml"), self.junit().map_err(io::Error::other)?)?;
        fs::write(folder.join("report.html"), html)?;
        Ok(ReportFiles { json, statement })
    }
}

/// Returns the time in milliseconds that `per_mille` of the sorted times do not exceed.
#[must_use]
pub fn milliseconds_at(sorted: &[Duration], per_mille: usize) -> f64 {
    let place = (sorted.len() * per_mille / 1_000).min(sorted.len().saturating_sub(1));
    sorted.get(place).map_or(0.0, |time| rounded(time.as_secs_f64() * 1_000.0))
}

/// Rounds to a thousandth, because a shared machine cannot measure more precisely.
#[must_use]
pub fn rounded(value: f64) -> f64 {
    (value * 1_000.0).round() / 1_000.0
}
