//! Benchmarks of real regions. Each measures the release build of `exequatur`, or the one that
//! `--program` names. With `--base`, it also measures another build.
//!
//! A benchmark is a function that takes a [`Run`]. It [starts](Run::start) a lab for each program,
//! measures them in [alternating windows](Pace::windows), and [adds](Report::add) rows to the
//! report. No test depends on a number from here.
//!
//! The last line of standard output is the result, as JSON. Progress and tables go to standard
//! error.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line answers on its standard streams"
)]

mod apply;
mod audit;
mod exchange;
mod federation;
mod floor;
mod gateway;
mod keycloak;
mod keys;
mod large_log;
mod machine;
mod pace;
mod report;
mod signals;
mod store;
mod traces;
mod transit;

use std::{io, path::PathBuf, process::ExitCode, time::Duration};

use clap::Parser;
use exequatur_dev::kit::REGIONS;
use exequatur_lab::{
    LabError, built,
    federation::{DrillLab, Parties, Setup, create_directory},
    load::{Requests, request::Target},
    services::RESOURCE,
};
use exequatur_platform::error_chain::with_causes;
use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use self::{pace::Pace, report::Report};

/// What requests to the first region name.
const TARGET: Target<'_> = Target {
    host: "eu-central.id.example",
    issuer: "https://eu-central.id.example",
    resource: RESOURCE,
};
/// The usual number of connections of the load generator.
const CONNECTIONS: u16 = 64;
/// A text in each answer with a token, and one in each answer about an active token.
const TOKEN: &str = "\"access_token\":\"";
const ACTIVE: &str = "\"active\":true";

/// Measures the performance of real regions.
#[derive(Parser)]
#[command(name = "exequatur-bench", version)]
enum Bench {
    /// Measure changes of the configuration on three machines under load: failed requests, the time
    /// until a new client gets tokens, and a plan of 5,000 clients.
    Apply(apply::Arguments),
    /// Measure what archive and retention cost, the verification of bundles and of the database, and the search for one person.
    Audit(audit::Arguments),
    /// Measure one node: token exchanges, compared with a server that does only the cryptography
    /// (the floor), introspections, start and memory.
    Exchange(exchange::Arguments),
    /// Measure three regions: revocations, the time until other regions refuse the token, and the
    /// loss of the leader.
    Federation(federation::Arguments),
    /// Measure a gateway's checks for many users: their rate beside that of oauth2-proxy, records and
    /// memory for a user, the warm-up, renewals, a cache that is too small, and latency in nginx.
    Gateway(gateway::Arguments),
    /// Measure token exchanges and memory beside Keycloak's, and refreshes that depend on its user API.
    Keycloak(keycloak::Arguments),
    /// Measure signing with SoftHSM2, other PKCS#11 libraries and Vault, and count requests that fail
    /// while a key is revoked.
    Keys(keys::Arguments),
    /// Measure the region's database: exchanges when it is 2 ms away, and its bytes, WAL and CPU time
    /// for a token.
    Store(store::Arguments),
    /// Measure token exchanges without traces, with spans for one request in a hundred and for all,
    /// and with a collector that hangs.
    Traces(traces::Arguments),
    /// Run the floor as a server. `exchange` starts it.
    #[command(hide = true)]
    Floor(floor::Arguments),
}

/// The options of every benchmark.
#[derive(clap::Args)]
struct Options {
    /// The build of `exequatur` to measure. The default is `target/release/exequatur`.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
    /// Another build of `exequatur` to compare with.
    #[arg(long, value_name = "PROGRAM")]
    base: Option<PathBuf>,
    /// Number of windows of each program in a row.
    #[arg(long, default_value_t = 61, value_parser = clap::value_parser!(u16).range(1..))]
    pairs: u16,
    /// Length of a window, in milliseconds.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(20..=5_000))]
    window: u64,
    /// Keep the regions' files under target/bench.
    #[arg(long)]
    keep_dir: bool,
}

/// The state of a benchmark.
struct Run {
    /// The program that is measured, and then the base if there is one.
    programs: Vec<PathBuf>,
    parties: Parties,
    pace: Pace,
    report: Report,
    keep_files: bool,
    /// The directory for files that belong to no lab.
    directory: TempDir,
}

fn main() -> ExitCode {
    match Bench::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }
    }
}

