//! Audit logs as files (C2SP `tlog-tiles`), and their verification with public keys alone.
//! `node/docs/reference/audit-format.md` defines the format.
//!
//! This crate opens no file: its caller lists and reads them.

mod carried_keys;
mod content;
mod expiry;
mod gaps;
mod guarantees;
mod keys;
mod layout;
mod period;
mod regions;
mod tree;
mod verify;

pub use carried_keys::{CarriedKeys, KEYS, day_of_keys};
pub use content::{CONTENT, ContentChange};
pub use expiry::{BEGUN, EDGES, Edge, head_of};
pub use guarantees::{
    GuaranteeCheck, GuaranteeObstacle, PartialGuarantee, RecordedWeakening, RegionGuarantees,
};
pub use keys::{AnchoredSize, KeyList, KeyRow, Keys, KeysError, WindowRow};
pub use layout::{CHECKPOINT, FILE_BYTES_MAX, FilePart, HEADS, LogPath, PROBE, README, Tile};
pub use period::{
    ClaimedPeriod, Completeness, Obstacle, PERIOD, PeriodCheck, PeriodFileError, PeriodVerdict,
    RegionCompleteness, claimed_period,
};
pub use regions::{Scope, archive_regions, region_of, stored_regions};
pub use verify::{
    Fault, Findings, LaterLog, LogFindings, ProvenRecord, RecordedLoss, RefusedLog, Repository,
    Verifier, VerifyError,
};
