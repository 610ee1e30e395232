//! Saves a batch in one transaction: replay entries, records, revocations to send, and the tree.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_audit::{Frontier, SealedRecord};
use exequatur_core::time::UnixTime;
use sqlx::{AssertSqlSafe, Connection as _, Postgres, Transaction};

use super::{PostgresStore, classify};
use crate::{
    AdmittedBatch, AppendItem, AppendResult, IssuedToken, OutboxKey, OutboxRow, OutboxState,
    PROOF_BYTES, Restoration, RestoreOutcome, StoreError, StoredRecord, StoredToken,
    backend::Backend as _, batch, column,
};

/// What an insert does if the row exists.
#[derive(Clone, Copy)]
pub(super) enum OnConflict {
    Fail,
    Keep,
}

impl OnConflict {
    fn statement(self, insert: &str) -> AssertSqlSafe<String> {
        AssertSqlSafe(match self {
            Self::Fail => insert.to_owned(),
            Self::Keep => format!("{insert} ON CONFLICT DO NOTHING"),
        })
    }
}

impl PostgresStore {
    pub(super) async fn append_batch(
        &self,
        base: &Frontier,
        batch: Vec<AppendItem>,
    ) -> Result<AppendResult, StoreError> {
        let wanted = batch::replay_entries(&batch);
        let mut connection = self.connection().await?;
        let mut tx = connection.begin().await.map_err(classify)?;
        if batch.is_empty() {
            prove_space(&mut tx).await?;
        }
        let new = insert_replays(&mut tx, wanted).await?;
        let admitted = batch::admit(base, batch, new);
        delete_replays(&mut tx, admitted.orphans.iter()).await?;
        let appended = self.write(&mut tx, admitted, OnConflict::Fail).await?;
        self.advance(&mut tx, base, &appended.frontier, self.own.started()).await?;
        tx.commit().await.map_err(classify)?;
        Ok(appended)
    }

    pub(super) async fn restore_items(
        &self,
        Restoration { base, items, mut unused }: Restoration,
    ) -> Result<RestoreOutcome, StoreError> {
        let mut connection = self.connection().await?;
        let mut tx = connection.begin().await.map_err(classify)?;
        let new = insert_replays(&mut tx, batch::replay_entries(&items)).await?;
        unused.retain(|key| !new.contains(key));
        if !unused.is_empty() {
            tx.rollback().await.map_err(classify)?;
            return Ok(RestoreOutcome::Used(unused));
        }
        let admitted = batch::admit_again(&base, items);
        let appended = self.write(&mut tx, admitted, OnConflict::Keep).await?;
        self.advance(&mut tx, &base, &appended.frontier, None).await?;
        tx.commit().await.map_err(classify)?;
        Ok(RestoreOutcome::Saved(appended.frontier))
    }

    /// Writes all rows of a batch except its replay entries and the tree.
    async fn write(
        &self,
        tx: &mut Transaction<'_, Postgres>,
        admitted: AdmittedBatch,
        on_conflict: OnConflict,
    ) -> Result<AppendResult, StoreError> {
        self.insert_records(tx, &admitted.records, on_conflict).await?;
        insert_outbox(tx, admitted.outbox, on_conflict).await?;
        insert_issued(tx, &admitted.issued, on_conflict).await?;
        insert_stored(tx, &admitted.stored_tokens, on_conflict).await?;
        take_back(tx, &admitted.taken_back).await?;
        Ok(admitted.appended)
    }

    async fn insert_records(
        &self,
        tx: &mut Transaction<'_, Postgres>,
        records: &[StoredRecord],
        on_conflict: OnConflict,
    ) -> Result<(), StoreError> {
        if records.is_empty() {
            return Ok(());
        }
        let seqs: Vec<i64> = records.iter().map(|r| column::from_seq(r.seq)).collect();
        let times: Vec<i64> = records.iter().map(|r| column::from_time(r.recorded_at)).collect();
        sqlx::query(on_conflict.statement(
            "INSERT INTO audit_record (log, seq, recorded_at, record, salt, personal, \
             personal_salt, personal_digest, leaf) \
             SELECT $1, * FROM UNNEST($2::bigint[], $3::bigint[], $4::bytea[], $5::bytea[], \
             $6::bytea[], $7::bytea[], $8::bytea[], $9::bytea[])",
        ))
        .bind(self.own.id().0.cast_signed())
        .bind(seqs)
        .bind(times)
        .bind(column_values(records, |r| r.record.as_slice()))
        .bind(column_values(records, |r| r.salt.as_slice()))
        .bind(column_values(records, |r| r.personal.as_ref().map(|p| p.bytes.as_slice())))
        .bind(column_values(records, |r| r.personal.as_ref().map(|p| p.salt.as_slice())))
        .bind(column_values(records, |r| r.personal_digest.as_slice()))
        .bind(column_values(records, |r| r.leaf.as_slice()))
        .execute(&mut **tx)
        .await
        .map_err(classify_insert)?;
        Ok(())
    }

