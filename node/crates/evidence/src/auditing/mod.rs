//! What an auditor does with the logs in a region's database: search them, verify them against their
//! anchors, and choose a checkpoint.
//!
//! This code runs in `exequatur audit`, and not in the node, so that a verdict does not depend on the
//! node's honesty. The command provides a [`LogSource`] and a [`Progress`], and prints the results.
//! Functions that are not `async` block, and must not be called in an async runtime.

mod chain;
mod checkpoint_choice;
mod error;
mod period;
mod progress;
mod search;
mod source;
mod trusted;
mod verify_logs;

pub use self::{
    checkpoint_choice::{CheckpointChoice, ChosenCheckpoint, why_unchecked},
    error::{AuditError, Failure},
    period::{Moment, period},
    progress::Progress,
    search::{RecordFilter, Search},
    source::{LogSelection, LogSource, Reading},
    trusted::{AnchorSource, KnownKeys, LedgerSizes, LedgerView, Trusted},
    verify_logs::{LogVerification, UNLISTED, read_checkpoints, verify_logs},
};
pub(crate) use self::{
    period::period_within,
    source::runtime,
    verify_logs::{examine, read_note},
};
