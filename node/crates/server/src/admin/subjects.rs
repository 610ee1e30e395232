//! Requests about one person. [`exequatur_privacy`] carries them out.

use std::{collections::BTreeMap, sync::Arc};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, PersonalText, Recorded, RecordedRequest, Route,
};
use exequatur_audit::{Action, ErasureCounts, SubjectPage};
use exequatur_control::RegionControl;
use exequatur_core::region::RegionId;
use exequatur_policy::{
    operator::Permission,
    revision::{ProviderHistory, ProviderIdentity, ProviderPeriod, SearchedIssuer},
};
use exequatur_privacy::{
    CustodianSource, Eraser, OpenErasure, PersonBlock, Processing, PseudonymSearch, ServiceAccount,
    SubjectCursor, SubjectService, SubjectStep, retention_error,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ids, parts::AdminParts};
use crate::facade::{ActiveFacade, Facade};

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| {
        (Arc::clone(&parts.subjects), Arc::clone(&parts.eraser), parts.facade.clone())
    })
    .record(report_subject);
    api.with(|parts| (Arc::clone(&parts.subjects), parts.facade.clone())).record(erase_subject);
    api.with(|parts| (Arc::clone(&parts.custodian), parts.facade.clone()))
        .record(identify_subject)
        .read(get_processing);
    api.with(|parts| (Arc::clone(&parts.custodian), parts.facade.clone(), parts.control.clone()))
        .read(list_providers);
}

/// Returns what one region has of a user of this region. Repeat it until `next` is `null`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReportSubject(pub SubjectStep);

/// What a step of a report has found.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct SubjectAnswer {
    /// The records and the stored claims.
    pub page: SubjectPage,
    /// The user's `sub` at each service that is open to them. Only the first step in the node's own region
    /// has these.
    pub services: Vec<ServiceAccount>,
    /// The blocks of the user, likewise. It is also `null` while the node's view of revocations is stale.
    pub blocks: Option<Vec<PersonBlock>>,
    /// The blocks of this id in each region that this one can stand in for, likewise. A region is missing
    /// if they cannot be read.
    pub served_blocks: BTreeMap<RegionId, Vec<PersonBlock>>,
    /// The user's open erasures, likewise.
    pub erasures: Vec<OpenErasure>,
    /// The place at which the search continues, unless it has ended.
    pub next: Option<SubjectCursor>,
}

impl AdminRequest for ReportSubject {
    type Reply = SubjectAnswer;
    const ROUTE: Route = Route::post("/v1/subjects/report");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for ReportSubject {
    const ACTION: Action = Action::ReportSubject;
    const EXAMPLE: &'static str =
        r#"{"issuers": [{"issuer": "https://login.example"}], "value": "248289761001"}"#;
    const KEEPS_REPLY: bool = false;
}

async fn report_subject(
    (subjects, eraser, facade): (Arc<SubjectService>, Arc<Eraser>, ActiveFacade),
    request: Recorded<ReportSubject>,
) -> Result<SubjectAnswer, AdminError> {
    let (ReportSubject(step), action) = request.into_parts();
    let facade = facade.load();
    check_id(&facade, &step)?;
    let (page, next) = subjects.report(&action, facade.pairwise(), &step).await?;
    let mut answer = SubjectAnswer {
        page,
        services: Vec::new(),
        blocks: None,
        served_blocks: BTreeMap::new(),
        erasures: Vec::new(),
        next,
    };
    if step.region.is_some() || step.after.is_some() {
        return Ok(answer);
    }
    // Blocks that cannot be read are no error, because the rest of the report is still useful.
    answer.blocks = blocks(&facade, &step);
    let policy = facade.policy();
    for home in policy.region_numbers.keys().filter(|home| **home != policy.region) {
        let served = facade.for_home(Some(home.as_str())).ok();
        if let Some(blocks) = served.and_then(|served| blocks(served, &step)) {
            answer.served_blocks.insert(home.clone(), blocks);
        }
    }
    answer.erasures = eraser.open_of(step.users())?;
    answer.services = subjects.accounts(policy, facade.pairwise(), &step)?;
    Ok(answer)
}

fn check_id(facade: &Facade, step: &SubjectStep) -> Result<(), AdminError> {
    step.users().try_for_each(|user| ids::check_user(facade.policy(), user.issuer, user.value))
}

/// Returns the user's blocks in the region of `facade`, unless its view of revocations is stale.
fn blocks(facade: &Facade, step: &SubjectStep) -> Option<Vec<PersonBlock>> {
    let mut blocks = Vec::new();
    for user in step.users() {
        blocks.extend(facade.blocks(&user, false).ok()?.iter().map(PersonBlock::from));
    }
    Some(blocks)
}

/// Erases what one region has of a user of this region, and counts it. Repeat it until `next` is `null`.
/// Order the erasure first: only then is it repeated after a restore, and reaches a region that is away.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EraseSubject(pub SubjectStep);

/// What a step of an erasure has done.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasedSubject {
    /// What was erased and kept.
    pub counts: ErasureCounts,
    /// The place at which the erasure continues, unless it has ended.
    pub next: Option<SubjectCursor>,
}

