//! What the default limits allow: the warm-up of an empty cache, and the renewal of short tokens.

use std::{cell::Cell, time::Duration};

use exequatur_lab::{LabError, load::Histogram};

use super::{
    Stage,
    checks::{Checks, Failures},
    region::{Limits, Region},
};
use crate::{CONNECTIONS, machine::LoadCore, report::Report};

/// The checks a second of the users who are in the cache while it fills. They are few, so that they
/// hardly delay the warm-up.
const CACHED_PER_SECOND: u32 = 200;
/// While tokens are renewed, a user sends a request in this number of seconds, on average.
const SECONDS_BETWEEN_REQUESTS: u32 = 20;
/// The connections meanwhile. They are more than the requests that may wait for an exchange, so that a
/// node that falls behind has to refuse some.
const RENEWAL_CONNECTIONS: u32 = 768;

pub(super) async fn measure_warm_up(
    stage: &Stage<'_>,
    report: &mut Report,
) -> Result<(), LabError> {
    let known = stage.exchanges(stage.few())?;
    let new = stage.exchanges(stage.many())?;
    let _core = LoadCore::enter()?;
    let region = Region::start(stage, Limits::DEFAULT).await?;
    let cached = region.checks(stage, &known);
    cached.pass().await?;
    let calm = stage.pace.window * u32::try_from(stage.pace.rounds)?;
    let connections = u32::from(CONNECTIONS);
    let otherwise = cached.paced(CACHED_PER_SECOND, connections, |time| time >= calm).await?;

    let is_full = Cell::new(false);
    let filling = async {
        let filled = fill(stage, &region, &new).await;
        is_full.set(true);
        filled
    };
    let meanwhile = cached.paced(CACHED_PER_SECOND, connections, |_| is_full.get());
    let (filled, meanwhile) = tokio::join!(filling, meanwhile);
    let (seconds, refusals) = filled?;
    report.add_value("warm_up_s", seconds);
    report.add_value("warm_up_refusals", refusals as f64);
    add_latencies(report, "cached", &otherwise);
    add_latencies(report, "cached_filling", &meanwhile?);
    Ok(())
}

pub(super) async fn measure_renewals(
    stage: &Stage<'_>,
    lifetime: u32,
    report: &mut Report,
) -> Result<(), LabError> {
    let exchanges = stage.exchanges(stage.many())?;
    let _core = LoadCore::enter()?;
    let limits = Limits { lifetime: Some(lifetime), ..Limits::DEFAULT };
    let region = Region::start(stage, limits).await?;
    fill(stage, &region, &exchanges).await?;

    // Every token of the warm-up ends within this time.
    let duration = Duration::from_secs(lifetime.into());
    let per_second = stage.users / SECONDS_BETWEEN_REQUESTS;
    eprintln!("{per_second} checks a second for {lifetime} s");
    let before = region.records().await?;
    let checks = region.checks(stage, &exchanges);
    let latencies = checks.paced(per_second, RENEWAL_CONNECTIONS, |time| time >= duration).await?;
    let renewals = region.records().await? - before;
    report.add_value("renewal_checks_per_s", latencies.total() as f64 / f64::from(lifetime));
    report.add_value("renewals_per_user", renewals / f64::from(stage.users));
    report.add_value("renewal_failed_requests", stage.failures.count() as f64);
    add_latencies(report, "renewal", &latencies);
    Ok(())
}

/// Has each user checked once, as fast as the limits allow. Returns the seconds, and the number of
/// answers with status 503, which are expected here.
async fn fill(
    stage: &Stage<'_>,
    region: &Region,
    exchanges: &[Vec<u8>],
) -> Result<(f64, u64), LabError> {
    let refusals = Failures::default();
    let seconds = Checks { failures: &refusals, ..region.checks(stage, exchanges) }.pass().await?;
    Ok((seconds, refusals.count()))
}

fn add_latencies(report: &mut Report, prefix: &str, latencies: &Histogram) {
    for percent in [50, 99] {
        report.add_value(&format!("{prefix}_p{percent}_us"), latencies.percentile(percent) as f64);
    }
}
