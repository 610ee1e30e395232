//! The command line of the simulator: simulated worlds, drills and benchmarks.
//!
//! The last line of standard output is the result, as JSON. Progress and tables go to standard
//! error.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line answers on its standard streams"
)]

mod bench;
mod campaign;
mod drill;
mod services;
mod world;

use std::{fmt::Display, net::SocketAddr, path::PathBuf, process::ExitCode};

use clap::{Parser, Subcommand};
use exequatur_platform::sync::lock;
use serde::Serialize;

use bench::{SECONDS_MAX, exchange::Plan};
use world::{INVARIANTS, Invariant};

/// Number of connections of the load generator while other clients misuse the node.
const CONNECTIONS: u16 = 64;

/// Simulates regions under faults, runs drills on real processes, and measures performance.
#[derive(Parser)]
#[command(name = "exequatur-sim", version, about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run simulated worlds with faults drawn from a seed. Exits with 0 only if every invariant
    /// held.
    Run(campaign::Run),
    /// Run one world again and show the events around its first violation.
    Replay(campaign::Replay),
    /// Find the faults that are needed to reproduce a violation.
    Shrink(campaign::Shrink),
    /// Inject known defects into nodes, one at a time, and check that a world detects each.
    Mutants(campaign::Mutants),
    /// Measure latency, traffic and memory by number of regions, as a table and charts.
    Scale(campaign::Scale),
    /// List the invariants: id, property and source.
    Invariants,
    /// Run each seed twice and compare the traces. Exits with 0 only if they are equal.
    Meta(campaign::Meta),
    /// Make a part of a real federation fail while clients send requests, and report whether the
    /// guarantees hold.
    Drill(drill::Drill),
    /// Measure the performance of regions.
    #[command(subcommand)]
    Bench(Bench),
}

#[derive(Subcommand)]
enum Bench {
    /// Measure how many people can log out, and the cost of a revocation.
    Capacity(bench::capacity::Plan),
    /// Measure token exchanges per second, compared with a server that does only the cryptography
    /// (the floor).
    Exchange(ExchangeArguments),
    /// Measure revocations over HTTP in three regions, and the time until other regions refuse the
    /// token.
    Federation(bench::regions::Plan),
    /// Measure signing with SoftHSM2 and other PKCS#11 libraries, and count requests that fail
    /// while a key is revoked.
    Keys(bench::keys::Plan),
    /// Measure a node's throughput while other clients send requests without bodies, or invalid
    /// tokens.
    Overload(WindowArguments),
    /// Measure the ledger: proposals to the leader of three nodes on loopback.
    Raft(bench::raft::Plan),
    /// Measure a region on a single machine: start, memory, CPU time and exchanges, compared with
    /// another build, and the time of a failover.
    Single(SingleArguments),
    /// Measure the answers to gateways, compared with introspection, and the libraries for
    /// services, compared with the JWT libraries beneath them.
    Verify(WindowArguments),
    /// Run the floor as a server. `exchange` starts it.
    #[command(hide = true)]
    Floor(FloorArguments),
}

#[derive(clap::Args)]
struct ExchangeArguments {
    #[command(flatten)]
    plan: Plan,
    /// Set by the program itself when it has moved to its core.
    #[arg(long, hide = true)]
    pinned: bool,
}

#[derive(clap::Args)]
struct WindowArguments {
    /// Length of one window, in seconds. Ratios are measured in many windows of a twelfth of it.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    seconds: u16,
    /// Keep the region's files under target/bench.
    #[arg(long)]
    keep_dir: bool,
    /// Set by the program itself when it has moved to its core.
    #[arg(long, hide = true)]
    pinned: bool,
}

#[derive(clap::Args)]
struct SingleArguments {
    #[command(flatten)]
    window: WindowArguments,
    /// Another build of `exequatur` to compare with.
    #[arg(long, value_name = "PROGRAM")]
    base: Option<PathBuf>,
    /// Use a PostgreSQL server that the benchmark starts, and not SQLite.
    #[arg(long)]
    postgres: bool,
}

#[derive(clap::Args)]
struct FloorArguments {
    /// Address and port to listen at.
    #[arg(long)]
    listen: SocketAddr,
    /// File with the keys and names that `exchange` wrote.
    #[arg(long)]
    settings: PathBuf,
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Run(arguments) => arguments.run(),
        Command::Replay(arguments) => arguments.run(),
        Command::Shrink(arguments) => arguments.run(),
        Command::Drill(arguments) => arguments.run(),
        Command::Scale(arguments) => arguments.run(),
        Command::Mutants(arguments) => arguments.run(),
        Command::Meta(arguments) => arguments.run(),
        Command::Invariants => {
            for Invariant { id, holds, source } in INVARIANTS {
                println!("{id}\t{holds}\t{source}");
            }
            Ok(())
        }
        Command::Bench(Bench::Capacity(arguments)) => report(bench::capacity::run(arguments)),
        Command::Bench(Bench::Exchange(arguments)) => exchange(&arguments),
        Command::Bench(Bench::Federation(arguments)) => report(bench::regions::run(arguments)),
        Command::Bench(Bench::Keys(arguments)) => report(bench::keys::run(&arguments)),
        Command::Bench(Bench::Overload(arguments)) => overload(&arguments),
        Command::Bench(Bench::Raft(arguments)) => report(bench::raft::run(arguments)),
        Command::Bench(Bench::Single(arguments)) => single(&arguments),
        Command::Bench(Bench::Verify(arguments)) => verify(&arguments),
        Command::Bench(Bench::Floor(arguments)) => {
            bench::floor::run(arguments.listen, &arguments.settings).map_err(|e| e.to_string())
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::FAILURE
        }
    }
}

fn exchange(arguments: &ExchangeArguments) -> Result<(), String> {
    bench::pin::to_load_core(arguments.pinned).map_err(|e| e.to_string())?;
    let report = bench::exchange::run(&arguments.plan).map_err(|e| e.to_string())?;
    eprint!("{}", report.table());
    say(&report)
}

fn overload(arguments: &WindowArguments) -> Result<(), String> {
    report(bench::overload::run(&arguments.plan()?))
}

fn single(arguments: &SingleArguments) -> Result<(), String> {
    let SingleArguments { window, base, postgres } = arguments;
    report(bench::single::run(&window.plan()?, base.as_deref(), *postgres))
}

fn verify(arguments: &WindowArguments) -> Result<(), String> {
    report(bench::verify::run(&arguments.plan()?))
}

impl WindowArguments {
    /// Moves this program to its core, and returns the plan.
    fn plan(&self) -> Result<Plan, String> {
        let Self { seconds, keep_dir, pinned } = *self;
        bench::pin::to_load_core(pinned).map_err(|e| e.to_string())?;
        Ok(Plan { seconds, connections: CONNECTIONS, only: None, keep_dir })
    }
}

fn report(done: Result<impl Serialize, impl Display>) -> Result<(), String> {
    say(&done.map_err(|error| error.to_string())?)
}

/// Prints a result as one line of JSON.
fn say(value: &impl Serialize) -> Result<(), String> {
    println!("{}", serde_json::to_string(value).map_err(|error| error.to_string())?);
    Ok(())
}
