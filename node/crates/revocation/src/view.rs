//! The node's current revocation view: combines the ledger's revocations with local ones that are
//! not in the ledger yet. Reads take no lock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use arc_swap::ArcSwap;
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{region::RegionNumber, time::UnixTime};
use exequatur_exchange::revocation::{Present, past};
use exequatur_ledger::{
    KeyThumbprint, LedgerPosition, Revoke,
    revocation::{PendingRevocations, Revocation, RevocationView},
};
use exequatur_platform::{failpoint, sync::lock};
use exequatur_store::OutboxKey;
use tokio::sync::watch;

/// The revocation view that decides this node's requests.
#[derive(Debug)]
pub struct SharedView {
    /// The node's region.
    own: RegionNumber,
    ledger: SharedLedger,
    local: ArcSwap<PendingRevocations>,
    /// The rows of the outbox whose revocations are in `local`.
    tracked: Mutex<BTreeMap<OutboxKey, PendingRow>>,
    /// Counts the changes of `local`.
    changed: watch::Sender<u64>,
}

#[derive(Clone, Copy, Debug)]
struct PendingRow {
    revoke: Revoke,
    refused: bool,
}

impl SharedView {
    /// Creates the view of a node of region `own`, without local revocations.
    #[must_use]
    pub fn new(own: RegionNumber, ledger: SharedLedger) -> Self {
        Self {
            own,
            ledger,
            local: ArcSwap::default(),
            tracked: Mutex::default(),
            changed: watch::Sender::default(),
        }
    }

    /// Returns the current view.
    #[must_use]
    pub fn current(&self) -> RevocationView {
        // INVARIANT: read the local revocations before the ledger, because a local one is removed
        // after the ledger contains it. In the reverse order, a revocation could be in neither.
        let local = self.local.load_full();
        failpoint!("agreed-ignored", RevocationView::alone(Arc::clone(&local)));
        let view = self.ledger.load();
        RevocationView::combine(self.own, &view.ledger, view.overlay.pending(), local)
    }

    /// Returns the node's region.
    pub(super) const fn own(&self) -> RegionNumber {
        self.own
    }

    /// Returns the ledger.
    #[must_use]
    pub const fn ledger(&self) -> &SharedLedger {
        &self.ledger
    }

    /// Returns the revoked keys of this region.
    #[must_use]
    pub fn revoked_keys(&self) -> BTreeSet<KeyThumbprint> {
        self.ledger.load().ledger.revoked_keys(self.own).collect()
    }

    /// Returns a signal for changes of the local revocations. It fires once a change can be read.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Marks tokens of this region as revoked, because they were revoked indirectly.
    pub fn mark(&self, tokens: impl IntoIterator<Item = Revocation>) {
        self.change(|pending, _| tokens.into_iter().for_each(|token| pending.add_token(token)));
    }

    /// Adds the revocations of outbox rows to the view, as pending ones. Rows that were added
    /// before remain unchanged.
    pub fn hold(&self, rows: impl IntoIterator<Item = (OutboxKey, Revoke)>) {
        failpoint!("mark-not-made", ());
        let mut tracked = lock(&self.tracked);
        let fresh: Vec<(OutboxKey, Revoke)> =
            rows.into_iter().filter(|(key, _)| !tracked.contains_key(key)).collect();
        if fresh.is_empty() {
            return;
        }
        let mut next = PendingRevocations::clone(&self.local.load());
        for (key, revoke) in fresh {
            next.add(&revoke);
            tracked.insert(key, PendingRow { revoke, refused: false });
        }
        self.put(next);
    }

    /// Removes the revocations of rows that this node has applied from the ledger.
    pub fn release(&self, rows: impl IntoIterator<Item = OutboxKey>) {
        self.change(|pending, tracked| {
            for key in rows {
                // The ledger never gets a refused revocation, so that one stays in force here until
                // it expires.
                if let Some(PendingRow { revoke, refused: false }) = tracked.remove(&key) {
                    pending.settle(&revoke);
                }
            }
        });
    }

    /// Keeps the revocation of a row that the federation refused, for tokens that were issued
    /// before `at`.
    pub fn refuse(&self, key: OutboxKey, at: LedgerPosition) {
        self.change(|pending, tracked| {
            if let Some(row) = tracked.get_mut(&key)
                && !row.refused
            {
                row.refused = true;
                pending.refuse(&row.revoke, at);
            }
        });
    }

