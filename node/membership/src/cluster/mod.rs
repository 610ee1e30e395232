//! The node's part in the federation: Raft on a separate runtime, the peer port, and their
//! shutdown. The operator service changes the federation, and the OAuth endpoints only read its
//! state.

mod anchor;
mod local_peer_state;
mod next_epoch;
mod recover;
mod start;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use exequatur_cluster::{
    consensus::{Consensus, FaultSignal, OutdatedProgram, Task, control::RECOVER_ADVICE},
    peer::{PeerServer, limits::PeerLimits},
};
use exequatur_keystore::KeyStore;
use exequatur_platform::{
    clock::{every, within},
    seams::Seams,
    telemetry::{health::Condition, metrics::Metrics},
};
use exequatur_revocation::{Divergence, Prober, ViewAge};
use futures_util::FutureExt as _;
use tokio::{
    runtime::{Handle, Runtime},
    sync::watch,
    task::JoinSet,
};

use self::{
    anchor::AnchorCache,
    next_epoch::EpochWatch,
    start::{ClusterComponents, assemble},
};
use crate::{
    cluster_error::{ClusterError, ClusterFault, Restart},
    configured::LoadedConfig,
    machine::MemberMachine,
    policy_activation::PolicyActivation,
    registry::Registry,
};

pub use self::{
    next_epoch::follow_epoch,
    recover::{NextEpoch, RecoverError, Survivor},
    start::check_peer_certificate,
};

/// The interval at which the state of Raft is checked.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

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
    /// A signal that the node must be restarted.
    pub restart: watch::Receiver<Option<Restart>>,
    /// The age of the revocation view, which the leader confirms; `None` if this node is the only
    /// one. It then decides everything itself, so its view is complete.
    pub view_age: Option<Arc<ViewAge>>,
    /// The address for other nodes, or `None` if there are none.
    pub peer: Option<SocketAddr>,
    /// The registered nodes.
    pub registry: Arc<Registry>,
    /// Lets the region accept another policy.
    pub policies: Arc<PolicyActivation>,
}

/// The parts for connections with other nodes.
struct PeerPort<L> {
    listener: L,
    address: SocketAddr,
    /// The shortest `max_staleness` of the region and its resources.
    max_staleness: watch::Receiver<Duration>,
}

