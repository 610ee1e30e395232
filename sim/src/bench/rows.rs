//! The measurement of each row. A row is the median of its windows. If a row has a floor, its
//! windows alternate with those of the floor, so that a change of the machine's speed affects both.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_platform::clock::{Clock as _, SystemClock};
use futures_util::future::try_join_all;
use serde_json::Value;

use super::{
    disk,
    error::RunError,
    exchange::Plan,
    histogram::Histogram,
    key::KeyError,
    load::{self, Load, Measured, Requests},
    program::Program,
    region::{Parties, Region},
    report::median,
    request::Target,
};

/// Number of windows of one row. Odd, so that the median is one of them.
pub(super) const WINDOWS: usize = 3;
/// Number of short windows of each side of a ratio. The speed of a shared machine changes within
/// a second, so the median of many pairs is more exact than that of a few long ones.
pub(super) const PAIRS: usize = 61;
/// Duration of the warm-up, in which caches fill, threads start, and the database's log grows to
/// its working size.
const WARM_UP: Duration = Duration::from_millis(500);
/// Number of requests that the floor receives in turn. The floor has no cache that could recognise
/// a repeated request.
const FLOOR_REQUESTS: u64 = 1_024;
/// Number of tokens that are introspected in turn.
const INTROSPECTED_TOKENS: u64 = 256;
/// Number of durable writes in a run.
const DURABLE_WRITES: u32 = 201;
/// Length of a short window that shows how many requests the other windows need.
const PROBE: Duration = Duration::from_millis(500);

pub(super) const TOKEN_ANSWER: &str = "\"access_token\":\"";
const ACTIVE_ANSWER: &str = "\"active\":true";
const INTROSPECTION: &str = "introspection";

/// A server that is measured.
pub(crate) struct Server<'a> {
    /// The address for requests.
    pub(crate) address: SocketAddr,
    /// The target that requests must name.
    pub(crate) target: Target<'a>,
    pub(crate) program: &'a Program,
}

/// The authentication method of a row's client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Method {
    /// `private_key_jwt`
    Assertion,
    /// `client_secret_basic`
    Secret,
}

/// The measurements of one window, and the server's CPU time.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) measured: Measured,
    /// CPU time for each response, in microseconds.
    core_us: u64,
}

impl Window {
    /// Writes the measurements to standard error, and returns the responses per second.
    pub(super) fn shown(&self, row: &str) -> u64 {
        eprintln!("{row}: {}/s, core {} µs", self.measured.per_second, self.core_us);
        self.measured.per_second
    }
}

/// The windows of one row.
#[derive(Debug, Default)]
pub(crate) struct Series(Vec<Window>);

impl Series {
    /// Returns the median of the windows' rates.
    pub(crate) fn per_second(&self) -> u64 {
        median(self.0.iter().map(|window| window.measured.per_second))
    }

    /// Returns the median of the windows' percentiles, in microseconds.
    pub(crate) fn percentile(&self, percent: u32) -> u64 {
        median(self.0.iter().map(|window| window.measured.latencies.percentile(percent)))
    }

    /// Returns the median of the windows' CPU time for one response, in microseconds.
    pub(crate) fn core_us(&self) -> u64 {
        median(self.0.iter().map(|window| window.core_us))
    }

    pub(super) fn push(&mut self, row: &str, window: Window) {
        let number = self.0.len() + 1;
        let Measured { per_second, latencies, .. } = &window.measured;
        let (p50, p99) = (latencies.percentile(50), latencies.percentile(99));
        let core = window.core_us;
        eprintln!(
            "{row} {number}/{WINDOWS}: {per_second}/s, p50 {p50} µs, p99 {p99} µs, core {core} µs"
        );
        self.0.push(window);
    }
}

/// Creates and sends the requests of a run.
pub(crate) struct Generator<'a> {
    pub(super) plan: &'a Plan,
    pub(super) parties: &'a Parties,
    clock: SystemClock,
    warm_up: Duration,
    window: Duration,
    /// Approximate upper limit of exchanges per second in all rows: the rate of the floor.
    pub(super) ceiling: u64,
}

impl<'a> Generator<'a> {
    /// Returns a generator, after a rough measurement of the floor's rate. A node can take the
    /// place of the floor: it recognises the repeated tokens, and exchanges new ones less fast.
    pub(crate) async fn new(
        plan: &'a Plan,
        parties: &'a Parties,
        floor: &Server<'_>,
    ) -> Result<Self, RunError> {
        let mut generator = Self::without_floor(plan, parties);
        let requests = generator.fresh(Method::Secret, &floor.target, FLOOR_REQUESTS)?;
        let mut load = generator.load(floor, Requests::Cycle(requests), TOKEN_ANSWER);
        load.window = PROBE;
        generator.ceiling = window("floor", floor, &load).await?.measured.per_second;
        Ok(generator)
    }

