//! Answers operators' requests about the region's configuration and the state of the federation.

use std::sync::Arc;

use exequatur_cluster::consensus::control::{ActionFuture, ControlError};
use exequatur_core::time::UnixTime;
use exequatur_ledger::{CutRow, Ledger};
use exequatur_operator::{
    ManageRequest, Manager,
    manage::{Block, Blocks, Overview, Probe},
};
use exequatur_policy::{operator::Operator, region_policy::RegionPolicy};
use serde_json::{Value, json};

use super::{background_tasks::TaskParts, overview::FederationWatch, revisions::RevisionsHandle};

/// Answers what needs no database itself, and passes the rest to the task that follows revisions.
pub(super) struct NodeManager {
    pub(super) serving: TaskParts,
    pub(super) federation: Arc<FederationWatch>,
    pub(super) revisions: Option<RevisionsHandle>,
}

impl Manager for NodeManager {
    fn answer<'a>(
        &'a self,
        operator: &'a Operator,
        request: ManageRequest,
    ) -> ActionFuture<'a, Value> {
        let TaskParts { active, health, drills, .. } = &self.serving;
        Box::pin(async move {
            Ok(match request {
                ManageRequest::Blocks => json!(self.blocks()),
                ManageRequest::DrillCall(call) => json!(drills.add_probe_call(call)),
                ManageRequest::Federation => {
                    json!(active.settings.configured.borrow().federation_text)
                }
                ManageRequest::Overview => json!(Overview {
                    regions: self.federation.regions().await,
                    faults: health.faults(),
                    configuration: self.revisions.as_ref().map(RevisionsHandle::overview),
                }),
                ManageRequest::Probe => json!(Probe {
                    ready: health.readiness().ready,
                    restart_reason: health.restart_reason().map(str::to_owned),
                    faults: health.faults(),
                }),
                ManageRequest::Apply(_)
                | ManageRequest::History
                | ManageRequest::Plan(_)
                | ManageRequest::SecretUses(_)
                | ManageRequest::Show(_)
                | ManageRequest::Withdraw(_) => {
                    let fixed = "this node is part of another program, and has no revisions";
                    let fixed = || ControlError::Configuration(fixed.to_owned());
                    self.revisions.as_ref().ok_or_else(fixed)?.ask(operator.name(), request).await?
                }
            })
        })
    }
}

impl NodeManager {
    fn blocks(&self) -> Blocks {
        let TaskParts { active, state, .. } = &self.serving;
        let (facade, view) = (active.facade.load(), state.revocations.ledger().load());
        let served = std::iter::once(&facade).chain(facade.stand_ins());
        let blocks = served.flat_map(|it| blocks(&view.ledger, it.policy(), state.clock.now()));
        Blocks { blocks: blocks.collect(), pending: self.federation.summary().pending_revocations }
    }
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
    let transfers = owner.rules.iter().filter_map(|(number, row)| {
        let rule = || policy.transfers.values().find(|rule| rule.number() == *number);
        block("transfer", row, &|| rule().map(|rule| rule.id.clone()))
    });
    let subjects = owner.subjects.iter().filter_map(|(_, row)| block("subject", row, &|| None));
    clients.chain(transfers).chain(subjects).collect()
}
