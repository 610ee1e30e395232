//! Tests the periodic work with a real database.

use exequatur_audit::{Salts, seal};
use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::region::RegionNumber;
use exequatur_issuance::audit::faulty::FaultyStore;
use exequatur_ledger::{Command, Tick};
use exequatur_platform::clock::Clock;
use exequatur_store::{AppendItem, AppendOutcome, ReplayEntry};
use tempfile::TempDir;

use super::*;
use crate::own_lists::EarlierLists;

const NOW: UnixTime = UnixTime::from_seconds(1_800_000_000);
const YEAR_2100: UnixTime = UnixTime::from_seconds(4_102_444_800);

/// A wall clock that stands still.
struct StoppedClock(UnixTime);

impl Clock for StoppedClock {
    fn now(&self) -> UnixTime {
        self.0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

async fn upkeep_of(ledger: SharedLedger, wall: UnixTime) -> (Upkeep, TempDir) {
    let seams = Seams::with_clock(Arc::new(StoppedClock(wall)));
    let store: Arc<dyn Store> = FaultyStore::new().await;
    let directory = tempfile::tempdir().unwrap();
    let list = draw_list(store.as_ref(), directory.path().to_owned(), &seams).await.unwrap();
    let upkeep = Upkeep {
        revocations: Arc::new(SharedView::new(RegionNumber::FIRST, ledger)),
        indexes: Arc::new(StatusIndexes::new(&list, Arc::clone(&seams.entropy))),
        store,
        seams,
        directory: directory.path().to_owned(),
    };
    (upkeep, directory)
}

/// Returns a record with personal data, and a replay entry that expires when it is recorded.
fn item(number: u8, at: UnixTime) -> AppendItem {
    let salts = Salts { record: [number; 32], personal: [number; 32] };
    AppendItem {
        record: Some(seal(b"{}".to_vec(), Some(b"ada".to_vec()), &salts)),
        recorded_at: at,
        replays: vec![ReplayEntry { key: [number; 32], expires_at: at }],
        ..AppendItem::default()
    }
}

async fn append(store: &dyn Store, batch: Vec<AppendItem>) -> Vec<AppendOutcome> {
    let base = store.audit_tail().await.unwrap();
    store.append(&base, batch).await.unwrap().outcomes
}

/// Returns true if the replay entry of an item exists, and saves it otherwise.
async fn is_replayed(store: &dyn Store, number: u8) -> bool {
    let again = AppendItem { record: None, ..item(number, NOW) };
    append(store, vec![again]).await == [AppendOutcome::Replayed { key: [number; 32] }]
}

#[tokio::test]
async fn deletion_waits_for_local_and_common_time() {
    // Each case has the times of four regions, the resulting replicated time, and the node's clock.
    let lying_leader = ([YEAR_2100, NOW, YEAR_2100, YEAR_2100], YEAR_2100, NOW);
    let fast_clock = ([NOW; 4], NOW, YEAR_2100);
    for (times, common, wall) in [lying_leader, fast_clock] {
        // The region's own true report follows, and replicated time does not go back with it.
        let report = [Command::Tick(Tick {})];
        let ledger = SharedLedger::with_times(times).after(RegionNumber::FIRST, NOW, report);
        assert_eq!(ledger.load().ledger.time(), common);
        assert!(ledger.is_in_step(RegionNumber::FIRST, wall), "nothing would be deleted");
        let (upkeep, _directory) = upkeep_of(ledger, wall).await;
        let database = Arc::clone(&upkeep.store);
        let store = database.as_ref();
        append(store, vec![item(0, UnixTime::from_seconds(1)), item(1, NOW)]).await;
        let old_item_deleted = async {
            while is_replayed(store, 0).await {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            is_replayed(store, 1).await
        };
        let kept = tokio::select! {
            () = Box::pin(upkeep.purge_store()) => panic!("the periodic work has ended"),
            kept = old_item_deleted => kept,
        };
        assert!(kept, "replicated time {common}, own clock {wall}");
    }
}

#[tokio::test]
async fn a_later_list_is_restored_after_its_loss() {
    let (upkeep, directory) = upkeep_of(SharedLedger::with_times([NOW; 4]), NOW).await;
    upkeep.indexes.retire(|_| true);
    upkeep.provide_list().await;
    let used = upkeep.indexes.reserve().unwrap().reference().list;

    let noted = EarlierLists::read(directory.path()).unwrap();
    let empty = FaultyStore::new().await;
    assert!(!noted.restore(upkeep.store.as_ref(), NOW).await.unwrap());
    assert!(noted.restore(empty.as_ref(), NOW).await.unwrap());
    let restored = empty.status_lists(NOW).await.unwrap();
    assert!(restored.len() == 2 && restored.iter().any(|list| list.list_id == used.bits()));
}
