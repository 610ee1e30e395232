//! Logs that another node does not answer: once at the beginning, rarely while it lasts, and once at
//! the end. Calls fail several times a second, so a line for each would hide the rest of the log.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use exequatur_ledger::membership::NodeId;
use exequatur_platform::sync::lock;
use tokio::time::Instant;

/// The interval at which a warning is repeated while nothing changes.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum time between two warnings about a node, also if it comes and goes.
const PAUSE_MIN: Duration = Duration::from_secs(20);

/// What the log has said about other nodes.
#[derive(Debug, Default)]
pub(crate) struct OutageLog(Mutex<BTreeMap<NodeId, Peer>>);

#[derive(Debug, Default)]
struct Peer {
    outage: Option<Outage>,
    /// The time of the last warning, which may be that of an earlier outage.
    warned_at: Option<Instant>,
    /// The last refusal of a handshake since the node has answered.
    refusal: Option<String>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    failed_calls: u64,
    /// The reason in the last warning, or `None` if this outage has had none.
    logged: Option<String>,
}

impl OutageLog {
    /// Records that a call did not reach a node, or got no response.
    pub(crate) fn unanswered(&self, node: NodeId, reason: &str) {
        let now = Instant::now();
        let mut peers = lock(&self.0);
        let peer = peers.entry(node).or_default();
        let outage =
            peer.outage.get_or_insert(Outage { since: now, failed_calls: 0, logged: None });
        outage.failed_calls += 1;
        let is_known = outage.logged.as_deref() == Some(reason);
        let pause = if is_known { REPEAT_INTERVAL } else { PAUSE_MIN };
        if peer.warned_at.is_some_and(|at| now.duration_since(at) < pause) {
            return;
        }
        peer.warned_at = Some(now);
        if outage.logged.replace(reason.to_owned()).is_none() {
            tracing::warn!(%node, reason, "a node does not answer");
        } else {
            let seconds = now.duration_since(outage.since).as_secs();
            let failed_calls = outage.failed_calls;
            tracing::warn!(%node, reason, seconds, failed_calls, "a node still does not answer");
        }
    }

    /// Records that one end has refused the handshake. That needs an operator, so each new reason is
    /// logged at once. The reasons are few.
    pub(crate) fn refused(&self, node: NodeId, reason: &str) {
        let mut peers = lock(&self.0);
        let before = peers.entry(node).or_default().refusal.replace(reason.to_owned());
        if before.as_deref() != Some(reason) {
            tracing::warn!(%node, reason, "the handshake with a node was refused");
        }
    }

    /// Records that a node has answered a call.
    pub(crate) fn answered(&self, node: NodeId) {
        if let Some(peer) = lock(&self.0).get_mut(&node) {
            peer.refusal = None;
            peer.end_outage(node);
        }
    }

    /// Records a valid greeting of a node. A node that no longer leads sends no heartbeats, so this
    /// may be its only sign of the other's return.
    pub(crate) fn greeted(&self, node: NodeId) {
        if let Some(peer) = lock(&self.0).get_mut(&node) {
            peer.end_outage(node);
        }
    }

    /// Forgets nodes that have left the federation.
    pub(crate) fn forget(&self, has_left: impl Fn(NodeId) -> bool) {
        lock(&self.0).retain(|node, _| !has_left(*node));
    }
}

impl Peer {
    fn end_outage(&mut self, node: NodeId) {
        if let Some(Outage { since, failed_calls, logged: Some(_) }) = self.outage.take() {
            let seconds = since.elapsed().as_secs();
            tracing::info!(%node, seconds, failed_calls, "a node answers again");
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_platform::telemetry::logs::testing::LogLines;
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_logged_at_its_beginning_rarely_in_between_and_at_its_end() {
        let lines = LogLines::default();
        let _listening = lines.listen();
        let log = OutageLog::default();
        let node = NodeId::new(1).unwrap();
        for _ in 0..400 {
            log.unanswered(node, "late");
            advance(SECOND).await;
        }
        log.answered(node);
        log.answered(node);
        let still = "a node still does not answer";
        assert_eq!(
            lines.take_with_fields(),
            [
                format!("a node does not answer node={node} reason=\"late\""),
                format!("{still} node={node} reason=\"late\" seconds=300 failed_calls=301"),
                format!("a node answers again node={node} seconds=400 failed_calls=400"),
            ]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_comes_and_goes_costs_six_lines_a_minute() {
        let lines = LogLines::default();
        let _listening = lines.listen();
        let log = OutageLog::default();
        let node = NodeId::new(1).unwrap();
        for second in 0..60 {
            log.unanswered(node, &format!("reason {second}"));
            log.greeted(node);
            advance(SECOND).await;
        }
        assert_eq!(lines.take(), ["a node does not answer", "a node answers again"].repeat(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_handshake_is_logged_at_once_and_not_again() {
        let lines = LogLines::default();
        let _listening = lines.listen();
        let log = OutageLog::default();
        let node = NodeId::new(1).unwrap();
        log.unanswered(node, "late");
        for _ in 0..3 {
            log.refused(node, "another epoch");
        }
        let expected = ["a node does not answer", "the handshake with a node was refused"];
        assert_eq!(lines.take(), expected);
    }
}
