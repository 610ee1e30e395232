//! One run of `bench overload`: measures how much of the node's throughput remains for its clients
//! while other clients misuse it. Windows with and without the misuse alternate, with the same
//! load, so that the ratio does not depend on the speed of the machine.

use std::{cell::Cell, collections::VecDeque, convert::Infallible, time::Duration};

use exequatur_platform::clock::{Clock as _, SystemClock};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde::Serialize;
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    task::JoinSet,
    time::{Instant, interval, interval_at},
};

use super::{
    driven::Binaries,
    error::RunError,
    exchange::{Plan, until_interrupted},
    issuer::GlobalIssuer,
    load::{self, Connection, Load, LoadError, Measured, Requests},
    region::{Keys, Parties},
    report::{median, number, rounded},
    request::get,
    rows::{Generator, PAIRS, Server},
    site::{warn_if_busy, write_region},
};

/// Number of connections that send the head of a request, but no body.
const HEADS: u32 = 2_000;
/// The time after which a connection is replaced by a new one: as long as the node waits for a
/// body.
const HEAD_LIFETIME: Duration = Duration::from_secs(10);
/// Number of junk tokens per second, half of them for each endpoint.
const JUNK_PER_SECOND: u32 = 1_000;
/// Number of connections that send junk tokens. There are many, so that slow responses do not lower
/// the rate.
const JUNK_CONNECTIONS: u32 = 50;
/// Number of different junk tokens, which are sent in turn.
const JUNK_TOKENS: usize = 500;
/// The metric that counts the durable audit records.
const RECORDS: &str = "exequatur_audit_records_total ";

/// The results of a run, in the order of the JSON members.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Report {
    /// Responses per second while bodies are missing, divided by those without the misuse, for the
    /// path that loses more.
    bodies_ratio: f64,
    /// The same ratio while junk tokens arrive.
    junk_ratio: f64,
    /// Audit records for each 1,000 junk tokens.
    records_per_1000_junk: f64,
}

#[derive(Clone, Copy, Debug)]
enum Misuse {
    Bodies,
    Junk,
}