impl Bench {
    /// Runs the benchmark, and prints its result.
    fn run(&self) -> Result<(), String> {
        let done = match self {
            Self::Apply(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Audit(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Exchange(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Federation(bench) => {
                execute(&bench.options, async |run| bench.measure(run).await)
            }
            Self::Gateway(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Keycloak(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Keys(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Store(bench) => execute(&bench.options, async |run| bench.measure(run).await),
            Self::Traces(traces) => execute(&traces.options, async |run| traces.measure(run).await),
            Self::Floor(bench) => bench.serve(),
        };
        done.map_err(|error| with_causes(&*error))
    }
}

/// Runs a benchmark until it ends, or until the process receives SIGINT or SIGTERM. An interrupted
/// benchmark is dropped with everything that it has started.
fn execute(
    options: &Options,
    measure: impl AsyncFnOnce(&mut Run) -> Result<(), LabError>,
) -> Result<(), LabError> {
    if cfg!(debug_assertions) {
        eprintln!("warning: this is no release build, so the results are not meaningful");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut run = Run::new(options)?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        machine::warn_if_busy().await;
        tokio::select! {
            done = Box::pin(measure(&mut run)) => done,
            _ = interrupt.recv() => Err("interrupted".into()),
            _ = terminate.recv() => Err("interrupted".into()),
        }
    })?;
    eprint!("\n{}", run.report);
    println!("{}", run.report.to_json());
    Ok(run.report.require_no_faults()?)
}

impl Options {
    /// Returns the program to measure: the one that is named, or else the release build.
    fn program(&self) -> io::Result<PathBuf> {
        if let Some(program) = &self.program {
            return Ok(program.clone());
        }
        let release = built::directory()?.with_file_name("release").join("exequatur");
        if release.try_exists()? {
            return Ok(release);
        }
        Err(io::Error::other(format!(
            "`{}` does not exist: run `cargo build --release -p exequatur`, or name another build \
             with `--program`",
            release.display()
        )))
    }
}

impl Run {
    fn new(options: &Options) -> Result<Self, LabError> {
        let directory = create_directory(options.keep_dir)?;
        let originals = [Some(options.program()?), options.base.clone()];
        let mut programs = Vec::new();
        // The kernel maps up to a quarter more of a file that the linker has just written, which
        // counts as resident memory. So every program runs as a copy.
        for (name, original) in ["new", "base"].into_iter().zip(originals.iter().flatten()) {
            eprintln!("{name}: {}", original.display());
            let copy = directory.path().join(format!("{name}-exequatur"));
            std::fs::copy(original, &copy)
                .map_err(|error| format!("cannot copy `{}`: {error}", original.display()))?;
            programs.push(copy);
        }
        Ok(Self {
            programs,
            parties: Parties::new("bench")?,
            pace: Pace::new(options.pairs.into(), Duration::from_millis(options.window)),
            report: Report::default(),
            keep_files: options.keep_dir,
            directory,
        })
    }

    /// Forms a lab for each program.
    fn form(&self, setup: impl Fn() -> Result<Setup, LabError>) -> Result<Vec<DrillLab>, LabError> {
        let form = |program: &PathBuf| {
            DrillLab::form(
                program,
                &Setup { keep_files: self.keep_files, ..setup()? },
                &self.parties,
            )
        };
        self.programs.iter().map(form).collect()
    }

    /// Forms a lab for each program, and starts its nodes.
    async fn start(&self, setup: &Setup) -> Result<Vec<DrillLab>, LabError> {
        let mut labs = self.form(|| Ok(setup.clone()))?;
        for lab in &mut labs {
            lab.start_all().await?;
        }
        Ok(labs)
    }

    /// Returns a request to the first region for the token of a new user.
    fn exchange(&self) -> Result<Vec<u8>, LabError> {
        let Parties { provider, client } = &self.parties;
        Ok(client.exchange(&TARGET, &provider.mint(REGIONS[0].name)?))
    }

    /// Returns such requests, each of which is sent once.
    fn exchanges(&self, count: usize) -> Result<Requests, LabError> {
        Ok(Requests::Once((0..count).map(|_| self.exchange()).collect::<Result<_, _>>()?))
    }

    /// Gets tokens of a lab's first region, all for the same user.
    async fn tokens(&self, lab: &DrillLab, count: usize) -> Result<Vec<String>, LabError> {
        let place = lab.public(0);
        let request = self.exchange()?;
        let answers =
            exequatur_lab::load::collect(&place, &request, CONNECTIONS.into(), count).await?;
        answers.iter().map(|answer| access_token(answer)).collect()
    }
}

/// Returns the token in an answer of `/token`.
fn access_token(answer: &[u8]) -> Result<String, LabError> {
    token_field(answer, "access_token")
}

/// Returns a text in an answer of `/token`.
fn token_field(answer: &[u8], name: &str) -> Result<String, LabError> {
    let answer: serde_json::Value = serde_json::from_slice(answer)?;
    let token = answer.get(name).and_then(|token| token.as_str());
    Ok(token.ok_or_else(|| format!("an answer of `/token` has no `{name}`"))?.to_owned())
}
