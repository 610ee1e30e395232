//! The reasons why a node cannot take part in its federation, or must stop doing so.

use std::{io, net::SocketAddr};

use exequatur_consensus::{
    consensus::{OpenLogError, OutdatedProgram, RestoreError, StartRaftError},
    identity::{DirectoryError, StartRefusal},
    peer::CredentialError,
};
use exequatur_ledger::membership::YieldedError;
use exequatur_revocation::Divergence;
use exequatur_store::{OpenError, StoreError};

use crate::identity::IdentityError;

/// The reason why the node cannot take part in its federation. Each message names the fault and the
/// solution.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ClusterError {
    #[error("cannot record the start of the node in a rollback guard, which every start requires")]
    RollbackGuard(#[source] io::Error),
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    #[error(
        "cannot open the region's database, which is needed to send revocations again in the next \
         epoch; nothing has changed"
    )]
    Database(#[source] OpenError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    HasYielded(#[from] YieldedError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("cannot listen on `{address}` (`listen.peer`)")]
    Listen { address: SocketAddr, source: io::Error },
    #[error("cannot write the Raft log")]
    Log(#[source] io::Error),
    #[error(transparent)]
    LogOpen(#[from] OpenLogError),
    #[error(transparent)]
    Machine(#[from] RestoreError),
    #[error(
        "the federation has other nodes, but this one has no `listen.peer` for connections with \
         them: add it to the region file"
    )]
    NoPeerPort,
    #[error("this node has pinned no federation yet: run `exequatur init`")]
    NotPinned,
    #[error(
        "the region's database, which is needed to send revocations again in the next epoch, does \
         not answer; nothing has changed"
    )]
    Outbox(#[source] StoreError),
    #[error(transparent)]
    Raft(#[from] StartRaftError),
    #[error(transparent)]
    Refused(#[from] StartRefusal),
    #[error(transparent)]
    Registrations(OpenError),
    #[error("cannot start a thread for Raft")]
    Thread(#[source] io::Error),
    #[error("the start of Raft was interrupted")]
    BrokeOff,
    #[error("cannot set up TLS between nodes")]
    Tls(#[from] rustls::Error),
}

/// The reason why a running node must leave its federation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterFault {
    /// The disk failed, or an entry cannot be applied. A restart does not help.
    #[error("{0}")]
    Storage(String),
    /// The ledger requires a newer release.
    #[error(transparent)]
    Older(OutdatedProgram),
    /// The ledger differs from that of most voters.
    #[error(transparent)]
    Diverged(Divergence),
    /// The region has removed the node.
    #[error(
        "the region has removed this node, or has continued without it, so this node has stopped. To \
         let the machine join as a new node, run \
         `exequatur recover`"
    )]
    Removed,
    /// Raft stopped.
    #[error("Raft has stopped: {0}")]
    Consensus(String),
    /// A task that must not end has ended.
    #[error("{0} ended unexpectedly")]
    Ended(&'static str),
}
