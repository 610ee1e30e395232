//! Receives pipelined appends over one call.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_ledger::membership::CertifiedNode;
use exequatur_platform::{failpoint, sync::lock};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    Raft,
    raft::{AppendEntriesRequest, AppendError},
    storage::RaftStateMachine,
};
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::{
    OutdatedProgram, RoomCheck, gate::Gate, refuse_from_leader, refuse_without_room, stopped_status,
};
use crate::consensus::{
    SnapshotFile, TypeConfig,
    convert::{proto, read_append, wire_append_result},
};

/// The maximum time until the first append of a call. A call without one is closed.
const FIRST_APPEND: Duration = Duration::from_secs(10);

/// The maximum time between two appends of a call. An idle leader opens another call when it has
/// new entries.
const IDLE: Duration = Duration::from_secs(300);

/// The responses to a stream of appends.
pub(super) type Answers =
    Pin<Box<dyn Stream<Item = Result<proto::AppendResponse, Status>> + Send + 'static>>;

/// The stream of appends from one leader.
pub(super) struct Appends {
    pub(super) gate: Gate,
    pub(super) leader: CertifiedNode,
    pub(super) older: watch::Sender<Option<OutdatedProgram>>,
    pub(super) room: Arc<RoomCheck>,
    pub(super) stream: Streaming<proto::AppendRequest>,
}

impl Appends {
    /// Returns the next append, or `None` at the end of the stream.
    async fn next(
        &mut self,
        limit: Duration,
    ) -> Result<Option<AppendEntriesRequest<TypeConfig>>, Status> {
        let Ok(message) = tokio::time::timeout(limit, self.stream.message()).await else {
            return Ok(None);
        };
        let Some(message) = message? else { return Ok(None) };
        // Check the membership for each append, because it may change during a call.
        self.gate.recheck_leader(self.leader)?;
        let append = read_append(&message)
            .map_err(|error| refuse_from_leader(&self.older, self.leader.node, &error))?;
        self.gate.leads(self.leader, &append.vote)?;
        refuse_without_room(&append, &self.room)?;
        failpoint!("append-take");
        Ok(Some(append))
    }
}

/// Passes appends to consensus, and returns the responses in order. The first refused append ends
/// the call, after all previous ones were answered.
pub(super) fn answers<SM>(raft: &Raft<TypeConfig, SM>, appends: Appends) -> Answers
where
    SM: RaftStateMachine<TypeConfig, SnapshotData = SnapshotFile>,
{
    let gate = appends.gate.clone();
    let leader = appends.leader;
    let refused = Arc::new(Mutex::new(None));
    let refusal = Arc::clone(&refused);
    let input = stream::unfold((appends, FIRST_APPEND), move |(mut appends, limit)| {
        let refused = Arc::clone(&refused);
        async move {
            match appends.next(limit).await {
                Ok(append) => Some((append?, (appends, IDLE))),
                Err(status) => {
                    *lock(&refused) = Some(status);
                    None
                }
            }
        }
    });
    let results = raft.stream_append(input).map(move |result| match result {
        Ok(result) => {
            // A leader that was replaced is no contact with a leader.
            if !matches!(result, Err(AppendError::HigherVote(_))) {
                gate.follows(leader);
            }
            Ok(wire_append_result(&result))
        }
        Err(fatal) => Err(stopped_status(&fatal)),
    });
    // Read the refusal only after the last response, when the input has ended.
    let last = stream::once(async move { lock(&refusal).take().map(Err) });
    Box::pin(results.chain(last.filter_map(std::future::ready)))
}
