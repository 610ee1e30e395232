//! The processes on the machines of a world: a region's node with its operator, and its clients.

use std::{convert::Infallible, sync::Arc, time::Duration};

use exequatur_consensus::consensus::Consensus;
use exequatur_platform::error_chain::with_causes;
use exequatur_server::node::Node;
use futures_util::future::try_join;

use super::{
    LISTED, LOOK_EVERY, RECOVERY, WorldError, WorldState, approvals, console,
    disk::OriginalImage,
    failovers::SAVED_AGAIN_WITHIN,
    gateway::Gateway,
    invariants::{lists, old_disk, recovery, returned},
    lock,
    machine::SimulatedHost,
    operator::MachineOperator,
    region::Region,
    replacement, time,
};

/// Runs a region's node. Never returns, because the machine keeps running when the process ends.
pub(super) async fn node(
    regions: Vec<Arc<Region>>,
    shared: Arc<WorldState>,
    place: usize,
    seed: u64,
    until: Duration,
) -> turmoil::Result {
    let Some(region) = regions.get(place).map(Arc::clone) else { return Ok(()) };
    let name = region.host;
    shared.steps.register_runtime(place);
    if let Some(wait) = shared.joins_at.get(&place).and_then(|at| at.checked_sub(time::elapsed())) {
        tokio::time::sleep(wait).await;
    }
    if let Some(survivors) = &shared.survivors {
        Box::pin(survivors.recover(&region, &shared, seed)).await?;
    }
    if shared.traits.replaces {
        Box::pin(replacement::take_over(&regions, &shared, place, seed)).await?;
    }
    let mut prepared = Ok(());
    if shared.traits.recovers || shared.traits.has_balancers {
        prepared = Box::pin(console::prepare_start(&region, &shared, place, !seed)).await;
    }
    let ended = match prepared.and_then(|()| region.configured()) {
        Err(error) => error.to_string(),
        Ok(configured) => {
            let machine = SimulatedHost::new(&region, &shared.provider, &shared.wire, seed);
            let log_before = region.disk.log_bytes();
            match Box::pin(Node::start_on(configured, Arc::new(machine))).await {
                Err(error) => {
                    shared.console.note_refusal(place, with_causes(&error));
                    let error = error.to_string();
                    lock(&region.aside).take_if(|original| {
                        original.is_outdated_by(&error, region.disk.log_bytes() != log_before)
                    });
                    error
                }
                Ok(node) => {
                    shared.trace.note(format_args!("{name} serves"));
                    let aside = lock(&region.aside).take();
                    if matches!(aside, Some(OriginalImage::Undamaged { .. })) {
                        shared.trace.note(format_args!("{name}: the flipped bit is harmless"));
                    }
                    let from_old = matches!(aside, Some(OriginalImage::Newer(_)));
                    if let Some(seen) = old_disk::check(name, from_old) {
                        shared.trace.violated(&old_disk::IS, time::elapsed(), seen);
                    }
                    shared.serves(place, &node);
                    let operator = MachineOperator::new(
                        node.consensus(),
                        place,
                        regions.clone(),
                        Arc::clone(&shared),
                        seed,
                        until,
                    );
                    Box::pin(serve(node, &shared, (place, &region), operator?)).await?
                }
            }
        }
    };
    // The path of the directory differs between runs, and must not be part of the trace.
    let ended = ended.replace(&region.directory.display().to_string(), name);
    shared.trace.note(format_args!("{name} ended: {ended}"));
    shared.ended(place);
    std::future::pending().await
}

/// Serves clients, with an operator, until the process ends by itself. Returns the reason.
async fn serve(
    node: Node<SimulatedHost>,
    shared: &WorldState,
    (place, region): (usize, &Region),
    operator: MachineOperator,
) -> Result<String, WorldError> {
    let consensus = node.consensus();
    // Worlds with operators or guarantees have their own operators. One with balancers needs only approvals.
    let approves = shared.operations.is_none() && !shared.traits.has_guarantees;
    tokio::select! {
        ended = Box::pin(node.serve_on(std::future::pending())) => Ok(match ended {
            Ok(()) => "it was told to stop".to_owned(),
            Err(fault) => fault.to_string(),
        }),
        Err(error) = operator.run(), if approves && !shared.traits.has_balancers => Err(error),
        never = observe(shared, place, &consensus) => match never {},
        never = approvals::operate(shared, region), if approves => match never {},
    }
}

/// Notes when a new region joins, the time while a node leads a majority, and the age of its view if a
/// machine is replaced. Only code on the machine knows the present time.
async fn observe(shared: &WorldState, place: usize, consensus: &Consensus) -> Infallible {
    let is_member = || consensus.ledger().member(consensus.own().node).is_some();
    let mut is_joining = shared.joins_at.contains_key(&place) && !is_member();
    loop {
        if is_joining && is_member() {
            shared.trace.note(format_args!("{} has joined", shared.host(place)));
            shared.trace.count("region joined");
            is_joining = false;
        }
        if consensus.present_leader() == Some(consensus.own().node) {
            shared.running().led = Some(time::elapsed());
        }
        if shared.traits.replaces {
            replacement::record_view(shared, place, consensus);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Runs the clients of a region, including the checks at the end of the world.
pub(super) async fn clients(gateway: Gateway, mut deadline: Duration) -> Result<(), WorldError> {
    let shared = Arc::clone(&gateway.shared);
    let region = gateway.region;
    let reuse = async {
        if shared.traits.fails_over { gateway.reuse_values().await } else { Ok(Vec::new()) }
    };
    let ((), doomed) = try_join(gateway.run(), reuse).await?;
    if shared.traits.fails_over {
        // The last failover may have ended just now.
        tokio::time::sleep(SAVED_AGAIN_WITHIN).await;
    }
    if let Some(operations) = &shared.operations {
        // A region that was evacuated does not return by itself.
        operations.repaired().await;
        deadline = time::elapsed() + RECOVERY;
    }
    if shared.lost.contains(&region) {
        return Ok(());
    }
    let mut served = false;
    let last_look = deadline.saturating_sub(RECOVERY / 3);
    while !served && time::elapsed() < last_look {
        served = gateway.is_served().await;
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let unanswered = gateway.check_revoked_tokens(deadline).await;
    if shared.traits.has_stand_ins {
        let mut served_elsewhere = gateway.is_served_elsewhere().await;
        while served_elsewhere && time::elapsed() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
            served_elsewhere = gateway.is_served_elsewhere().await;
        }
        if let Some(seen) = returned::check(region, served, served_elsewhere) {
            shared.trace.violated(&returned::IS, time::elapsed(), seen);
        }
    }
    for seen in recovery::check(region, served, unanswered) {
        shared.trace.violated(&recovery::IS, time::elapsed(), seen);
    }
    if shared.traits.fails_over {
        gateway.check_unrecorded_tokens(&doomed, deadline + LISTED).await;
    }
    let unmarked = gateway.check_status_lists(deadline + LISTED).await;
    if let Some(seen) = lists::check_rest(region, &unmarked) {
        shared.trace.violated(&lists::IS, time::elapsed(), seen);
    }
    if let Some(operations) = &shared.operations {
        operations.note_checked();
    }
    Ok(())
}
