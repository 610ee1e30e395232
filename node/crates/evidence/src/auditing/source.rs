//! Where exports and verifications get rows, anchors and keys from.

use exequatur_store::{LogId, LogReader};
use futures_util::future::LocalBoxFuture;
use tokio::runtime::{Builder, Runtime};

use super::{
    error::{AuditError, Failure},
    progress::Progress,
    trusted::{LedgerView, Trusted},
};

/// The logs of a region: in the database of this machine, or behind the admin API of a node. Each method
/// reads anew, and blocks.
pub trait LogSource {
    /// Returns the name of the region.
    ///
    /// # Errors
    /// The configuration cannot be read, or the node does not answer.
    fn region(&self) -> Result<String, AuditError>;

    /// Returns the public keys and the anchored sizes.
    fn trusted(&self) -> Trusted;

    /// Returns the anchors of the region's logs.
    ///
    /// # Errors
    /// A node on another machine does not answer.
    fn ledger(&self) -> Result<LedgerView, AuditError>;

    /// Opens a database that may lack any log, runs `reading` once, and closes it. `anchored` has the logs
    /// that must exist.
    ///
    /// # Errors
    /// The database cannot be opened, or a request has failed. The result of `reading` is then void.
    fn open(&self, anchored: &[LogId], reading: &mut dyn Reading) -> Result<(), AuditError>;
}

/// What is done while a [`LogSource`] is open. It keeps its result.
pub trait Reading {
    /// Reads the logs. `own` is the node's own log, if the database has that.
    fn run<'a>(&'a mut self, logs: &'a dyn LogReader, own: Option<LogId>)
    -> LocalBoxFuture<'a, ()>;
}

/// The logs that are exported or verified.
#[derive(Clone, Copy)]
pub struct LogSelection<'a> {
    /// The region's logs.
    pub source: &'a dyn LogSource,
    /// One of them, or `None` for all.
    pub only: Option<LogId>,
    /// Shows how far they have been read.
    pub progress: Progress,
}

/// A closure as a [`Reading`]. An async closure itself cannot be a trait object.
struct ClosureReading<F, T> {
    then: Option<F>,
    result: Option<T>,
}

impl<T, F: AsyncFnOnce(&dyn LogReader, Option<LogId>) -> T> Reading for ClosureReading<F, T> {
    fn run<'a>(
        &'a mut self,
        logs: &'a dyn LogReader,
        own: Option<LogId>,
    ) -> LocalBoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(then) = self.then.take() {
                self.result = Some(then(logs, own).await);
            }
        })
    }
}

impl LogSelection<'_> {
    /// Returns the result of `then`, which reads the logs as with [`LogSource::open`].
    pub(crate) fn inspect<T>(
        &self,
        anchored: &[LogId],
        then: impl AsyncFnOnce(&dyn LogReader, Option<LogId>) -> Result<T, AuditError>,
    ) -> Result<T, AuditError> {
        let mut reading = ClosureReading { then: Some(then), result: None };
        self.source.open(anchored, &mut reading)?;
        reading.result.ok_or_else(|| AuditError::new(Failure::Local, "the logs were not read"))?
    }
}

/// Creates the async runtime for a function that blocks.
pub(crate) fn runtime() -> Result<Runtime, AuditError> {
    Builder::new_multi_thread().enable_all().build().map_err(|error| {
        AuditError::new(
            Failure::Local,
            format_args!("the async runtime cannot be started: {error}"),
        )
    })
}
