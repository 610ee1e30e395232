//! Implements [`Store`] for both databases with statements that both understand.

use std::collections::BTreeMap;

use exequatur_audit::Frontier;
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use futures_util::future::BoxFuture;
use sqlx::AssertSqlSafe;

use super::{
    AppendItem, AppendResult, IssuedToken, LEAVES_PAGE, LeaseRequest, LogId, OUTBOX_PAGE, OpenMode,
    OutboxChanges, OutboxKey, OutboxMoment, OutboxQuery, OutboxState, PAGE_RECORDS_MAX,
    PurgeCounts, RetentionStore, StatusList, Store, StoreError, StoredEdge, StoredRecord,
    StoredRegistration, StoredRow, TokenData,
    backend::{
        Backend,
        Value::{Bytes, Number, Optional},
        change_all, delete_expired, log, page, seq, time,
    },
    column,
    segment::{Parts, read_page},
};

/// The maximum number of ids in a query for stored data.
const STORED_AT_ONCE: usize = 64;

/// Returns the query for the stored data with this number of ids. It also has a row of nulls if the
/// server has not started at `$2`.
fn select_stored<B: Backend>(ids: usize) -> AssertSqlSafe<String> {
    let places: Vec<String> = (3..ids + 3).map(|place| format!("${place}")).collect();
    AssertSqlSafe(format!(
        "SELECT id, sealed FROM stored_token WHERE expires_at >= $1 AND id IN ({}) \
         UNION ALL SELECT NULL, NULL WHERE {} <> $2",
        places.join(", "),
        B::STARTED
    ))
}

/// Checks that no stray segment has the first record number of the next batch, for a log that ends
/// with `base`. Such a row would make every append fail with a duplicate key.
async fn check_end(backend: &impl Backend, base: &Frontier) -> Result<(), StoreError> {
    let text = "SELECT first_seq FROM audit_segment JOIN audit_log USING (log) \
         WHERE log = $1 AND first_seq = $2 AND size = $2";
    let values = vec![log(backend.own_log()), seq(base.size())];
    let rows: Vec<(i64,)> = backend.rows(OpenMode::Read, text, values).await?;
    if rows.is_empty() {
        return Ok(());
    }
    Err(StoreError::damaged(
        "a row of `audit_segment` has the `size` of its log in `audit_log` as its `first_seq`: find \
         out who has written it, keep a copy, and delete it",
    ))
}

