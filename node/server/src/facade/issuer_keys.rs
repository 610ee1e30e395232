//! Finds the keys of the global issuer that a token names.

use std::sync::Arc;

use exequatur_core::refusal;
use exequatur_exchange::verified::{IssuerKeys, PresentedToken};
use exequatur_platform::telemetry::metrics::Endpoint;
use exequatur_providers::{KeyRequest, KeysError, RefreshError, Sender};
use exequatur_verify::jose::JwkSet;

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
    let trusted = presented.issuer().filter(|issuer| call.policy().upstreams.contains_key(*issuer));
    let Some(issuer) = trusted else { return Ok(None) };
    // No key verifies a token whose algorithm is not accepted.
    let may_verify = presented.has_accepted_algorithm(call.policy());
    let (kid, failed) = if may_verify { (presented.kid(), failed) } else { (None, None) };
    let sender = if call.endpoint == Endpoint::Logout {
        Sender::Logout
    } else if call.endpoint == Endpoint::Verify {
        // A gateway forwards the tokens of strangers.
        Sender::Stranger
    } else {
        Sender::Client
    };
    let request = KeyRequest { kid, failed, sender };
    match call.facade.keys.keys_for(issuer, &request).await {
        Ok(keys) => Ok(Some(IssuerKeys::Available(keys))),
        Err(KeysError::Unavailable { retry_after, cause, .. }) => {
            let id = refusal::ISSUER_KEYS_UNAVAILABLE;
            let mut refused = RequestRefusal::until(id, retry_after.seconds());
            // Other causes are faults of the provider, which are logged once.
            if *cause == RefreshError::Paused {
                refused.refusal = id.because(format!("no key verifies the token: {cause}"));
            }
            Err(refused)
        }
        Err(KeysError::UnknownIssuer) => Ok(Some(IssuerKeys::Unavailable)),
    }
}
