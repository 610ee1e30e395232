//! The feed of revocations for services that verify offline. It sends new revocations as
//! server-sent events (WHATWG HTML section 9.2), within milliseconds.
//!
//! The feed stores only the newest events. Each client has a position in them, and no queue of its
//! own. If a client's position is unknown or too old, the client receives `reset`, which instructs
//! it to read the lists again, and then the events that the lists do not contain yet. Event numbers
//! belong to the feed and are independent of the ledger. Decoys are not sent: the clients are this
//! region's own services, and know which tokens are real.

mod events;
mod position;
mod subscription_limit;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use exequatur_core::time::UnixTime;
use exequatur_platform::{
    entropy::{Entropy, EntropyError, draw},
    sync::lock,
    telemetry::metrics::StatusListMeters,
};
use exequatur_policy::client::ClientId;
use exequatur_verify::status_list::StatusReference;
use futures_util::stream::{Stream, unfold};
use tokio::{
    sync::watch,
    time::{Duration, Instant, sleep, timeout_at},
};

use self::{events::Events, subscription_limit::Slots};

pub use self::{
    position::Position,
    subscription_limit::{FEEDS_A_CLIENT_MAX, FEEDS_MAX, TooManyFeeds},
};

/// The maximum number of events in one piece of the stream. A piece has about 10 KiB, and a feed
/// buffers no more for its client.
const PIECE_EVENTS: usize = 64;
/// The interval at which a client gets the time up to which it knows every revocation. While that
/// time is unknown, the client gets a comment, so that both sides detect a lost connection well
/// before proxies drop it.
const AS_OF_EVERY: Duration = Duration::from_secs(5);
/// The pause after a piece that was not full. A burst of revocations wakes a feed at most a hundred
/// times a second.
const PACE: Duration = Duration::from_millis(10);
/// The maximum duration of a feed. Its client must then authenticate again.
const LIFETIME: Duration = Duration::from_secs(3_600);
/// The time that a client should wait before it reconnects, in the format of the stream.
const RETRY: &str = "retry: 1000\n\n";

/// The feed of revocations, shared by all clients.
pub struct Feed {
    events: Mutex<Events>,
    slots: Slots,
    changes: watch::Sender<Changes>,
    entropy: Arc<dyn Entropy>,
    /// The part of a list's URL before its id.
    lists: String,
}

/// The signals that wake the feeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Changes {
    count: u64,
    closed: bool,
}

/// The position of the feed when a publication began.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    next: u64,
    reset: bool,
}

impl Feed {
    /// Creates a feed without events, for tokens of `issuer`.
    pub fn new(
        issuer: &str,
        entropy: Arc<dyn Entropy>,
        meters: StatusListMeters,
    ) -> Result<Self, EntropyError> {
        // The epoch is random, so that a position from another node or an earlier process is not
        // mistaken for one of this feed.
        let epoch = u64::from_be_bytes(draw(entropy.as_ref())?);
        Ok(Self {
            events: Mutex::new(Events::new(epoch)),
            slots: Slots::new(meters.feeds),
            changes: watch::Sender::new(Changes::default()),
            entropy,
            lists: format!("{issuer}/statuslists/"),
        })
    }

    /// Returns the events after `last` as pieces of an event stream. `last` is the client's
    /// `Last-Event-ID`.
    ///
    /// # Errors
    /// Too many feeds are open.
    pub fn follow(
        self: &Arc<Self>,
        client: &ClientId,
        last: Option<&str>,
    ) -> Result<impl Stream<Item = Bytes> + Send + use<>, TooManyFeeds> {
        let slot = self.slots.take(client)?;
        let position = last.and_then(Position::parse);
        let following = Subscription {
            feed: Arc::clone(self),
            changes: self.changes.subscribe(),
            position,
            as_of_due: Instant::now(),
            ends: Instant::now() + LIFETIME,
            state: State::Begin,
            _place: slot,
        };
        Ok(unfold(following, Subscription::next))
    }

    /// Returns the number of events so far.
    #[cfg(test)]
    pub(super) fn event_count(&self) -> u64 {
        lock(&self.events).mark().next - 1
    }

