//! Converts the cluster status to its protobuf message and back.

use exequatur_cluster::consensus::control::{
    AuditLogStatus, ClusterStatus, DrillStatus, KeyStatus, NodeState, NodeStatus, RegionStatus,
    StandInStatus, TableStatus, ViewState, ViewStatus, VoterCheck,
};
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    time::UnixTime,
};
use exequatur_ledger::{
    IdentityKey, KeyPurpose, KeyState, RegionState,
    membership::{Build, LevelRange, NodeId},
};
use exequatur_policy::drill::{Drill, DrillPlan};

use super::wire;

/// The error for a response that violates the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's answer has an invalid `{field}`: check whether the node runs another version")]
pub(super) struct BadReply {
    field: &'static str,
}

/// Converts a status into its message.
pub(super) fn reply(status: ClusterStatus) -> wire::StatusReply {
    wire::StatusReply {
        cluster: status.cluster,
        epoch: status.epoch,
        node: status.node.bits(),
        region: status.region,
        state: state_number(status.state).into(),
        term: status.term,
        leader: status.leader.map(NodeId::bits),
        level: status.level.into(),
        last_log_index: status.last_log_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        snapshot_index: status.snapshot_index,
        purged_index: status.purged_index,
        replicated_time: status.replicated_time.seconds(),
        state_digest: status.state_digest.bytes().to_vec().into(),
        policy: status.policy.bytes().to_vec().into(),
        policy_version: status.policy_version,
        audit_logs: status.audit_logs.into_iter().map(audit_log).collect(),
        keys: status.keys.into_iter().map(key).collect(),
        regions: status.regions.into_iter().map(region).collect(),
        tables: status.tables.into_iter().map(table).collect(),
        drill: status.drill.map(drill_status),
        nodes: status.nodes.into_iter().map(node).collect(),
        survives_any_region: status.survives_any_region,
        voter_check: match status.voter_check {
            VoterCheck::NotDone => wire::VoterCheck::Unspecified.into(),
            VoterCheck::Changing => wire::VoterCheck::Changing.into(),
            VoterCheck::Done => wire::VoterCheck::Done.into(),
        },
        view: status.view.map(view),
        warnings: status.warnings,
    }
}

/// Converts a message into a status.
pub(super) fn status(reply: wire::StatusReply) -> Result<ClusterStatus, BadReply> {
    Ok(ClusterStatus {
        state: state(reply.state())?,
        voter_check: match reply.voter_check() {
            wire::VoterCheck::Unspecified => VoterCheck::NotDone,
            wire::VoterCheck::Changing => VoterCheck::Changing,
            wire::VoterCheck::Done => VoterCheck::Done,
        },
        cluster: reply.cluster,
        epoch: reply.epoch,
        node: node_id("node", reply.node)?,
        region: reply.region,
        term: reply.term,
        leader: reply.leader.map(|bits| node_id("leader", bits)).transpose()?,
        level: narrow("level", reply.level)?,
        last_log_index: reply.last_log_index,
        committed_index: reply.committed_index,
        applied_index: reply.applied_index,
        snapshot_index: reply.snapshot_index,
        purged_index: reply.purged_index,
        replicated_time: UnixTime::from_seconds(reply.replicated_time),
        state_digest: digest("state_digest", &reply.state_digest)?,
        policy: digest("policy", &reply.policy)?,
        policy_version: reply.policy_version,
        audit_logs: reply.audit_logs.into_iter().map(audit_log_status).collect::<Result<_, _>>()?,
        keys: reply.keys.into_iter().map(key_status).collect::<Result<_, _>>()?,
        regions: reply.regions.into_iter().map(region_status).collect(),
        tables: reply.tables.into_iter().map(table_status).collect(),
        drill: reply.drill.map(read_drill_status).transpose()?,
        nodes: reply.nodes.into_iter().map(node_status).collect::<Result<_, _>>()?,
        survives_any_region: reply.survives_any_region,
        view: reply.view.map(view_status).transpose()?,
        warnings: reply.warnings,
    })
}

fn region(status: RegionStatus) -> wire::RegionStatus {
    let RegionStatus { region, serves, stand_in } = status;
    let stand_in = match stand_in {
        None => wire::StandIn::Unspecified,
        Some(StandInStatus::Ready) => wire::StandIn::Ready,
        Some(StandInStatus::Serving) => wire::StandIn::Serving,
        Some(StandInStatus::Outdated) => wire::StandIn::Outdated,
        Some(StandInStatus::Unready) => wire::StandIn::Unready,
    };
    wire::RegionStatus { region, serves, stand_in: stand_in.into() }
}

fn region_status(message: wire::RegionStatus) -> RegionStatus {
    let stand_in = match message.stand_in() {
        wire::StandIn::Unspecified => None,
        wire::StandIn::Ready => Some(StandInStatus::Ready),
        wire::StandIn::Serving => Some(StandInStatus::Serving),
        wire::StandIn::Outdated => Some(StandInStatus::Outdated),
        wire::StandIn::Unready => Some(StandInStatus::Unready),
    };
    let wire::RegionStatus { region, serves, .. } = message;
    RegionStatus { region, serves, stand_in }
}

