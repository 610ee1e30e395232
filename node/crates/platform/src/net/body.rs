//! A request body with a size limit and a deadline.
//!
//! The limit applies to the received bytes, regardless of `Content-Length`. The deadline starts at
//! the end of the headers. A timer and a slot are allocated only if the body has not arrived yet.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream;
use http::Request;
use http_body::{Frame, SizeHint};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use tokio::time::{Instant, Sleep};
use tower::BoxError;

use crate::net::activity::Activity;
use crate::net::bodies::{Bodies, Slot};
use crate::net::limits::Limits;

/// The body of a request from the server loop.
#[derive(Debug)]
pub struct RequestBody {
    incoming: Incoming,
    bytes_left: usize,
    bytes_max: usize,
    deadline: Instant,
    read_time: Duration,
    bodies: Arc<Bodies>,
    connection: Arc<Activity>,
    /// State that is needed only while the rest of the body is pending.
    wait: Option<Wait>,
}

#[derive(Debug)]
struct Wait {
    timer: Pin<Box<Sleep>>,
    slot: Slot,
}

/// The reason why a body could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body is larger than the listener's limit (status 413).
    #[error("the request body exceeds {bytes_max} bytes")]
    TooLong {
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// The body did not arrive in time, or lost its slot to another body (status 408).
    #[error("the request body did not arrive within {} s", read_time.as_secs_f32())]
    TooSlow {
        /// The time limit.
        read_time: Duration,
    },
    /// The connection closed, or its framing is invalid (status 400, if the client can still
    /// receive it).
    #[error("the connection closed before the end of the request body")]
    Broken(#[source] io::Error),
}

/// Reads a whole body that a handler received from the router.
///
/// # Errors
/// See [`BodyError`]. Only bodies from the server loop have a size limit.
pub async fn read_body(mut body: Body) -> Result<Bytes, BodyError> {
    let Some(first) = next_data(&mut body).await? else { return Ok(Bytes::new()) };
    // A body of one frame is returned without a copy.
    let Some(second) = next_data(&mut body).await? else { return Ok(first) };
    let mut all = BytesMut::from(first);
    all.extend_from_slice(&second);
    while let Some(data) = next_data(&mut body).await? {
        all.extend_from_slice(&data);
    }
    Ok(all.freeze())
}

/// Waits for the whole body of a request. If the body fails, the request's new body fails in the
/// same way, so that its reader refuses the request.
pub async fn whole<B>(request: Request<B>) -> Request<Body>
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    let (parts, body) = request.into_parts();
    let body = match read_body(Body::new(body)).await {
        Ok(bytes) => Body::from(bytes),
        Err(error) => {
            let failure = Err::<Frame<Bytes>, BodyError>(error);
            Body::new(StreamBody::new(stream::once(ready(failure))))
        }
    };
    Request::from_parts(parts, body)
}

impl RequestBody {
    pub(crate) fn new(
        incoming: Incoming,
        limits: &Limits,
        bodies: &Arc<Bodies>,
        connection: &Arc<Activity>,
    ) -> Self {
        Self {
            incoming,
            bytes_left: limits.body_bytes_max,
            bytes_max: limits.body_bytes_max,
            deadline: Instant::now() + limits.body_read,
            read_time: limits.body_read,
            bodies: Arc::clone(bodies),
            connection: Arc::clone(connection),
            wait: None,
        }
    }

    /// Returns whether the rest of the body is no longer awaited: its time has expired, or another
    /// body took its slot.
    fn is_abandoned(&mut self, cx: &mut Context<'_>) -> bool {
        let Self { deadline, bodies, connection, wait, .. } = self;
        let Wait { timer, slot } = wait.get_or_insert_with(|| Wait {
            timer: Box::pin(tokio::time::sleep_until(*deadline)),
            slot: bodies.slot(connection),
        });
        timer.as_mut().poll(cx).is_ready() || slot.poll_lost(cx).is_ready()
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let bytes_max = self.bytes_max;
        let too_long = BodyError::TooLong { bytes_max };
        // A declared length over the limit is refused before any byte is read.
        let declared = usize::try_from(self.incoming.size_hint().lower()).unwrap_or(usize::MAX);
        if declared > self.bytes_left {
            return Poll::Ready(Some(Err(too_long)));
        }
        let frame = match Pin::new(&mut self.incoming).poll_frame(cx) {
            Poll::Ready(frame) => frame,
            Poll::Pending if self.is_abandoned(cx) => {
                self.wait = None;
                // A body that has lost its slot ends early. The error then has the time that it
                // really had.
                let left = self.deadline.saturating_duration_since(Instant::now());
                let read_time = self.read_time.saturating_sub(left);
                return Poll::Ready(Some(Err(BodyError::TooSlow { read_time })));
            }
            Poll::Pending => return Poll::Pending,
        };
        let Some(frame) = frame else {
            self.wait = None;
            return Poll::Ready(None);
        };
        let frame = frame.map_err(|error| BodyError::Broken(io::Error::other(error)))?;
        let arrived = frame.data_ref().map_or(0, Buf::remaining);
        let Some(left) = self.bytes_left.checked_sub(arrived) else {
            return Poll::Ready(Some(Err(too_long)));
        };
        self.bytes_left = left;
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

/// Returns the next data frame. Trailers are ignored.
async fn next_data(body: &mut Body) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(own_error)?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Extracts the error that the router has wrapped in its own type.
fn own_error(error: axum::Error) -> BodyError {
    match error.into_inner().downcast::<BodyError>() {
        Ok(own) => *own,
        Err(other) => BodyError::Broken(io::Error::other(other)),
    }
}
