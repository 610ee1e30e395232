//! How far archives, and the deletion of the data of other regions' users, have come in each audit log.
//!
//! Each number only grows, and a number that is too small only repeats work. So a row that is lost or put
//! back does no harm, and a forged row counts as 0.

use futures_util::future::BoxFuture;

use crate::{
    LogId, RowMac, StoreError,
    backend::{Backend, Value, log, page, seq},
    column,
};

/// What a row counts. The discriminant is the column `counter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProgressCounter {
    /// The size of the newest head that an archive has got.
    ArchivedRecords = 1,
    /// The day since 1970 on which an archive's files for standard clients were last renewed.
    RenewalDay = 2,
    /// The size of the newest head up to which an archive may lack the records of other regions' users.
    WithheldRecords = 3,
    /// The size up to which the archive has got those records afterwards.
    SuppliedRecords = 4,
    /// The first record that may have a personal part of a guest which is still to be erased.
    GuestParts = 5,
    /// The first record that may be a request of a guest which is still to be deleted.
    GuestRequests = 6,
    /// The first record that may be a change about a guest which is still to be deleted.
    GuestChanges = 7,
}

/// The primary key of a row of `audit_progress`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProgressKey {
    /// What is counted.
    pub counter: ProgressCounter,
    /// For an archive, the digest of its location. For guests, their home region and the revision of the
    /// legal holds.
    pub scope: String,
    /// The log.
    pub log: LogId,
}

/// The value of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredProgress {
    /// The number, in the unit of its [`ProgressCounter`].
    pub reached: u64,
    /// The HMAC of the key and the number.
    pub mac: RowMac,
}

impl StoredProgress {
    /// Creates a value that has no HMAC yet.
    #[must_use]
    pub fn new(reached: u64) -> Self {
        Self { reached, mac: RowMac::default() }
    }
}

/// The part of the database that has the counters.
pub trait ProgressStore: Send + Sync {
    /// Returns the value of a counter, or `None` if it has no row.
    fn progress<'a>(
        &'a self,
        key: &'a ProgressKey,
    ) -> BoxFuture<'a, Result<Option<StoredProgress>, StoreError>>;

    /// Replaces the value `from` of a counter. Without `from`, it adds the row. Returns false and changes
    /// nothing if the counter has another value.
    fn move_progress<'a>(
        &'a self,
        key: &'a ProgressKey,
        from: Option<u64>,
        to: StoredProgress,
    ) -> BoxFuture<'a, Result<bool, StoreError>>;
}

impl<B: Backend> ProgressStore for B {
    fn progress<'a>(
        &'a self,
        key: &'a ProgressKey,
    ) -> BoxFuture<'a, Result<Option<StoredProgress>, StoreError>> {
        const TEXT: &str = "SELECT reached, mac FROM audit_progress \
             WHERE counter = $1 AND scope = $2 AND log = $3";
        Box::pin(async move { Ok(page(self, TEXT, key_values(key), to_progress).await?.pop()) })
    }

    fn move_progress<'a>(
        &'a self,
        key: &'a ProgressKey,
        from: Option<u64>,
        to: StoredProgress,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        const BEGIN: &str = "INSERT INTO audit_progress (counter, scope, log, reached, mac) \
             VALUES ($1, $2, $3, $4, $5) ON CONFLICT DO NOTHING";
        const MOVE: &str = "UPDATE audit_progress SET reached = $4, mac = $5 \
             WHERE counter = $1 AND scope = $2 AND log = $3 AND reached = $6";
        Box::pin(async move {
            let mut values = key_values(key);
            values.extend([seq(to.reached), Value::Bytes(to.mac.0.into())]);
            values.extend(from.map(seq));
            let text = if from.is_some() { MOVE } else { BEGIN };
            Ok(self.change(text, values).await? == 1)
        })
    }
}

fn key_values(key: &ProgressKey) -> Vec<Value> {
    vec![Value::Number(key.counter as i64), Value::Bytes(key.scope.clone().into()), log(key.log)]
}

fn to_progress((reached, mac): (i64, Vec<u8>)) -> Result<StoredProgress, StoreError> {
    Ok(StoredProgress { reached: column::to_seq(reached)?, mac: RowMac::from_column(&mac) })
}
