//! Tests that creation is explicit, that a database belongs to one region, and that one process
//! writes a log.

use std::os::unix::fs::PermissionsExt as _;

use exequatur_platform::private_file::{PrivateFileError, Replacement};

use super::fixture::{Fixture, append, binding, item};
use crate::{AppendOutcome, Location, LoginFiles, OpenError, OpenMode, create, open};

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

#[tokio::test]
async fn a_missing_directory_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("state/region.db");
    let location = Location::Sqlite { path };
    let own = binding("eu-central", 1);
    for error in [
        create(&location, &own).await.err().unwrap(),
        open(&location, &own, OpenMode::Write).await.err().unwrap(),
        open(&location, &own, OpenMode::Read).await.err().unwrap(),
    ] {
        assert!(error.to_string().contains("state` does not exist: create it"), "{error}");
    }
}

#[tokio::test]
async fn a_second_process_on_one_file_is_refused() {
    let fixture = Fixture::sqlite();
    let first = fixture.created().await;
    let error = fixture.open().await.err().unwrap();
    assert!(matches!(error, OpenError::InUse { .. }), "{error:?}");
    first.close().await;
    drop(first);
    fixture.open().await.unwrap();
}

#[tokio::test]
async fn a_second_writer_of_one_log_on_postgresql_fences_the_first() {
    use crate::StoreError;
    Fixture::postgres()
        .await
        .run(async |fixture| {
            let first = fixture.created().await;
            append(&*first, vec![item(0)]).await;
            let second = fixture.open().await.unwrap();
            let base = first.audit_tail().await.unwrap();
            let error = first.append(&base, vec![item(1)]).await.unwrap_err();
            assert_eq!(error, StoreError::Fenced);
            assert_eq!(append(&*second, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
        })
        .await;
}

#[tokio::test]
async fn two_nodes_of_a_region_share_replay_entries_on_postgresql() {
    use super::fixture::{once, replayed};
    Fixture::postgres()
        .await
        .run(async |fixture| {
            let first = fixture.created().await;
            let binding = binding("eu-central", 2);
            create(&fixture.location, &binding).await.unwrap();
            let second = open(&fixture.location, &binding, OpenMode::Write).await.unwrap();
            let outcomes = append(&*first, vec![once(0, &[1])]).await;
            assert_eq!(outcomes, [AppendOutcome::Saved { seq: 0 }]);
            let outcomes = append(&*second, vec![once(0, &[1]), once(1, &[2])]).await;
            assert_eq!(outcomes, [replayed(1), AppendOutcome::Saved { seq: 0 }]);
        })
        .await;
}

#[tokio::test]
async fn a_url_with_a_password_is_refused_and_not_repeated() {
    for url in [
        "postgres://node:hunter2@127.0.0.1/region",
        "postgres://127.0.0.1/region?user=node&password=hunter2",
        "mysql://node:hunter2@127.0.0.1/region",
    ] {
        let location = Location::Postgres { url: url.to_owned(), files: LoginFiles::default() };
        let error = create(&location, &binding("eu-central", 1)).await.unwrap_err();
        let said = format!("{error} {error:?} {location:?}");
        assert!(matches!(error, OpenError::Url(_)) && !said.contains("hunter2"), "{said}");
    }
}

#[tokio::test]
async fn a_password_comes_from_its_file_and_is_not_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    Replacement::begin(&file).unwrap().commit(b"hunter2\n").unwrap();
    // No server listens on the discard port.
    let url = "postgres://node@127.0.0.1:9/region?sslmode=disable".to_owned();
    let files = LoginFiles { user: None, password: Some(file.clone()) };
    let location = Location::Postgres { url: url.clone(), files };
    let error = create(&location, &binding("eu-central", 1)).await.unwrap_err();
    let said = format!("{error} {error:?}");
    assert!(said.contains("nothing listens at `127.0.0.1:9`") && !said.contains("hunter2"));

    std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o644)).unwrap();
    let error = create(&location, &binding("eu-central", 1)).await.unwrap_err();
    let exposed = matches!(error, OpenError::PasswordFile(PrivateFileError::Exposed { .. }));
    assert!(exposed, "{error:?}");

    let files = LoginFiles { user: None, password: Some(directory.path().join("absent")) };
    let location = Location::Postgres { url, files };
    let error = create(&location, &binding("eu-central", 1)).await.unwrap_err();
    let missing = matches!(error, OpenError::PasswordFile(PrivateFileError::Missing { .. }));
    assert!(missing, "{error:?}");
}
