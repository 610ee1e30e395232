//! Follows the federation into the next epoch, which another node has founded after the permanent
//! loss of a majority. [`FollowerFacts`] decides.
//!
//! A running node receives the notice of the epoch from its peers. It saves the notice and
//! restarts. At the start, it moves to a new directory with an empty log, and joins as a learner. A
//! node that has yielded takes part in no epoch: before it opens anything, it waits for the notice.

use std::{sync::Arc, time::Duration};

use exequatur_consensus::{
    consensus::{Consensus, FaultSignal, LogStore, OpenLogError, OpenedLog},
    identity::{ClusterDirectory, DirectoryFacts, EpochDocument, Pin, build, supported_levels},
    peer::{
        Dialer, Greeter, LocalPeerState, Observations, Regions, Silence, limits::PeerLimits,
        transport::PeerConnector,
    },
};
use exequatur_keystore::KeyStore;
use exequatur_ledger::{
    LogState,
    membership::{
        EpochNotice, FollowError, FollowerFacts, Greeting, LEADERLESS_MIN, LEVELS, Losses, NodeId,
        PeerStatus, voters::all_voters,
    },
};
use exequatur_platform::{
    blocking::{self, BlockingExecutor},
    clock::every,
    error_chain::with_causes,
    telemetry::metrics::Metrics,
};
use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    local_peer_state::LocalKey,
    recover::send_again,
    rollback_guard::RollbackGuardCache,
    start::{credential_files, facts, log_parts, peer_directory},
};
use crate::{
    cluster_error::ClusterError,
    configured::LoadedConfig,
    consensus_settings::peer_regions,
    identity::{Membership, OpenIdentity, open_identity_with},
    machine::{MemberMachine, PeerLinks},
    node_files,
    registry::{addresses, registrations},
};

/// The interval at which a node that has yielded asks for the notice.
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The part of the node that reports a problem with another epoch.
const PART: &str = "epoch";

/// The interval at which the notices of peers are checked.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The place of a node in its federation, from which it may follow into another epoch.
pub(super) struct EpochFollower {
    pub(super) directory: ClusterDirectory,
    pub(super) pin: Pin,
    pub(super) regions: Regions,
}

/// Watches for the notice of a later epoch, and saves which nodes have lost data.
pub(super) struct EpochWatch {
    pub(super) consensus: Arc<Consensus>,
    pub(super) observations: Arc<Observations>,
    pub(super) following: EpochFollower,
    /// A signal that the node must be restarted.
    pub(super) restarts: watch::Sender<bool>,
    /// Runs the access to files, which must not delay the heartbeats of Raft.
    pub(super) blocking: Arc<dyn BlockingExecutor>,
}

impl EpochFollower {
    /// Returns the facts about a node that has no leader and does not vote.
    fn facts(&self, notice: &EpochNotice) -> FollowerFacts<'static> {
        FollowerFacts {
            id: self.pin.ledger,
            genesis: self.pin.genesis,
            last: None,
            votes: false,
            leaderless: LEADERLESS_MIN,
            identity: self
                .regions
                .find(notice.start.region)
                .and_then(|(_, description)| description.identity),
            given: None,
        }
    }
}

impl EpochWatch {
    /// Watches until the node follows into another epoch. Never returns.
    pub(super) async fn run(self) {
        let mut look = every(LOOK_INTERVAL);
        let mut led = Instant::now();
        let mut saved = self.observations.losses();
        let mut refusals: Vec<FollowError> = Vec::new();
        loop {
            look.tick().await;
            self.save_losses(&mut saved).await;
            if self.consensus.present_leader().is_some() {
                led = Instant::now();
            }
            let mut refused = Vec::new();
            for notice in self.observations.notices() {
                if let Err(refusal) = self.facts(&notice, led.elapsed()).may_follow(&notice) {
                    refused.push(refusal);
                } else if self.follow(notice).await {
                    return std::future::pending().await;
                }
            }
            if refused != refusals {
                let mut problems = Vec::new();
                for refusal in &refused {
                    problems.extend(self.problem(refusal).await);
                }
                let problem = (!problems.is_empty()).then(|| problems.join("; "));
                if let Some(problem) = &problem {
                    tracing::error!(problem, "this node does not follow into the next epoch");
                }
                self.consensus.report(PART, problem);
                refusals = refused;
            }
        }
    }

