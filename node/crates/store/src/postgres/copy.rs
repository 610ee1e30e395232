//! Copies a region's database from SQLite, in one transaction. Both databases have the same tables,
//! so the columns come from the schema of SQLite.

use futures_util::TryStreamExt as _;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, Row as _, SqlitePool};

use super::{classify, open::migrate, route::Route};
use crate::{CopyError, LoginFiles, OpenMode, StoreError};

/// The number of rows in one statement. A tile has about 100 KiB.
const ROWS: usize = 200;

/// Selects the tables and their columns. `region` is copied separately, because only it has text.
/// `proof_of_space` has no data. `changed` has another meaning in PostgreSQL, which sets it itself.
const COLUMNS: &str = "SELECT t.name, c.name, c.type = 'BLOB' FROM sqlite_schema t, \
     pragma_table_info(t.name) c WHERE t.type = 'table' AND t.name NOT LIKE '\\_sqlx%' ESCAPE '\\' \
     AND t.name NOT LIKE 'sqlite%' AND t.name NOT IN ('region', 'proof_of_space') \
     AND c.name <> 'changed' ORDER BY t.name, c.cid";

/// The values of a column in several rows.
enum Values {
    Numbers(Vec<Option<i64>>),
    Bytes(Vec<Option<Vec<u8>>>),
}

/// A table with the rows that are not written yet.
struct Table {
    name: String,
    columns: Vec<(String, Values)>,
}

/// Copies everything from `source`, and returns the number of rows.
pub(crate) async fn copy(
    source: &SqlitePool,
    url: &str,
    files: &LoginFiles,
) -> Result<u64, CopyError> {
    let route = Route::shared(url, files, OpenMode::Write).await?;
    let mut target = route.open().await?;
    migrate(&mut target, &route.location()).await?;
    let mut transaction = target.begin().await.map_err(classify)?;
    let (name, epoch): (String, i64) = sqlx::query_as("SELECT name, epoch FROM region")
        .fetch_one(source)
        .await
        .map_err(classify)?;
    let begun = sqlx::query(
        "INSERT INTO region (id, name, epoch) VALUES (1, $1, $2) ON CONFLICT DO NOTHING",
    )
    .bind(name)
    .bind(epoch)
    .execute(&mut *transaction)
    .await
    .map_err(classify)?;
    if begun.rows_affected() == 0 {
        return Err(CopyError::NotEmpty { location: route.location() });
    }
    let mut copied = 0;
    for table in tables(source).await? {
        copied += copy_table(source, &mut transaction, table).await?;
    }
    transaction.commit().await.map_err(classify)?;
    Ok(copied)
}

async fn tables(source: &SqlitePool) -> Result<Vec<Table>, StoreError> {
    let rows: Vec<(String, String, bool)> =
        sqlx::query_as(COLUMNS).fetch_all(source).await.map_err(classify)?;
    let mut tables: Vec<Table> = Vec::new();
    for (table, column, has_bytes) in rows {
        let column = (column, Values::new(has_bytes));
        match tables.last_mut().filter(|last| last.name == table) {
            Some(last) => last.columns.push(column),
            None => tables.push(Table { name: table, columns: vec![column] }),
        }
    }
    Ok(tables)
}

async fn copy_table(
    source: &SqlitePool,
    target: &mut PgConnection,
    mut table: Table,
) -> Result<u64, StoreError> {
    let mut copied = 0;
    let mut waiting = 0;
    let select = AssertSqlSafe(format!("SELECT {} FROM {}", table.names(), table.name));
    let mut rows = sqlx::query(select).fetch(source);
    while let Some(row) = rows.try_next().await.map_err(classify)? {
        for (index, (_, values)) in table.columns.iter_mut().enumerate() {
            match values {
                Values::Numbers(numbers) => numbers.push(row.try_get(index).map_err(classify)?),
                Values::Bytes(bytes) => bytes.push(row.try_get(index).map_err(classify)?),
            }
        }
        waiting += 1;
        if waiting == ROWS {
            copied += table.write(target).await?;
            waiting = 0;
        }
    }
    Ok(copied + table.write(target).await?)
}

impl Table {
    fn names(&self) -> String {
        self.columns.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Writes the rows that have been read, and forgets them.
    async fn write(&mut self, target: &mut PgConnection) -> Result<u64, StoreError> {
        let types = (1..).zip(&self.columns).map(|(number, (_, values))| match values {
            Values::Numbers(_) => format!("${number}::bigint[]"),
            Values::Bytes(_) => format!("${number}::bytea[]"),
        });
        let types = types.collect::<Vec<_>>().join(", ");
        let text =
            format!("INSERT INTO {} ({}) SELECT * FROM UNNEST({types})", self.name, self.names());
        let mut insert = sqlx::query(AssertSqlSafe(text));
        for (_, values) in &mut self.columns {
            insert = match values {
                Values::Numbers(numbers) => insert.bind(std::mem::take(numbers)),
                Values::Bytes(bytes) => insert.bind(std::mem::take(bytes)),
            };
        }
        Ok(insert.execute(target).await.map_err(classify)?.rows_affected())
    }
}

impl Values {
    const fn new(has_bytes: bool) -> Self {
        if has_bytes { Self::Bytes(Vec::new()) } else { Self::Numbers(Vec::new()) }
    }
}
