//! Changes a SQLite database as one of its writers can, for the tests of other crates.

use std::path::Path;

use exequatur_audit::SealedRecord;
use sqlx::{AssertSqlSafe, Connection as _, SqliteConnection, sqlite::SqliteConnectOptions};

use crate::{LogId, format};

/// The connection of an attacker who has no key of the region. Its methods panic if they fail.
pub struct SqliteWriter(SqliteConnection);

impl SqliteWriter {
    /// Opens the file of a database.
    pub async fn open(path: &Path) -> Self {
        let options = SqliteConnectOptions::new().filename(path);
        Self(SqliteConnection::connect_with(&options).await.unwrap())
    }

    /// Runs an SQL statement.
    pub async fn execute(&mut self, statement: &str) {
        sqlx::query(AssertSqlSafe(statement.to_owned())).execute(&mut self.0).await.unwrap();
    }

    /// Replaces the public part of a record, and returns the one that it had. The record's tile must have
    /// no deleted records.
    pub async fn forge(&mut self, log: LogId, seq: u64, mut json: Vec<u8>) -> Vec<u8> {
        let row = format!(
            "log = {} AND first_seq <= {seq} AND first_seq + records > {seq}",
            log.0.cast_signed()
        );
        for table in ["audit_segment", "audit_tile"] {
            let select =
                AssertSqlSafe(format!("SELECT first_seq, entries FROM {table} WHERE {row}"));
            let found: Option<(i64, Vec<u8>)> =
                sqlx::query_as(select).fetch_optional(&mut self.0).await.unwrap();
            let Some((first, column)) = found else { continue };
            let mut records = format::read_entries(&column).unwrap();
            let place = usize::try_from(seq - first.cast_unsigned()).unwrap();
            std::mem::swap(&mut records.get_mut(place).unwrap().record, &mut json);
            let records: Vec<&SealedRecord> = records.iter().collect();
            let column = format::write_entries(&records).unwrap();
            let update = AssertSqlSafe(format!("UPDATE {table} SET entries = $1 WHERE {row}"));
            sqlx::query(update).bind(column).execute(&mut self.0).await.unwrap();
        }
        json
    }
}
