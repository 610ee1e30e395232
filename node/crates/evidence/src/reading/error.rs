//! The errors of readings that take longer than one request.

use exequatur_issuance::statement::IncidentError;
use exequatur_store::{LogId, StoreError};

/// The reason why a search or an incident report has no result, or none yet.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ReadingError {
    #[error(transparent)]
    Incident(#[from] IncidentError),
    #[error("the node is making another incident report: try again when it is done")]
    OtherReport,
    #[error("the reading of the log was interrupted")]
    ReportInterrupted,
    #[error("the search was interrupted")]
    SearchInterrupted,
    #[error("the node still searches a log: send this again")]
    Searching,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the region has no log {0}: see `exequatur audit show --logs`")]
    UnknownLog(LogId),
}
