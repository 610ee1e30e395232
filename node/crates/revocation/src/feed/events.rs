//! The newest events of the feed, without I/O: returns the events after a client's position.

use std::collections::VecDeque;

use exequatur_core::time::UnixTime;
use exequatur_verify::status_list::StatusReference;

use super::{Mark, Position};

/// The maximum number of stored events. They take 1 MiB, and cover eight seconds of revocations at
/// the maximum rate of a node.
pub(super) const EVENTS_MAX: usize = 65_536;

/// The newest events of one epoch, numbered from 1.
pub(super) struct Events {
    epoch: u64,
    kept: VecDeque<StatusReference>,
    /// The number of the next event.
    next: u64,
    /// The published lists contain every event before this number.
    published: u64,
    /// True if clients must start again once the lists are published.
    reset: bool,
    /// The time up to which all revocations are among the events or in the published lists.
    as_of: Option<UnixTime>,
}

impl Events {
    pub(super) const fn new(epoch: u64) -> Self {
        Self { epoch, kept: VecDeque::new(), next: 1, published: 1, reset: false, as_of: None }
    }

    pub(super) fn push(&mut self, status: StatusReference) {
        if self.kept.len() == EVENTS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(status);
        self.next += 1;
    }

    pub(super) const fn mark(&self) -> Mark {
        Mark { next: self.next, reset: self.reset }
    }

    pub(super) const fn reset_after_publication(&mut self) {
        self.reset = true;
    }

    /// Records that the lists contain all revocations before the mark. With a new epoch, every
    /// client starts again.
    pub(super) fn published(&mut self, mark: Mark, epoch: Option<u64>) {
        self.published = self.published.max(mark.next);
        if let Some(epoch) = epoch {
            self.epoch = epoch;
            self.reset = false;
        }
    }

    /// Returns whether the client must read the lists again, the events that it is missing (at most
    /// `max`), and its position after them.
    pub(super) fn after(
        &mut self,
        position: Option<Position>,
        max: usize,
    ) -> (bool, Vec<StatusReference>, Position) {
        let first = self.first();
        // The client chooses its position. It counts only if it is of this epoch, and the next
        // event is still stored.
        let known = position.filter(|at| {
            at.epoch == self.epoch && at.number.saturating_add(1) >= first && at.number < self.next
        });
        let from = match known {
            Some(at) => at.number + 1,
            None => {
                // A client that starts now does not get the events between the lists and the oldest
                // kept event. It must start again once the lists contain them.
                self.reset |= first > self.published;
                first.max(self.published)
            }
        };
        let skipped = usize::try_from(from - first).unwrap_or(usize::MAX);
        let events: Vec<_> = self.kept.iter().skip(skipped).take(max).copied().collect();
        let number = from - 1 + u64::try_from(events.len()).unwrap_or_default();
        (known.is_none(), events, Position { epoch: self.epoch, number })
    }

    /// Sets the time up to which the events and the lists contain every revocation.
    pub(super) const fn complete(&mut self, as_of: Option<UnixTime>) {
        self.as_of = as_of;
    }

    /// Returns the time up to which a client at this position knows every revocation. `None` if it
    /// is missing events, or if there are revocations without an event.
    pub(super) fn as_of(&self, position: Position) -> Option<UnixTime> {
        let has_all =
            position.epoch == self.epoch && position.number.saturating_add(1) == self.next;
        self.as_of.filter(|_| has_all && !self.reset)
    }

    /// Returns the number of the oldest stored event, or of the next event if none is stored.
    fn first(&self) -> u64 {
        self.next - u64::try_from(self.kept.len()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use exequatur_verify::status_list::ListId;

    use super::*;

    fn status(index: u32) -> StatusReference {
        StatusReference { list: ListId::new(1), index }
    }

    fn indexes(events: &[StatusReference]) -> Vec<u32> {
        events.iter().map(|event| event.index).collect()
    }

    fn with(count: u32) -> Events {
        let mut events = Events::new(9);
        (1..=count).for_each(|index| events.push(status(index)));
        events
    }

    const fn at(number: u64) -> Position {
        Position { epoch: 9, number }
    }

    #[test]
    fn client_with_a_position_resumes_there() {
        let mut events = with(5);
        let (reset, got, position) = events.after(Some(at(2)), 2);
        assert_eq!((reset, indexes(&got), position), (false, vec![3, 4], at(4)));
        let (reset, got, position) = events.after(Some(at(5)), 10);
        assert_eq!((reset, indexes(&got), position), (false, vec![], at(5)));
    }

    #[test]
    fn client_without_a_position_gets_a_reset() {
        let mut events = with(5);
        let mark = events.mark();
        events.push(status(6));
        events.published(mark, None);
        let elsewhere = Position { epoch: 8, number: 2 };
        for position in [None, Some(elsewhere), Some(at(7)), Some(at(u64::MAX))] {
            let (reset, got, position) = events.after(position, 10);
            assert_eq!((reset, indexes(&got), position), (true, vec![6], at(6)));
        }
    }

    #[test]
    fn as_of_is_sent_only_to_caught_up_clients() {
        let mut events = with(5);
        assert_eq!(events.as_of(at(5)), None);
        let as_of = Some(UnixTime::from_seconds(100));
        events.complete(as_of);
        assert_eq!([at(4), at(5)].map(|at| events.as_of(at)), [None, as_of]);
        assert_eq!(events.as_of(Position { epoch: 8, number: 5 }), None);
        events.push(status(6));
        assert_eq!([at(5), at(6)].map(|at| events.as_of(at)), [None, as_of]);
        // A whole list was revoked. Clients learn that once the lists contain it.
        events.reset_after_publication();
        assert_eq!(events.as_of(at(6)), None);
        let mark = events.mark();
        events.published(mark, Some(10));
        assert_eq!(events.as_of(at(6)), None);
        let (reset, _, position) = events.after(Some(at(6)), 10);
        assert!(reset);
        assert_eq!(events.as_of(position), as_of);
    }

    #[test]
    fn client_with_an_expired_position_gets_a_reset() {
        let kept = u32::try_from(EVENTS_MAX).unwrap();
        let mut events = with(kept + 3);
        assert_eq!(events.kept.len(), EVENTS_MAX);
        assert!(!events.after(Some(at(3)), 1).0);
        let mark = events.mark();
        events.published(mark, None);
        let (reset, got, position) = events.after(Some(at(2)), 1);
        assert_eq!((reset, indexes(&got), position), (true, vec![], at(u64::from(kept) + 3)));
        assert!(!events.mark().reset);
    }

    #[test]
    fn gap_between_lists_and_events_causes_another_reset() {
        let mut events = with(u32::try_from(EVENTS_MAX).unwrap() + 3);
        let (reset, got, position) = events.after(None, 1);
        assert!(reset && indexes(&got) == [4]);
        let mark = events.mark();
        assert!(mark.reset);
        events.published(mark, Some(10));
        assert!(!events.mark().reset);
        assert!(events.after(Some(position), 1).0);
    }

    #[test]
    fn bulk_change_resets_all_clients_after_publication() {
        let mut events = with(2);
        let early = events.mark();
        events.reset_after_publication();
        events.published(early, None);
        assert!(!events.after(Some(at(2)), 1).0);
        let mark = events.mark();
        events.published(mark, Some(10));
        assert!(events.after(Some(at(2)), 1).0);
    }
}
