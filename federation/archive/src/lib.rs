//! Audit logs as files (C2SP `tlog-tiles`), and their verification with public keys alone.
//! `federation/docs/audit-format.md` defines the format.
//!
//! This crate opens no file: its caller lists and reads them.

mod carried_keys;
mod expiry;
mod gaps;
mod keys;
mod layout;
mod period;
mod tree;
mod verify;

pub use carried_keys::{CarriedKeys, KEYS, day_of_keys};
pub use expiry::{BEGUN, EDGES, Edge, head_of};
pub use keys::{AnchoredSize, KeyList, KeyRow, Keys, KeysError};
pub use layout::{CHECKPOINT, FILE_BYTES_MAX, FilePart, HEADS, LogPath, PROBE, README, Tile};
pub use period::{
    Completeness, Obstacle, PERIOD, PeriodCheck, PeriodFileError, PeriodVerdict,
    RegionCompleteness, claimed_period,
};
pub use verify::{
    Fault, Findings, LaterLog, LogFindings, ProvenRecord, RecordedLoss, RefusedLog, Repository,
    Verifier, VerifyError,
};
