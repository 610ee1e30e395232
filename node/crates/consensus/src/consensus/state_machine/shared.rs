//! Shares the newest applied state of the ledger with the rest of the node.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use exequatur_core::{
    fixed::Digest,
    region::RegionNumber,
    time::{Moment, UnixTime},
};
use exequatur_ledger::{
    DatabaseClock, Ledger, LogId, Membership, Revoke, clocks_agree, revocation::PendingRevocations,
};
use exequatur_platform::{failpoint, sync::lock};
use tokio::sync::watch;

use super::recent::RecentDigests;

/// The polling interval for readers that are not urgent. A busy ledger changes thousands of times
/// per second, and a notification for each change would cost more than applying it.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A published state of the ledger.
#[derive(Clone, Debug)]
pub struct LedgerView {
    /// The ledger.
    pub ledger: Ledger,
    /// The last entry that it contains.
    pub applied: Option<LogId>,
    /// The last applied membership.
    pub membership: Membership,
    /// The log entry of that membership.
    pub membership_at: Option<LogId>,
    /// Revocations that may be in force although this node has not applied them.
    pub overlay: Overlay,
}

impl LedgerView {
    /// Returns the state before the first entry.
    pub(super) fn empty(genesis: Digest) -> Self {
        Self {
            ledger: Ledger::new(genesis),
            applied: None,
            membership: Membership::default(),
            membership_at: None,
            overlay: Overlay::default(),
        }
    }
}

/// Revocations in entries that were on this node's disk at its start, but may not be committed. The
/// node may have applied and acknowledged them before the restart, so it must enforce them even if
/// it cannot reach the other nodes. Each one remains in force until the node has applied an entry
/// with its index.
#[derive(Clone, Debug, Default)]
pub struct Overlay {
    revocations: Arc<[(u64, Revoke)]>,
    pending: Arc<PendingRevocations>,
}

impl Overlay {
    pub(super) fn new(revocations: Vec<(u64, Revoke)>) -> Self {
        let pending = revocations.iter().map(|(_, revoke)| *revoke).collect();
        Self { revocations: revocations.into(), pending: Arc::new(pending) }
    }

    /// Returns the revocations.
    pub fn revocations(&self) -> impl Iterator<Item = &Revoke> {
        self.revocations.iter().map(|(_, revoke)| revoke)
    }

    /// Returns the revocations in a form that can be checked against tokens.
    #[must_use]
    pub fn pending(&self) -> Arc<PendingRevocations> {
        Arc::clone(&self.pending)
    }

    /// Returns true if there are no revocations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.revocations.is_empty()
    }

    /// Returns the revocations that remain after the entry `applied` was applied.
    pub(super) fn without(&self, applied: u64) -> Self {
        if self.revocations.iter().all(|(index, _)| *index > applied) {
            return self.clone();
        }
        Self::new(self.revocations.iter().filter(|(index, _)| *index > applied).copied().collect())
    }
}

/// The newest state, for any number of readers. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SharedLedger {
    view: Arc<ArcSwap<LedgerView>>,
    recent: Arc<RecentDigests>,
    applied: Arc<watch::Sender<Option<LogId>>>,
    /// True while this node's clock disagrees with that of the region's database.
    clock_apart: Arc<AtomicBool>,
    database_clock: Arc<Mutex<DatabaseClock>>,
}

impl SharedLedger {
    pub(super) fn new(view: LedgerView) -> Self {
        let applied = Arc::new(watch::Sender::new(view.applied));
        Self {
            view: Arc::new(ArcSwap::from_pointee(view)),
            recent: Arc::default(),
            applied,
            clock_apart: Arc::default(),
            database_clock: Arc::default(),
        }
    }

    /// Returns a ledger without any entry.
    #[must_use]
    pub fn empty() -> Self {
        Self::new(LedgerView::empty(exequatur_core::fixed::FixedBytes([0; 32])))
    }

    /// Returns the ledger of the golden federation after each of its four regions has reported a
    /// time.
    #[cfg(any(test, feature = "testing"))]
    #[expect(clippy::unwrap_used, reason = "only tests call it")]
    pub fn with_times(times: [UnixTime; 4]) -> Self {
        use exequatur_core::fixed::FixedBytes;
        use exequatur_ledger::{Batch, Command, Header, Proposal, Tick};
        use exequatur_verify::jose::sha256;

        let golden = include_str!(
            "../../../../../../federation/ledger/testdata/golden/level-1/proposal-Genesis.hex"
        );
        let founding = hex::decode(golden.replace('\n', "")).unwrap();
        let mut ledger = Ledger::new(FixedBytes(sha256(&founding)));
        ledger.apply(0, &Batch::open(&founding).unwrap());
        let nodes: Vec<_> = ledger.members().map(|(node, row)| (node, row.region)).collect();
        for ((node, region), proposed_at) in nodes.into_iter().zip(times) {
            let header = Header { region, node, serial: 0, level: 1, proposed_at };
            let tick = Proposal::unsigned(header, Command::Tick(Tick {})).unwrap();
            ledger.apply(1, &Batch::from_proposal(&tick).unwrap());
        }
        Self::new(LedgerView { ledger, ..LedgerView::empty(FixedBytes([0; 32])) })
    }

