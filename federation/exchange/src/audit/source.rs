//! The origin of a token, as its audit record describes it.

use exequatur_core::region::RegionId;
use exequatur_policy::{region_policy::RegionPolicy, residency::Destination};
use serde::Serialize;

use crate::{
    decision::{Actor, Authorization, Called, Exchanged, Origin, Redeemed},
    party::KnownParty,
    verified::Party,
};

/// The part of a record that names a person.
#[derive(Serialize)]
pub(super) struct Personal {
    issuer: String,
    subject: String,
    regional_subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    actor: Option<PersonalActor>,
}

/// The actor, which acted for the person.
#[derive(Serialize)]
struct PersonalActor {
    issuer: String,
    subject: String,
}

/// The origin of a token, for its record.
#[derive(Default)]
pub(super) struct Source {
    pub(super) parent: Option<[u8; 32]>,
    /// The `jti` of the exchanged token, if this region issued it.
    pub(super) parent_token_id: Option<String>,
    pub(super) actor: Option<[u8; 32]>,
    pub(super) upstream: Option<String>,
    pub(super) tenant: Option<String>,
    pub(super) is_service: bool,
    pub(super) rules: Vec<usize>,
    /// The transfer rule and its target.
    pub(super) transfer: Option<(String, Destination)>,
    /// The region that issued the redeemed border grant.
    pub(super) from: Option<RegionId>,
    pub(super) personal: Option<Personal>,
}

impl Source {
    pub(super) fn of(policy: &RegionPolicy, authorization: &Authorization) -> Self {
        let token = &authorization.token;
        let regional_subject = token.subject.clone();
        let exchanged = match &authorization.origin {
            Origin::Exchange(exchanged) => exchanged,
            Origin::Own => return Self::default(),
            Origin::Call(called) => {
                let Called { parent, upstream, tenant, party, transfer, .. } = &**called;
                let personal = party.subject().map(|subject| Personal {
                    issuer: subject.issuer.to_owned(),
                    subject: subject.value.to_owned(),
                    regional_subject,
                    actor: None,
                });
                return Self {
                    parent_token_id: Some(parent.clone()),
                    upstream: upstream.clone(),
                    tenant: tenant.clone(),
                    is_service: matches!(party, KnownParty::Service { .. }),
                    transfer: transfer.clone(),
                    personal,
                    ..Self::default()
                };
            }
            Origin::Grant(Redeemed { digest, region, issuer, subject, .. }) => {
                let (issuer, subject) = (issuer.clone(), subject.clone());
                return Self {
                    parent: Some(*digest),
                    from: Some(region.clone()),
                    personal: Some(Personal { issuer, subject, regional_subject, actor: None }),
                    ..Self::default()
                };
            }
        };
        let Exchanged { subject_token, upstream, party, actor, effects, transfer, .. } =
            &**exchanged;
        let carried = |rule: usize| {
            policy.rules.get(rule).is_some_and(|r| token.claims.members().contains_key(&r.to))
        };
        let released = effects.iter().filter(|e| e.cause.is_none() && carried(e.rule));
        let tenant = policy.upstreams.get(subject_token.issuer()).and_then(|u| u.tenant.clone());
        Self {
            parent: Some(*subject_token.digest()),
            parent_token_id: None,
            actor: actor.as_ref().map(|actor| *actor.token.digest()),
            upstream: Some(upstream.clone()),
            tenant,
            is_service: matches!(party, Party::Service(_)),
            rules: released.map(|effect| effect.rule).collect(),
            transfer: transfer.clone(),
            from: None,
            personal: Some(Personal {
                issuer: subject_token.issuer().to_owned(),
                subject: party.value().to_owned(),
                regional_subject,
                actor: actor.as_ref().map(|Actor { token, party }| PersonalActor {
                    issuer: token.issuer().to_owned(),
                    subject: party.value().to_owned(),
                }),
            }),
        }
    }
}

impl std::fmt::Debug for Personal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Personal(redacted)")
    }
}
