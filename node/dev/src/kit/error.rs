//! The error of the kit.

use std::{
    io,
    path::{Path, PathBuf},
    process::ExitStatus,
};

use exequatur_platform::entropy::EntropyError;

use super::{PATIENCE, key::KeyError};

/// The reason why a region or one of its surroundings does not run.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum KitError {
    #[error("cannot create a certificate")]
    Certificate(#[from] rcgen::Error),
    #[error("the process ended with {status}; the end of `{}`:\n{lines}", log.display())]
    Ended { status: ExitStatus, log: PathBuf, lines: String },
    #[error(transparent)]
    Entropy(#[from] EntropyError),
    #[error("`{command}` failed: {output}")]
    Failed { command: String, output: String },
    #[error("cannot use `{}`", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot create an HTTP client: {0}")]
    HttpClient(String),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("cannot listen on loopback")]
    Listen(#[source] io::Error),
    #[error("{place} lacks {expected}")]
    Missing { place: String, expected: &'static str },
    #[error("cannot signal a process, or wait for it")]
    Process(#[source] io::Error),
    #[error(
        "`{name}` is neither in `{}` nor on PATH: install it there, or build it with `cargo build \
         --workspace --bins --examples`",
        directory.display()
    )]
    ProgramMissing { name: String, directory: PathBuf },
    #[error("`{expected}` is not in this text:\n{text}")]
    Recipe { expected: String, text: String },
    #[error("cannot serve with this certificate and key: {0}")]
    ServerCertificate(String),
    #[error("SoftHSM2 is not installed ({0} not found): install the Debian package `softhsm2`")]
    SoftHsmMissing(&'static str),
    #[error("cannot start `{command}`")]
    Start { command: String, source: io::Error },
    #[error("waited {} s for {what}; last result: {last}", PATIENCE.as_secs())]
    Timeout { what: String, last: String },
}

impl KitError {
    /// Returns a function that adds a path to an error.
    pub fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        |source| Self::File { path: path.to_owned(), source }
    }
}
