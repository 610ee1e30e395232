//! Checks the claims that a token is about to carry: each is whole, and none takes a guaranteed value
//! across a border.

use std::collections::BTreeSet;

use exequatur_core::refusal::{self, Refusal};
use exequatur_policy::{
    claims::{Pointer, RegionalClaims},
    region_policy::RegionPolicy,
    residency::{BorderRule, Copies, CopyFault, TEXT_BYTES_MAX},
};

use super::TokenTarget;
use crate::authorization::{ExchangeOrigin, Origin};

/// Checks that none of the claims that the target gets is unreadable. A service would take the rest of
/// such a claim for the whole, and one that denies access by a group would let the user in.
pub(crate) fn check_whole(
    policy: &RegionPolicy,
    claims: &RegionalClaims,
    given: &[String],
    origin: &Origin,
) -> Result<(), Refusal> {
    let Some(name) = claims.unreadable().iter().find(|name| given.contains(name)) else {
        return Ok(());
    };
    let refused = |cause: &str| {
        let text = format!("the target gets `{name}`, but {cause}");
        refusal::SUBJECT_TOKEN_CLAIMS.because_of_error(text, Some(name.clone()))
    };
    Err(match origin {
        Origin::Exchange(exchanged) => {
            let effects = exchanged.effects.iter();
            let mut defects = effects.filter_map(|it| policy.rules.get(it.rule).zip(it.defect));
            let Some((rule, defect)) = defects.find(|(rule, _)| rule.to == *name) else {
                return Err(refused("the token has a value that cannot be read"));
            };
            let (line, place) = (rule.line, rule.from.first().map_or("", Pointer::as_str));
            refused(&format!("the rule in line {line} (`{place}`) cannot read all of it: {defect}"))
                .with_remedy(&defect.remedy(rule))
        }
        Origin::Grant(_) => refused(&format!(
            "the user's home region could not read all of it, or has sent an object or a text of \
             more than {TEXT_BYTES_MAX} bytes. `exequatur config try` there names the rule"
        )),
        Origin::Call(_) | Origin::Own => refused(
            "the subject token was issued with only a part of it. `exequatur config try` with the \
             global token names the rule",
        ),
    })
}

/// Returns the claims of an exchange that have the value of one of the `guarded` claims.
pub(crate) fn copies(
    policy: &RegionPolicy,
    guarded: &BTreeSet<Pointer>,
    exchanged: &ExchangeOrigin,
    claims: &RegionalClaims,
) -> Copies {
    let rules = exchanged.effects.iter().filter_map(|effect| policy.rules.get(effect.rule));
    Copies::find(guarded, exchanged.subject_token.claims(), rules, claims)
}

/// Does [`check_copies`] if a global token is exchanged at a border. A call has the stored comparison.
pub(crate) fn check_exchange(
    policy: &RegionPolicy,
    target: TokenTarget<'_>,
    claims: &RegionalClaims,
    origin: &Origin,
) -> Result<(), Refusal> {
    let (TokenTarget::Beyond(crossing), Origin::Exchange(exchanged)) = (target, origin) else {
        return Ok(());
    };
    let guarded = policy.guarded.at_border(&crossing.rule.id);
    check_copies(policy, crossing.rule, &copies(policy, guarded, exchanged, claims), claims)
}

/// Checks that none of the `claims` that cross a border has a value that a guarantee keeps from it.
pub(crate) fn check_copies(
    policy: &RegionPolicy,
    border: &BorderRule,
    copies: &Copies,
    claims: &RegionalClaims,
) -> Result<(), Refusal> {
    let crosses = |name: &str| {
        claims.members().contains_key(name) && border.claims.iter().any(|listed| listed == name)
    };
    copies.check(policy.guarded.at_border(&border.id), crosses).map_err(|fault| {
        let id = match fault {
            CopyFault::Found { .. } => refusal::SUBJECT_TOKEN_CLAIMS,
            CopyFault::NotCompared { .. } => refusal::SUBJECT_TOKEN_REVOKED,
        };
        id.because(fault.to_string()).with_party(&border.id)
    })
}