struct Stage<'a> {
    node: Server<'a>,
    /// The load of the clients, by path.
    loads: [(&'static str, Load); 2],
    junk: Vec<Vec<u8>>,
    junk_sent: Cell<u64>,
}

/// Runs the plan. Progress goes to standard error.
pub(crate) fn run(plan: &Plan) -> Result<Report, RunError> {
    until_interrupted(measure(plan))
}

async fn measure(plan: &Plan) -> Result<Report, RunError> {
    warn_if_busy().await;
    let binaries = Binaries::product()?;
    let directory = binaries.directory(plan.keep_dir)?;
    let (parties, untrusted) = (Parties::generate()?, GlobalIssuer::start()?);
    let region = write_region(directory.path(), "region", Keys::Software, &parties)?;
    region.init(&binaries.exequatur)?;
    let mut program = region.start(&binaries.exequatur)?;
    program.ready(region.operations()).await?;

    let node = Server::node(&region, &program);
    let introspect = Generator::without_floor(plan, &parties).short().introspections(&node).await?;
    let introspect = Load { counts_refusals: true, ..introspect };
    let key_set = Requests::Cycle([get(node.target.host, "/jwks")].into());
    let jwks = Load { requests: key_set, expected: "\"keys\":", ..introspect.clone() };
    let mut junk = Vec::new();
    for _ in 0..JUNK_TOKENS {
        let token = untrusted.mint(SystemClock::start().now())?;
        junk.push(parties.by_secret.exchange(&node.target, &token));
        junk.push(parties.resource_server.introspect(node.target.host, &token));
    }
    let loads = [("/jwks", jwks), ("/introspect", introspect)];
    let stage = Stage { node, loads, junk, junk_sent: Cell::new(0) };

    let mut awake = JoinSet::new();
    awake.spawn(stay_awake());
    let bodies_ratio = stage.ratio(Misuse::Bodies).await?;
    let records = async || {
        let answer = load::ask(region.operations(), &get("localhost", "/metrics")).await;
        let records = answer.and_then(|text| records(&text));
        records.map_err(|cause| RunError::window("records", cause, &program))
    };
    let before = records().await?;
    let junk_ratio = stage.ratio(Misuse::Junk).await?;
    let written = records().await? - before;
    let sent = stage.junk_sent.get();
    eprintln!("{written} audit records for {sent} junk tokens");
    let records_per_1000_junk = rounded(1_000.0 * number(written) / number(sent.max(1)));
    Ok(Report { bodies_ratio, junk_ratio, records_per_1000_junk })
}

impl Stage<'_> {
    /// Returns the ratio of the path that loses more.
    async fn ratio(&self, misuse: Misuse) -> Result<f64, RunError> {
        let mut lowest = f64::INFINITY;
        for (path, load) in &self.loads {
            let failed = |cause| RunError::window(path, cause, self.node.program);
            let mut ratios = Vec::new();
            for _ in 0..PAIRS {
                let quiet = load::run(load).await.map_err(failed)?.per_second;
                let measured = self.during(misuse, load).await.map_err(failed)?;
                let Measured { per_second, refused, .. } = measured;
                eprintln!("{path}: {quiet}/s; {misuse:?}: {per_second}/s, {refused} refused");
                ratios.push(number(per_second) / number(quiet.max(1)));
            }
            lowest = lowest.min(median(ratios));
        }
        Ok(rounded(lowest))
    }

    /// Measures a window during the misuse. Its connections are opened before the window and closed
    /// before the next one, because this happens once and takes as long as a window.
    async fn during(&self, misuse: Misuse, load: &Load) -> Result<Measured, LoadError> {
        let measured = match misuse {
            Misuse::Bodies => {
                let mut heads = VecDeque::new();
                for _ in 0..HEADS {
                    heads.push_back(self.send_head().await?);
                }
                self.wait_for_node().await?;
                beside(self.replace(heads), load).await
            }
            Misuse::Junk => {
                let mut clients = FuturesUnordered::new();
                for client in 0..JUNK_CONNECTIONS {
                    clients
                        .push(self.send_junk(client, Connection::open(self.node.address).await?));
                }
                self.wait_for_node().await?;
                beside(async move { clients.next().await.unwrap_or(Err(LoadError::RanOut)) }, load)
                    .await
            }
        };
        self.wait_for_node().await?;
        measured
    }

    /// Waits until the node has answered on a new connection. It has then seen all earlier ones.
    async fn wait_for_node(&self) -> Result<(), LoadError> {
        load::ask(self.node.address, &get(self.node.target.host, "/jwks")).await.map(drop)
    }

    async fn send_head(&self) -> Result<TcpStream, LoadError> {
        let mut stream = TcpStream::connect(self.node.address).await?;
        let head = format!(
            "POST /token HTTP/1.1\r\nHost: {}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: 1000\r\n\r\n",
            self.node.target.host
        );
        stream.write_all(head.as_bytes()).await?;
        Ok(stream)
    }

    /// Repeatedly replaces the oldest connection by a new one.
    async fn replace(&self, mut heads: VecDeque<TcpStream>) -> Result<Infallible, LoadError> {
        let mut next = interval(HEAD_LIFETIME / HEADS);
        loop {
            next.tick().await;
            drop(heads.pop_front());
            heads.push_back(self.send_head().await?);
        }
    }

    async fn send_junk(
        &self,
        client: u32,
        mut connection: Connection,
    ) -> Result<Infallible, LoadError> {
        let pause = Duration::from_secs(1) / JUNK_PER_SECOND;
        let mut next = interval_at(Instant::now() + pause * client, pause * JUNK_CONNECTIONS);
        loop {
            for request in &self.junk {
                next.tick().await;
                self.junk_sent.set(self.junk_sent.get() + 1);
                match connection.exchange(request).await {
                    Ok(_) | Err(LoadError::Status { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
    }
}

/// Keeps the load generator from sleeping. On loopback, the node pays for waking it with each
/// response, and in a virtual machine this cost depends on the generator's timers.
async fn stay_awake() -> Infallible {
    loop {
        tokio::task::yield_now().await;
    }
}

/// Measures a window during the misuse, which must not end before the window.
async fn beside(
    misuse: impl Future<Output = Result<Infallible, LoadError>>,
    load: &Load,
) -> Result<Measured, LoadError> {
    tokio::select! {
        measured = load::run(load) => measured,
        ended = misuse => ended.map(|never| match never {}),
    }
}

/// Reads the number of audit records from the node's metrics.
fn records(metrics: &[u8]) -> Result<u64, LoadError> {
    let metrics = String::from_utf8_lossy(metrics);
    let number = metrics.lines().find_map(|line| line.strip_prefix(RECORDS)?.parse().ok());
    number.ok_or(LoadError::Unexpected { expected: RECORDS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_has_exactly_the_agreed_members_in_their_order() {
        let report = Report { bodies_ratio: 0.98, junk_ratio: 0.95, records_per_1000_junk: 1.5 };
        let expected = "{\"bodies_ratio\":0.98,\"junk_ratio\":0.95,\"records_per_1000_junk\":1.5}";
        assert_eq!(serde_json::to_string(&report).unwrap(), expected);
    }

    #[test]
    fn the_number_of_records_is_read_from_the_metrics() {
        let metrics = b"# TYPE exequatur_audit_records counter\nexequatur_audit_records_total 17\n";
        assert_eq!(records(metrics).unwrap(), 17);
        assert!(records(b"exequatur_audit_records_total x\n").is_err());
    }
}
