//! `exequatur-dev demo`: runs a small global issuer and three regions on loopback, and shows how a
//! token is exchanged and revoked.
//!
//! Each region is a process of `exequatur`, with files that the demo writes. Everything that the
//! demo prints comes from their responses.

mod arguments;
mod border;
mod bound;
mod calls;
mod chain;
mod commands;
mod configuration;
mod custody;
mod federation;
mod files;
mod http;
mod journey;
mod page;
mod program;
mod propagation;
mod report;
mod requests;
mod rules;
mod stage;
mod stolen;
mod story;
#[cfg(test)]
mod testing;
mod tour;

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::ValueEnum;
use exequatur_platform::seams::Seams;

pub(crate) use self::arguments::Arguments;
use self::{http::HttpError, journey::JourneyError, program::ProgramError, stage::Stage};
use crate::{
    directory::FilesError,
    kit::{GlobalIssuer, KitError, find_program},
    signals::Signals,
};

/// The story that the demo shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Story {
    /// Lets services call each other for a user, over a border too, and logs the user out.
    Chain,
    /// Revokes the signing key of a region while clients request tokens.
    Keys,
    /// Follows one token step by step, and prints `curl` commands to copy.
    Token,
    /// Shows an unchanged service behind a gateway, a guarantee, a border, a revocation and a failover.
    #[default]
    Tour,
}

/// Options from the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DemoOptions {
    /// Exit after the story instead of staying up.
    once: bool,
    /// The story to show.
    story: Story,
    /// Write one JSON object instead of the story.
    output_json: bool,
    /// Keep the regions' keys in SoftHSM2.
    hsm: bool,
    /// Serve the regions without TLS.
    plain_http: bool,
    /// Directory for the files, which is kept. `None` for a temporary directory.
    dir: Option<PathBuf>,
    /// Use colours in the story.
    colour: bool,
}

/// The output streams of the demo.
struct Streams<'o> {
    /// The story, or only the JSON object.
    out: &'o mut dyn Write,
    /// The progress while the regions start, and the last line after they have stopped.
    progress: &'o mut dyn Write,
}

/// The reason why the demo failed.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("interrupted")]
    Interrupted,
    #[error(transparent)]
    Journey(#[from] JourneyError),
    #[error("the report cannot be written as JSON")]
    Json(#[from] serde_json::Error),
    #[error("the demo has no region")]
    NoRegion,
    #[error("no revocation of a user has reached the last region")]
    NoRevocation,
    #[error("the demo cannot write its output or receive signals")]
    Output(#[from] io::Error),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Kit(#[from] KitError),
    #[error("the demo expected {expected}, and found {found}")]
    Unexpected { expected: &'static str, found: String },
}

/// Runs the demo. With `once`, the demo ends after the story, otherwise on SIGINT, SIGTERM or
/// SIGHUP. When this function returns, the regions' processes have ended, and a temporary directory
/// is removed. The directory is kept if the result of the story `token` is JSON, because the object
/// names files in it.
async fn run(options: &DemoOptions, seams: &Seams, streams: Streams<'_>) -> Result<(), DemoError> {
    let mut signals = Signals::listen()?;
    let program = find_program("exequatur")?;
    let issuer = GlobalIssuer::start()?;
    let stage = Stage { options, seams, program, issuer: &issuer };
    Box::pin(stage.run(streams, &mut signals)).await
}
