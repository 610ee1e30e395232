//! Tests that a node obeys no row which a writer without the region's key has forged, altered,
//! moved or repeated, and that such rows hide no true ones.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_audit::{Frontier, LegalHold};
use exequatur_ledger::trailer::Trailer;
use exequatur_platform::{blocking::BlockingPool, clock::within, telemetry::health::Health};
use exequatur_store::{
    AppendItem, AuditLogStore as _, AuthenticatedStore, HoldsNote, IssuedToken, LogId, Note as _,
    NoteChange, NoteFiles, NoteKind, NoteQuery, NoteRow, NoteStore as _, OUTBOX_PAGE, OpenMode,
    ProgressStore as _, Restoration, RowKey, STATUS_LISTS_MAX, StatusList, Store, StoreError,
    StoredEdge, StoredProgress, StoredRow, StreamPosition, StreamStore as _, format::write_tokens,
    open, watch_notes,
};
use tempfile::TempDir;
use tokio::time::sleep;

use super::{
    fixture::{
        Fixture, MAC, append, at, binding, continue_log, indexes_found, issuing, item,
        live_token_key, write_note,
    },
    outbox::{claim, key, leaving, outstanding, row},
};

/// A node that has just started.
struct Node {
    store: AuthenticatedStore,
    health: Health,
    directory: Arc<TempDir>,
}

impl Node {
    fn new(database: &Arc<dyn Store>) -> Self {
        Self::start(database, Arc::new(tempfile::tempdir().unwrap()))
    }

    fn start(database: &Arc<dyn Store>, directory: Arc<TempDir>) -> Self {
        let file = NoteFiles::open(directory.path(), &(Arc::new(BlockingPool) as _)).unwrap();
        let health = Health::new();
        let key = RowKey::new(&[1; 32]);
        let health_check = health.add_check("rows");
        let store = AuthenticatedStore::new(Arc::clone(database), key, file, health_check);
        Self { store, health, directory }
    }

    fn restart(self, database: &Arc<dyn Store>) -> Self {
        Self::start(database, self.directory)
    }

    fn reports(&self, table: &str) -> bool {
        let reason = self.health.readiness().checks.remove(0).reason;
        reason.is_some_and(|reason| reason.contains(&format!("`{table}`")))
    }
}

fn positions(rows: &[StoredRow]) -> Vec<u32> {
    rows.iter().map(|row| row.key.position).collect()
}

fn head(revision: u64, value: &str) -> NoteRow {
    NoteRow { name: NoteKind::Head.name().into(), revision, value: value.into() }
}

async fn is_authentic(store: &dyn Store) -> bool {
    let stored = store.log_state().await.unwrap().stored;
    assert!(store.audit_logs().await.unwrap().contains(&stored));
    stored.is_authentic
}

pub(super) async fn the_end_of_a_log_is_authenticated_from_any_batch_on(fixture: &Fixture) {
    let database = fixture.created().await;
    let store = &Node::new(&database).store;
    for (n, batch) in [(0, vec![item(9)]), (1, vec![AppendItem::default()]), (2, Vec::new())] {
        store.authenticate_ends(false);
        append(store, vec![item(n)]).await;
        assert_eq!(store.log_state().await.unwrap().stored.end_mac, None);
        assert!(!is_authentic(store).await);

        store.authenticate_ends(true);
        append(store, batch).await;
        assert!(is_authentic(store).await && !is_authentic(&*database).await);
        append(store, vec![item(n + 3)]).await;
        assert!(is_authentic(store).await);
    }
    let stale = store.append(&Frontier::empty(), vec![item(7)]).await;
    assert_eq!(stale.unwrap_err(), StoreError::Behind);

    let base = super::fixture::claim(store).await;
    let restoration = Restoration { base, items: vec![item(8)], unused: BTreeSet::new() };
    store.restore(restoration).await.unwrap();
    store.close_log(&store.log_state().await.unwrap().stored, None).await.unwrap();
    assert!(is_authentic(store).await);

    // A recovery saves revocations without the key.
    store.authenticate_ends(false);
    append(store, vec![AppendItem::default()]).await;
    append(store, Vec::new()).await;
    assert!(is_authentic(store).await);
}

