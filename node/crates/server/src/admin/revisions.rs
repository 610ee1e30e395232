//! Requests about the revisions of the region's configuration.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Lane, REQUEST_BYTES_MAX, Recorded, RecordedRequest,
    Route,
    model::{
        ApplyOutcome, ApplyRequest, Plan, RevisionList, SecretUses, ShownCandidate, ShownRevision,
        Source,
    },
};
use exequatur_audit::Action;
use exequatur_control::{PlanBasis, RegionControl};
use exequatur_ledger::CutRow;
use exequatur_membership::LoadedConfig;
use exequatur_policy::{
    change::{AffectedData, Count},
    federation::FederationDocument,
    operator::Permission,
    revision::{Fingerprint, WeakeningConsent},
};
use exequatur_privacy::{CustodianSource, retention_error};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::parts::AdminParts;
use crate::facade::ActiveFacade;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(Planner::new).record(plan_revision);
    api.with(|parts| parts.control.clone())
        .record(apply_revision)
        .record(withdraw_candidate)
        .record(weaken_guarantees)
        .read(get_plan_basis)
        .read(list_revisions)
        .read(get_revision)
        .read(get_candidate)
        .read(get_secret_uses);
    api.with(|parts| parts.configured.clone()).read(get_federation_document);
}

/// Returns what a plan needs to know of the node. With it, the program of a viewer compares files itself: the
/// node compiles nothing for that role, because a small file can cost a lot of memory.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetPlanBasis {}

impl AdminRequest for GetPlanBasis {
    type Reply = PlanBasis;
    const ROUTE: Route = Route::get("/v1/revisions/plan-basis");
    const PERMISSION: Permission = Permission::View;
}

async fn get_plan_basis(
    control: RegionControl,
    _: Authorized<GetPlanBasis>,
) -> Result<PlanBasis, AdminError> {
    control.revisions()?.plan_basis().await
}

/// Returns what would change, and checks the source as a start would. The check opens the files and calls
/// the servers that the source names, so it is recorded.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRevision {
    /// The files, or the earlier revision.
    pub source: Source,
}

impl AdminRequest for PlanRevision {
    type Reply = Plan;
    const ROUTE: Route = Route::post("/v1/revisions/plan");
    const PERMISSION: Permission = Permission::Deploy;
    const BYTES_MAX: usize = REQUEST_BYTES_MAX;

    fn lane(&self) -> Lane {
        lane_of(&self.source)
    }
}

impl RecordedRequest for PlanRevision {
    const ACTION: Action = Action::Plan;
    const EXAMPLE: &'static str = r#"{"source": {"revision": 1}}"#;
    const KEEPS_REPLY: bool = false;

    fn audit_target(&self) -> Option<String> {
        Some(describe(&self.source))
    }
}

async fn plan_revision(
    planner: Planner,
    request: Recorded<PlanRevision>,
) -> Result<Plan, AdminError> {
    let (PlanRevision { source }, action) = request.into_parts();
    let mut plan = planner.control.revisions()?.check(&action, source).await?;
    planner.add_counts(&mut plan).await;
    Ok(plan)
}

/// Puts a revision in force on all machines of the region, or tries it. With an earlier revision as its
/// source, this is a rollback. A change of roles needs `admin`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ApplyRevision(pub ApplyRequest);

impl AdminRequest for ApplyRevision {
    type Reply = ApplyOutcome;
    const ROUTE: Route = Route::post("/v1/revisions/apply");
    const PERMISSION: Permission = Permission::Deploy;
    const BYTES_MAX: usize = REQUEST_BYTES_MAX;

    fn lane(&self) -> Lane {
        lane_of(&self.0.source)
    }
}

impl RecordedRequest for ApplyRevision {
    const ACTION: Action = Action::Apply;
    const EXAMPLE: &'static str =
        r#"{"source": {"revision": 1}, "reason": "the new rule refuses all logins"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(describe(&self.0.source))
    }

    fn reason(&self) -> Option<&str> {
        self.0.reason.as_deref()
    }
}

async fn apply_revision(
    control: RegionControl,
    request: Recorded<ApplyRevision>,
) -> Result<ApplyOutcome, AdminError> {
    let (ApplyRevision(request), action) = request.into_parts();
    control.apply(&action, request).await
}

