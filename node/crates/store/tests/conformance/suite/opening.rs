//! Tests that creation is explicit, that a database belongs to one region, and that one process
//! writes a log.

use exequatur_store::{AppendOutcome, OpenError, OpenMode, create, open};

use super::fixture::{Fixture, append, binding, item};

pub(super) async fn uninitialised_database_is_refused_with_a_remedy(fixture: &Fixture) {
    let error = fixture.open().await.err().unwrap();
    assert!(matches!(error, OpenError::Missing { .. }), "{error:?}");
    assert!(error.to_string().contains("exequatur init"));
}

pub(super) async fn second_initialisation_is_refused(fixture: &Fixture) {
    fixture.create().await.unwrap();
    assert!(matches!(fixture.create().await, Err(OpenError::Exists { .. })));
}

pub(super) async fn another_regions_database_is_refused_and_both_are_named(fixture: &Fixture) {
    fixture.create().await.unwrap();
    let other = binding("us-east", 1);
    for error in [
        open(&fixture.location, &other, OpenMode::Write).await.err().unwrap(),
        open(&fixture.location, &other, OpenMode::Read).await.err().unwrap(),
        create(&fixture.location, &other).await.err().unwrap(),
    ] {
        assert!(matches!(error, OpenError::OtherRegion { .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains("`us-east`") && text.contains("`eu-central`"), "{text}");
    }
}

pub(super) async fn log_of_another_node_is_missing_until_created(fixture: &Fixture) {
    fixture.create().await.unwrap();
    let second = binding("eu-central", 2);
    let error = open(&fixture.location, &second, OpenMode::Write).await.err().unwrap();
    assert!(matches!(error, OpenError::NoLog { .. }), "{error:?}");
    create(&fixture.location, &second).await.unwrap();
    let store = open(&fixture.location, &second, OpenMode::Write).await.unwrap();
    assert_eq!(append(&*store, vec![item(0)]).await, [AppendOutcome::Saved { seq: 0 }]);
}

pub(super) async fn a_database_of_a_newer_build_is_refused(fixture: &Fixture) {
    fixture.create().await.unwrap();
    let newer = "INSERT INTO _sqlx_migrations SELECT 9999, description, installed_on, success, \
                 checksum, execution_time FROM _sqlx_migrations WHERE version = 1";
    assert_eq!(fixture.execute(newer).await, 1);
    let own = binding("eu-central", 1);
    for access in [OpenMode::Write, OpenMode::Read] {
        let error = open(&fixture.location, &own, access).await.err().unwrap();
        assert!(matches!(error, OpenError::OtherSchema { .. }), "{error:?}");
        assert!(error.to_string().contains("as new as the database"), "{error}");
    }
}

pub(super) async fn reader_works_concurrently_and_cannot_write(fixture: &Fixture) {
    let writer = fixture.created().await;
    append(&*writer, vec![item(0)]).await;
    let own = binding("eu-central", 1);
    let reader = open(&fixture.location, &own, OpenMode::Read).await.unwrap();
    let tail = reader.audit_tail().await.unwrap();
    assert_eq!(reader.audit_page(0, 10).await.unwrap().len(), 1);
    assert!(reader.append(&tail, vec![item(1)]).await.is_err());
    // Opening a reader must not fence the writer.
    assert_eq!(append(&*writer, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
    assert_eq!(reader.audit_tail().await.unwrap().size(), 2);
}

pub(super) async fn a_reader_needs_no_running_node(fixture: &Fixture) {
    let writer = fixture.created().await;
    append(&*writer, vec![item(0)]).await;
    writer.close().await;
    drop(writer);
    let own = binding("eu-central", 1);
    let reader = open(&fixture.location, &own, OpenMode::Read).await.unwrap();
    assert_eq!(reader.audit_tail().await.unwrap().size(), 1);
    assert_eq!(reader.audit_page(0, 10).await.unwrap()[0].sealed, item(0).record.unwrap());
    // A reader does not block the writer.
    let writer = fixture.open().await.unwrap();
    assert_eq!(append(&*writer, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
}
