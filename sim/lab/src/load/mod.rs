//! The load generator of tests, drills and benchmarks. A caller says what one turn of a client does,
//! and judges the results.
//!
//! | a caller needs | it uses |
//! |---|---|
//! | turns at fixed times, so that a stall counts in full | [`open_loop`] |
//! | one turn after the other | [`closed_loop`], or [`during`] some other work |
//! | such loops in the background | [`Tasks`] |
//! | turns that block, in the background | [`Threads`] |
//! | the capacity of a server, and its latencies at saturation | [`run`] |
//! | the responses to a fixed number of requests | [`ask`], [`collect`], [`collect_each`], [`burst`] |
//!
//! The last two rows use keep-alive HTTP/1.1 connections. Their requests are [prepared](request) as
//! bytes, so that the generator has almost no work per request.

mod engine;
mod histogram;
pub mod request;
pub mod response;

use std::{
    io,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use self::response::{ResponseError, ResponseHeader};
pub use self::{
    engine::{Pacing, SHORT_PAUSE, Tasks, Threads, closed_loop, during, open_loop},
    histogram::Histogram,
};
use crate::network::Place;

/// Maximum time to wait for a response, or for the end of a window.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// One response in this number is checked. To check every response would cost as much as to send
/// the requests.
const SAMPLE_EVERY: usize = 16;
/// Maximum number of bytes that are shown of an error response.
const SHOWN_BYTES_MAX: usize = 400;
/// Initial size of a connection's buffer. A response fits, with its header and body.
const BUFFER_BYTES: usize = 4 * 1024;

/// The parameters of a measurement with [`run`].
#[derive(Clone, Debug)]
pub struct Load {
    /// The server's listener, which speaks plain HTTP.
    pub place: Place,
    /// The number of simultaneous connections.
    pub connections: usize,
    /// The supply from which all connections take their next request.
    pub requests: Requests,
    /// A text that every response contains.
    pub expected: &'static str,
    /// The time in which requests are sent, but do not count.
    pub warm_up: Duration,
    /// The time in which requests count.
    pub window: Duration,
    /// `true` to count responses with another status than 200. Otherwise such a response ends the
    /// window.
    pub counts_refusals: bool,
}

/// Prepared requests.
#[derive(Clone, Debug)]
pub enum Requests {
    /// The requests are sent in turn, repeatedly.
    Cycle(Arc<[Vec<u8>]>),
    /// Each request is sent once. If the requests run out, the window ends early, and rates are
    /// computed from its real length.
    Once(Arc<[Vec<u8>]>),
}

/// The measurements of a window.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// Successful responses in the window, divided by its length.
    pub per_second: u64,
    /// Responses with another status than 200.
    pub refused: u64,
    /// Times from the first byte sent to the last byte received.
    pub latencies: Histogram,
}

