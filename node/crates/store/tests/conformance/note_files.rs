//! Tests of what a node reports when it cannot write its copy of a note.

use std::{fs, sync::Arc};

use exequatur_platform::{
    blocking::{BlockingExecutor, Job},
    private_file::Replacement,
    telemetry::{health::Health, logs::testing::LogLines},
};
use exequatur_store::{
    AuthenticatedStore, Location, NoteFiles, NoteKind, NoteQuery, NoteRow, NoteStore as _,
    OpenMode, RowKey, create, open,
};

use crate::suite::fixture::binding;

/// Runs each job on the test's thread, whose log lines are recorded.
struct AtOnce;

impl BlockingExecutor for AtOnce {
    fn run(&self, job: Job) {
        job();
    }
}

/// `exequatur backup` saves the note in the database and then in the file, so a node may find it there.
#[tokio::test]
async fn a_command_that_writes_the_same_copy_is_no_failure_and_hides_none() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let location = Location::Sqlite { path: directory.join("region.db") };
    let binding = binding("eu-central", 1);
    create(&location, &binding).await.unwrap();
    let database = open(&location, &binding, OpenMode::Write).await.unwrap();
    let files = || NoteFiles::open(directory, &(Arc::new(AtOnce) as _)).unwrap();
    let health_check = Health::new().add_check("rows");
    let store = AuthenticatedStore::new(database, RowKey::new(&[1; 32]), files(), health_check);
    let note = NoteRow { name: NoteKind::Backup.name().into(), revision: 1, value: b"{}".into() };
    let lines = LogLines::default();
    let _listening = lines.listen();
    let failures = || lines.take().iter().filter(|line| line.starts_with("cannot keep")).count();

    let command = Replacement::begin(&directory.join("backup")).unwrap();
    assert_eq!(store.replace_note(note.clone(), 0).await, Ok(true));
    assert_eq!((failures(), files().copy_of(NoteKind::Backup)), (0, None));
    drop(command);

    let obstacle = directory.join("backup.new");
    fs::create_dir(&obstacle).unwrap();
    store.notes(NoteQuery::All).await.unwrap();
    assert_eq!((failures(), files().copy_of(NoteKind::Backup)), (1, None));
    fs::remove_dir(obstacle).unwrap();

    store.notes(NoteQuery::All).await.unwrap();
    assert_eq!((failures(), files().copy_of(NoteKind::Backup)), (0, Some(&note)));
}
