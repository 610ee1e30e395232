//! The endpoints of a real node: tables of bad input, and the answers after a recovery.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod bad_input;
mod many_groups;
mod recovery;
mod traces;
