//! Recovery after the federation has lost its majority permanently: a surviving node founds the
//! next epoch with its own data, or yields to another survivor. The ledger defines what the new
//! epoch takes over.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
};

use exequatur_consensus::{
    consensus::{FaultSignal, LogStore, OpenLogError, OpenedLog, Snapshots},
    identity::{
        ClusterDirectory, DirectoryError, DirectoryFacts, EpochDocument, FoundingError,
        LedgerSignError, NodeKey, RollbackGuardChange, make_ticket, sign_command, sign_for_ledger,
    },
    peer::{NodeEntry, limits::PeerLimits, transport::PeerConnector as _},
};
use exequatur_core::fixed::{CapacityError, Digest, FixedBytes, List};
use exequatur_keystore::Signer;
use exequatur_ledger::{
    Command, Header, IdentityKey, Ledger, LedgerId, LogId, LogState, Member, Membership as Voters,
    RecoveryFault, SnapshotMetadata,
    membership::{
        Ballot, BallotContent, EpochNotice, EpochStart, Mandate, NodeDescription, NodeId,
        RecoveryFacts, thumbprint,
    },
};
use exequatur_platform::{clock::within, telemetry::metrics::Metrics};
use exequatur_verify::jose::sha256;
use futures_util::future::join_all;

use super::{
    rollback_guard::RollbackGuardCache,
    start::{credential_files, facts, log_parts, open_state, peer_directory},
};
use crate::{
    cluster_error::ClusterError,
    configured::{LoadedConfig, location, log_binding},
    identity::{IdentityError, Membership, OpenIdentity, open_identity_with},
    machine::MemberMachine,
    node_files,
};

/// A stopped node, with the contents of its log and snapshots. While this value exists, no other
/// process can open them.
pub struct Survivor<'c, M> {
    machine: &'c M,
    configured: &'c LoadedConfig,
    directory: ClusterDirectory,
    description: NodeDescription,
    signer: Arc<dyn Signer>,
    key: NodeKey,
    remembering: Arc<RollbackGuardCache>,
    store: LogStore,
    /// The facts about the directory that are compared with the rollback guard.
    facts: DirectoryFacts,
    /// The last entry and the voters at that entry.
    head: SnapshotMetadata,
    /// The ledger, including entries that were not committed yet.
    ledger: Ledger,
    id: LedgerId,
    last: LogId,
    /// The ballot that this node has given, if any.
    given: Option<Ballot>,
}

/// The new epoch.
#[derive(Clone, Debug)]
pub struct NextEpoch {
    /// The number of the epoch.
    pub epoch: u32,
    /// The SHA-256 of its genesis.
    pub genesis: Digest,
    /// The new path of the previous epoch's directory.
    pub before: PathBuf,
}

