//! Requests that name a person by the `sub` that a service has logged.
//!
//! The search and the action are separate requests, because a search may take longer than one request
//! may. No reply, record or error has the person's id at the provider, so these requests need no more
//! than the roles that revoke and lift by that id.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Cause, Lane, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::{Action, Guest};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget};
use exequatur_policy::operator::Permission;
use exequatur_privacy::{CustodianSource, LinkedPerson, PseudonymSearch, RecordLink, read_link};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    parts::AdminParts,
    revocations::{BlockedSubject, RequestedRevocation, RevocationReceipt, measure},
    revoker::Revoker,
};
use crate::facade::{ActiveFacade, Facade};

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| (Arc::clone(&parts.custodian), parts.facade.clone())).record(find_pseudonym);
    api.with(|parts| (Arc::clone(&parts.custodian), parts.revoker.clone()))
        .record(revoke_pseudonym)
        .record(lift_pseudonym_block);
}

/// Searches for a record that links the `sub` of one of the region's tokens to a person or service. Repeat
/// it while the reply is `searching`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FindPseudonym {
    /// The `sub`. It is neither logged nor recorded.
    pub pseudonym: PersonalText,
    /// `searching` of the reply before, unchanged.
    pub search: Option<PseudonymSearch>,
    /// True if the next request blocks or lifts a block, which a stand-in may do only while it serves.
    #[serde(default)]
    pub changes_block: bool,
}

impl AdminRequest for FindPseudonym {
    type Reply = PseudonymAnswer;
    const ROUTE: Route = Route::post("/v1/pseudonyms/find");
    const PERMISSION: Permission = Permission::Respond;
}

impl RecordedRequest for FindPseudonym {
    const ACTION: Action = Action::FindPseudonym;
    const EXAMPLE: &'static str = r#"{"pseudonym": "hT3kq0Zb8m1xYw5uVn7cRj2LsD9fGa4EoP6iKyXQ0Ms"}"#;
    const KEEPS_REPLY: bool = false;
}

/// The result of a search so far.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PseudonymAnswer {
    /// The search continues from this state.
    Searching(PseudonymSearch),
    /// This record links the pseudonym to a user or service that this region can revoke.
    Found(RecordLink),
    /// The pseudonym is a stand-in's referral, which needs no record.
    Referred {},
    /// This region has served the person as a stand-in, and their home region is in service again.
    Returned {
        /// The home region.
        home: RegionId,
        /// The referral by which the home region finds the person, even if it has no record of them.
        pseudonym: PersonalText,
    },
    /// The person has crossed a border, and only the home region can revoke them.
    Visitor {
        /// The home region.
        home: RegionId,
        /// The pseudonym by which the home region finds the person: the `sub` of the border grant.
        pseudonym: PersonalText,
    },
}

async fn find_pseudonym(
    (custodian, facade): (CustodianSource, ActiveFacade),
    request: Recorded<FindPseudonym>,
) -> Result<PseudonymAnswer, AdminError> {
    let facade = facade.load();
    let sub = request.pseudonym.expose();
    let (answer, person) = if let Some(person) = referred(&facade, sub) {
        (PseudonymAnswer::Referred {}, person)
    } else {
        let custodian = custodian()?;
        let mut search = request.search.unwrap_or_default();
        let found = search.advance(&custodian, facade.policy(), sub).await?;
        let Some((link, person)) = found else { return Ok(PseudonymAnswer::Searching(search)) };
        (PseudonymAnswer::Found(link), person)
    };
    if request.changes_block
        && let Some(home) = &person.served_for
        && let Ok(served) = facade.for_home(Some(home.as_str()))
        && served.is_for_home_in_service()
    {
        let referral = person.referral(served.pairwise());
        let referral = referral.ok_or_else(|| AdminError::local("cannot encrypt the referral"))?;
        let pseudonym = PersonalText::try_from(referral).map_err(AdminError::local)?;
        return Ok(PseudonymAnswer::Returned { home: home.clone(), pseudonym });
    }
    let Some(guest) = person.visitor() else { return Ok(answer) };
    let pseudonym = PersonalText::try_from(guest.subject.clone()).map_err(AdminError::local)?;
    Ok(PseudonymAnswer::Visitor { home: guest.home.clone(), pseudonym })
}

/// Returns the person of a referral to this region, or to one that it stands in for.
fn referred(facade: &Facade, text: &str) -> Option<LinkedPerson> {
    LinkedPerson::from_referral(facade.pairwise(), text).or_else(|| {
        facade.stand_ins().iter().find_map(|served| {
            let person = LinkedPerson::from_referral(served.pairwise(), text)?;
            Some(LinkedPerson { served_for: Some(served.policy().region.clone()), ..person })
        })
    })
}

/// The `sub` of a token, and the record that `/v1/pseudonyms/find` has found for it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkedPseudonym {
    /// The `sub`. It is neither logged nor recorded.
    pub pseudonym: PersonalText,
    /// `found` of the search, or `null` if its answer was `referred`.
    pub link: Option<RecordLink>,
}

/// The person behind a pseudonym, as a revocation by id names them.
pub(super) struct ResolvedSubject {
    pub(super) subject: BlockedSubject,
    /// The home region, if this region stands in for it.
    pub(super) home: Option<String>,
    /// False if the provider had another `issuer` at the time of the record.
    has_same_issuer: bool,
}