    /// Returns a generator for repeated requests. It does not know how many different requests a
    /// window needs.
    pub(crate) fn without_floor(plan: &'a Plan, parties: &'a Parties) -> Self {
        let window = Duration::from_secs(plan.seconds.into());
        Self { plan, parties, clock: SystemClock::start(), warm_up: WARM_UP, window, ceiling: 0 }
    }

    /// Returns a generator whose windows are a twelfth as long, for [`PAIRS`] of them.
    pub(super) fn short(&self) -> Self {
        let (warm_up, window) = (self.warm_up / 4, self.window / 12);
        Self { clock: SystemClock::start(), warm_up, window, ..*self }
    }

    /// Measures windows of the floor and of the node in turn, with new subject tokens for the node.
    pub(crate) async fn beside_floor(
        &self,
        row: &'static str,
        method: Method,
        floor: &Server<'_>,
        node: &Server<'_>,
    ) -> Result<(Series, Series), RunError> {
        let (mut floors, mut nodes) = (Series::default(), Series::default());
        for _ in 0..WINDOWS {
            let floor_window = self.floor_window(method, floor).await?;
            let count = self.needed(floor_window.measured.per_second);
            floors.push("floor", floor_window);
            let requests = Requests::Once(self.fresh(method, &node.target, count)?);
            nodes.push(row, window(row, node, &self.load(node, requests, TOKEN_ANSWER)).await?);
        }
        Ok((floors, nodes))
    }

    /// Measures windows of the floor alone.
    pub(crate) async fn floor_alone(&self, floor: &Server<'_>) -> Result<Series, RunError> {
        let mut series = Series::default();
        for _ in 0..WINDOWS {
            series.push("floor", self.floor_window(Method::Secret, floor).await?);
        }
        Ok(series)
    }

    /// Measures windows with new subject tokens.
    pub(crate) async fn alone(
        &self,
        row: &'static str,
        node: &Server<'_>,
    ) -> Result<Series, RunError> {
        let mut series = Series::default();
        for _ in 0..WINDOWS {
            series.push(row, self.window_of_new(row, node).await?);
        }
        Ok(series)
    }

    /// Measures one window of all nodes at the same time, with new subject tokens. Returns the CPU
    /// time that each needs for an exchange, in microseconds.
    pub(super) async fn core_us_together(
        &self,
        nodes: &[(&'static str, Server<'_>)],
    ) -> Result<Vec<u64>, RunError> {
        // The nodes share a core, so none gets half of what the floor gets alone.
        let count = self.needed(self.ceiling / 2);
        let mut loads = Vec::new();
        for (_, node) in nodes {
            let requests = Requests::Once(self.fresh(Method::Secret, &node.target, count)?);
            loads.push(self.load(node, requests, TOKEN_ANSWER));
        }
        let measured = nodes.iter().zip(&loads).map(async |((row, node), load)| {
            let window = window(row, node, load).await?;
            window.shown(row);
            Ok(window.core_us.max(1))
        });
        try_join_all(measured).await
    }

    async fn window_of_new(
        &self,
        row: &'static str,
        node: &Server<'_>,
    ) -> Result<Window, RunError> {
        window(row, node, &self.load_of_new(node)?).await
    }

    fn load_of_new(&self, node: &Server<'_>) -> Result<Load, KeyError> {
        let requests = self.fresh(Method::Secret, &node.target, self.needed(self.ceiling))?;
        Ok(self.load(node, Requests::Once(requests), TOKEN_ANSWER))
    }

    /// Measures windows with the same subject token in all requests.
    pub(crate) async fn cached(&self, node: &Server<'_>) -> Result<Series, RunError> {
        let one = Requests::Cycle(self.fresh(Method::Secret, &node.target, 1)?);
        let load = self.load(node, one, TOKEN_ANSWER);
        repeated("cached_subject", node, &load).await
    }

    /// Measures windows of introspection, with tokens that were issued before.
    pub(crate) async fn introspection(&self, node: &Server<'_>) -> Result<Series, RunError> {
        repeated(INTROSPECTION, node, &self.introspections(node).await?).await
    }

    /// Gets tokens, and returns a load that introspects them.
    pub(crate) async fn introspections(&self, node: &Server<'_>) -> Result<Load, RunError> {
        let tokens = self.tokens(node).await?;
        let asking = &self.parties.resource_server;
        let requests = tokens.iter().map(|token| asking.introspect(node.target.host, token));
        Ok(self.load(node, Requests::Cycle(requests.collect()), ACTIVE_ANSWER))
    }

