//! Tests of purging and erasing, and of the data that a node reads at its start.

use exequatur_core::{
    fixed::{FixedBytes, List},
    region::{RegionId, RegionNumber},
};
use exequatur_ledger::{
    login_key,
    trailer::{
        Ancestor, ClientReference, SessionDigest, SubjectDigest, TRAILER_BYTES, Trailer,
        reference_key,
    },
};
use exequatur_store::{
    AppendItem, AppendOutcome, ISSUED_PAGE, IssuedToken, OpenMode, PurgeCounts, ReplayEntry,
    StatusList, StoredRegistration, create, open, registered,
};
use exequatur_verify::status_list::{ListId, StatusReference};

use super::fixture::{
    Fixture, MAC, PERSON, append, at, binding, erase_before, indexes_found, issuing, item, once,
    replayed, stored, storing,
};

pub(super) async fn living_tokens_are_read_in_order_until_they_expire(fixture: &Fixture) {
    let store = fixture.created().await;
    let token = |n: u32| IssuedToken {
        list_id: u64::MAX - u64::from(n % 3),
        index: n,
        expires_at: at(500 + u64::from(n / 100)),
        trailer: [u8::try_from(n % 251).unwrap(); TRAILER_BYTES],
        kid: n.is_multiple_of(3).then_some([7; 32]),
        abroad: n.is_multiple_of(2),
        mac: MAC,
    };
    let count = ISSUED_PAGE + 10;
    let issuing = |n: u32| AppendItem { issued: Some(token(n)), ..item(n) };
    let batch: Vec<AppendItem> = (0..count).map(issuing).collect();
    append(&*store, batch).await;
    let mut read = Vec::new();
    loop {
        let page = store.issued(read.last().copied(), at(501)).await.unwrap();
        if page.is_empty() {
            break;
        }
        assert!(page.len() <= ISSUED_PAGE as usize);
        read.extend(page);
    }
    let mut expected: Vec<IssuedToken> = (100..count).map(token).collect();
    expected.sort_by_key(|t| (t.expires_at, t.list_id, t.index));
    assert!(read == expected, "{} of {}", read.len(), expected.len());
    let gone = store.purge(at(502)).await.unwrap().issued;
    assert_eq!(gone, 200);
    assert_eq!(store.issued(None, at(0)).await.unwrap()[0].expires_at, at(502));
}

/// The person and the session of a token, and the token from which it was derived, may each be
/// revoked.
pub(super) async fn a_token_is_found_by_each_of_its_search_keys(fixture: &Fixture) {
    let store = fixture.created().await;
    let region = RegionNumber::new(1).unwrap();
    let reference = |index| StatusReference { list: ListId::new(u64::MAX), index };
    let of = |subject: u8, session: u8, ancestors: &[u32]| {
        let client = ClientReference::default();
        let ancestor = |index: &u32| Ancestor { region, status: reference(*index), client };
        Trailer {
            home: Some(region),
            subject: Some(SubjectDigest::from_fixed(FixedBytes([subject; 16]))),
            session: Some(SessionDigest::from_fixed(FixedBytes([session; 16]))),
            ancestors: List::new(ancestors.iter().map(ancestor).collect()).unwrap(),
            ..Trailer::default()
        }
    };
    let token = |index: u32, trailer: &Trailer| IssuedToken {
        list_id: 9,
        index,
        expires_at: at(500 + u64::from(index)),
        trailer: trailer.to_bytes(),
        kid: None,
        abroad: index == 2,
        mac: MAC,
    };
    let tokens = [
        token(1, &of(1, 11, &[])),
        token(2, &of(1, 12, &[5, 6])),
        token(3, &of(2, 13, &[6])),
        token(4, &Trailer::default()),
    ];
    let issuing = |token: &IssuedToken| AppendItem { issued: Some(*token), ..item(token.index) };
    append(&*store, tokens.iter().map(issuing).collect()).await;
    let found = async |keys: &[u64]| {
        let found = store.issued_with(keys.to_vec(), None, at(0)).await.unwrap();
        assert!(found.iter().all(|found| tokens.contains(found)));
        found.iter().map(|token| token.index).collect::<Vec<_>>()
    };
    let login = |byte| login_key(&FixedBytes([byte; 16]));
    for (keys, expected) in [
        (vec![], vec![]),
        (vec![login(1)], vec![1, 2]),
        (vec![login(13)], vec![3]),
        (vec![reference_key(reference(5))], vec![2]),
        (vec![reference_key(reference(6)), login(1), login(12)], vec![1, 2, 3]),
        (vec![login(3), reference_key(reference(7))], vec![]),
    ] {
        assert_eq!(found(&keys).await, expected, "{keys:?}");
    }
    let many: Vec<u64> = (1_000..2_000).chain([login(2)]).collect();
    assert_eq!(found(&many).await, [3]);
    let rest = store.issued_with(vec![login(1)], Some(tokens[0]), at(0)).await.unwrap();
    assert_eq!(rest, tokens[1..2]);
    let alive = store.issued_with(vec![login(1), login(2)], None, at(502)).await.unwrap();
    assert_eq!(alive, tokens[1..3]);
    assert_eq!(store.purge(at(503)).await.unwrap().issued, 2);
    assert_eq!(found(&[login(1), login(2)]).await, [3]);
}