impl LinkedPseudonym {
    /// Reads the person from the record, and finds their provider in the revision in force.
    pub(super) async fn resolve(
        &self,
        custodian: &CustodianSource,
        facade: &ActiveFacade,
    ) -> Result<ResolvedSubject, AdminError> {
        let sub = self.pseudonym.expose();
        let person = if let Some(link) = self.link {
            let custodian = custodian()?;
            read_link(&custodian, link, sub).await?
        } else {
            let text =
                "the pseudonym is no referral to this region, so it needs `link`: search for it";
            referred(&facade.load(), sub)
                .ok_or_else(|| AdminError::new(Cause::NotRevocable, text))?
        };
        if let Some(Guest { home, .. }) = person.visitor() {
            let text = format_args!(
                "the person's home region is `{home}`: ask there, with the pseudonym that the search \
                 returns here"
            );
            return Err(AdminError::new(Cause::NotRevocable, text));
        }
        let home = person.served_for.as_ref().map(ToString::to_string);
        let facade = facade.load();
        let served = facade.for_home(home.as_deref()).map_err(|_| {
            let text = format_args!(
                "the `sub` belongs to {}, for which this region no longer stands in: run the command \
                 in that region, with the same pseudonym. If that region has no record of it, it needs \
                 --provider and the id at the provider",
                person.describe()
            );
            AdminError::new(Cause::NotRevocable, text)
        })?;
        let provider = person.provider(served.policy())?;
        let subject = BlockedSubject {
            provider: provider.name.clone(),
            tenant: provider.tenant.clone(),
            value: PersonalText::try_from(person.value.as_str().to_owned())
                .map_err(AdminError::local)?,
            service: person.is_service,
        };
        Ok(ResolvedSubject { subject, home, has_same_issuer: provider.issuer == person.issuer })
    }
}

/// Revokes the logins and tokens of the user or service behind a pseudonym, at all services and in all
/// regions, and may block new ones. Unlike a revocation by id, it needs the database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokePseudonym {
    /// The user or service.
    pub subject: LinkedPseudonym,
    /// The number of seconds for which no new token is issued either, at most 400 days.
    pub block: Option<Ttl>,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    pub reason: Option<String>,
}

impl AdminRequest for RevokePseudonym {
    type Reply = PseudonymRevocation;
    const ROUTE: Route = Route::post("/v1/pseudonyms/revoke");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokePseudonym {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"subject": {"pseudonym": "hT3kq0Zb8m1xYw5uVn7cRj2LsD9fGa4EoP6iKyXQ0Ms", "link": {"log": "0123456789abcdef", "seq": 7}}, "block": 3600}"#;

    fn audit_target(&self) -> Option<String> {
        Some("subject".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

/// The revocation of the user or service behind a pseudonym.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PseudonymRevocation {
    /// The name of its `[[provider]]`.
    pub provider: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// True if it is a service.
    pub service: bool,
    /// The revocation.
    pub revoked: RevocationReceipt,
}

async fn revoke_pseudonym(
    (custodian, revoker): (CustodianSource, Revoker),
    request: Recorded<RevokePseudonym>,
) -> Result<PseudonymRevocation, AdminError> {
    let ResolvedSubject { subject, home, has_same_issuer } =
        request.subject.resolve(&custodian, &revoker.facade).await?;
    let revocation = RequestedRevocation {
        target: RevocationTarget::Subject(subject.party()),
        measure: measure(request.block),
        home: home.as_deref(),
    };
    let mut revoked = revoker.revoke(request.action(), &revocation, request.reason()).await?;
    if let Some(effect) = &mut revoked.effect {
        // The record shows that the id is right, even if its last token has expired long ago.
        effect.known |= has_same_issuer;
    }
    let BlockedSubject { provider, tenant, service, .. } = subject;
    Ok(PseudonymRevocation { provider, tenant, service, revoked })
}

/// Lifts a block of the user or service behind a pseudonym. This gives access back, so it needs `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LiftPseudonymBlock {
    /// The user or service.
    pub subject: LinkedPseudonym,
    /// True for the block of an account that the provider has disabled, false for that of an operator.
    #[serde(default)]
    pub account: bool,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    pub reason: Option<String>,
}

impl AdminRequest for LiftPseudonymBlock {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/pseudonyms/lift");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for LiftPseudonymBlock {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"subject": {"pseudonym": "hT3kq0Zb8m1xYw5uVn7cRj2LsD9fGa4EoP6iKyXQ0Ms", "link": {"log": "0123456789abcdef", "seq": 7}}}"#;

    fn audit_target(&self) -> Option<String> {
        Some(if self.account { "lift account" } else { "lift subject" }.to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

async fn lift_pseudonym_block(
    (custodian, revoker): (CustodianSource, Revoker),
    request: Recorded<LiftPseudonymBlock>,
) -> Result<RevocationReceipt, AdminError> {
    let ResolvedSubject { subject, home, .. } =
        request.subject.resolve(&custodian, &revoker.facade).await?;
    let target = match (request.account, subject.service) {
        (false, _) => RevocationTarget::Subject(subject.party()),
        (true, false) => RevocationTarget::Enabled(subject.party(), Duration::ZERO),
        // The lift would be that of a user with the same id.
        (true, true) => {
            let text =
                "the `sub` belongs to a service, which only operators block: leave out --origin";
            return Err(AdminError::new(Cause::NotRevocable, text));
        }
    };
    let revocation =
        RequestedRevocation { target, measure: RevocationMode::Lift, home: home.as_deref() };
    revoker.revoke(request.action(), &revocation, request.reason()).await
}
