//! Gets the token of another region for a route with a border: issues a border grant in the gateway's
//! name, redeems it at that region, and checks the result.

use std::time::Duration;

use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    gateway::{BorderToken, CheckedRequirements, ProviderKey, refusal_of_receiver},
    introspection::Introspection,
};
use exequatur_issuance::issuer::SignedAuthorization;
use exequatur_platform::clock::within;
use exequatur_policy::{gateway::RouteBorder, residency::purpose_parameter};
use exequatur_providers::{Redemption, RedemptionError};
use zeroize::Zeroizing;

use super::NewToken;
use crate::facade::{
    call::Call,
    message::{form::Form, refused::RequestRefusal},
    state::exchanged_tokens::ServiceToken,
    token::exchange_for_gateway,
};

/// The time for the other region's answer. The exported gateways wait 5 s for this node, and would
/// otherwise blame it.
const REDEMPTION_MAX: Duration = Duration::from_secs(3);

/// Returns a new token of the service's region.
pub(super) async fn cross(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    conditions: &CheckedRequirements<'_>,
    border: &RouteBorder,
    global_token: &str,
) -> Result<NewToken, RequestRefusal> {
    let traffic = &call.facade.border_traffic;
    let clock = &call.shared.clock;
    let service = [conditions.issuer(), conditions.resource()];
    let _room = traffic.begin(service, clock.monotonic())?;
    let scope = conditions.scope();
    let purpose = purpose_parameter(&border.purpose);
    let form = Form::from_iter([
        ("grant_type", GRANT_TOKEN_EXCHANGE),
        ("subject_token", global_token),
        ("subject_token_type", TokenType::AccessToken.urn()),
        ("audience", conditions.issuer()),
        ("authorization_details", purpose.as_str()),
        ("scope", scope.as_str()),
    ]);
    let grant = exchange_for_gateway(call, client, &form).await?;
    call.note_grant();
    let redeemed = redeem(call, conditions, border, &grant).await;
    let (abroad, text) =
        redeemed.inspect_err(|refused| traffic.note(service, refused, clock.monotonic()))?;
    Ok(NewToken {
        reuse: abroad.reuse(),
        token: ServiceToken::Abroad(Box::new(abroad)),
        text: text.as_str().to_owned(),
        is_stored: false,
        provider_key: ProviderKey::of_exchange(&grant.authorization),
    })
}

/// Returns the other region's token for a grant, and its text.
async fn redeem(
    call: &Call<'_>,
    conditions: &CheckedRequirements<'_>,
    border: &RouteBorder,
    grant: &SignedAuthorization,
) -> Result<(BorderToken, Zeroizing<String>), Refusal> {
    let client = call.facade.borders.as_ref().ok_or_else(|| {
        refusal::INTERNAL_FAULT.because("the node has no client for other regions' token endpoints")
    })?;
    let request = Redemption {
        issuer: conditions.issuer(),
        client: grant.authorization.token.client.as_str(),
        secret_file: &border.secret_file,
        grant: grant.token.as_str(),
        resource: conditions.resource(),
        scope: &conditions.scope(),
    };
    let answer = within(REDEMPTION_MAX, client.redeem(request)).await.unwrap_or_else(|_| {
        Err(RedemptionError::Unanswered(format!("none within {} s", REDEMPTION_MAX.as_secs())))
    });
    let text = answer.map_err(|error| {
        let id = match error {
            RedemptionError::Unsent(_) => refusal::BORDER_MISCONFIGURED,
            RedemptionError::Refused(said) => refusal_of_receiver(Some(said)),
            RedemptionError::Unanswered(_) => refusal_of_receiver(None),
        };
        id.because(error.to_string()).with_party(border.to.as_str())
    })?;
    let view = call.shared.revocations.ledger().load();
    let now = call.shared.clock.now();
    let grant = &grant.authorization;
    let token = BorderToken::accept(&text, grant, conditions, call.policy(), &view.ledger, now)?;
    Ok((token, text))
}

/// Returns what the region knows of another region's token now, and the time up to which all revocations
/// are known.
pub(super) fn judge(
    call: &Call<'_>,
    token: &BorderToken,
) -> Result<(Introspection, UnixTime), RequestRefusal> {
    // INVARIANT: read the age of the view before the view itself, as `TokenLookup::judge` does.
    let view = call.view();
    let ledger = call.shared.revocations.ledger().load();
    let revocations = call.shared.revocations.current();
    let answer = token.judge(call.policy(), &ledger.ledger, &revocations, &view, call.now)?;
    if answer.depends_on_clock() && !call.facade.issuance_gate.is_in_step() {
        return Err(refusal::CLOCK_APART.into());
    }
    Ok((answer, view.as_of().ok_or(refusal::VIEW_STALE)?))
}
