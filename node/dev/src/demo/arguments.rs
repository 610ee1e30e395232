//! The arguments of `exequatur-dev demo`.

use std::{
    io::{IsTerminal as _, stderr, stdout},
    path::PathBuf,
};

use clap::Args;
use exequatur_cli::{CliError, Format, Output};
use exequatur_platform::seams::Seams;

use super::{DemoOptions, Story, Streams, run};

#[derive(Debug, Args)]
#[command(after_help = "\
The regions are processes of `exequatur`, which must be beside this program or on PATH.

Without --dir, the files are deleted when the demo ends. With --story token --output json they are kept,
because the output names one of them.

Examples:
  exequatur-dev demo
  exequatur-dev demo --story token --once --output json | jq .exchange.rules
  exequatur-dev demo --story keys --hsm
  exequatur-dev demo --story chain --once
  exequatur-dev demo --dir eu               (then read eu/eu-central/region.toml)")]
pub(crate) struct Arguments {
    /// Exit after the story. By default the regions run until Ctrl-C.
    #[arg(long)]
    once: bool,
    /// The story to show.
    #[arg(long, value_enum, default_value_t = Story::Tour)]
    story: Story,
    /// Keep the regions' keys in SoftHSM2 instead of a file.
    #[arg(long)]
    hsm: bool,
    /// Serve the regions without TLS.
    #[arg(long)]
    plain_http: bool,
    /// Write the files to this directory and keep them. The directory must be new or empty.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl Arguments {
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let options = DemoOptions {
            once: self.once,
            story: self.story,
            output_json: output.format() == Format::Json,
            hsm: self.hsm,
            plain_http: self.plain_http,
            dir: self.dir.clone(),
            // https://no-color.org: any value that is not empty disables colour.
            colour: stdout().is_terminal()
                && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
        };
        let streams = Streams { out: output.stream(), progress: &mut stderr() };
        Ok(run(&options, &Seams::system(), streams).await?)
    }
}