fn table(status: TableStatus) -> wire::TableStatus {
    let TableStatus { table, region, rows, limit } = status;
    wire::TableStatus { table, region, rows, limit }
}

fn table_status(message: wire::TableStatus) -> TableStatus {
    let wire::TableStatus { table, region, rows, limit } = message;
    TableStatus { table, region, rows, limit }
}

pub(super) fn drill_plan(plan: &DrillPlan) -> wire::DrillPlan {
    let DrillPlan { drill, length, stand_in } = plan;
    wire::DrillPlan {
        drill: self::drill(*drill).into(),
        seconds: length.seconds(),
        stand_in: stand_in.as_ref().map(ToString::to_string),
    }
}

const fn drill(drill: Drill) -> wire::Drill {
    match drill {
        Drill::LeaderLoss => wire::Drill::LeaderLoss,
        Drill::Evacuation => wire::Drill::Evacuation,
        Drill::RegionLoss => wire::Drill::RegionLoss,
    }
}

pub(super) const fn read_drill(message: wire::Drill) -> Option<Drill> {
    match message {
        wire::Drill::LeaderLoss => Some(Drill::LeaderLoss),
        wire::Drill::Evacuation => Some(Drill::Evacuation),
        wire::Drill::RegionLoss => Some(Drill::RegionLoss),
        wire::Drill::Unspecified => None,
    }
}

fn drill_status(status: DrillStatus) -> wire::DrillStatus {
    let DrillStatus { drill: in_progress, left, failed } = status;
    wire::DrillStatus { drill: drill(in_progress).into(), seconds_left: left, failed }
}

fn read_drill_status(message: wire::DrillStatus) -> Result<DrillStatus, BadReply> {
    let drill = read_drill(message.drill()).ok_or(BadReply { field: "drill" })?;
    Ok(DrillStatus { drill, left: message.seconds_left, failed: message.failed })
}

fn audit_log(status: AuditLogStatus) -> wire::AuditLogStatus {
    let AuditLogStatus { region, log, anchored, anchored_at, witnessed, root } = status;
    let root = root.bytes().to_vec().into();
    let anchored_at = anchored_at.seconds();
    wire::AuditLogStatus { region, log, anchored, anchored_at, witnessed, root }
}

fn audit_log_status(message: wire::AuditLogStatus) -> Result<AuditLogStatus, BadReply> {
    let wire::AuditLogStatus { region, log, anchored, anchored_at, witnessed, root } = message;
    let root = digest("audit_logs.root", &root)?;
    let anchored_at = UnixTime::from_seconds(anchored_at);
    Ok(AuditLogStatus { region, log, anchored, anchored_at, witnessed, root })
}

fn key(status: KeyStatus) -> wire::KeyStatus {
    let KeyStatus { region, purpose, kid, state, published_at, public_key } = status;
    let purpose = match purpose {
        KeyPurpose::AccessToken => wire::KeyPurpose::AccessToken,
        KeyPurpose::AccessTokenDelegated => wire::KeyPurpose::AccessTokenDelegated,
        KeyPurpose::AccessTokenPs256 => wire::KeyPurpose::AccessTokenPs256,
        KeyPurpose::AccessTokenRs256 => wire::KeyPurpose::AccessTokenRs256,
        KeyPurpose::BorderGrant => wire::KeyPurpose::BorderGrant,
        KeyPurpose::Response => wire::KeyPurpose::Response,
        KeyPurpose::StatusList => wire::KeyPurpose::StatusList,
        KeyPurpose::Audit => wire::KeyPurpose::Audit,
        KeyPurpose::Witness => wire::KeyPurpose::Witness,
    };
    let (state, at) = match state {
        KeyState::Published => (wire::KeyState::Published, UnixTime::default()),
        KeyState::Active => (wire::KeyState::Active, UnixTime::default()),
        KeyState::Retired(until) => (wire::KeyState::Retired, until),
        KeyState::Revoked(since) => (wire::KeyState::Revoked, since),
    };
    wire::KeyStatus {
        key: Some(wire::Key { region, thumbprint: kid.bytes().to_vec().into() }),
        purpose: purpose.into(),
        state: state.into(),
        at: at.seconds(),
        published_at: published_at.seconds(),
        public_key: public_key.map(|key| key.to_string()),
    }
}

