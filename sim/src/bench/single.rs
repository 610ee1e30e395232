//! One run of `bench single`: a region on a single machine, compared with another build of the
//! program, such as one whose region had no ledger. Both programs run on the node's core. Their
//! starts and windows alternate, so that a change of the machine's speed affects both.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use exequatur_demo::postgres::PostgresServer;
use serde::Serialize;

use super::{
    driven::{Binaries, DrivenError},
    error::RunError,
    exchange::{Plan, until_interrupted},
    failover,
    program::Program,
    region::{Keys, Parties, Region},
    report::{median, mib, number, rounded},
    rows::{Generator, PAIRS, Server},
    site::{warn_if_busy, write_region},
};

/// Number of measured restarts of each program. Odd, so that the median is one of them.
const RESTARTS: usize = 7;
/// Time until a node is idle after its start.
const CALM: Duration = Duration::from_secs(10);
/// Duration of the observation of idle nodes. The kernel counts their time in hundredths of a
/// second, and 0.2 % of a core are only twelve of these.
const IDLE: Duration = Duration::from_secs(60);

/// The results of a run, in the order of the JSON members. Without another program, the members
/// that compare both are null.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Report {
    /// Time from a restart until `/readyz` answers 200, minus that of the other program.
    ready_extra_ms: Option<f64>,
    /// Resident memory of the idle node, minus that of the other program.
    idle_extra_mib: Option<f64>,
    /// CPU time of the idle node, in percent of one core.
    idle_core_percent: f64,
    /// Time from the death of the leader of three regions until a revocation is acknowledged.
    failover_s: f64,
    /// Token exchanges per second, divided by those of the other program.
    exchange_ratio: Option<f64>,
}

/// A region, and the program that serves it.
struct Installed {
    name: &'static str,
    program: PathBuf,
    region: Region,
}

/// What an idle program uses.
struct Idle {
    mib: f64,
    core_percent: f64,
}

/// Runs the plan. `base` is the other program. Progress goes to standard error.
pub(crate) fn run(plan: &Plan, base: Option<&Path>, postgres: bool) -> Result<Report, RunError> {
    until_interrupted(measure(plan, base, postgres))
}

async fn measure(plan: &Plan, base: Option<&Path>, postgres: bool) -> Result<Report, RunError> {
    warn_if_busy().await;
    let binaries = Binaries::product()?;
    let directory = binaries.directory(plan.keep_dir)?;
    let parties = Parties::generate()?;
    let server = postgres.then(PostgresServer::start_primary).transpose()?;
    let install = |name, program: &Path| {
        Installed::new(directory.path(), name, program, &parties, server.as_ref())
    };
    let base = base.map(|program| install("base", program)).transpose()?;
    let new = install("new", &binaries.exequatur)?;
    let all: Vec<&Installed> = base.iter().chain([&new]).collect();

    // Each start adds a status list, which the node then publishes for 70 minutes. The nodes are
    // therefore observed before they have a list for each of the measured restarts.
    for installed in &all {
        // A new region first publishes its keys.
        installed.start().await?.0.end().await;
    }
    let idle = idle(&all).await?;
    let restarts = restarts(&all).await?;
    let memory: Vec<f64> = idle.iter().map(|idle| idle.mib).collect();
    let exchange_ratio = match &base {
        Some(base) => Some(exchange_ratio(plan, &parties, base, &new).await?),
        None => None,
    };
    let failover = failover::longest(&binaries, directory.path(), &parties).await?;
    Ok(Report {
        ready_extra_ms: extra(&restarts),
        idle_extra_mib: extra(&memory),
        idle_core_percent: idle.last().map_or(0.0, |idle| idle.core_percent),
        failover_s: rounded(failover.as_secs_f64()),
        exchange_ratio,
    })
}

impl Installed {
    /// Copies the program, writes the files of a region, and lets the program create its keys and
    /// its database. The kernel maps up to a quarter more of a file that the linker has just
    /// written, so both programs are copies.
    fn new(
        parent: &Path,
        name: &'static str,
        program: &Path,
        parties: &Parties,
        server: Option<&PostgresServer>,
    ) -> Result<Self, RunError> {
        let missing = |cause| DrivenError::File { path: program.to_owned(), cause };
        let copy = parent.join(format!("{name}-exequatur"));
        let program =
            fs::copy(program, &copy).and_then(|_| copy.canonicalize()).map_err(missing)?;
        let region = write_region(parent, name, Keys::Software, parties)?.without_calls(parties)?;
        if let Some(server) = server {
            server.query(&format!("CREATE DATABASE {name}_region"))?;
            let url =
                format!("url = \"postgres://exequatur@{}/{name}_region\"\n", server.address());
            let file = fs::read_to_string(region.file())?;
            let lines = file.split_inclusive('\n');
            let lines =
                lines.map(|line| if line.starts_with("url = \"sqlite:") { &url } else { line });
            fs::write(region.file(), lines.collect::<String>())?;
        }
        region.init(&program)?;
        Ok(Self { name, program, region })
    }

