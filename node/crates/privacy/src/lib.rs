//! Finds, reports and erases one person's data. Requests about persons are recorded before they take
//! effect. The periods and the legal holds are those of [`exequatur_evidence::retention`].
//!
//! - [`SubjectService`] carries out one step of a report or an erasure, here or in another region.
//! - [`Eraser`] saves an order, and makes every region repeat it whenever its database has gone back.
//! - [`Report`] and [`Receipt`] join the answers of all regions, and say what is incomplete.
//! - [`PseudonymSearch`] leads from a `sub` to a person, and [`SubjectMapping`] from ids to `sub`.
//! - [`Custodian`] reads and erases the rows, by an index that [`index_own_log`] and [`review_index`] keep.

mod accounts;
mod caches;
mod census;
mod erase;
mod erasures;
mod index;
mod indexer;
mod linked_part;
mod mapping;
mod persons;
mod processing;
mod pseudonyms;
mod receipt;
mod report;
mod search;
mod service;
mod subject;
#[cfg(test)]
mod tests;
mod wording;

use std::sync::Arc;

use exequatur_admin_api::{AdminError, Cause};
use exequatur_audit::Retention;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_evidence::retention::{RetentionError, legal_holds, rules};
use exequatur_issuance::audit::AuditLog;
use exequatur_platform::{clock::Clock, error_chain::with_causes};
use exequatur_policy::{config::Audit, region_policy::RegionPolicy};
use exequatur_store::Store;

pub use self::{
    accounts::{PersonBlock, ServiceAccount},
    caches::{ANNOUNCEMENT_INTERVAL, announced_erasure},
    erasures::{
        Eraser, EraserParts, FormerErasures,
        plan::Mark as ErasureMark,
        progress::{ErasureStage, ErasureState, OpenErasure, RegionErasure},
    },
    index::IndexPass,
    indexer::{index_own_log, measure_index, review_index},
    mapping::{MappedSubjects, PseudonymBasis, SubjectMapping},
    persons::PersonalReader,
    processing::{PermittedBorder, PermittedClaim, Processing, RecordArchive},
    pseudonyms::{LinkedPerson, PseudonymSearch, RecordLink, read_link},
    receipt::{Receipt, RegionReceipt},
    report::{Accounts, RegionAnswer, Report, ReportDraft},
    search::{Findings, FoundEntry, FoundRecord},
    service::{SubjectCursor, SubjectService, SubjectStep},
};

/// Returns a [`Custodian`] with the revision that is in force now. It fails while the node lacks that
/// revision, or has not read the agreements with other regions.
pub type CustodianSource = Arc<dyn Fn() -> Result<Custodian, AdminError> + Send + Sync>;

/// Returns the region's policy that is in force now.
pub type PolicySource = Arc<dyn Fn() -> Arc<RegionPolicy> + Send + Sync>;

/// The parts of a node that find and erase a person's data, with the settings of one moment.
pub struct Custodian {
    /// The database, whose rows are authenticated.
    pub store: Arc<dyn Store>,
    /// The log in which actions are recorded.
    pub audit: AuditLog,
    /// The clock for those records.
    pub clock: Arc<dyn Clock>,
    /// The keys for personal parts.
    pub persons: PersonalReader,
    /// The periods and the streams.
    pub settings: Audit,
    /// A time that has certainly passed, or `None` while the clocks of the regions differ.
    pub past: Option<UnixTime>,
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

impl Custodian {
    /// Returns a time before which `audit.keep` has erased every personal part, or `None` if a
    /// legal hold or a wrong clock may have prevented that.
    ///
    /// # Errors
    /// The database fails.
    pub async fn erased_before(&self) -> Result<Option<UnixTime>, RetentionError> {
        /// Stored logins last for up to a day, whatever the period. Nodes erase at least once an hour.
        const MARGIN: Ttl = Ttl::from_seconds(2 * 24 * 3_600);
        let is_held = !legal_holds(self.store.as_ref()).await?.by_name.is_empty();
        Ok(self.past.filter(|_| !is_held).map(|now| now.minus(self.settings.keep).minus(MARGIN)))
    }

    async fn rules(&self, now: UnixTime) -> Result<Retention, RetentionError> {
        rules(self.store.as_ref(), &self.settings, now).await
    }
}
