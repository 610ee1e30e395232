//! Sends a snapshot: an offer, then chunks from the receiver's current position. Each acknowledged
//! chunk extends the deadline, so that slow links can complete the transfer. Only the chunks that
//! are in transit are in memory.

use std::time::Duration;

use futures_util::stream;
use openraft::{
    alias::{SnapshotOf, VoteOf},
    raft::SnapshotResponse,
};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::{Connection, lane::CallError};
use crate::consensus::{
    SnapshotFile, TypeConfig,
    convert::{
        Offer, WireError,
        proto::{
            SnapshotChunk, SnapshotPiece, SnapshotProgress, snapshot_piece::Piece,
            snapshot_progress::Progress,
        },
        read_vote, wire_offer,
    },
};

/// The size of a chunk, which takes less than a second on a link with one megabit per second.
const CHUNK_BYTES: u64 = 64 * 1024;

/// The maximum number of sent but unacknowledged bytes: the full flow-control window of one call.
const UNACKNOWLEDGED_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// Sends `snapshot`. `patience` is the maximum time between two acknowledgements of the receiver.
pub(super) async fn send(
    connection: &Connection,
    vote: VoteOf<TypeConfig>,
    snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
    patience: Duration,
) -> Result<SnapshotResponse<TypeConfig>, CallError> {
    let meta = snapshot.meta;
    let snapshot = snapshot.snapshot;
    let length = snapshot.length;
    let lane = &connection.lane;
    let offer = Offer { vote, digest: snapshot.digest, length, meta };
    let offer = wire_offer(&offer).map_err(|error| {
        CallError::from(Status::internal(format!("the membership has no record: {error}")))
    })?;
    // The channel has capacity for one chunk, so that all chunks that are not in transit can still
    // be held back.
    let (pieces, outbound) = mpsc::channel(1);
    let outbound =
        stream::unfold(outbound, |mut pieces| async { Some((pieces.recv().await?, pieces)) });
    let answers = {
        let offered = pieces.send(SnapshotPiece { piece: Some(Piece::Offer(offer)) });
        let call = lane.call(patience, async |mut client| client.install_snapshot(outbound).await);
        // The channel has space for the offer, so this does not block.
        tokio::join!(offered, call).1?
    };
    let mut transfer = Transfer { pieces, answers, patience };
    let report = |received| connection.followers.receives(connection.node, received, length);
    let sent = transfer.run(&snapshot, report).await;
    match &sent {
        Ok(_) => lane.alive(),
        Err(CallError::TimedOut(waited)) => lane.silent(*waited),
        Err(CallError::Read(_)) => snapshot.mark_suspect(),
        Err(CallError::Refused(status)) if status.code() == Code::DataLoss => {
            snapshot.mark_suspect();
        }
        Err(CallError::Refused(_) | CallError::Answer(_)) => {}
    }
    sent.map(SnapshotResponse::new)
}

struct Transfer {
    pieces: mpsc::Sender<SnapshotPiece>,
    answers: Streaming<SnapshotProgress>,
    patience: Duration,
}

impl Transfer {
    /// Sends the snapshot, and passes the number of acknowledged bytes to `report`.
    async fn run(
        &mut self,
        snapshot: &SnapshotFile,
        report: impl Fn(u64),
    ) -> Result<VoteOf<TypeConfig>, CallError> {
        let length = snapshot.length;
        let mut sent: u64 = 0;
        let mut received: u64 = 0;
        let mut started = false;
        loop {
            let end = length.min(sent.saturating_add(CHUNK_BYTES));
            // If the other half of the call has ended, its status contains the reason.
            let may_send = started
                && sent < length
                && end - received <= UNACKNOWLEDGED_BYTES_MAX
                && !self.pieces.is_closed();
            tokio::select! {
                biased;
                progress = self.answers.message() => {
                    let what = "the progress of a snapshot";
                    let progress = progress?.and_then(|message| message.progress);
                    match progress.ok_or(WireError::Field { what })? {
                        Progress::Vote(vote) => return Ok(read_vote("the receiver's vote", &vote)?),
                        Progress::Received(offset) => {
                            // The first response contains the position from which an interrupted
                            // transfer resumes.
                            let most = if started { sent } else { length };
                            // The receiver cannot have more than was sent. A larger offset would
                            // underflow `end - received`.
                            if offset > most {
                                return Err(WireError::Field { what }.into());
                            }
                            received = offset;
                            report(received);
                            if !started {
                                started = true;
                                sent = received;
                            }
                        }
                    }
                }
                place = self.pieces.reserve(), if may_send => {
                    let Ok(place) = place else { continue };
                    let size = usize::try_from(end - sent).unwrap_or(usize::MAX);
                    let data = snapshot.read(sent, size).await?;
                    let chunk = SnapshotChunk { offset: sent, data };
                    place.send(SnapshotPiece { piece: Some(Piece::Chunk(chunk)) });
                    sent = end;
                }
                () = tokio::time::sleep(self.patience) => {
                    return Err(CallError::TimedOut(self.patience));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use exequatur_ledger::{Ledger, SnapshotMetadata};
    use futures_util::StreamExt as _;
    use http::StatusCode;
    use http_body::Frame;
    use http_body_util::StreamBody;
    use prost::Message as _;
    use tonic::codec::Codec as _;
    use tonic_prost::ProstCodec;

    use super::*;
    use crate::consensus::{
        Snapshots,
        disk::simulated::{InlineExecutor, SimulatedDisk},
        log_store::tests::fixture::GENESIS,
    };

    async fn snapshot() -> SnapshotFile {
        let disk = Arc::new(SimulatedDisk::default());
        let snapshots = Snapshots::new(disk, Arc::new(InlineExecutor), GENESIS);
        snapshots.save(SnapshotMetadata::default(), Ledger::new(GENESIS)).await.unwrap()
    }

    /// Returns the responses of a receiver that reports these numbers of received bytes and then
    /// nothing more.
    fn receiver(received: &[u64]) -> Streaming<SnapshotProgress> {
        let frames = received.iter().map(|received| {
            let progress = Some(Progress::Received(*received));
            let message = SnapshotProgress { progress }.encode_to_vec();
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            Ok::<_, Status>(Frame::data(Bytes::from([&[0][..], &length, &message].concat())))
        });
        let said = stream::iter(frames.collect::<Vec<_>>()).chain(stream::pending());
        let decoder = ProstCodec::<SnapshotPiece, SnapshotProgress>::default().decoder();
        Streaming::new_response(decoder, StreamBody::new(said), StatusCode::OK, None, None)
    }

    #[tokio::test]
    async fn silent_receiver_times_out() {
        let (pieces, _) = mpsc::channel(1);
        let patience = Duration::from_millis(10);
        let mut transfer = Transfer { pieces, answers: receiver(&[0]), patience };
        let snapshot = snapshot().await;
        let sent = transfer.run(&snapshot, |_| ());
        let sent = tokio::time::timeout(Duration::from_secs(60), sent).await.unwrap();
        assert!(matches!(sent, Err(CallError::TimedOut(_))), "{sent:?}");
    }

    #[tokio::test]
    async fn a_receiver_that_has_more_than_was_sent_is_refused() {
        let (pieces, _taken) = mpsc::channel(1);
        let patience = Duration::from_secs(60);
        let mut transfer = Transfer { pieces, answers: receiver(&[0, 10]), patience };
        let sent = transfer.run(&snapshot().await, |_| ()).await;
        assert!(matches!(sent, Err(CallError::Answer(_))), "{sent:?}");
    }
}
