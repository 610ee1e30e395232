//! Requests that revoke, block, and lift a block.
//!
//! A revocation takes access away, so it waits neither for other requests nor for the database. Its first
//! record names only the kind of its target, because a mistaken argument could be a person's id. The record
//! `operator_revoked` has the name, once the region has recognised it.

use std::{sync::Arc, time::Duration};

use exequatur_admin_api::{
    AdminError, AdminRequest, Api, Authorized, Cause, Durability, Lane, PersonalText, Recorded,
    RecordedRequest, Route,
    model::{Block, Blocks},
};
use exequatur_audit::Action;
use exequatur_core::{
    region::RegionId,
    time::{Ttl, UnixTime},
};
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget, RevokedParty};
use exequatur_ledger::{CutRow, KeyThumbprint, Ledger};
use exequatur_policy::{operator::Permission, region_policy::RegionPolicy};
use exequatur_verify::{jose::TOKEN_BYTES_MAX, status_list::ListId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ids, parts::AdminParts, revoker::Revoker};
use crate::facade::ActiveFacade;

pub use crate::facade::{RequestedRevocation, RevocationEffect, RevocationReceipt};

pub(super) fn routes(api: &mut Api<AdminParts>) {
    api.with(|parts| parts.revoker.clone())
        .record(revoke::<RevokeToken>)
        .record(revoke::<RevokeSession>)
        .record(revoke::<RevokeSubject>)
        .record(revoke::<RevokeClient>)
        .record(revoke::<RevokeStatusList>)
        .record(revoke::<SuspendBorder>)
        .record(revoke::<LiftBlock>)
        .record(revoke::<RevokeKey>)
        .record(revoke_region);
    api.with(|parts| (parts.facade.clone(), Arc::clone(&parts.pending_revocations)))
        .read(list_blocks);
}

/// A request that revokes something or lifts a block. All of them have one handler.
pub trait RevocationRequest: RecordedRequest<Reply = RevocationReceipt> + Sync {
    /// Returns what the request asks for.
    fn revocation(&self) -> RequestedRevocation<'_>;
}

async fn revoke<R: RevocationRequest>(
    revoker: Revoker,
    request: Recorded<R>,
) -> Result<RevocationReceipt, AdminError> {
    let revocation = request.revocation();
    // A lift names the id as the block did, and fails by itself if that matches nothing.
    if revocation.measure != RevocationMode::Lift {
        let facade = revoker.facade.load();
        ids::check_target(facade.for_home(revocation.home)?.policy(), revocation.target)?;
    }
    revoker.revoke(request.action(), &revocation, request.reason()).await
}

/// Revokes one token of the region.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeToken {
    /// The token.
    pub token: PersonalText,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for RevokeToken {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/token");
    const PERMISSION: Permission = Permission::Respond;
    const BYTES_MAX: usize = 2 * TOKEN_BYTES_MAX;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeToken {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"token": "2YotnFZFEjr1zCsicMWpAA"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("token".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeToken {
    fn revocation(&self) -> RequestedRevocation<'_> {
        RequestedRevocation::cutoff(RevocationTarget::TokenText(self.token.expose()))
    }
}

/// Revokes the tokens of a login session at an identity provider.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeSession {
    /// The name of the `[[provider]]`.
    pub provider: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The session's id at the provider.
    pub value: PersonalText,
    /// The home region, if this region stands in for it.
    pub home: Option<String>,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for RevokeSession {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/session");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeSession {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str =
        r#"{"provider": "global", "value": "08a5019c-17e1-4977-8f42-65a12843ea02"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("session".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeSession {
    fn revocation(&self) -> RequestedRevocation<'_> {
        let party = RevokedParty {
            provider: &self.provider,
            tenant: self.tenant.as_deref(),
            value: self.value.expose(),
            service: false,
        };
        let target = RevocationTarget::Session(party);
        RequestedRevocation { target, measure: RevocationMode::Cutoff, home: self.home.as_deref() }
    }
}

/// Revokes the logins and tokens of a user or service in all regions, and may block new ones.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeSubject {
    /// The name of the `[[provider]]`.
    pub provider: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The id at the provider. Other regions get only a digest of it.
    pub value: PersonalText,
    /// True if the id is that of a service.
    #[serde(default)]
    pub service: bool,
    /// The number of seconds for which no new token is issued either, at most 400 days.
    pub block: Option<Ttl>,
    /// The home region, if this region stands in for it.
    pub home: Option<String>,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for RevokeSubject {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/subject");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeSubject {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str =
        r#"{"provider": "global", "value": "248289761001", "block": 3600}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("subject".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeSubject {
    fn revocation(&self) -> RequestedRevocation<'_> {
        let party = RevokedParty {
            provider: &self.provider,
            tenant: self.tenant.as_deref(),
            value: self.value.expose(),
            service: self.service,
        };
        let target = RevocationTarget::Subject(party);
        RequestedRevocation { target, measure: measure(self.block), home: self.home.as_deref() }
    }
}

