//! The conformance tests of the store on SQLite. `sim/system` runs the same suite on PostgreSQL.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod locations;
mod note_files;
mod suite;

use std::future::{Ready, ready};

use self::suite::fixture::Fixture;

fn new_database() -> Ready<Fixture> {
    ready(Fixture::sqlite())
}
