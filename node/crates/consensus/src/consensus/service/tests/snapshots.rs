//! Tests of snapshots over a slow link that breaks, and with invalid chunks.

use std::{collections::BTreeSet, fmt, sync::atomic::Ordering, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use exequatur_core::fixed::List;
use exequatur_ledger::{EntryPayload, LogEntry, LogId, Membership};
use futures_util::stream;
use openraft::{ChangeMembers, async_runtime::WatchReceiver as _};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::{
    federation::{Federation, raft_id},
    proxy::Path,
    raw::{client, vote},
};
use crate::{
    consensus::{
        RaftMember,
        convert::proto::{
            LogId as WireLogId, SnapshotChunk, SnapshotOffer, SnapshotPiece, SnapshotProgress,
            snapshot_piece::Piece, snapshot_progress::Progress,
        },
    },
    peer::testing::{node_id, until},
};

const BYTES: usize = 3 * 1024 * 1024;

#[tokio::test]
async fn interrupted_snapshot_transfer_resumes() {
    // One voter, so that no other node can become the leader when the machine pauses.
    let federation = Federation::start(&[1]).await;
    let index = federation.write(0).await;
    let leader = federation.leader().await;
    let bytes: Bytes = (0..=250_u8).cycle().take(BYTES).collect::<Vec<_>>().into();
    let raft = federation.raft(leader);
    federation.members[&leader].machine.0.lock().unwrap().snapshot_bytes = bytes.clone();
    purge(&federation, leader, index).await;

    let learner = &federation.members[&3];
    learner.proxy.set(Path::Slow(2 * 1024 * 1024));
    let member = RaftMember(federation.world.members[&node_id(3)]);
    repeat(|| raft.add_learner(raft_id(3), member, false)).await;
    for part in 1..=3_u64 {
        let enough = part * BYTES as u64 / 4;
        until("a quarter", || learner.proxy.passed.load(Ordering::Relaxed) > enough).await;
        learner.proxy.cut();
    }
    until("installed", || !learner.machine.0.lock().unwrap().installed.is_empty()).await;
    assert_eq!(learner.machine.0.lock().unwrap().installed, [bytes]);
    // Each of the three breaks may lose data in transit, but no transfer may start from the
    // beginning.
    let passed = learner.proxy.passed.load(Ordering::Relaxed);
    assert!(passed < 2 * BYTES as u64, "{passed} bytes for a snapshot of {BYTES}");
    learner.proxy.set(Path::Open);
    let index = federation.write(1).await;
    federation.applied(3, index).await;
    let voters = ChangeMembers::AddVoterIds(BTreeSet::from([raft_id(3)]));
    repeat(|| raft.change_membership(voters.clone(), true)).await;
}

#[tokio::test]
async fn a_node_that_refuses_entries_is_reported_with_its_reason_until_it_has_them() {
    // One voter, so that no other node can become the leader when the machine pauses.
    let federation = Federation::start(&[1]).await;
    let index = federation.write(0).await;
    let leader = &federation.members[&1];
    let full = &federation.members[&3];
    full.free.store(0, Ordering::Relaxed);
    let member = RaftMember(federation.world.members[&node_id(3)]);
    repeat(|| leader.raft.add_learner(raft_id(3), member, false)).await;
    let reason = || leader.followers.lag(node_id(3));
    let text = "it refuses the ledger's entries: its disk has no space for log entries";
    until("the reason", || reason().as_deref() == Some(text)).await;
    full.free.store(u64::MAX, Ordering::Relaxed);
    federation.applied(3, index).await;
    until("a node that has caught up", || reason().is_none()).await;
}

/// A leader that resumes its stream at an entry that it has purged sends appends without entries. The
/// follower would hear its leader, and never catch up.
#[tokio::test]
async fn a_follower_catches_up_after_the_leader_has_purged_what_it_refused() {
    // One voter, so that no other node can become the leader when the machine pauses.
    let federation = Federation::start(&[1]).await;
    federation.write(0).await;
    let [leader, learner] = [1, 3].map(|number| &federation.members[&number]);
    leader.machine.0.lock().unwrap().snapshot_bytes = Bytes::from_static(b"state");
    let member = RaftMember(federation.world.members[&node_id(3)]);
    repeat(|| leader.raft.add_learner(raft_id(3), member, false)).await;
    federation.applied(3, federation.write(1).await).await;

    learner.free.store(0, Ordering::Relaxed);
    federation.write(2).await;
    until("a refusal", || leader.followers.lag(node_id(3)).is_some()).await;
    purge(&federation, 1, federation.write(3).await).await;
    learner.free.store(u64::MAX, Ordering::Relaxed);
    federation.applied(3, federation.write(4).await).await;
    assert!(!learner.machine.0.lock().unwrap().installed.is_empty());
}

/// Replaces the log of a node up to `index` with a snapshot.
async fn purge(federation: &Federation, number: u64, index: u64) {
    let raft = federation.raft(number);
    federation.applied(number, index).await;
    raft.trigger().snapshot().await.unwrap();
    let metrics = raft.metrics();
    until("a snapshot", || metrics.borrow_watched().snapshot.is_some()).await;
    raft.trigger().purge_log(index).await.unwrap();
    until("an empty log", || metrics.borrow_watched().purged.is_some_and(|id| id.index >= index))
        .await;
}

/// Repeats a change until it succeeds: after a pause, a leader first has to confirm that it leads.
async fn repeat<T, E: fmt::Debug, F: Future<Output = Result<T, E>>>(change: impl Fn() -> F) {
    let mut last = None;
    for _ in 0..600 {
        match change().await {
            Ok(_) => return,
            Err(error) => last = Some(error),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the change failed: {last:?}");
}

/// A call in which node 2 offers a snapshot to node 3.
struct Call {
    pieces: mpsc::Sender<SnapshotPiece>,
    answers: Result<Streaming<SnapshotProgress>, Status>,
}

impl Call {
    async fn begin(federation: &Federation, offer: SnapshotOffer) -> Self {
        let (pieces, outbound) = mpsc::channel(64);
        let outbound = stream::unfold(outbound, |mut outbound| async {
            Some((outbound.recv().await?, outbound))
        });
        pieces.send(SnapshotPiece { piece: Some(Piece::Offer(offer)) }).await.unwrap();
        let mut client = client(&federation.members[&2].node, node_id(3));
        let answers = client.install_snapshot(outbound).await.map(tonic::Response::into_inner);
        Self { pieces, answers }
    }

    async fn send(&self, offset: u64, data: &[u8]) {
        let chunk = SnapshotChunk { offset, data: Bytes::copy_from_slice(data) };
        // The receiver may have ended the stream.
        let _ = self.pieces.send(SnapshotPiece { piece: Some(Piece::Chunk(chunk)) }).await;
    }

    async fn received(&mut self) -> u64 {
        match self.progress().await.unwrap() {
            Progress::Received(received) => received,
            Progress::Vote(_) => panic!("installed"),
        }
    }

    async fn progress(&mut self) -> Result<Progress, Code> {
        match &mut self.answers {
            Ok(answers) => match answers.message().await {
                Ok(message) => Ok(message.unwrap().progress.unwrap()),
                Err(status) => Err(status.code()),
            },
            Err(status) => Err(status.code()),
        }
    }
}

fn offer(bytes: &[u8]) -> SnapshotOffer {
    let id = LogId { term: 5, leader: node_id(2), index: 7 };
    let nodes = List::new(vec![]).unwrap();
    let membership = Membership { configurations: List::new(vec![]).unwrap(), nodes };
    let entry = LogEntry { id, payload: EntryPayload::Membership(membership) };
    SnapshotOffer {
        vote: vote(5, 2, true),
        digest: Bytes::copy_from_slice(digest(&SHA256, bytes).as_ref()),
        length: bytes.len() as u64,
        last: Some(WireLogId { term: id.term, leader: id.leader.bits(), index: id.index }),
        membership: entry.seal().into(),
    }
}

fn installed(federation: &Federation) -> Vec<Bytes> {
    federation.members[&3].machine.0.lock().unwrap().installed.clone()
}

#[tokio::test]
async fn partial_snapshot_is_kept_and_installed_when_complete() {
    let federation = Federation::start(&[1]).await;
    let bytes = b"a snapshot in pieces";
    let mut first = Call::begin(&federation, offer(bytes)).await;
    assert_eq!(first.received().await, 0);
    first.send(0, &bytes[..5]).await;
    assert_eq!(first.received().await, 5);
    drop(first);
    let mut second = Call::begin(&federation, offer(bytes)).await;
    assert_eq!(second.received().await, 5);
    second.send(5, &bytes[5..]).await;
    assert!(matches!(second.progress().await, Ok(Progress::Vote(_))));
    assert_eq!(installed(&federation), [&bytes[..]]);
}

#[tokio::test]
async fn invalid_snapshot_chunks_are_refused() {
    let federation = Federation::start(&[1]).await;
    let bytes = b"a snapshot in pieces";
    let endless = vec![0; bytes.len() + 1];
    for (offset, data) in
        [(5, &bytes[..5]), (1, &bytes[..1]), (u64::MAX, &bytes[..1]), (0, &[]), (0, &endless)]
    {
        let mut call = Call::begin(&federation, offer(bytes)).await;
        assert_eq!(call.received().await, 0);
        call.send(offset, data).await;
        assert_eq!(call.progress().await, Err(Code::InvalidArgument), "{offset}");
    }
    let mut call = Call::begin(&federation, offer(bytes)).await;
    call.received().await;
    call.send(0, &bytes[..5]).await;
    call.received().await;
    call.send(0, &bytes[..5]).await;
    assert_eq!(call.progress().await, Err(Code::InvalidArgument), "the same piece again");
    assert!(installed(&federation).is_empty());
}

#[tokio::test]
async fn new_snapshot_replaces_a_partial_one() {
    let federation = Federation::start(&[1]).await;
    let one = b"a snapshot in pieces";
    let other = b"another one in piece";
    let mut first = Call::begin(&federation, offer(one)).await;
    first.received().await;
    first.send(0, &one[..5]).await;
    assert_eq!(first.received().await, 5);
    let mut second = Call::begin(&federation, offer(other)).await;
    assert_eq!(second.received().await, 0);
    first.send(5, &one[5..]).await;
    assert_eq!(first.progress().await, Err(Code::Aborted));
    second.send(0, other).await;
    assert!(matches!(second.progress().await, Ok(Progress::Vote(_))));
    assert_eq!(installed(&federation), [&other[..]]);
}

#[tokio::test]
async fn mismatched_or_invalid_snapshot_is_not_installed() {
    let federation = Federation::start(&[1]).await;
    let mut call = Call::begin(&federation, offer(b"offered")).await;
    call.received().await;
    call.send(0, b"altered").await;
    assert_eq!(call.progress().await, Err(Code::DataLoss));
    // The next call starts from the beginning.
    let mut call = Call::begin(&federation, offer(b"offered")).await;
    assert_eq!(call.received().await, 0);
    let mut call = Call::begin(&federation, offer(b"bad one")).await;
    call.received().await;
    call.send(0, b"bad one").await;
    assert_eq!(call.progress().await, Err(Code::DataLoss));
    assert!(installed(&federation).is_empty());
}

#[tokio::test]
async fn invalid_snapshot_offers_are_refused() {
    let federation = Federation::start(&[1]).await;
    federation.members[&3].free.store(1 << 40, Ordering::Relaxed);
    let good = offer(b"offered");
    let cases = [
        (SnapshotOffer { length: 1 << 40, ..good.clone() }, Code::ResourceExhausted),
        (SnapshotOffer { digest: Bytes::new(), ..good.clone() }, Code::InvalidArgument),
        (SnapshotOffer { vote: vote(4, 2, true), ..good.clone() }, Code::InvalidArgument),
        (
            SnapshotOffer { membership: Bytes::from_static(b"x"), ..good.clone() },
            Code::InvalidArgument,
        ),
        (SnapshotOffer { last: None, ..good.clone() }, Code::InvalidArgument),
        (SnapshotOffer { vote: vote(6, 1, true), ..good }, Code::PermissionDenied),
    ];
    for (offer, code) in cases {
        let mut call = Call::begin(&federation, offer.clone()).await;
        assert_eq!(call.progress().await, Err(code), "{offer:?}");
    }
}