pub(super) async fn the_hmac_of_an_end_fits_no_other_tree_or_log(fixture: &Fixture) {
    let database = fixture.created().await;
    let store = &Node::new(&database).store;
    let is_proven = async || {
        let stored = store.log_state().await.unwrap().stored;
        store.proves_end(&stored).await.unwrap()
    };
    assert!(is_proven().await, "an empty log");
    store.authenticate_ends(true);
    append(store, vec![item(0)]).await;
    assert!(is_proven().await);
    let stored = store.log_state().await.unwrap().stored;
    let key = RowKey::new(&[1; 32]);
    assert_eq!(stored.end_mac, Some(key.end_mac(stored.log, &stored.edge)));
    assert_ne!(stored.end_mac, Some(key.end_mac(LogId(77), &stored.edge)));

    database.set_end_key(Some(Arc::new(RowKey::new(&[2; 32]))));
    append(&*database, vec![item(1)]).await;
    assert!(!is_proven().await, "another key");
    let edge = StoredEdge::new(store.log(), store.audit_tail().await.unwrap());
    database.keep_audit_edge(edge.clone(), 0).await.unwrap();
    assert!(!is_proven().await, "a forged edge");
    store.keep_audit_edge(edge, 0).await.unwrap();
    assert!(is_proven().await && !is_authentic(store).await);
    append(&*database, vec![item(2)]).await;
    assert!(!is_proven().await, "records behind the edge");

    fixture.execute("UPDATE audit_log SET predecessor = 77").await;
    assert_eq!(store.log_state().await.unwrap().stored.predecessor, None);
}

pub(super) async fn forged_outbox_rows_are_skipped(fixture: &Fixture) {
    let database = fixture.created().await;
    let node = Node::new(&database);
    let store = &node.store;
    let since = store.outbox_changes(None).await.unwrap().until;
    append(store, vec![leaving(0, (0..7).map(|position| row(key(1, position))))]).await;
    assert_eq!(store.outbox(outstanding(0)).await.unwrap().len(), 7);
    assert!(!node.reports("outbox"));
    append(&*database, vec![leaving(1, [row(key(0, 9))])]).await;
    for (position, change) in [
        "revocation = (SELECT revocation FROM outbox WHERE position = 6)",
        "(revocation, mac) = (SELECT revocation, mac FROM outbox WHERE position = 6)",
        "receipt = (SELECT receipt FROM outbox WHERE position = 9)",
        "revocation = receipt",
        "mac = revocation",
        "decided_at = 1",
    ]
    .into_iter()
    .enumerate()
    {
        let statement = format!("UPDATE outbox SET {change} WHERE position = {position}");
        assert_eq!(fixture.execute(&statement).await, 1);
    }
    assert_eq!(positions(&store.outbox(outstanding(0)).await.unwrap()), [6]);
    assert_eq!(positions(&store.outbox_changes(Some(since)).await.unwrap().rows), [6]);
    assert_eq!(claim(store, 7, 200).await, [key(1, 6)]);
    assert!(node.reports("outbox") && node.health.readiness().ready);
}

pub(super) async fn page_of_forged_rows_hides_no_valid_row(fixture: &Fixture) {
    let database = fixture.created().await;
    let store = Node::new(&database).store;
    let forged = (0..=OUTBOX_PAGE).map(|position| row(key(0, position)));
    append(&*database, vec![leaving(0, forged)]).await;
    fixture.execute("UPDATE outbox SET lease_until = 0").await;
    append(&store, vec![leaving(1, [row(key(1, 0))])]).await;
    assert_eq!(positions(&store.outbox(outstanding(0)).await.unwrap()), [0]);
    assert_eq!(claim(&store, 7, 200).await, [key(1, 0)]);
}

