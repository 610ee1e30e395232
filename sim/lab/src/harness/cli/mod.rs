//! The command line as people and programs use it: the built program, its two streams and its exit
//! code. The tests in `node/tests/cli` and in `sim/system` share these helpers.

pub mod recovery;
pub mod region;
pub mod running;

use std::{
    ffi::OsStr,
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::Value;

use super::site;

/// What a command wrote, and how it ended.
pub struct Answer {
    /// The exit code, or `None` if a signal ended the command.
    pub code: Option<i32>,
    /// All of standard output.
    pub out: String,
    /// All of standard error.
    pub err: String,
}

impl Answer {
    /// The standard output of a command that did its work and complained of nothing.
    #[track_caller]
    pub fn done(self) -> String {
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
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {}{}", self.out, self.err))
    }

    /// Standard error of a command that ended with this code, without the note that names its rules.
    #[track_caller]
    pub fn failed(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        let note = self.err.strip_prefix("note: using ").and_then(|rest| rest.split_once('\n'));
        note.map_or(self.err.as_str(), |(_, rest)| rest)
    }
}

/// Runs the binary to its end with nothing on standard input.
pub fn exequatur<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> Answer {
    exequatur_reading("", arguments)
}

/// Runs the binary to its end with a text on standard input.
pub fn exequatur_reading<A: AsRef<OsStr>>(
    input: &str,
    arguments: impl IntoIterator<Item = A>,
) -> Answer {
    run(site::program(), input, arguments)
}

/// Runs any program to its end with a text on standard input.
pub fn run<A: AsRef<OsStr>>(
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
