//! The reasons why a benchmark fails.

use std::io;

use exequatur_dev::kit::KitError;

use super::{
    driven::DrivenError,
    federation::FederationError,
    issuer::IssuerError,
    key::KeyError,
    load::LoadError,
    program::{Program, ProgramError},
    region::RegionError,
};

/// The reason why a run failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    Driven(#[from] DrivenError),
    #[error(transparent)]
    Federation(#[from] FederationError),
    #[error("interrupted")]
    Interrupted,
    #[error("a file, socket or task of the run failed: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Issuer(#[from] IssuerError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Region(#[from] RegionError),
    #[error(transparent)]
    Slot(#[from] KitError),
    #[error("row {row}: {cause}\n{said}")]
    Window {
        row: &'static str,
        cause: LoadError,
        /// The end of the server's output.
        said: String,
    },
}

impl RunError {
    /// Returns the error of a failed window, with the server's output.
    pub(crate) fn window(row: &'static str, cause: LoadError, server: &Program) -> Self {
        Self::Window { row, cause, said: server.said() }
    }
}