    /// Returns whether the view contains the revocation of a row.
    #[must_use]
    pub fn holds(&self, key: &OutboxKey) -> bool {
        lock(&self.tracked).contains_key(key)
    }

    /// Returns a time that has certainly passed, even if `clock` is wrong.
    #[must_use]
    pub fn past(&self, clock: UnixTime) -> UnixTime {
        failpoint!("past-by-own-clock", clock);
        let common = self.ledger.load().ledger.time();
        failpoint!("past-by-common-time", common);
        past(common, clock)
    }

    /// Returns the time before which expired rows may be deleted permanently, or `None` while
    /// `clock` is not confirmed, because replicated time may then be wrong.
    #[must_use]
    pub fn deletable_before(&self, clock: UnixTime) -> Option<UnixTime> {
        self.ledger.is_in_step(self.own, clock).then(|| self.past(clock))
    }

    /// Returns the current time for revocations that end everything before them. `clock` is this
    /// machine's time, and `age` the age of the view.
    #[must_use]
    pub fn present(&self, age: Option<Duration>, clock: UnixTime) -> Present {
        let view = self.ledger.load();
        // The replicated time of an only node is its own last report, which is old after a pause.
        let age = age.filter(|_| view.ledger.members().nth(1).is_some());
        // Replicated time may stand still while a region is silent, and would end too few logins.
        Present::new(view.ledger.upper_time(), age, clock)
    }

    /// Removes revocations that have expired by `now`.
    pub fn purge(&self, now: UnixTime) {
        self.change(|pending, tracked| {
            tracked.retain(|_, row| row.revoke.expires_at >= now);
            pending.purge(now);
        });
    }

    fn change(
        &self,
        change: impl FnOnce(&mut PendingRevocations, &mut BTreeMap<OutboxKey, PendingRow>),
    ) {
        // The lock only orders writers. If one of them panics, the last complete value remains.
        let mut tracked = lock(&self.tracked);
        let mut next = PendingRevocations::clone(&self.local.load());
        change(&mut next, &mut tracked);
        self.put(next);
    }

    fn put(&self, next: PendingRevocations) {
        self.local.store(Arc::new(next));
        // The signal follows the store, so that a task that wakes reads the new value.
        self.changed.send_modify(|changes| *changes = changes.wrapping_add(1));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;
    const YEAR_2100: u64 = 4_102_444_800;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::from_seconds(seconds)
    }

    /// Returns the view of region 1 without local revocations.
    pub(crate) fn view_of(ledger: &SharedLedger) -> Arc<SharedView> {
        Arc::new(SharedView::new(RegionNumber::FIRST, ledger.clone()))
    }

    /// Returns the view of region 1 after each region has reported a time.
    fn view_after(times: [u64; 4]) -> Arc<SharedView> {
        view_of(&SharedLedger::with_times(times.map(at)))
    }

    #[test]
    fn wrong_leader_time_causes_no_deletion() {
        let view = view_after([YEAR_2100; 4]);
        assert_eq!(view.ledger().load().ledger.time(), at(YEAR_2100));
        assert_eq!(view.deletable_before(at(NOW + 10)), None);
        assert_eq!(view.past(at(NOW + 10)), at(NOW + 10 - 600));
    }

    #[test]
    fn cut_off_time_follows_regions_that_report_time() {
        let hour = 3_600;
        let view = view_after([NOW + hour, NOW + hour, NOW, NOW]);
        assert_eq!(view.ledger().load().ledger.time(), at(NOW));
        assert_eq!(
            view.present(Some(Duration::ZERO), at(NOW + hour + 5)),
            at(NOW + hour + 5).into()
        );
    }

    #[test]
    fn sole_node_cut_off_uses_its_own_clock() {
        let view = view_of(&SharedLedger::empty());
        assert_eq!(view.present(Some(Duration::ZERO), at(NOW)), at(NOW).into());
    }

    #[test]
    fn deletion_needs_both_clocks_to_have_passed() {
        let view = view_after([NOW + 10; 4]);
        for clock in [NOW + 12, YEAR_2100] {
            assert_eq!(view.deletable_before(at(clock)), Some(at(NOW + 10 - 600)), "{clock}");
        }
    }
}
