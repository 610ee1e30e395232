//! The load of a gateway, on the connections of the laboratory's generator.
//!
//! [`load::run`](exequatur_lab::load::run) sends requests in turn, and reads a sample of the bodies.
//! But an order favours or defeats a cache, and the result of a check is in its header. So users are
//! picked at random here, and the header of every answer is read.

use std::{
    cell::{Cell, OnceCell, RefCell},
    time::{Duration, Instant},
};

use exequatur_dev::kit::PATIENCE;
use exequatur_lab::{
    LabError,
    load::{Connection, Histogram, LoadError},
    network::Place,
};
use futures_util::future::{join_all, try_join_all};
use tokio::time::{sleep, sleep_until, timeout};

use crate::{
    CONNECTIONS,
    pace::{Pace, in_turn},
    report::Series,
};

/// The answer that lets a request pass.
pub(super) const ALLOWED: Expected = Expected { status: "200", header: "exequatur-subject" };
/// The time after which a request has failed. [`LoadError::Late`] names the same.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The pause before a user's first check is repeated, if the server had no room for it.
const RETRY: Duration = Duration::from_millis(100);
/// At a fixed pace, a connection carries at least this number of requests a second, so that no server
/// closes it as idle.
const PER_CONNECTION_MIN: u32 = 5;

/// What every answer must have.
#[derive(Clone, Copy)]
pub(super) struct Expected {
    pub(super) status: &'static str,
    /// The name of a header with a value.
    pub(super) header: &'static str,
}

/// The requests that did not get the expected answer.
#[derive(Default)]
pub(super) struct Failures {
    count: Cell<u64>,
    first: OnceCell<String>,
}

/// A server, and the users about whom it is asked.
#[derive(Clone)]
pub(super) struct Checks<'a> {
    pub(super) place: Place,
    /// One request for each user. There is at least one.
    pub(super) requests: &'a [Vec<u8>],
    pub(super) expected: Expected,
    pub(super) failures: &'a Failures,
}

/// The windows of one server.
pub(super) struct Throughput {
    /// The answers per second of each window.
    pub(super) rates: Series,
    /// The latencies of all windows.
    pub(super) latencies: Histogram,
    /// The number of all answers, also of those outside the windows. Costs are divided by it.
    pub(super) answers: u64,
}

impl Failures {
    pub(super) fn count(&self) -> u64 {
        self.count.get()
    }

    pub(super) fn require_none(&self) -> Result<(), LabError> {
        let Some(first) = self.first.get() else { return Ok(()) };
        Err(format!("{} requests have failed, expected none. The first: {first}", self.count())
            .into())
    }

    fn note(&self, error: &LoadError) {
        self.count.set(self.count() + 1);
        self.first.get_or_init(|| error.to_string());
    }
}

impl Throughput {
    fn new() -> Result<Self, LabError> {
        Ok(Self { rates: Series::new(), latencies: Histogram::new()?, answers: 0 })
    }

    /// Returns a percentile of the latencies, in microseconds.
    pub(super) fn percentile(&self, percent: u32) -> f64 {
        self.latencies.percentile(percent) as f64
    }
}

