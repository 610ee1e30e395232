//! The names by which a home region asks other regions about one of its users.
//!
//! A region that the user has visited knows the `sub` of the border grant. A stand-in derives the same
//! pseudonym for itself, so both answer the same question, and neither is sent an id of the provider.

use std::fmt::Display;

use exequatur_audit::Guest;
use exequatur_core::region::RegionId;
use exequatur_policy::subject::{PairwiseKey, Subject};

use crate::{
    authorization::{Actor, Origin},
    context::IssueContext,
    verified::{Party, VerifiedToken},
};

/// Returns the sector of the pseudonyms at another region or server. Sectors of resources contain no
/// colon, so no service of this region gets these pseudonyms.
pub(crate) fn border_sector(to: &dyn Display) -> String {
    format!("border:{to}")
}

/// Returns the pseudonym by which another region knows a user. `pairwise` is the key of the user's home.
#[must_use]
pub fn pseudonym(pairwise: &PairwiseKey, host: &RegionId, user: &Subject<'_>) -> String {
    pairwise.subject(&border_sector(host), user)
}

/// Returns the guest that a token is for, or `None` if this region is the subject's home.
pub(crate) fn guest(context: &IssueContext<'_>, origin: &Origin) -> Option<Guest> {
    let IssueContext { policy, pairwise, .. } = *context;
    let visitor = |home: &RegionId, subject: &str| Guest {
        home: home.clone(),
        subject: subject.to_owned(),
        actor: None,
    };
    let at_provider = |token: &VerifiedToken, party: &Party, host| {
        let provider = policy.providers.get(token.issuer())?;
        let issuer = provider.issuer.as_str();
        let tenant = provider.tenant.as_deref();
        Some(pseudonym(pairwise, host, &Subject { issuer, tenant, value: party.value() }))
    };
    let stand_in =
        policy.serving_stand_in.as_ref().map(|host| (policy.region.clone(), &host.region));
    match (origin, stand_in) {
        (Origin::Own, _) | (Origin::Exchange(_), None) => None,
        (Origin::Grant(grant), _) => Some(visitor(&grant.region, &grant.subject)),
        (Origin::Call(call), None) => {
            let subject = call.party.subject()?;
            let (home, _) =
                policy.region_issuers.iter().find(|(_, issuer)| *issuer == subject.issuer)?;
            Some(visitor(home, subject.value))
        }
        (Origin::Call(call), Some((home, host))) => {
            Some(visitor(&home, &pseudonym(pairwise, host, &call.party.subject()?)))
        }
        (Origin::Exchange(exchange), Some((home, host))) => {
            let actor = exchange.actor.as_ref();
            let actor = actor.and_then(|Actor { token, party }| at_provider(token, party, host));
            let subject = at_provider(&exchange.subject_token, &exchange.party, host)?;
            Some(Guest { home, subject, actor })
        }
    }
}
