//! The audit logs of a region, as a node on another machine hands them out.

use std::{ops::Range, sync::Mutex, time::Duration};

use exequatur_admin_api::{AdminClient, AdminRequest, CallError, Cause};
use exequatur_audit::{Frontier, LogTile, TILE_WIDTH};
use exequatur_core::time::UnixTime;
use exequatur_ledger::FinalHead;
use exequatur_platform::sync::lock;
use exequatur_server::admin::audit::{
    FindAuditLogs, FindAuditPeriod, GetAuditRecords, GetAuditRows, GetAuditTile, GetCheckpoint,
    ListAuditLogs,
};
use exequatur_store::{FoundLog, LogId, LogReader, LogRecord, LogSpan, LogSummary, StoreError};
use futures_util::future::BoxFuture;
use tokio::time::sleep;

/// The pause after a request that the node has refused because of the operator's rate. On a fast network
/// a long log is always read at that rate.
const PAUSE: Duration = Duration::from_millis(100);
/// The number of these pauses after which one request fails.
const PAUSES_MAX: u32 = 100;

/// Fetches what a command reads. It checks nothing but the form of the answers.
pub(super) struct RemoteLogs<'a> {
    node: &'a AdminClient,
    /// The first request that has failed.
    failure: Mutex<Option<CallError>>,
}

impl<'a> RemoteLogs<'a> {
    pub(super) const fn new(node: &'a AdminClient) -> Self {
        Self { node, failure: Mutex::new(None) }
    }

    /// Returns the first failure. It replaces whatever the command has concluded: a broken connection is
    /// neither a fault of the database nor a changed log.
    pub(super) fn finish(self) -> Result<(), CallError> {
        lock(&self.failure).take().map_or(Ok(()), Err)
    }

    async fn send<R: AdminRequest + Sync>(&self, request: R) -> Result<R::Reply, StoreError> {
        let mut pauses = 0;
        loop {
            match self.node.send(&request).await {
                Err(error) if error.cause() == Some(Cause::RateLimited) && pauses < PAUSES_MAX => {}
                // The node continues a long search as long as it is asked for the result.
                Err(error) if error.cause() == Some(Cause::InProgress) => pauses = 0,
                answer => return answer.map_err(|error| self.fail(error)),
            }
            pauses += 1;
            sleep(PAUSE).await;
        }
    }

    fn fail(&self, error: CallError) -> StoreError {
        let code = error.to_string();
        lock(&self.failure).get_or_insert(error);
        StoreError::Unavailable { code }
    }

    fn not_understood(&self, message: String) -> StoreError {
        self.fail(CallError::NotUnderstood { message })
    }
}

impl LogReader for RemoteLogs<'_> {
    fn logs(&self) -> BoxFuture<'_, Result<Vec<LogSummary>, StoreError>> {
        Box::pin(async move {
            Ok(self.send(ListAuditLogs {}).await?.logs.into_iter().map(Into::into).collect())
        })
    }

    fn tail(&self, log: LogId) -> BoxFuture<'_, Result<Frontier, StoreError>> {
        Box::pin(async move {
            let found = self.logs().await?.into_iter().find(|summary| summary.log == log);
            let missing = StoreError::Damaged { what: "the row of an audit log is missing" };
            Ok(found.ok_or(missing)?.edge)
        })
    }

    fn page(
        &self,
        log: LogId,
        from: u64,
        limit: u32,
    ) -> BoxFuture<'_, Result<Vec<LogRecord>, StoreError>> {
        Box::pin(async move {
            let answer = self.send(GetAuditRecords { log: log.into(), from, limit }).await?;
            match answer.into_result() {
                Ok(page) => {
                    let numbered = (from..from.saturating_add(limit.into())).zip(page.records);
                    Ok(numbered.map(|(seq, entry)| entry.into_record(seq)).collect())
                }
                // Callers continue at the end of the range, which must therefore be ahead.
                Err(StoreError::Altered { records } | StoreError::Deleted { records })
                    if records.start != from || records.is_empty() =>
                {
                    Err(self.not_understood(format!("it is not about record {from}")))
                }
                Err(error) => Err(error),
            }
        })
    }

    fn tile(&self, log: LogId, index: u64) -> BoxFuture<'_, Result<LogTile, StoreError>> {
        Box::pin(async move {
            Ok(self.send(GetAuditTile { log: log.into(), index }).await?.into_result()?.into())
        })
    }

    fn span(&self, log: LogId, tiles: Range<u64>) -> BoxFuture<'_, Result<LogSpan, StoreError>> {
        Box::pin(async move {
            let index = tiles.start;
            let request =
                GetAuditRows { log: log.into(), index, tiles: tiles.end.saturating_sub(index) };
            // Callers continue at the end of the span, which must therefore be ahead.
            let is_ahead = |span: &LogSpan| span.end / TILE_WIDTH > index;
            let span = self.send(request).await?.into_span().filter(is_ahead);
            span.ok_or_else(|| self.not_understood(format!("it has no rows of tile {index}")))
        })
    }

    fn found_logs(&self) -> BoxFuture<'_, Result<Vec<FoundLog>, StoreError>> {
        Box::pin(async move { Ok(self.send(FindAuditLogs {}).await?.into_logs()) })
    }

    fn records_between(
        &self,
        log: LogId,
        period: Range<UnixTime>,
    ) -> BoxFuture<'_, Result<Range<u64>, StoreError>> {
        Box::pin(self.send(FindAuditPeriod {
            log: log.into(),
            from: period.start,
            before: period.end,
        }))
    }

    fn final_head(
        &self,
        log: LogId,
        record: Option<u64>,
    ) -> BoxFuture<'_, Result<Option<FinalHead>, StoreError>> {
        Box::pin(async move {
            Ok(self.send(GetCheckpoint { log: log.into(), record }).await?.map(Into::into))
        })
    }
}
