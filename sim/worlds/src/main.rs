//! The command line of the simulator, which runs whole regions in simulated worlds.
//!
//! The last line of standard output is the result, as JSON. Progress and tables go to standard
//! error.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command line answers on its standard streams"
)]

mod campaign;
mod world;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use exequatur_platform::sync::lock;
use serde::Serialize;

use world::{INVARIANTS, Invariant};

/// Simulates regions under faults, and checks their invariants.
#[derive(Parser)]
#[command(name = "exequatur-sim", version, about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run simulated worlds with faults drawn from a seed. Exits with 0 only if every world
    /// ran to its end, and every invariant held.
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
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Run(arguments) => arguments.run(),
        Command::Replay(arguments) => arguments.run(),
        Command::Shrink(arguments) => arguments.run(),
        Command::Scale(arguments) => arguments.run(),
        Command::Mutants(arguments) => arguments.run(),
        Command::Meta(arguments) => arguments.run(),
        Command::Invariants => {
            for Invariant { id, holds, source } in INVARIANTS {
                println!("{id}\t{holds}\t{source}");
            }
            Ok(())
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

/// Prints a result as one line of JSON.
fn print_json(value: &impl Serialize) -> Result<(), String> {
    println!("{}", serde_json::to_string(value).map_err(|error| error.to_string())?);
    Ok(())
}
