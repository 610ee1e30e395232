//! A cluster in memory that records each requested action, and the number of durable audit records
//! at that time.

use std::{
    collections::VecDeque,
    future::ready,
    sync::{Arc, Mutex},
};

use exequatur_cluster::consensus::control::{
    ActionFuture, AuditLogStatus, Cluster, ClusterStatus, ControlError, DrillStatus, KeyStatus,
    NodeState, NodeStatus, RegionChange, RegionStatus, StandInStatus, TableStatus, ViewState,
    ViewStatus, VoterCheck,
};
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::{RegionId, RegionNumber},
    time::UnixTime,
};
use exequatur_exchange::revocation::RevocationTarget;
use exequatur_ledger::{
    Batch, Command, EntryPayload, Header, IdentityKey, KeyPurpose, KeyState, LogEntry, LogId, Mode,
    Proposal, Revoke, StatusTarget, Target,
    membership::{Build, LevelRange, NodeId},
};
use exequatur_operator::{
    ManageRequest, Manager, OperatorRequestId, RequestedRevocation, RevocationReceipt,
    RevokeFuture, Revoker, manage::Overview,
};
use exequatur_policy::{
    drill::{Drill, DrillPlan, Obstacle},
    operator::Operator,
};
use exequatur_store::Store;
use exequatur_verify::status_list::ListId;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

pub(super) struct MemoryCluster {
    pub(super) status: Mutex<ClusterStatus>,
    store: Arc<dyn Store>,
    asked: Mutex<Vec<ReceivedAction>>,
    failures: Mutex<VecDeque<ControlError>>,
    gate: Semaphore,
}

/// An action that reached the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReceivedAction {
    pub(super) what: String,
    /// The number of durable audit records when the action arrived.
    pub(super) records: u64,
}

impl MemoryCluster {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self {
            status: Mutex::new(status()),
            store,
            asked: Mutex::default(),
            failures: Mutex::default(),
            gate: Semaphore::new(Semaphore::MAX_PERMITS),
        }
    }

    pub(super) fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().iter().map(|asked| asked.what.clone()).collect()
    }

    pub(super) fn last(&self) -> ReceivedAction {
        self.asked.lock().unwrap().last().unwrap().clone()
    }

    /// Makes the next action fail with this error.
    pub(super) fn fail(&self, error: ControlError) {
        self.failures.lock().unwrap().push_back(error);
    }

    /// Allows actions to begin, but not to end.
    pub(super) fn close_gate(&self) {
        self.gate.forget_permits(Semaphore::MAX_PERMITS);
    }

    /// Allows this number of actions to end.
    pub(super) fn open_gate(&self, actions: usize) {
        self.gate.add_permits(actions);
    }

    fn note<T: Send + 'static>(&self, what: String, result: T) -> ActionFuture<'_, T> {
        Box::pin(async move {
            let records = self.store.audit_tail().await.unwrap().size();
            self.asked.lock().unwrap().push(ReceivedAction { what, records });
            self.gate.acquire().await.unwrap().forget();
            let failure = self.failures.lock().unwrap().pop_front();
            failure.map_or(Ok(result), Err)
        })
    }
}

impl Manager for MemoryCluster {
    fn answer<'a>(
        &'a self,
        _operator: &'a Operator,
        request: ManageRequest,
    ) -> ActionFuture<'a, Value> {
        if request == ManageRequest::Withdraw(None) {
            return self.note("withdraw".to_owned(), Value::Null);
        }
        Box::pin(ready(Ok(json!(Overview::default()))))
    }
}

impl Revoker for MemoryCluster {
    fn revoke<'a>(
        &'a self,
        _operator: &'a Operator,
        _id: OperatorRequestId,
        revocation: &'a RequestedRevocation<'a>,
    ) -> RevokeFuture<'a> {
        let RevocationTarget::Client(id) = revocation.target else {
            panic!("the tests revoke only clients")
        };
        let what = format!("revoke client {id} {:?}", revocation.measure);
        Box::pin(async move {
            self.note(what, ()).await?;
            Ok(RevocationReceipt {
                receipt: "r".to_owned(),
                agreed: true,
                may_return: false,
                effect: None,
            })
        })
    }
}

impl Cluster for MemoryCluster {
    fn status(&self) -> ClusterStatus {
        self.status.lock().unwrap().clone()
    }

    fn remove(&self, node: NodeId) -> ActionFuture<'_, ()> {
        self.note(format!("remove {node}"), ())
    }

    fn transfer_leader(&self, to: Option<NodeId>) -> ActionFuture<'_, ()> {
        self.note(format!("transfer_leader {to:?}"), ())
    }

    fn drain(&self) -> ActionFuture<'_, ()> {
        self.note("drain".to_owned(), ())
    }

    fn snapshot(&self) -> ActionFuture<'_, ()> {
        self.note("snapshot".to_owned(), ())
    }

    fn raise_level(&self, level: u16) -> ActionFuture<'_, ()> {
        self.note(format!("raise_level {level}"), ())
    }

    fn set_region(&self, change: RegionChange) -> ActionFuture<'_, ()> {
        let RegionChange { region, state, stand_in } = change;
        self.note(format!("set_region {region} {state:?} {stand_in:?}"), ())
    }

    fn new_origin(&self) -> ActionFuture<'_, ()> {
        self.note("new_origin".to_owned(), ())
    }

    fn attest_in(&self, region: RegionId, digest: Digest) -> ActionFuture<'_, String> {
        self.note(format!("attest_in {region}"), digest.to_string())
    }

    fn plan_drill(&self, _: DrillPlan) -> ActionFuture<'_, Option<Obstacle>> {
        Box::pin(ready(Ok(Some(Obstacle::OtherDrill))))
    }

    fn begin_drill(&self, plan: DrillPlan, _: &str) -> ActionFuture<'_, ()> {
        self.note(format!("begin_drill {} {}", plan.drill, plan.length.seconds()), ())
    }

    fn end_drill(&self) -> ActionFuture<'_, ()> {
        self.note("end_drill".to_owned(), ())
    }

    fn acknowledge_loss(&self, node: NodeId) -> ActionFuture<'_, ()> {
        self.note(format!("acknowledge_loss {node}"), ())
    }

    fn entry(&self, index: Option<u64>) -> ActionFuture<'_, LogEntry> {
        self.note(format!("entry {index:?}"), revocation(index.unwrap_or(118)))
    }
}

/// Returns an entry with the revocation of one token.
fn revocation(index: u64) -> LogEntry {
    let (region, node) = (RegionNumber::new(2).unwrap(), node(2));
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
