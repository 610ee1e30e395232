//! Measures the cost of consensus by number of regions, in a world without clients and faults.
//! Every region revokes tokens at a given rate.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_consensus::consensus::{Answer, Consensus};
use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_drill::milliseconds_at;
use exequatur_lab::{load::request::SecretClient, memory::resident_kib};
use exequatur_ledger::{
    BatchBuilder, Ledger, Mode, Outcome, Revoke, StatusTarget, Target, logout_lifetime,
    membership::voters::all_voters,
};
use exequatur_verify::status_list::ListId;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::task::JoinSet;

use super::{
    WorldError, WorldState, form, lock,
    operator::MachineOperator,
    put_nodes,
    region::{Layout, OnStale},
    simulation,
    time::{EPOCH, elapsed},
};

/// The time by which all regions have started, and have published their keys.
const READY: Duration = Duration::from_secs(40);
/// Duration of the measurement of idle traffic.
const IDLE: Duration = Duration::from_secs(10);
/// The time at which all regions begin to revoke: after `READY` and `IDLE`.
pub(super) const BUSY_FROM: Duration = Duration::from_secs(50);
/// Interval between two calls of a region.
const EVERY: Duration = Duration::from_millis(50);
/// Time after the last call, in which all regions must have applied its revocations:
/// `revocation.max_staleness`, and a second for the calls that are still open.
const REST: Duration = Duration::from_secs(11);
/// Lifetime of the revocations.
const LIVES: Duration = Duration::from_secs(3_600);
/// The number of hours for which the ledger keeps a logout.
const LOGOUT_HOURS: u8 = 24;
/// Number of live revocations whose memory is measured.
const LIVE: u32 = 1_000_000;
/// Number of these revocations in one log entry.
const AT_ONCE: usize = 100;

/// The parameters of a world.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) regions: usize,
    /// Revocations per second, of all regions together.
    pub(crate) per_second: u32,
    pub(crate) seconds: u64,
    /// `true` if each revocation ends a login, and not a single token.
    pub(crate) logouts: bool,
}

/// The measurements. Times are in milliseconds, as median and 99th percentile.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct ScaleReport {
    pub(crate) regions: usize,
    pub(crate) voters: usize,
    /// Acknowledged revocations per second.
    pub(crate) per_second: f64,
    /// Revocations that the federation refused.
    pub(crate) refused: usize,
    /// Time from the proposal to its response.
    pub(crate) commit_ms: [f64; 2],
    /// Time from the response until a region has applied the revocation.
    pub(crate) visible_ms: [f64; 2],
    /// The longest of these times.
    pub(crate) visible_max_ms: f64,
    /// Acknowledged revocations that a region lacks at the end.
    pub(crate) missing: u64,
    /// The share of the fullest table of the ledger that is full, in percent.
    pub(crate) fullest_table_percent: u64,
    /// Bytes per second that an idle region sends.
    pub(crate) idle_bytes_per_s: f64,
    /// Bytes that a region sends for each revocation in the federation.
    pub(crate) bytes_per_revocation: f64,
    /// Memory of a ledger for a million live revocations, in MiB.
    pub(crate) live_million_mib: f64,
}

/// The load of a world, and its measured times.
#[derive(Debug)]
pub(crate) struct LoadState {
    load: Load,
    /// The log index of each acknowledged revocation and the time of its response, in the order of
    /// the responses.
    answers: Mutex<Vec<(u64, Duration)>>,
    took: Mutex<Vec<Duration>>,
    refused: Mutex<usize>,
}

impl LoadState {
    pub(super) fn new(load: Load) -> Self {
        Self { load, answers: Mutex::default(), took: Mutex::default(), refused: Mutex::default() }
    }

