//! One run of `bench capacity`: how many people can log out, and what their logouts cost. The ledger
//! runs in this process, with its time moved forward. The CPU time is that of three real nodes.

mod live;
mod node;
mod stream;

use std::{fmt::Write as _, io, time::Instant};

use serde::Serialize;
use serde_json::json;

use super::{
    SECONDS_MAX,
    error::RunError,
    key::{Es256Key, KeyError},
    regions::{self, Costs},
    report::{median, rounded},
};
use crate::world::WorldError;

use live::Live;
use node::Node;
use stream::Stream;

/// The numbers of regions that are measured.
const FEW: usize = 3;
const MANY: usize = 30;
/// Percentage of logouts that name no session, in the JSON members and in the live set.
const WITHOUT_SESSION: u32 = 10;
/// The rounds in which the verification of a token is timed, and the verifications in each.
const ROUNDS: u32 = 9;
const VERIFICATIONS: u32 = 500;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Number of people that log out a day in each region, for `live_mib` and `snapshot_s`.
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    per_day: u64,
    /// Length of the window with revocations over HTTP, in seconds.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    seconds: u16,
    /// Measure only the CPU time of nodes, which takes two minutes instead of eight.
    #[arg(long)]
    only_cpu: bool,
    /// Keep the files under target/bench.
    #[arg(long)]
    keep_dir: bool,
}

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Logouts of each region and day that the ledger takes with three regions.
    logouts_per_day_3: Option<u64>,
    /// The same with thirty regions.
    logouts_per_day_30: Option<u64>,
    /// Memory of a node for all logouts that are in force, or `None` if it does not take them.
    live_mib: Option<f64>,
    /// Seconds until a new node has received them, or `None` if it cannot.
    snapshot_s: Option<f64>,
    /// `http_cpu_us` in verifications of a token.
    http_cpu_ratio: f64,
    /// CPU time of three nodes for one revocation over HTTP, in microseconds.
    http_cpu_us: f64,
    /// CPU time of the busiest idle node, in percent of one core.
    idle_core_percent: f64,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: Plan) -> Result<Report, RunError> {
    let ledger = if plan.only_cpu { Report::default() } else { of_ledger(plan.per_day)? };
    let Costs { http_cpu_us, idle_core_percent } = regions::costs(plan.seconds, plan.keep_dir)?;
    let verification_us = verification_us()?;
    eprintln!(
        "a revocation over HTTP: {http_cpu_us:.0} µs of CPU time at three nodes; the verification \
         of a token: {verification_us:.0} µs"
    );
    Ok(Report {
        http_cpu_ratio: rounded(http_cpu_us / verification_us),
        http_cpu_us,
        idle_core_percent,
        ..ledger
    })
}

/// Measures the members that need no running node.
fn of_ledger(per_day: u64) -> Result<Report, RunError> {
    let (few, many) = (Node::form(FEW)?, Node::form(MANY)?);
    // This is first, while the process has no other memory.
    let Live { mib, snapshot_s } =
        live::measure(&many, &Stream::new(&many, WITHOUT_SESSION)?, per_day)?;
    let (few, many) = std::thread::scope(|threads| {
        let many = threads.spawn(|| Capacity::measure(&many));
        (Capacity::measure(&few), many.join())
    });
    let many = many.map_err(|_| io::Error::other("the thread of a measurement ended early"))?;
    let (few, many) = (few?, many?);
    eprint!(
        "regions  without a session  kept for, days  logouts of a region and day\n{}{}",
        few.table, many.table
    );
    Ok(Report {
        logouts_per_day_3: Some(few.per_day),
        logouts_per_day_30: Some(many.per_day),
        live_mib: mib,
        snapshot_s,
        ..Report::default()
    })
}

/// The logouts that a node takes from one region.
struct Capacity {
    /// The number a day, of which [`WITHOUT_SESSION`] percent name no session.
    per_day: u64,
    /// One line for this share, and for logouts of one kind only.
    table: String,
}

impl Capacity {
    fn measure(empty: &Node) -> Result<Self, WorldError> {
        let mut measured = Self { per_day: 0, table: String::new() };
        for without_session in [0, WITHOUT_SESSION, 100] {
            let stream = Stream::new(empty, without_session)?;
            let per_day = stream.per_day(empty)?;
            if without_session == WITHOUT_SESSION {
                measured.per_day = per_day;
            }
            let (regions, days) = (empty.regions(), f64::from(stream.longest()) / 86_400.0);
            let line =
                format!("{regions:>7}  {without_session:>15} %  {days:>14.1}  {per_day:>27}");
            writeln!(measured.table, "{line}").ok();
        }
        Ok(measured)
    }
}

/// Returns the time to verify a token in microseconds. A node cannot revoke a token without this.
fn verification_us() -> Result<f64, KeyError> {
    let key = Es256Key::generate()?;
    let token = key.sign("at+jwt", &json!({ "sub": "ada" }))?;
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let started = Instant::now();
        if !(0..VERIFICATIONS).all(|_| key.verifies(&token)) {
            return Err(KeyError);
        }
        times.push(started.elapsed().as_secs_f64() * 1_000_000.0 / f64::from(VERIFICATIONS));
    }
    Ok(median(times))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let expected = "{\"logouts_per_day_3\":null,\"logouts_per_day_30\":null,\"live_mib\":null,\
                        \"snapshot_s\":null,\"http_cpu_ratio\":0.0,\"http_cpu_us\":0.0,\
                        \"idle_core_percent\":0.0}";
        assert_eq!(serde_json::to_string(&Report::default()).unwrap(), expected);
    }
}
