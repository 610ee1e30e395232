//! Connects the eraser, and starts its tasks.

use std::sync::Arc;

use exequatur_control::recovery::former_erasures;
use exequatur_privacy::{Eraser, EraserParts};

use super::{background_tasks::TaskParts, tasks::Tasks};

/// Starts the eraser of a node, and returns it.
pub(super) fn start(tasks: &mut Tasks, serving: &TaskParts) -> Arc<Eraser> {
    let TaskParts { active, consensus, state, .. } = serving;
    let eraser = Arc::new(Eraser::new(EraserParts {
        store: Arc::clone(&serving.store),
        audit: state.audit.clone(),
        recorder: serving.recorder(),
        clock: Arc::clone(&state.clock),
        entropy: Arc::clone(&state.entropy),
        custodian: serving.custodian_source(),
        consensus: Arc::clone(consensus),
        policy: active.facade.policy_source(),
        health: Arc::clone(&serving.health),
    }));
    let directory = active.settings.configured.borrow().node_directory();
    let home = consensus.own().region;
    let read = Box::new(move || former_erasures(&directory, home));
    tasks.forever(Arc::clone(&eraser).run());
    tasks.forever(Arc::clone(&eraser).follow_ledger());
    tasks.forever(Arc::clone(&eraser).adopt_former(Arc::clone(&serving.seams.blocking), read));
    tasks.forever(Arc::clone(&eraser).keep_metrics(Arc::clone(&state.metrics)));
    eraser
}
