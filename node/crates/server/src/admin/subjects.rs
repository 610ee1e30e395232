//! Requests about one person: those of this region's operators, and those of the person's home region.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Intent, PersonalText, Recorded, RecordedAction,
    RecordedRequest, Recorder, Route,
};
use exequatur_audit::{
    Action, ErasureCounts, PersonName, RecordPeriods, SearchCursor, SubjectPage, SubjectQuery,
};
use exequatur_consensus::consensus::{
    Consensus, SubjectResponder,
    control::{ActionFuture, ControlError},
};
use exequatur_control::RegionControl;
use exequatur_core::{
    region::{Jurisdiction, RegionId, RegionNumber},
    remote_text::sanitise,
};
use exequatur_exchange::guest;
use exequatur_ledger::Feature;
use exequatur_policy::{
    config::ArchiveContent,
    operator::{Operator, Permission},
    revision::{Provider, ProviderHistory, ProviderPeriod, SearchedIssuer},
    subject::Subject,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{sync::Mutex, time::Instant};

use super::{
    erasures::{Erasures, OpenErasure},
    parts::{AdminParts, CustodianSource, retention_error},
    persons::{PersonBlock, PseudonymSearch, blocks_of},
};
use crate::facade::{ActiveFacade, Facade};

/// The time after which a request begins no further search. Each request has two audit records, so
/// one request does as much as fits in a short wait.
const STEP: Duration = Duration::from_secs(1);
/// The number of records after which a request begins no further search.
const RECORDS_MAX: usize = 4_096;
/// The number of distinct sets of stored claims after which a request begins no further search.
/// Each set may have some kilobytes.
const CLAIM_SETS_MAX: usize = 256;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| (Arc::clone(&parts.subjects), parts.erasures.clone())).record(report_subject);
    api.with(|parts| Arc::clone(&parts.subjects))
        .record(erase_subject)
        .record(identify_subject)
        .read(get_processing);
    api.with(|parts| (Arc::clone(&parts.subjects), parts.control.clone())).read(list_providers);
}

/// One step of a search for a user's data in one region. A step takes at most a few seconds, so that no
/// request lasts long, however large the logs are.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubjectStep {
    /// The issuers that the user belongs or belonged to. They need not be in force.
    pub issuers: Vec<SearchedIssuer>,
    /// The user's id at the provider. It is neither logged nor recorded, and stays in the region.
    pub value: PersonalText,
    /// The other region to search, which finds the user only as a guest. Without it, the node's own.
    pub region: Option<RegionId>,
    /// `next` of the step before.
    pub after: Option<SubjectCursor>,
}

/// The place at which a search continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubjectCursor {
    /// The number of issuers whose search has ended.
    pub issuers: u16,
    /// The place in the search under the next one.
    pub row: Option<SearchCursor>,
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
    #[serde(default)]
    pub served_blocks: BTreeMap<RegionId, Vec<PersonBlock>>,
    /// The user's open erasures, likewise.
    #[serde(default)]
    pub erasures: Vec<OpenErasure>,
    /// The place at which the search continues, unless it has ended.
    pub next: Option<SubjectCursor>,
}

