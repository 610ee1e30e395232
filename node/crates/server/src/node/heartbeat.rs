//! Connects the [writer of heartbeats](HeartbeatWriter) to the parts of the node.

use std::{sync::Arc, time::Duration};

use exequatur_core::time::UnixTime;
use exequatur_evidence::{
    heartbeat::{HeartbeatWriter, NodeLedger},
    key_history::KeyHistoryKeeper,
};
use exequatur_issuance::keyring::Signers;
use exequatur_platform::failpoint;
use exequatur_policy::guarantee::recorded_guarantees;

use crate::revision::ActiveRevision;

/// What the writer needs from the start of the node.
pub(super) struct HeartbeatParts {
    pub(super) signers: Signers,
    /// See [`HeartbeatWriter::recovered_at`].
    pub(super) recovered_at: Option<UnixTime>,
}

impl HeartbeatParts {
    pub(super) fn connect(
        self,
        active: &ActiveRevision,
        keys: KeyHistoryKeeper,
    ) -> HeartbeatWriter {
        let state = active.shared();
        let region = keys.region.clone();
        let age = Arc::clone(&state.view_age);
        let ledger = NodeLedger {
            consensus: Arc::clone(&keys.consensus),
            known_at: Box::new(move || age.facts().as_of()),
            signers: self.signers,
            keys,
            clock: Arc::clone(&state.clock),
        };
        let revisions = active.settings.configured.subscribe();
        let interval = move || {
            failpoint!("heartbeat-soon", Duration::from_secs(1));
            let interval = revisions.borrow().compiled.settings.audit.heartbeat_interval();
            Duration::from_secs(interval.seconds().into())
        };
        let served = active.settings.configured.subscribe();
        let guarantees = move || recorded_guarantees(&served.borrow().compiled.guarantees);
        HeartbeatWriter {
            region,
            ledger: Arc::new(ledger),
            store: Arc::clone(&state.store),
            log: state.audit.clone(),
            clock: Arc::clone(&state.clock),
            interval: Box::new(interval),
            guarantees: Box::new(guarantees),
            recovered_at: self.recovered_at,
        }
    }
}