    /// Gets tokens of the region.
    pub(crate) async fn tokens(&self, node: &Server<'_>) -> Result<Vec<String>, RunError> {
        let exchanges = self.fresh(Method::Secret, &node.target, INTROSPECTED_TOKENS)?;
        let mut tokens = Vec::new();
        for exchange in exchanges.iter() {
            let answer = load::ask(node.address, exchange).await;
            let answer =
                answer.map_err(|cause| RunError::window(INTROSPECTION, cause, node.program))?;
            let answer: Value = serde_json::from_slice(&answer).unwrap_or_default();
            let token = answer.get("access_token").and_then(Value::as_str).unwrap_or_default();
            tokens.push(token.to_owned());
        }
        Ok(tokens)
    }

    /// Measures windows with one connection, in turn with durable writes in the same directory.
    pub(crate) async fn single(
        &self,
        node: &Server<'_>,
        directory: &Path,
    ) -> Result<(Series, Histogram), RunError> {
        const ROW: &str = "single";
        let (mut series, mut writes) = (Series::default(), Histogram::new()?);
        let parts = u32::try_from(WINDOWS).unwrap_or(1);
        for _ in 0..WINDOWS {
            writes.merge(&disk::durable_writes(directory, DURABLE_WRITES / parts)?);
            // One connection reaches at most half of the rate of many.
            let count = self.needed(self.ceiling / 2);
            let requests = Requests::Once(self.fresh(Method::Secret, &node.target, count)?);
            let mut load = self.load(node, requests, TOKEN_ANSWER);
            load.connections = 1;
            series.push(ROW, window(ROW, node, &load).await?);
        }
        Ok((series, writes))
    }

    async fn floor_window(&self, method: Method, floor: &Server<'_>) -> Result<Window, RunError> {
        let requests = Requests::Cycle(self.fresh(method, &floor.target, FLOOR_REQUESTS)?);
        window("floor", floor, &self.load(floor, requests, TOKEN_ANSWER)).await
    }

    pub(super) fn load(
        &self,
        server: &Server<'_>,
        requests: Requests,
        expected: &'static str,
    ) -> Load {
        Load {
            address: server.address,
            connections: self.plan.connections.into(),
            requests,
            expected,
            warm_up: self.warm_up,
            window: self.window,
            counts_refusals: false,
        }
    }

    /// Returns the number of requests that one window needs at a given rate, and a fifth more.
    pub(super) fn needed(&self, per_second: u64) -> u64 {
        let milliseconds = u64::try_from((self.warm_up + self.window).as_millis()).unwrap_or(0);
        per_second * milliseconds / 1_000 * 6 / 5 + 1
    }

    /// Returns exchange requests, each with a new subject token.
    pub(super) fn fresh(
        &self,
        method: Method,
        target: &Target<'_>,
        count: u64,
    ) -> Result<Arc<[Vec<u8>]>, KeyError> {
        let now = self.clock.now();
        (0..count).map(|_| self.exchange(method, target, now)).collect()
    }

    fn exchange(
        &self,
        method: Method,
        target: &Target<'_>,
        now: UnixTime,
    ) -> Result<Vec<u8>, KeyError> {
        let token = self.parties.issuer.mint(now)?;
        match method {
            Method::Assertion => self.parties.by_key.exchange(target, &token, now),
            Method::Secret => Ok(self.parties.by_secret.exchange(target, &token)),
        }
    }
}

impl<'a> Server<'a> {
    /// Returns the server of a running region.
    pub(crate) fn node(region: &'a Region, program: &'a Program) -> Self {
        Self { address: region.public(), target: region.target(), program }
    }
}

async fn repeated(row: &'static str, node: &Server<'_>, load: &Load) -> Result<Series, RunError> {
    let mut series = Series::default();
    for _ in 0..WINDOWS {
        series.push(row, window(row, node, load).await?);
    }
    Ok(series)
}

pub(super) async fn window(
    row: &'static str,
    server: &Server<'_>,
    load: &Load,
) -> Result<Window, RunError> {
    let before = server.program.core_time()?;
    let measured = load::run(load).await;
    let measured = measured.map_err(|cause| RunError::window(row, cause, server.program))?;
    let spent = server.program.core_time()?.saturating_sub(before).as_micros();
    let core_us = u64::try_from(spent).unwrap_or(u64::MAX) / measured.answered.max(1);
    Ok(Window { measured, core_us })
}
