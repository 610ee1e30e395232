//! Decides whether to keep a connection open, with one clock reading per request and one timer per
//! connection.
//!
//! The HTTP library starts a timer for every request header, and detects neither idle HTTP/2
//! connections nor peers that stop reading. Here, the connection's task periodically computes when
//! the peer becomes too slow, so that requests need no timer of their own.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Version;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{
    net::{limits::Limits, preface::WholePreface},
    sync::lock,
};

/// The stored value that means "never".
pub(crate) const NEVER: u64 = u64::MAX;

/// The last activity of a connection, shared by its socket, its requests, its task and the
/// listener.
#[derive(Debug)]
pub(crate) struct Activity {
    started: Instant,
    in_flight: AtomicUsize,
    /// True once a request has arrived.
    is_used: AtomicBool,
    /// The end of the last request.
    idle_since: AtomicU64,
    /// The time at which an incomplete request header started.
    head_since: AtomicU64,
    /// The time since which the peer has accepted no data.
    write_blocked_since: AtomicU64,
    /// True if bytes between requests start a request header. In HTTP/2 they may be pings.
    bytes_are_heads: AtomicBool,
    /// For each long response, the time since which the peer has not read from it.
    streams: Mutex<Vec<Weak<AtomicU64>>>,
    /// The time limit for closing the connection, once it must end.
    ending: watch::Sender<Option<Duration>>,
}

/// The reason why a peer is too slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutKind {
    /// There was no request for a while. The connection can be closed gracefully.
    Idle,
    /// A request header is incomplete, or the peer does not read a response.
    Slow,
}

/// A request in progress. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Activity>);

impl Activity {
    /// Creates the state of a new connection, which must now send its first request.
    pub(crate) fn start() -> Arc<Self> {
        Arc::new(Self {
            started: Instant::now(),
            in_flight: AtomicUsize::new(0),
            is_used: AtomicBool::new(false),
            idle_since: AtomicU64::new(0),
            head_since: AtomicU64::new(0),
            write_blocked_since: AtomicU64::new(NEVER),
            bytes_are_heads: AtomicBool::new(true),
            streams: Mutex::default(),
            ending: watch::Sender::new(None),
        })
    }

    /// Marks the start of HTTP on the connection. The peer must now send its first request.
    pub(crate) fn connected(&self) {
        let now = self.now();
        self.idle_since.store(now, Ordering::Relaxed);
        self.head_since.store(now, Ordering::Relaxed);
    }

    /// Ends the connection after the requests in progress. `within` is the time limit for the peer
    /// to read the remaining data.
    pub(crate) fn end(&self, within: Duration) {
        self.ending.send_replace(Some(within));
    }

    /// Returns a receiver that is notified when [`Self::end`] is called.
    pub(crate) fn end_signal(&self) -> watch::Receiver<Option<Duration>> {
        self.ending.subscribe()
    }

