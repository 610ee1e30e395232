//! Runs the timer of openraft only while an election may become due.
//!
//! That timer expires five times between two heartbeats. A leader needs it only to send a heartbeat,
//! so this task requests each heartbeat instead. A follower needs it only to begin an election, which
//! it does not do within the shortest election timeout after a message of its leader.

use std::time::Duration;

use exequatur_ledger::membership::RaftTiming;
use futures_util::FutureExt as _;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::Consensus;

/// The timers that a node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// The node leads, and there is no other node.
    Alone,
    /// The node leads other nodes.
    Heartbeats,
    /// No election is due within this time.
    Quiet(Duration),
    /// The node has no leader, or its leader is late.
    Election,
}

impl Pace {
    /// `silence` is the time since the last message of a leader.
    fn of(leads: bool, nodes: usize, silence: Option<Duration>, timing: &RaftTiming) -> Self {
        let quiet = silence.map(|silence| timing.election_min.saturating_sub(silence));
        match (leads, quiet) {
            (true, _) if nodes > 1 => Self::Heartbeats,
            (true, _) => Self::Alone,
            (false, Some(quiet)) if !quiet.is_zero() => Self::Quiet(quiet),
            (false, _) => Self::Election,
        }
    }
}

impl Consensus {
    /// Sends heartbeats, and turns the timer of openraft on and off. Ends when Raft has stopped.
    pub(super) async fn keep_pace(&self) {
        let mut server = self.raft.server_metrics();
        loop {
            let pace = {
                let metrics = server.borrow_and_update();
                let leads = metrics.state == ServerState::Leader;
                let nodes = metrics.membership_config.nodes().count();
                Pace::of(leads, nodes, self.contact.silence(), &self.timing)
            };
            // A node with a full disk votes, but must not lead.
            self.raft.runtime_config().tick(pace == Pace::Election && self.log.space().has_room());
            tokio::select! {
                biased;
                changed = server.changed() => if changed.is_err() { return },
                () = self.follow(pace) => {}
            }
        }
    }

    /// Ends when the pace must be chosen again, although the role of the node has not changed.
    async fn follow(&self, pace: Pace) {
        match pace {
            Pace::Alone => std::future::pending().await,
            Pace::Heartbeats => loop {
                // A fault in consensus appears in its state.
                let _stopped = self.raft.trigger().heartbeat().await.is_err();
                next_heartbeat(&self.timing, &self.reads.urgent).await;
            },
            Pace::Quiet(time) => sleep(time).await,
            Pace::Election => sleep(self.timing.election_min).await,
        }
    }
}

/// Waits from one heartbeat until the next. It comes earlier if an urgent probe waits for it.
async fn next_heartbeat(timing: &RaftTiming, probes: &Notify) {
    let earliest = Instant::now() + timing.heartbeat;
    if timeout(timing.idle_heartbeat(), probes.notified()).await.is_ok() {
        sleep_until(earliest).await;
        // This heartbeat also serves the probes that have arrived meanwhile.
        probes.notified().now_or_never();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_urgent_probe_waits_for_one_heartbeat_interval_at_most() {
        let (timing, probes) = (RaftTiming::new(Duration::from_millis(250)), Notify::new());
        for (arrivals, expected) in
            [(&[][..], 750), (&[0], 375), (&[100, 200, 300], 375), (&[], 750), (&[500], 500)]
        {
            let started = Instant::now();
            let arrive = async {
                for at in arrivals {
                    sleep_until(started + Duration::from_millis(*at)).await;
                    probes.notify_one();
                }
            };
            tokio::join!(next_heartbeat(&timing, &probes), arrive);
            assert_eq!(started.elapsed().as_millis(), expected, "{arrivals:?}");
        }
    }

    #[test]
    fn the_timer_runs_once_the_leader_has_been_silent_for_the_shortest_election_timeout() {
        let timing = RaftTiming::new(Duration::from_millis(250));
        let ms = Duration::from_millis;
        for (leads, nodes, silence, expected) in [
            (true, 1, None, Pace::Alone),
            (true, 2, Some(ms(0)), Pace::Heartbeats),
            (false, 3, Some(ms(125)), Pace::Quiet(ms(1_000))),
            (false, 3, Some(ms(1_125)), Pace::Election),
            (false, 1, None, Pace::Election),
        ] {
            assert_eq!(Pace::of(leads, nodes, silence, &timing), expected, "{silence:?}");
        }
    }
}
