//! Copies of a whole SQLite database, on their way into a backup and out of it.
//!
//! A copy is not encrypted, and no erasure reaches it. So it loses its name as early as possible: the
//! operating system then frees it whenever the process ends.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, Seek as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use exequatur_core::region::RegionId;
use exequatur_platform::private_file::PrivateFileError;
use futures_util::future::LocalBoxFuture;
use sqlx::{ConnectOptions as _, Connection as _, SqliteConnection};

use super::open::{
    FILE_MODE, FileLock, exists, has_tables, options, refuse_obsolete, to_open_error,
    with_added_extension,
};
use crate::{Location, OpenError, StoreError, open::check_region};

/// The name of an [`SqliteImage`] in errors.
const IMAGE: &str = "the database in the backup";

/// What the name of an [`SqliteSnapshot`] adds to that of its database.
const SNAPSHOT: &str = ".snapshot";

/// The number of records of each audit log.
type LogSizes = BTreeMap<i64, i64>;

/// The content of a database at one moment, in the file `<database>.snapshot`. Dropping it removes the
/// file.
pub struct SqliteSnapshot {
    name: TemporaryName,
    _lock: FileLock,
}

/// A database from a backup, in a file without a name.
pub struct SqliteImage {
    file: File,
    connection: SqliteConnection,
}

/// The outcome of [`SqliteImage::install`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Installation {
    /// The database is now that of the backup.
    Placed {
        /// The new path of the older or damaged database, if there was one.
        aside: Option<PathBuf>,
    },
    /// The database stays, because it is sound and not older than the backup.
    Kept {
        /// The number of audit records that only the backup has. It is 0 unless both have records that
        /// the other lacks.
        lacking_records: u64,
    },
}

/// The name of a file, which is removed when this is dropped.
struct TemporaryName(PathBuf);

impl Drop for TemporaryName {
    fn drop(&mut self) {
        // The file may be gone already, and SQLite has a journal only while it writes.
        let _ = fs::remove_file(&self.0);
        let _ = fs::remove_file(with_added_extension(&self.0, "-journal"));
    }
}

/// Removes the snapshot that a killed process has left. That of a running process is locked, and stays.
pub(super) fn remove_abandoned_snapshot(database: &Path) {
    let path = with_added_extension(database, SNAPSHOT);
    // Without this check, the lock would now and then refuse a backup that is just beginning.
    if matches!(path.try_exists(), Ok(false)) {
        return;
    }
    let error = match FileLock::take(&path) {
        Err(OpenError::InUse { .. }) => return,
        Err(error) => error.to_string(),
        Ok(_lock) => match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => error.to_string(),
            Ok(()) | Err(_) => {
                // This removes the journal too.
                drop(TemporaryName(path));
                return;
            }
        },
    };
    tracing::warn!(
        file = %path.display(),
        error,
        "a copy of the database from an interrupted backup cannot be removed: delete it"
    );
}

impl SqliteSnapshot {
    /// Copies the database in one read transaction, so a node may be running. The copy needs as much
    /// space as the database, in its directory.
    ///
    /// # Errors
    /// The database cannot be read, the copy cannot be written, or another process takes a snapshot.
    pub fn take(database: &Path) -> LocalBoxFuture<'_, Result<Self, OpenError>> {
        Box::pin(async move {
            refuse_obsolete(database).await?;
            let path = with_added_extension(database, SNAPSHOT);
            let lock = FileLock::take(&path)?;
            // A process that was killed may have left one.
            drop(TemporaryName(path.clone()));
            let name = TemporaryName(path);
            // `VACUUM INTO` accepts an empty file. Creating it here makes it private before it has
            // personal data.
            drop(create(&name.0)?);
            let location = name.0.display().to_string();
            let error = |e| to_open_error(&location, e);
            let connected = options(database).read_only(true).connect().await;
            let mut connection =
                connected.map_err(|e| to_open_error(&database.display().to_string(), e))?;
            // SQLite would read a relative path that begins with `file:` as a URI.
            let target = Path::new(".").join(&name.0).display().to_string();
            let copied = sqlx::query("VACUUM INTO ?1").bind(target).execute(&mut connection).await;
            connection.close().await.map_err(error)?;
            copied.map_err(error)?;
            Ok(Self { name, _lock: lock })
        })
    }

    /// Returns the location at which the copy can be opened for reading.
    #[must_use]
    pub fn location(&self) -> Location {
        Location::Sqlite { path: self.name.0.clone() }
    }

    /// Opens the copy, and removes its name. Close each store of its location first.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn into_file(self) -> Result<File, PrivateFileError> {
        File::open(&self.name.0).map_err(|e| PrivateFileError::from_io(&self.name.0, "read", e))
    }
}