/// The reason why a window failed, with the server's response if there was one.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The server has not answered in time, so the effect of the request is unknown.
    #[error("no response within {} s", ANSWER_WITHIN.as_secs())]
    Late,
    /// The warm-up has used up all of [`Requests::Once`].
    #[error("all prepared requests were sent before the window began: prepare more per second")]
    RanOut,
    /// The status or the end of the response cannot be determined.
    #[error(transparent)]
    Response(#[from] ResponseError),
    /// The server has refused the request.
    #[error("expected status 200, got {status}: {body}")]
    Status {
        /// Any HTTP status other than 200 and 202.
        status: u16,
        /// The beginning of the body. An error response contains no token.
        body: String,
    },
    /// The connection could not be opened, or has ended before the response did.
    #[error("the connection failed: {0}")]
    Transport(#[from] io::Error),
    /// The response has status 200, but not the expected contents. The body is not shown, because
    /// it may contain a token.
    #[error("the response has status 200 but does not contain `{expected}`")]
    Unexpected {
        /// The text of [`Load::expected`].
        expected: &'static str,
    },
}

/// Sends requests for the warm-up and the window. Each connection sends the next request as soon as
/// the previous one is answered. The first error of a connection ends all of them.
pub async fn run(load: &Load) -> Result<Measurement, LoadError> {
    let begins = Instant::now() + load.warm_up;
    let ends = begins + load.window;
    let shared =
        Arc::new(LoadState { load: load.clone(), sent: AtomicUsize::new(0), begins, ends });
    let mut connections = Tasks::default();
    for _ in 0..load.connections {
        connections.spawn(connection(Arc::clone(&shared)));
    }
    let wait = load.warm_up + load.window + ANSWER_WITHIN;
    let tallies = tokio::time::timeout(wait, gather(&mut connections));
    let Tally { latencies, last, refused } = tallies.await.map_err(|_| LoadError::Late)??;
    let sent = shared.sent.load(Ordering::Relaxed);
    let elapsed = match (&load.requests, last) {
        (Requests::Once(all), Some(last)) if sent > all.len() => last - begins,
        (Requests::Once(all), None) if sent > all.len() && Instant::now() < ends => {
            return Err(LoadError::RanOut);
        }
        _ => load.window,
    };
    let per_second = u128::from(latencies.total()) * 1_000_000 / elapsed.as_micros().max(1);
    let per_second = u64::try_from(per_second).unwrap_or(u64::MAX);
    Ok(Measurement { per_second, refused, latencies })
}

/// Sends one request on its own connection, and returns the body of the response, whose status must
/// be 200.
pub async fn ask(place: &Place, request: &[u8]) -> Result<Vec<u8>, LoadError> {
    let one = async { Connection::open(place).await?.exchange(request).await.map(<[u8]>::to_vec) };
    tokio::time::timeout(ANSWER_WITHIN, one).await.map_err(|_| LoadError::Late)?
}

/// Sends a request `count` times over several connections, and returns the bodies of the responses.
pub async fn collect(
    place: &Place,
    request: &[u8],
    connections: usize,
    count: usize,
) -> Result<Vec<Vec<u8>>, LoadError> {
    collect_each(place, &vec![request; count], connections).await
}

/// Sends each request once over several connections, and returns the bodies of the responses in the
/// order of the requests.
pub async fn collect_each(
    place: &Place,
    requests: &[impl AsRef<[u8]>],
    connections: usize,
) -> Result<Vec<Vec<u8>>, LoadError> {
    send_shares(place, requests, connections, Some(ANSWER_WITHIN)).await
}

/// Does what [`collect_each`] does, but without a timeout: a slow response to a burst is part of the
/// measurement, and no error.
pub async fn burst(
    place: &Place,
    requests: &[Vec<u8>],
    connections: usize,
) -> Result<Vec<Vec<u8>>, LoadError> {
    send_shares(place, requests, connections, None).await
}

async fn send_shares(
    place: &Place,
    requests: &[impl AsRef<[u8]>],
    connections: usize,
    answer_within: Option<Duration>,
) -> Result<Vec<Vec<u8>>, LoadError> {
    let share = requests.len().div_ceil(connections).max(1);
    let ask = async |first| {
        let mut connection = Connection::open(place).await?;
        let mut answers = Vec::new();
        for request in requests.iter().skip(first).take(share).map(AsRef::as_ref) {
            let answer = match answer_within {
                Some(limit) => tokio::time::timeout(limit, connection.exchange(request)).await,
                None => Ok(connection.exchange(request).await),
            };
            answers.push(answer.map_err(|_| LoadError::Late)??.to_vec());
        }
        Ok::<_, LoadError>(answers)
    };
    let all = try_join_all((0..requests.len()).step_by(share).map(ask)).await?;
    Ok(all.into_iter().flatten().collect())
}

struct LoadState {
    load: Load,
    sent: AtomicUsize,
    begins: Instant,
    ends: Instant,
}

impl LoadState {
    /// Returns the next request and its number, or `None` if there are no more requests.
    fn next(&self) -> Option<(usize, &[u8])> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let request = match &self.load.requests {
            Requests::Cycle(requests) => requests.get(number % requests.len().max(1)),
            Requests::Once(requests) => requests.get(number),
        };
        request.map(|bytes| (number, bytes.as_slice()))
    }
}

