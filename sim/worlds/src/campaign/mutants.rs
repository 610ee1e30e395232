//! Checks that worlds detect nodes with known defects.

use std::sync::Mutex;

use exequatur_platform::failpoints::MUTANTS;
use serde::Serialize;

use super::{Changes, FailureReport, Output, Pace, Summary, attempt, side_by_side};
use crate::{lock, print_json, world::Kind};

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
    /// The mutants with which every world ran to its end, and kept all invariants.
    missed: Vec<&'static str>,
    /// The mutants that no world detected, although some worlds ended without a result.
    undecided: Vec<&'static str>,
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
    #[serde(flatten)]
    search: Search,
}

/// What the worlds of one mutant have shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
struct Search {
    /// Number of worlds until one detected the mutant, or `None`.
    seeds: Option<u64>,
    /// The invariant that was violated.
    noticed: String,
    /// The seeds of the worlds that ended without a result: by an error, a panic or the timeout.
    failed_seeds: Vec<u64>,
}

impl Search {
    /// Runs the worlds from seed 1 to `worlds`, until one violates an invariant.
    ///
    /// A world without a result detects nothing. Its cause may be a slow machine or a fault of the
    /// simulator, and neither says that the invariants would notice the mutant.
    fn run(
        worlds: u64,
        mut run_world: impl FnMut(u64) -> Result<Summary, String>,
    ) -> Result<Self, String> {
        let mut search = Self::default();
        for seed in 1..=worlds {
            let summary = run_world(seed)?;
            if let Some(violation) = summary.violations.first() {
                return Ok(Self {
                    seeds: Some(seed),
                    noticed: violation.invariant.clone(),
                    ..search
                });
            }
            if !summary.failures.is_empty() {
                search.failed_seeds.push(seed);
            }
        }
        Ok(search)
    }

    fn is_missed(&self) -> bool {
        self.seeds.is_none() && self.failed_seeds.is_empty()
    }

    fn is_undecided(&self) -> bool {
        self.seeds.is_none() && !self.failed_seeds.is_empty()
    }

    /// Returns the number of worlds until the detection, or the word for a mutant without one.
    fn text(&self) -> String {
        match self.seeds {
            Some(seeds) => seeds.to_string(),
            None if self.is_missed() => "missed".to_owned(),
            None => "undecided".to_owned(),
        }
    }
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
            let search = self.run_until_detected(name, kind)?;
            eprintln!("{name:<24} {}", search.text());
            let result = MutantResult { name, breaks, world: kind.name(), search };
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
        if report.caught == report.planted {
            return Ok(());
        }
        Err(format!("missed: {:?}; undecided: {:?}", report.missed, report.undecided))
    }

    fn run_until_detected(&self, name: &str, kind: Kind) -> Result<Search, String> {
        let changes = Changes { mutant: Some(name.to_owned()), kind, ..Changes::default() };
        Search::run(self.worlds, |seed| {
            let summary = attempt(seed, &self.pace, &changes)?;
            for FailureReport { error, .. } in &summary.failures {
                eprintln!("warning: seed {seed} with `{name}` has no result: {error}");
            }
            Ok(summary)
        })
    }
}

/// Returns the kind of worlds that can detect a mutant. Most mutants need only random faults.
fn kind_for(mutant: &str) -> Kind {
    match mutant {
        "abroad-not-noted" => Kind::Logouts,
        "guard-not-lowered" | "log-not-cut" | "vote-not-saved" => Kind::DeposedLeader,
        "audit-not-restored"
        | "batches-not-kept"
        | "late-batch-not-fenced"
        | "loss-ends-nothing"
        | "loss-not-recorded"
        | "values-not-restored" => Kind::DatabaseFailovers,
        "ballot-forgotten" => Kind::MajorityLost,
        "build-not-announced" => Kind::OneRegion,
        "border-not-approved" | "change-not-approved" => Kind::NewRegion,
        "change-without-absent" => Kind::ChangeRejected,
        "epoch-not-counted" | "place-not-checked" | "probe-without-place" => Kind::MachineReplaced,
        "heads-not-cosigned" | "past-by-common-time" => Kind::LyingLeader,
        "issuance-not-checked" => Kind::NewRegion,
        "in-service-unasked"
        | "other-side-not-revoked"
        | "other-side-refused"
        | "return-without-overlap"
        | "stand-in-forgets-values"
        | "stand-in-not-ended"
        | "stand-in-not-recorded"
        | "stand-in-omits-home-keys"
        | "window-ignored" => Kind::OneAddress,
        "window-starts-no-rotation" => Kind::KeyAfterWindow,
        "never-omits-assertion"
        | "never-omits-border"
        | "never-omits-gateway"
        | "never-omits-introspection"
        | "never-omits-logout"
        | "never-omits-onward"
        | "never-omits-stand-in" => Kind::Guarantees,
        "copy-not-awaited" => Kind::CopyNotDelivered,
        "outage-not-reported" => Kind::StandInEvacuated,
        "return-not-advised" => Kind::ApplyWhileEvacuated,
        "logout-answered-early" => Kind::LogoutCutOff,
        "logout-left-to-home" => Kind::LogoutInGap,
        "loss-confirmed-unseen" => Kind::OneSidedEvacuation,
        "recovery-ends-no-tokens" | "recovery-keeps-backup" => Kind::Losses,
        "request-not-withdrawn" => Kind::ForgottenRequest,
        "reuse-not-ended" => Kind::LateMachine,
        "stand-in-always-ready" => Kind::DeciderLost,
        "stand-in-unasked" => Kind::Drills,
        "vote-needs-slot" => Kind::HungHsms,
        _ => Kind::Faults,
    }
}

