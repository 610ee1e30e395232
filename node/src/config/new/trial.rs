//! Tries the new files as a node would use them: fetches the keys, and decides on the token.

use std::{path::Path, sync::Arc};

use exequatur_core::{
    oauth::{GRANT_CLIENT_CREDENTIALS, GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::Refusal,
    time::UnixTime,
};
use exequatur_exchange::{
    rehearsal::{RehearsalFacts, rehearse},
    request::ExchangeRequest,
};
use exequatur_policy::{
    config::{CompiledConfig, KeyLocation},
    subject::PairwiseKey,
};
use exequatur_providers::{DocumentFetcher, IssuerSource};
use exequatur_verify::jose::JwkSet;
use serde::Serialize;

use super::sample::Sample;
use crate::{CliError, Exit};

/// How a client sends the tokens of the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TokenUse {
    /// As `subject_token` of this type.
    AccessToken,
    /// As `subject_token` of this type.
    IdToken,
    /// As `client_assertion`.
    ClientAssertion,
}

/// Fetches the keys for tokens with this `iss`. `given` is what the operator has named: a file is not in the
/// folder of secrets yet.
pub(super) async fn fetch_keys(
    compiled: &CompiledConfig,
    issuer: &str,
    given: &KeyLocation,
    fetcher: Arc<dyn DocumentFetcher>,
) -> Result<Arc<JwkSet>, CliError> {
    let provider = compiled.settings.providers.get(issuer).ok_or_else(|| {
        CliError::new(
            Exit::Local,
            "no file was written: `iss` of the token has a control character",
        )
    })?;
    let keys = if matches!(given, KeyLocation::File(_)) { given } else { &provider.keys };
    let source = IssuerSource::new(issuer, keys, Path::new(""), fetcher)?;
    source.fetch_keys().await.map(Arc::new).map_err(|error| {
        let exit = if provider.keys.url().is_some() { Exit::Remote } else { Exit::Local };
        CliError::new(
            exit,
            format_args!("no file was written, because a node would get no keys: {error}"),
        )
    })
}

/// Decides on a request with the token, by the only client of the files. Returns warnings about the
/// token.
pub(super) fn decide(
    compiled: &CompiledConfig,
    (sample, token_use): (&Sample, TokenUse),
    keys: &Arc<JwkSet>,
    now: UnixTime,
) -> Result<Vec<String>, Refusal> {
    let (grant, kind) = match token_use {
        TokenUse::AccessToken => (GRANT_TOKEN_EXCHANGE, TokenType::AccessToken),
        TokenUse::IdToken => (GRANT_TOKEN_EXCHANGE, TokenType::IdToken),
        TokenUse::ClientAssertion => (GRANT_CLIENT_CREDENTIALS, TokenType::Jwt),
    };
    let request = ExchangeRequest {
        grant_type: grant.to_owned(),
        subject_token_type: kind.urn().to_owned(),
        ..ExchangeRequest::default()
    };
    // No pseudonym is shown.
    let policy = &compiled.policy;
    let pairwise = PairwiseKey::new(&[0; 32]);
    let no_client = || exequatur_core::refusal::INTERNAL_FAULT.because("the files have no client");
    let client = policy.clients.values().next().ok_or_else(no_client)?;
    let subject = Ok(sample.token.clone());
    let keys = Some(Arc::clone(keys));
    let facts = RehearsalFacts {
        now,
        subject,
        keys,
        pairwise: &pairwise,
        algorithm: compiled.settings.keys.algorithm,
        network: None,
        via: &[],
    };
    let rehearsal = rehearse(policy, client, &request, facts);
    rehearsal.outcome?;
    Ok(rehearsal.admitted.map(|subject| subject.warnings).unwrap_or_default())
}
