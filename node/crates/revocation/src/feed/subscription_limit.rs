//! Limits the number of open feeds, for each client and in total.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use exequatur_platform::sync::lock;
use exequatur_policy::client::ClientId;
use prometheus_client::metrics::gauge::Gauge;

/// The maximum number of feeds of one client: one for each process of a service of ordinary size.
pub const FEEDS_A_CLIENT_MAX: usize = 32;
/// The maximum number of feeds in total. Each one takes a connection and about 20 KiB.
pub const FEEDS_MAX: usize = 512;

/// The maximum number of feeds is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many feeds of revocations are open")]
pub struct TooManyFeeds;

/// The number of open feeds of each client.
#[derive(Clone)]
pub(super) struct Slots {
    open: Arc<Mutex<BTreeMap<ClientId, usize>>>,
    gauge: Gauge,
}

/// A slot among the open feeds, which is released when dropped.
pub(super) struct Slot {
    slots: Slots,
    client: ClientId,
}

impl Slots {
    pub(super) fn new(gauge: Gauge) -> Self {
        Self { open: Arc::default(), gauge }
    }

    pub(super) fn take(&self, client: &ClientId) -> Result<Slot, TooManyFeeds> {
        let mut open = lock(&self.open);
        let all = open.values().sum::<usize>();
        let own = open.get(client).copied().unwrap_or_default();
        if all >= FEEDS_MAX || own >= FEEDS_A_CLIENT_MAX {
            return Err(TooManyFeeds);
        }
        open.insert(client.clone(), own + 1);
        self.gauge.inc();
        Ok(Slot { slots: self.clone(), client: client.clone() })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = lock(&self.slots.open);
        if let Some(own) = open.get_mut(&self.client) {
            *own -= 1;
            if *own == 0 {
                open.remove(&self.client);
            }
        }
        self.slots.gauge.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_are_limited_and_released() {
        let slots = Slots::new(Gauge::default());
        let client = |number: usize| ClientId::new(&format!("client-{number}"));
        let mut held: Vec<Slot> =
            (0..FEEDS_A_CLIENT_MAX).map(|_| slots.take(&client(0)).unwrap()).collect();
        assert!(slots.take(&client(0)).is_err());
        held.pop();
        held.push(slots.take(&client(0)).unwrap());
        for number in 1..FEEDS_MAX / FEEDS_A_CLIENT_MAX {
            held.extend((0..FEEDS_A_CLIENT_MAX).map(|_| slots.take(&client(number)).unwrap()));
        }
        assert!(slots.take(&client(FEEDS_MAX)).is_err());
        assert_eq!(slots.gauge.get(), i64::try_from(FEEDS_MAX).unwrap());
        drop(held);
        assert_eq!(slots.gauge.get(), 0);
        assert!(lock(&slots.open).is_empty());
    }
}
