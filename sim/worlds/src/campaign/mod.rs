//! Campaigns: run many worlds, each in its own process, and summarise the results.

mod journal;
mod mutants;
mod scale;
mod shrink;
mod timeline;

use std::{
    collections::BTreeMap,
    fs,
    ops::RangeInclusive,
    path::PathBuf,
    process::{Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use serde::{Deserialize, Serialize};

use self::journal::Journal;
pub(crate) use self::{mutants::Mutants, scale::Scale, shrink::Shrink, timeline::Replay};
use crate::{
    lock, print_json,
    world::{self, Kind, Plan},
};

/// Maximum duration of a world: one hour of simulated time.
const SECONDS_MAX: u64 = 3_600;
/// Number of slowest seeds that a summary lists.
const SLOWEST: usize = 5;
/// Width of the progress bar, in characters.
const BAR: u64 = 30;
/// The limitation of a build without debug assertions.
const NO_FAILPOINTS: &str = "a release build has no failpoints; use a debug build or `cargo sim`";

/// Duration of worlds, and how many run at the same time.
#[derive(Clone, Debug, clap::Args)]
struct Pace {
    /// Simulated seconds with clients and faults. After that, all regions must recover.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(10..=SECONDS_MAX))]
    seconds: u64,
    /// Number of worlds to run at the same time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: u8,
}

/// Seeds of the worlds to run.
#[derive(Clone, Debug, clap::Args)]
struct Seeds {
    /// Range of seeds, `A..B`, including both ends.
    #[arg(long, value_name = "A..B", value_parser = seeds, conflicts_with = "seed")]
    seeds: Option<RangeInclusive<u64>>,
    /// A single seed.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
}

/// Changes to the world of a seed.
#[derive(Clone, Debug, Default, clap::Args)]
struct Changes {
    /// Inject this defect into every node. `exequatur-sim mutants --list` lists them.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Omit faults, by their index in the seed's list: `0,3,4`.
    #[arg(long, value_name = "PLACES", value_delimiter = ',', requires = "seed")]
    without: Vec<usize>,
    /// Kind of the world.
    #[arg(long = "world", value_name = "KIND", value_enum, default_value_t = Kind::Faults)]
    kind: Kind,
}

/// Arguments of `run`.
#[derive(Debug, clap::Args)]
pub(crate) struct Run {
    #[command(flatten)]
    seeds: Seeds,
    #[command(flatten)]
    pace: Pace,
    #[command(flatten)]
    changes: Changes,
    /// Write the trace of the world to this file. Requires `--seed`.
    #[arg(long, value_name = "FILE", requires = "seed")]
    trace: Option<PathBuf>,
    /// Record finished worlds in this file, and skip those that it already contains.
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    journal: Option<PathBuf>,
    /// Format of the summary.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// Arguments of `meta`.
#[derive(Debug, clap::Args)]
pub(crate) struct Meta {
    #[command(flatten)]
    seeds: Seeds,
    #[command(flatten)]
    pace: Pace,
    /// Kind of the worlds.
    #[arg(long = "world", value_name = "KIND", value_enum, default_value_t = Kind::Faults)]
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    /// Readable text.
    Text,
    /// One JSON object.
    Json,
}

/// The results of one or more worlds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Summary {
    seeds: u64,
    simulated_seconds: f64,
    /// Number of operations and results, by name.
    operations: BTreeMap<String, u64>,
    /// Number of faults, by name.
    faults: BTreeMap<String, u64>,
    violations: Vec<ViolationReport>,
    failures: Vec<FailureReport>,
    /// Seeds of the slowest worlds, with their real duration in seconds.
    slowest: Vec<(u64, f64)>,
    /// SHA-256 of the trace, for a single world.
    #[serde(skip_serializing_if = "Option::is_none")]
    trace_sha256: Option<String>,
}

/// An invariant that did not hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ViolationReport {
    seed: u64,
    invariant: String,
    at: f64,
    seen: String,
}

/// A world that has ended without a result: by an error, a panic or its timeout.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct FailureReport {
    seed: u64,
    /// The exit status of its process, and what that wrote to standard error.
    error: String,
}

fn seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (first, last) = text.split_once("..").ok_or("write two numbers as `1..60`")?;
    let number = |text: &str| text.parse::<u64>().map_err(|_| format!("`{text}` is not a number"));
    let first = number(first)?;
    let last = number(last)?;
    if first > last {
        return Err("the first seed is greater than the last".to_owned());
    }
    Ok(first..=last)
}

impl Seeds {
    fn all(&self) -> Vec<u64> {
        let one = self.seed.unwrap_or(1);
        self.seeds.clone().unwrap_or(one..=one).collect()
    }
}

impl Changes {
    /// Returns the changes as command-line options.
    fn options(&self) -> Vec<String> {
        let mut options = Vec::new();
        if let Some(mutant) = &self.mutant {
            options.extend(["--mutant".to_owned(), mutant.clone()]);
        }
        if !self.without.is_empty() {
            let places: Vec<String> = self.without.iter().map(ToString::to_string).collect();
            options.extend(["--without".to_owned(), places.join(",")]);
        }
        if self.kind != Kind::default() {
            options.extend(["--world".to_owned(), self.kind.name()]);
        }
        options
    }