    /// Returns the position of the feed. Call it before lists are published.
    #[must_use]
    pub fn mark(&self) -> Mark {
        lock(&self.events).mark()
    }

    /// Records that all lists were published since `mark` was taken.
    pub fn published(&self, mark: Mark) {
        let reset = match mark.reset.then(|| draw(self.entropy.as_ref())).transpose() {
            Ok(epoch) => epoch.map(u64::from_be_bytes),
            Err(error) => {
                tracing::warn!(%error,
                    "cannot reset the feeds of revocations: the node tries again");
                // The reset stays due, so the next publication tries again.
                return;
            }
        };
        lock(&self.events).published(mark, reset);
        if reset.is_some() {
            self.wake();
        }
    }

    /// Ends every feed, because the node is stopping.
    pub fn close(&self) {
        self.changes.send_modify(|changes| changes.closed = true);
    }

    fn wake(&self) {
        self.changes.send_modify(|changes| changes.count = changes.count.wrapping_add(1));
    }
}

impl Feed {
    /// Adds the revocation of one token of this region.
    pub fn revoked(&self, status: StatusReference) {
        lock(&self.events).push(status);
        self.wake();
    }

    /// Records that more tokens were revoked than the feed can report individually.
    pub fn replaced(&self) {
        // Clients are notified once the lists are published. If they were notified now, they would
        // read the lists too early.
        lock(&self.events).reset_after_publication();
    }

    /// Records that the feed has reported everything that was revoked by this time, or that this
    /// time is unknown.
    pub fn complete(&self, as_of: Option<UnixTime>) {
        lock(&self.events).complete(as_of);
    }
}

/// One client's progress through the events.
struct Subscription {
    feed: Arc<Feed>,
    changes: watch::Receiver<Changes>,
    position: Option<Position>,
    /// The time of the next `as_of` event.
    as_of_due: Instant,
    ends: Instant,
    state: State,
    _place: subscription_limit::Slot,
}

/// The last action of a client's feed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Begin,
    Full,
    Partial,
}

impl Subscription {
    /// Returns the next piece, or `None` when the node stops or the client should reconnect.
    async fn next(mut self) -> Option<(Bytes, Self)> {
        let mut text = String::new();
        match self.state {
            State::Begin => text.push_str(RETRY),
            State::Full => {}
            State::Partial => sleep(PACE).await,
        }
        loop {
            // The signal is marked as seen before the events are read, so that no later event is
            // missed.
            if self.changes.borrow_and_update().closed || self.ends <= Instant::now() {
                return None;
            }
            let count = self.read(&mut text);
            if !text.is_empty() {
                self.state = if count == PIECE_EVENTS { State::Full } else { State::Partial };
                return Some((text.into(), self));
            }
            if let Ok(Err(_)) = timeout_at(self.as_of_due, self.changes.changed()).await {
                return None;
            }
        }
    }

    /// Writes the new events to `text` and returns their number.
    fn read(&mut self, text: &mut String) -> usize {
        let ((reset, events, position), as_of) = {
            // Both are read under one lock. Otherwise the time could cover an event that the client
            // has not received.
            let mut kept = lock(&self.feed.events);
            let read = kept.after(self.position, PIECE_EVENTS);
            let as_of = kept.as_of(read.2);
            (read, as_of)
        };
        // The id of `reset` is the position before these events, so a client that reconnects after
        // it misses none of them.
        let mut at = position.rewind(events.len());
        if reset {
            position::write_reset(text, at);
        }
        for status in &events {
            at = at.advance();
            position::write_event(text, at, &self.feed.lists, *status);
        }
        self.position = Some(position);
        // A full piece is followed by another one immediately, so the time can wait.
        if events.len() < PIECE_EVENTS && self.as_of_due <= Instant::now() {
            match as_of {
                Some(as_of) => position::write_as_of(text, position, as_of),
                None => text.push_str(":\n\n"),
            }
            self.as_of_due = Instant::now() + AS_OF_EVERY;
        }
        events.len()
    }
}