/// The name by which a service knows a user, or would know them.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServiceAccount {
    /// The id of the `[[resource]]`.
    pub service: String,
    /// `sub` of its tokens.
    pub sub: String,
    /// True if its tokens have the user's id at the provider, as `sub` or `provider_sub`.
    pub gets_provider_id: bool,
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
    (subjects, erasures): (Arc<SubjectService>, Erasures),
    request: Recorded<ReportSubject>,
) -> Result<SubjectAnswer, AdminError> {
    let (ReportSubject(step), action) = request.into_parts();
    let (page, next) = subjects.serve(&action, &step, false).await?;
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
    let facade = subjects.facade.load();
    let custodian = (subjects.custodian)()?;
    let now = custodian.clock.now();
    // Blocks that cannot be read are no error, because the rest of the report is still useful.
    answer.blocks = step.blocks(&facade);
    let policy = facade.policy();
    for home in policy.region_numbers.keys().filter(|home| **home != policy.region) {
        let served = facade.for_home(Some(home.as_str())).ok();
        if let Some(blocks) = served.and_then(|served| step.blocks(served)) {
            answer.served_blocks.insert(home.clone(), blocks);
        }
    }
    for issuer in &step.issuers {
        let user = step.user(issuer);
        let name = PersonName::at_provider(user.issuer, user.value);
        answer.erasures.extend(erasures.open_of(&custodian.persons.digest(&name)));
        let resources = facade.policy().resources.values();
        let open = resources
            .filter(|resource| resource.tenant.is_none() || resource.tenant == issuer.tenant);
        answer.services.extend(open.map(|resource| ServiceAccount {
            service: resource.id.clone(),
            sub: resource.subject_of(facade.pairwise(), &user),
            gets_provider_id: resource.gets_provider_id(&user, now),
        }));
    }
    Ok(answer)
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
    subjects: Arc<SubjectService>,
    request: Recorded<EraseSubject>,
) -> Result<ErasedSubject, AdminError> {
    let (EraseSubject(step), action) = request.into_parts();
    // A region of 0.2.0 answers with the whole records. The operator gets only their counts.
    let (page, next) = subjects.serve(&action, &step, true).await?;
    Ok(ErasedSubject { counts: ErasureCounts::of_page(&page), next })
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
    subjects: Arc<SubjectService>,
    request: Recorded<IdentifySubject>,
) -> Result<Identification, AdminError> {
    let facade = subjects.facade.load();
    let custodian = (subjects.custodian)()?;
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

/// How a region processes the data of its users.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Processing {
    /// The node's region.
    pub home: RegionId,
    /// All regions but tiebreakers, with their jurisdictions.
    pub regions: BTreeMap<RegionId, Option<Jurisdiction>>,
    /// The periods of its records.
    pub periods: RecordPeriods,
    /// Its services, with the names of the claims that each may get.
    pub services: BTreeMap<String, Vec<String>>,
    /// Its `[[transfer]]` rules.
    pub transfers: Vec<PermittedTransfer>,
    /// The regions that may stand in for it.
    pub stand_ins: BTreeSet<RegionId>,
    /// Its archives that get the public parts of records.
    pub archives: Vec<RecordArchive>,
    /// The names of its audit streams.
    pub streams: Vec<String>,
    /// True if its onward transfers also list the regions whose agreement has ended. That needs feature
    /// level 2.
    #[serde(default)]
    pub knows_former_hosts: bool,
}

/// A transfer that a region permits.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PermittedTransfer {
    /// The region, or the issuer of a server outside the federation.
    pub to: String,
    /// The purposes.
    pub purposes: Vec<String>,
    /// The code of the legal basis.
    pub legal_basis: String,
    /// The names of the claims.
    pub claims: Vec<String>,
}

/// An archive that gets the public parts of records.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordArchive {
    /// Its name.
    pub name: String,
    /// The jurisdiction of its place.
    pub jurisdiction: Jurisdiction,
    /// The code of the legal basis, if that is not the region's jurisdiction.
    pub legal_basis: Option<String>,
}

impl AdminRequest for GetProcessing {
    type Reply = Processing;
    const ROUTE: Route = Route::get("/v1/processing");
    const PERMISSION: Permission = Permission::View;
}

async fn get_processing(
    subjects: Arc<SubjectService>,
    _: Authorized<GetProcessing>,
) -> Result<Processing, AdminError> {
    let facade = subjects.facade.load();
    let policy = facade.policy();
    let custodian = (subjects.custodian)()?;
    let regions = policy
        .region_issuers
        .keys()
        .map(|region| (region.clone(), policy.region_jurisdictions.get(region).cloned()));
    let services =
        policy.resources.values().map(|resource| (resource.id.clone(), resource.claims.clone()));
    let transfers = policy.transfers.values().map(|rule| PermittedTransfer {
        to: rule.to.as_str().to_owned(),
        purposes: rule.purposes.clone(),
        legal_basis: rule.legal_basis.code.as_str().to_owned(),
        claims: rule.claims.clone(),
    });
    let archives = custodian.settings.archives.iter();
    let archives = archives.filter(|archive| archive.content == ArchiveContent::Records);
    let archives = archives.map(|archive| RecordArchive {
        name: archive.name.clone(),
        jurisdiction: archive.jurisdiction.clone(),
        legal_basis: archive.legal_basis.map(|code| code.as_str().to_owned()),
    });
    Ok(Processing {
        home: policy.region.clone(),
        regions: regions.collect(),
        periods: custodian.periods(),
        services: services.collect(),
        transfers: transfers.collect(),
        stand_ins: policy.stand_ins.clone(),
        archives: archives.collect(),
        streams: custodian.settings.streams.iter().map(|stream| stream.name.clone()).collect(),
        knows_former_hosts: subjects.consensus.ledger().has_feature(Feature::OnwardTransfers),
    })
}

