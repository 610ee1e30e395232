//! Saves a batch in one transaction: replay entries, segments, revocations to send, and the tree.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use sqlx::{AssertSqlSafe, Connection, Sqlite, SqliteConnection, Transaction};

use super::{SqliteStore, chunk::ChunkedStatement, classify, close_after_failure};
use crate::{
    AppendItem, AppendResult, OutboxRow, OutboxState, PROOF_BYTES, StoreError, StoredToken, admit,
    backend::{Value, query},
    column,
    segment::Segment,
};

/// Inserts the values of a segment's row, `live_until` and `live`.
const INSERT_SEGMENT: &str = "INSERT OR FAIL INTO audit_segment (log, first_seq, records, base, \
     tip, newest, personal_since, entries, times, personal, live_until, live) \
     VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";

/// The statements of an append, in all sizes. `OR FAIL` saves SQLite a journal for undoing a single
/// statement, which is not needed because any failure here undoes the whole transaction.
pub(super) struct Statements {
    known: ChunkedStatement,
    replays: ChunkedStatement,
    outbox: ChunkedStatement,
    stored_tokens: ChunkedStatement,
    pub(super) settle: ChunkedStatement,
}

impl Statements {
    pub(super) fn new() -> Self {
        Self {
            known: ChunkedStatement::new("SELECT key FROM replay WHERE key IN (VALUES", 1, ")"),
            replays: ChunkedStatement::new(
                "INSERT OR FAIL INTO replay (key, expires_at) VALUES",
                2,
                "",
            ),
            outbox: ChunkedStatement::new(
                "INSERT OR FAIL INTO outbox (receipt, position, revocation, mac, state, \
                 created_at, expires_at, lease_holder, lease_until, changed) VALUES",
                10,
                "",
            ),
            stored_tokens: ChunkedStatement::new(
                "INSERT OR FAIL INTO stored_token (id, expires_at, sealed) VALUES",
                3,
                "",
            ),
            // `MATERIALIZED` prevents SQLite from scanning the whole outbox and searching the
            // values for each row.
            settle: ChunkedStatement::new(
                "WITH done AS MATERIALIZED (VALUES",
                5,
                ") UPDATE outbox SET state = done.column3, decided_at = done.column4, \
                 changed = done.column5 FROM done WHERE outbox.receipt = done.column1 \
                 AND outbox.position = done.column2 AND outbox.state = 0",
            ),
        }
    }
}

#[cfg(test)]
impl Statements {
    /// Returns the text of every statement in all sizes.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        let Self { known, replays, outbox, stored_tokens, settle } = self;
        let all = [known, replays, outbox, stored_tokens, settle];
        all.into_iter().flat_map(ChunkedStatement::texts)
    }
}

impl SqliteStore {
    pub(super) async fn append_batch(
        &self,
        base: &Frontier,
        batch: Vec<AppendItem>,
    ) -> Result<AppendResult, StoreError> {
        let mut connection = self.writer.acquire().await.map_err(classify)?;
        let result = self.append_on(&mut connection, base, &batch).await;
        close_after_failure(connection, result).await
    }

    async fn append_on(
        &self,
        connection: &mut SqliteConnection,
        base: &Frontier,
        batch: &[AppendItem],
    ) -> Result<AppendResult, StoreError> {
        let mut tx = connection.begin_with("BEGIN IMMEDIATE").await.map_err(classify)?;
        // An empty batch is a probe. It must write pages, or it would succeed on a full disk.
        if batch.is_empty() {
            prove_space(&mut tx).await?;
        }
        let admitted = admit(base, batch, &self.known_keys(&mut tx, batch).await?);
        self.advance(&mut tx, base, &admitted.appended.frontier).await?;
        self.insert_replays(&mut tx, &admitted.replays).await?;
        for Segment { row, live_until, live } in
            Segment::cut(base, &admitted.items, self.live.key.get())?
        {
            let mut values = row.into_values(self.own.id());
            values.extend([Value::Optional(live_until), Value::OptionalBytes(live)]);
            let insert = query::<Sqlite>(INSERT_SEGMENT, values);
            insert.execute(&mut *tx).await.map_err(classify_insert)?;
        }
        self.insert_outbox(&mut tx, admitted.outbox()).await?;
        self.insert_stored(&mut tx, admitted.stored_tokens().collect()).await?;
        take_back(&mut tx, admitted.taken_back).await?;
        tx.commit().await.map_err(classify)?;
        Ok(admitted.appended)
    }

    /// Returns the keys of a batch that are in the database. No other writer can add one before this
    /// transaction ends.
    async fn known_keys(
        &self,
        tx: &mut Transaction<'_, Sqlite>,
        batch: &[AppendItem],
    ) -> Result<BTreeSet<[u8; 32]>, StoreError> {
        let keys: Vec<_> =
            batch.iter().flat_map(|item| &item.replays).map(|entry| entry.key).collect();
        let pieces = self.statements.known.pieces(keys.len());
        let mut keys = keys.into_iter();
        let mut known = BTreeSet::new();
        for (size, text) in pieces {
            let mut query = sqlx::query_scalar(AssertSqlSafe(text));
            for key in keys.by_ref().take(size) {
                query = query.bind(key.to_vec());
            }
            let found: Vec<Vec<u8>> = query.fetch_all(&mut **tx).await.map_err(classify)?;
            for key in found {
                known.insert(column::to_digest(&key)?);
            }
        }
        Ok(known)
    }

