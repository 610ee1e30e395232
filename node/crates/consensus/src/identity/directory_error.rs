//! Errors of the cluster directory, with instructions for the operator.

use std::{io, path::PathBuf};

use exequatur_core::fixed::Digest;
use exequatur_ledger::EnvelopeError;
use exequatur_platform::private_file::PrivateFileError;

use super::{directory::KEY, rejoin::WAY_OUT};

/// Reasons why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DirectoryError {
    #[error(
        "the node has pinned the genesis {genesis} and cannot change its federation: to join \
         another one, create a new node in another directory"
    )]
    AlreadyPinned { genesis: Digest },
    #[error("`{}` is damaged ({fault}): restore the original files, or {WAY_OUT}", path.display())]
    Damaged { path: PathBuf, fault: EnvelopeError },
    #[error(
        "`{}` and `{}` cannot be exchanged. If the first is a mount point, set \
         `cluster.directory` to a folder in it and move the node there",
        path.display(), other.display()
    )]
    Exchange { path: PathBuf, other: PathBuf, source: io::Error },
    #[error("`{}` is open to others (mode {mode:04o}): run `chmod 700 {}`", path.display(), exequatur_core::shell::path(path))]
    Exposed { path: PathBuf, mode: u32 },
    #[error(transparent)]
    File(#[from] PrivateFileError),
    #[error(
        "`{}` already exists: an earlier recovery kept the old directory there; move it \
         elsewhere", path.display()
    )]
    InTheWay { path: PathBuf },
    #[error("the cluster's directory `{}` cannot be {verb}", path.display())]
    Io { path: PathBuf, verb: &'static str, source: io::Error },
    #[error(
        "`{}` does not contain a P-256 key in PKCS#8: restore the original files, or {WAY_OUT}",
        path.display()
    )]
    Key { path: PathBuf },
    #[error("the cryptographic library failed to generate a key")]
    KeyNotMade,
    #[error(
        "`{}` and `{KEY}` in the same directory belong to different nodes: restore the original \
         files, or {WAY_OUT}",
        path.display()
    )]
    Mismatch { path: PathBuf },
    #[error("`{}` is not a directory", path.display())]
    NoDirectory { path: PathBuf },
    #[error("`{}` does not contain a node: create one with `exequatur init`", path.display())]
    NoNode { path: PathBuf },
    #[error(
        "the directory `{}` was written by a release before 0.4.0, and this program opens only those of \
         0.4.0 or later. It is unchanged: run the release that wrote it, or set up a new region with \
         its own database, key store, `cluster.directory`, `cluster.rollback_guard` and state directory (`--state`)",
        path.display()
    )]
    ObsoleteFormat { path: PathBuf },
    #[error(
        "`{}` is not empty and does not contain a node (it contains `{found}`): set \
         `cluster.directory` to an empty directory", path.display()
    )]
    Occupied { path: PathBuf, found: String },
    /// The path is a symbolic link, which could lead to another node's directory or key.
    #[error(
        "`{}` is a symbolic link: replace it with the file or directory itself",
        path.display()
    )]
    Symlink { path: PathBuf },
}