    fn plan(&self, seed: u64, pace: &Pace) -> Plan {
        let mutant = self.mutant.clone();
        let without = self.without.clone();
        Plan { kind: self.kind, seed, seconds: pace.seconds, mutant, without }
    }
}

/// Processes the items in `jobs` threads.
fn side_by_side<T: Sync>(
    jobs: u8,
    items: &[T],
    work: impl Fn(&T) -> Result<(), String> + Sync,
) -> Result<(), String> {
    let next = AtomicUsize::new(0);
    let work = || -> Result<(), String> {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            work(item)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let jobs: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        jobs.into_iter().try_for_each(|job| {
            job.join().unwrap_or_else(|_| Err("a thread of the campaign panicked".to_owned()))
        })
    })
}

/// Limit of a world's processor time, in seconds. A world takes a few seconds, and a debug build far more.
const WORLD_CPU_SECONDS_MAX: u32 = 300;
/// Limit of a world's real time, in seconds, for one that waits endlessly. It is much higher, because the
/// long tests give worlds only the processor time that other tests leave.
const WORLD_SECONDS_MAX: &str = "1800";

/// Runs one world in a separate process. Fails if the world ends without a result.
fn one(seed: u64, pace: &Pace, changes: &Changes) -> Result<Summary, String> {
    let summary = attempt(seed, pace, changes)?;
    if let Some(FailureReport { error, .. }) = summary.failures.first() {
        return Err(format!("the world of seed {seed} failed with {error}"));
    }
    Ok(summary)
}

/// Runs one world in a separate process. A world that ends without a result is a failure in the
/// summary. An error means that the process could not be started, which says nothing about the seed.
fn attempt(seed: u64, pace: &Pace, changes: &Changes) -> Result<Summary, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let started = Instant::now();
    // A broken node may prevent its world from ending.
    let mut command = Command::new("timeout");
    // Only the soft limit, whose signal SIGXCPU names the cause.
    command.args([WORLD_SECONDS_MAX, "prlimit", &format!("--cpu={WORLD_CPU_SECONDS_MAX}:")]);
    command.arg(program);
    command.args(["run", "--output", "json"]).args(changes.options());
    command.args(["--seed", &seed.to_string(), "--seconds", &pace.seconds.to_string()]);
    let output = command.stderr(Stdio::piped()).output().map_err(|error| error.to_string())?;
    // Both programs exit with these codes if they cannot run the next one.
    if matches!(output.status.code(), Some(126 | 127)) {
        let said = String::from_utf8_lossy(&output.stderr);
        return Err(format!(
            "cannot start a world, which needs `prlimit` of util-linux: {}",
            said.trim_end()
        ));
    }
    let line = String::from_utf8_lossy(&output.stdout);
    let summary: Result<Summary, _> = serde_json::from_str(line.lines().last().unwrap_or_default());
    let mut summary = summary.unwrap_or_else(|_| {
        let said = String::from_utf8_lossy(&output.stderr);
        let error = format!("{}:\n{}", output.status, said.trim_end());
        Summary { seeds: 1, failures: vec![FailureReport { seed, error }], ..Summary::default() }
    });
    summary.slowest = vec![(seed, (started.elapsed().as_secs_f64() * 100.0).round() / 100.0)];
    Ok(summary)
}

/// Returns the commit and compiler version, as found in the working directory.
fn origin() -> String {
    let says = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output().ok()?;
        let said = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| said.trim().to_owned())
    };
    let commit = says("git", &["describe", "--always", "--dirty"]);
    let compiler = says("rustc", &["--version"]);
    let known = |what: Option<String>| what.unwrap_or_else(|| "unknown".to_owned());
    format!("commit {}, {}", known(commit), known(compiler))
}

impl Summary {
    fn add(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.simulated_seconds += other.simulated_seconds;
        for (into, from) in
            [(&mut self.operations, other.operations), (&mut self.faults, other.faults)]
        {
            for (name, count) in from {
                *into.entry(name).or_default() += count;
            }
        }
        self.violations.extend(other.violations);
        self.failures.extend(other.failures);
        self.slowest.extend(other.slowest);
        self.slowest.sort_unstable_by(|a, b| b.1.total_cmp(&a.1));
        self.slowest.truncate(SLOWEST);
    }

    fn print(&self) {
        println!("{} worlds, {:.0} simulated seconds", self.seeds, self.simulated_seconds);
        for (title, counts) in [("operations", &self.operations), ("faults", &self.faults)] {
            println!("{title}:");
            for (name, count) in counts {
                println!("  {count:>8}  {name}");
            }
        }
        for ViolationReport { seed, invariant, at, seen } in &self.violations {
            println!("seed {seed}, {at:.3} s: {invariant}: {seen}");
        }
        for FailureReport { seed, error } in &self.failures {
            println!("seed {seed} failed with {error}");
        }
    }

