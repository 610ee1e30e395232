//! Tests of the state machine with a real Raft of one node, and of its start after a crash.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::Member;
use openraft::{
    Config, Raft, SnapshotPolicy,
    alias::{EntryPayloadOf, SnapshotOf, VoteOf},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
    storage::{RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _},
};

use super::*;
use crate::consensus::{
    LogStore, RaftId, RaftMember, Snapshots,
    disk::{
        SnapshotDisk as _,
        simulated::{InlineExecutor, SimulatedDisk},
    },
    log_store::tests::fixture::{
        GENESIS, append, blank, bytes_of, fresh, log_id, node, parts, revocation, revoke, sent,
    },
};

/// The time limit for what Raft does in the background.
const LIMIT: Option<Duration> = Some(Duration::from_secs(60));

/// The network of a federation with one node. Every call fails.
#[derive(Clone)]
struct NoPeers;

fn unreachable() -> Unreachable<TypeConfig> {
    Unreachable::new(&io::Error::other("a federation of one node"))
}

impl RaftNetworkFactory<TypeConfig> for NoPeers {
    type Network = Self;

    async fn new_client(&mut self, _target: RaftId, _node: &RaftMember) -> Self {
        Self
    }
}

impl RaftNetworkV2<TypeConfig> for NoPeers {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        _request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn vote(
        &mut self,
        _request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Err(RPCError::Unreachable(unreachable()))
    }

    async fn full_snapshot(
        &mut self,
        _vote: VoteOf<TypeConfig>,
        _snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(StreamingError::Unreachable(unreachable()))
    }
}

/// The parts that are opened from a disk.
pub(crate) struct Node {
    pub(crate) store: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) snapshots: Snapshots,
}

fn try_start(disk: &SimulatedDisk) -> Result<Node, RestoreError> {
    let log = parts(disk);
    let fault = log.fault.clone();
    let store = LogStore::open(log).unwrap().store;
    let snapshots = Snapshots::new(Arc::new(disk.clone()), Arc::new(InlineExecutor), GENESIS);
    let machine = StateMachine::open(StateMachineParts {
        log: store.reader(),
        space: store.space(),
        snapshots: snapshots.clone(),
        genesis: GENESIS,
        fault,
    })?;
    Ok(Node { store, machine, snapshots })
}

pub(crate) fn start(disk: &SimulatedDisk) -> Node {
    try_start(disk).unwrap()
}

fn restart(disk: &SimulatedDisk) -> Node {
    disk.lose_unsynced();
    start(disk)
}

async fn apply(machine: &mut StateMachine, entries: Vec<EntryOf<TypeConfig>>) -> io::Result<()> {
    let items = entries.into_iter().map(|entry| Ok((entry, None)));
    machine.apply(futures_util::stream::iter(items)).await
}

/// Appends a committed entry and applies it.
async fn commit(found: &mut Node, entry: EntryOf<TypeConfig>) {
    append(&found.store, vec![entry.clone()]).await.unwrap();
    found.store.save_committed(Some(entry.log_id)).await.unwrap();
    apply(&mut found.machine, vec![entry]).await.unwrap();
}

async fn snapshot(found: &mut Node) -> SnapshotOf<TypeConfig, SnapshotFile> {
    let mut builder = found.machine.try_create_snapshot_builder(false).await.unwrap();
    builder.build_snapshot().await.unwrap()
}

fn config() -> Arc<Config> {
    let config = Config {
        heartbeat_interval: 20,
        election_timeout_min: 60,
        election_timeout_max: 120,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX / 2,
        ..Config::default()
    };
    Arc::new(config.validate().unwrap())
}

async fn raft(node_on_disk: Node) -> Raft<TypeConfig, StateMachine> {
    let Node { store, machine, .. } = node_on_disk;
    Raft::new(RaftId(node()), config(), NoPeers, store, machine).await.unwrap()
}

fn batch(client: u32) -> Batch {
    let entry = revoke(1, u64::from(client), client);
    let EntryPayloadOf::<TypeConfig>::Normal(batch) = entry.payload else { unreachable!() };
    batch
}