impl<B: Backend> Store for B {
    fn append<'a>(
        &'a self,
        base: &'a Frontier,
        batch: Vec<AppendItem>,
    ) -> BoxFuture<'a, Result<AppendResult, StoreError>> {
        Box::pin(async move {
            let is_probe = batch.is_empty();
            let saved = self.guard(self.save(base, batch)).await;
            if saved.as_ref().map_or_else(|error| *error == StoreError::Behind, |_| is_probe) {
                check_end(self, base).await?;
            }
            saved
        })
    }

    fn audit_tail(&self) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        Box::pin(async move {
            let text = "SELECT size, frontier FROM audit_log WHERE log = $1";
            // With write access, this waits for a batch whose outcome is still unknown.
            let rows = self.rows(OpenMode::Write, text, vec![log(self.own_log())]).await?;
            let row: Option<(i64, Vec<u8>)> = rows.into_iter().next();
            let (size, frontier) = row.ok_or(StoreError::damaged("a row is missing"))?;
            column::to_frontier(size, &frontier)
        })
    }

    fn audit_page_of(
        &self,
        of: LogId,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<StoredRecord>, StoreError>> {
        let range = (from, limit.min(PAGE_RECORDS_MAX));
        Box::pin(read_page(self, of, range, Parts::All, |record| record))
    }

    fn log(&self) -> LogId {
        self.own_log()
    }

    fn writer_epoch(&self) -> i64 {
        if B::IS_SHARED { self.own().epoch } else { 0 }
    }

    fn audit_leaves(
        &self,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<[u8; 32]>, StoreError>> {
        let range = (from, limit.min(LEAVES_PAGE));
        Box::pin(read_page(self, self.own_log(), range, Parts::Public, |record| record.sealed.leaf))
    }

    fn audit_edges(&self, of: LogId) -> BoxFuture<'_, Result<Vec<StoredEdge>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT log, size, frontier, mac FROM audit_edge WHERE log = $1 ORDER BY size",
            vec![log(of)],
            |row| Ok(column::to_edge(row)),
        ))
    }

    fn keep_audit_edge(
        &self,
        kept: StoredEdge,
        anchored: u64,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            // The new edge is saved before old ones are deleted, so a crash between the two
            // statements leaves more edges, never none.
            let insert = "INSERT INTO audit_edge (log, size, frontier, mac) \
                 VALUES ($1, $2, $3, $4) ON CONFLICT (log, size) \
                 DO UPDATE SET frontier = excluded.frontier, mac = excluded.mac";
            let StoredEdge { log: of, edge, mac } = kept;
            let values =
                vec![log(of), seq(edge.size()), Bytes(edge.to_bytes()), Bytes(mac.0.into())];
            self.change(insert, values).await?;
            let delete = "DELETE FROM audit_edge WHERE log = $1 AND size < $2";
            self.change(delete, vec![log(of), seq(anchored)]).await?;
            Ok(())
        })
    }

    fn keep_final_head_of(
        &self,
        of: LogId,
        head: FinalHead,
        expires_at: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let text = "INSERT INTO final_head (log, size, anchored_at, expires_at, note) \
                 VALUES ($1, $2, $3, $4, $5) \
                 ON CONFLICT (log, size) DO UPDATE SET note = excluded.note";
            let FinalHead { size, anchored_at, note } = head;
            let values = vec![
                log(of),
                seq(size),
                time(anchored_at),
                time(expires_at),
                Bytes(note.into_bytes()),
            ];
            self.change(text, values).await?;
            Ok(())
        })
    }

    fn final_head(
        &self,
        of: LogId,
        record: Option<u64>,
    ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
        const COVERING: &str = "SELECT size, anchored_at, note FROM final_head \
             WHERE log = $1 AND size > $2 ORDER BY size LIMIT 1";
        const NEWEST: &str = "SELECT size, anchored_at, note FROM final_head \
             WHERE log = $1 AND size >= 0 ORDER BY size DESC LIMIT 1";
        let text = if record.is_some() { COVERING } else { NEWEST };
        let mut values = vec![log(of)];
        values.extend(record.map(seq));
        Box::pin(async move { Ok(page(self, text, values, column::to_final_head).await?.pop()) })
    }

    fn retention(&self) -> &dyn RetentionStore {
        self
    }

    fn issued(
        &self,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        Box::pin(self.live().page(self, None, after, now))
    }

    fn issued_with(
        &self,
        keys: Vec<u64>,
        after: Option<IssuedToken>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<Vec<IssuedToken>, StoreError>> {
        Box::pin(self.live().page(self, Some(keys.into_iter().collect()), after, now))
    }

    fn stored_tokens(
        &self,
        ids: Vec<[u8; 32]>,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<TokenData, StoreError>> {
        Box::pin(async move {
            let mut found = BTreeMap::new();
            for ids in ids.chunks(STORED_AT_ONCE) {
                // Repeat some ids, so that the database prepares only a few different queries.
                let places = ids.len().next_power_of_two();
                let padded = ids.iter().cycle().take(places).map(|id| Bytes(id.to_vec()));
                let started = Optional(self.own().started());
                let values = [time(now), started].into_iter().chain(padded).collect();
                let rows = self.rows(OpenMode::Read, select_stored::<B>(places), values).await?;
                for (id, sealed) in rows {
                    let (id, sealed): (Vec<u8>, Vec<u8>) = Option::zip(id, sealed)
                        .ok_or_else(|| StoreError::unavailable("the server is new"))?;
                    found.insert(column::to_digest(&id)?, sealed);
                }
            }
            Ok(found)
        })
    }

    fn set_live_token_key(&self, key: crate::LiveTokenKey) {
        self.live().key.get_or_init(|| key);
    }

    fn is_shared(&self) -> bool {
        B::IS_SHARED
    }

    fn outbox(&self, which: OutboxQuery) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        // Two separate queries, so that the frequent one can use its index.
        const OPEN: &str = "SELECT receipt, position, revocation, mac, state, decided_at, \
             lease_holder FROM outbox \
             WHERE state <> 1 AND (receipt, position) > ($1, $2) AND expires_at >= $3 \
             ORDER BY receipt, position LIMIT $4";
        const BEYOND: &str = "SELECT receipt, position, revocation, mac, state, decided_at, \
             lease_holder FROM outbox \
             WHERE (state <> 1 OR decided_at > $5) AND (receipt, position) > ($1, $2) \
             AND expires_at >= $3 ORDER BY receipt, position LIMIT $4";
        let (receipt, position) = column::from_outbox_cursor(which.after);
        let limit = Number(OUTBOX_PAGE.into());
        let mut values = vec![Bytes(receipt), Number(position), time(which.now), limit];
        values.extend(which.beyond.map(seq));
        let text = if which.beyond.is_some() { BEYOND } else { OPEN };
        Box::pin(page(self, text, values, column::to_outbox))
    }

    fn outbox_changes(
        &self,
        since: Option<OutboxMoment>,
    ) -> BoxFuture<'_, Result<OutboxChanges, StoreError>> {
        Box::pin(async move {
            // Read the moment first. A row that changes while the pages are read is returned again
            // the next time.
            let moment: Vec<(String,)> = self.rows(OpenMode::Read, B::MOMENT, Vec::new()).await?;
            let moment = moment.into_iter().next();
            let (until,) = moment.ok_or(StoreError::damaged("a row is missing"))?;
            let mut rows = Vec::new();
            let until = OutboxMoment(until);
            let Some(since) = since.filter(|since| since.has_same_server(&until)) else {
                return Ok(OutboxChanges { rows, until });
            };
            let mut after = None;
            loop {
                let page = self.changed(&since, after.take()).await?;
                let is_last = page.len() < OUTBOX_PAGE as usize;
                for columns in page {
                    let (row, cursor) = column::to_changed(columns)?;
                    rows.push(row);
                    after = Some(cursor);
                }
                if is_last {
                    return Ok(OutboxChanges { rows, until });
                }
            }
        })
    }

    fn lease_outbox(
        &self,
        request: LeaseRequest,
    ) -> BoxFuture<'_, Result<Vec<StoredRow>, StoreError>> {
        Box::pin(async move {
            let text = format!(
                "UPDATE outbox SET lease_holder = $1, lease_until = $2 \
                 WHERE (receipt, position) IN \
                 (SELECT receipt, position FROM outbox WHERE state <> 1 AND state = 0 \
                 AND (lease_until < $3 OR lease_until > $5) ORDER BY lease_until LIMIT $4{}) \
                 RETURNING receipt, position, revocation, mac, state, decided_at, lease_holder",
                B::SKIP_LOCKED
            );
            let values = vec![
                Number(request.lease.holder.cast_signed()),
                time(request.lease.until),
                time(request.now),
                Number(request.limit.into()),
                time(request.latest_lease()),
            ];
            let rows = self.rows(OpenMode::Write, AssertSqlSafe(text), values).await?;
            rows.into_iter().map(column::to_outbox).collect()
        })
    }

    fn settle_outbox(
        &self,
        settled: Vec<(OutboxKey, OutboxState)>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.guard(self.settle(settled)))
    }

    fn reopen_outbox(&self, epoch: u32, index: u64) -> BoxFuture<'_, Result<u32, StoreError>> {
        Box::pin(self.guard(self.reopen(epoch, index)))
    }

    fn registrations(&self) -> BoxFuture<'_, Result<Vec<StoredRegistration>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT node, document FROM registration ORDER BY node",
            Vec::new(),
            |(node, document): (i64, Vec<u8>)| {
                Ok(StoredRegistration { node: node.cast_unsigned(), document })
            },
        ))
    }

    fn register(&self, registration: StoredRegistration) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            // An empty document marks a removed node. It is never overwritten, so that node cannot
            // register again.
            let text = "INSERT INTO registration (node, document) VALUES ($1, $2) \
                 ON CONFLICT (node) DO UPDATE SET document = excluded.document \
                 WHERE length(registration.document) > 0";
            let StoredRegistration { node, document } = registration;
            self.change(text, vec![Number(node.cast_signed()), Bytes(document)]).await?;
            Ok(())
        })
    }

    fn purge(&self, now: UnixTime) -> BoxFuture<'_, Result<PurgeCounts, StoreError>> {
        // The newest checkpoint of each log is kept after its expiry, because no later one covers
        // the log's records.
        let old_heads = format!(
            "DELETE FROM final_head WHERE (log, size) IN (SELECT log, size FROM final_head head \
             WHERE expires_at < $2 AND size < (SELECT max(size) FROM final_head WHERE log = head.log) \
             LIMIT $1{})",
            B::SKIP_LOCKED
        );
        Box::pin(async move {
            Ok(PurgeCounts {
                issued: self.live().purge(now).await,
                replays: delete_expired(self, "replay", "key", now).await?,
                outbox: delete_expired(self, "outbox", "receipt, position", now).await?,
                stored_tokens: delete_expired(self, "stored_token", "id", now).await?,
                final_heads: change_all(self, old_heads.into(), vec![time(now)]).await?,
            })
        })
    }

    fn draw_status_list(&self, list: StatusList) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(async move {
            let text = "INSERT INTO status_list (list_id, drawn_at, used_at, decoy_seed, mac, \
                 log) VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING";
            let id = Number(list.list_id.cast_signed());
            let seed = Bytes(column::from_seed(list.decoy_seed));
            let mac = Bytes(list.mac.0.into());
            let values =
                vec![id, time(list.drawn_at), time(list.used_at), seed, mac, log(list.log)];
            Ok(self.change(text, values).await? == 1)
        })
    }

    fn use_status_list(
        &self,
        list_id: u64,
        now: UnixTime,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let text = "UPDATE status_list SET used_at = $2 WHERE list_id = $1 AND used_at < $2";
            self.change(text, vec![Number(list_id.cast_signed()), time(now)]).await?;
            Ok(())
        })
    }

    fn status_lists(&self, since: UnixTime) -> BoxFuture<'_, Result<Vec<StatusList>, StoreError>> {
        Box::pin(page(
            self,
            "SELECT list_id, drawn_at, used_at, decoy_seed, mac, log FROM status_list \
             WHERE used_at >= $1 ORDER BY drawn_at DESC, list_id",
            vec![time(since)],
            column::to_status_list,
        ))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.close_connections())
    }
}