    /// Advances the tree if it is still at `base`, this process has claimed the log, and the
    /// server has started at the given time, if any. The row stays locked until the transaction
    /// ends, so another process can take over the log only before or after it.
    async fn advance(
        &self,
        tx: &mut Transaction<'_, Postgres>,
        base: &Frontier,
        next: &Frontier,
        started: Option<i64>,
    ) -> Result<(), StoreError> {
        let done = sqlx::query(AssertSqlSafe(format!(
            "UPDATE audit_log SET size = $1, frontier = $2 \
             WHERE log = $3 AND writer_epoch = $4 AND frontier = $5 AND coalesce({} = $6, true)",
            Self::STARTED
        )))
        .bind(column::from_seq(next.size()))
        .bind(next.to_bytes())
        .bind(self.own.id().0.cast_signed())
        .bind(self.own.epoch)
        .bind(base.to_bytes())
        .bind(started)
        .execute(&mut **tx)
        .await
        .map_err(classify)?;
        if done.rows_affected() == 1 {
            return Ok(());
        }
        let epoch = sqlx::query_scalar("SELECT writer_epoch FROM audit_log WHERE log = $1")
            .bind(self.own.id().0.cast_signed())
            .fetch_optional(&mut **tx)
            .await
            .map_err(classify)?;
        Err(self.own.refusal(epoch))
    }
}

async fn prove_space(tx: &mut Transaction<'_, Postgres>) -> Result<(), StoreError> {
    sqlx::query(
        "INSERT INTO proof_of_space (id, filler) VALUES (1, $1) \
         ON CONFLICT (id) DO UPDATE SET filler = excluded.filler",
    )
    .bind(vec![0_u8; PROOF_BYTES])
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    Ok(())
}

async fn insert_replays(
    tx: &mut Transaction<'_, Postgres>,
    wanted: BTreeMap<[u8; 32], UnixTime>,
) -> Result<BTreeSet<[u8; 32]>, StoreError> {
    if wanted.is_empty() {
        return Ok(BTreeSet::new());
    }
    let expiries: Vec<i64> = wanted.values().copied().map(column::from_time).collect();
    let keys: Vec<&[u8]> = wanted.keys().map(<[u8; 32]>::as_slice).collect();
    // If another node is inserting the same entry, this waits for the result.
    let new: Vec<Vec<u8>> = sqlx::query_scalar(
        "INSERT INTO replay (key, expires_at) SELECT * FROM UNNEST($1::bytea[], $2::bigint[]) \
         ON CONFLICT DO NOTHING RETURNING key",
    )
    .bind(keys)
    .bind(expiries)
    .fetch_all(&mut **tx)
    .await
    .map_err(classify)?;
    new.iter().map(|key| column::to_digest(key)).collect()
}

async fn take_back(
    tx: &mut Transaction<'_, Postgres>,
    taken_back: &[[u8; 32]],
) -> Result<(), StoreError> {
    if taken_back.is_empty() {
        return Ok(());
    }
    delete_replays(tx, taken_back.iter()).await?;
    let ids: Vec<&[u8]> = taken_back.iter().map(<[u8; 32]>::as_slice).collect();
    sqlx::query("DELETE FROM stored_token WHERE id = ANY($1::bytea[])")
        .bind(ids)
        .execute(&mut **tx)
        .await
        .map_err(classify)?;
    Ok(())
}

async fn delete_replays(
    tx: &mut Transaction<'_, Postgres>,
    keys: impl ExactSizeIterator<Item = &[u8; 32]>,
) -> Result<(), StoreError> {
    if keys.len() == 0 {
        return Ok(());
    }
    let keys: Vec<&[u8]> = keys.map(<[u8; 32]>::as_slice).collect();
    sqlx::query("DELETE FROM replay WHERE key = ANY($1::bytea[])")
        .bind(keys)
        .execute(&mut **tx)
        .await
        .map_err(classify)?;
    Ok(())
}

