//! Finds the records of a period, a client, a request or a chain of calls. Nothing is verified.

use std::ops::Range;

use exequatur_core::time::{Ttl, UnixTime};
use exequatur_store::{LogId, LogReader, LogRecord, PAGE_RECORDS_MAX, StoreError, read_records};
use serde::Deserialize;

use super::{chain, progress::Progress};

/// The maximum time between the first and the last record of a request.
const REQUEST_MAX: Ttl = Ttl::from_seconds(120);
/// The maximum time between the first and the last token of a chain of calls. No token outlives the
/// first one, and an access token is valid for an hour at most.
const CHAIN_MAX: Ttl = Ttl::from_seconds(3_720);

/// A search that reads logs backwards from their ends.
pub struct Search<'a> {
    /// The region's logs.
    pub logs: &'a dyn LogReader,
    /// Shows how far they have been read.
    pub progress: Progress,
}

/// The conditions that a record must all meet.
pub struct RecordFilter {
    /// The times of the records.
    pub period: Range<UnixTime>,
    /// The id of a client, or `None` for any record.
    pub client: Option<String>,
    /// The names of events, or none for all events.
    pub events: Vec<String>,
}

/// The members of a record by which it is selected.
#[derive(Deserialize)]
struct Members {
    at: UnixTime,
    event: String,
    client: Option<String>,
}

/// The part of a record that names its request.
#[derive(Deserialize)]
struct RecordRequest {
    request_id: Option<String>,
}

impl Search<'_> {
    /// Returns the newest `count` records by time that a filter selects, and whether there are earlier ones.
    ///
    /// # Errors
    /// A log cannot be read.
    pub async fn newest(
        &self,
        logs: &[LogId],
        filter: &RecordFilter,
        count: usize,
    ) -> Result<(Vec<(LogId, LogRecord)>, bool), StoreError> {
        let mut found = Vec::new();
        for &log in logs {
            // One further record shows whether there are earlier ones.
            let records = self.matching(log, filter, count + 1).await?;
            found.extend(records.into_iter().map(|record| (log, record)));
        }
        found.sort_by_key(|(log, record)| (record.recorded_at, *log, record.seq));
        let newest = found.split_off(found.len().saturating_sub(count));
        Ok((newest, !found.is_empty()))
    }

    /// Returns the records of the request with this id, in their order.
    ///
    /// # Errors
    /// The log cannot be read.
    pub async fn of_request(&self, log: LogId, id: &str) -> Result<Vec<LogRecord>, StoreError> {
        self.related(log, REQUEST_MAX, None, |record| has_request_id(record, id)).await
    }

    /// Returns the records of a chain of calls, each after its parent and with its depth from 0. Each node
    /// may have issued some of the tokens.
    ///
    /// # Errors
    /// A log cannot be read.
    pub async fn of_chain(
        &self,
        logs: &[LogId],
        txn: &str,
    ) -> Result<Vec<(usize, LogId, LogRecord)>, StoreError> {
        let mut found: Vec<(LogId, LogRecord)> = Vec::new();
        for &log in logs {
            let known = found.last().map(|(_, record)| record.recorded_at);
            let is_of = |record: &LogRecord| chain::belongs_to_chain(record, txn);
            let records = self.related(log, CHAIN_MAX, known, is_of).await?;
            found.extend(records.into_iter().map(|record| (log, record)));
        }
        Ok(chain::tree(found))
    }

    /// Reads a log backwards until it has found at least `count` records.
    async fn matching(
        &self,
        log: LogId,
        filter: &RecordFilter,
        count: usize,
    ) -> Result<Vec<LogRecord>, StoreError> {
        let locating = self.progress.spinner("finding the period");
        let mut unread = self.logs.records_between(log, filter.period.clone()).await?;
        drop(locating);
        let progress = self.progress.bar("searching");
        progress.set_length(unread.end.saturating_sub(unread.start));
        let mut found = Vec::new();
        while !unread.is_empty() && found.len() < count {
            let start = unread.end.saturating_sub(PAGE_RECORDS_MAX.into()).max(unread.start);
            let page = read_records(self.logs, log, start..unread.end).await?;
            found.extend(page.into_iter().filter(|record| filter.selects(record)));
            progress.inc(unread.end - start);
            unread.end = start;
        }
        Ok(found)
    }

    /// Returns the records that belong together by `is_meant`. The search begins at the end of the log,
    /// and stops at records that are older than the last one by more than `span`. `known` is the time
    /// of one that another log has.
    async fn related(
        &self,
        log: LogId,
        span: Ttl,
        known: Option<UnixTime>,
        is_meant: impl Fn(&LogRecord) -> bool,
    ) -> Result<Vec<LogRecord>, StoreError> {
        let mut end = self.logs.tail(log).await?.size();
        let mut found: Vec<LogRecord> = Vec::new();
        let progress = self.progress.bar("searching");
        progress.set_length(end);
        while end > 0 {
            let start = end.saturating_sub(u64::from(PAGE_RECORDS_MAX));
            let mut page = read_records(self.logs, log, start..end).await?;
            let oldest = page.first().map(|record| record.recorded_at);
            page.retain(&is_meant);
            page.append(&mut found);
            found = page;
            let begun =
                found.last().map(|record| record.recorded_at).or(known).map(|at| at.minus(span));
            if begun.is_some() && oldest < begun {
                break;
            }
            progress.inc(end - start);
            end = start;
        }
        Ok(found)
    }
}

impl RecordFilter {
    /// Returns whether the filter selects a record. One that cannot be read is selected, so that it
    /// is reported.
    fn selects(&self, record: &LogRecord) -> bool {
        let members = serde_json::from_slice(&record.sealed.record).ok();
        members.is_none_or(|Members { at, event, client }| {
            self.period.contains(&at)
                && (self.events.is_empty() || self.events.contains(&event))
                && (self.client.is_none() || self.client == client)
        })
    }
}

fn has_request_id(record: &LogRecord, id: &str) -> bool {
    let read = serde_json::from_slice::<RecordRequest>(&record.sealed.record);
    read.is_ok_and(|read| read.request_id.as_deref() == Some(id))
}
