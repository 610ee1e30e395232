//! Lanes: a node uses a separate connection for each purpose, so that a heartbeat never waits
//! behind a snapshot (head-of-line blocking). A lane connects on first use and reconnects after a
//! failure.

use std::{
    collections::BTreeMap,
    error::Error,
    io,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use exequatur_ledger::membership::NodeId;
use exequatur_platform::{error_chain::with_causes, sync::lock};
use hyper_util::rt::TokioIo;
use tokio::time::Instant;
use tonic::{
    Code, Response, Status,
    transport::{Channel, Endpoint, Uri},
};

use super::open::OpenIo;
use crate::{
    consensus::convert::{WireError, proto::peer_client::PeerClient},
    peer::{
        DialError, Dialer, Silence, SilencedIo,
        limits::{CONNECTION_WINDOW_BYTES, MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES},
        transport::BoxedConnector,
    },
};

/// The time limit for opening a connection: eight of the longest round trips, and two lost packets.
const CONNECT: Duration = Duration::from_secs(4);

/// A lane is reconnected when its calls have had no response for this long. It is longer than a
/// connection setup, so that slow paths can connect.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// A placeholder address, because HTTP requires one. The dialer decides where calls go.
const NOWHERE: &str = "http://node.exequatur.invalid";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Heartbeats, votes, transfers and probes, which are small, and useless if they are late.
    Heartbeat,
    /// Log entries.
    Append,
    Snapshot,
    /// Proposals to the leader.
    Forward,
    /// Questions to a stand-in. Only this lane stays open while a drill keeps the region silent,
    /// because the drill must end if the stand-in fails.
    StandIn,
}

/// All lanes of a node.
#[derive(Debug)]
pub(super) struct Lanes {
    dialer: Arc<Dialer<BoxedConnector>>,
    lanes: Mutex<LaneMap>,
}

type LaneMap = BTreeMap<(NodeId, Purpose), Arc<Lane>>;

/// The connection to one node for one purpose.
#[derive(Debug)]
pub(super) struct Lane {
    dialer: Arc<Dialer<BoxedConnector>>,
    node: NodeId,
    purpose: Purpose,
    open: Mutex<Option<OpenChannel>>,
    /// A reference count: each open connection has a copy.
    connected: Arc<()>,
}

#[derive(Debug)]
struct OpenChannel {
    channel: Channel,
    /// The time since which no call has had a response, or `None` if the last one had.
    silent_since: Option<Instant>,
}

/// The reasons why a call has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("no answer within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The other node cannot be reached, or refuses the call.
    #[error("{}: {}{}", .0.code(), .0.message(), causes(.0))]
    Refused(Box<Status>),
    #[error(transparent)]
    Answer(#[from] WireError),
    #[error("the snapshot cannot be read: {0}")]
    Read(#[from] io::Error),
}

impl CallError {
    /// Returns the reason if the other node was reached and refused the call.
    pub(super) fn refusal(&self) -> Option<&str> {
        let Self::Refused(status) = self else { return None };
        let refuses = matches!(
            status.code(),
            Code::Aborted
                | Code::DataLoss
                | Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::PermissionDenied
                | Code::ResourceExhausted
                | Code::Unavailable
        );
        // A status of this end of the connection has a source.
        (refuses && status.source().is_none()).then(|| status.message())
    }
}

/// Returns the causes of a transport status, whose own text is not specific.
fn causes(status: &Status) -> String {
    status.source().map(|cause| format!(": {}", with_causes(cause))).unwrap_or_default()
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl Lanes {
    pub(super) fn new(dialer: Arc<Dialer<BoxedConnector>>) -> Self {
        Self { dialer, lanes: Mutex::default() }
    }

    /// Returns the lane to a node for a purpose. All callers share it.
    pub(super) fn lane(&self, node: NodeId, purpose: Purpose) -> Arc<Lane> {
        let mut lanes = lock(&self.lanes);
        let new = || {
            let dialer = Arc::clone(&self.dialer);
            Arc::new(Lane {
                dialer,
                node,
                purpose,
                open: Mutex::default(),
                connected: Arc::default(),
            })
        };
        Arc::clone(lanes.entry((node, purpose)).or_insert_with(new))
    }
}

impl Lane {
    /// Returns a client that uses the lane's connection.
    pub(super) fn client(&self) -> PeerClient<Channel> {
        let mut open = lock(&self.open);
        let open = open.get_or_insert_with(|| {
            let connected = Arc::downgrade(&self.connected);
            let channel = channel(Arc::clone(&self.dialer), self.node, self.purpose, connected);
            OpenChannel { channel, silent_since: None }
        });
        PeerClient::new(open.channel.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Returns true if the lane has an open connection. Pings close it when the other end is gone.
    pub(super) fn is_connected(&self) -> bool {
        Arc::strong_count(&self.connected) > 1
    }

    /// Records a response.
    pub(super) fn alive(&self) {
        let mut open = lock(&self.open);
        if let Some(open) = &mut *open {
            open.silent_since = None;
        }
    }

    /// Records that a call had no response for this time. Closes the connection if it has been
    /// silent for too long.
    pub(super) fn silent(&self, waited: Duration) {
        let mut open = lock(&self.open);
        let is_dead = open.as_mut().is_some_and(|open| {
            let now = Instant::now();
            let since = open.silent_since.get_or_insert(now.checked_sub(waited).unwrap_or(now));
            since.elapsed() >= SILENT_FOR
        });
        if is_dead {
            *open = None;
        }
    }

    /// Makes one call, and waits at most `limit` for its response.
    pub(super) async fn call<T, F>(
        &self,
        limit: Duration,
        call: impl FnOnce(PeerClient<Channel>) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let Ok(answer) = tokio::time::timeout(limit, call(self.client())).await else {
            self.silent(limit);
            return Err(CallError::TimedOut(limit));
        };
        let answer = answer?;
        self.alive();
        Ok(answer.into_inner())
    }
}

fn channel(
    dialer: Arc<Dialer<BoxedConnector>>,
    node: NodeId,
    purpose: Purpose,
    connected: Weak<()>,
) -> Channel {
    let limits = dialer.limits;
    let connector = tower::service_fn(move |_: Uri| {
        let dialer = Arc::clone(&dialer);
        let connected = connected.upgrade();
        async move {
            let silence =
                dialer.greeter.silence_toward(node).filter(|_| purpose != Purpose::StandIn);
            if silence.as_ref().is_some_and(Silence::is_kept) {
                return Err(DialError::Silent { node });
            }
            let io = SilencedIo::new(dialer.dial(node).await?, silence);
            Ok::<_, DialError>(TokioIo::new(OpenIo::new(io, connected)))
        }
    });
    Endpoint::from_static(NOWHERE)
        .connect_timeout(CONNECT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_max_header_list_size(u32::try_from(limits.header_bytes_max).unwrap_or(u32::MAX))
        .http2_keep_alive_interval(limits.ping_interval)
        .keep_alive_timeout(limits.ping_timeout)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_limit_is_shown_in_whole_milliseconds() {
        let error = CallError::TimedOut(Duration::from_nanos(351_562_500));
        assert_eq!(error.to_string(), "no answer within 351 ms");
    }
}