pub(super) async fn insert_issued(
    tx: &mut Transaction<'_, Postgres>,
    issued: &[IssuedToken],
    on_conflict: OnConflict,
) -> Result<(), StoreError> {
    if issued.is_empty() {
        return Ok(());
    }
    let numbers = |of: fn(&IssuedToken) -> i64| issued.iter().map(of).collect::<Vec<i64>>();
    let trailers: Vec<&[u8]> = issued.iter().map(|token| token.trailer.as_slice()).collect();
    sqlx::query(on_conflict.statement(
        "INSERT INTO issued_token (expires_at, list_id, list_index, trailer, kid, abroad, mac) \
         SELECT * FROM UNNEST($1::bigint[], $2::bigint[], $3::bigint[], $4::bytea[], $5::bytea[], \
         $6::bigint[], $7::bytea[])",
    ))
    .bind(numbers(|token| column::from_time(token.expires_at)))
    .bind(numbers(|token| token.list_id.cast_signed()))
    .bind(numbers(|token| i64::from(token.index)))
    .bind(trailers)
    .bind(
        issued.iter().map(|token| token.kid.as_ref().map(<[u8; 32]>::as_slice)).collect::<Vec<_>>(),
    )
    .bind(numbers(|token| i64::from(token.abroad)))
    .bind(issued.iter().map(|token| token.mac.0.as_slice()).collect::<Vec<_>>())
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    insert_search_keys(tx, &column::from_search_keys(issued), on_conflict).await
}

async fn insert_search_keys(
    tx: &mut Transaction<'_, Postgres>,
    rows: &[[i64; 4]],
    on_conflict: OnConflict,
) -> Result<(), StoreError> {
    if rows.is_empty() {
        return Ok(());
    }
    let column = |of: fn(&[i64; 4]) -> i64| rows.iter().map(of).collect::<Vec<i64>>();
    sqlx::query(on_conflict.statement(
        "INSERT INTO issued_token_search (expires_at, list_id, list_index, search_key) \
         SELECT * FROM UNNEST($1::bigint[], $2::bigint[], $3::bigint[], $4::bigint[])",
    ))
    .bind(column(|[expires_at, ..]| *expires_at))
    .bind(column(|[_, list_id, ..]| *list_id))
    .bind(column(|[.., index, _]| *index))
    .bind(column(|[.., key]| *key))
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    Ok(())
}

async fn insert_stored(
    tx: &mut Transaction<'_, Postgres>,
    stored_tokens: &[StoredToken],
    on_conflict: OnConflict,
) -> Result<(), StoreError> {
    if stored_tokens.is_empty() {
        return Ok(());
    }
    let bytes =
        |of: fn(&StoredToken) -> &[u8]| stored_tokens.iter().map(of).collect::<Vec<&[u8]>>();
    let expiries: Vec<i64> =
        stored_tokens.iter().map(|token| column::from_time(token.expires_at)).collect();
    sqlx::query(on_conflict.statement(
        "INSERT INTO stored_token (id, expires_at, sealed) \
         SELECT * FROM UNNEST($1::bytea[], $2::bigint[], $3::bytea[])",
    ))
    .bind(bytes(|token| &token.id))
    .bind(expiries)
    .bind(bytes(|token| &token.sealed))
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    Ok(())
}

async fn insert_outbox(
    tx: &mut Transaction<'_, Postgres>,
    outbox: BTreeMap<OutboxKey, OutboxRow>,
    on_conflict: OnConflict,
) -> Result<(), StoreError> {
    if outbox.is_empty() {
        return Ok(());
    }
    let numbers = |of: fn(&OutboxRow) -> i64| outbox.values().map(of).collect::<Vec<i64>>();
    let receipts: Vec<Vec<u8>> = outbox.keys().map(|key| key.receipt.to_vec()).collect();
    let revocations: Vec<Vec<u8>> = outbox.values().map(|row| row.revoke.to_bytes()).collect();
    sqlx::query(on_conflict.statement(
        "INSERT INTO outbox (state, receipt, position, revocation, created_at, expires_at, \
         lease_holder, lease_until, mac) \
         SELECT $1, * FROM UNNEST($2::bytea[], $3::bigint[], $4::bytea[], $5::bigint[], \
         $6::bigint[], $7::bigint[], $8::bigint[], $9::bytea[])",
    ))
    .bind(OutboxState::Pending.columns().0)
    .bind(receipts)
    .bind(numbers(|row| i64::from(row.key.position)))
    .bind(revocations)
    .bind(numbers(|row| column::from_time(row.created_at)))
    .bind(numbers(|row| column::from_time(row.revoke.expires_at)))
    .bind(numbers(|row| row.lease.holder.cast_signed()))
    .bind(numbers(|row| column::from_time(row.lease.until)))
    .bind(outbox.values().map(|row| row.mac.0.as_slice()).collect::<Vec<_>>())
    .execute(&mut **tx)
    .await
    .map_err(classify)?;
    Ok(())
}

fn column_values<'a, T>(
    records: &'a [StoredRecord],
    column: impl Fn(&'a SealedRecord) -> T,
) -> Vec<T> {
    records.iter().map(|record| column(&record.sealed)).collect()
}

/// A duplicate record number means that another process has written to this log, or that the given
/// tree is not the stored one. Reading the tree again shows which.
fn classify_insert(error: sqlx::Error) -> StoreError {
    if error.as_database_error().is_some_and(sqlx::error::DatabaseError::is_unique_violation) {
        return StoreError::Behind;
    }
    classify(error)
}
