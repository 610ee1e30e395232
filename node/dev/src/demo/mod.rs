//! `exequatur demo`: runs a small global issuer and three regions on loopback, and shows how a
//! token is exchanged and revoked.
//!
//! Each region is a child process of the same program, with files that the demo writes. Everything
//! that the demo prints comes from their responses.
//!
//! [`test_issuer`] runs a single region for the tests of other software.

mod border;
mod bound;
mod calls;
pub mod certificate;
mod chain;
mod commands;
mod configuration;
mod custody;
pub mod directory;
mod federation;
mod files;
mod founding;
mod http;
mod issuer;
mod journey;
pub mod key;
mod page;
pub mod postgres;
mod program;
mod propagation;
mod region;
mod report;
mod requests;
mod rules;
mod signals;
pub mod softhsm;
mod stage;
mod stolen;
mod story;
pub mod test_issuer;
#[cfg(test)]
mod testing;

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::ValueEnum;
use exequatur_platform::seams::Seams;

pub use self::{
    directory::FilesError, federation::FederationError, http::HttpError, issuer::IssuerError,
    journey::JourneyError, program::ProgramError, region::RegionError, rules::RulesError,
    softhsm::SoftHsmError,
};
use self::{issuer::GlobalIssuer, signals::Signals, stage::Stage};

/// The story that the demo shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Story {
    /// Lets services call each other for a user, over a border too, and logs the user out.
    Chain,
    /// Revokes the signing key of a region while clients request tokens.
    Keys,
    /// Follows one token through exchange and revocation in three regions.
    #[default]
    Token,
}

/// Options from the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DemoOptions {
    /// Exit after the story instead of staying up.
    pub once: bool,
    /// The story to show.
    pub story: Story,
    /// Write one JSON object instead of the story.
    pub output_json: bool,
    /// Keep the regions' keys in SoftHSM2.
    pub hsm: bool,
    /// Serve the regions without TLS.
    pub plain_http: bool,
    /// Directory for the files, which is kept. `None` for a temporary directory.
    pub dir: Option<PathBuf>,
    /// Use colours in the story.
    pub colour: bool,
}

/// The output streams of the demo.
pub struct Streams<'o> {
    /// The story, or only the JSON object.
    pub out: &'o mut dyn Write,
    /// The progress while the regions start, and the last line after they have stopped.
    pub progress: &'o mut dyn Write,
}

/// The reason why the demo failed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum DemoError {
    #[error(transparent)]
    Federation(#[from] FederationError),
    #[error(transparent)]
    Files(#[from] FilesError),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("interrupted")]
    Interrupted,
    #[error(transparent)]
    Issuer(#[from] IssuerError),
    #[error(transparent)]
    Journey(#[from] JourneyError),
    #[error("the report cannot be written as JSON")]
    Json(#[from] serde_json::Error),
    #[error("the demo has no region")]
    NoRegion,
    #[error("the demo cannot write its output or receive signals")]
    Output(#[from] io::Error),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    SoftHsm(#[from] SoftHsmError),
}

/// Runs the demo. With `once`, the demo ends after the story, otherwise on SIGINT, SIGTERM or
/// SIGHUP. When this function returns, the regions' processes have ended, and a temporary directory
/// is removed. The directory is kept if the result of the story `token` is JSON, because the object
/// names files in it.
pub async fn run(
    options: &DemoOptions,
    seams: &Seams,
    streams: Streams<'_>,
) -> Result<(), DemoError> {
    let mut signals = Signals::listen()?;
    let issuer = GlobalIssuer::bind(seams).await?;
    let stage =
        Stage { options, seams, issuer: issuer.url().to_owned(), mint_url: issuer.mint_url() };
    // The issuer serves requests while the demo runs, and no longer.
    tokio::select! {
        never = issuer.serve() => match never {},
        result = Box::pin(stage.run(streams, &mut signals)) => result,
    }
}