fn key_status(message: wire::KeyStatus) -> Result<KeyStatus, BadReply> {
    let bad = || BadReply { field: "keys" };
    let purpose = match message.purpose() {
        wire::KeyPurpose::AccessToken => KeyPurpose::AccessToken,
        wire::KeyPurpose::AccessTokenDelegated => KeyPurpose::AccessTokenDelegated,
        wire::KeyPurpose::AccessTokenPs256 => KeyPurpose::AccessTokenPs256,
        wire::KeyPurpose::AccessTokenRs256 => KeyPurpose::AccessTokenRs256,
        wire::KeyPurpose::BorderGrant => KeyPurpose::BorderGrant,
        wire::KeyPurpose::Response => KeyPurpose::Response,
        wire::KeyPurpose::StatusList => KeyPurpose::StatusList,
        wire::KeyPurpose::Audit => KeyPurpose::Audit,
        wire::KeyPurpose::Witness => KeyPurpose::Witness,
        wire::KeyPurpose::Unspecified => return Err(bad()),
    };
    let at = UnixTime::from_seconds(message.at);
    let state = match message.state() {
        wire::KeyState::Published => KeyState::Published,
        wire::KeyState::Active => KeyState::Active,
        wire::KeyState::Retired => KeyState::Retired(at),
        wire::KeyState::Revoked => KeyState::Revoked(at),
        wire::KeyState::Unspecified => return Err(bad()),
    };
    let published_at = UnixTime::from_seconds(message.published_at);
    let public_key = message.public_key.as_deref().map(IdentityKey::parse).transpose();
    let public_key = public_key.map_err(|_| bad())?;
    let wire::Key { region, thumbprint } = message.key.ok_or_else(bad)?;
    let kid = digest("keys", &thumbprint)?;
    Ok(KeyStatus { region, purpose, kid, state, published_at, public_key })
}

pub(super) const fn region_state(state: RegionState) -> wire::RegionState {
    match state {
        RegionState::Active => wire::RegionState::Active,
        RegionState::Draining => wire::RegionState::Draining,
        RegionState::Evacuated => wire::RegionState::Evacuated,
    }
}

fn view(view: ViewStatus) -> wire::View {
    let state = match view.state {
        ViewState::Fresh => wire::ViewState::Fresh,
        ViewState::Local => wire::ViewState::Local,
        ViewState::Stale => wire::ViewState::Stale,
    };
    wire::View {
        age_ms: view.age_ms,
        state: state.into(),
        local_seconds_left: view.local_seconds_left,
    }
}

fn view_status(view: wire::View) -> Result<ViewStatus, BadReply> {
    let state = match view.state() {
        wire::ViewState::Fresh => ViewState::Fresh,
        wire::ViewState::Local => ViewState::Local,
        wire::ViewState::Stale => ViewState::Stale,
        wire::ViewState::Unspecified => return Err(BadReply { field: "view" }),
    };
    let wire::View { age_ms, local_seconds_left, .. } = view;
    Ok(ViewStatus { age_ms, state, local_seconds_left })
}

fn node(status: NodeStatus) -> wire::NodeStatus {
    wire::NodeStatus {
        node: status.node.bits(),
        region: status.region,
        voter: status.voter,
        address: status.address,
        matched_index: status.matched_index,
        last_seen_ms: status.last_seen_ms,
        build: status.build.map(|build| wire::Build {
            major: build.major.into(),
            minor: build.minor.into(),
            patch: build.patch.into(),
        }),
        levels: status.levels.map(|levels| wire::LevelRange {
            lowest: levels.lowest.into(),
            highest: levels.highest.into(),
        }),
        problem: status.problem,
    }
}

fn node_status(message: wire::NodeStatus) -> Result<NodeStatus, BadReply> {
    let build = |build: wire::Build| {
        Ok(Build {
            major: narrow("build", build.major)?,
            minor: narrow("build", build.minor)?,
            patch: narrow("build", build.patch)?,
        })
    };
    let levels = |levels: wire::LevelRange| {
        Ok(LevelRange {
            lowest: narrow("levels", levels.lowest)?,
            highest: narrow("levels", levels.highest)?,
        })
    };
    Ok(NodeStatus {
        node: node_id("nodes.node", message.node)?,
        region: message.region,
        voter: message.voter,
        address: message.address,
        matched_index: message.matched_index,
        last_seen_ms: message.last_seen_ms,
        build: message.build.map(build).transpose()?,
        levels: message.levels.map(levels).transpose()?,
        problem: message.problem,
    })
}

const fn state_number(state: NodeState) -> wire::NodeState {
    match state {
        NodeState::Leader => wire::NodeState::Leader,
        NodeState::Follower => wire::NodeState::Follower,
        NodeState::Candidate => wire::NodeState::Candidate,
        NodeState::Learner => wire::NodeState::Learner,
        NodeState::Shutdown => wire::NodeState::Shutdown,
    }
}

const fn state(message: wire::NodeState) -> Result<NodeState, BadReply> {
    Ok(match message {
        wire::NodeState::Leader => NodeState::Leader,
        wire::NodeState::Follower => NodeState::Follower,
        wire::NodeState::Candidate => NodeState::Candidate,
        wire::NodeState::Learner => NodeState::Learner,
        wire::NodeState::Shutdown => NodeState::Shutdown,
        wire::NodeState::Unspecified => return Err(BadReply { field: "state" }),
    })
}

fn node_id(field: &'static str, bits: u64) -> Result<NodeId, BadReply> {
    NodeId::new(bits).ok_or(BadReply { field })
}

fn narrow(field: &'static str, number: u32) -> Result<u16, BadReply> {
    u16::try_from(number).map_err(|_| BadReply { field })
}

fn digest(field: &'static str, bytes: &[u8]) -> Result<Digest, BadReply> {
    bytes.try_into().map(FixedBytes).map_err(|_| BadReply { field })
}