/// The reason why a node cannot continue without the others.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum RecoverError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Fault(#[from] RecoveryFault),
    #[error(transparent)]
    Founding(#[from] FoundingError),
    #[error("the region's identity key cannot sign the documents of the next epoch")]
    Sign(#[from] LedgerSignError),
    #[error("the node's key cannot sign the ballot; the node has not yielded")]
    Ballot,
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot write the next epoch next to `cluster.directory`; nothing has changed")]
    Write(#[source] io::Error),
}

impl From<CapacityError> for RecoverError {
    fn from(error: CapacityError) -> Self {
        Self::Fault(error.into())
    }
}

impl<'c, M: MemberMachine> Survivor<'c, M> {
    /// Opens the data of a stopped node. The directory must match its rollback guards.
    ///
    /// # Errors
    /// The node is running, or its data is damaged or was rolled back.
    pub fn open(machine: &'c M, configured: &'c LoadedConfig) -> Result<Self, RecoverError> {
        let keys = machine
            .open_keys(configured)
            .map_err(|error| refused(IdentityError::KeyStore(error.into())))?;
        let membership = Membership::from_config(configured).map_err(refused)?;
        let open = open_identity_with(&membership, keys.as_ref()).map_err(refused)?;
        let description = open.description();
        let OpenIdentity { directory, node, guards, region: signer, pin } = open;
        let pin = pin.ok_or(ClusterError::NotPinned)?;

        let fault = FaultSignal::default();
        let data = Arc::new(machine.disk(directory.path()));
        let remembering = Arc::new(RollbackGuardCache::new(guards, facts(&node, &pin, None)));
        let opened = LogStore::open(log_parts(machine, &data, &remembering, &fault)?);
        if let Err(OpenLogError::Missing { .. }) = opened {
            return Err(RecoveryFault::NotBegun.into());
        }
        let OpenedLog { store, facts: found } = opened.map_err(ClusterError::LogOpen)?;
        let facts = facts(&node, &pin, Some(found));
        // A directory that was rolled back must neither found an epoch nor yield: its log lacks
        // entries that the node has acknowledged.
        remembering.examine(&facts).map_err(ClusterError::Refused)?;
        let (_, state) = open_state(machine, data, &store, pin.genesis, &fault)?;
        let (head, ledger) = state.replay_whole_log().map_err(ClusterError::Machine)?;
        // A machine that began after the loss of the quorum has no ledger. It can only yield.
        let id = ledger.id().unwrap_or(pin.ledger);
        let last = head.last.unwrap_or(LogId { term: 0, leader: facts.node, index: 0 });
        let given = directory.ballot()?;
        let key = node.key;
        Ok(Self {
            machine,
            configured,
            directory,
            description,
            signer,
            key,
            remembering,
            store,
            facts,
            head,
            ledger,
            id,
            last,
            given,
        })
    }

    /// Returns the node's id.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.facts.node
    }

    /// Returns the node's copy of the ledger.
    #[must_use]
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns those of the nodes at whose address another node shows its certificate. Nothing is
    /// sent to it. A node whose address cannot be checked is not returned.
    pub async fn displaced(
        &self,
        nodes: &BTreeSet<NodeId>,
        known: &BTreeMap<NodeId, NodeEntry>,
    ) -> BTreeSet<NodeId> {
        let directory = peer_directory(self.configured, known.clone().into());
        let files =
            credential_files(self.configured, &directory.regions, self.node(), &self.signer);
        let links = self.machine.peers(directory, files, Arc::new(Metrics::new())).await;
        let Ok(links) = &links else { return BTreeSet::new() };
        let asked = nodes.iter().map(async |node| {
            let connected = within(PeerLimits::default().handshake, links.connector.connect(*node));
            connected.await.ok()?.err()?.is_other_node().then_some(*node)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns the facts that decide if the node founds the next epoch or yields: its ledger, the
    /// registered machines, and the nodes that can be reached.
    #[must_use]
    pub const fn facts<'s>(
        &'s self,
        registered: &'s BTreeMap<NodeId, IdentityKey>,
        reached: &'s BTreeSet<NodeId>,
    ) -> RecoveryFacts<'s> {
        RecoveryFacts {
            here: self.facts.node,
            id: self.id,
            ledger: &self.ledger,
            last: self.last,
            membership: &self.head.membership,
            registered,
            reached,
            given: self.given.as_ref(),
        }
    }

    /// Yields the epoch permanently, and returns the path of the file with the ballot. A node that
    /// has already yielded keeps its first ballot.
    ///
    /// # Errors
    /// The ballot cannot be created or written. In that case, the node has not yielded.
    pub fn yield_epoch(&self, yielding: BallotContent) -> Result<PathBuf, RecoverError> {
        if self.given.is_none() {
            // This counts as a start, so that the rollback guard rejects a copy of the directory
            // without the ballot.
            let starts = self.store.begin_start().map_err(ClusterError::Log)?;
            let counted = DirectoryFacts { starts, ..self.facts };
            let counting =
                self.remembering.change(RollbackGuardChange::Promise, |facts| *facts = counted);
            counting.map_err(ClusterError::RollbackGuard)?;
            let signature = self.key.sign(&yielding.signing_bytes()).ok_or(RecoverError::Ballot)?;
            self.directory.write_ballot(&Ballot { yielding, signature })?;
        }
        Ok(self.directory.ballot_path())
    }

    /// Founds the next epoch in place of the old directory, which is kept next to the new one. The
    /// node updates its rollback guards when it starts.
    ///
    /// # Errors
    /// See [`RecoverError`]. Unless the message says otherwise, nothing has changed.
    pub async fn found_next_epoch(self, mandate: &Mandate) -> Result<NextEpoch, RecoverError> {
        let Self { directory, description, signer, .. } = &self;
        let ticket = make_ticket(signer.as_ref(), *description).await?;
        let genesis = self.ledger.next_genesis(ticket)?;
        let cluster = genesis.cluster;
        let epoch = genesis.epoch;
        let NodeDescription { region, node, key, .. } = *description;
        let proposed_at = self.machine.seams().clock.now();
        let header = Header { region, node, serial: 0, level: genesis.level, proposed_at };
        let command = Command::Genesis(genesis);
        let genesis =
            sign_command(signer.as_ref(), LedgerId { cluster, epoch }, header, command).await?;
        let committed = self.store.reader().ends().0.map_or(0, |last| last.index);
        let start = EpochStart {
            cluster,
            epoch,
            genesis: FixedBytes(sha256(&genesis.seal())),
            previous: self.ledger.genesis(),
            last: self.last,
            committed,
            region,
            founder: node,
            key,
        };
        let signature = sign_for_ledger(signer.as_ref(), &start.signing_bytes()).await?;
        let notice = EpochNotice { start, signature };
        let ledger = self.ledger.recover(&genesis, &notice, mandate.lost())?;

        // The new genesis gets the next index, so that each index belongs to one epoch.
        let last = Some(LogId { index: self.last.index.saturating_add(1), ..self.last });
        let key = thumbprint(&key).ok_or(ClusterError::NotPinned)?;
        let head = SnapshotMetadata {
            last,
            membership_at: last,
            membership: Voters {
                configurations: List::new(vec![List::new(vec![node])?])?,
                nodes: List::new(vec![(node, Member { region, key })])?,
            },
        };
        let DirectoryFacts { starts, vote, .. } = self.facts;
        let pinned = Some(ledger.genesis());
        let log =
            LogState { node, starts, genesis: pinned, vote, committed: last, purged: last, last };
        send_again(self.configured, self.machine, node, epoch, committed).await?;
        let before = self.ledger.genesis();
        let ends = epoch.saturating_sub(1);
        let next = directory.create_for_epoch(
            before,
            EpochDocument::Genesis(&genesis),
            ends,
            &node_files::kept(),
        )?;
        next.write_mandate(mandate)?;
        let disk = Arc::new(self.machine.disk(next.path()));
        let worker = self.machine.disk_worker("raft-snapshots").map_err(ClusterError::Thread)?;
        let snapshots = Snapshots::new(Arc::<M::Disk>::clone(&disk), worker, ledger.genesis());
        snapshots.save(head, ledger.clone()).await.map_err(RecoverError::Write)?;
        LogStore::create_after(disk.as_ref(), &log).map_err(ClusterError::LogOpen)?;

        // The exchange is the commit point. Until then, the node's directory is that of the old
        // epoch.
        directory.exchange(&next)?;
        Ok(NextEpoch { epoch, genesis: ledger.genesis(), before: next.path().to_owned() })
    }
}

/// Sends the region's revocations to the federation again, except those up to entry `committed`.
/// They are in the ledger, and may have been lifted since.
pub(super) async fn send_again<M: MemberMachine>(
    configured: &LoadedConfig,
    machine: &M,
    node: NodeId,
    epoch: u32,
    committed: u64,
) -> Result<(), ClusterError> {
    let LoadedConfig { compiled, directory, .. } = configured;
    let binding = log_binding(&compiled.policy.region, node);
    let location = location(&compiled.settings, directory);
    let store = machine.open_database(&location, &binding).await;
    let store = store.map_err(ClusterError::Database)?;
    let sent = store.reopen_outbox(epoch, committed).await.map_err(ClusterError::Outbox);
    store.close().await;
    sent.map(drop)
}

fn refused(error: IdentityError) -> ClusterError {
    ClusterError::Identity(error)
}
