//! `exequatur-dev token`: shows and verifies tokens, for the developers of services.

use std::{
    io::{self, Write},
    path::PathBuf,
};

use clap::{Args, Subcommand};
use exequatur_cli::{CliError, Exit, Output, read_jwks, read_token};
use exequatur_core::{
    oauth::TYPS_ACCESS_TOKEN,
    time::{Ttl, UnixTime},
};
use exequatur_platform::clock::{Clock as _, SystemClock};
use exequatur_policy::trust::check_times;
use exequatur_verify::jose::{JwkSet, UnverifiedJws, VerifiableAlgorithm};
use serde::Serialize;
use serde_json::{Map, Value};

/// The maximum lifetime of a region's access token.
const LIFETIME_MAX: Ttl = Ttl::from_seconds(3_600);
/// The maximum difference between the clocks of issuer and verifier.
const SLACK: Ttl = Ttl::from_seconds(60);

#[derive(Debug, Subcommand)]
pub(super) enum Token {
    /// Show a token's header and claims without verifying anything.
    Inspect(Inspect),
    /// Verify a region's access token offline, as a service does.
    #[command(after_help = "\
Exit code 3 if the token is not valid.

Example:
  exequatur-dev token verify token.txt --jwks region.jwks --issuer https://eu.id.example \\
      --audience https://api.eu.example/orders")]
    Verify(Verify),
}

#[derive(Debug, Args)]
pub(super) struct Inspect {
    /// File that holds the token; `-` for standard input.
    token: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// File that holds the token; `-` for standard input.
    token: PathBuf,
    /// The region's JWK set, as fetched from its `jwks_uri`.
    #[arg(long, value_name = "FILE")]
    jwks: PathBuf,
    /// The `iss` that the token must have.
    #[arg(long)]
    issuer: String,
    /// The `aud` that the token must have.
    #[arg(long)]
    audience: String,
}

#[derive(Serialize)]
struct InspectOutput<'a> {
    verified: bool,
    algorithm: VerifiableAlgorithm,
    typ: Option<&'a str>,
    kid: Option<&'a str>,
    claims: &'a Map<String, Value>,
}

impl Token {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        match self {
            Self::Inspect(Inspect { token }) => show(&read_token(token)?, false, output),
            Self::Verify(Verify { token, jwks, issuer, audience }) => {
                let token = read_token(token)?;
                let keys = read_jwks(jwks)?;
                check(&token, &keys, issuer, audience).map_err(|why| {
                    CliError::new(Exit::Refused, format_args!("not valid: {why}"))
                })?;
                show(&token, true, output)
            }
        }
    }
}

/// Verifies a region's access token with its keys alone. The error says why the token is not valid.
fn check(token: &UnverifiedJws, keys: &JwkSet, issuer: &str, audience: &str) -> Result<(), String> {
    if token.typ().is_none_or(|typ| !TYPS_ACCESS_TOKEN.contains(&typ)) {
        let why = "`typ` is neither `at+jwt` nor `JWT`, so this is not a region's access token";
        return Err(why.to_owned());
    }
    keys.verify(token, &VerifiableAlgorithm::ALL).map_err(|error| error.to_string())?;
    let claim = |name| token.payload().get(name).and_then(Value::as_str);
    if claim("iss") != Some(issuer) {
        return Err("`iss` is not the expected issuer".to_owned());
    }
    if claim("aud") != Some(audience) {
        return Err("`aud` is not the expected audience".to_owned());
    }
    let now = SystemClock::start().now();
    check_times(token.payload(), now, SLACK, LIFETIME_MAX)
        .map(|_: UnixTime| ())
        .map_err(|fault| fault.to_string())
}

fn show(token: &UnverifiedJws, verified: bool, output: &mut Output<'_>) -> Result<(), CliError> {
    let inspected = InspectOutput {
        verified,
        algorithm: token.claimed_algorithm(),
        typ: token.typ(),
        kid: token.kid(),
        claims: token.payload(),
    };
    output.result(&inspected, |out| text(&inspected, out))
}

fn text(token: &InspectOutput<'_>, out: &mut dyn Write) -> io::Result<()> {
    let verified = if token.verified { "yes" } else { "no: do not trust the values below" };
    writeln!(out, "verified   {verified}")?;
    writeln!(out, "algorithm  {}", token.algorithm.as_str())?;
    writeln!(out, "typ        {}", token.typ.unwrap_or("(none)"))?;
    writeln!(out, "kid        {}", token.kid.unwrap_or("(none)"))?;
    writeln!(out, "claims")?;
    for (name, value) in token.claims {
        writeln!(out, "  {name:<18} {value}")?;
    }
    Ok(())
}
