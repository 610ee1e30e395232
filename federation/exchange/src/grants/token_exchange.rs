//! Exchanges a global token for an access token of this region.

use exequatur_core::refusal::Refusal;
use exequatur_ledger::freshness::DataScope;
use exequatur_policy::{client::ActorMode, region_policy::Resource, trust::ScopeRule};
use serde_json::Value;

use crate::{
    authorization::{Authorization, Origin, TokenContent},
    checks::{
        TokenTarget,
        acting::ActingParty,
        actor::{self, Actors},
        authentication::{Floor, Login},
        requester,
        restrictions::{self, Reach},
        revocation_check, scope,
    },
    context::IssueContext,
    party::{KnownParty, Pseudonyms, token_subject},
    provider_id, sealing,
    stored_subject::StoredSubject,
    verified::{AdmittedToken, Party},
};

/// The limit on a token's scopes, in addition to those of the resource.
#[derive(Clone, Copy)]
pub(crate) enum Scopes<'a> {
    /// The scopes that the global token carries, by the scope rule of its provider.
    OfToken,
    /// Only scopes in this list, because a refresh never grants more than the original request (RFC
    /// 6749 section 6).
    Within(&'a str),
    /// The scopes in the grant.
    Named(&'a str),
}

/// Issues an access token for the subject of an identity assertion or of a stored login.
pub(crate) fn issue_without_actor(
    context: &IssueContext<'_>,
    resource: &Resource,
    subject: AdmittedToken<'_>,
    scopes: Scopes<'_>,
) -> Result<Authorization, Refusal> {
    revocation_check::check(context, [&subject])?;
    actor::check_may_act(context.client.client(), &subject, None)?;
    let target = TokenTarget::Resource(resource);
    requester::check_tenants(context.client, &target, subject.provider.tenant.as_ref())?;
    issue(context, resource, subject, None, scopes)
}

/// Issues an access token for a global token. Each step can only restrict the result.
pub(crate) fn issue(
    context: &IssueContext<'_>,
    resource: &Resource,
    subject: AdmittedToken<'_>,
    actor: Option<AdmittedToken<'_>>,
    scopes: Scopes<'_>,
) -> Result<Authorization, Refusal> {
    let freshness = context.check_freshness(&resource.freshness, DataScope::Resident)?;
    resource.permit_bearer(context.proved.is_some())?;
    let floor = Floor::for_resource(resource);
    let login = Login::from_subject_token(&subject);
    floor
        .check(&login, [subject.provider.acr_order.as_slice()], context.now)
        .map_err(|refusal| refusal.with_remedy(subject.provider.remedies.authentication))?;
    let projection = context.project(&subject)?;
    // Details of a stored login have not been checked against the current policy yet.
    let details = resource.details.read(context.details)?;
    let mut details = resource.details.grant(&details, carried_details(&subject))?;
    // A request for authorization details alone does not grant all scopes.
    let mut grants_scopes = details.is_empty() || context.scope.is_some();
    // Scopes must not leave behind the authorization details that restrict them: see
    // `restrictions`.
    let restrictions = match scopes {
        Scopes::Named(granted) => {
            let restrictions = restrictions::of_assertion(&subject, resource)?;
            // An assertion with details and without scopes grants only the details.
            grants_scopes &=
                restrictions.is_empty() || !granted.is_empty() || context.scope.is_some();
            restrictions
        }
        Scopes::OfToken | Scopes::Within(_) if grants_scopes => {
            restrictions::of_token(context.policy, &subject, resource, &details)?
        }
        Scopes::OfToken | Scopes::Within(_) => Vec::new(),
    };
    details.extend(restrictions);
    let known = if grants_scopes { resource.scopes.as_slice() } else { &[] };
    let carried = match scopes {
        Scopes::OfToken => scope::carried_scopes(known, &subject),
        Scopes::Within(had) => {
            let mut carried = scope::carried_scopes(known, &subject);
            carried.retain(|name| scope::is_named(name, had));
            carried
        }
        Scopes::Named(granted) => scope::named_scopes(known, granted),
    };
    let scope = scope::narrow(context.scope, known, carried).map_err(|refusal| match scopes {
        Scopes::OfToken => scope::with_remedy(refusal, &subject),
        Scopes::Within(_) | Scopes::Named(_) => refusal,
    })?;
    let pseudonyms = Pseudonyms::for_resource(resource, context.pairwise);
    let client = context.client.client();
    let acting_client = match client.acts_as {
        ActorMode::Delegate => Some(&client.id),
        ActorMode::Subject => None,
    };
    let actors = Actors::for_exchange(&subject, actor.as_ref(), acting_client)?;
    let target = TokenTarget::Resource(resource);
    let acting = ActingParty::for_exchange(context.policy, &subject, actor.as_ref(), context.now);
    let trailers = sealing::trailers_for_login(context, Some(&subject), &acting, target)?;
    let actor_claim = actors.claim(&pseudonyms);
    // The subject is personal data, so it is stored only if the service may exchange the token.
    let chain = if resource.calls.is_empty() {
        None
    } else {
        let reach = match scopes {
            Scopes::Named(_) => Reach::of_assertion(&subject)?,
            Scopes::OfToken | Scopes::Within(_) => {
                Reach::of_token(context.policy, &subject, resource)?
            }
        };
        let chain = StoredSubject::new(KnownParty::from_token(&subject), actors, context.token_id);
        let chain = chain.with_login(&subject, &login);
        let chain =
            chain.with_released(context.policy, subject.provider, projection.claims.clone());
        Some(Box::new(StoredSubject { acting, reach, ..chain }))
    };
    let provider_subject = match subject.party {
        Party::Person(_) => provider_id::of_resident(context, resource, &token_subject(&subject))?,
        Party::Service(_) => {
            let id = provider_id::account_id(&subject);
            provider_id::of_service(context, resource, &token_subject(&subject), id)
        }
    };
    let content = TokenContent {
        subject: pseudonyms.party(&subject),
        provider_subject,
        application: subject.application().map(str::to_owned),
        // No token is valid for longer than the tokens that it was issued for.
        expires: context.expiry(resource, freshness).min(subject.expires_with(actor.as_ref())),
        scope,
        actor: actor_claim,
        authentication: floor.disclosed(&login),
        claims: projection.claims,
        details,
        chain,
        ..TokenContent::default()
    };
    let origin = Origin::exchange(subject, actor, projection.effects, None);
    context.issue(target, content, trailers, freshness, DataScope::Resident, origin)
}

/// Returns the authorization details in the global token; `None` if the policy alone decides what
/// the provider's tokens permit.
fn carried_details<'s>(subject: &'s AdmittedToken<'_>) -> Option<&'s Value> {
    match subject.provider.scopes {
        ScopeRule::ByPolicy => None,
        ScopeRule::FromToken(_) => {
            let details = subject.token.claims().members().get("authorization_details");
            Some(details.unwrap_or(&Value::Null))
        }
    }
}
