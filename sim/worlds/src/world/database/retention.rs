//! The methods of the simulated database that end the life of records. It has no tiles, so it deletes and
//! indexes no records, and no operator of a world asks about a person.

use std::{collections::BTreeSet, future::ready};

use exequatur_audit::{PersonDigest, RecordFacts, Retention, SearchCursor};
use exequatur_core::time::UnixTime;
use exequatur_store::{
    IndexRules, IndexStep, IndexedLog, LogId, PersonIndex, PersonRecords, ProvenTile, RecordId,
    RetentionStore, StoreError, StoredToken,
};
use futures_util::future::BoxFuture;
use rangemap::RangeSet;

use super::Connection;

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

fn refuse<'a, T: Send + 'a>() -> Answer<'a, T> {
    Box::pin(ready(Err(StoreError::Refused { code: "not simulated".to_owned() })))
}

impl RetentionStore for Connection {
    fn pack(&self, _: UnixTime) -> Answer<'_, u64> {
        Box::pin(ready(Ok(0)))
    }

    fn erase_expired(&self, rules: &Retention) -> Answer<'_, u64> {
        let rules = rules.clone();
        self.change(move |tables| {
            let records = tables.logs.values_mut().flat_map(|log| &mut log.records);
            let due = records.filter(|stored| {
                rules.erases(&RecordFacts::read(&stored.sealed.record, stored.recorded_at))
            });
            Ok(due.filter_map(|record| record.sealed.personal.take()).count() as u64)
        })
    }

    /// The simulated database has no files.
    fn purge_erased(&self) -> Answer<'_, ()> {
        Box::pin(ready(Ok(())))
    }

    fn due_tiles(&self, _: LogId, _: u64, _: &Retention) -> Answer<'_, Vec<u64>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn erase_parts(
        &self,
        _: LogId,
        _: &BTreeSet<u64>,
        _: &Retention,
        _: &dyn PersonIndex,
    ) -> Answer<'_, ()> {
        refuse()
    }

    fn delete_records(&self, _: ProvenTile, _: &RangeSet<u64>, _: &Retention) -> Answer<'_, ()> {
        refuse()
    }

    fn find_person(
        &self,
        _: &PersonDigest,
        _: SearchCursor,
        _: &dyn PersonIndex,
    ) -> Answer<'_, PersonRecords> {
        refuse()
    }

    fn indexed_logs(&self) -> Answer<'_, Vec<IndexedLog>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn index_step(
        &self,
        from: RecordId,
        _: u64,
        _: &IndexRules,
        _: &dyn PersonIndex,
    ) -> Answer<'_, IndexStep> {
        Box::pin(ready(Ok(IndexStep::Done(from.seq))))
    }

    fn stored_after(&self, _: Option<[u8; 32]>) -> Answer<'_, Vec<StoredToken>> {
        refuse()
    }

    fn stored_under(
        &self,
        prefix: [u8; 2],
        now: UnixTime,
        limit: u16,
    ) -> Answer<'_, Vec<StoredToken>> {
        self.transact(move |tables| {
            let all = tables.stored_tokens.values();
            let found = all.filter(|row| row.id.starts_with(&prefix) && row.expires_at >= now);
            let mut found: Vec<_> = found.cloned().collect();
            found.sort_by_key(|row| std::cmp::Reverse(row.expires_at));
            found.truncate(limit.into());
            Ok(found)
        })
    }

    fn replace_stored(&self, rows: Vec<StoredToken>) -> Answer<'_, ()> {
        self.change(move |tables| {
            for row in rows {
                let stored = tables.stored_tokens.get(&row.id);
                if stored.is_none_or(|stored| stored.expires_at < row.expires_at) {
                    tables.stored_tokens.insert(row.id, row);
                }
            }
            Ok(())
        })
    }

    fn delete_stored(&self, _: &[[u8; 32]]) -> Answer<'_, ()> {
        refuse()
    }
}
