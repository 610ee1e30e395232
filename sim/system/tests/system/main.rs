//! Tests of the built programs that need more than Rust: PostgreSQL, an HSM, a proxy, another
//! language, or minutes of time. They are one test program, so that the node is linked once.
//!
//! Run them with `make test`. It installs what they need, builds the programs of the workspace, and
//! gives each test a process of its own.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod cli;
mod cluster;
mod faults;
mod key_stores;
mod make_test;
mod postgres;
mod readme;
mod store;
mod third_party;