#[tokio::test]
async fn single_node_restarts_from_snapshot_and_purged_log() {
    let (disk, _) = fresh();
    let found = start(&disk);
    let shared = found.machine.shared();
    let snapshots = found.snapshots.clone();
    let running = raft(found).await;
    let member =
        RaftMember(Member { region: RegionNumber::new(1).unwrap(), key: FixedBytes([7; 32]) });
    running.initialize(BTreeMap::from([(RaftId(node()), member)])).await.unwrap();
    running.wait(LIMIT).state(openraft::ServerState::Leader, "").await.unwrap();
    for client in 0..20 {
        let written = running.client_write(batch(client)).await.unwrap();
        assert_eq!(written.data.0.len(), 1);
        assert_eq!(shared.load().applied.map(|id| id.index), Some(written.log_id.index));
        if client % 5 == 4 {
            let last = written.log_id;
            running.trigger().snapshot().await.unwrap();
            running.wait(LIMIT).snapshot(last, "").await.unwrap();
        }
    }
    let upto = snapshots.purgeable().borrow().unwrap();
    running.trigger().purge_log(upto.index).await.unwrap();
    let purged = running.wait(LIMIT);
    purged.purged(Some(to_log_id(&upto)), "").await.unwrap();
    let before = shared.load();
    running.shutdown().await.unwrap();
    drop(running);

    disk.lose_unsynced();
    let found = start(&disk);
    let shared = found.machine.shared();
    // Acknowledged revocations are either applied or in the overlay.
    let after = shared.load();
    assert!(after.applied <= before.applied);
    let running = raft(found).await;
    running.wait(LIMIT).state(openraft::ServerState::Leader, "").await.unwrap();
    let applied = before.applied.map(|id| id.index);
    running.wait(LIMIT).applied_index_at_least(applied, "").await.unwrap();
    assert_eq!(shared.load().ledger.digest(), before.ledger.digest());
    assert!(shared.load().overlay.is_empty());
    running.shutdown().await.unwrap();
}

#[tokio::test]
async fn restart_in_minority_keeps_every_revocation() {
    let (disk, _) = fresh();
    let mut found = start(&disk);
    for index in 0..6 {
        commit(&mut found, revoke(1, index, u32::try_from(index).unwrap())).await;
    }
    append(&found.store, vec![blank(1, 6), revoke(1, 7, 7)]).await.unwrap();
    // This node may have applied and acknowledged every entry, and there is no other node to ask.
    let found = restart(&disk);
    let view = found.machine.shared().load();
    let applied = view.applied.unwrap().index;
    assert!(applied >= 4, "what is known to be committed is applied: {applied}");
    let overlay: Vec<_> = view.overlay.revocations().copied().collect();
    for (index, client) in (0..6).map(|i| (i, i)).chain([(7, 7)]) {
        let kept =
            index <= applied || overlay.contains(&revocation(u32::try_from(client).unwrap()));
        assert!(kept, "client {client}");
    }
    assert!(!overlay.is_empty());
}

#[tokio::test]
async fn overlay_revocation_holds_until_its_entry_is_applied() {
    let (disk, _) = fresh();
    let found = start(&disk);
    append(&found.store, vec![blank(1, 0), revoke(1, 1, 5), revoke(1, 2, 6)]).await.unwrap();
    let mut found = restart(&disk);
    let shared = found.machine.shared();
    assert_eq!(shared.load().applied, None);
    let overlay = || shared.load().overlay.revocations().copied().collect::<Vec<_>>();
    assert_eq!(overlay(), [revocation(5), revocation(6)]);
    apply(&mut found.machine, vec![blank(1, 0)]).await.unwrap();
    assert_eq!(overlay(), [revocation(5), revocation(6)]);
    // The entry of another leader has replaced the first revocation.
    apply(&mut found.machine, vec![blank(2, 1)]).await.unwrap();
    assert_eq!(overlay(), [revocation(6)]);
    apply(&mut found.machine, vec![revoke(1, 2, 6)]).await.unwrap();
    assert_eq!(overlay(), []);
}

#[tokio::test]
async fn a_start_publishes_nothing_before_everything_is_loaded() {
    let (disk, _) = fresh();
    let mut found = start(&disk);
    for index in 0..300 {
        commit(&mut found, revoke(1, index, 5)).await;
    }
    snapshot(&mut found).await;
    commit(&mut found, revoke(1, 300, 5)).await;
    commit(&mut found, revoke(1, 301, 5)).await;
    let before = found.machine.shared().load();
    found.store.close().await.unwrap();
    let after = restart(&disk).machine.shared();
    assert_eq!(*after.applied().borrow(), before.applied);
    assert_eq!(after.load().ledger, before.ledger);
}

#[tokio::test]
async fn an_entry_out_of_order_stops_the_node_and_publishes_nothing() {
    for (wrong, expected) in [(vec![1], 0), (vec![0, 1, 3], 2), (vec![0, 1, 1], 2)] {
        let (disk, _) = fresh();
        let mut found = start(&disk);
        let fault = found.machine.parts.fault.clone();
        let got = *wrong.last().unwrap();
        let entries = wrong.into_iter().map(|index| revoke(1, index, 5)).collect();
        let error = apply(&mut found.machine, entries).await.unwrap_err();
        let named = format!("is {expected}, but consensus passed on entry {got}");
        assert!(error.to_string().contains(&named), "{error}");
        assert_eq!(fault.current(), Some(StorageFault::Order { expected, got }));
        assert_eq!(found.machine.shared().load().applied, None);
    }
}