    async fn insert_replays(
        &self,
        tx: &mut Transaction<'_, Sqlite>,
        entries: &BTreeMap<[u8; 32], UnixTime>,
    ) -> Result<(), StoreError> {
        let pieces = self.statements.replays.pieces(entries.len());
        let mut rows = entries.iter();
        for (size, text) in pieces {
            let mut query = sqlx::query(AssertSqlSafe(text));
            for (key, expires_at) in rows.by_ref().take(size) {
                query = query.bind(key.to_vec()).bind(column::from_time(*expires_at));
            }
            query.execute(&mut **tx).await.map_err(classify)?;
        }
        Ok(())
    }

    async fn insert_outbox(
        &self,
        tx: &mut Transaction<'_, Sqlite>,
        outbox: Vec<&OutboxRow>,
    ) -> Result<(), StoreError> {
        let change = self.next_change();
        let pieces = self.statements.outbox.pieces(outbox.len());
        let mut rows = outbox.into_iter();
        for (size, text) in pieces {
            let mut query = sqlx::query(AssertSqlSafe(text));
            for row in rows.by_ref().take(size) {
                query = query
                    .bind(row.key.receipt.to_vec())
                    .bind(row.key.position)
                    .bind(row.revoke.to_bytes())
                    .bind(row.mac.0.to_vec())
                    .bind(OutboxState::Pending.columns().0)
                    .bind(column::from_time(row.created_at))
                    .bind(column::from_time(row.revoke.expires_at))
                    .bind(row.lease.holder.cast_signed())
                    .bind(column::from_time(row.lease.until))
                    .bind(change);
            }
            query.execute(&mut **tx).await.map_err(classify)?;
        }
        Ok(())
    }

    async fn insert_stored(
        &self,
        tx: &mut Transaction<'_, Sqlite>,
        stored_tokens: Vec<&StoredToken>,
    ) -> Result<(), StoreError> {
        let pieces = self.statements.stored_tokens.pieces(stored_tokens.len());
        let mut rows = stored_tokens.into_iter();
        for (size, text) in pieces {
            let mut query = sqlx::query(AssertSqlSafe(text));
            for StoredToken { id, expires_at, sealed } in rows.by_ref().take(size) {
                query = query.bind(id.to_vec()).bind(column::from_time(*expires_at)).bind(sealed);
            }
            query.execute(&mut **tx).await.map_err(classify)?;
        }
        Ok(())
    }

    /// Advances the tree if it is still at `base` and this process still owns the log.
    async fn advance(
        &self,
        tx: &mut Transaction<'_, Sqlite>,
        base: &Frontier,
        next: &Frontier,
    ) -> Result<(), StoreError> {
        let done = sqlx::query(
            "UPDATE audit_log SET size = ?1, frontier = ?2, \
             end_mac = coalesce(?6, CASE WHEN ?1 = ?5 THEN end_mac END) \
             WHERE log = ?3 AND writer_epoch = ?4 AND size = ?5",
        )
        .bind(column::from_seq(next.size()))
        .bind(next.to_bytes())
        .bind(self.own.id().0.cast_signed())
        .bind(self.own.epoch)
        .bind(column::from_seq(base.size()))
        .bind(self.own.end_mac(next))
        .execute(&mut **tx)
        .await
        .map_err(classify)?;
        if done.rows_affected() == 1 {
            return Ok(());
        }
        let epoch = sqlx::query_scalar("SELECT writer_epoch FROM audit_log WHERE log = ?1")
            .bind(self.own.id().0.cast_signed())
            .fetch_optional(&mut **tx)
            .await
            .map_err(classify)?;
        Err(self.own.refusal(epoch))
    }
}

async fn take_back(
    tx: &mut Transaction<'_, Sqlite>,
    taken_back: Vec<[u8; 32]>,
) -> Result<(), StoreError> {
    for key in taken_back {
        for text in ["DELETE FROM replay WHERE key = ?1", "DELETE FROM stored_token WHERE id = ?1"]
        {
            sqlx::query(text).bind(key.to_vec()).execute(&mut **tx).await.map_err(classify)?;
        }
    }
    Ok(())
}

/// Writes data to prove that there is space. The data is random because SQLite does not write
/// unchanged pages.
async fn prove_space(tx: &mut Transaction<'_, Sqlite>) -> Result<(), StoreError> {
    sqlx::query(
        "INSERT INTO proof_of_space (id, filler) VALUES (1, randomblob(?1)) \
         ON CONFLICT (id) DO UPDATE SET filler = excluded.filler",
    )
    .bind(PROOF_BYTES)
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    Ok(())
}

/// A duplicate record number means that the given tree is not the stored one.
fn classify_insert(error: sqlx::Error) -> StoreError {
    if error.as_database_error().is_some_and(sqlx::error::DatabaseError::is_unique_violation) {
        return StoreError::Behind;
    }
    classify(error)
}