/// A rollback ends an outage, so neither it nor its plan waits for other work.
const fn lane_of(source: &Source) -> Lane {
    match source {
        Source::Files { .. } => Lane::Ordinary,
        Source::Revision(_) => Lane::Urgent,
    }
}

/// Names a source in the first record of a request. The second one names the revision that it became.
fn describe(source: &Source) -> String {
    match source {
        Source::Files { content, .. } => {
            // Texts and a map with text keys always have a JSON form.
            format!(
                "content {}",
                Fingerprint::new(&serde_json::to_vec(content).unwrap_or_default())
            )
        }
        Source::Revision(Some(number)) => format!("rollback to revision {number}"),
        Source::Revision(None) => "rollback".to_owned(),
    }
}

/// Withdraws the candidate that is being tried. The reply is `null` if there is none.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WithdrawCandidate {
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
}

impl AdminRequest for WithdrawCandidate {
    type Reply = Option<ApplyOutcome>;
    const ROUTE: Route = Route::post("/v1/revisions/withdraw");
    const PERMISSION: Permission = Permission::Deploy;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for WithdrawCandidate {
    const ACTION: Action = Action::Apply;
    const EXAMPLE: &'static str = "{}";

    fn audit_target(&self) -> Option<String> {
        Some("withdrawal of the candidate".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

async fn withdraw_candidate(
    control: RegionControl,
    request: Recorded<WithdrawCandidate>,
) -> Result<Option<ApplyOutcome>, AdminError> {
    let (WithdrawCandidate { reason }, action) = request.into_parts();
    control.revisions()?.withdraw(&action, reason).await
}

/// Consents to a change that weakens guarantees in exactly these ways. The consent replaces an earlier one,
/// and ends with the next revision, or after 7 days. Over the network, another operator must apply the change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WeakenGuarantees {
    /// The member `revision` of the plan. The request is refused if another revision is in force.
    pub revision: u64,
    /// The member `weakens` of the plan: at least one sentence, each of them one line.
    pub weakenings: Vec<String>,
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: String,
}

impl AdminRequest for WeakenGuarantees {
    type Reply = WeakeningConsent;
    const ROUTE: Route = Route::post("/v1/revisions/weaken");
    const PERMISSION: Permission = Permission::Privacy;
    const BYTES_MAX: usize = 256 * 1024;

    fn check(&self) -> Result<(), AdminError> {
        // Readers of the audit log show the sentences on a terminal.
        let is_line = |text: &String| !text.is_empty() && !text.contains(char::is_control);
        if self.weakenings.is_empty() || !self.weakenings.iter().all(is_line) {
            let text = "`weakenings` must have at least one sentence, and each must be one line";
            return Err(AdminError::malformed(text));
        }
        Ok(())
    }
}

impl RecordedRequest for WeakenGuarantees {
    const ACTION: Action = Action::WeakenGuarantee;
    const EXAMPLE: &'static str = r#"{
        "revision": 1,
        "weakenings": ["us-east (US) is a new or changed destination"],
        "reason": "assessment 2027-14"
    }"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("change of revision {}", self.revision))
    }

    fn reason(&self) -> Option<&str> {
        Some(&self.reason)
    }
}

async fn weaken_guarantees(
    control: RegionControl,
    request: Recorded<WeakenGuarantees>,
) -> Result<WeakeningConsent, AdminError> {
    let (WeakenGuarantees { revision, weakenings, .. }, action) = request.into_parts();
    control.revisions()?.weaken(&action, revision, weakenings).await
}

/// Returns the revisions and candidates, the oldest first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListRevisions {}

impl AdminRequest for ListRevisions {
    type Reply = RevisionList;
    const ROUTE: Route = Route::get("/v1/revisions");
    const PERMISSION: Permission = Permission::View;
}

async fn list_revisions(
    control: RegionControl,
    _: Authorized<ListRevisions>,
) -> Result<RevisionList, AdminError> {
    control.revisions()?.history().await
}

/// Returns a revision with its files.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetRevision {
    /// The number. Without it, the revision in force.
    pub number: Option<u64>,
}

impl AdminRequest for GetRevision {
    type Reply = ShownRevision;
    const ROUTE: Route = Route::get("/v1/revisions/content");
    const PERMISSION: Permission = Permission::View;
}

