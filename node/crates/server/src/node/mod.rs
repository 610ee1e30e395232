//! The composition root: builds the parts of a node, supervises them, and stops them in order. No
//! other module connects the parts.

mod admin_api;
mod anchoring;
mod background_tasks;
mod configuration;
mod erasures;
mod failover;
mod heartbeat;
mod machine;
mod maintenance;
mod member;
mod operations;
mod patient_start;
mod recovery;
mod retention;
mod shutdown;
mod start_error;
mod startup_state;
mod tasks;

use std::{net::SocketAddr, process::Command, sync::Arc, time::Duration};

use axum::Router;
use exequatur_consensus::consensus::Consensus;
use exequatur_control::setup::{check_file_access, check_mounts};
use exequatur_issuance::{
    audit::{AuditWriter, WriterError},
    drills::Drills,
    key_rotation::KeyRotator,
    library_watch::watch_library,
    secrets::revision_key,
    start_record::{StartRecordError, StartRecords},
};
use exequatur_ledger::{KeyPurpose, freshness::ViewFacts};
use exequatur_membership::{
    ClusterFault, ClusterPart, LoadedConfig, ViewParts, check_rehearsal, database_lock,
    follow_epoch, leave, location, with_own_identity,
};
use exequatur_platform::{
    clock::within,
    seams::Seams,
    telemetry::{health::Health, metrics::Metrics},
};
use exequatur_policy::{
    config::NodeSettings, guarantee::recorded_guarantees, machine::MachineName,
};
use exequatur_revocation::{Cascade, FeedNotifier, Isolation, Publisher, ViewAge};
use exequatur_store::{AdvisoryLock, AdvisoryLockError, StoreError};
use exequatur_traces::{DatabaseSystem, Export, NodeFacts, Traces};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, LocalBoxFuture},
};
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
};

use self::{
    configuration::ConfigurationTasks,
    member::{Member, gate_of_member},
    operations::Operations,
    startup_state::{DatabaseParts, EarlyParts, open_region},
};
use crate::{
    facade::{
        SharedState,
        stack::{Routes, fixed},
    },
    listeners::{self, Listeners},
    revision::{ActiveRevision, FacadeParts, RevisionSettings, prepare_start},
};

pub(crate) use machine::revision_builder;
pub use machine::{Host, Machine};
pub use start_error::StartError;

/// A node that is built and has opened its listeners, but does not serve requests yet.
pub struct Node<M: Machine = Host> {
    active: Arc<ActiveRevision>,
    key_rotator: Arc<KeyRotator>,
    health: Arc<Health>,
    seams: Seams,
    endpoints: Routes,
    writer: AuditWriter,
    advisory_lock: Option<AdvisoryLock>,
    listeners: Listeners<M::Listener>,
    cluster: ClusterPart,
    member: Member,
    publisher: Publisher,
    operations: Operations,
    export: Option<Export>,
}

