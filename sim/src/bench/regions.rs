//! One run of `bench federation`: three regions as processes on loopback, each with its log and its
//! database on the disk of the build. A client revokes tokens of one region, and introspects them
//! in the others. `--wan` adds the round-trip times of real regions.

use std::{
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_verify::status_list::{LIST_SIZE, ListId, Marks, Publication, StatusArray};
use serde::Serialize;
use tokio::net::TcpStream;

use super::{
    SECONDS_MAX,
    driven::{Binaries, Driven},
    error::RunError,
    federation::{Federation, Parties},
    histogram::Histogram,
    issuer::GlobalIssuer,
    load::{self, Connection, Load, LoadError, Requests},
    network::Network,
    report::{mib, number, rounded},
    request::{SecretClient, Target},
    wan::Wan,
};
use crate::services::RESOURCE;

/// Number of simultaneous callers that revoke tokens. With `--wan` there are `CALLERS_FAR`, because
/// each of them waits for a round trip.
const CALLERS: usize = 256;
const CALLERS_FAR: usize = 1_024;
/// Number of tokens that are revoked one at a time, while the other regions introspect them.
const WATCHED: usize = 200;
/// Number of tokens of another region that are introspected in turn.
const ASKED: usize = 256;
/// Number of connections that introspect tokens.
const ASKERS: usize = 64;
/// Number of connections that get tokens in advance.
const FETCHERS: usize = 64;
/// Revocations per second that no window exceeds. The number of prepared tokens depends on it.
const PER_SECOND_MAX: usize = 20_000;
/// Number of lists in a million revocations. Each list has `INDEXES` revoked indexes, and there are
/// `DIGESTS` revoked digests.
const LISTS: u32 = 100;
const INDEXES: u32 = 9_000;
const DIGESTS: u32 = 100_000;
/// Time until a node is idle after its start, or after many revocations.
const CALM: Duration = Duration::from_secs(3);
/// Interval between two introspection requests for a revoked token.
const ASK_EVERY: Duration = Duration::from_micros(200);

const ACTIVE: &str = "\"active\":true";
const DEAD: &[u8] = b"\"active\":false";

/// The parameters of a run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Plan {
    /// Length of one window, in seconds.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=SECONDS_MAX))]
    seconds: u16,
    /// Add round-trip times of a wide area network between the regions: 70, 150 and 220 ms.
    #[arg(long)]
    wan: bool,
    /// Keep the files under target/bench.
    #[arg(long)]
    keep_dir: bool,
}

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Revocations per second over HTTP, each acknowledged by a majority.
    http_per_s: u64,
    /// 99th percentile of the latency of these requests.
    http_p99_ms: f64,
    /// Median round-trip time between a client and a node, or with `--wan`, between the leader and
    /// the nearest region.
    rtt_us: u64,
    /// 99th percentile of the time from an acknowledgement until all other regions refuse the
    /// token.
    visible_p99_ms: f64,
    /// Resident memory that a million revocations add to a node.
    live_million_mib: Option<f64>,
    /// Size of a snapshot with these revocations.
    snapshot_mib: Option<f64>,
    /// Time from the start of a killed node until it is ready, with these revocations.
    restart_s: Option<f64>,
    /// Time to pack and serialise a list of a million indexes, of which one in a hundred is marked.
    status_list_million_ms: Option<f64>,
    /// Introspections per second of another region's tokens.
    introspection_foreign_per_s: u64,
    /// Median time until a revocation is acknowledged, one at a time.
    acknowledged_p50_ms: f64,
}

/// The running federation, with its issuer and client.
struct Stage<'a> {
    plan: Plan,
    binaries: &'a Binaries,
    federation: &'a Federation,
    nodes: Vec<Driven>,
    client: &'a SecretClient,
    issuer: &'a GlobalIssuer,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: Plan) -> Result<Report, RunError> {
    on_stage(plan, async |stage| Box::pin(stage.measure()).await)
}

