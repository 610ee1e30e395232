//! One run of `bench exchange`: a global issuer, the floor, a region with software keys and one
//! with SoftHSM2, and the rows that are measured on them. All processes end with the run, even if
//! it is interrupted.

use std::path::Path;

use clap::ValueEnum;
use tokio::signal::unix::{SignalKind, signal};

use super::{
    SECONDS_MAX, chains,
    disk::warn_if_in_memory,
    driven::Binaries,
    error::RunError,
    policies,
    program::Program,
    region::{Keys, Parties, Region},
    report::{Report, mib, number, rounded},
    rows::{Generator, Method, Server},
    site::{start_floor, warn_if_busy, write_region},
    softhsm,
};

/// Number of starts, of which the fastest counts.
const STARTS: usize = 5;
/// Maximum number of connections of the load generator: half of what the node accepts by default.
const CONNECTIONS_MAX: i64 = 2_048;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Length of one measured window, in seconds. Most rows have three windows.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    pub(crate) seconds: u16,
    /// Keep-alive connections of the load generator.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=CONNECTIONS_MAX))]
    pub(crate) connections: u16,
    /// Measure only this row. The others are null.
    #[arg(long, value_enum, value_name = "ROW")]
    pub(crate) only: Option<Row>,
    /// Keep the region's files under target/bench.
    #[arg(long)]
    pub(crate) keep_dir: bool,
}

/// The rows that can be measured separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Row {
    /// Exchange the same subject token repeatedly.
    CachedSubject,
    /// Exchange the tokens that services have received, compared with global tokens, and revoke the
    /// client that began many chains of calls.
    Chain,
    /// Exchange new subject tokens, compared with the floor. Also measures latency and memory.
    Exchange,
    /// Only the floor, without the node.
    Floor,
    /// Introspect tokens.
    Introspection,
    /// Exchange with twenty conditions, and with a next version of the rules, compared with none.
    Policies,
    /// Authenticate with `private_key_jwt`, compared with its own floor.
    PrivateKeyJwt,
    /// Exchange over one connection, compared with durable writes.
    Single,
    /// Exchange with the signing key in SoftHSM2.
    Softhsm,
    /// Measure the time until the node is ready, and its memory before the first request.
    Start,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: &Plan) -> Result<Report, RunError> {
    until_interrupted(measure(plan))
}

/// Runs a benchmark until it ends, or until the process receives SIGINT or SIGTERM. An interrupted
/// benchmark is dropped with everything that it has started.
pub(crate) fn until_interrupted<T>(
    benchmark: impl Future<Output = Result<T, RunError>>,
) -> Result<T, RunError> {
    if cfg!(debug_assertions) {
        eprintln!("warning: this build is not optimised, so the results are not meaningful");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            done = Box::pin(benchmark) => done,
            _ = interrupt.recv() => Err(RunError::Interrupted),
            _ = terminate.recv() => Err(RunError::Interrupted),
        }
    })
}

async fn measure(plan: &Plan) -> Result<Report, RunError> {
    warn_if_busy().await;
    let floor_only = plan.only == Some(Row::Floor);
    let binaries = if floor_only { Binaries::locate()? } else { Binaries::product()? };
    let directory = binaries.directory(plan.keep_dir)?;
    let parties = Parties::generate()?;
    let region = write_region(directory.path(), "software", Keys::Software, &parties)?;
    let (floor_program, address) =
        start_floor(&binaries, directory.path(), &region, &parties).await?;
    let floor = Server { address, target: region.target(), program: &floor_program };
    let generator = Generator::new(plan, &parties, &floor).await?;
    let mut run = Run { plan, binaries, report: Report::default() };

    if floor_only {
        let series = generator.floor_alone(&floor).await?;
        run.report.floor_per_s = Some(series.per_second());
        run.report.floor_core_us = Some(series.core_us());
        return Ok(run.report);
    }
    if !matches!(plan.only, Some(Row::Policies | Row::Softhsm)) {
        region.init(&run.binaries.exequatur)?;
        run.on_software(&region, &generator, &floor).await?;
    }
    if run.wants(Row::Policies) {
        let (binaries, report) = (&run.binaries, &mut run.report);
        policies::measure(binaries, directory.path(), &parties, &generator, report).await?;
    }
    if run.wants(Row::Softhsm) {
        let slot = softhsm::slot(&directory.path().join("slot"))?;
        let region = write_region(directory.path(), "softhsm", Keys::Slot(slot), &parties)?;
        region.init(&run.binaries.exequatur)?;
        run.on_softhsm(&region, &generator).await?;
    }
    Ok(run.report)
}

