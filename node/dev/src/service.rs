//! `exequatur-dev service`: a service on loopback that verifies tokens as common JWT libraries do, for the
//! tutorial. It knows one issuer and one key set, and nothing of stand-ins or revocations.

use std::net::SocketAddr;

use clap::Args;
use exequatur_cli::{CliError, Output};
use serde_json::json;

use crate::{
    kit::{Service, ServiceOptions},
    provider::loopback,
    signals::Signals,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The service answers a request with a valid bearer token with the token's `iss`, `sub` and `kid`, and any
other request with 401. It fetches ISSUER/jwks when its keys do not verify a token, or are five minutes old.
It does not learn of revocations.

Example:
  exequatur-dev service --issuer http://127.0.0.1:8410 --audience https://api.eu.example/orders")]
pub(crate) struct Arguments {
    /// The loopback address and the port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8401", value_parser = loopback)]
    listen: SocketAddr,
    /// The `iss` that tokens must have. It must be an `http` URL.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// The `aud` that tokens must have.
    #[arg(long)]
    audience: String,
}

impl Arguments {
    /// Serves until SIGINT, SIGTERM or SIGHUP.
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut signals = Signals::listen()?;
        let _service = Service::start(ServiceOptions {
            listen: self.listen,
            issuer: self.issuer.clone(),
            keys_url: format!("{}/jwks", self.issuer),
            audience: self.audience.clone(),
            role: None,
            shows_claims: false,
            certificate: None,
            authority_pem: None,
        })?;
        let url = format!("http://{}/", self.listen);
        output.write(&json!({ "url": url }), |out| {
            writeln!(out, "The service {url} runs until you press Ctrl-C.")
        })?;
        signals.any().await;
        Ok(())
    }
}
