//! Tests that the maintenance tasks do not wait for each other, and finish what others began.

use std::collections::{BTreeMap, BTreeSet};

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::{Bearer, LedgerId, membership::RaftTiming};
use exequatur_platform::clock::SystemClock;
use openraft::{Membership, Vote, alias::EntryPayloadOf, raft::AppendEntriesRequest};
use tokio::{sync::watch, task::JoinSet};

use super::*;
use crate::{
    consensus::{
        ConsensusParts, FederationMap, Network, ProbeReply, RaftMember, RunningConsensus,
        Snapshots, TypeConfig,
        disk::simulated::SimulatedDisk,
        log_store::tests::fixture::{fresh, revoke},
        start,
        state_machine::tests::{Node, start as open},
    },
    peer::testing::{World, node_id, signer, until},
};

fn genesis() -> Batch {
    let entry = revoke(1, 0, 5);
    let EntryPayloadOf::<TypeConfig>::Normal(batch) = entry.payload else { unreachable!() };
    batch
}

/// Returns a node of a world as a Raft member.
fn member(world: &World, number: u64) -> (RaftId, RaftMember) {
    (RaftId(node_id(number)), RaftMember(world.members[&node_id(number)]))
}

/// Starts node 1 as the only voter, and waits until it leads.
async fn alone(world: &World) -> (RunningConsensus, Snapshots) {
    let (running, snapshots, _) = start_sole_voter(world, watch::channel(Duration::MAX).1).await;
    (running, snapshots)
}

/// Starts the same node in a region whose database confirms its place at these times.
async fn start_sole_voter(
    world: &World,
    place: watch::Receiver<Duration>,
) -> (RunningConsensus, Snapshots, SimulatedDisk) {
    let peer = world.node(1).await;
    let (disk, _) = fresh();
    let Node { store, machine, snapshots } = open(&disk);
    let running = start(ConsensusParts {
        own: Bearer { region: RegionNumber::new(1).unwrap(), node: peer.id },
        ledger: LedgerId { cluster: FixedBytes([1; 16]), epoch: 0 },
        genesis: Some(genesis()),
        founders: Some(vec![member(world, 1)]),
        starts: 1,
        signer: signer(),
        clock: Arc::new(SystemClock::start()),
        timing: RaftTiming::new(Duration::from_millis(1)),
        map: FederationMap::default(),
        log: store,
        snapshots: snapshots.clone(),
        machine,
        network: Network::new(peer.id, peer.dialer()),
        local_peer_state: Arc::clone(&peer.greeter.local_peer_state),
        joins_with: None,
        place,
    });
    let running = running.await.unwrap();
    until("the node leads", || running.consensus.leads()).await;
    (running, snapshots, disk)
}

#[tokio::test]
async fn a_leader_finishes_the_change_of_voters_that_another_one_has_begun() {
    let world = World::new();
    let (running, _) = alone(&world).await;
    let consensus = running.consensus;
    let [first, second] = [1, 2].map(|id| member(&world, id));
    consensus.raft.add_learner(second.0, second.1, false).await.unwrap();
    // The first step of a change, which this node can commit alone.
    let voters = BTreeSet::from([first.0]);
    let nodes = BTreeMap::from([first, second]);
    let joint = Membership::new(vec![voters.clone(), voters], nodes).unwrap();
    let entry = EntryPayloadOf::<TypeConfig>::Blank;
    consensus.raft.append_membership(joint, entry, []).await.unwrap();
    until("the change has begun", || consensus.members.voters().is_err()).await;
    consensus.members.reconcile().await.unwrap();
    until("the change is finished", || consensus.members.voters().is_ok()).await;
}

/// From one voter to two, openraft needs no joint consensus, so the last entry has one set of voters.
#[tokio::test]
async fn the_status_warns_of_a_change_in_one_step_until_it_is_committed() {
    let world = World::new();
    let (running, _) = alone(&world).await;
    let consensus = running.consensus;
    let warns = || {
        let warnings = consensus.status().warnings;
        warnings.iter().any(|warning| warning == "a change of the voters is in progress")
    };
    let (id, second) = member(&world, 2);
    consensus.raft.add_learner(id, second, false).await.unwrap();
    until("the first voter is committed", || !warns()).await;

    // The second voter does not exist, so that the change is never committed.
    let mut tasks = JoinSet::new();
    let raft = consensus.raft.clone();
    let voters = BTreeSet::from([RaftId(node_id(1)), id]);
    tasks.spawn(async move { drop(raft.change_membership(voters, true).await) });
    until("the warning", warns).await;
    let metrics = consensus.raft.server_metrics().borrow_watched().clone();
    assert_eq!(metrics.membership_config.get_joint_config().len(), 1);
}

#[tokio::test]
async fn a_snapshot_is_made_while_a_change_of_members_cannot_be_committed() {
    let world = World::new();
    let (running, snapshots) = alone(&world).await;
    let consensus = running.consensus;
    consensus.snapshot().await.unwrap();
    let mut made = None;
    while made.is_none() {
        tokio::task::yield_now().await;
        made = snapshots.newest().await.unwrap();
    }

    // The second voter does not exist, so that neither the change nor the first entry is committed.
    let (id, second) = member(&world, 2);
    consensus.raft.add_learner(id, second, false).await.unwrap();
    let mut tasks = JoinSet::new();
    let raft = consensus.raft.clone();
    let voters = BTreeSet::from([RaftId(node_id(1)), id]);
    tasks.spawn(async move { drop(raft.change_membership(voters, true).await) });
    until("the change has begun", || consensus.members.voters().is_err()).await;
    for (_, task) in running.tasks {
        tasks.spawn(task);
    }
    made.unwrap().1.mark_suspect();
    until("another snapshot replaces the damaged one", || !snapshots.is_newest_suspect()).await;
    assert!(consensus.ledger().id().is_none());
}

#[tokio::test]
async fn sole_voter_waits_for_database_confirmation() {
    let world = World::new();
    let (confirmed, place) = watch::channel(Duration::ZERO);
    let (running, ..) = start_sole_voter(&world, place).await;
    let probe = || running.consensus.probed(node_id(2), None);
    assert_eq!(probe().await, ProbeReply::NoQuorum);
    confirmed.send_replace(Duration::MAX);
    assert!(matches!(probe().await, ProbeReply::Confirmed(_)));
}

#[tokio::test]
async fn a_node_with_a_full_disk_starts_no_election_until_it_has_space() {
    let world = World::new();
    let (RunningConsensus { consensus, .. }, _, disk) =
        start_sole_voter(&world, watch::channel(Duration::MAX).1).await;
    let maintenance = Maintenance { consensus: Arc::clone(&consensus), genesis: None };
    let _tasks = JoinSet::from_iter([async move { maintenance.watch_disk().await }]);
    disk.set_capacity(Some(32 * 1024 * 1024));
    let is_full = || consensus.problems().iter().any(|problem| problem.contains("is full"));
    until("the full disk is reported", is_full).await;

    // Another leader deposes the only voter, which may campaign again after its election timeout.
    let vote = Vote::new_committed(9, RaftId(node_id(2)));
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    consensus.raft.append_entries(heartbeat).await.unwrap().unwrap();
    let mut server = consensus.raft.server_metrics();
    until("the node is deposed", || server.borrow_watched().vote.leader_id.term >= 9).await;
    let campaign = async {
        while server.borrow_and_update().vote == vote {
            server.changed().await.unwrap();
        }
    };
    assert!(timeout_at(Instant::now() + consensus.timing.election_max, campaign).await.is_err());

    disk.set_capacity(None);
    until("the node leads again", || consensus.leads()).await;
}