/// The latencies, the time of the last response that counted, and the number of refusals.
#[derive(Clone)]
struct Tally {
    latencies: Histogram,
    last: Option<Instant>,
    refused: u64,
}

impl Tally {
    fn new() -> io::Result<Self> {
        Ok(Self { latencies: Histogram::new()?, last: None, refused: 0 })
    }
}

async fn gather(connections: &mut Tasks<Result<Tally, LoadError>>) -> Result<Tally, LoadError> {
    let mut all = Tally::new()?;
    while let Some(ended) = connections.join_next().await {
        let tally = ended?;
        all.latencies.merge(&tally.latencies);
        all.last = all.last.max(tally.last);
        all.refused += tally.refused;
    }
    Ok(all)
}

/// Sends requests on one connection until the window ends.
async fn connection(shared: Arc<LoadState>) -> Result<Tally, LoadError> {
    let mut connection = Connection::open(&shared.load.place).await?;
    let mut tally = Tally::new()?;
    let turn = async move || {
        let Some((number, request)) = shared.next() else {
            return ControlFlow::Break(Ok(tally.clone()));
        };
        let sent = Instant::now();
        let outcome = connection.exchange(request).await;
        let answered = Instant::now();
        let is_over = answered > shared.ends;
        match outcome {
            Err(LoadError::Status { .. }) if shared.load.counts_refusals => tally.refused += 1,
            Err(error) => return ControlFlow::Break(Err(error)),
            Ok(body) => {
                let expected = shared.load.expected;
                if number.is_multiple_of(SAMPLE_EVERY) && !contains(body, expected.as_bytes()) {
                    return ControlFlow::Break(Err(LoadError::Unexpected { expected }));
                }
                if !is_over && answered >= shared.begins {
                    tally.latencies.record(answered - sent);
                    tally.last = Some(answered);
                }
            }
        }
        if is_over { ControlFlow::Break(Ok(tally.clone())) } else { ControlFlow::Continue(()) }
    };
    closed_loop(Pacing::Continuous, turn).await
}

/// One keep-alive connection.
pub struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Connection {
    /// Connects without Nagle's algorithm, which would add to the latencies.
    pub async fn open(place: &Place) -> Result<Self, LoadError> {
        let stream = place.connect().await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: Vec::with_capacity(BUFFER_BYTES) })
    }

    /// Sends a request, and returns the body of the response, whose status must be 200 or 202.
    pub async fn exchange(&mut self, request: &[u8]) -> Result<&[u8], LoadError> {
        self.stream.write_all(request).await?;
        self.buffer.clear();
        let head = loop {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            if let Some(head) = response::head(&self.buffer)? {
                break head;
            }
        };
        self.body(head).await
    }

    /// Returns the last response as it was received, with its status line and its header.
    pub fn response(&self) -> &[u8] {
        &self.buffer
    }

    async fn body(&mut self, head: ResponseHeader) -> Result<&[u8], LoadError> {
        let whole = head.bytes + head.body_bytes;
        while self.buffer.len() < whole {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
        let body = self.buffer.get(head.bytes..whole).unwrap_or_default();
        if matches!(head.status, 200 | 202) {
            return Ok(body);
        }
        let shown = body.get(..SHOWN_BYTES_MAX).unwrap_or(body);
        Err(LoadError::Status {
            status: head.status,
            body: String::from_utf8_lossy(shown).into_owned(),
        })
    }
}

/// Returns whether a body contains a text.
pub fn contains(body: &[u8], expected: &[u8]) -> bool {
    expected.is_empty() || body.windows(expected.len().max(1)).any(|part| part == expected)
}