struct Run<'a> {
    plan: &'a Plan,
    binaries: Binaries,
    report: Report,
}

impl Run<'_> {
    fn wants(&self, row: Row) -> bool {
        self.plan.only.is_none_or(|only| only == row)
    }

    async fn on_software(
        &mut self,
        region: &Region,
        generator: &Generator<'_>,
        floor: &Server<'_>,
    ) -> Result<(), RunError> {
        let program = self.start(region).await?;
        let node = Server::node(region, &program);
        if self.wants(Row::Exchange) {
            self.exchange(generator, floor, &node).await?;
        }
        if self.wants(Row::CachedSubject) {
            let series = generator.cached(&node).await?;
            self.report.cached_subject_per_s = Some(series.per_second());
        }
        if self.wants(Row::Chain) {
            self.report.chain_ratio = Some(rounded(generator.short().calls(&node).await?));
            self.report.chain_of_five_ratio = Some(rounded(generator.chain_of_five(&node).await?));
            let took = chains::revoke_chains(region.directory()).await?;
            self.report.chains_revoked_ms = Some(rounded(took.as_secs_f64() * 1_000.0));
        }
        if self.wants(Row::PrivateKeyJwt) {
            let method = Method::Assertion;
            let row = generator.beside_floor("private_key_jwt", method, floor, &node).await?;
            let (floors, nodes) = row;
            self.report.private_key_jwt_floor_per_s = Some(floors.per_second());
            self.report.private_key_jwt_per_s = Some(nodes.per_second());
        }
        if self.wants(Row::Introspection) {
            let series = generator.introspection(&node).await?;
            self.report.introspection_per_s = Some(series.per_second());
        }
        if self.wants(Row::Single) {
            self.single(generator, &node, region.directory()).await?;
        }
        Ok(())
    }

    async fn on_softhsm(
        &mut self,
        region: &Region,
        generator: &Generator<'_>,
    ) -> Result<(), RunError> {
        let mut program = region.start(&self.binaries.exequatur)?;
        program.ready(region.operations()).await?;
        let series = generator.alone("softhsm", &Server::node(region, &program)).await?;
        self.report.softhsm_per_s = Some(series.per_second());
        Ok(())
    }

    /// Starts the node, several times if the start is measured. The last node keeps running.
    async fn start(&mut self, region: &Region) -> Result<Program, RunError> {
        let starts = if self.wants(Row::Start) { STARTS } else { 1 };
        let mut fastest = None;
        loop {
            let mut program = region.start(&self.binaries.exequatur)?;
            let took = program.ready(region.operations()).await?;
            let times: &mut (usize, _) = fastest.get_or_insert((0, took));
            *times = (times.0 + 1, times.1.min(took));
            if times.0 < starts {
                continue;
            }
            if self.wants(Row::Start) {
                let milliseconds = times.1.as_secs_f64() * 1_000.0;
                self.report.ready_ms = Some(rounded(milliseconds));
                self.report.idle_rss_mib = Some(mib(program.resident_kib()?));
            }
            return Ok(program);
        }
    }

    async fn exchange(
        &mut self,
        generator: &Generator<'_>,
        floor: &Server<'_>,
        node: &Server<'_>,
    ) -> Result<(), RunError> {
        let row = generator.beside_floor("exchange", Method::Secret, floor, node).await?;
        let (floors, nodes) = row;
        let report = &mut self.report;
        report.floor_per_s = Some(floors.per_second());
        report.exchange_per_s = Some(nodes.per_second());
        report.floor_core_us = Some(floors.core_us());
        report.exchange_core_us = Some(nodes.core_us());
        let ratio = number(nodes.per_second()) / number(floors.per_second().max(1));
        report.ratio = Some(rounded(ratio));
        report.p50_us = Some(nodes.percentile(50));
        report.p99_us = Some(nodes.percentile(99));
        report.rss_mib = Some(mib(node.program.resident_kib()?));
        Ok(())
    }

    async fn single(
        &mut self,
        generator: &Generator<'_>,
        node: &Server<'_>,
        directory: &Path,
    ) -> Result<(), RunError> {
        let (series, writes) = generator.single(node, directory).await?;
        let write = writes.percentile(50);
        warn_if_in_memory(directory, write);
        self.report.single_p50_us = Some(series.percentile(50));
        self.report.fsync_p50_us = Some(write);
        Ok(())
    }
}
