//! The capacity and the memory of a node with many users, beside the base, the peer, and a node with few.

use std::path::Path;

use exequatur_lab::{LabError, federation::Setup};

use super::{
    Stage,
    checks::{Checks, Throughput, alternate, header},
    peer::Peer,
    region::{Limits, Region, Usage, cpu_us},
};
use crate::{
    TARGET,
    machine::{LoadCore, NODE_CORE},
    report::{Report, Series, ratios},
};

const MIB: f64 = 1_048_576.0;

pub(super) async fn measure(
    stage: &Stage<'_>,
    peer: Option<&Path>,
    report: &mut Report,
) -> Result<(), LabError> {
    let tokens = stage.mint(stage.many(), |token| token)?;
    let exchanges: Vec<Vec<u8>> = tokens.iter().map(|token| stage.exchange(token)).collect();
    let _core = LoadCore::enter()?;
    // Everything starts before the warm-ups, so that a fault shows at once.
    let peer = peer.map(|program| Peer::start(stage, program, &tokens)).transpose()?;
    if let Some(peer) = &peer {
        peer.checks(stage).wait_until_served().await?;
    }
    let mut regions = Vec::new();
    for program in &stage.run.programs {
        let setup = Setup { core: Some(NODE_CORE), ..Setup::default() };
        regions.push(Region::start_with(stage, program, Limits::RAISED, setup).await?);
    }
    let of_few = Region::start(stage, Limits::RAISED).await?;

    let regional = warm_up(stage, &regions, &exchanges, report).await?;
    measure_exchanges(stage, &regions, &of_few, peer.as_ref(), &exchanges, report).await?;
    drop((of_few, peer));
    measure_regional(stage, &mut regions, &regional, report).await
}

/// Has every region check each user once, and reports its memory. Returns for each region the questions
/// about the regional tokens that it has issued.
async fn warm_up(
    stage: &Stage<'_>,
    regions: &[Region],
    exchanges: &[Vec<u8>],
    report: &mut Report,
) -> Result<Vec<Vec<Vec<u8>>>, LabError> {
    let question = |response: &[u8]| -> Option<Vec<u8>> {
        let token = header(response, "authorization")?.strip_prefix(b"Bearer ")?;
        Some(stage.run.parties.client.verify(&TARGET, std::str::from_utf8(token).ok()?))
    };
    let mut regional = Vec::new();
    let mut idle_mib = Vec::new();
    let mut per_user = Vec::new();
    for region in regions {
        let idle = region.idle_bytes(stage).await?;
        let questions = region.checks(stage, exchanges).collect(question).await?;
        idle_mib.push(vec![idle / MIB]);
        per_user.push(vec![(region.resident_bytes()? - idle) / exchanges.len() as f64]);
        let questions: Option<Vec<Vec<u8>>> = questions.into_iter().collect();
        regional.push(questions.ok_or("the answer about a global token has no regional token")?);
    }
    report.add("idle_rss_mib", &idle_mib);
    report.add("bytes_per_user", &per_user);
    Ok(regional)
}

async fn measure_exchanges(
    stage: &Stage<'_>,
    regions: &[Region],
    of_few: &Region,
    peer: Option<&Peer>,
    exchanges: &[Vec<u8>],
    report: &mut Report,
) -> Result<(), LabError> {
    let few_checks = of_few.checks(stage, exchanges.get(..stage.few()).unwrap_or(exchanges));
    few_checks.pass().await?;
    let mut servers: Vec<Checks<'_>> =
        regions.iter().map(|region| region.checks(stage, exchanges)).collect();
    servers.push(few_checks);
    servers.extend(peer.map(|peer| peer.checks(stage)));

    let before = regions.iter().map(Region::usage).collect::<Result<Vec<_>, _>>()?;
    let few_before = of_few.usage()?;
    let peer_before = peer.map(|peer| cpu_us(&peer.process)).transpose()?;
    let measured = alternate(stage.pace, &servers).await?;
    let (many, others) = measured.split_at(regions.len());
    let (ours, few) = many.first().zip(others.first()).ok_or("a node was not measured")?;

    let mut usages = Vec::new();
    let mut memory = Vec::new();
    for ((region, before), throughput) in regions.iter().zip(before).zip(many) {
        usages.push(region.usage_per_check(before, throughput)?);
        memory.push(vec![region.resident_bytes()? / MIB]);
    }
    add_rates(report, "many", many);
    add_usages(report, "many", &usages);
    report.add("many_rss_mib", &memory);
    add_rates(report, "few", std::slice::from_ref(few));
    add_usages(report, "few", &[of_few.usage_per_check(few_before, few)?]);
    report.add("many_to_few", &[ratios(&ours.rates, &few.rates)]);
    if let (Some(peer), Some(before), Some(theirs)) = (peer, peer_before, others.get(1)) {
        add_rates(report, "peer", std::slice::from_ref(theirs));
        report.add_value("peer_cpu_us", (cpu_us(&peer.process)? - before) / theirs.answers as f64);
        report.add("many_to_peer", &[ratios(&ours.rates, &theirs.rates)]);
    }
    Ok(())
}

async fn measure_regional(
    stage: &Stage<'_>,
    regions: &mut [Region],
    questions: &[Vec<Vec<u8>>],
    report: &mut Report,
) -> Result<(), LabError> {
    let mut servers = Vec::new();
    for (region, questions) in regions.iter_mut().zip(questions) {
        // The exchanged tokens would share the budget, so the region would have twice the users.
        region.restart().await?;
        let checks = region.checks(stage, questions);
        checks.wait_until_served().await?;
        checks.pass().await?;
        servers.push(checks);
    }
    let measured = alternate(stage.pace, &servers).await?;
    add_rates(report, "regional", &measured);
    Ok(())
}

/// Adds the rate and the latencies of the measured program, and of the base if it follows.
pub(super) fn add_rates(report: &mut Report, prefix: &str, programs: &[Throughput]) {
    let rates: Vec<Series> = programs.iter().map(|program| program.rates.clone()).collect();
    report.add(&format!("{prefix}_per_s"), &rates);
    for percent in [50, 99] {
        let latencies: Vec<Series> =
            programs.iter().map(|program| vec![program.percentile(percent)]).collect();
        report.add(&format!("{prefix}_p{percent}_us"), &latencies);
    }
}

/// Adds the costs of a check in the same way.
pub(super) fn add_usages(report: &mut Report, prefix: &str, programs: &[Usage]) {
    let rows = |of: fn(&Usage) -> f64| -> Vec<Series> {
        programs.iter().map(|usage| vec![of(usage)]).collect()
    };
    report.add(&format!("{prefix}_wal_bytes"), &rows(|usage| usage.wal_bytes));
    report.add(&format!("{prefix}_cpu_us"), &rows(|usage| usage.cpu_us));
}