    fn facts(&self, notice: &EpochNotice, leaderless: Duration) -> FollowerFacts<'static> {
        let view = self.consensus.view();
        let facts = self.following.facts(notice);
        // The identity key of a revoked region may be stolen, and must not lead this node into
        // another epoch.
        let revoked = view.ledger.region(notice.start.region).is_some_and(|row| row.revoked);
        FollowerFacts {
            last: self.consensus.last_entry(),
            votes: all_voters(&view.membership).contains(&self.consensus.own().node),
            leaderless,
            identity: facts.identity.filter(|_| !revoked),
            ..facts
        }
    }

    /// Runs work that reads or writes files.
    async fn on_disk<T: Send + 'static, E: ToString + Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, String> {
        let done = blocking::run(Arc::clone(&self.blocking), work).await;
        done.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Saves the decision to follow. Returns true if the node must be restarted to do so.
    async fn follow(&self, notice: EpochNotice) -> bool {
        let epoch = notice.start.epoch;
        let founder = notice.start.founder;
        // The decision is saved before the restart, which finds it in the directory.
        let directory = self.following.directory.clone();
        if let Err(error) = self.on_disk(move || directory.write_next_epoch(&notice)).await {
            tracing::error!(error, epoch, "cannot follow into the next epoch");
            return false;
        }
        tracing::warn!(epoch, %founder, "another node has founded the next epoch: following it");
        self.restarts.send_replace(true);
        true
    }

    /// Returns the sentence about an epoch that the node does not join. There is none if the notice
    /// is old, or if the node only waits.
    async fn problem(&self, refused: &FollowError) -> Option<String> {
        match refused {
            FollowError::NotLater { .. } | FollowError::HasLeader { .. } => None,
            FollowError::HasMore { its, .. } => {
                let consensus = Arc::clone(&self.consensus);
                let its = *its;
                let reading = self.on_disk(move || consensus.revocations_after(its));
                let (Ok(missing) | Err(missing)) = reading.await;
                Some(format!(
                    "{refused}. Revocations in the missing entries: {missing}. Revoke again in the \
                     new epoch what must stay revoked, then let this node join as a new node"
                ))
            }
            FollowError::Signature { .. }
            | FollowError::OtherHistory { .. }
            | FollowError::OtherCandidate { .. }
            | FollowError::Votes { .. } => Some(refused.to_string()),
        }
    }

    /// Saves which nodes have lost data, if that has changed.
    async fn save_losses(&self, saved: &mut Losses) {
        let ledger = self.consensus.ledger();
        self.observations.forget(|node| ledger.is_tombstone(node));
        let losses = self.observations.losses();
        if losses == *saved {
            return;
        }
        let directory = self.following.directory.clone();
        let written = losses.clone();
        match self.on_disk(move || directory.write_losses(&written)).await {
            Ok(()) => *saved = losses,
            Err(error) => tracing::warn!(error, "cannot save which nodes have lost data"),
        }
    }
}

/// Moves the node to the directory of the next epoch, if it has decided to follow, or if it has
/// yielded. In the second case, this waits until the node to which it yielded shows its notice.
///
/// # Errors
/// A file cannot be read or written. A later start tries again.
pub async fn follow_epoch<M: MemberMachine>(
    configured: &LoadedConfig,
    keys: &Arc<dyn KeyStore>,
    machine: &Arc<M>,
    metrics: &Arc<Metrics>,
) -> Result<(), ClusterError> {
    let membership = Membership::from_config(configured)?;
    let machine = machine.as_ref();
    let identity = open_identity_with(&membership, keys.as_ref())?;
    let OpenIdentity { directory, node, guards, pin, region: signer } = identity;
    let given = directory.ballot()?;
    let decided = directory.next_epoch()?;
    let Some(pin) = pin.filter(|_| given.is_some() || decided.is_some()) else { return Ok(()) };
    let unstarted = facts(&node, &pin, None);
    let remembering = Arc::new(RollbackGuardCache::new(guards, unstarted));
    let data = Arc::new(machine.disk(directory.path()));
    let fault = FaultSignal::default();
    // The log stays open, so that no other process changes it.
    let opened = LogStore::open(log_parts(machine, &data, &remembering, &fault)?);
    let (_log, found) = match opened {
        Ok(OpenedLog { store, facts: found }) => (Some(store), facts(&node, &pin, Some(found))),
        // The node has never started.
        Err(OpenLogError::Missing { .. }) => (None, unstarted),
        Err(error) => return Err(error.into()),
    };
    remembering.examine(&found)?;
    let federation = membership.federation();
    let following =
        EpochFollower { directory, pin, regions: Regions::from(peer_regions(federation)) };
    let may_follow = |notice: &EpochNotice| {
        let facts = following.facts(notice);
        FollowerFacts { last: found.last, given: given.as_ref(), ..facts }.may_follow(notice)
    };
    let notice = match (&given, decided) {
        (Some(ballot), _) => {
            let own = outside(&membership, &pin, &found);
            let known = Box::pin(registrations(configured, machine)).await;
            let known = known.map_err(ClusterError::Registrations)?;
            let known = addresses(federation, &known);
            let nodes: Vec<NodeId> = known.keys().copied().collect();
            let directory = peer_directory(configured, known.into());
            configured.compiled.settings.listen.peer.ok_or(ClusterError::NoPeerPort)?;
            let files = credential_files(configured, &directory.regions, found.node, &signer);
            let links = machine.peers(directory, files, Arc::clone(metrics));
            let to = ballot.yielding.to;
            let key = Arc::new(LocalKey(node.key));
            ask(links.await?, &nodes, own, key, to, may_follow).await?
        }
        (None, Some(notice)) => match may_follow(&notice) {
            Ok(()) => notice,
            Err(refused) => {
                // The log has grown since the decision.
                tracing::warn!(%refused, "this node stays in its epoch");
                return Ok(following.directory.remove_next_epoch()?);
            }
        },
        (None, None) => return Ok(()),
    };
    enter_next_epoch(configured, machine, &following, &found, &notice).await
}

