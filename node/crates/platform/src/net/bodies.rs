//! Slots for request bodies that arrive slowly. When all slots are taken, the oldest body loses its
//! slot, so that slow senders cannot block others.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use tokio::sync::oneshot;

use crate::{
    net::{activity::Activity, limits::Limits},
    sync::lock,
};

/// The slots of a listener.
#[derive(Debug)]
pub(crate) struct Bodies {
    max: usize,
    per_connection: usize,
    table: Mutex<Table>,
}

/// The bodies in progress, by number. The lowest number is the oldest.
#[derive(Debug, Default)]
struct Table {
    next: u64,
    in_progress: BTreeMap<u64, BodyInProgress>,
}

#[derive(Debug)]
struct BodyInProgress {
    connection: Arc<Activity>,
    /// Dropping this sender notifies the body that it lost its slot.
    _kept: oneshot::Sender<Infallible>,
}

/// The slot of a body. It is released when this value is dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    bodies: Arc<Bodies>,
    number: u64,
    kept: oneshot::Receiver<Infallible>,
}

impl Bodies {
    pub(crate) fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            max: limits.bodies_max,
            per_connection: limits.bodies_per_connection,
            table: Mutex::default(),
        })
    }

    /// Allocates a slot for a body of `connection`. If no slot is free, another body loses its
    /// slot.
    pub(crate) fn slot(self: &Arc<Self>, connection: &Arc<Activity>) -> Slot {
        let (sender, kept) = oneshot::channel();
        let mut table = lock(&self.table);
        if table.in_progress.len() >= self.max {
            table.make_room(connection, self.per_connection);
        }
        let number = table.next;
        table.next += 1;
        let connection = Arc::clone(connection);
        table.in_progress.insert(number, BodyInProgress { connection, _kept: sender });
        Slot { bodies: Arc::clone(self), number, kept }
    }
}

impl Table {
    /// Removes the oldest body. If `connection` already uses its share of slots, removes its own
    /// oldest body.
    fn make_room(&mut self, connection: &Arc<Activity>, share: usize) {
        let is_own = |body: &BodyInProgress| Arc::ptr_eq(&body.connection, connection);
        // One HTTP/2 connection can have many slow bodies, and must not evict those of all others.
        let has_share = self.in_progress.values().filter(|body| is_own(body)).count() >= share;
        let oldest = self.in_progress.iter().find(|(_, body)| !has_share || is_own(body));
        if let Some(number) = oldest.map(|(number, _)| *number) {
            self.in_progress.remove(&number);
        }
    }
}

impl Slot {
    /// Becomes ready when the slot was given to another body.
    pub(crate) fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.kept).poll(cx).map(drop)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.bodies.table).in_progress.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn is_lost(slot: &mut Slot) -> bool {
        slot.poll_lost(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    fn lost(slots: &mut [Slot]) -> Vec<bool> {
        slots.iter_mut().map(is_lost).collect()
    }

    #[test]
    fn oldest_body_is_evicted_with_per_connection_share() {
        let limits = Limits { bodies_max: 4, bodies_per_connection: 2, ..Limits::public() };
        let bodies = Bodies::new(&limits);
        let [one, many, other] = [(); 3].map(|()| Activity::start());
        let mut slots = [&one, &many, &many, &many].map(|of| bodies.slot(of));
        assert_eq!(lost(&mut slots), [false; 4], "there is room");
        let fifth = bodies.slot(&many);
        assert_eq!(lost(&mut slots[..1]), [false]);
        assert!(is_lost(&mut slots[1]), "the connection has its share");
        let sixth = bodies.slot(&other);
        assert!(is_lost(&mut slots[0]), "the oldest of all");
        drop((fifth, sixth));
        let _free = [bodies.slot(&one), bodies.slot(&other)];
        assert_eq!(lost(&mut slots[2..]), [false; 2], "places come back");
    }
}
