//! The region's audit log as data: the records, their leaves, and the Merkle tree of leaves (RFC
//! 6962).
//!
//! Leaves are salted, so a replicated root reveals nothing. The personal part of a record can be
//! erased while the tree stays verifiable. This crate neither stores nor signs anything, and
//! reads no clock, file, socket, environment or source of randomness.

mod action;
mod deletions;
mod event_kind;
mod exported;
mod growth;
mod heartbeat;
mod incident;
mod leaf;
mod log_end;
mod log_list;
mod loss;
mod ocsf;
mod person;
mod record;
mod retention;
mod tile;
mod tree;

pub use action::Action;
pub use deletions::{DeletionFault, Deletions};
pub use event_kind::EventKind;
pub use exported::{ExportedEvent, PublicRecord};
pub use growth::Growth;
pub use heartbeat::{HEARTBEAT_INTERVAL_MAX, Heartbeat, LogEnd, ORDER_MARGIN, RegionLog};
pub use incident::Incident;
pub use leaf::{LeafError, PersonalPart, Salts, SealedRecord, seal};
pub use log_end::{EndEvidence, EndStep, Tail};
pub use log_list::{LogList, LogSighting, StopCause, StoppedLog};
pub use loss::{Continuity, Gap, Halt, Loss, LossCause, LossEvidence};
pub use person::{
    Crossing, ErasureCounts, Guest, PersonDigest, PersonName, PersonRole, PersonalActor,
    PersonalData, RecordPeriods, SearchCursor, StoredClaims, StoredKind, SubjectPage, SubjectQuery,
    SubjectRecord,
};
pub use record::{AuditRecord, AuthorizedToken, Border, Event};
pub use retention::{
    LegalHold, LegalHolds, Pruning, RecordClass, RecordFacts, Retained, Retention, UserOrigin,
};
pub use tile::{Entry, LogTile, TILE_HEIGHT, TILE_WIDTH, TileContent, read_bundle, write_bundle};
pub use tree::{Frontier, FrontierError};
