//! Requests that plan, begin and end drills, and that have their reports signed.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Cause, Done, Lane, Recorded, RecordedRequest, Route,
};
use exequatur_audit::Action;
use exequatur_consensus::consensus::{Consensus, StandInQuestion, control::ControlError};
use exequatur_core::{
    fixed::Digest,
    region::{RegionId, RegionNumber},
};
use exequatur_drill::DrillRecordsError;
use exequatur_evidence::reading::AuditLogs;
use exequatur_issuance::{audit::AuditLog, drills::Drills, keyring::thumbprint};
use exequatur_ledger::{
    Ledger,
    drill::{Drill, DrillPlan, ProbeCall},
};
use exequatur_policy::operator::Permission;
use exequatur_store::ProofError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{disclosures::check_not_halted, node_view::NodeView, parts::AdminParts};

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(&parts.view)).read(plan_drill).record(begin_drill);
    api.with(|parts| Arc::clone(&parts.drills)).record(end_drill);
    api.with(|parts| (Arc::clone(&parts.consensus), Arc::clone(&parts.drills)))
        .read(report_probe_call);
    api.with(|parts| (Arc::clone(&parts.consensus), parts.audit.clone())).record(attest_report);
    api.with(|parts| Arc::clone(&parts.logs)).read(get_drill_records);
}

/// Returns whether a drill could begin on this node now. It changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PlanDrill(pub DrillPlan);

impl AdminRequest for PlanDrill {
    type Reply = DrillReadiness;
    const ROUTE: Route = Route::post("/v1/drills/plan");
    const PERMISSION: Permission = Permission::View;

    fn check(&self) -> Result<(), AdminError> {
        check_plan(&self.0)
    }
}

/// Whether a drill could begin.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DrillReadiness {
    /// The reason why it could not, or `null` if it could.
    pub obstacle: Option<String>,
}

async fn plan_drill(
    view: Arc<NodeView>,
    request: Authorized<PlanDrill>,
) -> Result<DrillReadiness, AdminError> {
    let obstacle = view.obstacle(&request.0, false).await?;
    Ok(DrillReadiness { obstacle: obstacle.map(|obstacle| obstacle.to_string()) })
}

/// Begins a drill on this node. It ends by itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BeginDrill(pub DrillPlan);

impl AdminRequest for BeginDrill {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/drills/begin");
    const PERMISSION: Permission = Permission::Respond;

    fn check(&self) -> Result<(), AdminError> {
        check_plan(&self.0)
    }

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for BeginDrill {
    const ACTION: Action = Action::BeginDrill;
    const EXAMPLE: &'static str =
        r#"{"drill": "region_loss", "length": 60, "stand_in": "us-east"}"#;

    fn audit_target(&self) -> Option<String> {
        let DrillPlan { drill, length, stand_in, silent } = &self.0;
        let plan = format!("{drill} {} s", length.seconds());
        Some(match stand_in {
            None => plan,
            Some(other) if *silent => format!("{plan}, stand-in {other} (silent)"),
            Some(other) => format!("{plan}, stand-in {other}"),
        })
    }
}

async fn begin_drill(
    view: Arc<NodeView>,
    request: Recorded<BeginDrill>,
) -> Result<Done, AdminError> {
    let (BeginDrill(plan), action) = request.into_parts();
    if view.drills.current().is_some() {
        return Err(ControlError::DrillInProgress.into());
    }
    if let Some(obstacle) = view.obstacle(&plan, true).await? {
        return Err(ControlError::Obstacle(obstacle).into());
    }
    // The node stops a second after the beginning, so the other regions must know by then.
    if plan.drill == Drill::LeaderLoss {
        view.consensus.announce_drill(&plan).await?;
    }
    let leaves = plan.stand_in.is_some();
    let departure = view.drills.begin(plan, action.operator().name());
    let departure = departure.ok_or(ControlError::DrillInProgress)?;
    if leaves {
        departure.await.map_err(|_| AdminError::local("the node stops"))??;
    }
    Ok(Done {})
}

fn check_plan(DrillPlan { drill, length, stand_in, silent }: &DrillPlan) -> Result<(), AdminError> {
    let max = drill.length_max().seconds();
    if !(1..=max).contains(&length.seconds()) {
        let text = format_args!("a drill of this kind must last from 1 to {max} seconds");
        return Err(AdminError::malformed(text));
    }
    if stand_in.is_some() != (*drill == Drill::RegionLoss) {
        let text = "the loss of a region needs a stand-in, and no other drill has one";
        return Err(AdminError::malformed(text));
    }
    if *silent && *drill != Drill::RegionLoss {
        return Err(AdminError::malformed("only the loss of a region can be silent"));
    }
    Ok(())
}

/// Ends the drill of this node early.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EndDrill {}

impl AdminRequest for EndDrill {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/drills/end");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for EndDrill {
    const ACTION: Action = Action::EndDrill;
    const EXAMPLE: &'static str = "{}";
}

async fn end_drill(drills: Arc<Drills>, _: Recorded<EndDrill>) -> Result<Done, AdminError> {
    drills.end().ok_or(ControlError::NoDrill)?;
    Ok(Done {})
}

/// Adds the result of a call to the operator's service to the figures of the running drill. The audit log
/// gets the figures as a whole when the drill ends, and not each call.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReportProbeCall(pub ProbeCall);

impl AdminRequest for ReportProbeCall {
    type Reply = ProbeReceipt;
    const ROUTE: Route = Route::post("/v1/drills/probe-calls");
    const PERMISSION: Permission = Permission::Respond;
}

/// What became of the result of a call.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProbeReceipt {
    /// False once the drill has been recorded.
    pub is_counted: bool,
    /// The region whose key `kid` names: this region, or the stand-in with that failover key. It is `null`
    /// if the ledger has no such key for this region's issuer.
    pub key_owner: Option<String>,
    /// The drill's verdict from then on: `pass`, `fail`, `invalid` or `aborted`. It is `null` if the node
    /// has recorded none, as after its restart.
    pub verdict: Option<String>,
}

