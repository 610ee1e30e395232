//! Tests of the outbox: rows are saved with their record or not at all, read at a start, and leased
//! by one node at a time.

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{Mode, Revoke, StatusTarget, Target};
use exequatur_store::{
    AppendItem, AppendOutcome, Lease, LeaseRequest, OUTBOX_PAGE, OutboxChanges, OutboxKey,
    OutboxMoment, OutboxQuery, OutboxRow, OutboxState, Store, StoredRow,
};
use exequatur_verify::status_list::ListId;

use super::fixture::{Fixture, MAC, append, at, item, once, replayed};

const HERE: u64 = u64::MAX - 1;
const THERE: u64 = 7;

pub(crate) fn key(receipt: u8, position: u32) -> OutboxKey {
    OutboxKey { receipt: [receipt; 16], position }
}

fn revoke(index: u32, expires_at: u64) -> Revoke {
    Revoke {
        owner: RegionNumber::new(1).unwrap(),
        target: Target::Status(StatusTarget { list: ListId::new(5), index }),
        mode: Mode::Cutoff,
        expires_at: at(expires_at),
    }
}

/// Returns a row that this node leases until second 100, and that expires at second 9,000.
pub(crate) fn row(key: OutboxKey) -> OutboxRow {
    row_until(key, 9_000)
}

fn row_until(key: OutboxKey, expires_at: u64) -> OutboxRow {
    let revoke = revoke(key.position, expires_at);
    let lease = Lease { holder: HERE, until: at(100) };
    OutboxRow { mac: MAC, ..OutboxRow::new(key, revoke, at(50), lease) }
}

pub(crate) fn leaving(n: u32, rows: impl IntoIterator<Item = OutboxRow>) -> AppendItem {
    AppendItem { outbox: rows.into_iter().collect(), ..item(n) }
}

pub(super) const fn outstanding(now: u64) -> OutboxQuery {
    OutboxQuery { after: None, beyond: None, now: at(now) }
}

async fn read(store: &dyn Store, which: OutboxQuery) -> Vec<(OutboxKey, OutboxState)> {
    let rows = store.outbox(which).await.unwrap();
    rows.into_iter().map(|row| (row.key, row.state)).collect()
}

pub(super) async fn claim(store: &dyn Store, holder: u64, now: u64) -> Vec<OutboxKey> {
    let lease = Lease { holder, until: at(now + 10) };
    let claimed =
        store.lease_outbox(LeaseRequest { lease, now: at(now), limit: 100 }).await.unwrap();
    assert!(claimed.iter().all(|row| row.holder == holder));
    let mut keys: Vec<OutboxKey> = claimed.into_iter().map(|row| row.key).collect();
    keys.sort_unstable();
    keys
}

pub(super) async fn a_row_is_saved_with_its_record_or_not_at_all(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![once(0, &[1])]).await;
    let mut lost = once(1, &[1]);
    lost.outbox = vec![row(key(1, 0))];
    let batch = vec![lost, leaving(2, [row(key(2, 0)), row(key(2, 1))])];
    let outcomes = append(&*store, batch).await;
    assert_eq!(outcomes, [replayed(1), AppendOutcome::Saved { seq: 1 }]);
    let expected = |position| StoredRow {
        key: key(2, position),
        revoke: revoke(position, 9_000),
        mac: MAC,
        state: OutboxState::Pending,
        holder: HERE,
    };
    assert_eq!(store.outbox(outstanding(0)).await.unwrap(), [expected(0), expected(1)]);
}

/// Returns the rows that changed since a moment, and the moment up to which they are complete.
pub(crate) async fn changes(
    store: &dyn Store,
    since: Option<&OutboxMoment>,
) -> (Vec<(OutboxKey, OutboxState)>, OutboxMoment) {
    let OutboxChanges { rows, until } = store.outbox_changes(since.cloned()).await.unwrap();
    let mut rows: Vec<_> = rows.into_iter().map(|row| (row.key, row.state)).collect();
    rows.sort_unstable_by_key(|(key, _)| *key);
    (rows, until)
}

