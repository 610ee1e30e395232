//! The audit tables as plain rows, read and written without the store. The schema says which there are.

use std::collections::BTreeMap;

use exequatur_platform::entropy::{SystemEntropy, draw};
use exequatur_store::{Binding, Location, LoginFiles, create};
use sqlx::{
    AssertSqlSafe, Connection as _, PgConnection, Row as _, SqliteConnection,
    sqlite::SqliteConnectOptions,
};
use tempfile::TempDir;

use crate::postgres::server_url;

/// These select a line for each column: its table, its name, its type, and 1 if it is in the primary key.
const SQLITE_COLUMNS: &str = "SELECT t.name || ' ' || c.name || ' ' || c.type || ' ' || (c.pk > 0) \
     FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table'";
const POSTGRES_COLUMNS: &str = "SELECT concat_ws(' ', t.relname, c.attname, y.typname, \
     (c.attnum = ANY (i.indkey))::int) FROM pg_index i JOIN pg_class t ON t.oid = i.indrelid \
     JOIN pg_attribute c ON c.attrelid = t.oid JOIN pg_type y ON y.oid = c.atttypid \
     WHERE i.indisprimary AND c.attnum > 0 AND t.relnamespace = 'public'::regnamespace";

#[derive(Clone, Copy)]
pub(super) enum Engine {
    Sqlite,
    Postgres,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell {
    Null,
    Number(i64),
    Bytes(Vec<u8>),
}

/// The cells of a row, by the names of their columns.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row(pub(super) BTreeMap<String, Cell>);

/// The rows of each table, by its name.
pub(super) type Tables = BTreeMap<String, Vec<Row>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Column {
    pub(super) table: String,
    pub(super) name: String,
    pub(super) is_bytes: bool,
    pub(super) is_key: bool,
}

/// A database of a test, and the attacker's connection to it.
pub(super) struct Database {
    pub(super) location: Location,
    /// The columns of all audit tables, by table and name.
    pub(super) columns: Vec<Column>,
    connection: Connection,
    /// The URL of the server and the name of the database to drop.
    server: Option<(String, String)>,
    _directory: TempDir,
}

enum Connection {
    Sqlite(Box<SqliteConnection>),
    Postgres(Box<PgConnection>),
}

impl Row {
    pub(super) fn number(&self, column: &str) -> Option<i64> {
        if let Cell::Number(number) = self.0.get(column)? { Some(*number) } else { None }
    }

    pub(super) fn bytes(&self, column: &str) -> Option<&[u8]> {
        if let Cell::Bytes(bytes) = self.0.get(column)? { Some(bytes) } else { None }
    }

    pub(super) fn set(&mut self, column: &str, cell: Cell) {
        *self.0.get_mut(column).unwrap() = cell;
    }
}

impl Column {
    /// Reads a line of the schema. Returns `None` for a table that the audit log does not use.
    fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let table = words[0];
        if !table.starts_with("audit_") && !["final_head", "region_note"].contains(&table) {
            return None;
        }
        let is_bytes = match words[2] {
            "BLOB" | "bytea" => true,
            "INTEGER" | "int8" => false,
            _ => panic!("the attacker cannot write a column of this type yet: {line}"),
        };
        Some(Self {
            table: table.to_owned(),
            name: words[1].to_owned(),
            is_bytes,
            is_key: words[3] == "1",
        })
    }
}

impl Database {
    /// Creates a database with empty logs.
    pub(super) async fn create(engine: Engine, logs: &[Binding]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (location, server) = match engine {
            Engine::Sqlite => (Location::Sqlite { path: directory.path().join("region.db") }, None),
            Engine::Postgres => {
                let server = server_url();
                let id = u64::from_be_bytes(draw(&SystemEntropy::default()).unwrap());
                let name = format!("exequatur_test_{id:016x}");
                administer(&server, format!("CREATE DATABASE {name}")).await;
                let url = with_database(&server, &name);
                (Location::Postgres { url, files: LoginFiles::default() }, Some((server, name)))
            }
        };
        for log in logs {
            create(&location, log).await.unwrap();
        }
        let lines: Vec<String>;
        let connection = match &location {
            Location::Sqlite { path } => {
                let options = SqliteConnectOptions::new().filename(path);
                let mut connection = SqliteConnection::connect_with(&options).await.unwrap();
                lines =
                    sqlx::query_scalar(SQLITE_COLUMNS).fetch_all(&mut connection).await.unwrap();
                Connection::Sqlite(Box::new(connection))
            }
            Location::Postgres { url, .. } => {
                let mut connection = PgConnection::connect(url).await.unwrap();
                lines =
                    sqlx::query_scalar(POSTGRES_COLUMNS).fetch_all(&mut connection).await.unwrap();
                Connection::Postgres(Box::new(connection))
            }
        };
        let mut columns: Vec<Column> =
            lines.iter().filter_map(|line| Column::parse(line)).collect();
        columns.sort();
        Self { location, columns, connection, server, _directory: directory }
    }

