//! Tests that a region keeps everything when its database moves from SQLite to PostgreSQL.

use exequatur_store::{
    CopyError, Location, NoteQuery, NoteRow, OpenError, StatusList, StoredRegistration, copy,
};

use super::{
    new_database,
    suite::fixture::{
        Fixture, MAC, append, at, binding, indexes_found, issuing, item, once, replayed, stored,
        storing, write_note,
    },
};

#[tokio::test]
async fn a_region_continues_on_postgresql_where_it_ended_on_sqlite() {
    let source = Fixture::sqlite();
    let old = source.created().await;
    append(&*old, vec![once(0, &[5]), item(1), storing(2)]).await;
    // More rows than one statement writes.
    for first in (3..1_203).step_by(5) {
        append(&*old, (first..first + 5).map(issuing).collect()).await;
    }
    let list = StatusList {
        list_id: 8,
        log: old.log(),
        drawn_at: at(1),
        used_at: at(2),
        decoy_seed: Some([4; 32]),
        mac: MAC,
    };
    assert!(old.draw_status_list(list).await.unwrap());
    old.reopen_outbox(3, 0).await.unwrap();
    let registered = StoredRegistration { node: u64::MAX, document: vec![7] };
    old.register(registered.clone()).await.unwrap();
    let note = NoteRow { name: b"a".to_vec(), revision: 1, value: vec![8] };
    assert!(write_note(&*old, note.clone()).await);
    let tail = old.audit_tail().await.unwrap();
    let found = indexes_found(&*old).await;
    let Location::Sqlite { path } = &source.location else { panic!("not SQLite") };
    let copied = async |target: &Fixture| {
        let Location::Postgres { url, files } = &target.location else { panic!("not PostgreSQL") };
        copy(path, &binding("eu-central", 1), url, files).await
    };
    let test = async |target: &Fixture| {
        let running = copied(target).await.unwrap_err();
        assert!(matches!(running, CopyError::Open(OpenError::InUse { .. })), "{running:?}");
        old.close().await;
        drop(old);
        assert!(copied(target).await.unwrap() > 240);
        let again = copied(target).await.unwrap_err();
        assert!(matches!(again, CopyError::NotEmpty { .. }), "{again:?}");

        let new = target.open().await.unwrap();
        assert_eq!(new.audit_tail().await.unwrap(), tail);
        let page = new.audit_page(1_202, 1).await.unwrap();
        assert_eq!(page[0].sealed, item(1_202).record.unwrap());
        assert_eq!(stored(&*new, 2, 0).await, Some(vec![2; 40]));
        assert_eq!(indexes_found(&*new).await, found);
        assert!(found.contains(&3));
        assert_eq!(new.status_lists(at(0)).await.unwrap(), [list]);
        assert_eq!(new.reopen_outbox(0, u64::MAX).await.unwrap(), 3);
        assert_eq!(new.registrations().await.unwrap(), [registered]);
        assert_eq!(new.notes(NoteQuery::All).await.unwrap(), [note]);
        assert_eq!(append(&*new, vec![once(2_000, &[5])]).await, [replayed(5)]);
    };
    new_database().await.run(test).await;
}
