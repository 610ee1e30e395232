//! The node's part in the federation: Raft on a separate runtime, the peer port, and their
//! shutdown. The admin API changes the federation, and the OAuth endpoints only read its
//! state.

mod local_peer_state;
mod next_epoch;
mod peer_port;
mod recover;
mod rollback_guard;
mod start;
mod startability;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use exequatur_consensus::consensus::{
    Consensus, FaultSignal, OutdatedProgram, Task, control::RECOVER_ADVICE,
};
use exequatur_keystore::KeyStore;
use exequatur_platform::{
    clock::{every, within},
    telemetry::{health::HealthCheck, metrics::Metrics},
};
use exequatur_revocation::{Divergence, Prober, ViewAge};
use tokio::{
    runtime::{Handle, Runtime},
    sync::{mpsc, watch},
    task::JoinSet,
};

use self::{
    next_epoch::EpochWatch,
    peer_port::PortUsers,
    rollback_guard::RollbackGuardCache,
    start::{ClusterComponents, assemble},
};
use crate::{
    cluster_error::{ClusterError, ClusterFault},
    configured::LoadedConfig,
    document_follower::DocumentFollower,
    machine::MemberMachine,
    registry::Registry,
};

pub(crate) use self::start::{credential_files_with, peer_directory};
pub use self::{
    next_epoch::follow_epoch,
    peer_port::PeerPort,
    recover::{NextEpoch, RecoverError, Survivor},
    start::check_peer_certificate,
    startability::{FoundNode, Startability, examine_node, retire_node, retired_directory},
};

/// The interval at which the state of Raft is checked.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a node without a ledger suspects that its federation has no quorum.
const JOINED_WITHIN: Duration = Duration::from_secs(20);
/// The reason of the health check while no leader is present. One broken link looks the same here as a
/// lost majority, and a recovery cannot be undone. So only `status`, which asks every voter, advises one.
const NO_LEADER: &str = "no leader is known: this node reaches too few voters, or not the one that \
                         leads. `exequatur status` names the next step";

/// The time limit to transfer leadership, which takes three round trips between regions.
pub const HAND_OVER_MAX: Duration = Duration::from_millis(1_500);

/// The time limit to stop Raft and to close its log.
pub const CONSENSUS_MAX: Duration = Duration::from_secs(1);

/// The reason why a node that has just started is not ready.
const AWAITS_VOTE: &str = "this node has not caught up with the ledger, or waits for its vote";

/// The running consensus and its tasks.
pub struct ClusterPart {
    /// The handle for proposals and for the ledger.
    pub consensus: Arc<Consensus>,
    runtime: Option<Runtime>,
    parts: JoinSet<&'static str>,
    stop: watch::Sender<bool>,
    fault: FaultSignal,
    older: watch::Receiver<Option<OutdatedProgram>>,
    diverged: watch::Receiver<Option<Divergence>>,
    /// A signal that the node must be restarted, to follow into the next epoch.
    pub restart: watch::Receiver<bool>,
    /// Opens the port for other nodes later.
    pub port: PeerPort,
    /// The address for other nodes, or `None` if the node has started without one.
    pub peer: Option<SocketAddr>,
    /// The registered nodes.
    pub registry: Arc<Registry>,
    /// Follows the federation document.
    pub documents: Arc<DocumentFollower>,
}

/// What the probe of the leader needs.
pub struct ViewParts {
    /// The age of the revocation view, which the leader confirms once the peer port is open.
    pub age: Arc<ViewAge>,
    /// The shortest `max_staleness` of the region and its resources.
    pub max_staleness: watch::Receiver<Duration>,
}

