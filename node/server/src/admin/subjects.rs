//! Requests about one person: those of this region's operators, and those of the person's home region.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use exequatur_audit::{Action, PersonName, SearchCursor, SubjectPage, SubjectQuery};
use exequatur_cluster::consensus::{
    Consensus, SubjectResponder,
    control::{ActionFuture, ControlError},
};
use exequatur_control::RegionControl;
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_exchange::guest;
use exequatur_operator::{
    AdminError, AdminRequest, Api, Authorized, Intent, PersonalText, Recorded, RecordedAction,
    RecordedRequest, Recorder, Route, model::SubjectAnswer,
};
use exequatur_policy::{
    config::ArchiveContent,
    operator::{Operator, Permission},
    revision::{Provider, ProviderHistory, ProviderPeriod},
    subject::Subject,
    url::sanitise,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::parts::{AdminParts, CustodianSource, retention_error};
use crate::facade::ActiveFacade;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.subjects)).record(report_subject).record(erase_subject);
    api.with(|parts| (Arc::clone(&parts.subjects), parts.control.clone())).read(list_providers);
}

/// One step of a search for a user's data in one region. A step takes about a second, so that no request
/// lasts long, however large the logs are.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubjectStep {
    /// The issuer that the user belongs or belonged to.
    pub issuer: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The user's id at the provider. It is neither logged nor recorded, and stays in the region.
    pub value: PersonalText,
    /// The other region to search. Without it, the node's own.
    pub region: Option<RegionId>,
    /// `page.next` of the step before.
    pub after: Option<SearchCursor>,
    /// The regions to which the person's crossings are not erased yet, because their part has not ended.
    #[serde(default)]
    pub unfinished: BTreeSet<RegionId>,
}

/// Returns what one region has of a user of this region. Repeat it until `page.next` is `null`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReportSubject(pub SubjectStep);

impl AdminRequest for ReportSubject {
    type Reply = SubjectAnswer;
    const ROUTE: Route = Route::post("/v1/subjects/report");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for ReportSubject {
    const ACTION: Action = Action::ReportSubject;
    const EXAMPLE: &'static str = r#"{"issuer": "https://login.example", "value": "248289761001"}"#;
    const KEEPS_REPLY: bool = false;
}

async fn report_subject(
    subjects: Arc<SubjectService>,
    request: Recorded<ReportSubject>,
) -> Result<SubjectAnswer, AdminError> {
    let (ReportSubject(step), action) = request.into_parts();
    subjects.serve(&action, step, false).await
}

/// Erases what one region has of a user of this region, and returns it. Repeat it until `page.next` is
/// `null`. Erase in other regions first, because this region's records say where the user has been.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EraseSubject(pub SubjectStep);

impl AdminRequest for EraseSubject {
    type Reply = SubjectAnswer;
    const ROUTE: Route = Route::post("/v1/subjects/erase");
    const PERMISSION: Permission = Permission::Privacy;
}

impl RecordedRequest for EraseSubject {
    const ACTION: Action = Action::EraseSubject;
    const EXAMPLE: &'static str = r#"{"issuer": "https://login.example", "value": "248289761001"}"#;
    const KEEPS_REPLY: bool = false;
}

async fn erase_subject(
    subjects: Arc<SubjectService>,
    request: Recorded<EraseSubject>,
) -> Result<SubjectAnswer, AdminError> {
    let (EraseSubject(step), action) = request.into_parts();
    subjects.serve(&action, step, true).await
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

    /// Carries out one step for an operator.
    async fn serve(
        &self,
        action: &RecordedAction,
        step: SubjectStep,
        erases: bool,
    ) -> Result<SubjectAnswer, AdminError> {
        let facade = self.facade.load();
        let custodian = (self.custodian)()?;
        let SubjectStep { issuer, tenant, value, region, after, unfinished } = step;
        let query = SubjectQuery { after, erases, unfinished };
        let policy = facade.policy();
        // The issuer need not be in force: records outlast an `[[upstream]]`.
        let user = Subject { issuer: &issuer, tenant: tenant.as_deref(), value: value.expose() };
        let page = match region {
            None => {
                let name = PersonName::at_provider(user.issuer, user.value);
                custodian.serve_subject(action, &name, &query).await.map_err(retention_error)?
            }
            Some(host) if host == policy.region => {
                let text = "`region` names this node's own region: leave it out to search here";
                return Err(AdminError::refused(text));
            }
            Some(host) => {
                // Only the second record names the region. What is no region could be a person's id.
                let number = self.consensus.region_number(&host)?;
                action.set_target(format!("in {host}"));
                if self.consensus.is_tiebreaker(number) {
                    let text = format!("`{host}` is a tiebreaker, which has no records of users");
                    return Err(AdminError::refused(text));
                }
                let pseudonym = guest::pseudonym(facade.pairwise(), &host, &user);
                self.ask(number, &GuestRequest { pseudonym, query }).await?
            }
        };
        let archives = custodian.settings.archives.into_iter();
        let archives = archives.filter(|archive| archive.content == ArchiveContent::Records);
        Ok(SubjectAnswer {
            page,
            home: policy.region.clone(),
            regions: policy.region_issuers.keys().cloned().collect(),
            stand_ins: policy.stand_ins.clone(),
            archives: archives.map(|archive| archive.name).collect(),
            streams: custodian.settings.streams.into_iter().map(|stream| stream.name).collect(),
        })
    }

    /// Asks the nodes of a region in the order in which they show that they run.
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
            let name = PersonName::of_guest(home, &pseudonym);
            let action = if query.erases { EraseSubject::ACTION } else { ReportSubject::ACTION };
            let search = |action| async move {
                (self.custodian)()?
                    .serve_subject(&action, &name, &query)
                    .await
                    .map_err(retention_error)
            };
            let operator = Operator::node(&format!("region:{home}"));
            let page = self.recorder.act(&operator, Intent::new(action, None), search).await;
            let page = page.map_err(|error| ControlError::Local(error.message))?;
            Ok(json!(page.for_home()).to_string().into())
        })
    }
}

/// The error of the parser could quote personal data.
fn other_release() -> ControlError {
    ControlError::Local(
        "the regions do not understand each other: compare their releases".to_owned(),
    )
}