    /// Starts the program, and returns it with the time until it was ready.
    async fn start(&self) -> Result<(Program, Duration), RunError> {
        let mut program = self.region.start(&self.program)?;
        let took = program.ready(self.region.operations()).await?;
        Ok((program, took))
    }
}

/// Returns the median time until each program is ready after a restart, in milliseconds.
async fn restarts(all: &[&Installed]) -> Result<Vec<f64>, RunError> {
    let mut times = vec![Vec::new(); all.len()];
    for start in 1..=RESTARTS {
        for (installed, times) in all.iter().zip(&mut times) {
            let (program, took) = installed.start().await?;
            program.end().await;
            let took = took.as_secs_f64() * 1_000.0;
            eprintln!("{}: start {start}, ready after {took:.0} ms", installed.name);
            times.push(took);
        }
    }
    Ok(times.into_iter().map(median).collect())
}

/// Observes all programs at the same time, while they have no requests.
async fn idle(all: &[&Installed]) -> Result<Vec<Idle>, RunError> {
    let mut programs = Vec::new();
    for installed in all {
        programs.push(installed.start().await?.0);
    }
    tokio::time::sleep(CALM).await;
    let started = Instant::now();
    let mut before = Vec::new();
    for program in &programs {
        before.push((program.core_time()?, program.threads()));
    }
    tokio::time::sleep(IDLE).await;
    let elapsed = started.elapsed().as_secs_f64();
    let mut found = Vec::new();
    for ((installed, program), (time, threads)) in all.iter().zip(&programs).zip(before) {
        let used = program.core_time()?.saturating_sub(time);
        let core_percent = rounded(100.0 * used.as_secs_f64() / elapsed);
        let mib = mib(program.resident_kib()?);
        let threads = program.threads().since(&threads);
        eprintln!("{}: idle, {mib:.1} MiB, {core_percent} % of a core", installed.name);
        eprint!("{threads}");
        found.push(Idle { mib, core_percent });
    }
    for program in programs {
        program.end().await;
    }
    Ok(found)
}

/// Returns the exchanges per second of the new program, divided by those of the other one.
async fn exchange_ratio(
    plan: &Plan,
    parties: &Parties,
    base: &Installed,
    new: &Installed,
) -> Result<f64, RunError> {
    let programs = (base.start().await?.0, new.start().await?.0);
    let base = Server::node(&base.region, &programs.0);
    let new = Server::node(&new.region, &programs.1);
    let generator = Generator::new(plan, parties, &base).await?.short();
    let mut ratios = Vec::new();
    for pair in 0..PAIRS {
        // The order changes too, so that a steady change of the machine's speed has no effect.
        let (base, new) = (("base", &base), ("new", &new));
        let [base, new] = if pair.is_multiple_of(2) {
            generator.rates([base, new]).await?
        } else {
            let [new, base] = generator.rates([new, base]).await?;
            [base, new]
        };
        ratios.push(number(new) / number(base.max(1)));
    }
    Ok(rounded(median(ratios)))
}

/// Returns the value of the new program minus that of the other one, if there is another one.
fn extra(values: &[f64]) -> Option<f64> {
    let [base, new] = values else { return None };
    Some(rounded(new - base))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let report = |base: Option<f64>| Report {
            ready_extra_ms: base,
            idle_extra_mib: base,
            idle_core_percent: 0.15,
            failover_s: 2.5,
            exchange_ratio: base,
        };
        for (base, shown) in [(Some(1.0), "1.0"), (None, "null")] {
            let expected = format!(
                "{{\"ready_extra_ms\":{shown},\"idle_extra_mib\":{shown},\
                 \"idle_core_percent\":0.15,\"failover_s\":2.5,\"exchange_ratio\":{shown}}}"
            );
            assert_eq!(serde_json::to_string(&report(base)).unwrap(), expected);
        }
    }

    #[test]
    fn one_program_alone_has_nothing_extra() {
        assert_eq!(extra(&[40.0]), None);
        assert_eq!(extra(&[40.0, 47.5]), Some(7.5));
    }
}