/// A part of the node that must not end has ended.
#[derive(Debug, thiserror::Error)]
pub enum NodeFault {
    /// The audit writer stopped: recently written records may be lost.
    #[error(transparent)]
    Audit(#[from] WriterError),
    /// The first record could not be written.
    #[error(transparent)]
    StartRecord(#[from] StartRecordError),
    /// The issued tokens cannot be read, so a status list could show revoked tokens as valid.
    #[error("cannot read the unexpired tokens and the revoked keys from the database")]
    Issued(#[source] StoreError),
    /// Another node has taken the region's database.
    #[error(transparent)]
    Database(#[from] AdvisoryLockError),
    /// The node can no longer take part in its federation.
    #[error(transparent)]
    Cluster(#[from] ClusterFault),
    /// The node has stopped in an orderly way, to start in another epoch.
    #[error("another node has founded the next epoch, and this node follows")]
    NextEpoch,
    /// A drill stopped the node abruptly, like a power failure. The node must be restarted after
    /// this time.
    #[error("a drill stopped the node: restart it after {} s", .0.as_secs())]
    Gone(Duration),
    /// A task panicked or ended.
    #[error("{part} ended unexpectedly")]
    Ended {
        /// The name of the task.
        part: &'static str,
    },
    /// The node was asked to stop, and a part of it hangs.
    #[error("the node did not stop in time: its last audit records may be lost")]
    Hung,
}

// These functions box their futures. The node is then compiled once, in this crate, and not again in
// each program that runs it.
impl Node {
    /// Builds a node on this machine. See [`Node::start_on`].
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left open.
    pub fn start(
        configured: LoadedConfig,
        seams: Seams,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async {
            check_file_access(&configured)?;
            check_mounts(&configured)?;
            Box::pin(Self::start_on(configured, Arc::new(Host::new(seams)))).await
        })
    }

    /// Serves requests on this machine. See [`Node::serve_on`].
    ///
    /// # Errors
    /// A part of the node has failed and requires a restart.
    pub fn serve(self, stop: BoxFuture<'_, ()>) -> LocalBoxFuture<'_, Result<(), NodeFault>> {
        Box::pin(self.serve_on(stop))
    }

    /// Returns a future that resolves if only a restart repairs the PKCS#11 library: see
    /// [`watch_library`]. `probe` runs
    /// [`probe_key_store`](exequatur_control::setup::probe_key_store) in a new process.
    pub fn watch_library(
        &self,
        probe: Command,
        retries: watch::Receiver<()>,
    ) -> BoxFuture<'static, ()> {
        let keys = Arc::clone(&self.key_rotator.store);
        watch_library(keys, Arc::clone(&self.health), probe, retries)
    }

    /// Returns a future that lets the key store try a refused credential at each change of `retries`.
    /// It resolves when their sender is gone.
    pub fn retry_logins(&self, mut retries: watch::Receiver<()>) -> BoxFuture<'static, ()> {
        let keys = Arc::clone(&self.key_rotator.store);
        Box::pin(async move {
            while retries.changed().await.is_ok() {
                if let Some(remote) = keys.remote() {
                    remote.retry_login();
                }
            }
        })
    }
}

impl<M: Machine> Node<M> {
    /// Builds a node: opens the data that `init` created, and opens the listeners.
    ///
    /// Files, keys and secrets are loaded first, so that a node with a fault in them does not wait for
    /// another node to stop. Then the node waits until it may use the database and, if it has
    /// yielded its epoch, until the next one begins, before it opens any listener. The database is
    /// opened last, because that takes the log over from a process that may still write to it.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is left open.
    pub async fn start_on(configured: LoadedConfig, machine: Arc<M>) -> Result<Self, StartError> {
        let seams = machine.seams().clone();
        let metrics = Arc::new(Metrics::new());
        let is_rehearsal = check_rehearsal(&configured)?;
        let keys = machine.open_keys(&configured)?;
        let configured = with_own_identity(configured, keys.as_ref())?;
        let secrets = Box::pin(machine.open_secrets(&configured, keys.as_ref())).await?;
        let builder = revision_builder(Arc::clone(&machine), Arc::clone(&keys), secrets);
        let builder = Arc::new(if is_rehearsal { builder.for_rehearsal() } else { builder });
        let (prepared, starting) = prepare_start(configured, &builder)?;
        let early = EarlyParts::new(&prepared, &builder, &metrics, &seams)?;
        let configured = Arc::clone(&prepared.configured);
        let settings = &configured.compiled.settings;
        let directory = &configured.directory;
        let live = RevisionSettings::new(&prepared);
        let location = location(settings, directory);
        let sharing = database_lock::sharing_mode(settings);
        let mut advisory_lock = machine.lock_database(&location, sharing).await?;
        database_lock::require_sole_process(advisory_lock.as_mut(), &configured).await?;
        Box::pin(follow_epoch(&configured, &keys, &machine, &metrics)).await?;
        builder.saved_key_sets.open(configured.node_directory(), revision_key(&builder.secrets)?);
        let listeners = listeners::bind(settings, directory, machine.as_ref(), &metrics).await?;
        let view_age = match settings.listen.peer {
            Some(_) => Arc::new(ViewAge::for_member(Arc::clone(&seams.clock))),
            None => database_lock::view_age(advisory_lock.as_ref(), &seams.clock),
        };
        let view =
            ViewParts { age: Arc::clone(&view_age), max_staleness: live.max_staleness.subscribe() };
        let cluster = ClusterPart::start(
            &configured,
            &keys,
            &machine,
            &metrics,
            advisory_lock.is_some(),
            view,
        )
        .await?;
        let consensus = &cluster.consensus;
        let signers = early.signers(consensus, &seams);
        let opening = async {
            let admin = admin_api::listen(&configured, machine.as_ref(), &metrics).await?;
            Ok((admin, open_region(&live, &cluster, &early, &signers, &metrics, &machine).await?))
        };
        let (admin, (store, health, opened)) = match Box::pin(opening).await {
            Ok(opened) => opened,
            Err(error) => {
                cluster.stop().await;
                return Err(error);
            }
        };
        let drills = Arc::new(Drills::new(Arc::clone(&seams.clock)));
        let ring = Arc::clone(signers.ring());
        let policy = &configured.compiled.federation.policy();
        let issuance_gate = gate_of_member(consensus, policy, &ring, &seams, &drills);
        // The recovery has yet to revoke the tokens that the database cannot account for. Until
        // then, the view would show them as valid.
        if opened.recovery.needs_finisher {
            view_age.withhold();
        }
        let state = early.shared_state(&opened, &store, view_age, consensus, metrics, &seams);
        builder.trusted_files.record_in(&state.audit);
        let publisher = early.publisher(&state, &signers, &live, &seams);
        let recovered_at = opened.recovery.ends_tokens_before;
        let heartbeat = heartbeat::HeartbeatParts { signers: signers.clone(), recovered_at };
        let DatabaseParts { writer, sender, anchoring, .. } = opened;
        let member = Member::new(issuance_gate.clone(), anchoring, sender, &cluster);
        let audit = state.audit.clone();
        let database = Arc::clone(&store);
        let rotator = KeyRotator::new(ring, audit, database, keys, live.node.subscribe(), &seams);
        let parts = FacadeParts { shared: state, signers, issuance_gate };
        let secrets = Arc::clone(&prepared.secrets);
        let documents = Arc::clone(&cluster.documents);
        let name = machine_name(settings, machine.as_ref());
        let active = Arc::new(ActiveRevision::new(prepared, live, parts, builder, documents));
        let health = Arc::new(health);
        if let Some(health_check) = health.optional_check("rehearsal", is_rehearsal) {
            health_check.degraded(
                "this node is the copy of a rehearsal, and writes to no archive, stream, collector, \
                 provider or other region",
            );
        }
        let configuration = ConfigurationTasks::new(
            starting,
            name.clone(),
            &active,
            &cluster,
            (early.sealing_keys, secrets),
            &drills,
            &health,
        );
        let operations = Operations {
            name,
            listeners: admin,
            heartbeat,
            configuration,
            bucket_probes: Arc::default(),
            drills,
        };
        let endpoints = active.facade.routes();
        Ok(Self {
            active,
            key_rotator: Arc::new(rotator),
            health,
            seams,
            endpoints,
            writer,
            advisory_lock,
            listeners,
            cluster,
            member,
            publisher,
            operations,
            export: None,
        })
    }

    /// Changes the routes of the public listener. A test issuer adds its own endpoints to them. They
    /// stay as they are, so this is only for a node without revisions.
    #[must_use]
    pub fn with_routes(self, change: impl FnOnce(Router) -> Router) -> Self {
        Self { endpoints: fixed(change((self.endpoints)())), ..self }
    }

    /// Makes the sampled requests of the public listeners spans, and starts their export. The copy of
    /// a rehearsal exports none.
    #[must_use]
    pub fn with_traces(mut self, traces: Option<Traces>) -> Self {
        let Some(traces) = traces.filter(|_| !self.active.is_rehearsal()) else { return self };
        let SharedState { store, metrics, .. } = self.active.shared();
        let node = NodeFacts {
            region: self.active.facade.load().policy().region.as_str().to_owned(),
            machine: self.operations.name.as_ref().map(|name| name.as_str().to_owned()),
            // Nodes can share no other database than PostgreSQL.
            database: if store.is_shared() {
                DatabaseSystem::Postgres
            } else {
                DatabaseSystem::Sqlite
            },
        };
        let started = traces.start(&node, &self.seams, metrics.spans.clone());
        (self.listeners.tracer, self.export) = started.unzip();
        self
    }

    /// Returns a function that returns whether the federation now lets the node issue access tokens.
    pub fn may_issue(&self) -> impl Fn() -> bool + use<M> {
        let gate = self.active.facade.load().issuance_gate();
        move || gate.refusal(KeyPurpose::AccessToken).is_none()
    }

    /// Returns a function that returns the age of the node's view of revocations.
    pub fn view_facts(&self) -> impl Fn() -> ViewFacts + Send + Sync + use<M> {
        let age = Arc::clone(&self.active.shared().view_age);
        move || age.facts()
    }

    /// Makes tokens independent of the position of the ledger: see
    /// [`IssuedAt::make_constant`](exequatur_revocation::IssuedAt::make_constant).
    pub fn make_tokens_repeat(&self) {
        self.active.shared().issued_at.make_constant();
    }

    /// Returns the control with which a test issuer imitates the loss of all other regions. It is
    /// for the only node of a ledger.
    #[must_use]
    pub fn isolation(&self) -> Isolation {
        let SharedState { view_age, feed, .. } = self.active.shared();
        Isolation::new(Arc::clone(view_age), Arc::clone(feed), &self.publisher)
    }

    /// Returns the address of the public endpoints. Only a tiebreaker may have none.
    #[must_use]
    pub const fn public_address(&self) -> Option<SocketAddr> {
        self.listeners.public_address
    }

    /// Returns the address for clients with certificates, if it is configured.
    #[must_use]
    pub fn certified_address(&self) -> Option<SocketAddr> {
        self.listeners.certified_address()
    }

    /// Returns the address of health and metrics.
    #[must_use]
    pub const fn operations_address(&self) -> SocketAddr {
        self.listeners.operations_address
    }

    /// Returns the node's consensus.
    #[must_use]
    pub fn consensus(&self) -> Arc<Consensus> {
        Arc::clone(&self.cluster.consensus)
    }

    /// Notes that a drill has stopped this node and restarted it after `length`. The node then
    /// records the figures of the drill.
    pub fn survived_drill(&self, length: Duration) {
        self.operations.drills.survive(length);
    }

    /// Serves requests until `stop` resolves, then waits for running requests and closes the
    /// database. The node stops within nine seconds, whichever of its parts hangs.
    ///
    /// # Errors
    /// A part of the node has failed and requires a restart.
    pub async fn serve_on(
        mut self,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<(), NodeFault> {
        let export = self.export.take();
        let stop = stop.shared();
        let too_late = async {
            stop.clone().await;
            // A machine that was suspended has the rest of the time.
            let _ = within(shutdown::STOP_MAX, std::future::pending::<()>()).await;
        };
        let served = tokio::select! {
            served = Box::pin(self.serve_until(stop.clone())) => served,
            () = too_late => Err(NodeFault::Hung),
        };
        // Spans come last, so that a collector cannot take time from the audit records.
        if let Some(export) = export {
            export.finish().await;
        }
        served
    }

    async fn serve_until(self, stop: impl Future<Output = ()> + Send) -> Result<(), NodeFault> {
        let Self {
            active,
            key_rotator,
            health,
            seams,
            endpoints,
            writer,
            listeners,
            member,
            mut operations,
            ..
        } = self;
        let mut advisory_lock = self.advisory_lock;
        let mut cluster = self.cluster;
        let mut publisher = self.publisher;
        let drills = Arc::clone(&operations.drills);
        let state = active.shared();
        let SharedState { revocations: view, view_age: age, feed, .. } = state;
        let store = Arc::clone(&state.store);
        let revision = operations.configuration.begin(&cluster.consensus).await;
        let mut cascade = build_cascade(&active);
        if let Err(error) = read_revocations(&key_rotator, &mut cascade).await {
            cluster.stop().await;
            store.close().await;
            return Err(NodeFault::Issued(error));
        }
        // This starts before the lists are published, so that the feed also gets the revocations of
        // that time.
        let notifier = FeedNotifier::new(Arc::clone(view), Arc::clone(age), Arc::clone(feed));
        // Publish before any request is served, so that every list with valid tokens is available.
        publisher.publish().await;
        // The writer ends by itself once every handle is dropped, so it is not among the tasks that
        // are cancelled when the node stops.
        let mut writing = JoinSet::from_iter([writer.run()]);
        let mut parts = background_tasks::region_tasks(
            &active,
            &cluster.consensus,
            &key_rotator,
            &operations.bucket_probes,
            &health,
            &seams,
        );
        parts.forever(notifier.run());
        parts.forever(cascade.run());
        parts.forever(publisher.run());
        let (stopping, stopped) = watch::channel(false);
        let leaving = Arc::clone(&cluster.consensus);
        let operators_authorities = operations.operators_authorities();
        member.serve(&mut parts, &active, &key_rotator, &drills, &health, &seams);
        let operations =
            operations.serve(&mut parts, &active, &leaving, &key_rotator, &health, &stopped);
        let restart = cluster.restart.clone();
        database_lock::compare_clocks(advisory_lock.as_mut(), store.as_ref(), age, &leaving).await;
        let stop = async {
            tokio::select! {
                () = stop => {}
                () = restarts(restart.clone()) => {}
            }
            // The node reports that it is not ready and hands over leadership before it refuses any
            // connection.
            leave(&leaving).await;
            stopping.send_replace(true);
            feed.close();
        };
        let listening = Box::pin(async {
            let facade = &active.facade;
            let policy = facade.load().policy().digest;
            let ring = &key_rotator.keys;
            let guarantees =
                recorded_guarantees(&active.settings.configured.borrow().compiled.guarantees);
            let mut records = StartRecords::new(
                state.clock.as_ref(),
                ring,
                &policy,
                revision,
                guarantees,
                operators_authorities,
            );
            // The first attempt precedes the listeners, so that `/readyz` never passes without it.
            records.save(&state.audit, &health).await?;
            let (recorded, may_serve) = watch::channel(false);
            let recording = async {
                records.save_rest(&state.audit, &health).await?;
                recorded.send_replace(true);
                std::future::pending::<Result<(), NodeFault>>().await
            };
            let draining = leaving.draining();
            tokio::select! {
                biased;
                failed = recording => failed,
                () = listeners.serve(endpoints, facade, operations, draining, may_serve, stop) => Ok(()),
            }
        });
        let outcome = tokio::select! {
            ended = writing.join_next() => Err(writer_fault(ended)),
            () = parts.any_ended() => Err(NodeFault::Ended { part: "maintenance" }),
            fault = cluster.failed() => Err(fault.into()),
            taken = database_lock::keep(advisory_lock.as_mut(), store.as_ref(), age, &leaving) => {
                Err(taken.into())
            }
            served = listening => served,
            // Stop without handing over leadership or finishing requests.
            gone = drills.gone() => return Err(NodeFault::Gone(gone)),
        };
        parts.shutdown().await;
        cluster.stop().await;
        shutdown::queue_last_records(state).await;
        // The writer ends only when every handle of the audit log is dropped.
        drop(active);
        drop(key_rotator);
        let ended = within(shutdown::RECORDS_MAX, writing.join_next()).await;
        shutdown::close_database(store.as_ref(), advisory_lock).await;
        let restart = *restart.borrow();
        outcome.and(match ended {
            Ok(Some(Ok(Ok(())))) if restart => Err(NodeFault::NextEpoch),
            Ok(Some(Ok(Ok(())))) => Ok(()),
            Ok(ended) => Err(writer_fault(ended)),
            Err(_) => Err(NodeFault::Ended { part: "the last write of the audit log" }),
        })
    }
}

/// Reads what the node must know of the database before it publishes or verifies anything.
async fn read_revocations(keys: &KeyRotator, cascade: &mut Cascade) -> Result<(), StoreError> {
    match keys.revoked.synchronise().await {
        // With a false note `head`, the node serves no clients until the notes can be read.
        Ok(()) | Err(StoreError::Damaged { .. }) => cascade.poll().await.map(drop),
        Err(error) => Err(error),
    }
}

fn build_cascade(active: &ActiveRevision) -> Cascade {
    let SharedState { store, revocations, view_age, clock, outbox, audit, .. } = active.shared();
    Cascade::new(
        Arc::clone(store),
        Arc::clone(revocations),
        Arc::clone(view_age),
        Arc::clone(clock),
        outbox.clone(),
    )
    .with_log(audit.clone())
    .with_clients(active.settings.clients.subscribe())
}

/// Returns the name in the settings, or else that of the host. Nothing depends on a name, so a host
/// without a usable one does not prevent a start.
fn machine_name(settings: &NodeSettings, machine: &impl Machine) -> Option<MachineName> {
    let of_host = || MachineName::new(&machine.host_name()?).ok();
    let name = settings.cluster.name.clone().or_else(of_host);
    if name.is_none() {
        tracing::warn!(
            "the host has no usable name, so `exequatur status` shows only the node's id: set `cluster.name`"
        );
    }
    name
}

/// Resolves when the node must be restarted.
async fn restarts(mut restart: watch::Receiver<bool>) {
    if restart.wait_for(|restart| *restart).await.is_err() {
        std::future::pending::<()>().await;
    }
}

fn writer_fault(ended: Option<Result<Result<(), WriterError>, JoinError>>) -> NodeFault {
    match ended {
        Some(Ok(Err(stopped))) => stopped.into(),
        Some(Ok(Ok(())) | Err(_)) | None => NodeFault::Ended { part: "the audit writer" },
    }
}
