//! Handlers of the admin API that note each request, and answer with a status that a test can change.

use std::{
    collections::VecDeque,
    future::{Ready, ready},
    sync::{Arc, Mutex},
};

use exequatur_admin_api::{
    AdminError, Api, Authorized, Done, Recorded, RecordedRequest,
    model::{CopyOverview, CopyState, Overview, RegionProgress},
};
use exequatur_consensus::consensus::control::{
    AuditLogStatus, ClusterStatus, ControlError, DrillStatus, KeyStatus, NodeState, NodeStatus,
    RegionStatus, StandInStatus, TableStatus, ViewState, ViewStatus, VoterCheck,
};
use exequatur_core::{fixed::FixedBytes, region::RegionNumber, time::UnixTime};
use exequatur_ledger::{
    Batch, Command, EntryPayload, Header, IdentityKey, KeyPurpose, KeyState, LogEntry, LogId, Mode,
    Proposal, RegionState, Revoke, StatusTarget, Target,
    drill::Drill,
    membership::{Build, LevelRange, NodeId},
};
use exequatur_server::admin::{
    copies::AcceptOlderCopy,
    nodes::{
        AcknowledgeLoss, DrainNode, Entry, GetEntry, RaiseLevel, RemoveNode, TransferLeader,
        WriteSnapshot,
    },
    regions::{GetRegionProgress, SetRegionState},
    status::{GetOperator, GetOverview, GetStatus, OperatorIdentity},
};
use exequatur_verify::{jose::base64url, status_list::ListId};

pub(super) struct MemoryCluster {
    pub(super) status: Mutex<ClusterStatus>,
    /// The next answers to the question for the progress. The last one repeats.
    pub(super) progress: Mutex<VecDeque<RegionProgress>>,
    /// The next overviews. Later ones are empty.
    pub(super) overviews: Mutex<VecDeque<Overview>>,
    asked: Mutex<Vec<String>>,
    failures: Mutex<VecDeque<ControlError>>,
}

impl MemoryCluster {
    pub(super) fn new(status: ClusterStatus) -> Self {
        let progress = Mutex::new([in_service()].into());
        Self {
            status: Mutex::new(status),
            progress,
            overviews: Mutex::default(),
            asked: Mutex::default(),
            failures: Mutex::default(),
        }
    }

    /// Returns the action and the target of each request that has reached a handler.
    pub(super) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }

    /// Makes the next action fail with this error.
    pub(super) fn fail(&self, error: ControlError) {
        self.failures.lock().unwrap().push_back(error);
    }

    fn outcome<T>(&self, reply: T) -> Result<T, AdminError> {
        self.failures.lock().unwrap().pop_front().map_or(Ok(reply), |error| Err(error.into()))
    }
}

pub(super) fn api() -> Api<Arc<MemoryCluster>> {
    let mut api = Api::default();
    api.with(Arc::<MemoryCluster>::clone)
        .read(|cluster, _: Authorized<GetStatus>| ready(Ok(cluster.status.lock().unwrap().clone())))
        .read(|cluster, _: Authorized<GetOverview>| {
            ready(Ok(cluster.overviews.lock().unwrap().pop_front().unwrap_or_default()))
        })
        .read(|cluster, request: Authorized<GetEntry>| {
            let frame = base64url(&revocation(request.index.unwrap_or(118)).seal());
            ready(cluster.outcome(Entry { frame }))
        })
        .read(|cluster, _: Authorized<GetRegionProgress>| {
            let mut next = cluster.progress.lock().unwrap();
            let progress = if next.len() > 1 { next.pop_front() } else { next.front().cloned() };
            ready(Ok(progress.unwrap()))
        })
        .read(|_, request: Authorized<GetOperator>| {
            let operator = request.operator();
            ready(Ok(OperatorIdentity {
                name: operator.name().to_owned(),
                roles: operator.roles().clone(),
            }))
        })
        .record(|cluster, request: Recorded<AcceptOlderCopy>| {
            cluster.asked.lock().unwrap().push(format!("accept_older_copy {}", request.region));
            ready(cluster.outcome(CopyOverview {
                revision: 1,
                applied_at: UnixTime::from_seconds(1_800_000_000),
                age_seconds: 60,
                minimum_revision: 2,
                state: CopyState::OlderAccepted,
            }))
        })
        .record(note::<AcknowledgeLoss>)
        .record(note::<DrainNode>)
        .record(note::<RaiseLevel>)
        .record(note::<RemoveNode>)
        .record(note::<SetRegionState>)
        .record(note::<TransferLeader>)
        .record(note::<WriteSnapshot>);
    api
}

