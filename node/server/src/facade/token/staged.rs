//! Decides a token request by the version of the region's rules that applies to its subject, and by
//! the other version without effect.

use std::time::Duration;

use exequatur_core::refusal::Refusal;
use exequatur_exchange::{
    authenticate::AuthenticatedClient,
    authorization::Authorization,
    context::IssueContext,
    decision::{GrantInput, decide},
    grants::RegionalSubject,
    request::ExchangeRequest,
    requested_grant::{RequestedGrant, precheck},
    rollout_subject::rollout_subject,
};
use exequatur_issuance::issuer::SignedAuthorization;
use exequatur_ledger::KeyPurpose;
use exequatur_policy::{region_policy::RegionPolicy, rollout::RulesVersion};

use crate::{
    facade::call::Call,
    rules::{Selection, TimedDecision},
};

/// A request that one of the versions permits, as far as [`precheck`] can judge it.
pub(super) struct PrecheckedRequest<'p> {
    pub(super) asked: RequestedGrant<'p>,
    /// The refusal of the installed version, if only the other one permits the request.
    pub(super) refusal: Option<Refusal>,
}

/// Checks what can be checked without a token, as [`precheck`] does. The subject is not known yet,
/// so one of the versions must permit the request. `other` is the version that is not installed.
pub(super) fn precheck_staged<'p>(
    call: &Call<'p>,
    other: Option<&'p RegionPolicy>,
    client: &AuthenticatedClient<'p>,
    request: &ExchangeRequest,
    subject: Option<&RegionalSubject>,
) -> Result<PrecheckedRequest<'p>, Refusal> {
    let refusal = match precheck(call.policy(), client, request, subject) {
        Ok(asked) => return Ok(PrecheckedRequest { asked, refusal: None }),
        Err(refusal) => refusal,
    };
    match other.map(|other| precheck(other, client, request, subject)) {
        Some(Ok(asked)) => Ok(PrecheckedRequest { asked, refusal: Some(refusal) }),
        Some(Err(_)) | None => Err(refusal),
    }
}

/// Selects the version of the rules for the subject of a request. Refuses a token that a withdrawn
/// version has issued.
pub(super) fn select(
    call: &Call<'_>,
    client: &AuthenticatedClient<'_>,
    grant_input: &GrantInput<'_>,
) -> Result<Selection, Refusal> {
    let (facade, client) = (call.facade, client.client().id.as_str());
    let now = call.shared.clock.moment().boottime;
    let selected = facade.rules.select(now, |version| {
        rollout_subject(call.policy(), client, grant_input, &facade.pairwise, version)
    });
    let selected = selected?;
    if let GrantInput::Call { subject: Some(subject), .. } = grant_input {
        let base = selected.compared.as_ref().filter(|_| selected.is_new);
        subject.check_rules(&selected.policy, base.map(|base| &base.id))?;
    }
    Ok(selected)
}

/// Notes in the stored subject of a token whether a revert can withdraw the rules that issued it.
pub(super) fn note_rules(selection: &Selection, authorization: &mut Authorization) {
    if let Some(subject) = &mut authorization.stored {
        subject.rolled_out = selection.is_new.then(|| RulesVersion::from_policy(&selection.policy));
    }
}

/// Decides a request by the selected version. If there is another version, it decides the same
/// request, and the differences are counted. `asked` is the result of the selected version's
/// [`precheck`].
pub(super) fn decide_staged(
    call: &Call<'_>,
    selection: &Selection,
    request: &ExchangeRequest,
    asked: Result<RequestedGrant<'_>, Refusal>,
    grant_input: GrantInput<'_>,
    context: IssueContext<'_>,
) -> Result<Authorization, Refusal> {
    let Some(other) = &selection.compared else { return decide(asked?, grant_input, context) };
    let repeated = grant_input.clone();
    let (mut decided, took) = timed(call, || decide(asked?, grant_input, context));
    let (compared, other_took) =
        timed(call, || decide_by(&other.policy, request, repeated, context));
    if selection.is_new
        && let (Ok(decided), Ok(compared)) = (&mut decided, &compared)
    {
        decided.adopt_scopes(compared);
    }
    let (ours, others) = (timed_decision(&decided, took), timed_decision(&compared, other_took));
    let (installed, next) = if selection.is_installed { (ours, others) } else { (others, ours) };
    let client = context.client.client().id.as_str();
    call.facade.rules.compare(&call.request_id, client, selection, &installed, &next);
    decided
}

/// Checks whether a signed token may still be sent. The view of revocations may have become stale,
/// the region taken out of service, or the rules changed.
pub(super) fn check_deliverable(
    call: &Call<'_>,
    rules: &Selection,
    signed_by: KeyPurpose,
    issued: &SignedAuthorization,
) -> Result<(), Refusal> {
    issued.authorization.check_freshness(&rules.policy, &call.view())?;
    let gate = &call.facade.issuance_gate;
    if let Some(refusal) = gate.refusal(signed_by).or_else(|| gate.not_serving_refusal()) {
        return Err(refusal.into());
    }
    Ok(call.facade.rules.check(rules, call.shared.clock.moment().boottime)?)
}

fn decide_by(
    policy: &RegionPolicy,
    request: &ExchangeRequest,
    grant_input: GrantInput<'_>,
    context: IssueContext<'_>,
) -> Result<Authorization, Refusal> {
    let asked = precheck(policy, context.client, request, grant_input.regional().as_ref())?;
    decide(asked, grant_input, IssueContext { policy, ..context })
}

fn timed_decision(outcome: &Result<Authorization, Refusal>, took: Duration) -> TimedDecision<'_> {
    TimedDecision { outcome: outcome.as_ref().map(|authorization| &authorization.token), took }
}

fn timed<T>(call: &Call<'_>, work: impl FnOnce() -> T) -> (T, Duration) {
    let started = call.shared.clock.monotonic();
    let done = work();
    (done, call.shared.clock.monotonic().saturating_sub(started))
}
