//! The command line of `exequatur-dev`.

use std::{io::Write, process::ExitCode};

use clap::{Parser, Subcommand};
use exequatur_cli::{CliError, Format, Output};

use crate::{balancer, demo, provider, service, test_issuer, token};

/// Runs regions on loopback, to try Exequatur and to test other software with it.
#[derive(Debug, Parser)]
#[command(
    name = "exequatur-dev",
    version,
    max_term_width = 100,
    after_help = "\
Its identity provider issues a token for every request, so do not install this program on the
machines of a region. Exit codes: 0 done, 1 error, 3 a token is not valid."
)]
pub struct Cli {
    /// Format of the results on standard output.
    #[arg(long, global = true, value_enum, default_value_t = Format::Text)]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a region's balancer on loopback, which switches to its stand-in in a failover.
    Balancer(balancer::Arguments),
    /// Start an identity provider and three regions on loopback, and show an exchange.
    Demo(demo::Arguments),
    /// Run a global identity provider on loopback that gives a token to every caller.
    Provider(provider::Arguments),
    /// Run a service on loopback that verifies tokens with only an issuer and its keys.
    Service(service::Arguments),
    /// Run a region on loopback that issues the same tokens in every test.
    TestIssuer(test_issuer::Arguments),
    /// Read and verify tokens.
    #[command(subcommand)]
    Token(token::Token),
}

/// Runs the command that the arguments name. Results go to `out`, errors to `err`.
pub fn main(out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    ExitCode::from(match Cli::try_parse() {
        Ok(cli) => exequatur_cli::finish(cli.run(out), err),
        Err(report) => exequatur_cli::usage(&report, out, err),
    })
}

impl Cli {
    fn run(&self, out: &mut dyn Write) -> Result<(), CliError> {
        let mut output = Output::new(self.output, out);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        match &self.command {
            Command::Balancer(arguments) => runtime.block_on(arguments.run(&mut output)),
            Command::Demo(arguments) => runtime.block_on(arguments.run(&mut output)),
            Command::Provider(arguments) => runtime.block_on(arguments.run(&mut output)),
            Command::Service(arguments) => runtime.block_on(arguments.run(&mut output)),
            Command::TestIssuer(arguments) => runtime.block_on(arguments.run(&mut output)),
            Command::Token(command) => command.run(&mut output),
        }
    }
}