/// Returns the number of tokens that a node which starts now does not count as revoked, and whether
/// it raises the alarm.
async fn read_tokens(fixture: &Fixture) -> (usize, bool) {
    let node = Node::new(&fixture.reader().await);
    let tokens = node.store.issued(None, at(0)).await.unwrap();
    let readable = tokens.iter().filter(|token| Trailer::from_bytes(&token.trailer).is_some());
    (readable.count(), node.reports("audit_segment"))
}

pub(super) async fn sealed_tokens_are_read_only_with_the_key(fixture: &Fixture) {
    let store = Node::new(&fixture.created().await).store;
    // A short row, and a compressed one.
    for batch in [vec![issuing(0)], (1..10).map(issuing).collect()] {
        append(&store, batch).await;
    }
    assert_eq!(read_tokens(fixture).await, (10, false));
    let keyless = open(&fixture.location, &binding("eu-central", 1), OpenMode::Read).await.unwrap();
    assert!(indexes_found(&*keyless).await.is_empty());

    let tokens = store.issued(None, at(0)).await.unwrap();
    let first = tokens.iter().find(|token| token.index == 0).unwrap();
    fixture.set_column(0, "live", &write_tokens(&[first]).unwrap()).await;
    assert_eq!(read_tokens(fixture).await, (9, true), "a row that is not encrypted");
}

pub(super) async fn an_altered_token_counts_as_revoked(fixture: &Fixture) {
    let store = Node::new(&fixture.created().await).store;
    append(&store, vec![issuing(0), issuing(1)]).await;
    assert_eq!(read_tokens(fixture).await, (2, false));
    let [token, other] = store.issued(None, at(0)).await.unwrap().try_into().unwrap();
    for altered in [
        IssuedToken { abroad: true, ..token },
        IssuedToken { kid: Some([1; 32]), ..token },
        IssuedToken { trailer: Trailer::default().to_bytes(), ..token },
        IssuedToken { list_id: 1, ..token },
        IssuedToken { expires_at: at(9), ..token },
        IssuedToken { index: 9, ..token },
    ] {
        let plain = write_tokens(&[&altered, &other]).unwrap();
        fixture.set_column(0, "live", &live_token_key().seal(&altered, plain).unwrap()).await;
        assert_eq!(read_tokens(fixture).await, (1, true), "{altered:?}");
    }
}

pub(super) async fn unreadable_tokens_raise_the_alarm_and_hide_no_others(fixture: &Fixture) {
    let store = Node::new(&fixture.created().await).store;
    append(&store, vec![issuing(0)]).await;
    append(&store, vec![issuing(1)]).await;
    fixture.set_column(0, "live", b"?").await;
    assert_eq!(read_tokens(fixture).await, (1, true));
}

pub(super) async fn forged_status_lists_are_skipped(fixture: &Fixture) {
    let database = fixture.created().await;
    let node = Node::new(&database);
    for list_id in 1..=4 {
        let drawn_at = at(5);
        let used_at = at(5);
        let decoy_seed = Some([7; 32]);
        let list = StatusList { list_id, log: LogId(1), drawn_at, used_at, decoy_seed, mac: MAC };
        assert!(node.store.draw_status_list(list).await.unwrap());
    }
    node.store.use_status_list(1, at(9)).await.unwrap();
    assert_eq!(node.store.status_lists(at(0)).await.unwrap().len(), 4);
    assert!(!node.reports("status_list"));
    for (list, change) in (2..).zip(["drawn_at = -1", "decoy_seed = mac", "list_id = 5"]) {
        fixture.execute(&format!("UPDATE status_list SET {change} WHERE list_id = {list}")).await;
    }
    let newer = format!(
        "WITH RECURSIVE ids (id) AS (SELECT 10 UNION ALL SELECT id + 1 FROM ids \
         WHERE id < 10 + {STATUS_LISTS_MAX}) INSERT INTO status_list \
         SELECT id, log, 6, 6, decoy_seed, mac FROM ids, status_list WHERE list_id = 1"
    );
    assert!(fixture.execute(&newer).await > STATUS_LISTS_MAX.into());
    let lists = node.store.status_lists(at(0)).await.unwrap();
    // The list whose row got another id is saved again.
    assert_eq!(lists.iter().map(|list| list.list_id).collect::<Vec<_>>(), [1, 4]);
    assert!(node.reports("status_list"));
}

