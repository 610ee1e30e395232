//! Records the operations of a request, for the spans that `exequatur-traces` exports.
//!
//! The types of this module are the whole vocabulary of a span. None has room for a text of the
//! caller, so that no token, claim, subject, path or query can reach a collector.
//!
//! A [`Recording`] belongs to the future of one request, and exists only if that request is sampled.
//! Without one, each function here reads a task-local variable and returns. There is no global
//! state, so several nodes can run in one process.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::extract::MatchedPath;
use exequatur_core::refusal::RefusalId;
use http::{Method, StatusCode, Uri};

use super::trace::{SpanIds, TraceParent, traced};
use crate::{
    clock::Clock,
    entropy::{Entropy, draw},
    sync::lock,
};

/// The maximum number of children of a request. A usual one has fewer than ten.
const CHILDREN_MAX: usize = 64;

tokio::task_local! {
    /// The recording of the request that the current task serves.
    static RECORDING: Option<Arc<Recording>>;
}

/// Something outside the process that a request waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A request to a provider or to another region.
    Http {
        /// The method, or `None` if HTTP does not define it.
        method: Option<&'static str>,
        /// The server, from the configuration or from a provider's metadata.
        host: String,
        /// Its port.
        port: u16,
    },
    /// A use of the region's database, with the wait for other requests of the same batch.
    Database(DatabaseOperation),
    /// A signature, with the wait for a session of the key store.
    Sign,
    /// A wait for work that other tasks or nodes do.
    Wait(Awaited),
}

/// What a request waits for, without a call of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// A fetch of a provider's or a client's keys, which many requests may share.
    KeySet,
    /// The federation's decision about a revocation.
    Ledger,
    /// The time in which the region's other nodes read a revocation from the database.
    OtherNodes,
}

impl Awaited {
    /// Returns the name of the span.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeySet => "wait_for_key_set",
            Self::Ledger => "wait_for_ledger",
            Self::OtherNodes => "wait_for_other_nodes",
        }
    }
}

/// What a request needs from the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseOperation {
    /// Saves an audit record, single-use values, and the data of a token.
    Append,
    /// Searches the unexpired tokens.
    FindIssuedTokens,
    /// Reads the data of an opaque token or of a refresh token.
    FindStoredToken,
    /// Reads which audit logs exist, and on which server they were written.
    ReadAuditLogs,
}

impl DatabaseOperation {
    /// Returns the value of `db.operation.name`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Append => "append",
            Self::FindIssuedTokens => "find_issued_tokens",
            Self::FindStoredToken => "find_stored_token",
            Self::ReadAuditLogs => "read_audit_logs",
        }
    }
}

/// How an operation has ended. The text of an error is never kept: it may quote its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It has succeeded.
    Done,
    /// A server has answered with this status.
    Answered(StatusCode),
    /// The request has stopped waiting, because its time was up or its caller has left.
    Cancelled,
    /// It has failed in another way than the following.
    Failed,
    /// It was refused, because too many others wait.
    Overloaded,
    /// Its own time limit has passed.
    TimedOut,
    /// There was no connection to the server.
    Unreachable,
}

/// An operation that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// The id of its span.
    pub id: u64,
    /// What was done.
    pub operation: Operation,
    /// The start, on the [monotonic clock](Clock::monotonic).
    pub began: Duration,
    /// The end, on the same clock.
    pub ended: Duration,
    /// The result.
    pub outcome: Outcome,
}

/// What is known of a request.
#[derive(Debug, Default)]
pub struct RequestFacts {
    /// The template of its route, such as `/statuslists/{id}`.
    pub route: Option<MatchedPath>,
    /// True if a client has authenticated.
    pub is_authenticated: bool,
    /// The refusal, and its HTTP status. Envoy gets that status inside a successful gRPC response.
    pub refusal: Option<(RefusalId, StatusCode)>,
    /// The operations, in the order of their ends.
    pub children: Vec<Child>,
}

