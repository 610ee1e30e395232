//! The built program as a process of its own, for faults that need one: an environment, a file
//! system or a log on standard error.

use std::process::Command;

use exequatur_lab::harness::{
    region::{arguments, serve},
    site,
};
use exequatur_platform::net::loopback::free_port;
use exequatur_testkit::{Lab, clock::LabClock, region::Variation};

use super::process::{Process, run_to_end};

/// A lab for a program that listens at addresses which are free now.
pub(super) fn lab(variation: Variation) -> Lab {
    let listen = Some([free_port().unwrap(), free_port().unwrap()]);
    Lab::prepare_at(LabClock::at_system_time(), Variation { listen, ..variation })
}

/// The program with the lab's files.
pub(super) fn exequatur(lab: &Lab, verb: &str) -> Command {
    let mut command = Command::new(site::program());
    command.arg(verb).args(arguments(lab.directory()));
    command
}

/// Runs `exequatur` beside the node. The first two words are the command. Returns the exit code and
/// what is written.
pub(super) fn ask(lab: &Lab, words: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(site::program());
    let (verb, rest) = words.split_at(2);
    let output = command.args(verb).args(arguments(lab.directory())).args(rest).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Does the same for a command that must succeed, and returns its output.
pub(super) fn succeed(lab: &Lab, words: &[&str]) -> String {
    let (code, out, err) = ask(lab, words);
    assert_eq!(code, Some(0), "{out}{err}");
    out
}

/// Runs `exequatur init`.
pub(super) fn initialise(mut command: Command) {
    run_to_end(&mut command);
}

/// Starts `exequatur run` and returns when it says that it is ready.
pub(super) fn run(lab: &Lab, mut command: Command) -> Process {
    serve(&mut command, &lab.directory().join("run.log"), lab.operations())
}
