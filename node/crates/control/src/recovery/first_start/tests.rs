//! Tests of the end of a recovery, with a real database, audit log and ledger.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use exequatur_core::region::RegionNumber;
use exequatur_ledger::{
    BlockId, LedgerPosition, Outcome, RegionState, SetRegionState, membership::NodeId,
    revocation::RevocationView,
};
use exequatur_platform::{seams::Seams, telemetry::health::Health};
use exequatur_store::{LogId, OutboxKey, OutboxState, RowMac, StatusList, StoredRow};

use super::*;
use crate::bench::{Region, node_id};

const OLD_LIST: u64 = 7;

/// A new node of a region whose first node is lost.
struct NewNode {
    region: Arc<Region>,
    id: NodeId,
    has_quorum: AtomicBool,
    /// True if the node never learns the outcome of its proposals.
    misses_answers: AtomicBool,
    is_serving: AtomicBool,
    recorded_losses: AtomicUsize,
    health: Health,
}

impl LedgerReader for NewNode {
    fn own(&self) -> Bearer {
        Bearer { region: self.region.number, node: self.id }
    }

    fn ledger(&self) -> Ledger {
        self.region.ledger()
    }

    fn has_quorum_without(&self, _: RegionNumber) -> bool {
        true
    }
}

impl RecoveryNode for NewNode {
    fn decide(&self, command: Command) -> BoxFuture<'_, Result<(), ControlError>> {
        Box::pin(async move {
            if !self.has_quorum.load(Ordering::SeqCst) {
                return Err(ControlError::NoQuorum);
            }
            let outcome = self.region.propose_as(self.id, command).await;
            assert!(matches!(outcome, Outcome::Applied | Outcome::Duplicate), "{outcome:?}");
            if self.misses_answers.load(Ordering::SeqCst) {
                return Err(ControlError::NoQuorum);
            }
            Ok(())
        })
    }

    fn record_losses(&self, sizes: BTreeMap<u64, u64>) -> BoxFuture<'_, Result<(), AuditFault>> {
        assert_eq!(sizes, BTreeMap::from([(1, 40)]));
        self.recorded_losses.fetch_add(1, Ordering::SeqCst);
        Box::pin(async { Ok(()) })
    }

    fn begin_serving(&self) -> bool {
        self.is_serving.store(true, Ordering::SeqCst);
        true
    }
}

impl NewNode {
    fn new(region: &Arc<Region>, place: usize) -> Arc<Self> {
        Arc::new(Self {
            region: Arc::clone(region),
            id: node_id(region.number, place),
            has_quorum: AtomicBool::new(true),
            misses_answers: AtomicBool::new(false),
            is_serving: AtomicBool::new(false),
            recorded_losses: AtomicUsize::new(0),
            health: Health::new(),
        })
    }

    async fn joined(region: &Arc<Region>, place: usize) -> Arc<Self> {
        let node = Self::new(region, place);
        region.join(node.id).await;
        node
    }

    fn start(self: &Arc<Self>) -> RecoveryFinisher {
        RecoveryFinisher::new(
            Arc::<Self>::clone(self),
            self.region.store.for_node(LogId(self.id.bits())),
            self.region.audit.clone(),
            Seams::system().clock,
            self.health.add_check("recovery"),
        )
    }

    fn serves(&self) -> bool {
        self.is_serving.load(Ordering::SeqCst)
    }

    fn reason(&self) -> String {
        self.health.faults().pop().map(|fault| fault.reason).unwrap_or_default()
    }
}

fn recovery(region: &Region) -> Recovery {
    let at = Seams::system().clock.now();
    Recovery {
        operator: "login:alice".to_owned(),
        at,
        lost: [LostPart::Machines, LostPart::Database].into(),
        backup: Some(UsedBackup { id: "b1".to_owned(), made_at: at }),
        revision: Some(RecoveredRevision {
            changes: Vec::new(),
            number: 5,
            origin: RevisionOrigin::StandIn("us-east".to_owned()),
        }),
        // The ledger has never had the second one.
        lost_nodes: [0, 9].map(|place| node_id(region.number, place)).into(),
        lost_machines: Some(2),
        next: Vec::new(),
        ends_tokens: true,
        log_sizes: [(1, 40)].into(),
    }
}

/// Returns an evacuated region with the note of a recovery.
async fn recovered(ends_tokens: bool) -> (Arc<Region>, Recovery) {
    let [home, other] = Region::with_stand_in::<2>().await;
    let change = SetRegionState {
        region: home.number,
        state: RegionState::Evacuated,
        stand_in: Some(other.number),
    };
    assert_eq!(home.propose(Command::SetRegionState(change)).await, Outcome::Applied);
    let recovery = Recovery { ends_tokens, ..recovery(&home) };
    let list = StatusList {
        list_id: OLD_LIST,
        log: LogId(1),
        drawn_at: recovery.at,
        used_at: recovery.at,
        decoy_seed: None,
        mac: RowMac::default(),
    };
    assert!(home.store.draw_status_list(list).await.unwrap());
    note::leave(home.store.as_ref(), &recovery).await.unwrap();
    (home, recovery)
}

