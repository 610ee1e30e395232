//! The client of the admin API, for the command line. A connection is used for one or a few requests.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use exequatur_platform::error_chain::with_causes;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2::SendRequest;
use tokio::{task::JoinSet, time::timeout};

use super::{
    AdminError, AdminRequest, Cause, ConnectError, MemoryConnector, OperatorEndpoint,
    OperatorRequestId, Route, connect,
    dispatcher::REPLY_MAX,
    protocol::{ErrorBody, IDEMPOTENCY_KEY, JSON, OPERATOR_NAME, REPLAYED},
};

/// The maximum time of a request. It is longer than the node's own limit, so that the node can report
/// the outcome.
const CALL_MAX: Duration = REPLY_MAX.saturating_add(Duration::from_secs(5));

/// The maximum size of a reply in bytes. The status of a thousand nodes fits, and so does a plan that
/// adds 10,000 clients.
const REPLY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// An error of a request to the admin API.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The node has refused the request, or has failed to carry it out.
    #[error(transparent)]
    Node(#[from] AdminError),
    /// The connection broke or was refused.
    #[error(
        "the connection to the node broke: {message}; a requested change may or may not take effect"
    )]
    Broken {
        /// The error message of the HTTP library.
        message: String,
    },
    /// The response is not one of this release.
    #[error("cannot use the node's answer: {message}")]
    NotUnderstood {
        /// The reason.
        message: String,
    },
}

/// The reply to a request that has an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt<T> {
    /// The reply.
    pub reply: T,
    /// True if an earlier request with the same id had already done it.
    pub repeated: bool,
}

/// A connection to a node's admin API. Its clones share the connection.
#[derive(Clone, Debug)]
pub struct AdminClient {
    sender: SendRequest<Full<Bytes>>,
    name: Option<HeaderValue>,
    _connection: Arc<JoinSet<()>>,
}

impl CallError {
    /// Returns the cause that the node has named, if it has answered.
    #[must_use]
    pub const fn cause(&self) -> Option<Cause> {
        if let Self::Node(error) = self { Some(error.cause) } else { None }
    }
}

impl AdminClient {
    /// Connects to a node. `name` names an operator who has neither a certificate nor a login.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(
        target: &OperatorEndpoint,
        name: Option<&str>,
    ) -> Result<Self, ConnectError> {
        Ok(Self::new(connect::open(target).await?, name))
    }

    /// Connects to a node in this process, as the operator `name`.
    ///
    /// # Errors
    /// The node has ended.
    pub async fn connect_in_memory(
        connector: &MemoryConnector,
        name: &str,
    ) -> Result<Self, ConnectError> {
        let stream = connector.connect().ok_or(ConnectError::Ended)?;
        Ok(Self::new(connect::handshake(stream).await?, Some(name)))
    }

    fn new((sender, connection): connect::Connection, name: Option<&str>) -> Self {
        let name = name.and_then(|name| name.parse().ok());
        Self { sender, name, _connection: Arc::new(connection) }
    }

    /// Sends a request, and returns its reply.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn send<R: AdminRequest>(&self, request: &R) -> Result<R::Reply, CallError> {
        Ok(self.send_with_id(None, request).await?.reply)
    }

    /// Sends a request with an id. The node carries out a request with the same id only once.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn send_with_id<R: AdminRequest>(
        &self,
        id: Option<OperatorRequestId>,
        request: &R,
    ) -> Result<Receipt<R::Reply>, CallError> {
        let input = if R::ROUTE.method == Method::GET {
            serde_urlencoded::to_string(request).map_err(unsendable)?
        } else {
            serde_json::to_string(request).map_err(unsendable)?
        };
        // The node would refuse the request too. A check before sending can name the actual size.
        if input.len() > R::BYTES_MAX {
            let text = format!("it has {} bytes, but at most {} fit", input.len(), R::BYTES_MAX);
            return Err(unsendable(text));
        }
        let late = || CallError::Broken { message: "no answer in time".to_owned() };
        let exchanged = timeout(CALL_MAX, self.exchange(R::ROUTE, id, input)).await;
        let Receipt { reply, repeated } = exchanged.map_err(|_| late())??;
        let reply = serde_json::from_slice(&reply).map_err(|error| other_release(&error))?;
        Ok(Receipt { reply, repeated })
    }

    async fn exchange(
        &self,
        Route { method, path }: Route,
        id: Option<OperatorRequestId>,
        input: String,
    ) -> Result<Receipt<Bytes>, CallError> {
        let (query, body) = match (&method, input.is_empty()) {
            (&Method::GET, false) => (format!("?{input}"), String::new()),
            _ => (String::new(), input),
        };
        // The name is never resolved, because the connection already exists.
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("http://node{path}{query}"))
            .header(header::CONTENT_TYPE, JSON);
        if let Some(name) = &self.name {
            request = request.header(OPERATOR_NAME, name);
        }
        if let Some(id) = id {
            request = request.header(IDEMPOTENCY_KEY, id.to_string());
        }
        let request = request.body(Full::from(body)).map_err(unsendable)?;
        let response = self.sender.clone().send_request(request).await;
        let (head, body) = response.map_err(|error| broken(&error))?.into_parts();
        let body = Limited::new(body, REPLY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| broken(error.as_ref()))?.to_bytes();
        if head.status == StatusCode::OK {
            return Ok(Receipt { reply: body, repeated: head.headers.contains_key(REPLAYED) });
        }
        let ErrorBody { cause, message } =
            serde_json::from_slice(&body).map_err(|error| other_release(&error))?;
        Err(AdminError { cause, message }.into())
    }
}

fn unsendable(why: impl std::fmt::Display) -> CallError {
    AdminError::malformed(format_args!("the request cannot be sent: {why}")).into()
}

fn broken(error: &(dyn std::error::Error + 'static)) -> CallError {
    CallError::Broken { message: with_causes(error) }
}

/// Returns the error for a reply that cannot be parsed. It omits the parser's message, which could
/// quote personal data.
fn other_release(error: &serde_json::Error) -> CallError {
    let message = format!(
        "it is not what this release expects at byte {}: check whether the node runs another release",
        error.column()
    );
    CallError::NotUnderstood { message }
}
