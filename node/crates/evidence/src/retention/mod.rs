//! Applies the retention periods to a region's audit records: erases personal parts and deletes
//! records after their periods, and keeps the legal holds that prevent this.
//!
//! [`exequatur_audit::Retention`] has the rules, and [`exequatur_store::RetentionStore`] changes the
//! rows. Deletions and holds are recorded before they take effect.

mod error;
mod guests;
mod holds;
mod prune;
mod task;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use exequatur_audit::{AuditRecord, Event, Retention};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::clock::Clock;
use exequatur_policy::config::Audit;
use exequatur_store::{PersonIndex, Store, TrustedHeads};

pub use self::{
    error::{LegalHoldError, RetentionError},
    holds::{legal_holds, set_hold},
    prune::entry_facts,
    task::{RetentionSource, apply_periods},
};

/// The longest interval between two searches for what is due.
const INTERVAL_MAX: u32 = 3_600;

/// Erases and deletes what is due, with the settings of one moment.
pub struct Pruner {
    /// The database, whose rows are authenticated.
    pub store: Arc<dyn Store>,
    /// The log in which deletions are recorded.
    pub audit: AuditLog,
    /// The heads against which records are proven before they are deleted.
    pub heads: Arc<dyn TrustedHeads>,
    /// The clock for those records.
    pub clock: Arc<dyn Clock>,
    /// Reads the names in personal parts, which leave the index of persons with them.
    pub persons: Arc<dyn PersonIndex>,
    /// The periods and the streams.
    pub settings: Audit,
    /// A time that has certainly passed, or `None` while the clocks of the regions differ.
    pub past: Option<UnixTime>,
}

/// Returns the interval at which a node looks for what is due: a tenth of the shortest period, and at
/// most an hour.
#[must_use]
pub fn interval(settings: &Audit) -> Duration {
    let approved = settings.guests.values().map(|terms| terms.keep);
    Duration::from_secs(
        (approved.fold(settings.keep.seconds(), u32::min) / 10).clamp(1, INTERVAL_MAX).into(),
    )
}

/// Returns the periods of `settings` at the time `now`, with the legal holds in the database.
///
/// # Errors
/// The holds cannot be read.
pub async fn rules(
    store: &dyn Store,
    settings: &Audit,
    now: UnixTime,
) -> Result<Retention, RetentionError> {
    let Audit { keep: personal, requests, changes, minimum, .. } = *settings;
    let guests = settings.guests.iter();
    let guest_minimums =
        guests.map(|(home, terms)| (home.clone(), terms.minimum.map(Ttl::from_seconds))).collect();
    let holds = legal_holds(store).await?;
    Ok(Retention {
        now,
        personal,
        requests,
        changes,
        minimum,
        guest_minimums,
        only_of: None,
        holds,
    })
}

impl Pruner {
    /// Erases the personal parts that are due in all logs, and returns the number of those that
    /// `audit.keep` has ended.
    ///
    /// # Errors
    /// The clocks differ, the database fails, or the holds have changed.
    pub async fn erase_expired(&self) -> Result<u64, RetentionError> {
        let rules = self.rules().await?;
        let erased = self.store.retention().erase_expired(&rules).await?;
        Box::pin(self.erase_guests(&rules)).await?;
        Ok(erased)
    }

    async fn rules(&self) -> Result<Retention, RetentionError> {
        rules(self.store.as_ref(), &self.settings, self.past.ok_or(RetentionError::Clock)?).await
    }

    async fn record(&self, event: Event) -> Result<(), RetentionError> {
        self.audit.record_only(&AuditRecord::new(self.clock.now(), None, event)).await?;
        Ok(())
    }
}
