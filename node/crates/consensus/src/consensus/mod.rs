//! Consensus among the regions: every node applies the ledger's commands in the same durable order.
//!
//! Only this module uses openraft. `exequatur_ledger` defines the commands, their
//! rules, and the formats on disk and between nodes.

mod absence;
mod admission;
mod agreements;
mod arrangement;
mod check;
mod contact;
pub mod control;
mod control_error;
mod convert;
mod deciding;
mod disk;
mod drills;
mod entries;
mod fault;
mod federation_map;
mod gossip;
mod handle;
mod joining;
mod leader;
mod levels;
mod log_store;
mod maintenance;
mod members;
mod network;
mod placement;
mod policies;
mod problems;
mod proposer;
mod read_index;
mod regions;
mod runtime;
mod service;
mod signing;
mod snapshots;
mod stand_in;
mod start;
mod state_machine;
mod status;
mod subjects;
mod type_config;

pub use admission::RetryDelay;
pub use agreements::{AgreeFuture, AgreeRequest, AgreeResponder, AgreeResponse};
pub use contact::{Election, LeaderContact};
pub use convert::{
    ENTRIES_MAX, ForwardResponse, GatewayVerdicts, GossipAnswer, GossipCall, MemberCheck,
    MembersCheck, PeerHealth, ProbeConfirmation, ProbeReply, ServedClient, StandInAnswer,
    StandInQuestion, VoterAnswer,
};
pub use disk::{
    DataDirectory, DiskExecutor, DiskThread, FoundErasures, Job, LogBytes, LogDisk, SnapshotBytes,
    SnapshotDisk, Space,
};
pub use fault::{FaultSignal, StorageFault};
pub use federation_map::FederationMap;
pub use gossip::Gossip;
pub use handle::Consensus;
pub use log_store::{
    DiskSpace, LogParts, LogReader, LogStore, OpenLogError, OpenedLog, RollbackGuardSink,
};
pub use network::{Connection, ForwardError, Forwarder, Network};
pub use proposer::{Answer, PROPOSALS_PER_CALL_MAX, ProposeError};
pub use read_index::{ReadIndexError, ReadingIndex, ReadsIndex};
pub use runtime::SeededRuntime;
pub use service::{
    Deadline, OfferedSnapshot, OutdatedProgram, Parts, PeerCalls, PeerService, ReadSnapshot,
    RequestHandler, RoomCheck,
};
pub use snapshots::{SnapshotFile, Snapshots};
pub use stand_in::{StandInFuture, StandInResponder};
pub use start::{ConsensusParts, LeaderService, RunningConsensus, StartRaftError, Task, start};
pub use state_machine::{
    LedgerView, Overlay, RestoreError, SNAPSHOT_LOG_BYTES, SharedLedger, SnapshotBuilder,
    StateMachine, StateMachineParts,
};
pub use subjects::SubjectResponder;
pub use type_config::{Outcomes, RaftId, RaftMember, TypeConfig};

/// Raft with this node's state machine.
type Raft = openraft::Raft<TypeConfig, StateMachine>;
