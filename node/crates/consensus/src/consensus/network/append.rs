//! Pipelines appends over one call: the next append is sent before the previous one is answered.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    OptionalSend, RPCTypes,
    base::BoxStream,
    errors::RPCError,
    raft::{AppendEntriesRequest, AppendResult},
};
use tokio::sync::watch;
use tonic::Streaming;

use super::{Connection, lane::CallError};
use crate::consensus::{
    TypeConfig,
    convert::{proto, read_append_result, wire_append},
};

/// The maximum time without a response while an append waits for one. It limits the delay of a
/// follower's disk and of the network together, not the delay of a heartbeat. A follower that is
/// slower only falls behind.
const STALLED: Duration = Duration::from_secs(5);

type Answer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Counts the appends sent so far.
struct AppendCounter {
    appends: watch::Sender<u64>,
    /// One more than the highest commit index in the appends sent so far.
    committed: Arc<AtomicU64>,
}

/// The stream of responses.
struct Answers<'s> {
    connection: &'s Connection,
    stream: Streaming<proto::AppendResponse>,
    answered: u64,
    sent: watch::Receiver<u64>,
    sent_all: bool,
    committed: Arc<AtomicU64>,
}

/// Sends the appends of `input`, and returns their responses in order.
pub(super) async fn stream<'s, S>(
    connection: &'s Connection,
    input: S,
) -> Result<BoxStream<'s, Answer>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    // Wait for the first append before making the call, because a follower closes a call that stays
    // without one.
    let mut input = input.peekable();
    if Pin::new(&mut input).peek().await.is_none() {
        return Ok(Box::pin(stream::empty()));
    }
    let (appends, sent) = watch::channel(0);
    let committed = Arc::new(AtomicU64::new(0));
    let outbound = outbound(input, AppendCounter { appends, committed: Arc::clone(&committed) });
    let opened = connection
        .lane
        .call(STALLED, async |mut client| client.append_stream(outbound).await)
        .await;
    let stream = match opened {
        Ok(stream) => stream,
        Err(error) => {
            return Err(connection.error_of_follower(RPCTypes::AppendEntries, &error).await);
        }
    };
    let answers = Answers { connection, stream, answered: 0, sent, sent_all: false, committed };
    Ok(Box::pin(stream::unfold(Some(answers), |answers| async {
        let mut answers = answers?;
        let answer: Answer = match answers.next().await? {
            Ok(result) => Ok(result),
            Err(error) => {
                let connection = answers.connection;
                Err(connection.error_of_follower(RPCTypes::AppendEntries, &error).await)
            }
        };
        // After a conflict or a higher vote, the appends that are still in flight are useless.
        let continues = matches!(answer, Ok(Ok(_)));
        Some((answer, continues.then_some(answers)))
    })))
}

/// Encodes the appends. The stream ends before an append that cannot be encoded. That append is
/// never acknowledged, which openraft detects.
fn outbound<S>(
    input: S,
    sent: AppendCounter,
) -> impl Stream<Item = proto::AppendRequest> + Send + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    stream::unfold((input, sent), |(mut input, sent)| async {
        let request = input.next().await?;
        let message = wire_append(&request)
            .inspect_err(|error| tracing::error!(%error, "an entry has no record"))
            .ok()?;
        let committed = request.leader_commit.map_or(0, |id| id.index.saturating_add(1));
        sent.committed.fetch_max(committed, Ordering::Relaxed);
        sent.appends.send_modify(|appends| *appends += 1);
        Some((message, (input, sent)))
    })
}

impl Answers<'_> {
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, CallError>> {
        loop {
            let waits = *self.sent.borrow_and_update() > self.answered;
            tokio::select! {
                biased;
                message = self.stream.message() => {
                    let message = match message {
                        Ok(message) => message?,
                        Err(status) => return Some(Err(status.into())),
                    };
                    self.answered += 1;
                    self.connection.lane.alive();
                    let result = read_append_result(message);
                    if let Ok(result) = &result {
                        let committed = self.committed.load(Ordering::Relaxed).checked_sub(1);
                        self.connection.acknowledged(result, committed);
                    }
                    return Some(result.map_err(CallError::from));
                }
                changed = self.sent.changed(), if !waits && !self.sent_all => {
                    self.sent_all = changed.is_err();
                }
                () = tokio::time::sleep(STALLED), if waits || self.sent_all => {
                    self.connection.lane.silent(STALLED);
                    return Some(Err(CallError::TimedOut(STALLED)));
                }
            }
        }
    }
}