impl SqliteImage {
    /// Creates an empty image on the file system of a directory.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn create(directory: &Path) -> LocalBoxFuture<'_, Result<Self, OpenError>> {
        Box::pin(async move {
            let path = directory.join(format!(".exequatur-backup-{}", std::process::id()));
            let file = create(&path)?;
            let name = TemporaryName(path);
            // SQLite opens files only by name, so it connects while the file is still empty.
            let connected = options(&name.0).read_only(true).connect().await;
            Ok(Self { file, connection: connected.map_err(|e| to_open_error(IMAGE, e))? })
        })
    }

    /// Returns the file, to which the caller writes the database once.
    pub const fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Runs SQLite's integrity check, and returns the number of audit records.
    ///
    /// # Errors
    /// The database is damaged, or belongs to another region.
    pub fn check<'a>(
        &'a mut self,
        region: &'a RegionId,
    ) -> LocalBoxFuture<'a, Result<u64, OpenError>> {
        Box::pin(async move {
            let sizes = examine(&mut self.connection, region, IMAGE).await?;
            Ok(records_beyond(&sizes, &LogSizes::new()))
        })
    }

    /// Checks the image, and makes it the database at `path`, unless that has audit records which the image
    /// lacks, or all that it has. Any other database moves to `<path>.replaced-N`, with its write-ahead log.
    /// After an interruption, another call finishes the work.
    ///
    /// # Errors
    /// A node uses the database, it belongs to another region, the image is damaged, or a file cannot be
    /// read or written.
    pub fn install<'a>(
        &'a mut self,
        path: &'a Path,
        region: &'a RegionId,
    ) -> LocalBoxFuture<'a, Result<Installation, OpenError>> {
        Box::pin(async move {
            refuse_obsolete(path).await?;
            let _lock = FileLock::take(path)?;
            let image = examine(&mut self.connection, region, IMAGE).await?;
            if let Some(present) = sound_logs(path, region).await? {
                let lacking_records = records_beyond(&image, &present);
                let has_all_logs = image.keys().all(|log| present.contains_key(log));
                if (lacking_records == 0 && has_all_logs) || records_beyond(&present, &image) > 0 {
                    return Ok(Installation::Kept { lacking_records });
                }
            }
            let staged = with_added_extension(path, ".restoring");
            drop(TemporaryName(staged.clone()));
            let staged = TemporaryName(staged);
            let mut target = create(&staged.0)?;
            let mut place = || -> io::Result<Option<PathBuf>> {
                self.file.rewind()?;
                io::copy(&mut self.file, &mut target)?;
                // The copy is durable before the old database moves, so a failed copy leaves that
                // database in place.
                target.sync_all()?;
                let aside = move_aside(path)?;
                // SQLite would apply a write-ahead log of the old file to the new one.
                sync_directory(path)?;
                fs::rename(&staged.0, path)?;
                sync_directory(path)?;
                Ok(aside)
            };
            let aside = place().map_err(|e| PrivateFileError::from_io(path, "written", e))?;
            Ok(Installation::Placed { aside })
        })
    }
}

fn create(path: &Path) -> Result<File, PrivateFileError> {
    let file =
        OpenOptions::new().read(true).write(true).create_new(true).mode(FILE_MODE).open(path);
    file.map_err(|error| PrivateFileError::from_io(path, "written", error))
}