#[expect(clippy::needless_pass_by_value, reason = "it is the signature of a handler")]
fn note<R: RecordedRequest<Reply = Done>>(
    cluster: Arc<MemoryCluster>,
    request: Recorded<R>,
) -> Ready<Result<Done, AdminError>> {
    let asked = format!("{} {}", R::ACTION.as_str(), request.audit_target().unwrap_or_default());
    cluster.asked.lock().unwrap().push(asked.trim_end().to_owned());
    ready(cluster.outcome(Done {}))
}

/// Returns the progress of a region that serves, and about which no request waits.
pub(super) fn in_service() -> RegionProgress {
    RegionProgress {
        state: RegionState::Active,
        stand_in: None,
        unserved: None,
        stands_in_for: Vec::new(),
        is_waiting: false,
        requests: Vec::new(),
        advice: "Ask a second operator".to_owned(),
    }
}

fn revocation(index: u64) -> LogEntry {
    let region = RegionNumber::new(2).unwrap();
    let node = node(2);
    let proposed_at = UnixTime::from_seconds(1_700_000_000);
    let header = Header { region, node, serial: 9, level: 1, proposed_at };
    let target = Target::Status(StatusTarget { list: ListId::new(0xab), index: 7 });
    let revoke = Revoke { owner: region, target, mode: Mode::Cutoff, expires_at: proposed_at };
    let proposal = Proposal::unsigned(header, Command::Revoke(revoke)).unwrap();
    let payload = EntryPayload::Batch(Batch::from_proposal(&proposal).unwrap());
    LogEntry { id: LogId { term: 7, leader: node, index }, payload }
}

pub(super) fn node(bits: u64) -> NodeId {
    NodeId::new(bits).unwrap()
}

fn nodes() -> Vec<NodeStatus> {
    vec![
        NodeStatus {
            node: node(1),
            region: "eu-central".to_owned(),
            voter: true,
            address: Some("eu1.example:8445".to_owned()),
            matched_index: Some(0),
            last_seen_ms: Some(0),
            build: Some(Build { major: 1, minor: 2, patch: u16::MAX }),
            levels: Some(LevelRange { lowest: 1, highest: 2 }),
            problem: Some("its disk is full".to_owned()),
        },
        NodeStatus {
            node: node(u64::MAX),
            region: "us-east".to_owned(),
            voter: false,
            address: None,
            matched_index: None,
            last_seen_ms: None,
            build: None,
            levels: None,
            problem: None,
        },
    ]
}

/// Returns a status in which every field has a value. One node has only the required values.
pub(super) fn status() -> ClusterStatus {
    ClusterStatus {
        cluster: "000102030405060708090a0b0c0d0e0f".to_owned(),
        epoch: 1,
        node: node(1),
        region: "eu-central".to_owned(),
        state: NodeState::Follower,
        term: 7,
        leader: Some(node(2)),
        level: 1,
        last_log_index: Some(120),
        committed_index: Some(119),
        applied_index: Some(118),
        snapshot_index: Some(100),
        purged_index: Some(0),
        replicated_time: UnixTime::from_seconds(1_800_000_000),
        state_digest: FixedBytes([3; 32]),
        policy: FixedBytes([4; 32]),
        policy_version: 3,
        failover_keys: Vec::new(),
        audit_logs: vec![AuditLogStatus {
            region: "eu-central".to_owned(),
            log: u64::MAX,
            anchored: 12,
            root: FixedBytes([5; 32]),
            anchored_at: UnixTime::from_seconds(1_800_000_000),
            witnessed: 9,
        }],
        keys: [
            KeyState::Published,
            KeyState::Active,
            KeyState::Retired(UnixTime::from_seconds(1_800_007_200)),
            KeyState::Revoked(UnixTime::from_seconds(1_800_000_001)),
        ]
        .map(|state| KeyStatus {
            region: "us-east".to_owned(),
            purpose: KeyPurpose::Witness,
            kid: FixedBytes([6; 32]),
            state,
            published_at: UnixTime::from_seconds(1_799_000_000),
            public_key: Some(
                IdentityKey::parse("p256:AsUBx2G5GrdkwtiP6XVzlxU2kXgJlc9k721gpY4ronjZ").unwrap(),
            ),
        })
        .to_vec(),
        nodes: nodes(),
        regions: vec![RegionStatus {
            region: "us-east".to_owned(),
            serves: true,
            stand_in: Some(StandInStatus::Ready),
        }],
        tables: vec![TableStatus {
            table: "tokens".to_owned(),
            region: Some("us-east".to_owned()),
            rows: 3,
            limit: 4,
        }],
        drill: Some(DrillStatus { drill: Drill::Evacuation, left: 59, failed: 1 }),
        survives_any_region: true,
        voter_check: VoterCheck::Done,
        view: Some(ViewStatus {
            age_ms: Some(11_000),
            state: ViewState::Local,
            local_seconds_left: Some(3_589),
        }),
        warnings: vec!["a clock is slow".to_owned()],
    }
}
