//! Tables of bad input for the endpoints of a real node.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod bad_input;
