//! Issues a border grant for another region, in exchange for the global token of a user whose home
//! region is this one (OAuth Identity and Authorization Chaining, RFC 10092 section 2.3). The same
//! rules apply to an identity assertion for a server outside the federation
//! (draft-ietf-oauth-identity-assertion-authz-grant).
//!
//! The grant contains only what the `[[border]]` table names: its claims and scopes, a pseudonym
//! that is valid only at the target, and the purpose with its legal basis.

use exequatur_core::{
    refusal::{self, Refusal},
    time::{Ttl, UnixTime},
};
use exequatur_ledger::freshness::{DataScope, Freshness};
use exequatur_policy::{
    calls::CALLS_MAX,
    residency::{BorderPurpose, BorderRule},
    subject::Subject,
};
use serde_json::{Value, json};

use crate::{
    authorization::{Authorization, Origin, TokenContent},
    checks::{
        Crossing, TokenTarget,
        acting::ActingParty,
        actor::Actors,
        authentication::{Floor, Login},
        restrictions, scope,
    },
    context::IssueContext,
    guest::border_sector,
    party::Pseudonyms,
    sealing,
    token::{Authentication, TokenKind},
    verified::{AdmittedToken, Party},
};

/// Lifetime of a border grant.
pub(crate) const GRANT_TTL: Ttl = Ttl::from_seconds(60);

/// Issues a border grant or an identity assertion. Each step can only restrict the result.
pub(crate) fn issue(
    context: &IssueContext<'_>,
    crossing: Crossing<'_>,
    subject: AdmittedToken<'_>,
    actor: Option<AdmittedToken<'_>>,
) -> Result<Authorization, Refusal> {
    let IssueContext { policy, pairwise, .. } = *context;
    let rule = crossing.rule;
    let login = Login::from_subject_token(&subject);
    let is_person = matches!(subject.party, Party::Person(_));
    let orders = [subject.provider.acr_order.as_slice()];
    let freshness = permit(context, rule, is_person, &login, orders)?;
    restrictions::check_border(&subject)?;
    let projection = context.project(&subject)?;
    let carried = scope::carried_scopes(&rule.scopes, &subject);
    let scope = scope::narrow(context.scope, &rule.scopes, carried)
        .map_err(|refusal| scope::with_remedy(refusal, &subject))?;
    let sector = sector(rule);
    let pseudonyms = Pseudonyms::for_destination(&sector, pairwise);
    let actors = Actors::for_exchange(&subject, actor.as_ref(), None)?;
    let target = TokenTarget::Beyond(crossing);
    let acting = ActingParty::for_exchange(context.policy, &subject, actor.as_ref(), context.now);
    let trailers = sealing::trailers_for_login(context, Some(&subject), &acting, target)?;
    let ends = subject.expires_with(actor.as_ref());
    let may_act = subject.token.claims().members().get("may_act");
    let content = TokenContent {
        subject: pseudonyms.party(&subject),
        scope,
        actor: outermost(&pseudonyms, &policy.issuer, &actors),
        claims: projection.claims,
        ..grant_content(context, &crossing, &login, ends, 0, may_act)
    };
    let origin = Origin::exchange(subject, actor, projection.effects, Some(rule));
    context.issue(target, content, trailers, freshness, DataScope::Border, origin)
}

/// Checks what a border requires of every user who leaves the region. `orders` are the
/// context classes of the providers at which the user may have logged in.
pub(crate) fn permit<'o>(
    context: &IssueContext<'_>,
    rule: &BorderRule,
    is_person: bool,
    login: &Login<'_>,
    orders: impl IntoIterator<Item = &'o [String]>,
) -> Result<Freshness, Refusal> {
    if rule.limits.expires <= context.now {
        return Err(refusal::BORDER_EXPIRED.into());
    }
    if !is_person {
        return Err(refusal::BORDER_OF_SERVICE.into());
    }
    let freshness = context.check_freshness(&context.policy.freshness, DataScope::Border)?;
    Floor { acr: rule.limits.acr.as_deref(), age_max: None }.check(login, orders, context.now)?;
    // The regions have approved the classes by name. A later change of `acr_order` must not let
    // further ones cross.
    if let Some(approved) = &rule.limits.approved_acr
        && !login.acr.is_some_and(|class| approved.contains(class))
    {
        let cause = "the regions have not approved the context class of the login (`acr`)";
        return Err(refusal::BORDER_NOT_ALLOWED.because(cause));
    }
    Ok(freshness)
}

/// Returns the sector of the pseudonyms at the destination of a rule.
pub(crate) fn sector(rule: &BorderRule) -> String {
    border_sector(&rule.to)
}

/// Returns the content of a grant that follows from its rule. `ends` is the expiry time of the
/// presented tokens, and `calls` is the number of calls between services that lead to the token for
/// the grant. `may_act` is that of the global token.
pub(crate) fn grant_content(
    context: &IssueContext<'_>,
    crossing: &Crossing<'_>,
    login: &Login<'_>,
    ends: UnixTime,
    calls: u8,
    may_act: Option<&Value>,
) -> TokenContent {
    let rule = crossing.rule;
    // No token at the target may outlive the presented tokens or the last day of the rule.
    let ends = ends.min(rule.limits.expires);
    let until = ends.min(context.now.plus(rule.limits.ttl));
    // Other regions cannot check `may_act`, so their services cannot call others for the user.
    let calls = if may_act.is_some() { CALLS_MAX } else { calls };
    // A region limits its own token by `exq_until`, so the grant itself can be short-lived. An
    // outside server reads only `exp`.
    let (kind, expires) = match crossing.there {
        Some(_) => {
            let kind = TokenKind::BorderGrant { until, calls };
            (kind, ends.min(context.now.plus(GRANT_TTL)))
        }
        None => (TokenKind::IdentityAssertion, until),
    };
    TokenContent {
        kind,
        expires,
        authentication: Authentication {
            // The required class, because the actual one may reveal more about the person.
            acr: rule.limits.acr.clone(),
            time: login.time.map(round_down_to_minute),
        },
        purpose: Some(BorderPurpose {
            name: crossing.purpose.to_owned(),
            legal_basis: rule.legal_basis.code,
        }),
        ..TokenContent::default()
    }
}

/// Returns the last actor, under a pseudonym for the target. Earlier actors and names of services
/// stay in this region.
pub(crate) fn outermost(
    pseudonyms: &Pseudonyms<'_>,
    issuer: &str,
    actors: &Actors,
) -> Option<Value> {
    let name = actors.latest(pseudonyms)?;
    // The name of a service or client is plain text, so every name becomes a pseudonym here.
    let party = Subject { issuer, tenant: None, value: &name };
    Some(json!({ "sub": pseudonyms.person(&party) }))
}

/// Rounds a time down to the minute, because the exact time would identify the login.
const fn round_down_to_minute(time: UnixTime) -> UnixTime {
    UnixTime::from_seconds(time.seconds() - time.seconds() % 60)
}
