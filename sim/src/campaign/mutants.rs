//! Checks that worlds detect nodes with known defects.

use std::sync::Mutex;

use exequatur_platform::failpoints::MUTANTS;
use serde::Serialize;

use super::{Changes, FailureReport, Output, Pace, Summary, attempt, side_by_side};
use crate::{
    lock, print_json,
    world::{Kind, MUTANT_IS_ACTIVE},
};

/// Arguments of `mutants`.
#[derive(Debug, clap::Args)]
pub(crate) struct Mutants {
    #[command(flatten)]
    pace: Pace,
    /// Maximum number of seeds for each mutant, from 1 on.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    worlds: u64,
    /// Run only this mutant.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// List the mutants and exit.
    #[arg(long)]
    list: bool,
    /// Format of the summary.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// The results of all mutants.
#[derive(Debug, Serialize)]
struct Report {
    planted: usize,
    caught: usize,
    missed: Vec<&'static str>,
    /// Median number of seeds of the detected mutants.
    median_seeds: Option<u64>,
    mutants: Vec<MutantResult>,
}

#[derive(Clone, Debug, Serialize)]
struct MutantResult {
    name: &'static str,
    breaks: &'static str,
    /// The kind of the worlds.
    world: String,
    /// Number of worlds until one detected the mutant, or `None`.
    seeds: Option<u64>,
    /// The invariant that was violated.
    noticed: String,
}

impl Mutants {
    /// Runs worlds for each mutant until one detects it.
    pub(crate) fn run(&self) -> Result<(), String> {
        if self.list {
            MUTANTS.iter().for_each(|(name, breaks)| println!("{name:<24} {breaks}"));
            return Ok(());
        }
        if !cfg!(debug_assertions) {
            return Err(format!("cannot inject mutants: {}", super::NO_FAILPOINTS));
        }
        let wanted = |name: &str| self.only.as_deref().is_none_or(|only| only == name);
        let mutants: Vec<(usize, _)> =
            MUTANTS.iter().filter(|(name, _)| wanted(name)).enumerate().collect();
        if mutants.is_empty() {
            return Err("unknown mutant: `exequatur-sim mutants --list` lists them".to_owned());
        }
        let outcomes = Mutex::new(Vec::new());
        side_by_side(self.pace.jobs, &mutants, |(place, (name, breaks))| {
            let kind = kind_for(name);
            let (seeds, noticed) = self.run_until_detected(name, kind)?;
            eprintln!(
                "{name:<24} {}",
                seeds.map_or("missed".to_owned(), |n| format!("{n} worlds"))
            );
            let result = MutantResult { name, breaks, world: kind.name(), seeds, noticed };
            lock(&outcomes).push((*place, result));
            Ok(())
        })?;
        let mut outcomes = std::mem::take(&mut *lock(&outcomes));
        outcomes.sort_unstable_by_key(|(place, _)| *place);
        let report = Report::new(outcomes.into_iter().map(|(_, result)| result).collect());
        if self.output == Output::Json {
            print_json(&report)?;
        } else {
            report.print();
        }
        if report.missed.is_empty() { Ok(()) } else { Err(format!("missed: {:?}", report.missed)) }
    }

