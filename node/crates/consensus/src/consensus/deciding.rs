//! Lets operators choose which of two regions decides: before the third one leaves, and later.
//!
//! The deciding region has all votes. The other one cannot change the ledger without it, and so cannot
//! stand in for it. By themselves, the votes would go to the region that happens to lead.

use std::time::Duration;

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::membership::{
    NodeId,
    voters::{MoveFault, deciding_region, last_two, moved},
};
use exequatur_platform::clock::within;
use tokio::time::sleep;

use super::{Consensus, control::ControlError, handle::LEADER_LOOK};

impl Consensus {
    /// If the removal of a node leaves two regions, lets the one that is to decide lead: the leader then
    /// gives all votes to its own region.
    pub(super) async fn prepare_last_two(
        &self,
        leaving: NodeId,
        deciding: Option<&RegionId>,
    ) -> Result<(), ControlError> {
        let members = self.ledger().members().map(|(node, row)| (node, row.region)).collect();
        let named = deciding.map(|name| self.region_number(name)).transpose()?;
        let Some(two) = last_two(&members, leaving) else {
            let text = format!(
                "nothing was done: node {leaving} is not the last one of a third region, so no region \
                 gets all votes by its removal. Leave out --deciding"
            );
            return if named.is_some() { Err(ControlError::VoterRules(text)) } else { Ok(()) };
        };
        // A tiebreaker has no users that would gain from its votes.
        let choices: Vec<RegionNumber> =
            two.into_iter().filter(|region| !self.is_tiebreaker(*region)).collect();
        match (named, choices.as_slice()) {
            (Some(named), _) if two.contains(&named) => self.let_lead(named).await,
            (None, [only]) => self.let_lead(*only).await,
            _ => Err(ControlError::VoterRules(self.describe_choice(leaving, two))),
        }
    }

    fn describe_choice(&self, leaving: NodeId, [first, second]: [RegionNumber; 2]) -> String {
        let ledger = self.ledger();
        let choice = |deciding: RegionNumber, other: RegionNumber| {
            let name = self.region_name(deciding);
            let other_name = self.region_name(other);
            let machines = match ledger.members().filter(|(_, row)| row.region == deciding).count()
            {
                1 => "1 machine".to_owned(),
                count => format!("{count} machines"),
            };
            let cost = if ledger.stand_ins(deciding).any(|stand_in| stand_in == other) {
                format!(", and can no longer take over as the stand-in of {name}")
            } else {
                String::new()
            };
            format!("With `--deciding {name}` ({machines}), {other_name} depends on {name}{cost}.")
        };
        format!(
            "nothing was done: without node {leaving}, two regions remain, and one of them gets all \
             votes. While that one is lost, the other one serves its own users only for \
             `revocation.local_max`. {} {} Name one, or first add a third vote with `exequatur region \
             invite NAME --jurisdiction JURISDICTION --tiebreaker`",
            choice(first, second),
            choice(second, first)
        )
    }

    /// Makes a voter of a region the leader.
    async fn let_lead(&self, region: RegionNumber) -> Result<(), ControlError> {
        if self.is_led_by(region) {
            return Ok(());
        }
        let check = self.check_members().await.ok_or(ControlError::NoQuorum)?;
        let voter = check.able_voters().into_iter().find(|node| self.is_in(*node, region));
        let voter = voter.ok_or_else(|| {
            ControlError::VoterRules(format!(
                "nothing was done: no machine of {} votes and could lead now. See `exequatur status`, \
                 or let the other region decide and run `exequatur region move-votes` later",
                self.region_name(region)
            ))
        })?;
        self.hand_over(Some(voter)).await?;
        self.wait_until_led_by(region).await
    }

    /// Moves all votes from this region to the other one of two, and waits until that one leads.
    ///
    /// Only the deciding region can give its votes away. Other nodes cannot ask for that, or the other
    /// region could take them.
    ///
    /// # Errors
    /// The federation does not have two regions, this node has no vote, a machine that must have the
    /// change is not ready, or there is no quorum.
    pub async fn move_votes(&self, to: &RegionId) -> Result<(), ControlError> {
        let region = self.region_number(to)?;
        let leader = self.present_leader().ok_or(ControlError::NoQuorum)?;
        let voters = self.members.voters()?;
        let deciding = match deciding_region(&self.machines(Duration::MAX)) {
            Some(deciding) if deciding == region => return self.wait_until_led_by(region).await,
            Some(deciding) => deciding,
            None => return Err(refusal(MoveFault::NotTwoRegions, to)),
        };
        if deciding != self.own.region {
            let deciding = self.region_name(deciding);
            return Err(ControlError::VoterRules(format!(
                "{deciding} decides, and only it can give its votes away: run the command in {deciding}"
            )));
        }
        if !voters.contains(&self.own.node) {
            return Err(ControlError::NotLeader { leader: Some(leader) });
        }
        // Only the leader can change the voters, and no call between nodes asks for this change, so
        // this node takes the leadership first.
        self.hand_over(Some(self.own.node)).await?;
        self.wait_until(|| self.present_leader() == Some(self.own.node)).await?;
        // A new leader knows which machines are ready only when they have answered it.
        let is_known = || moved(&self.machines(Duration::MAX), region).is_ok();
        let _ = self.wait_until(is_known).await; // The fault below says what is missing.
        let machines = self.machines(Duration::MAX);
        let voters = moved(&machines, region).map_err(|fault| refusal(fault, to))?;
        let limit = self.timing.failover_max.saturating_mul(4);
        within(limit, self.members.replace(voters)).await.map_err(|_| ControlError::NoQuorum)??;
        // This node has no vote now, so maintenance hands the leadership over.
        self.wait_until_led_by(region).await
    }

    fn is_in(&self, node: NodeId, region: RegionNumber) -> bool {
        self.view().ledger.member(node).is_some_and(|row| row.region == region)
    }

    fn is_led_by(&self, region: RegionNumber) -> bool {
        self.present_leader().is_some_and(|leader| self.is_in(leader, region))
    }

    async fn wait_until_led_by(&self, region: RegionNumber) -> Result<(), ControlError> {
        self.wait_until(|| self.is_led_by(region)).await
    }

    /// Waits for a condition for as long as two elections may take.
    async fn wait_until(&self, holds: impl Fn() -> bool) -> Result<(), ControlError> {
        let held = async move {
            while !holds() {
                sleep(LEADER_LOOK).await;
            }
        };
        let limit = self.timing.failover_max.saturating_mul(2);
        within(limit, held).await.map_err(|_| ControlError::InProgress)
    }
}

fn refusal(fault: MoveFault, to: &RegionId) -> ControlError {
    ControlError::VoterRules(match fault {
        MoveFault::NotTwoRegions => {
            "one region has all votes only while exactly two have machines: see `exequatur status`"
                .to_owned()
        }
        MoveFault::NoneReady => format!(
            "no machine of {to} has caught up with the leader: see `exequatur status`, and try again"
        ),
        MoveFault::Behind(node) => format!(
            "node {node} of this region would miss the change, and then follow no leader of {to}: \
             start it, or remove it with `exequatur node remove`, and try again"
        ),
    })
}