    pub(super) async fn remove(self) {
        if let Some((server, name)) = &self.server {
            administer(server, format!("DROP DATABASE {name} WITH (FORCE)")).await;
        }
    }

    pub(super) async fn read(&mut self) -> Tables {
        let mut tables: Tables =
            self.columns.iter().map(|column| (column.table.clone(), Vec::new())).collect();
        for (table, rows) in &mut tables {
            *rows = self.rows(table).await;
        }
        tables
    }

    /// Returns the rows of a table, sorted.
    pub(super) async fn rows(&mut self, table: &str) -> Vec<Row> {
        let query = AssertSqlSafe(format!("SELECT * FROM {table}"));
        let columns = self.columns.iter().filter(|column| column.table == table);
        // The two drivers have the same methods and no common type.
        macro_rules! fetch {
            ($connection:expr) => {{
                let mut rows = Vec::new();
                for row in sqlx::query(query).fetch_all(&mut **$connection).await.unwrap() {
                    let mut cells = BTreeMap::new();
                    for column in columns.clone() {
                        let name = column.name.as_str();
                        let cell = if column.is_bytes {
                            row.get::<Option<Vec<u8>>, _>(name).map(Cell::Bytes)
                        } else {
                            row.get::<Option<i64>, _>(name).map(Cell::Number)
                        };
                        cells.insert(name.to_owned(), cell.unwrap_or(Cell::Null));
                    }
                    rows.push(Row(cells));
                }
                rows
            }};
        }
        let mut rows: Vec<Row> = match &mut self.connection {
            Connection::Sqlite(connection) => fetch!(connection),
            Connection::Postgres(connection) => fetch!(connection),
        };
        rows.sort();
        rows
    }

    /// Writes the differences between two states in one transaction. A new row replaces the one with its
    /// key, and all other rows stay as they are. Returns the reason if the database refuses.
    pub(super) async fn change(&mut self, from: &Tables, to: &Tables) -> Result<(), String> {
        let mut deletions = Vec::new();
        let mut insertions = Vec::new();
        for (table, wanted) in to {
            let removed = from[table].iter().filter(|row| !wanted.contains(row));
            let added = wanted.iter().filter(|row| !from[table].contains(row));
            deletions.extend(removed.chain(added.clone()).map(|row| self.deletion(table, row)));
            insertions.extend(added.map(|row| self.insertion(table, row)));
        }
        self.execute("BEGIN".to_owned()).await.unwrap();
        for statement in deletions.into_iter().chain(insertions) {
            if let Err(error) = self.execute(statement).await {
                self.execute("ROLLBACK".to_owned()).await.unwrap();
                return Err(error.to_string());
            }
        }
        self.execute("COMMIT".to_owned()).await.unwrap();
        Ok(())
    }

    fn deletion(&self, table: &str, row: &Row) -> String {
        let key = self.columns.iter().filter(|column| column.table == table && column.is_key);
        let equal =
            |column: &Column| format!("{} = {}", column.name, self.literal(&row.0[&column.name]));
        format!("DELETE FROM {table} WHERE {}", key.map(equal).collect::<Vec<_>>().join(" AND "))
    }

    fn insertion(&self, table: &str, row: &Row) -> String {
        let names: Vec<&str> = row.0.keys().map(String::as_str).collect();
        let values: Vec<String> = row.0.values().map(|cell| self.literal(cell)).collect();
        format!("INSERT INTO {table} ({}) VALUES ({})", names.join(", "), values.join(", "))
    }

    fn literal(&self, cell: &Cell) -> String {
        match cell {
            Cell::Null => "NULL".to_owned(),
            Cell::Number(number) => number.to_string(),
            Cell::Bytes(bytes) if self.server.is_some() => format!("'\\x{}'", hex::encode(bytes)),
            Cell::Bytes(bytes) => format!("x'{}'", hex::encode(bytes)),
        }
    }

    async fn execute(&mut self, statement: String) -> Result<(), sqlx::Error> {
        let statement = sqlx::raw_sql(AssertSqlSafe(statement));
        match &mut self.connection {
            Connection::Sqlite(connection) => statement.execute(&mut **connection).await.map(drop),
            Connection::Postgres(connection) => {
                statement.execute(&mut **connection).await.map(drop)
            }
        }
    }
}

async fn administer(server: &str, statement: String) {
    let mut connection = PgConnection::connect(server).await.unwrap();
    sqlx::query(AssertSqlSafe(statement)).execute(&mut connection).await.unwrap();
}

fn with_database(server: &str, name: &str) -> String {
    let (base, query) = server.split_once('?').unwrap_or((server, ""));
    let (scheme, rest) = base.split_once("://").unwrap();
    let authority = rest.split('/').next().unwrap();
    format!("{scheme}://{authority}/{name}?{query}")
}