/// Returns a disk with two snapshots, at entries 4 and 9, and the log up to entry 11.
async fn two_snapshots() -> (SimulatedDisk, LedgerView) {
    let (disk, _) = fresh();
    let mut found = start(&disk);
    for index in 0..12 {
        commit(&mut found, revoke(1, index, u32::try_from(index).unwrap())).await;
        if index == 2 || index == 4 || index == 9 {
            snapshot(&mut found).await;
        }
    }
    assert_eq!(found.snapshots.purgeable().borrow().map(|id| id.index), Some(4));
    found.store.close().await.unwrap();
    disk.lose_unsynced();
    assert_eq!(disk.names().unwrap(), [NAME_OF_4, NAME_OF_9]);
    let view = found.machine.shared().load();
    (disk, LedgerView::clone(&view))
}

const NAME_OF_4: &str = "0000000000000005.snapshot";
const NAME_OF_9: &str = "000000000000000a.snapshot";

async fn purge(disk: &SimulatedDisk, index: u64) {
    let mut store = LogStore::open(parts(disk)).unwrap().store;
    store.purge(log_id(1, index)).await.unwrap();
    disk.lose_unsynced();
}

#[tokio::test]
async fn damaged_snapshot_falls_back_to_the_previous_one() {
    let (disk, before) = two_snapshots().await;
    purge(&disk, 4).await;
    let whole = disk.read(NAME_OF_9).unwrap();
    let check = |damaged: Vec<u8>, what: String| {
        disk.change_snapshot(NAME_OF_9, |bytes| *bytes = damaged);
        let view = restart(&disk).machine.shared().load();
        assert_eq!((&view.ledger, view.applied), (&before.ledger, before.applied), "{what}");
    };
    for cut in 0..whole.len() {
        check(whole[..cut].to_vec(), format!("cut at {cut}"));
    }
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        check(flipped, format!("byte {at}"));
    }
}

#[tokio::test]
async fn without_a_usable_snapshot_a_node_starts_from_the_whole_log_or_not_at_all() {
    let (disk, before) = two_snapshots().await;
    disk.change_snapshot(NAME_OF_9, Vec::clear);
    disk.change_snapshot(NAME_OF_4, |bytes| bytes.truncate(20));
    let view = restart(&disk).machine.shared().load();
    assert_eq!(view.ledger, before.ledger, "the log is whole");
    disk.lose_unsynced();
    purge(&disk, 4).await;
    let error = try_start(&disk).err().unwrap();
    assert!(matches!(error, RestoreError::NoSnapshot { purged: Some(4), .. }));
    assert!(error.to_string().contains("`exequatur recover`"), "{error}");
}

#[tokio::test]
async fn damaged_snapshot_beyond_the_log_prevents_start() {
    let (disk, _) = two_snapshots().await;
    // The log ends before the snapshot, as after the installation of a snapshot.
    let mut store = LogStore::open(parts(&disk)).unwrap().store;
    store.truncate_after(Some(log_id(1, 6))).await.unwrap();
    disk.lose_unsynced();
    assert_eq!(start(&disk).machine.shared().load().applied.map(|id| id.index), Some(9));
    disk.lose_unsynced();
    disk.change_snapshot(NAME_OF_9, Vec::clear);
    let error = try_start(&disk).err().unwrap();
    assert!(error.to_string().contains("the log ends before it"), "{error}");
}

#[tokio::test]
async fn snapshot_interrupted_by_a_crash_is_ignored() {
    let (disk, before) = two_snapshots().await;
    let whole = disk.read(NAME_OF_9).unwrap();
    disk.write("unfinished", 0, &whole[..whole.len() / 2]).unwrap();
    disk.write("000000000000000B.snapshot", 0, b"not a name of ours").unwrap();
    let mut found = start(&disk);
    assert_eq!(found.machine.shared().load().ledger, before.ledger);
    commit(&mut found, blank(1, 12)).await;
    snapshot(&mut found).await;
    assert!(!disk.names().unwrap().contains(&"unfinished".to_owned()));
}