fn cutoff(region: &Region) -> Option<LedgerPosition> {
    region.ledger().region(region.number).unwrap().cutoff
}

async fn events(region: &Region) -> Vec<String> {
    let records = region.records(&[("action", "recover"), ("operator", "login:alice")]).await;
    records.iter().map(|record| record["event"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn the_first_node_finishes_a_recovery_while_its_region_is_evacuated() {
    let (home, recovery) = recovered(true).await;
    let node = NewNode::new(&home, 1);
    let mut finisher = node.start();
    assert!(!finisher.poll().await);
    assert!(!node.serves() && node.reason().contains("has not joined"), "{}", node.reason());

    home.join(node.id).await;
    assert!(!finisher.poll().await);
    assert!(node.serves());
    assert_eq!(events(&home).await, ["operator_acting", "operator_acted"]);
    assert_eq!(node.recorded_losses.load(Ordering::SeqCst), 1);
    let ledger = home.ledger();
    let own = ledger.revocations(home.number).unwrap();
    let of_list = own.lists.get(&ListId::new(OLD_LIST)).unwrap().cutoff;
    assert!(of_list.is_some() && of_list < cutoff(&home));
    assert!(own.clients.is_empty(), "the stand-in's tokens have the clients of this region");
    let ended = ledger.regions().filter(|(_, row)| row.cutoff.is_some());
    assert_eq!(ended.count(), 1);
    assert!(ledger.is_tombstone(node_id(home.number, 0)));
    let reason = node.reason();
    assert!(reason.contains("exequatur init") && !reason.contains("region return"), "{reason}");

    // Neither a further machine nor a repeated command ends the tokens again.
    let first = cutoff(&home);
    assert!(note::leave(home.store.as_ref(), &recovery).await.unwrap().is_finished());
    let second = NewNode::joined(&home, 2).await;
    assert!(second.start().poll().await);
    assert!(second.serves() && second.reason().is_empty(), "{}", second.reason());
    assert_eq!(cutoff(&home), first);
    assert_eq!(events(&home).await.len(), 2);
}

#[tokio::test]
async fn no_node_serves_before_the_tokens_have_ended_and_an_abandoned_claim_is_taken_over() {
    let (home, _) = recovered(true).await;
    let first = NewNode::joined(&home, 1).await;
    let second = NewNode::joined(&home, 2).await;
    first.has_quorum.store(false, Ordering::SeqCst);
    let mut stalled = first.start();
    stalled.poll().await;
    let mut waiting = second.start();
    waiting.poll().await;
    assert!(!first.serves() && !second.serves() && cutoff(&home).is_none());
    assert!(second.reason().contains("another machine"), "{}", second.reason());
    assert!(!second.health.faults()[0].is_met, "the region must not agree to its return");

    tokio::time::pause();
    tokio::time::advance(CLAIM_MAX).await;
    tokio::time::resume();
    waiting.poll().await;
    let ended = cutoff(&home);
    assert!(second.serves() && ended.is_some());
    first.has_quorum.store(true, Ordering::SeqCst);
    stalled.poll().await;
    assert!(first.serves());
    assert_eq!(cutoff(&home), ended);
    assert_eq!(events(&home).await, ["operator_acting", "operator_acted"]);
}

#[tokio::test]
async fn a_node_continues_its_own_claim_after_a_crash() {
    let (home, _) = recovered(true).await;
    let node = NewNode::joined(&home, 1).await;
    node.misses_answers.store(true, Ordering::SeqCst);
    node.start().poll().await;
    assert!(!node.serves());
    node.misses_answers.store(false, Ordering::SeqCst);
    node.start().poll().await;
    assert!(node.serves() && cutoff(&home).is_some());
    assert_eq!(events(&home).await, ["operator_acting", "operator_acted"]);
}

#[tokio::test]
async fn a_recovery_with_a_whole_database_ends_no_tokens() {
    let (home, _) = recovered(false).await;
    let node = NewNode::joined(&home, 1).await;
    node.start().poll().await;
    assert!(node.serves() && cutoff(&home).is_none());
    assert_eq!(node.recorded_losses.load(Ordering::SeqCst), 0);
    assert!(home.ledger().is_tombstone(node_id(home.number, 0)));
}

#[tokio::test]
async fn a_second_note_keeps_the_unfinished_work_of_the_first() {
    let (home, first) = recovered(true).await;
    let store = home.store.as_ref();
    let left = note::read(store).await.unwrap().unwrap();
    assert_eq!(note::leave(store, &first).await.unwrap(), left);

    let lost_nodes = [node_id(home.number, 3)].into();
    let second = Recovery { lost_nodes, ends_tokens: false, ..first };
    let merged = note::leave(store, &second).await.unwrap();
    assert!(merged.recovery.ends_tokens);
    assert_eq!(merged.recovery.lost_nodes.len(), 3);
    let registrations = store.registrations().await.unwrap();
    assert_eq!(registrations.iter().filter(|row| row.document.is_empty()).count(), 3);
}

#[tokio::test]
async fn a_cutoff_is_awaited_in_its_own_ledger_and_lost_in_another() {
    let (home, _) = recovered(true).await;
    let node = NewNode::joined(&home, 1).await;
    node.start().poll().await;
    let ledger = home.ledger();
    let state = |cutoff| cutoff_state(cutoff, &ledger, node.own());
    let position = cutoff(&home).unwrap();
    let applied = Cutoff { cluster: ledger.id().unwrap().cluster, position };
    assert_eq!(state(applied), CutoffState::Applied);
    let later = LedgerPosition { index: position.index + 1, ..position };
    assert_eq!(state(Cutoff { position: later, ..applied }), CutoffState::Awaited);
    let cluster = exequatur_core::fixed::FixedBytes([0; 16]);
    assert_eq!(state(Cutoff { cluster, ..applied }), CutoffState::Lost);
}

#[tokio::test]
async fn old_rows_of_the_outbox_are_overtaken_only_by_later_entries() {
    let home = Region::new().await;
    let expires_at = Seams::system().clock.now().plus(TOKENS_CUTOFF_LIFETIME);
    let revoke = |mode| Revoke { owner: home.number, target: Target::Client(1), mode, expires_at };
    let block = |number| revoke(Mode::Block(BlockId { number }));
    let lift = |number| revoke(Mode::Lift(BlockId { number }));
    let overtaken = || {
        let view =
            RevocationView::combine(home.number, &home.ledger(), Arc::default(), Arc::default());
        [block(1), lift(1), revoke(Mode::Cutoff), block(3)].map(|old| view.has_overtaken(&old))
    };
    assert_eq!(overtaken(), [false; 4]);
    assert_eq!(home.propose(Command::Revoke(block(2))).await, Outcome::Applied);
    assert_eq!(overtaken(), [false, true, true, false]);
    assert_eq!(home.propose(Command::Revoke(lift(2))).await, Outcome::Applied);
    assert_eq!(overtaken(), [true, true, true, false]);
}

#[tokio::test]
async fn the_database_gets_the_blocks_and_lifts_that_only_the_ledger_has() {
    let (home, recovery) = recovered(true).await;
    let revoke = |client, mode| Revoke {
        owner: home.number,
        target: Target::Client(client),
        mode,
        expires_at: recovery.at.plus(TOKENS_CUTOFF_LIFETIME),
    };
    let block = |client, number| revoke(client, Mode::Block(BlockId { number }));
    let lift = |client, number| revoke(client, Mode::Lift(BlockId { number }));
    for entry in [block(1, 1), block(2, 1), block(2, 2), lift(2, 2), block(3, 1), lift(3, 1)] {
        assert_eq!(home.propose(Command::Revoke(entry)).await, Outcome::Applied);
    }
    let lacking = |stored: &[Revoke]| {
        let stored = stored.iter().map(|revoke| StoredRow {
            key: OutboxKey { receipt: [0; 16], position: 0 },
            revoke: *revoke,
            mac: RowMac::default(),
            state: OutboxState::Committed { index: 1 },
            holder: 0,
        });
        let stored: Vec<StoredRow> = stored.collect();
        let rows = blocks::lacking_rows(&home.ledger(), home.number, &stored, recovery.at);
        rows.iter().map(|row| row.revoke).collect::<Vec<_>>()
    };
    assert_eq!(lacking(&[block(1, 1), block(2, 1)]), [block(2, 2), lift(2, 2)]);
    assert_eq!(lacking(&[block(2, 2), lift(2, 2), block(3, 1)]), [block(1, 1), lift(3, 1)]);

    NewNode::joined(&home, 1).await.start().poll().await;
    let saved = read_outbox(home.store.as_ref(), recovery.at).await.unwrap();
    assert_eq!(saved.iter().map(|row| row.revoke).collect::<Vec<_>>(), [block(1, 1)]);
}

#[tokio::test]
async fn only_machines_that_the_ledger_had_are_missed() {
    let home = Region::new().await;
    let node = NewNode::joined(&home, 1).await;
    let machines = home.ledger().members().count();
    let lost_nodes = (10..30).map(|place| node_id(home.number, place)).collect();
    let recovery = Recovery { lost_nodes, ..recovery(&home) };
    let steps = |lost_machines| {
        let recovery = Recovery { lost_machines, ..recovery.clone() };
        remaining_steps(&recovery, &home.ledger(), node.own(), recovery.at)
    };
    assert_eq!([steps(None), steps(Some(machines))], [None, None]);
    assert!(steps(Some(machines + 1)).unwrap().contains("`exequatur init`"));
}
