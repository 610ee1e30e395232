//! Issues a border grant for a third region to a user who came with a border grant from the home
//! region.
//!
//! Three policies must agree: the home region names the third region in `onward` of its
//! `[[transfer]]`, this region names it in `onward` of its `[[import]]`, and has a `[[transfer]]`
//! to it. Purpose and legal basis stay as the home region set them. The third region cannot issue a
//! further grant.

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::freshness::DataScope;
use serde_json::{Value, json};

use crate::{
    binding::Bound,
    checks::{
        TokenTarget,
        authentication::{Floor, Login},
        requester, scope,
    },
    decision::{Authorization, Origin},
    grants::{
        Crossing,
        border_grant::{GRANT_TTL, sector},
        border_redemption::{CLOCK_SLACK, Grant, renamed},
    },
    issue::{IssueContext, TokenContent},
    party::Pseudonyms,
    seal::{SEALED_CLAIM, only_block_of},
    sealing,
    token::{Authentication, TokenKind},
};

/// Issues a border grant for the third region. Each step can only restrict the result.
pub(crate) fn issue(
    context: &IssueContext<'_>,
    crossing: Crossing<'_>,
    grant: &Grant<'_>,
) -> Result<Authorization, Refusal> {
    let IssueContext { policy, pairwise, now, .. } = *context;
    let (rule, payload) = (crossing.rule, grant.payload());
    let to = rule.to.region().filter(|region| grant.lets_go_on_to(region));
    let home = to.and(crossing.there).zip(payload.get(SEALED_CLAIM));
    let home = home.and_then(|(there, claim)| only_block_of(claim, there));
    let home = home.ok_or(refusal::ONWARD_NOT_ALLOWED)?;
    if crossing.purpose != grant.purpose.name {
        return Err(refusal::PURPOSE_NOT_ALLOWED.into());
    }
    if rule.limits.expires <= now {
        return Err(refusal::TRANSFER_EXPIRED.into());
    }
    let freshness = context.check_freshness(&policy.freshness, DataScope::Border)?;
    if !Bound::of(payload).is_held(context.proved) {
        return Err(refusal::GRANT_BOUND.into());
    }
    let target = TokenTarget::Beyond(crossing);
    requester::check_tenants(context.client, &target, None)?;
    let floor = Floor { acr: rule.limits.acr.as_deref(), age_max: None };
    let login = Login::of_grant(payload, CLOCK_SLACK);
    let orders = policy.upstreams.values().map(|upstream| upstream.acr_order.as_slice());
    floor.check(&login, orders, now)?;
    let scope = scope::narrow(context.scope, &rule.scopes, grant.scopes(&rule.scopes))?;
    let sector = sector(rule);
    let pseudonyms = Pseudonyms::beyond(&sector, pairwise);
    let sealed = sealing::of_grant(context, grant, target)?;
    let ends = grant.until.min(rule.limits.expires);
    let until = ends.min(now.plus(rule.limits.ttl));
    let acted = payload.get("act").and_then(|act| act.get("sub")).and_then(Value::as_str);
    let origin = json!({
        "iss": grant.issuer,
        "jti": grant.token_id(),
        SEALED_CLAIM: home,
    });
    let content = TokenContent {
        kind: TokenKind::BorderGrant {
            until,
            onward: Vec::new(),
            origin: Some(origin),
            calls: grant.calls(),
        },
        subject: renamed(&pseudonyms, grant.issuer, &grant.subject),
        expires: ends.min(now.plus(GRANT_TTL)),
        scope,
        actor: acted.map(|name| json!({"sub": renamed(&pseudonyms, grant.issuer, name)})),
        authentication: Authentication { acr: rule.limits.acr.clone(), time: login.time },
        claims: grant.taken(),
        purpose: Some(grant.purpose.clone()),
        details: Vec::new(),
        chain: None,
    };
    let origin = Origin::Grant(grant.redeemed(Some(rule)));
    let token = context.issue(target, content, sealed, freshness, DataScope::Border, origin)?;
    Ok(token.once(grant.replay))
}