#[cfg(test)]
mod tests {
    use axum::{Router, http::StatusCode, routing::get};
    use tokio::net::TcpListener;

    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";

    /// Runs `test` against a server that gives every request the same response.
    async fn against<T>(status: u16, body: &'static str, test: impl AsyncFn(Load) -> T) -> T {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let load = Load {
            place: listener.local_addr().unwrap().into(),
            connections: 3,
            requests: Requests::Cycle([REQUEST.to_vec()].into()),
            expected: "token",
            warm_up: Duration::ZERO,
            window: Duration::from_millis(500),
            counts_refusals: false,
        };
        let status = StatusCode::from_u16(status).unwrap();
        let router = Router::new().route("/", get(async move || (status, body)));
        tokio::select! {
            _ = axum::serve(listener, router) => panic!("the server ended"),
            done = test(load) => done,
        }
    }

    #[tokio::test]
    async fn answers_are_counted_with_their_latencies() {
        // A pause of the machine can take a whole window, so the window grows until it has answers.
        let growing = async |mut load: Load| loop {
            let measured = run(&load).await.unwrap();
            if measured.per_second > 0 || load.window > Duration::from_secs(30) {
                break measured;
            }
            load.window *= 4;
        };
        let measured = against(200, "a token", growing).await;
        assert!(measured.per_second > 0);
        assert!(measured.latencies.total() > 0);
    }

    #[tokio::test]
    async fn refusal_ends_the_window_with_its_message() {
        let error = against(503, "audit_halted", async |load| run(&load).await).await.unwrap_err();
        assert_eq!(error.to_string(), "expected status 200, got 503: audit_halted");
    }

    #[tokio::test]
    async fn refusals_can_be_counted_instead() {
        let counting = async |mut load: Load| {
            load.counts_refusals = true;
            run(&load).await
        };
        let measured = against(503, "audit_halted", counting).await.unwrap();
        assert!(measured.refused > 0);
        assert_eq!(measured.per_second, 0);
    }

    #[tokio::test]
    async fn incomplete_response_ends_the_window() {
        let error = against(200, "nothing", async |load| run(&load).await).await.unwrap_err();
        assert!(matches!(error, LoadError::Unexpected { expected: "token" }), "{error}");
        assert!(!error.to_string().contains("nothing"));
    }

    #[tokio::test]
    async fn single_use_requests_are_sent_once() {
        let once = async |mut load: Load| {
            load.requests = Requests::Once(vec![REQUEST.to_vec(); 40].into());
            // This is far longer than 40 requests take, so they run out first.
            load.window = Duration::from_secs(60);
            run(&load).await
        };
        let measured = against(200, "a token", once).await.unwrap();
        assert_eq!(measured.latencies.total(), 40);
    }

    #[tokio::test]
    async fn requests_that_run_out_in_the_warm_up_are_an_error() {
        let none = async |mut load: Load| {
            load.requests = Requests::Once(vec![REQUEST.to_vec(); 2].into());
            load.warm_up = Duration::from_secs(60);
            run(&load).await
        };
        let error = against(200, "a token", none).await.unwrap_err();
        assert!(matches!(error, LoadError::RanOut), "{error}");
    }

    #[tokio::test]
    async fn collect_returns_as_many_answers_as_were_asked_for() {
        let ten = async |load: Load| collect(&load.place, REQUEST, load.connections, 10).await;
        assert_eq!(against(200, "a token", ten).await.unwrap(), [b"a token"; 10]);
    }

    #[tokio::test]
    async fn a_refused_connection_is_an_error() {
        // A port that was released could belong to another process by now.
        let silent = tokio::net::TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let asked = ask(&silent.local_addr().unwrap().into(), REQUEST).await;
        assert!(matches!(asked, Err(LoadError::Transport(_))));
    }
}