/// Starts a federation and measures it.
fn on_stage<T>(
    plan: Plan,
    measure: impl AsyncFnOnce(&mut Stage<'_>) -> Result<T, RunError>,
) -> Result<T, RunError> {
    if cfg!(debug_assertions) {
        eprintln!("warning: this build is not optimised, so the results are not meaningful");
    }
    let binaries = Binaries::find()?;
    let directory = binaries.directory(plan.keep_dir)?;
    let issuer = GlobalIssuer::start()?;
    let client = SecretClient::generate("bench")?;
    let upstream = issuer.issuer();
    let parties = Parties { upstream, client: &client, regions: 3, hsm: false, stand_in: false };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let federation = Federation::form(directory.path(), &binaries.exequatur, parties)?;
    let wan = if plan.wan {
        let peer = |node| (Network::default(), federation.peer(node));
        Some(Wan::start(federation.len(), peer, None)?)
    } else {
        None
    };
    if let Some(wan) = &wan {
        federation.reroute(&wan.routes)?;
    }
    runtime.block_on(async {
        let mut stage = Stage {
            plan,
            binaries: &binaries,
            federation: &federation,
            nodes: Driven::start_all(&binaries, &federation)?,
            client: &client,
            issuer: &issuer,
        };
        measure(&mut stage).await
    })
}

impl Stage<'_> {
    async fn measure(&mut self) -> Result<Report, RunError> {
        let mut report = Report::default();
        self.ready().await?;
        if !self.plan.wan {
            self.a_million(&mut report).await?;
            report.status_list_million_ms = Some(status_list()?);
        }
        // The client's node must lead. Otherwise each revocation would first travel to the leader,
        // and the measured time would include this distance too.
        self.lead().await?;
        report.rtt_us = self.round_trip().await?;

        let seconds = usize::from(self.plan.seconds) + 1;
        let tokens = self.tokens(seconds * PER_SECOND_MAX / 4).await?;
        let (asked, tokens) = tokens.split_at(ASKED.min(tokens.len()));
        let (watched, tokens) = tokens.split_at(WATCHED.min(tokens.len()));
        report.introspection_foreign_per_s = self.foreign(asked).await?;
        eprintln!("introspection abroad: {} a second", report.introspection_foreign_per_s);
        let (acknowledged, visible) = self.watch(watched).await?;
        report.acknowledged_p50_ms = milliseconds(acknowledged.percentile(50));
        report.visible_p99_ms = milliseconds(visible.percentile(99));
        eprintln!(
            "one at a time: acknowledged p50 {} µs, p99 {} µs; then visible everywhere p50 {} µs, \
             p99 {} µs",
            acknowledged.percentile(50),
            acknowledged.percentile(99),
            visible.percentile(50),
            visible.percentile(99)
        );
        let measured = self.revoke(tokens).await?;
        report.http_per_s = measured.per_second;
        report.http_p99_ms = milliseconds(measured.latencies.percentile(99));
        eprintln!(
            "revocations over HTTP: {} a second, p50 {} µs, p99 {} µs",
            measured.per_second,
            measured.latencies.percentile(50),
            measured.latencies.percentile(99)
        );
        Ok(report)
    }

    async fn ready(&mut self) -> Result<(), RunError> {
        for (number, node) in self.nodes.iter_mut().enumerate() {
            node.program.ready(self.federation.operations(number)).await?;
        }
        Ok(())
    }

    /// Makes the first region's node lead.
    async fn lead(&self) -> Result<(), RunError> {
        while self.federation.leader()? != 0 {
            // Shortly after an election, the transfer is refused.
            let _early =
                self.federation.run(0, &["cluster", "transfer-leader", self.federation.id(0)]);
            tokio::time::sleep(CALM / 10).await;
        }
        Ok(())
    }

    async fn a_million(&mut self, report: &mut Report) -> Result<(), RunError> {
        tokio::time::sleep(CALM).await;
        let resident = |nodes: &[Driven]| {
            nodes.iter().map(|node| node.program.resident_kib()).collect::<Result<Vec<_>, _>>()
        };
        let before = resident(&self.nodes)?;
        if let Some(first) = self.nodes.first_mut() {
            first.decide(&format!("scatter {LISTS} {INDEXES}"))?;
            first.decide(&format!("sessions 0 {DIGESTS}"))?;
        }
        for node in 0..self.federation.len() {
            self.federation.run(node, &["cluster", "snapshot"])?;
        }
        tokio::time::sleep(CALM).await;
        let after = resident(&self.nodes)?;
        let added = after.iter().zip(&before).map(|(after, before)| after.saturating_sub(*before));
        report.live_million_mib = Some(mib(added.max().unwrap_or_default()));
        let newest = newest_snapshot(&self.federation.directory(1).join("cluster/snapshots"))?;
        report.snapshot_mib = Some(mib(newest / 1_024));

        let Some(restarted) = self.nodes.get_mut(1) else { return Ok(()) };
        restarted.program.kill();
        *restarted = Driven::start(self.binaries, self.federation, 1)?;
        let took = restarted.program.ready(self.federation.operations(1)).await?;
        report.restart_s = Some(rounded(took.as_secs_f64()));
        eprintln!(
            "a million revocations: {:.1} MiB more, snapshot {:.1} MiB, restart {:.2} s",
            report.live_million_mib.unwrap_or_default(),
            report.snapshot_mib.unwrap_or_default(),
            took.as_secs_f64()
        );
        Ok(())
    }

    /// Returns the round-trip time in microseconds: the median time to open a connection, or with
    /// `--wan`, the emulated time to the nearest region.
    async fn round_trip(&self) -> Result<u64, RunError> {
        if self.plan.wan {
            let nearest = super::wan::ROUND_TRIPS_MS.iter().filter(|((one, _), _)| *one == 0);
            let nearest = nearest.map(|(_, round_trip)| *round_trip).min();
            return Ok(nearest.unwrap_or_default() * 1_000);
        }
        let mut times = Histogram::new()?;
        for _ in 0..WATCHED {
            let started = Instant::now();
            let _connection = TcpStream::connect(self.federation.peer(1)).await?;
            times.record(started.elapsed());
        }
        Ok(times.percentile(50))
    }

    /// Gets tokens of the first region, all for the same login.
    async fn tokens(&self, count: usize) -> Result<Vec<String>, RunError> {
        let subject = self.issuer.mint(SystemClock::start().now())?;
        let (address, host) = self.host(0);
        let target = Target { host: &host, issuer: "", resource: RESOURCE };
        let request = [self.client.exchange(&target, &subject)].into();
        let each = count.div_ceil(FETCHERS);
        let answers = load::gather_answers(address, &request, FETCHERS, each).await?;
        let token = |answer: Vec<u8>| {
            let answer: serde_json::Value = serde_json::from_slice(&answer).unwrap_or_default();
            answer.get("access_token").and_then(serde_json::Value::as_str).map(str::to_owned)
        };
        Ok(answers.into_iter().filter_map(token).collect())
    }

    /// Returns the rate at which the second region introspects tokens of the first.
    async fn foreign(&self, tokens: &[String]) -> Result<u64, RunError> {
        let (address, host) = self.host(1);
        let requests: Vec<_> = tokens.iter().map(|t| self.client.introspect(&host, t)).collect();
        // The region must first learn of the signing key, and of the age of its view.
        let first = requests.first().cloned().unwrap_or_default();
        let started = Instant::now();
        while let Err(error) = load::ask(address, &first).await {
            if started.elapsed() > CALM * 10 {
                return Err(error.into());
            }
            tokio::time::sleep(CALM / 30).await;
        }
        let requests = Requests::Cycle(requests.into());
        Ok(load::run(&self.load(address, ASKERS, requests, ACTIVE)).await?.per_second)
    }

    /// Revokes tokens one after the other, while the other regions introspect them. Returns the
    /// times until the acknowledgements, and the times from then until the last of the other
    /// regions refused the token.
    async fn watch(&self, tokens: &[String]) -> Result<(Histogram, Histogram), RunError> {
        let (mut acknowledged, mut visible) = (Histogram::new()?, Histogram::new()?);
        let (address, host) = self.host(0);
        let mut client = Connection::open(address).await?;
        let mut watchers = Vec::new();
        for node in 1..self.federation.len() {
            let (address, host) = self.host(node);
            watchers.push((Connection::open(address).await?, host));
        }
        for token in tokens {
            let revoking = async {
                let started = Instant::now();
                client.exchange(&self.client.revoke(&host, token)).await?;
                Ok::<_, LoadError>((Instant::now(), started.elapsed()))
            };
            let watching = watchers.iter_mut().map(|(connection, host)| {
                let question = self.client.introspect(host, token);
                async move {
                    while !load::holds(connection.exchange(&question).await?, DEAD) {
                        tokio::time::sleep(ASK_EVERY).await;
                    }
                    Ok::<_, LoadError>(Instant::now())
                }
            });
            let (revoked, refused) = tokio::join!(revoking, join_all(watching));
            let (at, took) = revoked?;
            let refused = refused.into_iter().collect::<Result<Vec<Instant>, _>>()?;
            acknowledged.record(took);
            let last = refused.into_iter().max().unwrap_or(at);
            visible.record(last.saturating_duration_since(at));
        }
        Ok((acknowledged, visible))
    }

    async fn revoke(&self, tokens: &[String]) -> Result<load::Measured, RunError> {
        let (address, host) = self.host(0);
        let requests: Vec<_> = tokens.iter().map(|t| self.client.revoke(&host, t)).collect();
        let callers = if self.plan.wan { CALLERS_FAR } else { CALLERS };
        let requests = Requests::Once(requests.into());
        Ok(load::run(&self.load(address, callers, requests, "")).await?)
    }

    fn load(
        &self,
        address: std::net::SocketAddr,
        connections: usize,
        requests: Requests,
        expected: &'static str,
    ) -> Load {
        let window = Duration::from_secs(self.plan.seconds.into());
        let warm_up = Duration::from_millis(500);
        Load { address, connections, requests, expected, warm_up, window, counts_refusals: false }
    }

    fn host(&self, node: usize) -> (std::net::SocketAddr, String) {
        let address = self.federation.public(node);
        (address, format!("localhost:{}", address.port()))
    }
}