/// Creates the directory of the next epoch, with an empty log, and puts it in place of the old one.
async fn enter_next_epoch<M: MemberMachine>(
    configured: &LoadedConfig,
    machine: &M,
    following: &EpochFollower,
    found: &DirectoryFacts,
    notice: &EpochNotice,
) -> Result<(), ClusterError> {
    let EpochFollower { directory, pin, .. } = following;
    let start = &notice.start;
    let begins = EpochDocument::Notice(notice);
    let kept = node_files::kept();
    let next =
        directory.create_for_epoch(pin.genesis, begins, start.epoch.saturating_sub(1), &kept)?;
    let log = LogState {
        node: found.node,
        starts: found.starts,
        genesis: Some(start.genesis),
        vote: None,
        committed: None,
        purged: None,
        last: None,
    };
    LogStore::create_after(&machine.disk(next.path()), &log)?;
    // The outbox is reopened before the directories are exchanged. After a crash in between, the
    // next start repeats both.
    send_again(configured, machine, found.node, start.epoch, start.committed).await?;
    directory.exchange(&next)?;
    tracing::info!(epoch = start.epoch, before = %next.path().display(),
        "followed into the next epoch: the old directory is kept");
    Ok(())
}

/// Returns the greeting of a node that takes part in no epoch.
fn outside(membership: &Membership<'_>, pin: &Pin, found: &DirectoryFacts) -> Greeting {
    Greeting {
        cluster: pin.ledger.cluster,
        epoch: pin.ledger.epoch,
        genesis: pin.genesis,
        region: membership.number,
        node: found.node,
        to: found.node,
        levels: supported_levels(),
        build: build(),
        starts: found.starts,
        flushed: found.last.map_or(0, |last| last.index),
    }
}

/// Asks the other nodes for a notice that this node may follow, until one of them has it. The node
/// has yielded to `to`.
async fn ask<C: PeerConnector, A>(
    links: PeerLinks<C, A>,
    nodes: &[NodeId],
    own: Greeting,
    key: Arc<LocalKey>,
    to: NodeId,
    may_follow: impl Fn(&EpochNotice) -> Result<(), FollowError>,
) -> Result<EpochNotice, ClusterError> {
    tracing::warn!(%to, "this node has yielded: waiting until that node founds the next epoch");
    let PeerLinks { connector, credential_refresh, .. } = links;
    let observations = Arc::new(Observations::default());
    let limits = PeerLimits::default();
    let local_peer_state = Arc::new(OutsiderState(own));
    let greeter = Greeter {
        local_peer_state,
        key,
        observations: Arc::clone(&observations),
        silence: Silence::default(),
    };
    let greeter = Arc::new(greeter);
    let dialer = &Dialer { connector, greeter, limits };
    let asking = async {
        let mut seen: Vec<EpochNotice> = Vec::new();
        let mut failure = String::new();
        loop {
            // Every call fails, because this node accepts no other one.
            let calls = nodes.iter().map(|node| async move {
                let failed = dialer.dial(*node).await.err()?;
                (*node == to).then(|| with_causes(&failed))
            });
            let failed = join_all(calls).await.into_iter().flatten().next();
            let notices = observations.notices();
            for notice in notices.iter().filter(|notice| !seen.contains(notice)) {
                match may_follow(notice) {
                    Ok(()) => return *notice,
                    Err(refused) => tracing::error!(%refused, "this node does not follow"),
                }
            }
            seen = notices;
            if let Some(failed) = failed.filter(|failed| *failed != failure) {
                tracing::warn!(%to, error = failed, "that node has not shown the next epoch yet");
                failure = failed;
            }
            sleep(ASK_EVERY).await;
        }
    };
    tokio::select! {
        notice = asking => Ok(notice),
        () = credential_refresh => Err(ClusterError::BrokeOff),
    }
}

/// A node that takes part in no epoch. It accepts no other node.
struct OutsiderState(Greeting);

impl LocalPeerState for OutsiderState {
    fn greeting(&self, to: NodeId) -> Greeting {
        Greeting { to, ..self.0 }
    }

    fn level(&self) -> u16 {
        LEVELS.lowest
    }

    fn peer_status(&self, _: NodeId) -> PeerStatus {
        PeerStatus::Stranger
    }

    fn notice_for(&self, _: &Greeting) -> Option<EpochNotice> {
        None
    }

    fn is_voter(&self, _: NodeId) -> bool {
        false
    }

    fn may_vote(&self, _: NodeId) -> bool {
        false
    }
}