pub(super) async fn stream_with_altered_position_restarts(fixture: &Fixture) {
    let database = fixture.created().await;
    append(&*database, (0..9).map(item).collect()).await;
    let node = Node::new(&database);
    let log = database.log();
    let next = async |stream| node.store.stream_position(stream, log).await.unwrap().unwrap().next;
    for (stream, next) in [("soc", 2), ("siem", 8)] {
        assert!(
            node.store.move_stream(stream, None, StreamPosition::new(log, next)).await.unwrap()
        );
    }
    assert_eq!(next("soc").await, 2);
    assert!(!node.reports("audit_stream"));
    for change in [
        "next_seq = 7",
        "(next_seq, mac) = (SELECT next_seq, mac FROM audit_stream WHERE next_seq = 8)",
    ] {
        fixture.execute(&format!("UPDATE audit_stream SET {change} WHERE next_seq = 2")).await;
        assert_eq!((next("soc").await, next("siem").await), (0, 8));
        assert!(node.store.move_stream("soc", Some(0), StreamPosition::new(log, 2)).await.unwrap());
    }
    assert!(node.reports("audit_stream"));
}

pub(super) async fn an_altered_or_copied_counter_returns_to_zero(fixture: &Fixture) {
    let database = fixture.created().await;
    let node = Node::new(&database);
    let [key, others @ ..] = super::progress::keys();
    assert!(node.store.move_progress(&key, None, StoredProgress::new(8)).await.unwrap());
    let row = node.store.progress(&key).await.unwrap().unwrap();
    assert_eq!((row.reached, node.reports("audit_progress")), (8, false));
    fixture.execute("UPDATE audit_progress SET reached = 9").await;
    for other in &others {
        assert!(database.move_progress(other, None, row).await.unwrap());
    }
    for forged in others.iter().chain([&key]) {
        assert_eq!(node.store.progress(forged).await.unwrap().unwrap().reached, 0, "{forged:?}");
        assert!(node.store.move_progress(forged, Some(0), StoredProgress::new(2)).await.unwrap());
    }
    assert!(node.reports("audit_progress"));
}

pub(super) async fn a_forged_continuation_of_the_log_is_refused(fixture: &Fixture) {
    let reopen = async |database: Arc<dyn Store>| {
        database.close().await;
        drop(database);
        fixture.open().await.unwrap()
    };
    let check = async |database: &Arc<dyn Store>| {
        Node::new(database).store.check_log(LogId(1)).await.map(|()| database.log())
    };
    let database = fixture.created().await;
    continue_log(&Node::new(&database).store, 2, MAC).await.unwrap();
    let database = reopen(database).await;
    assert_eq!(check(&database).await, Ok(LogId(2)));
    let copied = database.audit_logs().await.unwrap()[1].mac;
    continue_log(&*database, 3, copied).await.unwrap();
    let database = reopen(database).await;
    assert!(matches!(check(&database).await, Err(StoreError::Damaged { .. })));
    // The step that the error names.
    fixture.execute("UPDATE audit_log SET predecessor = NULL WHERE log = 3").await;
    assert_eq!(check(&reopen(database).await).await, Ok(LogId(2)));
}

/// Ways to change the second revision of the head. The table `earlier` has the first one.
const CHANGES: [&str; 6] = [
    "UPDATE region_note SET value = name, revision = 3",
    "UPDATE region_note SET revision = 9223372036854775807",
    "UPDATE region_note SET value = (SELECT value FROM earlier)",
    "UPDATE region_note SET (revision, value) = (SELECT revision, value FROM earlier)",
    "UPDATE region_note SET name = value",
    "DELETE FROM region_note",
];

