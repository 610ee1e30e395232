//! Causes of refusals that several checks share. They contain names of members and values of the
//! configuration, never a value of a token.

use std::fmt::Display;

use exequatur_core::{
    refusal::{Refusal, RefusalCause, RefusalId},
    time::Ttl,
};
use exequatur_policy::{
    claims::Pointer,
    region_policy::RegionPolicy,
    residency::ProjectionFault,
    trust::{Provider, TimeFault},
};
use exequatur_verify::jose::{
    JwkSet, JwsError, UnverifiedJws, VerifiableAlgorithm, VerificationError,
};
use serde_json::{Map, Value};

/// The maximum number of names in a cause, because a region can have a thousand.
const NAMES_MAX: usize = 8;

/// Formats names for a text. Only counts those after the first few.
pub(crate) fn format_names(names: impl IntoIterator<Item = impl Display>) -> String {
    let mut names = names.into_iter();
    let mut shown: Vec<String> =
        names.by_ref().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
    match (shown.len(), names.count()) {
        (0, _) => return "none".to_owned(),
        (_, 0) => {}
        (_, more) => shown.push(format!("{more} more")),
    }
    shown.join(", ")
}

/// Returns the refusal of a text that cannot be read as a token. The sender is told a limit that it
/// exceeds, because its own libraries find the token valid.
pub(crate) fn refuse_unread(id: RefusalId, fault: JwsError) -> Refusal {
    let refusal = id.because(fault.to_string());
    if fault.exceeds_limit() { refusal.disclosed() } else { refusal }
}

/// Returns the cause for a token of an unknown issuer.
pub(crate) fn for_unknown_issuer(policy: &RegionPolicy) -> RefusalCause {
    let known = format_names(policy.providers.keys());
    let text = format!(
        "`iss` is not the issuer of a `[[provider]]`, nor in its `issuer_aliases`; trusted here: {known}"
    );
    RefusalCause::from(text).at(["/iss"])
}

/// Returns the cause for a signature that does not verify. `accepted` are the accepted algorithms.
pub(crate) fn for_signature(
    fault: VerificationError,
    jws: &UnverifiedJws,
    accepted: &[VerifiableAlgorithm],
    keys: &JwkSet,
) -> RefusalCause {
    match fault {
        VerificationError::Signature => {
            // The name comes from the published keys. A token without `kid` may fit several.
            let name = jws.kid().and_then(|kid| keys.select(Some(kid))?.kid.as_ref());
            name.map_or_else(
                || RefusalCause::from(fault.to_string()),
                |kid| format!("the signature does not verify under the key `{kid}`").into(),
            )
        }
        VerificationError::Algorithm
        | VerificationError::KeyUnknown
        | VerificationError::TooManyKeys => for_key(fault, accepted),
    }
}

/// Returns the cause for a signature that no published key verifies.
pub(crate) fn for_key(fault: VerificationError, accepted: &[VerifiableAlgorithm]) -> RefusalCause {
    if fault == VerificationError::Algorithm {
        return for_algorithm(accepted);
    }
    RefusalCause::from(fault.to_string()).at(["kid", "alg"])
}

/// Returns the cause for a token with an algorithm that is not accepted.
pub(crate) fn for_algorithm(accepted: &[VerifiableAlgorithm]) -> RefusalCause {
    let accepted = format_names(accepted.iter().map(|algorithm| algorithm.as_str()));
    RefusalCause::from(format!("`alg` is not accepted; accepted here: {accepted}")).at(["alg"])
}

/// Returns the cause for a token with unacceptable times.
pub(crate) fn for_time(fault: TimeFault, slack: Ttl, lifetime_max: Ttl) -> RefusalCause {
    let text = match fault {
        TimeFault::NotYetValid => format!("{fault}, by more than {slack}"),
        TimeFault::TooLong => format!("{fault}: at most {lifetime_max} is accepted"),
        TimeFault::Expired
        | TimeFault::Malformed(_)
        | TimeFault::Missing(_)
        | TimeFault::Reversed => fault.to_string(),
    };
    RefusalCause::from(text).at(["/iat", "/nbf", "/exp"])
}

/// Returns the cause for a token that does not meet a requirement of `required_claims`, if there is
/// one.
pub(crate) fn for_required_claims(
    provider: &Provider,
    claims: &Map<String, Value>,
) -> Option<RefusalCause> {
    let condition = provider.first_unmet_claim(claims)?;
    let text = format!("`{}` accepts a token only if {condition}", provider.name);
    Some(RefusalCause::from(text).at(condition.member().map(Pointer::as_str)))
}

/// Returns the cause for claims that a rule does not accept.
pub(crate) fn for_rule(policy: &RegionPolicy, fault: ProjectionFault) -> RefusalCause {
    let what = match fault {
        ProjectionFault::GroupOverage { .. } => {
            "the provider omitted the claim and refers to another endpoint for it"
        }
        ProjectionFault::Required { .. } => {
            "a required claim is missing or has no acceptable value"
        }
    };
    let Some(rule) = policy.rules.get(fault.rule()) else { return what.into() };
    let place = rule.from.first().map_or("", Pointer::as_str);
    format!("the rule in line {} (`{place}`): {what}", rule.line).into()
}