    /// Returns the number of worlds until one detects the mutant, and what has detected it.
    fn run_until_detected(&self, name: &str, kind: Kind) -> Result<(Option<u64>, String), String> {
        let changes = Changes { mutant: Some(name.to_owned()), kind, ..Changes::default() };
        for seed in 1..=self.worlds {
            let summary = attempt(seed, &self.pace, &changes)?;
            if let Some(noticed) = detection(&summary) {
                return Ok((Some(seed), noticed.to_owned()));
            }
            if let Some(FailureReport { error, .. }) = summary.failures.first() {
                eprintln!("warning: seed {seed} failed before `{name}` was active, with {error}");
            }
        }
        Ok((None, String::new()))
    }
}

/// Returns the invariant by which a world has detected its mutant. A failure counts too, because operators
/// notice a node that panics, but only once the mutant is active: the federation is formed without it.
fn detection(summary: &Summary) -> Option<&str> {
    let is_active = |failure: &FailureReport| failure.error.contains(MUTANT_IS_ACTIVE);
    let failed = summary.failures.iter().any(is_active).then_some("the world fails");
    summary.violations.first().map(|found| found.invariant.as_str()).or(failed)
}

/// Returns the kind of worlds that can detect a mutant. Most mutants need only random faults.
fn kind_for(mutant: &str) -> Kind {
    match mutant {
        "abroad-not-noted" => Kind::Logouts,
        "anchor-not-lowered" | "log-not-cut" => Kind::DeposedLeader,
        "audit-not-restored"
        | "batches-not-kept"
        | "late-batch-not-fenced"
        | "loss-ends-nothing"
        | "loss-not-recorded"
        | "reuse-not-ended"
        | "values-not-restored" => Kind::DatabaseFailovers,
        "ballot-forgotten" => Kind::MajorityLost,
        "build-not-announced" => Kind::OneRegion,
        "border-not-approved" | "change-not-approved" => Kind::NewRegion,
        "epoch-not-counted" | "place-not-checked" | "probe-without-place" => Kind::MachineReplaced,
        "heads-not-cosigned" | "past-by-common-time" => Kind::LyingLeader,
        "issuance-not-checked" => Kind::NewRegion,
        "copy-not-awaited" => Kind::CopyNotDelivered,
        "outage-not-reported" => Kind::StandInEvacuated,
        "return-not-advised" => Kind::ApplyWhileEvacuated,
        "logout-answered-early" => Kind::LogoutCutOff,
        "logout-left-to-home" => Kind::LogoutInGap,
        "loss-confirmed-unseen" => Kind::OneSidedEvacuation,
        "recovery-ends-no-tokens" | "recovery-keeps-backup" => Kind::Losses,
        "request-not-withdrawn" => Kind::ForgottenRequest,
        "stand-in-always-ready" => Kind::DeciderLost,
        "stand-in-unasked" => Kind::Drills,
        "vote-needs-slot" => Kind::HungHsms,
        _ => Kind::Faults,
    }
}

impl Report {
    fn new(mutants: Vec<MutantResult>) -> Self {
        let missed =
            mutants.iter().filter(|result| result.seeds.is_none()).map(|result| result.name);
        let missed: Vec<&str> = missed.collect();
        let mut seeds: Vec<u64> = mutants.iter().filter_map(|result| result.seeds).collect();
        seeds.sort_unstable();
        Self {
            planted: mutants.len(),
            caught: seeds.len(),
            missed,
            median_seeds: seeds.get(seeds.len() / 2).copied(),
            mutants,
        }
    }

    /// Prints a Markdown table.
    fn print(&self) {
        println!("| mutant | what is wrong | kind | worlds | noticed by |\n|---|---|---|--:|---|");
        for MutantResult { name, breaks, world, seeds, noticed } in &self.mutants {
            let seeds = seeds.map_or("missed".to_owned(), |seeds| seeds.to_string());
            println!("| `{name}` | {breaks} | `{world}` | {seeds} | {noticed} |");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_world_kinds_name_existing_mutants() {
        let own = MUTANTS.iter().filter(|(name, _)| kind_for(name) != Kind::Faults);
        assert_eq!(own.count(), 32);
    }

    #[test]
    fn a_failure_counts_only_once_the_mutant_is_active() {
        let failed = |said: &str| Summary {
            failures: vec![FailureReport { seed: 1, error: format!("exit status: 1:\n{said}") }],
            ..Summary::default()
        };
        assert_eq!(detection(&Summary::default()), None);
        assert_eq!(detection(&failed("the regions did not form")), None);
        let later = failed(&format!("{MUTANT_IS_ACTIVE}\na node panicked"));
        assert_eq!(detection(&later), Some("the world fails"));
    }

    #[test]
    fn report_names_missed_mutants() {
        let result = |name, seeds| MutantResult {
            name,
            breaks: "",
            world: String::new(),
            seeds,
            noticed: String::new(),
        };
        let outcomes = vec![
            result("a", Some(3)),
            result("b", None),
            result("c", Some(1)),
            result("d", Some(9)),
        ];
        let report = Report::new(outcomes);
        assert_eq!((report.planted, report.caught, report.median_seeds), (4, 3, Some(3)));
        assert_eq!(report.missed, ["b"]);
    }
}