    /// Applies commands that need no signature, as a node of `region` has proposed them at a time.
    #[cfg(any(test, feature = "testing"))]
    #[expect(clippy::unwrap_used, reason = "only tests call it")]
    #[must_use]
    pub fn after(
        self,
        region: RegionNumber,
        proposed_at: UnixTime,
        commands: impl IntoIterator<Item = exequatur_ledger::Command>,
    ) -> Self {
        use exequatur_ledger::{Batch, Header, Proposal};

        let mut view = LedgerView::clone(&self.load());
        let (node, _) = view.ledger.members().find(|(_, row)| row.region == region).unwrap();
        let header = Header { region, node, serial: 0, level: view.ledger.level(), proposed_at };
        for command in commands {
            let proposal = Proposal::unsigned(header, command).unwrap();
            view.ledger.apply(2, &Batch::from_proposal(&proposal).unwrap());
        }
        Self::new(view)
    }

    /// Publishes a ledger that a test has built.
    #[cfg(any(test, feature = "testing"))]
    pub fn replace(&self, ledger: Ledger) {
        self.publish(LedgerView { ledger, ..LedgerView::clone(&self.load()) });
    }

    /// Adds a revocation to the published state that may be in force but is not applied.
    #[cfg(any(test, feature = "testing"))]
    pub fn hold(&self, revoke: Revoke) {
        let overlay = Overlay::new(vec![(1, revoke)]);
        self.publish(LedgerView { overlay, ..LedgerView::clone(&self.load()) });
    }

    pub(super) fn publish(&self, view: LedgerView) {
        failpoint!("ledger-not-published", ());
        let applied = view.applied;
        // The state is stored before the notification, so that a woken reader loads at least this
        // state.
        self.view.store(Arc::new(view));
        self.applied.send_replace(applied);
    }

    /// Records the digest after an applied entry, whose state may not be published yet.
    pub(super) fn note(&self, index: u64, digest: Digest) {
        self.recent.note(index, digest);
    }

    /// Returns the ledger's digest after an entry, if the entry is recent.
    pub(crate) fn digest_at(&self, index: u64) -> Option<Digest> {
        self.recent.at(index)
    }

    /// Returns the newest state.
    #[must_use]
    pub fn load(&self) -> Arc<LedgerView> {
        self.view.load_full()
    }

    /// Notes that the region's database has a clock. Call it before the node accepts a proposal.
    pub fn expect_database_clock(&self) {
        *lock(&self.database_clock) = DatabaseClock::Unread;
    }

    /// Returns the clock of the region's database, as of the last comparison.
    pub(crate) fn database_clock(&self) -> DatabaseClock {
        *lock(&self.database_clock)
    }

    /// Compares this node's clock with that of the region's database, which all machines of the
    /// region share. The node's clock showed `before` when it asked for the time `database`, and
    /// `after` when it had the answer. Returns whether both agree.
    pub fn compare_clock(&self, before: Moment, database: UnixTime, after: Moment) -> bool {
        *lock(&self.database_clock) =
            DatabaseClock::Read { time: database, boottime: after.boottime };
        let apart = !clocks_agree(before.unix_time(), database, after.unix_time());
        if self.clock_apart.swap(apart, Ordering::Relaxed) != apart {
            // The conditions for issuing tokens are checked again.
            self.applied.send_modify(|_| {});
        }
        !apart
    }

    /// Returns whether this node's clock agreed with that of the region's database at the last
    /// comparison. Without a database server, there is none, and the result is true.
    #[must_use]
    pub fn agrees_with_database(&self) -> bool {
        !self.clock_apart.load(Ordering::Relaxed)
    }

    /// Returns whether the region's database and [the other regions](Ledger::is_in_step) confirm
    /// `clock`, the time of a node of `region`, which is this node's.
    #[must_use]
    pub fn is_in_step(&self, region: RegionNumber, clock: UnixTime) -> bool {
        self.agrees_with_database() && self.load().ledger.is_in_step(region, clock)
    }

    /// Waits for a newer state than the last one that `seen` has received. Several changes in quick
    /// succession are combined. Never returns if no newer state can follow.
    pub async fn follow(seen: &mut watch::Receiver<Option<LogId>>) {
        tokio::time::sleep(LOOK_EVERY).await;
        if seen.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns a receiver that is notified of every new state after it can be loaded.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }
}
