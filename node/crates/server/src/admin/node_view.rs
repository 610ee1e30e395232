//! What one node knows of its federation, for operators, the status page and drills.

use std::sync::Arc;

use exequatur_consensus::consensus::{
    Consensus, StandInQuestion,
    control::{ClusterStatus, ControlError, ViewStatus},
};
use exequatur_drill::DrilledRegion;
use exequatur_issuance::drills::Drills;
use exequatur_ledger::drill::{DrillPlan, Obstacle, Scene, Setting, StandInState};
use exequatur_policy::region_policy::RegionPolicy;
use exequatur_revocation::ViewAge;

use crate::facade::ActiveFacade;

/// Combines the status of consensus with the node's view of revocations, its drills and its service
/// as a stand-in.
pub(crate) struct NodeView {
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) view_age: Arc<ViewAge>,
    pub(crate) drills: Arc<Drills>,
    /// The endpoints, with those for the users of other regions.
    pub(crate) facade: ActiveFacade,
}

impl NodeView {
    /// Returns the reason why a drill may not begin now. If the drill `begins`, the stand-in drops
    /// the figures of earlier ones.
    pub(super) async fn obstacle(
        &self,
        plan: &DrillPlan,
        begins: bool,
    ) -> Result<Option<Obstacle>, ControlError> {
        let obstacle = plan.drill.obstacle(&self.status().scene());
        let obstacle = obstacle.or_else(|| plan.obstacle(&self.setting()));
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

    /// Returns the status that this node knows, without asking other nodes.
    pub(crate) fn status(&self) -> ClusterStatus {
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

    /// Returns the status after the leader has checked the voters, which may take seconds.
    pub(crate) async fn checked_status(&self) -> ClusterStatus {
        match self.consensus.check_members().await {
            Some(check) => self.status().with_check(&check),
            None => self.status(),
        }
    }
}

impl DrilledRegion for NodeView {
    fn policy(&self) -> Arc<RegionPolicy> {
        self.facade.load().shared_policy()
    }

    fn scene(&self) -> Scene {
        self.status().scene()
    }

    fn setting(&self) -> Setting {
        let own = self.consensus.own().region;
        let ledger = self.consensus.ledger();
        // Automatic failover needs a region that asks and one that confirms.
        let mut others =
            ledger.regions().filter(|(region, _)| *region != own && ledger.is_active(*region));
        let has_two_others = others.nth(1).is_some();
        Setting {
            // The stand-in's readiness says whether these voters run.
            has_quorum_without: self.consensus.has_quorum_without(own, |_| true),
            stands_in: ledger.regions().any(|(_, row)| !row.serves() && row.stand_in == Some(own)),
            machines: ledger.members().filter(|(_, row)| row.region == own).count(),
            failover_after: ledger.failover_after(own).filter(|_| has_two_others),
        }
    }

    fn forget_served(&self) {
        self.facade.load().forget_served();
    }
}
