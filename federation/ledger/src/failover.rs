//! The part that nodes take by themselves when a region leaves service and returns.
//!
//! Two regions must agree before a lost region is evacuated. An operator asks, or a node does if
//! the region has turned on automatic failover, and a node of a second region confirms. Each node
//! judges by [its own probes](Contacts). For the return an operator of another region asks, and the
//! region itself confirms. No node ever asks for a return, so a flapping region stays evacuated.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use exequatur_core::{
    region::RegionNumber,
    time::{Ttl, UnixTime},
};

use super::{
    Bearer, Command, Contacts, Ledger, Loss, PENDING_WAIT, RegionState, RequestPart,
    SetRegionState,
    drill::ending::{DRILL_MAX, ReturnDelay},
    membership::NodeId,
    state::{PendingAction, PendingRow},
};

/// The time for which a region without automatic failover must be lost before a node confirms an
/// operator's request. It outlasts the restart of a node.
pub const LOST_AFTER: Ttl = Ttl::from_seconds(20);

/// The time for which a node's request waits. The clocks of two regions may be 30 s apart. The node
/// withdraws it earlier when the region answers again.
const AUTOMATIC_WAIT: Ttl = Ttl::from_seconds(60);

/// The time after its end in which a node still withdraws a request, because the clock of another
/// region may be behind.
const WITHDRAWN_WITHIN: Ttl = Ttl::from_seconds(60);

/// A request that waits for a second region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingChange {
    /// The change.
    pub change: SetRegionState,
    /// The region that asks.
    pub by: RegionNumber,
    /// The node that has asked.
    pub node: NodeId,
    /// True if no operator has asked.
    pub is_automatic: bool,
    /// The end of the request.
    pub until: UnixTime,
}

/// What a node knows besides the ledger.
#[derive(Clone, Debug)]
pub struct FailoverFacts<'a> {
    /// The node and its region.
    pub own: Bearer,
    /// The time of its clock.
    pub now: UnixTime,
    /// The same moment on the clock of `contacts`.
    pub boottime: Duration,
    /// The results of the node's probes.
    pub contacts: &'a Contacts,
    /// The regions that another machine of the node's region can reach.
    pub heard_by_others: BTreeSet<RegionNumber>,
    /// The pairs of a region and a stand-in that may take over from it, each with the `after` that the
    /// stand-in has approved. One that has approved none is left out.
    pub ready_stand_ins: BTreeMap<(RegionNumber, RegionNumber), Ttl>,
    /// The regions about which an operator's command waits on this node.
    pub commands: BTreeSet<RegionNumber>,
    /// True if the node could issue tokens if its region were in service.
    pub can_issue: bool,
}

/// A part that a node must record and propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverStep {
    /// The change.
    pub change: SetRegionState,
    /// The part.
    pub part: RequestPart,
    /// The evidence, if the step is a part of an evacuation.
    pub loss: Option<Loss>,
}

impl Ledger {
    /// Returns the regions that may stand in for `home`: those of the policy that it has not withdrawn.
    pub fn stand_ins(&self, home: RegionNumber) -> impl Iterator<Item = RegionNumber> {
        self.state.stand_ins(home)
    }

    /// Returns the stand-ins that the policy still gives `home`, although it has withdrawn them.
    #[must_use]
    pub fn withdrawn_stand_ins(&self, home: RegionNumber) -> BTreeSet<RegionNumber> {
        self.state.withdrawn_stand_ins(home)
    }

    /// Returns the replicated time at which another region agreed to the return of this region.
    #[must_use]
    pub fn return_agreed_at(&self, region: RegionNumber) -> Option<UnixTime> {
        let row = self.state.pending.get(&PendingAction::SetRegionState(back(region)))?;
        (row.by != region && self.counts(row)).then_some(row.at)
    }

    /// Returns the commands that a node of region `own` must propose for the end of a drill at `now`,
    /// by its clock. A node whose clock is wrong proposes none: its region could not issue tokens.
    #[must_use]
    pub fn due_in_failover(
        &self,
        own: RegionNumber,
        hold: ReturnDelay,
        now: UnixTime,
    ) -> Vec<Command> {
        if self.id().is_none() || !self.is_in_step(own, now) {
            return Vec::new();
        }
        let own_return = self.returns(own, hold).then(|| back(own));
        let for_others = self.serves(own).then(|| self.agreed_returns(own));
        let due = own_return.into_iter().chain(for_others.into_iter().flatten());
        due.map(Command::SetRegionState).collect()
    }

