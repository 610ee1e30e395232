//! The figures of clients during a drill of their region.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_consensus::consensus::{GatewayVerdicts, ServedClient};
use exequatur_ledger::drill::FailedRequests;
use exequatur_platform::sync::lock;
use exequatur_policy::client::ClientId;

/// What clients got here since the last drill of their region began. The region itself counts only
/// while it is out of service.
#[derive(Debug, Default)]
pub(crate) struct ServedClients {
    pub(super) clients: Mutex<BTreeMap<ClientId, ClientOutcome>>,
    /// The error ids of the token requests that have failed at the stand-in.
    pub(super) failures: Mutex<FailedRequests>,
}

/// What a client got.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClientOutcome {
    /// The time of its first token on the monotonic clock.
    first: Option<Duration>,
    /// The time of its first request that failed.
    first_failed: Option<Duration>,
    tokens: u64,
    failed: u64,
    /// The number of its token requests that got a status 4xx.
    pub(super) rejected: u64,
    pub(super) verdicts: GatewayVerdicts,
}

impl ServedClients {
    pub(super) fn issued(&self, client: &ClientId, now: Duration) {
        let mut clients = lock(&self.clients);
        let served = clients.entry(client.clone()).or_default();
        served.first.get_or_insert(now);
        served.tokens += 1;
    }

    pub(super) fn failed(&self, client: &ClientId, now: Duration) {
        let mut clients = lock(&self.clients);
        let served = clients.entry(client.clone()).or_default();
        served.first_failed.get_or_insert(now);
        served.failed += 1;
    }

    /// Returns the figures of each client at `now`.
    pub(super) fn figures(&self, now: Duration) -> Vec<ServedClient> {
        let figures = |(client, served): (&ClientId, &ClientOutcome)| {
            let ago = |at: Option<Duration>| at.map(|at| milliseconds(now.saturating_sub(at)));
            ServedClient {
                client: client.as_str().to_owned(),
                first_ms_ago: ago(served.first),
                failed_ms_ago: ago(served.first_failed),
                tokens: served.tokens,
                failed: served.failed,
                rejected: served.rejected,
                verdicts: served.verdicts,
            }
        };
        lock(&self.clients).iter().map(figures).collect()
    }
}

pub(super) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_times_start_at_first_token_and_failure() {
        let served = ServedClients::default();
        let client = ClientId::new("orders-gateway");
        served.failed(&client, Duration::from_secs(1));
        assert_eq!(served.figures(Duration::from_secs(1))[0].first_ms_ago, None);
        for seconds in [2, 5] {
            served.issued(&client, Duration::from_secs(seconds));
        }
        let expected = ServedClient {
            client: "orders-gateway".to_owned(),
            first_ms_ago: Some(4_000),
            failed_ms_ago: Some(5_000),
            tokens: 2,
            failed: 1,
            ..ServedClient::default()
        };
        assert_eq!(served.figures(Duration::from_secs(6)), [expected]);
    }
}
