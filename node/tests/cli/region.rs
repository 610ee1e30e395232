//! The files of one region in a directory of its own, and a node that runs on them.

use std::{fs, path::PathBuf, process::Command};

use exequatur_lab::harness::process::Process;
use exequatur_testkit::{http::HttpRequest, wait::wait_until};

use crate::{Answer, exequatur};

pub(crate) use exequatur_lab::harness::region::REGION;

/// The document of a federation of [`REGION`] with `us-east`, for `--federation`.
pub(crate) fn document() -> String {
    let examples = include_str!("../../../region-configs/federation.json");
    examples.replace("\"example\"", "\"test\"").replace("/home_region", "/region")
}

/// A client besides the first, so that one must be chosen.
pub(crate) const SECOND_CLIENT: &str = r#"
[[client]]
id        = "orders-batch"
auth      = { secret_sha256 = ["sha256:AAAAAAAAAAAAAAAAAAAAAA:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"] }
grants    = ["token-exchange"]
resources = ["https://api.eu.example/orders"]
"#;

/// The directory of a region; it is deleted with this value.
pub(crate) struct Region {
    directory: tempfile::TempDir,
}

impl Region {
    pub(crate) fn new() -> Self {
        Self::with(REGION)
    }

    pub(crate) fn with(region: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("region.toml"), region).unwrap();
        Self { directory }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file beside the region's and returns its path as an argument.
    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name).display().to_string()
    }

    pub(crate) fn config(&self) -> String {
        self.path("region.toml").display().to_string()
    }

    /// Runs a command with `--config` of this region.
    pub(crate) fn run(&self, arguments: &[&str]) -> Answer {
        let config = self.config();
        exequatur(arguments.iter().copied().chain(["--config", &config]))
    }

    /// A text in which the directory is called `DIR`, so that it can be compared.
    pub(crate) fn without_directory(&self, text: &str) -> String {
        text.replace(&self.directory.path().display().to_string(), "DIR")
    }

    /// Starts the node.
    pub(crate) fn start(&self) -> Process {
        self.start_with(&[])
    }

    pub(crate) fn start_with(&self, arguments: &[&str]) -> Process {
        let mut logs = (0..).map(|start| self.path(&format!("run-{start}.log")));
        let log = logs.find(|log| !log.exists()).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        Process::start(command.args(["run", "--config", &self.config()]).args(arguments), &log)
    }

    /// Starts the node and returns once it is ready: its first record is durable then.
    pub(crate) fn serve(&self) -> Process {
        let mut node = self.start();
        answers(&mut node);
        node
    }
}

/// Waits until a node is ready. The first start takes longer, because the ledger begins then.
pub(crate) fn answers(node: &mut Process) {
    let line = node.wait_for_line("operations=");
    let (_, operations) = line.split_once("operations=").unwrap();
    let ready = || HttpRequest::new("GET", "/readyz").send(operations.trim()).status == 200;
    wait_until("a node that is ready", ready);
}
