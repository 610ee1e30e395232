//! Receives one snapshot at a time, and writes its chunks to the disk as they arrive. The received
//! part is kept when the call breaks, so that the next call for the same snapshot can resume.

use std::{
    io,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_core::fixed::Digest;
use exequatur_ledger::{Ledger, SnapshotMetadata};
use exequatur_platform::sync::lock;
use futures_util::{Stream, stream};
use openraft::{
    Raft,
    alias::{SnapshotMetaOf, SnapshotOf, VoteOf},
    storage::RaftStateMachine,
};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::{RoomCheck, stopped_status};
use crate::consensus::{
    SnapshotBytes, SnapshotFile, Snapshots, TypeConfig,
    convert::{
        Offer, WireError,
        proto::{
            SnapshotChunk, SnapshotPiece, SnapshotProgress, snapshot_piece::Piece,
            snapshot_progress::Progress,
        },
        read_offer, wire_vote,
    },
};

/// The maximum time between two chunks.
const NEXT_PIECE: Duration = Duration::from_secs(60);

/// The time for which a partial snapshot is kept for the next call. A leader that still wants to
/// send the snapshot calls again within seconds.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Reads a received snapshot, and checks that it is the offered one. Consensus would stop the node
/// if it could not install the snapshot. Invalid bytes are [`io::ErrorKind::InvalidData`].
pub type ReadSnapshot = dyn Fn(&dyn SnapshotBytes, &OfferedSnapshot) -> io::Result<(SnapshotMetadata, Ledger)>
    + Send
    + Sync;

/// Identifies a snapshot, regardless of the sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfferedSnapshot {
    /// The ledger's digest after the last entry in the snapshot.
    pub digest: Digest,
    /// The size of the snapshot in bytes.
    pub length: u64,
    /// The position of the snapshot.
    pub meta: SnapshotMetaOf<TypeConfig>,
}

/// The progress of a transfer.
pub(super) type Progresses =
    Pin<Box<dyn Stream<Item = Result<SnapshotProgress, Status>> + Send + 'static>>;

/// The snapshot that is being received.
pub(super) struct IncomingSnapshot {
    snapshots: Snapshots,
    read: Arc<ReadSnapshot>,
    room: Arc<RoomCheck>,
    partial: Mutex<PartialSnapshot>,
}

/// A partially received snapshot.
#[derive(Default)]
struct PartialSnapshot {
    /// The number of the latest call. Only this call may add chunks.
    call: u64,
    /// The snapshot, and the name of the file with the received part.
    offered: Option<(OfferedSnapshot, Arc<str>)>,
    /// The number of received bytes.
    received: u64,
    touched: Option<Instant>,
}

/// A call that transfers a snapshot.
pub(super) struct Transfer {
    incoming: Arc<IncomingSnapshot>,
    call: u64,
    vote: VoteOf<TypeConfig>,
    offered: OfferedSnapshot,
    file: Arc<str>,
    pieces: Streaming<SnapshotPiece>,
}

/// Reads the offer at the beginning of a call.
pub(super) async fn offer(
    pieces: &mut Streaming<SnapshotPiece>,
) -> Result<Result<Offer, WireError>, Status> {
    let what = "the offer of a snapshot";
    match next(pieces).await?.and_then(|message| message.piece) {
        Some(Piece::Offer(offer)) => Ok(read_offer(&offer)),
        Some(Piece::Chunk(_)) | None => Ok(Err(WireError::Field { what })),
    }
}

/// Returns the response to an offer from a leader that was replaced.
pub(super) fn stale_leader_response(own: &VoteOf<TypeConfig>) -> Progresses {
    Box::pin(stream::iter([Ok(final_progress(own))]))
}

fn final_progress(vote: &VoteOf<TypeConfig>) -> SnapshotProgress {
    SnapshotProgress { progress: Some(Progress::Vote(wire_vote(vote))) }
}

async fn next(pieces: &mut Streaming<SnapshotPiece>) -> Result<Option<SnapshotPiece>, Status> {
    let slow = |_| Status::deadline_exceeded(format!("no chunk arrived within {NEXT_PIECE:?}"));
    tokio::time::timeout(NEXT_PIECE, pieces.message()).await.map_err(slow)?
}

fn not_stored(error: &io::Error) -> Status {
    Status::resource_exhausted(format!("the snapshot cannot be stored: {error}"))
}

impl IncomingSnapshot {
    pub(super) fn new(snapshots: Snapshots, read: Arc<ReadSnapshot>, room: Arc<RoomCheck>) -> Self {
        Self { snapshots, read, room, partial: Mutex::default() }
    }

    /// Begins a transfer, which ends any other one.
    pub(super) fn begin(
        self: &Arc<Self>,
        offer: Offer,
        pieces: Streaming<SnapshotPiece>,
    ) -> Result<Transfer, Status> {
        let Offer { vote, digest, length, meta } = offer;
        let offered = OfferedSnapshot { digest, length, meta };
        let mut partial = lock(&self.partial);
        // The call that was running fails at its next chunk, because it no longer has the latest
        // number.
        partial.call += 1;
        let begun = partial.offered.as_ref().filter(|(before, _)| *before == offered);
        let begun = begun.map(|(_, file)| Arc::clone(file));
        let file = begun.unwrap_or_else(|| {
            let file = self.snapshots.name_incoming();
            partial.restart(Some((offered.clone(), Arc::clone(&file))));
            file
        });
        let call = partial.call;
        let missing = length.saturating_sub(partial.received);
        drop(partial);
        if !(self.room)(missing) {
            return Err(Status::resource_exhausted(format!(
                "the disk has no space for {missing} bytes of a snapshot"
            )));
        }
        Ok(Transfer { incoming: Arc::clone(self), call, vote, offered, file, pieces })
    }

