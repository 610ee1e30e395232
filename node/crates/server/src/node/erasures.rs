//! Connects the eraser, and starts its tasks.

use std::sync::Arc;

use exequatur_consensus::consensus::Consensus;
use exequatur_control::recovery::former_erasures;
use exequatur_platform::{seams::Seams, telemetry::health::Health};
use exequatur_privacy::{Eraser, EraserParts};

use super::{retention::custodians, tasks::Tasks};
use crate::revision::ActiveRevision;

/// Starts the eraser of a node, and returns it.
pub(super) fn start(
    tasks: &mut Tasks,
    active: &Arc<ActiveRevision>,
    consensus: &Arc<Consensus>,
    health: &Arc<Health>,
    seams: &Seams,
) -> Arc<Eraser> {
    let state = active.shared();
    let eraser = Arc::new(Eraser::new(EraserParts {
        store: Arc::clone(&state.store),
        audit: state.audit.clone(),
        recorder: state.recorder(),
        clock: Arc::clone(&state.clock),
        entropy: Arc::clone(&state.entropy),
        custodian: custodians(active),
        consensus: Arc::clone(consensus),
        policy: active.facade.policy_source(),
        health: Arc::clone(health),
    }));
    let directory = active.settings.configured.borrow().node_directory();
    let home = consensus.own().region;
    let read = Box::new(move || former_erasures(&directory, home));
    tasks.forever(Arc::clone(&eraser).run());
    tasks.forever(Arc::clone(&eraser).follow_ledger());
    tasks.forever(Arc::clone(&eraser).adopt_former(Arc::clone(&seams.blocking), read));
    tasks.forever(Arc::clone(&eraser).keep_metrics(Arc::clone(&state.metrics)));
    eraser
}
