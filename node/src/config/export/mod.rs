//! `exequatur config export`: writes files that follow from the configuration.

mod clients;
mod gateway;
mod haproxy;
mod host;
mod resource;
mod revision;
mod service;

use clap::{Args, Subcommand};

use self::gateway::Proxy;
pub(crate) use self::{gateway::errors::gateway_errors, revision::write_revision};
use crate::{CliError, Exit, Output, in_force::RulesArguments};

const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Without a command, this prints the file with which client libraries find a person's home region. It
is JSON, with the issuer of each region, and for each provider the claim that names the home region.
It contains no secret. Clients send global tokens where this file says, so protect it from changes
like their code. Give clients a new file after a change of the regions, of `home_region` or of an
`[[provider]]`.

The command uses the revision in force. A region file alone knows no other region, so in a checkout
add --address or --federation.

Examples:
  exequatur config export > regions.json
  exequatur config export --config region.toml --federation federation.json > regions.json"
)]
pub(crate) struct Export {
    #[command(subcommand)]
    other: Option<OtherFile>,
    #[command(flatten)]
    rules: RulesArguments,
}

#[derive(Debug, Subcommand)]
enum OtherFile {
    /// Write the configuration of the region's balancer, which also switches to a stand-in.
    Haproxy(haproxy::Balancer),
    /// Write a gateway for nginx, which protects the services of a client's routes.
    Nginx(gateway::Gateway),
    /// Write a gateway for Envoy, which protects the services of a client's routes.
    Envoy(gateway::Gateway),
    /// Write the metadata of a service, or compare it with what the service publishes.
    Resource(resource::Metadata),
    /// Replace this machine's region file, and the public files that it names, by a revision.
    Revision(revision::Revision),
    /// Write the properties with which a Spring Boot service accepts the region's tokens.
    Spring(service::Spring),
    /// Write the properties with which a Quarkus service accepts the region's tokens.
    Quarkus(service::Quarkus),
    /// Write the properties of a Kafka broker's listener, or those of its client.
    Kafka(service::Kafka),
}

impl Export {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match &self.other {
            None => clients::write(&self.rules, output),
            Some(OtherFile::Haproxy(balancer)) => balancer.run(output),
            Some(OtherFile::Nginx(gateway)) => gateway.run(Proxy::Nginx, output),
            Some(OtherFile::Envoy(gateway)) => gateway.run(Proxy::Envoy, output),
            Some(OtherFile::Resource(metadata)) => metadata.run(output),
            Some(OtherFile::Revision(revision)) => revision.run(output),
            Some(OtherFile::Spring(spring)) => spring.run(output),
            Some(OtherFile::Quarkus(quarkus)) => quarkus.run(output),
            Some(OtherFile::Kafka(kafka)) => kafka.run(output),
        }
    }
}

fn refusal(reason: &str) -> CliError {
    CliError::new(Exit::Local, format_args!("nothing was exported: {reason}"))
}