    /// Returns the time since which there has been no request, or `None` while a request is in
    /// progress.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let since = Duration::from_millis(self.idle_since.load(Ordering::Relaxed));
        (self.in_flight.load(Ordering::Relaxed) == 0).then(|| self.started + since)
    }

    /// Returns whether a request has arrived on the connection.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// Records that a request header is complete.
    pub(crate) fn begin(self: &Arc<Self>, version: Version) -> InFlight {
        if version == Version::HTTP_2 {
            self.bytes_are_heads.store(false, Ordering::Relaxed);
        }
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.is_used.store(true, Ordering::Relaxed);
        self.head_since.store(NEVER, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }

    /// Registers a long response. The returned value is the time since which the peer has not read
    /// from it, in the unit of [`Self::now`], or [`NEVER`] while it reads.
    pub(crate) fn stream(&self) -> Arc<AtomicU64> {
        let waiting = Arc::new(AtomicU64::new(NEVER));
        let mut streams = lock(&self.streams);
        streams.retain(|stream| stream.strong_count() > 0);
        streams.push(Arc::downgrade(&waiting));
        waiting
    }

    /// Returns the time at which the peer becomes too slow if nothing happens until then, and the
    /// reason. Returns `None` while a request is in progress and the peer reads the response.
    pub(crate) fn deadline(&self, limits: &Limits) -> Option<(Instant, TimeoutKind)> {
        let after = |since: &AtomicU64, limit: Duration, lapse| {
            let since = since.load(Ordering::Relaxed);
            (since != NEVER).then(|| (self.started + Duration::from_millis(since) + limit, lapse))
        };
        let streams = lock(&self.streams);
        let waiting = streams.iter().filter_map(Weak::upgrade);
        let stalled = waiting
            .filter_map(|stream| after(&stream, limits.write_stall, TimeoutKind::Slow))
            .chain(after(&self.write_blocked_since, limits.write_stall, TimeoutKind::Slow))
            .min_by_key(|(at, _)| *at);
        drop(streams);
        if self.in_flight.load(Ordering::Relaxed) > 0 {
            return stalled;
        }
        let head = after(&self.head_since, limits.header_read, TimeoutKind::Slow);
        let idle = after(&self.idle_since, limits.idle, TimeoutKind::Idle);
        [stalled, head, idle].into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    /// Returns the milliseconds since the connection began.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(NEVER - 1)
    }

    fn note_bytes_received(&self) {
        // Only the first byte starts the time of a head. Otherwise a peer could keep the connection
        // by sending one byte at a time (Slowloris).
        if self.bytes_are_heads.load(Ordering::Relaxed)
            && self.in_flight.load(Ordering::Relaxed) == 0
            && self.head_since.load(Ordering::Relaxed) == NEVER
        {
            self.head_since.store(self.now(), Ordering::Relaxed);
        }
    }

    fn write_waits(&self, waits: bool) {
        let blocked = self.write_blocked_since.load(Ordering::Relaxed) != NEVER;
        // The time is set only when the blocking begins, so that a repeated poll does not extend
        // it.
        if waits != blocked {
            let since = if waits { self.now() } else { NEVER };
            self.write_blocked_since.store(since, Ordering::Relaxed);
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.idle_since.store(self.0.now(), Ordering::Relaxed);
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A socket that records its progress, and passes on the [preface](WholePreface) in one piece.
#[derive(Debug)]
pub(crate) struct WatchedSocket<Io> {
    io: Io,
    activity: Arc<Activity>,
    preface: WholePreface,
}

impl<Io> WatchedSocket<Io> {
    pub(crate) const fn new(io: Io, activity: Arc<Activity>) -> Self {
        Self { io, activity, preface: WholePreface::new() }
    }

    fn note_write<T>(&self, progress: Poll<T>) -> Poll<T> {
        self.activity.write_waits(progress.is_pending());
        progress
    }
}

impl<Io: AsyncRead + Unpin> AsyncRead for WatchedSocket<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let Self { io, preface, .. } = &mut *self;
        let progress = preface.poll_read(Pin::new(io), cx, buf);
        if buf.filled().len() > before {
            self.activity.note_bytes_received();
        }
        progress
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for WatchedSocket<Io> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let progress = Pin::new(&mut self.io).poll_write(cx, buf);
        self.note_write(progress)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.io).poll_flush(cx);
        self.note_write(progress)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.io).poll_shutdown(cx);
        self.note_write(progress)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let progress = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.note_write(progress)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity_after_a_request(version: Version) -> Arc<Activity> {
        let activity = Activity::start();
        drop(activity.begin(version));
        activity
    }

    #[test]
    fn new_connection_has_a_header_deadline() {
        let limits = Limits::public();
        let activity = Activity::start();
        let due = activity.started + limits.header_read;
        assert_eq!(activity.deadline(&limits), Some((due, TimeoutKind::Slow)));
    }

    #[test]
    fn request_in_progress_suspends_the_idle_timeout() {
        let limits = Limits::public();
        let activity = Activity::start();
        let _request = activity.begin(Version::HTTP_11);
        assert_eq!(activity.deadline(&limits), None);
        activity.write_waits(true);
        assert!(matches!(activity.deadline(&limits), Some((_, TimeoutKind::Slow))));
        activity.write_waits(false);
        assert_eq!(activity.deadline(&limits), None);
    }

    #[test]
    fn idle_timeout_is_shortened_by_a_new_request_head() {
        let limits = Limits::public();
        let activity = activity_after_a_request(Version::HTTP_11);
        let (idle, lapse) = activity.deadline(&limits).unwrap();
        assert!(idle >= activity.started + limits.idle);
        assert_eq!(lapse, TimeoutKind::Idle);
        activity.note_bytes_received();
        let (head, lapse) = activity.deadline(&limits).unwrap();
        assert!(head < idle);
        assert_eq!(lapse, TimeoutKind::Slow);
    }

    #[test]
    fn http2_frames_do_not_start_the_header_deadline() {
        let limits = Limits::public();
        let activity = activity_after_a_request(Version::HTTP_2);
        let idle = activity.deadline(&limits);
        activity.note_bytes_received();
        assert_eq!(activity.deadline(&limits), idle);
    }
}
