//! Applies the retention periods to a region's audit records: erases personal parts and deletes
//! records after their periods, keeps the holds that prevent this, and finds and erases one
//! person's data.
//!
//! [`exequatur_audit::Retention`] has the rules, and [`exequatur_store::RetentionStore`] changes the
//! rows. Deletions, holds and requests about persons are recorded before they take effect.

mod accounts;
mod caches;
mod census;
mod erase;
mod erasures;
mod guests;
mod holds;
mod index;
mod indexer;
mod linked_part;
mod mapping;
mod persons;
mod processing;
mod prune;
mod pseudonyms;
mod receipt;
mod report;
mod search;
mod service;
mod subject;
#[cfg(test)]
mod tests;
mod wording;

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{AdminError, Cause};
use exequatur_audit::{AuditRecord, Event, Retention};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_evidence::archives::UnreadArchive;
use exequatur_issuance::audit::{AuditLog, RecordError};
use exequatur_platform::{clock::Clock, error_chain::with_causes};
use exequatur_policy::{config::Audit, region_policy::RegionPolicy};
use exequatur_store::{LogId, Store, StoreError, TrustedHeads};

pub use self::{
    accounts::{PersonBlock, ServiceAccount},
    caches::{ANNOUNCEMENT_INTERVAL, announced_erasure},
    erasures::{
        Eraser, EraserParts, FormerErasures,
        progress::{ErasureStage, ErasureState, OpenErasure, RegionErasure},
    },
    holds::LegalHoldError,
    index::IndexPass,
    indexer::{index_own_log, measure_index, review_index},
    mapping::{MappedSubjects, PseudonymBasis, SubjectMapping},
    persons::PersonalReader,
    processing::{PermittedTransfer, Processing, RecordArchive},
    pseudonyms::{LinkedPerson, PseudonymSearch, RecordLink, read_link},
    receipt::{Receipt, RegionReceipt},
    report::{Accounts, RegionAnswer, Report, ReportDraft},
    search::{Findings, FoundEntry, FoundRecord},
    service::{SubjectCursor, SubjectService, SubjectStep},
};

/// The longest interval between two searches for what is due.
const INTERVAL_MAX: u32 = 3_600;

/// Returns a [`Custodian`] with the revision that is in force now. It fails while the node lacks that
/// revision, or has not read the agreements with other regions.
pub type CustodianSource = Arc<dyn Fn() -> Result<Custodian, AdminError> + Send + Sync>;

/// Returns the region's policy that is in force now.
pub type PolicySource = Arc<dyn Fn() -> Arc<RegionPolicy> + Send + Sync>;

/// The parts of a node that retention uses, with the settings of one moment.
pub struct Custodian {
    /// The database, whose rows are authenticated.
    pub store: Arc<dyn Store>,
    /// The log in which actions are recorded.
    pub audit: AuditLog,
    /// The heads against which records are proven before they are deleted.
    pub heads: Arc<dyn TrustedHeads>,
    /// The clock for those records.
    pub clock: Arc<dyn Clock>,
    /// The keys for personal parts.
    pub persons: PersonalReader,
    /// The periods and the streams.
    pub settings: Audit,
    /// A time that has certainly passed, or `None` while the clocks of the regions differ.
    pub past: Option<UnixTime>,
}

/// The reason why records were not found, erased or deleted.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RetentionError {
    #[error(transparent)]
    Archive(#[from] UnreadArchive),
    #[error("the clock of this node differs from those of other regions: see `exequatur status`")]
    Clock,
    #[error(transparent)]
    Hold(#[from] LegalHoldError),
    #[error("log {0} does not match its tree: run `exequatur audit verify --log {0}`")]
    Mismatch(LogId),
    #[error("no final checkpoint covers the record of the deletion: see `exequatur status`")]
    NotFinal,
    #[error("the audit log cannot record the action")]
    Record(#[from] RecordError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Converts an error of retention to an error of the admin API.
#[must_use]
pub fn retention_error(error: RetentionError) -> AdminError {
    match error {
        RetentionError::Hold(error) => AdminError::refused(error),
        RetentionError::Record(_) => AdminError::new(Cause::AuditUnavailable, with_causes(&error)),
        RetentionError::Archive(_)
        | RetentionError::Clock
        | RetentionError::Mismatch(_)
        | RetentionError::NotFinal
        | RetentionError::Store(_) => AdminError::local(with_causes(&error)),
    }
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

impl Custodian {
    /// Erases the personal parts that are due in all logs, and returns the number of those that
    /// `audit.keep` has ended.
    ///
    /// # Errors
    /// The clocks differ, the database fails, or the holds have changed.
    pub async fn erase_expired(&self) -> Result<u64, RetentionError> {
        let rules = self.rules(self.past.ok_or(RetentionError::Clock)?).await?;
        let erased = self.store.retention().erase_expired(&rules).await?;
        Box::pin(self.erase_guests(&rules)).await?;
        Ok(erased)
    }

    /// Returns a time before which `audit.keep` has erased every personal part, or `None` if a
    /// legal hold or a wrong clock may have prevented that.
    ///
    /// # Errors
    /// The database fails.
    pub async fn erased_before(&self) -> Result<Option<UnixTime>, RetentionError> {
        /// Stored logins last for up to a day, whatever the period. Nodes erase at least once an hour.
        const MARGIN: Ttl = Ttl::from_seconds(2 * 24 * 3_600);
        let is_held = !self.holds().await?.by_name.is_empty();
        Ok(self.past.filter(|_| !is_held).map(|now| now.minus(self.settings.keep).minus(MARGIN)))
    }

    async fn rules(&self, now: UnixTime) -> Result<Retention, RetentionError> {
        let Audit { keep: personal, requests, changes, minimum, .. } = self.settings;
        let guests = self.settings.guests.iter();
        let guest_minimums = guests
            .map(|(home, terms)| (home.clone(), terms.minimum.map(Ttl::from_seconds)))
            .collect();
        let holds = self.holds().await?;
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

    async fn record(&self, event: Event) -> Result<(), RetentionError> {
        self.audit.record_only(&AuditRecord::new(self.clock.now(), None, event)).await?;
        Ok(())
    }
}
