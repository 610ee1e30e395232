//! Exchanges an identity assertion of a global provider for an access token (RFC 7523 section 2.1).

use std::sync::Arc;

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::region_policy::Resource;
use exequatur_verify::jose::{JwsError, UnverifiedJws};
use serde_json::Value;

use crate::{
    authorization::Authorization,
    context::IssueContext,
    grants::token_exchange::{self, Scopes},
    verified::{IssuerKeys, admit_assertion},
};

/// Redeems an assertion that the provider has issued to this client. It can be used only once. All
/// other checks are those of a token exchange.
pub(crate) fn redeem(
    context: &IssueContext<'_>,
    resource: &Resource,
    assertion: Result<UnverifiedJws, JwsError>,
    keys: Option<&IssuerKeys>,
) -> Result<Authorization, Refusal> {
    let IssueContext { policy, client, now, .. } = *context;
    let (subject, replay) =
        admit_assertion(policy, &client.client().id, resource, assertion, keys, now)?;
    if !subject.bound.is_held(context.proved) {
        return Err(refusal::GRANT_BOUND.into());
    }
    let token = Arc::clone(&subject.token);
    let scopes = token.claims().members().get("scope").and_then(Value::as_str);
    let scopes = Scopes::Named(scopes.unwrap_or_default());
    // The client gets no refresh token, because it can get another assertion.
    let context = &IssueContext { login: None, ..*context };
    let token = token_exchange::issue_without_actor(context, resource, subject, scopes)?;
    Ok(token.once(replay))
}