async fn reverted(fixture: &Fixture) -> (Arc<dyn Store>, Node) {
    let database = fixture.created().await;
    let node = Node::new(&database);
    assert!(write_note(&node.store, head(1, "begun")).await);
    fixture.execute("CREATE TABLE earlier AS SELECT * FROM region_note").await;
    assert!(write_note(&node.store, head(2, "reverted")).await);
    (database, node)
}

pub(super) async fn a_note_that_was_forged_repeated_or_deleted_is_restored(fixture: &Fixture) {
    let (database, writer) = reverted(fixture).await;
    for change in CHANGES {
        let node = Node::new(&database);
        assert_eq!(node.store.notes(NoteQuery::All).await.unwrap(), [head(2, "reverted")]);
        assert!(!node.reports("region_note"), "the row was restored before `{change}`");
        assert_eq!(fixture.execute(change).await, 1);
        assert_eq!(
            node.store.notes(NoteQuery::All).await.unwrap(),
            [head(2, "reverted")],
            "{change}"
        );
        assert!(node.reports("region_note"), "{change}");
    }
    assert!(write_note(&writer.store, head(3, "next")).await);
}

pub(super) async fn a_restart_does_not_forget_holds_approvals_or_revoked_keys(fixture: &Fixture) {
    let database = fixture.created().await;
    let mut node = Node::new(&database);
    let notes = |revision, value: &str| {
        let note = |name: &[u8]| NoteRow { name: name.into(), revision, value: value.into() };
        [NoteKind::Agreements.name(), NoteKind::Holds.name(), NoteKind::RevokedKeys.name()]
            .map(note)
    };
    for note in notes(1, "earlier") {
        assert!(write_note(&node.store, note).await);
    }
    fixture.execute("CREATE TABLE earlier AS SELECT * FROM region_note").await;
    for note in notes(2, "later") {
        assert!(write_note(&node.store, note).await);
    }
    let repeated = "UPDATE region_note SET (revision, value) = \
                    (SELECT revision, value FROM earlier WHERE earlier.name = region_note.name)";
    for change in [repeated, "UPDATE region_note SET value = name", "DELETE FROM region_note"] {
        assert_eq!(fixture.execute(change).await, 3);
        node = node.restart(&database);
        assert_eq!(node.store.notes(NoteQuery::All).await.unwrap(), notes(2, "later"), "{change}");
        assert!(node.reports("region_note"), "{change}");
    }
}

pub(super) async fn a_later_revision_ends_only_the_holds_that_an_operator_has_ended(
    fixture: &Fixture,
) {
    // A time adds a hold, and `None` ends it.
    async fn change(node: &Node, name: &str, from: Option<u64>) {
        let cell = HoldsNote::of_region(&node.store);
        let changing = cell.update(|found| {
            let mut note = found.unwrap_or_default();
            match from.map(|from| LegalHold { from: at(from), to: None, client: None }) {
                Some(hold) => note.value.add(name, hold, note.revision),
                None => note.value.end(name),
            }
            NoteChange::Save(note.advance(), ())
        });
        changing.await.unwrap();
    }
    async fn held_from(node: &Node) -> BTreeSet<u64> {
        let note = HoldsNote::of_region(&node.store).get().await.unwrap().unwrap();
        note.value.in_force().values().map(|hold| hold.from.seconds()).collect()
    }

    let database = fixture.created().await;
    let first = Node::new(&database);
    change(&first, "lawsuit", Some(1)).await;
    change(&first, "audit", Some(2)).await;
    fixture.execute("DELETE FROM region_note").await;
    let second = Node::new(&database);
    for (name, from) in [("audit", Some(3)), ("other", Some(4)), ("other", None)] {
        change(&second, name, from).await;
    }

    let first = first.restart(&database);
    assert_eq!(held_from(&first).await, [1, 2, 3].into());
    assert!(first.reports("region_note"));
    assert_eq!(held_from(&second).await, [1, 2, 3].into());

    // An end that the first machine has missed stays one.
    change(&second, "lawsuit", None).await;
    change(&second, "next", Some(5)).await;
    let first = first.restart(&database);
    assert_eq!(held_from(&first).await, [2, 3, 5].into());
    assert!(!first.reports("region_note") && !second.reports("region_note"));
}