pub(super) async fn only_changed_rows_are_reread(fixture: &Fixture) {
    let store = fixture.created().await;
    let many = OUTBOX_PAGE + 100;
    let (none, start) = changes(&*store, None).await;
    assert!(none.is_empty());
    append(&*store, vec![leaving(0, (0..many).map(|n| row(key(3, n))))]).await;
    let (all, first) = changes(&*store, Some(&start)).await;
    assert_eq!(all, (0..many).map(|n| (key(3, n), OutboxState::Pending)).collect::<Vec<_>>());
    // However many rows are waiting, nothing is read while nothing changes. A lease is no change.
    assert_eq!(claim(&*store, THERE, 500).await.len(), 100);
    let (none, second) = changes(&*store, Some(&first)).await;
    assert!(none.is_empty());
    let committed = OutboxState::Committed { index: 7 };
    store.settle_outbox(vec![(key(3, 5), committed)]).await.unwrap();
    append(&*store, vec![leaving(1, [row(key(4, 0))])]).await;
    let some = [(key(3, 5), committed), (key(4, 0), OutboxState::Pending)];
    for since in [&first, &second] {
        assert_eq!(changes(&*store, Some(since)).await.0, some);
    }
    let (_, third) = changes(&*store, Some(&second)).await;
    // Deleting the newest rows does not hide later ones.
    store.purge(at(9_001)).await.unwrap();
    store.reopen_outbox(1, 0).await.unwrap();
    append(&*store, vec![leaving(2, [row_until(key(5, 0), 9_999)])]).await;
    assert_eq!(changes(&*store, Some(&third)).await.0, [(key(5, 0), OutboxState::Pending)]);
}

pub(super) async fn a_reopened_row_counts_as_changed(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![leaving(0, [row(key(1, 0)), row(key(1, 1))])]).await;
    let settled = [5, 9].map(|index| OutboxState::Committed { index });
    let rows = vec![(key(1, 0), settled[0]), (key(1, 1), settled[1])];
    store.settle_outbox(rows).await.unwrap();
    let (_, since) = changes(&*store, None).await;
    store.reopen_outbox(1, 5).await.unwrap();
    assert_eq!(changes(&*store, Some(&since)).await.0, [(key(1, 1), OutboxState::Pending)]);
    // Another node of the region follows into the same epoch after the row was decided again.
    let again = OutboxState::Committed { index: 12 };
    store.settle_outbox(vec![(key(1, 1), again)]).await.unwrap();
    store.reopen_outbox(1, 5).await.unwrap();
    assert_eq!(changes(&*store, Some(&since)).await.0, [(key(1, 1), again)]);
    assert_eq!(store.reopen_outbox(2, 11).await.unwrap(), 2);
    assert_eq!(store.reopen_outbox(1, 0).await.unwrap(), 2, "a later epoch has begun");
    assert_eq!(changes(&*store, Some(&since)).await.0, [(key(1, 1), OutboxState::Pending)]);
}

pub(super) async fn reopened_rows_are_leased_in_the_order_of_their_creation(fixture: &Fixture) {
    let store = fixture.created().await;
    // The clock was ahead when the last row was created.
    let made = [(1, 70), (2, 60), (3, 9_000)];
    let rows = made.map(|(n, second)| OutboxRow { created_at: at(second), ..row(key(n, 0)) });
    append(&*store, vec![leaving(0, rows)]).await;
    let committed = OutboxState::Committed { index: 5 };
    store.settle_outbox(made.map(|(n, _)| (key(n, 0), committed)).to_vec()).await.unwrap();
    store.reopen_outbox(1, 0).await.unwrap();
    for expected in [2, 1, 3] {
        let lease = Lease { holder: HERE, until: at(510) };
        let claimed =
            store.lease_outbox(LeaseRequest { lease, now: at(500), limit: 1 }).await.unwrap();
        assert_eq!(claimed.iter().map(|row| row.key).collect::<Vec<_>>(), [key(expected, 0)]);
    }
}

pub(super) async fn rows_survive_reopening_and_are_read_page_by_page(fixture: &Fixture) {
    let store = fixture.created().await;
    let many = OUTBOX_PAGE + 100;
    append(&*store, vec![leaving(0, (0..many).map(|n| row(key(3, n))))]).await;
    store.close().await;
    drop(store);
    let store = fixture.open().await.unwrap();
    let mut which = outstanding(0);
    let mut seen = Vec::new();
    loop {
        let page = store.outbox(which).await.unwrap();
        let Some(last) = page.last() else { break };
        which.after = Some(last.key);
        seen.extend(page.iter().map(|row| row.key.position));
    }
    assert_eq!(seen, (0..many).collect::<Vec<_>>());
}