pub(super) async fn a_token_is_found_after_a_restart_and_by_a_reader(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![issuing(1)]).await;
    store.close().await;
    drop(store);
    let store = fixture.open().await.unwrap();
    let reader = fixture.reader().await;
    append(&*store, vec![issuing(2)]).await;
    assert_eq!(indexes_found(&*store).await, [1, 2]);
    assert_eq!(indexes_found(&*reader).await, [1, 2]);
}

pub(super) async fn tokens_are_found_in_more_segments_than_one_statement_reads(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![item(0)]).await;
    append(&*store, vec![issuing(1)]).await;
    fixture.execute("UPDATE audit_segment SET first_seq = 5000 WHERE first_seq = 1").await;
    let copy = "WITH RECURSIVE number (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM number \
         WHERE n < 4999) INSERT INTO audit_segment (log, first_seq, records, tip, newest, times, \
         entries) SELECT log, n, 1, tip, newest, times, entries FROM number, audit_segment \
         WHERE first_seq = 0";
    assert_eq!(fixture.execute(copy).await, 4_999);
    fixture.execute("UPDATE audit_log SET size = 5001").await;
    assert_eq!(indexes_found(&*store).await, [1]);
}

pub(super) async fn the_tokens_of_a_busy_service_are_found_page_by_page(fixture: &Fixture) {
    let store = fixture.created().await;
    let count = ISSUED_PAGE + 10;
    append(&*store, (0..count).map(issuing).collect()).await;
    let keys: Vec<u64> = (0..100).chain([login_key(&PERSON)]).collect();
    let mut found: Vec<IssuedToken> = Vec::new();
    let mut all: Vec<IssuedToken> = Vec::new();
    for _ in 0..3 {
        let page = store.issued_with(keys.clone(), found.last().copied(), at(0)).await.unwrap();
        assert!(page.len() <= ISSUED_PAGE as usize);
        found.extend(page);
        all.extend(store.issued(all.last().copied(), at(0)).await.unwrap());
    }
    assert_eq!(found.len(), count as usize);
    assert!(found == all);
}

pub(super) async fn the_entries_of_actors_are_found_across_segments_and_pages(fixture: &Fixture) {
    let store = fixture.created().await;
    let with_actors = |n| {
        let item = issuing(n);
        let actor = |byte| {
            let subject = Some(SubjectDigest::from_fixed(FixedBytes([byte; 16])));
            let trailer = Trailer { subject, ..Trailer::default() }.to_bytes();
            IssuedToken { trailer, ..item.issued.unwrap() }
        };
        AppendItem { acting: vec![actor(0), actor(255)], ..item.clone() }
    };
    // Neither a segment nor a page holds a multiple of three entries.
    let count = ISSUED_PAGE / 3 + 10;
    append(&*store, (0..count).map(with_actors).collect()).await;
    let mut all: Vec<IssuedToken> = Vec::new();
    for _ in 0..3 {
        all.extend(store.issued(all.last().copied(), at(0)).await.unwrap());
    }
    assert_eq!(all.len(), 3 * count as usize);
    let of_actor = store.issued_with(vec![login_key(&FixedBytes([255; 16]))], None, at(0)).await;
    assert_eq!(of_actor.unwrap().len(), count as usize);
}

