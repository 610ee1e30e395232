//! Audit logs as files (C2SP `tlog-tiles`), and their verification with public keys alone.
//! `federation/docs/audit-format.md` defines the format.
//!
//! This crate opens no file: its caller lists and reads them.

mod keys;
mod layout;
mod tree;
mod verify;

pub use keys::{AnchoredSize, KeyList, KeyRow, Keys, KeysError};
pub use layout::{CHECKPOINT, FILE_BYTES_MAX, FilePart, HEADS, LogPath, README, Tile};
pub use verify::{
    Fault, Findings, LaterLog, LogFindings, ProvenRecord, RecordedLoss, Repository, Verifier,
    VerifyError,
};
