//! Stores, entries and callbacks for tests.

use std::{io, sync::Arc};

use bytes::Bytes;
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionNumber,
    time::UnixTime,
};
use exequatur_ledger::{
    Batch, Command, Header, Mode, Proposal, Revoke, Target, membership::NodeId,
};
use openraft::{
    alias::{EntryOf, EntryPayloadOf, LeaderIdOf, LogIdOf, OneshotReceiverOf, VoteOf},
    storage::{IOFlushed, RaftLogStorage as _},
    type_config::TypeConfigExt as _,
    vote::{RaftLeaderId as _, RaftVote as _},
};

use super::super::{LogParts, LogStore, OpenLogError};
use crate::consensus::{
    RaftId, SnapshotFile, Snapshots, TypeConfig,
    disk::{
        DiskExecutor,
        simulated::{InlineExecutor, SimulatedDisk},
    },
    fault::FaultSignal,
    snapshots::restore,
};

pub(crate) const GENESIS: Digest = FixedBytes([9; 32]);

pub(crate) fn node() -> NodeId {
    NodeId::new(7).unwrap()
}

pub(crate) fn parts(disk: &SimulatedDisk) -> LogParts {
    parts_with(disk, Arc::new(InlineExecutor))
}

pub(crate) fn parts_with(disk: &SimulatedDisk, executor: Arc<dyn DiskExecutor>) -> LogParts {
    LogParts {
        disk: Arc::new(disk.clone()),
        executor,
        reads: Arc::new(InlineExecutor),
        guard: Arc::new(disk.clone()),
        fault: FaultSignal::default(),
    }
}

/// Creates a log on a new disk. Its writer runs immediately.
pub(crate) fn fresh() -> (SimulatedDisk, LogStore) {
    let disk = SimulatedDisk::default();
    LogStore::create(&disk, node()).unwrap();
    let store = reopen(&disk).unwrap();
    disk.take_events();
    (disk, store)
}

pub(crate) fn reopen(disk: &SimulatedDisk) -> Result<LogStore, OpenLogError> {
    LogStore::open(parts(disk)).map(|opened| opened.store)
}

pub(crate) fn log_id(term: u64, index: u64) -> LogIdOf<TypeConfig> {
    LogIdOf::<TypeConfig>::new(LeaderIdOf::<TypeConfig>::new(term, RaftId(node())), index)
}

pub(crate) fn vote(term: u64) -> VoteOf<TypeConfig> {
    let leader = LeaderIdOf::<TypeConfig>::new(term, RaftId(node()));
    VoteOf::<TypeConfig>::from_leader_id(leader, false)
}

pub(crate) fn blank(term: u64, index: u64) -> EntryOf<TypeConfig> {
    EntryOf::<TypeConfig> {
        log_id: log_id(term, index),
        payload: EntryPayloadOf::<TypeConfig>::Blank,
    }
}

pub(crate) fn revocation(client: u32) -> Revoke {
    Revoke {
        owner: RegionNumber::new(1).unwrap(),
        target: Target::Client(client),
        mode: Mode::Cutoff,
        expires_at: UnixTime::from_seconds(2_000_000_000),
    }
}

/// Returns an entry with one revocation.
pub(crate) fn revoke(term: u64, index: u64, client: u32) -> EntryOf<TypeConfig> {
    let header = Header {
        region: RegionNumber::new(1).unwrap(),
        node: node(),
        serial: index,
        level: 1,
        proposed_at: UnixTime::from_seconds(1_900_000_000),
    };
    let proposal = Proposal::unsigned(header, Command::Revoke(revocation(client))).unwrap();
    EntryOf::<TypeConfig> {
        log_id: log_id(term, index),
        payload: EntryPayloadOf::<TypeConfig>::Normal(Batch::from_proposal(&proposal).unwrap()),
    }
}

/// Appends entries, and returns a receiver for the result once they are durable.
pub(crate) async fn submit(
    store: &LogStore,
    entries: Vec<EntryOf<TypeConfig>>,
) -> io::Result<OneshotReceiverOf<TypeConfig, io::Result<()>>> {
    let (done, flushed) = TypeConfig::oneshot();
    let mut store = store.clone();
    store.append(entries, IOFlushed::signal(done)).await?;
    Ok(flushed)
}

/// Appends and waits until the entries are durable.
pub(crate) async fn append(store: &LogStore, entries: Vec<EntryOf<TypeConfig>>) -> io::Result<()> {
    submit(store, entries).await?.await.unwrap()
}

/// Returns all bytes of a snapshot.
pub(crate) async fn bytes_of(snapshot: &SnapshotFile) -> io::Result<Bytes> {
    snapshot.read(0, usize::try_from(snapshot.length).unwrap()).await
}

/// Sends a snapshot to another node in parts, and returns what that node has received.
pub(crate) async fn sent(snapshot: &SnapshotFile, to: &Snapshots) -> io::Result<SnapshotFile> {
    let name = to.name_incoming();
    let bytes = bytes_of(snapshot).await?;
    let mut at = 0;
    for part in bytes.chunks(100) {
        to.receive(Arc::clone(&name), at, Bytes::copy_from_slice(part)).await?;
        at += part.len() as u64;
    }
    to.accept(name, |bytes| restore(bytes, GENESIS)).await
}
