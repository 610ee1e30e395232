//! The command line as people and programs use it: the built binary, its two streams and its exit
//! codes (0 done, 1 local, 2 remote, 3 refused, 4 degraded).

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failed setup step should fail the test"
)]

mod admin_api;
mod archives;
mod audit;
mod backup;
mod bundles;
mod catalogue;
mod cluster;
mod config;
mod config_new;
mod databases;
mod diff;
mod drill;
mod founding;
#[path = "../../../sim/lab/src/harness/mod.rs"]
#[expect(dead_code, reason = "each test program needs a part of it")]
mod harness;
mod irreversible;
mod key_store;
mod keys;
mod laptop;
mod manual;
mod named_files;
mod new_region;
mod pipeline;
mod recover;
mod region;
mod release_0_3_0;
mod releases;
mod resource;
mod retention;
mod revisions;
mod service_settings;
mod stand_in;
mod status;
mod subject_map;
mod subject_requests;
mod test_issuer;
mod token;
mod try_token;
mod verifiers;

use std::ffi::OsStr;
use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;

/// What a command wrote, and how it ended.
struct Answer {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Answer {
    /// The standard output of a command that did its work and complained of nothing.
    #[track_caller]
    fn done(self) -> String {
        let complaints = self.err.lines().filter(|line| !line.starts_with("note: using "));
        assert_eq!(
            (self.code, complaints.collect::<Vec<_>>()),
            (Some(0), Vec::<&str>::new()),
            "{}",
            self.out
        );
        self.out
    }

    /// The one JSON value on standard output, whatever the exit code.
    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {}{}", self.out, self.err))
    }

    /// Standard error of a command that ended with this code, without the note that names its rules.
    #[track_caller]
    fn failed(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        let note = self.err.strip_prefix("note: using ").and_then(|rest| rest.split_once('\n'));
        note.map_or(self.err.as_str(), |(_, rest)| rest)
    }
}

fn exequatur<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> Answer {
    exequatur_reading("", arguments)
}

/// Runs the binary to its end with a text on standard input.
fn exequatur_reading<A: AsRef<OsStr>>(
    input: &str,
    arguments: impl IntoIterator<Item = A>,
) -> Answer {
    run(env!("CARGO_BIN_EXE_exequatur"), input, arguments)
}

fn run<A: AsRef<OsStr>>(
    program: impl AsRef<OsStr>,
    input: &str,
    arguments: impl IntoIterator<Item = A>,
) -> Answer {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A command that does not read its input may have closed it.
    child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
    let output = child.wait_with_output().unwrap();
    Answer {
        code: output.status.code(),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn a_closed_output_is_no_success_and_gets_no_message() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
    let ended = command.args(["config", "schema"]).stdout(writer).output().unwrap();
    assert_eq!(ended.status.code(), Some(141), "{ended:?}");
    assert!(ended.stderr.is_empty(), "{ended:?}");
}
