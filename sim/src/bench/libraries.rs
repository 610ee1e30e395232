//! The cost of a token in the libraries for services, compared with a bare verification by the JWT
//! library beneath each of them, or by `jsonwebtoken` for Rust. All libraries verify the same
//! tokens, and read the documents of the region that issued them.

use std::{
    num::NonZeroUsize,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use exequatur_resource_server::{Config, Request, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header, jwk::JwkSet};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{
    error::RunError,
    issuer::SCOPE,
    load,
    program::{REPOSITORY, output_of},
    report::rounded,
    request::get,
    rows::Server,
};

/// Number of rounds. Other processes disturb the fastest round least, so only that one counts.
const ROUNDS: usize = 30;

/// The cost of a token in a service, divided by that of a bare verification.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Ratios {
    /// A new token in Rust, divided by `jsonwebtoken`.
    pub(crate) new_to_jsonwebtoken: f64,
    /// A new token in TypeScript, divided by `jose`.
    pub(crate) new_to_jose: f64,
    /// A new token in Python, divided by `joserfc`.
    pub(crate) new_to_joserfc: f64,
    /// A token that was seen before in Rust, divided by `jsonwebtoken`.
    pub(crate) seen_to_jsonwebtoken: f64,
}

/// The last line of the benchmarks in Python and TypeScript.
#[derive(Deserialize)]
struct Measured {
    new: f64,
}

/// A library for services cannot be measured.
#[derive(Debug, thiserror::Error)]
#[error("cannot measure the libraries for services: {0}")]
pub(crate) struct LibraryError(Box<dyn std::error::Error + Send + Sync>);

fn failed(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> LibraryError {
    LibraryError(cause.into())
}

/// Measures every library with tokens of a running region.
pub(crate) async fn measure(
    node: &Server<'_>,
    tokens: &[String],
    directory: &Path,
) -> Result<Ratios, RunError> {
    let (new_to_jsonwebtoken, seen_to_jsonwebtoken) = rust(node, tokens).await?;
    let plan = directory.join("libraries.json");
    let (issuer, audience) = (node.target.issuer, node.target.resource);
    let members =
        json!({ "issuer": issuer, "audience": audience, "scope": SCOPE, "tokens": tokens });
    std::fs::write(&plan, members.to_string())?;
    let program = |name: &'static str, interpreter: &Path, folder: &str| {
        let mut command = Command::new(interpreter);
        command.arg(Path::new(REPOSITORY).join(folder).join(name)).arg(&plan);
        let output = output_of(name, &mut command)?;
        let last = output.lines().last().unwrap_or_default();
        let measured: Result<Measured, _> = serde_json::from_str(last);
        let measured =
            measured.map_err(|_| failed(format!("`{name}` did not write its result")))?;
        Ok::<_, RunError>(measured.new)
    };
    let python = Path::new(REPOSITORY).join(".venv/bin/python");
    Ok(Ratios {
        new_to_jsonwebtoken,
        new_to_jose: program("bench.mjs", Path::new("node"), "federation/verify/typescript")?,
        new_to_joserfc: program("bench.py", &python, "federation/verify/python")?,
        seen_to_jsonwebtoken,
    })
}

/// Returns the ratios for a new token, and for one that was seen before.
async fn rust(node: &Server<'_>, tokens: &[String]) -> Result<(f64, f64), RunError> {
    let mut config = Config::new(node.target.issuer, node.target.resource);
    let remembering = Verifier::new(&config).map_err(failed)?;
    // It remembers one token, and many alternate.
    config.tokens_kept = NonZeroUsize::MIN;
    let forgetful = Verifier::new(&config).map_err(failed)?;
    let headers: Vec<HeaderMap> =
        tokens.iter().map(|token| headers(token)).collect::<Result<_, _>>()?;
    // The first round also fetches the documents.
    for verifier in [&forgetful, &remembering] {
        verified(verifier, &headers).await?;
    }
    let keys = load::ask(node.address, &get(node.target.host, "/jwks")).await?;
    let bare = Bare::new(&keys, tokens, node).map_err(failed)?;
    let mut best = [Duration::MAX; 3];
    for _ in 0..ROUNDS {
        let times = [
            bare.decoded(tokens).map_err(failed)?,
            verified(&forgetful, &headers).await?,
            verified(&remembering, &headers).await?,
        ];
        best.iter_mut().zip(times).for_each(|(best, time)| *best = time.min(*best));
    }
    let [bare, new, seen] = best.map(|time| time.as_secs_f64());
    Ok((rounded(new / bare), rounded(seen / bare)))
}

/// What `jsonwebtoken` needs to verify the tokens.
struct Bare {
    key: DecodingKey,
    rules: Validation,
}

impl Bare {
    /// Finds the key of the tokens in the region's JWK set. One key has signed them all.
    fn new(
        keys: &[u8],
        tokens: &[String],
        node: &Server<'_>,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let keys: JwkSet = serde_json::from_slice(keys)?;
        let token = tokens.first().ok_or("the region issued no token")?;
        let kid = decode_header(token)?.kid.unwrap_or_default();
        let key = keys.find(&kid).ok_or("the region does not publish the key of its token")?;
        let mut rules = Validation::new(Algorithm::ES256);
        rules.set_audience(&[node.target.resource]);
        rules.set_issuer(&[node.target.issuer]);
        Ok(Self { key: DecodingKey::from_jwk(key)?, rules })
    }

    /// Returns the time of one verification of each token.
    fn decoded(&self, tokens: &[String]) -> Result<Duration, jsonwebtoken::errors::Error> {
        let began = Instant::now();
        for token in tokens {
            decode::<Map<String, Value>>(token, &self.key, &self.rules)?;
        }
        Ok(began.elapsed())
    }
}

/// Returns the time of one request with each token.
async fn verified(verifier: &Verifier, headers: &[HeaderMap]) -> Result<Duration, LibraryError> {
    let uri = Uri::from_static("/orders");
    let began = Instant::now();
    for headers in headers {
        let request = Request { method: &Method::GET, uri: &uri, headers, certificate: None };
        verifier.verify(&request, &[SCOPE]).await.map_err(failed)?;
    }
    Ok(began.elapsed())
}

fn headers(token: &str) -> Result<HeaderMap, LibraryError> {
    let value = HeaderValue::try_from(format!("Bearer {token}")).map_err(failed)?;
    Ok(HeaderMap::from_iter([(header::AUTHORIZATION, value)]))
}
