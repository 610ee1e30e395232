//! The state that requests for the audit logs share: their turn at the database, and the searches that
//! outlast a request.

use std::{ops::Range, sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_drill::{DrillRecords, DrillRecordsError, REPORT_AGE_MAX, drill_records};
use exequatur_issuance::{
    audit::AuditLog,
    statement::{IncidentError, IncidentReport},
};
use exequatur_ledger::KeyThumbprint;
use exequatur_platform::clock::Clock;
use exequatur_store::{
    DatabaseLogs, LogId, LogNumber, RecordedDeletions, Store, StoreError, TrustedHeads,
};
use exequatur_verify::jose::{KeyId, base64url};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, task::JoinSet};

use super::resumable::Resumable;
use crate::facade::ActiveFacade;

/// The size of the records after which a page ends early, so that it fits into a reply.
pub(super) const PAGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The region's audit logs, as operators read them.
pub(crate) struct AuditLogs {
    pub(super) store: Arc<dyn Store>,
    audit: AuditLog,
    heads: Arc<dyn TrustedHeads>,
    /// What the searches for drills have learnt about deleted records.
    deletions: Mutex<RecordedDeletions>,
    pub(super) facade: ActiveFacade,
    pub(in crate::admin) clock: Arc<dyn Clock>,
    /// The lock that a request holds while it reads. Operators read one at a time, so that they
    /// cannot occupy the connections that token requests need.
    turn: Mutex<()>,
    /// The one incident report that the node is making.
    pub(super) incident: Mutex<Option<PendingIncident>>,
    /// The one search for a period. It reads all rows of a log, so it does not hold `turn`.
    pub(super) period: PeriodSearch,
}

type PeriodSearch = Resumable<(LogId, Range<UnixTime>), Result<Range<u64>, StoreError>>;

impl AuditLogs {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        audit: AuditLog,
        heads: Arc<dyn TrustedHeads>,
        facade: ActiveFacade,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            store,
            audit,
            heads,
            deletions: Mutex::default(),
            facade,
            clock,
            turn: Mutex::default(),
            incident: Mutex::default(),
            period: Resumable::default(),
        }
    }

    /// Carries out one step of the search for drills in this node's log.
    pub(in crate::admin) async fn drill_records(
        &self,
        before: Option<u64>,
    ) -> Result<DrillRecords, DrillRecordsError> {
        let since = self.clock.now().minus(REPORT_AGE_MAX);
        let mut deletions = self.deletions.lock().await;
        let heads = self.heads.as_ref();
        let search =
            drill_records(self.store.as_ref(), &self.audit, heads, &mut deletions, before, since);
        self.in_turn(search).await
    }

    /// Returns the number of the log that this node writes.
    pub(in crate::admin) fn own_log(&self) -> LogId {
        self.store.log()
    }

    /// Returns the reader of the logs. Pass its futures to [`Self::in_turn`].
    pub(in crate::admin) fn reader(&self) -> DatabaseLogs<'_> {
        DatabaseLogs(self.store.as_ref())
    }

    pub(in crate::admin) async fn in_turn<T>(&self, reading: impl Future<Output = T>) -> T {
        let _turn = self.turn.lock().await;
        reading.await
    }
}

/// Returns a signed report of the tokens that a log has of one key. The node verifies and counts the whole
/// log itself, because it must not sign figures that an operator has sent. That may take minutes: repeat
/// the request until the reply has a statement. The node makes one report at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignIncidentReport {
    /// The log.
    pub log: LogNumber,
    /// The key's thumbprint (RFC 7638).
    pub kid: KeyThumbprint,
}

pub(super) struct PendingIncident {
    pub(super) request: SignIncidentReport,
    /// The monotonic time of the last request for it.
    pub(super) asked_at: Duration,
    /// Reads the log. Dropping it stops the reading.
    pub(super) task: JoinSet<Result<IncidentReport, IncidentError>>,
}

impl PendingIncident {
    pub(super) fn begin(logs: &AuditLogs, request: SignIncidentReport) -> Self {
        let store = Arc::clone(&logs.store);
        let heads = Arc::clone(&logs.heads);
        let kid = KeyId::new(&base64url(request.kid.bytes()));
        let issuer = logs.facade.load().policy().issuer.clone();
        let now = logs.clock.now();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let log = request.log.into();
            IncidentReport::prove(store.as_ref(), heads.as_ref(), log, kid, issuer, now).await
        });
        Self { request, asked_at: logs.clock.monotonic(), task }
    }
}
