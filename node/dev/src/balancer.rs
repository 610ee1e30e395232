//! `exequatur-dev balancer`: a region's balancer on loopback, for trials.

use std::net::SocketAddr;

use clap::Args;
use exequatur_cli::{CliError, Output};
use exequatur_core::issuer::STAND_IN_PATH;
use serde_json::json;

use crate::{
    kit::{Balancer, BalancerOptions, HomeNode},
    provider::loopback,
    signals::Signals,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The balancer listens at the region's issuer. It sends requests to a stand-in only while no node of the
region is in service and the stand-in serves. It has no TLS, and forwards no gRPC. For production,
`exequatur config export haproxy` writes a balancer.

Example:
  exequatur-dev balancer --issuer http://127.0.0.1:8410 --node 127.0.0.1:8413,127.0.0.1:8411 \\
    --stand-in http://127.0.0.1:8420/for/eu-central")]
pub(crate) struct Arguments {
    /// The issuer of the region, with a loopback address and a port.
    #[arg(long, value_name = "URL", value_parser = issuer)]
    issuer: LoopbackUrl,
    /// A node of the region: its `listen.public` and `listen.operations`. Can be repeated.
    #[arg(long, value_name = "PUBLIC,OPERATIONS", required = true, value_parser = node)]
    node: Vec<HomeNode>,
    /// The address of a stand-in: its issuer, `/for/`, and the name of the region. Can be repeated.
    #[arg(long, value_name = "URL", value_parser = stand_in)]
    stand_in: Vec<String>,
}

#[derive(Clone, Debug)]
struct LoopbackUrl {
    text: String,
    address: SocketAddr,
}

impl Arguments {
    /// Serves until SIGINT, SIGTERM or SIGHUP.
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let mut signals = Signals::listen()?;
        let LoopbackUrl { text: issuer, address } = &self.issuer;
        let _balancer = Balancer::start(BalancerOptions {
            listen: *address,
            issuer: issuer.clone(),
            nodes: self.node.clone(),
            stand_ins: self.stand_in.clone(),
            certificate: None,
            authority_pem: None,
        })?;
        output.write(&json!({ "issuer": issuer }), |out| {
            writeln!(out, "The balancer of {issuer} runs until you press Ctrl-C.")
        })?;
        signals.any().await;
        Ok(())
    }
}

fn issuer(text: &str) -> Result<LoopbackUrl, &'static str> {
    let authority = text.strip_prefix("http://").and_then(|rest| rest.split('/').next());
    let address = authority.and_then(|authority| loopback(authority).ok());
    let address =
        address.ok_or("expected a loopback URL with a port, such as http://127.0.0.1:8410")?;
    Ok(LoopbackUrl { text: text.trim_end_matches('/').to_owned(), address })
}

fn node(text: &str) -> Result<HomeNode, &'static str> {
    let (public, operations) = text
        .split_once(',')
        .ok_or("expected two addresses, such as 127.0.0.1:8413,127.0.0.1:8411")?;
    let origin = format!("http://{}", loopback(public)?);
    Ok(HomeNode { origin, operations: loopback(operations)? })
}

/// Refuses a stand-in's own issuer, which is always in service and has other rules.
fn stand_in(text: &str) -> Result<String, &'static str> {
    let address = issuer(text).ok().map(|url| url.text).filter(|url| url.contains(STAND_IN_PATH));
    address.ok_or("expected a loopback URL such as http://127.0.0.1:8420/for/eu-central")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_and_addresses_of_stand_ins_are_accepted() {
        assert_eq!(issuer("http://127.0.0.1:8410/eu").unwrap().address.port(), 8410);
        assert!(issuer("http://0.0.0.0:8410").is_err());
        assert_eq!(node("127.0.0.1:1,127.0.0.1:2").unwrap().origin, "http://127.0.0.1:1");
        assert!(node("192.0.2.1:1,127.0.0.1:2").is_err());
        assert!(stand_in("http://127.0.0.1:8420/for/eu-central").is_ok());
        assert!(stand_in("http://127.0.0.1:8420").is_err());
    }
}