pub(super) async fn stored_token_is_found_until_expired_or_rolled_back(fixture: &Fixture) {
    let store = fixture.created().await;
    let storing =
        |n: u8| AppendItem { stored_tokens: storing(n).stored_tokens, ..once(n.into(), &[n]) };
    append(&*store, vec![storing(1), storing(2)]).await;
    assert_eq!(stored(&*store, 1, 500).await, Some(vec![1; 40]));
    assert_eq!(stored(&*store, 1, 501).await, None);
    append(&*store, vec![AppendItem { taken_back: vec![[1; 32], [9; 32]], ..item(3) }]).await;
    assert_eq!(stored(&*store, 1, 500).await, None);
    assert_eq!(stored(&*store, 2, 500).await, Some(vec![2; 40]));
    // The single-use value of the deleted item can be used again, the other one cannot.
    let again = append(&*store, vec![storing(1), storing(2)]).await;
    assert_eq!(again, [AppendOutcome::Saved { seq: 3 }, replayed(2)]);
    assert_eq!(store.purge(at(501)).await.unwrap().stored_tokens, 2);
    // More rows than one query reads.
    append(&*store, (3..=90).map(storing).collect()).await;
    let found = store.stored_tokens((0..=99).map(|n| [n; 32]).collect(), at(500)).await.unwrap();
    assert!(found.into_iter().eq((3..=90).map(|n| ([n; 32], vec![n; 40]))));
}

/// A failed request deletes data only if no other request has marked it as in use.
pub(super) async fn spent_value_prevents_rollback(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![storing(1), storing(2)]).await;
    append(&*store, vec![once(3, &[11])]).await;
    let taking_back = |n: u8| {
        let id = [n; 32];
        let mark = n + 10;
        AppendItem { taken_back: vec![id, [mark; 32]], ..once(4, &[mark]) }
    };
    let outcomes = append(&*store, vec![taking_back(1), taking_back(2)]).await;
    assert_eq!(outcomes, [replayed(11), AppendOutcome::Saved { seq: 3 }]);
    assert_eq!(stored(&*store, 1, 500).await, Some(vec![1; 40]));
    assert_eq!(stored(&*store, 2, 500).await, None);
    // The mark of the deleted data is free again.
    assert_eq!(append(&*store, vec![once(5, &[12])]).await, [AppendOutcome::Saved { seq: 4 }]);
}

pub(super) async fn purge_keeps_rows_expiring_this_second(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![once(0, &[1]), storing(1)]).await;
    assert_eq!(store.purge(at(500)).await.unwrap(), PurgeCounts::default());
    assert!(stored(&*store, 1, 500).await.is_some());
    assert_eq!(append(&*store, vec![once(2, &[1])]).await, [replayed(1)]);
    let purged = PurgeCounts { replays: 1, stored_tokens: 1, ..PurgeCounts::default() };
    assert_eq!(store.purge(at(501)).await.unwrap(), purged);
    assert_eq!(stored(&*store, 1, 0).await, None);
    assert_eq!(append(&*store, vec![once(2, &[1])]).await, [AppendOutcome::Saved { seq: 2 }]);
}

pub(super) async fn purge_spans_several_statements(fixture: &Fixture) {
    let store = fixture.created().await;
    let mut one = item(0);
    one.replays = (0_u32..2_500)
        .map(|n| {
            let mut key = [0; 32];
            key[..4].copy_from_slice(&n.to_be_bytes());
            ReplayEntry { key, expires_at: at(u64::from(n % 2) * 1_000) }
        })
        .collect();
    append(&*store, vec![one]).await;
    assert_eq!(store.purge(at(900)).await.unwrap().replays, 1_250);
    assert_eq!(store.purge(at(2_000)).await.unwrap().replays, 1_250);
}

pub(super) async fn erasing_leaves_records_verifiable(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![item(0), item(1)]).await;
    assert_eq!(erase_before(&*store, 1_001).await, 1);
    let page = store.audit_page(0, 10).await.unwrap();
    assert_eq!(page[0].sealed.personal, None);
    assert_eq!(page[0].sealed.leaf, item(0).record.unwrap().leaf);
    assert_eq!(page[0].sealed.verify(), Ok(()));
    assert_eq!(page[1].sealed, item(1).record.unwrap());
}

