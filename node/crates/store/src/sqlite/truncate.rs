//! Empties the write-ahead log. `secure_delete` overwrites erased data only in the new version of a page.
//! The earlier versions stay in the log, and until a checkpoint also in the database file.

use std::{path::Path, time::Duration};

use sqlx::{Connection as _, SqliteConnection, SqlitePool};
use tokio::time::sleep;

use super::{classify, open::options};
use crate::{StoreError, error::LOG_IN_USE};

/// The time for which one attempt waits for readers. No token is issued meanwhile.
const READERS_WAIT: Duration = Duration::from_millis(50);
/// The pause between two attempts, in which the node writes.
const PAUSE: Duration = Duration::from_millis(250);
const ATTEMPTS: u32 = 10;

/// Moves the whole log of the database at `path` into that file, and truncates the log.
pub(super) async fn truncate_log(path: &Path, writer: &SqlitePool) -> Result<(), StoreError> {
    // The writer's connection would wait for readers for seconds, and all requests with it.
    let impatient = options(path).busy_timeout(READERS_WAIT);
    let mut connection = SqliteConnection::connect_with(&impatient).await.map_err(classify)?;
    let outcome = truncate_on(&mut connection, writer).await;
    let closed = connection.close().await.map_err(classify);
    outcome.and(closed)
}

async fn truncate_on(
    connection: &mut SqliteConnection,
    writer: &SqlitePool,
) -> Result<(), StoreError> {
    for _ in 0..ATTEMPTS {
        // SQLite's lock has no queue, so a busy writer would never leave it to the checkpoint.
        let turn = writer.acquire().await.map_err(classify)?;
        let checkpoint = sqlx::query_scalar::<_, i64>("PRAGMA wal_checkpoint(TRUNCATE)");
        // A checkpoint that could not finish is no error. It has 1 in its first column.
        let busy = checkpoint.fetch_one(&mut *connection).await.map_err(classify)?;
        drop(turn);
        if busy == 0 {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    Err(StoreError::unavailable(LOG_IN_USE))
}

#[cfg(test)]
mod tests {
    use exequatur_audit::{Salts, seal};
    use exequatur_core::time::UnixTime;

    use super::{
        super::{SqliteStore, tests::new_database},
        *,
    };
    use crate::{AppendItem, Store, StoredToken};

    const PART: &[u8] = b"the personal part of Ada";
    const ENTRY: &[u8] = b"the stored claims of Ada";
    const ID: [u8; 32] = [7; 32];

    /// Saves a personal part, and an entry that is larger than a page.
    async fn plant(store: &SqliteStore) {
        let salts = Salts { record: [1; 32], personal: [2; 32] };
        let at = UnixTime::from_seconds(1);
        let item = AppendItem {
            record: Some(seal(b"{}".to_vec(), Some(PART.to_vec()), &salts)),
            recorded_at: at,
            stored_tokens: vec![StoredToken { id: ID, expires_at: at, sealed: ENTRY.repeat(500) }],
            ..AppendItem::default()
        };
        store.append(&store.audit_tail().await.unwrap(), vec![item]).await.unwrap();
    }

    async fn erase(store: &SqliteStore) {
        let erase = sqlx::query("UPDATE audit_segment SET personal = NULL");
        assert_eq!(erase.execute(&store.writer).await.unwrap().rows_affected(), 1);
        store.retention().delete_stored(&[ID]).await.unwrap();
    }

    /// Returns whether a file of the directory has the personal part, and whether one has the entry.
    fn remains(directory: &Path) -> [bool; 2] {
        let files = std::fs::read_dir(directory).unwrap();
        let bytes: Vec<u8> =
            files.flat_map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect();
        [PART, ENTRY].map(|value| bytes.windows(value.len()).any(|window| window == value))
    }

    #[tokio::test]
    async fn no_file_has_erased_data_after_a_purge() {
        for is_in_database_file in [false, true] {
            let (directory, store) = new_database().await;
            plant(&store).await;
            if is_in_database_file {
                store.retention().purge_erased().await.unwrap();
            }
            erase(&store).await;
            assert_eq!(remains(directory.path()), [true, true]);
            store.retention().purge_erased().await.unwrap();
            assert_eq!(remains(directory.path()), [false, false]);
        }
    }

    #[tokio::test]
    async fn a_purge_fails_while_a_reader_needs_the_log() {
        let (directory, store) = new_database().await;
        plant(&store).await;
        let mut reading = store.readers.begin().await.unwrap();
        sqlx::query("SELECT id FROM stored_token").fetch_all(&mut *reading).await.unwrap();
        erase(&store).await;
        assert_eq!(
            store.retention().purge_erased().await,
            Err(StoreError::unavailable(LOG_IN_USE))
        );
        assert_eq!(remains(directory.path()), [true, true]);
        reading.rollback().await.unwrap();
        store.retention().purge_erased().await.unwrap();
        assert_eq!(remains(directory.path()), [false, false]);
    }
}