impl ClusterPart {
    /// Starts consensus, and listens for connections of other nodes if the region has
    /// `listen.peer`. `database_has_clock` is true if the database is on a server. `max_staleness`
    /// is the shortest one of the revision in force.
    pub async fn start<M: MemberMachine>(
        configured: &LoadedConfig,
        keys: &Arc<dyn KeyStore>,
        machine: &Arc<M>,
        metrics: &Arc<Metrics>,
        database_has_clock: bool,
        max_staleness: watch::Receiver<Duration>,
    ) -> Result<Self, ClusterError> {
        let peer = configured.compiled.settings.listen.peer;
        let runtime = machine.consensus_runtime().map_err(ClusterError::Thread)?;
        let seams = machine.seams().clone();
        let (keys, machine) = (Arc::clone(keys), Arc::clone(machine));
        let assembling =
            assemble(configured.clone(), keys, Arc::clone(&machine), Arc::clone(metrics));
        let started = async move {
            // Open the port first: a node that cannot be reached must not vote.
            let port = match peer {
                Some(peer) => {
                    let bound = machine.listen(peer).await;
                    let (listener, address) =
                        bound.map_err(|source| ClusterError::Listen { address: peer, source })?;
                    Some(PeerPort { listener, address, max_staleness })
                }
                None => None,
            };
            Ok((port, assembling.await?))
        };
        let started = match &runtime {
            Some(runtime) => runtime.spawn(started).await.unwrap_or(Err(ClusterError::BrokeOff)),
            None => started.await,
        };
        match started {
            Ok((port, assembled)) => {
                if database_has_clock {
                    assembled.running.consensus.shared().expect_database_clock();
                }
                Ok(Self::run::<M>(assembled, port, runtime, &seams, metrics))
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
        assembled: ClusterComponents<M::Acceptor>,
        port: Option<PeerPort<M::Listener>>,
        runtime: Option<Runtime>,
        seams: &Seams,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let ClusterComponents {
            running,
            greeter,
            acceptor,
            credentials,
            fault,
            policies,
            following,
            anchors,
            registry,
        } = assembled;
        let consensus = running.consensus;
        let (diverged_sender, diverged) = watch::channel(None);
        let (restarts, restart) = watch::channel(None);
        let Seams { clock, blocking, .. } = seams;
        let policies = Arc::new(policies.activation(&consensus, restarts.clone(), blocking));
        let epochs = EpochWatch {
            consensus: Arc::clone(&consensus),
            observations: Arc::clone(&greeter.observations),
            following,
            restarts,
            blocking: Arc::clone(blocking),
        };
        let (stop, mut stopped) = watch::channel(false);
        let mut tasks: Vec<(&'static str, Task)> = running.tasks;
        tasks.push(("the watch of the policy", Box::pin(Arc::clone(&policies).run())));
        tasks.push(("the watch of the epoch", Box::pin(epochs.run())));
        let anchoring = keep_anchor(Arc::clone(&consensus), anchors);
        tasks.push(("the update of the anchors", Box::pin(anchoring)));
        tasks.push(("the reload of certificates", credentials));
        let peer = port.as_ref().map(|port| port.address);
        let view_age = port.as_ref().map(|_| Arc::new(ViewAge::for_member(Arc::clone(clock))));
        if let (Some(port), Some(age), Some(acceptor)) = (port, &view_age, acceptor) {
            let prober = Prober {
                leader: Arc::<Consensus>::clone(&consensus),
                published: consensus.published(),
                age: Arc::clone(age),
                max_staleness: port.max_staleness,
                metrics: Arc::clone(metrics),
                diverged: diverged_sender,
            };
            tasks.push(("the probe of the leader", Box::pin(prober.run())));
            let server = PeerServer {
                acceptor,
                greeter,
                service: running.calls,
                limits: PeerLimits::default(),
                meters: metrics.connections("peer"),
            };
            let stopped = async move {
                // An error means that the node has been dropped, which also ends the service.
                let _gone = stopped.wait_for(|stop| *stop).await.is_err();
            };
            let serving = server.serve(port.listener, stopped).map(drop);
            tasks.push(("the peer port", Box::pin(serving)));
        }
        let parts = spawn_tasks(tasks, runtime.as_ref());
        Self {
            consensus,
            runtime,
            parts,
            stop,
            fault,
            older: running.older,
            diverged,
            restart,
            view_age,
            peer,
            registry,
            policies,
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
    pub async fn report(consensus: Arc<Consensus>, condition: Condition) {
        let mut look = every(LOOK_INTERVAL);
        let mut draining = consensus.draining();
        let mut logged = None;
        loop {
            tokio::select! {
                // Load balancers must notice at once that the node is about to stop.
                Ok(_) = draining.wait_for(|draining| *draining) => break,
                _ = look.tick() => {}
            }
            let state = if consensus.present_leader().is_none() {
                Some(format!("no leader is known: too few voters can be reached. {RECOVER_ADVICE}"))
            } else if consensus.ledger().id().is_none() {
                Some("the ledger is not initialized yet".to_owned())
            } else {
                None
            };
            // An orchestrator replaces the next machine when this one is ready.
            if consensus.awaits_vote() {
                let disk = consensus.disk_shortage();
                let reasons = [Some(AWAITS_VOTE.to_owned()), disk, state].into_iter().flatten();
                condition.not_ready(reasons.collect::<Vec<_>>().join("; "));
                continue;
            }
            if logged.replace(state.clone()).as_ref() != Some(&state) {
                match &state {
                    Some(state) => condition.degraded(state.clone()),
                    None => condition.ready(),
                }
            }
            // Their text changes often, so it is not logged each time.
            let problems = consensus.problems();
            let reasons: Vec<String> = state.into_iter().chain(problems).collect();
            condition.show((!reasons.is_empty()).then(|| reasons.join("; ")));
        }
        condition.not_ready("this node is drained: restart it to take part again");
        std::future::pending::<()>().await;
    }
}

/// Prepares the node to leave its federation: it makes no more proposals, and another node takes
/// over leadership.
pub async fn hand_over(consensus: &Consensus) {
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

/// Keeps the anchors up to date with the position of the Raft log, and reports those that fall
/// behind. Never returns.
async fn keep_anchor(consensus: Arc<Consensus>, anchors: Arc<AnchorCache>) {
    match consensus.keep_anchor(|| anchors.lagging_anchor()).await {}
}

impl Drop for ClusterPart {
    fn drop(&mut self) {
        // A runtime must not be dropped inside an async task, because that waits for its threads.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
