//! The operator who repairs a federation, and knows nothing but what `status` names as the next step.

use std::time::Duration;

use exequatur_admin_api::{
    CallError,
    model::Overview,
    status::{Action, NextStep, Place, Verdict},
};
use exequatur_core::time::UnixTime;
use exequatur_ledger::membership::NodeId;
use exequatur_server::admin::{
    nodes::{BeginAuditLog, TransferLeader},
    status::{GetOverview, GetStatus},
};
use futures_util::future::try_join;
use rand::{RngExt as _, rngs::SmallRng};
use tokio::time::sleep;

use super::{
    Operators,
    commands::{StandIn, plain},
    journal::Deed,
    rules::Change,
};
use crate::world::{
    WorldError,
    gateway::name,
    invariants::advice,
    region::Region,
    time::{EPOCH, elapsed},
};

/// The time that an operator needs to read the result of a command, and to run the next one.
const READS_FOR: Duration = Duration::from_secs(2);
/// The time for which an operator waits, if the step is no command.
const WAITS_FOR: Duration = Duration::from_secs(6);

/// The words by which a message names a command.
pub(super) const RECOVER: &str = "exequatur recover";
const EVACUATE: &str = "exequatur region evacuate";

/// What `status` shows.
struct Shown {
    verdict: Verdict,
    overview: Overview,
}

impl Region {
    /// Does what `exequatur status` does.
    async fn status(&self) -> Result<Shown, CallError> {
        let checked = GetStatus { check_voters: true };
        let (status, overview) = try_join(self.send(&checked), self.send(&GetOverview {})).await?;
        let now = UnixTime::from_seconds((EPOCH + elapsed()).as_secs());
        Ok(Shown { verdict: Verdict::new(&status, &overview, now), overview })
    }
}

impl Operators {
    /// Takes the steps that `status` names, until the federation is healthy.
    pub(super) async fn follow_advice(&self, draws: &mut SmallRng) -> Result<(), WorldError> {
        let trace = &self.shared.trace;
        sleep(READS_FOR).await;
        let mut place = self.draw_machine(draws.random_range(0..self.all_regions()), draws);
        let mut steps = Vec::new();
        loop {
            let (found, shown) = match self.find_complaint(place, draws).await? {
                Some((found, shown)) => (found, shown.ok()),
                None if (0..self.shared.regions).all(|region| self.is_served_at_home(region)) => {
                    trace.count("I-O5: healthy");
                    return Ok(());
                }
                None => (place, None),
            };
            let machine = self.machine(found)?;
            let step = shown.as_ref().and_then(|shown| shown.verdict.next.as_ref());
            let text =
                step.map_or("no step".to_owned(), |step| machine.repeatable(&step.to_string()));
            let degraded = shown.as_ref().map(|shown| &shown.verdict.degraded);
            trace.note(format_args!("{} status: {degraded:?}, next: {text}", machine.host));
            if steps.len() == advice::STEPS_MAX {
                let seen = format!(
                    "the federation is not healthy after these steps: {}",
                    steps.join("; ")
                );
                trace.violated(&advice::IS, elapsed(), seen);
                return Ok(());
            }
            steps.push(text);
            place = found;
            match step.zip(shown.as_ref()) {
                Some((step, shown)) => {
                    place = self.resolve(&step.place, found, &shown.overview, draws);
                    Box::pin(self.take(step, place)).await?;
                }
                None => sleep(WAITS_FOR).await,
            }
        }
    }

    /// Runs `status` on any machine while `lost` is not recovered, and takes its step. Returns whether that
    /// names `recover` for this region.
    pub(super) async fn follow_status(
        &self,
        lost: usize,
        draws: &mut SmallRng,
    ) -> Result<bool, WorldError> {
        let trace = &self.shared.trace;
        let mut place = self.draw_machine(draws.random_range(0..self.all_regions()), draws);
        // A `status` elsewhere never leads to a third one.
        for _ in 0..2 {
            let machine = self.machine(place)?;
            let shown = Box::pin(machine.status()).await;
            let Ok(Shown { verdict: Verdict { degraded, next: Some(step) }, overview }) = shown
            else {
                let why = shown.err().map(|error| machine.repeatable(&error.to_string()));
                trace.note(format_args!("{} status: no step, error: {why:?}", machine.host));
                break;
            };
            let text = machine.repeatable(&step.to_string());
            trace.note(format_args!("{} status: {degraded:?}, next: {text}", machine.host));
            let is_about_lost = match &step.place {
                Place::Here => machine.home == lost,
                Place::Machine { region, .. } | Place::Region { region } => region == name(lost),
                Place::AnyRegionBut { .. } => false,
            };
            place = self.resolve(&step.place, place, &overview, draws);
            if step.action == Action::Status {
                continue;
            }
            // Lost nodes cannot be started, so the operator takes the alternative.
            if is_about_lost && step.action == Action::StartNodes && text.contains(EVACUATE) {
                let there = self.draw_machine(self.stand_in(lost), draws);
                self.evacuate(lost, there, StandIn::Preferred, None).await?;
                break;
            }
            Box::pin(self.take(&step, place)).await?;
            return Ok(is_about_lost && text.contains(RECOVER));
        }
        sleep(READS_FOR).await;
        Ok(false)
    }

