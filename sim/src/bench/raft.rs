//! One run of `bench raft`: three nodes as processes on loopback, with their logs on the disk of
//! the build. Proposals are made and timed inside the leader's process (`node/examples/driven`), as
//! in the product. A durable write is timed on the same file system just before and after. The
//! nodes end with the run, however it ends.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use super::{
    SECONDS_MAX,
    disk::{durable_writes, warn_if_in_memory, writes_together},
    driven::{Binaries, Driven},
    error::RunError,
    federation::{Federation, FederationError, Parties},
    report::{mib, number, rounded},
    request::SecretClient,
};

/// Number of simultaneous callers in the window with many callers.
const CALLERS: u32 = 256;
/// Number of proposals that are made one at a time.
const SINGLES: u32 = 2_000;
/// Number of durable writes before these proposals, and after them.
const WRITES: u32 = 400;
/// Time between an election and the observation of idle nodes.
const CALM: Duration = Duration::from_secs(3);
/// Duration of the observation of idle nodes. The kernel counts their time in hundredths of a
/// second, and 0.3 % of a core are only eighteen of these.
const IDLE: Duration = Duration::from_secs(60);
/// Maximum number of tokens in one call, as in the node (`PROPOSALS_PER_CALL_MAX`).
const TOKENS_MAX: i64 = 8_192;
/// Time of a durable write from which the cores are contended, in microseconds: the write then
/// waits for a tick of the scheduler.
const TICK_US: u64 = 3_500;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Length of the window with concurrent callers, in seconds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    seconds: u16,
    /// Number of tokens that each call revokes.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=TOKENS_MAX))]
    tokens: u16,
    /// Keep the files under target/bench.
    #[arg(long)]
    keep_dir: bool,
}

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Report {
    /// Median time of a proposal on the leader, made one at a time.
    single_p50_us: u64,
    /// Median time of a durable write of 4 KiB in the leader's directory.
    fsync_p50_us: u64,
    /// Revocations per second with many callers.
    batch_per_s: u64,
    /// 99th percentile of the time of a call with many callers.
    batch_p99_ms: f64,
    /// Average number of log entries in one durable write of the leader, with many callers.
    entries_per_fsync: f64,
    /// Resident memory of the largest idle node.
    idle_mib: f64,
    /// CPU time of the busiest idle node, in percent of one core.
    idle_core_percent: f64,
}

#[derive(Deserialize)]
struct Single {
    p50_us: u64,
    p99_us: u64,
}

#[derive(Deserialize)]
struct Batch {
    per_s: u64,
    p50_us: u64,
    p99_us: u64,
    refused: u64,
    entries: u64,
    flushes: u64,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: Plan) -> Result<Report, RunError> {
    let binaries = Binaries::find()?;
    let directory = binaries.directory(plan.keep_dir)?;
    // This benchmark requests no tokens, so the client is never used.
    let client = SecretClient::generate("bench")?;
    let upstream = "http://127.0.0.1:1/realms/global";
    let parties = Parties { upstream, client: &client, regions: 3, hsm: false, stand_in: false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let forming = Federation::form(directory.path(), &binaries.exequatur, parties);
    let federation = runtime.block_on(forming)?;
    let mut nodes = Driven::start_all(&binaries, &federation)?;
    federation.leader()?;
    let (idle_mib, idle_core_percent) = idle(&nodes)?;

    let leader = federation.leader()?;
    let disk = federation.directory(leader);
    let leading = nodes.get_mut(leader).ok_or(FederationError::NoLeader)?;
    let mut writes = durable_writes(disk, WRITES)?;
    let single: Single = leading.measure(&format!("single {SINGLES}"))?;
    writes.merge(&durable_writes(disk, WRITES)?);
    warn_of_disk(writes.percentile(50), disk);
    eprintln!("one at a time: p50 {} µs, p99 {} µs", single.p50_us, single.p99_us);
    let all: Vec<&Path> = (0..federation.len()).map(|node| federation.directory(node)).collect();
    let together = writes_together(&all, WRITES)?;
    eprintln!(
        "a durable write: p50 {} µs alone, {} µs while every node makes one, as for an entry",
        writes.percentile(50),
        together.percentile(50)
    );

    let question = format!("load {CALLERS} {} {}", plan.tokens, plan.seconds);
    let batch: Batch = leading.measure(&question)?;
    eprintln!(
        "{CALLERS} callers with {} each: {} a second, p50 {} µs, p99 {} µs, {} refused, {} entries \
         in {} durable writes, then {:.1} MiB",
        plan.tokens,
        batch.per_s,
        batch.p50_us,
        batch.p99_us,
        batch.refused,
        batch.entries,
        batch.flushes,
        mib(leading.program.resident_kib()?)
    );
    Ok(Report {
        single_p50_us: single.p50_us,
        fsync_p50_us: writes.percentile(50),
        batch_per_s: batch.per_s,
        batch_p99_ms: rounded(number(batch.p99_us) / 1_000.0),
        entries_per_fsync: rounded(number(batch.entries) / number(batch.flushes.max(1))),
        idle_mib,
        idle_core_percent,
    })
}

/// Returns the resident memory of the largest idle node in MiB, and the CPU time of the busiest in
/// percent of one core.
pub(super) fn idle(nodes: &[Driven]) -> Result<(f64, f64), RunError> {
    std::thread::park_timeout(CALM);
    let times = || nodes.iter().map(|node| node.program.core_time()).collect::<Result<Vec<_>, _>>();
    let started = Instant::now();
    let before = times()?;
    while started.elapsed() < IDLE {
        std::thread::park_timeout(IDLE.saturating_sub(started.elapsed()));
    }
    let elapsed = started.elapsed();
    let used = times()?.into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
    let busiest = used.max().unwrap_or_default();
    let mut largest = 0;
    for node in nodes {
        largest = largest.max(node.program.resident_kib()?);
    }
    Ok((mib(largest), rounded(100.0 * busiest.as_secs_f64() / elapsed.as_secs_f64())))
}

fn warn_of_disk(fsync_us: u64, directory: &Path) {
    warn_if_in_memory(directory, fsync_us);
    if fsync_us > TICK_US {
        eprintln!(
            "warning: a durable write takes {fsync_us} µs, a tick of the scheduler: the cores are \
             contended, and every number here is"
        );
    }
}
