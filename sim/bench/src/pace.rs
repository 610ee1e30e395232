//! Alternating windows. The speed of a shared machine changes within a second, so the median of
//! many short pairs is more exact than that of a few long ones.

use std::time::Duration;

use exequatur_dev::kit::Process;
use exequatur_lab::{
    LabError,
    federation::DrillLab,
    load::{self, Histogram, Load, Measurement, Requests},
    network::Place,
};

use super::report::Series;

/// Number of rounds before those that count. They fill caches, and show how many requests a window
/// needs.
pub(super) const TRIAL_ROUNDS: usize = 3;
/// Number of requests of the first trial, for each connection.
const TRIAL_REQUESTS: usize = 8;
/// Number of rounds of a measurement that takes seconds.
const LONG_ROUNDS: usize = 5;

/// The number and length of windows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The number of windows of each server.
    pub(super) rounds: usize,
    pub(super) window: Duration,
    /// The time before each window, in which connections are opened and requests do not count.
    pub(super) warm_up: Duration,
}

/// A process that receives load.
pub(super) struct Server<'a> {
    pub(super) place: Place,
    pub(super) process: &'a Process,
}

/// The properties of a load that all servers of a row share.
#[derive(Clone, Copy)]
pub(super) struct Traffic {
    /// The name in the progress and in errors.
    pub(super) row: &'static str,
    pub(super) connections: u16,
    /// A text that every response contains.
    pub(super) expected: &'static str,
}

/// The windows of one server.
pub(super) struct Windows {
    /// The responses per second of each window.
    pub(super) rates: Series,
    /// The latencies of all windows.
    pub(super) latencies: Histogram,
}

impl<'a> Server<'a> {
    /// Returns the node with this index of each lab.
    pub(super) fn in_each(labs: &'a [DrillLab], node: usize) -> Result<Vec<Self>, LabError> {
        let server =
            |lab: &'a DrillLab| Ok(Self { place: lab.public(node), process: lab.process(node)? });
        labs.iter().map(server).collect()
    }
}

impl Pace {
    pub(super) fn new(rounds: usize, window: Duration) -> Self {
        Self { rounds, window, warm_up: window / 4 }
    }

    /// Returns a pace with few windows that are `factor` times as long.
    pub(super) fn stretch(self, factor: u32) -> Self {
        Self::new(self.rounds.min(LONG_ROUNDS), self.window * factor)
    }

    /// Measures each subject a few times, in turn. This is for measurements that take seconds.
    pub(super) async fn alternate<S, T>(
        self,
        subjects: &mut [S],
        mut measure: impl AsyncFnMut(&mut S) -> Result<T, LabError>,
    ) -> Result<Vec<Vec<T>>, LabError> {
        let mut turns: Vec<_> = subjects.iter_mut().map(|subject| (subject, Vec::new())).collect();
        for round in 0..self.rounds.min(LONG_ROUNDS) {
            for (subject, values) in in_turn(round, turns.iter_mut()) {
                values.push(measure(subject).await?);
            }
        }
        Ok(turns.into_iter().map(|(_, values)| values).collect())
    }

    /// Measures windows of all servers in turn. Before each round, `prepare` returns the requests
    /// for each server, so that the windows follow each other at once. Its argument is the number
    /// that a window needs of requests that are sent once.
    pub(super) async fn windows(
        self,
        traffic: Traffic,
        servers: &[Server<'_>],
        mut prepare: impl AsyncFnMut(usize) -> Result<Vec<Requests>, LabError>,
    ) -> Result<Vec<Windows>, LabError> {
        let empty = Histogram::new()?;
        let new = |_| Windows { rates: Series::new(), latencies: empty.clone() };
        let mut all: Vec<Windows> = servers.iter().map(new).collect();
        let least = usize::from(traffic.connections) * TRIAL_REQUESTS;
        let mut fastest = 0;
        eprintln!("{}: {} rounds of {} windows", traffic.row, self.rounds, servers.len());
        for round in 0..TRIAL_ROUNDS + self.rounds {
            let counts = round >= TRIAL_ROUNDS;
            // The requests of a trial may be too few for a warm-up.
            let pace = if counts { self } else { Self { warm_up: Duration::ZERO, ..self } };
            let requests = prepare(self.requests_needed(fastest).max(least)).await?;
            for ((server, requests), windows) in
                in_turn(round, servers.iter().zip(requests).zip(&mut all))
            {
                let is_limited = matches!(requests, Requests::Once(_));
                let window = pace.window(traffic, server, requests).await?;
                if is_limited {
                    fastest = fastest.max(window.per_second);
                }
                if counts {
                    windows.rates.push(window.per_second as f64);
                    windows.latencies.merge(&window.latencies);
                }
            }
        }
        Ok(all)
    }

    /// Measures one window. An error includes the end of the server's log.
    pub(super) async fn window(
        self,
        traffic: Traffic,
        server: &Server<'_>,
        requests: Requests,
    ) -> Result<Measurement, LabError> {
        let measured = load::run(&self.load(traffic, server.place.clone(), requests)).await;
        let log = || server.process.log_end();
        measured.map_err(|cause| format!("{}: {cause}\n{}", traffic.row, log()).into())
    }

    /// Returns the load of one window.
    pub(super) fn load(self, traffic: Traffic, place: Place, requests: Requests) -> Load {
        let Self { warm_up, window, .. } = self;
        let connections = traffic.connections.into();
        let expected = traffic.expected;
        Load { place, connections, requests, expected, warm_up, window, counts_refusals: false }
    }

    /// Returns the number of requests that a window needs at a rate, and a fifth more.
    fn requests_needed(self, per_second: u64) -> usize {
        let needed = u128::from(per_second) * (self.warm_up + self.window).as_millis() / 1_000;
        usize::try_from(needed * 6 / 5).unwrap_or(usize::MAX)
    }
}

/// Returns the items in the order of a round. Every second round is reversed, so that a steady
/// change of the machine's speed favours none.
pub(super) fn in_turn<T>(round: usize, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    if !round.is_multiple_of(2) {
        items.reverse();
    }
    items
}

/// Returns the rates of each server.
pub(super) fn rates(servers: &[Windows]) -> Vec<Series> {
    servers.iter().map(|windows| windows.rates.clone()).collect()
}

/// Returns a percentile of each server's latencies, in microseconds.
pub(super) fn percentiles(servers: &[Windows], percent: u32) -> Vec<Series> {
    servers.iter().map(|windows| vec![windows.latencies.percentile(percent) as f64]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_order_of_subjects_changes_in_each_round() {
        let mut clock = 0;
        let measure = async |_: &mut char| {
            clock += 1;
            Ok(clock)
        };
        let times = Pace::new(3, Duration::ZERO).alternate(&mut ['a', 'b'], measure).await;
        assert_eq!(times.unwrap(), [[1, 4, 5], [2, 3, 6]]);
    }
}
