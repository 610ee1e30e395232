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

use bench::exchange::Plan;
use world::{INVARIANTS, Invariant};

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
    /// Measure token exchanges per second, compared with a server that does only the cryptography
    /// (the floor).
    Exchange(ExchangeArguments),
    /// Measure revocations over HTTP in three regions, and the time until other regions refuse the
    /// token.
    Federation(bench::regions::Plan),
    /// Measure signing with SoftHSM2 and other PKCS#11 libraries, and count requests that fail
    /// while a key is revoked.
    Keys(bench::keys::Plan),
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
        Command::Bench(Bench::Exchange(arguments)) => exchange(&arguments),
        Command::Bench(Bench::Federation(arguments)) => report(bench::regions::run(arguments)),
        Command::Bench(Bench::Keys(arguments)) => report(bench::keys::run(&arguments)),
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

fn report(done: Result<impl Serialize, impl Display>) -> Result<(), String> {
    say(&done.map_err(|error| error.to_string())?)
}

/// Prints a result as one line of JSON.
fn say(value: &impl Serialize) -> Result<(), String> {
    println!("{}", serde_json::to_string(value).map_err(|error| error.to_string())?);
    Ok(())
}
