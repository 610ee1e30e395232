//! Tests of a database's location that need no server: the file of SQLite, and URLs that are refused.

use std::os::unix::fs::PermissionsExt as _;

use exequatur_platform::private_file::{PrivateFileError, Replacement};
use exequatur_store::{Location, LoginFiles, OpenError, OpenMode, StoreError, create, open};

use crate::suite::fixture::{Fixture, append, binding, item};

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
    let test = async |fixture: &Fixture| {
        let first = fixture.created().await;
        let error = fixture.open().await.err().unwrap();
        assert!(matches!(error, OpenError::InUse { .. }), "{error:?}");
        first.close().await;
        drop(first);
        fixture.open().await.unwrap();
    };
    Fixture::sqlite().run(test).await;
}

#[tokio::test]
async fn non_database_file_is_reported_as_damaged() {
    let test = async |fixture: &Fixture| {
        let Location::Sqlite { path } = &fixture.location else { panic!("a file is needed") };
        std::fs::write(path, vec![b'x'; 8_192]).unwrap();
        let error = fixture.open().await.err().unwrap();
        let damaged = |source: &StoreError| matches!(source, StoreError::Damaged { .. });
        assert!(matches!(&error, OpenError::Store { source, .. } if damaged(source)), "{error:?}");
    };
    Fixture::sqlite().run(test).await;
}

#[tokio::test]
async fn database_file_is_private() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        append(&*store, vec![item(0)]).await;
        let Location::Sqlite { path } = &fixture.location else { panic!("a file is needed") };
        let check = || {
            for suffix in ["", "-wal", "-shm", ".lock"] {
                let file = format!("{}{suffix}", path.display());
                let mode = std::fs::metadata(&file).unwrap().permissions().mode();
                assert_eq!(mode & 0o777, 0o600, "{file}");
            }
        };
        check();
        store.close().await;
        drop(store);
        // As after `cp`.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let store = fixture.open().await.unwrap();
        append(&*store, vec![item(1)]).await;
        check();
    };
    Fixture::sqlite().run(test).await;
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
