//! Implements the operator service's actions on the federation.

use std::{pin::Pin, sync::Arc};

use exequatur_cluster::consensus::{
    Consensus, ServedClient, StandInQuestion,
    control::{ActionFuture, Cluster, ClusterStatus, ControlError, RegionChange, ViewStatus},
};
use exequatur_core::{fixed::Digest, region::RegionId};
use exequatur_drill::DrilledRegion;
use exequatur_issuance::{audit::AuditLog, drills::Drills};
use exequatur_ledger::{LogEntry, membership::NodeId};
use exequatur_policy::{
    drill::{DrillPlan, Obstacle, Scene, StandInState},
    region_policy::RegionPolicy,
};
use exequatur_revocation::ViewAge;

use crate::facade::ActiveFacade;

/// The operators' access to consensus and the parts that depend on it.
pub(super) struct OperatorsView {
    pub(super) consensus: Arc<Consensus>,
    pub(super) view_age: Arc<ViewAge>,
    pub(super) audit: AuditLog,
    pub(super) drills: Arc<Drills>,
    /// The endpoints, with those for the users of other regions.
    pub(super) facade: ActiveFacade,
}

impl OperatorsView {
    /// Returns the reason why a drill may not begin now. If the drill `begins`, the stand-in drops
    /// the figures of earlier ones.
    async fn obstacle(
        &self,
        plan: &DrillPlan,
        begins: bool,
    ) -> Result<Option<Obstacle>, ControlError> {
        let obstacle = plan.drill.obstacle(&self.status().scene());
        let (None, Some(stand_in)) = (obstacle, &plan.stand_in) else { return Ok(obstacle) };
        if self.facade.load().out_of_service().is_some() {
            return Ok(Some(Obstacle::OutOfService));
        }
        if self.consensus.ledger().is_other_in_drill(self.consensus.own().region) {
            return Ok(Some(Obstacle::OtherDrill));
        }
        let stand_in = self.consensus.region_number(stand_in)?;
        let question = StandInQuestion { begins, attest: None };
        let state = match self.consensus.ask_region(stand_in, question).await {
            Ok(answer) => {
                StandInState::from_answer(answer.refusal.as_deref(), !answer.faults.is_empty())
            }
            Err(_) => StandInState::Silent,
        };
        Ok(state.obstacle())
    }
}

impl Cluster for OperatorsView {
    fn status(&self) -> ClusterStatus {
        let facade = self.facade.load();
        let view = ViewStatus::new(&facade.policy().freshness, &self.view_age.facts());
        let drill = self.drills.status();
        let mut status = ClusterStatus { view: Some(view), drill, ..self.consensus.status() };
        for other in facade.stand_ins() {
            let home = other.policy().region.as_str();
            let row = status.regions.iter_mut().find(|row| row.region == home);
            if let Some(row) = row {
                row.stand_in = Some(other.stand_in_status());
            }
            let faults = other.stand_in_faults();
            let named = faults.iter().map(|fault| format!("as a stand-in for `{home}`: {fault}"));
            status.warnings.extend(named);
        }
        status
    }

    fn checked_status(&self) -> Pin<Box<dyn Future<Output = ClusterStatus> + Send + '_>> {
        Box::pin(async move {
            match self.consensus.check_members().await {
                Some(check) => self.status().with_check(&check),
                None => self.status(),
            }
        })
    }

    fn remove(&self, node: NodeId) -> ActionFuture<'_, ()> {
        Box::pin(self.consensus.remove(node))
    }

    fn transfer_leader(&self, to: Option<NodeId>) -> ActionFuture<'_, ()> {
        Box::pin(self.consensus.hand_over(to))
    }

    fn drain(&self) -> ActionFuture<'_, ()> {
        Box::pin(self.consensus.drain())
    }

    fn snapshot(&self) -> ActionFuture<'_, ()> {
        Box::pin(self.consensus.snapshot())
    }

    fn raise_level(&self, level: u16) -> ActionFuture<'_, ()> {
        Box::pin(self.consensus.raise_level(level))
    }

    fn set_region(&self, change: RegionChange) -> ActionFuture<'_, ()> {
        Box::pin(async move { self.consensus.set_region(&change).await })
    }

    fn new_origin(&self) -> ActionFuture<'_, ()> {
        Box::pin(async move {
            match self.audit.accept_losses().await {
                Ok(true) => Ok(()),
                Ok(false) => Err(ControlError::NotHalted),
                Err(trouble) => Err(ControlError::Local(trouble.to_string())),
            }
        })
    }

    fn attest_in(&self, region: RegionId, digest: Digest) -> ActionFuture<'_, String> {
        Box::pin(async move {
            let region = self.consensus.region_number(&region)?;
            let question = StandInQuestion { begins: false, attest: Some(digest) };
            self.consensus.attested_by(region, question).await
        })
    }

    fn plan_drill(&self, plan: DrillPlan) -> ActionFuture<'_, Option<Obstacle>> {
        Box::pin(async move { self.obstacle(&plan, false).await })
    }

    fn begin_drill(&self, plan: DrillPlan, operator: &str) -> ActionFuture<'_, ()> {
        let operator = operator.to_owned();
        Box::pin(async move {
            if self.drills.current().is_some() {
                return Err(ControlError::DrillInProgress);
            }
            if let Some(obstacle) = self.obstacle(&plan, true).await? {
                return Err(ControlError::Obstacle(obstacle));
            }
            let leaves = plan.stand_in.is_some();
            let departure = self.drills.begin(plan, &operator);
            let departure = departure.ok_or(ControlError::DrillInProgress)?;
            if !leaves {
                return Ok(());
            }
            let stopped = |_| Err(ControlError::Local("the node stops".to_owned()));
            departure.await.unwrap_or_else(stopped)
        })
    }

    fn end_drill(&self) -> ActionFuture<'_, ()> {
        Box::pin(async move { self.drills.end().map(drop).ok_or(ControlError::NoDrill) })
    }

    fn acknowledge_loss(&self, node: NodeId) -> ActionFuture<'_, ()> {
        let known = self.consensus.acknowledge_loss(node);
        Box::pin(async move { if known { Ok(()) } else { Err(ControlError::NoLoss(node)) } })
    }

    fn entry(&self, index: Option<u64>) -> ActionFuture<'_, LogEntry> {
        Box::pin(self.consensus.entry(index))
    }
}

impl DrilledRegion for OperatorsView {
    fn policy(&self) -> Arc<RegionPolicy> {
        self.facade.load().shared_policy()
    }

    fn scene(&self) -> Scene {
        self.status().scene()
    }

    fn served_clients(&self) -> Vec<ServedClient> {
        self.facade.load().answer_home(false).clients
    }

    fn forget_served(&self) {
        self.facade.load().forget_served();
    }
}
