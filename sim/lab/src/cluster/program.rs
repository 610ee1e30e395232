//! What the process of a node runs.

use std::{
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use exequatur_dev::kit::{KitError, Node, Process};

use crate::built;

/// How far apart two programs of one build are finished.
const ONE_BUILD: Duration = Duration::from_secs(600);

/// What a node's process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// The product: `exequatur run`.
    Exequatur,
    /// The same with everything that it can log.
    Traced,
    /// The same node, which also takes proposals from its standard input (`sim/system/examples/driven`).
    Driven,
}

impl Program {
    /// Returns the command that runs it with a node's files.
    pub(super) fn command(self, node: &Node) -> Command {
        match self {
            Self::Exequatur => node.command(&["run"]),
            Self::Traced => node.command(&["run", "--log-level", "trace"]),
            Self::Driven => {
                // The optimised build of `make test-long` has no examples, which would need the libraries
                // of all tests. So this program always comes from the build of the tests.
                let exequatur = built::directory().unwrap().join("exequatur");
                let driven = exequatur.with_file_name("examples").join("driven");
                // Cargo builds examples with all tests of the workspace, but not for `--test system`.
                let modified = |path: &Path| path.metadata().and_then(|m| m.modified()).ok();
                let fresh =
                    modified(&driven).zip(modified(&exequatur)).is_some_and(|(own, product)| {
                        product.duration_since(own).unwrap_or_default() < ONE_BUILD
                    });
                assert!(
                    fresh,
                    "{} is missing or older than the product: `cargo build -p exequatur-system \
                     --example driven`, or run tests by their names, which builds it",
                    driven.display()
                );
                node.command_with(&driven, &[])
            }
        }
    }

    /// Starts it. Its output goes to the end of `log`, but for the answers of a driven node.
    pub(super) fn start(self, command: &mut Command, log: &Path) -> Result<Process, KitError> {
        match self {
            Self::Exequatur | Self::Traced => Process::start(command, log),
            Self::Driven => {
                Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()), log)
            }
        }
    }
}