    /// Runs `status` on a machine and, while it finds nothing, in each other region, which has operators too.
    /// Returns the first machine that does not answer, or shows a fault or a step.
    async fn find_complaint(
        &self,
        place: usize,
        draws: &mut SmallRng,
    ) -> Result<Option<(usize, Result<Shown, CallError>)>, WorldError> {
        let others = (0..self.all_regions()).filter(|region| *region != self.home(place));
        let others: Vec<usize> = others.map(|region| self.draw_machine(region, draws)).collect();
        // Two regions are as healthy as they can be without a third one.
        let is_optional =
            |step: &NextStep| step.action == Action::InviteTiebreaker && self.all_regions() == 2;
        for place in [place].into_iter().chain(others) {
            let shown = Box::pin(self.machine(place)?.status()).await;
            let is_content = |Shown { verdict, .. }: &Shown| {
                verdict.degraded.is_empty() && verdict.next.as_ref().is_none_or(is_optional)
            };
            if !shown.as_ref().is_ok_and(is_content) {
                return Ok(Some((place, shown)));
            }
        }
        Ok(None)
    }

    /// Returns a machine at the place of a step that the machine `asked` has named.
    fn resolve(
        &self,
        place: &Place,
        asked: usize,
        overview: &Overview,
        draws: &mut SmallRng,
    ) -> usize {
        let regions = 0..self.all_regions();
        let regions: Vec<usize> = match place {
            Place::Here => return asked,
            Place::Machine { node, .. } => {
                let running = self.shared.running();
                let mut nodes = running.nodes.iter();
                let found = nodes.find(|(_, consensus)| consensus.own().node.to_string() == *node);
                return found.map_or(asked, |(place, _)| *place);
            }
            Place::Region { region } => regions.filter(|other| name(*other) == region).collect(),
            Place::AnyRegionBut { region } => {
                let serves = |other: &str| overview.region(other).is_some_and(|other| other.serves);
                regions.filter(|other| name(*other) != region && serves(name(*other))).collect()
            }
        };
        let region = regions.get(draws.random_range(0..regions.len().max(1)));
        region.map_or(asked, |region| self.draw_machine(*region, draws))
    }

    /// Takes a step on a machine.
    async fn take(&self, step: &NextStep, place: usize) -> Result<(), WorldError> {
        let machine = self.machine(place)?;
        let index = |region: &str| {
            let found = (0..self.all_regions()).find(|other| name(*other) == region);
            found.ok_or_else(|| {
                WorldError::Prepared(format!("`status` names the unknown region {region}"))
            })
        };
        match &step.action {
            Action::Status => return Ok(()),
            Action::Approve { region } => self.approve_all(place, Some(region)).await?,
            Action::Evacuate { region } => {
                self.evacuate(index(region)?, place, StandIn::Preferred, None).await?;
            }
            Action::AcceptOlderCopy { region } => {
                self.evacuate(index(region)?, place, StandIn::WithOlderCopy, None).await?;
            }
            Action::Return { region } => {
                self.bring_back(index(region)?, place, None).await?;
            }
            Action::TransferLeadership { to } => {
                let node = NodeId::from_hex(to);
                let node = node.ok_or_else(|| {
                    WorldError::Prepared(format!("`status` names the node `{to}`"))
                })?;
                let request = TransferLeader { to: Some(node) };
                let transfer = async { plain(machine.send(&request).await) };
                self.command(Deed::HandOver, machine.home, place, transfer).await?;
            }
            Action::Apply => {
                self.change(place, Change::Rate).await?;
            }
            Action::NewAuditOrigin => {
                machine.note(
                    &self.shared.trace,
                    "new audit log",
                    &machine.send(&BeginAuditLog {}).await,
                );
            }
            // Everything that a person could start or repair is on its way, or is part of a recovery. The
            // other steps change nothing, or need a further region or a release that no world has.
            Action::Wait
            | Action::StartNodes
            | Action::Repair { .. }
            | Action::Explain { .. }
            | Action::Plan
            | Action::CheckConfig
            | Action::ApproveRequest { .. }
            | Action::InviteTiebreaker
            | Action::RecoverByInvite
            | Action::InviteAgain { .. } => {
                sleep(WAITS_FOR).await;
                return Ok(());
            }
        }
        self.shared.trace.count("I-O5: advised command run");
        sleep(READS_FOR).await;
        Ok(())
    }
}