async fn get_revision(
    control: RegionControl,
    request: Authorized<GetRevision>,
) -> Result<ShownRevision, AdminError> {
    control.revisions()?.show(request.number).await
}

/// Returns a candidate with its files.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetCandidate {
    /// The beginning of its id. Without it, the last candidate.
    pub id: Option<String>,
}

impl AdminRequest for GetCandidate {
    type Reply = ShownCandidate;
    const ROUTE: Route = Route::get("/v1/revisions/candidate");
    const PERMISSION: Permission = Permission::View;
}

async fn get_candidate(
    control: RegionControl,
    request: Authorized<GetCandidate>,
) -> Result<ShownCandidate, AdminError> {
    control.revisions()?.show_candidate(request.into_inner().id).await
}

/// Returns when each secret of a client was last used at any machine. The node makes every machine check
/// the revision in force to learn this, so it needs `deployer`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetSecretUses {
    /// The id of the client.
    pub client: String,
}

impl AdminRequest for GetSecretUses {
    type Reply = SecretUses;
    const ROUTE: Route = Route::get("/v1/clients/secret-uses");
    const PERMISSION: Permission = Permission::Deploy;
}

async fn get_secret_uses(
    control: RegionControl,
    request: Authorized<GetSecretUses>,
) -> Result<SecretUses, AdminError> {
    control.revisions()?.secret_uses(request.into_inner().client).await
}

/// Returns the federation document that the node applies.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetFederationDocument {}

impl AdminRequest for GetFederationDocument {
    type Reply = FederationDocument;
    const ROUTE: Route = Route::get("/v1/federation");
    const PERMISSION: Permission = Permission::View;
}

async fn get_federation_document(
    configured: watch::Receiver<Arc<LoadedConfig>>,
    _: Authorized<GetFederationDocument>,
) -> Result<FederationDocument, AdminError> {
    Ok(configured.borrow().compiled.federation.clone())
}

/// Adds to a plan the amounts of data that it would affect for good. Counting takes time, so the task that
/// follows revisions does not do it.
#[derive(Clone)]
struct Planner {
    control: RegionControl,
    custodian: CustodianSource,
    facade: ActiveFacade,
}

impl Planner {
    fn new(parts: &AdminParts) -> Self {
        Self {
            control: parts.control.clone(),
            custodian: Arc::clone(&parts.custodian),
            facade: parts.facade.clone(),
        }
    }

    async fn add_counts(&self, plan: &mut Plan) {
        if plan.irreversible.is_empty() {
            return;
        }
        let affected: Vec<_> = plan.irreversible.iter().map(|change| &change.data).collect();
        let stored = async { (self.custodian)()?.count(&affected).await.map_err(retention_error) };
        let stored = stored.await.unwrap_or_else(|error| {
            plan.warnings.push(format!("records and stored logins were not counted: {error}"));
            Vec::new()
        });
        let revocations = self.count_revocations();
        let mut stored = stored.into_iter();
        for change in &mut plan.irreversible {
            if matches!(change.data, AffectedData::Users { .. }) {
                change.counts.clone_from(&revocations);
            }
            change.counts.extend(stored.next().unwrap_or_default());
        }
    }

    /// Counts the revocations of the region's users. The ledger has only digests of them, which do not
    /// show the provider.
    fn count_revocations(&self) -> Vec<Count> {
        let facade = self.facade.load();
        let state = &facade.shared;
        let view = state.revocations.ledger().load();
        let now = state.clock.now();
        let is_blocked = |row: &CutRow| row.blocked_until > Some(now);
        let numbers = view.ledger.revocations(facade.policy().region_number).map(|owner| {
            [
                owner.subjects.iter().filter(|(_, row)| is_blocked(row)).count() as u64,
                owner.accounts.iter().filter(|(_, row)| is_blocked(row)).count() as u64,
                owner.ended_logins,
            ]
        });
        let count = |(what, number): (&str, u64)| Count {
            what: format!("{what}, of all providers"),
            number,
            is_complete: true,
        };
        let names = ["blocks of users", "disabled accounts", "logouts"];
        names.into_iter().zip(numbers.unwrap_or_default()).map(count).collect()
    }
}
