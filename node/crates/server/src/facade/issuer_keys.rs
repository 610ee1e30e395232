//! Finds the keys of the global issuer that a token names.

use std::sync::Arc;

use exequatur_core::refusal;
use exequatur_exchange::{
    signals::Stream,
    verified::{IssuerKeys, PresentedToken},
};
use exequatur_platform::telemetry::metrics::Endpoint;
use exequatur_providers::{KeyRequest, KeysError, RefreshError, Sender};
use exequatur_verify::jose::{JwkSet, UnverifiedJws};

use super::{call::Call, message::refused::RequestRefusal};

/// Returns the keys of the issuer that a token names, if that issuer is trusted. If they do not
/// verify the token, they may be out of date and are fetched once more.
pub(super) async fn issuer_keys(
    call: &Call<'_>,
    presented: &PresentedToken,
) -> Result<Option<IssuerKeys>, RequestRefusal> {
    let keys = find_keys(call, presented, None).await?;
    if let Some(IssuerKeys::Available(set)) = &keys
        && !presented.is_signed_by(call.policy(), set)
    {
        return find_keys(call, presented, Some(set)).await;
    }
    Ok(keys)
}

/// Finds the keys of the issuer that a token names. `failed` does not verify the token, so a newer
/// set is needed.
pub(super) async fn find_keys(
    call: &Call<'_>,
    presented: &PresentedToken,
    failed: Option<&Arc<JwkSet>>,
) -> Result<Option<IssuerKeys>, RequestRefusal> {
    // `iss` is not verified yet. Only a configured issuer may cause a fetch, or a forged token
    // could choose the server that the node contacts.
    let trusted = presented.issuer().filter(|issuer| call.policy().providers.contains_key(*issuer));
    let Some(issuer) = trusted else { return Ok(None) };
    // No key verifies a token whose algorithm is not accepted, so such a token must not cause a
    // fetch.
    let may_verify = presented.has_accepted_algorithm(call.policy());
    let (kid, failed) = if may_verify { (presented.kid(), failed) } else { (None, None) };
    // Clients and other senders have separate pauses between fetches, so that forged tokens cannot
    // keep a client from getting a provider's new key.
    let sender = if call.endpoint == Endpoint::Logout {
        Sender::Logout
    } else if call.endpoint == Endpoint::Verify {
        // A gateway forwards the tokens of strangers.
        Sender::Stranger
    } else {
        Sender::Client
    };
    let keys = key_set(call, issuer, &KeyRequest { kid, failed, sender }).await?;
    Ok(Some(keys.map_or(IssuerKeys::Unavailable, IssuerKeys::Available)))
}

/// Returns the keys of a transmitter, which are fetched once more if they do not verify the token.
pub(super) async fn transmitter_keys(
    call: &Call<'_>,
    stream: Stream<'_>,
    jws: &UnverifiedJws,
) -> Result<Arc<JwkSet>, RequestRefusal> {
    let name = &stream.transmitter.key_set;
    let algorithms = &stream.provider.algorithms;
    // No key verifies a token whose algorithm is not accepted, so such a token must not cause a
    // fetch.
    let may_verify = algorithms.contains(&jws.claimed_algorithm());
    let kid = jws.kid().filter(|_| may_verify);
    let request = KeyRequest { kid, failed: None, sender: Sender::Logout };
    let mut keys = key_set(call, name, &request).await?;
    if let Some(failed) = keys.take_if(|keys| may_verify && keys.verify(jws, algorithms).is_err()) {
        keys = key_set(call, name, &KeyRequest { failed: Some(&failed), ..request }).await?;
    }
    Ok(keys.ok_or(refusal::ISSUER_KEYS_UNAVAILABLE)?)
}

async fn key_set(
    call: &Call<'_>,
    name: &str,
    request: &KeyRequest<'_>,
) -> Result<Option<Arc<JwkSet>>, RequestRefusal> {
    match call.facade.keys.keys_for(name, request).await {
        Ok(keys) => Ok(Some(keys)),
        Err(KeysError::Unavailable { retry_after, cause, .. }) => {
            let id = refusal::ISSUER_KEYS_UNAVAILABLE;
            let mut refused = RequestRefusal::until(id, retry_after.seconds());
            // Other causes are faults of the provider, which are logged once.
            if *cause == RefreshError::Paused {
                refused.refusal = id.because(format!("no key verifies the token: {cause}"));
            }
            Err(refused)
        }
        Err(KeysError::UnknownIssuer) => Ok(None),
    }
}