impl Report {
    fn new(mutants: Vec<MutantResult>) -> Self {
        let names = |is_listed: fn(&Search) -> bool| -> Vec<&'static str> {
            let listed = mutants.iter().filter(|result| is_listed(&result.search));
            listed.map(|result| result.name).collect()
        };
        let missed = names(Search::is_missed);
        let undecided = names(Search::is_undecided);
        let mut seeds: Vec<u64> = mutants.iter().filter_map(|result| result.search.seeds).collect();
        seeds.sort_unstable();
        Self {
            planted: mutants.len(),
            caught: seeds.len(),
            missed,
            undecided,
            median_seeds: seeds.get(seeds.len() / 2).copied(),
            mutants,
        }
    }

    /// Prints a Markdown table.
    fn print(&self) {
        println!("| mutant | what is wrong | kind | worlds | noticed by |\n|---|---|---|--:|---|");
        for MutantResult { name, breaks, world, search } in &self.mutants {
            let seeds = search.text();
            let noticed = &search.noticed;
            println!("| `{name}` | {breaks} | `{world}` | {seeds} | {noticed} |");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::ViolationReport, *};

    #[test]
    fn special_world_kinds_name_existing_mutants() {
        let own = MUTANTS.iter().filter(|(name, _)| kind_for(name) != Kind::Faults);
        assert_eq!(own.count(), 51);
    }

    /// How a world ends.
    #[derive(Clone, Copy)]
    enum End {
        Clean,
        Timeout,
        Panic,
        Violation,
    }

    fn search(ends: &[End]) -> Search {
        let world = |seed: u64| {
            let failed = |error: &str| Summary {
                failures: vec![FailureReport { seed, error: error.to_owned() }],
                ..Summary::default()
            };
            let invariant = "I-R1".to_owned();
            let violation = ViolationReport { seed, invariant, at: 0.0, seen: String::new() };
            Ok(match ends[usize::try_from(seed).unwrap() - 1] {
                End::Clean => Summary::default(),
                End::Timeout => failed("exit status: 124:\nthe mutant is active"),
                End::Panic => failed("exit status: 101:\nthe mutant is active\na node panicked"),
                End::Violation => Summary { violations: vec![violation], ..Summary::default() },
            })
        };
        Search::run(ends.len() as u64, world).unwrap()
    }

    #[test]
    fn only_a_violated_invariant_detects_a_mutant() {
        assert_eq!(search(&[End::Clean, End::Clean]).text(), "missed");
        assert_eq!(search(&[End::Timeout, End::Clean]).text(), "undecided");
        assert_eq!(search(&[End::Clean, End::Panic]).text(), "undecided");
        let expected = Search { seeds: Some(2), noticed: "I-R1".to_owned(), failed_seeds: vec![1] };
        assert_eq!(search(&[End::Timeout, End::Violation, End::Panic]), expected);
    }

    #[test]
    fn report_names_missed_and_undecided_mutants() {
        let result = |name, ends: &[End]| MutantResult {
            name,
            breaks: "",
            world: String::new(),
            search: search(ends),
        };
        let report = Report::new(vec![
            result("a", &[End::Clean, End::Violation]),
            result("b", &[End::Clean]),
            result("c", &[End::Violation]),
            result("d", &[End::Panic, End::Clean, End::Violation]),
            result("e", &[End::Timeout]),
        ]);
        assert_eq!((report.planted, report.caught, report.median_seeds), (5, 3, Some(2)));
        assert_eq!(report.missed, ["b"]);
        assert_eq!(report.undecided, ["e"]);
    }
}