    /// Drops a transfer that has not progressed for a long time. Its file is deleted with the next
    /// snapshot.
    pub(super) fn forget_stale(&self) {
        let mut partial = lock(&self.partial);
        if partial.touched.is_some_and(|at| at.elapsed() > KEPT_FOR) {
            partial.restart(None);
        }
    }
}

impl PartialSnapshot {
    fn restart(&mut self, offered: Option<(OfferedSnapshot, Arc<str>)>) {
        self.touched = offered.is_some().then(Instant::now);
        self.offered = offered;
        self.received = 0;
    }

    /// Checks that a chunk is the next one, and returns the number of received bytes after it.
    fn check_next_chunk(&self, chunk: &SnapshotChunk, length: u64) -> Result<u64, Status> {
        let received = self.received;
        if chunk.offset != received {
            return Err(Status::invalid_argument(format!(
                "received a chunk at offset {}, expected offset {received}",
                chunk.offset
            )));
        }
        let end = received.saturating_add(chunk.data.len() as u64);
        if chunk.data.is_empty() || end > length {
            return Err(Status::invalid_argument(format!(
                "the chunk from {received} to {end} is invalid in a snapshot of {length} bytes"
            )));
        }
        Ok(end)
    }
}

impl Transfer {
    /// Receives, verifies and installs the snapshot. `may_continue` is called for every chunk.
    pub(super) fn run<SM>(
        self,
        raft: Raft<TypeConfig, SM>,
        may_continue: impl Fn() -> Result<(), Status> + Send + Sync + 'static,
    ) -> Progresses
    where
        SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    {
        struct State<SM: RaftStateMachine<TypeConfig>, M> {
            transfer: Transfer,
            raft: Raft<TypeConfig, SM>,
            may_continue: M,
            began: bool,
        }
        let state = State { transfer: self, raft, may_continue, began: false };
        Box::pin(stream::unfold(Some(state), |state| async {
            let mut state = state?;
            let step = async {
                let transfer = &mut state.transfer;
                if state.began && !transfer.is_complete()? {
                    // The sender may lose its membership or its leadership during a long transfer.
                    (state.may_continue)()?;
                    transfer.receive().await?;
                }
                if transfer.is_complete()? && state.began {
                    return transfer
                        .install(&state.raft)
                        .await
                        .map(|vote| (final_progress(&vote), true));
                }
                state.began = true;
                let received = Progress::Received(transfer.received()?);
                Ok((SnapshotProgress { progress: Some(received) }, false))
            };
            match step.await {
                Ok((progress, true)) => Some((Ok(progress), None)),
                Ok((progress, false)) => Some((Ok(progress), Some(state))),
                Err(status) => Some((Err(status), None)),
            }
        }))
    }

    /// Returns the received part if this is still the latest call.
    fn partial(&self) -> Result<MutexGuard<'_, PartialSnapshot>, Status> {
        let partial = lock(&self.incoming.partial);
        let own = partial.offered.as_ref().is_some_and(|(_, file)| Arc::ptr_eq(file, &self.file));
        if partial.call == self.call && own {
            return Ok(partial);
        }
        Err(Status::aborted("another call has taken over the snapshot"))
    }

    fn received(&self) -> Result<u64, Status> {
        self.partial().map(|partial| partial.received)
    }

    fn is_complete(&self) -> Result<bool, Status> {
        Ok(self.received()? == self.offered.length)
    }

    async fn receive(&mut self) -> Result<(), Status> {
        let missing = || Status::cancelled("the snapshot ended before its last chunk");
        let piece = next(&mut self.pieces).await?.ok_or_else(missing)?;
        let Some(Piece::Chunk(chunk)) = piece.piece else {
            return Err(Status::invalid_argument("expected a chunk, received another message"));
        };
        let end = self.partial()?.check_next_chunk(&chunk, self.offered.length)?;
        let file = Arc::clone(&self.file);
        let written = self.incoming.snapshots.receive(file, chunk.offset, chunk.data).await;
        // Another call may have taken over during the write.
        let mut partial = self.partial()?;
        if let Err(error) = written {
            // It is unknown how much was written.
            partial.restart(None);
            return Err(not_stored(&error));
        }
        partial.received = end;
        partial.touched = Some(Instant::now());
        Ok(())
    }

    async fn install<SM>(&self, raft: &Raft<TypeConfig, SM>) -> Result<VoteOf<TypeConfig>, Status>
    where
        SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
    {
        // The file belongs to this call from now on.
        self.partial()?.restart(None);
        let read = Arc::clone(&self.incoming.read);
        let offered = self.offered.clone();
        let read = move |bytes: &dyn SnapshotBytes| read(bytes, &offered);
        let accepted = self.incoming.snapshots.accept(Arc::clone(&self.file), read).await;
        let snapshot = accepted.map_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                Status::data_loss(format!("the received snapshot is damaged: {error}"))
            } else {
                not_stored(&error)
            }
        })?;
        let meta = self.offered.meta.clone();
        let snapshot = SnapshotOf::<TypeConfig, SnapshotFile> { meta, snapshot };
        let installed = raft.install_full_snapshot(self.vote, snapshot).await;
        installed.map(|answer| answer.vote).map_err(|error| stopped_status(&error))
    }
}
