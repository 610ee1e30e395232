//! Standard error and standard output on one pipe that is full, as when journald or a container
//! runtime hangs.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, PipeReader, PipeWriter, Write as _},
    process::Child,
};

use exequatur_platform::failpoints::LOG_QUEUE_IS_SHORT;
use exequatur_testkit::{Lab, http::HttpRequest, region::Variation};
use rustix::{
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    process::{Pid, Signal, kill_process},
};

use super::{exchange, process, program, wait_for, wait_until};

const STREAM: &str = "\n[[audit.stream]]\nname = \"soc\"\nto = \"stdout\"\nformat = \"json\"\n";

/// A node that writes into a full pipe. Dropping the value kills it.
struct Unread {
    node: Child,
    pipe: PipeReader,
}

impl Unread {
    fn start(lab: &Lab) -> Self {
        let (pipe, writer) = full_pipe();
        let mut run = program::exequatur(lab, "run");
        run.env("FAILPOINTS", format!("{LOG_QUEUE_IS_SHORT}=return"));
        let node = run.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap();
        Self { node, pipe }
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_for("the end of the node", || self.node.try_wait().unwrap()).code()
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.node), Signal::TERM).unwrap();
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        process::end(&mut self.node);
    }
}

/// Returns a pipe in which every write blocks.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = io::pipe().unwrap();
    let blocking = fcntl_getfl(&writer).unwrap();
    fcntl_setfl(&writer, blocking | OFlags::NONBLOCK).unwrap();
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, blocking).unwrap();
    (reader, writer)
}

/// Starts a node whose audit stream shares the pipe, and checks that it serves and counts.
fn serving() -> (Lab, Unread) {
    let lab = program::lab(Variation::default());
    let file = lab.directory().join("region.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + STREAM).unwrap();
    program::initialise(program::exequatur(&lab, "init"));
    let unread = Unread::start(&lab);
    wait_until("a node that is ready", || {
        let answer = HttpRequest::new("GET", "/readyz").try_send(lab.operations());
        answer.is_ok_and(|answer| answer.status == 200)
    });
    for _ in 0..10 {
        assert_eq!(lab.send(&exchange(&lab).basic("gateway", "a-wrong-secret")).status, 401);
    }
    assert!(lab.is_active(&lab.issued()));
    let metrics = HttpRequest::new("GET", "/metrics").send(lab.operations()).body;
    let mut lines = metrics.lines();
    let dropped = lines.find_map(|line| line.strip_prefix("exequatur_log_lines_dropped_total "));
    assert!(dropped.unwrap().parse::<u64>().unwrap() > 0, "{metrics}");
    (lab, unread)
}

#[test]
fn a_node_serves_and_stops_while_nobody_reads_its_output() {
    let (_lab, mut unread) = serving();
    unread.terminate();
    assert_eq!(unread.exit_code(), Some(0));
}

#[test]
fn a_log_that_is_read_again_says_that_lines_were_dropped() {
    let (_lab, unread) = serving();
    let mut lines = BufReader::new(&unread.pipe).lines().map(Result::unwrap);
    let mut missing = vec!["dropped lines of the log", "\"token_authorized\""];
    while !missing.is_empty() {
        let line = lines.next().unwrap();
        missing.retain(|text| !line.contains(text));
    }
}

#[test]
fn a_start_that_fails_ends_while_nobody_reads_the_error() {
    // The region lacks `exequatur init`.
    let lab = program::lab(Variation::default());
    assert_eq!(Unread::start(&lab).exit_code(), Some(1));
}
