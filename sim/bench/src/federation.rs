//! `exequatur-bench federation`: three regions with a node each. A client revokes tokens of the first region,
//! and introspects them in the others. Nodes and load generator share the machine's cores.

use std::time::{Duration, Instant};

use exequatur_dev::kit::wait_for;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Links, Parties, Setup},
    load::{self, Connection, Histogram, LoadError, Requests, request::Target},
    network::Place,
};
use futures_util::future::try_join_all;

use super::{
    ACTIVE, CONNECTIONS, Options, Run, TARGET, access_token, machine,
    pace::{Server, Traffic, percentiles, rates},
    report::{Series, column},
};

/// Number of simultaneous callers that revoke tokens. With `--wan` there are `CALLERS_FAR`, because
/// each of them waits for a round trip.
const CALLERS: u16 = 256;
const CALLERS_FAR: u16 = 1_024;
/// The factor by which windows are longer with `--wan`, so that each has many round trips.
const STRETCH_FAR: u32 = 15;
/// Number of tokens in a round that are revoked one at a time, while other regions introspect them.
const WATCHED: usize = 100;
/// Number of tokens of another region that are introspected in turn.
const INTROSPECTED: usize = 256;
/// Interval between two introspection requests for a revoked token.
const ASK_EVERY: Duration = Duration::from_micros(200);
/// Pause before a failed request is repeated.
const AGAIN_AFTER: Duration = Duration::from_millis(20);
/// Maximum time until a request succeeds. It is much longer than any election.
const SERVED_WITHIN: Duration = Duration::from_secs(60);

pub(super) const INACTIVE: &[u8] = b"\"active\":false";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) options: Options,
    /// Add round-trip times of a wide area network between the regions: 70, 150 and 220 ms. Needs
    /// root.
    #[arg(long)]
    wan: bool,
}

/// The times of revocations that were made one at a time.
struct Propagation {
    /// From the request until its answer.
    acknowledged: Histogram,
    /// From the answer until the last of the other regions refused the token.
    visible: Histogram,
}

impl Arguments {
    pub(super) async fn measure(&self, run: &mut Run) -> Result<(), LabError> {
        let links = if self.wan { Links::Wan(None) } else { Links::Loopback };
        let mut labs = run.start(&Setup { regions: 3, links, ..Setup::default() }).await?;
        // Otherwise each revocation would first travel to the leader.
        labs.iter().try_for_each(make_first_node_lead)?;
        machine::measure_idle(run, &labs).await?;
        measure_foreign_introspection(run, &labs).await?;

        eprintln!("revocations, one at a time");
        let watch = async |lab: &mut DrillLab| watch(lab, &run.tokens(lab, WATCHED).await?).await;
        let rounds = run.pace.alternate(&mut labs, watch).await?;
        let ms = |times: &Histogram, percent| times.percentile(percent) as f64 / 1_000.0;
        run.report
            .add("acknowledged_p50_ms", &column(&rounds, |round| ms(&round.acknowledged, 50)));
        run.report.add("visible_p99_ms", &column(&rounds, |round| ms(&round.visible, 99)));

        self.measure_revocations(run, &labs).await?;

        let rounds = run.pace.alternate(&mut labs, fail_over).await?;
        let longest = |times: Series| vec![times.into_iter().fold(0.0, f64::max)];
        run.report.add("failover_s", &rounds.into_iter().map(longest).collect::<Vec<_>>());

        drop(labs);
        super::signals::measure(run, links).await
    }

    /// Measures many revocations at once, each of another token.
    async fn measure_revocations(&self, run: &mut Run, labs: &[DrillLab]) -> Result<(), LabError> {
        let (pace, connections) = if self.wan {
            (run.pace.stretch(STRETCH_FAR), CALLERS_FAR)
        } else {
            (run.pace, CALLERS)
        };
        let prepare = async |count| {
            let mut all = Vec::new();
            for lab in labs {
                let tokens = run.tokens(lab, count).await?;
                let each = tokens.iter().map(|token| run.parties.client.revoke(TARGET.host, token));
                all.push(Requests::Once(each.collect()));
            }
            Ok(all)
        };
        let traffic = Traffic { row: "http_per_s", connections, expected: "" };
        let windows = pace.windows(traffic, &Server::in_each(labs, 0)?, prepare).await?;
        run.report.add(traffic.row, &rates(&windows));
        run.report.add("http_p99_ms", &column(&percentiles(&windows, 99), |us| us / 1_000.0));
        Ok(())
    }
}

pub(super) fn make_first_node_lead(lab: &DrillLab) -> Result<(), LabError> {
    Ok(wait_for("the first node to lead", || -> Result<(), LabError> {
        if lab.leader(None)? == 0 {
            return Ok(());
        }
        // Shortly after an election, the transfer is refused.
        lab.node(0).run(&["node", "drain", "--leadership-only", "--to", lab.id(0)])?;
        Err("another node leads".into())
    })?)
}