impl ClusterPart {
    /// Starts consensus, and listens for connections of other nodes if the region has
    /// `listen.peer`. `database_has_clock` is true if the database is on a server.
    pub async fn start<M: MemberMachine>(
        configured: &LoadedConfig,
        keys: &Arc<dyn KeyStore>,
        machine: &Arc<M>,
        metrics: &Arc<Metrics>,
        database_has_clock: bool,
        view: ViewParts,
    ) -> Result<Self, ClusterError> {
        let runtime = machine.consensus_runtime().map_err(ClusterError::Thread)?;
        let assembling = assemble(
            configured.clone(),
            Arc::clone(keys),
            Arc::clone(machine),
            Arc::clone(metrics),
        );
        let started = match &runtime {
            Some(runtime) => runtime.spawn(assembling).await.unwrap_or(Err(ClusterError::BrokeOff)),
            None => assembling.await,
        };
        match started {
            Ok(assembled) => {
                if database_has_clock {
                    assembled.running.consensus.shared().expect_database_clock();
                }
                Ok(Self::run(assembled, configured, runtime, view))
            }
            Err(error) => {
                if let Some(runtime) = runtime {
                    runtime.shutdown_background();
                }
                Err(error)
            }
        }
    }

    fn run<M: MemberMachine>(
        assembled: ClusterComponents<M>,
        configured: &LoadedConfig,
        runtime: Option<Runtime>,
        view: ViewParts,
    ) -> Self {
        let ClusterComponents {
            running,
            greeter,
            opener,
            port,
            fault,
            following,
            guards,
            registry,
        } = assembled;
        let consensus = running.consensus;
        let blocking = Arc::clone(&opener.machine.seams().blocking);
        let (found_diverged, diverged) = watch::channel(None);
        let (restarts, restart) = watch::channel(false);
        let documents =
            DocumentFollower::new(configured, &consensus, &registry, &following.regions, &blocking);
        let observations = Arc::clone(&greeter.observations);
        let epochs = EpochWatch {
            consensus: Arc::clone(&consensus),
            observations,
            following,
            restarts,
            blocking,
        };
        let prober = Prober {
            leader: Arc::<Consensus>::clone(&consensus),
            published: consensus.published(),
            age: view.age,
            max_staleness: view.max_staleness,
            metrics: Arc::clone(&opener.metrics),
            diverged: found_diverged,
        };
        let (stop, stopped) = watch::channel(false);
        let (requests, asked) = mpsc::channel(1);
        let peer = port.as_ref().map(|port| port.address);
        let users = PortUsers {
            consensus: Arc::clone(&consensus),
            greeter,
            service: running.calls,
            prober,
        };
        let mut tasks: Vec<(&'static str, Task)> = running.tasks;
        tasks.push(("the watch of the epoch", Box::pin(epochs.run())));
        let guarding = keep_rollback_guard(Arc::clone(&consensus), guards);
        tasks.push(("the update of the rollback guards", Box::pin(guarding)));
        tasks.push(("the peer port", Box::pin(opener.serve(port, asked, users, stopped))));
        let parts = spawn_tasks(tasks, runtime.as_ref());
        let older = running.older;
        let port = PeerPort { requests, registry: Arc::clone(&registry) };
        Self {
            consensus,
            runtime,
            parts,
            stop,
            fault,
            older,
            diverged,
            restart,
            port,
            peer,
            registry,
            documents,
        }
    }

    /// Waits for a fault that requires the node to stop, and returns it.
    pub async fn failed(&mut self) -> ClusterFault {
        let mut storage = self.fault.watch();
        let mut removed = self.registry.removed();
        let mut look = every(LOOK_INTERVAL);
        loop {
            tokio::select! {
                Ok(fault) = storage.wait_for(Option::is_some) => {
                    let cause = fault.as_ref().map(ToString::to_string).unwrap_or_default();
                    return ClusterFault::Storage(cause);
                }
                Ok(older) = self.older.wait_for(Option::is_some) => {
                    if let Some(older) = older.clone() {
                        return ClusterFault::Older(older);
                    }
                }
                Ok(diverged) = self.diverged.wait_for(Option::is_some) => {
                    if let Some(diverged) = *diverged {
                        return ClusterFault::Diverged(diverged);
                    }
                }
                Ok(_) = removed.wait_for(|removed| *removed) => return ClusterFault::Removed,
                Some(ended) = self.parts.join_next() => {
                    return ClusterFault::Ended(ended.unwrap_or("a part of consensus"));
                }
                _ = look.tick() => {
                    if let Some(failure) = self.consensus.failure() {
                        return ClusterFault::Consensus(failure);
                    }
                }
            }
        }
    }

    /// Leaves the federation: hands over leadership, waits for running calls, stops consensus and
    /// closes the log.
    pub async fn stop(mut self) {
        // Leadership moves while Raft still runs, so that the others need not wait for an election
        // timeout.
        if !self.consensus.is_draining() {
            hand_over(&self.consensus).await;
        }
        self.stop.send_replace(true);
        let consensus = Arc::clone(&self.consensus);
        let stopping = async move { consensus.stop().await };
        let stopped = match &self.runtime {
            Some(runtime) => within(CONSENSUS_MAX, runtime.spawn(stopping)).await.is_ok(),
            None => within(CONSENSUS_MAX, stopping).await.is_ok(),
        };
        if !stopped {
            tracing::warn!("Raft did not stop in time");
        }
        self.parts.abort_all();
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    /// Reports the state of Raft in `/readyz`. Never returns.
    pub async fn report(consensus: Arc<Consensus>, health_check: HealthCheck) {
        let mut look = every(LOOK_INTERVAL);
        let mut draining = consensus.draining();
        let mut logged = None;
        let began = tokio::time::Instant::now();
        loop {
            tokio::select! {
                // Load balancers must notice at once that the node is about to stop.
                Ok(_) = draining.wait_for(|draining| *draining) => break,
                _ = look.tick() => {}
            }
            let state = if consensus.ledger().id().is_none() {
                let lacks = "this node has no ledger yet: it takes a few seconds to join, and its log names any fault";
                let is_late = began.elapsed() >= JOINED_WITHIN;
                Some(if is_late { format!("{lacks}. {RECOVER_ADVICE}") } else { lacks.to_owned() })
            } else if consensus.is_silent_in_drill() {
                Some("a drill keeps this region silent, so it hears no other one".to_owned())
            } else if consensus.present_leader().is_none() {
                Some(NO_LEADER.to_owned())
            } else {
                None
            };
            // An orchestrator replaces the next machine when this one is ready.
            if consensus.awaits_vote() {
                let disk = consensus.disk_shortage();
                let reasons = [Some(AWAITS_VOTE.to_owned()), disk, state].into_iter().flatten();
                health_check.not_ready(reasons.collect::<Vec<_>>().join("; "));
                continue;
            }
            if logged.replace(state.clone()).as_ref() != Some(&state) {
                match &state {
                    Some(state) => health_check.degraded(state.clone()),
                    None => health_check.ready(),
                }
            }
            // Their text changes often, so it is not logged each time.
            let problems = consensus.problems();
            let reasons: Vec<String> = state.into_iter().chain(problems).collect();
            health_check.show((!reasons.is_empty()).then(|| reasons.join("; ")));
        }
        health_check.not_ready("this node is drained: restart it to take part again");
        std::future::pending::<()>().await;
    }
}

/// Prepares the node to leave its federation: it makes no more proposals, and another node takes
/// over leadership.
pub(crate) async fn hand_over(consensus: &Consensus) {
    let error = match within(HAND_OVER_MAX, consensus.drain()).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(error, "no other node took over leadership before the shutdown");
}

/// Starts tasks on the runtime for Raft, or on the present one. Each returns its name when it ends.
fn spawn_tasks(
    tasks: Vec<(&'static str, Task)>,
    runtime: Option<&Runtime>,
) -> JoinSet<&'static str> {
    let handle = &runtime.map_or_else(Handle::current, |own| own.handle().clone());
    let mut parts = JoinSet::new();
    for (name, task) in tasks {
        let named = async move {
            task.await;
            name
        };
        parts.spawn_on(named, handle);
    }
    parts
}

/// Keeps the rollback guards up to date with the position of the Raft log, and reports those that
/// fall behind. Never returns.
async fn keep_rollback_guard(consensus: Arc<Consensus>, guards: Arc<RollbackGuardCache>) {
    match consensus.keep_rollback_guard(|| guards.lagging_rollback_guard()).await {}
}

impl Drop for ClusterPart {
    fn drop(&mut self) {
        // A runtime must not be dropped inside an async task, because that waits for its threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