async fn report_probe_call(
    (consensus, drills): (Arc<Consensus>, Arc<Drills>),
    request: Authorized<ReportProbeCall>,
) -> Result<ProbeReceipt, AdminError> {
    let ReportProbeCall(call) = request.into_inner();
    let home = consensus.own().region;
    let owner = call.kid.as_deref().and_then(|kid| key_owner(&consensus.ledger(), home, kid));
    let is_counted = drills.add_probe_call(call, owner);
    let key_owner = owner.map(|region| consensus.region_name(region));
    Ok(ProbeReceipt { is_counted, key_owner, verdict: drills.verdict() })
}

/// Returns the region that has this key for the tokens of `home`. A failover key counts in any state:
/// a region that is silent in a drill does not learn that the key's window has begun.
fn key_owner(ledger: &Ledger, home: RegionNumber, kid: &str) -> Option<RegionNumber> {
    let kid = thumbprint(kid)?;
    let failover_key = ledger.failover_keys_of(home).find(|key| key.kid == kid);
    failover_key.map(|key| key.stand_in).or_else(|| ledger.key(home, kid).map(|_| home))
}

/// Returns what this node's audit log has of the drills of the last seven days, and no other records. The
/// search goes from the end of the log to its beginning, in steps.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetDrillRecords {
    /// `next` of the previous step.
    pub before: Option<u64>,
}

impl AdminRequest for GetDrillRecords {
    type Reply = DrillRecordPage;
    const ROUTE: Route = Route::get("/v1/drills/records");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }
}

/// One step of the search for drills.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DrillRecordPage {
    /// The commands that began drills, the figures of drills, and the starts of the node, newest first.
    pub records: Vec<Value>,
    /// Where the search continues, or `null` at its end.
    pub next: Option<u64>,
}

async fn get_drill_records(
    logs: Arc<AuditLogs>,
    request: Authorized<GetDrillRecords>,
) -> Result<DrillRecordPage, AdminError> {
    let found = logs.drill_records(request.before).await.map_err(|error| match error {
        DrillRecordsError::Halted => AdminError::new(Cause::AuditUnavailable, error),
        DrillRecordsError::Proof(ProofError::Store(_)) => AdminError::local(error),
        DrillRecordsError::Hidden { .. }
        | DrillRecordsError::Proof(ProofError::Mismatch { .. }) => AdminError::refused(
            format_args!("the node makes no report of a log that was changed: {error}"),
        ),
    })?;
    Ok(DrillRecordPage { records: found.records, next: found.next })
}

/// Lets another region record the digest of a drill's report, and returns the statement that it has signed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AttestReport {
    /// The region that signs.
    pub region: RegionId,
    /// The SHA-256 of the report.
    pub digest: Digest,
}

impl AdminRequest for AttestReport {
    type Reply = Attestation;
    const ROUTE: Route = Route::post("/v1/drills/attest");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Exclusive
    }
}

impl RecordedRequest for AttestReport {
    const ACTION: Action = Action::Attest;
    const EXAMPLE: &'static str = r#"{"region": "us-east", "digest": "0000000000000000000000000000000000000000000000000000000000000000"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("{} in {}", self.digest, self.region))
    }
}

/// Another region's statement about a digest.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Attestation {
    /// The statement as a JWS in compact form (RFC 7515, section 7.1).
    pub statement: String,
}

async fn attest_report(
    (consensus, audit): (Arc<Consensus>, AuditLog),
    request: Recorded<AttestReport>,
) -> Result<Attestation, AdminError> {
    check_not_halted(&audit)?;
    let region = consensus.region_number(&request.region)?;
    if region == consensus.own().region {
        let text = "a region does not vouch for its own report: name another region";
        return Err(AdminError::refused(text));
    }
    let question = StandInQuestion { begins: false, attest: Some(request.digest) };
    Ok(Attestation { statement: consensus.attested_by(region, question).await? })
}