/// Revokes the tokens of a client, and may block new ones.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeClient {
    /// The id of the client.
    pub client: String,
    /// The number of seconds for which no new token is issued either, at most 400 days.
    pub block: Option<Ttl>,
    /// The home region, if this region stands in for it.
    pub home: Option<String>,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for RevokeClient {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/client");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeClient {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"client": "orders-gateway"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("client".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeClient {
    fn revocation(&self) -> RequestedRevocation<'_> {
        let target = RevocationTarget::Client(&self.client);
        RequestedRevocation { target, measure: measure(self.block), home: self.home.as_deref() }
    }
}

pub(super) fn measure(block: Option<Ttl>) -> RevocationMode {
    block.map_or(RevocationMode::Cutoff, RevocationMode::Block)
}

/// Revokes every token of a status list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeStatusList {
    /// The id at the end of the list's URI.
    pub list: ListId,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for RevokeStatusList {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/status-list");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeStatusList {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"list": "0123456789abcdef"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("list".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeStatusList {
    fn revocation(&self) -> RequestedRevocation<'_> {
        RequestedRevocation::cutoff(RevocationTarget::List(self.list))
    }
}

/// Suspends a border, and revokes what was issued under it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspendBorder {
    /// The `id` of the `[[border]]`.
    pub rule: String,
    /// The number of seconds, at most 400 days.
    pub block: Ttl,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for SuspendBorder {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/border");
    const PERMISSION: Permission = Permission::Respond;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for SuspendBorder {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"rule": "orders-to-us", "block": 3600}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        Some("rule".to_owned())
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for SuspendBorder {
    fn revocation(&self) -> RequestedRevocation<'_> {
        let target = RevocationTarget::Rule(&self.rule);
        RequestedRevocation { target, measure: RevocationMode::Block(self.block), home: None }
    }
}

/// Lifts a block or a suspension. This gives access back, so it needs `admin` and the database.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LiftBlock {
    /// What is blocked.
    pub target: BlockTarget,
    /// The home region, if this region stands in for it.
    pub home: Option<String>,
    /// The reason, as one line of at most 200 characters. No erasure reaches it, so name no person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl AdminRequest for LiftBlock {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/lift");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for LiftBlock {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str =
        r#"{"target": {"subject": {"provider": "global", "value": "248289761001"}}}"#;

    fn audit_target(&self) -> Option<String> {
        Some(format!("lift {}", self.revocation().target.kind()))
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for LiftBlock {
    fn revocation(&self) -> RequestedRevocation<'_> {
        let target = match &self.target {
            BlockTarget::Account(user) => RevocationTarget::Enabled(user.party(), Duration::ZERO),
            BlockTarget::Client(id) => RevocationTarget::Client(id),
            BlockTarget::Subject(user) => RevocationTarget::Subject(user.party()),
            BlockTarget::Border(rule) => RevocationTarget::Rule(rule),
        };
        RequestedRevocation { target, measure: RevocationMode::Lift, home: self.home.as_deref() }
    }
}

/// Something that is blocked.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BlockTarget {
    /// A user whose account the provider has disabled.
    Account(BlockedSubject),
    /// A client, by its id.
    Client(String),
    /// A user or service that an operator has blocked.
    Subject(BlockedSubject),
    /// A border, by its `id`.
    Border(String),
}

/// A user or service of an identity provider.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BlockedSubject {
    /// The name of the `[[provider]]`.
    pub provider: String,
    /// The provider's tenant, if it has several.
    pub tenant: Option<String>,
    /// The id at the provider.
    pub value: PersonalText,
    /// True if the id is that of a service.
    #[serde(default)]
    pub service: bool,
}

impl BlockedSubject {
    pub(super) fn party(&self) -> RevokedParty<'_> {
        RevokedParty {
            provider: &self.provider,
            tenant: self.tenant.as_deref(),
            value: self.value.expose(),
            service: self.service,
        }
    }
}

/// Revokes a key, which its region then replaces. A key of another region needs the same request in a
/// second region, and gets the cause `pending` until then.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeKey {
    /// The region that the key belongs to.
    pub region: RegionId,
    /// The key's thumbprint (RFC 7638).
    pub kid: KeyThumbprint,
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
}