/// Runs all futures at the same time.
async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    futures_util::future::join_all(futures).await
}

/// Returns the time to pack and serialise a status list for publication, without its signature.
fn status_list() -> Result<f64, RunError> {
    let mut marks = Marks::default();
    // Multiples of an odd factor reach all indexes of a list whose size is a power of two.
    (0..LIST_SIZE / 100).for_each(|n| {
        marks.add(n.wrapping_mul(0x9e37_79b1) % LIST_SIZE);
    });
    let issued = UnixTime::from_seconds(1_800_000_000);
    let ttl = Ttl::from_seconds(60);
    let (issuer, list) = ("https://eu-central.id.example", ListId::new(7));
    let expires = issued.plus(ttl);
    let mut times = Histogram::new()?;
    for _ in 0..21 {
        let started = Instant::now();
        let publication = Publication { issuer, list, issued, expires, ttl, as_of: Some(issued) };
        let payload = publication.payload(&StatusArray::of_marks(&marks));
        let written = serde_json::to_vec(&payload.map_err(io::Error::other)?);
        let written = written.map_err(io::Error::other)?;
        times.record(started.elapsed());
        std::hint::black_box(written);
    }
    eprintln!("a list of a million entries: p50 {} µs", times.percentile(50));
    Ok(milliseconds(times.percentile(50)))
}

fn newest_snapshot(directory: &Path) -> io::Result<u64> {
    let mut newest = None;
    for entry in fs::read_dir(directory)? {
        let found = entry?.metadata()?;
        newest = newest.max(Some((found.modified()?, found.len())));
    }
    Ok(newest.map_or(0, |(_, length)| length))
}

fn milliseconds(microseconds: u64) -> f64 {
    rounded(number(microseconds) / 1_000.0)
}