/// Checks a database, and returns the sizes of its logs.
async fn examine(
    connection: &mut SqliteConnection,
    region: &RegionId,
    location: &str,
) -> Result<LogSizes, OpenError> {
    let error = |e| to_open_error(location, e);
    if !has_tables(connection, location).await? {
        return Err(OpenError::Missing { location: location.to_owned() });
    }
    let name = sqlx::query_scalar("SELECT name FROM region").fetch_optional(&mut *connection).await;
    check_region(region, name.map_err(error)?, location)?;
    let verdict = sqlx::query_scalar("PRAGMA integrity_check(1)").fetch_one(&mut *connection).await;
    let verdict: String = verdict.map_err(error)?;
    if verdict != "ok" {
        let fault = StoreError::damaged("it fails SQLite's integrity check");
        return Err(OpenError::from_store_error(location, fault));
    }
    let sizes = sqlx::query_as("SELECT log, size FROM audit_log").fetch_all(&mut *connection).await;
    let sizes: Vec<(i64, i64)> = sizes.map_err(error)?;
    Ok(sizes.into_iter().collect())
}

/// Returns the sizes of a database's logs, or `None` if it is missing, empty or damaged.
async fn sound_logs(path: &Path, region: &RegionId) -> Result<Option<LogSizes>, OpenError> {
    if !exists(path)? {
        return Ok(None);
    }
    let location = path.display().to_string();
    let examined = match options(path).read_only(true).connect().await {
        Ok(mut connection) => {
            let examined = examine(&mut connection, region, &location).await;
            connection.close().await.map_err(|e| to_open_error(&location, e))?;
            examined
        }
        Err(error) => Err(to_open_error(&location, error)),
    };
    match examined {
        Err(
            OpenError::Missing { .. } | OpenError::Store { source: StoreError::Damaged { .. }, .. },
        ) => Ok(None),
        other => other.map(Some),
    }
}

/// Returns the number of records that `logs` has and `other` lacks.
fn records_beyond(logs: &LogSizes, other: &LogSizes) -> u64 {
    let beyond = |(log, size): (&i64, &i64)| {
        let difference = size.saturating_sub(other.get(log).copied().unwrap_or_default());
        u64::try_from(difference).unwrap_or_default()
    };
    logs.iter().map(beyond).fold(0, u64::saturating_add)
}

/// Gives a database and its journals the first free name, and returns it if there was a database.
fn move_aside(path: &Path) -> io::Result<Option<PathBuf>> {
    let mut number = 1_u32;
    let aside = loop {
        let aside = with_added_extension(path, &format!(".replaced-{number}"));
        if !aside.try_exists()? {
            break aside;
        }
        number += 1;
    };
    // The database goes last, so that a repetition chooses the same name for it as for its journals.
    for extension in ["-wal", "-shm", "-journal"] {
        let file = with_added_extension(path, extension);
        if !file.try_exists()? {
            continue;
        }
        // A reader creates an empty log, which must not replace the one that has moved already.
        if extension == "-shm" || fs::metadata(&file)?.len() == 0 {
            fs::remove_file(&file)?;
        } else {
            fs::rename(&file, with_added_extension(&aside, extension))?;
        }
    }
    if !path.try_exists()? {
        return Ok(None);
    }
    fs::rename(path, &aside)?;
    Ok(Some(aside))
}