impl AdminRequest for RevokeKey {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/key");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeKey {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"region": "us-east", "kid": "0000000000000000000000000000000000000000000000000000000000000000", "reason": "backup lost"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        self.revocation().target.public_name()
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeKey {
    fn revocation(&self) -> RequestedRevocation<'_> {
        RequestedRevocation::cutoff(RevocationTarget::Key(self.region.as_str(), self.kid))
    }
}

/// Revokes everything that a region has issued. Another region than the node's needs the same request in a
/// second region, and gets the cause `pending` until then.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeRegion {
    /// The region.
    pub region: RegionId,
    /// The reason, as one line of at most 200 characters. Only this region's audit log gets it.
    pub reason: Option<String>,
    /// Whether a stand-in that serves the region's users stops too. By default it goes on with its copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub end_stand_in: bool,
}

impl AdminRequest for RevokeRegion {
    type Reply = RevocationReceipt;
    const ROUTE: Route = Route::post("/v1/revocations/region");
    const PERMISSION: Permission = Permission::Administer;

    fn lane(&self) -> Lane {
        Lane::Urgent
    }
}

impl RecordedRequest for RevokeRegion {
    const ACTION: Action = Action::Revoke;
    const EXAMPLE: &'static str = r#"{"region": "ap-south", "reason": "HSM stolen"}"#;
    const DURABILITY: Durability = Durability::Deferrable;

    fn audit_target(&self) -> Option<String> {
        let stand_in = if self.end_stand_in { ", and the service of its stand-in" } else { "" };
        Some(format!("{}{stand_in}", self.region))
    }

    fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }
}

impl RevocationRequest for RevokeRegion {
    fn revocation(&self) -> RequestedRevocation<'_> {
        RequestedRevocation::cutoff(RevocationTarget::Region(self.region.as_str()))
    }
}

async fn revoke_region(
    revoker: Revoker,
    request: Recorded<RevokeRegion>,
) -> Result<RevocationReceipt, AdminError> {
    let revoked = revoker.revoke(request.action(), &request.revocation(), request.reason()).await;
    // Both commands need a second region, so the first region proposes both.
    if request.end_stand_in && !revoked.as_ref().is_err_and(|error| error.cause != Cause::Pending) {
        let consensus = &revoker.consensus;
        consensus.end_stand_in(consensus.region_number(&request.region)?).await?;
    }
    revoked
}

/// Returns the blocks and suspensions that are in force.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListBlocks {}

impl AdminRequest for ListBlocks {
    type Reply = Blocks;
    const ROUTE: Route = Route::get("/v1/revocations/blocks");
    const PERMISSION: Permission = Permission::View;
}

async fn list_blocks(
    (facade, pending): (ActiveFacade, Arc<dyn Fn() -> u64 + Send + Sync>),
    _: Authorized<ListBlocks>,
) -> Result<Blocks, AdminError> {
    let facade = facade.load();
    let view = facade.shared.revocations.ledger().load();
    let now = facade.shared.clock.now();
    let policies = std::iter::once(&facade).chain(facade.stand_ins()).map(|region| region.policy());
    let disabled = policies.clone().filter_map(|policy| {
        let accounts = view.ledger.revocations(policy.region_number)?.accounts.iter();
        let count = accounts.filter(|(_, row)| row.blocked_until > Some(now)).count() as u64;
        (count > 0).then(|| (policy.region.to_string(), count))
    });
    Ok(Blocks {
        disabled_accounts: disabled.collect(),
        blocks: policies.flat_map(|policy| blocks(&view.ledger, policy, now)).collect(),
        pending: pending(),
    })
}

/// Returns the blocks that a ledger has of a region.
fn blocks(ledger: &Ledger, policy: &RegionPolicy, now: UnixTime) -> Vec<Block> {
    let Some(owner) = ledger.revocations(policy.region_number) else { return Vec::new() };
    let block = |kind: &str, row: &CutRow, name: &dyn Fn() -> Option<String>| {
        let until = row.blocked_until.filter(|until| *until > now)?;
        Some(Block {
            region: policy.region.to_string(),
            kind: kind.to_owned(),
            name: name(),
            until,
        })
    };
    let clients = owner.clients.iter().filter_map(|(number, row)| {
        let id = || policy.clients.keys().find(|id| id.number() == *number);
        block("client", row, &|| id().map(ToString::to_string))
    });
    let borders = owner.rules.iter().filter_map(|(number, row)| {
        let rule = || policy.borders.values().find(|rule| rule.number() == *number);
        block("border", row, &|| rule().map(|rule| rule.id.clone()))
    });
    let subjects = owner.subjects.iter().filter_map(|(_, row)| block("subject", row, &|| None));
    clients.chain(borders).chain(subjects).collect()
}
