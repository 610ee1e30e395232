//! Checks that the client may use the subject token: it was issued to or for this client, and the
//! tenant matches.

use exequatur_core::{
    oauth::TokenType,
    refusal::{self, Refusal, RefusalCause},
};
use exequatur_policy::{claims::Pointer, client::BoundSubject};

use crate::{
    authenticate::AuthenticatedClient,
    cause,
    checks::TokenTarget,
    context::IssueContext,
    verified::{AdmittedToken, Party},
};

/// The cause for a token that is bound to a key which the request does not prove.
const UNPROVED: &str = "`cnf` binds the token to a key that the request does not prove";

/// Checks that the client may use a subject token.
pub(crate) fn check_subject(
    context: &IssueContext<'_>,
    subject: &AdmittedToken<'_>,
) -> Result<(), Refusal> {
    check(context.client, subject)?;
    if may_use_bound(context, subject) {
        Ok(())
    } else {
        Err(refusal::SUBJECT_TOKEN_BOUND.because(UNPROVED))
    }
}

/// Checks that the client may use an actor token. If the token is bound to a key, the actor itself
/// must prove the key.
pub(crate) fn check_actor(
    context: &IssueContext<'_>,
    actor: &AdmittedToken<'_>,
) -> Result<(), Refusal> {
    check(context.client, actor)?;
    let is_held = actor.bound.is_held(context.proved);
    if is_held { Ok(()) } else { Err(refusal::ACTOR_TOKEN_BOUND.because(UNPROVED)) }
}

/// Checks that the token's audience or authorized party is the client, under one of its names at
/// the provider. RFC 8693 has no such rule. Without it, any client could exchange a token that
/// leaked to it, or act in the name of a party whose actor token leaked.
///
/// An ID token for several audiences names in `azp` the client that it was issued to (OpenID
/// Connect Core section 3.1.3.7). The other audiences may only read it.
pub(crate) fn check(
    client: &AuthenticatedClient<'_>,
    admitted: &AdmittedToken<'_>,
) -> Result<(), Refusal> {
    let names = client.client().provider_ids.at(&admitted.provider.name);
    if let (true, Party::Service(service)) =
        (admitted.provider.has_foreign_services, &admitted.party)
    {
        return check_listed(client, admitted, names.is_some_and(|names| names.contains(service)));
    }
    let Some(names) = names else { return Ok(()) };
    let is_ours = |value: &str| names.iter().any(|name| name == value);
    let shared = admitted.kind == TokenType::IdToken && admitted.audience().nth(1).is_some();
    if admitted.authorized_party().is_some_and(is_ours)
        || (!shared && admitted.audience().any(is_ours))
    {
        return Ok(());
    }
    let id = &client.client().id;
    let text =
        format!("the provider knows `{id}` as {} (`provider_ids`)", cause::format_names(names));
    let profile = &admitted.provider.profile;
    let members = profile.audience.iter().chain(&profile.client).map(Pointer::as_str);
    Err(refusal::REQUESTER_NOT_ALLOWED.because(RefusalCause::from(text).at(members)))
}

/// Refuses a service that the client does not list by its name. Its audience proves nothing at an issuer
/// where a stranger can create a service, and ask for any audience.
fn check_listed(
    client: &AuthenticatedClient<'_>,
    admitted: &AdmittedToken<'_>,
    is_listed: bool,
) -> Result<(), Refusal> {
    if is_listed {
        return Ok(());
    }
    let text = format!(
        "everybody can create a service at `{}`, so `provider_ids` of `{}` must list the service itself",
        admitted.provider.name,
        client.client().id
    );
    let members = admitted.provider.profile.service_name().iter().map(Pointer::as_str);
    Err(refusal::REQUESTER_NOT_ALLOWED.because(RefusalCause::from(text).at(members)))
}

/// Returns whether the client may use a bound token. The request must prove the token's key. A
/// gateway cannot prove the keys of other clients that send it their tokens. If the policy allows
/// it, the gateway may use tokens for its own audience, provided that it proves a key of its own
/// and does not authenticate with a secret or a bearer token.
fn may_use_bound(context: &IssueContext<'_>, subject: &AdmittedToken<'_>) -> bool {
    let client = context.client.client();
    let is_recipient = || {
        let Some(names) = client.provider_ids.at(&subject.provider.name) else { return false };
        client.bound_subject == BoundSubject::Recipient
            && client.has_key()
            && subject.audience().any(|value| names.iter().any(|name| name == value))
    };
    subject.bound.is_held(context.proved) || (context.proved.is_some() && is_recipient())
}

/// Checks that the client and the target serve this tenant. Without a tenant of their own, they
/// serve all.
pub(crate) fn check_tenants(
    client: &AuthenticatedClient<'_>,
    target: &TokenTarget<'_>,
    tenant: Option<&String>,
) -> Result<(), Refusal> {
    let of_target = match target {
        TokenTarget::Resource(resource) => resource.tenant.as_ref(),
        TokenTarget::Beyond(_) => None,
    };
    let bounds = [client.client().tenant.as_ref(), of_target];
    if bounds.into_iter().flatten().all(|bound| tenant == Some(bound)) {
        Ok(())
    } else {
        Err(refusal::TARGET_TENANT.into())
    }
}