#[tokio::test]
async fn snapshots_of_equal_entries_are_equal_bytes_and_can_be_installed_elsewhere() {
    let one = fresh().0;
    let two = fresh().0;
    let three = fresh().0;
    let mut first = start(&one);
    let mut second = start(&two);
    let mut third = start(&three);
    for index in 0..10 {
        commit(&mut first, revoke(1, index, 5)).await;
    }
    let entries = (0..10).map(|index| revoke(1, index, 5)).collect();
    apply(&mut second.machine, entries).await.unwrap();
    let made = snapshot(&mut first).await;
    let same = snapshot(&mut second).await;
    assert_eq!(bytes_of(&made.snapshot).await.unwrap(), bytes_of(&same.snapshot).await.unwrap());
    assert_eq!(made.snapshot.digest, same.snapshot.digest);
    let received = sent(&made.snapshot, &third.snapshots).await.unwrap();
    third.machine.install_snapshot(&made.meta, received).await.unwrap();
    assert_eq!(three.names().unwrap(), [NAME_OF_9]);
    let installed = third.machine.shared().load();
    assert_eq!(installed.ledger, first.machine.shared().load().ledger);
    assert_eq!(installed.applied.map(|id| id.index), Some(9));
    drop((installed, third));
    let view = restart(&three).machine.shared().load();
    assert_eq!(view.applied.map(|id| id.index), Some(9), "it is durable");
}

#[tokio::test]
async fn damaged_or_mislabelled_snapshot_is_not_installed() {
    let disk = fresh().0;
    let other = fresh().0;
    let mut first = start(&disk);
    let mut second = start(&other);
    commit(&mut first, revoke(1, 0, 5)).await;
    let early = snapshot(&mut first).await;
    commit(&mut first, revoke(1, 1, 5)).await;
    let made = snapshot(&mut first).await;
    let received = sent(&made.snapshot, &second.snapshots).await.unwrap();
    second.machine.install_snapshot(&early.meta, received).await.unwrap_err();
    let fault = second.machine.parts.fault.current();
    assert!(matches!(fault, Some(StorageFault::Snapshot { .. })), "{fault:?}");
    assert_eq!(second.machine.shared().load().applied, None);
    disk.change_snapshot("0000000000000002.snapshot", |bytes| bytes.truncate(bytes.len() - 1));
    let damaged = first.machine.get_current_snapshot().await.unwrap().unwrap();
    let refused = sent(&damaged.snapshot, &second.snapshots).await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::InvalidData, "{refused}");
    assert_eq!(restart(&other).machine.shared().load().applied, None);
}

#[tokio::test]
async fn a_snapshot_that_is_older_than_the_ledger_stops_the_node() {
    let disk = fresh().0;
    let other = fresh().0;
    let mut first = start(&disk);
    let mut second = start(&other);
    commit(&mut first, revoke(1, 0, 5)).await;
    let made = snapshot(&mut first).await;
    commit(&mut second, revoke(1, 0, 5)).await;
    commit(&mut second, revoke(1, 1, 6)).await;
    let received = sent(&made.snapshot, &second.snapshots).await.unwrap();
    let error = second.machine.install_snapshot(&made.meta, received).await.unwrap_err();
    assert!(error.to_string().contains("would lose revocations"), "{error}");
    let fault = second.machine.parts.fault.current();
    assert_eq!(fault, Some(StorageFault::OldSnapshot { offered: 1, applied: 2 }));
    assert_eq!(second.machine.shared().load().applied.map(|id| id.index), Some(1));
    assert_eq!(restart(&other).machine.shared().load().applied.map(|id| id.index), Some(0));
}

#[tokio::test]
async fn snapshot_captures_its_start_state_and_needs_disk_space() {
    let (disk, _) = fresh();
    let mut found = start(&disk);
    commit(&mut found, revoke(1, 0, 5)).await;
    let mut builder = found.machine.try_create_snapshot_builder(false).await.unwrap();
    commit(&mut found, revoke(1, 1, 5)).await;
    let made = builder.build_snapshot().await.unwrap();
    assert_eq!(made.meta.last_log_id, Some(log_id(1, 0)));
    let current = found.machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!((&current.meta, current.snapshot.digest), (&made.meta, made.snapshot.digest));
    let current = bytes_of(&current.snapshot).await;
    let made = bytes_of(&made.snapshot).await;
    assert_eq!(current.unwrap(), made.unwrap());
    disk.set_capacity(Some(0));
    assert!(found.machine.try_create_snapshot_builder(false).await.is_none());
}

#[test]
fn snapshot_is_due_after_a_log_size_threshold() {
    let demand = Demand::default();
    let wanted = demand.watch();
    demand.add(SNAPSHOT_LOG_BYTES - 1);
    assert!(!*wanted.borrow());
    demand.add(1);
    assert!(*wanted.borrow());
    let in_snapshot = demand.bytes();
    demand.add(5);
    demand.covered(in_snapshot, 100);
    assert!(!*wanted.borrow());
    assert_eq!(demand.bytes(), 5);
}

#[test]
fn a_large_snapshot_is_replaced_only_after_as_many_bytes_of_log() {
    let demand = Demand::default();
    let wanted = demand.watch();
    demand.covered(0, 3 * SNAPSHOT_LOG_BYTES);
    demand.add(3 * SNAPSHOT_LOG_BYTES - 1);
    assert!(!*wanted.borrow());
    demand.add(1);
    assert!(*wanted.borrow());
}
