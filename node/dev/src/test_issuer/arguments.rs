//! The arguments of `exequatur-dev test-issuer`.

use std::path::PathBuf;

use clap::Args;
use exequatur_cli::{
    CliError, Files, Output,
    files::{compile, read},
};
use exequatur_core::time::UnixTime;
use exequatur_platform::{
    seams::Seams,
    telemetry::logs::{LogFormat, install},
};
use exequatur_policy::config::{CompiledConfig, SourceFile};
use exequatur_verify::jose::Algorithm;
use tracing_subscriber::filter::LevelFilter;

use super::{IssuerDetails, TestIssuerOptions, region::completed, run};

#[derive(Debug, Args)]
#[command(after_help = "\
The test issuer has all endpoints of a region, and three for tests:
  POST /test/token     Returns a token. Optional parameters: resource, scope, user, client_id,
                       claims={\"roles\":[\"editor\"]}, age=3600 for a token of an hour ago.
  POST /test/revoke    Revokes a token: token=TOKEN.
  POST /test/cut-off   Isolates the region from all others. age=60: for a minute already.
                       DELETE ends it.

The same seed, time, port and parameters lead to the same claims, `kid`, `jti` and status list
index. With --algorithm EdDSA the whole token is the same. ES256 and PS256 signatures differ each
time, and so do RSA keys.

The test issuer listens on loopback only, and `iss` is its address. No service in production accepts
its tokens. It ends on SIGTERM, and with the process that started it.

Examples:
  exequatur-dev test-issuer --seed 7 --port 8500
  exequatur-dev test-issuer --seed 7 --config services.toml --output json > issuer.json &
  exequatur-dev test-issuer --seed 7 --algorithm EdDSA --at 2030-01-01T00:00:00Z")]
pub(crate) struct Arguments {
    /// The number from which keys, token ids and status list indexes follow.
    #[arg(long, value_name = "N")]
    seed: u64,
    /// The region file whose services and clients are taken over, or a file with `[[resource]]`
    /// tables only. By default there is one service, `https://api.example/orders`.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Stop the clock at this time, as in 2030-01-01T00:00:00Z. By default it shows the present.
    #[arg(long, value_name = "TIME", value_parser = time)]
    at: Option<UnixTime>,
    /// The loopback port. By default a free one.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The signature algorithm of tokens: ES256, EdDSA, PS256 or RS256. By default that of the region
    /// file.
    #[arg(long, value_name = "NAME", value_parser = algorithm)]
    algorithm: Option<Algorithm>,
    /// Log level: error, warn, info, debug or trace. `info` shows why a request is refused.
    #[arg(long, value_name = "LEVEL", default_value = "error")]
    log_level: LevelFilter,
}

impl Arguments {
    pub(crate) async fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        install(LogFormat::Text, self.log_level)?;
        let options = TestIssuerOptions {
            seed: self.seed,
            at: self.at,
            port: self.port,
            algorithm: self.algorithm,
            services: self.services()?,
        };
        let started = |started: &IssuerDetails| {
            output.write(started, |out| {
                let IssuerDetails { issuer, client_id, client_secret, resources } = started;
                writeln!(out, "The test issuer runs at {issuer} until you press Ctrl-C.")?;
                writeln!(out, "Its services: {}", resources.join(", "))?;
                writeln!(out, "Introspect tokens as {client_id}:{client_secret}\n")?;
                writeln!(out, "curl {issuer}/test/token -d user=ann")
            })
        };
        Ok(Box::pin(run(options, &Seams::system(), started)).await?)
    }

    /// Reads the services. A file that contains nothing else is completed.
    fn services(&self) -> Result<Option<CompiledConfig>, CliError> {
        let Some(config) = &self.config else { return Ok(None) };
        let region = read(config)?;
        let text = completed(&region.text).unwrap_or(region.text);
        let configured =
            compile(Files::new(config.clone()).sources(SourceFile { text, ..region }, None))?;
        Ok(Some(configured.compiled))
    }
}

fn time(text: &str) -> Result<UnixTime, String> {
    let time: jiff::Timestamp = text.parse().map_err(|error: jiff::Error| error.to_string())?;
    let seconds = u64::try_from(time.as_second());
    seconds.map(UnixTime::from_seconds).map_err(|_| "the time is before 1970".to_owned())
}

fn algorithm(text: &str) -> Result<Algorithm, String> {
    let known = Algorithm::ALL.into_iter().find(|algorithm| algorithm.as_str() == text);
    known.ok_or_else(|| format!("choose from {}", Algorithm::ALL.map(Algorithm::as_str).join(", ")))
}