/// Measures how fast the second region introspects tokens of the first.
async fn measure_foreign_introspection(run: &mut Run, labs: &[DrillLab]) -> Result<(), LabError> {
    let mut requests = Vec::new();
    for lab in labs {
        let tokens = run.tokens(lab, INTROSPECTED).await?;
        let each = tokens.iter().map(|token| run.parties.client.introspect(lab.host(1), token));
        let each: Vec<_> = each.collect();
        // The region must first learn of the signing key, and of the age of its view.
        for request in each.iter().take(1) {
            ask_until_served(&lab.public(1), request).await?;
        }
        requests.push(Requests::Cycle(each.into()));
    }
    let row = "introspection_foreign_per_s";
    let traffic = Traffic { row, connections: CONNECTIONS, expected: ACTIVE };
    let servers = Server::in_each(labs, 1)?;
    let windows = run.pace.windows(traffic, &servers, async |_| Ok(requests.clone())).await?;
    run.report.add(row, &rates(&windows));
    Ok(())
}

/// Revokes tokens one after the other, while the other regions introspect them.
async fn watch(lab: &DrillLab, tokens: &[String]) -> Result<Propagation, LabError> {
    let mut times = Propagation { acknowledged: Histogram::new()?, visible: Histogram::new()? };
    let mut observer = Observer::open(lab).await?;
    for token in tokens {
        let request = lab.parties.client.revoke(TARGET.host, token);
        let (answered, refused) = observer.end(&request, token).await?;
        times.acknowledged.record(answered);
        times.visible.record(refused.saturating_sub(answered));
    }
    Ok(times)
}

/// Connections to the first region, and to the others with their hosts.
pub(super) struct Observer<'l> {
    lab: &'l DrillLab,
    home: Connection,
    others: Vec<(Connection, &'l str)>,
}

impl<'l> Observer<'l> {
    pub(super) async fn open(lab: &'l DrillLab) -> Result<Self, LabError> {
        let mut others = Vec::new();
        for node in 1..lab.len() {
            others.push((Connection::open(&lab.public(node)).await?, lab.host(node)));
        }
        Ok(Self { lab, home: Connection::open(&lab.public(0)).await?, others })
    }

    /// Sends the first region a request that ends a token. Returns the times until its answer, and
    /// until the last of the other regions refuses the token.
    pub(super) async fn end(
        &mut self,
        request: &[u8],
        token: &str,
    ) -> Result<(Duration, Duration), LabError> {
        let client = &self.lab.parties.client;
        let started = Instant::now();
        let revoking = async {
            self.home.exchange(request).await?;
            Ok::<_, LoadError>(started.elapsed())
        };
        let watching = self.others.iter_mut().map(|(connection, host)| async {
            let question = client.introspect(host, token);
            while !load::contains(connection.exchange(&question).await?, INACTIVE) {
                tokio::time::sleep(ASK_EVERY).await;
            }
            Ok(started.elapsed())
        });
        let both = async { tokio::try_join!(revoking, try_join_all(watching)) };
        let both = tokio::time::timeout(SERVED_WITHIN, both).await;
        let (answered, refused) = both.map_err(|_| "a region still accepts a revoked token")??;
        Ok((answered, refused.into_iter().max().unwrap_or(answered)))
    }
}

/// Kills the leader, and starts it again. Returns the seconds from its death until another region
/// has acknowledged a revocation.
async fn fail_over(lab: &mut DrillLab) -> Result<f64, LabError> {
    let Parties { provider, client } = lab.parties.clone();
    let leader = lab.leader(None)?;
    let other = (leader + 1) % lab.len();
    let place = lab.public(other);
    let host = lab.host(other);
    let exchange = client.exchange(&Target { host, ..TARGET }, &provider.mint(lab.name(other))?);
    let token = access_token(&ask_until_served(&place, &exchange).await?)?;
    let revocation = client.revoke(host, &token);
    let killed = Instant::now();
    lab.kill(leader);
    ask_until_served(&place, &revocation).await?;
    let seconds = killed.elapsed().as_secs_f64();
    eprintln!("failover: a revocation was acknowledged after {seconds:.2} s");
    lab.start(leader)?;
    lab.ready(leader).await?;
    Ok(seconds)
}

/// Repeats a request until its response has status 200.
pub(super) async fn ask_until_served(place: &Place, request: &[u8]) -> Result<Vec<u8>, LoadError> {
    let started = Instant::now();
    loop {
        match load::ask(place, request).await {
            Err(_) if started.elapsed() < SERVED_WITHIN => tokio::time::sleep(AGAIN_AFTER).await,
            answer => return answer,
        }
    }
}
