//! `exequatur-dev provider`: a global identity provider on loopback, for trials.

use std::net::SocketAddr;

use clap::Args;
use exequatur_cli::{CliError, Output};
use serde_json::json;

use crate::{kit::GlobalIssuer, signals::Signals};

#[derive(Debug, Args)]
#[command(after_help = "\
The provider answers each POST request to ISSUER/mint with a token in the format of Keycloak. The form
parameters `audience`, `region`, `roles`, `scope` and `sub` set claims. It makes a new key at each start.

Example:
  exequatur-dev provider --listen 127.0.0.1:8400")]
pub(crate) struct Arguments {
    /// The loopback address and the port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8400", value_parser = loopback)]
    listen: SocketAddr,
}

impl Arguments {
    /// Serves until SIGINT, SIGTERM or SIGHUP.
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut signals = Signals::listen()?;
        let provider = GlobalIssuer::start_at(self.listen, None)?;
        let issuer = provider.issuer();
        let mint = provider.mint_url();
        output.write(&json!({ "issuer": issuer, "mint": mint }), |out| {
            writeln!(out, "The provider {issuer} runs until you press Ctrl-C.")?;
            writeln!(out, "curl {mint} --data region=eu")
        })?;
        signals.any().await;
        Ok(())
    }
}

pub(crate) fn loopback(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text
        .parse()
        .ok()
        .filter(|address: &SocketAddr| address.ip().is_loopback() && address.port() > 0);
    address.ok_or("expected a loopback address with a port, such as 127.0.0.1:8400")
}