pub(super) async fn records_are_erased_by_time(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, (0..10).map(item).collect()).await;
    assert_eq!(erase_before(&*store, 1_003).await, 3);
    assert_eq!(erase_before(&*store, 1_003).await, 0);
    let page = store.audit_page(0, 10).await.unwrap();
    let left: Vec<u64> =
        page.iter().filter(|r| r.sealed.personal.is_some()).map(|r| r.seq).collect();
    assert_eq!(left, [3, 4, 5, 6, 7, 8, 9]);
}

pub(super) async fn an_unreadable_personal_column_is_erased_with_its_newest_record(
    fixture: &Fixture,
) {
    let store = fixture.created().await;
    append(&*store, vec![item(0), item(1)]).await;
    append(&*store, vec![item(0)]).await;
    fixture.set_column(0, "personal", b"?").await;
    let left = "SELECT 'row' FROM audit_segment WHERE personal IS NOT NULL";
    assert_eq!(erase_before(&*store, 1_001).await, 1);
    assert_eq!(fixture.texts(left).await.len(), 1);
    erase_before(&*store, 1_002).await;
    assert_eq!(fixture.texts(left).await.len(), 0);
}

pub(super) async fn erasure_by_time_covers_logs_of_removed_nodes(fixture: &Fixture) {
    let store = fixture.created().await;
    append(&*store, vec![item(0), item(1)]).await;
    store.close().await;
    drop(store);
    let next = binding("eu-central", 2);
    create(&fixture.location, &next).await.unwrap();
    let store = open(&fixture.location, &next, OpenMode::Write).await.unwrap();
    append(&*store, vec![item(0), item(1)]).await;
    assert_eq!(erase_before(&*store, 1_001).await, 2);
    assert_eq!(erase_before(&*store, 1_002).await, 2);
}

fn list(list_id: u64, drawn_at: u64) -> StatusList {
    let at = at(drawn_at);
    StatusList {
        list_id,
        log: exequatur_store::LogId(u64::MAX),
        drawn_at: at,
        used_at: at,
        decoy_seed: Some([7; 32]),
        mac: MAC,
    }
}

pub(super) async fn a_removed_node_is_never_registered_again(fixture: &Fixture) {
    let region = RegionId::new("eu-central").unwrap();
    assert!(registered(&fixture.location, &region).await.unwrap().is_empty(), "no database");
    let store = fixture.created().await;
    let registration = |node, document: &[u8]| {
        let document = document.to_vec();
        StoredRegistration { node, document }
    };
    for (node, document) in [(u64::MAX, "first"), (7, "other"), (u64::MAX, "second")] {
        store.register(registration(node, document.as_bytes())).await.unwrap();
    }
    let last = registration(u64::MAX, b"second");
    let other = registration(7, b"other");
    assert_eq!(store.registrations().await.unwrap(), [last, other.clone()]);
    store.register(registration(u64::MAX, b"")).await.unwrap();
    store.register(registration(u64::MAX, b"third")).await.unwrap();
    assert_eq!(store.registrations().await.unwrap(), [registration(u64::MAX, b""), other]);
    let present = registered(&fixture.location, &region).await.unwrap();
    assert_eq!(present, [b"other".to_vec()]);
}

pub(super) async fn a_status_list_id_is_taken_once(fixture: &Fixture) {
    let store = fixture.created().await;
    assert!(store.draw_status_list(list(u64::MAX, 5)).await.unwrap());
    assert!(!store.draw_status_list(list(u64::MAX, 6)).await.unwrap());
    let without = StatusList { decoy_seed: None, ..list(1, 7) };
    assert!(store.draw_status_list(without).await.unwrap());
    assert_eq!(store.status_lists(at(0)).await.unwrap(), [without, list(u64::MAX, 5)]);
}

pub(super) async fn status_list_expiry_follows_its_last_use(fixture: &Fixture) {
    let store = fixture.created().await;
    for drawn in [list(1, 5), list(2, 6)] {
        assert!(store.draw_status_list(drawn).await.unwrap());
    }
    store.use_status_list(1, at(9)).await.unwrap();
    // Another node's clock may be behind.
    store.use_status_list(1, at(8)).await.unwrap();
    // The store ignores a list that was never created.
    store.use_status_list(3, at(9)).await.unwrap();
    let used = StatusList { used_at: at(9), ..list(1, 5) };
    assert_eq!(store.status_lists(at(6)).await.unwrap(), [list(2, 6), used]);
    assert_eq!(store.status_lists(at(7)).await.unwrap(), [used]);
    assert_eq!(store.status_lists(at(10)).await.unwrap(), []);
}