    /// Returns the numbers of violations and of failures, as text.
    fn findings(&self) -> String {
        format!("{} violations, {} failed worlds", self.violations.len(), self.failures.len())
    }
}

impl Run {
    /// Runs the worlds.
    pub(crate) fn run(&self) -> Result<(), String> {
        if !cfg!(debug_assertions) {
            eprintln!("warning: mutants and some faults have no effect: {NO_FAILPOINTS}");
        }
        let summary = match (&self.seeds.seeds, self.seeds.seed) {
            (None, Some(seed)) => self.here(seed)?,
            _ => self.many()?,
        };
        if self.output == Output::Json {
            print_json(&summary)?;
        } else {
            summary.print();
        }
        let violated = summary.violations.first().map(|violation| violation.seed);
        let failed = summary.failures.first().map(|failure| failure.seed);
        let Some(seed) = violated.or(failed) else { return Ok(()) };
        let mut again = vec![format!("--seed {seed} --seconds {}", self.pace.seconds)];
        again.extend(self.changes.options());
        Err(format!(
            "{} ({}); to see the first: exequatur-sim replay {}",
            summary.findings(),
            origin(),
            again.join(" ")
        ))
    }

    fn here(&self, seed: u64) -> Result<Summary, String> {
        let plan = self.changes.plan(seed, &self.pace);
        let outcome = world::run(&plan).map_err(|error| format!("seed {seed}: {error}"))?;
        if let Some(path) = &self.trace {
            fs::write(path, &outcome.trace).map_err(|e| format!("`{}`: {e}", path.display()))?;
        }
        let found = |violation: world::Violation| ViolationReport {
            seed,
            invariant: violation.invariant.to_owned(),
            at: violation.at,
            seen: violation.seen,
        };
        let named = |counts: BTreeMap<&'static str, u64>| {
            counts.into_iter().map(|(name, count)| (name.to_owned(), count)).collect()
        };
        Ok(Summary {
            seeds: 1,
            simulated_seconds: outcome.simulated.as_secs_f64(),
            operations: named(outcome.operations),
            faults: named(outcome.faults),
            violations: outcome.violations.into_iter().map(found).collect(),
            failures: Vec::new(),
            slowest: Vec::new(),
            trace_sha256: Some(outcome.digest),
        })
    }

    fn many(&self) -> Result<Summary, String> {
        let journal = self.journal.as_deref().map(|path| Journal::open(path, self)).transpose()?;
        let mut summary = Summary::default();
        let mut seeds = self.seeds.all();
        let total = seeds.len() as u64;
        for (seed, known) in journal.iter().flat_map(Journal::known) {
            if let Some(place) = seeds.iter().position(|other| other == seed) {
                seeds.swap_remove(place);
                summary.add(known.clone());
            }
        }
        seeds.sort_unstable();
        let started = Instant::now();
        let before = summary.simulated_seconds;
        let summary = Mutex::new(summary);
        side_by_side(self.pace.jobs, &seeds, |seed| {
            let one = attempt(*seed, &self.pace, &self.changes)?;
            if let Some(journal) = &journal {
                journal.note(*seed, &one)?;
            }
            let mut all = lock(&summary);
            all.add(one);
            progress(&all, total);
            Ok(())
        })?;
        let summary = std::mem::take(&mut *lock(&summary));
        let speed = (summary.simulated_seconds - before) / started.elapsed().as_secs_f64();
        eprintln!("\n{speed:.1} times real time; the slowest: {:?}", summary.slowest);
        Ok(summary)
    }
}

fn progress(all: &Summary, total: u64) {
    let done = usize::try_from(all.seeds * BAR / total.max(1)).unwrap_or_default();
    let open = usize::try_from(BAR).unwrap_or_default().saturating_sub(done);
    let bar = "#".repeat(done);
    let rest = ".".repeat(open);
    eprint!("\r[{bar}{rest}] {} of {total} worlds, {}", all.seeds, all.findings());
}

impl Meta {
    /// Runs each world twice.
    pub(crate) fn run(&self) -> Result<(), String> {
        let seen: Mutex<BTreeMap<u64, Vec<Option<String>>>> = Mutex::default();
        let twice: Vec<u64> = self.seeds.all().into_iter().flat_map(|seed| [seed; 2]).collect();
        let changes = Changes { kind: self.kind, ..Changes::default() };
        side_by_side(self.pace.jobs, &twice, |seed| {
            let summary = one(*seed, &self.pace, &changes)?;
            let mut seen = lock(&seen);
            seen.entry(*seed).or_default().push(summary.trace_sha256);
            Ok(())
        })?;
        let seen = std::mem::take(&mut *lock(&seen));
        let same = |traces: &[Option<String>]| matches!(traces, [Some(a), Some(b)] if a == b);
        let other: Vec<u64> =
            seen.iter().filter(|(_, traces)| !same(traces)).map(|(seed, _)| *seed).collect();
        if other.is_empty() {
            println!("{} worlds had the same trace twice", seen.len());
            return Ok(());
        }
        Err(format!("{} of {} worlds had different traces: {other:?}", other.len(), seen.len()))
    }
}
