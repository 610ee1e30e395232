//! Long-lived responses. Their connection does not count as idle while they are open. A peer that
//! does not read a response is disconnected, even if it reads others on the same connection.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use http_body::{Body as HttpBody, Frame, SizeHint};
use pin_project_lite::pin_project;

use crate::net::activity::{Activity, InFlight, NEVER};

/// Marks a response as long-lived in its extensions. Peers must read other responses within the
/// idle time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongLivedResponse;

/// Returns the response. If it is marked as long-lived, its request counts as in progress until the
/// body ends.
pub(crate) fn track_long_lived(
    response: Response<Body>,
    in_flight: InFlight,
    activity: &Arc<Activity>,
) -> Response<Body> {
    if response.extensions().get::<LongLivedResponse>().is_none() {
        return response;
    }
    let waiting = activity.stream();
    let activity = Arc::clone(activity);
    response.map(|body| Body::new(TrackedBody { body, waiting, activity, _in_flight: in_flight }))
}

pin_project! {
    struct TrackedBody {
        #[pin]
        body: Body,
        // The time since which the peer has not read a chunk that was available.
        waiting: Arc<AtomicU64>,
        activity: Arc<Activity>,
        _in_flight: InFlight,
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    /// The server calls this method when the previous chunk is in the protocol's buffers.
    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.project();
        let frame = this.body.poll_frame(cx);
        let since = match &frame {
            Poll::Ready(Some(_)) => this.activity.now(),
            Poll::Ready(None) | Poll::Pending => NEVER,
        };
        this.waiting.store(since, Ordering::Relaxed);
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