fn sync_directory(file: &Path) -> io::Result<()> {
    let file = std::path::absolute(file)?;
    File::open(file.parent().unwrap_or(&file))?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use exequatur_audit::{PersonDigest, PersonalPart, Retention, Salts, seal};
    use zeroize::Zeroizing;

    use super::*;
    use crate::{AppendItem, Binding, LogId, OpenMode, PersonIndex, Store, create, open};

    struct NoPersons;

    impl PersonIndex for NoPersons {
        fn names(&self, _: &[u8; 32], _: &PersonalPart) -> Option<Vec<PersonDigest>> {
            None
        }

        fn index_key(&self) -> Zeroizing<[u8; 32]> {
            Zeroizing::new([0; 32])
        }
    }

    fn region() -> RegionId {
        RegionId::new("eu-central").unwrap()
    }

    async fn start(path: &Path) -> Arc<dyn Store> {
        let location = Location::Sqlite { path: path.to_owned() };
        let binding = Binding::for_node(region(), LogId(1));
        if !path.exists() {
            create(&location, &binding).await.unwrap();
        }
        open(&location, &binding, OpenMode::Write).await.unwrap()
    }

    async fn record(store: &dyn Store) {
        let salts = Salts { record: [1; 32], personal: [1; 32] };
        let record = Some(seal(b"record".to_vec(), None, &salts));
        let base = store.audit_tail().await.unwrap();
        store.append(&base, vec![AppendItem { record, ..AppendItem::default() }]).await.unwrap();
    }

    async fn image_of(database: &Path, directory: &Path) -> SqliteImage {
        let mut file = SqliteSnapshot::take(database).await.unwrap().into_file().unwrap();
        let mut image = SqliteImage::create(directory).await.unwrap();
        io::copy(&mut file, image.file()).unwrap();
        image
    }

    #[tokio::test]
    async fn a_copy_of_a_database_in_use_has_its_last_record_and_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let scratch = tempfile::tempdir().unwrap();
        let path = directory.path().join("region.db");
        let store = start(&path).await;
        record(store.as_ref()).await;
        let stale = with_added_extension(&path, ".snapshot");
        fs::write(&stale, "left by a process that was killed").unwrap();
        let mut image = image_of(&path, scratch.path()).await;
        assert_eq!(image.check(&region()).await.unwrap(), 1);
        assert!(!stale.exists());
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
        let refused = image.install(&path, &region()).await;
        assert!(matches!(refused, Err(OpenError::InUse { .. })), "{refused:?}");
        let other = image.check(&RegionId::new("us-east").unwrap()).await;
        assert!(matches!(other, Err(OpenError::OtherRegion { .. })), "{other:?}");
    }

    #[tokio::test]
    async fn a_start_and_each_erasure_remove_a_snapshot_unless_a_backup_uses_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("region.db");
        let copy = with_added_extension(&path, SNAPSHOT);
        let abandon = || fs::write(&copy, "left by a process that was killed").unwrap();
        let rules = Retention::default();
        abandon();
        let store = start(&path).await;
        assert!(!copy.exists());

        abandon();
        store.retention().erase_expired(&rules).await.unwrap();
        assert!(!copy.exists());
        abandon();
        let records = BTreeSet::new();
        store.retention().erase_parts(LogId(1), &records, &rules, &NoPersons).await.unwrap();
        assert!(!copy.exists());

        let _in_use = SqliteSnapshot::take(&path).await.unwrap();
        store.retention().erase_expired(&rules).await.unwrap();
        assert!(copy.exists());
    }

    #[tokio::test]
    async fn an_image_replaces_only_a_missing_older_or_damaged_database() {
        let directory = tempfile::tempdir().unwrap();
        let [source, path] = ["source.db", "region.db"].map(|name| directory.path().join(name));
        let store = start(&source).await;
        record(store.as_ref()).await;
        let mut older = image_of(&source, directory.path()).await;
        record(store.as_ref()).await;
        let mut newer = image_of(&source, directory.path()).await;
        let region = region();
        let aside = |number: u32| Installation::Placed {
            aside: Some(with_added_extension(&path, &format!(".replaced-{number}"))),
        };
        let kept = Installation::Kept { lacking_records: 0 };

        let placed = older.install(&path, &region).await.unwrap();
        assert_eq!(placed, Installation::Placed { aside: None });
        assert_eq!(older.install(&path, &region).await.unwrap(), kept);
        assert_eq!(newer.install(&path, &region).await.unwrap(), aside(1));
        assert_eq!(older.install(&path, &region).await.unwrap(), kept);

        fs::remove_file(&path).unwrap();
        let log = with_added_extension(&path, "-wal");
        fs::copy(with_added_extension(&source, "-wal"), &log).unwrap();
        older.install(&path, &region).await.unwrap();
        assert!(!log.exists(), "the log belongs to the lost file");

        fs::write(&path, [7; 4_096]).unwrap();
        assert_eq!(newer.install(&path, &region).await.unwrap(), aside(2));
        let restored = start(&path).await;
        assert_eq!(restored.audit_page(0, 10).await.unwrap().len(), 2);
        restored.close().await;
    }
}
