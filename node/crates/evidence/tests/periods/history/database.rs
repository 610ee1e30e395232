//! The region's database, and what happens to it: outages, backups and restores.

use std::{fs, sync::Arc};

use exequatur_core::region::RegionId;
use exequatur_platform::entropy::{SystemEntropy, draw};
use exequatur_store::{
    Binding, Location, LogId, LoginFiles, OpenError, OpenMode, Store, create, open,
};
use sqlx::{
    AssertSqlSafe, Connection as _, PgConnection, SqliteConnection, sqlite::SqliteConnectOptions,
};
use tempfile::TempDir;

use super::ledger::REGION;

/// The tables that these machines write.
const TABLES: [&str; 6] =
    ["audit_log", "audit_segment", "audit_tile", "audit_edge", "final_head", "region_note"];

pub(crate) struct Database {
    location: Location,
    directory: TempDir,
    /// The URL of the server, and the name of the database there.
    server: Option<(String, String)>,
}

impl Database {
    /// Creates a database on the PostgreSQL server with this URL, where a running writer saves its last
    /// batches again. Without a URL it is SQLite, whose writer keeps no batches and records every loss.
    pub(crate) async fn new(server: Option<&str>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let Some(server) = server.map(str::to_owned) else {
            let location = Location::Sqlite { path: directory.path().join("region.db") };
            return Self { location, directory, server: None };
        };
        let id = u64::from_be_bytes(draw(&SystemEntropy::default()).unwrap());
        let name = format!("periods_{id:016x}");
        Box::pin(execute_on(&server, format!("CREATE DATABASE {name}"))).await;
        let url = format!("{}/{name}", server.rsplit_once('/').unwrap().0);
        let location = Location::Postgres { url, files: LoginFiles::default() };
        Self { location, directory, server: Some((server, name)) }
    }

    /// Opens the newest log of a node for writing. It creates the first one if the database lacks it.
    pub(crate) async fn writer(&self, first: LogId) -> Arc<dyn Store> {
        let binding = Binding::for_node(RegionId::new(REGION).unwrap(), first);
        self.unlock();
        match open(&self.location, &binding, OpenMode::Write).await {
            Err(OpenError::Missing { .. } | OpenError::NoLog { .. }) => {
                create(&self.location, &binding).await.unwrap();
                open(&self.location, &binding, OpenMode::Write).await.unwrap()
            }
            opened => opened.unwrap(),
        }
    }

    /// Opens the database as a command does.
    pub(crate) async fn reader(&self, log: LogId) -> Arc<dyn Store> {
        let binding = Binding::exactly(RegionId::new(REGION).unwrap(), log);
        open(&self.location, &binding, OpenMode::Read).await.unwrap()
    }

    /// Lets one more machine open an SQLite file. Regions of several machines use PostgreSQL, but a file
    /// has the same rows and the same fence, and allows many more cases.
    fn unlock(&self) {
        let _ = fs::remove_file(self.directory.path().join("region.db.lock")); // There may be none.
    }

    /// Makes every statement about a log fail, or work again.
    pub(crate) async fn set_available(&self, is_available: bool) {
        let text = if is_available {
            "ALTER TABLE away RENAME TO audit_log"
        } else {
            "ALTER TABLE audit_log RENAME TO away"
        };
        Box::pin(self.execute(text.to_owned())).await;
    }

    pub(crate) async fn back_up(&self) {
        let copy = |table: &str| {
            format!(
                "DROP TABLE IF EXISTS old_{table}; CREATE TABLE old_{table} AS SELECT * FROM {table};"
            )
        };
        Box::pin(self.execute(TABLES.map(copy).concat())).await;
    }

    /// Puts the backup in place in one transaction. The server keeps its timeline, which so shows no loss.
    pub(crate) async fn restore(&self) {
        let copy = |table: &str| {
            format!("DELETE FROM {table}; INSERT INTO {table} SELECT * FROM old_{table};")
        };
        Box::pin(self.execute(format!("BEGIN; {} COMMIT;", TABLES.map(copy).concat()))).await;
    }

    pub(crate) async fn remove(self) {
        if let Some((server, name)) = &self.server {
            Box::pin(execute_on(server, format!("DROP DATABASE {name} WITH (FORCE)"))).await;
        }
    }

    async fn execute(&self, text: String) {
        match &self.location {
            Location::Sqlite { path } => {
                let options = SqliteConnectOptions::new().filename(path);
                let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
                sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut connection).await.unwrap();
                connection.close().await.unwrap();
            }
            Location::Postgres { url, .. } => Box::pin(execute_on(url, text)).await,
        }
    }
}

async fn execute_on(url: &str, text: String) {
    let mut connection = PgConnection::connect(url).await.unwrap();
    sqlx::raw_sql(AssertSqlSafe(text)).execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
}