impl SubjectStep {
    /// Returns the user's blocks in the region of `facade`, unless they cannot be read.
    fn blocks(&self, facade: &Facade) -> Option<Vec<PersonBlock>> {
        let blocks: Result<Vec<_>, _> =
            self.issuers.iter().map(|issuer| blocks_of(facade, &self.user(issuer))).collect();
        blocks.ok().map(|blocks| blocks.concat())
    }

    fn user<'a>(&'a self, at: &'a SearchedIssuer) -> Subject<'a> {
        Subject { issuer: &at.issuer, tenant: at.tenant.as_deref(), value: self.value.expose() }
    }
}

/// Returns the identity providers of all revisions. A user's records outlast an `[[upstream]]`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListProviders {}

impl AdminRequest for ListProviders {
    type Reply = ProviderHistory;
    const ROUTE: Route = Route::get("/v1/providers");
    const PERMISSION: Permission = Permission::View;
}

async fn list_providers(
    (subjects, control): (Arc<SubjectService>, RegionControl),
    _: Authorized<ListProviders>,
) -> Result<ProviderHistory, AdminError> {
    let custodian = (subjects.custodian)()?;
    let periods = match control.revisions() {
        Ok(revisions) => revisions.provider_periods().await?,
        // A node without revisions has only ever had one configuration.
        Err(_) => {
            let providers = Some(Provider::of_policy(subjects.facade.load().policy()));
            vec![ProviderPeriod { revision: 1, until: None, providers }]
        }
    };
    let erased_before = custodian.erased_before().await.map_err(retention_error)?;
    Ok(ProviderHistory { periods, erased_before })
}

/// Searches this region's database, or lets another region search its own.
pub(crate) struct SubjectService {
    facade: ActiveFacade,
    custodian: CustodianSource,
    consensus: Arc<Consensus>,
    recorder: Recorder,
    /// Lets other regions use one search at a time.
    turn: Mutex<()>,
}

/// What the home region sends. It names no operator.
#[derive(Serialize, Deserialize)]
struct GuestRequest {
    pseudonym: String,
    query: SubjectQuery,
}

impl SubjectService {
    /// Creates the service, which answers other regions as long as it exists.
    pub(crate) fn new(
        facade: ActiveFacade,
        custodian: CustodianSource,
        consensus: Arc<Consensus>,
        recorder: Recorder,
    ) -> Arc<Self> {
        let service =
            Arc::new(Self { facade, custodian, consensus, recorder, turn: Mutex::new(()) });
        service.consensus.answer_subjects_with(Arc::<Self>::downgrade(&service));
        service
    }

    /// Carries out one step for an operator, and returns where the next one begins.
    async fn serve(
        &self,
        action: &RecordedAction,
        step: &SubjectStep,
        erases: bool,
    ) -> Result<(SubjectPage, Option<SubjectCursor>), AdminError> {
        let facade = self.facade.load();
        let custodian = (self.custodian)()?;
        let host = match &step.region {
            None => None,
            Some(host) => Some((host, self.host_number(action, host)?)),
        };
        let mut issuers: Vec<&SearchedIssuer> = step.issuers.iter().collect();
        if host.is_none() {
            // An issuer may have had a tenant in one revision and none in another. That changes the
            // pseudonyms at other regions, but not the name here.
            let mut seen = BTreeSet::new();
            issuers.retain(|searched| seen.insert(searched.issuer.clone()));
        }
        let first = step.after.unwrap_or_default();
        if usize::from(first.issuers) >= issuers.len() {
            return Err(AdminError::refused("`issuers` has no issuer that is left to search"));
        }
        let began = Instant::now();
        let mut cursor = first;
        let mut found = SubjectPage::default();
        while let Some(&issuer) = issuers.get(usize::from(cursor.issuers)) {
            let is_full =
                found.records.len() >= RECORDS_MAX || found.stored.len() >= CLAIM_SETS_MAX;
            // Each request makes at least one step, so that the search always advances.
            if cursor != first && (is_full || began.elapsed() >= STEP) {
                return Ok((found, Some(cursor)));
            }
            let user = step.user(issuer);
            let query = SubjectQuery {
                after: cursor.row,
                erases,
                wants_claims: !erases,
                ..SubjectQuery::default()
            };
            let page = match host {
                None => {
                    let name = PersonName::at_provider(user.issuer, user.value);
                    custodian.serve_subject(action, &name, &query).await.map_err(retention_error)
                }
                Some((host, number)) => {
                    let pseudonym = guest::pseudonym(facade.pairwise(), host, &user);
                    let request = GuestRequest { pseudonym, query };
                    self.ask(number, &request).await.map_err(AdminError::from)
                }
            };
            match page {
                Ok(page) => found.extend(page),
                Err(error) if cursor == first => return Err(error),
                // What is erased already must be counted. The next request meets the fault again.
                Err(_) => return Ok((found, Some(cursor))),
            }
            cursor.row = found.next.take();
            if cursor.row.is_none() {
                cursor.issuers = cursor.issuers.saturating_add(1);
            }
            // Another region may answer with the same cursor again and again.
            if cursor == first {
                return Err(AdminError::local("the region's search does not advance"));
            }
        }
        Ok((found, None))
    }

