//! Operator actions: parses an action from its protobuf message and runs it on the cluster.

use std::fmt;

use exequatur_cluster::consensus::control::{Cluster, ControlError, RegionChange};
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionId,
    time::Ttl,
};
use exequatur_ledger::{RegionState, membership::NodeId};
use exequatur_policy::{
    drill::{Drill, DrillPlan},
    operator::Action,
};

use super::{
    convert,
    error::{AdminError, Cause},
    wire::{self, act_request::Action as Message},
};

/// A parsed operator action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Remove(NodeId),
    TransferLeader(Option<NodeId>),
    Drain,
    Snapshot,
    RaiseLevel(u16),
    NewOrigin,
    SetRegion(RegionChange),
    /// Lets the region `by` record a digest, and sign a statement about it.
    Attest {
        digest: Digest,
        by: RegionId,
    },
    BeginDrill(DrillPlan),
    EndDrill,
    AcknowledgeLoss(NodeId),
    /// Records what the text describes: a hand-over of keys, or a reading of personal data. The
    /// command line carries it out.
    Record(Action, String),
}

/// What an action returns to its operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ActionOutput {
    /// The statement that another region has signed.
    pub(super) statement: Option<String>,
}

impl Order {
    pub(super) const fn action(&self) -> Action {
        match self {
            Self::Remove(_) => Action::Remove,
            Self::TransferLeader(_) => Action::TransferLeader,
            Self::Drain => Action::Drain,
            Self::Snapshot => Action::Snapshot,
            Self::RaiseLevel(_) => Action::RaiseLevel,
            Self::NewOrigin => Action::NewOrigin,
            Self::SetRegion(_) => Action::SetRegion,
            Self::Attest { .. } => Action::Attest,
            Self::BeginDrill(_) => Action::BeginDrill,
            Self::EndDrill => Action::EndDrill,
            Self::AcknowledgeLoss(_) => Action::AcknowledgeLoss,
            Self::Record(action, _) => *action,
        }
    }

    /// Returns the target of the action for audit records, such as a node or a version.
    pub(super) fn target(&self) -> Option<String> {
        match self {
            Self::TransferLeader(node) => node.map(|node| node.to_string()),
            Self::Remove(node) | Self::AcknowledgeLoss(node) => Some(node.to_string()),
            Self::RaiseLevel(level) => Some(level.to_string()),
            Self::SetRegion(RegionChange { region, state, stand_in }) => {
                let state = state.as_str();
                Some(match stand_in {
                    None => format!("{region} {state}"),
                    Some(other) => format!("{region} {state}, stand-in {other}"),
                })
            }
            Self::Attest { digest, by: region } => Some(format!("{digest} in {region}")),
            Self::BeginDrill(DrillPlan { drill, length, stand_in }) => {
                let seconds = length.seconds();
                Some(match stand_in {
                    None => format!("{drill} {seconds} s"),
                    Some(other) => format!("{drill} {seconds} s, stand-in {other}"),
                })
            }
            Self::Record(_, keys) => Some(keys.clone()),
            Self::Drain | Self::Snapshot | Self::NewOrigin | Self::EndDrill => None,
        }
    }

    /// Runs the action of an operator.
    pub(super) async fn execute(
        self,
        cluster: &dyn Cluster,
        operator: &str,
    ) -> Result<ActionOutput, ControlError> {
        match self {
            Self::Attest { digest, by: region } => {
                let statement = Some(cluster.attest_in(region, digest).await?);
                return Ok(ActionOutput { statement });
            }
            Self::Remove(node) => cluster.remove(node).await,
            Self::TransferLeader(to) => cluster.transfer_leader(to).await,
            Self::Drain => cluster.drain().await,
            Self::Snapshot => cluster.snapshot().await,
            Self::RaiseLevel(level) => cluster.raise_level(level).await,
            Self::NewOrigin => cluster.new_origin().await,
            Self::BeginDrill(plan) => cluster.begin_drill(plan, operator).await,
            Self::EndDrill => cluster.end_drill().await,
            Self::AcknowledgeLoss(node) => cluster.acknowledge_loss(node).await,
            Self::SetRegion(change) => cluster.set_region(change).await,
            // The audit record is the whole effect of this action.
            Self::Record(..) => Ok(()),
        }?;
        Ok(ActionOutput::default())
    }
}

