//! Requests about what the region agrees on with others: borders, stand-ins, and who belongs to the
//! federation.

use std::sync::Arc;

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Done, Recorded, RecordedRequest, Route,
    model::{Decision, OpenAgreement},
};
use exequatur_audit::Action;
use exequatur_control::AgreementKeeper;
use exequatur_core::region::RegionId;
use exequatur_policy::{
    agreement::{InvitedRegion, OnwardTransfer, Proposal},
    operator::Permission,
};
use exequatur_verify::jose::base64url;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parts::AdminParts;

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| Arc::clone(parts.control.agreements()))
        .read(list_agreements)
        .read(list_onward_transfers)
        .record(decide)
        .record(invite_region)
        .record(withdraw_invite)
        .read(get_join_proposal)
        .read(get_removal_proposal);
}

/// Returns what is not settled with other regions.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListAgreements {}

impl AdminRequest for ListAgreements {
    type Reply = Vec<OpenAgreement>;
    const ROUTE: Route = Route::get("/v1/agreements");
    const PERMISSION: Permission = Permission::View;
}

async fn list_agreements(
    agreements: Arc<AgreementKeeper>,
    _: Authorized<ListAgreements>,
) -> Result<Vec<OpenAgreement>, AdminError> {
    Ok(agreements.open_agreements().await)
}

/// Returns what other regions do with records of this one's users, and this one with those of theirs.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListOnwardTransfers {}

impl AdminRequest for ListOnwardTransfers {
    type Reply = Vec<OnwardTransfer>;
    const ROUTE: Route = Route::get("/v1/agreements/onward-transfers");
    const PERMISSION: Permission = Permission::View;
}

async fn list_onward_transfers(
    agreements: Arc<AgreementKeeper>,
    _: Authorized<ListOnwardTransfers>,
) -> Result<Vec<OnwardTransfer>, AdminError> {
    agreements.onward_transfers()
}

/// Approves or rejects a proposal.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecideProposal(pub Decision);

impl AdminRequest for DecideProposal {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/agreements/decide");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for DecideProposal {
    const ACTION: Action = Action::Approve;
    const EXAMPLE: &'static str = r#"{"region": "us-east", "id": "0000000000000000000000000000000000000000000000000000000000000000", "approves": true}"#;

    fn audit_target(&self) -> Option<String> {
        let Decision { region, id, approves, .. } = &self.0;
        Some(format!("{} of {id} with {region}", if *approves { "approval" } else { "rejection" }))
    }
}

async fn decide(
    agreements: Arc<AgreementKeeper>,
    request: Recorded<DecideProposal>,
) -> Result<Done, AdminError> {
    agreements.decide(request.action(), &request.0).await?;
    Ok(Done {})
}

/// Invites a region to the federation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct InviteRegion(pub InvitedRegion);

impl AdminRequest for InviteRegion {
    type Reply = Invite;
    const ROUTE: Route = Route::post("/v1/invites");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for InviteRegion {
    const ACTION: Action = Action::Approve;
    const EXAMPLE: &'static str = r#"{"name": "ap-south", "jurisdiction": "IN", "issuer": "https://in.auth.example", "users": "in"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("invite for {}", self.0.name))
    }
}

/// An invite for the new region's operator.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Invite {
    /// The signed invite in base64url.
    pub frame: String,
}

async fn invite_region(
    agreements: Arc<AgreementKeeper>,
    request: Recorded<InviteRegion>,
) -> Result<Invite, AdminError> {
    let invite = agreements.invite(request.action(), &request.0).await?;
    Ok(Invite { frame: base64url(&invite.seal()) })
}

/// Ends the invite for a region, with the requests that were made with it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WithdrawInvite {
    /// The region.
    pub region: RegionId,
}

impl AdminRequest for WithdrawInvite {
    type Reply = Done;
    const ROUTE: Route = Route::post("/v1/invites/withdraw");
    const PERMISSION: Permission = Permission::Administer;
}

impl RecordedRequest for WithdrawInvite {
    const ACTION: Action = Action::Approve;
    const EXAMPLE: &'static str = r#"{"region": "ap-south"}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("end of the invite for {}", self.region))
    }
}

async fn withdraw_invite(
    agreements: Arc<AgreementKeeper>,
    request: Recorded<WithdrawInvite>,
) -> Result<Done, AdminError> {
    agreements.withdraw_invite(request.action(), &request.region).await?;
    Ok(Done {})
}

/// Returns an invited region's request to join, as a proposal to decide about.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetJoinProposal {
    /// The region.
    pub region: RegionId,
    /// The fingerprint that the new region's `init` or `recover` has printed.
    pub fingerprint: String,
    /// Whether the words are those of an admission that renews no border and no stand-in.
    #[serde(default)]
    pub without_renewal: bool,
}

impl AdminRequest for GetJoinProposal {
    type Reply = Proposal;
    const ROUTE: Route = Route::get("/v1/agreements/join");
    const PERMISSION: Permission = Permission::Administer;
}

async fn get_join_proposal(
    agreements: Arc<AgreementKeeper>,
    request: Authorized<GetJoinProposal>,
) -> Result<Proposal, AdminError> {
    agreements.request(&request.region, &request.fingerprint, request.without_renewal).await
}

/// Returns the proposal that a region leaves the federation, to decide about.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetRemovalProposal {
    /// The region.
    pub region: RegionId,
}

impl AdminRequest for GetRemovalProposal {
    type Reply = Proposal;
    const ROUTE: Route = Route::get("/v1/agreements/removal");
    const PERMISSION: Permission = Permission::Administer;
}

async fn get_removal_proposal(
    agreements: Arc<AgreementKeeper>,
    request: Authorized<GetRemovalProposal>,
) -> Result<Proposal, AdminError> {
    agreements.removal(&request.region)
}
