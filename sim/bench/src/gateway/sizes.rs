//! Other budgets of the cache: one that is too small, and one for ten times as many users.

use std::time::{Duration, Instant};

use exequatur_dev::kit::PATIENCE;
use exequatur_lab::LabError;

use super::{
    Stage,
    checks::alternate,
    rates::{add_rates, add_usages},
    region::{Limits, Region},
};
use crate::{
    machine::LoadCore,
    report::{Report, ratios},
};

/// The default budget in MiB, and the number of users for which it is meant.
const DEFAULT_MIB: usize = 256;
const DEFAULT_USERS: usize = 100_000;
/// The small budget is this fraction of the one for `--users`, so that it is soon full.
const SMALL_DIVISOR: usize = 8;
/// The large budget, and its users, are this multiple of those of `--users`.
const LARGE_FACTOR: usize = 10;
/// Interval between two readings of the cache's metrics.
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn measure_overfull(
    stage: &Stage<'_>,
    report: &mut Report,
) -> Result<(), LabError> {
    let _core = LoadCore::enter()?;
    let region = start_for(stage, stage.many() / SMALL_DIVISOR).await?;
    let mut exchanges = stage.exchanges(stage.few())?;
    region.checks(stage, &exchanges).pass().await?;
    let held = capacity_in_users(&region, exchanges.len()).await?;
    exchanges.extend(stage.exchanges((2 * held).saturating_sub(exchanges.len()))?);
    region.checks(stage, &exchanges).pass().await?;
    report.add_value("overfull_users", exchanges.len() as f64);
    measure_beside_few(stage, "overfull", &region, &exchanges, report).await
}

pub(super) async fn measure_million(
    stage: &Stage<'_>,
    report: &mut Report,
) -> Result<(), LabError> {
    let exchanges = stage.exchanges(stage.many() * LARGE_FACTOR)?;
    let _core = LoadCore::enter()?;
    let region = start_for(stage, exchanges.len()).await?;
    let idle = region.idle_bytes(stage).await?;
    let seconds = region.checks(stage, &exchanges).pass().await?;
    let grown = region.resident_bytes()? - idle;
    report.add_value("million_warm_up_s", seconds);
    report.add_value("million_bytes_per_user", grown / exchanges.len() as f64);
    measure_beside_few(stage, "million", &region, &exchanges, report).await
}

/// Starts a node whose budget for each of `users` is that of the default.
async fn start_for(stage: &Stage<'_>, users: usize) -> Result<Region, LabError> {
    let mib = (users * DEFAULT_MIB).div_ceil(DEFAULT_USERS);
    eprintln!("cache_mib = {mib}");
    Region::start(stage, Limits { cache_mib: Some(mib), ..Limits::RAISED }).await
}

/// Returns the number of users for which a cache has room, from its size with `cached` users.
#[expect(clippy::cast_possible_truncation, reason = "a part of a user does not count")]
async fn capacity_in_users(region: &Region, cached: usize) -> Result<usize, LabError> {
    let started = Instant::now();
    // The gauges may lag behind the cache.
    while region.metric("exequatur_token_cache_entries").await? < cached as f64 {
        if started.elapsed() > PATIENCE {
            return Err(format!("the metrics show fewer entries than the {cached} users").into());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let bytes = region.metric("exequatur_token_cache_bytes").await?;
    if bytes < cached as f64 {
        return Err(format!("the metrics show only {bytes} bytes for {cached} users").into());
    }
    let capacity = region.metric("exequatur_token_cache_capacity_bytes").await?;
    Ok((capacity / bytes * cached as f64) as usize)
}

/// Measures a region that has seen its users, in turn with one that has few and the default budget.
async fn measure_beside_few(
    stage: &Stage<'_>,
    prefix: &str,
    region: &Region,
    exchanges: &[Vec<u8>],
    report: &mut Report,
) -> Result<(), LabError> {
    let of_few = Region::start(stage, Limits::RAISED).await?;
    let few_checks = of_few.checks(stage, exchanges.get(..stage.few()).unwrap_or(exchanges));
    few_checks.pass().await?;
    let usage = region.usage()?;
    let records = region.records().await?;
    let measured = alternate(stage.pace, &[region.checks(stage, exchanges), few_checks]).await?;
    let [ours, few] = measured.as_slice() else { return Err("a node was not measured".into()) };
    let exchanges = region.records().await? - records;
    add_rates(report, prefix, std::slice::from_ref(ours));
    add_usages(report, prefix, &[region.usage_per_check(usage, ours)?]);
    report.add_value(&format!("{prefix}_miss_percent"), 100.0 * exchanges / ours.answers as f64);
    report.add(&format!("{prefix}_to_few"), &[ratios(&ours.rates, &few.rates)]);
    Ok(())
}