/// Parses an action. Its kind is known even if its details are invalid.
pub(super) fn read(message: Message) -> (Action, Result<Order, AdminError>) {
    match message {
        Message::Remove(node) => (Action::Remove, self::node(node).map(Order::Remove)),
        Message::TransferLeader(to) => {
            (Action::TransferLeader, Ok(Order::TransferLeader(NodeId::new(to))))
        }
        Message::Drain(_) => (Action::Drain, Ok(Order::Drain)),
        Message::Snapshot(_) => (Action::Snapshot, Ok(Order::Snapshot)),
        Message::RaiseLevel(level) => {
            let level = u16::try_from(level).map(Order::RaiseLevel);
            (Action::RaiseLevel, level.map_err(|_| malformed("a feature level has 16 bits")))
        }
        Message::NewOrigin(_) => (Action::NewOrigin, Ok(Order::NewOrigin)),
        Message::SetRegion(change) => (Action::SetRegion, set_region(&change)),
        Message::Attest(attestation) => (Action::Attest, attest(&attestation)),
        Message::BeginDrill(plan) => (Action::BeginDrill, drill_plan(&plan).map(Order::BeginDrill)),
        Message::EndDrill(_) => (Action::EndDrill, Ok(Order::EndDrill)),
        Message::AcknowledgeLoss(node) => {
            (Action::AcknowledgeLoss, self::node(node).map(Order::AcknowledgeLoss))
        }
        Message::ReadPersonalData(records) => record(Action::ReadPersonalData, records),
        Message::ShareKey(keys) => record(Action::ShareKey, keys),
    }
}

fn record(action: Action, keys: String) -> (Action, Result<Order, AdminError>) {
    let is_line = !keys.is_empty() && !keys.contains(char::is_control);
    let order = is_line.then_some(Order::Record(action, keys));
    (action, order.ok_or_else(|| malformed("one line of text must name the keys or the records")))
}

fn malformed(message: impl fmt::Display) -> AdminError {
    AdminError::new(Cause::Malformed, message)
}

fn region(name: &str) -> Result<RegionId, AdminError> {
    RegionId::new(name).map_err(malformed)
}

fn node(bits: u64) -> Result<NodeId, AdminError> {
    NodeId::new(bits).ok_or_else(|| malformed("the request names no node"))
}

fn set_region(message: &wire::RegionChange) -> Result<Order, AdminError> {
    let state = match message.state() {
        wire::RegionState::Active => RegionState::Active,
        wire::RegionState::Draining => RegionState::Draining,
        wire::RegionState::Evacuated => RegionState::Evacuated,
        wire::RegionState::Unspecified => return Err(malformed("the request names no state")),
    };
    let stand_in = message.stand_in.as_deref().map(region).transpose()?;
    // The ledger has this combination only for a drill, which ends by itself.
    if state == RegionState::Draining && stand_in.is_some() {
        let text = "a region that is draining has no stand-in: use `evacuated`, or a drill";
        return Err(malformed(text));
    }
    Ok(Order::SetRegion(RegionChange { region: region(&message.region)?, state, stand_in }))
}

fn attest(message: &wire::Attestation) -> Result<Order, AdminError> {
    let by = region(&message.region)?;
    let digest = message.digest.as_ref().try_into().map(FixedBytes);
    Ok(Order::Attest { digest: digest.map_err(|_| malformed("a digest has 32 bytes"))?, by })
}

/// Parses the plan of a drill.
pub(super) fn drill_plan(message: &wire::DrillPlan) -> Result<DrillPlan, AdminError> {
    let drill = convert::read_drill(message.drill());
    let drill = drill.ok_or_else(|| malformed("the request names no drill"))?;
    let max = drill.length_max().seconds();
    if !(1..=max).contains(&message.seconds) {
        return Err(malformed(format_args!(
            "a drill of this kind must last from 1 to {max} seconds"
        )));
    }
    let stand_in = message.stand_in.as_deref().map(region).transpose()?;
    let length = Ttl::from_seconds(message.seconds);
    if stand_in.is_some() != (drill == Drill::RegionLoss) {
        let text = "the loss of a region needs a stand-in, and no other drill has one";
        return Err(malformed(text));
    }
    Ok(DrillPlan { drill, length, stand_in })
}