pub(super) async fn decided_rows_are_final_and_filtered_by_query(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![leaving(0, (0..4).map(|n| row(key(n, 0))))]).await;
    let settled = vec![
        (key(0, 0), OutboxState::Committed { index: 7 }),
        (key(1, 0), OutboxState::Committed { index: 8 }),
        (key(2, 0), OutboxState::Rejected { index: 9 }),
        (key(9, 9), OutboxState::Committed { index: 1 }),
    ];
    store.settle_outbox(settled).await.unwrap();
    // A second decision about the same row changes nothing.
    let late = vec![
        (key(0, 0), OutboxState::Rejected { index: 30 }),
        (key(2, 0), OutboxState::Committed { index: 30 }),
    ];
    store.settle_outbox(late).await.unwrap();
    let open = [(key(2, 0), OutboxState::Rejected { index: 9 }), (key(3, 0), OutboxState::Pending)];
    assert_eq!(read(&*store, outstanding(0)).await, open);
    let beyond = |index| OutboxQuery { beyond: Some(index), ..outstanding(0) };
    assert_eq!(read(&*store, beyond(8)).await, open);
    let rows = read(&*store, beyond(7)).await;
    assert_eq!(rows[0], (key(1, 0), OutboxState::Committed { index: 8 }));
    assert_eq!(rows[1..], open);
    assert_eq!(claim(&*store, HERE, 500).await, [key(3, 0)], "only what is pending is sent");
    // If the federation has lost its entries after 7, the rows that they decided are sent again.
    store.reopen_outbox(1, 7).await.unwrap();
    let again = [1, 2, 3].map(|n| key(n, 0));
    assert_eq!(read(&*store, outstanding(0)).await, again.map(|key| (key, OutboxState::Pending)));
    assert_eq!(claim(&*store, HERE, 600).await, again);
}

pub(super) async fn one_node_at_a_time_sends_a_row(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![leaving(0, (0..3).map(|n| row(key(n, 0))))]).await;
    let all = [key(0, 0), key(1, 0), key(2, 0)];
    // The lease of this node ends with second 100.
    assert!(claim(&*store, THERE, 100).await.is_empty());
    assert!(claim(&*store, HERE, 100).await.is_empty());
    assert_eq!(claim(&*store, THERE, 101).await, all, "of a node that is gone");
    assert!(claim(&*store, HERE, 101).await.is_empty());
    let lease = Lease { holder: HERE, until: at(500) };
    let few = LeaseRequest { lease, now: at(200), limit: 2 };
    assert_eq!(store.lease_outbox(few).await.unwrap().len(), 2);
}

pub(super) async fn fast_clock_cannot_hold_a_lease(fixture: &Fixture) {
    let store = fixture.created().await;
    let until = |second| Lease { holder: HERE, until: at(second) };
    let rows = [(1, 3_600), (2, 171), (3, 170)];
    let rows = rows.map(|(n, second)| OutboxRow { lease: until(second), ..row(key(n, 0)) });
    append(&*store, vec![leaving(0, rows)]).await;
    // A new lease ends with second 110.
    assert_eq!(claim(&*store, THERE, 100).await, [key(1, 0), key(2, 0)]);
}

pub(super) async fn concurrent_claims_give_each_row_one_owner(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![leaving(0, (0..40).map(|n| row(key(5, n))))]).await;
    let mut running = tokio::task::JoinSet::new();
    for holder in 0..8 {
        let store = store.clone();
        running.spawn(async move { claim(&*store, holder, 200).await });
    }
    let mut claimed: Vec<OutboxKey> = running.join_all().await.concat();
    claimed.sort_unstable();
    // A row that was locked by another claim is left for later, and never claimed twice.
    claimed.extend(claim(&*store, 99, 200).await);
    claimed.sort_unstable();
    assert_eq!(claimed, (0..40).map(|n| key(5, n)).collect::<Vec<_>>());
}

pub(super) async fn expired_row_is_hidden_but_sent_until_deleted(fixture: &Fixture) {
    let store = fixture.created().await;
    let rows = [row_until(key(1, 0), 500), row_until(key(2, 0), 600)];
    append(&*store, vec![leaving(0, rows)]).await;
    assert_eq!(read(&*store, outstanding(500)).await.len(), 2);
    assert_eq!(store.purge(at(500)).await.unwrap().outbox, 0);
    assert_eq!(read(&*store, outstanding(501)).await, [(key(2, 0), OutboxState::Pending)]);
    // An expired row is still sent, because this machine's clock may be wrong and the federation
    // decides.
    assert_eq!(claim(&*store, HERE, 501).await, [key(1, 0), key(2, 0)]);
    assert_eq!(store.purge(at(501)).await.unwrap().outbox, 1);
    assert_eq!(read(&*store, outstanding(0)).await, [(key(2, 0), OutboxState::Pending)]);
}
