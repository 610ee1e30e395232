//! Takes a lost region out of service, and brings it back.
//!
//! Every node [asks](contacts) all machines of the federation. [`Ledger::failover_steps`] decides from the
//! answers whether the node must ask for an evacuation, confirm one, or withdraw a request. The node
//! records each step in its own audit log, and only then proposes it. [Operators](operators) give the
//! other parts.

mod contacts;
mod operators;
mod own_faults;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use exequatur_admin_api::{
    AdminError, Cause, Durability, Intent, Recorder,
    model::{NodeSummary, WaitingRequest},
};
use exequatur_audit::Action;
use exequatur_consensus::consensus::control::ControlError;
use exequatur_core::{
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_ledger::{
    Command, FailoverFacts, FailoverStep, Ledger, RegionState, RequestPart, RequestRegionState,
    SetRegionState, membership::NodeId,
};
use exequatur_platform::{
    clock::{Clock, every},
    failpoint,
    sync::lock,
};
use exequatur_policy::operator::Operator;
use futures_util::future::{BoxFuture, join_all};
use tokio::{sync::Notify, time::sleep};

pub use self::contacts::RegionContacts;
pub use self::operators::RegionRequest;
use self::operators::WaitingCommand;
pub use self::own_faults::{issuance_obstacle, outage};
use crate::LedgerReader;

/// The name in audit records of the steps that a node takes by itself.
const FAILOVER: &str = "failover";
/// The interval at which the node looks for requests of other regions.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a step that has failed. Each attempt writes two audit records.
const FAILED_PAUSE: Duration = Duration::from_secs(2);

/// What a failover needs of a node.
pub trait FailoverNode: LedgerReader {
    /// Returns the name of a region.
    fn region_name(&self, region: RegionNumber) -> String;

    /// Returns the number of a region.
    ///
    /// # Errors
    /// The federation has no such region.
    fn region_number(&self, name: &RegionId) -> Result<RegionNumber, ControlError>;

    /// Asks a node of a region for its summary. The node may be this one.
    fn ask(&self, region: RegionNumber, node: NodeId) -> BoxFuture<'_, Option<NodeSummary>>;

    /// Proposes a command, and waits until this node has applied it.
    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>>;

    /// Returns why this node would issue no tokens even if its region were in service.
    fn issuance_obstacle(&self) -> Option<String>;
}

/// A node's part in the evacuation and the return of regions.
pub struct Failover {
    node: Arc<dyn FailoverNode>,
    contacts: Arc<RegionContacts>,
    recorder: Recorder,
    clock: Arc<dyn Clock>,
    /// The operators' commands that wait on this node, by the region that they are about. They are in
    /// memory only, so a node that starts withdraws the requests that it has made before.
    commands: Mutex<BTreeMap<RegionNumber, WaitingCommand>>,
    /// Signals that a round of probes has found a loss.
    changed: Notify,
}

impl Failover {
    /// Creates the part of a node. It keeps `contacts` up to date while it [runs](Self::run).
    #[must_use]
    pub fn new(
        node: Arc<dyn FailoverNode>,
        contacts: Arc<RegionContacts>,
        recorder: Recorder,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            contacts,
            recorder,
            clock,
            commands: Mutex::default(),
            changed: Notify::new(),
        })
    }

    /// Asks all regions, and takes the steps that follow from their answers. Never returns.
    pub async fn run(self: Arc<Self>) -> Infallible {
        // A step waits for the database and for a quorum. The probes must go on meanwhile.
        tokio::select! {
            biased;
            never = self.keep_asking() => never,
            never = self.keep_deciding() => never,
        }
    }

    async fn keep_deciding(&self) -> Infallible {
        let mut look = every(LOOK_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = look.tick() => self.end_commands(),
                () = self.changed.notified() => {}
            }
            let taken = join_all(self.steps().into_iter().map(|step| self.take(step))).await;
            if taken.contains(&false) {
                sleep(FAILED_PAUSE).await;
            }
        }
    }

    fn steps(&self) -> Vec<FailoverStep> {
        let ledger = self.node.ledger();
        let own = self.node.own();
        failpoint!("loss-confirmed-unseen", {
            let requests = ledger.regions().flat_map(|(region, _)| ledger.requests(region));
            let part = RequestPart::Confirmation;
            let foreign = requests.filter(|request| request.by != own.region);
            foreign
                .map(|request| FailoverStep { change: request.change, part, loss: None })
                .collect()
        });
        // The ledger is read first: a command is noted before its request can be there.
        let commands = lock(&self.commands).keys().copied().collect();
        let can_issue = ledger.serves(own.region) || self.node.issuance_obstacle().is_none();
        self.contacts.read(|found| {
            ledger.failover_steps(&FailoverFacts {
                own,
                now: self.clock.now(),
                boottime: self.contacts.boottime(),
                contacts: &found.contacts,
                heard_by_others: self.heard_in_region(found),
                ready_stand_ins: self.helpful_stand_ins(&ledger, found),
                commands,
                can_issue,
            })
        })
    }

    /// Records a step, and proposes it. Returns whether the ledger has it.
    async fn take(&self, FailoverStep { change, part, loss }: FailoverStep) -> bool {
        let (action, durability) = match part {
            // A withdrawal only prevents something, and must not wait for a database.
            RequestPart::Withdrawal(_) => (Action::WithdrawRequest, Durability::Deferrable),
            RequestPart::Confirmation if change.state == RegionState::Active => {
                (Action::ConfirmReturn, Durability::Required)
            }
            RequestPart::Confirmation => (Action::ConfirmEvacuation, Durability::Required),
            RequestPart::Automatic(_) | RequestPart::Operator(_) => {
                (Action::RequestEvacuation, Durability::Required)
            }
        };
        let region = self.node.region_name(change.region);
        let target = self.describe(change);
        let reason = loss.map(|loss| {
            format!("{region} {} for {} s", loss.cause.describe(), loss.length.as_secs())
        });
        tracing::warn!(
            action = action.as_str(),
            target,
            reason,
            "the node takes part in a failover"
        );
        let intent = Intent { action, target: Some(target), reason, durability };
        let command = Command::RequestRegionState(RequestRegionState { change, part });
        let propose = |_| async { self.node.decide(command).await.map_err(AdminError::from) };
        match self.recorder.act(&Operator::node(FAILOVER), intent, propose).await {
            Ok(()) => true,
            // A request is meant to wait in the ledger, but a confirmation must complete one.
            Err(error) if error.cause == Cause::Pending => part != RequestPart::Confirmation,
            Err(error) => {
                tracing::warn!(action = action.as_str(), region, %error,
                    "a step of a failover has failed: the node tries again if it is still due");
                false
            }
        }
    }

    /// Returns a change as the target of an audit record.
    fn describe(&self, change: SetRegionState) -> String {
        let text = format!("{} {}", self.node.region_name(change.region), change.state.as_str());
        match change.stand_in {
            None => text,
            Some(other) => format!("{text}, stand-in {}", self.node.region_name(other)),
        }
    }
}

/// Returns the requests about a region that wait at `now`, with the `name` of each region.
#[must_use]
pub fn waiting_requests(
    ledger: &Ledger,
    region: RegionNumber,
    now: UnixTime,
    name: impl Fn(RegionNumber) -> String,
) -> Vec<WaitingRequest> {
    let waiting = ledger.requests(region).into_iter().filter(|request| now <= request.until);
    let named = waiting.map(|request| WaitingRequest {
        by: name(request.by),
        state: request.change.state,
        stand_in: request.change.stand_in.map(&name),
        is_automatic: request.is_automatic,
        until: request.until,
    });
    named.collect()
}