/// Collects the facts of a sampled request.
pub struct Recording {
    ids: SpanIds,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    facts: Mutex<RequestFacts>,
}

impl Recording {
    /// Begins the recording of the request whose span has these ids.
    #[must_use]
    pub fn new(ids: SpanIds, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Arc<Self> {
        Arc::new(Self { ids, clock, entropy, facts: Mutex::default() })
    }

    /// Runs `work`, whose operations and notes then go to this recording.
    pub fn of<F: Future>(self: Arc<Self>, work: F) -> impl Future<Output = F::Output> {
        RECORDING.scope(Some(self), work)
    }

    /// Returns the facts. An operation that ends later is not among them.
    #[must_use]
    pub fn finish(&self) -> RequestFacts {
        std::mem::take(&mut *lock(&self.facts))
    }
}

/// An operation in progress. It has the size of a pointer, so that futures stay small. If it is
/// dropped, it ends as [`Outcome::Cancelled`].
#[must_use]
pub struct Span(Option<Box<OpenSpan>>);

struct OpenSpan {
    recording: Arc<Recording>,
    id: u64,
    operation: Operation,
    began: Duration,
}

impl Span {
    /// Begins a use of the database.
    pub fn database(operation: DatabaseOperation) -> Self {
        Self::begin(|| Some(Operation::Database(operation)))
    }

    /// Begins a signature.
    pub fn signature() -> Self {
        Self::begin(|| Some(Operation::Sign))
    }

    /// Begins a wait.
    pub fn wait(awaited: Awaited) -> Self {
        Self::begin(|| Some(Operation::Wait(awaited)))
    }

    /// Begins a request to another server. Only the host and the port of `url` are kept, because the
    /// path of a user API names a person.
    pub fn http(method: &Method, url: &str) -> Self {
        Self::begin(|| {
            let url = url.parse::<Uri>().ok()?;
            let default_port = if url.scheme_str() == Some("http") { 80 } else { 443 };
            Some(Operation::Http {
                method: known_method(method),
                host: url.host()?.trim_matches(['[', ']']).to_owned(),
                port: url.port_u16().unwrap_or(default_port),
            })
        })
    }

    fn begin(operation: impl FnOnce() -> Option<Operation>) -> Self {
        Self(current().and_then(|recording| {
            // An id must not be zero.
            let id = u64::from_be_bytes(draw(recording.entropy.as_ref()).ok()?).max(1);
            let began = recording.clock.monotonic();
            Some(Box::new(OpenSpan { recording, id, operation: operation()?, began }))
        }))
    }

    /// Returns the header for the server that this operation calls. If the request is not recorded,
    /// it is the caller's own, so that the server's spans belong to the caller's.
    #[must_use]
    pub fn traceparent(&self) -> Option<TraceParent> {
        match &self.0 {
            Some(open) => Some(SpanIds { span: open.id, ..open.recording.ids }.into()),
            None => TraceParent::current(),
        }
    }

    /// Ends the operation.
    pub fn end(mut self, outcome: Outcome) {
        self.close(outcome);
    }

    /// Ends an operation by the result of [`within`](crate::clock::within).
    pub fn end_within<T, E, Late>(self, result: &Result<Result<T, E>, Late>) {
        self.end(match result {
            Ok(Ok(_)) => Outcome::Done,
            Ok(Err(_)) => Outcome::Failed,
            Err(_) => Outcome::TimedOut,
        });
    }