pub(super) async fn keys_of_audit_logs_return_and_only_a_forgery_is_reported(fixture: &Fixture) {
    let database = fixture.created().await;
    let mut node = Node::new(&database);
    let note =
        NoteRow { name: NoteKind::EvidenceKeys.name().into(), revision: 1, value: "keys".into() };
    assert!(write_note(&node.store, note.clone()).await);
    // Those who poll do not get this note, and do not take it for a lost one.
    assert_eq!(database.notes(NoteQuery::Small).await.unwrap(), []);
    assert_eq!(node.store.notes(NoteQuery::Small).await.unwrap(), []);
    assert!(!node.reports("region_note"));
    for (change, is_reported) in
        [("DELETE FROM region_note", false), ("UPDATE region_note SET value = name", true)]
    {
        assert_eq!(fixture.execute(change).await, 1);
        node = node.restart(&database);
        assert_eq!(
            node.store.notes(NoteQuery::All).await.unwrap(),
            std::slice::from_ref(&note),
            "{change}"
        );
        assert_eq!(node.reports("region_note"), is_reported, "{change}");
    }
}

pub(super) async fn a_lost_note_of_the_background_pass_raises_no_alarm(fixture: &Fixture) {
    let node = Node::new(&fixture.created().await);
    let name = NoteKind::AuditCheck.name_for(1);
    let note = NoteRow { name, revision: 1, value: "state".into() };
    assert!(write_note(&node.store, note.clone()).await);
    // The writer of the log polls, and tokens wait for that.
    assert_eq!(node.store.notes(NoteQuery::Small).await.unwrap(), []);
    assert!(!node.reports("region_note"));
    for (change, is_reported) in
        [("DELETE FROM region_note", false), ("UPDATE region_note SET value = name", true)]
    {
        assert_eq!(fixture.execute(change).await, 1);
        assert_eq!(
            node.store.notes(NoteQuery::All).await.unwrap(),
            std::slice::from_ref(&note),
            "{change}"
        );
        assert_eq!(node.reports("region_note"), is_reported, "{change}");
    }
}

pub(super) async fn orders_of_erasures_return_but_their_mark_goes_back(fixture: &Fixture) {
    let database = fixture.created().await;
    let node = Node::new(&database);
    let note =
        |name: &[u8], revision| NoteRow { name: name.into(), revision, value: "value".into() };
    assert!(write_note(&node.store, note(NoteKind::ErasureMark.name(), 1)).await);
    fixture.execute("CREATE TABLE earlier AS SELECT * FROM region_note").await;
    assert!(write_note(&node.store, note(NoteKind::ErasureMark.name(), 2)).await);
    assert!(write_note(&node.store, note(NoteKind::Erasures.name(), 1)).await);
    let later = [note(NoteKind::ErasureMark.name(), 2), note(NoteKind::Erasures.name(), 1)];
    assert_eq!(node.store.notes(NoteQuery::Small).await.unwrap(), later);

    fixture.execute("DELETE FROM region_note").await;
    fixture.execute("INSERT INTO region_note SELECT * FROM earlier").await;
    let earlier = [note(NoteKind::ErasureMark.name(), 1), note(NoteKind::Erasures.name(), 1)];
    assert_eq!(node.store.notes(NoteQuery::Small).await.unwrap(), earlier);
    assert!(!node.reports("region_note"));

    // A forged mark would make the region skip erasures.
    fixture.execute("UPDATE region_note SET value = name").await;
    let node = node.restart(&database);
    assert_eq!(
        node.store.notes(NoteQuery::All).await.unwrap(),
        [note(NoteKind::Erasures.name(), 1)]
    );
    assert!(node.reports("region_note"));
}