    /// Returns the number of another region that can have records of this region's users.
    fn host_number(
        &self,
        action: &RecordedAction,
        host: &RegionId,
    ) -> Result<RegionNumber, AdminError> {
        if *host == self.facade.load().policy().region {
            let text = "`region` names this node's own region: leave it out to search here";
            return Err(AdminError::refused(text));
        }
        // Only the second record names the region. A value that names no region could be a person's
        // id.
        let number = self.consensus.region_number(host)?;
        action.set_target(format!("in {host}"));
        if self.consensus.is_tiebreaker(number) {
            let text = format!("`{host}` is a tiebreaker, which has no records of users");
            return Err(AdminError::refused(text));
        }
        Ok(number)
    }

    /// Sends the request to the nodes of a region, in the order in which they answer a probe, until
    /// one succeeds.
    async fn ask(
        &self,
        host: RegionNumber,
        request: &GuestRequest,
    ) -> Result<SubjectPage, ControlError> {
        let nodes = self.consensus.region_nodes(host).into_iter();
        let probe = async |node| self.consensus.ask_summary(node, false).await.map(|_| node);
        let mut running: FuturesUnordered<_> = nodes.map(probe).collect();
        let mut fault = "none of its nodes answers".to_owned();
        while let Some(node) = running.next().await {
            let Some(node) = node else { continue };
            match self.consensus.ask_subject(node, json!(request).to_string().into()).await {
                Ok(answer) => return serde_json::from_slice(&answer).map_err(|_| other_release()),
                Err(error) => fault = sanitise(&error.to_string()),
            }
        }
        Err(ControlError::Local(fault))
    }
}

impl SubjectResponder for SubjectService {
    fn answer(&self, from: RegionNumber, request: Bytes) -> ActionFuture<'_, Bytes> {
        Box::pin(async move {
            let GuestRequest { pseudonym, query } =
                serde_json::from_slice(&request).map_err(|_| other_release())?;
            let _turn = self.turn.lock().await;
            let facade = self.facade.load();
            let home = facade.policy().region_numbers.iter().find(|(_, number)| **number == from);
            let unknown =
                || ControlError::Local("it does not know the region that asks".to_owned());
            let (home, _) = home.ok_or_else(unknown)?;
            // `home` comes from the authenticated sender and not from the request, so a region can
            // search only for its own users.
            let name = PersonName::of_guest(home, &pseudonym);
            let query = SubjectQuery { is_guest: true, ..query };
            let action = if query.erases { EraseSubject::ACTION } else { ReportSubject::ACTION };
            let query = &query;
            let search = |action| async move {
                let custodian = (self.custodian)()?;
                let mut page = custodian
                    .serve_subject(&action, &name, query)
                    .await
                    .map_err(retention_error)?;
                if let Some(terms) = custodian.settings.guests.get(home.as_str()) {
                    page.periods = page.periods.map(|own| terms.limit(own));
                }
                Ok::<_, AdminError>(page)
            };
            let operator = Operator::node(&format!("region:{home}"));
            let page = self.recorder.act(&operator, Intent::new(action, None), search).await;
            let page = page.map_err(|error| ControlError::Local(error.message))?;
            Ok(json!(page.for_home(query)).to_string().into())
        })
    }
}

/// Returns the error for a message that cannot be parsed. It omits the parser's error, which could
/// quote personal data.
fn other_release() -> ControlError {
    ControlError::Local(
        "the regions do not understand each other: compare their releases".to_owned(),
    )
}