    fn close(&mut self, outcome: Outcome) {
        let Some(open) = self.0.take() else { return };
        let OpenSpan { recording, id, operation, began } = *open;
        let ended = recording.clock.monotonic();
        let mut facts = lock(&recording.facts);
        if facts.children.len() < CHILDREN_MAX {
            facts.children.push(Child { id, operation, began, ended, outcome });
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.close(Outcome::Cancelled);
    }
}

/// Returns the header that names the span of the current request, if that is recorded.
#[must_use]
pub fn own_traceparent() -> Option<TraceParent> {
    current().map(|recording| recording.ids.into())
}

/// Makes `work` a part of the current request, whichever task polls it later.
pub fn in_current_request<F: Future>(work: F) -> impl Future<Output = F::Output> {
    RECORDING.scope(current(), traced(TraceParent::current(), work))
}

/// Notes the route that the router has chosen. This is a layer of the routes.
pub fn note_route<B>(request: http::Request<B>) -> http::Request<B> {
    note(|facts| facts.route = request.extensions().get::<MatchedPath>().cloned());
    request
}

/// Notes that the request is from a registered client.
pub fn note_authenticated() {
    note(|facts| facts.is_authenticated = true);
}

/// Notes that the request is refused with this status.
pub fn note_refusal(id: RefusalId, status: StatusCode) {
    note(|facts| facts.refusal = Some((id, status)));
}

/// Returns the name of a method of RFC 9110 or RFC 5789. Any other method is a text of the caller.
#[must_use]
pub fn known_method(method: &Method) -> Option<&'static str> {
    ["POST", "GET", "HEAD", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"]
        .into_iter()
        .find(|name| *name == method.as_str())
}

fn note(change: impl FnOnce(&mut RequestFacts)) {
    if let Some(recording) = current() {
        change(&mut lock(&recording.facts));
    }
}

fn current() -> Option<Arc<Recording>> {
    RECORDING.try_with(Clone::clone).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clock::testing::HandClock, entropy::SystemEntropy, telemetry::trace::TRACEPARENT};

    const IDS: SpanIds = SpanIds { trace: 7, span: 8, flags: 1 };

    fn recording(clock: &Arc<HandClock>) -> Arc<Recording> {
        Recording::new(IDS, Arc::<HandClock>::clone(clock), Arc::new(SystemEntropy::default()))
    }

    #[tokio::test]
    async fn a_call_keeps_only_host_and_port_and_sends_its_own_id() {
        let clock = Arc::new(HandClock::default());
        let recording = recording(&clock);
        let call = async {
            let span = Span::http(&Method::GET, "https://ada:pw@[::1]/users/ada?mail=ada");
            let header = (TRACEPARENT, span.traceparent().unwrap().header().unwrap());
            let sent = SpanIds::from_headers(&[header].into_iter().collect()).unwrap();
            clock.pass(Duration::from_millis(3));
            span.end(Outcome::Unreachable);
            sent
        };
        let sent = Arc::clone(&recording).of(call).await;
        assert_eq!((sent.trace, sent.flags), (IDS.trace, IDS.flags));
        let expected = Child {
            id: sent.span,
            operation: Operation::Http { method: Some("GET"), host: "::1".to_owned(), port: 443 },
            began: Duration::ZERO,
            ended: Duration::from_millis(3),
            outcome: Outcome::Unreachable,
        };
        assert_eq!(recording.finish().children, [expected]);
    }

    #[tokio::test]
    async fn without_a_recording_the_header_of_the_caller_is_passed_on() {
        let call = async { Span::http(&Method::GET, "https://idp.example").traceparent() };
        assert_eq!(traced(Some(IDS.into()), call).await, Some(IDS.into()));
    }

    #[tokio::test]
    async fn shared_work_belongs_to_the_request_that_began_it() {
        let clock = Arc::new(HandClock::default());
        let first = recording(&clock);
        let second = recording(&clock);
        let mut shared = None;
        let begin = async {
            shared = Some(in_current_request(async { drop(Span::signature()) }));
        };
        Arc::clone(&first).of(begin).await;
        Arc::clone(&second).of(shared.unwrap()).await;
        assert_eq!(first.finish().children[0].outcome, Outcome::Cancelled);
        assert!(second.finish().children.is_empty());
    }

    #[tokio::test]
    async fn the_number_of_children_is_limited() {
        let recording = recording(&Arc::default());
        let work = async { (0..=CHILDREN_MAX).for_each(|_| Span::signature().end(Outcome::Done)) };
        Arc::clone(&recording).of(work).await;
        assert_eq!(recording.finish().children.len(), CHILDREN_MAX);
    }
}