    /// Revokes tokens in one region at the given rate and for the given time.
    pub(super) async fn run(&self, operating: &MachineOperator) -> Result<Infallible, WorldError> {
        tokio::time::sleep(BUSY_FROM.saturating_sub(elapsed())).await;
        let place = operating.region as u64;
        let owner = operating.consensus.own().region;
        let revocation = if self.load.logouts { logout } else { revoke };
        let begun = elapsed();
        let mut calls = JoinSet::new();
        let mut next = 0_u64;
        let share = u64::from(self.load.per_second) / self.load.regions as u64;
        while elapsed() < begun + Duration::from_secs(self.load.seconds) {
            tokio::time::sleep(EVERY).await;
            let due = share * u64::try_from((elapsed() - begun).as_millis()).unwrap_or(0) / 1_000;
            let revocations: Vec<Revoke> =
                (next..due).map(|number| revocation(owner, place, number)).collect();
            next = due;
            let consensus = Arc::clone(&operating.consensus);
            calls.spawn(async move {
                let asked = elapsed();
                let answers = consensus.revoke_many(revocations).await.unwrap_or_default();
                (answers, asked, elapsed())
            });
            while let Some(Ok((answers, asked, answered))) = calls.try_join_next() {
                self.note(answers, asked, answered);
            }
        }
        while let Some(Ok((answers, asked, answered))) = calls.join_next().await {
            self.note(answers, asked, answered);
        }
        std::future::pending().await
    }

    fn note(&self, answers: Vec<Answer>, asked: Duration, answered: Duration) {
        for answer in answers {
            match answer {
                Answer::Decided { outcome: Outcome::Refused(_), .. } | Answer::Rejected(_) => {
                    *lock(&self.refused) += 1;
                }
                Answer::Decided { index, .. } => {
                    lock(&self.answers).push((index, answered));
                    lock(&self.took).push(answered - asked);
                }
            }
        }
    }
}

/// Returns one of a million live revocations. Nine in ten revoke a token with a random index in one
/// of a hundred lists, the others a user.
fn living(owner: RegionNumber, number: u64) -> Revoke {
    let mut draws = SmallRng::seed_from_u64(number);
    if number.is_multiple_of(10) {
        let target = Target::Subject(FixedBytes(draws.random()));
        return Revoke { target, ..revoke(owner, 1_000, 0) };
    }
    revoke(owner, 1_000 + number % 100, draws.random_range(0..1_000_000))
}

/// Returns the revocation of a token in one of the owner's lists.
pub(super) fn revoke(owner: RegionNumber, list: u64, number: u64) -> Revoke {
    let index = u32::try_from(number % 1_000_000).unwrap_or_default();
    let list = ListId::new((list << 32) | (number / 1_000_000 + 1));
    Revoke {
        owner,
        target: Target::Status(StatusTarget { list, index }),
        mode: Mode::Cutoff,
        expires_at: UnixTime::from_seconds((EPOCH + LIVES).as_secs()),
    }
}

/// Returns the end of a login that its provider has reported.
fn logout(owner: RegionNumber, place: u64, number: u64) -> Revoke {
    let mut draws = SmallRng::seed_from_u64((place << 40) | number);
    let expires_at = UnixTime::from_seconds(EPOCH.as_secs()).plus(logout_lifetime(LOGOUT_HOURS));
    let target = Target::Session(FixedBytes(draws.random()));
    Revoke { owner, target, mode: Mode::Logout(LOGOUT_HOURS), expires_at }
}

