//! Applies the region's conditions to a token before it is built.
//!
//! This is the last step that depends on the request, so it sees the scopes, the lifetime and the
//! claims that the other rules allow. It can only restrict them.

use exequatur_core::{
    refusal::{self, Refusal},
    time::UnixTime,
};
use exequatur_policy::{
    conditions::{
        ConditionPolicy, Conditions, Effect, Facts, LoginFacts, Principal, RequestedTarget,
    },
    trust::Provider,
};

use crate::{
    authorization::{ExchangeOrigin, Origin, TokenContent},
    checks::{
        TokenTarget,
        authentication::{Floor, Login, methods, too_old_from},
    },
    context::IssueContext,
    foreign::CLOCK_SLACK,
    party::KnownParty,
    token::TokenKind,
    verified::Party,
};

/// The subject of a token, as conditions see it.
struct Subject<'a> {
    principal: Principal<'a>,
    login: Login<'a>,
    methods: Option<Vec<String>>,
    /// The context classes of each provider at which the subject may have logged in.
    orders: Vec<&'a [String]>,
}

/// The content of a token after the conditions.
pub(crate) struct RestrictedContent {
    pub(crate) content: TokenContent,
    /// The names of the policies that apply.
    pub(crate) conditions: Vec<String>,
    /// The time from which the age of the login may lead to another result.
    pub(crate) holds_until: Option<UnixTime>,
}

/// Restricts a token by the conditions that apply.
pub(crate) fn restrict(
    context: &IssueContext<'_>,
    target: TokenTarget<'_>,
    content: TokenContent,
    origin: &Origin,
) -> Result<RestrictedContent, Refusal> {
    let conditions = &context.policy.conditions;
    if conditions.is_empty() {
        return Ok(RestrictedContent { content, conditions: Vec::new(), holds_until: None });
    }
    let subject = Subject::from_origin(context, origin);
    let claims = match origin {
        // The services before may get fewer claims than conditions read.
        Origin::Call(called) => &called.released,
        Origin::Exchange(_) | Origin::Grant(_) | Origin::Own => &content.claims,
    };
    let facts = Facts {
        principal: subject.principal,
        claims,
        client: context.client.client().id.as_str(),
        target: match &target {
            TokenTarget::Resource(resource) => RequestedTarget::Resource(&resource.id),
            TokenTarget::Beyond(crossing) => {
                RequestedTarget::Destination(crossing.rule.to.as_str())
            }
        },
        scope: &content.scope,
        purpose: content.purpose.as_ref().map(|purpose| purpose.name.as_str()),
        authentication: LoginFacts {
            class: subject.login.acr,
            age: subject.login.age(context.now),
            methods: subject.methods.as_deref(),
        },
        now: context.now,
        network: context.network,
        view_age: context.view.age().map(|age| age.as_secs()),
    };
    let applying = conditions.applying(&facts);
    // A condition that cannot be evaluated might have refused the request, so it is not skipped.
    let applying = applying.map_err(|fault| {
        refusal::CONDITION_NOT_MET.because_of_error(fault.to_string(), fault.unreadable)
    })?;
    if let Some(policy) = applying.iter().find(|policy| policy.effect.refuses()) {
        let text = format!("the policy `{}` refuses the request", policy.name);
        return Err(refusal::CONDITION_NOT_MET.because(text));
    }
    for ConditionPolicy { name, effect, .. } in &applying {
        let floor = Floor { acr: effect.acr.as_deref(), age_max: effect.max_age };
        let checked = floor.check(&subject.login, subject.orders.iter().copied(), context.now);
        checked.map_err(|refusal| refusal.with_party(name))?;
    }
    let names = applying.iter().map(|policy| policy.name.clone()).collect();
    let holds_until = holds_until(conditions, &applying, &subject.login, context.now);
    let restricted = applying.into_iter().try_fold(content, |content, policy| {
        apply_effect(context, content, &policy.effect).ok_or_else(|| {
            let text = format!("the policy `{}` leaves no scope", policy.name);
            refusal::CONDITION_NOT_MET.because(text)
        })
    });
    Ok(RestrictedContent { content: restricted?, conditions: names, holds_until })
}