impl Checks<'_> {
    /// Waits until the server allows the first user. Refusals until then are no failures.
    pub(super) async fn wait_until_served(&self) -> Result<(), LabError> {
        let request = self.requests.first().ok_or("there is no user")?;
        self.insist(None, request, &Failures::default()).await.map(drop)
    }

    /// Has each user checked once, and returns the seconds that this took.
    pub(super) async fn pass(&self) -> Result<f64, LabError> {
        let started = Instant::now();
        self.collect(|_| ()).await?;
        Ok(started.elapsed().as_secs_f64())
    }

    /// Has each user checked once, and returns what `read` finds in the answers, in any order.
    pub(super) async fn collect<T>(&self, read: impl Fn(&[u8]) -> T) -> Result<Vec<T>, LabError> {
        let started = Instant::now();
        let next = &Cell::new(0_usize);
        let read = &read;
        let client = move |_| async move {
            let mut kept = None;
            let mut values = Vec::new();
            while let Some(request) = self.requests.get(next.replace(next.get() + 1)) {
                let connection = self.insist(kept.take(), request, self.failures).await?;
                values.push(read(connection.response()));
                kept = Some(connection);
            }
            Ok::<_, LabError>(values)
        };
        let values = try_join_all((0..CONNECTIONS).map(client)).await?;
        eprintln!("a pass over {} users: {:.1?}", self.requests.len(), started.elapsed());
        Ok(values.into_iter().flatten().collect())
    }

    /// Checks random users at a fixed pace, until `is_over` holds for the time since the start. Returns
    /// the latencies.
    pub(super) async fn paced(
        &self,
        per_second: u32,
        connections_max: u32,
        is_over: impl Fn(Duration) -> bool,
    ) -> Result<Histogram, LabError> {
        let per_second = per_second.max(1);
        let mut connections = Vec::new();
        for _ in 0..(per_second / PER_CONNECTION_MIN).clamp(1, connections_max) {
            connections.push(Connection::open(&self.place).await?);
        }
        let latencies = RefCell::new(Histogram::new()?);
        let recorded = &latencies;
        let next = &Cell::new(0_u32);
        let is_over = &is_over;
        let begins = Instant::now();
        let client = move |connection: Connection| async move {
            let mut kept = Some(connection);
            loop {
                let offset = Duration::from_secs(next.replace(next.get() + 1).into()) / per_second;
                if is_over(offset.max(begins.elapsed())) {
                    break;
                }
                // A request that had to wait for a connection counts from the time when it was due,
                // so that a stall counts in full. The delay of the timer is not the server's.
                let mut since = begins + offset;
                if Instant::now() < since {
                    sleep_until(since.into()).await;
                    since = Instant::now();
                }
                kept = self.ask_about_anyone(kept.take()).await;
                if kept.is_some() {
                    recorded.borrow_mut().record(since.elapsed());
                }
            }
        };
        join_all(connections.into_iter().map(client)).await;
        Ok(latencies.into_inner())
    }

    /// Checks random users for one window, as fast as the server answers. Returns the latencies in the
    /// window, and the number of all answers.
    async fn window(&self, pace: Pace) -> Result<(Histogram, u64), LabError> {
        let latencies = RefCell::new(Histogram::new()?);
        let recorded = &latencies;
        let begins = Instant::now() + pace.warm_up;
        let ends = begins + pace.window;
        let client = move |_| async move {
            let mut kept = None;
            let mut answers = 0_u64;
            let mut sent = Instant::now();
            while sent < ends {
                kept = self.ask_about_anyone(kept.take()).await;
                let answered = Instant::now();
                answers += u64::from(kept.is_some());
                if kept.is_some() && (begins..ends).contains(&answered) {
                    recorded.borrow_mut().record(answered - sent);
                }
                sent = answered;
            }
            answers
        };
        let answers: u64 = join_all((0..CONNECTIONS).map(client)).await.into_iter().sum();
        Ok((latencies.into_inner(), answers))
    }

    /// Checks a random user. Returns the connection, or `None` after a failure.
    async fn ask_about_anyone(&self, kept: Option<Connection>) -> Option<Connection> {
        let user: usize = rand::random_range(0..self.requests.len());
        let asked = self.ask(kept, self.requests.get(user)?).await;
        asked.inspect_err(|error| self.failures.note(error)).ok()
    }

    /// Repeats a request while the server has no room for it, and counts each refusal.
    async fn insist(
        &self,
        mut kept: Option<Connection>,
        request: &[u8],
        failures: &Failures,
    ) -> Result<Connection, LabError> {
        let started = Instant::now();
        loop {
            match self.ask(kept.take(), request).await {
                Ok(connection) => return Ok(connection),
                Err(error @ LoadError::Status { status: 503, .. })
                    if started.elapsed() < PATIENCE =>
                {
                    failures.note(&error);
                    sleep(RETRY).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Sends a request, and verifies its answer. Returns the connection, which has that answer.
    async fn ask(&self, kept: Option<Connection>, request: &[u8]) -> Result<Connection, LoadError> {
        let mut connection = match kept {
            Some(connection) => connection,
            None => Connection::open(&self.place).await?,
        };
        timeout(ANSWER_WITHIN, connection.exchange(request))
            .await
            .map_err(|_| LoadError::Late)??;
        if self.expected.matches(connection.response()) {
            Ok(connection)
        } else {
            Err(LoadError::Unexpected { expected: self.expected.header })
        }
    }
}

impl Expected {
    fn matches(self, response: &[u8]) -> bool {
        let status = response.strip_prefix(b"HTTP/1.1 ").unwrap_or_default();
        status.starts_with(self.status.as_bytes())
            && header(response, self.header).is_some_and(|value| !value.is_empty())
    }
}

/// Returns the value of a header of a response.
pub(super) fn header<'a>(response: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let lines = response.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.take_while(|line| !line.is_empty()).find_map(|line| {
        let (found, rest) = line.split_at_checked(name.len())?;
        let value = rest.strip_prefix(b":")?;
        found.eq_ignore_ascii_case(name.as_bytes()).then_some(value.trim_ascii())
    })
}

/// Measures windows of all servers in turn. The first round is a trial, and does not count.
pub(super) async fn alternate(
    pace: Pace,
    servers: &[Checks<'_>],
) -> Result<Vec<Throughput>, LabError> {
    eprintln!("{} rounds of {} windows", pace.rounds, servers.len());
    let mut all = servers.iter().map(|_| Throughput::new()).collect::<Result<Vec<_>, _>>()?;
    for round in 0..=pace.rounds {
        for (checks, throughput) in in_turn(round, servers.iter().zip(&mut all)) {
            let (latencies, answers) = checks.window(pace).await?;
            throughput.answers += answers;
            if round > 0 {
                throughput.rates.push(latencies.total() as f64 / pace.window.as_secs_f64());
                throughput.latencies.merge(&latencies);
            }
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_counts_only_with_its_status_and_a_value_in_its_header() {
        assert!(ALLOWED.matches(b"HTTP/1.1 200 OK\r\nExequatur-Subject: ada\r\n\r\n"));
        for wrong in [
            "HTTP/1.1 202 Accepted\r\nexequatur-subject: ada\r\n\r\n",
            "HTTP/1.1 200 OK\r\nexequatur-subject: \r\n\r\n",
            "HTTP/1.1 200 OK\r\nexequatur-subjects: ada\r\n\r\n",
            "HTTP/1.1 200 OK\r\n\r\nexequatur-subject: ada\r\n",
        ] {
            assert!(!ALLOWED.matches(wrong.as_bytes()), "{wrong}");
        }
    }
}
