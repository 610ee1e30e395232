//! Explains what an operator's revocation does not cover: users of other regions, and logins that
//! their provider renews.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;
use exequatur_policy::{
    claims::Pointer,
    region_policy::RegionPolicy,
    trust::{Provider, ServicesHome},
};

use super::{RevocationMode, RevocationTarget, order::provider};

/// Returns the regions that may be the home of a person, session or service. Only the home region
/// can revoke it, because only that region can compute its digests.
#[must_use]
pub fn homes(policy: &RegionPolicy, named: &RevocationTarget<'_>) -> BTreeSet<RegionId> {
    let Some(party) = named.party() else { return BTreeSet::new() };
    let Some(home) = provider(policy, party).map(|provider| &provider.home) else {
        return BTreeSet::new();
    };
    if party.service {
        match &home.services {
            ServicesHome::Here => policy.issuing_regions().map(|(home, _)| home.clone()).collect(),
            ServicesHome::Region(region) => {
                let by_claim = home.people.claims().iter().flat_map(|claim| claim.map.values());
                by_claim.chain([region]).cloned().collect()
            }
            ServicesHome::Refuse => BTreeSet::new(),
        }
    } else {
        home.people.regions()
    }
}

/// Returns the home claim that a person of this region may lack. The person moves if the provider fills
/// it in with a value of another region, and a block does not follow. No record says who lacks it.
#[must_use]
pub fn lacked_claim<'p>(
    policy: &'p RegionPolicy,
    named: &RevocationTarget<'_>,
) -> Option<&'p Pointer> {
    let RevocationTarget::Subject(party) = named else { return None };
    let home = &provider(policy, *party).filter(|_| !party.service)?.home;
    home.people.claim_lacked_in(&policy.region)
}

/// Returns whether a login from before a cut-off may get tokens again. Only `auth_time`
/// distinguishes a renewed token from one of a new login, if the region has not seen its
/// session. Only `required_claims` guarantees it: earlier tokens prove nothing about the next one.
/// A service gets new tokens with its own credentials.
#[must_use]
pub fn may_return(
    policy: &RegionPolicy,
    named: &RevocationTarget<'_>,
    measure: RevocationMode,
) -> bool {
    let RevocationTarget::Subject(party) = named else { return false };
    let is_timed = provider(policy, *party).is_some_and(Provider::requires_login_time);
    measure == RevocationMode::Cutoff && (party.service || !is_timed)
}