impl AdminRequest for EraseSubject {
    type Reply = ErasedSubject;
    const ROUTE: Route = Route::post("/v1/subjects/erase");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for EraseSubject {
    const ACTION: Action = Action::EraseSubject;
    const EXAMPLE: &'static str = ReportSubject::EXAMPLE;
    const KEEPS_REPLY: bool = false;
}

async fn erase_subject(
    (subjects, facade): (Arc<SubjectService>, ActiveFacade),
    request: Recorded<EraseSubject>,
) -> Result<ErasedSubject, AdminError> {
    let (EraseSubject(step), action) = request.into_parts();
    let facade = facade.load();
    check_id(&facade, &step)?;
    let (counts, next) = subjects.erase(&action, facade.pairwise(), &step).await?;
    Ok(ErasedSubject { counts, next })
}

/// Returns the person behind the `sub` of a token, as long as a record links the two. Repeat it while the
/// reply is `searching`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IdentifySubject {
    /// The `sub`. It is neither logged nor recorded.
    pub pseudonym: PersonalText,
    /// `searching` of the reply before, unchanged.
    pub search: Option<PseudonymSearch>,
}

/// The result of a search for a person so far.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Identification {
    /// The search continues from this state.
    Searching(PseudonymSearch),
    /// The person.
    Found(IdentifiedSubject),
}

/// A person as the records name them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct IdentifiedSubject {
    /// The provider, or the region from which the person has crossed a border.
    pub issuer: SearchedIssuer,
    /// The person's id at that issuer.
    pub value: PersonalText,
    /// The person's home region, if it is another one.
    pub home: Option<RegionId>,
}

impl AdminRequest for IdentifySubject {
    type Reply = Identification;
    const ROUTE: Route = Route::post("/v1/subjects/identify");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for IdentifySubject {
    const ACTION: Action = Action::ReportSubject;
    const EXAMPLE: &'static str = r#"{"pseudonym": "248289761001"}"#;
    const KEEPS_REPLY: bool = false;

    fn audit_target(&self) -> Option<String> {
        Some("the person behind a pseudonym".to_owned())
    }
}

async fn identify_subject(
    (custodian, facade): (CustodianSource, ActiveFacade),
    request: Recorded<IdentifySubject>,
) -> Result<Identification, AdminError> {
    let facade = facade.load();
    let custodian = custodian()?;
    let mut search = request.search.unwrap_or_default();
    let found = search.advance(&custodian, facade.policy(), request.pseudonym.expose()).await?;
    let Some((_, person)) = found else { return Ok(Identification::Searching(search)) };
    Ok(Identification::Found(IdentifiedSubject {
        value: PersonalText::try_from(person.value.as_str().to_owned())
            .map_err(AdminError::local)?,
        issuer: SearchedIssuer { issuer: person.issuer, tenant: person.tenant },
        home: person.guest.map(|guest| guest.home),
    }))
}

/// Returns what the configuration says about the data of all users: who may get it, why, and for how long
/// (GDPR Article 15(1)).
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetProcessing {}

impl AdminRequest for GetProcessing {
    type Reply = Processing;
    const ROUTE: Route = Route::get("/v1/processing");
    const PERMISSION: Permission = Permission::View;
}

async fn get_processing(
    (custodian, facade): (CustodianSource, ActiveFacade),
    _: Authorized<GetProcessing>,
) -> Result<Processing, AdminError> {
    let facade = facade.load();
    let policy = facade.policy();
    let custodian = custodian()?;
    Ok(Processing::new(policy, &custodian))
}

/// Returns the identity providers of all revisions. A user's records outlast a `[[provider]]`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListProviders {}

impl AdminRequest for ListProviders {
    type Reply = ProviderHistory;
    const ROUTE: Route = Route::get("/v1/providers");
    const PERMISSION: Permission = Permission::View;
}

async fn list_providers(
    (custodian, facade, control): (CustodianSource, ActiveFacade, RegionControl),
    _: Authorized<ListProviders>,
) -> Result<ProviderHistory, AdminError> {
    let custodian = custodian()?;
    let periods = match control.revisions() {
        Ok(revisions) => revisions.provider_periods().await?,
        // A node without revisions has only ever had one configuration.
        Err(_) => {
            let providers = Some(ProviderIdentity::of_policy(facade.load().policy()));
            vec![ProviderPeriod { revision: 1, until: None, providers }]
        }
    };
    let erased_before = custodian.erased_before().await.map_err(retention_error)?;
    Ok(ProviderHistory { periods, erased_before })
}