/// Runs a world and returns its measurements.
pub(crate) fn measure(load: Load) -> Result<ScaleReport, WorldError> {
    let client = SecretClient::generate("gateway").map_err(WorldError::prepared)?;
    let directory = super::directory()?;
    let layout = Layout { waits_for_keys: false, ..Layout::new(load.regions, load.regions) };
    let regions = form(directory.path(), 1, layout, &client, OnStale::Refuse)?;
    let shared = WorldState::new(client, &regions, Some(LoadState::new(load)), Vec::new())?;
    let shared = Arc::new(shared);
    let mut simulation = simulation(1);
    put_nodes(&mut simulation, &regions, &shared, 1, Duration::MAX);
    let begins = READY + IDLE;
    let busy = Duration::from_secs(load.seconds);
    let mut idle = 0;
    let mut sent = 0;
    let mut seen = RegionProgress::default();
    while simulation.elapsed() < begins + busy + REST {
        simulation.step().map_err(|error| WorldError::Simulation(error.to_string()))?;
        let now = simulation.elapsed();
        let bytes = shared.wire.take().len();
        if now >= begins {
            sent += bytes;
            seen.poll(&shared, now);
        } else if now >= READY {
            idle += bytes;
        }
    }
    let Some(loading) = &shared.load else { return Ok(ScaleReport::default()) };
    let took = lock(&loading.took).clone();
    let nodes = shared.running().nodes.clone();
    if nodes.len() < load.regions || took.is_empty() {
        let message = format!("{} of {} regions take part", nodes.len(), load.regions);
        return Err(WorldError::Prepared(message));
    }
    let each = load.regions as f64;
    let idle_bytes_per_s = idle as f64 / IDLE.as_secs_f64() / each;
    let busy_bytes = sent as f64 / each - idle_bytes_per_s * (busy + REST).as_secs_f64();
    let live_million_mib = match nodes.values().next() {
        Some(consensus) => live_million_mib(consensus)?,
        None => 0.0,
    };
    let stored: Vec<LedgerUsage> =
        nodes.values().map(|node| LedgerUsage::from_ledger(&node.ledger())).collect();
    let fewest = stored.iter().map(|stored| stored.revocations).min().unwrap_or_default();
    let longest = seen.after.iter().max().copied().unwrap_or_default();
    Ok(ScaleReport {
        regions: load.regions,
        voters: nodes.values().next().map_or(0, |node| all_voters(&node.view().membership).len()),
        per_second: took.len() as f64 / busy.as_secs_f64(),
        refused: *lock(&loading.refused),
        commit_ms: percentiles(took.clone()),
        visible_ms: percentiles(seen.after),
        visible_max_ms: longest.as_secs_f64() * 1_000.0,
        missing: (took.len() as u64).saturating_sub(fewest),
        fullest_table_percent: stored.iter().map(|stored| stored.percent).max().unwrap_or_default(),
        idle_bytes_per_s,
        bytes_per_revocation: busy_bytes.max(0.0) / took.len() as f64,
        live_million_mib,
    })
}

/// The revocations in a node's ledger.
struct LedgerUsage {
    revocations: u64,
    /// The share of the fullest table that is full, in percent.
    percent: u64,
}

impl LedgerUsage {
    fn from_ledger(ledger: &Ledger) -> Self {
        let tables = ledger.table_usage();
        let counted = tables.iter().filter(|usage| ["tokens", "logouts"].contains(&usage.table));
        Self {
            revocations: counted.map(|usage| usage.rows).sum(),
            percent: tables.iter().map(|usage| usage.percent()).max().unwrap_or_default(),
        }
    }
}

/// The progress of all regions.
#[derive(Default)]
struct RegionProgress {
    /// The number of acknowledged revocations that each region has applied.
    done: BTreeMap<usize, usize>,
    after: Vec<Duration>,
}

impl RegionProgress {
    fn poll(&mut self, shared: &WorldState, now: Duration) {
        let Some(loading) = &shared.load else { return };
        let answers = lock(&loading.answers);
        for (region, consensus) in &shared.running().nodes {
            let applied = consensus.view().applied.map_or(0, |id| id.index);
            let done = self.done.entry(*region).or_default();
            while let Some((index, answered)) = answers.get(*done)
                && *index <= applied
            {
                self.after.push(now.saturating_sub(*answered));
                *done += 1;
            }
        }
    }
}

fn percentiles(mut times: Vec<Duration>) -> [f64; 2] {
    times.sort_unstable();
    [500, 990].map(|per_mille| milliseconds_at(&times, per_mille))
}

/// Returns the memory that a million live revocations add to a node's ledger.
fn live_million_mib(consensus: &Consensus) -> Result<f64, WorldError> {
    let mut ledger: Ledger = consensus.ledger();
    let own = consensus.own().region;
    let mut index = consensus.view().applied.map_or(0, |id| id.index);
    let resident = || {
        let missing = || WorldError::Prepared("the kernel does not say VmRSS".to_owned());
        resident_kib(std::process::id()).ok_or_else(missing)
    };
    let before = resident()?;
    for first in (0..LIVE).step_by(AT_ONCE) {
        let mut batch = BatchBuilder::default();
        let revocations = (first..).take(AT_ONCE).map(|n| living(own, n.into()));
        consensus.draft(revocations).iter().for_each(|proposal| {
            batch.push(proposal);
        });
        index += 1;
        ledger.apply(index, &batch.finish());
    }
    let after = resident()?;
    drop(ledger);
    Ok(after.saturating_sub(before) as f64 / 1_024.0)
}
