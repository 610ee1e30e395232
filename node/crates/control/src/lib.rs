//! What changes a region: the [revisions](Revisions) of its configuration, and its
//! [agreements](AgreementKeeper) with other regions. Operators reach both through [`RegionControl`].
//! [`Failover`] takes a lost region out of service, and brings it back.
//!
//! The rules are in `exequatur_policy`. This crate applies them to the region's database, audit log and
//! ledger. It knows neither HTTP nor the node that serves requests. It sees that node through
//! [`Installer`] and [`ServedRevision`], and other nodes through [`LedgerReader`] and [`Federation`], so
//! a test can replace each of them.

mod agreements;
#[cfg(test)]
mod bench;
mod blocking;
mod failover;
mod federation;
mod installer;
mod offline_record;
pub mod recovery;
mod region;
mod revisions;
mod sealed_store;
mod secret_uses;
pub mod setup;
mod trial;

pub use agreements::{
    AgreementKeeper, AgreementParts, Approvals, Package, RegionObserver, RegionSecrets,
    RenewalError, ServedKeys, ServedRevision, StandInPackage, approved, describe_copy,
    expected_homes, open_borders, renew_own_agreements, served_copies,
};
pub use blocking::run_blocking;
pub use failover::{
    Failover, FailoverNode, RegionContacts, RegionRequest, issuance_obstacle, outage,
    waiting_requests,
};
pub use federation::{ClusterFederation, Federation, LedgerReader};
pub use installer::{Installer, Prepared, Standing};
pub use offline_record::{OfflineRecordError, is_node_running, record_offline};
pub use recovery::{
    FoundRecovery, Inquirer, LostPart, NodeFault, RecoveredRevision, Recovery, RecoveryFinisher,
    RecoveryNode, RecoveryNote, RecoveryNoteError, RegionAnswer, RegionReport, RegionStanding,
    ReportedMember, RevisionOrigin, SealedRevision, UsedBackup, ask_regions, leave_recovery_note,
};
pub use region::RegionControl;
pub use revisions::{
    BundleError, CheckedRevision, Consent, HeadNote, Installation, MachineNote, NotedMachine,
    Observations, OfflinePlan, PlanBasis, RevisionBundle, RevisionParts, Revisions,
    RevisionsHandle, SavedRevision, StartingRevision,
};
pub use sealed_store::{SealedStore, SealingKeys};
pub use secret_uses::SecretUses;
pub use trial::{ComparedRequest, Trial};