pub(super) async fn a_restart_does_not_forget_the_revision_in_force(fixture: &Fixture) {
    let (database, mut node) = reverted(fixture).await;
    for change in CHANGES {
        assert_eq!(fixture.execute(change).await, 1);
        node = node.restart(&database);
        assert_eq!(
            node.store.notes(NoteQuery::All).await.unwrap(),
            [head(2, "reverted")],
            "{change}"
        );
        assert!(node.reports("region_note"), "{change}");
    }
}

pub(super) async fn a_restored_database_excuses_older_notes_but_no_forged_ones(fixture: &Fixture) {
    let (database, mut node) = reverted(fixture).await;
    let [forged, _, _, older, _, deleted] = CHANGES;
    for (change, is_restored, is_reported) in
        [(older, false, true), (forged, true, true), (older, true, false), (deleted, true, false)]
    {
        assert_eq!(fixture.execute(change).await, 1);
        node = node.restart(&database);
        node.store.begin_start();
        node.store.end_start(is_restored).await;
        assert_eq!(
            node.store.notes(NoteQuery::All).await.unwrap(),
            [head(2, "reverted")],
            "{change}"
        );
        assert_eq!(node.reports("region_note"), is_reported, "{change} {is_restored}");
    }
    // The excuse ends with the start.
    assert_eq!(fixture.execute(older).await, 1);
    node.store.notes(NoteQuery::All).await.unwrap();
    assert!(node.reports("region_note"));
}

pub(super) async fn forged_rollout_note_is_not_treated_as_absent(fixture: &Fixture) {
    let database = fixture.created().await;
    let earlier = Node::new(&database);
    assert_eq!(earlier.store.notes(NoteQuery::All).await.unwrap(), []);
    assert!(write_note(&*database, head(1, "begun by an attacker")).await);
    let new = Node::new(&database);
    let holds = HoldsNote::of_region(&new.store).get().await;
    assert_eq!(holds, Err(NoteKind::Head.forgery_error()));
    assert!(new.store.notes(NoteQuery::All).await.is_err() && !new.health.readiness().ready);
    // Another node knows that there is none, and deletes the row.
    assert_eq!(earlier.restart(&database).store.notes(NoteQuery::All).await.unwrap(), []);
    assert_eq!(new.store.notes(NoteQuery::All).await.unwrap(), []);
    assert!(new.health.readiness().ready && new.reports("region_note"));
}

pub(super) async fn a_read_of_one_note_repairs_it_and_leaves_the_others(fixture: &Fixture) {
    let (database, mut node) = reverted(fixture).await;
    let only_head = || NoteQuery::Named(NoteKind::Head.name().into());
    let genuine = database.notes(only_head()).await.unwrap();
    for change in CHANGES {
        assert!(fixture.execute(change).await > 0);
        node = node.restart(&database);
        assert_eq!(HoldsNote::of_region(&node.store).get().await, Ok(None));
        assert!(!node.reports("region_note"), "{change}");
        assert_eq!(node.store.notes(only_head()).await.unwrap(), [head(2, "reverted")], "{change}");
        assert!(node.reports("region_note"), "{change}");
        assert_eq!(database.notes(only_head()).await.unwrap(), genuine, "{change}");
    }
}

pub(super) async fn a_machine_copies_notes_that_it_never_asks_for(fixture: &Fixture) {
    let database = fixture.created().await;
    let writer = Node::new(&database);
    let kinds = [NoteKind::EvidenceKeys, NoteKind::Holds];
    let notes =
        kinds.map(|kind| NoteRow { name: kind.name().into(), revision: 1, value: "value".into() });
    for note in &notes {
        assert!(write_note(&writer.store, note.clone()).await);
    }
    let Node { store, directory, .. } = Node::new(&database);
    let copied = async {
        while !["evidence-keys", "holds"].iter().all(|file| directory.path().join(file).exists()) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        never = watch_notes(Arc::new(store)) => match never {},
        waited = within(Duration::from_secs(60), copied) => assert!(waited.is_ok()),
    }
    fixture.execute("DELETE FROM region_note").await;
    assert_eq!(Node::start(&database, directory).store.notes(NoteQuery::All).await.unwrap(), notes);
}
