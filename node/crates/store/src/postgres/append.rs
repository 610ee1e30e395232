//! Saves a batch in one round trip, by calling the function `append_1` of the migration.
//!
//! The writer assumes that every single-use value is new. If the function knows some, it saves
//! nothing, and the writer sends the batch again without their items. No item is added meanwhile, so
//! each attempt knows more values than the one before.

use std::collections::BTreeSet;

use exequatur_audit::Frontier;

use super::{PostgresStore, classify};
use crate::{
    AdmittedBatch, AppendItem, AppendResult, OutboxRow, PROOF_BYTES, Restoration, RestoreOutcome,
    StoreError, admit, admit_again, column, segment::Segment,
};

const APPEND: &str = "SELECT append_1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, \
     $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26, $27, $28, $29, $30, $31, \
     $32, $33, $34, $35, $36, $37)";

/// The SQLSTATEs that the function raises.
const BEHIND: &str = "EX001";
const FENCED: &str = "EX002";

type Call<'q> =
    sqlx::query::QueryScalar<'q, sqlx::Postgres, Vec<Vec<u8>>, sqlx::postgres::PgArguments>;

/// The reason for a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Append,
    /// The batch is empty, and proves that the database has space.
    Probe,
    Restore,
}

impl PostgresStore {
    pub(super) async fn append_batch(
        &self,
        base: &Frontier,
        batch: Vec<AppendItem>,
    ) -> Result<AppendResult, StoreError> {
        let purpose = if batch.is_empty() { Purpose::Probe } else { Purpose::Append };
        let mut known = BTreeSet::new();
        loop {
            let admitted = admit(base, &batch, &known);
            let unused = admitted.replays.keys().copied().collect();
            let used = self.call(purpose, base, &admitted, unused).await?;
            if used.is_empty() {
                return Ok(admitted.appended);
            }
            known.extend(used);
        }
    }

    pub(super) async fn restore_items(
        &self,
        Restoration { base, items, unused }: Restoration,
    ) -> Result<RestoreOutcome, StoreError> {
        let admitted = admit_again(&base, &items);
        let used = self.call(Purpose::Restore, &base, &admitted, unused).await?;
        Ok(if used.is_empty() {
            RestoreOutcome::Saved(admitted.appended.frontier)
        } else {
            RestoreOutcome::Used(used)
        })
    }

    /// Saves a batch, unless some keys of `unused` exist. Returns these keys.
    async fn call(
        &self,
        purpose: Purpose,
        base: &Frontier,
        batch: &AdmittedBatch<'_>,
        mut unused: BTreeSet<[u8; 32]>,
    ) -> Result<BTreeSet<[u8; 32]>, StoreError> {
        let segments = Segment::cut(base, &batch.items, self.live.key.get())?;
        let next = &batch.appended.frontier;
        let call = sqlx::query_scalar(APPEND)
            .bind(self.own.id().0.cast_signed())
            .bind(self.own.epoch)
            .bind(self.own.claims())
            // A new server accepts no batch before the log is restored.
            .bind(self.own.started().filter(|_| purpose != Purpose::Restore))
            .bind(purpose == Purpose::Restore)
            .bind(if purpose == Purpose::Probe { PROOF_BYTES } else { 0 })
            .bind(column::from_seq(base.size()))
            .bind(base.to_bytes())
            .bind(column::from_seq(next.size()))
            .bind(next.to_bytes())
            .bind(self.own.end_mac(next))
            .bind(array(batch.replays.keys(), <[u8; 32]>::as_slice))
            .bind(array(batch.replays.values(), |until| column::from_time(*until)))
            .bind(array(&unused, <[u8; 32]>::as_slice));
        let call = bind_outbox(bind_segments(call, &segments), &batch.outbox())
            .bind(array(batch.stored_tokens(), |token| token.id.as_slice()))
            .bind(array(batch.stored_tokens(), |token| column::from_time(token.expires_at)))
            .bind(array(batch.stored_tokens(), |token| token.sealed.as_slice()))
            .bind(array(&batch.taken_back, <[u8; 32]>::as_slice));
        let mut session = self.pool.acquire_recent().await?;
        let used = call.fetch_all(&mut *session).await.map_err(classify_call)?.concat();
        session.release_ready();
        let count = used.len();
        unused.retain(|key| used.iter().any(|used| used == key));
        // A key that was not sent would not shrink the batch, and the caller would try again
        // endlessly.
        if unused.len() == count {
            Ok(unused)
        } else {
            Err(StoreError::damaged("the function `append_1` names a value that was not sent"))
        }
    }
}

fn bind_segments<'q>(call: Call<'q>, segments: &'q [Segment]) -> Call<'q> {
    call.bind(array(segments, |segment| segment.row.first_seq))
        .bind(array(segments, |segment| segment.row.records))
        .bind(array(segments, |segment| segment.row.base.as_deref()))
        .bind(array(segments, |segment| segment.row.tip))
        .bind(array(segments, |segment| segment.row.newest))
        .bind(array(segments, |segment| segment.row.personal_since))
        .bind(array(segments, |segment| segment.row.entries.as_slice()))
        .bind(array(segments, |segment| segment.row.times.as_slice()))
        .bind(array(segments, |segment| segment.row.personal.as_deref()))
        .bind(array(segments, |segment| segment.live_until))
        .bind(array(segments, |segment| segment.live.as_deref()))
}

fn bind_outbox<'q>(call: Call<'q>, rows: &[&'q OutboxRow]) -> Call<'q> {
    call.bind(array(rows, |row| row.key.receipt.as_slice()))
        .bind(array(rows, |row| i64::from(row.key.position)))
        .bind(array(rows, |row| row.revoke.to_bytes()))
        .bind(array(rows, |row| row.mac.0.as_slice()))
        .bind(array(rows, |row| column::from_time(row.created_at)))
        .bind(array(rows, |row| column::from_time(row.revoke.expires_at)))
        .bind(array(rows, |row| row.lease.holder.cast_signed()))
        .bind(array(rows, |row| column::from_time(row.lease.until)))
}

/// Returns one column of several rows.
fn array<R, T>(rows: impl IntoIterator<Item = R>, column: impl Fn(R) -> T) -> Vec<T> {
    rows.into_iter().map(column).collect()
}

fn classify_call(error: sqlx::Error) -> StoreError {
    match error.as_database_error().and_then(sqlx::error::DatabaseError::code).as_deref() {
        Some(BEHIND) => StoreError::Behind,
        Some(FENCED) => StoreError::Fenced,
        _ => classify(error),
    }
}