/// Returns the time at which the login exceeds the `max_age` of a policy that applies, or reaches an age at
/// which other policies may apply, whichever is first.
fn holds_until(
    conditions: &Conditions,
    applying: &[&ConditionPolicy],
    login: &Login<'_>,
    now: UnixTime,
) -> Option<UnixTime> {
    let time = login.time?;
    let limits = applying.iter().filter_map(|policy| policy.effect.max_age);
    let compared = conditions.next_age_limit(now.since(time));
    let compared = compared.map(|age| UnixTime::from_seconds(time.seconds().saturating_add(age)));
    limits.map(|age_max| too_old_from(time, age_max)).chain(compared).min()
}

/// Shortens the lifetime and removes scopes. Returns `None` if no scope is left.
fn apply_effect(
    context: &IssueContext<'_>,
    mut content: TokenContent,
    effect: &Effect,
) -> Option<TokenContent> {
    if let Some(lifetime) = effect.lifetime {
        let latest = context.now.plus(lifetime);
        content.expires = content.expires.min(latest);
        // The limit must also reach the access token that the other region issues for the grant.
        if let TokenKind::BorderGrant { until, .. } = &mut content.kind {
            *until = latest.min(*until);
        }
    }
    if !effect.dropped.is_empty() && !content.scope.is_empty() {
        let left = content.scope.split(' ').filter(|scope| !effect.dropped.contains(*scope));
        content.scope = left.collect::<Vec<_>>().join(" ");
        if content.scope.is_empty() {
            return None;
        }
    }
    Some(content)
}

impl<'a> Subject<'a> {
    fn from_origin(context: &IssueContext<'a>, origin: &'a Origin) -> Self {
        let policy = context.policy;
        match origin {
            Origin::Exchange(exchanged) => {
                let ExchangeOrigin { subject_token, party, .. } = &**exchanged;
                let principal = match party {
                    Party::Person(_) => Principal::Person,
                    Party::Service(_) => Principal::Workload,
                };
                // The token was admitted, so its provider is known.
                let provider = policy.providers.get(subject_token.issuer());
                let login = provider.map_or_else(Login::none, |provider| {
                    Login::from_claims(provider, subject_token.claims())
                });
                let reads = policy.conditions.read("authentication");
                let methods = reads.then(|| methods(subject_token.claims())).flatten();
                let orders = provider.map(|provider: &Provider| provider.acr_order.as_slice());
                Self { principal, login, methods, orders: orders.into_iter().collect() }
            }
            Origin::Grant(redeemed) => Self {
                principal: Principal::Person,
                login: Login::from_authentication(&redeemed.authentication, CLOCK_SLACK),
                methods: None,
                // A grant does not name the provider, so every provider's order must agree.
                orders: policy.providers.values().map(|of| of.acr_order.as_slice()).collect(),
            },
            Origin::Call(called) => {
                let own = called.provider.as_ref();
                let providers = policy.providers.values();
                let providers = providers.filter(|of| own.is_none_or(|own| *own == of.name));
                Self {
                    principal: match &called.party {
                        KnownParty::Person { .. } => Principal::Person,
                        KnownParty::Service { .. } => Principal::Workload,
                        KnownParty::Client(client) => Principal::Client(client.as_str()),
                    },
                    login: Login::from_authentication(&called.authentication, CLOCK_SLACK),
                    methods: called.methods.clone(),
                    orders: providers.map(|of| of.acr_order.as_slice()).collect(),
                }
            }
            Origin::Own => Self {
                principal: Principal::Client(context.client.client().id.as_str()),
                login: Login::none(),
                methods: None,
                orders: Vec::new(),
            },
        }
    }
}
