//! Connects the eraser to the ledger, and reports the erasures that are open.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use exequatur_admin_api::model::{ErasureOverview, OpenErasures};
use exequatur_consensus::consensus::{Consensus, SharedLedger};
use exequatur_control::recovery::former_erasures;
use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::{Command, Feature, Ledger};
use exequatur_platform::{blocking, clock::every};
use exequatur_privacy::{Eraser, EraserParts, ErasureLedger, ProposalFuture, UnsentOrders};

use super::{background_tasks::TaskParts, tasks::Tasks};
use crate::facade::ActiveFacade;

/// The interval at which the metrics are set.
const METRICS_INTERVAL: Duration = Duration::from_secs(5);

struct Federation {
    consensus: Arc<Consensus>,
    facade: ActiveFacade,
}

impl ErasureLedger for Federation {
    fn ledger(&self) -> Ledger {
        self.consensus.ledger()
    }

    fn regions(&self) -> BTreeMap<RegionId, RegionNumber> {
        self.facade.load().policy().region_numbers.clone()
    }

    fn propose(&self, command: Command) -> ProposalFuture<'_> {
        Box::pin(
            async move { self.consensus.decide(command).await.map_err(|error| error.to_string()) },
        )
    }
}

/// Starts the eraser of a node, and returns it.
pub(super) fn start(tasks: &mut Tasks, serving: &TaskParts) -> Arc<Eraser> {
    let TaskParts { active, consensus, state, .. } = serving;
    let federation = Federation { consensus: Arc::clone(consensus), facade: active.facade.clone() };
    let eraser = Arc::new(Eraser::new(EraserParts {
        region: consensus.own().region,
        node: consensus.own().node.to_string(),
        store: Arc::clone(&serving.store),
        audit: state.audit.clone(),
        recorder: serving.recorder(),
        clock: Arc::clone(&state.clock),
        entropy: Arc::clone(&state.entropy),
        custodian: Arc::new({
            let serving = serving.clone();
            move || serving.custodian()
        }),
        federation: Arc::new(federation),
        health: Arc::clone(&serving.health),
    }));
    let running = Arc::clone(&eraser);
    tasks.forever(async move { running.run().await });
    tasks.forever(follow_ledger(Arc::clone(consensus), Arc::clone(&eraser)));
    tasks.forever(adopt_former(serving.clone(), Arc::clone(&eraser)));
    tasks.forever(keep_metrics(serving.clone(), Arc::clone(&eraser)));
    eraser
}

/// Gives the eraser the erasures of this machine's earlier ledgers, once after each start.
async fn adopt_former(serving: TaskParts, eraser: Arc<Eraser>) -> Infallible {
    // Until the node has received the current ledger, every erasure would seem to be missing from
    // it.
    let mut published = serving.consensus.published();
    while serving.consensus.ledger().id().is_none() {
        SharedLedger::follow(&mut published).await;
    }
    let directory = serving.active.settings.configured.borrow().node_directory();
    let home = serving.consensus.own().region;
    let read = move || former_erasures(&directory, home);
    let (erasures, faults) = blocking::run(Arc::clone(&serving.seams.blocking), read)
        .await
        .unwrap_or_else(|error| (Vec::new(), vec![error.to_string()]));
    for fault in faults {
        tracing::warn!(fault, "cannot read all erasures of an earlier ledger of this machine");
    }
    if !erasures.is_empty() {
        eraser.adopt(erasures);
    }
    std::future::pending().await
}

/// Wakes the eraser for each new erasure, and not for the many other entries of the ledger.
async fn follow_ledger(consensus: Arc<Consensus>, eraser: Arc<Eraser>) -> Infallible {
    let mut published = consensus.published();
    let mut known = (0, false);
    loop {
        let view = consensus.view();
        let present = (view.ledger.last_erasure(), view.ledger.has_feature(Feature::Erasures));
        drop(view);
        if std::mem::replace(&mut known, present) != present {
            eraser.wake();
        }
        SharedLedger::follow(&mut published).await;
    }
}

async fn keep_metrics(serving: TaskParts, eraser: Arc<Eraser>) -> Infallible {
    let metrics = &serving.state.metrics;
    let gauge = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let mut ticks = every(METRICS_INTERVAL);
    loop {
        ticks.tick().await;
        let open = overview(&serving, &eraser);
        let unconfirmed = open.regions.iter().map(|region| region.unconfirmed).max();
        let own = serving.active.facade.load().policy().region.to_string();
        let own = open.regions.iter().find(|region| region.region == own);
        metrics.erasures_open.set(gauge(open.unsent.saturating_add(unconfirmed.unwrap_or(0))));
        metrics.erasures_held_back.set(gauge(own.map_or(0, |own| own.held_back)));
    }
}

/// Returns the erasures that are not complete, as far as this node knows.
pub(super) fn overview(serving: &TaskParts, eraser: &Eraser) -> ErasureOverview {
    let ledger = serving.consensus.ledger();
    let own = serving.consensus.own().region;
    let facade = serving.active.facade.load();
    let regions = facade.policy().region_numbers.iter().map(|(name, number)| {
        let progress = ledger.erasure_progress(*number);
        let rows = || ledger.erasures_after(progress.through).filter(|row| row.concerns(*number));
        let orders = if *number == own { eraser.orders_held_back() } else { 0 };
        OpenErasures {
            region: name.to_string(),
            unconfirmed: rows().count() as u64,
            since: rows().map(|row| row.erasure.at).min(),
            held_back: u64::from(progress.held_back) + orders,
        }
    });
    let UnsentOrders { count, since, fault } = eraser.unsent();
    ErasureOverview {
        unsent: count,
        unsent_since: since,
        waits_for_level: count > 0 && !ledger.has_feature(Feature::Erasures),
        fault: fault.filter(|_| count > 0),
        regions: regions.filter(|open| open.unconfirmed > 0 || open.held_back > 0).collect(),
    }
}
