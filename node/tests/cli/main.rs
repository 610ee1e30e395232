//! The command line as people and programs use it: the built binary, its two streams and its exit
//! codes (0 done, 1 local, 2 remote, 3 refused, 4 degraded).
//!
//! These tests need no other program than a shell, and no privilege. `cargo test` runs them as threads of
//! one process, so they share no port. Tests that need more, or much time, are in `sim/system`.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod audit;
mod backup;
mod catalogue;
mod cluster;
mod config;
mod config_new;
mod diff;
mod drill;
mod federation;
mod flows;
mod founding;
mod key_store;
mod keys;
mod manual;
mod recover;
mod resource;
mod revisions;
mod saved_files;
mod service_settings;
mod stand_in;
mod status;
mod subject_requests;
mod teams;
mod test_issuer;
mod token;
mod try_token;
mod weaken;

use std::{io::Write as _, process::Command};

use exequatur_testkit::wait::wait_until;

#[test]
fn a_closed_output_is_no_success_and_gets_no_message() {
    let (reader, mut writer) = std::io::pipe().unwrap();
    drop(reader);
    // A child that another test is starting has a copy of the reader until it executes its program.
    wait_until("a pipe without a reader", || writer.write(b"\n").is_err());
    let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
    let ended = command.args(["config", "schema"]).stdout(writer).output().unwrap();
    assert_eq!(ended.status.code(), Some(141), "{ended:?}");
    assert!(ended.stderr.is_empty(), "{ended:?}");
}