    /// Returns whether a region must now return from a drill by its own proposal.
    fn returns(&self, own: RegionNumber, hold: ReturnDelay) -> bool {
        let Some(agreed_at) = self.return_agreed_at(own) else { return false };
        let is_over = self.time().since(agreed_at) >= u64::from(DRILL_MAX.seconds());
        let is_only_node = self.members().filter(|(_, row)| row.region == own).nth(1).is_none();
        self.drill(own).is_some()
            && match hold {
                ReturnDelay::Here | ReturnDelay::NoAuditLog => false,
                // If the region has no other node, the command that began the drill took effect
                // only after it had failed.
                ReturnDelay::Elsewhere => is_over || is_only_node || self.has_ended_silence(own),
                ReturnDelay::None => true,
            }
    }

    /// Returns whether a region is evacuated, and no operator has taken part in that.
    #[must_use]
    pub fn is_evacuated_automatically(&self, region: RegionNumber) -> bool {
        self.state.pending.contains_key(&PendingAction::Return(region))
    }

    /// Returns the time for which a region must be lost before a node confirms its evacuation. The
    /// region itself has announced it, so the asking region cannot shorten it.
    #[must_use]
    pub fn lost_after(&self, region: RegionNumber) -> Ttl {
        self.failover_after(region).unwrap_or(LOST_AFTER)
    }

    /// Returns the requests about a region that have not been completed or withdrawn. Some may have
    /// ended.
    #[must_use]
    pub fn requests(&self, region: RegionNumber) -> Vec<WaitingChange> {
        let requests = self.state.requests(region).map(|(request, row)| WaitingChange {
            change: request.change,
            by: row.by,
            node: request.node,
            is_automatic: request.is_automatic,
            until: request.until,
        });
        requests.collect()
    }

    /// Returns the parts that a node must take now, at most one for each region.
    #[must_use]
    pub fn failover_steps(&self, facts: &FailoverFacts<'_>) -> Vec<FailoverStep> {
        let own = facts.own.region;
        // The times in the parts of a node with a wrong clock would be wrong too.
        let is_in_step = self.is_in_step(own, facts.now);
        let step = |(region, _): (RegionNumber, _)| {
            let requests = self.requests(region);
            let part = if region == own {
                self.confirmed_return(facts, &requests)
            } else {
                let confirmed = self.confirmed_loss(facts, &requests);
                confirmed.or_else(|| self.automatic_request(facts, region, &requests))
            };
            part.filter(|_| is_in_step).or_else(|| self.withdrawal(facts, &requests))
        };
        self.regions().filter_map(step).collect()
    }

    /// Returns whether a request of another region can be completed now.
    fn is_confirmable(&self, facts: &FailoverFacts<'_>, request: &WaitingChange) -> bool {
        request.by != facts.own.region && self.is_active(request.by) && facts.now <= request.until
    }

    /// Returns the agreement of a region to its own return.
    fn confirmed_return(
        &self,
        facts: &FailoverFacts<'_>,
        requests: &[WaitingChange],
    ) -> Option<FailoverStep> {
        let own = facts.own.region;
        let change = back(own);
        self.region(own).filter(|row| !row.revoked && self.drill(own).is_none())?;
        let is_asked = requests
            .iter()
            .any(|request| request.change == change && self.is_confirmable(facts, request));
        let step = FailoverStep { change, part: RequestPart::Confirmation, loss: None };
        // A return ends the stand-in's service, so it waits until the region can issue tokens
        // itself.
        (is_asked && facts.can_issue).then_some(step)
    }

