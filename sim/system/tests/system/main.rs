//! Faults of what a node depends on while it runs: key store, database, disk and providers. And
//! every key store by itself, which links the same libraries.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod faults;
#[path = "../../../lab/src/harness/mod.rs"]
#[expect(dead_code, reason = "each test program needs a part of it")]
mod harness;
#[path = "key_stores/mod.rs"]
mod key_stores;
#[path = "store/mod.rs"]
mod store;