    /// Returns the confirmation of an evacuation to a stand-in. Without a stand-in an evacuation helps
    /// no user, and needs a second operator.
    fn confirmed_loss(
        &self,
        facts: &FailoverFacts<'_>,
        requests: &[WaitingChange],
    ) -> Option<FailoverStep> {
        let mut requests = requests.iter().filter(|request| self.is_confirmable(facts, request));
        requests.find_map(|&WaitingChange { change, is_automatic, .. }| {
            let home = change.region;
            let stand_in = self.stand_ins(home).find(|other| Some(*other) == change.stand_in)?;
            let loss = if is_automatic {
                self.automatic_loss(facts, home, stand_in)?
            } else {
                // An operator may choose a stand-in that is not ready, to serve an older copy.
                self.own_evidence(facts, home, None, self.lost_after(home))?
            };
            let step = FailoverStep { change, part: RequestPart::Confirmation, loss: Some(loss) };
            (change.state == RegionState::Evacuated && self.is_active(stand_in)).then_some(step)
        })
    }

    /// Returns the request for the evacuation of a lost region to its first stand-in that may take over.
    fn automatic_request(
        &self,
        facts: &FailoverFacts<'_>,
        home: RegionNumber,
        requests: &[WaitingChange],
    ) -> Option<FailoverStep> {
        let has_asked =
            |request: &WaitingChange| request.by == facts.own.region && facts.now <= request.until;
        // Two regions cannot tell a loss from a partition, so a third one must be able to confirm.
        let is_third =
            |region| ![home, facts.own.region].contains(&region) && self.is_active(region);
        if requests.iter().any(has_asked) || !self.regions().any(|(region, _)| is_third(region)) {
            return None;
        }
        self.stand_ins(home).find_map(|stand_in| {
            let loss = Some(self.automatic_loss(facts, home, stand_in)?);
            let change = SetRegionState {
                region: home,
                state: RegionState::Evacuated,
                stand_in: Some(stand_in),
            };
            Some(FailoverStep { change, part: RequestPart::Automatic(AUTOMATIC_WAIT), loss })
        })
    }

    /// Returns the withdrawal of a request of this node that has lost its reason.
    fn withdrawal(
        &self,
        facts: &FailoverFacts<'_>,
        requests: &[WaitingChange],
    ) -> Option<FailoverStep> {
        let node = facts.own.node;
        let WaitingChange { change, is_automatic, until, .. } =
            *requests.iter().find(|request| request.node == node)?;
        let has_reason = if is_automatic {
            change
                .stand_in
                .and_then(|other| self.automatic_loss(facts, change.region, other))
                .is_some()
        } else {
            facts.commands.contains(&change.region)
        };
        let step = FailoverStep { change, part: RequestPart::Withdrawal(node), loss: None };
        (!has_reason && facts.now <= until.plus(WITHDRAWN_WITHIN)).then_some(step)
    }

    /// Returns the loss of a region if it permits an evacuation to a stand-in without an operator.
    fn automatic_loss(
        &self,
        facts: &FailoverFacts<'_>,
        home: RegionNumber,
        stand_in: RegionNumber,
    ) -> Option<Loss> {
        let approved = *facts.ready_stand_ins.get(&(home, stand_in))?;
        // Both regions have agreed to a delay, and neither may shorten that of the other.
        let after = self.failover_after(home)?.max(approved);
        let are_in_service = self.is_active(home) && self.is_active(stand_in);
        self.own_evidence(facts, home, Some(stand_in), after).filter(|_| are_in_service)
    }

    /// Returns the loss of a region if the node's region can vouch for it, and it has lasted for `after`.
    fn own_evidence(
        &self,
        facts: &FailoverFacts<'_>,
        home: RegionNumber,
        stand_in: Option<RegionNumber>,
        after: Ttl,
    ) -> Option<Loss> {
        let own = facts.own.region;
        // If another machine of this region reaches `home`, the fault is in this node's own
        // network.
        if !self.serves(own) || facts.heard_by_others.contains(&home) {
            return None;
        }
        let loss = facts.contacts.evidence(self, [own, home], stand_in, facts.boottime)?;
        (loss.length.as_secs() >= u64::from(after.seconds())).then_some(loss)
    }

    /// Returns whether the part of an active region is still valid.
    fn counts(&self, row: &PendingRow) -> bool {
        self.is_active(row.by) && row.at.plus(PENDING_WAIT) >= self.time()
    }
}

pub(crate) const fn back(region: RegionNumber) -> SetRegionState {
    SetRegionState { region, state: RegionState::Active, stand_in: None }
}
